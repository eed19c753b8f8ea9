"""A Nomad server with ACLs, and no client: that would ask the metadata services of clouds. The name of an account is its accessor."""

import json
import os

from harness import Harness, Lease, Mount, attempt
from service import Account, Json, Write, wait_for
from tokens import TokenService


class Nomad(TokenService):
    engine, port = "nomad", 4646
    token_header, guarded_path = "X-Nomad-Token", "/v1/jobs"

    def start(self) -> None:
        settings = {
            "data_dir": str(self.folder / "data"),
            "bind_addr": "127.0.0.1",
            "advertise": dict.fromkeys(["http", "rpc", "serf"], "127.0.0.1"),
            "server": {"enabled": True, "bootstrap_expect": 1},
            "acl": {"enabled": True},
            "consul": {"auto_advertise": False, "server_auto_join": False, "client_auto_join": False},
            "limits": {"http_max_conns_per_client": 0},
            "disable_update_check": True,
        }
        (self.folder / "nomad.json").write_text(json.dumps(settings))
        self.spawn([f"{os.environ['HOLDFAST_ACCOUNTS']}/nomad/bin/nomad", "agent", "-config=nomad.json"])
        self.root_token = wait_for("Nomad", self.bootstrap)
        self.manage("PUT", "/v1/acl/policy/reader", {"Name": "reader", "Rules": 'namespace "default" { policy = "read" }'})

    def create_admin(self, admin: Account) -> None:
        self.engine_token = self.manage("PUT", "/v1/acl/token", {"Type": "management"})["SecretID"]

    def connection(self, admin: Account, port: int, password_policy: str, username_template: str) -> list[Write]:
        return [Write("config/access", {"address": f"http://127.0.0.1:{port}", "token": self.engine_token})]

    def dynamic_role(self, name: str, username_template: str) -> Write:
        return Write(f"role/{name}", {"policies": "reader"})

    def read_account(self, data: Json) -> Account:
        return Account(data["accessor_id"], data["secret_id"])

    def usernames(self, name: str = "") -> set[str]:
        return {token["AccessorID"] for token in self.manage("GET", "/v1/acl/tokens") if name in token["Name"]}

    def usernames_of(self, mount: Mount) -> set[str]:
        return self.usernames(f" {mount.path}/creds/")

    def lease_deleted_token(self, mount: Mount, is_global: bool) -> Lease:
        mount.call("POST", "role/app", {"type": "management", "policies": "", "global": is_global})
        lease = mount.lease()
        token = self.manage("GET", path := f"/v1/acl/token/{lease.account.username}")
        assert (token["Type"], token["Global"]) == ("management", is_global)
        self.manage("DELETE", path)
        return lease

    def check_token_that_an_operator_has_deleted(self, harness: Harness) -> None:
        mount = harness.mount()
        mount.revoke(self.lease_deleted_token(mount, is_global=False))
        assert mount.count_leases() == 0

    def check_new_global_token_that_the_region_lacks(self, harness: Harness) -> None:
        mount = harness.mount()
        lease = self.lease_deleted_token(mount, is_global=True)
        attempt(lambda: mount.revoke(lease))
        assert mount.count_leases() == 1


SERVICES = {"nomad": Nomad}
