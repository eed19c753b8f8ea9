"""Mounts for the checks. Each has its own administrator, relay and prefix of names, so that no check disturbs another."""

import itertools
from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar

from cluster import Cluster, RequestError
from relay import Relay
from service import Account, Json, Service, Session, Write, wait_for

T = TypeVar("T")
NUMBERS = itertools.count(1)
FIRST_PASSWORD = "First-Pw-4711"
DAY_SECONDS = 86400


def attempt(request: Callable[[], T]) -> T | None:
    """Returns None if the request fails, unless that is an internal error."""
    try:
        return request()
    except RequestError as error:
        if error.status == 500:
            raise
        return None


@dataclass(frozen=True)
class Lease:
    id: str
    account: Account


@dataclass
class Harness:
    cluster: Cluster
    service: Service
    # Chooses a sample of the cases. Without it, all cases run.
    turn: int | None = None

    def mount(self, password_policy: str = "", admin_password: str = FIRST_PASSWORD, has_relay: bool = True) -> "Mount":
        return Mount(self, password_policy, admin_password, has_relay)

    def open_session(self, account: Account) -> Session:
        session = self.service.log_in(account)
        assert session and session.works(), f"{account} has no access"
        return session

    def accepts(self, account: Account) -> bool:
        if session := self.service.log_in(account):
            session.close()
        return session is not None

    def expect_ended(self, account: Account, session: Session) -> None:
        assert not self.accepts(account), f"{account} can log in after its revocation"
        if self.service.ends_sessions:
            wait_for(f"the end of the session of {account}", lambda: not session.works(), 20)
        session.close()


class Mount:
    """A mount with the dynamic role `app`."""

    def __init__(self, harness: Harness, password_policy: str, admin_password: str, has_relay: bool) -> None:
        self.harness, service = harness, harness.service
        self.path = f"m{next(NUMBERS)}"
        self.admin = Account(f"admin-{self.path}", admin_password)
        self.relay = Relay(service.port)
        template = f"v-{self.path}-{{{{random 10 | lowercase}}}}"
        service.create_admin(self.admin)
        self.connection = service.connection(self.admin, self.relay.port if has_relay else service.port, password_policy, template)
        self.role = service.dynamic_role("app", template)
        harness.cluster.call("POST", f"sys/mounts/{self.path}", {"type": service.engine})
        self.write(*self.connection, self.role)

    def call(self, method: str, path: str, body: Json = None) -> Json:
        return self.harness.cluster.call(method, f"{self.path}/{path}", body)

    def write(self, *writes: Write) -> None:
        for write in writes:
            self.call("POST", write.path, write.body)

    def lease(self, role: str = "app") -> Lease:
        answer = self.harness.service.request_account(self, role)
        return Lease(answer["lease_id"], self.harness.service.read_account(answer["data"]))

    def revoke(self, lease: Lease) -> None:
        self.harness.cluster.call("POST", "sys/leases/revoke", {"lease_id": lease.id, "sync": True})

    def count_leases(self) -> int:
        try:
            return len(self.harness.cluster.call("LIST", f"sys/leases/lookup/{self.path}/creds/app")["data"]["keys"])
        except RequestError as error:
            if error.status != 404:
                raise
            return 0

    def usernames(self) -> set[str]:
        return self.harness.service.usernames_of(self)

    def add_static_role(self, suffix: str = "", period_seconds: int = DAY_SECONDS) -> Account:
        """Creates the role `fixed`, and returns its account as it was before."""
        account = Account(f"s{self.path}{suffix}x", FIRST_PASSWORD)
        self.harness.service.create_account(account, self.admin)
        self.write(self.harness.service.static_role("fixed", account.username, period_seconds))
        return account

    def static_account(self) -> Account:
        return self.harness.service.read_account(self.call("GET", f"{self.harness.service.static_credentials_path}/fixed")["data"])

    def rotate_static_role(self) -> None:
        self.call("POST", "rotate-role/fixed")

    def rotate_root(self) -> None:
        assert self.harness.service.rotate_root_path
        self.call("POST", self.harness.service.rotate_root_path)
