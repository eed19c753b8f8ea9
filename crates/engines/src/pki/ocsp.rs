//! OCSP: the revocation status of single certificates (RFC 6960).

use std::time::Duration;

use sha1::{Digest, Sha1};
use sha2::{Sha256, Sha384, Sha512};
use x509_cert::der::asn1::{GeneralizedTime, Null};
use x509_cert::der::{DateTime, Encode};
use x509_ocsp::{
    BasicOcspResponse, CertId, CertStatus, OcspGeneralizedTime, OcspRequest, OcspResponse, ResponderId, ResponseData,
    RevokedInfo, SingleResponse, Version,
};

use super::authority::Authority;
use super::certificate::{encode_extension, encode_octets, encoding_error, format_serial_bytes, key_id};
use super::encoded::OriginalDer;
use super::key_pair::RsaSignatureForm;
use super::{crl, store};
use holdfast_backend::logical::{Error, RawBody, Response, Result};
use holdfast_backend::{Call, der};
use holdfast_base::limits;
use holdfast_base::runtime::{Pool, UnixTime};

/// Answers an OCSP request in DER. Errors are OCSP responses too, with status 200.
pub(super) async fn serve_request(mut call: Call<'_>, request: Vec<u8>) -> Result<Response> {
    let parsed = match request.len() {
        bytes if bytes > limits::OCSP_BYTES => None,
        _ => der::decode::<OcspRequest>(&request).ok(),
    };
    let answer = match parsed {
        Some(request) if request.tbs_request.request_list.len() <= limits::OCSP_CERTIFICATES => {
            build_response(&mut call, request).await?
        }
        _ => OcspResponse::malformed_request(),
    };
    let body = answer.to_der().map_err(encoding_error)?.into();
    let raw = RawBody { content_type: "application/ocsp-response", body, status: 200 };
    Ok(Response { raw: Some(raw), ..Response::default() })
}

async fn build_response(call: &mut Call<'_>, request: OcspRequest) -> Result<OcspResponse> {
    let authority = Authority::cached(call).await?;
    if authority.crl.ocsp_disable {
        return Ok(OcspResponse::unauthorized());
    }
    let life = holdfast_base::duration::parse(&authority.crl.ocsp_expiry).unwrap_or(Duration::from_secs(12 * 3600));
    // Without a lifetime, newer information is always available (RFC 6960, section 2.4).
    let next = (!life.is_zero()).then(|| encode_time(call.now.plus(life))).transpose()?;
    let now = encode_time(call.now)?;
    let issuers = authority
        .issuers
        .iter()
        .map(|(id, issuer)| Ok((id, issuer, issuer_name_and_key(&issuer.encoded_certificate()?)?)));
    let issuers = issuers.collect::<Result<Vec<_>>>()?;
    let (mut responses, mut signer) = (Vec::new(), None);
    for asked in &request.tbs_request.request_list {
        // A renewed issuer with the same key also answers for its predecessor.
        let (mut found, mut same) = (None, Vec::new());
        for &(id, issuer, (ref name, ref key)) in &issuers {
            if matches_issuer(&asked.req_cert, name, key) {
                same.push(id);
                found = if issuer.allows_usage("ocsp-signing") { Some(id) } else { found };
            }
        }
        // A response has a single signature, so all certificates in a request must have the same issuer.
        let Some(id) = found.filter(|id| signer.is_none_or(|signer| signer == *id)) else {
            return Ok(OcspResponse::unauthorized());
        };
        signer = Some(id);
        let serial = format_serial_bytes(asked.req_cert.serial_number.as_bytes());
        let stored = store::get(call.txn, &serial).await?;
        let own = stored.as_ref().map(|stored| stored.find_issuer_id(&authority)).transpose()?;
        let key = authority.issuers.get(id).and_then(|issuer| authority.keys.get(&issuer.key));
        let is_unknown = match own {
            Some(own) => !same.iter().any(|id| *id == own),
            None => key.is_some_and(|key| key.has_all_certificates),
        };
        let cert_status = match crl::revocation_time(call.txn, &authority, &authority.crl_id(id)?, &serial).await? {
            Some(when) => {
                CertStatus::Revoked(RevokedInfo { revocation_time: encode_time(when)?, revocation_reason: None })
            }
            None if is_unknown => CertStatus::Unknown(Null),
            None => CertStatus::good(),
        };
        responses.push(SingleResponse {
            cert_id: asked.req_cert.clone(),
            cert_status,
            this_update: now,
            next_update: next,
            single_extensions: None,
        });
    }
    let issuer = signer.and_then(|id| authority.issuers.get(id));
    let Some((issuer, key)) = issuer.and_then(|issuer| Some((issuer, authority.keys.get(&issuer.key)?))) else {
        return Ok(OcspResponse::unauthorized());
    };
    let nonce = request.nonce().map(|nonce| encode_extension(&nonce, false)).transpose()?;
    let own = issuer.certificate()?.tbs_certificate.subject_public_key_info;
    let tbs_response_data = ResponseData {
        version: Version::V1,
        responder_id: ResponderId::ByKey(encode_octets(&key_id(&own))?),
        produced_at: now,
        responses,
        response_extensions: nonce.map(|nonce| vec![nonce]),
    };
    let pair = key.pair.clone();
    let sign = move || {
        let text = tbs_response_data.to_der().map_err(encoding_error)?;
        let (signature_algorithm, signature) =
            (pair.algorithm(RsaSignatureForm::default())?, pair.sign(&text, RsaSignatureForm::default())?);
        let signed = BasicOcspResponse { tbs_response_data, signature_algorithm, signature, certs: None };
        OcspResponse::successful(signed).map_err(encoding_error)
    };
    if key.pair.kind.is_rsa() { call.offload.run(Pool::Compute, sign).await } else { sign() }
}

/// Returns the parts of an issuer by whose hashes a request names it.
fn issuer_name_and_key(issuer: &OriginalDer<x509_cert::Certificate>) -> Result<(Vec<u8>, Vec<u8>)> {
    let tbs = &issuer.tbs_certificate;
    Ok((issuer.subject()?.der().to_vec(), tbs.subject_public_key_info.subject_public_key.raw_bytes().to_vec()))
}

/// Returns whether the request is about a certificate of the issuer with this name and key.
fn matches_issuer(asked: &CertId, name: &[u8], key: &[u8]) -> bool {
    let hash: fn(&[u8]) -> Vec<u8> = match asked.hash_algorithm.oid.to_string().as_str() {
        "1.3.14.3.2.26" => |bytes| Sha1::digest(bytes).to_vec(),
        "2.16.840.1.101.3.4.2.1" => |bytes| Sha256::digest(bytes).to_vec(),
        "2.16.840.1.101.3.4.2.2" => |bytes| Sha384::digest(bytes).to_vec(),
        "2.16.840.1.101.3.4.2.3" => |bytes| Sha512::digest(bytes).to_vec(),
        _ => return false,
    };
    asked.issuer_name_hash.as_bytes() == hash(name) && asked.issuer_key_hash.as_bytes() == hash(key)
}

fn encode_time(moment: UnixTime) -> Result<OcspGeneralizedTime> {
    let since = Duration::from_secs(u64::try_from(moment.seconds()).unwrap_or(0));
    let date = DateTime::from_unix_duration(since).map_err(|_| Error::Internal("could not encode a time".into()))?;
    Ok(OcspGeneralizedTime(GeneralizedTime::from_date_time(date)))
}
