"""A real Kubernetes API server with one operator, and a login for the service accounts in its namespace `shop`."""

import base64
import http.client
import json
import re
import ssl
from contextlib import closing, suppress
from pathlib import Path

from api_server import COMMANDS, PORT, TOKENS
from deployment import Deployment
from service import PATIENCE_SECONDS, Json, wait_for

NAMESPACE = "shop"


class KubernetesError(Exception):
    pass


class Kubernetes:
    def __init__(self, deployment: Deployment) -> None:
        self.deployment = deployment
        self.tls = ssl.create_default_context(cafile=deployment.certificate)
        # The path of the objects of each kind.
        self.paths = {kind: f"/api/v1/namespaces/{NAMESPACE}/{kind.lower()}s" for kind in ("Secret", "ServiceAccount", "Event")}
        (deployment.folder / "tokens").write_text(TOKENS)
        for name, command in COMMANDS.items():
            deployment.spawn(name, command)
        wait_for("the Kubernetes API server", self.is_ready)
        self.send("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
        self.create("Secret", "vault-ca", stringData={"ca.crt": deployment.certificate.read_text()})
        self.enable_login()

    def is_ready(self) -> bool:
        with suppress(OSError, KubernetesError):
            return self.send("GET", "/readyz") == b"ok"
        return False

    def enable_login(self) -> None:
        self.create("ServiceAccount", "reviewer")
        binding = {
            "metadata": {"name": "reviewer"},
            "roleRef": {"kind": "ClusterRole", "name": "system:auth-delegator"},
            "subjects": [{"kind": "ServiceAccount", "name": "reviewer", "namespace": NAMESPACE}],
        }
        self.send("POST", "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", binding)
        token = json.loads(self.send("POST", f"{self.paths['ServiceAccount']}/reviewer/token", {"spec": {}}))["status"]["token"]
        self.deployment.write("sys/auth/kubernetes", type="kubernetes")
        self.deployment.write(
            "auth/kubernetes/config",
            kubernetes_host=f"https://127.0.0.1:{PORT}",
            kubernetes_ca_cert=self.deployment.certificate.read_text(),
            token_reviewer_jwt=token,
        )

    def add_role(self, name: str, audience: str, policy: str) -> None:
        """Creates a service account, a role and a policy with this name."""
        self.create("ServiceAccount", name)
        self.deployment.write(f"sys/policies/acl/{name}", policy=policy)
        bounds = {"bound_service_account_names": name, "bound_service_account_namespaces": NAMESPACE, "audience": audience}
        self.deployment.write(f"auth/kubernetes/role/{name}", token_policies=name, **bounds)

    def start_operator(self, build: Path, *flags: str) -> None:
        definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
        for file in sorted((build / "definitions").iterdir()):
            created = json.loads(self.send("POST", definitions, file.read_text(), "application/yaml"))
            spec, path = created["spec"], f"{definitions}/{created['metadata']['name']}"
            version = next(version["name"] for version in spec["versions"] if version["storage"])
            self.paths[spec["names"]["kind"]] = f"/apis/{spec['group']}/{version}/namespaces/{NAMESPACE}/{spec['names']['plural']}"
            wait_for(path, lambda path=path: has_condition(json.loads(self.send("GET", path)), "Established"))
        server = {"server": f"https://127.0.0.1:{PORT}", "certificate-authority": str(self.deployment.certificate)}
        configuration = {
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "admin", "user": {"token": "admin"}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "current-context": "test",
        }
        (self.deployment.folder / "kubeconfig").write_text(json.dumps(configuration))
        self.deployment.spawn("operator", [build / "program", *flags], KUBECONFIG="kubeconfig")

    def apply(self, manifests: str) -> None:
        for manifest in manifests.split("---\n"):
            [kind] = re.findall(r"^kind: (\w+)$", manifest, re.MULTILINE)
            self.send("POST", f"{self.paths[kind]}?fieldValidation=Strict", manifest, "application/yaml")

    def create(self, kind: str, name: str, **fields: Json) -> None:
        version = self.paths[kind].split("/namespaces/")[0].split("/", 2)[2]
        body = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}
        self.send("POST", f"{self.paths[kind]}?fieldValidation=Strict", body)

    def patch(self, kind: str, name: str, **fields: Json) -> None:
        self.send("PATCH", f"{self.paths[kind]}/{name}?fieldValidation=Strict", fields, "application/merge-patch+json")

    def get(self, kind: str, name: str) -> Json:
        """Returns an empty object if there is none."""
        return next(iter(self.select(kind, f"metadata.name={name}")), {})

    def select(self, kind: str, selector: str) -> list[Json]:
        return json.loads(self.send("GET", f"{self.paths[kind]}?fieldSelector={selector}"))["items"]

    def read_secret(self, name: str) -> dict[str, str]:
        return {key: base64.b64decode(value).decode() for key, value in self.get("Secret", name).get("data", {}).items()}

    def wait_until_ready(self, kind: str, name: str) -> None:
        wait_for(f"the {kind} {name}", lambda: has_condition(self.get(kind, name), "Ready"))

    def wait_for_warning(self, name: str) -> str:
        """Returns the first warning that `kubectl describe` shows for the object."""
        return wait_for(f"a warning for {name}", lambda: self.select("Event", f"involvedObject.name={name},type=Warning"))[0]["message"]

    def send(self, method: str, path: str, body: Json = None, content_type: str = "application/json") -> bytes:
        content = None if body is None else (body if isinstance(body, str) else json.dumps(body)).encode()
        with closing(http.client.HTTPSConnection("127.0.0.1", PORT, timeout=PATIENCE_SECONDS, context=self.tls)) as connection:
            connection.request(method, path, content, {"Authorization": "Bearer admin", "Content-Type": content_type})
            response = connection.getresponse()
            answer = response.read()
        if response.status >= 300:
            raise KubernetesError(f"{method} {path} got {response.status}: {answer.decode()}")
        return answer


def has_condition(resource: Json, name: str) -> bool:
    conditions = resource.get("status", {}).get("conditions") or []
    return any(condition["type"] == name and condition["status"] == "True" for condition in conditions)
