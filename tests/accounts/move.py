"""Holdfast takes over the live leases and the rotated passwords in a snapshot of the real Vault."""

import subprocess
from collections.abc import Callable

from cluster import Cluster
from harness import Harness
from service import Service


def list_checks(_: Service) -> list[Callable[[Harness], None]]:
    return [check_move_from_vault]


def check_move_from_vault(shared: Harness) -> None:
    service, folder = shared.service, shared.cluster.folder
    with Cluster.of_vault(folder) as vault:
        vault.initialize()
        harness = Harness(vault, service)
        mount = harness.mount(has_relay=False)
        leases = [mount.lease(), mount.lease()]
        if service.static_credentials_path:
            mount.add_static_role()
        check_further_objects = service.prepare_move(mount)
        if service.rotate_root_path:
            mount.rotate_root()
        (folder / "vault.snap").write_bytes(vault.send(vault.port, "GET", "sys/storage/raft/snapshot"))
    with Cluster.of_holdfast(folder) as own:
        command = [own.program, "migrate", "from-snapshot", f"-unseal-key={vault.unseal_key}", "-output=moved.snap", "vault.snap"]
        report = subprocess.run(command, cwd=folder, env={}, capture_output=True, text=True, check=False)
        assert report.returncode == 0, report.stdout + report.stderr
        own.unseal_key, own.root_token, harness.cluster = vault.unseal_key, vault.root_token, own
        own.start(own.port, f"-restore={folder}/moved.snap")
        own.unseal(own.port)
        for lease in [*leases, mount.lease()]:
            own.call("POST", "sys/leases/renew", {"lease_id": lease.id})
            session = harness.open_session(lease.account)
            mount.revoke(lease)
            harness.expect_ended(lease.account, session)
        check_further_objects()
        assert not mount.usernames(), mount.usernames()
        if service.static_credentials_path:
            assert harness.accepts(moved := mount.static_account())
            mount.rotate_static_role()
            assert harness.accepts(mount.static_account()) and not harness.accepts(moved)
