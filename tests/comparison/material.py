"""Creates the keys, certificates and tokens that all servers get. A sample names them as `${root}`, `${csr}` and so on."""

import base64
import json
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat, load_pem_private_key
from servers import Json

PrivateKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey
NAMES = x509.SubjectAlternativeName([x509.DNSName("csr.example.com"), x509.IPAddress(ip_address("127.0.0.1"))])
ALL_NAMES = x509.SubjectAlternativeName(
    [*NAMES, x509.RFC822Name("ann@example.com"), x509.UniformResourceIdentifier("spiffe://example.com/a")]
)
# A server can lose only what a document contains. So these documents have every attribute that Vault knows.
WITH_ALL_ATTRIBUTES = ("full_csr", "other_root")


def create() -> dict[str, str]:
    keys = {name: ec.generate_private_key(ec.SECP256R1()) for name in ("root", "intermediate", "other_root", "leaf")}
    material = {}
    for name, issuer in (("root", "root"), ("other_root", "other_root"), ("intermediate", "root"), ("leaf", "intermediate")):
        material[name] = certificate(name, keys[name], issuer, keys[issuer])
    others = {"rsa": rsa.generate_private_key(65537, 2048), "ed25519": ed25519.Ed25519PrivateKey.generate()}
    for name, key in (keys | others).items():
        material |= key_encodings(name, key)
    request = x509.CertificateSigningRequestBuilder().subject_name(subject("csr")).add_extension(NAMES, False)
    material["csr"] = request.sign(keys["leaf"], hashes.SHA256()).public_bytes(Encoding.PEM)
    request = x509.CertificateSigningRequestBuilder().subject_name(subject("full_csr")).add_extension(ALL_NAMES, False)
    material["full_csr"] = request.sign(keys["leaf"], hashes.SHA256()).public_bytes(Encoding.PEM)
    material["next_month"] = f"{datetime.now(UTC) + timedelta(days=30):%Y-%m-%dT%H:%M:%SZ}".encode()
    return {name: value.decode().strip() for name, value in material.items()}


def key_encodings(name: str, key: PrivateKey) -> dict[str, bytes]:
    return {
        f"{name}_key": key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()),
        f"{name}_public": key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo),
        f"{name}_ssh_key": key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()),
        f"{name}_ssh_public": key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH) + b" ann@desk",
    }


def subject(name: str) -> x509.Name:
    text = f"CN={name.replace('_', '-')}.example.com,OU=alpha,O=alpha"
    if name in WITH_ALL_ATTRIBUTES:
        text = f"UID=ann,2.5.4.5=77,{text},2.5.4.17=1011,STREET=Main Street,L=Town,ST=North,C=NL"
    return x509.Name.from_rfc4514_string(text)


def certificate(name: str, key: PrivateKey, issuer: str, issuer_key: PrivateKey) -> bytes:
    now, is_ca = datetime.now(UTC), name != "leaf"
    validity = now - timedelta(days=1), now + timedelta(days=400)
    builder = (
        x509.CertificateBuilder(subject(issuer), subject(name), key.public_key(), x509.random_serial_number(), *validity)
        .add_extension(x509.BasicConstraints(is_ca, None), True)
        .add_extension(x509.KeyUsage(True, False, False, False, False, is_ca, is_ca, False, False), True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key()), False)
    )
    if not is_ca:
        builder = builder.add_extension(NAMES, False)
    return builder.sign(issuer_key, hashes.SHA256()).public_bytes(Encoding.PEM)


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class JwtSigner:
    """Signs with `${rsa_key}`."""

    def __init__(self, material: dict[str, str]) -> None:
        key = load_pem_private_key(material["rsa_key"].encode(), None)
        assert isinstance(key, rsa.RSAPrivateKey)
        self.key = key
        self.jwk = {"kty": "RSA", "e": "AQAB", "n": base64url(key.public_key().public_numbers().n.to_bytes(256))}

    def sign(self, header: Json, claims: Json) -> str:
        parts = header | {"alg": "RS256"}, claims
        text = ".".join("" if part is None else base64url(json.dumps(part).encode()) for part in parts)
        return f"{text}.{base64url(self.key.sign(text.encode(), padding.PKCS1v15(), hashes.SHA256()))}"
