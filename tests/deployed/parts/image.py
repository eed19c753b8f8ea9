"""The image as container.md describes it. buildah stands in for Docker, and the containers share this part's network."""

import json
import os
import re
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from machine import ROUTER, host_caps_locked_memory
from manual import block, check_first_log
from shell import LOGS, WORK, expect, report, run, wait_for

BUILDAH = f"buildah {os.environ['STORAGE']}"
LOG = LOGS / "image.log"


class Container:
    def __init__(self, options: str) -> None:
        name = run(f"{BUILDAH} from --pull-never localhost/holdfast")
        self.enter = f"{BUILDAH} run --isolation chroot --env VAULT_ADDR=http://127.0.0.1:8200 {options} {name} --"
        # Unlike Docker, buildah passes capabilities on to any user, and mounts the image's own volume over that of the options.
        self.enter += " setpriv --inh-caps -all --ambient-caps -all"
        run(f"{BUILDAH} config --volume /vault/data- {name}; {BUILDAH} mount {name}")

    def run(self, script: str) -> str:
        return run(f"{self.enter} sh -ec {shlex.quote(script)}")

    @contextmanager
    def serving(self, command: str = "") -> Iterator[str]:
        """Yields the server's process id."""
        entry_point = json.loads(run(f"{BUILDAH} inspect localhost/holdfast"))["OCIv1"]["config"]["Entrypoint"]
        with LOG.open("w") as log:
            process = subprocess.Popen([*shlex.split(self.enter), *entry_point, *command.split()], stdout=log, stderr=log)
        wait_for("the server", lambda: "server started" in LOG.read_text() or process.poll() is not None)
        assert process.poll() is None, LOG.read_text()
        pid = run("pgrep --exact 'holdfast|vault'")
        yield pid
        run(f"kill {pid}")
        assert process.wait(60) == 0, LOG.read_text()


def main() -> None:
    run("mount -t tmpfs cache /var/lib")
    development_server()
    for user in ("100:1000", "1000:1000", "1000730000:0"):
        server_with_volume(user)
    settings_of_vaults_image()
    settings_of_earlier_images()


def development_server() -> None:
    variable = re.findall(r"-e (\S+)", block("container", "VAULT_DEV_ROOT_TOKEN_ID"))[0]
    container = Container(f"--env {variable}")
    with container.serving():
        wait_for("a write", lambda: container.run("VAULT_TOKEN=root vault kv put secret/hello to=world"))
        expect('"sealed":false', container.run(f"wget -q -O - http://{ROUTER}:8200/v1/sys/health"))
        assert container.run("id -u; id -g").split() == ["100", "1000"]
    report("without a configuration, the image runs a development server")


def server_with_volume(user: str) -> None:
    folder = WORK / f"volumes-{user.partition(':')[0]}"
    run(f"mkdir -p {folder}/{{config,data}}; chown {user} {folder}/data")
    (folder / "config/vault.hcl").write_text(block("container", 'storage "raft"'))
    options = f"--user {user} --cap-add CAP_IPC_LOCK --volume {folder}/config:/vault/config:ro --volume {folder}/data:/vault/data"
    first, second = Container(options), Container(options)
    with first.serving() as pid:
        assert re.search(r"VmLck:\s+[1-9]", Path(f"/proc/{pid}/status").read_text()), "the memory is not locked"
        keys = json.loads(first.run("vault operator init -key-shares=1 -key-threshold=1 -format=json"))
        login = f"vault operator unseal {keys['unseal_keys_b64'][0]}; vault login {keys['root_token']}"
        first.run(f"{login}; vault secrets enable kv; vault kv put kv/hello to=world")
        check_first_log(LOG.read_text())
    with second.serving("server"):
        expect("world", second.run(f"{login}; vault kv get kv/hello"))
    report(f"as {user}, with mlock, a second container reads the secret of the first")


def settings_of_vaults_image() -> None:
    config = {"storage": {"file": {"path": "/vault/file"}}, "listener": [{"tcp": {"address": "0.0.0.0:8200", "tls_disable": True}}]}
    variables = f"--env VAULT_REDIRECT_INTERFACE=lan --env VAULT_CLUSTER_INTERFACE=lan --env VAULT_LOCAL_CONFIG='{json.dumps(config)}'"
    if host_caps_locked_memory():
        expect("memory cannot be locked", Container(variables).run("! docker-entrypoint.sh server 2>&1"))
    container = Container(f"--cap-add CAP_IPC_LOCK {variables}")
    with container.serving("server"):
        keys = json.loads(container.run("vault operator init -key-shares=1 -key-threshold=1 -format=json"))
        container.run(f"vault operator unseal {keys['unseal_keys_b64'][0]}; vault login {keys['root_token']}")
        settings = container.run("vault read sys/config/state/sanitized")
        for address in (f"http://{ROUTER}:8200", f"https://{ROUTER}:8201"):
            expect(address, settings)
    report("the folder and the variables of Vault's image work")


def settings_of_earlier_images() -> None:
    folder = WORK / "earlier-home"
    run(f"mkdir -p {folder}/{{.aws,file,data,logs}}; echo stored >{folder}/file/secret; chown -R 100:1000 {folder}")
    container = Container(f"--cap-add CAP_IPC_LOCK --volume {folder}:/vault --env 'LD_LIBRARY_PATH=/opt/my hsm' --env TMPDIR=/var/tmp")
    said = container.run("docker-entrypoint.sh sh -c 'echo $HOME $LD_LIBRARY_PATH $TMPDIR $(cat /vault/file/secret)'")
    assert said == "/vault /opt/my hsm /var/tmp stored", said
    report("a mount at /vault keeps its data and credentials, and the variables of libraries arrive")
