"""The four machines of production.md, with the load balancer of health-checks.md on the operator's machine."""

import json
import re
from pathlib import Path

from application import Application
from machine import AWS_VARIABLES, DROP_INS, Machine
from manual import block
from shell import FILES, report

IS_HEALTHY = "vault operator raft autopilot state -format=json | jq -e '.Healthy and (.Voters | length == 3) and (.Servers | length == 3)'"
FRONTEND = """defaults
  mode http
  timeout connect 5s
  timeout client 60s
  timeout server 60s
frontend applications
  bind :8100
  stats uri /stats
  default_backend vault
"""


class Production:
    def __init__(self, release: Path) -> None:
        self.operator = operator = Machine("operator")
        self.nodes = [Machine(f"vault-{number}") for number in (1, 2, 3)]
        for node in self.nodes:
            node.allow_mlock()
            # These variables stand for the role of the machine.
            node.write("/etc/vault.d/vault.env", AWS_VARIABLES)
            if release != FILES:
                # Before 0.5.0, the unit did not read that file.
                node.write(f"{DROP_INS}/role.conf", "[Service]\nEnvironmentFile=/etc/vault.d/vault.env\n")
        operator.receive_package(release)
        operator.run(block("production", "openssl req"))
        operator.write("vault.hcl", block("production", "THIS_NODE.internal"))
        operator.run(block("production", "scp "))
        operator.wait_for("curl --fail --cacert ca.crt https://vault-1.internal:8200/v1/sys/health?standbyok=true")
        output = operator.run("systemd-ask-password() { echo a long password; }\n" + block("production", "vault login"))
        self.recovery_keys = re.findall(r"(?m)Key \d: (\S+)", output)
        assert len(self.recovery_keys) == 5, output
        operator.write("/etc/haproxy/haproxy.cfg", FRONTEND + block("health-checks", "backend vault"))
        operator.run("sudo cp ca.crt /etc/haproxy/vault-ca.crt; sudo systemctl start haproxy")
        self.wait_until_healthy()
        operator.run(block("production", "list-peers"))
        self.application = Application(operator, f"{operator.address}:8100", has_tls=False)
        report("production.md gives three voters")

    def wait_until_healthy(self) -> None:
        self.operator.wait_for(f"""
            for n in 1 2 3; do curl --fail --cacert ca.crt https://vault-$n.internal:8200/v1/sys/health?standbyok=true; done
            curl --silent 'localhost:8100/stats;csv' | grep -c '^vault,vault-.*,UP,' | grep -x 3
            {IS_HEALTHY}""")

    def active_last(self) -> list[Machine]:
        leader = json.loads(self.operator.run("vault status -format=json"))["leader_address"]
        return sorted(self.nodes, key=lambda node: node.name in leader)

    def talk_to(self, node: Machine) -> None:
        self.operator.run(f"export VAULT_ADDR=https://{node.name}.internal:8200")
