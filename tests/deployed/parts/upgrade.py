"""The rolling upgrade of upgrade.md, under load."""

from manual import block, with_auto_unseal
from production import Production
from shell import FILES, PREVIOUS, report

VERSIONS = "vault read -format=json sys/storage/raft/autopilot/state | jq -c '.data | [.cluster_version, .servers[].version]'"


def main() -> None:
    site = Production(PREVIOUS)
    before = site.operator.run(VERSIONS)
    site.operator.run(block("upgrade", "snapshot save"))
    with site.application.load("the rolling upgrade"):
        nodes = site.active_last()
        for node in nodes:
            if node is nodes[-1]:
                site.operator.run("vault operator step-down")
            node.receive_package(FILES, "holdfast_NEW.deb")
            node.write("/etc/apt/apt.conf.d/reader", 'APT::Get::Assume-Yes "true";\nAPT::Get::ReInstall "true";\n')
            node.run(with_auto_unseal(block("upgrade", "holdfast_NEW.deb")))
            node.run("sudo test /proc/$(sudo cat /run/vault.pid)/exe -ef /usr/bin/holdfast")
            site.wait_until_healthy()
    report(f"the versions of the cluster and its nodes were {before}, and are {site.operator.run(VERSIONS)}")
