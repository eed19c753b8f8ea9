"""Records a request and a response of each row into docs/book/examples.json: `examples.py PROGRAM` (README.md, "Examples")."""

import json
import re
import signal
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import directory
import functions
import material
import mocks
from cases import Case
from fixtures import FOLDER, read_merged
from rows import Row, body_fields, fetch_document, mount_origins
from runner import Runner
from samples import FIXTURE, MOUNTS, matches, mount_of, mount_steps, parse_steps, samples_of, select_scope
from servers import Json, Server, isolate_network

ROOT = FOLDER.parents[1]
SETTINGS = read_merged(FOLDER / "examples.toml")
TEXT_LENGTH, LIST_LENGTH = 120, 3
# Some responses repeat their data beside these fields, for old clients.
ENVELOPE = ("lease_id", "renewable", "lease_duration", "data", "wrap_info", "warnings", "auth")


def shorten(value: Json) -> Json:
    if isinstance(value, dict):
        is_collection = all(isinstance(item, dict) for item in value.values())
        return {name: shorten(item) for name, item in list(value.items())[: LIST_LENGTH if is_collection else None]}
    if isinstance(value, list):
        return [shorten(item) for item in value[:LIST_LENGTH]]
    if not isinstance(value, str):
        return value
    if "\ufffd" in value:
        return "(binary)"
    if label := re.match(r"-----BEGIN [A-Z0-9 ]+-----", value):
        return f"{label[0]}\n..."
    return value if len(value) <= TEXT_LENGTH else f"{value[:TEXT_LENGTH]}..."


def without_envelope(answer: Json) -> Json:
    if not isinstance(answer, dict) or "request_id" not in answer:
        return answer
    return {name: answer[name] for name in ENVELOPE if answer.get(name)}


class Recorder(Server):
    """Keeps each successful exchange."""

    def __init__(self, program: str, folder: Path, keys: dict[str, str]) -> None:
        super().__init__(program, 8200, folder, keys)
        self.exchanges: list[Json] = []

    def send(self, method: str, path: str, body: Json = None, token: str | None = None) -> tuple[int, Json]:
        status, answer = super().send(method, path, body, token)
        if 200 <= status < 300:
            # Of a wait, the last read has the result.
            if method == "GET" and self.exchanges and (self.exchanges[-1]["method"], self.exchanges[-1]["path"]) == (method, path):
                self.exchanges.pop()
            self.exchanges.append({"method": method, "path": path, "body": body, "status": status, "response": without_envelope(answer)})
        return status, answer


class Examples:
    def __init__(self, server: Recorder, runner: Runner, document: Json) -> None:
        self.server, self.runner = server, runner
        self.operations = {path[1:]: item for path, item in document["paths"].items()}
        self.rows = [
            Row(path, dict.fromkeys(body_fields(document, item)), self.read_method(path) == "GET", False, True)
            for path, item in self.operations.items()
        ]
        # A parameter may have slashes, so the row with the most fixed text comes first.
        ordered = sorted(self.operations, key=lambda path: -len(re.sub(r"\{\w+\}", "", path)))
        self.patterns = {path: re.compile(re.sub(r"\\\{\w+\\\}", "(.+)", re.escape(path.rstrip("/")))) for path in ordered}
        self.problems: list[str] = []
        self.found: dict[str, dict[str, Json]] = {}

    def read_method(self, path: str) -> str | None:
        if not (read := self.operations[path].get("get")):
            return None
        return "LIST" if any(item["name"] == "list" and item.get("required") for item in read.get("parameters", [])) else "GET"

    def collect(self, preferred: str = "") -> None:
        """Files the new exchanges under their rows. A row's own sample replaces what other samples have sent to it."""
        own = {}
        for exchange in self.server.exchanges:
            path, method = exchange["path"].partition("?")[0].removeprefix("shop/").rstrip("/"), exchange["method"]
            key = "get" if method == "LIST" else method.lower()
            rows = [row for row, pattern in self.patterns.items() if key in self.operations[row] and pattern.fullmatch(path)]
            if row := next((row for row in rows if method == "LIST" or key != "get" or self.read_method(row) == "GET"), None):
                own.setdefault(row, {}).setdefault(method, exchange)
        for row, exchanges in own.items():
            earlier = self.found.get(row, {})
            self.found[row] = exchanges if row == preferred else earlier or exchanges
        self.server.exchanges.clear()

    def read_others(self, row: Row, case: Case) -> None:
        """Reads the rows without an example that lie beside or below the object that the sample has just written."""
        values = dict(zip(re.findall(r"\{(\w+)\}", row.path), self.patterns[row.path].fullmatch(case.variables["path"]).groups()))
        for other in self.rows:
            method = self.read_method(other.path)
            if method and not self.found.get(other.path) and mount_of(other) == mount_of(row) and not is_excluded(other.path):
                path = re.sub(r"\{(\w+)\}", lambda name: (values | SETTINGS["parameters"]).get(name[1], name[0]), other.path)
                if "{" not in path:
                    self.server.send(method, path)

    def run_samples(self) -> None:
        for row in self.rows:
            if "post" in self.operations[row.path] and not is_excluded(row.path):
                # A sample may serve several rows, and have the fields of all.
                sample = samples_of(row)[0]
                body = {name: value for name, value in sample.body.items() if name in row.fields or not row.fields}
                case = Case(row, replace(sample, body=body), {})
                self.runner.prepare_mount(case)
                self.collect()
                scope = self.runner.mount_scope | case.variables
                accepted = self.runner.run_steps(case.creation + case.checks, scope).accepted
                self.collect(row.path)
                if accepted and "${" not in case.variables["path"]:
                    self.read_others(row, case)
                self.runner.run_steps(parse_steps(case.sample.cleanup), scope)
                self.collect()

    def run_scripts(self) -> None:
        # The scripts of `sys` change the whole server.
        for script in sorted(SETTINGS["script"], key=lambda script: script["mount"] == "sys"):
            scope = self.runner.material | {"unseal_key": self.server.unseal_key, "folder": str(self.server.folder)}
            for step in mount_steps(Row(f"{script['mount']}/", {}, False, False, True)) + parse_steps(script["steps"]):
                answer = self.runner.send(step, scope)
                if step.method != "CALL" and not (answer and 200 <= answer[0] < 300):
                    self.problems.append(f"examples.toml: {step.method} {step.path} fails: {answer}")
            self.collect()

    def to_json(self) -> Json:
        text = json.dumps({path: list(methods.values()) for path, methods in sorted(self.found.items()) if methods})
        # Secret scanners would report the tokens. The reference has KV v2 at the path of a development server.
        replacements = {r"\bn[0-9a-f]{10}\b": "example", r"\b(hv[sb])\.[\w.-]+": r"\1.EXAMPLE", r"\bkv2/": "secret/"}
        for pattern, replacement in replacements.items():
            text = re.sub(pattern, replacement, text)
        examples = json.loads(text.replace(str(self.server.folder), "/opt/vault"))
        entries: dict[str, Json] = {}
        for path in sorted(self.operations):
            reasons = [reason for reason, rows in SETTINGS["without_example"].items() if matches(path, rows)]
            name = path.replace("kv2/", "secret/")
            if name in examples:
                entries[name] = [shorten(exchange) | {"path": exchange["path"]} for exchange in examples[name]]
            elif reasons:
                entries[name] = reasons[0]
            else:
                self.problems.append(f"{path} needs a working sample, or steps or a reason in examples.toml")
        return entries


def is_excluded(path: str) -> bool:
    return matches(path, [re.sub(r"\{.*\}", "*", pattern) for pattern in FIXTURE["not_called"]] + SETTINGS["only_by_script"])


def await_snapshot(server: Server, schedule: Json) -> None:
    path = f"sys/storage/raft/snapshot-auto/status/{schedule}"
    server.wait_for(path, lambda status: status["data"].get("last_snapshot_url") and status["data"].get("archive_periods"))


def main(program: str) -> None:
    isolate_network()
    select_scope("root")
    keys = material.create()
    signer = material.JwtSigner(keys)
    mocks.start(signer.jwk)
    directory.start()
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        database = stack.enter_context(subprocess.Popen([ROOT / "ci/lib/postgres", f"{folder}/postgres"]))
        stack.callback(database.send_signal, signal.SIGINT)
        server = Recorder(program, Path(folder, "holdfast"), keys)
        stack.callback(server.stop)
        server.start(with_raft=True)
        document = fetch_document(server, {path: mount["body"] for path, mount in MOUNTS.items() if "body" in mount})
        mount_origins(server)
        runner = Runner(server, server, keys, functions.by_name(signer) | {"await_snapshot": await_snapshot})
        examples = Examples(server, runner, document)
        examples.run_samples()
        examples.run_scripts()
    # One line for each row keeps changes readable.
    lines = [f"{json.dumps(path)}: {json.dumps(entry)}" for path, entry in examples.to_json().items()]
    (ROOT / "docs/book/examples.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")
    if examples.problems:
        sys.exit("\n".join(examples.problems))


if __name__ == "__main__":
    main(str(Path(sys.argv[1]).resolve()))
