"""Three nodes in temporary directories, and a load of reads, for the benchmarks in this folder."""

import contextlib
import http.client
import json
import os
import selectors
import socket
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

MLOCK_SETTING = subprocess.check_output([Path(__file__).resolve().parents[1] / "ci/lib/mlock-setting"], text=True)


@dataclass
class Node:
    port: int
    pid: int

    def call(self, path: str, token: str = "", body: dict[str, Any] | None = None) -> dict[str, Any]:
        """Repeats a request until it succeeds, since the cluster may still be forming."""
        deadline = time.monotonic() + 60
        while True:
            try:
                with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)) as connection:
                    connection.request("POST" if body else "GET", f"/v1/{path}", body and json.dumps(body), {"X-Vault-Token": token})
                    response = connection.getresponse()
                    if response.status >= 400:
                        raise OSError(f"{path}: {response.status} {response.read()!r}")
                    return json.loads(response.read() or "{}")
            except OSError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.1)

    def processor_seconds(self) -> float:
        user, system = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()[11:13]
        return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def start_nodes(program: str, stack: contextlib.ExitStack) -> list[Node]:
    with contextlib.ExitStack() as probes:
        ports = [probes.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(6)]
    nodes = []
    for port, cluster in zip(ports[:3], ports[3:], strict=True):
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (directory / "data").mkdir(mode=0o700)
        join = f'retry_join {{ leader_api_addr = "http://127.0.0.1:{ports[0]}" }}' if nodes else ""
        (directory / "server.hcl").write_text(f"""
            api_addr = "http://127.0.0.1:{port}"
            cluster_addr = "https://127.0.0.1:{cluster}"
            {MLOCK_SETTING}
            storage "raft" {{ path = "{directory}/data" node_id = "node-{port}" {join} }}
            listener "tcp" {{ address = "127.0.0.1:{port}" cluster_address = "127.0.0.1:{cluster}" tls_disable = true }}
        """)
        command = [program, "server", "-log-level=error", f"-config={directory}/server.hcl"]
        process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL))
        stack.callback(process.kill)
        nodes.append(Node(port, process.pid))
    return nodes


def set_up(nodes: list[Node]) -> str:
    """Forms the cluster with the first node as its leader, and returns a token for the secret `kv/app`."""
    leader = nodes[0]
    keys = leader.call("sys/init", body={"secret_shares": 1, "secret_threshold": 1})
    root, deadline = keys["root_token"], time.monotonic() + 120
    for node in nodes:
        node.call("sys/unseal", body={"key": keys["keys"][0]})
        node.call("sys/health/ready")
    while len(leader.call("sys/storage/raft/autopilot/state", root)["data"]["voters"]) < len(nodes):
        if time.monotonic() > deadline:
            sys.exit("the nodes did not become voters")
        time.sleep(0.1)
    leader.call("sys/mounts/kv", root, {"type": "kv-v2"})
    leader.call("kv/data/app", root, {"data": {"password": "x" * 100}})
    policy = 'path "sys/*" { capabilities = ["create", "read", "update"] }'
    policy += 'path "kv/*" { capabilities = ["read", "update", "subscribe"] subscribe_event_types = ["*"] }'
    leader.call("sys/policies/acl/bench", root, {"policy": policy})
    return leader.call("auth/token/create", root, {"policies": ["bench"]})["auth"]["client_token"]


def read_for(node: Node, token: str, connections: int, seconds: float, body: str = "") -> int:
    """Keeps one read under way on each connection, or with `body` one write. Returns the number of answers."""
    head = f"{'POST' if body else 'GET'} /v1/kv/data/app HTTP/1.1\r\nHost: bench\r\nX-Vault-Token: {token}\r\n"
    request = (f"{head}Content-Length: {len(body)}\r\n\r\n{body}" if body else f"{head}\r\n").encode()
    count, end = 0, time.monotonic() + seconds
    with selectors.DefaultSelector() as selector, contextlib.ExitStack() as stack:
        for _ in range(connections):
            connection = stack.enter_context(socket.create_connection(("127.0.0.1", node.port), timeout=60))
            selector.register(connection, selectors.EVENT_READ, connection)
            connection.sendall(request)
        while time.monotonic() < end:
            for key, _ in selector.select(timeout=1):
                answer = b""
                while not answer.endswith(b"}\n") and (part := key.data.recv(4096)):
                    answer += part
                if not answer.startswith(b"HTTP/1.1 200"):
                    sys.exit(f"a read failed: {answer!r}")
                count += 1
                key.data.sendall(request)
    return count
