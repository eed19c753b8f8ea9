"""Machines with systemd. Their network has no way out; its router is this process, which also stands in for KMS and S3."""

import shlex
import subprocess
import sys
from pathlib import Path

from manual import block
from shell import HERE, LOGS, PART, ROOT, TOOLS, WORK, Failure, report, run, wait_for

ROUTER = "10.1.0.9"
ADDRESSES = {"vault-1": "10.1.0.1", "vault-2": "10.1.0.2", "vault-3": "10.1.0.3", "operator": "10.1.0.4", "kubernetes": "10.1.0.5"}
AWS_VARIABLES = f"""AWS_ACCESS_KEY_ID=node
AWS_SECRET_ACCESS_KEY=node
AWS_REGION=eu-west-1
AWS_EC2_METADATA_DISABLED=true
AWS_ENDPOINT_URL_KMS=http://{ROUTER}:4566
AWS_ENDPOINT_URL_S3=http://{ROUTER}:4566
"""
DROP_INS = "/etc/systemd/system/holdfast.service.d"
BOOTED: list["Machine"] = []


def create_network() -> None:
    run(f"""mount -t tmpfs run /run
        ip link set lo up
        ip link add lan up address 02:00:00:00:00:09 type bridge
        ip address add {ROUTER}/24 dev lan
        ssh-keygen -q -t ed25519 -N '' -f /run/id_ed25519""")
    with (LOGS / f"{PART}-aws.log").open("w") as log:
        subprocess.Popen([sys.executable, ROOT / "tests/pages/aws_stores.py", "4566"], stderr=log)


def host_caps_locked_memory() -> bool:
    return subprocess.run(["prlimit", "--memlock=unlimited", "true"], capture_output=True, check=False).returncode != 0


class Machine:
    """Commands run as the user `reader`, who has sudo and can log in to the other machines. Exported variables stay set."""

    def __init__(self, name: str, *boot_arguments: str) -> None:
        self.name, self.address, self.folder = name, ADDRESSES[name], WORK / f"{PART}-{name}"
        self.root, self.home = self.folder / "root", self.folder / "root/home/reader"
        self.boot_arguments = boot_arguments or ("--capability=CAP_IPC_LOCK", "--boot")
        run(f"""mkdir -p {self.folder}/{{changes,scratch,root}} && cd {self.folder}
            mount -t overlay machine -o lowerdir={TOOLS}/machine,upperdir=changes,workdir=scratch root
            chroot root useradd --uid 2000 --create-home --shell /bin/bash --groups systemd-journal reader
            install -D -m 600 -t {self.home}/.ssh /run/id_ed25519
            cp /run/id_ed25519.pub {self.home}/.ssh/authorized_keys
            echo StrictHostKeyChecking=accept-new >{self.home}/.ssh/config
            touch {self.home}/.variables
            chown -R 2000 {self.home}""")
        self.write("/etc/sudoers.d/reader", "reader ALL=(ALL) NOPASSWD: ALL\n")
        self.write("/etc/hosts", "127.0.0.1 localhost\n" + "".join(f"{ip} {host}.internal {host}\n" for host, ip in ADDRESSES.items()))
        self.boot()
        BOOTED.append(self)

    def boot(self) -> None:
        with (LOGS / f"{self.folder.name}-console.log").open("a") as log:
            command = [HERE / "boot", self.folder, f"--machine={self.name}", *self.boot_arguments]
            self.process = subprocess.Popen(command, stdout=log, stderr=log)
        self.pid = wait_for(f"the boot of {self.name}", lambda: run(f"pgrep --parent {self.process.pid} --exact systemd"), 60)
        run(f"ip link add to-{self.pid} up master lan type veth peer name eth0 netns {self.pid}")
        self.wait_for("[[ $(systemctl is-system-running --wait) =~ running|degraded ]]")
        self.run(f"""sudo ip link set eth0 address 02:00:00:00:00:0{self.address[-1]} up
            sudo ip address add {self.address}/24 dev eth0""")

    def kill(self) -> None:
        run(f"kill -KILL {self.pid}")
        self.process.wait()

    def run(self, script: str) -> str:
        enter = f"""nsenter --target {self.pid} --all --root --wd setpriv --reuid=reader --regid=reader --init-groups
            env --ignore-environment --chdir=/home/reader HOME=/home/reader PATH=/usr/local/bin:/usr/bin:/usr/sbin
            AWS_EC2_METADATA_DISABLED=true"""
        keep = "export -p >~/.variables" if "export " in script else ""
        try:
            return run(f". .variables\n{script}\n{keep}", shlex.split(enter))
        except Failure as error:
            raise Failure(f"on {self.name}: {error}") from None

    def wait_for(self, script: str, seconds: int = 240) -> None:
        wait_for("a command", lambda: self.run(script) is not None, seconds)

    def refusal(self, command: str) -> str:
        """Returns the output of a command that must fail."""
        return self.run(f"if {command} 2>&1; then exit 1; fi")

    def write(self, path: str, text: str) -> None:
        file = self.root / path[1:] if path.startswith("/") else self.home / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def receive_package(self, folder: Path, target: str = "") -> None:
        run(f"mkdir -p {self.home}/dist && cp {folder}/holdfast_*.deb {self.home}/{target}")

    def allow_mlock(self) -> None:
        if host_caps_locked_memory():
            self.write(f"{DROP_INS}/mlock.conf", block("service", "CAP_IPC_LOCK"))
            report(f"this host caps locked memory, so the unit of {self.name} gets CAP_IPC_LOCK, as service.md says")

    def service_log(self) -> str:
        return self.run("journalctl --output=cat --identifier=holdfast --identifier=systemd")

    def save_logs(self) -> None:
        logs = self.folder / "disks/var/log"
        run(f"journalctl --directory={logs}/journal >{LOGS}/{self.folder.name}.log; cp -r {logs}/pods {LOGS}/ || true")
