"""A Kubernetes API server. The engine has the rights that the manual names, and creates an account, a role and a binding."""

import json
import ssl
import subprocess

from api_server import COMMANDS, PORT, TOKENS
from harness import Harness, Mount, attempt
from service import Account, Json, Write, wait_for
from tokens import TokenService, TokenSession

RBAC = "/apis/rbac.authorization.k8s.io/v1"
ACCOUNTS = "/api/v1/namespaces/shop/serviceaccounts"
SECRETS = "/api/v1/namespaces/shop/secrets"
READER = [{"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]}]
ENGINE = [
    {"apiGroups": [""], "resources": ["namespaces"], "verbs": ["get"]},
    {"apiGroups": [""], "resources": ["serviceaccounts", "serviceaccounts/token", "secrets"], "verbs": ["create", "delete"]},
    {"apiGroups": ["rbac.authorization.k8s.io"], "resources": ["rolebindings", "clusterrolebindings"], "verbs": ["create", "delete"]},
    {"apiGroups": ["rbac.authorization.k8s.io"], "resources": ["roles", "clusterroles"], "verbs": ["bind", "escalate", "create", "delete"]},
]


class Kubernetes(TokenService):
    engine, port, renews = "kubernetes", PORT, False
    token_header, guarded_path, root_token = "Authorization", "/api/v1/namespaces/shop/pods", "admin"

    def start(self) -> None:
        options = "-newkey rsa:2048 -nodes -keyout tls.key -out ca.crt -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
        subprocess.run(["openssl", "req", "-x509", *options.split()], cwd=self.folder, check=True, capture_output=True)
        (self.folder / "tokens").write_text(TOKENS)
        self.tls = ssl.create_default_context(cafile=self.folder / "ca.crt")
        for command in COMMANDS.values():
            self.spawn(command)
        wait_for("the API server", lambda: self.send("GET", "/readyz")[0] == 200)
        self.manage("POST", "/api/v1/namespaces", {"metadata": {"name": "shop", "labels": {"team": "shop"}}})
        for name, rules in ("engine", ENGINE), ("reader", READER):
            self.manage("POST", f"{RBAC}/clusterroles", {"metadata": {"name": name}, "rules": rules})
        self.engine_token = self.add_account("engine")

    def add_account(self, name: str) -> str:
        """Binds a new account to the cluster role of its name, and returns its token."""
        self.manage("POST", ACCOUNTS, {"metadata": {"name": name}})
        binding = {"roleRef": {"kind": "ClusterRole", "name": name}, "subjects": [{"kind": "ServiceAccount", "name": name, "namespace": "shop"}]}
        self.manage("POST", f"{RBAC}/clusterrolebindings", binding | {"metadata": {"name": name}})
        return str(self.manage("POST", f"{ACCOUNTS}/{name}/token", {"spec": {"expirationSeconds": 86400}})["status"]["token"])

    def create_admin(self, admin: Account) -> None:
        """The engine never changes its own account, so all mounts share it."""

    def connection(self, admin: Account, port: int, password_policy: str, username_template: str) -> list[Write]:
        login = {"kubernetes_ca_cert": self.read_file("ca.crt"), "service_account_jwt": self.engine_token, "disable_local_ca_jwt": True}
        return [Write("config", login | {"kubernetes_host": f"https://127.0.0.1:{port}"})]

    def dynamic_role(self, name: str, username_template: str) -> Write:
        role = {"allowed_kubernetes_namespaces": "shop", "generated_role_rules": json.dumps({"rules": READER})}
        return Write(f"roles/{name}", role | {"name_template": username_template})

    def request_account(self, mount: Mount, role: str) -> Json:
        return mount.call("POST", f"creds/{role}", {})

    def read_account(self, data: Json) -> Account:
        return Account(data["service_account_name"], data["service_account_token"])

    def log_in(self, account: Account) -> TokenSession | None:
        # The API server authorizes from a cache, which follows each change after a moment.
        exists = self.send("GET", f"{ACCOUNTS}/{account.username}")[0] == 200
        log_in = super().log_in
        wait_for("the cache of the API server", lambda: bool(log_in(account)) == exists, 5)
        return log_in(account)

    def usernames(self) -> set[str]:
        paths = ACCOUNTS, SECRETS, f"{RBAC}/roles", f"{RBAC}/rolebindings", f"{RBAC}/clusterroles", f"{RBAC}/clusterrolebindings"
        return {item["metadata"]["name"] for path in paths for item in self.manage("GET", path)["items"]}

    def check_selector_and_cluster_wide_binding(self, harness: Harness) -> None:
        mount = harness.mount()
        role = {"allowed_kubernetes_namespaces": "", "allowed_kubernetes_namespace_selector": "matchLabels: {team: shop}"}
        mount.call("POST", "roles/app", role | {"generated_role_rules": "", "kubernetes_role_name": "reader", "kubernetes_role_type": "clusterrole"})
        for namespace in "default", "missing":
            assert not attempt(lambda namespace=namespace: mount.call("POST", "creds/app", {"kubernetes_namespace": namespace}))
        selected = mount.call("POST", "creds/app", {"kubernetes_namespace": "shop"})
        harness.cluster.call("POST", "sys/leases/revoke", {"lease_id": selected["lease_id"], "sync": True})
        everywhere = {"kubernetes_namespace": "shop", "cluster_role_binding": True}
        assert not attempt(lambda: mount.call("POST", "creds/app", everywhere)), "a client has left the role's namespaces"
        mount.call("POST", "roles/app", {"allowed_kubernetes_namespaces": "*"})
        answer = mount.call("POST", "creds/app", everywhere)
        wait_for("the rights", lambda: self.send("GET", "/api/v1/pods", token=answer["data"]["service_account_token"])[0] == 200)
        harness.cluster.call("POST", "sys/leases/revoke", {"lease_id": answer["lease_id"], "sync": True})
        assert not mount.usernames()

    def check_existing_account(self, harness: Harness) -> None:
        mount = harness.mount()
        self.add_account("reader")
        mount.call("POST", "roles/app", {"name_template": "reader"})
        assert not attempt(mount.lease), "a request has taken over an existing account"
        mount.call("POST", "roles/app", {"generated_role_rules": "", "service_account_name": "reader"})
        ended, kept = mount.lease(), mount.lease()
        assert harness.accepts(ended.account)
        mount.revoke(ended)
        # The API server remembers a valid token for ten seconds.
        wait_for("the end of the token", lambda: self.send("GET", self.guarded_path, token=ended.account.password)[0] == 401)
        assert harness.accepts(kept.account)
        mount.revoke(kept)
        assert not self.manage("GET", SECRETS)["items"]


SERVICES = {"kubernetes": Kubernetes}
