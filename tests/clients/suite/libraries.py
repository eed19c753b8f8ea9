"""Runs the programs that use a library. They have their own assertions, and ask for the failover by a line of output."""

import subprocess
import threading
from collections.abc import Sequence
from pathlib import Path

from deployment import BALANCER_PORT, HOST, REPOSITORY, Deployment, read_manual
from service import wait_for

# Long enough for an election between two renewals, and short enough to wait for them.
TTL_SECONDS = 15
DEADLINE_SECONDS = 300
POLICY = """
    path "secret/*" { capabilities = ["create", "read", "update", "patch", "delete", "list"] }
    path "secret/data/forbidden" { capabilities = ["deny"] }
    path "kv1/*" { capabilities = ["create", "read", "update", "delete"] }
    path "database/creds/app" { capabilities = ["read"] }
    path "pki/issue/web" { capabilities = ["update"] }
    path "transit/+/app" { capabilities = ["update"] }
    path "sys/leases/renew" { capabilities = ["update"] }
    path "sys/leases/revoke" { capabilities = ["update"] }
"""


class Library:
    def __init__(self, deployment: Deployment, build: Path) -> None:
        self.deployment, self.program = deployment, build / "program"
        write = deployment.write
        write("sys/policies/acl/app", policy=POLICY)
        write("sys/auth/approle", type="approle")
        write("auth/approle/role/app", token_policies="app", token_ttl=TTL_SECONDS)
        write("sys/mounts/transit", type="transit")
        write("transit/keys/app")
        (deployment.folder / "root.crt").write_text(deployment.mount_pki("ec"))
        self.mount_database()

    def mount_database(self) -> None:
        deployment, data = self.deployment, self.deployment.folder / "postgres"
        deployment.spawn("postgres", [REPOSITORY / "ci/lib/postgres", data])
        wait_for("PostgreSQL", lambda: subprocess.run(["pg_isready", "-q", "-h", "127.0.0.1"], check=False).returncode == 0)
        (data / "pg_hba.conf").write_text("host all postgres 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 scram-sha-256\n")
        self.query("SELECT pg_reload_conf()")
        deployment.write("sys/mounts/database", type="database")
        deployment.write(
            "database/config/main",
            plugin_name="postgresql-database-plugin",
            allowed_roles="app",
            connection_url="postgresql://{{username}}:{{password}}@127.0.0.1:5432/postgres?sslmode=disable",
            username="postgres",
            password="unused",
        )
        creation = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"""
        deployment.write("database/roles/app", db_name="main", default_ttl=TTL_SECONDS, creation_statements=creation)

    def query(self, statement: str) -> str:
        return self.deployment.run("psql", "-h", "127.0.0.1", "-U", "postgres", "-Atc", statement)

    def run(self, command: Sequence[str | Path], **variables: str) -> None:
        deployment, failovers = self.deployment, 0
        environment = deployment.environment(
            ROLE_ID=deployment.read("auth/approle/role/app/role-id")["role_id"],
            SECRET_ID=deployment.write("auth/approle/role/app/secret-id")["data"]["secret_id"],
            **variables,
        )
        pipe = subprocess.PIPE
        with subprocess.Popen(command, cwd=deployment.folder, env=environment, stdin=pipe, stdout=pipe, text=True) as process:
            assert process.stdin and process.stdout
            deadline = threading.Timer(DEADLINE_SECONDS, process.kill)
            deadline.daemon = True
            deadline.start()
            for line in process.stdout:
                print(f"    {line}", end="")
                if line == "kill the leader\n":
                    deployment.fail_over()
                    failovers += 1
                    print("done", file=process.stdin, flush=True)
        assert (process.returncode, failovers) == (0, 1), f"exit status {process.returncode} after {failovers} failovers"


class GoLibrary(Library):
    def check_library(self) -> None:
        deployment = self.deployment
        address = f"https://{HOST}:{BALANCER_PORT}"
        variables = {"VAULT_ADDR": address, "VAULT_CACERT": str(deployment.certificate), "VAULT_TOKEN": deployment.cluster.root_token}
        self.run([self.program, "-test.v"], **variables)


class Spring(Library):
    def check_application(self) -> None:
        deployment = self.deployment
        (deployment.folder / "application.yaml").write_text(read_manual("yaml", "spring:"))
        deployment.write("secret/data/app", data={"greeting": "hello", "color": "blue"})
        deployment.write("secret/data/app/production", data={"color": "green"})
        # By default, Spring does not renew a lease of less than a minute. With these, it renews every two seconds.
        lifecycle = "--spring.cloud.vault.config.lifecycle"
        renewals = [f"{lifecycle}.min-renewal=1s", f"{lifecycle}.expiry-threshold={TTL_SECONDS - 2}s"]
        self.run(["java", "-XX:TieredStopAtLevel=1", "-jar", self.program, "--spring.profiles.active=production", *renewals])
        # Spring revokes the account at its exit. An expiry would take longer.
        accounts = "SELECT count(*) FROM pg_roles WHERE rolname LIKE 'v-%'"
        wait_for("the end of the account", lambda: self.query(accounts) == "0", TTL_SECONDS / 2)
