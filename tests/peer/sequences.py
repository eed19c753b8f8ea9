#!/usr/bin/env python3
"""Sends the same random requests to two new servers, one after the other, and prints the differences of their answers.

    tests/peer/sequences.py PEER OURS AREA SEED [STEPS]      OURS beside PEER, a `bao` or `vault` binary
    tests/peer/sequences.py --restarts OURS AREA SEED [STEPS]  OURS that is killed, stopped and sealed now and then, beside
                                                             one that is not
    tests/peer/sequences.py --cluster OURS AREA SEED [STEPS]   three nodes that change their leader, asked in turn, beside one

AREA is one of AREAS below. The tables of tests/differential have each request by itself; this is for what comes of many of
them in an order that nobody thought of. The first difference in a status ends the run, since the states differ from there
on, and shows the requests before it. The exit code is 1 if there was any difference. PORT is the first of six free ports.
"""

import http.client
import json
import os
import pathlib
import random
import re
import subprocess
import sys
import tempfile
import time

# Intended differences, by request and place. tests/comparison/excuses.toml has the reasons.
MEANT = [
    r"passthrough_request_headers",
    r"^GET sys/policies/acl/.*own='absent'",  # a simple policy has only a name and a text, as in Vault
    r"@/mount_type |own='2 errors occurred:.*invalid token",  # as in Vault 2.0
    r"@/data/\S*/?(created|deleted|last_updated)_by peer='absent'",  # the authors of KV versions, as in Vault
    r"CLI, use",  # the client has another name
    r"server log, tagged",
    r"exceeded the effective max_ttl",  # a second more or less
    r"remount/status",
    r"^PATCH .* @ peer=None own=.'errors'",  # every 404 has the same body
    r"^PATCH secret/data.*check-and-set|^PATCH secret/data.* @status peer=400 own=404",
    r"^GET secret/metadata/ .* @(status|/errors)",  # a rule for a path also applies with a slash at the end
    r"revoke-accessor .*(No token found|peer=200)",  # a revoked token whose record still exists
    r"capabilities-self .*(invalid token|peer=400 own=200|peer='absent')",  # at the last use of the token
    r"renew .*@/auth/(num_uses|orphan)|parent token lookup failed",  # values from the token's creation
    r"unsupported path|Upgrading|version 0 to version 0",
    r"cubbyhole operations are only supported",
    r"sys/mounts/.* @/errors/0 ",  # one of several errors is reported
    r"(unwrap|rewrap) token=(\w+) .*\{\{\2\}\}",  # the wrapping token appears twice
    r"@/data/(meta|response|expire_time)|@/auth/(metadata|token_policies)|/options peer=None",
]


class Server:
    """One of the two servers, with the values of its answers that later requests need."""

    def __init__(self, name, port):
        self.name, self.port, self.home = name, port, tempfile.mkdtemp()
        self.kept, self.connections, self.process = {"root": "root"}, {}, None

    def spawn(self, binary, *flags):
        with open(f"{self.home}/log", "a") as log:
            environment = {"HOME": self.home, "PATH": "/usr/bin:/bin"}
            self.process = subprocess.Popen(
                [binary, "server", *flags], stdout=log, stderr=log, cwd=self.home, env=environment
            )

    def develop(self, binary, *flags):
        """Starts a development server and waits until it is ready."""
        address = f"-dev-listen-address=127.0.0.1:{self.port}"
        self.spawn(binary, "-dev", "-dev-root-token-id=root", address, *flags)
        until(lambda: "Root Token" in pathlib.Path(f"{self.home}/log").read_text())
        return self

    def fill(self, value):
        if isinstance(value, str):
            return re.sub(r"\{\{(\w+)\}\}", lambda name: self.kept.get(name[1], "missing"), value)
        if isinstance(value, dict):
            return {key: self.fill(inner) for key, inner in value.items()}
        return [self.fill(inner) for inner in value] if isinstance(value, list) else value

    def send(self, method, path, body=None, headers=None, node=0):
        """Returns status and JSON. Opens a new connection if a restart has closed the old one."""
        for last in (False, True):
            connection = self.connections.get(node) or http.client.HTTPConnection("127.0.0.1", self.port + node, timeout=60)
            self.connections[node] = connection
            try:
                content = None if body is None else json.dumps(self.fill(body))
                connection.request(method, f"/v1/{self.fill(path)}", content, self.fill(headers or {}))
                answer = connection.getresponse()
                text = answer.read().decode()
                return answer.status, json.loads(text) if text else None
            except (http.client.HTTPException, OSError):
                self.connections.pop(node)
                if last:
                    raise


class Durable(Server):
    """A server with data on disk, which is restarted and sealed during the run."""

    def start(self, binary):
        self.binary = binary
        with open(f"{self.home}/c.hcl", "w") as config:
            config.write(f'storage "file" {{ path = "{self.home}/data" }}\ndisable_mlock = true\n')
            config.write(f'listener "tcp" {{ address = "127.0.0.1:{self.port}" tls_disable = true }}\n')
        self.run()
        _, made = self.send("PUT", "sys/init", {"secret_shares": 1, "secret_threshold": 1})
        self.kept["share"], first = made["keys"][0], {"X-Vault-Token": made["root_token"]}
        self.unseal()
        self.send("POST", "auth/token/create", {"id": "root", "policies": ["root"], "no_parent": True}, first)
        mount = {"type": "kv", "options": {"version": "2"}, "description": "key/value secret storage"}
        self.send("POST", "sys/mounts/secret", mount, first)
        return self

    def run(self):
        self.spawn(self.binary, f"-config={self.home}/c.hcl")
        until(lambda: self.health() is not None)

    def health(self):
        try:
            return self.send("GET", "sys/health")[0]
        except OSError:
            return None

    def unseal(self):
        # First ends a deliberate seal, then unseals.
        until(lambda: self.send("PUT", "sys/unseal", {"key": "{{share}}"})[1].get("sealed") is False)
        until(lambda: self.health() == 200)

    def disturb(self, chance):
        how = chance.choice(["kill", "kill", "terminate", "seal"])
        if how == "seal":
            self.send("PUT", "sys/seal", None, {"X-Vault-Token": "root"})
        else:
            getattr(self.process, how)()
            self.process.wait()
            self.run()
        self.unseal()


class Cluster(Server):
    """Three nodes whose leader changes during the run."""

    def disturb(self, _):
        self.send("PUT", "sys/step-down", None, {"X-Vault-Token": "root"})


def until(condition):
    for _ in range(3000):
        if condition():
            return
        time.sleep(0.02)
    sys.exit("a server did not start in time")


# Values that are different in each run are compared by their kind.
VARYING = re.compile(
    r"(request_id|accessor|uuid|modified|migration_id|id|client_token|wrapped_accessor|namespace_id|cluster_(name|id)"
    r"|(running_)?(plugin_version|sha256)|.*_time|last_renewal)$"
)
IDS = re.compile(r"\b(s|b|hvs|hvb)\.[\w-]{20,}|[0-9a-f]{8}-[0-9a-f-]{27}|(?<=_)[0-9a-f]{8}\b")


def plain(server, value, key=""):
    if isinstance(value, dict):
        return {IDS.sub("ID", name): plain(server, inner, name) for name, inner in value.items()}
    if isinstance(value, list):
        return [plain(server, inner, key) for inner in value]
    if VARYING.match(key):
        return value if not value else f"some {type(value).__name__}"
    if key in ("ttl", "lease_duration", "creation_ttl") and isinstance(value, int):
        return (value + 30) // 60
    if isinstance(value, str):
        for name, known in server.kept.items():
            value = value.replace(known, f"{{{{{name}}}}}") if len(known) > 8 else value
        return IDS.sub("ID", value)
    return value


def differences(peer, own, at=""):
    if isinstance(peer, dict) and isinstance(own, dict):
        for key in sorted(set(peer) | set(own)):
            yield from differences(peer.get(key, "absent"), own.get(key, "absent"), f"{at}/{key}")
    elif isinstance(peer, list) and isinstance(own, list) and len(peer) == len(own):
        for index, pair in enumerate(zip(peer, own)):
            yield from differences(*pair, f"{at}/{index}")
    elif peer != own:
        yield at, peer, own


class Run:
    def __init__(self, peer, own, area, seed):
        self.peer, self.own, self.step = peer, own, AREAS[area]
        # Disturbances use their own random numbers, so that a seed gives the same requests in each mode.
        self.chance, self.disturbance = random.Random(f"{area} {seed}"), random.Random(seed)
        self.history, self.found, self.tokens = [], 0, ["root"]

    def pick(self, *options):
        return self.chance.choice(options)

    def some(self, options, least=0, most=3):
        return self.chance.sample(options, self.chance.randint(least, most))

    def fields(self, options, likely=0.25):
        """Returns a body with some of these fields, each with one of its possible values."""
        return {name: self.pick(*values) for name, values in options.items() if self.chance.random() < likely}

    def ask(self, method, path, body=None, token="root", keep=None, **headers):
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        if token:
            headers["X-Vault-Token"] = f"{{{{{token}}}}}"
        node = self.disturbance.choice([0, 2, 4]) if isinstance(self.own, Cluster) else 0
        answers = [self.peer.send(method, path, body, headers), self.own.send(method, path, body, headers, node)]
        line = f"{method} {path} token={token} {json.dumps(body)}"
        (status, theirs), (own_status, ours) = answers
        self.history.append(f"{status} {own_status} {line}")
        all_found = [("status", status, own_status)] if status != own_status else []
        all_found += differences(plain(self.peer, theirs), plain(self.own, ours))
        told = [found for found in all_found if not self.is_meant(line, *found)]
        for at, one, other in told[:3]:
            print(f"{line}\n    {at}: {one!r:.300}\n    {' ' * len(at)}  {other!r:.300}")
        self.found += len(told)
        if any(at == "status" for at, _, _ in told):
            print("after", *self.history[-15:], sep="\n    ")
            sys.exit(1)
        for name, pointer in (keep or {}).items():
            for server, (_, answer) in zip((self.peer, self.own), answers):
                for key in pointer.split("/"):
                    answer = answer.get(key) if isinstance(answer, dict) else None
                server.kept[name] = answer if isinstance(answer, str) else f"none-{name}"
        return status == own_status == 200

    @staticmethod
    def is_meant(line, at, peer, own):
        found = f"{line} @{at} peer={peer!r} own={own!r}"
        return any(re.search(pattern, found) for pattern in MEANT)


MERGE = {"Content_Type": "application/merge-patch+json"}


def kv2(run):
    pick, number = run.pick, run.chance.randint
    key = pick("a", "a/b", "a/b/c", "b", "b/a")
    what = pick(
        *["write"] * 6,
        *["read"] * 3,
        "patch",
        "patch",
        "metadata",
        "settings",
        "settings",
        "config",
        "list",
        "versions",
        "versions",
        "delete",
    )
    options = {"cas": number(0, 4)}
    if what in ("write", "patch"):
        body = {"data": {pick("x", "y", "z"): pick(1, "one", None, {"n": {"m": 1, "o": None}}, [1], "")}}
        body |= {"options": options} if pick(True, False) else {}
        run.ask(*("POST", f"secret/data/{key}", body) if what == "write" else ("PATCH", f"secret/data/{key}", body), **MERGE)
    elif what == "read":
        run.ask("GET", f"secret/{pick('data', 'data', 'subkeys')}/{key}{pick('', '', f'?version={number(0, 6)}')}")
    elif what == "metadata":
        run.ask(pick("GET", "GET", "GET", "DELETE"), f"secret/metadata/{key}")
    elif what == "settings":
        body = {"max_versions": number(0, 4)} | run.fields(
            {"cas_required": [True, False], "custom_metadata": [{}, {"o": "p"}]}
        )
        run.ask(pick("POST", "PATCH"), f"secret/metadata/{key}", body, **MERGE)
    elif what == "config":
        run.ask("POST", "secret/config", run.fields({"max_versions": [0, 1, 3], "cas_required": [True, False, False]}, 0.5))
        run.ask("GET", "secret/config")
    elif what == "list":
        run.ask("LIST", f"secret/metadata/{pick('', 'a/', 'a', 'a/b/', 'b/')}")
    elif what == "versions":
        run.ask("POST", f"secret/{pick('delete', 'undelete', 'destroy')}/{key}", {"versions": [number(1, 5), number(1, 5)]})
    else:
        run.ask("DELETE", f"secret/data/{key}")


RULES = [
    'path "secret/data/*" { capabilities = ["create", "read", "update"] }',
    'path "secret/data/a" { capabilities = ["deny"] }',
    'path "secret/+/a" { capabilities = ["read", "list"] }',
    'path "secret/metadata/*" { capabilities = ["list", "read", "delete"] }',
    'path "auth/token/*" { capabilities = ["create", "update", "sudo"] }',
    'path "cubbyhole/*" { capabilities = ["create", "read", "update", "delete", "list"] }',
    'path "sys/mounts" { capabilities = ["read"] }',
]


def tokens(run):
    pick, token, other = run.pick, run.pick(*run.tokens), run.pick(*run.tokens)
    what = pick(*["create"] * 5, *["policy"] * 3, *["use"] * 6, *["renew"] * 2, "look", "look", "revoke", "role")
    if what == "create":
        body = run.fields(
            {
                "policies": [["p1"], ["p2", "default"], ["p1", "p2"], ["root"], []],
                "ttl": ["1h", 3600, "10h", "0"],
                "explicit_max_ttl": ["30m", "5h"],
                "period": ["1h", "3h"],
                "num_uses": [0, 2, 3],
                "no_parent": [True, False],
                "renewable": [True, False],
                "no_default_policy": [True, False],
                "display_name": ["x y", "é"],
            },
            0.3,
        )
        how, name = pick("", "", "-orphan", "/r1"), f"t{len(run.tokens)}"
        if how == "/r1":  # OpenBao's renewals ignore a token's own limits if it has a role
            body = {key: value for key, value in body.items() if key not in ("period", "explicit_max_ttl")}
        if run.ask("POST", f"auth/token/create{how}", body, token, {name: "auth/client_token"}):
            run.tokens.append(name)
    elif what == "policy":
        run.ask("PUT", f"sys/policies/acl/{pick('p1', 'p2')}", {"policy": "\n".join(run.some(RULES, 1))})
    elif what == "use":
        path = pick(
            "secret/data/a", "secret/data/a/b", "secret/metadata/a", "sys/mounts", "cubbyhole/x", "sys/policies/acl/p1"
        )
        method = pick("GET", "GET", "POST", "DELETE") if path[:3] != "sys" else "GET"
        run.ask(method, path, {"data": {"v": "1"}} if method == "POST" else None, token)
    elif what == "renew":
        body = {"token": f"{{{{{other}}}}}", "increment": pick("1h", "90m", "10000h")}
        run.ask("POST", "auth/token/renew", body, pick("root", token))
    elif what == "look":
        run.ask("POST", "auth/token/lookup", {"token": f"{{{{{other}}}}}"}, pick("root", token))
        run.ask("POST", "sys/capabilities-self", {"paths": [pick("secret/data/a", "secret/data/", "sys/mounts")]}, token)
    elif what == "revoke" and other != "root":
        how, by = pick("revoke", "revoke-orphan"), pick("root", token)
        run.ask("POST", f"auth/token/{how}", {"token": f"{{{{{other}}}}}"}, by)
    elif what == "role":
        role = run.fields(
            {"allowed_policies": [["p1"], []], "orphan": [True, False], "token_period": ["1h", 0], "token_num_uses": [0, 3]}
        )
        run.ask("POST", "auth/token/roles/r1", role)


def wrapping(run):
    pick, name = run.pick, run.pick("w1", "w2", "w3")
    what = pick("wrap", "wrap", "wrap", "token", "look", "rewrap", "unwrap", "unwrap", "try", "revoke")
    named, kept = {"token": f"{{{{{name}}}}}"}, {name: "wrap_info/token"}
    if what == "wrap":
        path = pick("secret/data/a", "sys/mounts", "auth/token/lookup-self", "secret/data/none", "secret/metadata/a")
        run.ask("GET", path, keep=kept, X_Vault_Wrap_TTL=pick("60s", "1h", "100"))
    elif what == "token":
        run.ask("POST", "auth/token/create", {"policies": ["default"], "ttl": "1h"}, keep=kept, X_Vault_Wrap_TTL="5m")
    elif what == "look":
        run.ask("POST", "sys/wrapping/lookup", named, pick("root", None))
    elif what == "rewrap":
        run.ask("POST", "sys/wrapping/rewrap", named, keep={pick("w1", "w2", "w3"): "wrap_info/token"})
    elif what == "unwrap":
        run.ask(
            *("POST", "sys/wrapping/unwrap", named) if pick(True, False) else ("POST", "sys/wrapping/unwrap", None, name)
        )
    elif what == "try":
        run.ask(pick("GET", "POST"), pick("sys/mounts", "secret/data/a", "cubbyhole/x"), None, name)
    else:
        run.ask("POST", "auth/token/revoke", named)


def mounts(run):
    pick, path = run.pick, run.pick("m1", "m2", "m3/y", "m4")
    what = pick(*["enable"] * 4, "disable", *["tune"] * 2, "move", *["write"] * 3, *["read"] * 3, *["show"] * 3)
    if what == "enable":
        body = {"type": pick("kv", "kv-v2", "kv-v1")} | run.fields(
            {
                "description": ["d1", "d2"],
                "config": [
                    {"default_lease_ttl": "1h"},
                    {"listing_visibility": "unauth"},
                    {"max_lease_ttl": 3600, "default_lease_ttl": 60},
                ],
            }
        )
        run.ask("POST", f"sys/mounts/{path}", body)
    elif what == "disable":
        run.ask("DELETE", f"sys/mounts/{path}")
    elif what == "tune":
        body = pick(
            {"default_lease_ttl": "2h"},
            {"default_lease_ttl": "system"},
            {"description": "new"},
            {"listing_visibility": "hidden"},
            {"audit_non_hmac_request_keys": "a,b"},
        )
        run.ask("POST", f"sys/mounts/{path}/tune", body)
    elif what == "move" and run.ask("POST", "sys/remount", {"from": path, "to": pick("m1", "m2", "m5")}):
        time.sleep(0.2)  # OpenBao answers before the change has taken effect
    elif what == "write":
        run.ask("POST", f"{path}/{pick('k', 'x/k', 'data/k')}", {"data": {"a": pick(1, 2)}})
    elif what == "read":
        run.ask(pick("GET", "GET", "LIST", "DELETE"), f"{path}/{pick('k', 'x/', 'data/k', 'metadata/')}")
    elif what == "show":
        run.ask("GET", pick("sys/mounts", "sys/internal/ui/mounts", f"sys/mounts/{path}", f"sys/mounts/{path}/tune"))


def policies(run):
    pick = run.pick

    def rule():
        names = [pick("a", "b", "ab", "+", "+") for _ in range(run.chance.randint(1, 4))]
        path = "/".join(["kv1", *names]) + pick("", "", "*", "/*", "/")
        some = run.some(["create", "read", "update", "delete", "list", "sudo"], 1, 4)
        text = f'path "{path}" {{ capabilities = {json.dumps(pick(some, some, some, ["deny"]))}'
        for kind in run.some(["allowed_parameters", "denied_parameters"], 0, 1):
            values = pick("[]", '["1"]', '["x*"]', '["*y"]', '["", "1"]')
            text += f'\n {kind} = {{ "{pick("p", "q")}" = {values} }}'
        return text + pick("", "", '\n required_parameters = ["p"]') + " }"

    if len(run.tokens) < 4:
        name = f"t{len(run.tokens)}"
        run.ask("POST", "sys/mounts/kv1", {"type": "kv"}) if name == "t1" else None
        held = {"policies": [f"a{len(run.tokens)}", "a0"], "no_default_policy": True}
        run.ask("POST", "auth/token/create", held, keep={name: "auth/client_token"})
        run.tokens.append(name)
    elif pick(*range(8)) == 0:
        text = "\n".join(rule() for _ in range(run.chance.randint(1, 4)))
        run.ask("PUT", f"sys/policies/acl/a{run.chance.randint(0, 3)}", {"policy": text})
    else:
        path = "/".join(["kv1", *(pick("a", "b", "ab") for _ in range(run.chance.randint(1, 4)))])
        # OpenBao differs from Vault in lists and in allowed elements: tests/it/compat/drawn_policies.rs compares those.
        method = pick("GET", "POST", "POST", "DELETE")
        body = run.fields({"p": ["1", "x", "xa", "ay", ""], "q": ["1", 1, ["1", "z"]]}, 0.6) if method == "POST" else None
        run.ask(method, path, body, run.chance.choice(run.tokens[1:]))


AREAS = {"kv2": kv2, "tokens": tokens, "wrapping": wrapping, "mounts": mounts, "policies": policies}


def main(mode, ours, area, seed, steps="300"):
    port = int(os.environ.get("PORT", "18800"))
    peer, own = Server("peer", port), {"--restarts": Durable, "--cluster": Cluster}.get(mode, Server)("own", port + 2)
    try:
        peer.develop(ours if mode[:2] == "--" else mode)
        own.start(ours) if mode == "--restarts" else own.develop(ours, *(["-dev-three-node"] if mode == "--cluster" else []))
        run = Run(peer, own, area, seed)
        run.ask("POST", "secret/data/a", {"data": {"v": 1}})
        for _ in range(int(steps)):
            if mode[:2] == "--" and run.disturbance.random() < 0.04:
                own.disturb(run.disturbance)
            run.step(run)
    finally:
        for server in (peer, own):
            if server.process:
                server.process.kill()
    print(f"{area} {seed}: {len(run.history)} requests, {run.found} differences")
    return 1 if run.found else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) > 4 else __doc__)
