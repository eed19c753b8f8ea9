"""The interface of a service with accounts. The contract uses nothing else of a service."""

import os
import signal
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Protocol, TypeVar

if TYPE_CHECKING:
    from harness import Mount

Json = Any
T = TypeVar("T")
PATIENCE_SECONDS = 120


def wait_for(description: str, condition: Callable[[], T | None], seconds: float = PATIENCE_SECONDS) -> T:
    """Returns the first true value of the condition."""
    deadline, pause = time.monotonic() + seconds, 0.02
    while not (value := condition()):
        if time.monotonic() > deadline:
            raise AssertionError(f"waited {seconds} seconds for {description}")
        time.sleep(pause)
        pause = min(pause * 1.5, 0.5)
    return value


@dataclass(frozen=True)
class Account:
    username: str
    password: str


@dataclass(frozen=True)
class Write:
    """A request to a mount. The path is relative to that mount."""

    path: str
    body: Json = None


class Session(Protocol):
    def works(self) -> bool:
        """Returns whether this same connection can still use the account's rights. It never connects again."""

    def close(self) -> None: ...


class Service(ABC):
    """A real server on loopback. Several threads call its methods at the same time."""

    # The type of the mount.
    engine: ClassVar[str]
    # The port for the engine. The suite has its own network, and puts a relay before this port.
    port: int
    # Whether the engine can end the open sessions of an account.
    ends_sessions: ClassVar[bool] = True
    # Whether leases can be renewed, and whether the engine chooses the passwords.
    renews: ClassVar[bool] = True
    has_passwords: ClassVar[bool] = True
    # The path that rotates the administrator's password, if the engine has one.
    rotate_root_path: ClassVar[str | None] = None
    # The path before the name of a static role, if the engine has such roles.
    static_credentials_path: ClassVar[str | None] = None
    # Characters that the service allows in the name of an existing account, and that have a meaning in its syntax.
    special_characters: ClassVar[str] = "'\"`\\;$%é {}"
    # Kinds of objects that an account can own, for `create_possession`.
    possessions: ClassVar[Sequence[str]] = ()
    # Fields of the dynamic role with which a revocation fails, or removes nothing.
    broken_revocations: ClassVar[Sequence[dict[str, str]]] = ()

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.processes: list[subprocess.Popen[bytes]] = []

    def spawn(self, command: Sequence[str | Path], environment: dict[str, str] | None = None) -> subprocess.Popen[bytes]:
        """Starts a process that `stop` ends, with its children."""
        with (self.folder / "service.log").open("a") as log:
            process = subprocess.Popen(
                command, cwd=self.folder, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )
        self.processes.append(process)
        return process

    def stop(self) -> None:
        for process in self.processes:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def create_certificate(self, name: str, options: str) -> None:
        key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key"
        command = f"openssl req -x509 {key} -subj /O={name} -out {name}.crt {options}"
        subprocess.run(command.split(), cwd=self.folder, check=True, capture_output=True)
        (self.folder / f"{name}.pem").write_text(self.read_file(f"{name}.crt") + self.read_file(f"{name}.key"))

    def read_file(self, name: str) -> str:
        return (self.folder / name).read_text()

    @abstractmethod
    def start(self) -> None:
        """Returns when the server accepts changes."""

    @abstractmethod
    def create_admin(self, admin: Account) -> None:
        """Creates an account for the engine, with the fewest rights that the manual names. Each mount gets its own."""

    @abstractmethod
    def connection(self, admin: Account, port: int, password_policy: str, username_template: str) -> list[Write]:
        """Returns the requests that connect a mount to 127.0.0.1 at this port. Empty texts choose the defaults."""

    @abstractmethod
    def dynamic_role(self, name: str, username_template: str) -> Write:
        """Returns the request after which `creds/NAME` works. The template is the same as for `connection`."""

    @abstractmethod
    def log_in(self, account: Account) -> Session | None:
        """Returns None if the service refuses the login, and raises an error for other failures."""

    @abstractmethod
    def usernames(self) -> set[str]:
        """Returns the names of all accounts that are not locked."""

    def request_account(self, mount: "Mount", role: str) -> Json:
        return mount.call("GET", f"creds/{role}")

    def read_account(self, data: Json) -> Account:
        return Account(data["username"], data["password"])

    def usernames_of(self, mount: "Mount") -> set[str]:
        """Returns the accounts that the mount has created."""
        return {name for name in self.usernames() if name.startswith(f"v-{mount.path}-")}

    def create_account(self, account: Account, admin: Account) -> None:
        """Creates an account whose sessions work, and whose password this administrator may set. Static roles need it."""
        raise NotImplementedError

    def delete_account(self, username: str) -> None:
        """Static roles need it."""
        raise NotImplementedError

    def static_role(self, name: str, username: str, period_seconds: int) -> Write:
        raise NotImplementedError

    def create_possession(self, kind: str, owner: Account) -> Callable[[Account], None]:
        """Lets the owner create an object. Returns a function that uses it as another account, and raises an error if it cannot."""
        raise NotImplementedError

    def prepare_move(self, mount: "Mount") -> Callable[[], None]:
        """Creates further objects at Vault. Returns a function that checks them after the move."""
        return lambda: None
