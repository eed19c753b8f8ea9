"""PostgreSQL on the operator's machine, its secrets engine, and an agent that keeps an account of it in a file."""

import json
import secrets
from typing import Any

from machine import Machine
from manual import block
from shell import expect, report

PAGE = "docs/users/leases-and-databases.md"
AGENT = """vault { address = "http://127.0.0.1:8100" }
auto_auth {
  method "approle" {
    config = { role_id_file_path = "role-id", secret_id_file_path = "secret-id", remove_secret_id_file_after_reading = false }
  }
}
template_config { static_secret_render_interval = "1s" }
template {
  contents    = "{{ with secret \\"database/creds/app\\" }}PGUSER={{ .Data.username }} PGPASSWORD={{ .Data.password }}{{ end }}"
  destination = "account"
}
template {
  contents    = "{{ with secret \\"secret/setting\\" }}{{ .Data.value }}{{ end }}"
  destination = "setting"
}
"""


class Database:
    def __init__(self, operator: Machine) -> None:
        self.operator = operator
        operator.run("""echo "listen_addresses = '*'" | sudo tee -a /etc/postgresql/*/main/postgresql.conf
            echo 'host all all 10.1.0.0/24 scram-sha-256' | sudo tee -a /etc/postgresql/*/main/pg_hba.conf
            sudo install -d -o postgres /var/log/postgresql
            sudo systemctl start postgresql""")
        operator.wait_for("sudo -u postgres createdb app")
        operator.run(f"sudo -u postgres psql --set=ON_ERROR_STOP=1 app <<'END'\n{block(PAGE, 'CREATE TABLE t')}END")
        commands = block(PAGE, "plugin_name=postgresql-database-plugin")
        operator.run(commands.replace("@db:", "@operator.internal:").replace("verify-full", "require"))

    def create_account(self) -> Any:
        return json.loads(self.operator.run("vault read -format=json database/creds/app"))

    def query(self, variables: str) -> str:
        """Returns a command that logs in with these variables."""
        return f"env {variables} psql --host=operator.internal --command='SELECT * FROM t' app"

    def renew_and_revoke(self, account: Any) -> None:
        query = self.query(f"PGUSER={account['data']['username']} PGPASSWORD={account['data']['password']}")
        self.operator.run(f"vault lease renew {account['lease_id']}; {query}; vault lease revoke -sync {account['lease_id']}")
        expect("authentication failed", self.operator.refusal(query))
        report("a lease of the previous release is renewed, and its revocation drops the account")


class Agent:
    def __init__(self, operator: Machine, database: Database) -> None:
        self.operator, self.database = operator, database
        operator.write("agent.hcl", AGENT)
        operator.run("""vault write secret/setting value=first
            echo 'path "database/creds/app" { capabilities = ["read"] }' | vault policy write database -
            vault auth enable approle
            vault write auth/approle/role/web token_policies=app,database
            vault read -field=role_id auth/approle/role/web/role-id >role-id
            vault write -f -field=secret_id auth/approle/role/web/secret-id >secret-id
            sudo systemd-run --unit=agent --uid=reader --same-dir holdfast agent -config=agent.hcl""")
        self.check("the agent before the upgrade")

    def restart(self) -> None:
        self.operator.run("rm account; sudo systemctl restart agent")
        self.operator.wait_for("sudo test /proc/$(systemctl show --value --property=MainPID agent)/exe -ef /usr/bin/holdfast")

    def check(self, name: str) -> None:
        value = secrets.token_hex(8)
        self.operator.run(f"vault write secret/setting value={value}")
        self.operator.wait_for(f"grep {value} setting; test -s account; {self.database.query('$(cat account)')}")
        report(f"{name} renders a changed secret, and its account works")
