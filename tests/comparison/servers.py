"""Starts the compared servers, in a network that has only loopback."""

import fcntl
import http.client
import json
import os
import re
import select
import socket
import ssl
import struct
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, BinaryIO

Json = Any
TIMEOUT_SECONDS = 120
SIOCSIFFLAGS, IFF_UP = 0x8914, 1
# A step names this token to send none.
NO_TOKEN = "none"
LOGIN = r"auth/[^/]+/login(/.*)?"
ISOLATED = "HOLDFAST_COMPARISON_ISOLATED"


def isolate_network() -> None:
    """Restarts this program in a new network, because the values and defaults of fields name hosts that nobody may call."""
    if ISOLATED not in os.environ:
        user = [] if os.geteuid() == 0 else ["--map-root-user"]
        os.execvpe("unshare", ["unshare", "--net", *user, *sys.orig_argv], os.environ | {ISOLATED: "1"})
    routes = [line for line in Path("/proc/net/route").read_text().splitlines()[1:] if not line.startswith("lo\t")]
    if routes:
        sys.exit(f"The network has routes beyond loopback. Unset {ISOLATED}.")
    with socket.socket() as handle:
        fcntl.ioctl(handle, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))


class BadNonceError(RuntimeError):
    """An ACME server may forget its nonces at any time, and its client then tries again."""


class Server:
    """A Vault or a Holdfast. It listens in plain text on its port, and with TLS two ports higher."""

    def __init__(self, program: str, port: int, folder: Path, material: dict[str, str]) -> None:
        self.program, self.port, self.folder = program, port, folder
        self.url = f"http://127.0.0.1:{port}"
        self.process: subprocess.Popen[bytes] | None = None
        self.variables: dict[str, str] = {}
        # Further lines of the configuration.
        self.settings = ""
        self.gauge_period = "10m"
        self.root_token = self.unseal_key = ""
        self.namespace = self.forbidden_word = ""
        # The requests whose answers had the forbidden word.
        self.leaks: list[str] = []
        self.last_headers = http.client.HTTPMessage()
        self.last_seconds = 0.0
        self.open_paths = re.compile(LOGIN)
        self.audit_log: BinaryIO | None = None
        folder.mkdir()
        self.identity = folder / "tls.pem"
        self.identity.write_text(f"{material['leaf']}\n{material['leaf_key']}\n")
        self.tls_context = ssl.create_default_context(cadata=f"{material['root']}\n{material['intermediate']}")
        self.tls_context.load_cert_chain(self.identity)
        self.plain = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS)
        self.tls = http.client.HTTPSConnection("127.0.0.1", port + 2, timeout=TIMEOUT_SECONDS, context=self.tls_context)
        # The token of the last login with a certificate. Its renewal needs the certificate too.
        self.tls_token = ""

    def present_certificate(self, chain_and_key: str) -> None:
        file = self.folder / "client.pem"
        file.write_text(chain_and_key)
        self.tls_context.load_cert_chain(file)

    def start(self, with_raft: bool = False) -> None:
        self.spawn(with_raft)
        created = self.require("POST", "sys/init", {"secret_shares": 1, "secret_threshold": 1})
        self.unseal(created["keys"][0], created["root_token"])

    def restore(self, snapshot: str, origin: "Server") -> None:
        self.stop()
        self.spawn(True, f"-restore={snapshot}")
        self.wait_for("sys/seal-status", lambda status: status["t"] > 0)
        self.unseal(origin.unseal_key, origin.root_token)

    def unseal(self, key: str, root_token: str) -> None:
        self.unseal_key, self.root_token = key, root_token
        self.require("POST", "sys/unseal", {"key": key})
        self.wait_for("sys/mounts")

    def spawn(self, with_raft: bool, *flags: str) -> None:
        (self.folder / "data").mkdir(exist_ok=True)
        storage = f'storage "raft" {{ path = "{self.folder}/data" }}' if with_raft else 'storage "inmem" {}'
        config = self.folder / "server.hcl"
        config.write_text(f"""{storage}
            disable_mlock = true
            ui = true
            log_level = "error"
            api_addr = "{self.url}"
            cluster_addr = "https://127.0.0.1:{self.port + 1}"
            telemetry {{
              disable_hostname = true
              usage_gauge_period = "{self.gauge_period}"
            }}
            {self.settings}
            listener "tcp" {{
              address = "127.0.0.1:{self.port}"
              tls_disable = true
            }}
            listener "tcp" {{
              address = "127.0.0.1:{self.port + 2}"
              tls_cert_file = "{self.identity}"
              tls_key_file = "{self.identity}"
            }}
        """)
        environment = {"HOME": str(self.folder), "AWS_EC2_METADATA_DISABLED": "true", "GCE_METADATA_HOST": "127.0.0.1:1", "GOGC": "400"}
        environment |= self.variables
        with (self.folder / "log").open("w") as log:
            command = [self.program, "server", f"-config={config}", *flags]
            self.process = subprocess.Popen(command, env=environment, cwd=self.folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.wait_for("sys/seal-status")

    def stop(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
        if self.audit_log:
            self.audit_log.close()

    def set_open_paths(self, document: Json) -> None:
        """Clients send no token to these paths. Some rows of sys/ have this mark although they need a token."""
        paths = [path[1:] for path, row in document["paths"].items() if row.get("x-vault-unauthenticated") and path[:5] != "/sys/"]
        self.open_paths = re.compile("|".join([LOGIN, *(re.sub(r"\{.*?\}", "[^/]+", path) for path in paths)]))

    def enable_audit(self, **options: str) -> None:
        # Holdfast allows no audit log beside its own files.
        file = self.folder.parent / "audit" / f"{self.folder.name}.log"
        file.parent.mkdir(exist_ok=True)
        self.require("POST", "sys/audit/compared", {"type": "file", "options": {"file_path": str(file), **options}})
        self.audit_log = file.open("rb")

    def new_audit_entries(self) -> dict[str, Json]:
        """Returns the last entry of each type since the previous call. Both servers write them before they answer."""
        if not self.audit_log:
            return {}
        *lines, unfinished = self.audit_log.read().split(b"\n")
        self.audit_log.seek(-len(unfinished), os.SEEK_CUR)
        return {entry["type"]: entry for entry in map(json.loads, lines)}

    def log(self) -> str:
        return (self.folder / "log").read_text(errors="replace")

    def wait_for(self, path: str, condition: Callable[[Json], bool] = bool) -> Json:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while (answer := self.send("GET", path))[0] != 200 or not condition(answer[1]):
            if time.monotonic() > deadline or not self.process or self.process.poll() is not None:
                raise RuntimeError(f"{self.program} does not answer {path}:\n{self.log()}")
            time.sleep(0.01)
        return answer[1]

    def download(self, path: str) -> bytes:
        self.plain.request("GET", f"/v1/{path}", headers={"X-Vault-Token": self.root_token})
        return self.plain.getresponse().read()

    def require(self, method: str, path: str, body: Json = None) -> Json:
        status, answer = self.send(method, path, body)
        if not 200 <= status < 300:
            raise RuntimeError(f"{self.program} answers {method} {path} with {status}: {answer}")
        return answer

    def send(self, method: str, path: str, body: Json = None, token: str | None = None) -> tuple[int, Json]:
        """Returns the status and the body. The status is 0 if the server did not answer."""
        headers = {"User-Agent": "shop/1.0", "X-Correlation-Id": "c7"}
        if token != NO_TOKEN and (token or not self.open_paths.fullmatch(path.partition("?")[0])):
            headers["X-Vault-Token"] = token or self.root_token
        headers["Content-Type"] = "application/merge-patch+json" if method == "PATCH" else "application/json"
        if isinstance(body, dict) and "protected" in body:
            headers["Content-Type"] = "application/jose+json"
        if self.namespace:
            headers["X-Vault-Namespace"] = self.namespace
        if path == "sys/wrapping/wrap":
            headers["X-Vault-Wrap-TTL"] = "1h"
        is_cert_login = path.startswith("auth/cert") and path.endswith("/login")
        connection = self.tls if is_cert_login or token and token == self.tls_token else self.plain
        if connection.sock and select.select([connection.sock], [], [], 0)[0]:
            # The server has closed the idle connection.
            connection.close()
        try:
            began = time.perf_counter()
            connection.request(method, f"/v1/{path}", None if body is None else json.dumps(body).encode(), headers)
            # The time leaves out this client's parser of headers, which would narrow each ratio.
            if connection is self.plain:
                select.select([connection.sock], [], [], TIMEOUT_SECONDS)
            answered = time.perf_counter()
            response = connection.getresponse()
            parsed = time.perf_counter() if connection is self.plain else answered
            content, self.last_headers = response.read(), response.headers
            self.last_seconds = answered - began + time.perf_counter() - parsed
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            return 0, {"errors": [repr(error)]}
        if self.forbidden_word and self.forbidden_word.encode() in content:
            self.leaks.append(f"{method} {path}")
        if response.status == 400 and b"acme:error:badNonce" in content:
            raise BadNonceError(f"{self.program} refuses its own nonce at {path}")
        if is_cert_login and response.status == 200:
            self.tls_token = (json.loads(content).get("auth") or {}).get("client_token", "")
        if connection is self.tls:
            connection.close()
        try:
            return response.status, json.loads(content or "{}")
        except ValueError:
            return response.status, {"text": content.decode(errors="replace")}
