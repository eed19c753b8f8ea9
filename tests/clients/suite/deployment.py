"""Three nodes at the address that the manual names, and the texts of that manual."""

import os
import re
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Self

from balancer import Balancer
from cluster import Cluster
from service import Json, wait_for

REPOSITORY = Path(__file__).resolve().parents[3]
HOST = "vault.vault.svc"
# The nodes have the same port at 127.0.0.1.
BALANCER_ADDRESS, BALANCER_PORT = "127.0.0.2", 8200


def read_manual(language: str, text: str) -> str:
    """Returns the only fenced block of the page about clients that has this language and contains this text."""
    page = (REPOSITORY / "docs/users/clients.md").read_text()
    [block] = [block for block in re.findall(rf"^```{language}\n(.*?)^```$", page, re.DOTALL | re.MULTILINE) if text in block]
    return block


class Deployment:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.cluster = Cluster.of_holdfast(folder, 3)
        # The balancer and the Kubernetes API server share this self-signed certificate.
        self.certificate, self.key = folder / "ca.crt", folder / "tls.key"
        self.processes: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        (self.folder / "hosts").write_text(f"127.0.0.1 localhost {os.uname().nodename}\n{BALANCER_ADDRESS} {HOST}\n")
        self.run("mount", "--bind", "hosts", "/etc/hosts")
        key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {self.key.name}"
        names = f"-subj /CN={HOST} -addext subjectAltName=DNS:{HOST},IP:127.0.0.1"
        self.run(*f"openssl req -x509 {key} {names} -out {self.certificate.name}".split())
        self.cluster.initialize()
        # The first node leads. So the failover breaks the connections of the client.
        self.balancer = Balancer(BALANCER_ADDRESS, BALANCER_PORT, self.certificate, self.key, self.cluster.ports)
        self.leader = self.cluster.ports[0]
        self.write("sys/mounts/secret", type="kv", options={"version": "2"})
        # Vault upgrades a new mount in the background.
        wait_for("the KV mount", lambda: self.cluster.poll(self.leader, "secret/config"))
        wait_for("three voters", lambda: self.cluster.find_leader() == self.leader)
        return self

    def __exit__(self, *_: object) -> None:
        self.cluster.__exit__()
        for process in self.processes:
            process.kill()
            process.wait()

    def fail_over(self, during_election: Callable[[], object] = lambda: None) -> None:
        """Kills the leader, and waits for the next one. New connections then go to the standby."""
        assert self.cluster.find_leader() == self.leader, "the leader has changed without a fault"
        self.cluster.kill(self.leader)
        during_election()
        self.cluster.replace_leader(self.leader)
        self.balancer.node_ports = [port for port in self.cluster.ports if port not in (self.leader, self.cluster.port)]

    def write(self, path: str, /, **fields: Json) -> Json:
        return self.cluster.call("POST", path, fields)

    def read(self, path: str) -> Json:
        return self.cluster.call("GET", path)["data"]

    def mount_pki(self, key_type: str) -> str:
        """Creates the role `pki/roles/web`, and returns the root certificate."""
        self.write("sys/mounts/pki", type="pki", config={"max_lease_ttl": "8760h"})
        self.write("pki/roles/web", allowed_domains="shop.internal", allow_subdomains=True, key_type=key_type, max_ttl="72h")
        return self.write("pki/root/generate/internal", common_name="Root", key_type="ec", ttl="8760h")["data"]["certificate"]

    def environment(self, **variables: str) -> dict[str, str]:
        """A client must not find the token or the cloud account of the person who runs the tests."""
        return {"PATH": os.environ["PATH"], "HOME": str(self.folder), "AWS_EC2_METADATA_DISABLED": "true", **variables}

    def spawn(self, name: str, command: Sequence[str | Path], **variables: str) -> None:
        with (self.folder / f"{name}.log").open("w") as log:
            environment = self.environment(**variables)
            process = subprocess.Popen(command, cwd=self.folder, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.processes.append(process)

    def run(self, *command: str) -> str:
        done = subprocess.run(command, cwd=self.folder, env=self.environment(), check=False, capture_output=True, text=True)
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        return done.stdout.strip()
