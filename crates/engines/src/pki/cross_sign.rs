//! Signs content of other CAs with an issuer of this mount: root certificates, and CRLs that several servers
//! keep for one issuer.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};
use x509_cert::Certificate;
use x509_cert::crl::RevokedCert;
use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::BasicConstraints;
use x509_cert::serial_number::SerialNumber;

use super::authority::{Authority, subject_key_id};
use super::certificate::{OF_ISSUER, encode_octets, encode_time, encoding_error, issuer_extensions};
use super::crl;
use super::encoded::{self, CERTIFICATE_ISSUER, CERTIFICATE_SUBJECT, OriginalDer};
use super::key_pair::{self, RsaSignatureForm, pem_body};
use super::signing::find_signing_issuer;
use crate::transit::encode_pem;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::{Call, der};
use holdfast_base::runtime::{Pool, UnixTime};

pub(super) async fn sign_self_issued_at_root(call: Call<'_>) -> Result<Response> {
    let reference = super::signing::requested_issuer(call.request)?;
    sign_self_issued(call, &reference).await
}

/// Cross-signs a root certificate, so that clients that trust this issuer also trust that root. Only the issuer's name
/// and extensions change: certificates below that root find it by its key, which stays the same.
pub(super) async fn sign_self_issued(call: Call<'_>, reference: &str) -> Result<Response> {
    let request = call.request;
    let text = request.text("certificate")?.unwrap_or_default();
    let block = pem::parse(text).map_err(|_| Error::invalid("certificate could not be PEM-decoded"))?;
    let given = OriginalDer::<Certificate>::parse(block.contents());
    let given = given.map_err(|why| Error::invalid(format!("error parsing certificate: {why}")))?;
    let mut content = given.tbs_certificate.clone();
    if !content.get::<BasicConstraints>().ok().flatten().is_some_and(|(_, basic)| basic.ca) {
        return Err(Error::invalid("given certificate is not a CA certificate"));
    }
    if content.issuer != content.subject {
        return Err(Error::invalid("given certificate is not self-issued"));
    }
    let authority = Authority::load(call.txn).await?;
    let (id, issuer, key) = find_signing_issuer(&authority, reference)?;
    let own = issuer.certificate()?.tbs_certificate;
    let kinds = [&content, &own].map(|certificate| certificate.subject_public_key_info.algorithm.oid);
    if request.flag("require_matching_certificate_algorithms")? == Some(true) && kinds[0] != kinds[1] {
        return Err(Error::field(
            "require_matching_certificate_algorithms",
            "the keys of the certificate and of the issuer are of different types",
        ));
    }
    let form = RsaSignatureForm::default();
    content.version = x509_cert::Version::V3;
    content.signature = key.pair.algorithm(form)?;
    let mut extensions = content.extensions.take().unwrap_or_default();
    extensions.retain(|extension| !OF_ISSUER.contains(&extension.extn_id));
    extensions.extend(issuer_extensions(&authority.issuer_urls(id, Some(issuer))?, &subject_key_id(&own))?);
    content.extensions = Some(extensions);
    let pair = key.pair.clone();
    let (signer, subject) = (issuer.encoded_certificate()?.subject()?, given.subject()?);
    let sign =
        move || encoded::sign(&content, &[(CERTIFICATE_ISSUER, &signer), (CERTIFICATE_SUBJECT, &subject)], &pair, form);
    let signed = if key.pair.kind.is_rsa() { call.offload.run(Pool::Compute, sign).await } else { sign() }?;
    authority.note_unstored_certificate(call.txn, issuer).await?;
    Ok(Response::data(json!({
        "certificate": encode_pem("CERTIFICATE", &signed).trim_end(),
        "issuing_ca": issuer.pem(),
    })))
}

/// Merges several CRLs of the same issuer.
pub(super) async fn resign_crls(call: Call<'_>, reference: &str) -> Result<Response> {
    let authority = Authority::load(call.txn).await?;
    let own = authority.issuer(reference)?.1.certificate()?.tbs_certificate.subject_public_key_info;
    let mut revoked: BTreeMap<Vec<u8>, RevokedCert> = BTreeMap::new();
    let mut has_other_times = false;
    for (number, text) in call.request.list("crls")?.unwrap_or_default().into_iter().enumerate() {
        let unfit = move || Error::invalid(format!("failed decoding crl {number}: expected one list in PEM"));
        let block = pem::parse(text).map_err(|_| unfit())?;
        let list = der::decode_crl(block.contents()).map_err(|_| unfit())?;
        let signed = encoded::signed_part(block.contents())?;
        if !key_pair::is_signed(&own, list.signature_algorithm.oid, signed, list.signature.raw_bytes()) {
            return Err(Error::invalid(format!("CRL index: {number} was not signed by requested issuer")));
        }
        for entry in list.tbs_cert_list.revoked_certificates.unwrap_or_default() {
            let when = entry.revocation_date.to_unix_duration();
            let serial = entry.serial_number.as_bytes().to_vec();
            let known = revoked.get(&serial).map(|known| known.revocation_date.to_unix_duration());
            has_other_times |= known.is_some_and(|known| known != when);
            if known.is_none_or(|known| when < known) {
                revoked.insert(serial, RevokedCert { crl_entry_extensions: None, ..entry });
            }
        }
    }
    let response = sign_crl(&call, &authority, reference, revoked.into_values().collect(), Vec::new())?;
    Ok(match has_other_times {
        true => response.warn("The CRLs have different revocation times for some certificates: the first one is used."),
        false => response,
    })
}

/// Signs a CRL with the revocations of the request.
pub(super) async fn sign_requested_crl(call: Call<'_>, reference: &str) -> Result<Response> {
    let authority = Authority::load(call.txn).await?;
    let (mut revoked, mut seen) = (Vec::new(), BTreeSet::new());
    for (number, entry) in
        parse_object_list(call.request.data.get("revoked_certs"), "revoked_certs")?.iter().enumerate()
    {
        let wrong = |what: &str| Error::field("revoked_certs", &format!("entry {number}: {what}"));
        let serial = entry.get("serial_number").and_then(Value::as_str).unwrap_or_default();
        let serial = hex::decode(serial.replace([':', '.', '-', ' '], "")).ok().filter(|serial| !serial.is_empty());
        let serial = serial.ok_or_else(|| wrong("expected a serial_number such as 1a:2b"))?;
        if !seen.insert(serial.clone()) {
            return Err(wrong("duplicate serial_number"));
        }
        let when = entry.get("revocation_time").and_then(parse_time);
        let when = when.ok_or_else(|| wrong("expected a revocation_time such as 2026-01-01T00:00:00Z"))?;
        let more = parse_extensions(entry.get("extensions"))?;
        revoked.push(RevokedCert {
            serial_number: SerialNumber::new(&serial).map_err(encoding_error)?,
            revocation_date: encode_time(when)?,
            crl_entry_extensions: (!more.is_empty()).then_some(more),
        });
    }
    let more = parse_extensions(call.request.data.get("extensions"))?;
    sign_crl(&call, &authority, reference, revoked, more)
}

fn sign_crl(
    call: &Call<'_>,
    authority: &Authority,
    reference: &str,
    revoked: Vec<RevokedCert>,
    more: Vec<Extension>,
) -> Result<Response> {
    let request: &Request = call.request;
    let form = request.required_text("format")?.to_lowercase();
    let number = u64::try_from(request.integer("crl_number")?.unwrap_or(0));
    let number = number.map_err(|_| Error::invalid("crl_number parameter must be 0 or greater"))?;
    let base = match request.integer("delta_crl_base_number")? {
        None | Some(-1) => None,
        Some(base) => {
            let base = u64::try_from(base);
            Some(base.map_err(|_| Error::invalid("delta_crl_base_number parameter must be -1 or greater"))?)
        }
    };
    let life = request.duration("next_update")?.unwrap_or_default();
    if life.is_zero() {
        return Err(Error::invalid("next_update parameter must be greater than 0"));
    }
    let (id, issuer) = authority.issuer(reference)?;
    let content = crl::CrlContent { number, base, revoked, now: call.now, next: call.now.plus(life), more };
    let text = encode_pem("X509 CRL", &crl::sign(authority, id, issuer, content)?);
    Ok(Response::data(json!({ "crl": if form == "der" { pem_body(&text) } else { text } })))
}

/// Reads the field `extensions` of a CRL or of an entry: objects with an id and a base64 value.
fn parse_extensions(given: Option<&Value>) -> Result<Vec<Extension>> {
    const FIELD: &str = "extensions";
    // This server adds these itself: authority key id, CRL number, and delta CRL indicator.
    const RESERVED: [&str; 3] = ["2.5.29.35", "2.5.29.20", "2.5.29.27"];
    let mut made: Vec<Extension> = Vec::new();
    for entry in parse_object_list(given, FIELD)? {
        let text = |name: &str| entry.get(name).and_then(Value::as_str).unwrap_or_default();
        let id = ObjectIdentifier::new(text("id"));
        let id = id.map_err(|_| Error::field(FIELD, "expected an id such as 1.2.3.4"))?;
        if RESERVED.contains(&text("id")) || made.iter().any(|known| known.extn_id == id) {
            return Err(Error::field(FIELD, &format!("{id} is duplicate or reserved")));
        }
        let value = STANDARD.decode(text("value")).map_err(|_| Error::field(FIELD, "expected a value in base64"))?;
        let critical = match entry.get("critical") {
            Some(Value::Bool(critical)) => *critical,
            _ => holdfast_base::flag::parse(text("critical")).unwrap_or(false),
        };
        made.push(Extension { extn_id: id, critical, extn_value: encode_octets(&value)? });
    }
    Ok(made)
}

fn parse_object_list(given: Option<&Value>, field: &str) -> Result<Vec<Map<String, Value>>> {
    let wrong = || Error::field(field, "expected a list of objects");
    match given {
        None | Some(Value::Null) => Ok(Vec::new()),
        Some(Value::Array(entries)) => {
            entries.iter().map(|entry| entry.as_object().cloned().ok_or_else(wrong)).collect()
        }
        Some(_) => Err(wrong()),
    }
}

/// Reads a time from a text, or from seconds since 1970.
fn parse_time(value: &Value) -> Option<UnixTime> {
    match value {
        Value::String(text) => holdfast_base::time::parse_or_seconds(text).ok(),
        value => value.as_i64()?.checked_mul(1_000_000_000).map(UnixTime),
    }
}
