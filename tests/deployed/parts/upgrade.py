"""Each step of upgrade.md under load, for a cluster with two seals, whose agent holds a lease of a database."""

import json

from database import Agent, Database
from machine import Machine
from manual import block, with_auto_unseal
from production import IS_HEALTHY, Production
from shell import FILES, PREVIOUS, expect, report

VERSION = "vault read -field=cluster_version sys/storage/raft/autopilot/state"


def main() -> None:
    site = Production(PREVIOUS, has_second_seal=True)
    operator = site.operator
    database = Database(operator)
    agent, account = Agent(operator, database), database.create_account()
    for machine in (operator, *site.nodes):
        machine.receive_package(FILES, "holdfast_NEW.deb")
        machine.write("/etc/apt/apt.conf.d/reader", 'APT::Get::Assume-Yes "true";\nAPT::Get::ReInstall "true";\n')
    for node in site.nodes:
        check_node(site, node)
    before = operator.run(block("upgrade", "snapshot save")).splitlines()[-1]
    assert before == operator.run(VERSION), before
    with site.application.load("the rolling upgrade"):
        upgrade_nodes(site)
    if PREVIOUS != FILES:
        site.active_last()[-1].wait_for("""journalctl --identifier=holdfast | grep "raised the cluster's version" """)
    report(f"the cluster had version {before}, and has version {operator.run(VERSION)}")

    agent.check("the agent of the previous release")
    operator.run(block("upgrade", "apt install ./holdfast_NEW.deb").splitlines()[0])
    agent.restart()
    agent.check("the upgraded agent")
    database.renew_and_revoke(account)
    generate_root(site)
    each_seal_unseals(site)


def check_node(site: Production, node: Machine) -> None:
    token = site.operator.run("vault print token")
    node.run(f"export VAULT_ADDR=https://{node.name}.internal:8200 VAULT_CACERT=$PWD/ca.crt VAULT_TOKEN={token}")
    unpack, list_mounts, diagnose = block("upgrade", "upgrade-check").split("\n", 2)
    node.run(unpack)
    expect("No mount is affected", node.run(list_mounts))
    # Exit code 2 stands for warnings, such as those about a small machine.
    expect("spare", node.run(f"{diagnose.strip()} || [ $? = 2 ]"))


def upgrade_nodes(site: Production) -> None:
    nodes = site.active_last()
    for node in nodes:
        if node is nodes[-1]:
            node.run("vault operator step-down")
        node.run(with_auto_unseal(block("upgrade", "apt install ./holdfast_NEW.deb")))
        node.run("sudo test /proc/$(sudo cat /run/vault.pid)/exe -ef /usr/bin/holdfast")
        node.wait_for(f"vault status; {IS_HEALTHY}")
        site.wait_until_healthy()


def generate_root(site: Production) -> None:
    """The changelog requires this after the upgrade."""
    command = "vault operator generate-root -format=json"
    attempt = json.loads(site.operator.run(f"{command} -init"))
    results = [json.loads(site.operator.run(f"{command} -nonce={attempt['nonce']} {key}")) for key in site.recovery_keys[:3]]
    token = site.operator.run(f"vault operator generate-root -otp={attempt['otp']} -decode={results[-1]['encoded_token']}")
    site.operator.run(f"VAULT_TOKEN={token} vault token revoke -self")
    report("the recovery keys of the previous release give a root token")


def each_seal_unseals(site: Production) -> None:
    without_kms, without_key, _ = site.active_last()
    without_kms.run("sudo ip rule add dport 4566 prohibit")
    without_key.run("sudo sed -i s/^SEAL_KEY=.*/SEAL_KEY=$(openssl rand -hex 32)/ /etc/vault.d/vault.env")
    for node in (without_kms, without_key):
        node.run("sudo systemctl restart holdfast")
        site.wait_until_healthy()
    site.application.check_writes("a restart with each seal alone")
