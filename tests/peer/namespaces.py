"""Asks a new development server about namespaces with a stock client: `namespaces.py CLIENT [--openbao]`.

VAULT_ADDR and VAULT_TOKEN name the server. Each question has the number of its case. `differs` has both answers where
Holdfast differs from OpenBao 2.7 on purpose; with `--openbao`, the script expects OpenBao's, and so checks itself. That
server needs `unsafe_cross_namespace_identity = true`. Plain HTTP prepares the cases, and sends what no client can.
"""

import http.client
import json
import os
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, TypeVar

T = TypeVar("T")
CLIENT, IS_OPENBAO = sys.argv[1], "--openbao" in sys.argv
ROOT = os.environ["VAULT_TOKEN"]
CASES = 68
ALL = ["create", "read", "update", "patch", "delete", "list", "sudo"]
LOCKED = '"a/" must be unlocked'

asked: set[int] = set()
failures: list[str] = []


@dataclass
class Answer:
    request: str
    # A client shows only that a request has succeeded, so each success is 200.
    status: int
    body: Any
    text: str

    def get(self, path: str) -> Any:
        value = self.body
        for name in path.split("."):
            value = value.get(name) if isinstance(value, dict) else None
        return value


def differs(*, openbao: T, holdfast: T) -> T:
    return openbao if IS_OPENBAO else holdfast


def parse(text: str) -> Any:
    try:
        return json.loads(text)
    except ValueError:
        return None


def send(line: str, body: object = None, token: str = ROOT, headers: tuple[str, ...] = ()) -> Answer:
    """Sends `METHOD PATH` by plain HTTP, with a namespace header for each of `headers`."""
    method, path = line.split()
    content = b"" if body is None else json.dumps(body).encode()
    connection = http.client.HTTPConnection(os.environ["VAULT_ADDR"].removeprefix("http://"), timeout=60)
    connection.putrequest(method, f"/v1/{path}")
    fixed = [("X-Vault-Token", token), ("Content-Type", "application/json"), ("Content-Length", str(len(content)))]
    for name, value in fixed + [("X-Vault-Namespace", value) for value in headers]:
        connection.putheader(name, value)
    connection.endheaders(content)
    response = connection.getresponse()
    text = response.read().decode()
    connection.close()
    return Answer(f"{line} {headers}", 200 if response.status < 300 else response.status, parse(text), text)


def post(path: str, token: str = ROOT, /, **body: object) -> Answer:
    answer = send(f"POST {path}", body, token)
    assert answer.status == 200, answer
    return answer


def run(line: str, namespace: str = "", token: str = ROOT, body: object = None) -> Answer:
    """Runs a command of the client. It gets `body` as JSON on its standard input."""
    variables = {**os.environ, "VAULT_NAMESPACE": namespace, "VAULT_TOKEN": token, "VAULT_FORMAT": "json"}
    command = [CLIENT, *shlex.split(line), *([] if body is None else ["-"])]
    done = subprocess.run(command, env=variables, input=json.dumps(body), capture_output=True, text=True, check=False)
    text = done.stdout + done.stderr
    if code := re.search(r"Code: (\d+)", text):
        status = int(code[1])
    elif done.returncode == 0:
        status = 200
    else:
        status = 404 if re.search(r"^\{\}|No value found|Namespace not found", text) else 0
    printed = parse(done.stdout)
    # Some commands of `bao` print only the data.
    if isinstance(printed, dict) and "data" not in printed:
        printed = {"data": printed}
    return Answer(f"{line} in {namespace!r}", status, printed, text)


def equal(case: int, found: object, wanted: object) -> None:
    asked.add(case)
    if found != wanted:
        failures.append(f"case {case}: expected {wanted!r}, found {found!r}")


def expect(case: int, answer: Answer, status: int = 200, words: str = "", /, **data: object) -> Answer:
    asked.add(case)
    has_data = all(answer.get(f"data.{name}") == value for name, value in data.items())
    if answer.status != status or words not in answer.text or not has_data:
        found = f"{answer.status} {' '.join(answer.text.split())[:500]}"
        failures.append(f"case {case}: {answer.request}: expected {status} {words} {data or ''}, found {found}")
    return answer


def wait_until(condition: Callable[[], bool]) -> None:
    end = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < end, "the server did not finish its work"
        time.sleep(0.05)


def new_policy(prefix: str, rules: dict[str, list[str]]) -> str:
    name = f"p{os.urandom(6).hex()}"
    text = json.dumps({"path": {path: {"capabilities": granted} for path, granted in rules.items()}})
    post(f"{prefix}sys/policies/acl/{name}", policy=text)
    return name


def new_token(prefix: str, rules: dict[str, list[str]] | None = None, **fields: object) -> str:
    """Without rules, the token is an administrator of its namespace."""
    policies = [new_policy(prefix, rules or {"*": ALL})]
    return post(f"{prefix}auth/token/create", policies=policies, **fields).get("auth.client_token")


def add_secret(prefix: str) -> None:
    post(f"{prefix}sys/mounts/kv", type="kv")
    post(f"{prefix}kv/s", of=prefix)


def add_user(prefix: str, mount: str) -> None:
    post(f"{prefix}sys/auth/{mount}", type="userpass", config={"listing_visibility": "unauth"})
    post(f"{prefix}auth/{mount}/users/ann", password="secret")


def wrap_in_a() -> str:
    wrapped = run("read -wrap-ttl=1h kv/s", "a")
    equal(51, wrapped.get("wrap_info.creation_path"), "kv/s")
    return wrapped.get("wrap_info.token")


def id_of(name: str, parent: str = "") -> str:
    return send(f"GET {parent}sys/namespaces/{name}").get("data.id")


def registry() -> None:
    """Leaves the tree a, a/x, b. Each namespace and the root has a secret kv/s that names it."""
    made = expect(1, run("namespace create -custom-metadata=k=v a"), path="a/", locked=False, tainted=False)
    equal(1, sorted(made.get("data")), ["custom_metadata", "id", "locked", "path", "tainted", "uuid"])
    expect(3, run("namespace lookup a"), **made.get("data"))
    expect(3, send("GET sys/namespaces/a/"), custom_metadata={"k": "v"})
    expect(3, run("namespace lookup zz"), 404)
    kept = differs(openbao={}, holdfast={"k": "v"})
    expect(2, run("write -f sys/namespaces/a"), id=made.get("data.id"), custom_metadata=kept)
    for verb in ["create", "delete"]:
        expect(4, run(f"namespace {verb} a/x"), 400, "cannot contain /")
    expect(5, run("namespace create x", "a"), path="a/x/")
    expect(5, run("write -f a/sys/namespaces/x"), path="a/x/")
    post("sys/namespaces/b")
    names = run("namespace list").body
    equal(6, differs(openbao=sorted(names), holdfast=names), ["a/", "b/"])
    equal(6, send("LIST sys/namespaces").get("data.key_info.a/.id"), id_of("a"))
    expect(7, run("namespace list", "a/x"), 404)
    expect(7, run("read sys/namespaces"), 405)
    for scan in [run("read sys/namespaces scan=true"), send("SCAN sys/namespaces")]:
        equal(8, sorted(scan.get("data.keys")), ["a/", "a/x/", "b/"])
    for prefix in ["", "a/", "a/x/", "b/"]:
        add_secret(prefix)


def metadata() -> None:
    path = "sys/namespaces/a"
    post(path, custom_metadata={"k": "v"})
    expect(9, run("namespace patch -custom-metadata=n=1 -remove-custom-metadata=k a"), custom_metadata={"n": "1"})
    expect(9, run(f"patch {path}", body={"custom_metadata": {}}), custom_metadata={"n": "1"})
    equal(9, expect(9, run(f"patch {path}", body={"custom_metadata": None})).get("data.custom_metadata.n"), None)
    expect(10, send(f"PATCH {path}", {}), 415)
    expect(10, run("namespace patch -custom-metadata=n=1 zz"), 400, "namespace not found")
    for verb in ["patch", "write"]:
        expect(11, run(f"{verb} {path}", body={"custom_metadata": {"n": 1}}), 400, "string")


def names() -> None:
    post("b/sys/namespaces/names")
    for name in ["root", "sys", "audit", "auth", "cubbyhole", "identity"]:
        expect(12, run(f"namespace create {name}"), 400, "reserved path")
    for verb in ["lookup", "delete"]:
        expect(12, run(f"namespace {verb} root", "a"), 400, "reserved path")
    for name, words in [("a b", "space characters"), ("a+", "wildcard"), ("a*", "wildcard"), ("a\u200bb", "")]:
        expect(13, run(f"namespace create '{name}'"), 400, words)
    for name in ["ü", "日本", "A", "a.b", "-x", "a\\b", "a%"]:
        expect(14, run(f"namespace create -- '{name}'", "b/names"), path=f"b/names/{name}/")
    beyond_limit = differs(openbao=200, holdfast=400)
    expect(14, run(f"namespace create {'n' * 300}", "b/names"), beyond_limit)
    expect(14, run("write sys/namespaces/big", "b/names", body={"custom_metadata": {"k": "v" * 400_000}}), beyond_limit)
    for depth in range(14):
        post(f"b/names/{'d/' * depth}sys/namespaces/d")
    expect(14, run("namespace create d", f"b/names/{'d/' * 14}"), beyond_limit)
    post("sys/mounts/team/kv", type="kv")
    expect(15, run("namespace create team"), 400, "conflicts with existing mount: team/kv/")
    for path in ["b", "b/kv2"]:
        expect(16, run(f"secrets enable -path={path} kv"), 400, "b/")
    expect(16, run("auth enable -path=b userpass"))


def deletion() -> None:
    expect(17, run("namespace delete a"), 400, "child namespaces")
    old_id = post("b/sys/namespaces/gone").get("data.id")
    add_secret("b/gone/")
    service, batch = new_token("b/gone/"), new_token("b/gone/", type="batch")
    post("sys/quotas/rate-limit/gone", path="b/gone/", rate=1000)
    expect(18, run("delete sys/namespaces/gone", "b"), status="in-progress")
    # Holdfast frees the name at once.
    if IS_OPENBAO:
        wait_until(lambda: id_of("gone", "b/") is None)
    expect(19, run("namespace lookup gone", "b"), 404)
    expect(19, run("write kv/s a=b", "b/gone"), 404)
    expect(18, run("namespace delete gone", "b"), 200, "namespace does not exist")
    expect(20, run("token lookup", token=service), 403)
    expect(20, run("read sys/quotas/rate-limit/gone"), 404)
    equal(20, expect(20, run("namespace create gone", "b")).get("data.id") == old_id, False)
    expect(20, run("read kv/s", "b/gone"), 404)
    expect(21, run("secrets list", "b/gone", batch), differs(openbao=500, holdfast=403))


def locks() -> None:
    token, wrapped = new_token("a/"), wrap_in_a()
    key = expect(22, run("namespace lock a/x")).get("data.unlock_key")
    expect(25, run(f"namespace unlock -unlock-key={key} a/x"))
    key = expect(22, run("namespace lock", "a")).get("data.unlock_key")
    for path, namespace, caller in [("kv/s", "a", ROOT), ("a/x/kv/s", "", ROOT), ("kv/s", "a/x", token)]:
        expect(23, run(f"read {path}", namespace, caller), 503, LOCKED)
    expect(24, run("namespace lock a"), 400, "is already locked")
    expect(24, run("namespace lock a/x"), 400, 'ancestor namespace "a/" is already locked')
    for command, caller in [("token lookup", token), ("token renew", token), ("unwrap", wrapped)]:
        expect(27, run(command, token=caller), differs(openbao=200, holdfast=503))
    expect(25, run("namespace unlock -unlock-key=wrong a"), 400, "incorrect unlock key")
    expect(25, run(f"namespace unlock -unlock-key={key}", "a", token))
    post("sys/namespaces/api-lock/lock/a")
    equal(25, len(expect(25, run("write -f sys/namespaces/api-lock/unlock/a")).get("warnings") or []), 1)
    expect(26, run("namespace lock"), 400, "root namespace cannot be locked")
    expect(26, run(f"namespace unlock -unlock-key={key} a"), 400, "is not locked")


def routing() -> None:
    def read_with(*headers: str) -> Answer:
        return send("GET kv/s", headers=headers)

    # Clients repair a header before they send it.
    for answer in [run("read kv/s", "a"), *map(read_with, ["a", "a/", "/a/", "/a", " a "])]:
        expect(28, answer, of="a/")
    expect(29, run("read a/kv/s"), of="a/")
    for path, namespace in [("a/x/kv/s", ""), ("x/kv/s", "a"), ("kv/s", "a/x")]:
        expect(29, run(f"read {path}", namespace), of="a/x/")
    for answer in [run("read kv/s", "root"), *map(read_with, ["root", "root/", "/", ""])]:
        expect(30, answer, of="")
    for answer in [run("write kv/s a=b", "nope"), *map(read_with, ["a/nope", "root/a", "Root", "a%2Fx", "a/kv"])]:
        expect(31, answer, 404, "namespace not found")
    expect(31, read_with(".."), differs(openbao=404, holdfast=400))
    for path, namespace in [("a/kv/s", "a"), ("root/kv/s", "")]:
        expect(32, run(f"write {path} a=b", namespace), 404, f'no handler for route "{path}"')
    for answer in [read_with("a/../b"), read_with("a//x"), read_with("a", "b")]:
        expect(33, answer, differs(openbao=200, holdfast=400))
    for path in ["kv/s", "auth/none/login"]:
        expect(34, run(f"write {path} a=b", "nope", ""), differs(openbao=404, holdfast=403))
        expect(34, run(f"write {path} a=b", "a", ""), 403)
    expect(35, run("read kv/s", "a", "wrong"), 403, "Namespace: a/")


def tokens() -> None:
    made = run("token create -policy=default", "a")
    accessor, own = made.get("auth.accessor"), made.get("auth.client_token")
    equal(36, accessor.split(".")[-1], id_of("a"))
    expect(36, run("token lookup", "a", own), namespace_path="a/")
    expect(36, run("token lookup"), namespace_path=None)
    of_a, of_b = new_token("a/"), new_token("b/")
    for namespace, status in [("a", 200), ("a/x", 200), ("", 403), ("b", 403)]:
        expect(37, run("read kv/s", namespace, of_a), status)
    for command in ["token lookup", "token renew", "token revoke -self"]:
        expect(38, run(command, "b", of_a))
    expect(38, send("GET a/kv/s", token=of_a), 403)
    expect(39, run("token create -policy=root", "a"), 400, "root tokens")
    expect(39, run("token create -policy=default -id=chosen", "a"), 400, "root namespace")
    parent = new_token("")
    child = expect(40, run("token create -policy=default", "a", parent)).get("auth.client_token")
    post("auth/token/revoke", token=parent)
    expect(40, run("token lookup", "a", child), 403)
    for verb, namespace in [("lookup", ""), ("renew", "b"), ("revoke", "b"), ("revoke", "")]:
        unknown = send(f"POST auth/token/{verb}-accessor", {"accessor": "unknown"}).status
        expect(41, run(f"token {verb} -accessor {accessor}", namespace), differs(openbao=500, holdfast=unknown if namespace else 400))
    of_root = new_token("")
    for verb in ["lookup", "revoke"]:
        expect(42, run(f"token {verb} {own}", "b", of_b), 403)
        expect(43, run(f"token {verb} {of_root}", "b", of_b), differs(openbao=200, holdfast=403))
    expect(42, send("GET auth/token/lookup-self", token=own))
    expect(43, send("GET auth/token/lookup-self", token=of_root), differs(openbao=403, holdfast=200))
    post("a/auth/token/roles/of-a")
    lists = {"auth/token/accessors": accessor, "auth/token/roles": "of-a"}
    for path, name in {**lists, "sys/policies/acl": new_policy("a/", {"x": ALL})}.items():
        equal(44, [name in run(f"list {path}", namespace).text for namespace in ["a", ""]], [True, False])


def policies() -> None:
    for case, prefix, rule, reached in [
        (45, "", "kv/*", [""]),
        (45, "", "a/kv/*", ["a"]),
        (45, "", "+/kv/*", ["a", "b"]),
        (45, "", "a/*", ["a", "a/x"]),
        (46, "a/", "x/kv/*", ["a/x"]),
        (46, "a/", "a/kv/*", []),
    ]:
        token = new_token(prefix, {rule: ["read"]})
        for namespace in ["", "a", "a/x", "b"]:
            expect(case, run("read kv/s", namespace, token), 200 if namespace in reached else 403)
    acl = run("read sys/internal/ui/resultant-acl", "a", new_token("a/", {"x/kv/*": ["read"]}))
    equal(46, acl.get("data.glob_paths.a/x/kv/"), {"capabilities": ["read"]})
    for command in ["write cubbyhole/x a=b", "token capabilities kv/s"]:
        expect(47, run(command, "a", new_token("", {"kv/*": ["read"]})), 403)
    for prefix in ["", "a/"]:
        expect(48, run("lease revoke -prefix kv", "a", new_token(prefix, {"*": ["update"]})), 403)
    text = 'path "x" { capabilities = ["read"] }'
    post("a/sys/policies/acl/all", policy=text)
    token = new_token("", {"a/sys/policies/acl/*": ["read"], "a/sys/policies/acl/All": ["deny"]})
    for name in ["all", "All"]:
        expect(49, run(f"read sys/policies/acl/{name}", "a", token), differs(openbao=200, holdfast=403))
    for name in ["root", "response-wrapping"]:
        expect(50, run(f"write sys/policies/acl/{name}", "a", body={"policy": text}), 400, "cannot update")
    for kind in ["entity", "group"]:
        expect(50, run(f"write identity/{kind}", "a", body={"policies": [" ROOT "]}), 400, "root")


def wrapping() -> None:
    for namespace in ["", "b"]:
        expect(51, run("unwrap", namespace, wrap_in_a()), of="a/")
    expect(51, run(f"unwrap {wrap_in_a()}", "b", new_token("b/")), of="a/")
    again = expect(52, run(f"write sys/wrapping/rewrap token={wrap_in_a()}", "a"), differs(openbao=400, holdfast=200))
    if again.status == 200:
        expect(52, run("unwrap", token=again.get("wrap_info.token")), of="a/")
    token = new_token("a/")
    for namespace in ["a", "a/x"]:
        post(f"{namespace}/cubbyhole/x", token, of=namespace)
    for namespace in ["a", "a/x"]:
        expect(53, run("read cubbyhole/x", namespace, token), of=namespace)


def leases() -> None:
    post("a/sys/mounts/pki", type="pki")
    post("a/pki/root/generate/internal", common_name="a", key_type="ec", ttl="24h")
    post("a/pki/roles/r", allow_any_name=True, generate_lease=True, key_type="ec", ttl="1h")
    lease, of_b = post("a/pki/issue/r", common_name="x").get("lease_id"), new_token("b/")
    equal(44, [run("list sys/leases/lookup/pki", namespace).status for namespace in ["a", ""]], [200, 404])
    expect(54, run(f"lease lookup {lease}", "b", of_b), 403)
    expect(54, run(f"lease revoke -sync {lease.rsplit('.', 1)[0]}", "b", of_b))
    expect(55, run("lease revoke -sync -prefix pki"))
    for namespace in ["", "a", "b"]:
        expect(54, run(f"lease lookup {lease}", namespace), namespace_path="a/")


def identity() -> None:
    add_user("a/", "up")
    login = expect(56, run("write auth/up/login/ann password=secret", "a", ""))
    token = login.get("auth.client_token")
    own = expect(56, run("token lookup", token=token), display_name=differs(openbao="a-auth-up-ann", holdfast="up-ann"))
    entity = own.get("data.entity_id")
    equal(56, [run(f"read identity/entity/id/{entity}", namespace).status for namespace in ["a", ""]], [200, 404])
    expect(56, run("write auth/up/login/ann password=secret", token=""), 403)
    # Holdfast accepts members from above without a setting, and no others.
    unrelated, policy = differs(openbao=(200, ""), holdfast=(400, "invalid entity ID")), ""
    for prefix, outcome in [("", unrelated), ("b/", unrelated), ("a/x/", (200, ""))]:
        policy = new_policy(prefix, {"kv/*": ["read"]})
        expect(57, run(f"write identity/group member_entity_ids={entity} policies={policy}", prefix), *outcome)
        expect(58, run("read kv/s", prefix, token), 200 if prefix == "a/x/" else 403)
    equal(58, run("token lookup", token=token).get(f"data.external_namespace_policies.{id_of('x', 'a/')}"), [policy])
    accessor, of_root = send("GET a/sys/auth").get("data.up/.accessor"), post("identity/entity").get("data.id")
    for namespace in ["", "a"]:
        alias = run(f"write identity/entity-alias name=x mount_accessor={accessor} canonical_id={of_root}", namespace)
        equal(57, alias.status in (400, 403), True)


def rate_limits() -> None:
    for path, inheritable, limited in [("a/", False, ["a"]), ("a/kv", False, ["a"]), ("a/", True, ["a", "a/x"])]:
        expect(59, run(f"write sys/quotas/rate-limit/q path={path} rate=1 interval=1h inheritable={inheritable}"))
        for namespace in ["", "a", "a/x"]:
            send("GET kv/s", headers=(namespace,))
            expect(59, run("read kv/s", namespace), *((429, '"kv/s"') if namespace in limited else (200, "")))
        expect(59, send("DELETE sys/quotas/rate-limit/q"))


def remounts() -> None:
    def move(source: str, target: str) -> None:
        job = expect(60, run(f"write sys/remount from={source} to={target}")).get("data.migration_id")
        wait_until(lambda: send(f"GET sys/remount/status/{job}").get("data.migration_info.status") != "in-progress")

    post("a/sys/mounts/moved", type="kv")
    post("a/moved/s", of="a/")
    move("a/moved", "b/moved")
    expect(60, run("read moved/s", "b"), of="a/")
    expect(60, run("read moved/s", "a"), 404)
    add_user("a/", "moved")
    auth = post("a/auth/moved/login/ann", "", password="secret").get("auth")
    move("a/auth/moved", "b/auth/moved")
    expect(60, run("token lookup", token=auth["client_token"]), 403)
    expect(60, run(f"read identity/entity/id/{auth['entity_id']}", "a"))
    expect(60, run("write auth/moved/login/ann password=secret", "b", ""))


def system() -> None:
    for path in ["audit", "config/cors", "host-info", "quotas/config", "init"]:
        expect(61, run(f"read sys/{path}", "a"), 400, "namespace")
    expect(62, run("read sys/health", "a"), differs(openbao=400, holdfast=200))
    for namespace in ["a", "nope"]:
        expect(62, run("read sys/seal-status", namespace), sealed=False)
    for command in ["read sys/key-status", "write -f sys/rotate"]:
        expect(63, run(command, "a"), 400, "namespace is not sealable")
    below = differs(openbao="a/x/kv/", holdfast="x/kv/")
    for path, namespace, mount in [("kv/s", "a", "kv/"), ("a/kv/s", "", "a/kv/"), ("x/kv/s", "a", below)]:
        expect(64, run(f"read sys/internal/ui/mounts/{path}", namespace), path=mount)
    visible = "read sys/internal/ui/namespaces"
    equal(65, {"a/", "b/"} - set(run(visible).get("data.keys") or []), set())
    expect(65, run(visible, token=new_token("", {"a/kv/*": ["read"]})), keys=["a/"])
    expect(65, run(visible, token=""), differs(openbao=500, holdfast=403))
    equal(66, list(run("read sys/internal/ui/mounts", "a", "").get("data.auth") or {}), ["up/"])
    post("a/sys/policies/password/p", policy='length = 8\nrule "charset" { charset = "abc" }')
    expect(67, run("read sys/policies/password/p"), 404)
    expect(67, run("read sys/policies/password/p/generate", "a"), 200, "password")
    provider = "identity/oidc/provider/default"
    discovery = run(f"read -format=raw {provider}/.well-known/openid-configuration", "a")
    for end in [f'/v1/a/{provider}"', f'/ui/vault/a/{provider}/authorize"']:
        expect(68, discovery, 200, end)


def main() -> None:
    try:
        for topic in [registry, metadata, names, deletion, locks, routing, tokens, policies, wrapping]:
            topic()
        for topic in [leases, identity, rate_limits, remounts, system]:
            topic()
    finally:
        print("\n".join(failures))
    assert asked == set(range(1, CASES + 1)), "a case was not asked"
    sys.exit(bool(failures))


if __name__ == "__main__":
    main()
