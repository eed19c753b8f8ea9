"""RabbitMQ with its management plugin. Accounts log in by AMQP."""

import base64
import json
from collections.abc import Callable
from contextlib import closing, suppress
from http.client import HTTPConnection

import pika
from harness import Harness, attempt
from pika.exceptions import AMQPError, ProbableAuthenticationError
from service import Account, Json, Service, Write, wait_for

EVERYTHING = {"configure": ".*", "write": ".*", "read": ".*"}


class AmqpSession:
    def __init__(self, account: Account) -> None:
        login = pika.PlainCredentials(account.username, account.password)
        self.connection = pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", credentials=login, heartbeat=0))
        self.channel = self.connection.channel()
        self.channel.confirm_delivery()

    def works(self, routing_key: str = "orders") -> bool:
        with suppress(AMQPError):
            self.channel.basic_publish("amq.topic", routing_key, b"")
            return True
        return False

    def close(self) -> None:
        with suppress(AMQPError):
            self.connection.close()


class Rabbitmq(Service):
    engine = "rabbitmq"
    port = 15672
    possessions = ("queue",)

    def start(self) -> None:
        (self.folder / "enabled_plugins_file").write_text("[rabbitmq_management].")
        paths = ("ENABLED_PLUGINS_FILE", "MNESIA_BASE", "LOG_BASE", "CONFIG_FILE", "CONF_ENV_FILE", "ADVANCED_CONFIG_FILE")
        environment = {f"RABBITMQ_{name}": str(self.folder / name.lower()) for name in paths}
        environment |= {"HOME": str(self.folder), "PATH": "/usr/bin:/bin", "LANG": "C.UTF-8", "RABBITMQ_NODENAME": "test@localhost"}
        self.spawn(["/usr/lib/rabbitmq/bin/rabbitmq-server"], environment)
        wait_for("RabbitMQ", self.is_ready, 300)

    def is_ready(self) -> bool:
        with suppress(OSError, AMQPError):
            AmqpSession(Account("guest", "guest")).close()
            return bool(self.usernames())
        return False

    def manage(self, method: str, path: str, body: Json = None) -> Json:
        headers = {"Authorization": f"Basic {base64.b64encode(b'guest:guest').decode()}", "Content-Type": "application/json"}
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=60)) as connection:
            connection.request(method, f"/api/{path}", body and json.dumps(body), headers)
            answer = connection.getresponse()
            assert answer.status < 300, answer.read()
            return json.loads(answer.read() or "null")

    def create_admin(self, admin: Account) -> None:
        self.manage("PUT", f"users/{admin.username}", {"password": admin.password, "tags": "administrator"})

    def connection(self, admin: Account, port: int, password_policy: str, username_template: str) -> list[Write]:
        login = {"connection_uri": f"http://127.0.0.1:{port}", "username": admin.username, "password": admin.password}
        return [Write("config/connection", login | {"password_policy": password_policy, "username_template": username_template})]

    def dynamic_role(self, name: str, username_template: str) -> Write:
        topics = {"/": {"amq.topic": {"write": "^orders$"}}}
        return Write(f"roles/{name}", {"vhosts": json.dumps({"/": EVERYTHING}), "vhost_topics": json.dumps(topics)})

    def log_in(self, account: Account) -> AmqpSession | None:
        with suppress(ProbableAuthenticationError):
            return AmqpSession(account)
        return None

    def usernames(self) -> set[str]:
        return {user["name"] for user in self.manage("GET", "users")}

    def create_possession(self, kind: str, owner: Account) -> Callable[[Account], None]:
        def declare(account: Account, must_exist: bool = True) -> None:
            with closing(AmqpSession(account)) as session:
                session.channel.queue_declare(f"{kind}-{owner.username}", passive=must_exist, durable=True)

        declare(owner, must_exist=False)
        return declare

    def check_permissions(self, harness: Harness) -> None:
        mount = harness.mount()
        mount.call("POST", "roles/app", mount.role.body | {"tags": "management,monitoring"})
        account = mount.lease().account
        assert self.manage("GET", f"users/{account.username}")["tags"] == ["management", "monitoring"]
        with closing(AmqpSession(account)) as session:
            assert session.works() and not session.works("salaries")
        mount.call("POST", "roles/app", {"vhosts": {"/": EVERYTHING, "missing": EVERYTHING}})
        assert not attempt(mount.lease) and mount.usernames() == {account.username}

    def check_fixed_name_with_special_characters(self, harness: Harness) -> None:
        mount, name = harness.mount(), "a/../b?c#d%41 é\"+"
        mount.write(*self.connection(mount.admin, self.port, "", name))
        lease = mount.lease()
        assert not attempt(mount.lease), "a second request has replaced the user"
        session = harness.open_session(Account(name, lease.account.password))
        mount.revoke(lease)
        harness.expect_ended(lease.account, session)

    def check_name_whose_random_part_is_cut_off(self, harness: Harness) -> None:
        mount, role = harness.mount(), "a-role-with-a-long-name"
        mount.write(*self.connection(mount.admin, self.port, "", '{{ printf "%s-%s" .RoleName (random 8) | truncate 16 }}'))
        mount.write(self.dynamic_role(role, ""))
        first = mount.call("GET", f"creds/{role}")["data"]
        assert not attempt(lambda: mount.call("GET", f"creds/{role}")), "a second request has replaced the user"
        with closing(AmqpSession(Account(first["username"], first["password"]))) as session:
            assert session.works()


SERVICES = {"rabbitmq": Rabbitmq}
