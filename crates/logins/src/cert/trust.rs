//! Whether a role trusts a certificate: a CA of the role signed it, or the role names the certificate itself.

use std::sync::Arc;
use std::time::Duration;

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime as Moment};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use sha2::{Digest, Sha256};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::client_cert::ClientCert;
use super::crl_der::{SignedCrl, authority_key_id, subject_key_id};
use super::crl_store::CrlSet;
use holdfast_backend::MountCache;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::x509::{accept_version1, as_version3};

/// Maximum number of verifiers in memory.
const KEPT_MAX: usize = 64;

/// The certificates of a role, ready to verify others. The verifier gets no revocation lists, because it would ask only
/// one list for each CA, and none about the trusted CAs. Instead, it never gets a revoked certificate.
struct TrustStore {
    /// Version of the revocation lists by which revoked certificates were left out.
    lists: String,
    trusted: Vec<CertificateDer<'static>>,
    /// Verifies certificates of the trusted CAs; `None` if no trusted certificate is a CA.
    authority: Option<Arc<dyn ClientCertVerifier>>,
}

/// # Errors
/// If the text has no certificates, or one that cannot be used.
pub(super) fn check_pem(pem: &str) -> Result<()> {
    TrustStore::new(pem, &CrlSet::default()).map(drop)
}

/// Whether a certificate belongs to a CA. Certificates of version 1 do not say it.
fn is_ca(read: &X509Certificate<'_>) -> bool {
    read.is_ca() || read.version().0 == 0 && read.subject().as_raw() == read.issuer().as_raw()
}

/// Whether a CA in `pem` signed a list; `None` if no CA there has the name of the list's `issuer`.
pub(super) fn has_signed_crl(pem: &str, issuer: &[u8], list: &SignedCrl<'_>) -> Option<bool> {
    let mut has_signed = None;
    for der in CertificateDer::pem_slice_iter(pem.as_bytes()).flatten() {
        let Ok((_, read)) = X509Certificate::from_der(&der) else { continue };
        if is_ca(&read) && read.subject().as_raw() == issuer {
            has_signed = Some(has_signed == Some(true) || list.is_signed_by(&read));
        }
    }
    has_signed
}

/// Returns for each certificate of a role whether it is revoked: a list names it, or all its issuers among these
/// certificates are revoked.
fn revocation_flags(certificates: &[X509Certificate<'_>], lists: &CrlSet) -> Vec<bool> {
    let mut revoked: Vec<bool> = certificates.iter().map(|read| lists.is_revoked(read)).collect();
    while revoked.contains(&true) {
        let is_below_revoked = |read: &X509Certificate<'_>| {
            let mut issuers = certificates.iter().zip(&revoked).filter(|(ca, _)| has_issuer_name(read, ca)).peekable();
            issuers.peek().is_some() && issuers.all(|(_, is_revoked)| *is_revoked)
        };
        match (0..revoked.len()).find(|at| !revoked[*at] && is_below_revoked(&certificates[*at])) {
            Some(at) => revoked[at] = true,
            None => break,
        }
    }
    revoked
}

fn has_issuer_name(read: &X509Certificate<'_>, ca: &X509Certificate<'_>) -> bool {
    let key_ids = subject_key_id(ca.extensions()).zip(authority_key_id(read.extensions()));
    read.issuer().as_raw() == ca.subject().as_raw() && key_ids.is_none_or(|(own, named)| own == named)
}

/// Whether a role with the certificates in `pem` trusts the client's certificate. `chain` has the certificates that the
/// client sent.
pub(super) fn is_trusted(
    pem: &str,
    lists: &CrlSet,
    kept: &MountCache,
    shown: &ClientCert<'_>,
    chain: &[Vec<u8>],
    now: UnixTime,
) -> Result<bool> {
    let name = format!("trust/{}", hex::encode(Sha256::digest(pem)));
    let current = kept.get::<TrustStore>(&name).filter(|trust| trust.lists == lists.version);
    plant!("trust-ignores-new-crl", let current = kept.get::<TrustStore>(&name));
    let trust = match current {
        Some(trust) => trust,
        None => {
            let trust = Arc::new(TrustStore::new(pem, lists)?);
            kept.forget(&name);
            if kept.len() < KEPT_MAX && kept.reserve_optional(&name, 2 * pem.len()) {
                kept.put(&name, Arc::clone(&trust));
            }
            trust
        }
    };
    Ok(trust.trusts(lists, shown, chain, now))
}

impl TrustStore {
    fn new(pem: &str, lists: &CrlSet) -> Result<TrustStore> {
        let unfit = |what: String| Error::field("certificate", &what);
        let given: Vec<CertificateDer<'static>> = CertificateDer::pem_slice_iter(pem.as_bytes())
            .collect::<Result<_, _>>()
            .map_err(|error| unfit(format!("failed to parse certificate: {error}")))?;
        if given.is_empty() {
            return Err(unfit("failed to parse certificate: the text has no certificate in PEM".into()));
        }
        let all: Option<Vec<X509Certificate<'_>>> =
            given.iter().map(|der| Some(X509Certificate::from_der(der).ok()?.1)).collect();
        let all = all.ok_or_else(|| unfit("failed to parse certificate".into()))?;
        let (mut trusted, mut roots) = (Vec::new(), RootCertStore::empty());
        for ((der, read), _) in
            given.iter().zip(&all).zip(revocation_flags(&all, lists)).filter(|(_, is_revoked)| !is_revoked)
        {
            trusted.push(der.clone());
            if is_ca(read) {
                roots.add(der.clone()).map_err(|error| unfit(error.to_string()))?;
            }
        }
        let authority = match roots.is_empty() {
            true => None,
            false => {
                let provider = Arc::new(accept_version1(rustls::crypto::aws_lc_rs::default_provider()));
                let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
                Some(verifier.map_err(|error| unfit(error.to_string()))?)
            }
        };
        Ok(TrustStore { lists: lists.version.clone(), trusted, authority })
    }

    fn trusts(&self, lists: &CrlSet, shown: &ClientCert<'_>, chain: &[Vec<u8>], now: UnixTime) -> bool {
        // The verifier of Web PKI accepts certificates without an extended key usage, and ignores the plain key usage.
        if !shown.allows_client_auth() || lists.is_revoked(&shown.parsed) {
            return false;
        }
        if self.trusted.iter().any(|trusted| **trusted == *shown.der) {
            let validity = shown.parsed.validity();
            let seconds = now.seconds();
            return validity.not_before.timestamp() <= seconds && seconds <= validity.not_after.timestamp();
        }
        let Some(authority) = &self.authority else { return false };
        let is_usable = |der: &&Vec<u8>| X509Certificate::from_der(der).is_ok_and(|(_, read)| !lists.is_revoked(&read));
        let others: Vec<CertificateDer<'_>> =
            chain.iter().skip(1).filter(is_usable).map(|der| CertificateDer::from(&der[..])).collect();
        let now = Moment::since_unix_epoch(Duration::from_secs(now.seconds().max(0).unsigned_abs()));
        authority.verify_client_cert(&as_version3(shown.der), &others, now).is_ok()
    }
}
