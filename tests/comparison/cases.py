"""Generates the cases of a row. A case changes the sample in one or two fields, and lists the requests that show the result."""

import hashlib
import json
import random
import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property

import values
from rows import Row
from samples import Sample, Step, matches, mount_steps, parse_steps, reason_to_omit
from servers import Json

# The labels of the steps that write the object. After a different status at one of them, the later steps say nothing new.
WRITES = ("write", "update", "write_back", "null", "write_again", "empty", "patch")
WEAK_TOKEN = '_weak: POST auth/token/create {"policies": ["nothing"], "no_default_policy": true, "type": "batch"}'


@dataclass(frozen=True)
class Case:
    row: Row
    sample: Sample
    change: dict[str, Json]
    with_updates: bool = False

    @cached_property
    def inputs(self) -> list[str]:
        return [f"{name}={json.dumps(value)}" for name, value in self.change.items()] or ["sample"]

    @cached_property
    def body(self) -> dict[str, Json]:
        body = dict(self.sample.body)
        for names, companions in self.sample.needs.items():
            if any(matches(name, names) for name in self.change):
                body |= companions
        return body | self.change

    @cached_property
    def setup(self) -> list[Step]:
        return mount_steps(self.row)

    @cached_property
    def digest(self) -> str:
        """Identifies all requests of the case, so that a changed sample does not find old recordings."""
        return hashlib.sha256(repr((self.setup, self.sample.new_mount, self.steps)).encode()).hexdigest()

    @cached_property
    def path(self) -> str:
        return re.sub(r"\{(\w+)\}", lambda found: self.sample.parameters.get(found[1], "${name}"), self.row.path)

    @cached_property
    def name(self) -> str:
        return f"n{self.digest[:10]}"

    @cached_property
    def variables(self) -> dict[str, str]:
        return {"name": self.name, "path": self.path.replace("${name}", self.name)}

    @cached_property
    def read_path(self) -> str | None:
        return self.path if self.sample.read is None and self.row.has_read else self.sample.read

    @cached_property
    def can_update(self) -> bool:
        return bool(self.read_path) and (self.read_path == self.path or self.sample.update is not None)

    @cached_property
    def creation(self) -> list[Step]:
        return [*parse_steps(self.sample.before), Step("write", "POST", self.path, self.body, self.sample.token)]

    @cached_property
    def checks(self) -> list[Step]:
        return ([Step("read", "GET", self.read_path)] if self.read_path else []) + parse_steps(self.sample.effects)

    @cached_property
    def steps(self) -> list[Step]:
        steps = self.creation + self.checks
        if self.with_updates and self.can_update:
            for label, method, body in self.updates():
                steps += [Step(label, method, self.path, body), Step(f"read_after_{label}", "GET", self.read_path)]
        if not self.change and self.row.needs_token:
            steps += [*parse_steps([WEAK_TOKEN]), Step("_denied", "POST", self.path, self.body, "${_weak.auth.client_token}")]
        return steps + parse_steps(self.sample.cleanup)

    def updates(self) -> Iterator[tuple[str, str, Json]]:
        others = self.sample.body if self.sample.update is None else self.sample.update
        yield "update", "POST", {name: value for name, value in others.items() if name not in self.change}
        if any(self.row.fields[name].kind in ("array", "object") for name in self.change):
            yield "null", "POST", self.body | dict.fromkeys(self.change)
        if self.change:
            yield "write_again", "POST", self.body
            yield "empty", "POST", self.body | {name: values.EMPTY[self.row.fields[name].kind] for name in self.change}
            if self.row.has_patch:
                yield "patch", "PATCH", self.change
        yield "write_back", "POST", "${read.data}"


def varied_fields(row: Row, sample: Sample) -> dict[str, list[Json]]:
    names = [name for name in row.fields if matches(name, sample.only) and not reason_to_omit(row, name)]
    return {name: suggested for name in names if (suggested := values.suggested(row.fields[name], sample))}


def single_fields(row: Row, sample: Sample) -> Iterator[Case]:
    """The first row of a sample gets every value and the updates. The others share its function, and get fewer values."""
    for name, suggested in varied_fields(row, sample).items():
        field = row.fields[name]
        if matches(row.path, sample.rows[0]):
            for index, value in enumerate(values.unique([*suggested, values.EMPTY[field.kind]])):
                yield Case(row, sample, {name: value}, with_updates=index == 0)
        else:
            first = [value for value in suggested if field.differs_from_default(value)][:1]
            # Rows that share a function may still differ in what they do to capitals.
            mixed = [value for value in suggested if "Mixed" in str(value)]
            yield from (Case(row, sample, {name: value}) for value in values.unique(first + mixed + values.enumerated(field)))


def drawn(row: Row, sample: Sample, seed: int) -> Iterator[Case]:
    """Draws another spelling for each field, and half as many pairs as there are fields."""
    if not matches(row.path, sample.rows[0]):
        return
    fields, draw = varied_fields(row, sample), random.Random(f"{seed} {row.path}")
    for name, suggested in fields.items():
        if spellings := values.spellings(row.fields[name], suggested[0]):
            yield Case(row, sample, {name: draw.choice(spellings)})
    for _ in range(len(fields) // 2):
        yield Case(row, sample, {name: draw.choice(fields[name]) for name in sorted(draw.sample(list(fields), 2))})
