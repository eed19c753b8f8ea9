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
    statements: ClassVar = {"creation_statements": "CREATE USER '{{name}}' IDENTIFIED BY '{{password}}'; GRANT ALL ON shop.* TO '{{name}}'"}
    server: str
    installer: str
    install_option: str
    kill_privilege: str
    url_parameters = ""

    def start(self) -> None:
        common = ["--no-defaults", f"--datadir={self.folder}/data", "--user=root", "--innodb-flush-log-at-trx-commit=0"]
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
        mount = harness.mount()
        mount.call("POST", "roles/app", {"revocation_statements": "DROP USER '{{name}}'"})
        lease = mount.lease()
        session = harness.open_session(lease.account)
        mount.revoke(lease)
        harness.expect_ended(lease.account, session)

    def check_invisible_sessions(self, harness: Harness) -> None:
        """If the engine cannot see the sessions of a definer, that account must lose its privileges."""
        mount = harness.mount()
        self.sql("REVOKE PROCESS ON *.* FROM %s", mount.admin.username)
        lease = mount.lease()
        self.sql_as("CREATE VIEW hidden AS SELECT 1", lease.account)
        attempt(lambda: mount.revoke(lease))
        assert not harness.accepts(lease.account) and lease.account.username not in self.sql("SELECT user FROM mysql.db")
        self.sql("DROP VIEW shop.hidden")
        wait_for("the removal", lambda: lease.account.username not in self.sql("SELECT user FROM mysql.user"))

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

    def check_session_within_a_routine(self, harness: Harness) -> None:
        """Such a session is listed under the routine's definer. MariaDB has no other list, which is a known fault."""
        mount = harness.mount()
        lease = mount.lease()
        self.sql("CREATE PROCEDURE shop.nap() SELECT sleep(60)")
        with ThreadPoolExecutor(1) as pool:
            call = pool.submit(self.sql_as, "CALL nap()", lease.account)
            wait_for("the routine", lambda: self.sql("SELECT id FROM information_schema.processlist WHERE state = 'User sleep'"))
            mount.revoke(lease)
            assert isinstance(call.exception(), pymysql.OperationalError)


class Mariadb(MysqlFamily):
    server = "/usr/sbin/mariadbd"
    installer, install_option = "mariadb-install-db", "--auth-root-authentication-method=normal"
    kill_privilege = "CONNECTION ADMIN"

    def usernames(self) -> set[str]:
        return set(self.sql("""SELECT user FROM mysql.global_priv WHERE NOT INSTR(priv, '"account_locked":true')"""))
