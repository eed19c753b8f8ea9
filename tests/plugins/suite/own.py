"""Our own plugin as an engine, a login and a database: its answers beside Vault's, its catalog, and its move."""

import subprocess

from comparison import Transcript, compare
from service import wait_for
from world import World


def use_engine(run: Transcript) -> None:
    server = run.server
    run.send("LIST", "engine/records")
    for method in "GET", "POST", "POST", "GET", "PATCH", "GET":
        run.send(method, "engine/records/a/b", None if method == "GET" else {"text": "é\u0000<", "list": [1, None], "by": method})
    run.send("LIST", "engine/records")
    run.send("GET", "engine/records/a?list=true")
    run.send("DELETE", "engine/records/a/b")
    run.send("GET", "engine/records/a/b")
    run.send("GET", "engine/echo/a?b=c", X_Team_Name="blue")
    run.send("POST", "engine/echo/a", {"b": {"c": 1}})
    run.send("GET", "engine/missing")
    run.send("POST", "engine/missing", {})
    run.status("POST", "engine/records/a/", {})
    run.note("help", "A path for tests" in server.send("GET", "engine/probe?help=1").body["help"])
    server.write("sys/policies/password/only-a", policy='length = 8\nrule "charset" { charset = "a" }')
    run.note("password", server.read("engine/answer/password")["data"]["password"] == "aaaaaaaa")
    for name in "refusal", "denial", "failure", "status", "warning", "raw", "nothing":
        run.send("GET", f"engine/answer/{name}")
    wrapped = server.send("GET", "engine/echo/wrapped", X_Vault_Wrap_TTL="60").body["wrap_info"]["token"]
    run.note("unwrapped", server.send("POST", "sys/wrapping/unwrap", {}, wrapped).body["data"])


def use_policies(run: Transcript) -> None:
    token = run.server.token("""
        path "engine/echo/*" { capabilities = ["read"] }
        path "engine/records/*" { capabilities = ["create"] }
    """)
    for caller in token, "":
        for path in "echo/plain", "echo/root", "echo/open/a", "echo/open/a/b", "probe":
            run.status("GET", f"engine/{path}", token=caller)
    for _ in range(2):
        run.status("POST", "engine/records/once", {}, token)


def use_leases(run: Transcript) -> None:
    lease = run.send("GET", "engine/ticket/a")["lease_id"]
    run.send("POST", "sys/leases/renew", {"lease_id": lease, "increment": 7200})
    run.send("POST", "sys/leases/revoke", {"lease_id": lease, "sync": True})
    run.send("GET", "engine/records/ticket/a")


def use_login(run: Transcript) -> None:
    server = run.server
    server.write("sys/policies/acl/ada", policy='path "engine/echo/*" { capabilities = ["read"] }')
    group = server.write("identity/group", name="staff", type="external", policies="office")["data"]["id"]
    server.write("identity/group-alias", name="staff", canonical_id=group, mount_accessor=server.read("sys/auth/login")["data"]["accessor"])
    run.send("POST", "auth/login/login/ada", {"password": "wrong"}, "")
    run.status("POST", "auth/login/login/root", {"password": "right"}, "")
    run.status("POST", "auth/login/elsewhere/ada", {"password": "right"})
    token = run.send("POST", "auth/login/login/ada", {"password": "right"}, "")["auth"]["client_token"]
    run.send("GET", "engine/echo/me", token=token)
    run.renew(token)
    server.witness.refused.add("renew-login")
    run.note("refused renewal", server.send("POST", "auth/token/renew-self", {}, token).status >= 400)
    guest = run.send("POST", "auth/login/login/guest", {"password": "right"}, "")["auth"]["client_token"]
    run.status("POST", "auth/token/renew-self", {}, guest)


def use_database(run: Transcript) -> None:
    server = run.server
    run.note("connection", server.read("database/config/main")["data"]["connection_details"])
    run.status("POST", "database/config/wrong", {"plugin_name": "own-database", "username": "admin", "password": "wrong"})
    user = run.send("GET", "database/creds/app")
    assert server.witness.passwords[user["data"]["username"]] == user["data"]["password"]
    run.status("POST", "sys/leases/renew", {"lease_id": user["lease_id"]})
    server.write("database/rotate-root/main")
    server.write("database/static-roles/fixed", db_name="main", username="fixed", rotation_period="24h", rotation_statements="rotate")
    assert server.read("database/static-creds/fixed")["data"]["password"] == server.witness.passwords["fixed"]
    run.send("POST", "sys/leases/revoke", {"lease_id": user["lease_id"], "sync": True})
    assert set(server.witness.passwords) == {"admin", "fixed"} and server.witness.passwords["admin"] != "first"


def check_same_answers(world: World) -> None:
    def script(run: Transcript) -> None:
        run.server.mount_own()
        for part in use_engine, use_policies, use_leases, use_login, use_database:
            part(run)
        for event, details in run.server.witness.events:
            # The servers log in to a database at different times.
            if event != "log-in":
                run.note(event, details)

    compare(world, script)


def check_versions_and_commands(world: World) -> None:
    server = world.holdfast()
    server.cluster.initialize()

    def command(line: str) -> str:
        environment = {"VAULT_ADDR": f"http://127.0.0.1:{server.cluster.port}", "VAULT_TOKEN": server.cluster.root_token}
        done = subprocess.run([server.cluster.program, *line.split()], env=environment, capture_output=True, text=True, check=False)
        return done.stdout + done.stderr

    register = f"plugin register -sha256={server.registration('current')['sha256']} -command=current -args=secret"
    assert "reports the version v1.0.0" in command(f"{register} -env=VERSION=v1.0.0 -version=v2.0.0 secret engine")
    assert "not of the type auth" in command(f"{register} auth engine") and "built in" in command(f"{register} secret kv")
    assert "Success" in command(f"{register} -env=VERSION=v1.0.0 -env=OPEN=echo/door secret engine") + command("secrets enable engine")
    first = server.read("engine/probe")["data"]
    assert first["setup_write"] == "cannot write to storage during setup"
    assert "Success" in command(f"{register} -env=VERSION=v1.1.0 secret engine")
    assert "v1.1.0" in command("plugin list secret") and "OPEN" not in command("plugin info -version=v1.0.0 secret engine")
    assert "needs this version" in command("plugin deregister -version=v1.0.0 secret engine")
    assert server.send("GET", "engine/echo/door", token="").status == 200
    server.write("sys/plugins/pins/secret/engine", version="v1.1.0")
    assert "Success" in command("plugin reload -plugin=engine")
    assert server.read("sys/mounts/engine")["data"]["running_plugin_version"] == "v1.1.0"
    assert server.send("GET", "engine/echo/door", token="").status == 403, "the path of the old version is still open"
    server.cluster.call("DELETE", "sys/plugins/pins/secret/engine")
    assert "Success" in command("secrets tune -plugin-version=v1.1.0 engine")
    assert "Success" in command("plugin deregister -version=v1.0.0 secret engine") + command("plugin reload -mounts=engine")
    last = server.read("engine/probe")["data"]
    assert last["uuid"] == first["uuid"] and last["pid"] != first["pid"]


def check_guards(world: World) -> None:
    server = world.holdfast()
    server.cluster.initialize()
    server.mount_own()
    token = server.token("""
        path "engine/*" { capabilities = ["read"] }
        path "engine/echo/admin" { capabilities = ["deny"] }
    """)
    assert [server.send("GET", f"engine/echo/{name}", token=token).status for name in ("admin", "Admin", "admin/", "b")] == [403, 403, 403, 200]
    server.write("sys/namespaces/team")
    assert server.send("POST", "team/sys/mounts/engine", {"type": "engine"}).status == 400
    assert server.send("POST", "sys/remount", {"from": "engine", "to": "team/engine"}).status == 400
    server.write("team/sys/mounts/database", type="database")
    assert server.send("POST", "team/database/config/a", {"plugin_name": "own-database", "verify_connection": False}).status == 400
    # A secret that cannot get its lease is revoked at once.
    server.write("sys/quotas/lease-count/one", path="engine/", max_leases=1)
    assert [server.send("GET", f"engine/ticket/{name}", token=token).status for name in "ab"] == [200, 429]
    assert server.witness.count("revoke", "ticket/b") == 1
    server.cluster.call("DELETE", "sys/mounts/engine")
    wait_for("the revocation at a disabled mount", lambda: server.witness.count("revoke", "ticket/a"))


def check_renewal_adds_no_group(world: World) -> None:
    server = world.holdfast()
    server.cluster.initialize()
    server.mount_own()
    group = server.write("identity/group", name="staff", type="external", policies="office")["data"]["id"]
    server.write("identity/group-alias", name="staff", canonical_id=group, mount_accessor=server.read("sys/auth/login")["data"]["accessor"])
    token = server.write("auth/login/login/ada", password="right")["auth"]["client_token"]
    for members in 1, 0:
        assert server.send("POST", "auth/token/renew-self", {}, token).status == 200
        assert len(server.read("identity/group/name/staff")["data"]["member_entity_ids"] or []) == members
        server.write("auth/login/login/ada", password="right", has_left=True)


def check_database_settings(world: World) -> None:
    server = world.holdfast()
    server.cluster.initialize()
    server.mount_own()
    assert server.send("POST", "database/config/main", {"plugin_name": "renamed", "verify_connection": False}).status == 400
    server.register("database", "renamed")
    server.write("database/config/main", plugin_name="renamed")
    assert server.read("database/config/main")["data"]["connection_details"]["cluster"] == "a"
    harmless = {"connection_url": "{{username}}@account/db", "public_key": "a", "keyspace": "b"}
    server.write("database/config/main", **harmless)
    assert server.read("database/config/main")["data"]["connection_details"].items() >= harmless.items()
    for url in "admin/first@host", "Server=host;PWD=first;":
        server.write("database/config/main", connection_url=url)
        assert "first" not in str(server.read("database/config/main"))
        assert server.send("POST", "database/rotate-root/main", {}).status == 400
    server.write("database/config/keyed", plugin_name="renamed", username="admin", verify_connection=False)
    assert server.send("POST", "database/rotate-root/keyed", {}).status == 400 and server.witness.passwords == {"admin": "first"}


def check_moved_connection(world: World) -> None:
    server = world.holdfast()
    server.cluster.initialize()
    server.mount_own()

    def revoke(lease: str) -> list[str]:
        server.witness.events.clear()
        server.write("sys/leases/revoke", lease_id=lease, sync=True)
        return [details["cluster"] for event, details in server.witness.events if event == "delete-user"]

    first, second = (server.read("database/creds/app")["lease_id"] for _ in range(2))
    server.write("database/config/main", max_open_connections=9)
    assert revoke(first) == ["a"]
    server.write("database/config/main", cluster="b")
    later = server.read("database/creds/app")["lease_id"]
    assert (revoke(second), revoke(later)) == (["b", "a"], ["b"])


def check_registration_of_a_connection(world: World) -> None:
    server = world.holdfast()
    server.cluster.initialize()
    server.mount_own()
    path = "sys/plugins/catalog/database/own-database"
    path += "?version=" + next(it["version"] for it in server.read("sys/plugins/catalog")["data"]["detailed"] if it["name"] == "own-database")
    assert "database/config/main" in str(server.send("DELETE", path).body)
    lease = server.read("database/creds/app")["lease_id"]
    server.cluster.call("DELETE", "database/config/main")
    assert server.send("DELETE", path).status == 400
    server.write("sys/leases/revoke", lease_id=lease, sync=True)
    assert server.send("DELETE", path).status == 204


def check_move_from_vault(world: World) -> None:
    old, new = world.vault(), world.holdfast()
    old.cluster.initialize()
    old.mount_own()
    old.write("engine/records/a", value=1)
    ticket, user, uuid = old.read("engine/ticket/a"), old.read("database/creds/app"), old.read("engine/probe")["data"]["uuid"]
    token = old.write("auth/login/login/ada", password="right")["auth"]["client_token"]
    snapshot = old.cluster.send(old.cluster.port, "GET", "sys/storage/raft/snapshot")
    old.cluster.kill(old.cluster.port)
    new.cluster.take_over(snapshot, old.cluster)
    assert new.read("engine/records/a")["data"]["value"] == {"value": 1} and new.read("engine/probe")["data"]["uuid"] == uuid
    login = new.send("POST", "auth/login/login/ada", {"password": "right"}, "")
    assert login.status == 200, login
    assert new.send("POST", "auth/token/renew-self", {}, token).body["auth"]["lease_duration"] == 7200
    for lease in ticket, user:
        new.write("sys/leases/renew", lease_id=lease["lease_id"])
        new.write("sys/leases/revoke", lease_id=lease["lease_id"], sync=True)
    assert ("revoke", {"path": "ticket/a", "data": {"ticket": "ticket/a"}, "renewals": 1}) in old.witness.events
    assert set(old.witness.passwords) == {"admin"}
