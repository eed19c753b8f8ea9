"""A steady load. Everything that it creates expires or is overwritten, so the cluster's data has a bound."""

import itertools
import random
import threading
import time
from collections import Counter, deque

from cluster import Client, Cluster, Json, RequestError, retry
from verdict import WriteHistory

# Prefixes of paths: the root, and two tenants.
NAMESPACES = ("", "shop/", "bank/")
SCHEDULE = "sys/storage/raft/snapshot-auto/{}/history"
CLIENTS, SECRETS_PER_CLIENT = 8, 150
# How often each operation occurs among 100.
MIX = {"write_secret": 50, "log_in": 25, "encrypt": 10, "issue_certificate": 9, "lease_account": 5, "replace_namespace": 1}


def prepare(cluster: Cluster, duration: float) -> None:
    """Lifetimes are shares of the run, so that a short run reaches its steady state too."""
    client = Client(cluster, cluster.await_health().port)
    ttl, interval = f"{max(round(duration / 90), 5)}s", f"{max(round(duration / 45), 10)}s"
    requests: list[tuple[str, Json]] = [(f"sys/namespaces/{name.rstrip('/')}", {}) for name in NAMESPACES if name]
    for prefix in NAMESPACES:
        requests += [
            (f"{prefix}sys/mounts/secret", {"type": "kv", "options": {"version": "2"}}),
            (f"{prefix}secret/config", {"max_versions": 2}),
            (f"{prefix}sys/auth/approle", {"type": "approle"}),
            (f"{prefix}auth/approle/role/app", {"role_id": "app", "token_ttl": ttl, "secret_id_ttl": ttl}),
        ]
    database = {"plugin_name": "postgresql-database-plugin", "connection_url": "postgresql://postgres@127.0.0.1/postgres?sslmode=disable"}
    statement = "CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}'"
    backoff = {"min_startup_backoff_duration": "1s", "max_startup_backoff_duration": "2s"}
    archive = {"storage_type": "local", "path_prefix": f"{cluster.folder}/archive", "local_max_space": 0, "archive_interval": "2s"}
    requests += [(f"sys/mounts/{kind}", {"type": kind}) for kind in ("database", "pki", "transit")]
    requests += [
        ("database/config/main", database | {"allowed_roles": "app"}),
        ("database/roles/app", {"db_name": "main", "default_ttl": ttl, "creation_statements": statement}),
        ("pki/root/generate/internal", {"common_name": "ca", "key_type": "ec", "ttl": "700h"}),
        ("pki/roles/app", {"allow_any_name": True, "key_type": "ec", "ttl": ttl}),
        ("pki/config/auto-tidy", {"enabled": True, "interval_duration": ttl, "tidy_cert_store": True, "safety_buffer": "1s"} | backoff),
        ("transit/keys/app", {}),
        (SCHEDULE.format("config"), archive | {"interval": interval, "retain": 2}),
    ]
    for path, body in requests:
        retry(client.call, "POST", path, body)
    client.connection.close()


class Worker(threading.Thread):
    """A client that sends each request to a random node, and owns some secrets."""

    def __init__(self, cluster: Cluster, number: int, pause: float, latencies: deque[float], stopping: threading.Event) -> None:
        super().__init__(daemon=True)
        self.number, self.pause, self.latencies, self.stopping = number, pause, latencies, stopping
        self.clients = {node: Client(cluster, node.port) for node in cluster.nodes}
        self.random = random.Random(number)
        paths = (f"{NAMESPACES[index % len(NAMESPACES)]}secret/data/{number}/{index}" for index in range(SECRETS_PER_CLIENT))
        self.secrets = {path: WriteHistory() for path in paths}
        self.writes = enumerate(itertools.cycle(self.secrets))
        self.ciphertext = ""
        self.succeeded: Counter[str] = Counter()
        self.failed: Counter[str] = Counter()
        self.last_errors: dict[str, str] = {}
        self.problems: list[str] = []

    def run(self) -> None:
        due = time.monotonic() + self.pause * self.random.random()
        while not self.stopping.wait(due - time.monotonic()):
            # After an outage, the load goes on at its rate, without a burst.
            due = max(due + self.pause, time.monotonic())
            (operation,) = self.random.choices(list(MIX), list(MIX.values()))
            try:
                getattr(self, operation)()
                self.succeeded[operation] += 1
            except RequestError as error:
                self.failed[operation] += 1
                self.last_errors[operation] = str(error)

    def call(self, method: str, path: str, body: Json = None, token: str | None = None) -> Json:
        client = self.random.choice([client for node, client in self.clients.items() if node.is_ready])
        start = time.monotonic()
        try:
            return client.call(method, path, body, token)
        finally:
            self.latencies.append((time.monotonic() - start) * 1000)

    def check_secret(self, path: str, client: Client | None = None) -> bool:
        try:
            secret = (client or self).call("GET", path)["data"]
            found = secret["metadata"]["version"], secret["data"]["value"]
        except RequestError as error:
            if error.status != 404:
                raise
            found = 0, None
        if problem := self.secrets[path].check_read(*found):
            self.problems.append(f"{path}: {problem}")
        return True

    def check_all_secrets(self) -> None:
        for client, path in itertools.product(self.clients.values(), self.secrets):
            retry(self.check_secret, path, client)

    def write_secret(self) -> None:
        """Reads first, so that no write is overwritten before it was checked."""
        value, path = next(self.writes)
        history = self.secrets[path]
        self.check_secret(path)
        history.uncertain.add(value)
        version = self.call("POST", path, {"data": {"value": value, "filler": self.random.randbytes(256).hex()}})["data"]["version"]
        history.uncertain.remove(value)
        if problem := history.acknowledge(version, value):
            self.problems.append(f"{path}: {problem}")

    def log_in(self) -> None:
        prefix = self.random.choice(NAMESPACES)
        secret_id = self.call("POST", f"{prefix}auth/approle/role/app/secret-id")["data"]["secret_id"]
        token = self.call("POST", f"{prefix}auth/approle/login", {"role_id": "app", "secret_id": secret_id})["auth"]["client_token"]
        self.call("POST", f"{prefix}cubbyhole/note", {"text": "ends with its token"}, token)

    def encrypt(self) -> None:
        if self.ciphertext:
            self.call("POST", "transit/decrypt/app", {"ciphertext": self.ciphertext})
        self.ciphertext = self.call("POST", "transit/encrypt/app", {"plaintext": "YQ=="})["data"]["ciphertext"]

    def issue_certificate(self) -> None:
        self.call("POST", "pki/issue/app", {"common_name": "app.example.com"})

    def lease_account(self) -> None:
        self.call("PUT", "sys/leases/renew", {"lease_id": self.call("GET", "database/creds/app")["lease_id"]})

    def replace_namespace(self) -> None:
        """Creates the client's namespace with a mount, or deletes it if it exists."""
        name = f"brief-{self.number}"
        if f"{name}/" in self.call("LIST", "sys/namespaces")["data"]["keys"]:
            self.call("DELETE", f"sys/namespaces/{name}")
        else:
            self.call("POST", f"sys/namespaces/{name}", {})
            self.call("POST", f"{name}/sys/mounts/kv", {"type": "kv"})
            self.call("POST", f"{name}/kv/note", {"text": "ends with its namespace"})
