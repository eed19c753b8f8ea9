//! Public content: CA certificates and CRLs.

use serde_json::json;

use super::authority::{Authority, Issuer};
use super::certificate::authority_key_id;
use super::crl::{self, CrlKind};
use super::store;
use crate::transit::encode_pem;
use holdfast_backend::Call;
use holdfast_backend::logical::{Error, RawBody, Response, Result};

const DER: &str = "application/pkix-cert";
const PEM: &str = "application/pem-certificate-chain";

fn file_response(content_type: &'static str, body: Vec<u8>, status: u16) -> Response {
    Response { raw: Some(RawBody { content_type, body: body.into(), status }), ..Response::default() }
}

/// Returns the issuer's certificate as a file.
fn issuer_file_response(issuer: &Issuer, in_pem: bool) -> Response {
    match in_pem {
        true => file_response(PEM, issuer.pem().into_bytes(), 200),
        false => file_response(DER, issuer.der(), 200),
    }
}

/// Returns the default issuer's certificate as a file; empty if there is none.
pub(super) async fn read_default_issuer_file(mut call: Call<'_>, in_pem: bool) -> Result<Response> {
    let authority = Authority::cached(&mut call).await?;
    match authority.default_issuer.is_empty() {
        true => Ok(file_response(if in_pem { PEM } else { DER }, Vec::new(), 204)),
        false => Ok(issuer_file_response(authority.issuer("default")?.1, in_pem)),
    }
}

/// Returns the default issuer's certificate and its chain; empty if there is none.
pub(super) async fn read_chain_file(mut call: Call<'_>) -> Result<Response> {
    let authority = Authority::cached(&mut call).await?;
    match authority.default_issuer.is_empty() {
        true => Ok(file_response(PEM, Vec::new(), 204)),
        false => Ok(file_response(PEM, default_chain_pem(&authority)?.into_bytes(), 200)),
    }
}

fn default_chain_pem(authority: &Authority) -> Result<String> {
    let (id, _) = authority.issuer("default")?;
    let chain = authority.chain(id)?;
    Ok(chain.iter().map(|issuer| issuer.pem()).collect::<Vec<_>>().join("\n"))
}

pub(super) async fn read_issuer_file(mut call: Call<'_>, reference: &str, in_pem: bool) -> Result<Response> {
    let authority = Authority::cached(&mut call).await?;
    let issuer = authority.issuer(reference)?.1;
    // Below `issuer/`, Vault ends a PEM file with a line break, so scripts join such files.
    Ok(match in_pem {
        true => file_response(PEM, format!("{}\n", issuer.pem()).into_bytes(), 200),
        false => issuer_file_response(issuer, false),
    })
}

pub(super) async fn read_issuer(mut call: Call<'_>, reference: &str) -> Result<Response> {
    let authority = Authority::cached(&mut call).await?;
    let (id, issuer) = authority.issuer(reference)?;
    let chain: Vec<String> = authority.chain(id)?.iter().map(|issuer| format!("{}\n", issuer.pem())).collect();
    let certificate = format!("{}\n", issuer.pem());
    let name = &issuer.name;
    Ok(Response::data(json!({ "ca_chain": chain, "certificate": certificate, "issuer_id": id, "issuer_name": name })))
}

/// Rebuilds the CRLs of all issuers that may sign CRLs.
pub(super) async fn rotate_crls(mut call: Call<'_>, which: CrlKind) -> Result<Response> {
    let authority = Authority::cached(&mut call).await?;
    let response = Response::data(json!({ "success": true }));
    // A client that reads the delta CRL anyway gets a current one.
    if which == CrlKind::Delta && !authority.crl.enable_delta {
        return Ok(response.warn("enable_delta in config/crl is off, so certificates have no URL of the delta CRL"));
    }
    let signs = |issuer: &&Issuer| issuer.allows_usage("crl-signing") && authority.keys.contains_key(&issuer.key);
    for (id, _) in authority.issuers.iter().filter(|(_, issuer)| signs(issuer)) {
        crl::load_or_rebuild(&mut call, id, which, true).await?;
    }
    Ok(response)
}

pub(super) async fn read_crl(mut call: Call<'_>, issuer: &str, which: CrlKind) -> Result<Response> {
    let der = crl::load_or_rebuild(&mut call, issuer, which, false).await?;
    Ok(Response::data(json!({ "crl": encode_pem("X509 CRL", &der) })))
}

/// Unlike [`read_crl_file`], ends the file with a line break.
pub(super) async fn read_issuer_crl_pem(mut call: Call<'_>, issuer: &str, which: CrlKind) -> Result<Response> {
    let der = crl::load_or_rebuild(&mut call, issuer, which, false).await?;
    Ok(file_response("application/x-pem-file", encode_pem("X509 CRL", &der).into_bytes(), 200))
}

pub(super) async fn read_crl_file(mut call: Call<'_>, issuer: &str, which: CrlKind, in_pem: bool) -> Result<Response> {
    let der = crl::load_or_rebuild(&mut call, issuer, which, false).await?;
    Ok(match in_pem {
        true => file_response("application/x-pem-file", encode_pem("X509 CRL", &der).trim_end().into(), 200),
        false => file_response("application/pkix-crl", der, 200),
    })
}

/// Returns a certificate by its serial number, or the default issuer's, as a file.
pub(super) async fn read_certificate_file(mut call: Call<'_>, serial: &str, in_pem: bool) -> Result<Response> {
    let der = match serial {
        "ca" => Authority::cached(&mut call).await?.issuer("default")?.1.der(),
        serial => store::get(call.txn, &store::normalize_serial(serial)).await?.ok_or(Error::Absent)?.der(),
    };
    Ok(match in_pem {
        true => file_response(PEM, encode_pem("CERTIFICATE", &der).trim_end().into(), 200),
        false => file_response(DER, der, 200),
    })
}

/// Returns a certificate by its serial number, or one of the named texts: `ca`, `ca_chain`, `crl` or `delta-crl`.
pub(super) async fn read_certificate(mut call: Call<'_>, serial: &str) -> Result<Response> {
    let mut key_id = String::new();
    let text = match serial {
        "ca" | "ca_chain" => {
            let authority = Authority::cached(&mut call).await?;
            let issuer = authority.issuer("default")?.1;
            key_id = authority_key_id(&issuer.der());
            if serial == "ca" { issuer.pem() } else { default_chain_pem(&authority)? }
        }
        "crl" | "delta-crl" => {
            let which = if serial == "crl" { CrlKind::Complete } else { CrlKind::Delta };
            let der = crl::load_or_rebuild(&mut call, "default", which, false).await?;
            encode_pem("X509 CRL", &der).trim_end().to_string()
        }
        serial => return store::read(call, serial).await,
    };
    let mut shown = json!({
        "certificate": text,
        "revocation_time": 0,
        "revocation_time_rfc3339": "",
        "authority_key_id": key_id,
    });
    if serial == "ca_chain" {
        shown["ca_chain"] = json!(text);
    }
    Ok(Response::data(shown))
}
