"""The README's single node: its memory with mlock, and what the unit's sandbox does to paths and logs."""

import re

from machine import DROP_INS, Machine, host_caps_locked_memory
from manual import block, check_first_log
from shell import FILES, expect, report, wait_for

SCHEDULE = "vault write sys/storage/raft/snapshot-auto/config/local interval=1h storage_type=local local_max_space=100000000"
CURL = 'curl --silent --show-error --fail --cacert $VAULT_CACERT --header "X-Vault-Token: $(cat .vault-token)"'


def main() -> None:
    node = Machine("vault-1")
    node.allow_mlock()
    node.receive_package(FILES, "dist")
    node.run(block("README.md", "apt install ./dist/holdfast_").splitlines()[-1])
    output = node.run(block("README.md", "enable --now"))
    for key in re.findall(r"Unseal Key \d: (\S+)", output)[:3]:
        node.run(f"vault operator unseal {key}")
    node.wait_for("vault login " + re.findall(r"Root Token: (\S+)", output)[0])
    check_first_log(node.service_log())
    for step in (memory, paths, journald, failed_starts):
        step(node)


def memory(node: Machine) -> None:
    def megabytes(field: str) -> float:
        return int(node.run(f"grep {field}: /proc/$(sudo cat /run/vault.pid)/status").split()[1]) * 1024 / 1e6

    node.write("large.json", '{"input": "' + "A" * 12_000_000 + '"}')
    node.run("vault secrets enable transit; vault write transit/encrypt/key plaintext=AAAA; vault write sys/tools/hash input=AAAA")
    node.run("sed s/input/plaintext/ large.json >plaintext.json")
    before = megabytes("VmRSS")
    assert megabytes("VmLck") > before, "the memory is not locked"
    for file, path in (("large", "sys/tools/hash"), ("plaintext", "transit/encrypt/key")):
        node.run(f"seq 4 | xargs -P 2 -I@@ {CURL} --output /dev/null --data-binary @{file}.json $VAULT_ADDR/v1/{path}")
    try:
        wait_for("the return of the memory", lambda: megabytes("VmRSS") < before + 20, 60)
    finally:
        peak, after = megabytes("VmHWM"), megabytes("VmRSS")
        report(f"with mlock: {before:.0f} MB before 8 requests of 12 MB, {peak:.0f} MB at most, and {after:.0f} MB afterwards")


def paths(node: Machine) -> None:
    node.run("sudo install -d -o vault /backup /home/backup; sudo install -o vault /dev/null /var/log/vault_audit.log")
    for command in (f"{SCHEDULE} path_prefix=", "vault audit enable file file_path="):
        expect("ReadWritePaths=", node.refusal(f"{command}/backup/new"))
        expect("ProtectHome=", node.refusal(f"{command}/home/backup/new"))
    expect("PrivateTmp=", node.refusal(f"{SCHEDULE} path_prefix=/var/tmp/backups"))
    expect("PrivateTmp=", node.refusal("vault audit enable -path=temporary file file_path=/tmp/audit.log"))
    for command in (f"{SCHEDULE} path_prefix=/opt/vault/snapshots", "vault audit enable file file_path=/var/log/vault_audit.log"):
        assert "temporary" not in node.run(f"{command} 2>&1")
    report("closed and temporary paths are refused with their advice")


def journald(node: Machine) -> None:
    # A low limit stands for a busy node.
    node.write("/etc/systemd/journald.conf.d/limit.conf", "[Journal]\nRateLimitBurst=20\n")
    node.run("sudo systemctl restart systemd-journald; vault audit enable syslog")
    node.run(f"{CURL} $VAULT_ADDR/v1/sys/policies/acl/default?[1-200]")
    node.wait_for("journalctl --all --identifier=vault | grep -c sys/policies/acl/default | grep -x 400", 60)
    node.run("sudo rm /etc/systemd/journald.conf.d/limit.conf; sudo systemctl restart systemd-journald")
    report("journald keeps all 400 audit entries of a burst")


def failed_starts(node: Machine) -> None:
    if host_caps_locked_memory():
        node.run(f"sudo rm {DROP_INS}/mlock.conf; sudo systemctl daemon-reload")
        node.refusal("sudo systemctl restart holdfast")
        node.wait_for("journalctl --identifier=holdfast | grep 'memory cannot be locked.*PrivateUsers=no'")
        # This host cannot run the unchanged unit in another way.
        node.write("/etc/vault.d/vault.env", "VAULT_DISABLE_MLOCK=true\n")
        node.run("sudo systemctl restart holdfast; vault operator init -status")
    node.run("sudo sed -i s,/opt/vault/data,/backup, /etc/vault.d/vault.hcl")
    node.refusal("sudo systemctl restart holdfast")
    node.wait_for("journalctl --identifier=holdfast | grep 'storage /backup.*ReadWritePaths='")
    report("a failed start names the setting of the unit")
