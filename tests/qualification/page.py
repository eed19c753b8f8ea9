"""The page of a qualification, and the output of its parts."""

import textwrap

from parts import PARTS, Part
from results import Result, is_complete

HEAD = """# Qualification
<!-- index: release gate, test evidence -->

[`ci/qualify`](operations/releases.md#qualify-a-release) writes this page. *Sources* is a hash of the files from which the server is built.
The output of each part is in the release's file `qualification.log`. The manual lists the [differences from Vault](compatibility.md) and
the [known faults](security/known-faults.toml)."""


def verdict(results: dict[str, Result]) -> str:
    passed = [results[part.name] for part in PARTS if is_complete(part, results.get(part.name))]
    if len(passed) < len(PARTS):
        return f"**This version is not qualified:** {len(passed)} of {len(PARTS)} parts have passed."
    if len({result.sources for result in passed}) > 1:
        return "**All parts have passed, but on different sources.**"
    return "**All parts have passed on the same sources.**"


def format_row(part: Part, result: Result | None) -> str:
    if result is None:
        return f"| {part.name} | {part.about} | not run | | | |"
    outcome = "passed" if is_complete(part, result) else "unfinished" if result.has_passed else "**failed**"
    return f"| {part.name} | {part.about} | {outcome} | `{result.commit}` | `{result.sources}` | {result.seconds / 60:.0f} |"


def group_exceptions(lines: list[str]) -> list[str]:
    """Returns the lines, with each reason of the list of faults only once."""
    plain: list[str] = []
    cells: dict[str, list[str]] = {}
    for line in lines:
        cell, _, reason = line.partition(" promises less: ")
        (cells.setdefault(reason, []) if reason else plain).append(cell)
    for reason, names in cells.items():
        plain.append(f"The model promises less, because {reason}:")
        plain += textwrap.wrap(" ".join(names), 130, initial_indent="  ", subsequent_indent="  ", break_on_hyphens=False)
    return plain


def render(results: dict[str, Result]) -> str:
    rows = ["| part | subject | result | commit | sources | minutes |", "|---|---|---|---|---|---|"]
    blocks = [HEAD, verdict(results), "\n".join(rows + [format_row(part, results.get(part.name)) for part in PARTS])]
    return "\n\n".join(blocks) + "\n"


def render_output(results: dict[str, Result]) -> str:
    names = [part.name for part in PARTS if part.name in results]
    return "\n".join("\n".join([f"# {name}", *group_exceptions(results[name].lines), ""]) for name in names)
