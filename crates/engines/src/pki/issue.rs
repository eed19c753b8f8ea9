//! `issue/`, `sign/` and `sign-verbatim/`: certificates that do not belong to a CA.

use std::time::Duration;

use serde_json::{Map, json};
use x509_cert::der::Tagged;
use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::KeyUsages;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::request::CertReq;
use x509_cert::spki::SubjectPublicKeyInfoOwned;

use super::authority::Authority;
use super::certificate::{
    AltNames, COMMON_NAME, CaConstraint as Kind, CertificateContent, SERIAL, USER_ID, ValidityPeriod,
};
use super::chain::{IssuerGraph, is_root};
use super::constraints::{Constraints, check_leaf_names};
use super::csr_extensions::{copy_to_leaf, extensions, merge_alt_names, warn_of_replaced};
use super::encoded::OriginalDer;
use super::key_pair::{self, PkiKeyPair, RsaSignatureForm, key_type_and_bits};
use super::keys::generate_key_pair;
use super::output::{OutputFormat, add_private_key};
use super::role::{Role, merge_request_fields};
use super::signing::{find_signing_issuer, limit_to_issuer_validity, sign_certificate};
use super::subject::{self, ValidityBounds, requested_validity};
use super::{names, parse_csr_field, policy, store};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::{Call, NewLease, json};
use holdfast_base::runtime::UnixTime;
use holdfast_base::x509::decode_name_text;

/// Source of the certificate's public key.
enum PublicKeySource {
    /// A new key pair.
    New(PkiKeyPair),
    Csr(Box<OriginalDer<CertReq>>),
}

/// The response, and the lease of the certificate if the role creates leases.
pub(super) type IssueResult = (Response, Option<NewLease>);

/// Adds the lease if the role wants one. The lease ends with the certificate; if it ends earlier, for example with the
/// client's token, the certificate is revoked.
fn attach_lease(role: &Role, response: Response, now: UnixTime) -> IssueResult {
    let lease = response.data.as_ref().filter(|_| role.generate_lease).map(|data| {
        let end = UnixTime(data["expiration"].as_i64().unwrap_or(0).saturating_mul(1_000_000_000));
        let secret = json!({ "serial_number": data["serial_number"] });
        NewLease { secret, ttl: end.since(now), max_ttl: Duration::ZERO, renewable: false }
    });
    (response, lease)
}

/// Creates a key pair and a certificate.
pub(super) async fn issue(mut call: Call<'_>, role: &str, issuer: Option<&str>) -> Result<IssueResult> {
    let role = load_role(&mut call, role).await?;
    let request = call.request;
    let kind = match role.key_type.as_str() {
        "any" => request.text("key_type")?.filter(|kind| !kind.is_empty()).ok_or_else(|| {
            Error::invalid("role key type \"any\" not allowed for issuing certificates, only signing")
        })?,
        kind => kind.to_string(),
    };
    let bits = if role.key_type == "any" { request.integer("key_bits")?.unwrap_or(0) } else { role.key_bits };
    let pair = generate_key_pair(&mut call, key_pair::parse_key_kind(&kind, bits)?).await?;
    issue_leaf(call, &role, issuer, PublicKeySource::New(pair)).await
}

/// Creates a certificate from a CSR.
pub(super) async fn sign(mut call: Call<'_>, role: &str, issuer: Option<&str>) -> Result<IssueResult> {
    let role = load_role(&mut call, role).await?;
    let csr = parse_csr_field(call.request)?;
    check_key(&role, &csr.info.public_key)?;
    issue_leaf(call, &role, issuer, PublicKeySource::Csr(Box::new(csr))).await
}

/// Creates a certificate with all names and extensions of a CSR, but never for a CA.
pub(super) async fn sign_verbatim(mut call: Call<'_>, role: Option<&str>, issuer: Option<&str>) -> Result<IssueResult> {
    let (request, now) = (call.request, call.now);
    // A right on a role is no right on other issuers than the role's.
    let asked = request.text("issuer_ref")?.filter(|reference| !reference.is_empty() && role.is_none());
    let issuer = issuer.or(asked.as_deref());
    let role = match role {
        Some(role) => load_role(&mut call, role).await?,
        None => Role { server_flag: false, client_flag: false, ..Role::default() },
    };
    let role = Role { ttl: role.ttl, max_ttl: role.max_ttl, ..unrestricted_role(request, role)? };
    let csr = parse_csr_field(request)?;
    let content = VerbatimParts { subject: csr.subject()?, extensions: extensions(&csr)? };
    let public = PublicKeySource::Csr(Box::new(csr));
    let response =
        build_certificate(call, IssueParams { role: &role, issuer, public, verbatim: Some(content), truncates: false })
            .await?;
    Ok(attach_lease(&role, response, now))
}

/// Parts that `sign-verbatim` copies from the CSR.
struct VerbatimParts {
    subject: OriginalDer<x509_cert::name::Name>,
    extensions: Vec<Extension>,
}

/// Returns a role that allows every name, with the key usages of the request.
fn unrestricted_role(request: &Request, mut role: Role) -> Result<Role> {
    // Vault takes no usage from the role here, so a role from there must not add those of a CA.
    let of_ca = KeyUsages::KeyCertSign | KeyUsages::CRLSign;
    role.key_usage.retain(|usage| super::subject::parse_key_usages(&[usage.trim().to_string()]).is_disjoint(of_ca));
    let mut fields = Map::new();
    for (name, value) in [
        ("key_usage", json!(role.key_usage)),
        ("ext_key_usage", json!(role.ext_key_usage)),
        ("ext_key_usage_oids", json!(role.ext_key_usage_oids)),
        ("basic_constraints_valid_for_non_ca", json!(role.basic_constraints_valid_for_non_ca)),
        ("use_pss", json!(role.use_pss)),
    ] {
        fields.insert(name.into(), value);
    }
    merge_request_fields(&mut fields, request)?;
    let read: Role = serde_json::from_value(fields.into()).map_err(|error| Error::invalid(error.to_string()))?;
    Ok(Role {
        allow_any_name: true,
        enforce_hostnames: false,
        cn_validations: vec!["disabled".into()],
        allowed_uri_sans: vec!["*".into()],
        allowed_other_sans: vec!["*".into()],
        allowed_serial_numbers: vec!["*".into()],
        allowed_user_ids: vec!["*".into()],
        require_cn: false,
        key_type: "any".into(),
        server_flag: false,
        client_flag: false,
        issuer_ref: role.issuer_ref,
        no_store: role.no_store,
        generate_lease: role.generate_lease,
        not_before_duration: role.not_before_duration,
        not_before_bound: role.not_before_bound,
        not_after_bound: role.not_after_bound,
        ..read
    })
}

/// Creates a certificate for a CSR whose names are proven (ACME). Its end is limited to the issuer's. Only the role and
/// `fields` set options, because ACME clients have no token.
pub(super) async fn issue_for_acme(
    call: &mut Call<'_>,
    role: &Role,
    issuer: &str,
    csr: OriginalDer<CertReq>,
    fields: Map<String, serde_json::Value>,
) -> Result<Map<String, serde_json::Value>> {
    check_key(role, &csr.info.public_key)?;
    let request = Request { data: fields, ..call.request.clone() };
    let call = Call { request: &request, txn: &mut *call.txn, params: Vec::new(), ..*call };
    let wanted = IssueParams {
        role,
        issuer: Some(issuer),
        public: PublicKeySource::Csr(Box::new(csr)),
        verbatim: None,
        truncates: true,
    };
    let made = build_certificate(call, wanted).await?.data;
    made.ok_or_else(|| Error::Internal("a certificate was issued without response data".into()))
}

async fn issue_leaf(call: Call<'_>, role: &Role, issuer: Option<&str>, public: PublicKeySource) -> Result<IssueResult> {
    let now = call.now;
    let response =
        build_certificate(call, IssueParams { role, issuer, public, verbatim: None, truncates: false }).await?;
    Ok(attach_lease(role, response, now))
}

struct IssueParams<'a> {
    role: &'a Role,
    /// Issuer instead of the role's.
    issuer: Option<&'a str>,
    public: PublicKeySource,
    verbatim: Option<VerbatimParts>,
    /// Whether to always shorten the certificate to the end of its issuer.
    truncates: bool,
}

async fn build_certificate(mut call: Call<'_>, wanted: IssueParams<'_>) -> Result<Response> {
    let IssueParams { role, issuer, public, verbatim, truncates: cuts } = wanted;
    let request = call.request;
    let authority = Authority::cached(&mut call).await?;
    let (id, issuer, key) = find_signing_issuer(&authority, issuer.unwrap_or(&role.issuer_ref))?;
    let bounds = ValidityBounds {
        default: if role.ttl > 0 { Duration::from_secs(role.ttl) } else { call.default_lease },
        longest: if role.max_ttl > 0 { Duration::from_secs(role.max_ttl) } else { call.max_lease },
        before: Duration::from_secs(role.not_before_duration),
        limits_end: true,
    };
    for (field, bound) in [("not_after", &role.not_after_bound), ("not_before", &role.not_before_bound)] {
        if bound != "permit" && request.text(field)?.is_some_and(|text| !text.is_empty()) {
            return Err(Error::invalid(format!("the role does not permit requests to set {field}")));
        }
    }
    let (mut life, mut warning) = requested_validity(&call, &bounds, &role.not_after)?;
    let longest_lease = call.now.plus(call.max_lease).seconds();
    if role.generate_lease && life.to > longest_lease {
        // The certificate is revoked when its lease ends, so a later end date would be misleading.
        life.to = longest_lease;
        warning = Some("The certificate ends with its lease, after the mount's max_lease_ttl.".into());
    }
    let fixed = subject::parse_time("not_before", &role.not_before).ok();
    // A request may begin later than the role says, but not earlier.
    let is_asked = request.text("not_before")?.is_some_and(|text| !text.is_empty());
    let fixed = fixed.filter(|fixed| !is_asked || *fixed > life.from);
    let life = ValidityPeriod { from: fixed.unwrap_or(life.from), ..life };
    let life = limit_to_issuer_validity(issuer, life, cuts)?;
    let csr = match &public {
        PublicKeySource::Csr(csr) => Some(csr),
        PublicKeySource::New(_) => None,
    };
    let given = request.text("common_name")?.unwrap_or_default();
    let common_name = match csr {
        Some(csr) if role.use_csr_common_name => common_name(csr).unwrap_or(given),
        _ => given,
    };
    if role.require_cn && common_name.is_empty() {
        return Err(Error::invalid(
            "the common_name field is required, or must be provided in a CSR with \"use_csr_common_name\" set to true, \
             unless \"require_cn\" is set to false",
        ));
    }
    let is_excluded = request.flag("exclude_cn_from_sans")?.unwrap_or(false);
    let own = if is_excluded { None } else { names::common_name_as_alt_name(role, &common_name) };
    let mut alternatives = match csr {
        _ if verbatim.is_some() => AltNames { others: subject::parse_other_names(request)?, ..AltNames::default() },
        Some(csr) if role.use_csr_sans => {
            let mut found = csr_alt_names(csr, own)?;
            found.others.extend(subject::parse_other_names(request)?);
            subject::remove_duplicates(&mut found.others);
            found
        }
        _ => subject::parse_alt_names(request, own)?,
    };
    let allows_serial =
        |serial: &String| role.allowed_serial_numbers.iter().any(|allowed| names::matches_glob(allowed, serial));
    let serial = match request.text("serial_number")?.filter(|serial| !serial.is_empty()) {
        Some(serial) if !allows_serial(&serial) => {
            return Err(Error::invalid(format!("serial_number {serial} not allowed by this role")));
        }
        Some(serial) => Some(serial),
        // A CSR may have a serial number that the role does not allow. The certificate then has none.
        None => csr
            .filter(|_| role.serial_number_source != "json")
            .and_then(|csr| subject_attribute(csr, SERIAL))
            .filter(allows_serial),
    };
    let allows_user = |id: &String| role.allowed_user_ids.iter().any(|pattern| names::matches_glob(pattern, id));
    let mut user_ids = request.list("user_ids")?.unwrap_or_default();
    if let Some(id) = user_ids.iter().find(|id| !allows_user(id)) {
        return Err(Error::invalid(format!("user_id {id} is not allowed by this role")));
    }
    if let Some(csr) = csr.filter(|_| user_ids.is_empty()) {
        user_ids = subject_attributes(csr, USER_ID).filter(allows_user).collect();
        subject::remove_duplicates(&mut user_ids);
    }
    let public_key = match &public {
        PublicKeySource::New(pair) => pair.public_key_info()?,
        PublicKeySource::Csr(csr) => csr.info.public_key.clone(),
    };
    let is_verbatim = verbatim.is_some();
    let (subject, mut requested) = match verbatim {
        Some(verbatim) => (verbatim.subject, verbatim.extensions),
        None => (OriginalDer::new(subject::leaf_subject(role, &common_name, serial, user_ids).to_name()?)?, Vec::new()),
    };
    merge_alt_names(&mut requested, &mut alternatives)?;
    let mut content = CertificateContent {
        subject,
        names: alternatives,
        public: public_key,
        life,
        usages: subject::parse_key_usages(&role.key_usage),
        extended: subject::extended_usages(role)?,
        policies: policy::encode_policies(&role.policy_identifiers)?,
        authority: if role.basic_constraints_valid_for_non_ca { Kind::NotCa } else { Kind::Absent },
        constraints: Constraints::default(),
        key_id: None,
        urls: authority.issuer_urls(id, Some(issuer))?,
        more: Vec::new(),
    };
    copy_to_leaf(&requested, &mut content)?;
    let graph = IssuerGraph::new(&authority)?;
    check_leaf_names(&content, &graph.name_constraints(id))?;
    let asked = if is_verbatim { request.integer("signature_bits")? } else { None }.unwrap_or(role.signature_bits);
    let bits = u32::try_from(asked).map_err(|_| Error::invalid("unsupported signature_bits"))?;
    let certificate =
        sign_certificate(&mut call, issuer, key, content, RsaSignatureForm { bits, pss: role.use_pss }).await?;
    names::check(role, certificate.der())?;
    let (format, mut chain) = (OutputFormat::from_request(request)?, graph.chain(id));
    let mut answer = format.certificate_fields(&certificate, &chain);
    if request.flag("remove_roots_from_chain")?.unwrap_or(false) {
        chain.retain(|issuer| issuer.certificate().is_ok_and(|own| !is_root(&own.tbs_certificate)));
    }
    answer.insert("ca_chain".into(), json!(format.encode_chain(&chain)));
    answer.insert("not_before".into(), json!(life.from));
    if let PublicKeySource::New(pair) = &public {
        add_private_key(&mut answer, request, pair)?;
    }
    match role.no_store {
        true => authority.note_unstored_certificate(call.txn, issuer).await?,
        false => store::put(call.txn, &certificate, id, None),
    }
    let response = Response { data: Some(answer), ..Response::default() };
    Ok(warning.into_iter().chain(warn_of_replaced(&requested, &certificate)).fold(response, Response::warn))
}

async fn load_role(call: &mut Call<'_>, name: &str) -> Result<Role> {
    let role: Option<Role> = json::get(call.txn, &super::role_path(name)).await?;
    let role = role.ok_or_else(|| Error::invalid(format!("unknown role: {name}")))?;
    role.fill_templates(call)
}

/// # Errors
/// 400 if the role does not allow the CSR's key.
fn check_key(role: &Role, public: &SubjectPublicKeyInfoOwned) -> Result<()> {
    let (kind, bits) = key_type_and_bits(public);
    if !["rsa", "ec", "ed25519"].contains(&kind) || kind == "rsa" && bits < 2048 {
        return Err(Error::invalid("the type or length of the CSR's key is not supported"));
    }
    if role.key_type != "any" && role.key_type != kind {
        return Err(Error::invalid(format!("role requires keys of type {}", role.key_type)));
    }
    if role.key_type != "any" && bits < role.key_bits {
        return Err(Error::invalid(format!(
            "role requires a minimum of a {}-bit key, but CSR's key is {bits} bits",
            role.key_bits
        )));
    }
    Ok(())
}

/// Returns the common name of a CSR.
pub(super) fn common_name(csr: &CertReq) -> Option<String> {
    subject_attribute(csr, COMMON_NAME)
}

pub(super) fn subject_attribute(csr: &CertReq, oid: ObjectIdentifier) -> Option<String> {
    subject_attributes(csr, oid).last()
}

fn subject_attributes(csr: &CertReq, oid: ObjectIdentifier) -> impl Iterator<Item = String> {
    let parts = csr.info.subject.0.iter().flat_map(|part| part.0.iter()).filter(move |part| part.oid == oid);
    let texts = parts.filter_map(|part| decode_name_text(part.value.tag().octet().into(), part.value.value()));
    texts.filter(|text| !text.is_empty())
}

/// Returns the alternative names of a CSR. `own` is the common name, if it belongs to them.
pub(super) fn csr_alt_names(csr: &CertReq, own: Option<String>) -> Result<AltNames> {
    use x509_cert::der::Decode;
    use x509_cert::der::oid::AssociatedOid;
    let mut found = AltNames::default();
    if let Some(own) = own {
        if own.contains('@') { found.emails.push(own) } else { found.dns.push(own) }
    }
    for extension in extensions(csr)?.iter().filter(|extension| extension.extn_id == SubjectAltName::OID) {
        let names = SubjectAltName::from_der(extension.extn_value.as_bytes());
        let names = names.map_err(|_| Error::invalid("the CSR's subject alternative names are invalid"))?.0;
        if names.len() > holdfast_base::limits::ALT_NAMES {
            return Err(Error::field("csr", &subject::too_many_names_message()));
        }
        for name in names {
            match name {
                GeneralName::DnsName(name) => found.dns.push(name.to_string()),
                GeneralName::Rfc822Name(name) => found.emails.push(name.to_string()),
                GeneralName::UniformResourceIdentifier(name) => found.uris.push(name.to_string()),
                GeneralName::IpAddress(bytes) => {
                    let address: Option<std::net::IpAddr> = match bytes.as_bytes() {
                        [a, b, c, d] => Some([*a, *b, *c, *d].into()),
                        bytes => <[u8; 16]>::try_from(bytes).ok().map(Into::into),
                    };
                    found.addresses.extend(address);
                }
                GeneralName::OtherName(other) => {
                    let text = String::from_utf8_lossy(other.value.value()).into_owned();
                    found.others.push((other.type_id, text));
                }
                _ => {}
            }
        }
    }
    subject::remove_duplicates(&mut found.dns);
    subject::remove_duplicates(&mut found.emails);
    Ok(found)
}
