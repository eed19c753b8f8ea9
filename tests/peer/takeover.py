#!/usr/bin/env python3
"""Fills a real Vault or OpenBao, takes it over by its snapshot, and prints the times, the peak memory and the differences.

    tests/peer/takeover.py PEER OURS [--secrets 100000] [--mounts 200] [--policies 1000] [--credentials 100]

PEER is a `vault` or `bao` binary. All servers listen on loopback and keep their data below TMPDIR; the default is /dev/shm. The
credentials are those of a PostgreSQL that the script starts. The exit code is 1 if the comparison finds something that the report
has not listed, or if the credentials do not work or do not end.
"""

import argparse
import contextlib
import glob
import http.client
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

sys.dont_write_bytecode = True

from snapshots.make import Server, free_port

# The old server commits the writes of many connections together.
CONNECTIONS = 64


@contextlib.contextmanager
def timed(what):
    began = time.monotonic()
    yield
    print(f"{what}: {time.monotonic() - began:.1f} s", flush=True)


def wait_until(what, condition, seconds=600):
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"after {seconds} s still waiting: {what}")
        time.sleep(0.1)


def send_all(port, token, count, request):
    """Sends request(number) for each number, which returns method, path and body. Returns the answers that have a lease."""

    def send_some(first):
        connection, leases = http.client.HTTPConnection("127.0.0.1", port), []
        for number in range(first, count, CONNECTIONS):
            method, path, body = request(number)
            connection.request(method, f"/v1/{path}", json.dumps(body).encode() if body else None, {"X-Vault-Token": token})
            answer = connection.getresponse()
            text = answer.read()
            if answer.status >= 400:
                raise RuntimeError(f"{method} {path}: {answer.status} {text}")
            if method == "GET":
                leases.append(json.loads(text))
        return leases

    with ThreadPoolExecutor(CONNECTIONS) as pool:
        return [lease for leases in pool.map(send_some, range(CONNECTIONS)) for lease in leases]


class Postgres:
    def __init__(self):
        self.port, self.programs = free_port(), max(glob.glob("/usr/lib/postgresql/*/bin"))
        self.folder = self.run("mktemp", "-d").strip()
        self.run(f"{self.programs}/initdb", "-D", self.folder, "-U", "root", "-A", "trust", "--no-sync")
        pathlib.Path(self.folder, "pg_hba.conf").write_text("host all root 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 scram-sha-256\n")
        options = f"-p {self.port} -k {self.folder} -c fsync=off -c listen_addresses=127.0.0.1"
        self.run(f"{self.programs}/pg_ctl", "-D", self.folder, "-w", "-l", f"{self.folder}/log", "-o", options, "start")

    def run(self, *words):
        user = ["runuser", "-u", "postgres", "--"] if os.geteuid() == 0 else []
        return subprocess.run([*user, *words], cwd="/", check=True, capture_output=True, text=True).stdout

    def sql(self, statement, user="root", password=""):
        command = ["psql", "-XwtA", "-c", statement, f"postgresql://{user}@127.0.0.1:{self.port}/postgres"]
        return subprocess.run(
            command, env={**os.environ, "PGPASSWORD": password}, capture_output=True, text=True, check=False
        ).stdout.strip()

    def stop(self):
        self.run(f"{self.programs}/pg_ctl", "-D", self.folder, "-w", "-m", "immediate", "stop")
        shutil.rmtree(self.folder)


def fill(old, database, size):
    """Returns the leases of the credentials."""
    for mount in range(size.mounts):
        old.put(f"sys/mounts/kv{mount}", {"type": "kv", "options": {"version": "2"}})
    for mount in range(size.mounts):
        wait_until("a mount is ready", lambda mount=mount: old.raw("GET", f"kv{mount}/config")[0] == 200)

    def secret(number):
        data = {"user": f"user-{number}", "password": os.urandom(24).hex()}
        return "POST", f"kv{number % size.mounts}/data/team{number // size.mounts % 10}/app{number}", {"data": data}

    def policy(number):
        text = f'path "kv{number % size.mounts}/data/team{number % 10}/*" {{ capabilities = ["read"] }}'
        return "PUT", f"sys/policies/acl/policy{number}", {"policy": text}

    send_all(old.port, old.token, size.secrets, secret)
    send_all(old.port, old.token, size.policies, policy)
    old.put("sys/mounts/database", {"type": "database"})
    url = f"postgresql://root@127.0.0.1:{database.port}/postgres?sslmode=disable"
    old.put("database/config/pg", {"plugin_name": "postgresql-database-plugin", "connection_url": url, "allowed_roles": "*"})
    create = "CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"
    old.put("database/roles/app", {"db_name": "pg", "creation_statements": create, "default_ttl": "24h"})
    return send_all(old.port, old.token, size.credentials, lambda _: ("GET", "database/creds/app", None))


def convert(ours, old, folder):
    """Returns the report."""
    command = [ours, "migrate", "from-snapshot", "-format=json", f"-unseal-key={old.keys[0]}", "-output=new.snap", "old.snap"]
    with open(f"{folder}/report.json", "w") as report:
        process = subprocess.Popen(command, cwd=folder, stdout=report)
    # The kernel's own figure for an ended child would include the memory of this script.
    peak = 0
    while process.poll() is None:
        lines = pathlib.Path(f"/proc/{process.pid}/status").read_text().splitlines()
        peak = max([peak, *(int(line.split()[1]) for line in lines if line.startswith("VmHWM:"))])
        time.sleep(0.005)
    if process.returncode:
        sys.exit("the conversion failed")
    sizes = " to ".join(f"{os.path.getsize(f'{folder}/{name}.snap') / 1e6:.1f} MB" for name in ("old", "new"))
    print(f"converted {sizes}; peak memory {peak * 1024 / 1e6:.0f} MB")
    return json.loads(pathlib.Path(folder, "report.json").read_text())


class NewServer(Server):
    """Holdfast, started from the converted snapshot."""

    def initialize(self, *_):
        wait_until("the restore", lambda: self.get("sys/seal-status")["t"] > 0)


def compare(ours, old, new, report):
    """Returns whether the report has listed all differences."""
    environment = {"PATH": os.environ["PATH"], "HOME": new.dir, "VAULT_TOKEN": old.token}
    command = [ours, "migrate", "compare", "-format=json", old.url, new.url]
    result = json.loads(subprocess.run(command, env=environment, stdout=subprocess.PIPE, check=False).stdout)
    listed = tuple(finding["path"] for finding in report["findings"])
    unlisted = [finding for finding in result["findings"] if not finding["path"].startswith(listed)]
    print(f"compared {json.dumps(result['counts'])}: {len(result['findings'])} differences, {len(unlisted)} not in the report")
    for finding in unlisted[:20]:
        print(f"    {json.dumps(finding)}")
    return not unlisted


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("peer")
    parser.add_argument("ours", type=os.path.abspath)
    for name, usual in ("secrets", 100_000), ("mounts", 200), ("policies", 1000), ("credentials", 100):
        parser.add_argument(f"--{name}", type=int, default=usual)
    args = parser.parse_args()
    os.environ.setdefault("TMPDIR", "/dev/shm")
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    with contextlib.ExitStack() as running:
        folder = running.enter_context(tempfile.TemporaryDirectory())
        database = Postgres()
        running.callback(database.stop)
        old = Server(args.peer)
        running.callback(old.stop)
        with timed("filling the old server"):
            leases = fill(old, database, args)
        with timed("its snapshot"):
            pathlib.Path(folder, "old.snap").write_bytes(old.raw("GET", "sys/storage/raft/snapshot")[1])
        with timed("the conversion"):
            report = convert(args.ours, old, folder)
        for finding in report["findings"]:
            print(f"    {finding['kind']} {finding['path']}: {finding['reason']}")
        with timed("restore and unseal"):
            new = NewServer(args.ours, flags=[f"-restore={folder}/new.snap"], token=old.token, keys=old.keys)
            running.callback(new.stop)
        with timed("the comparison"):
            is_same = compare(args.ours, old, new, report)
        old.put("sys/seal")
        working = sum(database.sql("SELECT 1", lease["data"]["username"], lease["data"]["password"]) == "1" for lease in leases)
        print(f"{working} of {len(leases)} credentials work")
        with timed("their revocation by the new server"):
            new.put("sys/leases/revoke-prefix/database")
            wait_until("no account is left", lambda: database.sql("SELECT count(*) FROM pg_roles WHERE rolname LIKE 'v-%'") == "0")
    sys.exit(0 if is_same and working == len(leases) else 1)


if __name__ == "__main__":
    main()
