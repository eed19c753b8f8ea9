"""Sends the steps of a case to one server, and records the answers."""

import json
import re
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from cases import Case
from samples import Step
from servers import TIMEOUT_SECONDS, BadNonceError, Json, Server

REFERENCE = re.compile(r"\$\{([\w.-]+)\}")
NONCE_RETRIES = 10
Function = Callable[[Server, Json], Json]


@dataclass
class Recording:
    # The status and the body, by the label of the step.
    answers: dict[str, tuple[int, Json]]
    started: float
    ended: float
    # The audit entries by their type, by the label of the step.
    entries: dict[str, dict[str, Json]] = field(default_factory=dict)

    @property
    def accepted(self) -> bool:
        return 200 <= self.answers.get("write", (0, None))[0] < 300


class Runner:
    def __init__(self, server: Server, vault: Server, material: dict[str, str], functions: dict[str, Function]) -> None:
        self.server, self.vault, self.material, self.functions = server, vault, material, functions
        self.prepared_for: Case | None = None
        self.prepared_at = 0.0
        self.mount_scope: dict[str, Json] = {}

    def run(self, case: Case) -> Recording:
        if not self.server.process:
            self.server.start()
            if self.vault.audit_log:
                self.server.enable_audit()
        # Holdfast forgets its nonces when it has removed the mount of the previous case in the background.
        for _ in range(NONCE_RETRIES):
            with suppress(BadNonceError):
                return self.run_once(case)
        return self.run_once(case)

    def run_once(self, case: Case) -> Recording:
        # Answers may have times from the setup of the mount, so that counts as a part of the case.
        started = time.time()
        self.prepare_mount(case)
        if not case.row.fields:
            # All reads share one setup. Vault builds its CRLs then, and Holdfast at their first read.
            started = self.prepared_at
        return replace(self.run_steps(case.steps, self.mount_scope | case.variables), started=started)

    def run_steps(self, steps: list[Step], scope: dict[str, Json]) -> Recording:
        started, answers, entries, refused = time.time(), {}, {}, False
        for step in steps:
            if refused and not step.label.startswith("cleanup"):
                continue
            self.server.new_audit_entries()
            if answer := self.send(step, scope):
                answers[step.label] = answer
                if self.server.audit_log and not step.at_vault:
                    entries[step.label] = self.server.new_audit_entries()
                refused |= step.label == "write" and not 200 <= answer[0] < 300
        return Recording(answers, started, time.time(), entries)

    def recall_or_run(self, case: Case, folder: Path | None) -> Recording:
        if not folder:
            return self.run(case)
        file = folder / f"{case.digest}-{self.server.folder.name}.json"
        if not file.exists():
            file.write_text(json.dumps(vars(self.run(case))))
        return Recording(**json.loads(file.read_text()))

    def prepare_mount(self, case: Case) -> None:
        last = self.prepared_for
        if last and (last.sample is case.sample or not last.row.fields and not case.row.fields) and last.setup == case.setup and not case.sample.new_mount:
            return
        self.prepared_for, self.prepared_at, self.mount_scope = None, time.time(), dict(self.material)
        for step in case.setup:
            answer = self.send(step, self.mount_scope)
            if step.method != "CALL" and not (answer and 200 <= answer[0] < 300):
                raise RuntimeError(f"{self.server.folder.name} refuses the step {step.label} before {case.row.path}: {answer}")
        self.prepared_for = case

    def send(self, step: Step, scope: dict[str, Json]) -> tuple[int, Json] | None:
        """Skips a step that refers to a missing answer."""
        try:
            path, body, token = (substitute(part, scope) for part in (step.path, step.body, step.token))
        except LookupError:
            return None
        server = self.vault if step.at_vault else self.server
        if step.method == "CALL":
            scope[step.label] = self.functions[path](server, body)
            return None
        if step.label == "write":
            scope["body"] = body
        status, answer = await_data(server, path, body) if step.method == "AWAIT" else server.send(step.method, path, body, token)
        scope[step.label] = answer
        if step.at_vault and status in (0, 500):
            # In Holdfast's recording, Vault's failure must not count as a crash of Holdfast.
            status = 502
        return status, answer


def await_data(server: Server, path: str, expected: Json) -> tuple[int, Json]:
    """Reads a path until background work has given its data the expected fields."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        status, answer = server.send("GET", path)
        if status == 200 and expected.items() <= answer["data"].items() or time.monotonic() > deadline:
            return status, answer
        time.sleep(0.02)


def substitute(value: Json, scope: dict[str, Json]) -> Json:
    """Replaces each `${label.path}`. A field of an object is left out if it refers to a field that the request lacks."""
    if isinstance(value, str):
        whole = REFERENCE.fullmatch(value)
        return resolve(whole[1], scope) if whole else REFERENCE.sub(lambda found: str(resolve(found[1], scope)), value)
    if isinstance(value, list):
        return [substitute(item, scope) for item in value]
    if not isinstance(value, dict):
        return value
    fields = {}
    for name, item in value.items():
        try:
            fields[substitute(name, scope)] = substitute(item, scope)
        except LookupError:
            if not str(item).startswith(("${body.", "${absent}")):
                raise
    return fields


def resolve(reference: str, value: Json) -> Json:
    for part in reference.split("."):
        if not isinstance(value, dict | list):
            raise KeyError(reference)
        value = value[int(part)] if isinstance(value, list) else value[part]
    return value
