"""The promises that hold at every service. Each check judges by what the service allows afterwards."""

import itertools
import json
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from harness import FIRST_PASSWORD, Harness, Lease, Mount, attempt
from service import Service, Session, wait_for

DELAY_SECONDS = 2
PASSWORD_CHARACTERS = "'\"`\\;$%{}@:/?#&=,*()<+ é"


def list_checks(service: Service) -> list[Callable[[Harness], None]]:
    checks = [check_revocation, check_expiry, check_deletion_orders]
    checks += [check_special_characters] if service.has_passwords else []
    checks += [check_corrections] if service.broken_revocations else []
    checks += [check_possessions] if service.possessions else []
    checks += [check_root_rotation] if service.rotate_root_path else []
    return checks + ([check_static_role, check_rotation_after_a_failure] if service.static_credentials_path else [])


def revoke_beside(mount: Mount, lease: Lease, bystander: Session) -> None:
    """The service may refuse to remove the account. The bystander must work meanwhile and afterwards."""
    with ThreadPoolExecutor(1) as pool:
        revocation, is_done = pool.submit(attempt, lambda: mount.revoke(lease)), False
        while not is_done:
            time.sleep(0.02)
            is_done, began = revocation.done(), time.monotonic()
            assert bystander.works(), "the revocation broke the session of another account"
            assert (delay := time.monotonic() - began) <= DELAY_SECONDS, f"another account waited {delay:.1f} seconds"
        revocation.result()


def check_revocation(harness: Harness) -> None:
    mount = harness.mount()
    lease, other = mount.lease(), mount.lease()
    session, bystander = harness.open_session(lease.account), harness.open_session(other.account)
    revoke_beside(mount, lease, bystander)
    harness.expect_ended(lease.account, session)
    assert (mount.usernames(), mount.count_leases()) == ({other.account.username}, 1)
    assert harness.accepts(other.account)
    bystander.close()


def check_expiry(harness: Harness) -> None:
    mount = harness.mount()
    if not harness.service.renews:
        harness.cluster.call("POST", f"sys/mounts/{mount.path}/tune", {"default_lease_ttl": 10})
    lease = mount.lease()
    session = harness.open_session(lease.account)
    if harness.service.renews:
        harness.cluster.call("POST", "sys/leases/renew", {"lease_id": lease.id, "increment": 2})
    wait_for("the expiry", lambda: mount.count_leases() == 0)
    harness.expect_ended(lease.account, session)


def check_corrections(harness: Harness) -> None:
    """The correction of a role applies to the leases that it has given."""
    for broken in harness.service.broken_revocations:
        mount = harness.mount()
        mount.call("POST", mount.role.path, broken)
        lease = mount.lease()
        mount.call("POST", mount.role.path, {field: mount.role.body.get(field, "") for field in broken})
        mount.revoke(lease)
        assert not harness.accepts(lease.account) and not mount.usernames() and mount.count_leases() == 0, broken


def check_possessions(harness: Harness) -> None:
    for kind in harness.service.possessions:
        mount = harness.mount()
        owner, other = mount.lease(), mount.lease().account
        session, bystander = harness.open_session(owner.account), harness.open_session(other)
        try:
            use = harness.service.create_possession(kind, owner.account)
            use(other)
            revoke_beside(mount, owner, bystander)
            harness.expect_ended(owner.account, session)
            assert mount.usernames() == {other.username}
            use(other)
        except Exception as error:
            error.add_note(f"The revoked account had this object: {kind}")
            raise
        bystander.close()


def check_deletion_orders(harness: Harness) -> None:
    """The deletion of a mount removes its accounts, whatever was deleted before."""
    for order in itertools.chain.from_iterable(itertools.permutations(["role", "connection"], count) for count in range(3)):
        mount = harness.mount()
        account = mount.lease().account
        for part in order:
            for write in [mount.role] if part == "role" else mount.connection:
                attempt(partial(mount.call, "DELETE", write.path))
        harness.cluster.call("DELETE", f"sys/mounts/{mount.path}")
        assert not mount.usernames() and not harness.accepts(account), order


def check_special_characters(harness: Harness) -> None:
    charsets = ["abcdef", "ABCDEF", "012345", *PASSWORD_CHARACTERS]
    rules = [f'rule "charset" {{ charset = {json.dumps(charset, ensure_ascii=False)} min-chars = 1 }}' for charset in charsets]
    harness.cluster.call("POST", "sys/policies/password/special", {"policy": "\n".join(["length = 100", *rules])})
    mount = harness.mount("special", FIRST_PASSWORD + PASSWORD_CHARACTERS + "%41")
    if harness.service.rotate_root_path:
        mount.rotate_root()
        mount.relay.reset()
    lease = mount.lease()
    assert set(PASSWORD_CHARACTERS) <= set(lease.account.password)
    session = harness.open_session(lease.account)
    mount.revoke(lease)
    harness.expect_ended(lease.account, session)
    if harness.service.static_credentials_path:
        before = mount.add_static_role(harness.service.special_characters)
        assert mount.static_account().username == before.username
        assert harness.accepts(mount.static_account()) and not harness.accepts(before)


def check_root_rotation(harness: Harness) -> None:
    mount = harness.mount()
    lease = mount.lease()
    assert harness.accepts(mount.admin)
    for _ in range(2):
        mount.rotate_root()
        mount.relay.reset()
    mount.revoke(lease)
    assert not harness.accepts(mount.admin) and not harness.accepts(lease.account)


def check_static_role(harness: Harness) -> None:
    mount = harness.mount()
    first, second = mount.add_static_role(), mount.static_account()
    assert harness.accepts(second) and not harness.accepts(first)
    mount.rotate_static_role()
    harness.open_session(mount.static_account()).close()
    assert not harness.accepts(second)


def check_rotation_after_a_failure(harness: Harness) -> None:
    mount, service = harness.mount(), harness.service
    account = mount.add_static_role()
    service.delete_account(account.username)
    # The first failure is repeated at once, so only the second one causes a wait.
    for _ in range(2):
        assert attempt(lambda: mount.call("POST", "rotate-role/fixed")) is None, "the rotation of a missing account succeeded"
    service.create_account(account, mount.admin)
    mount.write(role := service.static_role("fixed", account.username, 5))
    wait_for("the next rotation", lambda: harness.accepts(mount.static_account()), 30)
    mount.call("DELETE", role.path)
