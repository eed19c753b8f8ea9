//! Issuers, which are root and intermediate CAs: creates, imports and changes them.

use std::time::Duration;

use serde_json::{Map, Value, json};
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::asn1::SetOfVec;
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, BasicConstraints, KeyUsage, KeyUsages, SubjectAltName};
use x509_cert::name::Name;
use x509_cert::request::{CertReqInfo, ExtensionReq};

use super::authority::{Authority, Issuer, Key, USAGES, format_serial, subject_key_id};
use super::certificate::{
    COMMON_NAME, CaConstraint as Kind, CertificateContent, SERIAL, Signer, Urls, ValidityPeriod, encode_alt_names,
    encode_extension, encoding_error, format_key_id, format_unix_seconds, issue, key_id,
};
use super::chain::IssuerGraph;
use super::constraints::{Constraints, remove_forbidden_names};
use super::encoded::{self, CSR_SUBJECT, OriginalDer};
use super::key_pair::{self, PkiKeyPair, RsaSignatureForm, kind_name};
use super::output::{OutputFormat, add_private_key};
use super::role::Role;
use super::subject::{self, ValidityBounds, requested_validity};
use super::{crl, csr_extensions, names, parse_csr_field, store};
use holdfast_backend::Call;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_base::runtime::{Pool, UnixTime};

/// Creates a root CA and its key.
pub(super) async fn generate_root(call: Call<'_>, exported: &str) -> Result<Response> {
    create_root(call, exported, "").await
}

/// Creates a root CA with the name that `root/replace` expects.
pub(super) async fn rotate_root(call: Call<'_>, exported: &str) -> Result<Response> {
    create_root(call, exported, "next").await
}

async fn create_root(mut call: Call<'_>, exported: &str, default_name: &str) -> Result<Response> {
    let request = call.request;
    let mut authority = Authority::load(call.txn).await?;
    let default_name = if authority.check_issuer_name(default_name, "").is_ok() { default_name } else { "" };
    let name = request.text("issuer_name")?.filter(|name| !name.is_empty()).unwrap_or_else(|| default_name.into());
    authority.check_issuer_name(&name, "")?;
    let (key_id_here, pair) = find_or_generate_key(&mut call, &mut authority, exported).await?;
    let bounds = ValidityBounds {
        default: call.default_lease,
        longest: call.max_lease,
        before: parse_not_before_duration(request)?,
    };
    let (life, warning) = requested_validity(&call, &bounds, "")?;
    let id = call.entropy.uuid();
    let urls = authority.issuer_urls(&id, None)?;
    let has_urls = urls != Urls::default();
    let public = pair.public_key_info()?;
    let subject = subject::encode_ca_subject(request, authority.subjects_of_key(&public)?)?;
    let content = build_ca_content(request, subject, public, life, urls)?;
    let own_id = key_id(&content.public);
    let signer = Signer { name: &content.subject, key_id: &own_id, pair: &pair, form: parse_signature_form(request)? };
    let certificate = issue(&content, &signer, call.entropy)?;
    let (id, _) = authority.add_issuer(id, &name, &certificate)?;
    let mut answer = OutputFormat::from_request(request)?.certificate_fields(&certificate, &[]);
    answer.insert("issuer_id".into(), json!(id));
    answer.insert("issuer_name".into(), json!(name));
    add_key_fields(&mut answer, request, &authority, &key_id_here, exported == "exported")?;
    authority.store(call.txn);
    store::put(call.txn, &certificate, &id, None);
    let mut response = Response { data: Some(answer), ..Response::default() };
    if !has_urls {
        response =
            response.warn("Certificates will have no URLs of their issuer and its CRL: set these URLs in config/urls.");
    }
    Ok(warning.into_iter().chain(ignored_usages_warning(request)?).fold(response, Response::warn))
}

/// Creates a key and a CSR, for an intermediate CA that another CA signs.
pub(super) async fn generate_intermediate(mut call: Call<'_>, exported: &str) -> Result<Response> {
    let request = call.request;
    let mut authority = Authority::load(call.txn).await?;
    let (id, pair) = find_or_generate_key(&mut call, &mut authority, exported).await?;
    let mut asked = Vec::new();
    let names = encode_alt_names(&subject::parse_alt_names(request, common_name_for_alt_names(request)?)?)?;
    if !names.is_empty() {
        asked.push(encode_extension(&SubjectAltName(names), false)?);
    }
    if request.flag("add_basic_constraints")?.unwrap_or(false) {
        asked.push(encode_extension(&BasicConstraints { ca: true, path_len_constraint: None }, true)?);
    }
    let usages = subject::parse_key_usages(&request.list("key_usage")?.unwrap_or_default());
    if !usages.is_empty() {
        asked.push(encode_extension(&KeyUsage(usages), true)?);
    }
    let mut attributes = SetOfVec::new();
    if !asked.is_empty() {
        attributes.insert(ExtensionReq(asked).try_into().map_err(encoding_error)?).map_err(encoding_error)?;
    }
    let info = CertReqInfo {
        version: x509_cert::request::Version::V1,
        subject: Name::default(),
        public_key: pair.public_key_info()?,
        attributes,
    };
    let form = parse_signature_form(request)?;
    let subject = subject::encode_ca_subject(request, authority.subjects_of_key(&info.public_key)?)?;
    let csr = encoded::sign(&info, &[(CSR_SUBJECT, &subject)], &pair, form)?;
    let csr = OutputFormat::from_request(request)?.encode("CERTIFICATE REQUEST", &csr);
    let mut answer = Map::from_iter([("csr".to_string(), json!(csr))]);
    add_key_fields(&mut answer, request, &authority, &id, exported == "exported")?;
    if answer["key_name"] == "" {
        answer.remove("key_name");
    }
    authority.store(call.txn);
    Ok(Response { data: Some(answer), ..Response::default() })
}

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

/// Returns the issuer that a request to a path below `root/` names.
pub(super) fn requested_issuer(request: &Request) -> Result<String> {
    Ok(request.text("issuer_ref")?.filter(|name| !name.is_empty()).unwrap_or_else(|| "default".into()))
}

pub(super) async fn sign_intermediate_at_root(call: Call<'_>) -> Result<Response> {
    let reference = requested_issuer(call.request)?;
    sign_intermediate(call, &reference).await
}

/// Issues a certificate for an intermediate CA.
pub(super) async fn sign_intermediate(mut call: Call<'_>, reference: &str) -> Result<Response> {
    let authority = Authority::load(call.txn).await?;
    let csr = parse_csr_field(call.request)?;
    let mut request = call.request.clone();
    for (field, oid) in [("common_name", COMMON_NAME), ("serial_number", SERIAL)] {
        if request.text(field)?.is_none_or(|text| text.is_empty()) {
            request.data.insert(field.into(), json!(super::issue::subject_attribute(&csr, oid).unwrap_or_default()));
        }
    }
    let request = &request;
    let (id, issuer, key) = find_signing_issuer(&authority, reference)?;
    let bounds = ValidityBounds {
        default: call.default_lease,
        longest: call.max_lease,
        before: parse_not_before_duration(request)?,
    };
    let (life, warning) = requested_validity(&call, &bounds, "")?;
    // The rule of the issuer is for certificates that do not belong to a CA, unless the request says otherwise.
    let is_strict = request.flag("enforce_leaf_not_after_behavior")?.unwrap_or(false);
    let until = life.to;
    let life = limit_to_issuer_validity(issuer, life, !is_strict)?;
    let mut earlier = authority.subjects_of_key(&csr.info.public_key)?;
    earlier.push(csr.subject()?);
    let subject = subject::encode_ca_subject(request, earlier)?;
    let mut content = build_ca_content(
        request,
        subject,
        csr.info.public_key.clone(),
        life,
        authority.issuer_urls(id, Some(issuer))?,
    )?;
    let remaining = remaining_path_length(issuer)?;
    if request.integer("max_path_length")?.is_none() {
        content.authority = Kind::Ca(remaining);
    }
    if request.flag("use_csr_values")?.unwrap_or(false) {
        csr_extensions::copy_to_certificate(&csr, &mut content)?;
    }
    if let Some(id) = request.text("skid")?.filter(|id| !id.is_empty()) {
        content.key_id = Some(parse_key_id(&id)?);
    }
    let graph = IssuerGraph::new(&authority)?;
    let forbidden = remove_forbidden_names(&mut content, &graph.name_constraints(id))?;
    let certificate = sign_certificate(&mut call, issuer, key, content, parse_signature_form(request)?).await?;
    let (format, chain) = (OutputFormat::from_request(request)?, graph.chain(id));
    let mut answer = format.certificate_fields(&certificate, &chain);
    let mut ca_chain = vec![format.encode("CERTIFICATE", certificate.der())];
    ca_chain.extend(format.encode_chain(&chain));
    answer.insert("ca_chain".into(), json!(ca_chain));
    store::put(call.txn, &certificate, id, None);
    let shortened =
        (life.to < until).then(|| "The certificate ends with its issuer, earlier than requested.".to_string());
    let warnings = warning.into_iter().chain(shortened).chain(forbidden).chain(ignored_usages_warning(request)?);
    Ok(warnings.fold(Response { data: Some(answer), ..Response::default() }, Response::warn))
}

/// Returns the path length that is left for a CA below this issuer; `None` for no limit.
///
/// # Errors
/// 400 if clients accept no CA below this issuer.
fn remaining_path_length(issuer: &Issuer) -> Result<Option<u8>> {
    let basic = issuer.certificate()?.tbs_certificate.get::<BasicConstraints>().ok().flatten();
    match basic.and_then(|(_, basic)| basic.path_len_constraint) {
        Some(0) => Err(Error::invalid("the issuer has a max_path_length of 0, so it cannot sign another CA")),
        length => Ok(length.map(|length| length - 1)),
    }
}

pub(super) async fn list(call: Call<'_>) -> Result<Response> {
    let authority = Authority::load(call.txn).await?;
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

pub(super) async fn list_keys(call: Call<'_>) -> Result<Response> {
    let authority = Authority::load(call.txn).await?;
    if authority.keys.is_empty() {
        return Err(Error::Absent);
    }
    let shown = |(id, key): (&String, &Key)| {
        (id.clone(), json!({ "is_default": *id == authority.default_key, "key_name": key.name }))
    };
    let info: Map<String, Value> = authority.keys.iter().map(shown).collect();
    Ok(Response::data(json!({ "keys": info.keys().collect::<Vec<_>>(), "key_info": info })))
}

pub(super) async fn read(call: Call<'_>, reference: &str) -> Result<Response> {
    let authority = Authority::load(call.txn).await?;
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

/// Imports a private key without a certificate.
pub(super) async fn import_key(call: Call<'_>) -> Result<Response> {
    let request = call.request;
    let text = request.text("pem_bundle")?.unwrap_or_default();
    let block = pem::parse(text).map_err(|_| Error::field("pem_bundle", "expected a private key in PEM"))?;
    let mut authority = Authority::load(call.txn).await?;
    let name = request.text("key_name")?.unwrap_or_default();
    let pair = PkiKeyPair::from_pem(&block, call.entropy, call.now)?;
    let count = authority.keys.len();
    let id = authority.add_key(call.entropy.uuid(), "", pair)?;
    let is_new = authority.keys.len() > count;
    if is_new {
        authority.check_key_name(&name, &id)?;
        authority.keys.get_mut(&id).ok_or(Error::Absent)?.name = name;
    }
    let key = &authority.keys[&id];
    let response = Response::data(json!({
        "key_id": id,
        "key_name": key.name,
        "key_type": kind_name(key.pair.kind),
    }));
    authority.store(call.txn);
    Ok(if is_new { response } else { response.warn("Key already imported, use key/ endpoint to update name.") })
}

/// Returns the name and type of a key.
pub(super) async fn read_key(call: Call<'_>, reference: &str) -> Result<Response> {
    let authority = Authority::load(call.txn).await?;
    let (id, key) = authority.key(reference)?;
    Ok(Response::data(json!({
        "key_id": id,
        "key_name": key.name,
        "key_type": kind_name(key.pair.kind),
        "subject_key_id": format_key_id(&key_id(&key.pair.public_key_info()?)),
    })))
}

/// Changes the name of a key.
pub(super) async fn update_key(call: Call<'_>, reference: &str) -> Result<Response> {
    let mut authority = Authority::load(call.txn).await?;
    let id = authority.key(reference)?.0.to_string();
    let name = call.request.text("key_name")?.unwrap_or_default();
    authority.check_key_name(&name, &id)?;
    let key = authority.keys.get_mut(&id).ok_or(Error::Absent)?;
    key.name = name.clone();
    let kind = kind_name(key.pair.kind);
    authority.store(call.txn);
    Ok(Response::data(json!({ "key_id": id, "key_name": name, "key_type": kind })))
}

/// Deletes a key, unless an issuer uses it.
pub(super) async fn delete_key(call: Call<'_>, reference: &str) -> Result<Response> {
    let mut authority = Authority::load(call.txn).await?;
    let id = authority.key(reference)?.0.to_string();
    if let Some((issuer, _)) = authority.issuers.iter().find(|(_, issuer)| issuer.key == id) {
        return Err(Error::invalid(format!("Failed to delete key {id}: still in use by issuer {issuer}")));
    }
    authority.keys.remove(&id);
    if authority.default_key == id {
        authority.default_key.clear();
    }
    authority.store(call.txn);
    Ok(Response::empty())
}

/// Creates a key without an issuer.
pub(super) async fn generate_key(mut call: Call<'_>, is_exported: bool) -> Result<Response> {
    let mut authority = Authority::load(call.txn).await?;
    let (id, pair) =
        find_or_generate_key(&mut call, &mut authority, if is_exported { "exported" } else { "internal" }).await?;
    let mut answer = Map::from_iter([
        ("key_id".to_string(), json!(id)),
        ("key_name".to_string(), json!(authority.keys[&id].name)),
        ("key_type".to_string(), json!(kind_name(pair.kind))),
    ]);
    if is_exported {
        answer.insert("private_key".into(), json!(pair.export_private_key(false, false)?));
    }
    authority.store(call.txn);
    Ok(Response { data: Some(answer), ..Response::default() })
}

/// Finds an issuer that may issue certificates, and its private key.
pub(super) fn find_signing_issuer<'a>(
    authority: &'a Authority,
    reference: &str,
) -> Result<(&'a str, &'a Issuer, &'a Key)> {
    let (id, issuer) = authority.issuer(reference)?;
    let missing = || Error::invalid(format!("the issuer {id} cannot sign: its private key is not stored here"));
    let key = authority.keys.get(&issuer.key).ok_or_else(missing)?;
    if !issuer.allows_usage("issuing-certificates") || issuer.revoked.is_some() {
        return Err(Error::invalid(format!(
            "the issuer {id} may not issue certificates: its usage lacks issuing-certificates"
        )));
    }
    Ok((id, issuer, key))
}

/// Checks the lifetime of a certificate against the end of its issuer. Shortens or refuses it, as the issuer's setting
/// says; with `cuts`, only `always_enforce_err` refuses it.
pub(super) fn limit_to_issuer_validity(issuer: &Issuer, life: ValidityPeriod, cuts: bool) -> Result<ValidityPeriod> {
    let end = issuer.certificate()?.tbs_certificate.validity.not_after.to_unix_duration();
    let end = i64::try_from(end.as_secs()).unwrap_or(i64::MAX);
    match issuer.leaf_not_after.as_str() {
        _ if life.to <= end => Ok(life),
        "permit" if !cuts => Ok(life),
        behavior if cuts && behavior != "always_enforce_err" => Ok(ValidityPeriod { to: end, ..life }),
        "truncate" => Ok(ValidityPeriod { to: end, ..life }),
        _ => Err(Error::invalid(format!(
            "cannot satisfy request, as TTL would result in notAfter of {} that is beyond the expiration of the CA \
             certificate at {}",
            format_unix_seconds(life.to),
            format_unix_seconds(end)
        ))),
    }
}

/// Signs a certificate. RSA signatures are computed on another thread, because they are slow.
pub(super) async fn sign_certificate(
    call: &mut Call<'_>,
    issuer: &Issuer,
    key: &Key,
    content: CertificateContent,
    form: RsaSignatureForm,
) -> Result<OriginalDer<Certificate>> {
    let (own, pair) = (issuer.encoded_certificate()?, key.pair.clone());
    let entropy = call.entropy.clone();
    let sign = move || {
        let id = subject_key_id(&own.tbs_certificate);
        issue(&content, &Signer { name: &own.subject()?, key_id: &id, pair: &pair, form }, &entropy)
    };
    if key.pair.kind.is_rsa() { call.offload.run(Pool::Compute, sign).await } else { sign() }
}

/// Returns the id of the issuer's key in the format of serial numbers.
pub(super) fn authority_key_id(certificate: &[u8]) -> String {
    let certificate = Certificate::from_der(certificate).ok();
    let found = certificate.and_then(|it| it.tbs_certificate.get::<AuthorityKeyIdentifier>().ok().flatten());
    let id = found.and_then(|(_, found)| found.key_identifier);
    id.map(|id| format_key_id(id.as_bytes())).unwrap_or_default()
}

/// Adds the fields of a key to a response, with its private key if it is exported.
fn add_key_fields(
    answer: &mut Map<String, Value>,
    request: &Request,
    authority: &Authority,
    id: &str,
    is_exported: bool,
) -> Result<()> {
    let key = &authority.keys[id];
    answer.insert("key_id".into(), json!(id));
    answer.insert("key_name".into(), json!(key.name));
    if is_exported {
        add_private_key(answer, request, &key.pair)?;
    }
    Ok(())
}

/// Returns the key for a new CA: a new one, or an existing one.
async fn find_or_generate_key(
    call: &mut Call<'_>,
    authority: &mut Authority,
    exported: &str,
) -> Result<(String, PkiKeyPair)> {
    let request = call.request;
    match exported {
        "existing" => {
            let reference = request.text("key_ref")?.unwrap_or_else(|| "default".into());
            let (id, key) = authority.key(&reference)?;
            return Ok((id.to_string(), key.pair.clone()));
        }
        "internal" | "exported" => {}
        _ => {
            let text = "the \"exported\" path parameter must be \"internal\", \"existing\" or \"exported\"";
            return Err(Error::invalid(text));
        }
    }
    let name = request.text("key_name")?.unwrap_or_default();
    authority.check_key_name(&name, "")?;
    let kind = request.text("key_type")?.unwrap_or_default();
    let kind = key_pair::parse_key_kind(&kind, request.integer("key_bits")?.unwrap_or(0))?;
    let pair = generate_key_pair(call, kind).await?;
    Ok((authority.add_key(call.entropy.uuid(), &name, pair.clone())?, pair))
}

/// Creates a key. RSA keys can take seconds, so they are created on another thread.
pub(super) async fn generate_key_pair(call: &mut Call<'_>, kind: crate::transit::KeyKind) -> Result<PkiKeyPair> {
    let (entropy, now) = (call.entropy.clone(), call.now);
    let make = move || PkiKeyPair::generate(kind, &entropy, now);
    if kind.is_rsa() { call.offload.run(Pool::Compute, make).await } else { make() }
}

/// Returns the content of a CA certificate.
fn build_ca_content(
    request: &Request,
    subject: OriginalDer<Name>,
    public: x509_cert::spki::SubjectPublicKeyInfoOwned,
    life: ValidityPeriod,
    urls: Urls,
) -> Result<CertificateContent> {
    let length = match request.integer("max_path_length")? {
        None | Some(..0) => None,
        Some(length) => {
            Some(u8::try_from(length).map_err(|_| Error::field("max_path_length", "expected at most 255"))?)
        }
    };
    let usages = subject::parse_key_usages(&request.list("key_usage")?.unwrap_or_default());
    Ok(CertificateContent {
        subject,
        names: subject::parse_alt_names(request, common_name_for_alt_names(request)?)?,
        public,
        life,
        usages: KeyUsages::KeyCertSign | KeyUsages::CRLSign | usages & KeyUsages::DigitalSignature,
        extended: Vec::new(),
        policies: Vec::new(),
        authority: Kind::Ca(length),
        constraints: Constraints::from_request(request)?,
        key_id: None,
        urls,
        more: Vec::new(),
    })
}

/// Returns the common name if it also becomes an alternative name.
fn common_name_for_alt_names(request: &Request) -> Result<Option<String>> {
    let is_excluded = request.flag("exclude_cn_from_sans")?.unwrap_or(false);
    let name = request.text("common_name")?.filter(|_| !is_excluded).unwrap_or_default();
    Ok(names::common_name_as_alt_name(&Role::default(), &name))
}

/// Returns a warning if the request names key usages that a CA cannot have.
fn ignored_usages_warning(request: &Request) -> Result<Option<String>> {
    const OF_AUTHORITIES: [&str; 3] = ["digitalsignature", "certsign", "crlsign"];
    let given = request.list("key_usage")?.unwrap_or_default();
    let is_ignored =
        |name: &&String| !OF_AUTHORITIES.contains(&name.to_ascii_lowercase().trim_start_matches("keyusage"));
    let ignored: Vec<&str> = given.iter().filter(is_ignored).map(String::as_str).collect();
    Ok((!ignored.is_empty())
        .then(|| format!("A CA cannot have these key usages, so they are ignored: {}", ignored.join(", "))))
}

/// Reads the id of a key: hexadecimal digits, with or without colons.
fn parse_key_id(text: &str) -> Result<Vec<u8>> {
    let digits: String = text.chars().filter(|c| !":- ".contains(*c)).collect();
    hex::decode(digits).map_err(|_| Error::field("skid", "expected hexadecimal digits"))
}

fn parse_not_before_duration(request: &Request) -> Result<Duration> {
    Ok(request.duration("not_before_duration")?.unwrap_or_default())
}

/// Reads the requested signature form.
fn parse_signature_form(request: &Request) -> Result<RsaSignatureForm> {
    let bits = request.integer("signature_bits")?.unwrap_or(0);
    let bits = u32::try_from(bits).map_err(|_| Error::invalid("unsupported signature_bits"))?;
    Ok(RsaSignatureForm { bits, pss: request.flag("use_pss")?.unwrap_or(false) })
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
