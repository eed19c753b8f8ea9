//! `keys/.../csr` and `keys/.../set-certificate`: certificates for signing keys.

use rcgen::{CertificateParams, CertificateSigningRequestParams, DistinguishedName, KeyPair, SignatureAlgorithm};
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde_json::json;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::key::Key;
use super::kind::KeyKind;
use super::version::{KeyVersion, encode_pem};
use holdfast_backend::Call;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_base::runtime::Pool;

/// Creates a CSR, with the names and extensions of a template if one is given.
pub(super) async fn create_csr(mut call: Call<'_>, name: &str) -> Result<Response> {
    let key = load_signing_key(&mut call, name).await?;
    let template = call.request.text("csr")?.filter(|text| !text.is_empty());
    let params = match template {
        Some(text) => {
            let block = pem::parse(&text).map_err(|_| Error::invalid("could not decode PEM CSR"))?;
            holdfast_backend::der::check(block.contents()).map_err(|why| Error::field("csr", &why.to_string()))?;
            let read = CertificateSigningRequestParams::from_pem(&text);
            read.map_err(|error| Error::invalid(format!("could not parse the CSR: {error}")))?.params
        }
        None => {
            let mut params = CertificateParams::default();
            params.distinguished_name = DistinguishedName::new();
            params
        }
    };
    let failed = |why: String| Error::invalid(format!("could not create the csr: {why}"));
    let number = requested_version(call.request, &key)?;
    let version = key.versions.get(&number).ok_or_else(|| failed("no such key version".into()))?.clone();
    let kind = key.kind;
    let make = move || {
        let pair = signing_key_pair(kind, &version)?;
        let made = params.serialize_request(&pair).map_err(|error| failed(error.to_string()))?;
        Ok::<_, Error>(encode_pem("CERTIFICATE REQUEST", made.der()))
    };
    let csr = if kind.is_rsa() { call.offload.run(Pool::Compute, make).await? } else { make()? };
    Ok(Response::data(json!({ "name": name, "type": kind.name(), "csr": csr })))
}

/// Stores a certificate chain with a version of the key. The key's own certificate is first.
pub(super) async fn set_certificate(mut call: Call<'_>, name: &str) -> Result<Response> {
    let mut key = Key::clone(&*load_signing_key(&mut call, name).await?);
    let text = call.request.text("certificate_chain")?.unwrap_or_default();
    let unread = || Error::invalid("could not decode a PEM block in the certificate chain");
    let blocks = pem::parse_many(&text).map_err(|_| unread())?;
    if blocks.is_empty() {
        return Err(match text.trim().is_empty() {
            true => Error::invalid("provided certificate chain did not contain any valid PEM encoded certificate"),
            false => unread(),
        });
    }
    let failed = |why: &str| Error::invalid(format!("failed to persist certificate chain: {why}"));
    let mut chain = Vec::new();
    for block in &blocks {
        holdfast_backend::der::check(block.contents()).map_err(|why| failed(&why.to_string()))?;
        let certificate = X509Certificate::from_der(block.contents());
        let (_, certificate) = certificate.map_err(|_| failed("a PEM block is not a certificate"))?;
        chain.push(certificate);
    }
    if chain[0].is_ca() {
        return Err(failed("certificate in the first element is not a valid leaf certificate"));
    }
    let number = requested_version(call.request, &key)?;
    let kind = key.kind;
    let version = key.versions.get_mut(&number).ok_or_else(|| failed("no such key version"))?;
    let public = chain[0].public_key();
    let is_own = match kind {
        KeyKind::Ed25519 => *public.subject_public_key.data == *version.public,
        _ => public.raw == version.public,
    };
    if !is_own {
        return Err(failed("the first certificate does not belong to this key"));
    }
    version.certificates = blocks.iter().map(|block| encode_pem("CERTIFICATE", block.contents())).collect();
    let shown = version.certificates.clone();
    key.store(call.txn, name);
    Ok(Response::data(
        json!({ "name": name, "type": kind.name(), "certificate_chain": shown, "certificate-chain": shown.trim_end() }),
    ))
}

/// Returns a version of the key in the form that signs CSRs.
fn signing_key_pair(kind: KeyKind, version: &KeyVersion) -> Result<KeyPair> {
    let algorithm: &'static SignatureAlgorithm = match kind {
        KeyKind::Ed25519 => &rcgen::PKCS_ED25519,
        KeyKind::P256 => &rcgen::PKCS_ECDSA_P256_SHA256,
        KeyKind::P384 => &rcgen::PKCS_ECDSA_P384_SHA384,
        KeyKind::P521 => &rcgen::PKCS_ECDSA_P521_SHA512,
        _ => &rcgen::PKCS_RSA_SHA256,
    };
    if version.private.is_empty() {
        return Err(Error::invalid("could not create the csr: only the public key of this version is stored"));
    }
    let private = version.to_import_format(kind);
    let pair = KeyPair::from_pkcs8_der_and_sign_algo(&PrivatePkcs8KeyDer::from(private.danger_expose()), algorithm);
    pair.map_err(|_| Error::Internal(format!("a stored key of type {} is invalid", kind.name())))
}

async fn load_signing_key(call: &mut Call<'_>, name: &str) -> Result<std::sync::Arc<Key>> {
    let missing = || Error::invalid(format!("key with provided name '{name}' not found"));
    let key = Key::load(call, name).await?.ok_or_else(missing)?;
    key.check_usable()?;
    if !key.kind.can_sign() {
        return Err(Error::invalid(format!("key type '{}' does not support signing", key.kind.name())));
    }
    if key.derived {
        return Err(Error::invalid(
            "derived keys cannot have certificates, because their public key depends on the context",
        ));
    }
    Ok(key)
}

/// Returns the version number from the request; by default the latest.
fn requested_version(request: &Request, key: &Key) -> Result<u32> {
    Ok(match request.integer("version")? {
        None | Some(0) => key.latest,
        Some(number) => u32::try_from(number).unwrap_or(u32::MAX),
    })
}
