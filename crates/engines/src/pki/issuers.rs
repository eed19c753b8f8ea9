//! Issuers, which are root and intermediate CAs: imports, changes, revokes and deletes them.

use serde_json::{Map, Value, json};
use x509_cert::Certificate;
use x509_cert::ext::pkix::BasicConstraints;

use super::authority::{Authority, USAGES, format_serial};
use super::certificate::{Urls, format_unix_seconds};
use super::crl;
use super::encoded::OriginalDer;
use super::key_pair::PkiKeyPair;
use holdfast_backend::Call;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_base::runtime::UnixTime;

/// Imports certificates, and private keys if `with_keys`.
pub(super) async fn import(call: Call<'_>, text: &str, with_keys: bool) -> Result<Response> {
    let blocks = pem::parse_many(text).unwrap_or_default();
    if blocks.is_empty() {
        return Err(Error::invalid("no data found in PEM block"));
    }
    let mut authority = Authority::load(call.txn).await?;
    let (mut keys, mut issuers, mut known) = (Vec::new(), Vec::new(), Vec::new());
    let (mut known_keys, mut mapping) = (Vec::new(), Map::new());
    let mut lacks_default = authority.default_issuer.is_empty();
    for block in blocks.iter().filter(|block| block.tag().ends_with("PRIVATE KEY")) {
        if !with_keys {
            return Err(Error::invalid(
                "private keys found in payload but not allowed by this path; use issuers/import/bundle",
            ));
        }
        let count = authority.keys.len();
        let id = authority.add_key(call.entropy.uuid(), "", PkiKeyPair::from_pem(block, call.entropy, call.now)?)?;
        if authority.keys.len() > count {
            keys.push(id);
        } else {
            known_keys.push(id);
        }
    }
    for block in blocks.iter().filter(|block| block.tag() == "CERTIFICATE") {
        let certificate = OriginalDer::<Certificate>::parse(block.contents());
        let certificate = certificate.map_err(|why| Error::invalid(format!("unable to parse a certificate: {why}")))?;
        let basic = certificate.tbs_certificate.get::<BasicConstraints>().ok().flatten();
        if !basic.is_some_and(|(_, basic)| basic.ca) {
            return Err(Error::invalid("unable to import: a certificate does not belong to a CA"));
        }
        let (id, is_new) = authority.add_issuer(call.entropy.uuid(), "", &certificate)?;
        mapping.insert(id.clone(), json!(authority.issuers[&id].key));
        // A bundle may begin with its root, which cannot sign here.
        if lacks_default && is_new && !authority.issuers[&id].key.is_empty() {
            (authority.default_issuer, lacks_default) = (id.clone(), false);
        }
        if is_new { issuers.push(id) } else { known.push(id) }
    }
    for id in &issuers {
        crl::adopt_revocations(call.txn, &authority, id).await?;
    }
    authority.store(call.txn);
    Ok(Response::data(json!({
        "imported_issuers": json_array_or_null(&issuers),
        "imported_keys": json_array_or_null(&keys),
        "existing_issuers": json_array_or_null(&known),
        "existing_keys": json_array_or_null(&known_keys),
        "mapping": mapping,
    })))
}

pub(super) async fn list(mut call: Call<'_>) -> Result<Response> {
    let authority = Authority::cached(&mut call).await?;
    let mut info = Map::new();
    for (id, issuer) in &authority.issuers {
        let shown = json!({
            "is_default": *id == authority.default_issuer,
            "issuer_name": issuer.name,
            "key_id": issuer.key,
            "serial_number": format_serial(&issuer.certificate()?),
        });
        info.insert(id.clone(), shown);
    }
    if info.is_empty() {
        return Err(Error::Absent);
    }
    Ok(Response::data(json!({ "keys": info.keys().collect::<Vec<_>>(), "key_info": info })))
}

pub(super) async fn read(mut call: Call<'_>, reference: &str) -> Result<Response> {
    let authority = Authority::cached(&mut call).await?;
    issuer_response(&authority, reference)
}

fn issuer_response(authority: &Authority, reference: &str) -> Result<Response> {
    let (id, issuer) = authority.issuer(reference)?;
    let chain: Vec<String> = authority.chain(id)?.iter().map(|issuer| format!("{}\n", issuer.pem())).collect();
    let urls = issuer.urls.clone().unwrap_or_default();
    let mut usage = issuer.usage.clone();
    usage.push("read-only".into());
    usage.sort();
    usage.dedup();
    let mut shown = json!({
        "issuer_id": id,
        "issuer_name": issuer.name,
        "key_id": issuer.key,
        "certificate": format!("{}\n", issuer.pem()),
        "manual_chain": json_array_or_null(&issuer.manual_chain),
        "ca_chain": chain,
        "leaf_not_after_behavior": issuer.leaf_not_after,
        "usage": usage.join(","),
        "revocation_signature_algorithm": match authority.keys.get(&issuer.key) {
            Some(_) if !issuer.list_algorithm.is_empty() => issuer.list_algorithm.as_str(),
            Some(key) => signature_algorithm_name(&key.pair),
            None => "",
        },
        "revoked": issuer.revoked.is_some(),
        "issuing_certificates": urls.issuing,
        "crl_distribution_points": urls.crl,
        "delta_crl_distribution_points": urls.delta_crl,
        "ocsp_servers": urls.ocsp,
        "enable_aia_url_templating": issuer.url_templates,
    });
    if let Some(seconds) = issuer.revoked {
        shown["revocation_time"] = json!(seconds);
        shown["revocation_time_rfc3339"] = json!(format_unix_seconds(seconds));
    }
    Ok(Response::data(shown))
}

/// Changes the settings of an issuer. A patch keeps missing fields, an update resets them.
pub(super) async fn update(call: Call<'_>, reference: &str, is_patch: bool) -> Result<Response> {
    let request = call.request;
    let mut authority = Authority::load(call.txn).await?;
    let id = authority.issuer(reference)?.0.to_string();
    let name = request.text("issuer_name")?;
    authority.check_issuer_name(name.as_deref().unwrap_or_default(), &id)?;
    let behavior = request.text("leaf_not_after_behavior")?;
    let usage = request.list("usage")?;
    let chain = parse_manual_chain(request, &authority, &id)?;
    let algorithm = parse_crl_algorithm(request, &authority, &id)?;
    let issuer = authority.issuers.get_mut(&id).ok_or(Error::Absent)?;
    if chain.is_some() || !is_patch {
        issuer.manual_chain = chain.unwrap_or_default();
    }
    if algorithm.is_some() || !is_patch {
        issuer.list_algorithm = algorithm.unwrap_or_default();
    }
    if name.is_some() || !is_patch {
        issuer.name = name.unwrap_or_default();
    }
    if behavior.is_some() || !is_patch {
        issuer.leaf_not_after = behavior.unwrap_or_else(|| "err".into());
    }
    if usage.is_some() || !is_patch {
        issuer.usage = usage.unwrap_or_else(|| USAGES.map(String::from).to_vec());
    }
    if let Some(are_templates) = request.flag("enable_aia_url_templating")?.or((!is_patch).then_some(false)) {
        issuer.url_templates = are_templates;
    }
    let urls =
        update_urls(request, issuer.urls.clone().filter(|_| is_patch).unwrap_or_default(), issuer.url_templates)?;
    issuer.urls = (urls != Urls::default()).then_some(urls);
    let response = issuer_response(&authority, &id)?;
    authority.store(call.txn);
    Ok(response)
}

/// Reads the field `manual_chain` and returns the ids of its issuers.
fn parse_manual_chain(request: &Request, authority: &Authority, own: &str) -> Result<Option<Vec<String>>> {
    let Some(references) = request.list("manual_chain")? else { return Ok(None) };
    let references =
        references.iter().enumerate().map(|(at, name)| if at == 0 && name == "self" { own } else { name.as_str() });
    let ids = references.map(|reference| Ok(authority.issuer(reference)?.0.to_string()));
    let ids = ids.collect::<Result<Vec<String>>>()?;
    match ids.first().is_none_or(|first| first == own) {
        true => Ok(Some(ids)),
        false => Err(Error::field("manual_chain", "expected this issuer first, then the issuers above it")),
    }
}

/// Reads the signature algorithm for CRLs, by Go's names; empty for the default of the key.
fn parse_crl_algorithm(request: &Request, authority: &Authority, own: &str) -> Result<Option<String>> {
    const FIELD: &str = "revocation_signature_algorithm";
    const RSA: [&str; 6] =
        ["SHA256WithRSA", "SHA384WithRSA", "SHA512WithRSA", "SHA256WithRSAPSS", "SHA384WithRSAPSS", "SHA512WithRSAPSS"];
    let Some(given) = request.text(FIELD)?.filter(|given| !given.is_empty()) else {
        return Ok(request.data.contains_key(FIELD).then(String::new));
    };
    let key = authority.issuers.get(own).and_then(|issuer| authority.keys.get(&issuer.key));
    let key =
        key.ok_or_else(|| Error::field(FIELD, "the issuer cannot sign CRLs: its private key is not stored here"))?;
    let usual = [signature_algorithm_name(&key.pair)];
    let possible = if key.pair.kind.is_rsa() { &RSA[..] } else { &usual[..] };
    let found = possible.iter().find(|name| name.eq_ignore_ascii_case(&given));
    let wrong = || Error::field(FIELD, &format!("expected an algorithm of the issuer's key: {}", possible.join(", ")));
    Ok(Some(found.ok_or_else(wrong)?.to_string()))
}

/// Deletes an issuer. Its key is kept.
pub(super) async fn delete(call: Call<'_>, reference: &str) -> Result<Response> {
    let mut authority = Authority::load(call.txn).await?;
    let id = authority.issuer(reference)?.0.to_string();
    authority.issuers.remove(&id);
    let was_default = authority.default_issuer == id;
    if was_default {
        authority.default_issuer.clear();
    }
    authority.store(call.txn);
    let response = Response::empty();
    Ok(match was_default {
        true => response.warn(format!(
            "Deleted issuer {id} (via issuer_ref {reference}); this was configured as the default issuer."
        )),
        false => response,
    })
}

/// Deletes all issuers and keys.
pub(super) async fn delete_all(call: Call<'_>) -> Result<Response> {
    let mut authority = Authority::load(call.txn).await?;
    authority.issuers.clear();
    authority.keys.clear();
    authority.default_issuer.clear();
    authority.default_key.clear();
    authority.store(call.txn);
    Ok(Response::empty()
        .warn("All issuers and keys were deleted. To delete a single one, use DELETE issuer/NAME or key/NAME."))
}

/// Revokes an issuer, so that it issues no more certificates. Adds it to the CRL of the CA above it, if that
/// CA is stored here.
pub(super) async fn revoke(call: Call<'_>, reference: &str) -> Result<Response> {
    let mut authority = Authority::load(call.txn).await?;
    let (id, issuer) = authority.issuer(reference)?;
    let (id, certificate) = (id.to_string(), issuer.encoded_certificate()?);
    let mut is_listed = issuer.revoked.is_some();
    let when = match issuer.revoked {
        Some(when) => UnixTime(when.saturating_mul(1_000_000_000)),
        None => {
            for (above, candidate) in &authority.issuers {
                if *above != id && crl::is_issued_by(&certificate, candidate)? {
                    let end = certificate.tbs_certificate.validity.not_after.to_unix_duration().as_secs();
                    let end = i64::try_from(end).unwrap_or(i64::MAX);
                    crl::add_revocation(
                        call.txn,
                        &authority.crl_id(above)?,
                        &format_serial(&certificate),
                        call.now,
                        end,
                    )
                    .await?;
                    is_listed = true;
                }
            }
            call.now
        }
    };
    if let Some(issuer) = authority.issuers.get_mut(&id) {
        issuer.revoked = Some(when.seconds());
        issuer.usage.retain(|usage| usage != "issuing-certificates");
    }
    authority.store(call.txn);
    let response = issuer_response(&authority, &id)?;
    Ok(match is_listed {
        true => response,
        false => response.warn(
            "No CRL contains this revocation, because the CA above the issuer is not in this mount. Inform the clients \
             that trust it.",
        ),
    })
}

/// Returns the URLs after the request's changes.
pub(super) fn update_urls(request: &Request, own: Urls, are_templates: bool) -> Result<Urls> {
    let list = |field: &str, own: Vec<String>| Ok::<_, Error>(request.list(field)?.unwrap_or(own));
    let urls = Urls {
        issuing: list("issuing_certificates", own.issuing)?,
        crl: list("crl_distribution_points", own.crl)?,
        delta_crl: list("delta_crl_distribution_points", own.delta_crl)?,
        ocsp: list("ocsp_servers", own.ocsp)?,
    };
    for url in [&urls.issuing, &urls.crl, &urls.delta_crl, &urls.ocsp].into_iter().flatten() {
        if !(url.contains("://") || are_templates && url.contains("{{")) {
            return Err(Error::invalid(format!("invalid URL found: {url}")));
        }
    }
    Ok(urls)
}

fn json_array_or_null(list: &[String]) -> Value {
    if list.is_empty() { Value::Null } else { json!(list) }
}

/// Returns Go's name of a key's signature algorithm.
pub(super) fn signature_algorithm_name(pair: &PkiKeyPair) -> &'static str {
    match pair.kind {
        kind if kind.is_rsa() => "SHA256WithRSA",
        crate::transit::KeyKind::Ed25519 => "Ed25519",
        crate::transit::KeyKind::P384 => "ECDSAWithSHA384",
        crate::transit::KeyKind::P521 => "ECDSAWithSHA512",
        _ => "ECDSAWithSHA256",
    }
}
