"""Stands in for Google and Azure. Vault has no setting for some of their addresses, so both servers get this mock as their proxy.
It answers every request itself, and opens no connection."""

import ssl
import threading
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import mocks
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from material import subject
from servers import Json

PORT = 8102
HOSTS = ("*.googleapis.com", "login.microsoftonline.com", "management.azure.com")
TENANT = "https://login.microsoftonline.com/shop"
MACHINE = "/subscriptions/11111111-1111-4111-8111-11111111111a/resourceGroups/web/providers/Microsoft.Compute/virtualMachines/one"
INSTANCE = {"id": "5", "name": "one", "zone": "zones/us-east1-b", "selfLink": "instances/one", "creationTimestamp": "2026-01-01T00:00:00Z"}
# By the name under which a case replaces the answer: the pattern of its paths, and the usual answer.
LOOKUPS: dict[str, tuple[str, Json]] = {
    "account": ("*/serviceAccounts/*", {"uniqueId": "7", "email": "ann@shop.iam.gserviceaccount.com", "projectId": "shop"}),
    "ancestry": ("*:getAncestry", {"ancestor": [{"resourceId": {"type": "project", "id": "shop"}}]}),
    "instance": ("*/instances/one", INSTANCE | {"status": "RUNNING", "labels": {"team": "web"}}),
    "instance_groups": (
        "*/aggregated/instanceGroups",
        {"items": {"zones/us-east1-b": {"instanceGroups": [{"name": "web", "zone": "zones/us-east1-b"}]}}},
    ),
    "members": ("*/instanceGroups/web/listInstances", {"items": [{"instance": "instances/one"}]}),
    "tenant": (
        "/shop/*openid-configuration",
        {
            "issuer": f"{TENANT}/v2.0",
            "jwks_uri": f"{mocks.URL}/keys",
            "authorization_endpoint": f"{TENANT}/oauth2/v2.0/authorize",
            "token_endpoint": f"{TENANT}/oauth2/v2.0/token",
        },
    ),
    "authority": ("/common/discovery/instance", {"tenant_discovery_endpoint": f"{TENANT}/v2.0/.well-known/openid-configuration"}),
    "machine": ("*/virtualMachines/one", {"id": MACHINE, "location": "north", "identity": {"principalId": "ann"}}),
    "identities": ("*/userAssignedIdentities", {"value": []}),
    "access_token": ("*/token", {"access_token": "a", "token_type": "Bearer", "expires_in": 3600}),
}


def certificate(material: dict[str, str], key_name: str) -> str:
    key, root_key = (load_pem_private_key(material[name].encode(), None) for name in (key_name, "root_key"))
    validity = (datetime.now(UTC) + timedelta(days=days) for days in (-1, 30))
    builder = x509.CertificateBuilder(subject("root"), subject("clouds"), key.public_key(), x509.random_serial_number(), *validity)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName(host) for host in HOSTS]), False)
    return builder.sign(root_key, hashes.SHA256()).public_bytes(Encoding.PEM).decode()


def start(material: dict[str, str], folder: Path) -> dict[str, str]:
    """Returns the variables that lead a server to this mock."""
    identity, root = folder / "clouds.pem", folder / "clouds-root.pem"
    identity.write_text(certificate(material, "leaf_key") + material["leaf_key"])
    root.write_text(material["root"])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(identity)
    certificates = {"first": certificate(material, "rsa_key")}
    mocks.LOOKUPS |= LOOKUPS | {"account_keys": ("*/metadata/x509/*", certificates), "google_certificates": ("*/v1/certs", certificates)}
    mocks.LOOKUPS["google_keys"] = "*/v3/certs", mocks.DOCUMENTS["/keys"]

    class Tunnel(BaseHTTPRequestHandler):
        def do_CONNECT(self) -> None:
            self.send_response_only(200)
            self.end_headers()
            with context.wrap_socket(self.connection, server_side=True) as connection:
                mocks.Handler(connection, self.client_address, self.server)

    threading.Thread(target=ThreadingHTTPServer(("127.0.0.1", PORT), Tunnel).serve_forever, daemon=True).start()
    return {"HTTPS_PROXY": f"http://127.0.0.1:{PORT}", "SSL_CERT_FILE": str(root), "SSL_CERT_DIR": str(folder)}
