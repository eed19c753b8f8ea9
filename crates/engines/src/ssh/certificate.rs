//! `sign/` and `issue/`: certificates for SSH keys.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use ssh_key::certificate::{Builder, CertType};
use ssh_key::private::{Ed25519Keypair, Ed25519PrivateKey, KeypairData, RsaKeypair};
use ssh_key::public::{Ed25519PublicKey, KeyData};
use ssh_key::{EcdsaCurve, HashAlg, LineEnding, PrivateKey, PublicKey};

use super::authority::{Authority, public_key_data};
use super::role::{Role, parse_string_map};
use super::{ROLES, generate_key, parse_key_kind};
use crate::transit::{KeyKind, KeyVersion, encode_ecdsa_private, read_pem};
use holdfast_backend::lifetime::limit_lifetime;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::policy::template::TemplateBudget;
use holdfast_backend::{Call, json, rsa};
use holdfast_base::runtime::Pool;
use holdfast_base::secret::Secret;
use holdfast_base::text::split_list;

pub(super) const SHA1_WARNING: &str =
    "the role signs with rsa-sha2-256 instead of ssh-rsa (SHA-1), so hosts need OpenSSH 7.2 or later";

/// Issues a certificate for the client's public key.
pub(super) async fn sign(mut call: Call<'_>, role: &str) -> Result<Response> {
    let role = load_role(&mut call, role).await?;
    let text = call.request.required_text("public_key")?;
    // Some clients send only the second word of the key's line.
    let key = match holdfast_backend::tools::decode_base64(text.trim()) {
        Ok(bytes) => PublicKey::from_bytes(&bytes),
        Err(_) => PublicKey::from_openssh(text.trim()),
    };
    let names_certificate = text.split_whitespace().next().is_some_and(|kind| kind.ends_with("-cert-v01@openssh.com"));
    if names_certificate || key.as_ref().is_ok_and(|key| key.key_data().is_certificate()) {
        return Err(Error::invalid("failed to parse public_key as SSH key: it is a certificate"));
    }
    let key = key.map_err(|error| Error::invalid(format!("failed to parse public_key as SSH key: {error}")))?;
    check_key(&role, key.key_data())?;
    build_certificate(&mut call, &role, key.key_data().clone()).await
}

/// Creates a key and issues its certificate.
pub(super) async fn issue(mut call: Call<'_>, role: &str) -> Result<Response> {
    let role = load_role(&mut call, role).await?;
    let kind = match call.request.text("key_type")?.as_deref() {
        None | Some("rsa") if call.request.integer("key_bits")?.unwrap_or(0) == 0 => KeyKind::Rsa2048,
        _ => parse_key_kind(call.request, "rsa")?,
    };
    let version = generate_key(&mut call, kind).await?;
    let key = public_key_data(kind, &version)?;
    check_key(&role, &key)?;
    let mut response = build_certificate(&mut call, &role, key).await?;
    let answer = response.data.get_or_insert_default();
    answer.insert("private_key".into(), json!(export_private_key(kind, &version)?));
    let name = if kind.is_rsa() {
        "rsa"
    } else if kind == KeyKind::Ed25519 {
        "ed25519"
    } else {
        "ec"
    };
    answer.insert("private_key_type".into(), json!(name));
    Ok(response)
}

async fn load_role(call: &mut Call<'_>, name: &str) -> Result<Role> {
    let role: Option<Role> = json::get(call.txn, &format!("{ROLES}{name}")).await?;
    let role = role.ok_or_else(|| Error::invalid(format!("Unknown role: {name}")))?;
    match role.key_type.as_str() {
        "ca" => role.fill_templates(call),
        _ => Err(Error::invalid(format!("role key type '{}' not allowed to sign keys", role.key_type))),
    }
}

/// # Errors
/// 400 if the role restricts the types of keys, and excludes this one.
fn check_key(role: &Role, key: &KeyData) -> Result<()> {
    let taken = &role.allowed_user_key_lengths;
    if taken.is_empty() {
        return Ok(());
    }
    let algorithm = key.algorithm();
    // Names of the key type, and the key's length if the type has several.
    let (names, bits) = match key {
        KeyData::Rsa(key) => {
            // `key_size` counts whole bytes.
            let unused = key.n().as_bytes().first().map_or(0, |first| first.leading_zeros());
            (["rsa", "ssh-rsa"], i64::from(key.key_size() - unused))
        }
        KeyData::Ecdsa(_) if taken.contains_key(algorithm.as_str()) => return Ok(()),
        KeyData::Ecdsa(key) => {
            let bits = match key.curve() {
                EcdsaCurve::NistP256 => 256,
                EcdsaCurve::NistP384 => 384,
                EcdsaCurve::NistP521 => 521,
            };
            (["ecdsa", "ec"], bits)
        }
        KeyData::Ed25519(_) => (["ed25519", "ssh-ed25519"], 0),
        _ => ([algorithm.as_str(); 2], 0),
    };
    let refuse = |why: String| Err(Error::invalid(format!("public_key failed to meet the key requirements: {why}")));
    match names.iter().find_map(|name| taken.get(*name)) {
        None => refuse(format!("key of type {} is not allowed", names[0])),
        Some(lengths) if bits > 0 && !lengths.contains(&bits) => refuse(format!("key is of an invalid size: {bits}")),
        Some(_) => Ok(()),
    }
}

/// Issues the certificate, if the role allows the requested content.
async fn build_certificate(call: &mut Call<'_>, role: &Role, key: KeyData) -> Result<Response> {
    let request = call.request;
    let is_host = request.required_text("cert_type")? == "host";
    let cert_type = if is_host { CertType::Host } else { CertType::User };
    if !(if is_host { role.allow_host_certificates } else { role.allow_user_certificates }) {
        let name = if is_host { "host" } else { "user" };
        return Err(Error::invalid(format!("cert_type '{name}' is not allowed by role")));
    }
    let principals = resolve_principals(request.list("valid_principals")?.unwrap_or_default(), role, is_host)?;
    let options = resolve_options(
        "critical options",
        parse_string_map(request, "critical_options")?,
        &role.default_critical_options,
        &role.allowed_critical_options,
        true,
    )?;
    if let Some(name) = role.unfilled_extension.as_ref().filter(|_| !is_host)
        && parse_string_map(request, "extensions")?.is_none_or(|asked| asked.is_empty())
    {
        return Err(Error::invalid(format!("the caller's entity has no usable value for the extension {name:?}")));
    }
    // Only user certificates have extensions.
    let extensions = match is_host {
        true => BTreeMap::new(),
        false => resolve_options(
            "extensions",
            parse_string_map(request, "extensions")?,
            &role.default_extensions,
            &role.allowed_extensions,
            false,
        )?,
    };
    let given = request.text("key_id")?.filter(|id| !id.is_empty());
    let key_id = match given {
        Some(_) if !role.allow_user_key_ids => return Err(Error::invalid("setting key_id is not allowed by role")),
        Some(id) => id,
        None => {
            let hash = PublicKey::new(key.clone(), "").fingerprint(HashAlg::Sha256);
            let name = call.caller.map_or("", |caller| caller.display_name.as_str());
            let (hash, name) = (hex::encode(hash.as_bytes()), if name.is_empty() { "token" } else { name });
            match role.key_id_format.is_empty() {
                true => format!("vault-{name}-{hash}"),
                false => {
                    let values = [
                        ("{{token_display_name}}", name),
                        ("{{role_name}}", call.path.rsplit('/').next().unwrap_or_default()),
                        ("{{public_key_hash}}", hash.as_str()),
                    ];
                    let filled = TemplateBudget::default().replace(&role.key_id_format, &values);
                    filled.map_err(|error| Error::field("key_id_format", &error.to_string()))?
                }
            }
        }
    };
    let longest = if role.max_ttl > 0 { Duration::from_secs(role.max_ttl) } else { call.max_lease };
    let usual = if role.ttl > 0 { Duration::from_secs(role.ttl) } else { call.default_lease };
    let life = request.duration("ttl")?.filter(|ttl| !ttl.is_zero()).unwrap_or(usual.min(longest));
    if life > longest {
        return Err(Error::invalid(format!("ttl is larger than maximum allowed {}", longest.as_secs())));
    }
    let life = limit_lifetime(&*call.txn, life);
    let authority = Authority::cached(call).await?;
    let (id, issuer) = authority.issuer(&role.issuer_ref)?;
    let now = u64::try_from(call.now.seconds()).unwrap_or(0);
    let wrong = |error: ssh_key::Error| Error::invalid(format!("could not create the certificate: {error}"));
    let (from, to) = (now.saturating_sub(role.not_before_duration), now + life.as_secs());
    let mut builder = Builder::new(call.entropy.bytes::<32>().to_vec(), key, from, to).map_err(wrong)?;
    let serial = call.entropy.next_u64();
    builder.serial(serial).and_then(|it| it.cert_type(cert_type)).and_then(|it| it.key_id(key_id)).map_err(wrong)?;
    if principals.is_empty() {
        builder.all_principals_valid().map_err(wrong)?;
    }
    for principal in principals {
        builder.valid_principal(principal).map_err(wrong)?;
    }
    for (name, value) in options {
        builder.critical_option(name, value).map_err(wrong)?;
    }
    for (name, value) in extensions {
        builder.extension(name, value).map_err(wrong)?;
    }
    let hash = if role.algorithm_signer == "rsa-sha2-512" { HashAlg::Sha512 } else { HashAlg::Sha256 };
    let signer = issuer.signer(hash)?;
    let sign = move || builder.sign(&signer).and_then(|signed| signed.to_openssh()).map_err(wrong);
    let signed = if issuer.kind.is_rsa() { call.offload.run(Pool::Compute, sign).await? } else { sign()? };
    let response = Response::data(json!({
        "issuer_id": id,
        "serial_number": format!("{serial:x}"),
        "signed_key": format!("{}\n", signed.trim_end()),
    }));
    Ok(if issuer.kind.is_rsa() && role.algorithm_signer == "ssh-rsa" { response.warn(SHA1_WARNING) } else { response })
}

/// Returns the users or hosts for which a certificate is valid.
fn resolve_principals(asked: Vec<String>, role: &Role, is_host: bool) -> Result<Vec<String>> {
    let asked = if asked.is_empty() && !is_host { role.default_users() } else { asked };
    // OpenSSH's limit. Each principal is compared with the role's lists.
    const PRINCIPALS_MAX: usize = 256;
    if asked.len() > PRINCIPALS_MAX {
        return Err(Error::field("valid_principals", &format!("a certificate has at most {PRINCIPALS_MAX}")));
    }
    // A certificate without principals is valid for all users or hosts.
    if asked.is_empty() && !role.allow_empty_principals {
        return Err(Error::invalid("empty valid principals not allowed by role"));
    }
    let allows =
        |name: &str| !name.trim().is_empty() && if is_host { role.allows_host(name) } else { role.allows_user(name) };
    match asked.iter().find(|name| !allows(name)) {
        Some(name) if !is_host && role.default_users().contains(name) => Err(Error::invalid(format!(
            "{name} is not a valid value for valid_principals: the role's allowed_users must also list its default_user"
        ))),
        Some(name) => Err(Error::invalid(format!("{name} is not a valid value for valid_principals"))),
        None => Ok(asked),
    }
}

/// Returns the requested options if the role allows them, or the role's defaults if none are requested.
fn resolve_options(
    what: &str,
    asked: Option<BTreeMap<String, String>>,
    usual: &BTreeMap<String, String>,
    list: &str,
    empty_allows: bool,
) -> Result<BTreeMap<String, String>> {
    let Some(asked) = asked.filter(|asked| !asked.is_empty()) else { return Ok(usual.clone()) };
    let listed: Vec<&str> = split_list(list).collect();
    let is_open = if empty_allows { list.is_empty() } else { super::role::allows_all(list) };
    let fits = |name: &str| is_open || listed.contains(&name);
    let refused: Vec<&str> = asked.keys().map(String::as_str).filter(|name| !fits(name)).collect();
    match refused.is_empty() {
        true => Ok(asked),
        false => Err(Error::invalid(format!("{what} [{}] are not on allowed list", refused.join(" ")))),
    }
}

/// Returns a private key in a format that OpenSSH reads.
fn export_private_key(kind: KeyKind, version: &KeyVersion) -> Result<String> {
    if kind != KeyKind::Ed25519 {
        return Ok(format!("{}\n", version.export_private_key(kind)?.trim_end()));
    }
    let unwritable = || Error::Internal("could not encode a private key".into());
    let bytes = version.private.danger_expose().first_chunk::<32>().ok_or_else(unwritable)?;
    let public = <[u8; 32]>::try_from(version.public.as_slice()).map_err(|_| unwritable())?;
    let pair = Ed25519Keypair { public: Ed25519PublicKey(public), private: Ed25519PrivateKey::from_bytes(bytes) };
    let key = PrivateKey::new(KeypairData::Ed25519(pair), "").map_err(|_| unwritable())?;
    key.to_openssh(LineEnding::LF).map(|text| text.to_string()).map_err(|_| unwritable())
}

/// Reads an issuer's private key, in any PEM format or in the OpenSSH format.
pub(super) fn parse_private_key(call: &Call<'_>, text: &str) -> Result<(KeyKind, KeyVersion)> {
    let block = pem::parse(text).map_err(|_| Error::invalid("failed to parse private_key: it is not PEM"))?;
    // The library reads only text with the line length of OpenSSH, but Vault writes shorter lines.
    let Ok(key) = PrivateKey::from_bytes(block.contents()) else {
        return read_pem(&block, call.entropy, call.now);
    };
    let invalid = || Error::invalid("private_key: the key is encrypted, invalid, or of a type that is not supported");
    let (kind, private) = match key.key_data() {
        KeypairData::Ed25519(pair) => {
            (KeyKind::Ed25519, Secret::new([pair.private.as_ref(), pair.public.0.as_slice()].concat()))
        }
        KeypairData::Ecdsa(pair) => {
            let kind = match pair.curve() {
                EcdsaCurve::NistP256 => KeyKind::P256,
                EcdsaCurve::NistP384 => KeyKind::P384,
                EcdsaCurve::NistP521 => KeyKind::P521,
            };
            (kind, encode_ecdsa_private(kind, pair.private_key_bytes(), pair.public_key_bytes()).ok_or_else(invalid)?)
        }
        KeypairData::Rsa(pair) => {
            let der = rsa_to_pkcs1(pair).ok_or_else(invalid)?;
            return read_pem(&pem::Pem::new("RSA PRIVATE KEY", der.as_slice()), call.entropy, call.now);
        }
        _ => return Err(invalid()),
    };
    Ok((kind, KeyVersion::from_private_key(kind, private, call.entropy, call.now)?))
}

/// Encodes an RSA key as PKCS #1.
fn rsa_to_pkcs1(pair: &RsaKeypair) -> Option<zeroize::Zeroizing<Vec<u8>>> {
    let (public, private) = (pair.public(), pair.private());
    let key = rsa::RsaComponents {
        modulus: public.n().as_bytes(),
        public_exponent: public.e().as_bytes(),
        private_exponent: private.d().as_bytes(),
        primes: [private.p().as_bytes(), private.q().as_bytes()],
        coefficient: private.iqmp().as_bytes(),
    };
    key.to_pkcs1()
}
