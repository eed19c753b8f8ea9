"""Holdfast takes over the live leases and the rotated passwords in a snapshot of the real Vault."""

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
        snapshot = vault.send(vault.port, "GET", "sys/storage/raft/snapshot")
    with Cluster.of_holdfast(folder) as own:
        own.take_over(snapshot, vault)
        harness.cluster = own
        for lease in [*leases, mount.lease()]:
            if service.renews:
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
