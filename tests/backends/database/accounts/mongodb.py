"""MongoDB: a single server with TLS, and a replica set."""

import os
import secrets
import socket
import subprocess
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from typing import ClassVar

import dns.message
import dns.query
import dns.rdatatype
import dns.rrset
from cluster import RequestError
from harness import FIRST_PASSWORD, Harness, Lease, Mount, attempt
from pymongo import MongoClient
from pymongo.errors import OperationFailure, PyMongoError
from service import Account, Json, wait_for

from .database import LOGIN, Database, wait_for_port

FIRST_PORT = 27017
AUTHENTICATION_FAILED = 18
ADMIN_ROLES = [{"role": "userAdmin", "db": "shop"}]


class MongodbSession:
    def __init__(self, client: MongoClient) -> None:
        self.client = client

    def works(self) -> bool:
        with suppress(OperationFailure):
            return self.client.shop.stock.count_documents({}) == 1
        return False

    def close(self) -> None:
        self.client.close()


class Mongodb(Database):
    """All accounts exist in the database `shop`."""

    plugin = "mongodb-database-plugin"
    port = FIRST_PORT
    special_characters = Database.special_characters + ",=."
    possessions = ("view",)
    statements: ClassVar = {
        "creation_statements": '{"db": "shop", "roles": [{"role": "readWrite"}, {"role": "dbAdmin", "db": "shop"}]}',
        "revocation_statements": '{"db": "shop"}',
    }
    client_options: dict[str, Json]

    def start_server(self, port: int, *options: str) -> subprocess.Popen[bytes]:
        (self.folder / str(port)).mkdir(exist_ok=True)
        command = [f"{os.environ['HOLDFAST_ACCOUNTS']}/mongodb/bin/mongod", f"--port={port}", f"--dbpath={port}", "--auth", "--quiet"]
        # The lowest number of rounds keeps the many logins cheap.
        parameters = ["diagnosticDataCollectionEnabled=false", "scramIterationCount=5000", "scramSHA256IterationCount=5000"]
        command += ["--nounixsocket", "--wiredTigerCacheSizeGB=0.25", *(f"--setParameter={parameter}" for parameter in parameters)]
        return self.spawn([*command, *options])

    def connect(self, **options: Json) -> MongoClient:
        defaults = {"host": "127.0.0.1", "port": self.port, "directConnection": True, "serverMonitoringMode": "poll"}
        return MongoClient(**defaults | self.client_options | options)

    def create_root(self) -> None:
        with self.connect() as first:
            first.admin.command("createUser", "root", pwd=FIRST_PASSWORD, roles=["root"])
        self.root = self.connect(username="root", password=FIRST_PASSWORD, directConnection=False)
        self.root.shop.stock.insert_one({})

    def address_fields(self, port: int) -> dict[str, Json]:
        return {"connection_url": f"mongodb://{LOGIN}@127.0.0.1:{port}/shop"}

    def create_admin(self, admin: Account) -> None:
        self.root.shop.command("createUser", admin.username, pwd=admin.password, roles=ADMIN_ROLES)

    def create_account(self, account: Account, admin: Account) -> None:
        self.root.shop.command("createUser", account.username, pwd=account.password, roles=["read"])

    def delete_account(self, username: str) -> None:
        self.root.shop.command("dropUser", username)

    def connect_as(self, account: Account) -> MongoClient:
        return self.connect(username=account.username, password=account.password, authSource="shop")

    def log_in(self, account: Account) -> MongodbSession | None:
        client = self.connect_as(account)
        try:
            client.admin.command("ping")
        except OperationFailure as error:
            client.close()
            if error.code == AUTHENTICATION_FAILED:
                return None
            raise
        return MongodbSession(client)

    def usernames(self) -> set[str]:
        return set(self.root.admin.system.users.distinct("user"))

    def create_possession(self, kind: str, owner: Account) -> Callable[[Account], None]:
        def read_view(account: Account) -> None:
            with self.connect_as(account) as client:
                assert client.shop.offers.find_one()

        with self.connect_as(owner) as client:
            client.shop.create_collection("offers", viewOn="stock")
        return read_view


def use_connection(mount: Mount, **fields: Json) -> None:
    mount.call("POST", "config/main", fields)
    lease = mount.lease()
    session = mount.harness.open_session(lease.account)
    mount.revoke(lease)
    mount.harness.expect_ended(lease.account, session)


def expect_refusal(mount: Mount, reason: str, **fields: Json) -> None:
    try:
        mount.call("POST", "config/main", fields)
    except RequestError as error:
        assert error.status == 400 and reason in str(error), error
    else:
        raise AssertionError(f"the connection was accepted with {fields}")


def answer_dns_queries(listener: socket.socket) -> None:
    while True:
        with listener.accept()[0] as client:
            answer = dns.message.make_response(dns.query.receive_tcp(client)[0])
            question = answer.question[0]
            record = f"0 0 {FIRST_PORT} one.shop.test." if question.rdtype == dns.rdatatype.SRV else "authSource=shop"
            answer.answer.append(dns.rrset.from_text(question.name, 0, "IN", question.rdtype, record))
            dns.query.send_tcp(client, answer)


class MongodbWithTls(Mongodb):
    def start(self) -> None:
        self.create_certificate("ca", "-addext keyUsage=keyCertSign")
        signed = "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE"
        self.create_certificate("server", f"{signed} -addext subjectAltName=IP:127.0.0.1,DNS:one.shop.test")
        self.create_certificate("client", signed)
        self.client_options = {"tlsCAFile": f"{self.folder}/ca.crt"}
        files = ["--tlsCertificateKeyFile=server.pem", "--tlsCAFile=ca.crt"]
        self.start_server(self.port, "--tlsMode=requireTLS", "--tlsAllowConnectionsWithoutCertificates", *files)
        wait_for_port(self.port)
        self.create_root()

    def address_fields(self, port: int) -> dict[str, Json]:
        return super().address_fields(port) | {"tls_ca": self.read_file("ca.crt")}

    def check_revocation_without_statements(self, harness: Harness) -> None:
        mount = harness.mount()
        mount.call("POST", "roles/app", {"revocation_statements": ""})
        use_connection(mount, username_template="")

    def check_admin_of_another_database(self, harness: Harness) -> None:
        mount = harness.mount()
        self.root.admin.command("createUser", "central", pwd=FIRST_PASSWORD, roles=["userAdminAnyDatabase"])
        use_connection(mount, connection_url=f"mongodb://{LOGIN}@127.0.0.1/shop?authSource=admin", username="central")
        mount.rotate_root()
        expect_refusal(mount, "rejected the login", password=FIRST_PASSWORD)
        mount.add_static_role()
        assert harness.accepts(mount.static_account())

    def prepare_move(self, mount: Mount) -> Callable[[], None]:
        mount.call("POST", "roles/changed", mount.role.body)
        lease = mount.lease("changed")
        mount.call("POST", "roles/changed", {"creation_statements": '{"db": "other", "roles": []}', "revocation_statements": '{"db": "other"}'})

        def check() -> None:
            mount.revoke(lease)
            assert not mount.harness.accepts(lease.account)

        return check

    def check_certificates(self, harness: Harness) -> None:
        mount = harness.mount()
        expect_refusal(mount, "tls=true", tls_ca="")
        expect_refusal(mount, "certificate", tls_ca=self.read_file("client.crt"))
        expect_refusal(mount, "certificate", tls_server_name="other.test")
        identity = {"tls_certificate_key": self.read_file("client.pem"), "username": "", "password": ""}
        expect_refusal(mount, "rejected the login", **identity)
        self.root["$external"].command("createUser", "O=client", roles=ADMIN_ROLES)
        use_connection(mount, **identity)
        # A missing administrator has the same error code as an account that is gone already.
        lease = mount.lease()
        self.root["$external"].command("dropUser", "O=client")
        for _ in range(2):
            attempt(lambda: mount.revoke(lease))
        assert mount.count_leases() == 1
        self.root["$external"].command("createUser", "O=client", roles=ADMIN_ROLES)
        wait_for("the revocation", lambda: not mount.usernames())

    def check_password_logins(self, harness: Harness) -> None:
        mount = harness.mount()
        expect_refusal(mount, "rejected the login", password="wrong")
        self.root.shop.command("createUser", "a,b=c", pwd="p@ss", roles=ADMIN_ROLES, mechanisms=["SCRAM-SHA-1"])
        use_connection(mount, username="a,b=c", password="p%40ss")
        expect_refusal(mount, "rejected the login", connection_url=f"mongodb://{LOGIN}@127.0.0.1/shop?authMechanism=SCRAM-SHA-256")

    def check_srv_records(self, harness: Harness) -> None:
        # Only the suite's own mount namespace sees these files.
        for name, text in ("resolv.conf", "nameserver 127.0.0.1\n"), ("hosts", "127.0.0.1 localhost one.shop.test\n"):
            (self.folder / name).write_text(text)
            subprocess.run(["mount", "--no-mtab", "--bind", self.folder / name, f"/etc/{name}"], check=True)
        threading.Thread(target=answer_dns_queries, args=(socket.create_server(("127.0.0.1", 53)),), daemon=True).start()
        mount = harness.mount()
        use_connection(mount, connection_url=f"mongodb+srv://{LOGIN}@db.shop.test/")
        expect_refusal(mount, "another domain", connection_url=f"mongodb+srv://{LOGIN}@db.other.test/shop")


class MongodbReplicaSet(Mongodb):
    ports = range(FIRST_PORT, FIRST_PORT + 3)

    def start(self) -> None:
        self.client_options = {}
        (self.folder / "key").touch(0o600)
        (self.folder / "key").write_text(secrets.token_hex())
        self.members = {port: self.start_server(port, "--replSet=main", "--keyFile=key", "--oplogSize=64") for port in self.ports}
        for port in self.ports:
            wait_for_port(port)
        with self.connect() as first:
            members = [{"_id": index, "host": f"127.0.0.1:{port}"} for index, port in enumerate(self.ports)]
            first.admin.command("replSetInitiate", {"_id": "main", "members": members, "settings": {"heartbeatIntervalMillis": 500}})
        self.port = wait_for("a primary", self.find_primary)
        self.create_root()

    def find_primary(self) -> int | None:
        for port in self.members:
            with suppress(PyMongoError), closing(self.connect(port=port)) as client:
                if client.admin.command("hello")["isWritablePrimary"]:
                    return port
        return None

    def step_down(self) -> None:
        with self.connect(username="root", password=FIRST_PASSWORD) as primary:
            primary.admin.command("replSetStepDown", 20, secondaryCatchUpPeriodSecs=19)

    def address_fields(self, port: int) -> dict[str, Json]:
        return super().address_fields(port) | {"write_concern": '{"wmode": "majority", "wtimeout": 20000}'}

    def check_discovery(self, harness: Harness) -> None:
        mount, secondary = harness.mount(), next(port for port in self.ports if port != self.port)
        with socket.create_server(("127.0.0.1", 0)) as silent:
            use_connection(mount, connection_url=f"mongodb://{LOGIN}@127.0.0.1:{silent.getsockname()[1]},127.0.0.1:{secondary}/shop")
        expect_refusal(mount, "not the primary", connection_url=f"mongodb://{LOGIN}@127.0.0.1:{secondary}/?directConnection=true")
        expect_refusal(mount, "no member", connection_url=f"mongodb://{LOGIN}@127.0.0.1:{self.port}/?replicaSet=other")

    def check_step_down(self, harness: Harness) -> None:
        """Clients create, revoke and rotate while the primary steps down, and while the last one dies."""
        dynamic, rotated, stop = harness.mount(), harness.mount(), threading.Event()
        hosts = ",".join(f"127.0.0.1:{port}" for port in self.ports)
        for mount in dynamic, rotated:
            url = f"mongodb://{LOGIN}@{hosts}/shop?replicaSet=main"
            mount.call("POST", "config/main", {"connection_url": url, "write_concern": ""})
        rotated.add_static_role()
        kept: list[Lease] = []

        def repeat(request: Callable[[], None]) -> None:
            while not stop.wait(0.02):
                attempt(request)

        requests = [lambda: kept.append(dynamic.lease()), lambda: dynamic.revoke(dynamic.lease())]
        with ThreadPoolExecutor(4) as pool:
            clients = [pool.submit(repeat, request) for request in [*requests, rotated.rotate_root, rotated.rotate_static_role]]
            try:
                for fault in lambda: None, self.step_down, self.step_down, lambda: self.members.pop(self.port).kill():
                    fault()
                    self.port = wait_for("a new primary", self.find_primary)
                    goal = len(kept) + 3
                    wait_for("accounts from the new primary", lambda goal=goal: len(kept) >= goal)
            finally:
                stop.set()
            for client in clients:
                client.result()
        expected = ({lease.account.username for lease in kept}, len(kept))
        wait_for("a lease for each account", lambda: (dynamic.usernames(), dynamic.count_leases()) == expected)
        wait_for("a working static password", lambda: harness.accepts(rotated.static_account()))
        rotated.call("POST", "reset/main")
        assert harness.accepts(wait_for("a new login of the engine", lambda: attempt(rotated.lease)).account)
