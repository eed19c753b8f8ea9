"""OpenLDAP, and Samba as a domain controller of Active Directory."""

import subprocess
import threading
from abc import abstractmethod
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import ClassVar

import ldap3
from harness import FIRST_PASSWORD, Harness, Lease, Mount, attempt
from ldap3.core.exceptions import LDAPCommunicationError, LDAPInvalidCredentialsResult
from ldap3.protocol.formatters.formatters import format_sid
from service import Account, Json, Service, Write, wait_for

BASE = "dc=shop,dc=test"
ACCOUNTS, ADMINS = f"ou=accounts,{BASE}", f"ou=admins,{BASE}"
GROUP = f"cn=staff,{ACCOUNTS}"
NEW_ENTRY = "cn={{.Username}}," + ACCOUNTS


def entry_of(username: str) -> str:
    escaped = "".join(f"\\{ord(character):02x}" if character in ',+"\\<>;=#' else character for character in username)
    return f"cn={escaped},{ADMINS if username.startswith('admin-') else ACCOUNTS}"


def membership_ldif(change: str, group: str = GROUP) -> str:
    return f"dn: {group}\nchangetype: modify\n{change}: member\nmember: {NEW_ENTRY}\n-\n"


def check_out(mount: Mount) -> Lease:
    answer = mount.call("POST", "library/team/set/check-out")
    return Lease(answer["lease_id"], Account(answer["data"]["service_account_name"], answer["data"]["password"]))


class LdapSession:
    def __init__(self, port: int, dn: str, password: str) -> None:
        server = ldap3.Server("127.0.0.1", port, use_ssl=port == 636, get_info=ldap3.NONE)
        self.client = ldap3.Connection(server, dn, password.encode(), auto_bind=True, check_names=False, raise_exceptions=True)

    def works(self) -> bool:
        return self.client.search(ACCOUNTS, "(objectClass=*)", ldap3.BASE)

    def close(self) -> None:
        self.client.unbind()


class Directory(Service):
    engine = "ldap"
    ends_sessions = False
    rotate_root_path = "rotate-root"
    static_credentials_path = "static-cred"
    special_characters = "*(\\),+\"é ;"
    broken_revocations = ({"deletion_ldif": f"dn: {NEW_ENTRY}\nchangetype: modify\nreplace: description\ndescription: gone\n-\n"},)
    # The lines of creation_ldif after the name of the entry.
    account_ldif: ClassVar[str]
    # The lock guards the session of the superuser.
    lock: ClassVar = threading.Lock()
    superuser: ldap3.Connection

    @abstractmethod
    def account_attributes(self, account: Account) -> dict[str, Json]: ...

    @abstractmethod
    def address_fields(self, port: int) -> dict[str, Json]: ...

    def await_superuser(self, dn: str) -> None:
        def log_in() -> LdapSession | None:
            with suppress(LDAPCommunicationError):
                return LdapSession(self.port, dn, FIRST_PASSWORD)
            return None

        self.superuser = wait_for("the directory", log_in).client

    def add(self, dn: str, **attributes: Json) -> None:
        with self.lock:
            self.superuser.add(dn, attributes=attributes)

    def create_admin(self, admin: Account) -> None:
        self.create_account(admin, admin)

    def create_account(self, account: Account, admin: Account) -> None:
        self.add(entry_of(account.username), **self.account_attributes(account))

    def delete_account(self, username: str) -> None:
        with self.lock:
            self.superuser.delete(entry_of(username))

    def connection(self, admin: Account, port: int, password_policy: str, username_template: str) -> list[Write]:
        login = {"binddn": entry_of(admin.username), "bindpass": admin.password, "password_policy": password_policy}
        return [Write("config", self.address_fields(port) | login | {"userdn": ACCOUNTS, "userattr": "cn"})]

    def dynamic_role(self, name: str, username_template: str) -> Write:
        creation = f"dn: {NEW_ENTRY}\n{self.account_ldif}\n\n{membership_ldif('add')}"
        deletion = f"{membership_ldif('delete')}\ndn: {NEW_ENTRY}\nchangetype: delete\n"
        return Write(f"role/{name}", {"creation_ldif": creation, "deletion_ldif": deletion, "username_template": username_template})

    def static_role(self, name: str, username: str, period_seconds: int) -> Write:
        return Write(f"static-role/{name}", {"username": username, "rotation_period": period_seconds})

    def log_in(self, account: Account) -> LdapSession | None:
        with suppress(LDAPInvalidCredentialsResult):
            return LdapSession(self.port, entry_of(account.username), account.password)
        return None

    def usernames(self) -> set[str]:
        with self.lock:
            self.superuser.search(ACCOUNTS, "(objectClass=person)", attributes=["cn"])
            return {entry["raw_attributes"]["cn"][0].decode() for entry in self.superuser.response}

    def add_set(self, mount: Mount, size: int) -> list[Account]:
        accounts = [Account(f"lent-{mount.path}-{number}", FIRST_PASSWORD) for number in range(size)]
        for account in accounts:
            self.create_account(account, mount.admin)
        mount.call("POST", "library/team/set", {"service_account_names": [account.username for account in accounts]})
        return accounts

    def prepare_move(self, mount: Mount) -> Callable[[], None]:
        self.add_set(mount, 1)
        earlier = check_out(mount)
        mount.call("POST", "library/team/set/check-in")
        present = check_out(mount)
        return lambda: self.expect_only_the_present_lease_to_count(mount, earlier, present)

    def expect_only_the_present_lease_to_count(self, mount: Mount, earlier: Lease, present: Lease) -> None:
        harness = mount.harness
        assert not attempt(lambda: harness.cluster.call("POST", "sys/leases/renew", {"lease_id": earlier.id}))
        harness.cluster.call("POST", "sys/leases/renew", {"lease_id": present.id})
        mount.revoke(earlier)
        assert harness.accepts(present.account) and not attempt(lambda: check_out(mount))
        mount.revoke(present)
        assert not harness.accepts(present.account) and harness.accepts(check_out(mount).account)

    def check_loans(self, harness: Harness) -> None:
        mount = harness.mount()
        assert not any(map(harness.accepts, self.add_set(mount, 2)))
        with ThreadPoolExecutor(4) as pool:
            first, second = filter(None, pool.map(attempt, [lambda: check_out(mount)] * 4))
        assert harness.accepts(first.account) and harness.accepts(second.account)
        assert attempt(lambda: mount.call("DELETE", "library/team/set")) is None
        mount.call("POST", "library/team/set/check-in", {"service_account_names": first.account.username})
        assert not harness.accepts(first.account)
        self.expect_only_the_present_lease_to_count(mount, first, check_out(mount))
        assert harness.accepts(second.account)
        harness.cluster.call("DELETE", f"sys/mounts/{mount.path}")
        wait_for("the end of the loan with its mount", lambda: not harness.accepts(second.account))

    def check_loans_with_lost_messages(self, harness: Harness) -> None:
        mount = harness.mount()
        self.add_set(mount, 30)
        mount.relay.released.set()
        mount.relay.reset()
        check_out(mount)
        mount.call("POST", "library/team/set/check-in")
        for step in range(1, mount.relay.steps + 1):
            mount.relay.reset(step)
            lease = attempt(lambda: check_out(mount)) or check_out(mount)
            assert harness.accepts(lease.account), step
            wait_for("the check-in", lambda: attempt(lambda: mount.call("POST", "library/team/set/check-in")))
            assert not harness.accepts(lease.account), step
        # The last answer was that of the change, which may have been delayed instead.
        assert lease.account.username != f"lent-{mount.path}-0"

    def check_moved_entry(self, harness: Harness) -> None:
        mount = harness.mount()
        lease, unit = mount.lease(), f"ou=moved-{mount.path},{ACCOUNTS}"
        self.add(unit, objectClass="organizationalUnit")
        with self.lock:
            self.superuser.modify_dn(entry_of(lease.account.username), f"cn={lease.account.username}-2", new_superior=unit)
        assert mount.usernames()
        mount.revoke(lease)
        assert not mount.usernames()

    def check_refusals_change_nothing(self, harness: Harness) -> None:
        mount = harness.mount()
        mount.call("POST", "role/app", {"creation_ldif": f"{mount.role.body['creation_ldif']}\n{membership_ldif('add', ADMINS)}"})
        assert not attempt(mount.lease) and not mount.usernames()
        self.create_account(existing := Account(f"old-{mount.path}", FIRST_PASSWORD), mount.admin)
        mount.write(self.dynamic_role("app", existing.username))
        assert not attempt(mount.lease)
        assert attempt(lambda: mount.call("POST", "library/set", {"service_account_names": [existing.username, "nobody"]})) is None
        own = {"username": existing.username, "dn": entry_of(mount.admin.username).upper(), "rotation_period": "1h"}
        assert attempt(lambda: mount.call("POST", "static-role/own", own)) is None
        assert harness.accepts(existing) and harness.accepts(mount.admin)
        mount.write(self.static_role("fixed", existing.username, 3600))
        second = {"username": "another", "dn": entry_of(existing.username), "rotation_period": "1h"}
        assert attempt(lambda: mount.call("POST", "static-role/second", second)) is None
        assert harness.accepts(mount.static_account())


SLAPD_CONFIG = f"""
include /etc/ldap/schema/core.schema
modulepath /usr/lib/ldap
moduleload back_mdb
moduleload ppolicy
database mdb
maxsize 1073741824
suffix "{BASE}"
rootdn "cn=root,{BASE}"
rootpw {FIRST_PASSWORD}
directory .
access to dn.subtree="{ACCOUNTS}" by dn.children="{ADMINS}" write by * break
access to attrs=userPassword by self write by anonymous auth
access to * by users read
overlay ppolicy
ppolicy_default "cn=history,{BASE}"
"""


class Openldap(Directory):
    port = 389
    account_ldif = "objectClass: person\nsn: {{.DisplayName}}\nuserPassword: {{.Password}}"

    def start(self) -> None:
        (self.folder / "slapd.conf").write_text(SLAPD_CONFIG)
        self.spawn(["/usr/sbin/slapd", "-f", "slapd.conf", "-h", "ldap://127.0.0.1", "-d", "none"])
        self.await_superuser(f"cn=root,{BASE}")
        self.add(BASE, objectClass=["organization", "dcObject"], o="shop")
        # The history refuses the repetition of a change whose answer was lost.
        self.add(f"cn=history,{BASE}", objectClass=["device", "pwdPolicy"], pwdAttribute="userPassword", pwdInHistory="5")
        for unit in ACCOUNTS, ADMINS:
            self.add(unit, objectClass="organizationalUnit")
        self.add(GROUP, objectClass="groupOfNames", member=BASE)

    def account_attributes(self, account: Account) -> dict[str, Json]:
        return {"objectClass": "person", "sn": "test", "userPassword": account.password.encode()}

    def address_fields(self, port: int) -> dict[str, Json]:
        return {"url": f"ldap://127.0.0.1:{port}"}

    def check_slips_in_templates(self, harness: Harness) -> None:
        mount = harness.mount()
        mistyped = {"deletion_ldif": "dn: cn={{.Username}},ou=typo\nchangetype: delete"}
        assert attempt(lambda: mount.call("POST", "role/app", mistyped)) is None
        assert attempt(lambda: mount.call("POST", "role/app", {"creation_ldif": f"dn: {NEW_ENTRY}\n{self.account_ldif} \n"})) is None
        self.create_account(existing := Account(f"old-{mount.path}", FIRST_PASSWORD), mount.admin)
        creation = f"{membership_ldif('add')}\ndn: {NEW_ENTRY}\n{self.account_ldif}"
        mount.call("POST", "role/app", {"creation_ldif": creation, "username_template": existing.username})
        assert not attempt(mount.lease) and harness.accepts(existing)

    def check_loan_outlasts_slips_in_the_config(self, harness: Harness) -> None:
        mount = harness.mount()
        self.delete_account(self.add_set(mount, 2)[0].username)
        lease = wait_for("the remaining account", lambda: attempt(lambda: check_out(mount)))
        self.add(twin := f"cn={lease.account.username},{ADMINS}", **self.account_attributes(Account("", FIRST_PASSWORD)))
        mount.call("POST", "rotate-root")
        mount.call("POST", "config", {"userdn": ADMINS, "bindpass": mount.admin.password})
        mount.revoke(lease)
        assert not harness.accepts(lease.account) and LdapSession(self.port, twin, FIRST_PASSWORD).works()

    def check_deferred_rotation_with_lost_messages(self, harness: Harness) -> None:
        mount = harness.mount()
        mount.relay.released.set()

        def rotate(step: int) -> None:
            self.create_account(Account(name := f"late-{mount.path}-{step}", FIRST_PASSWORD), mount.admin)
            mount.relay.reset()
            mount.call("POST", f"static-role/{name}", {"username": name, "rotation_period": "1h", "skip_import_rotation": True})
            mount.relay.reset(step)
            attempt(lambda: mount.call("POST", f"rotate-role/{name}"))
            path = f"static-cred/{name}"
            wait_for(name, lambda: harness.accepts(Account(name, mount.call("GET", path)["data"]["password"] or FIRST_PASSWORD)))

        rotate(0)
        for step in range(1, mount.relay.steps + 1):
            rotate(step)

    def check_absence_at_another_server(self, harness: Harness) -> None:
        """The second URL stands for a server that has not received the entry."""
        mount = harness.mount()
        lease = mount.lease()
        self.delete_account(lease.account.username)
        mount.call("POST", "config", self.address_fields(self.port))
        attempt(lambda: mount.revoke(lease))
        assert mount.count_leases() == 1
        self.create_account(lease.account, mount.admin)
        wait_for("the revocation", lambda: mount.count_leases() == 0)
        assert not harness.accepts(lease.account)

    def check_copied_directory(self, harness: Harness) -> None:
        mount = harness.mount()
        self.add_set(mount, 2)
        leases, returned, port = [mount.lease(), check_out(mount)], check_out(mount).account, self.port + 1
        (self.folder / "copy").mkdir()
        (self.folder / "copy.conf").write_text(SLAPD_CONFIG.replace("directory .", "directory copy"))
        entries = subprocess.run(["/usr/sbin/slapcat", "-f", "slapd.conf"], cwd=self.folder, check=True, capture_output=True).stdout
        subprocess.run(["/usr/sbin/slapadd", "-f", "copy.conf"], cwd=self.folder, check=True, input=entries)
        self.spawn(["/usr/sbin/slapd", "-f", "copy.conf", "-h", f"ldap://127.0.0.1:{port}", "-d", "none"])

        def is_at_copy(account: Account) -> bool:
            with suppress(LDAPCommunicationError, LDAPInvalidCredentialsResult):
                return LdapSession(port, entry_of(account.username), account.password).works()
            return False

        wait_for("the copy", lambda: is_at_copy(returned))
        mount.call("POST", "config", self.address_fields(port))
        mount.call("POST", "library/team/set/check-in", {"service_account_names": returned.username})
        for lease in leases:
            mount.revoke(lease)
        for account in [returned, *(lease.account for lease in leases)]:
            assert not harness.accepts(account) and not is_at_copy(account), account.username

    def check_entry_with_a_child(self, harness: Harness) -> None:
        mount = harness.mount()
        mount.call("POST", "role/app", {"deletion_ldif": mount.role.body["deletion_ldif"].replace(".Username", ".Username | uppercase")})
        lease = mount.lease()
        self.add(child := f"cn=phone,{entry_of(lease.account.username)}", objectClass="device")
        attempt(lambda: mount.revoke(lease))
        assert not harness.accepts(lease.account) and mount.count_leases() == 1
        self.superuser.delete(child)
        wait_for("the next attempt", lambda: not mount.usernames())


ENGINES = f"cn=engines,{ADMINS}"
RESET_PASSWORD_RIGHT = "00299570-246d-11d0-a768-00aa006e0529"
NORMAL_ACCOUNT = "512"


class Samba(Directory):
    port = 636
    account_ldif = (
        f"objectClass: user\nuserAccountControl: {NORMAL_ACCOUNT}\n"
        'unicodePwd:: {{printf `"%s"` .Password | utf16le | base64}}'
    )

    def start(self) -> None:
        self.create_certificate("ca", "")
        self.create_certificate("server", "-CA ca.crt -CAkey ca.key -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE")
        paths = {"tls keyfile": "server.key", "tls certfile": "server.crt", "tls cafile": "ca.crt", "log file": "samba.log"}
        paths |= {"pid directory": "run", "ncalrpc dir": "rpc", "winbindd socket directory": "winbind", "xattr_tdb:file": "xattr.tdb"}
        options = [f"--option={name}={self.folder / path}" for name, path in paths.items()]
        options += ["--option=vfs objects=dfs_samba4 acl_xattr xattr_tdb", f"--targetdir={self.folder}", f"--adminpass={FIRST_PASSWORD}"]
        (self.folder / "etc").mkdir()
        (self.folder / "etc/smb.conf").touch()
        self.run_tool("domain", "provision", "--realm=SHOP.TEST", "--domain=SHOP", "--host-name=dc", "--dns-backend=NONE", *options)
        # The shared checks expect that a rotation ends the old password at once.
        self.serve(old_password_minutes=0)
        for unit in ACCOUNTS, ADMINS:
            self.add(unit, objectClass="organizationalUnit")
        for group in GROUP, ENGINES:
            self.add(group, objectClass="group")
        self.superuser.search(ENGINES, "(objectClass=*)", attributes=["objectSid"])
        engines = format_sid(self.superuser.response[0]["raw_attributes"]["objectSid"][0])
        for unit, rule in (ACCOUNTS, f"(A;CI;RPWPCRCCDCLCSD;;;{engines})"), (ADMINS, f"(OA;CI;CR;{RESET_PASSWORD_RIGHT};;PS)"):
            self.run_tool("dsacl", "set", f"--objectdn={unit}", f"--sddl={rule}")

    def run_tool(self, *arguments: str) -> None:
        command = ["/usr/bin/samba-tool", *arguments, f"--configfile={self.folder}/etc/smb.conf"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr

    def serve(self, old_password_minutes: int) -> None:
        self.stop()
        self.processes.clear()
        options = ["--option=server services=ldap", f"--option=old password allowed period={old_password_minutes}"]
        self.spawn(["/usr/sbin/samba", "--foreground", "--no-process-group", "--model=single", "-s", self.folder / "etc/smb.conf", *options])
        self.await_superuser("Administrator@shop.test")

    def create_admin(self, admin: Account) -> None:
        self.add(entry_of(admin.username), userPrincipalName=f"{admin.username}@shop.test", **self.account_attributes(admin))
        with self.lock:
            self.superuser.modify(ENGINES, {"member": [(ldap3.MODIFY_ADD, [entry_of(admin.username)])]})

    def account_attributes(self, account: Account) -> dict[str, Json]:
        return {"objectClass": "user", "userAccountControl": NORMAL_ACCOUNT, "unicodePwd": f'"{account.password}"'.encode("utf-16-le")}

    def address_fields(self, port: int) -> dict[str, Json]:
        return {"url": f"ldaps://127.0.0.1:{port}", "schema": "ad", "certificate": self.read_file("ca.crt")}

    def check_principal_name(self, harness: Harness) -> None:
        mount = harness.mount()
        mount.call("POST", "config", {"binddn": mount.admin.username, "upndomain": "shop.test", "userdn": BASE})
        mount.rotate_root()
        assert harness.accepts(mount.lease().account) and not harness.accepts(mount.admin)

    def check_loans_while_old_passwords_work(self, harness: Harness) -> None:
        self.serve(old_password_minutes=60)
        try:
            assert harness.accepts(harness.mount().add_static_role()), "one change has ended the old password"
            self.check_loans(harness)
        finally:
            self.serve(old_password_minutes=0)


SERVICES = {"openldap": Openldap, "samba": Samba}
