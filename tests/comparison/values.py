"""Suggests the values of a field: from both OpenAPI documents, and from values.toml."""

import json
import re

from fixtures import FOLDER, read_merged
from rows import Field
from samples import Sample, matches
from servers import Json

TABLE = read_merged(FOLDER / "values.toml")
EMPTY: dict[str, Json] = {"boolean": False, "integer": 0, "number": 0, "duration": 0, "array": [], "object": {}, "string": ""}
KEYWORD = re.compile(r"""["'`]([A-Za-z][\w-]{1,30})["'`]|^\* ([\w-]+)$""", re.MULTILINE)


def is_in_fixed_part(path: str, name: str) -> bool:
    return any(matches(path, rows) and matches(name, names) for rows, names in TABLE["fixed"].items())


def enumerated(field: Field) -> list[Json]:
    return [value for schema in (field.at_vault, field.at_holdfast) for value in schema.get("enum", [])]


def suggested(field: Field, sample: Sample) -> list[Json]:
    if field.name in sample.values:
        return sample.values[field.name]
    if field.kind == "boolean":
        return [not field.at_vault.get("default"), bool(field.at_vault.get("default"))]
    by_name = TABLE["by_name"].get(field.kind, {})
    values = next((values for names, values in by_name.items() if matches(field.name, names)), []) + enumerated(field)
    if field.kind == "string" and not enumerated(field):
        descriptions = "\n".join(schema.get("description", "") for schema in (field.at_vault, field.at_holdfast))
        values += [quoted or listed for quoted, listed in KEYWORD.findall(descriptions)]
    return unique([value for value in values if value not in TABLE["too_slow"]]) or TABLE["by_kind"][field.kind]


def spellings(field: Field, value: Json) -> list[Json]:
    """Returns other forms in which clients send the value. The command line sends only text."""
    if isinstance(value, bool):
        return [str(value).lower(), str(value), int(value)]
    if field.kind == "duration":
        return [5400, "5400", "1.5h", "1d"]
    if isinstance(value, int):
        return [str(value)]
    if isinstance(value, list) and all(isinstance(item, str | int) for item in value):
        return [separator.join(map(str, value)) for separator in (",", ", ")] + [""]
    if isinstance(value, dict) and field.at_vault.get("format") == "kvpairs":
        pairs = [f"{key}={item}" for key, item in value.items()]
        return [pairs, *pairs[:1]]
    return [value.upper()] if isinstance(value, str) and enumerated(field) else []


def unique(values: list[Json]) -> list[Json]:
    return list({json.dumps(value): value for value in values}.values())
