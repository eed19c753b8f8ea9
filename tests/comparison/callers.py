"""Creates the credentials and identities of the callers in subjects/, with the flaws that a case asks for."""

import json
import time
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from urllib.parse import parse_qsl, urlencode, urlsplit

import mocks
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from material import JwtSigner, base64url
from runner import Function
from servers import Json, Server

NAME_TYPES = {
    "dns": x509.DNSName,
    "email": x509.RFC822Name,
    "uri": x509.UniformResourceIdentifier,
    "ip": lambda text: x509.IPAddress(ip_address(text)),
}
PURPOSES = {"client": "1.3.6.1.5.5.7.3.2", "server": "1.3.6.1.5.5.7.3.1", "any": "2.5.29.37.0"}


def general_names(text: str) -> list[x509.GeneralName] | None:
    return [NAME_TYPES[kind](value) for kind, _, value in (name.partition(":") for name in text.split())] or None


def extensions(traits: Json) -> list[tuple[x509.ExtensionType, bool]]:
    is_ca = traits.get("is_ca", False)
    found: list[tuple[x509.ExtensionType, bool]] = [(x509.BasicConstraints(is_ca, traits.get("path_length") if is_ca else None), True)]
    found.append((x509.KeyUsage(True, False, False, False, False, traits.get("signs", is_ca), is_ca, False, False), True))
    if names := general_names(traits.get("names", "")):
        found.append((x509.SubjectAlternativeName(names), False))
    if "purpose" in traits:
        found.append((x509.ExtendedKeyUsage([x509.ObjectIdentifier(PURPOSES[traits["purpose"]])]), False))
    if "permitted" in traits or "excluded" in traits:
        found.append((x509.NameConstraints(*(general_names(traits.get(name, "")) for name in ("permitted", "excluded"))), True))
    if "extension" in traits:
        found.append((x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3.4"), b"\x0c\x03web"), traits["extension"] == "critical"))
    return found


class Callers:
    def __init__(self, material: dict[str, str], signer: JwtSigner) -> None:
        self.material, self.signer = material, signer
        names = ("root", "intermediate", "leaf", "other_root")
        self.keys = {name: load_pem_private_key(material[f"{name}_key"].encode(), None) for name in names}

    def functions(self) -> dict[str, Function]:
        own = {"flawed_jwt": self.jwt, "chain": self.chain, "with_csr": self.with_csr, "consent": self.consent}
        own |= {"identity": create_identity, "delete_identities": delete_identities}
        return own | {"answers": set_answers, "joined": join, "as_text": lambda _, value: json.dumps(value)}

    def jwt(self, _: Server, claims: Json) -> str:
        """The times count from now, and keep their type."""
        now = int(time.time())
        times = {name: type(claims[name])(now + int(claims[name])) for name in ("iat", "nbf", "exp", "auth_time") if claims.get(name)}
        header, payload, signature = self.signer.sign({"kid": "first", "typ": "JWT"}, claims | times).split(".")
        if claims.get("signature") == "none":
            header, signature = base64url(b'{"alg":"none"}'), ""
        elif claims.get("signature") == "foreign":
            signature = self.signer.sign({}, {}).split(".")[2]
        return f"{header}.{payload}.{signature}"

    def consent(self, server: Server, request: Json) -> str:
        """Lets the provider accept the user of a browser. Returns the query of the callback."""
        asked = dict(parse_qsl(urlsplit(request["url"]).query))
        token = self.jwt(server, {"nonce": asked.get("nonce")} | request["claims"])
        mocks.ANSWERS.setdefault("access_token", {"access_token": "a", "token_type": "Bearer", "id_token": token})
        return urlencode({"state": asked.get("state", "")} | request["callback"])

    def chain(self, server: Server, parts: Json) -> dict[str, str]:
        """Creates three certificates, and lets the client present the lower two. Returns the role's certificate and a CRL."""
        now, pems = datetime.now(UTC), {}
        names = {name: x509.Name.from_rfc4514_string(parts[name]["subject"]) for name in ("root", "intermediate", "leaf")}
        issuers = {"root": "root", "intermediate": "root", "leaf": "intermediate"}
        serials = {"root": 1, "intermediate": 2, "leaf": 3}
        for name, issuer in issuers.items():
            validity = (now + timedelta(days=days) for days in parts[name].get("days", (-1, 400)))
            builder = x509.CertificateBuilder(names[issuer], names[name], self.keys[name].public_key(), serials[name], *validity)
            for extension in extensions(parts[name]):
                builder = builder.add_extension(*extension)
            pems[name] = builder.sign(self.keys[parts[name].get("signer", issuer)], hashes.SHA256()).public_bytes(Encoding.PEM).decode()
        server.present_certificate("".join(pems[name] for name in parts["trust"]["sent"].split()) + self.material["leaf_key"])
        result = {"certificate": "".join(pems[name] for name in parts["trust"]["trusted"].split())}
        for moment in ("revoked", "revoked_later"):
            if name := parts["trust"].get(moment):
                crl = x509.CertificateRevocationListBuilder(names[issuers[name]], now - timedelta(days=1), now + timedelta(days=1))
                crl = crl.add_revoked_certificate(x509.RevokedCertificateBuilder(serials[name], now - timedelta(days=1)).build())
                result[moment] = crl.sign(self.keys[issuers[name]], hashes.SHA256()).public_bytes(Encoding.PEM).decode()
        return result

    def with_csr(self, _: Server, request: Json) -> Json:
        builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name.from_rfc4514_string(request["csr"]["subject"]))
        for extension in extensions(request["csr"]):
            builder = builder.add_extension(*extension)
        return request["fields"] | {"csr": builder.sign(self.keys["leaf"], hashes.SHA256()).public_bytes(Encoding.PEM).decode()}


def join(_: Server, objects: Json) -> Json:
    return {name: value for fields in objects for name, value in fields.items()}


def set_answers(_: Server, answers: Json) -> None:
    mocks.ANSWERS.clear()
    mocks.ANSWERS.update(answers)


def create_identity(server: Server, request: Json) -> None:
    """Creates the entity, the groups and the MFA enforcement that the caller meets at its login."""
    traits = request["traits"]
    if not traits:
        return
    accessor = server.require("GET", f"sys/auth/{request['mount']}")["data"]["accessor"]

    def create(kind: str, alias: str | None, **fields: Json) -> str:
        created = server.require("POST", f"identity/{kind}", fields)["data"]["id"]
        if alias:
            server.require("POST", f"identity/{kind}-alias", {"name": alias, "mount_accessor": accessor, "canonical_id": created})
        return created

    alias = request["alias"].upper() if traits.get("capitals") else request["alias"]
    entity = create("entity", alias, policies=["of-entity"], disabled=traits.get("disabled", False))
    internal = create("group", None, policies=["of-internal"], member_entity_ids=[entity])
    external = create("group", traits.get("group", "web"), policies=["of-external"], type="external")
    parent = create("group", None, policies=["of-parent"], member_group_ids=[external])
    targets = {"mount": {"auth_method_accessors": [accessor]}, "entity": {"identity_entity_ids": [entity]}}
    groups = {"internal": internal, "external": external, "parent": parent}
    targets |= {name: {"identity_group_ids": [group]} for name, group in groups.items()}
    if "mfa" in traits:
        server.require("POST", "identity/mfa/login-enforcement/drawn", targets[traits["mfa"]] | {"mfa_method_ids": [request["method"]]})


def delete_identities(server: Server, _: Json) -> None:
    """Keeps a long run fast: the end of each mount searches all entities and groups."""
    for folder in ("identity/group/id", "identity/entity/id"):
        for name in server.send("LIST", folder)[1].get("data", {}).get("keys", []):
            server.require("DELETE", f"{folder}/{name}")
