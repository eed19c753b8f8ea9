"""Interrupts each operation at each step of its conversation with the service: by a lost message, and by a failover."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from cluster import Cluster
from harness import Harness, Lease, attempt
from service import Service, wait_for


class Operation(ABC):
    def __init__(self, harness: Harness, lost_step: int) -> None:
        self.harness, self.lost_step, self.mount = harness, lost_step, harness.mount()

    @abstractmethod
    def run(self) -> None: ...

    @abstractmethod
    def verify(self) -> None:
        """Waits until the server has repaired the interruption, without the help of a client."""


class Creation(Operation):
    lease: Lease | None = None

    def run(self) -> None:
        self.lease = self.mount.lease()

    def verify(self) -> None:
        wait_for("a lease for each account", lambda: len(self.mount.usernames()) == self.mount.count_leases())
        assert not self.lease or self.harness.accepts(self.lease.account)


class Revocation(Operation):
    def __init__(self, harness: Harness, lost_step: int) -> None:
        super().__init__(harness, lost_step)
        self.lease = self.mount.lease()
        self.session = harness.open_session(self.lease.account)

    def run(self) -> None:
        self.mount.revoke(self.lease)

    def verify(self) -> None:
        wait_for("the end of the lease", lambda: self.mount.count_leases() == 0)
        self.harness.expect_ended(self.lease.account, self.session)


class RootRotation(Operation):
    def run(self) -> None:
        self.mount.rotate_root()

    def verify(self) -> None:
        wait_for("the end of the old password", lambda: not self.harness.accepts(self.mount.admin))
        self.mount.relay.reset()
        assert self.harness.accepts(wait_for("a new login of the engine", lambda: attempt(self.mount.lease)).account)


class StaticRotation(Operation):
    def __init__(self, harness: Harness, lost_step: int) -> None:
        super().__init__(harness, lost_step)
        self.mount.add_static_role()
        self.before = self.mount.static_account()

    def run(self) -> None:
        self.mount.rotate_static_role()

    def verify(self) -> None:
        wait_for("a new password", lambda: self.mount.static_account() != self.before)
        assert self.harness.accepts(self.mount.static_account())


def list_checks(_: Service) -> list[Callable[[Harness], None]]:
    return [check_lost_messages, check_failover]


def prepare_cases(harness: Harness) -> list[Operation]:
    kinds: list[type[Operation]] = [Creation, Revocation]
    kinds += [RootRotation] if harness.service.rotate_root_path else []
    kinds += [StaticRotation] if harness.service.static_credentials_path else []
    cases = []
    for kind in kinds:
        rehearsal = kind(harness, 0)
        rehearsal.mount.relay.reset()
        rehearsal.run()
        steps = range(1, rehearsal.mount.relay.steps + 1)
        assert steps, f"{kind.__name__} has bypassed the relay"
        rehearsal.verify()
        chosen = steps if harness.turn is None else sorted({steps[-1], steps[harness.turn % len(steps)]})
        cases += [kind(harness, step) for step in chosen]
    return cases


def interrupt(cases: list[Operation], fault: Callable[[], None]) -> None:
    """Runs each operation up to its lost step, and causes the fault while all of them wait."""
    with ThreadPoolExecutor(len(cases)) as pool:
        requests = []
        # The engine gives up a login sooner than a statement, so the early steps come last.
        for case in sorted(cases, key=lambda case: -case.lost_step):
            relay = case.mount.relay
            relay.reset(case.lost_step)
            requests.append(pool.submit(attempt, case.run))
            # With TLS, the number of steps varies a little.
            wait_for("the lost step", lambda relay=relay: relay.reached.is_set() or requests[-1].done())
        fault()
        for case in cases:
            case.mount.relay.lost_step = 0
            case.mount.relay.released.set()
        for request in requests:
            request.result()
    for case in cases:
        try:
            case.verify()
        except Exception as error:
            error.add_note(f"The mount {case.mount.path} has lost step {case.lost_step} of its {type(case).__name__}")
            raise
    interrupted = sum(case.mount.relay.reached.is_set() for case in cases)
    print(f"interrupted {interrupted} of {len(cases)} operations")
    assert interrupted


def check_lost_messages(harness: Harness) -> None:
    cases = prepare_cases(harness)
    for case in cases:
        case.mount.relay.released.set()
    interrupt(cases, lambda: None)


def check_failover(harness: Harness) -> None:
    with Cluster.of_holdfast(harness.cluster.folder, size=3) as cluster:
        cluster.initialize()
        wait_for("three voters", cluster.find_leader)
        cases = prepare_cases(Harness(cluster, harness.service, harness.turn))
        leader = cluster.port = wait_for("the leader", cluster.find_leader)
        interrupt(cases, lambda: cluster.replace_leader(leader))
