"""Measures how many accounts Holdfast and Vault create and revoke in a second, at the same service."""

import statistics
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from cluster import Cluster, RequestError
from harness import Harness, Lease, Mount
from service import Service

T = TypeVar("T")
ACCOUNTS, ROUNDS, CLIENTS, ATTEMPTS = 48, 3, (1, 8), 20


class Measurement:
    def __init__(self, mount: Mount, clients: int) -> None:
        self.mount, self.clients = mount, clients
        self.creations: list[float] = []
        self.revocations: list[float] = []
        self.errors: list[RequestError] = []

    def run_round(self) -> None:
        leases: list[Lease] = []
        self.creations.append(self.measure(lambda _: leases.append(self.mount.lease()), range(ACCOUNTS)))
        self.revocations.append(self.measure(self.mount.revoke, leases))
        left = self.mount.usernames() & {lease.account.username for lease in leases}
        assert not left, f"{self.mount.harness.cluster.program} has left {len(left)} revoked accounts"

    def measure(self, request: Callable[[T], None], items: Sequence[T]) -> float:
        """Repeats failed requests, as a client would."""

        def complete(item: T) -> None:
            for _ in range(ATTEMPTS):
                try:
                    return request(item)
                except RequestError as error:
                    self.errors.append(error)
            raise self.errors[-1]

        began = time.monotonic()
        with ThreadPoolExecutor(self.clients) as pool:
            list(pool.map(complete, items))
        return len(items) / (time.monotonic() - began)


def describe(rates: list[float]) -> str:
    return f"{statistics.median(rates):.0f} ({min(rates):.0f} to {max(rates):.0f})"


def compare_rates(service: Service) -> None:
    with Cluster.of_holdfast(service.folder.parent) as own, Cluster.of_vault(service.folder.parent) as vault:
        mounts = {}
        for name, cluster in ("Holdfast", own), ("Vault", vault):
            cluster.initialize()
            mount = mounts[name] = Harness(cluster, service).mount(has_relay=False)
            mount.revoke(mount.lease())
        print(f"Median and range of {ROUNDS} alternating rounds with {ACCOUNTS} accounts")
        print("| server | clients | created per second | revoked per second | failed requests |\n|---|---|---|---|---|")
        for clients in CLIENTS:
            results = {name: Measurement(mount, clients) for name, mount in mounts.items()}
            for result in list(results.values()) * ROUNDS:
                result.run_round()
            for name, result in results.items():
                print(f"| {name} | {clients} | {describe(result.creations)} | {describe(result.revocations)} | {len(result.errors)} |")
