"""The requests of the database engine, which are the same for all databases."""

import socket
from abc import abstractmethod
from typing import ClassVar

from service import Account, Json, Service, Write, wait_for

LOGIN = "{{username}}:{{password}}"


def wait_for_port(port: int) -> None:
    def is_open() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    wait_for(f"a server at port {port}", is_open)


class Database(Service):
    engine = "database"
    rotate_root_path = "rotate-root/main"
    static_credentials_path = "static-creds"
    plugin: ClassVar[str]
    # The fields of the dynamic role.
    statements: ClassVar[dict[str, str]]

    @abstractmethod
    def address_fields(self, port: int) -> dict[str, Json]: ...

    def connection(self, admin: Account, port: int, password_policy: str, username_template: str) -> list[Write]:
        fields = {"plugin_name": self.plugin, "allowed_roles": "*", "username": admin.username, "password": admin.password}
        fields |= {"password_policy": password_policy, "username_template": username_template}
        return [Write("config/main", fields | self.address_fields(port))]

    def dynamic_role(self, name: str, username_template: str) -> Write:
        return Write(f"roles/{name}", {"db_name": "main", "default_ttl": "1h", **self.statements})

    def static_role(self, name: str, username: str, period_seconds: int) -> Write:
        return Write(f"static-roles/{name}", {"db_name": "main", "username": username, "rotation_period": period_seconds})
