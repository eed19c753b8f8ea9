//! Whether a role trusts a certificate: a CA of the role signed it, or the role names the certificate itself.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime as Moment};
use sha2::{Digest, Sha256};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};
use x509_parser::prelude::{FromDer, ParsedExtension, X509Certificate};

use super::client_cert::ClientCert;
use super::crl_der::{SignedCrl, authority_key_id, subject_key_id};
use super::crl_store::CrlSet;
use super::name_constraints::{self, MaskedChain, UnmaskingAlgorithm, signed_fields};
use holdfast_backend::MountCache;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::UnixTime;
use holdfast_base::x509::{accept_version1, as_version3};

/// Maximum number of verifiers in memory.
const KEPT_MAX: usize = 64;

static ALGORITHMS: LazyLock<&[&dyn SignatureVerificationAlgorithm]> = LazyLock::new(|| {
    accept_version1(rustls::crypto::aws_lc_rs::default_provider()).signature_verification_algorithms.all
});

/// The certificates of a role, ready to verify others. The verifier gets no revocation lists, because it would ask only
/// one list for each CA, and none about the trusted CAs. Instead, it never gets a revoked certificate.
struct TrustStore {
    /// Version of the revocation lists by which revoked certificates were left out.
    lists: String,
    trusted: Vec<CertificateDer<'static>>,
    /// The trusted CAs. An anchor has only the name, the key and the name constraints of its certificate.
    anchors: Vec<TrustAnchor<'static>>,
    /// For each anchor, its position in `trusted`.
    positions: Vec<usize>,
}

/// # Errors
/// If the text has no certificates, or one that cannot be used.
pub(super) fn check_pem(pem: &str) -> Result<()> {
    TrustStore::new(pem, &CrlSet::default()).map(drop)
}

fn is_valid_at(read: &X509Certificate<'_>, now: UnixTime) -> bool {
    (read.validity().not_before.timestamp()..=read.validity().not_after.timestamp()).contains(&now.seconds())
}

/// Such an extension may restrict the CA in a way that this server cannot honour (RFC 5280, section 4.2).
fn has_unknown_critical_extension(ca: &X509Certificate<'_>) -> bool {
    let mut critical = ca.extensions().iter().filter(|extension| extension.critical);
    critical.any(|extension| matches!(extension.parsed_extension(), ParsedExtension::UnsupportedExtension { .. }))
}

/// Whether a CA in `pem` signed a list; `None` if no CA there has the name of the list's `issuer`.
pub(super) fn has_signed_crl(pem: &str, issuer: &[u8], list: &SignedCrl<'_>) -> Option<bool> {
    let mut has_signed = None;
    for der in CertificateDer::pem_slice_iter(pem.as_bytes()).flatten() {
        let Ok((_, read)) = X509Certificate::from_der(&der) else { continue };
        if read.is_ca() && read.subject().as_raw() == issuer {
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
    let trust = match kept.get::<TrustStore>(&name).filter(|trust| trust.lists == lists.version) {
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
        // As in Vault, a client's certificate with its chain admits only that client. So does one of version 1, which
        // cannot say whether it belongs to a CA.
        let trusts_cas = all.first().is_some_and(|first| first.is_ca());
        let (mut trusted, mut roots, mut positions) = (Vec::new(), RootCertStore::empty(), Vec::new());
        for ((der, read), _) in
            given.iter().zip(&all).zip(revocation_flags(&all, lists)).filter(|(_, is_revoked)| !is_revoked)
        {
            if trusts_cas && read.is_ca() {
                let masked = name_constraints::mask(der).map_or_else(|| der.clone(), Into::into);
                roots.add(masked).map_err(|error| unfit(error.to_string()))?;
                positions.push(trusted.len());
            }
            trusted.push(der.clone());
        }
        Ok(TrustStore { lists: lists.version.clone(), trusted, anchors: roots.roots, positions })
    }

    /// Checks what Web PKI leaves out: the limits of the trusted CA, and the key usage and the masked constraints of each CA.
    fn check_path(&self, path: &VerifiedPath<'_>, sent: &MaskedChain<'_>, now: UnixTime) -> Result<(), webpki::Error> {
        let may_sign = |ca: &X509Certificate<'_>| {
            ca.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()))
        };
        // The path begins at the client's certificate.
        let encoded: Vec<_> =
            [path.end_entity().der()].into_iter().chain(path.intermediate_certificates().map(|ca| ca.der())).collect();
        let (mut below, mut length) = (Vec::new(), 0);
        for der in &encoded {
            let original = sent.original_of(signed_fields(der).ok_or(webpki::Error::BadDer)?);
            let read = original.or_else(|| Some(X509Certificate::from_der(der).ok()?.1));
            let read = read.ok_or(webpki::Error::UnknownIssuer)?;
            if !below.is_empty() {
                if !may_sign(&read) || !below.iter().all(|lower| name_constraints::permits_names(&read, lower)) {
                    return Err(webpki::Error::UnknownIssuer);
                }
                length += u32::from(read.subject().as_raw() != read.issuer().as_raw());
            }
            below.push(read);
        }
        let allows_path = |ca: &X509Certificate<'_>| {
            let length_max = ca.basic_constraints().ok().flatten().and_then(|basic| basic.value.path_len_constraint);
            let usage = ca.extended_key_usage().ok().flatten();
            is_valid_at(ca, now)
                && may_sign(ca)
                && !has_unknown_critical_extension(ca)
                && below.iter().all(|lower| name_constraints::permits_names(ca, lower))
                && length_max.is_none_or(|most| length <= most)
                && usage.is_none_or(|usage| usage.value.client_auth || usage.value.any)
        };
        // A renewed CA has the same anchor as its old certificate.
        let mut candidates = self.anchors.iter().zip(&self.positions).filter(|(anchor, _)| *anchor == path.anchor());
        let is_allowed = candidates
            .any(|(_, at)| X509Certificate::from_der(&self.trusted[*at]).is_ok_and(|(_, ca)| allows_path(&ca)));
        if is_allowed { Ok(()) } else { Err(webpki::Error::UnknownIssuer) }
    }

    fn trusts(&self, lists: &CrlSet, shown: &ClientCert<'_>, chain: &[Vec<u8>], now: UnixTime) -> bool {
        // The verifier of Web PKI accepts certificates without an extended key usage, and ignores the plain key usage.
        if !shown.allows_client_auth() || lists.is_revoked(&shown.parsed) {
            return false;
        }
        if self.trusted.iter().any(|trusted| **trusted == *shown.der) {
            return is_valid_at(&shown.parsed, now);
        }
        let is_usable = |der: &&Vec<u8>| X509Certificate::from_der(der).is_ok_and(|(_, read)| !lists.is_revoked(&read));
        let sent = MaskedChain::new(chain.iter().skip(1).filter(is_usable).map(Vec::as_slice));
        let unmasking = Vec::from_iter(ALGORITHMS.iter().map(|algorithm| UnmaskingAlgorithm(*algorithm, &sent)));
        let algorithms = Vec::from_iter(unmasking.iter().map(|it| it as &dyn SignatureVerificationAlgorithm));
        let moment = Moment::since_unix_epoch(Duration::from_secs(now.seconds().max(0).unsigned_abs()));
        let (own, check) = (as_version3(shown.der), |path: &VerifiedPath<'_>| self.check_path(path, &sent, now));
        EndEntityCert::try_from(&own).is_ok_and(|own| {
            own.verify_for_usage(
                &algorithms,
                &self.anchors,
                &sent.certificates,
                moment,
                KeyUsage::client_auth(),
                None,
                Some(&check),
            )
            .inspect_err(
                |reason| tracing::debug!(%reason, "a role of the cert method does not trust the client's chain"),
            )
            .is_ok()
        })
    }
}
