"""Plugins that others have published, and one on the SDK of 2021."""

import base64
import json
import socket
import subprocess
from pathlib import Path

from comparison import Transcript, compare
from service import wait_for
from world import World

JWT, KV, REDIS = (f"vault-plugin-{name}" for name in ("auth-jwt", "secrets-kv", "database-redis"))


def compare_old_protocol(world: World) -> None:
    def script(run: Transcript) -> None:
        run.server.register("secret", "old", "old")
        run.server.write("sys/mounts/old", type="old")
        for method in "GET", "POST", "GET", "DELETE":
            run.send(method, "old/value", {"value": "a"} if method == "POST" else None)

    compare(world, script)


def compare_kv(world: World) -> None:
    def script(run: Transcript) -> None:
        run.server.register("secret", "outer-kv", KV)
        run.server.write("sys/mounts/outer", type="outer-kv")
        run.send("POST", "outer/a/b", {"value": "c"})
        for method, path in ("GET", "a/b"), ("LIST", ""), ("LIST", "a"), ("DELETE", "a/b"), ("GET", "a/b"), ("LIST", "a"):
            run.send(method, f"outer/{path}")
        run.send("POST", "outer/empty", {})

    compare(world, script)


def sign(key: Path, claims: dict[str, object]) -> str:
    def encode(data: bytes) -> str:
        return base64.urlsafe_b64encode(data).decode().rstrip("=")

    text = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "RS256"}, claims))
    return f"{text}.{encode(subprocess.check_output(['openssl', 'dgst', '-sha256', '-sign', key], input=text.encode()))}"


def compare_jwt(world: World) -> None:
    subprocess.run(["openssl", "genrsa", "-out", key := world.folder / "jwt.key"], check=True, capture_output=True)
    public_key = subprocess.check_output(["openssl", "pkey", "-pubout", "-in", key], text=True)

    def script(run: Transcript) -> None:
        run.server.register("auth", "outer-jwt", JWT)
        run.server.write("sys/auth/outer", type="outer-jwt")
        run.send("POST", "auth/outer/config", {"jwt_validation_pubkeys": public_key})
        role = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "app", "token_policies": "reader", "token_ttl": "1h"}
        run.send("POST", "auth/outer/role/app", role | {"claim_mappings": {"team": "team"}})
        run.send("GET", "auth/outer/role/app")
        run.send("LIST", "auth/outer/role")
        claims = {"sub": "ada", "aud": "app", "team": "blue", "iat": 1700000000, "exp": 4000000000}
        run.send("POST", "auth/outer/login", {"role": "app", "jwt": sign(key, claims | {"aud": "other"})}, "")
        token = run.send("POST", "auth/outer/login", {"role": "app", "jwt": sign(key, claims)}, "")["auth"]["client_token"]
        run.renew(token, increment=600)

    compare(world, script)


def ask_redis(*commands: str) -> str:
    try:
        with socket.create_connection(("127.0.0.1", 6379)) as connection:
            connection.sendall("".join(f"{command}\r\n" for command in [*commands, "QUIT"]).encode())
            return connection.makefile().read()
    except ConnectionRefusedError:
        return ""


def compare_redis(world: World) -> None:
    def script(run: Transcript) -> None:
        server = run.server
        ask_redis("ACL SETUSER admin reset on >first ~* +@all")
        server.register("database", "outer-redis", REDIS)
        server.write("sys/mounts/database", type="database")
        settings = {"host": "127.0.0.1", "port": 6379, "username": "admin", "password": "first", "allowed_roles": "*"}
        run.status("POST", "database/config/main", settings | {"plugin_name": "outer-redis"})
        run.note("connection", server.read("database/config/main")["data"]["connection_details"])
        server.write("database/roles/app", db_name="main", creation_statements='["~a*", "+get"]')
        server.write("database/rotate-root/main")
        user = server.read("database/creds/app")
        use = f"AUTH {user['data']['username']} {user['data']['password']}", "GET a", "SET a b"
        assert (answers := ask_redis(*use)).startswith("+OK\n$-1\n-NOPERM"), answers
        run.send("POST", "sys/leases/revoke", {"lease_id": user["lease_id"], "sync": True})
        assert "WRONGPASS" in ask_redis(use[0])

    with subprocess.Popen(["redis-server", "--bind", "127.0.0.1"], cwd=world.folder, stdout=subprocess.DEVNULL) as redis:
        try:
            wait_for("Redis", lambda: ask_redis("PING"))
            compare(world, script)
        finally:
            redis.kill()
