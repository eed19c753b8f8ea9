//! Asks the service of a CA at each login whether the client's certificate is revoked (OCSP, RFC 6960).

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use sha1::{Digest, Sha1};
use x509_cert::Certificate;
use x509_cert::der::asn1::{Null, ObjectIdentifier, OctetString};
use x509_cert::der::{Any, Decode, Encode, Reader, SliceReader};
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage};
use x509_cert::spki::AlgorithmIdentifierOwned;
use x509_ocsp::{
    BasicOcspResponse, CertId, CertStatus, OcspRequest, OcspResponse, OcspResponseStatus, SingleResponse, TbsRequest,
};

use super::client_cert::ClientCert;
use super::role::Role;
use crate::http_client;
use holdfast_backend::ExternalContext;
use holdfast_backend::der::decode;
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_backend::signature::is_signed;
use holdfast_base::runtime::UnixTime;
use holdfast_outbound::TransportError;

/// Deadline for the answer of one service.
const PATIENCE: Duration = Duration::from_secs(5);

/// Maximum number of services that one login asks.
const SERVERS_MAX: usize = 5;

/// Maximum number of further certificates that are read. One of them may be the issuer of the client's certificate.
const CHAIN_MAX: usize = 10;

/// Accepted difference between the clocks of the service and of this server.
pub(super) const SKEW: Duration = Duration::from_secs(300);

/// Maximum age of an answer that has no time of the next update, if the role sets no maximum.
const FRESH: Duration = Duration::from_secs(3600);

const SHA1: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.14.3.2.26");
const OCSP_SIGNING: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.9");

/// The OCSP settings of a role.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Settings {
    pub enabled: bool,
    /// Further certificates in PEM that may sign answers. They also name the CA if the role has only the client's
    /// certificate.
    ca_certificates: String,
    /// Services to ask instead of those in the certificate.
    servers_override: Vec<String>,
    /// The login succeeds if no service gives an answer.
    fail_open: bool,
    /// All services must confirm that the certificate is valid.
    query_all_servers: bool,
    this_update_max_age: Duration,
    max_retries: i64,
}

impl Settings {
    /// Returns Vault's defaults, which clients expect to read back.
    pub(super) fn of_new_role() -> Settings {
        Settings { max_retries: 4, ..Settings::default() }
    }

    /// Changes the fields that the request gives.
    pub(super) fn apply_fields(&mut self, request: &Request) -> Result<()> {
        for (field, flag) in [
            ("ocsp_enabled", &mut self.enabled),
            ("ocsp_fail_open", &mut self.fail_open),
            ("ocsp_query_all_servers", &mut self.query_all_servers),
        ] {
            *flag = request.flag(field)?.unwrap_or(*flag);
        }
        if let Some(given) = request.text("ocsp_ca_certificates")? {
            let decoded = STANDARD.decode(given.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            self.ca_certificates = decoded.unwrap_or(given);
            if !self.ca_certificates.trim().is_empty() && parse_certificates(&self.ca_certificates).is_empty() {
                return Err(Error::field("ocsp_ca_certificates", "expected certificates in PEM"));
            }
        }
        if let Some(given) = request.list("ocsp_servers_override")? {
            for server in &given {
                holdfast_outbound::Address::parse(server)
                    .map_err(|reason| Error::field("ocsp_servers_override", &reason))?;
            }
            self.servers_override = given;
        }
        self.this_update_max_age = request.duration("ocsp_this_update_max_age")?.unwrap_or(self.this_update_max_age);
        self.max_retries = request.integer("ocsp_max_retries")?.unwrap_or(self.max_retries);
        Ok(())
    }

    /// Adds the fields to the data that a read of the role returns.
    pub(super) fn add_to_json(&self, data: &mut Map<String, Value>) {
        for (field, value) in [
            ("ocsp_ca_certificates", json!(self.ca_certificates)),
            ("ocsp_enabled", json!(self.enabled)),
            ("ocsp_fail_open", json!(self.fail_open)),
            ("ocsp_max_retries", json!(self.max_retries)),
            ("ocsp_query_all_servers", json!(self.query_all_servers)),
            ("ocsp_servers_override", json!(Some(&self.servers_override).filter(|servers| !servers.is_empty()))),
            ("ocsp_this_update_max_age", json!(self.this_update_max_age.as_secs())),
        ] {
            data.insert(field.into(), value);
        }
    }
}

/// The question for [`ask`] about the client's certificate.
///
/// # Errors
/// 400 if the certificate cannot be read or its CA is unknown.
pub(super) fn build_query(role: &Role, shown: &ClientCert<'_>, chain: &[Vec<u8>]) -> Result<Value> {
    let named = shown.ocsp_servers();
    let servers = if role.ocsp.servers_override.is_empty() { &named } else { &role.ocsp.servers_override };
    let (req_cert, issuer) = cert_id(role, chain)?;
    let asked = x509_ocsp::Request { req_cert, single_request_extensions: None };
    let tbs_request = TbsRequest { request_list: vec![asked], ..TbsRequest::default() };
    let request = OcspRequest { tbs_request, optional_signature: None }.to_der().map_err(encoding_error)?;
    let servers = &servers[..servers.len().min(SERVERS_MAX)];
    let (request, issuer) = (STANDARD.encode(request), STANDARD.encode(issuer.to_der().map_err(encoding_error)?));
    Ok(json!({ "ocsp": servers, "request": request, "issuer": issuer, "settings": role.ocsp }))
}

/// Returns whether an answer makes those of further services needless.
pub(super) fn is_final(question: &Value, answer: &[u8], now: UnixTime) -> bool {
    let bytes = |name: &str| STANDARD.decode(question[name].as_str()?).ok();
    let status = || {
        let settings = Settings::deserialize(&question["settings"]).ok().filter(|all| !all.query_all_servers)?;
        let id = OcspRequest::from_der(&bytes("request")?).ok()?.tbs_request.request_list.pop()?.req_cert;
        verify_response(answer, &id, &decode(&bytes("issuer")?).ok()?, &settings, now).ok()
    };
    matches!(status(), Some(CertStatus::Good(_) | CertStatus::Revoked(_)))
}

/// Asks one service after the other; only until one knows the certificate, unless all services must agree.
pub(super) async fn query_responders(question: &Value, outside: ExternalContext<'_>) -> Result<Value> {
    let request = STANDARD.decode(question["request"].as_str().unwrap_or_default()).unwrap_or_default();
    let http = http_client::client(&outside, None);
    let (mut answers, mut reasons) = (Vec::new(), Vec::new());
    for server in question["ocsp"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        let sent = holdfast_outbound::Request::new(Method::POST, server, bytes::Bytes::from(request.clone()))
            .with_header(CONTENT_TYPE, HeaderValue::from_static("application/ocsp-request"));
        let answer = tokio::time::timeout(PATIENCE, http.send_idempotent(sent)).await;
        let late = |_| Err(TransportError::unanswered(format!("no answer within {PATIENCE:?}")));
        match answer.unwrap_or_else(late) {
            Ok(answer) if answer.status.is_success() && extract_basic_response(&answer.body).is_some() => {
                answers.push(STANDARD.encode(&answer.body));
                if is_final(question, &answer.body, outside.now) {
                    break;
                }
            }
            Ok(answer) => reasons.push(format!("{server} returned no OCSP answer (status {})", answer.status)),
            Err(error) => reasons.push(format!("{server}: {error}")),
        }
    }
    Ok(json!({ "answers": answers, "reasons": reasons }))
}

/// Checks the answers of the services about the client's certificate.
///
/// # Errors
/// 400 if the certificate is revoked; 503 if no service gave a valid answer and the role does not allow the login then.
pub(super) fn check_responses(role: &Role, chain: &[Vec<u8>], reply: &Value, now: UnixTime) -> Result<()> {
    let (id, issuer) = cert_id(role, chain)?;
    let texts = |name: &str| -> Vec<String> {
        reply[name].as_array().into_iter().flatten().filter_map(|text| text.as_str().map(String::from)).collect()
    };
    let mut reasons = texts("reasons");
    let mut good = 0;
    for answer in texts("answers") {
        let der = STANDARD.decode(answer).unwrap_or_default();
        match verify_response(&der, &id, &issuer, &role.ocsp, now) {
            Ok(CertStatus::Good(_)) => good += 1,
            Ok(CertStatus::Revoked(_)) => return Err(Error::invalid("the client certificate is revoked")),
            Ok(CertStatus::Unknown(_)) => reasons.push("the service does not know the certificate".into()),
            Err(reason) => reasons.push(reason.into()),
        }
    }
    if good > 0 && (reasons.is_empty() || !role.ocsp.query_all_servers) {
        return Ok(());
    }
    if reasons.is_empty() {
        reasons.push("neither the certificate nor the role names an OCSP service".into());
    }
    let reasons = reasons.join("; ");
    if role.ocsp.fail_open {
        tracing::warn!(
            "login allowed without an OCSP answer about the client certificate, since ocsp_fail_open is set: {reasons}"
        );
        return Ok(());
    }
    Err(Error::Unavailable(format!("cannot find out whether the client certificate is revoked: {reasons}")))
}

/// The status of the certificate in an answer, if the answer has a valid signature and is not outdated.
fn verify_response(
    der: &[u8],
    id: &CertId,
    issuer: &Certificate,
    settings: &Settings,
    now: UnixTime,
) -> Result<CertStatus, &'static str> {
    let bytes = extract_basic_response(der).ok_or("the service returned no answer")?;
    let answer = decode::<BasicOcspResponse>(&bytes).map_err(|_| "the answer cannot be read")?;
    let text = signed_bytes(&bytes).ok_or("the answer cannot be read")?;
    let signature = answer.signature.as_bytes().ok_or("the answer is not signed")?;
    let mut signers = parse_certificates(&settings.ca_certificates);
    signers.push(issuer.clone());
    // The CA may delegate the signatures to another certificate, whose extended key usage says so.
    for one in answer.certs.iter().flatten().take(CHAIN_MAX) {
        let usage = one.tbs_certificate.get::<ExtendedKeyUsage>().ok().flatten();
        let may_sign = usage.is_some_and(|(_, usage)| usage.0.contains(&OCSP_SIGNING));
        let validity = &one.tbs_certificate.validity;
        let seconds = Duration::from_secs(now.seconds().max(0).unsigned_abs());
        let is_valid = validity.not_before.to_unix_duration() <= seconds + SKEW
            && seconds <= validity.not_after.to_unix_duration() + SKEW;
        if may_sign && is_valid && one.to_der().is_ok_and(|der| is_signed_by(&der, issuer)) {
            signers.push(one.clone());
        }
    }
    let algorithm = answer.signature_algorithm.oid;
    let signs = |by: &Certificate| is_signed(&by.tbs_certificate.subject_public_key_info, algorithm, text, signature);
    if !signers.iter().any(signs) {
        return Err("the answer is not signed by the CA");
    }
    // A revocation does not end, and `ocsp_fail_open` would admit the client. A service may also use another hash.
    let is_revocation = |one: &&SingleResponse| {
        let has_other_hash = one.cert_id.hash_algorithm.oid != id.hash_algorithm.oid;
        matches!(one.cert_status, CertStatus::Revoked(_))
            && (is_same_cert_id(&one.cert_id, id) || has_other_hash && one.cert_id.serial_number == id.serial_number)
    };
    if let Some(one) = answer.tbs_response_data.responses.iter().find(is_revocation) {
        return Ok(one.cert_status);
    }
    let one = answer.tbs_response_data.responses.iter().find(|one| is_same_cert_id(&one.cert_id, id));
    let one = one.ok_or("the answer is about another certificate")?;
    match is_current(one, settings, now) {
        true => Ok(one.cert_status),
        false => Err("the answer is outdated"),
    }
}

fn is_current(answer: &SingleResponse, settings: &Settings, now: UnixTime) -> bool {
    let now = Duration::from_secs(now.seconds().max(0).unsigned_abs());
    let made = answer.this_update.0.to_unix_duration();
    let next = answer.next_update.map(|next| next.0.to_unix_duration());
    let oldest = match (settings.this_update_max_age.is_zero(), next) {
        (false, _) => settings.this_update_max_age,
        (true, Some(_)) => Duration::MAX,
        (true, None) => FRESH,
    };
    made <= now + SKEW && now.saturating_sub(made) <= oldest && next.is_none_or(|next| now <= next + SKEW)
}

/// The id of the client's certificate for the services, and the certificate of its issuer.
fn cert_id(role: &Role, chain: &[Vec<u8>]) -> Result<(CertId, Certificate)> {
    let own = chain.first().and_then(|der| decode::<Certificate>(der).ok());
    let own = own.ok_or_else(|| Error::invalid("cannot read the client certificate"))?;
    let issuer = find_issuer(role, chain).ok_or_else(|| {
        Error::invalid("unknown CA of the client certificate: add the CA to the role's ocsp_ca_certificates")
    })?;
    // The service knows the hash of the original bytes. A second encoding would sort the values of the name.
    let parsed = chain.first().and_then(|der| x509_parser::parse_x509_certificate(der).ok());
    let (_, parsed) = parsed.ok_or_else(|| Error::invalid("cannot read the client certificate"))?;
    let key = issuer.tbs_certificate.subject_public_key_info.subject_public_key.raw_bytes();
    let hash = |bytes: &[u8]| OctetString::new(Sha1::digest(bytes).to_vec()).map_err(encoding_error);
    let id = CertId {
        hash_algorithm: AlgorithmIdentifierOwned { oid: SHA1, parameters: Some(Any::from(Null)) },
        issuer_name_hash: hash(parsed.issuer().as_raw())?,
        issuer_key_hash: hash(key)?,
        serial_number: own.tbs_certificate.serial_number,
    };
    Ok((id, issuer))
}

/// Compares two ids without the parameters of the hash algorithm, which some services leave out.
fn is_same_cert_id(one: &CertId, other: &CertId) -> bool {
    one.hash_algorithm.oid == other.hash_algorithm.oid
        && one.issuer_name_hash == other.issuer_name_hash
        && one.issuer_key_hash == other.issuer_key_hash
        && one.serial_number == other.serial_number
}

/// The CA that signed the client's certificate: a CA of the role, or a CA in the client's chain that a CA of the role
/// has signed. Others in the chain are not trusted, since the client chooses the chain.
fn find_issuer(role: &Role, chain: &[Vec<u8>]) -> Option<Certificate> {
    let own = chain.first()?;
    let mut trusted = [parse_certificates(&role.certificate), parse_certificates(&role.ocsp.ca_certificates)].concat();
    let mut others: Vec<&Vec<u8>> = chain.iter().skip(1).take(CHAIN_MAX).collect();
    loop {
        if let Some(found) = trusted.iter().find(|ca| is_signed_by(own, ca)) {
            return Some(found.clone());
        }
        let next = others.iter().position(|der| trusted.iter().any(|ca| is_signed_by(der, ca)))?;
        trusted.push(Certificate::from_der(others.remove(next)).ok()?);
    }
}

/// Whether a CA has signed a certificate.
fn is_signed_by(der: &[u8], ca: &Certificate) -> bool {
    let (Ok(own), Some(text)) = (decode::<Certificate>(der), signed_bytes(der)) else { return false };
    let is_ca = ca.tbs_certificate.get::<BasicConstraints>().ok().flatten().is_some_and(|(_, basic)| basic.ca);
    let key = &ca.tbs_certificate.subject_public_key_info;
    is_ca
        && own.tbs_certificate.issuer == ca.tbs_certificate.subject
        && own
            .signature
            .as_bytes()
            .is_some_and(|signature| is_signed(key, own.signature_algorithm.oid, text, signature))
}

/// The certificates in a PEM text, without those that cannot be read.
fn parse_certificates(pem: &str) -> Vec<Certificate> {
    let all = CertificateDer::pem_slice_iter(pem.as_bytes()).filter_map(std::result::Result::ok);
    all.filter_map(|der| Certificate::from_der(&der).ok()).collect()
}

/// The signed part of a service's answer; `None` if the answer has no such part.
fn extract_basic_response(der: &[u8]) -> Option<Vec<u8>> {
    let answer = OcspResponse::from_der(der).ok()?;
    let bytes = answer.response_bytes.filter(|_| answer.response_status == OcspResponseStatus::Successful)?;
    Some(bytes.response.as_bytes().to_vec())
}

/// The first part of a signed structure: exactly the bytes that were signed.
fn signed_bytes(der: &[u8]) -> Option<&[u8]> {
    let mut reader = SliceReader::new(der).ok()?;
    let parts = reader.sequence(|parts| {
        let first = parts.tlv_bytes()?;
        let rest = parts.remaining_len();
        parts.read_slice(rest)?;
        Ok(first)
    });
    parts.ok()
}

fn encoding_error(error: x509_cert::der::Error) -> Error {
    Error::Internal(format!("cannot encode an OCSP question: {error}"))
}
