"""An application that writes and reads secrets. It never repeats a request, and remembers each acknowledged write."""

import http.client
import json
import secrets
import ssl
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import Any

from machine import Machine
from shell import Failure, report, wait_for


class Application:
    def __init__(self, operator: Machine, address: str, has_tls: bool) -> None:
        self.address, self.tls = address, None
        if has_tls:
            self.tls = ssl.create_default_context(cafile=operator.home / "ca.crt")
            self.tls.check_hostname = False
        self.acknowledged: dict[str, str] = {}
        operator.run("""vault secrets enable -path=secret kv
            echo 'path "secret/*" { capabilities = ["create", "read", "update"] }' | vault policy write app -""")
        self.token = operator.run("vault token create -orphan -policy=app -field=token")

    def connect(self) -> http.client.HTTPConnection:
        if self.tls:
            return http.client.HTTPSConnection(self.address, timeout=60, context=self.tls)
        return http.client.HTTPConnection(self.address, timeout=60)

    def call(self, connection: http.client.HTTPConnection, method: str, key: str, body: str | None = None) -> Any:
        connection.request(method, f"/v1/secret/{key}", body, {"X-Vault-Token": self.token})
        response = connection.getresponse()
        text = response.read()
        if response.status >= 300:
            raise Failure(f"{method} {key}: {response.status} {text!r}")
        return text and json.loads(text)

    def write(self, connection: http.client.HTTPConnection, size: int = 100) -> str:
        key, value = secrets.token_hex(8), secrets.token_urlsafe(size)[:size]
        self.call(connection, "PUT", key, json.dumps({"value": value}))
        self.acknowledged[key] = value
        return key

    def read(self, connection: http.client.HTTPConnection, key: str) -> None:
        assert self.call(connection, "GET", key)["data"]["value"] == self.acknowledged[key], f"{key} has another value"

    def write_many(self, count: int, size: int = 100) -> None:
        with closing(self.connect()) as connection:
            for _ in range(count):
                self.write(connection, size)

    def check_writes(self, event: str) -> None:
        wait_for(f"a write after {event}", lambda: self.write_many(3) is None)
        with closing(self.connect()) as connection:
            for key in self.acknowledged:
                self.read(connection, key)
        report(f"{event}: all {len(self.acknowledged)} acknowledged writes are there")

    @contextmanager
    def load(self, event: str, may_fail: bool = False) -> Iterator[None]:
        """One client keeps its connection, and the other opens a new one for each write."""
        stop, before = threading.Event(), len(self.acknowledged)
        failures: list[str] = []

        def client(keeps_connection: bool) -> None:
            with closing(self.connect()) as connection:
                while not stop.wait(0.2):
                    try:
                        self.read(connection, self.write(connection))
                    except (Failure, OSError, http.client.HTTPException) as error:
                        failures.append(repr(error))
                        connection.close()
                    if not keeps_connection:
                        connection.close()

        with ThreadPoolExecutor() as pool:
            clients = [pool.submit(client, keeps_connection) for keeps_connection in (True, False)]
            try:
                wait_for("the load", lambda: len(self.acknowledged) > before + 4)
                yield
            finally:
                stop.set()
        for ended in clients:
            ended.result()
        report(f"{event}: {len(self.acknowledged) - before} writes, each with a read, and {len(failures)} failed requests")
        assert may_fail or not failures, failures[:10]
        self.check_writes(event)
