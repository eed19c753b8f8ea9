"""Servers with a folder of plugins, and the witness to which our own plugins report."""

import hashlib
import http.client
import json
import shutil
import threading
from contextlib import closing
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from cluster import Cluster
from service import PATIENCE_SECONDS, Json, wait_for


@dataclass
class Answer:
    status: int
    body: Json


class Witness(ThreadingHTTPServer):
    """Records the events of plugins, and keeps the users of their database."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), WitnessHandler)
        self.events: list[tuple[str, Json]] = []
        self.passwords = {"admin": "first"}
        # A request for a ticket with such a path, or with `set-user` for a user, waits for the event.
        self.holds: dict[str, threading.Event] = {}
        self.refused: set[str] = set()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, *_: object) -> None:
        """A killed plugin no longer reads its answer."""

    def count(self, event: str, path: str) -> int:
        return sum(name == event and details["path"] == path for name, details in self.events)

    def accept(self, event: str, details: Json) -> bool:
        self.events.append((event, details))
        if event == "issue" and details["path"] in self.holds:
            self.holds[details["path"]].wait()
        if event == "set-user":
            self.passwords[details["username"]] = details["password"]
            if event in self.holds:
                self.holds[event].wait()
        if event == "delete-user":
            self.passwords.pop(details["username"], None)
        return event not in self.refused and (event != "log-in" or self.passwords.get(details["username"]) == details["password"])


class WitnessHandler(BaseHTTPRequestHandler):
    server: Witness

    def do_POST(self) -> None:
        is_accepted = self.server.accept(self.path[1:], json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" if is_accepted else b"HTTP/1.0 403 Forbidden\r\n\r\nthe witness refuses")


class Server:
    """A cluster of Holdfast or Vault, with its own copies of the plugins and its own witness."""

    def __init__(self, cluster: Cluster, builds: Path, programs: list[str]) -> None:
        self.cluster, self.witness, self.plugins = cluster, Witness(), cluster.folder / f"plugins-{cluster.port}"
        self.plugins.mkdir()
        for name in programs:
            shutil.copy(builds / name, self.plugins)
        cluster.settings = f'plugin_directory = "{self.plugins}"'
        cluster.environment["SEAL_CREDENTIAL"] = "sesame"

    def send(self, method: str, path: str, body: Json = None, token: str | None = None, **headers: str) -> Answer:
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        headers |= {"X-Vault-Token": self.cluster.root_token if token is None else token, "Content-Type": "application/merge-patch+json"}
        try:
            with closing(http.client.HTTPConnection("127.0.0.1", self.cluster.port, timeout=PATIENCE_SECONDS)) as connection:
                connection.request(method, f"/v1/{path}", None if body is None else json.dumps(body), headers)
                response = connection.getresponse()
                text = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            return Answer(0, repr(error))
        return Answer(response.status, json.loads(text) if text.startswith("{") else text)

    def write(self, path: str, /, **fields: Json) -> Json:
        return self.cluster.call("POST", path, fields)

    def read(self, path: str) -> Json:
        return self.cluster.call("GET", path)

    def wait_for_data(self, path: str) -> Json:
        return wait_for(path, lambda: self.cluster.poll(self.cluster.port, path))["data"]

    def registration(self, program: str, *args: str, **env: str) -> Json:
        env["WITNESS"] = f"http://127.0.0.1:{self.witness.server_port}"
        sha256 = hashlib.sha256((self.plugins / program).read_bytes()).hexdigest()
        return {"command": program, "sha256": sha256, "args": args, "env": [f"{name}={value}" for name, value in env.items()]}

    def register(self, kind: str, name: str, program: str = "current", **env: str) -> None:
        self.write(f"sys/plugins/catalog/{kind}/{name}", **self.registration(program, *([kind] if program == "current" else []), **env))

    def mount_own(self) -> None:
        """Mounts our own plugin as `engine`, `auth/login` and the connection `database/config/main`."""
        for kind, name in ("secret", "engine"), ("auth", "login"), ("database", "own-database"):
            self.register(kind, name)
        self.write("sys/mounts/engine", type="engine", config={"max_lease_ttl": "900h", "passthrough_request_headers": ["x-team-name"]})
        self.write("sys/auth/login", type="login")
        self.write("sys/mounts/database", type="database")
        settings = {"username": "admin", "password": "first", "shards": [1, 2], "port": 7, "cluster": "a"}
        self.write("database/config/main", plugin_name="own-database", allowed_roles="*", **settings)
        statements = {f"{name}_statements": f'["{name}", "b"]' for name in ("creation", "revocation", "renew", "rollback")}
        self.write("database/roles/app", db_name="main", default_ttl="1h", **statements)

    def token(self, rules: str) -> str:
        name = hashlib.sha256(rules.encode()).hexdigest()[:8]
        self.write(f"sys/policies/acl/{name}", policy=rules)
        return str(self.write("auth/token/create", policies=[name])["auth"]["client_token"])


@dataclass
class World:
    folder: Path
    builds: Path
    programs: list[str]
    clusters: list[Cluster]

    def holdfast(self, size: int = 1) -> Server:
        return self.add(Cluster.of_holdfast(self.folder, size))

    def vault(self) -> Server:
        return self.add(Cluster.of_vault(self.folder))

    def add(self, cluster: Cluster) -> Server:
        self.clusters.append(cluster)
        return Server(cluster, self.builds, self.programs)
