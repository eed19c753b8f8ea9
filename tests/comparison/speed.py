"""Times each sample and each read at Vault, OpenBao and Holdfast, among few and among many other records."""

import http.client
import json
import math
import os
import random
import statistics
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path

from cases import Case
from reads import ReadCase
from runner import Runner
from samples import Step, parse_steps
from servers import TIMEOUT_SECONDS, Server

REPEATS = 7
GROWTH = 10
GROUPS, POLICIES, RULES = 5, 3, 30
# A growth below this factor is noise.
GROWTH_NOISE = 1.5
# The token of the benchmark would end, or the server would stop serving it.
NOT_TIMED = ("sys/audit", "sys/quotas/", "sys/config/", "auth/token/revoke-self")
PAGES_SCRIPT = Path(__file__).parents[2] / "console/tests/speed.mjs"

# Seconds, by the kind of call and the name of the server.
Times = dict[str, dict[str, list[float]]]


@dataclass
class Company:
    """The records of one server that no timed call asks for, and the token of a person there."""

    server: Server
    draw: random.Random
    size: int = 0
    members: list[str] = field(default_factory=list)

    def found(self) -> None:
        post = self.post
        post("sys/mounts/others", {"type": "kv", "options": {"version": "2"}})
        post("sys/mounts/leased", {"type": "ssh"})
        post("leased/roles/otp", {"key_type": "otp", "default_user": "a", "cidr_list": "10.0.0.0/8"})
        post("sys/auth/staff", {"type": "userpass"})
        names = [f"staff-{number}" for number in range(POLICIES)]
        for name in names:
            rules = [f'path "{self.word()}/+/{self.word()}/*" {{ capabilities = ["read"] }}' for _ in range(RULES)]
            rules.append('path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "sudo"] }')
            post(f"sys/policies/acl/{name}", {"policy": "\n".join(rules)})
        post("auth/staff/users/person", {"password": "a long one", "token_policies": names, "token_ttl": "24h"})
        login = post("auth/staff/login/person", {"password": "a long one"})["auth"]
        for number in range(GROUPS):
            post("identity/group", {"name": f"staff-{number}", "member_entity_ids": [login["entity_id"]]})
        self.server.root_token = login["client_token"]
        self.server.wait_for("others/config")
        post("others/data/shown", {"data": {"the_key": self.word()}})

    def grow(self, size: int) -> None:
        for number in range(self.size, size):
            self.post("auth/token/create", {"ttl": "24h", "policies": ["default"]})
            self.post(f"others/data/{self.word()[:1]}/{self.word()}", {"data": {"value": self.word()}})
            self.post("leased/creds/otp", {"ip": "10.0.0.1"})
            self.members.append(self.post("identity/entity", {"name": self.word()})["data"]["id"])
            if number % 10 == 0:
                self.post(f"sys/policies/acl/{self.word()}", {"policy": f'path "{self.word()}" {{ capabilities = ["read"] }}'})
                self.post("identity/group", {"name": self.word(), "member_entity_ids": self.members[-10:]})
            if number % 20 == 0:
                self.post(f"sys/mounts/{self.word()}", {"type": "kv"})
        self.size = size

    def post(self, path: str, body: dict[str, object]) -> dict:
        return self.server.require("POST", path, body)

    def word(self) -> str:
        return f"{self.draw.getrandbits(48):012x}"


def time_case(case: Case, runner: Runner, name: str) -> Iterator[tuple[str, float]]:
    """Returns the kind and the time of each call that succeeds."""
    runner.prepare_mount(case)
    scope = runner.mount_scope | {"name": name, "path": case.path.replace("${name}", name)}
    steps: list[Step] = case.steps if isinstance(case, ReadCase) else case.creation + case.checks
    is_refused = False
    for step in steps + parse_steps(case.sample.cleanup):
        answer = runner.send(step, scope)
        # The later steps would succeed without any work, such as the deletion of a mount whose type OpenBao lacks.
        is_refused |= bool(answer and step.label == "write" and answer[0] >= 400)
        if answer and 200 <= answer[0] < 300 and not is_refused and not step.at_vault and step.method != "AWAIT":
            path, seconds = case.row.path if step.path in (case.path, "${path}") else step.path, runner.server.last_seconds
            if path == "sys/remount":
                seconds += time_move(runner.server, answer[1]["data"]["migration_id"])
            yield f"{step.method} {path} {case.sample.variant if step.label == 'write' else ''}".strip(), seconds


def time_move(server: Server, migration: str) -> float:
    """The peers answer before they move the mount, so a client waits for the status."""
    began = time.perf_counter()
    while server.require("GET", f"sys/remount/status/{migration}")["data"]["migration_info"]["status"] == "in-progress":
        pass
    return time.perf_counter() - began


def start_proxy(server: Server, login: dict[str, object], stack: ExitStack) -> Callable[[], object]:
    """Starts the proxy of the server's own project, and returns a read through it."""
    port = server.port + 5
    listener = {"tcp": {"address": f"127.0.0.1:{port}", "tls_disable": True}}
    settings = {"vault": {"address": server.url}, "api_proxy": {"use_auto_auth_token": True}, "listener": [listener]}
    (server.folder / "proxy.json").write_text(json.dumps(settings | login))
    command = [server.program, "proxy", "-config=proxy.json", "-log-level=error"]
    process = stack.enter_context(subprocess.Popen(command, cwd=server.folder, env={"HOME": str(server.folder)}, stdout=subprocess.DEVNULL))
    stack.callback(process.kill)
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS)

    def read() -> None:
        connection.request("GET", "/v1/others/data/shown")
        if b"the_key" not in connection.getresponse().read():
            raise ConnectionError(f"the proxy of {server.program} does not return the secret")

    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            read()
            return read
        except ConnectionError:
            if time.monotonic() > deadline:
                raise
            connection.close()
            time.sleep(0.01)


def time_pages(name: str, server: Server) -> dict[str, list[float]]:
    variables = {"VAULT_ADDR": server.url, "VAULT_TOKEN": server.root_token, "REPEATS": "3", "OPENBAO": "1" * (name == "OpenBao")}
    return json.loads(subprocess.run(["node", PAGES_SCRIPT], env=os.environ | variables, stdout=subprocess.PIPE, check=True).stdout)


def programs(server: Server, stack: ExitStack) -> dict[str, Callable[[], object]]:
    """Returns the calls that are no row, or that a client of the server's own project makes."""
    folder = server.folder
    (folder / "token").write_text(server.root_token)
    template = {"contents": '{{ with secret "others/data/own" }}{{ .Data.data.a }}{{ end }}', "destination": str(folder / "rendered")}
    login = {"auto_auth": {"method": [{"type": "token_file", "config": {"token_file_path": str(folder / "token")}}]}}
    (folder / "agent.json").write_text(json.dumps(login | {"template": [template], "exit_after_auth": True}))
    environment = {"HOME": str(folder), "VAULT_ADDR": server.url, "VAULT_TOKEN": server.root_token}

    def command(line: str) -> Callable[[], object]:
        return lambda: subprocess.run([server.program, *line.split()], env=environment, cwd=folder, capture_output=True, check=True)

    def restart() -> None:
        server.stop()
        server.spawn(with_raft=True)
        server.unseal(server.unseal_key, server.root_token)

    lines = ["status", "kv put others/own a=b", "kv get others/own", "kv list others", "token lookup", "agent -config=agent.json"]
    return {f"command {line}": command(line) for line in lines} | {
        "read through the proxy": start_proxy(server, login, stack),
        "log in with a password": lambda: server.require("POST", "auth/staff/login/person", {"password": "a long one"}),
        "list the leases of a role": lambda: server.require("GET", "sys/leases/lookup/auth/staff/login/person?list=true"),
        "save a snapshot": lambda: server.download("sys/storage/raft/snapshot"),
        "start until unsealed": restart,
    }


def measure(cases: list[Case], runners: dict[str, Runner], draw: random.Random) -> Times:
    times: Times = defaultdict(lambda: defaultdict(list))
    # The compared build of Vault has no console.
    for server in ("OpenBao", "Holdfast"):
        for page, seconds in time_pages(server, runners[server].server).items():
            times[f"console: {page}"][server] = seconds
    # The servers take turns, so that a slow moment of the machine hits them alike.
    with ExitStack() as stack:
        calls = {server: programs(runner.server, stack) for server, runner in runners.items()}
        for kind in calls["Holdfast"]:
            for server in [*runners] * (3 if kind.startswith("start") else REPEATS):
                began = time.perf_counter()
                with suppress(subprocess.CalledProcessError):
                    calls[server][kind]()
                    times[kind][server].append(time.perf_counter() - began)
    for case in cases:
        for name in (f"n{draw.getrandbits(40):010x}" for _ in range(REPEATS)):
            for server, runner in runners.items():
                # OpenBao lacks some types of mounts.
                with suppress(RuntimeError):
                    for kind, seconds in time_case(case, runner, name):
                        times[kind][server].append(seconds)
    return times


def print_tables(passes: list[Times], size: int) -> None:
    medians = [{kind: {name: statistics.median(all) for name, all in by.items()} for kind, by in times.items()} for times in passes]
    kinds = [kind for kind in medians[0] if all("Holdfast" in by.get(kind, {}) and len(by[kind]) > 1 for by in medians)]
    own = {kind: [by[kind].pop("Holdfast") for by in medians] for kind in kinds}
    ratios = {kind: [min(by[kind].values()) / ours for by, ours in zip(medians, own[kind], strict=True)] for kind in kinds}
    growth = {kind: large / small for kind, (small, large) in own.items()}
    for title, order in [
        ("The worst ratios first", sorted(kinds, key=lambda kind: min(ratios[kind]))),
        ("The worst growth first", sorted((kind for kind in kinds if growth[kind] > GROWTH_NOISE), key=lambda kind: -growth[kind])),
    ]:
        print(f"\n{title}\n\n| call | Holdfast, ms | ratio among {size} | among {size * GROWTH} | growth |\n|---|---|---|---|---|")
        for kind in order:
            print(f"| {kind} | {own[kind][0] * 1000:.2f} | {ratios[kind][0]:.2f} | {ratios[kind][1]:.2f} | {growth[kind]:.1f} |")
    for at, count in enumerate((size, size * GROWTH)):
        found = [ratio[at] for ratio in ratios.values()]
        mean = math.exp(statistics.fmean(map(math.log, found)))
        below = [sum(ratio < limit for ratio in found) for limit in (2, 1)]
        print(f"Among {count}: {len(found)} kinds, geometric mean {mean:.2f}; {below[0]} are below 2, and {below[1]} below 1.")


def compare_speed(cases: list[Case], runners: dict[str, Runner], size: int, seed: int) -> None:
    companies = [Company(runner.server, random.Random(seed)) for runner in runners.values()]
    cases, draw, passes = [case for case in cases if not case.row.path.startswith(NOT_TIMED)], random.Random(-seed), []
    for company in companies:
        company.found()
    for count in (size, size * GROWTH):
        for company in companies:
            company.grow(count)
        passes.append(measure(cases, runners, draw))
    print_tables(passes, size)
