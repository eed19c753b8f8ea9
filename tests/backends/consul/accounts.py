"""A Consul server with ACLs. The name of an account is its accessor."""

import json
import os

from harness import Harness, Mount, attempt
from service import Account, Json, Write, wait_for
from tokens import TokenService


class Consul(TokenService):
    engine, port = "consul", 8500
    token_header, guarded_path = "X-Consul-Token", "/v1/kv/orders"

    def start(self) -> None:
        settings = {"acl": {"enabled": True, "default_policy": "deny"}, "disable_update_check": True, "log_level": "warn"}
        (self.folder / "consul.json").write_text(json.dumps(settings))
        self.spawn([f"{os.environ['HOLDFAST_PROGRAMS']}/bin/consul", "agent", "-dev", "-config-file=consul.json"])
        self.root_token = wait_for("Consul", self.bootstrap)
        self.manage("PUT", self.guarded_path, "a")
        for name, rules in ("reader", 'key "orders" { policy = "read" }'), ("engine", 'acl = "write"'):
            self.manage("PUT", "/v1/acl/policy", {"Name": name, "Rules": rules})

    def create_admin(self, admin: Account) -> None:
        self.engine_token = self.manage("PUT", "/v1/acl/token", {"Policies": [{"Name": "engine"}]})["SecretID"]

    def connection(self, admin: Account, port: int, password_policy: str, username_template: str) -> list[Write]:
        return [Write("config/access", {"address": f"127.0.0.1:{port}", "token": self.engine_token})]

    def dynamic_role(self, name: str, username_template: str) -> Write:
        return Write(f"roles/{name}", {"consul_policies": "reader"})

    def read_account(self, data: Json) -> Account:
        return Account(data["accessor"], data["token"])

    def usernames(self, description: str = "") -> set[str]:
        return {token["AccessorID"] for token in self.manage("GET", "/v1/acl/tokens") if description in token["Description"]}

    def usernames_of(self, mount: Mount) -> set[str]:
        return self.usernames(f" {mount.path}/creds/")

    def check_roles_and_identities(self, harness: Harness) -> None:
        mount = harness.mount()
        self.manage("PUT", "/v1/acl/role", {"Name": "readers", "Policies": [{"Name": "reader"}]})
        # Consul allows no list of datacenters on a local token.
        for is_local, identity, datacenters in (True, "web", {}), (False, "web:dc1,dc2", {"Datacenters": ["dc1", "dc2"]}):
            mount.call("POST", "roles/app", {"consul_roles": "readers", "service_identities": identity, "local": is_local})
            account = mount.lease().account
            token = self.manage("GET", f"/v1/acl/token/{account.username}")
            assert harness.accepts(account) and token["Local"] == is_local
            assert token["ServiceIdentities"] == [{"ServiceName": "web"} | datacenters]
        before = mount.usernames()
        mount.call("POST", "roles/app", {"consul_policies": "reader,missing"})
        assert not attempt(mount.lease) and mount.usernames() == before and len(before) == 2


SERVICES = {"consul": Consul}
