"""Finds the differences between the outputs of two runs of a command: by rows in texts, and by pointers in JSON and YAML."""

import difflib
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass

import yaml
from servers import Json

# The place, Vault's value and Holdfast's value.
Difference = tuple[str, str, str]
MISSING = "(missing)"

# Values that differ between two servers. A time keeps its form.
RANDOM_VALUES = [
    (r"(?s)(-----BEGIN [A-Z ]+-----).*?(-----END)", r"\1 PEM \2"),
    (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "UUID"),
    (r"\b2\d{3}-\d\d-\d\d([T ])\d\d([:-])\d\d.\d\d(\.\d+)?", r"YYYY-MM-DD\1hh:mm:ss"),
    (r"\b\d\d [A-Z][a-z]{2} \d\d \d\d:\d\d\b", "DAY MONTH YEAR TIME"),
    (r"\b(s|b|hvs|hvb)\.[\w.-]{20,}", "TOKEN"),
    (r"\b[0-9a-f]{2}([:-][0-9a-f]{2}){15,}", "SERIAL"),
    (r"\bh?[0-9a-f]{64,}\b", "HEX"),
    (r"(?<![\w+/])(?=[\w+/]*[A-Z])[A-Za-z0-9+/]{43,}={0,2}", "BASE64"),
    (r"\b(?=[a-z0-9]*[A-Z])[A-Za-z0-9]{24,28}\b", "RANDOM"),
    (r"(?<=[_-])[0-9a-f]{8}\b", "ID"),
    (r"\b(1[7-9]|2\d)\d{8}\b", "SECONDS"),
]
# Rows and fields whose numbers depend on the moment.
COUNTERS = re.compile(r"(?i)\b(ttl|token_duration|lease_duration|encryptions|encryption count|\w*[ _]?index)$")


@dataclass
class Output:
    exit_code: str
    stdout: str
    stderr: str


def differences(vault: Output, own: Output) -> Iterator[Difference]:
    if vault.exit_code != own.exit_code:
        yield "exit", vault.exit_code, own.exit_code
    for stream, texts in (("stdout", (vault.stdout, own.stdout)), ("stderr", (vault.stderr, own.stderr))):
        (kind, expected), (own_kind, found) = map(parse_document, texts)
        for place, *values in compare_values("", expected, found) if kind and kind == own_kind else compare_rows(*texts):
            yield f"{stream} {place}", *values


def parse_document(text: str) -> tuple[str | None, Json]:
    """Returns the format and the content of an object or a list. A sentence with a colon is no YAML here."""
    try:
        if text.startswith(("{", "[")):
            return "json", json.loads(text)
        if re.match(r"- |[\w/.-]+:( |\n)", text) and not re.match(r"(Error|Usage|error):", text):
            return "yaml", yaml.safe_load(text)
    except (ValueError, yaml.YAMLError):
        pass
    return None, None


def mask(text: str, name: str = "") -> str:
    for pattern, placeholder in RANDOM_VALUES:
        text = re.sub(pattern, placeholder, text)
    if COUNTERS.search(name):
        return re.sub(r"\b(\d+[hms])+\b", "DURATION", re.sub(r"\b\d+\b", "NUMBER", text))
    return text


def compare_values(pointer: str, vault: Json, own: Json) -> Iterator[Difference]:
    if isinstance(vault, dict) and isinstance(own, dict):
        vault, own = ({mask(str(key)): value for key, value in side.items()} for side in (vault, own))
        for key in vault | own:
            yield from compare_values(f"{pointer}/{key}", vault.get(key, MISSING), own.get(key, MISSING))
    elif isinstance(vault, list) and isinstance(own, list) and len(vault) == len(own):
        for index, pair in enumerate(zip(vault, own, strict=True)):
            yield from compare_values(f"{pointer}/{index}", *pair)
    else:
        expected, found = (show(value, pointer) for value in (vault, own))
        if expected != found:
            yield pointer or "/", expected, found


def show(value: Json, pointer: str) -> str:
    if value is MISSING:
        return value
    return json.dumps(mask(value, pointer)) if isinstance(value, str) else mask(json.dumps(value, sort_keys=True, default=repr), pointer)


def split_rows(text: str) -> list[tuple[str, str]]:
    """Returns the first cell of each line, and the others. The widths of columns depend on random values, so they do not count."""
    rows = [re.split(r" {2,}", line.strip()) for line in re.sub(r"\n+$", "\n", mask(text)).split("\n")]
    return [(cells[0], mask(" | ".join(cells[1:]), cells[0])) for cells in rows]


def compare_rows(vault: str, own: str) -> Iterator[Difference]:
    expected, found = split_rows(vault), split_rows(own)
    if expected != found and sorted(expected) == sorted(found):
        yield "order", *(", ".join(name for name, _ in side) for side in (expected, found))
        return
    matcher = difflib.SequenceMatcher(None, [name for name, _ in expected], [name for name, _ in found], autojunk=False)
    for change, start, end, own_start, own_end in matcher.get_opcodes():
        sides = expected[start:end], found[own_start:own_end]
        if change == "equal":
            yield from ((name, value, own_value) for (name, value), (_, own_value) in zip(*sides, strict=True) if value != own_value)
            continue
        for name, value in (row for row in sides[0] if row[1]):
            yield name, value, MISSING
        for name, value in (row for row in sides[1] if row[1]):
            yield name, MISSING, value
        prose, own_prose = ([name or "(empty line)" for name, value in side if not value] for side in sides)
        if prose or own_prose:
            texts = " ".join(prose) or MISSING, " ".join(own_prose) or MISSING
            yield "line breaks" if texts[0] == texts[1] else "text", *texts
