"""Decides whether a series keeps growing, and whether an acknowledged write is missing."""

from dataclasses import dataclass, field
from itertools import pairwise
from statistics import median

# Seconds since the start, and the value.
Series = list[tuple[float, float]]

# All nodes are killed in turn during this share of the run. A restart would hide a leak, so two nodes then run undisturbed.
FAULTY_SHARE = 1 / 3
# The rest of the run has four equal parts. In the first one, caches fill.
PARTS = 4
SAMPLES_PER_PART_MIN = 3


@dataclass(frozen=True)
class Measure:
    name: str
    unit: str
    # A rise from one part to the next is noise unless it exceeds both of these.
    noise: float
    noise_share: float


MEMORY = Measure("memory", "MiB", 2, 0.02)
DISK = Measure("disk", "MiB", 8, 0.05)
FILES = Measure("open files", "count", 2, 0.02)
LATENCY = Measure("p99", "ms", 2, 0.2)
ACCOUNTS = Measure("database users", "count", 5, 0.1)
MEASURES = (MEMORY, DISK, FILES, LATENCY, ACCOUNTS)


def judged_parts(duration: float) -> list[tuple[float, float]]:
    length = duration * (1 - FAULTY_SHARE) / PARTS
    return [(duration - length * number, duration - length * (number - 1)) for number in range(PARTS - 1, 0, -1)]


def find_growth(measure: Measure, series: Series, duration: float) -> str | None:
    """Compares medians, because compactions and faults make single samples jump."""
    parts = [[value for time, value in series if start <= time < end] for start, end in judged_parts(duration)]
    if any(len(part) < SAMPLES_PER_PART_MIN for part in parts):
        return "has too few samples for a verdict"
    levels = [median(part) for part in parts]
    if all(after - before > max(measure.noise, before * measure.noise_share) for before, after in pairwise(levels)):
        return f"keeps growing: {', '.join(f'{level:.1f}' for level in levels)} ({measure.unit})"
    return None


@dataclass
class WriteHistory:
    """The writes of one client to one KV secret. No value is written twice."""

    version: int = 0
    value: int | None = None
    # Writes without an answer. Each may still be committed, even after later ones.
    uncertain: set[int] = field(default_factory=set)

    def acknowledge(self, version: int, value: int) -> str | None:
        earlier, self.version, self.value = self.version, version, value
        return f"a write got version {version}, but version {earlier} was acknowledged before" if version <= earlier else None

    def check_read(self, version: int, value: int | None) -> str | None:
        """A missing secret has version 0 and no value."""
        if (version, value) == (self.version, self.value) or version > self.version and value in self.uncertain:
            return None
        return f"version {self.version} with {self.value} was acknowledged, but a read returned version {version} with {value}"
