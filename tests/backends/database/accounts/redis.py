"""Redis with a file of users, and Valkey with TLS."""

import os
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

from harness import Harness, attempt
from service import Account, Json, Service, Write, wait_for


class RedisSession:
    def __init__(self, tls: ssl.SSLContext | None) -> None:
        self.connection = socket.create_connection(("127.0.0.1", Redis.port))
        if tls:
            self.connection = tls.wrap_socket(self.connection, server_hostname="127.0.0.1")
        self.replies = self.connection.makefile("rb")

    def send(self, *words: str) -> Json:
        self.connection.sendall(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word.encode()), word.encode()) for word in words))
        return self.read_reply()

    def read_reply(self) -> Json:
        line = self.replies.readline().decode().strip()
        if line.startswith("*"):
            return [self.read_reply() for _ in range(int(line[1:]))]
        return self.replies.readline().decode().strip() if line.startswith("$") and line != "$-1" else line

    def works(self) -> bool:
        with suppress(OSError):
            return bool(self.send("GET", "orders") == "$-1")
        return False

    def close(self) -> None:
        self.replies.close()
        self.connection.close()


class Redis(Service):
    engine, port = "database", 6379
    rotate_root_path, static_credentials_path = "rotate-root/main", "static-creds"
    special_characters = "'\"`\\;$%é{}"
    tls: ssl.SSLContext | None = None
    has_file = True

    def start(self) -> None:
        (self.folder / "users.acl").touch()
        self.start_server("redis-server", "--aclfile", "users.acl")

    def start_server(self, *command: str) -> None:
        self.spawn([*command, "--bind", "127.0.0.1", "--save", ""])
        wait_for("the server", self.is_ready)

    def is_ready(self) -> bool:
        with suppress(OSError):
            return bool(self.manage("PING"))
        return False

    def manage(self, *words: str) -> Json:
        with closing(RedisSession(self.tls)) as session:
            return session.send(*words)

    def create_admin(self, admin: Account) -> None:
        assert self.manage("ACL", "SETUSER", admin.username, "on", f">{admin.password}", "+acl", "+ping") == "+OK"

    def connection(self, admin: Account, port: int, password_policy: str, username_template: str) -> list[Write]:
        settings = {"plugin_name": "redis-database-plugin", "host": "127.0.0.1", "port": port, "allowed_roles": "*"}
        settings |= {"tls": True, "ca_cert": self.read_file("server.crt")} if self.tls else {}
        settings |= {"password_policy": password_policy, "username_template": username_template}
        return [Write("config/main", settings | {"username": admin.username, "password": admin.password})]

    def dynamic_role(self, name: str, username_template: str) -> Write:
        return Write(f"roles/{name}", {"db_name": "main", "creation_statements": '["~orders", "+get"]'})

    def log_in(self, account: Account) -> RedisSession | None:
        session = RedisSession(self.tls)
        if session.send("AUTH", account.username, account.password) == "+OK":
            return session
        session.close()
        return None

    def usernames(self) -> set[str]:
        return set(self.manage("ACL", "USERS"))

    def create_account(self, account: Account, admin: Account) -> None:
        assert self.manage("ACL", "SETUSER", account.username, "on", f">{account.password}", "~orders", "+get") == "+OK"

    def delete_account(self, username: str) -> None:
        self.manage("ACL", "DELUSER", username)

    def static_role(self, name: str, username: str, period_seconds: int) -> Write:
        return Write(f"static-roles/{name}", {"db_name": "main", "username": username, "rotation_period": period_seconds})

    def check_rules_and_fixed_names(self, harness: Harness) -> None:
        mount = harness.mount()
        for rules in '["+get", "nopass"]', '["+no-such-command"]':
            mount.call("POST", "roles/app", {"creation_statements": rules})
            assert not attempt(mount.lease) and not mount.usernames(), rules
        mount.call("POST", "roles/app", {"creation_statements": "[]"})
        lease = mount.lease()
        assert "-@all" in self.manage("ACL", "GETUSER", lease.account.username), "an empty list grants something"
        mount.revoke(lease)
        mount.write(mount.role, Write("config/main", {"username_template": mount.admin.username}))
        assert not attempt(mount.lease) and harness.accepts(mount.admin), "a request has taken over an existing user"

    def check_saved_users(self, harness: Harness) -> None:
        mount = harness.mount()
        kept, revoked = mount.lease(), mount.lease()
        mount.revoke(revoked)
        self.manage("ACL", "LOAD")
        assert mount.usernames() == {kept.account.username}

    def check_missing_right_to_save(self, harness: Harness) -> None:
        mount = harness.mount()
        lease = mount.lease()
        self.manage("ACL", "SETUSER", mount.admin.username, "-acl|save")
        attempt(lambda: mount.revoke(lease))
        assert not harness.accepts(lease.account)
        assert mount.count_leases() == int(self.has_file), "the lease must stay exactly if a restart would bring the user back"
        assert attempt(lambda: mount.call("POST", "config/second", mount.connection[0].body)) is None
        self.manage("ACL", "SETUSER", mount.admin.username, "+acl")
        wait_for("the end of the lease", lambda: mount.count_leases() == 0)

    def check_shared_saves(self, harness: Harness) -> None:
        mount = harness.mount()
        with ThreadPoolExecutor(16) as pool:
            leases = list(pool.map(lambda _: mount.lease(), range(64)))
            list(pool.map(mount.revoke, leases[:32]))
        self.manage("ACL", "LOAD")
        assert mount.usernames() == {lease.account.username for lease in leases[32:]}


class ValkeyWithTls(Redis):
    has_file = False

    def start(self) -> None:
        self.create_certificate("server", "-addext subjectAltName=IP:127.0.0.1")
        self.tls = ssl.create_default_context(cafile=self.folder / "server.crt")
        flags = f"--port 0 --tls-port {self.port} --tls-cert-file server.crt --tls-key-file server.key --tls-auth-clients no"
        self.start_server(f"{os.environ['HOLDFAST_ACCOUNTS']}/valkey-server/bin/valkey-server", *flags.split())

    def check_verification_returns(self, harness: Harness) -> None:
        mount = harness.mount()
        for field in "insecure_tls", "tls_skip_verify":
            mount.call("POST", "config/main", {"ca_cert": "", "insecure_tls": True})
            mount.revoke(mount.lease())
            mount.call("POST", "config/main", {field: False, "verify_connection": False})
            assert not attempt(mount.lease), f"{field}=false has no effect"
        mount.call("POST", "config/main", {"ca_cert": self.read_file("server.crt")})
