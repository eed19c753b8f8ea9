"""The verdicts, on made-up series and histories."""

import math
import random
import unittest
from collections.abc import Callable

from verdict import DISK, FILES, LATENCY, MEMORY, Measure, WriteHistory, find_growth

MINUTES = 90


def judge(measure: Measure, by_minute: Callable[[float], float], minutes: int = MINUTES) -> str:
    series = [(float(second), by_minute(second / 60)) for second in range(0, minutes * 60, 10)]
    return find_growth(measure, series, MINUTES * 60) or "steady"


def sawtooth(minute: float) -> float:
    return 100 + 64 * (minute / 4 % 1)


class Growth(unittest.TestCase):
    def test_leaks_fail(self) -> None:
        noise = random.Random(1)
        for name, measure, shape in (
            ("slow, with noise", MEMORY, lambda minute: 100 + minute / 4 + noise.uniform(-10, 10)),
            ("behind a large warm-up", MEMORY, lambda minute: min(minute * 5, 200) + minute / 2),
            ("below compactions", DISK, lambda minute: sawtooth(minute) + 2 * minute),
            ("one file in three minutes", FILES, lambda minute: 40 + minute // 3),
            ("ever slower", LATENCY, lambda minute: 5 + minute),
        ):
            with self.subTest(name):
                self.assertIn("keeps growing", judge(measure, shape))

    def test_bounded_series_pass(self) -> None:
        for name, measure, shape in (
            ("a cache that fills", MEMORY, lambda minute: 50 + 256 * (1 - math.exp(-minute / 10))),
            ("one step", MEMORY, lambda minute: 100 if minute < 70 else 150),
            ("compactions", DISK, sawtooth),
            ("ever higher peaks during faults", LATENCY, lambda minute: 100 * minute if minute % 5 < 0.5 else 8),
        ):
            with self.subTest(name):
                self.assertEqual(judge(measure, shape), "steady")

    def test_a_series_that_ends_early_fails(self) -> None:
        self.assertIn("too few samples", judge(MEMORY, lambda _: 100, minutes=70))


class Writes(unittest.TestCase):
    def setUp(self) -> None:
        self.history = WriteHistory(uncertain={11})
        self.assertIsNone(self.history.acknowledge(2, 12))

    def test_the_last_write_or_a_late_one_passes(self) -> None:
        self.assertIsNone(self.history.check_read(2, 12))
        self.assertIsNone(self.history.check_read(3, 11))

    def test_a_missing_write_fails(self) -> None:
        for version, value in (0, None), (1, 11), (2, 11), (3, 99):
            with self.subTest(version=version):
                self.assertIn("version 2 with 12 was acknowledged", self.history.check_read(version, value) or "")

    def test_a_version_that_is_given_twice_fails(self) -> None:
        self.assertIn("acknowledged before", self.history.acknowledge(2, 13) or "")
