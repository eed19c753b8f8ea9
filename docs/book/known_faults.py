"""The page of known faults, from their list in a TOML file."""

import re
import sys
import tomllib
from pathlib import Path

from markup import table

REQUIRED_KEYS = ("feature", "input", "effect", "gravity", "class", "workaround")
KEYS = ("feature", "input", "effect", "gravity", "class", "reason", "workaround")
CLASSES = {
    "limit": "No design removes it. The entry gives the reason.",
    "small": "The fault causes no wrong result, loss or leak.",
    "open": "A design could prevent the fault, and it is not small. A version with such a fault fails its qualification.",
}
GRAVITIES = {
    "grave": "The fault loses acknowledged data or a backup, lets a caller in, stops the cluster for everybody, "
    "or calls such a state healthy.",
    "serious": "The fault breaks a feature or an application until an operator repairs it.",
    "medium": "The fault gives a wrong result or refuses a valid request, and the harm is limited.",
    "small": "The fault costs a retry, an extra step or some resources, or a message misleads.",
}
INTRODUCTION = """# Known faults
<!-- index: known issues, known bugs, open defects, errata, workarounds -->

This page lists the faults that remain in this version, by feature. Its source is `docs/security/known-faults.toml`.
A gravity rates the harm of a fault, not its likelihood. Classes and gravities are model-labelled. Most workarounds have no test."""


def entry_problems(entry: dict[str, object]) -> list[str]:
    problems = [f"missing key {key!r}" for key in REQUIRED_KEYS if key not in entry]
    for key, value in entry.items():
        if key not in KEYS:
            problems.append(f"unknown key {key!r}; use {', '.join(KEYS)}")
        elif not isinstance(value, str) or not value.strip():
            problems.append(f"{key!r} must be a text that is not blank")
        elif key == "gravity" and value not in GRAVITIES:
            problems.append(f"unknown gravity {value!r}; use one of {', '.join(GRAVITIES)}")
        elif key == "class" and value not in CLASSES:
            problems.append(f"unknown class {value!r}; use one of {', '.join(CLASSES)}")
    if (entry.get("class") == "limit") != ("reason" in entry):
        problems.append("each limit needs a 'reason' why no design removes it, and no other class has one")
    if entry.get("class") == "small" and entry.get("gravity") in ("grave", "serious"):
        problems.append(f"a {entry['gravity']} fault cannot have the class 'small'")
    return problems


def read_faults(path: Path) -> list[dict[str, str]]:
    """Returns the entries, or exits with all their problems."""
    try:
        document = tomllib.loads(path.read_text(encoding="utf-8"))
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        sys.exit(f"{path}: {error}")
    faults = document.pop("fault", [])
    if not isinstance(faults, list) or not all(isinstance(entry, dict) for entry in faults):
        sys.exit(f"{path}: each entry must begin with [[fault]]")
    problems = [f"{path}: unknown key {key!r}; each entry must begin with [[fault]]" for key in document]
    for number, entry in enumerate(faults, start=1):
        problems += [f"{path}: fault {number} ({entry.get('feature', 'no feature')}): {problem}" for problem in entry_problems(entry)]
    if problems:
        sys.exit("\n".join(problems))
    return faults


def literal(text: str) -> str:
    """Returns one line of Markdown in which pairs of backticks mark code.

    Unlike `markup.escape`, it also keeps entities, tildes, a heading's braces and the text after a stray backtick.
    """
    encoded = re.sub(r"[^A-Za-z0-9 ,.`]", lambda character: f"&#{ord(character[0])};", " ".join(text.split()))
    return re.sub(r"`([^`]+)`", r"<code>\1</code>", encoded).replace("`", "&#96;")


def count_table(faults: list[dict[str, str]], key: str, meanings: dict[str, str]) -> str:
    rows = [[value, meaning, str(sum(fault[key] == value for fault in faults))] for value, meaning in meanings.items()]
    return table([key, "meaning", "faults"], rows)


def page(path: Path) -> str:
    faults = read_faults(path)
    blocks = [INTRODUCTION, count_table(faults, "class", CLASSES), count_table(faults, "gravity", GRAVITIES)]
    for fault in sorted(faults, key=lambda fault: fault["feature"].casefold()):
        blocks.append(f"## {literal(fault['feature'])}")
        blocks.append("\n".join(f"- **{key.capitalize()}:** {literal(fault[key])}" for key in KEYS[1:] if key in fault))
    return "\n\n".join(blocks) + "\n"
