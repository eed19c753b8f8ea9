"""MySQL and MariaDB."""

import os
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from typing import ClassVar

import pymysql
from contract import check_special_characters
from harness import Harness, attempt
from service import Account, Json, wait_for

from .database import LOGIN, Database

# Access denied, in two ways, and the locked account of each server. For an unknown name, MySQL may also pretend a missing plugin.
LOGIN_ERRORS = (1045, 1698, 3118, 4151, 1524)

# The statement of the owner, and that of another account.
POSSESSIONS = {
    "table": ("CREATE TABLE t (a int)", "INSERT INTO t VALUES (1)"),
    "view": ("CREATE VIEW v AS SELECT * FROM stock", "SELECT * FROM v"),
    "procedure": ("CREATE PROCEDURE p() SELECT * FROM stock", "CALL p()"),
    "trigger": ("CREATE TRIGGER g BEFORE INSERT ON stock FOR EACH ROW SET NEW.a = 2", "INSERT INTO stock VALUES (1)"),
}


class MysqlSession:
    def __init__(self, account: Account) -> None:
        login = {"user": account.username, "password": account.password.encode()}
        self.connection = pymysql.connect(host="127.0.0.1", database="shop", autocommit=True, ssl_disabled=True, **login)

    def works(self) -> bool:
        with suppress(pymysql.Error):
            return self.connection.cursor().execute("SELECT count(*) FROM stock") == 1
        return False

    def close(self) -> None:
        self.connection.close()


class MysqlFamily(Database):
    plugin = "mysql-database-plugin"
    port = 3306
    possessions = tuple(POSSESSIONS)
    broken_revocations = ({"revocation_statements": "SELECT 1"}, {"revocation_statements": "DORP USER {{name}}"})
    statements: ClassVar = {"creation_statements": "CREATE USER '{{name}}' IDENTIFIED BY '{{password}}'; GRANT ALL ON shop.* TO '{{name}}'"}
    server: str
    installer: str
    install_option: str
    kill_privilege: str
    url_parameters = ""

    def start(self) -> None:
        common = ["--no-defaults", f"--datadir={self.folder}/data", "--user=root", "--innodb-flush-log-at-trx-commit=0"]
        # A server that starts deletes all temporary tables in its folder, also those of other servers.
        common.append(f"--tmpdir={self.folder}")
        subprocess.run([self.installer, *common, self.install_option], check=True, capture_output=True)
        network = ["--bind-address=127.0.0.1", f"--socket={self.folder}/socket", "--skip-name-resolve", "--loose-mysqlx=OFF"]
        self.spawn([self.server, *common, *network, "--skip-log-bin", "--max-connections=900"])
        wait_for("the server's socket", self.is_ready)
        self.sql("CREATE DATABASE shop")
        self.sql("CREATE TABLE shop.stock (a int)")

    def is_ready(self) -> bool:
        with suppress(pymysql.OperationalError):
            return bool(self.sql("SELECT 1"))
        return False

    def sql(self, statement: str, *values: str) -> list[Json]:
        with pymysql.connect(unix_socket=f"{self.folder}/socket", user="root", ssl_disabled=True) as root, root.cursor() as cursor:
            cursor.execute(statement, values)
            return [row[0] for row in cursor]

    def sql_as(self, statement: str, account: Account) -> None:
        with closing(MysqlSession(account)) as session:
            session.connection.cursor().execute(statement)

    def address_fields(self, port: int) -> dict[str, Json]:
        return {"connection_url": f"{LOGIN}@tcp(127.0.0.1:{port})/{self.url_parameters}"}

    def create_admin(self, admin: Account) -> None:
        self.create_account(admin, admin)
        self.sql("GRANT GRANT OPTION ON shop.* TO %s", admin.username)
        self.sql(f"GRANT CREATE USER, PROCESS, {self.kill_privilege} ON *.* TO %s", admin.username)

    def create_account(self, account: Account, admin: Account) -> None:
        self.sql("CREATE USER %s IDENTIFIED BY %s", account.username, account.password)
        self.sql("GRANT ALL ON shop.* TO %s", account.username)

    def delete_account(self, username: str) -> None:
        self.sql("DROP USER %s", username)

    def log_in(self, account: Account) -> MysqlSession | None:
        # A revocation also kills the logins that are under way, so the second error counts.
        with suppress(pymysql.OperationalError):
            return MysqlSession(account)
        try:
            return MysqlSession(account)
        except pymysql.OperationalError as error:
            if error.args[0] in LOGIN_ERRORS:
                return None
            raise

    def create_possession(self, kind: str, owner: Account) -> Callable[[Account], None]:
        self.sql_as(POSSESSIONS[kind][0], owner)
        return partial(self.sql_as, POSSESSIONS[kind][1])

    def check_own_statements(self, harness: Harness) -> None:
        """The last statement goes beyond the administrator's rights, and so gets the code of a refused login."""
        for revocation, leases in ("DROP USER '{{name}}'", 0), ("SELECT 1", 0), ("REVOKE ALL ON mysql.* FROM '{{name}}'", 1):
            mount = harness.mount()
            mount.call("POST", "roles/app", {"revocation_statements": revocation})
            lease = mount.lease()
            session = harness.open_session(lease.account)
            attempt(partial(mount.revoke, lease))
            harness.expect_ended(lease.account, session)
            assert mount.count_leases() == leases, revocation

    def check_shared_scans(self, harness: Harness) -> None:
        """Revocations at the same time share their searches for definers and for sessions."""
        mount = harness.mount()
        leases, bystander = [mount.lease() for _ in range(16)], harness.open_session(other := mount.lease().account)
        sessions = [harness.open_session(lease.account) for lease in leases]
        self.sql_as("CREATE VIEW of_one AS SELECT * FROM stock", leases[5].account)
        with ThreadPoolExecutor(len(leases)) as pool:
            list(pool.map(mount.revoke, leases))
        for lease, session in zip(leases, sessions, strict=True):
            harness.expect_ended(lease.account, session)
        self.sql_as("SELECT * FROM of_one", other)
        left = self.sql("SELECT user FROM mysql.user WHERE user LIKE %s", f"v-{mount.path}-%")
        assert bystander.works() and set(left) == {other.username, leases[5].account.username}
        bystander.close()

    def check_missing_privileges(self, harness: Harness) -> None:
        """A lease stays while a session of its user may be open."""
        for privilege in "PROCESS", self.kill_privilege:
            mount = harness.mount()
            self.sql(f"REVOKE {privilege} ON *.* FROM %s", mount.admin.username)
            lease = mount.lease()
            session = harness.open_session(lease.account)
            attempt(partial(mount.revoke, lease))
            assert not harness.accepts(lease.account) and session.works() and mount.count_leases() == 1, privilege
            if privilege == "PROCESS":
                assert attempt(partial(mount.call, "POST", "config/second", mount.connection[0].body)) is None
                self.sql("GRANT PROCESS ON *.* TO %s", mount.admin.username)
            else:
                # The master user of Amazon RDS has only this procedure.
                self.sql("CREATE PROCEDURE mysql.rds_kill(id BIGINT) KILL id")
                self.sql("GRANT EXECUTE ON PROCEDURE mysql.rds_kill TO %s", mount.admin.username)
            wait_for("the end of the lease", lambda mount=mount: mount.count_leases() == 0)
            harness.expect_ended(lease.account, session)

    def check_session_within_a_routine(self, harness: Harness) -> None:
        """Such a session is listed under the routine's definer."""
        self.sql("CREATE USER author IDENTIFIED BY 'author'")
        self.sql("GRANT ALL ON shop.* TO author")
        for name, definer in ("nap", "root@localhost"), ("doze", "author"):
            mount = harness.mount()
            lease = mount.lease()
            self.sql(f"CREATE DEFINER = {definer} PROCEDURE shop.{name}() DO sleep(3)")
            session = harness.open_session(lease.account)
            assert isinstance(session, MysqlSession)
            with ThreadPoolExecutor(1) as pool:
                pool.submit(session.connection.cursor().execute, f"CALL {name}()")
                wait_for("the routine", lambda: self.sql("SELECT id FROM information_schema.processlist WHERE state = 'User sleep'"))
                attempt(partial(mount.revoke, lease))
                wait_for("the end of the lease", lambda mount=mount: mount.count_leases() == 0)
            harness.expect_ended(lease.account, session)

    def check_user_of_a_procedure(self, harness: Harness) -> None:
        mount = harness.mount()
        creation = "CONCAT('CREATE USER `', name, '`@`127.0.0.%%` IDENTIFIED BY ', QUOTE(secret))"
        self.sql(f"""CREATE PROCEDURE shop.make(name TEXT, secret TEXT)
            BEGIN SET @text = {creation}; PREPARE creation FROM @text; EXECUTE creation; END""")
        mount.call("POST", "roles/app", {"creation_statements": "CALL shop.make('{{name}}', '{{password}}')"})
        lease = mount.lease()
        attempt(lambda: mount.revoke(lease))
        assert mount.usernames() and mount.count_leases() == 1
        self.sql("GRANT SELECT ON mysql.user TO %s", mount.admin.username)
        wait_for("the end of the lease", lambda: mount.count_leases() == 0)
        assert not mount.usernames()

    def check_names_at_two_hosts(self, harness: Harness) -> None:
        mount = harness.mount()
        name = mount.admin.username
        self.sql("RENAME USER %s TO %s@'127.0.0.%%'", name, name)
        self.sql("CREATE USER %s IDENTIFIED BY 'twin'", name)
        self.sql("GRANT SELECT ON mysql.user TO %s@'127.0.0.%%'", name)
        twin = "SELECT authentication_string FROM mysql.user WHERE user = %s AND host = '%%'"
        before = self.sql(twin, name)
        mount.rotate_root()
        mount.relay.reset()
        assert self.sql(twin, name) == before and not harness.accepts(mount.admin) and harness.accepts(mount.lease().account)
        self.sql("CREATE USER both_hosts, both_hosts@localhost")
        assert attempt(lambda: mount.call("POST", "static-roles/both", self.static_role("both", "both_hosts", 3600).body)) is None

    def check_no_backslash_escapes(self, harness: Harness) -> None:
        self.url_parameters = "?sql_mode=%27NO_BACKSLASH_ESCAPES%27"
        try:
            check_special_characters(harness)
        finally:
            self.url_parameters = ""


class Mysql(MysqlFamily):
    server = f"{os.environ['HOLDFAST_PROGRAMS']}/bin/mysqld"
    installer, install_option = server, "--initialize-insecure"
    kill_privilege = "CONNECTION_ADMIN"

    def usernames(self) -> set[str]:
        return set(self.sql("SELECT user FROM mysql.user WHERE account_locked = 'N'"))


class Mariadb(MysqlFamily):
    server = "/usr/sbin/mariadbd"
    installer, install_option = "mariadb-install-db", "--auth-root-authentication-method=normal"
    kill_privilege = "CONNECTION ADMIN"

    def usernames(self) -> set[str]:
        return set(self.sql("""SELECT user FROM mysql.global_priv WHERE NOT INSTR(priv, '"account_locked":true')"""))
