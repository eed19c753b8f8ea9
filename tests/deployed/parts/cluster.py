"""production.md, and then the runbooks, from a sealed node to the loss of all nodes."""

import re

import backups
from machine import DROP_INS
from manual import block, check_first_log, with_auto_unseal
from production import Production
from shell import FILES, expect, report, wait_for

PROMETHEUS = "curl --silent localhost:9090/api/v1"


def main() -> None:
    site = Production(FILES)
    check_first_log("\n".join(node.service_log() for node in site.nodes))
    for step in (alerts, high_latency, sealed_node, killed_leader, lost_node, emergency_seal, wrong_changes, lost_quorum, all_nodes_lost):
        step(site)


def alerts(site: Production) -> None:
    config = site.operator.run("cat /etc/prometheus/prometheus.yml") + "\n"
    for key, entries in re.findall(r"(?m)^(\w+:\n)((?: .*\n)+)", block("production", "rule_files")):
        config = config.replace(key, key + entries)
    site.operator.write("/etc/prometheus/prometheus.yml", config)
    site.operator.run(block("production", "restart prometheus"))
    node = site.nodes[1]
    node.run("sudo chmod 600 /etc/vault.d/vault.key; sudo systemctl reload vault")
    node.wait_for("systemctl status --lines=0 holdfast | grep 'could not reload the TLS files'")
    site.operator.wait_for(f"{PROMETHEUS}/query?query=vault_core_unsealed==1 | jq -e '.data.result | length == 3'")
    site.operator.wait_for(f"{PROMETHEUS}/alerts | grep VaultReloadFailed")
    node.run("sudo chmod 640 /etc/vault.d/vault.key; sudo systemctl reload vault")
    node.wait_for('[ -z "$(systemctl show --value --property=StatusText holdfast)" ]')
    site.operator.run("sudo systemctl stop prometheus")
    report("Prometheus reads all nodes; a failed reload shows in the unit's status, and raises its alert")


def high_latency(site: Production) -> None:
    active = site.active_last()[-1]
    site.talk_to(active)
    with site.application.load("the search for high latency, and a rotation of the audit log"):
        site.operator.wait_for("vault read -format=json sys/metrics | grep vault.expire.num_leases")
        site.operator.wait_for("vault read -format=json sys/metrics | grep raft.commitTime")
        site.operator.run("vault lease revoke -prefix database/creds/unused/")
        site.operator.run(block("find-out-what-is-wrong", "sys/loggers"))
        active.run("sudo logrotate --force /etc/logrotate.d/holdfast; sudo test -s /var/log/vault/audit.log.1")
        active.wait_for("sudo test -s /var/log/vault/audit.log")


def sealed_node(site: Production) -> None:
    node = site.active_last()[0]
    with site.application.load("a restart without the KMS"):
        node.run("sudo ip rule add dport 4566 prohibit; sudo systemctl restart vault")
        node.wait_for("journalctl --identifier=holdfast --lines=100 | grep -iE '(WARN|ERROR).*kms'")
        status = site.operator.refusal(f"vault status -address=https://{node.name}.internal:8200 -format=json")
        expect('"sealed": true', status)
        node.run("sudo ip rule delete dport 4566 prohibit; sudo systemctl restart vault")
        site.wait_until_healthy()


def killed_leader(site: Production) -> None:
    with site.application.load("kill -9 of the leader", may_fail=True):
        site.active_last()[-1].run("sudo systemctl kill --signal=KILL holdfast")
        site.wait_until_healthy()


def lost_node(site: Production) -> None:
    other, _, lost = site.active_last()
    site.talk_to(other)
    with site.application.load("the loss, removal and replacement of the leader's machine", may_fail=True):
        lost.kill()
        site.operator.wait_for(f"vault operator raft remove-peer {lost.name}")
        lost.boot()
        lost.run("systemctl is-active holdfast")
        lost.run(with_auto_unseal(block("replace-a-node", "mv /opt/vault/data")))
        site.wait_until_healthy()


def emergency_seal(site: Production) -> None:
    active, operator = site.active_last()[-1], site.operator
    site.talk_to(active)
    token = operator.run("vault token create -policy=app -display-name=suspect -field=token")
    operator.run(f"VAULT_TOKEN={token} vault write secret/planted value=1")
    operator.run(block("emergency-seal", "operator seal").splitlines()[0])
    active.run("sudo systemctl restart holdfast")
    for node in site.nodes:
        expect('"sealed": true', operator.refusal(f"vault status -address=https://{node.name}.internal:8200 -format=json"))
    expect("secret/planted", active.run("""sudo jq 'select(.auth.display_name == "token-suspect").request.path' /var/log/vault/audit.log"""))
    for key in site.recovery_keys[:3]:
        operator.run(f"vault operator unseal {key}")
    site.wait_until_healthy()
    operator.run(f"vault token revoke {token}")
    expect("403", operator.refusal(f"VAULT_TOKEN={token} vault read secret/planted"))
    site.application.check_writes("an emergency seal")


def wrong_changes(site: Production) -> None:
    operator = site.operator
    operator.run("""vault write secret/app value=right; vault write secret/team/db value=right; vault secrets enable -path=payments kv
        vault operator raft snapshot save backup.snap
        vault delete secret/app; vault delete secret/team/db; vault policy delete app; vault secrets disable payments""")
    operator.run(block("recover", "recover -at="))
    expect("right", operator.run("vault read secret/team/db"))
    operator.run("vault write secret/app value=later")
    site.application.write_many(5)
    operator.run(block("recover", "snapshot restore"))
    operator.wait_for("vault read secret/app | grep right")
    operator.run(block("recover", "-undo"))
    site.wait_until_healthy()
    site.application.check_writes("the recovery of deleted items, a restore and its undo")


def lost_quorum(site: Production) -> None:
    *lost, survivor = site.active_last()
    site.talk_to(survivor)
    with site.application.load("the loss of the quorum", may_fail=True):
        for node in lost:
            node.run("sudo systemctl disable holdfast")
            node.kill()
        survivor.run(f"sudo systemctl stop holdfast\n{block('recover', 'raft recover')}sudo systemctl start holdfast")
        for node in lost:
            node.boot()
            node.run(block("recover", "mv /opt/vault/data") + "sudo systemctl enable --now holdfast")
        site.wait_until_healthy()


def all_nodes_lost(site: Production) -> None:
    backups.fill_bucket(site.operator, site.application)
    command = block("recover", "-restore=s3").replace("s3://backups/", "s3://vault-backups/")
    for node in site.nodes:
        node.run("sudo systemctl stop --no-block holdfast; sudo systemctl kill --signal=KILL holdfast")
    for node in site.nodes:
        node.run(block("recover", "mv /opt/vault/data"))
        node.write(f"{DROP_INS}/restore.conf", f"[Service]\nExecStart=\nExecStart={command}")

    def downloads() -> int:
        return sum(node.service_log().count("-restore: reading a snapshot") for node in site.nodes)

    def start() -> None:
        for node in site.nodes:
            node.run("sudo systemctl daemon-reload; sudo systemctl start --no-block holdfast")
        wait_for("the download", downloads)

    def is_restoring() -> bool:
        states = [node.run("systemctl show --property=SubState,NRestarts holdfast") for node in site.nodes]
        return all("NRestarts=0" in state for state in states) and any("SubState=start" in state for state in states)

    backups.restore_slowly(start, is_restoring)
    site.wait_until_healthy()
    assert downloads() == 1
    site.application.check_writes("the loss of all nodes")
