"""A plugin that ends, hangs or oversteps, and a server that changes below a plugin."""

import os
import signal
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

from service import wait_for
from world import Answer, Server, World


def start(server: Server) -> Server:
    server.cluster.initialize()
    server.mount_own()
    server.write("sys/mounts/other", type="engine")
    return server


def process_id(server: Server, mount: str = "engine") -> int:
    return int(server.wait_for_data(f"{mount}/probe")["pid"])


def has_ended(pid: int) -> bool:
    """Nobody collects the plugin of a killed server here."""
    try:
        return ") Z" in Path(f"/proc/{pid}/stat").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return True


def interrupt_request(server: Server, fault: Callable[[], None]) -> Answer:
    """Causes the fault while the plugin has a request, and lets the plugin go on after its successor has started."""
    hold, pid = server.witness.holds.setdefault("ticket/held", threading.Event()), process_id(server)
    with ThreadPoolExecutor(1) as pool:
        request = pool.submit(server.send, "GET", "engine/ticket/held")
        wait_for("the request", lambda: server.witness.count("issue", "ticket/held"))
        fault()
        wait_for("a new process", lambda: process_id(server) != pid)
        hold.set()
        answer = request.result()
    wait_for("the end of the old process", lambda: has_ended(pid))
    assert answer.status == 500 and "unknown" in str(answer.body), answer
    assert server.witness.count("issue", "ticket/held") == 1, "the plugin got the request twice"
    assert server.send("GET", "engine/records/ticket/held").status == 404, "an ended instance has written"
    assert server.send("GET", "engine/ticket/next").status == 200
    return answer


def finish_request(server: Server, change: Callable[[], object]) -> Answer:
    """Makes the change while the plugin has a request, which goes on once later requests have to wait for it."""
    hold = server.witness.holds.setdefault("ticket/slow", threading.Event())
    with ThreadPoolExecutor(3) as pool:
        request = pool.submit(server.send, "GET", "engine/ticket/slow")
        wait_for("the request", lambda: server.witness.count("issue", "ticket/slow"))
        pool.submit(change)
        wait_for("the stop to begin", lambda: wait([pool.submit(server.send, "GET", "engine/probe")], timeout=1).not_done)
        hold.set()
        return request.result()


def check_reload_during_request(world: World) -> None:
    server = start(world.holdfast())
    answer = finish_request(server, lambda: server.write("sys/plugins/reload/backend", mounts="engine"))
    process_id(server)
    server.write("sys/leases/revoke", lease_id=answer.body["lease_id"], sync=True)
    assert server.witness.count("revoke", "ticket/slow") == 1


def check_disable_during_request(world: World) -> None:
    """The first revocation fails too."""
    server = start(world.holdfast())
    witness, pid = server.witness, process_id(server)
    hold = witness.holds.setdefault("ticket/late", threading.Event())
    witness.refused.add("revoke")
    with ThreadPoolExecutor(1) as pool:
        request = pool.submit(server.send, "GET", "engine/ticket/late")
        wait_for("the request", lambda: witness.count("issue", "ticket/late"))
        server.cluster.call("DELETE", "sys/mounts/engine")
        assert not wait([request], timeout=3).done, "the plugin was stopped during its request"
        hold.set()
        assert request.result().status == 500
    wait_for("a second revocation", lambda: witness.count("revoke", "ticket/late") > 1, 30)
    witness.refused.clear()
    wait_for("the end of the plugin", lambda: has_ended(pid))


def check_disable_during_creation_of_a_user(world: World) -> None:
    server = start(world.holdfast())
    witness = server.witness
    hold = witness.holds.setdefault("set-user", threading.Event())
    with ThreadPoolExecutor(1) as pool:
        request = pool.submit(server.send, "GET", "database/creds/app")
        wait_for("the user", lambda: len(witness.passwords) > 1)
        server.cluster.call("DELETE", "sys/mounts/database")
        hold.set()
        assert request.result().status == 503
    wait_for("the removal of the user", lambda: len(witness.passwords) == 1, 30)


def check_confinement(world: World) -> None:
    reached = []
    for server in start(world.vault()), start(world.holdfast()):
        node = world.folder / f"node-{server.cluster.port}"
        files = {"data": next(path for path in (node / "data").rglob("*") if path.is_file()), "configuration": node / "server.hcl"}
        reached.append(set(server.write("engine/probe", hosts="/etc/hosts", **{name: str(path) for name, path in files.items()})["data"]["reached"]))
    # Landlock limits signals since Linux 6.12.
    assert reached[0] >= {"hosts", "data", "configuration", "environment", "variable"} and reached[1] - {"signal"} == {"hosts"}, reached


def check_replaced_readable_file(world: World) -> None:
    server, allowed, staged = world.holdfast(), world.folder / "allowed", world.folder / "staged"
    allowed.write_text("first")
    server.cluster.settings += f'\nplugin_readable_paths = ["{allowed}"]'
    start(server)
    assert "allowed" in server.write("engine/probe", allowed=str(allowed))["data"]["reached"]
    pid = process_id(server)
    staged.write_text("second")
    assert finish_request(server, lambda: staged.rename(allowed)).status == 200
    wait_for("a new process", lambda: process_id(server) != pid)
    assert "allowed" in server.write("engine/probe", allowed=str(allowed))["data"]["reached"]


def check_changed_file(world: World) -> None:
    server = start(world.holdfast())
    program, changed = server.plugins / "current", server.plugins / "changed"
    changed.write_bytes(program.read_bytes() + b"x")
    changed.chmod(0o755)
    program.rename(server.plugins / "kept")
    changed.rename(program)
    assert "SHA-256" in str(server.send("POST", "sys/plugins/reload/backend", {"mounts": "engine"}).body)
    assert [server.send("GET", f"{mount}/probe").status for mount in ("engine", "other")] == [503, 200]
    (server.plugins / "kept").rename(program)
    process_id(server)


def check_killed_plugin(world: World) -> None:
    server = start(world.holdfast())
    other = process_id(server, "other")
    interrupt_request(server, lambda: os.kill(process_id(server), signal.SIGKILL))
    assert server.send("GET", "engine/answer/crash").status == 500 and server.witness.events.count(("crash", None)) == 1
    assert process_id(server, "other") == other


def check_hung_plugin(world: World) -> None:
    server = start(world.holdfast())
    other = process_id(server, "other")

    def stop() -> None:
        os.kill(pid := process_id(server), signal.SIGSTOP)
        wait_for("the end of the hung process", lambda: server.write("other/records/a") == {} and has_ended(pid))

    interrupt_request(server, stop)
    assert process_id(server, "other") == other


def check_seal(world: World) -> None:
    server = start(world.holdfast())

    def seal() -> None:
        pid = process_id(server)
        server.write("sys/seal")
        wait_for("the end of the process at a sealed node", lambda: has_ended(pid))
        server.cluster.unseal(server.cluster.port)

    interrupt_request(server, seal)


def check_restore(world: World) -> None:
    server = start(world.holdfast())
    snapshot = server.cluster.send(server.cluster.port, "GET", "sys/storage/raft/snapshot")
    server.write("engine/records/later")
    interrupt_request(server, lambda: server.cluster.send(server.cluster.port, "POST", "sys/storage/raft/snapshot", snapshot) and None)
    assert server.send("GET", "engine/records/later").status == 404


def check_failover(world: World) -> None:
    """The client asks a standby. The leader stops without a word, and wakes up after the election."""
    server = start(world.holdfast(size=3))
    cluster, lease = server.cluster, server.read("engine/ticket/before")["lease_id"]
    leader = wait_for("three voters", cluster.find_leader)
    cluster.port = next(port for port in cluster.ports if port != leader)

    def depose() -> None:
        cluster.processes[leader].send_signal(signal.SIGSTOP)
        wait_for("an election", lambda: str(leader) not in (cluster.poll(cluster.port, "sys/leader").get("leader_address") or str(leader)))
        process_id(server)
        server.witness.holds["ticket/held"].set()
        cluster.processes[leader].send_signal(signal.SIGCONT)

    interrupt_request(server, depose)
    server.write("sys/leases/revoke", lease_id=lease, sync=True)
    assert server.witness.count("revoke", "ticket/before") == 1
    pid = process_id(server)
    cluster.kill(wait_for("the leader", cluster.find_leader))
    wait_for("the end of a killed server's plugin", lambda: has_ended(pid))
