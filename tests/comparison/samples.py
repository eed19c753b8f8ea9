"""Reads the working request of each row from row-samples.toml, which describes the format."""

import json
import re
from dataclasses import dataclass, field
from fnmatch import fnmatchcase

from fixtures import FOLDER, read_merged
from rows import Row, mount_endpoint
from servers import Json

FIXTURE = read_merged(FOLDER.parent / "it/fixtures/row-samples.toml")
MOUNTS = read_merged(FOLDER / "mounts.toml")
STEP = re.compile(r"(\w+): ([A-Z]+) (\S+)( at vault)?(?: as (\S+))?(?: (.*))?", re.DOTALL)


@dataclass(frozen=True)
class Step:
    label: str
    method: str
    path: str
    body: Json = None
    token: str | None = None
    at_vault: bool = False


@dataclass(frozen=True)
class Sample:
    rows: list[str]
    variant: str = ""
    scope: str = ""
    parameters: dict[str, str] = field(default_factory=dict)
    body: dict[str, Json] = field(default_factory=dict)
    token: str | None = None
    before: list[str] = field(default_factory=list)
    read: str | None = None
    update: dict[str, Json] | None = None
    effects: list[str] = field(default_factory=list)
    cleanup: list[str] = field(default_factory=list)
    new_mount: bool = False
    only: str = "*"
    values: dict[str, list[Json]] = field(default_factory=dict)
    needs: dict[str, dict[str, Json]] = field(default_factory=dict)


SAMPLES = [Sample(**entry) for entry in FIXTURE["compared"]]


def select_scope(scope: str) -> None:
    """Drops the samples and reasons that hold only for the other one of `root` and `child`."""
    SAMPLES[:] = [sample for sample in SAMPLES if sample.scope in ("", scope)]
    FIXTURE["not_compared"] = [entry for entry in FIXTURE["not_compared"] if entry.get("scope", scope) == scope]


def matches(text: str, patterns: str | list[str]) -> bool:
    """Only `*` is special in a pattern. Spaces separate the patterns in a string."""
    patterns = patterns.split() if isinstance(patterns, str) else patterns
    return any(fnmatchcase(text, pattern.replace("[", "[[]").replace("?", "[?]")) for pattern in patterns)


def parse_steps(lines: list[str]) -> list[Step]:
    steps = []
    for line in lines:
        if line in FIXTURE["steps"]:
            steps += parse_steps(FIXTURE["steps"][line])
        elif parts := STEP.fullmatch(line):
            label, method, path, at_vault, token, body = parts.groups()
            steps.append(Step(label, method, path, json.loads(body or "null"), token, bool(at_vault)))
        else:
            raise ValueError(f"expected `LABEL: METHOD PATH [at vault] [as TOKEN] [JSON]` or a name in [steps], found: {line}")
    return steps


def samples_of(row: Row) -> list[Sample]:
    """A row without an entry gets the values that the other tests of rows use."""
    if listed := [sample for sample in SAMPLES if matches(row.path, " ".join(sample.rows))]:
        return listed
    values = {}
    for prefix in sorted(prefix for prefix in FIXTURE["values"] if row.path.startswith(prefix)):
        values |= FIXTURE["values"][prefix]
    parameters = {name.strip("{}"): value for name, value in values.items() if name.startswith("{")}
    body = {name: value for name, value in values.items() if name in row.fields}
    return [Sample([row.path], parameters=parameters, body=body, new_mount=bool(parameters) or "{" not in row.path)]


def reason_to_omit(row: Row, name: str) -> str | None:
    entries = FIXTURE["not_compared"]
    return next(
        (entry["reason"] for entry in entries if matches(row.path, entry["rows"]) and matches(name, entry.get("fields", "*"))), None
    )


def mount_of(row: Row) -> str | None:
    return next((path for path in MOUNTS if row.path.startswith(f"{path}/")), None)


def mount_steps(row: Row) -> list[Step]:
    """Returns the steps that replace the row's mount by a new one."""
    if not (path := mount_of(row)):
        return []
    mount, endpoint = MOUNTS[path], mount_endpoint(path)
    enabling = [Step("unmount", "DELETE", endpoint), Step("mount", "POST", endpoint, mount["body"])] if "body" in mount else []
    return enabling + parse_steps(mount.get("setup", []))
