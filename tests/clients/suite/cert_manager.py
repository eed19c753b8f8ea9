"""cert-manager with the manifests of the manual."""

from pathlib import Path

from deployment import Deployment, read_manual
from kubernetes import Kubernetes
from service import wait_for


class CertManager:
    def __init__(self, deployment: Deployment, build: Path) -> None:
        self.deployment, self.kubernetes = deployment, Kubernetes(deployment)
        self.root = deployment.mount_pki("any")
        self.kubernetes.add_role("issuer", "vault://shop/vault", 'path "pki/sign/web" { capabilities = ["update"] }')
        self.kubernetes.start_operator(build)

    def check_manifests_of_the_manual(self) -> None:
        self.kubernetes.apply(read_manual("yaml", "kind: Issuer"))
        self.kubernetes.wait_until_ready("Issuer", "vault")
        self.verify("www")

    def check_key_types(self) -> None:
        for algorithm in ("ECDSA", "Ed25519"):
            self.request(algorithm.lower(), privateKey={"algorithm": algorithm})
            self.verify(algorithm.lower())

    def check_name_outside_the_role(self) -> None:
        self.request("outside", dnsNames=["bank.internal"])
        warning = self.kubernetes.wait_for_warning("outside")
        assert "Code: 400" in warning and "bank.internal" in warning, warning
        assert not self.kubernetes.read_secret("outside-tls")

    def check_failover(self) -> None:
        first_serial = self.verify("www")
        self.deployment.fail_over(lambda: self.request("election"))
        self.verify("election")
        # The certificate of 24 hours is now due five seconds after its creation.
        self.kubernetes.patch("Certificate", "www", spec={"renewBefore": "23h59m55s"})
        wait_for("the renewal", lambda: self.kubernetes.get("Certificate", "www")["status"]["revision"] > 1)
        assert self.verify("www") != first_serial

    def request(self, name: str, **changes: object) -> None:
        host = f"{name}.shop.internal"
        spec = self.kubernetes.get("Certificate", "www")["spec"] | {"secretName": f"{name}-tls", "commonName": host, "dnsNames": [host]}
        self.kubernetes.create("Certificate", name, spec=spec | changes)

    def verify(self, name: str) -> str:
        """Checks the Secret of a certificate, and returns its serial number."""
        self.kubernetes.wait_until_ready("Certificate", name)
        secret, run = self.kubernetes.read_secret(f"{name}-tls"), self.deployment.run
        assert secret["ca.crt"].strip() == self.root.strip()
        for key, text in secret.items():
            (self.deployment.folder / f"issued-{key}").write_text(text)
        host = f"{name}.shop.internal"
        run("openssl", "verify", "-CAfile", "issued-ca.crt", "-purpose", "sslserver", "-verify_hostname", host, "issued-tls.crt")
        show = ("openssl", "x509", "-in", "issued-tls.crt", "-noout")
        assert run(*show, "-pubkey") == run("openssl", "pkey", "-in", "issued-tls.key", "-pubout")
        serial = bytes.fromhex(run(*show, "-serial").removeprefix("serial=")).hex(":")
        assert self.deployment.read(f"pki/cert/{serial}")["certificate"].strip() == secret["tls.crt"].strip()
        return serial
