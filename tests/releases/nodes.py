"""The nodes of an archive, for `check` and `record-rollback`."""
import http.client
import json
import os
import pathlib
import subprocess
import sys
import time


def call(port, method, path, token="", body=None):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=20)
    connection.request(method, "/v1/" + path, body and json.dumps(body), {"X-Vault-Token": token} if token else {})
    answer = connection.getresponse()
    text = answer.read()
    return answer.status, json.loads(text) if text else None

def until(what, probe):
    """Returns the first true result of `probe`."""
    end = time.monotonic() + 60
    while time.monotonic() < end:
        try:
            if result := probe():
                return result
        except (OSError, http.client.HTTPException):
            pass
        time.sleep(0.1)
    sys.exit(f"after 60 s still waiting: {what}")

class Cluster:
    """The nodes `n1.hcl`, `n2.hcl`, ... of a folder. The port of its API identifies a node."""

    def __init__(self, program: str, folder: pathlib.Path, ports: list[int]):
        self.program, self.folder, self.ports = os.path.abspath(program), folder, ports
        self.running = {}

    def __enter__(self):
        return self

    def __exit__(self, _kind, error, _traceback):
        for port in list(self.running):
            self.kill(port)
        for log in sorted(self.folder.glob("n*.log")) if error else []:
            print(f"The end of {log.name}:", *log.read_text().splitlines()[-15:], sep="\n")

    @property
    def keys(self):
        return json.loads((self.folder / "keys.json").read_text())

    def start(self, port, *flags):
        name = f"n{self.ports.index(port) + 1}"
        with open(self.folder / f"{name}.log", "a") as log:
            command = [self.program, "server", f"-config={name}.hcl", *flags]
            self.running[port] = subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=log)

    def kill(self, port):
        node = self.running.pop(port)
        node.kill()
        node.wait()

    def unseal(self, port):
        until(f"the node at {port} answers", lambda: call(port, "GET", "sys/seal-status")[1]["initialized"])
        for key in self.keys["keys_base64"]:
            if call(port, "GET", "sys/seal-status")[1]["sealed"]:
                call(port, "PUT", "sys/unseal", body={"key": key})

    def active(self):
        return until("an active node", lambda: next((port for port in self.running if call(port, "GET", "sys/health")[0] == 200), None))

    def await_voters(self):
        def all_vote():
            status, answer = call(self.active(), "GET", "sys/storage/raft/autopilot/state", self.keys["root_token"])
            return status == 200 and answer["data"]["healthy"] and len(answer["data"]["voters"]) == len(self.ports)
        until("all nodes are healthy voters", all_vote)

    def ask(self, method, path, body=None, token=None):
        """Returns the active node's answer to a request that must succeed."""
        status, answer = call(self.active(), method, path, token or self.keys["root_token"], body)
        if status >= 300:
            sys.exit(f"{method} {path}: {status} {answer}")
        return answer

    def command(self, *words, token=None):
        address, token = f"http://127.0.0.1:{self.active()}", token or self.keys["root_token"]
        environment = {"VAULT_ADDR": address, "VAULT_TOKEN": token, "HOME": str(self.folder)}
        subprocess.run([self.program, *words], cwd=self.folder, env=environment, stdin=subprocess.DEVNULL, check=True)
