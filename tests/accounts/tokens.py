"""What the services share whose accounts are tokens for a REST API."""

import json
import ssl
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPSConnection
from typing import ClassVar

from service import Account, Json, Service


@dataclass
class TokenSession:
    works: Callable[[], bool]

    def close(self) -> None:
        """Each request has its own connection."""


class TokenService(Service):
    """The password of an account is its token."""

    has_passwords = False
    # The header of the token, and a path that only accounts with their role's rights can read.
    token_header: ClassVar[str]
    guarded_path: ClassVar[str]
    root_token = ""
    tls: ssl.SSLContext | None = None

    def send(self, method: str, path: str, body: Json = None, token: str | None = None) -> tuple[int, bytes]:
        token = self.root_token if token is None else token
        headers = {self.token_header: f"Bearer {token}" if self.token_header == "Authorization" else token, "Content-Type": "application/json"}
        opened = HTTPSConnection("127.0.0.1", self.port, context=self.tls) if self.tls else HTTPConnection("127.0.0.1", self.port)
        try:
            with closing(opened) as connection:
                connection.request(method, path, body and json.dumps(body), headers)
                answer = connection.getresponse()
                return answer.status, answer.read()
        except ConnectionRefusedError:
            return 0, b""

    def manage(self, method: str, path: str, body: Json = None) -> Json:
        status, text = self.send(method, path, body)
        assert 200 <= status < 300, text
        return json.loads(text or "null")

    def bootstrap(self) -> str:
        """Returns the first token of Consul or Nomad, once the server has elected itself."""
        status, text = self.send("PUT", "/v1/acl/bootstrap")
        return str(json.loads(text)["SecretID"]) if status == 200 else ""

    def log_in(self, account: Account) -> TokenSession | None:
        session = TokenSession(lambda: self.send("GET", self.guarded_path, token=account.password)[0] == 200)
        return session if session.works() else None
