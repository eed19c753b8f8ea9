"""Compares the audit entries that both servers write for the same steps."""

import json
import re
from collections.abc import Iterator

from decode import mask
from excuses import Finding
from report import Report
from runner import Recording
from servers import Json

HASH = re.compile(r"hmac-sha256:[0-9a-f]{64}")
TIME = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+(Z|[+-][\d:]+)")
LEASE = re.compile(r'/[A-Za-z0-9]{24}(?=")')
ONLY_IN_ENTRIES = ("/response/data/error", "/response/data/http_")
# The client or an engine chooses the names below these fields, so each counts as one field.
OPEN_OBJECTS = re.compile(r"(/(?:data|metadata|headers))/.*")
# A token's TTL counts down while a case runs.
TTL_TOLERANCE_SECONDS = 120


class AuditComparison:
    def __init__(self, report: Report) -> None:
        self.report = report
        self.entries = 0
        self.shared_fields: set[str] = set()

    def compare(self, scope: str, inputs: list[str], vault: Recording, own: Recording) -> None:
        for step, (status, answer) in own.answers.items():
            their_status, their_answer = vault.answers.get(step, (None, None))
            if step not in own.entries:
                continue
            if their_status is None or (status < 300) != (their_status < 300):
                # The servers have different objects from here on, which the comparison of the answers reports.
                return
            if status >= 300 and status != their_status:
                continue
            for kind in ("request", "response"):
                theirs, ours = (recording.entries[step].get(kind) for recording in (vault, own))
                for pointer, expected, found in self.compare_entries(theirs, ours):
                    # This step sends each server its own earlier answer.
                    repeats_read = step == "write_back" and pointer.startswith("/request/data/") and None in (expected, found)
                    if not repeats_read and not repeats_answers(pointer, (expected, found), (their_answer, answer)):
                        self.report.judge(Finding("audit", scope, inputs, f"{step} {kind} {pointer}", describe(expected), describe(found)))

    def compare_entries(self, vault: Json, own: Json) -> Iterator[tuple[str, Json, Json]]:
        if not vault or not own:
            if vault:
                yield "/", "an entry", None
            return
        self.entries += 1
        theirs, ours = dict(leaves("", vault)), dict(leaves("", own))
        self.shared_fields |= {OPEN_OBJECTS.sub(r"\1", pointer) for pointer in theirs.keys() & ours.keys()}
        # Holdfast may add fields, but must not turn a success into a failure.
        for pointer in theirs | {"/error": None}:
            if not is_same(pointer, theirs.get(pointer), ours.get(pointer)):
                yield pointer, theirs.get(pointer), ours.get(pointer)

    def count(self) -> str:
        return f"{self.entries} audit entries compared. Both servers have {len(self.shared_fields)} fields of audit entries."


def leaves(pointer: str, value: Json) -> Iterator[tuple[str, Json]]:
    """A list counts as one value. Empty values count as missing, because Vault leaves most of them out."""
    if isinstance(value, dict):
        for name, item in value.items():
            yield from leaves(f"{pointer}/{mask(name)}", item)
    elif isinstance(value, list):
        if items := [item for item in value if not isinstance(item, dict) or any(item.values())]:
            yield pointer, items
    elif value not in (None, ""):
        yield pointer, value


def describe(value: Json) -> str:
    text = HASH.sub("<hash>", json.dumps(value, sort_keys=True))
    return mask(LEASE.sub("/<lease>", TIME.sub("<time>", text)))


def is_same(pointer: str, vault: Json, own: Json) -> bool:
    if pointer == "/request/remote_port":
        return type(vault) is type(own)
    if pointer.endswith("/auth/token_ttl") and vault and own:
        return abs(vault - own) <= TTL_TOLERANCE_SECONDS
    return describe(vault) == describe(own)


def repeats_answers(pointer: str, values: tuple[Json, Json], answers: tuple[Json, Json]) -> bool:
    """Returns whether two entries differ only because their answers do, which the comparison of the fields judges."""
    if not pointer.startswith(("/response/data/", "/response/auth/", "/auth/")) or pointer.startswith(ONLY_IN_ENTRIES):
        return False
    place = pointer.removeprefix("/response").replace("/token_ttl", "/lease_duration")
    answered = [dict(leaves("", answer)).get(place) for answer in answers]
    if None in values:
        return answered[values.index(None)] is None and (place.startswith("/data/") or answered != [None, None])
    # A text that only one server hashes is no repetition.
    is_hashed = [bool(HASH.search(json.dumps(value))) for value in values]
    return answered[0] != answered[1] and (is_hashed[0] == is_hashed[1] or type(answered[0]) is not type(answered[1]))
