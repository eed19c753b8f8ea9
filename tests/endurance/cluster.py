"""Three server processes with TLS and a static seal, and a client for them."""

import http.client
import json
import os
import secrets
import signal
import ssl
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, TypeVar

Json = Any
T = TypeVar("T")
PORTS = (8200, 8210, 8220)
REQUEST_SECONDS, PATIENCE_SECONDS = 30, 180
MLOCK_SETTING = subprocess.check_output([Path(__file__).resolve().parents[2] / "ci/lib/mlock-setting"], text=True)


class RequestError(Exception):
    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        # 0 if there was no answer.
        self.status = status


def retry(action: Callable[..., T], *arguments: object) -> T:
    """Repeats the action until it neither fails nor returns a false value."""
    deadline, reason = time.monotonic() + PATIENCE_SECONDS, "the condition stayed false"
    while time.monotonic() < deadline:
        try:
            if result := action(*arguments):
                return result
        except RequestError as error:
            reason = str(error)
        time.sleep(0.2)
    raise RuntimeError(f"the cluster did not recover within {PATIENCE_SECONDS} s: {reason}")


def disk_mib(folder: Path) -> float:
    blocks = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            with suppress(FileNotFoundError):
                blocks += os.lstat(f"{parent}/{name}").st_blocks
    return blocks / 2048


class Client:
    """One connection to one node, for one thread."""

    def __init__(self, cluster: "Cluster", port: int) -> None:
        self.cluster = cluster
        self.connection = http.client.HTTPSConnection("127.0.0.1", port, timeout=REQUEST_SECONDS, context=cluster.tls)

    def call(self, method: str, path: str, body: Json = None, token: str | None = None) -> Json:
        headers = {"X-Vault-Token": token or self.cluster.root_token}
        try:
            self.connection.request(method, f"/v1/{path}", None if body is None else json.dumps(body).encode(), headers)
            response = self.connection.getresponse()
            content = response.read()
        except (OSError, http.client.HTTPException) as error:
            self.connection.close()
            raise RequestError(0, f"{method} {path}: {error!r}") from error
        if response.status >= 300:
            raise RequestError(response.status, f"{method} {path}: status {response.status}: {content.decode(errors='replace').strip()}")
        return json.loads(content or '{"data": null}')


class Node:
    def __init__(self, program: Path, shared: Path, port: int) -> None:
        self.program, self.port, self.name = program, port, f"node-{PORTS.index(port) + 1}"
        self.folder = shared / self.name
        self.process: subprocess.Popen[bytes] | None = None
        # Clients avoid a node from its end until it is ready again, as behind a load balancer.
        self.is_ready = False
        (self.folder / "audit").mkdir(parents=True)
        peers = [f'retry_join {{ leader_api_addr = "https://127.0.0.1:{peer}" leader_ca_cert_file = "{shared}/ca.crt" }}' for peer in PORTS]
        (self.folder / "server.hcl").write_text(f"""
            storage "raft" {{ path = "{self.folder}/data" node_id = "{self.name}" {" ".join(peers)} }}
            listener "tcp" {{ address = "127.0.0.1:{port}" tls_cert_file = "{shared}/tls.crt" tls_key_file = "{shared}/tls.key" }}
            seal "static" {{ current_key_id = "first" current_key = "file://{shared}/seal.key" }}
            audit "file" "file" {{
              options {{ file_path = "{self.folder}/audit/audit.log" rotate_bytes = "4000000" rotate_max_files = "3" }}
            }}
            api_addr = "https://127.0.0.1:{port}"
            {MLOCK_SETTING}
        """)

    def start(self) -> None:
        with (self.folder / "server.log").open("a") as log:
            command = [self.program, "server", f"-config={self.folder}/server.hcl"]
            self.process = subprocess.Popen(command, env={}, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        process, self.process = self.process, None
        if process:
            process.send_signal(how)
            self.is_ready = False
            process.wait(PATIENCE_SECONDS)

    def usage(self) -> tuple[float, int] | None:
        """Returns the MiB of memory that no file backs, and the number of open files. A stopped node has none."""
        if not (process := self.process):
            return None
        with suppress(OSError):
            for line in Path(f"/proc/{process.pid}/status").read_text().splitlines():
                if line.startswith("RssAnon:"):
                    return int(line.split()[1]) / 1024, len(os.listdir(f"/proc/{process.pid}/fd"))
        return None


class Cluster:
    def __init__(self, program: Path, folder: Path) -> None:
        self.folder, self.root_token = folder, ""
        new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365"
        leaf = "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
        authority = "-subj /CN=ca -addext keyUsage=keyCertSign -keyout ca.key -out ca.crt"
        for arguments in authority, f"-subj /CN=node -keyout tls.key -out tls.crt {leaf}":
            subprocess.run(f"{new} {arguments}".split(), cwd=folder, check=True, capture_output=True)
        (folder / "seal.key").write_text(secrets.token_hex(32))
        self.tls = ssl.create_default_context(cafile=folder / "ca.crt")
        self.nodes = [Node(program, folder, port) for port in PORTS]

    def start(self) -> None:
        for node in self.nodes:
            node.start()
        retry(self.call, self.nodes[0], "GET", "sys/seal-status")
        self.root_token = self.call(self.nodes[0], "POST", "sys/init", {"recovery_shares": 1, "recovery_threshold": 1})["root_token"]
        self.await_health()

    def stop(self) -> None:
        for node in self.nodes:
            node.stop()

    def call(self, node: Node, method: str, path: str, body: Json = None) -> Json:
        client = Client(self, node.port)
        try:
            return client.call(method, path, body)
        finally:
            client.connection.close()

    def await_health(self) -> Node:
        """Waits until all nodes vote and serve, and returns the leader."""
        for node in self.nodes:
            if node.process and node.process.poll() is not None:
                raise RuntimeError(f"{node.name} has ended by itself, with {node.process.returncode}")
            retry(self.call, node, "GET", "sys/health/ready")
            node.is_ready = True

        def find_leader() -> Node | None:
            members = self.call(self.nodes[0], "GET", "sys/storage/raft/configuration")["data"]["config"]["servers"]
            leaders = [member["node_id"] for member in members if member["leader"]]
            all_vote = sum(member["voter"] for member in members) == len(self.nodes)
            return next((node for node in self.nodes if all_vote and node.name in leaders), None)

        return retry(find_leader)
