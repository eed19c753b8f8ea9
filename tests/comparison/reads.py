"""Generates a case for each read or list of a mount that no sample reaches, because its row has no field to write."""

import re
from collections.abc import Iterator
from functools import cached_property

from cases import Case
from rows import Row, without_names
from samples import MOUNTS, Sample, Step, matches, mount_of, reason_to_omit
from servers import Json


class ReadCase(Case):
    """Reads what the setup of the mount has created."""

    @cached_property
    def steps(self) -> list[Step]:
        return [Step("read", "GET", self.path + (self.sample.read or ""))]


def read_cases(vault: Json, holdfast: Json, written: dict[str, Row]) -> Iterator[ReadCase]:
    """Takes the paths from Vault's document, which spells out names such as `cert/ca_chain` that Holdfast has as a parameter."""
    served = [re.sub(r"\{.*?\}", "*", path[1:]) for path, operations in holdfast["paths"].items() if "get" in operations]
    sampled = {without_names(path) for path in written}
    for path, operations in sorted(vault["paths"].items()):
        row = Row(path[1:], {}, True, False, False)
        if "get" not in operations or without_names(row.path) in sampled or not (mount := mount_of(row)) or reason_to_omit(row, ""):
            continue
        parameters = MOUNTS[mount].get("parameters", {})
        if matches(row.path, served) and set(re.findall(r"\{(\w+)\}", path)) <= parameters.keys():
            is_list = any(entry["name"] == "list" and entry.get("required") for entry in operations["get"].get("parameters", []))
            yield ReadCase(row, Sample([row.path], parameters=parameters, read="?list=true" if is_list else None), {})
