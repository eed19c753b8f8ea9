"""External Secrets Operator with the manifests of the manual, and the differences from Vault that the manual names."""

import http.client
from contextlib import closing
from pathlib import Path

from deployment import Deployment, read_manual
from kubernetes import Kubernetes
from service import Json, wait_for

POLICY = """
    path "secret/data/*" { capabilities = ["read", "list"] }
    path "secret/metadata/*" { capabilities = ["read", "list"] }
    path "secret/data/pushed" { capabilities = ["create", "read", "update"] }
    path "secret/metadata/pushed" { capabilities = ["create", "read", "update"] }
    path "secret/data/team/*" { capabilities = ["deny"] }
    path "secret/metadata/team/*" { capabilities = ["deny"] }
"""


class ExternalSecrets:
    def __init__(self, deployment: Deployment, build: Path) -> None:
        self.deployment, self.kubernetes = deployment, Kubernetes(deployment)
        for path in ("app", "shop/mail", "shop/eu/payment", "team/private"):
            deployment.write(f"secret/data/{path}", data={"password": f"of {path}"})
        self.kubernetes.add_role("web", "vault", POLICY)
        self.kubernetes.start_operator(build, "--metrics-addr=0")

    def check_manifests_of_the_manual(self) -> None:
        self.kubernetes.apply(read_manual("yaml", "kind: SecretStore"))
        self.kubernetes.wait_until_ready("SecretStore", "vault")
        self.expect_secret("app", {"password": "of app"})

    def check_refresh(self) -> None:
        self.kubernetes.patch("ExternalSecret", "app", spec={"refreshInterval": "1s"})
        # The patch itself causes one read, so only a second change proves the refresh.
        for password in ("second", "third"):
            self.deployment.write("secret/data/app", data={"password": password})
            self.expect_secret("app", {"password": password})

    def check_find_below_a_path(self) -> None:
        self.request("found", {"find": {"path": "shop", "name": {"regexp": ".*"}}})
        self.expect_secret("found", {"shop_mail": '{"password":"of shop/mail"}', "shop_eu_payment": '{"password":"of shop/eu/payment"}'})

    def check_push(self) -> None:
        self.kubernetes.create("Secret", "source", stringData={"key": "first"})
        spec = {
            "refreshInterval": "1s",
            "secretStoreRefs": [{"name": "vault"}],
            "selector": {"secret": {"name": "source"}},
            "data": [{"match": {"secretKey": "key", "remoteRef": {"remoteKey": "pushed", "property": "key"}}}],
        }
        self.kubernetes.create("PushSecret", "source", spec=spec)
        self.expect_pushed("first")

    def check_denied_secret(self) -> None:
        self.request("denied", {"extract": {"key": "team/private"}})
        self.expect_failure("denied", "Code: 403")

    def check_difference_unknown_namespace(self) -> None:
        self.copy_store("in-admin", namespace="admin")
        self.expect_failure("in-admin", "Code: 403", "permission denied")

    def check_difference_denied_folder_fails_find(self) -> None:
        self.request("all", {"find": {"name": {"regexp": "mail"}}})
        self.expect_failure("all", "Code: 403", "secret/metadata/team")

    def check_difference_numbers_keep_their_text(self) -> None:
        # Python's JSON would drop the zero.
        cluster = self.deployment.cluster
        with closing(http.client.HTTPConnection("127.0.0.1", cluster.port)) as connection:
            connection.request("POST", "/v1/secret/data/price", '{"data": {"price": 1.50}}', {"X-Vault-Token": cluster.root_token})
            assert connection.getresponse().status == 200
        # `extract` would drop it too.
        data = [{"secretKey": "price", "remoteRef": {"key": "price", "property": "price"}}]
        self.kubernetes.create("ExternalSecret", "price", spec={"secretStoreRef": {"name": "vault"}, "data": data})
        self.expect_secret("price", {"price": "1.50"})

    def check_difference_find_in_data_path(self) -> None:
        self.copy_store("with-data", path="secret/data")
        self.kubernetes.wait_until_ready("SecretStore", "with-data")
        self.request("below-data", {"find": {"path": "shop", "name": {"regexp": ".*"}}}, "with-data")
        self.expect_failure("below-data", "Code: 405")

    def check_failover(self) -> None:
        self.deployment.fail_over(lambda: self.request("during-election", {"extract": {"key": "shop/mail"}}))
        self.expect_secret("during-election", {"password": "of shop/mail"})
        self.deployment.write("secret/data/app", data={"password": "after the failover"})
        self.expect_secret("app", {"password": "after the failover"})
        self.kubernetes.patch("Secret", "source", stringData={"key": "second"})
        self.expect_pushed("second")

    def request(self, name: str, source: Json, store: str = "vault") -> None:
        self.kubernetes.create("ExternalSecret", name, spec={"secretStoreRef": {"name": store}, "dataFrom": [source]})

    def copy_store(self, name: str, **changes: str) -> None:
        vault = self.kubernetes.get("SecretStore", "vault")["spec"]["provider"]["vault"]
        self.kubernetes.create("SecretStore", name, spec={"provider": {"vault": vault | changes}})

    def expect_secret(self, name: str, data: dict[str, str]) -> None:
        wait_for(f"{data} in the Secret {name}", lambda: self.kubernetes.read_secret(name) == data)

    def expect_pushed(self, value: str) -> None:
        cluster = self.deployment.cluster
        wait_for("the push", lambda: cluster.poll(cluster.port, "secret/data/pushed").get("data", {}).get("data") == {"key": value})

    def expect_failure(self, name: str, *texts: str) -> None:
        warning = self.kubernetes.wait_for_warning(name)
        assert all(text in warning for text in texts), warning
        assert not self.kubernetes.read_secret(name)
