"""The result of each part, and the file that keeps them."""

import json
import re
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

from parts import Part


@dataclass(frozen=True)
class Result:
    commit: str
    # A hash of the files from which the server is built.
    sources: str
    has_passed: bool
    seconds: int
    lines: list[str] = field(default_factory=list)
    runs: int = 0


def is_complete(part: Part, result: Result | None, sources: str | None = None) -> bool:
    """Returns whether the part has passed, on these sources if they are given."""
    return result is not None and result.has_passed and result.runs >= part.runs and sources in (None, result.sources)


def add_runs(earlier: Result | None, result: Result) -> Result:
    """Continues a series of runs. A failure or a change of the sources begins a new one."""
    counts = [int(found[1]) for line in result.lines if (found := re.match(r"summary: (\d+) of \1 runs passed", line))]
    if not result.has_passed or not sum(counts):
        return replace(result, has_passed=False)
    if earlier and earlier.has_passed and earlier.sources == result.sources:
        result = replace(result, runs=earlier.runs, seconds=earlier.seconds + result.seconds)
    runs = result.runs + sum(counts)
    return replace(result, runs=runs, lines=[f"{runs} runs passed in a row"])


def read(path: Path) -> dict[str, Result]:
    try:
        return {name: Result(**fields) for name, fields in json.loads(path.read_text(encoding="utf-8")).items()}
    except FileNotFoundError:
        return {}
    except (ValueError, TypeError, AttributeError) as error:
        raise SystemExit(f"{path}: {error}. Restore the file from git, or delete it to begin again.") from error


def write(path: Path, results: dict[str, Result]) -> None:
    new = path.with_suffix(".new")
    new.write_text(json.dumps({name: asdict(result) for name, result in sorted(results.items())}, indent=1) + "\n", encoding="utf-8")
    new.replace(path)
