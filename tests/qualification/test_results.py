"""A page never claims more than has passed."""

import unittest
from dataclasses import replace
from pathlib import Path

import page
import results
from parts import PARTS
from results import Result, add_runs

ROOT = Path(__file__).parents[2]
SERIES = Result("commit", "sources", True, 60, ["summary: 2000 of 2000 runs passed, 0 failed"])


class ResultTest(unittest.TestCase):
    def test_a_series_continues_only_after_a_pass_on_the_same_sources(self) -> None:
        first = add_runs(None, SERIES)
        self.assertEqual(add_runs(first, SERIES).runs, 4000)
        self.assertEqual(add_runs(first, replace(SERIES, sources="other")).runs, 2000)
        self.assertEqual(add_runs(add_runs(first, replace(SERIES, has_passed=False)), SERIES).runs, 2000)

    def test_a_soak_without_runs_fails(self) -> None:
        self.assertFalse(add_runs(None, replace(SERIES, lines=[])).has_passed)

    def test_the_verdict_needs_each_part_and_all_runs(self) -> None:
        passed = {part.name: replace(SERIES, runs=part.runs) for part in PARTS}
        self.assertIn("on the same sources", page.verdict(passed))
        self.assertIn("different sources", page.verdict(passed | {"lag": replace(SERIES, sources="other")}))
        self.assertIn("not qualified", page.verdict(passed | {"lag": replace(SERIES, has_passed=False)}))
        self.assertIn("not qualified", page.verdict(passed | {"soak": add_runs(None, SERIES)}))
        self.assertIn("not qualified", page.verdict({}))

    def test_the_page_shows_the_stored_results(self) -> None:
        stored = results.read(ROOT / "ci/qualification.json")
        self.assertEqual((ROOT / "docs/qualification.md").read_text(encoding="utf-8"), page.render(stored))

    def test_the_output_has_the_lines_of_each_part_that_ran(self) -> None:
        output = page.render_output({"soak": add_runs(None, SERIES), "lag": SERIES})
        self.assertEqual(output, f"# lag\n{SERIES.lines[0]}\n\n# soak\n2000 runs passed in a row\n")
