"""Processes of Holdfast or Vault with Raft storage, and a client for them."""

import http.client
import itertools
import json
import os
import subprocess
from contextlib import closing, suppress
from pathlib import Path
from typing import Self

from service import PATIENCE_SECONDS, Json, wait_for

PORTS = itertools.count(8200, 2)
VAULT = f"{os.environ['HOLDFAST_PROGRAMS']}/bin/vault"


class RequestError(Exception):
    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        # 0 if there was no answer.
        self.status = status


class Cluster:
    def __init__(self, program: str, folder: Path, size: int) -> None:
        self.program, self.folder = program, folder
        self.ports = [next(PORTS) for _ in range(size)]
        # The node that gets the requests. It need not lead.
        self.port = self.ports[0]
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.unseal_key = self.root_token = ""
        # Further lines of each node's configuration, and further variables.
        self.settings, self.environment = "", {"AWS_EC2_METADATA_DISABLED": "true"}

    @classmethod
    def of_holdfast(cls, folder: Path, size: int = 1) -> Self:
        return cls(os.environ["HOLDFAST_TESTED_PROGRAM"], folder, size)

    @classmethod
    def of_vault(cls, folder: Path) -> Self:
        return cls(VAULT, folder, 1)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for port in self.processes:
            self.kill(port)

    def initialize(self) -> None:
        for port in self.ports:
            self.start(port)
        created = self.call("POST", "sys/init", {"secret_shares": 1, "secret_threshold": 1})
        self.unseal_key, self.root_token = created["keys"][0], created["root_token"]
        for port in self.ports:
            if port != self.port:
                self.send(port, "POST", "sys/storage/raft/join", {"leader_api_addr": f"http://127.0.0.1:{self.port}"})
            self.unseal(port)

    def start(self, port: int, *flags: str) -> None:
        folder = self.folder / f"node-{port}"
        (folder / "data").mkdir(parents=True, exist_ok=True)
        # A single Vault would wait seconds for its election.
        timing = "performance_multiplier = 1" if self.program == VAULT else ""
        (folder / "server.hcl").write_text(f"""
            storage "raft" {{ path = "{folder}/data" node_id = "{port}" {timing} }}
            listener "tcp" {{ address = "127.0.0.1:{port}" tls_disable = true }}
            api_addr = "http://127.0.0.1:{port}"
            cluster_addr = "https://127.0.0.1:{port + 1}"
            disable_mlock = true
            {self.settings}
        """)
        command = [self.program, "server", f"-config={folder}/server.hcl", *flags]
        environment = self.environment | {"HOME": str(folder)}
        with (folder / "server.log").open("a") as log:
            self.processes[port] = subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_for("the start of a node", lambda: self.poll(port, "sys/seal-status"))

    def take_over(self, snapshot: bytes, old: Self) -> None:
        """Starts with the data of a snapshot of Vault."""
        (self.folder / "vault.snap").write_bytes(snapshot)
        (self.folder / "moved.snap").unlink(missing_ok=True)
        command = [self.program, "migrate", "from-snapshot", f"-unseal-key={old.unseal_key}", "-output=moved.snap", "vault.snap"]
        report = subprocess.run(command, cwd=self.folder, env={}, capture_output=True, text=True, check=False)
        assert report.returncode == 0, report.stdout + report.stderr
        self.unseal_key, self.root_token = old.unseal_key, old.root_token
        self.start(self.port, f"-restore={self.folder}/moved.snap")
        self.unseal(self.port)

    def unseal(self, port: int) -> None:
        wait_for("the seal of a node", lambda: self.poll(port, "sys/seal-status").get("t"))
        self.send(port, "POST", "sys/unseal", {"key": self.unseal_key})
        wait_for("a node to serve", lambda: self.poll(port, "sys/mounts"))

    def kill(self, port: int) -> None:
        self.processes[port].kill()
        self.processes[port].wait()

    def find_leader(self) -> int | None:
        """Returns the port of the leader, once all nodes vote."""
        members = self.poll(self.port, "sys/storage/raft/configuration").get("data", {}).get("config", {}).get("servers", [])
        all_vote = sum(member["voter"] for member in members) == len(self.ports)
        return next((int(member["node_id"]) for member in members if all_vote and member["leader"]), None)

    def replace_leader(self, leader: int) -> None:
        self.kill(leader)
        self.port = next(port for port in self.ports if port != leader)
        self.port = wait_for("a new leader", self.find_leader)

    def poll(self, port: int, path: str) -> dict[str, Json]:
        with suppress(RequestError):
            return json.loads(self.send(port, "GET", path))
        return {}

    def call(self, method: str, path: str, body: Json = None) -> Json:
        return json.loads(self.send(self.port, method, path, body) or "{}")

    def send(self, port: int, method: str, path: str, body: Json = None) -> bytes:
        try:
            with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_SECONDS)) as connection:
                content = body if body is None or isinstance(body, bytes) else json.dumps(body)
                connection.request(method, f"/v1/{path}", content, {"X-Vault-Token": self.root_token})
                response = connection.getresponse()
                status, content = response.status, response.read()
        except (OSError, http.client.HTTPException) as error:
            status, content = 0, repr(error).encode()
        if not 200 <= status < 300:
            raise RequestError(status, f"{method} {path} got {status}: {content.decode(errors='replace')}")
        return content
