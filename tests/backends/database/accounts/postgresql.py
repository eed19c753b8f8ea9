"""PostgreSQL, directly and behind PgBouncer."""

import os
import subprocess
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from typing import ClassVar

import psycopg
from contract import revoke_beside
from harness import Harness, attempt
from psycopg.sql import SQL, Composed, Identifier
from service import Account, Json, wait_for

from .database import LOGIN, Database, wait_for_port

SERVER_PORT = 5432
# Both servers refuse root, so they get another number for the same user.
AS_USER = ["unshare", "--user", "--map-user=1", "--map-group=1"]
# libpq reports no code for a failed login. The last four texts come if a revocation overtakes the login.
LOGIN_ERRORS = ("authentication failed", "not permitted to log in", "no such user")
LOGIN_ERRORS += ("does not exist", "due to administrator command", "server closed the connection", "server login")
OWN_REVOCATION = """GRANT "{{name}}" TO CURRENT_USER; REASSIGN OWNED BY "{{name}}" TO CURRENT_USER; DROP OWNED BY "{{name}}";
    DROP ROLE "{{name}}" """

# The statements of the owner, and those of another account.
POSSESSIONS = {
    "foreign key": (
        "CREATE TABLE shop.a (id int PRIMARY KEY); CREATE TABLE shop.b (a int REFERENCES shop.a); GRANT ALL ON shop.a, shop.b TO PUBLIC",
        "INSERT INTO shop.a VALUES (1) ON CONFLICT DO NOTHING; INSERT INTO shop.b VALUES (1)",
    ),
    "view": ("CREATE VIEW shop.v AS TABLE shop.stock; GRANT SELECT ON shop.v TO PUBLIC", "TABLE shop.v"),
    "function": ("CREATE FUNCTION shop.f() RETURNS int LANGUAGE sql SECURITY DEFINER AS 'TABLE shop.stock'", "SELECT shop.f()"),
    "large object": ("SELECT lo_create(7); GRANT SELECT ON LARGE OBJECT 7 TO PUBLIC", "SELECT lo_get(7)"),
}


class PostgresqlSession:
    def __init__(self, account: Account, port: int) -> None:
        login = {"user": account.username, "password": account.password}
        self.connection = psycopg.connect(f"host=127.0.0.1 port={port} dbname=postgres", autocommit=True, prepare_threshold=None, **login)
        # It needs no right, so it fails only if the session has ended.
        self.query = "SELECT 1"

    def works(self) -> bool:
        with suppress(psycopg.Error):
            return bool(self.connection.execute(self.query))
        return False

    def close(self) -> None:
        self.connection.close()


class Postgresql15(Database):
    plugin = "postgresql-database-plugin"
    programs = "/usr/lib/postgresql/15/bin"
    port = SERVER_PORT
    possessions = tuple(POSSESSIONS)
    broken_revocations = ({"revocation_statements": "SELECT 1"}, {"revocation_statements": "DORP USER {{name}}"})
    statements: ClassVar = {
        "creation_statements": """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}' IN ROLE staff"""
    }

    def start(self) -> None:
        options = ["--username=postgres", "--auth-local=trust", "--auth-host=scram-sha-256", "--no-sync", "--encoding=UTF8", "--locale=C"]
        subprocess.run([*AS_USER, f"{self.programs}/initdb", *options, "data"], cwd=self.folder, check=True, stdout=subprocess.DEVNULL)
        self.spawn([*AS_USER, f"{self.programs}/postgres", "-D", "data", "-h", "127.0.0.1", "-k", self.folder, "-F", "-N", "600"])
        self.root = wait_for("PostgreSQL", self.connect_as_root)
        self.sql("""CREATE ROLE staff; CREATE SCHEMA shop; CREATE TABLE shop.stock (a int);
            GRANT ALL ON SCHEMA shop TO staff; GRANT SELECT ON shop.stock TO staff""")

    def connect_as_root(self) -> psycopg.Connection | None:
        with suppress(psycopg.OperationalError):
            return psycopg.connect(host=str(self.folder), user="postgres", autocommit=True)
        return None

    def sql(self, statement: str | Composed) -> list[Json]:
        result = self.root.execute(statement)
        return [row[0] for row in result] if result.description else []

    def sql_as(self, statement: str, account: Account) -> None:
        with closing(PostgresqlSession(account, self.port)) as session:
            session.connection.execute(statement)

    def address_fields(self, port: int) -> dict[str, Json]:
        # Vault's driver would otherwise prepare statements, which a pool of transactions loses.
        return {"connection_url": f"postgresql://{LOGIN}@127.0.0.1:{port}/postgres?sslmode=disable&default_query_exec_mode=simple_protocol"}

    def create_admin(self, admin: Account) -> None:
        statement = SQL("CREATE ROLE {0} LOGIN CREATEROLE PASSWORD {1}; GRANT staff TO {0} WITH ADMIN OPTION")
        self.sql(statement.format(Identifier(admin.username), admin.password))

    def create_account(self, account: Account, admin: Account) -> None:
        statement = SQL("CREATE ROLE {} LOGIN PASSWORD {} ADMIN {}")
        self.sql(statement.format(Identifier(account.username), account.password, Identifier(admin.username)))

    def delete_account(self, username: str) -> None:
        self.sql(SQL("DROP ROLE {}").format(Identifier(username)))

    def log_in(self, account: Account) -> PostgresqlSession | None:
        try:
            return PostgresqlSession(account, self.port)
        except psycopg.OperationalError as error:
            if any(reason in str(error) for reason in LOGIN_ERRORS):
                return None
            raise

    def usernames(self) -> set[str]:
        return set(self.sql("SELECT rolname FROM pg_roles WHERE rolcanlogin"))

    def has_role(self, account: Account) -> bool:
        """Also finds a locked or renamed role."""
        return any(name.endswith(account.username) for name in self.sql("SELECT rolname FROM pg_roles"))

    def create_possession(self, kind: str, owner: Account) -> Callable[[Account], None]:
        self.sql_as(POSSESSIONS[kind][0], owner)
        return partial(self.sql_as, POSSESSIONS[kind][1])

    def check_long_reader(self, harness: Harness) -> None:
        """To give a table another owner or to drop its policy, a revocation needs the lock that a backup holds."""
        for revocation, dependency in (OWN_REVOCATION, 'ALTER TABLE {} OWNER TO "{}"'), ("", 'CREATE POLICY own ON {} TO "{}"'):
            mount = harness.mount()
            mount.call("POST", "roles/app", {"revocation_statements": revocation})
            lease, other, table = mount.lease(), mount.lease().account, f"shop.{mount.path}"
            self.sql(f"CREATE TABLE {table} (); GRANT SELECT ON {table} TO staff; {dependency.format(table, lease.account.username)}")
            session = harness.open_session(lease.account)
            with closing(PostgresqlSession(other, self.port)) as backup, closing(PostgresqlSession(other, self.port)) as bystander:
                backup.connection.execute(f"BEGIN; TABLE {table}")
                bystander.query = f"TABLE {table}"
                revoke_beside(mount, lease, bystander)
                harness.expect_ended(lease.account, session)
            wait_for("the removal after the backup", lambda lease=lease: not self.has_role(lease.account))

    def check_open_transaction(self, harness: Harness) -> None:
        """An account that is changing its password holds the lock on its own role."""
        mount = harness.mount()
        lease = mount.lease()
        session = PostgresqlSession(lease.account, self.port)
        session.connection.execute("BEGIN; ALTER ROLE CURRENT_USER PASSWORD 'mine'")
        attempt(lambda: mount.revoke(lease))
        harness.expect_ended(lease.account, session)
        wait_for("the removal", lambda: not self.has_role(lease.account))

    def check_own_statements(self, harness: Harness) -> None:
        for revocation, is_removed in ('DROP ROLE "{{name}}"', True), ('DROP TABLE "{{name}}"', False):
            mount = harness.mount()
            mount.call("POST", "roles/app", {"revocation_statements": revocation})
            lease = mount.lease()
            session = harness.open_session(lease.account)
            attempt(partial(mount.revoke, lease))
            harness.expect_ended(lease.account, session)
            assert (self.has_role(lease.account), mount.count_leases()) == ((False, 0) if is_removed else (True, 1))

    def check_direct_grants(self, harness: Harness) -> None:
        """Only lasting objects keep a role, also if the administrator does not inherit the rights of other roles."""
        for inheritance in "INHERIT", "NOINHERIT":
            mount = harness.mount()
            admin = mount.admin.username
            self.sql(f"""ALTER ROLE "{admin}" {inheritance}; GRANT ALL ON SCHEMA shop TO "{admin}" WITH GRANT OPTION;
                GRANT SELECT ON shop.stock TO "{admin}" WITH GRANT OPTION""")
            creation = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'; GRANT ALL ON SCHEMA shop TO "{{name}}";
                GRANT SELECT ON shop.stock TO "{{name}}" """
            mount.call("POST", "roles/app", {"creation_statements": creation})
            view = f"CREATE VIEW shop.{mount.path} AS TABLE shop.stock"
            for statement in "CREATE TEMP TABLE scratch (a serial)", "ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO staff", view:
                lease = mount.lease()
                session = PostgresqlSession(lease.account, self.port)
                session.connection.execute(statement)
                mount.revoke(lease)
                harness.expect_ended(lease.account, session)
                assert self.has_role(lease.account) == (statement == view), (inheritance, statement)
            self.sql(f"TABLE shop.{mount.path}")
            owner = f"FROM pg_authid WHERE rolname LIKE 'v-owner-%-{mount.path}-%'"
            assert self.sql(f"SELECT pg_has_role('{admin}', oid, 'USAGE') {owner}") == [inheritance == "INHERIT"]
            assert self.sql(f"SELECT rolcanlogin OR rolpassword IS NOT NULL {owner}") == [False]


class Postgresql18(Postgresql15):
    programs = f"{os.environ['HOLDFAST_ACCOUNTS']}/postgresql/bin"


class Pgbouncer15(Postgresql15):
    port = 6432

    def start(self) -> None:
        super().start()
        self.sql("CREATE ROLE pooler LOGIN PASSWORD 'pooler'; GRANT SELECT ON pg_shadow, pg_authid TO pooler")
        (self.folder / "users.txt").write_text('"pooler" "pooler"\n')
        settings = [
            f"[databases]\npostgres = host=127.0.0.1 port={SERVER_PORT}",
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {self.port}\nunix_socket_dir =",
            "auth_type = scram-sha-256\nauth_file = users.txt\nauth_user = pooler",
            "pool_mode = transaction\nmax_client_conn = 900\nserver_idle_timeout = 20",
            # The query of a revoked account waits for a server connection that never comes.
            "query_wait_timeout = 5\nserver_login_retry = 1\n",
        ]
        (self.folder / "pgbouncer.ini").write_text("\n".join(settings))
        self.spawn([*AS_USER, "/usr/sbin/pgbouncer", "pgbouncer.ini"])
        wait_for_port(self.port)


class Pgbouncer18(Pgbouncer15):
    programs = Postgresql18.programs
