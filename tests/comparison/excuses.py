"""Reads the deliberate differences from excuses.toml. README.md describes the format."""

import re
from dataclasses import dataclass, field

from fixtures import FOLDER, read_merged
from samples import matches
from servers import Json

KINDS = ("field", "blank", "grant", "audit", "metric", "command", "request")
WORD = re.compile(r"[\w/-]+")


@dataclass(frozen=True)
class Finding:
    """A difference in any output, in the terms of an excuse."""

    kind: str
    scope: str
    inputs: list[str]
    at: str
    peer: str
    own: str


@dataclass(frozen=True)
class Excuse:
    kind: str
    scope: list[str]
    at: list[str]
    why: str
    inputs: list[str] = field(default_factory=lambda: ["*"])
    fields: str = "FIELD"
    peer: str = "*"
    own: str = "*"
    allows: str = ""
    refuses: str = ""

    def __post_init__(self) -> None:
        if self.kind not in KINDS:
            raise ValueError(f"the kind of this entry is none of {', '.join(KINDS)}: {self.why}")
        if self.kind == "field" and not self.names_field():
            raise ValueError(f"this entry names no field in `inputs` or `at`: {self.why}")

    def names_field(self) -> bool:
        names_input = not any(pattern.partition("=")[0] == "*" for pattern in self.inputs)
        names_output = not any(place.endswith(("/*", " *", " status")) or place == "*" for place in self.at)
        # Two refusals, or two successes, that differ only in their status can hide no field.
        same_outcome = self.peer[0] + self.own[0] in ("54", "44", "22")
        # This step sends all fields, so it has none to name.
        accepts_own_answer = self.at == ["write_back status"] and self.own.startswith("2")
        return names_input or names_output or same_outcome or accepts_own_answer

    def covers(self, finding: Finding) -> bool:
        return (
            finding.kind == self.kind
            and matches(finding.scope, self.scope)
            and matches(finding.at, [place.replace("FIELD", name) for place in self.at for name in self.fields.split()])
            and self.covers_inputs(finding)
            and matches(finding.peer, [self.peer])
            and self.allows_own(finding)
        )

    def covers_inputs(self, finding: Finding) -> bool:
        if self.kind != "grant":
            return any(matches(text, self.inputs) for text in finding.inputs or [""])
        causes = [cause.split(" & ") for cause in self.inputs]
        if finding.own == "granted":
            # No wildcard may cover a use that only Holdfast grants.
            return bool(self.allows) and any(set(cause) <= set(finding.inputs) for cause in causes)
        return any(all(any(matches(text, [part]) for text in finding.inputs) for part in cause) for cause in causes)

    def allows_own(self, finding: Finding) -> bool:
        if self.own == "INPUT":
            # Only the words count, because a list may be sent as one text.
            return any(WORD.findall(text.partition("=")[2]) == WORD.findall(finding.own) for text in finding.inputs)
        if self.own == "NUMBERS":
            return bool(re.fullmatch(r"[-+\d.e, \[\]]+", finding.own))
        return matches(finding.own, [self.own])


def changes_verdict(entry: Json) -> bool:
    """Returns whether the entry can cover a request that only one of Vault and Holdfast refuses."""
    if entry["kind"] not in ("field", "request") or entry.get("server") == "OpenBao":
        return entry["kind"] in ("blank", "grant")
    classes = {entry.get(side, "*")[:1] for side in ("peer", "own")}
    return any(place.split()[-1] in ("status", "*") for place in entry["at"]) and classes != {"2"} and not classes <= {"4", "5"}


def read() -> list[Excuse]:
    """Leaves out the kind `request`, which the tests of tests/differential/ check."""
    entries = read_merged(FOLDER / "excuses.toml")["difference"]
    silent = [entry["why"] for entry in entries if changes_verdict(entry) and not (entry.get("allows") or entry.get("refuses"))]
    if silent:
        raise ValueError("each of these entries must say what it `allows` or `refuses`:\n" + "\n".join(silent))
    return [Excuse(**entry) for entry in entries if entry["kind"] != "request"]
