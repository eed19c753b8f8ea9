"""The four machines of production.md, with the load balancer of health-checks.md on the operator's machine."""

import json
import re
import secrets
from pathlib import Path

from application import Application
from machine import AWS_VARIABLES, Machine
from manual import block
from shell import report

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
SECOND_SEAL = """seal "static" {
  name           = "spare"
  priority       = 2
  current_key_id = "spare"
  current_key    = "env://SEAL_KEY"
}

seal "awskms" {
  priority = 1"""


class Production:
    def __init__(self, release: Path, has_second_seal: bool = False) -> None:
        self.operator = operator = Machine("operator")
        self.nodes = [Machine(f"vault-{number}") for number in (1, 2, 3)]
        # The variables of AWS stand for the role of the machine.
        config, variables = block("production", "THIS_NODE.internal"), AWS_VARIABLES
        if has_second_seal:
            config = config.replace('seal "awskms" {', SECOND_SEAL)
            variables += f"SEAL_KEY={secrets.token_hex(32)}\n"
        for node in self.nodes:
            node.allow_mlock()
            node.write("/etc/vault.d/vault.env", variables)
        operator.receive_package(release)
        operator.run(block("production", "openssl req"))
        operator.write("vault.hcl", config)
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
