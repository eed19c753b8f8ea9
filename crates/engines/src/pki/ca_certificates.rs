//! Creates the certificates of root and intermediate CAs, and the requests for them.

use std::time::Duration;

use serde_json::{Map, json};
use x509_cert::der::asn1::SetOfVec;
use x509_cert::ext::pkix::{BasicConstraints, KeyUsage, KeyUsages, SubjectAltName};
use x509_cert::name::Name;
use x509_cert::request::{CertReqInfo, ExtensionReq};

use super::authority::{Authority, Issuer};
use super::certificate::{
    COMMON_NAME, CaConstraint as Kind, CertificateContent, SERIAL, Signer, Urls, ValidityPeriod, encode_alt_names,
    encode_extension, encoding_error, issue, key_id,
};
use super::chain::IssuerGraph;
use super::constraints::{Constraints, remove_forbidden_names};
use super::encoded::{self, CSR_SUBJECT, OriginalDer};
use super::key_pair::RsaSignatureForm;
use super::keys::{add_key_fields, find_or_generate_key};
use super::output::OutputFormat;
use super::role::Role;
use super::signing::{find_signing_issuer, limit_to_issuer_validity, requested_issuer, sign_certificate};
use super::subject::{self, ValidityBounds, requested_validity};
use super::{csr_extensions, names, parse_csr_field, store};
use holdfast_backend::Call;
use holdfast_backend::logical::{Error, Request, Response, Result};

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
        limits_end: false,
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
        limits_end: false,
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
