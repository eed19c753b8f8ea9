"""Reads the kinds of roles in subjects/, and generates their cases. README.md describes the format."""

import random
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass, field

from blanks import blanks_for
from fixtures import BACKENDS, FOLDER
from samples import matches
from servers import Json

# The values of a case that differ from the subject's base, by `GROUP.FIELD`.
Draw = dict[str, Json]
RESTRICTING = "*bound_* *allowed_* required_* *cidr* audience"


@dataclass(frozen=True)
class Subject:
    name: str
    row: str
    steps: list[str]
    base: dict[str, dict[str, Json]]
    choices: dict[str, dict[str, list[Json]]]
    refused: list[Draw]
    setup: list[str] = field(default_factory=list)
    without_refusal: dict[str, str] = field(default_factory=dict)

    def groups(self, draw: Draw) -> dict[str, Json]:
        """Returns the values of each group. `update` and `change` write the whole role again, and exist only if they are drawn."""
        groups = {name: dict(self.base.get(name, {})) for name in self.base | self.choices if name != "change"}
        for key, value in draw.items():
            group, _, name = key.partition(".")
            groups.setdefault(group, {})[name] = value
        return groups | {name: groups["role"] | groups[name] for name in ("update", "change") if name in groups}

    def options(self) -> dict[str, list[Json]]:
        return {f"{group}.{name}": values for group, fields in self.choices.items() for name, values in fields.items()}

    def single_values(self) -> Iterator[Draw]:
        return ({key: value} for key, values in self.options().items() for value in values)

    def blanked_restrictions(self) -> Iterator[Draw]:
        for draw in self.refused:
            key, value = next(iter(draw.items()))
            if key.startswith("role."):
                yield from (draw | {key.replace("role.", "update."): blank} for blank in blanks_for(value))

    def random_draw(self, source: random.Random) -> Draw:
        """Varies more of the role than of each other group, because one bad credential hides the effect of all other values."""
        draw = {}
        for group, fields in self.choices.items():
            count = source.choice({"role": (2, 3, 4, 6), "use": (0, 1, 2, 3), "identity": (0, 2, 3)}.get(group, (0, 0, 0, 1)))
            draw |= {f"{group}.{name}": source.choice(fields[name]) for name in source.sample(list(fields), min(count, len(fields)))}
        return draw

    def untested_restrictions(self, names: list[str]) -> list[str]:
        tested = [next(iter(draw)).removeprefix("role.") for draw in self.refused]
        return [name for name in names if matches(name, RESTRICTING) and not matches(name, " ".join([*tested, *self.without_refusal]))]


def merge(shared: Json, own: Json) -> Json:
    if isinstance(shared, dict):
        return shared | {name: merge(shared.get(name), value) for name, value in own.items()}
    return shared + own if isinstance(shared, list) else own


def read_subjects() -> Iterator[Subject]:
    files = sorted([*FOLDER.glob("subjects/*.toml"), *BACKENDS.glob("*/subjects/*.toml")], key=lambda file: file.name)
    tables = {file.stem: tomllib.loads(file.read_text()) for file in files}
    shared = tables.pop("every-login")
    for name, table in tables.items():
        if "login" in table:
            table = merge(shared, table)
            table["steps"] = [step for line in table["steps"] for step in table.pop(line, [line] if ":" in line else [])]
        if any("${change}" in step for step in table["steps"]):
            table["choices"]["change"] = table["choices"]["role"]
        yield Subject(name, **table)
