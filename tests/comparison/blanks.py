"""Sets each stored field, overwrites it with the values that a script with an unset variable sends, and compares what remains."""

import json
from collections.abc import Iterator
from functools import cached_property

from cases import Case, varied_fields
from compare import Comparison
from excuses import Finding
from rows import Row
from runner import Recording
from samples import Sample, Step, matches, parse_steps
from servers import Json

BLANKS: list[Json] = ["", " ", ",", [""], [" "], [None], None]


def blanks_for(valid: Json) -> list[Json]:
    """A list also gets a blank and a star beside a valid entry."""
    if isinstance(valid, list) and valid and isinstance(valid[0], str):
        return [*BLANKS, [valid[0], ""], f"{valid[0]},", [valid[0], "*"]]
    return BLANKS


class BlankCase(Case):
    @cached_property
    def field(self) -> str:
        return next(iter(self.change))

    @cached_property
    def blanks(self) -> list[Json]:
        return blanks_for(self.change[self.field])

    @cached_property
    def steps(self) -> list[Step]:
        steps = [*self.creation, Step("read", "GET", self.read_path)]
        for index, blank in enumerate(self.blanks):
            steps += [
                Step(f"blank{index}", "POST", self.path, self.body | {self.field: blank}),
                Step(f"read{index}", "GET", self.read_path),
                Step(f"reset{index}", "POST", self.path, self.body),
            ]
        return steps + parse_steps(self.sample.cleanup)

    def stored(self, recording: Recording, step: str) -> Json:
        return (recording.answers.get(step, (0, {}))[1].get("data") or {}).get(self.field)

    def outcome(self, recording: Recording, index: int) -> str:
        status = recording.answers[f"blank{index}"][0]
        if not 200 <= status < 300:
            return "refused"
        value = self.stored(recording, f"read{index}")
        if without_blanks(value) == without_blanks(self.stored(recording, "read")):
            return "kept"
        return "cleared" if value in (None, "", 0, "0s", [], {}) else json.dumps(without_blanks(value))

    def findings(self, vault: Recording, own: Recording) -> Iterator[Finding]:
        # The ordinary cases report a field that is not stored, or that differs already for a valid value.
        if not vault.accepted or not own.accepted or None in (self.stored(vault, "read"), self.stored(own, "read")):
            return
        for index, blank in enumerate(self.blanks):
            theirs, ours = self.outcome(vault, index), self.outcome(own, index)
            values = (without_blanks(self.stored(recording, f"read{index}")) for recording in (vault, own))
            if own.answers[f"blank{index}"][0] in (0, 500):
                ours = "crash"
            elif theirs == ours or not any(Comparison(vault, own).compare("", *values)):
                continue
            yield Finding("blank", self.row.path, [f"{self.field}={json.dumps(blank)}"], self.row.fields[self.field].kind, theirs, ours)


def without_blanks(value: Json) -> Json:
    """A list of blanks admits nobody, while an empty list often admits everybody. So these two stay apart."""
    if isinstance(value, list) and value and all(isinstance(item, str) for item in value):
        return sorted({item.strip() for item in value} - {""}) or [""]
    return value


def blank_cases(row: Row, sample: Sample) -> Iterator[BlankCase]:
    if matches(row.path, sample.rows[0]) and Case(row, sample, {}).can_update:
        for name, suggested in varied_fields(row, sample).items():
            valid = next((value for value in suggested if row.fields[name].differs_from_default(value)), suggested[0])
            yield BlankCase(row, sample, {name: valid})
