"""Decodes certificates, keys and tokens, and masks random values. Otherwise the control would drop them whole."""

import base64
import json
import re
from datetime import datetime
from functools import lru_cache
from urllib.parse import parse_qsl, urlsplit

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from servers import Json

PEM = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END \1-----", re.DOTALL)
MASKS = {
    "<uuid>": re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"),
    "<serial>": re.compile(r"([0-9a-f]{2}[:-]){15,}[0-9a-f]{2}"),
    r"<\1 token>": re.compile(r"\b(hv[sb])\.[\w.-]{20,}"),
    r"\1_<id>": re.compile(r"\b([a-z_-]+)_[0-9a-f]{8}\b"),
    "<server>": re.compile(r"127\.0\.0\.1:82\d0"),
    "<audit log>": re.compile(r"/[\w/.-]+/audit/[\w-]+\.log"),
    "<name>": re.compile(r"\bn[0-9a-f]{10}"),
}
# The control would drop these too, but a mask saves its requests.
RANDOM_FIELDS = {"accessor", "lease_id", "barcode", "secret"}


def mask(text: str) -> str:
    for replacement, pattern in MASKS.items():
        text = pattern.sub(replacement, text)
    return text


@lru_cache(maxsize=1024)
def decode(text: str, field: str) -> Json:
    if text and field in RANDOM_FIELDS:
        return "<random>"
    try:
        return decode_text(text)
    except (ValueError, UnsupportedAlgorithm, x509.DuplicateExtension) as error:
        return f"<malformed: {error}>"


def decode_text(text: str) -> Json:
    if blocks := PEM.findall(text):
        decoded = [{"label": label} | decode_der(base64.b64decode(content)) for label, content in blocks]
        return {"pem": decoded, "final_newline": text.endswith("\n")}
    if re.fullmatch(r"M[A-Za-z0-9+/]{60,}=*", text) and len(text) % 4 == 0 and (der := decode_der(base64.b64decode(text))):
        return {"der": der}
    if parts := re.fullmatch(r"((?:ssh|ecdsa|rsa)-\S+) (AAAA\S+)(.*)", text, re.DOTALL):
        return {"algorithm": parts[1], "comment": parts[3]} | decode_ssh(f"{parts[1]} {parts[2]}", base64.b64decode(parts[2]))
    if parts := re.fullmatch(r"(eyJ[\w-]+)\.([\w-]+)\.[\w-]+", text):
        return {name: json.loads(base64.urlsafe_b64decode(part + "==")) for name, part in zip(("header", "claims"), parts.groups())}
    if re.fullmatch(r"2\d{3}-\d\d-\d\dT[\d:.]+(Z|[+-][\d:]+)", text):
        return datetime.fromisoformat(text)
    if re.match(r"(otpauth|https?)://\S+\?", text):
        return {"address": text.partition("?")[0], "query": dict(parse_qsl(urlsplit(text).query))}
    if parts := re.fullmatch(r"(vault:v\d+:)\S+", text):
        return parts[1]
    return mask(text)


def decode_der(der: bytes) -> Json:
    for decoder in (decode_certificate, decode_request, decode_crl, decode_private_key, decode_public_key):
        try:
            return decoder(der)
        except ValueError:
            continue
    return {}


def decode_certificate(der: bytes) -> Json:
    certificate = x509.load_der_x509_certificate(der)
    return signed_parts(certificate) | {
        "subject": certificate.subject.rfc4514_string(),
        "issuer": certificate.issuer.rfc4514_string(),
        "key": key_type(certificate.public_key()),
        "not_before": certificate.not_valid_before_utc,
        "not_after": certificate.not_valid_after_utc,
    }


def decode_request(der: bytes) -> Json:
    request = x509.load_der_x509_csr(der)
    return signed_parts(request) | {"subject": request.subject.rfc4514_string(), "key": key_type(request.public_key())}


def decode_crl(der: bytes) -> Json:
    crl = x509.load_der_x509_crl(der)
    entries = [{"time": entry.revocation_date_utc, "extensions": extensions(entry.extensions)} for entry in crl]
    return signed_parts(crl) | {"issuer": crl.issuer.rfc4514_string(), "next_update": crl.next_update_utc, "entries": entries}


def decode_private_key(der: bytes) -> Json:
    key = serialization.load_der_private_key(der, None, unsafe_skip_rsa_key_validation=True)
    # Only in PKCS #8 does a sequence follow version 0.
    return {"key": key_type(key), "pkcs8": b"\x02\x01\x00\x30" in der[:8]}


def decode_public_key(der: bytes) -> Json:
    return {"key": key_type(serialization.load_der_public_key(der))}


def key_type(key: object) -> str:
    return f"{type(key).__name__} {getattr(key, 'key_size', '')}"


class Complete(dict[str, Json]):
    """An object in which a field that only Holdfast has is a difference too."""


def signed_parts(signed: x509.Certificate | x509.CertificateSigningRequest | x509.CertificateRevocationList) -> Json:
    digest = getattr(signed.signature_hash_algorithm, "name", "")
    return {"signature": f"{signed.signature_algorithm_oid.dotted_string} {digest}", "extensions": extensions(signed.extensions)}


def extensions(found: x509.Extensions) -> Complete:
    decoded = Complete()
    for extension in found:
        value = extension.value
        name = extension.oid.dotted_string if isinstance(value, x509.UnrecognizedExtension) else type(value).__name__
        if isinstance(value, x509.SubjectKeyIdentifier | x509.AuthorityKeyIdentifier):
            text = (value.key_identifier or b"").hex(":")
        elif isinstance(value, x509.SubjectAlternativeName | x509.ExtendedKeyUsage):
            text = " ".join(sorted(map(repr, value)))
        else:
            text = re.sub(r"\w+=(False|None),? ?", "", repr(value))
        decoded[name] = ("critical " if extension.critical else "") + text
    return decoded


def decode_ssh(text: str, blob: bytes) -> Json:
    identity = serialization.load_ssh_public_identity(text.encode())
    if not isinstance(identity, serialization.SSHCertificate):
        return {"key": key_type(identity)}
    return {
        "key": key_type(identity.public_key()),
        "type": identity.type.name,
        "key_id": identity.key_id.decode(),
        "principals": sorted(name.decode() for name in identity.valid_principals),
        "valid_after": identity.valid_after,
        "valid_before": identity.valid_before,
        "critical_options": repr(identity.critical_options),
        "extensions": repr(identity.extensions),
        "signature": re.findall(rb"ssh-rsa|ssh-ed25519|rsa-sha2-\d+|ecdsa-sha2-nistp\d+", blob)[-1].decode(),
    }
