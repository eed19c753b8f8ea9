//! The constraints of a CA on URIs and email addresses (RFC 5280, section 4.2.1.10). The verifier of Web PKI
//! refuses every such name below such a CA, so it gets only the other constraints.

use std::net::Ipv4Addr;

use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm};
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::{Decode, Reader, SliceReader};
use x509_cert::ext::pkix::NameConstraints;
use x509_cert::ext::pkix::constraints::name::GeneralSubtree;
use x509_cert::ext::pkix::name::GeneralName as Constraint;
use x509_parser::extensions::GeneralName;
use x509_parser::oid_registry::OID_X509_EXT_NAME_CONSTRAINTS;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Maximum number of comparisons for one certificate, whose names a client without a token chooses.
const COMPARISONS_MAX: usize = 250_000;

/// Tags of the types of names.
const RFC822_NAME: u8 = 0x81;
const URI: u8 = 0x86;
const X400_ADDRESS: u8 = 0xa3;

/// Returns `None` also for constraints that cannot be read. Those stay with the verifier.
fn constraints_of(ca: &X509Certificate<'_>) -> Option<NameConstraints> {
    NameConstraints::from_der(ca.get_extension_unique(&OID_X509_EXT_NAME_CONSTRAINTS).ok()??.value).ok()
}

/// Returns a CA's certificate in which the constraints that [`permits_names`] checks have a type that no client uses. Only
/// their tags differ. Returns `None` if it has no such constraints.
pub(super) fn mask(der: &[u8]) -> Option<Vec<u8>> {
    let (_, ca) = X509Certificate::from_der(der).ok()?;
    constraints_of(&ca)?;
    let limits = ca.name_constraints().ok()??.value;
    let mut masked = der.to_vec();
    for subtree in [&limits.permitted_subtrees, &limits.excluded_subtrees].into_iter().flatten().flatten() {
        let (GeneralName::URI(text) | GeneralName::RFC822Name(text)) = subtree.base else { continue };
        let head_bytes = match text.len() {
            0..0x80 => 2,
            0x80..0x100 => 3,
            _ => 4,
        };
        let at = text.as_ptr().addr().checked_sub(der.as_ptr().addr() + head_bytes)?;
        *masked.get_mut(at).filter(|tag| [RFC822_NAME, URI].contains(&**tag))? = X400_ADDRESS;
    }
    (masked != der).then_some(masked)
}

/// The CAs that a client has sent, as the verifier gets them.
#[derive(Debug)]
pub(super) struct MaskedChain<'a> {
    pub certificates: Vec<CertificateDer<'a>>,
    /// For each masked certificate, its position and its original.
    originals: Vec<(usize, &'a [u8])>,
}

impl<'a> MaskedChain<'a> {
    pub fn new(chain: impl Iterator<Item = &'a [u8]>) -> MaskedChain<'a> {
        let (mut certificates, mut originals) = (Vec::new(), Vec::new());
        for der in chain {
            let masked = mask(der);
            originals.extend(masked.is_some().then_some((certificates.len(), der)));
            certificates.push(masked.map_or_else(|| der.into(), Into::into));
        }
        MaskedChain { certificates, originals }
    }

    /// Returns the certificate whose signature counts for these signed fields, if they are masked. Two certificates may have
    /// the same masked form, so the checks of the signature and of the constraints must both use this function.
    pub fn original_of(&self, signed: &[u8]) -> Option<X509Certificate<'a>> {
        let (_, der) = self.originals.iter().find(|(at, _)| signed_fields(&self.certificates[*at]) == Some(signed))?;
        Some(X509Certificate::from_der(der).ok()?.1)
    }
}

/// Returns the part of a certificate that its issuer has signed.
pub(super) fn signed_fields(der: &[u8]) -> Option<&[u8]> {
    SliceReader::new(AnyRef::from_der(der).ok()?.value()).ok()?.tlv_bytes().ok()
}

/// Verifies the signature of a masked certificate against the original bytes.
#[derive(Debug)]
pub(super) struct UnmaskingAlgorithm<'a>(pub &'a dyn SignatureVerificationAlgorithm, pub &'a MaskedChain<'a>);

impl SignatureVerificationAlgorithm for UnmaskingAlgorithm<'_> {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let original = self.1.original_of(message);
        self.0.verify_signature(
            public_key,
            original.as_ref().map_or(message, |it| it.tbs_certificate.as_ref()),
            signature,
        )
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}

/// Returns whether `ca` permits all URIs and email addresses of a certificate below it.
pub(super) fn permits_names(ca: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    let Some(limits) = constraints_of(ca) else { return true };
    let Ok(names) = certificate.subject_alternative_name() else { return false };
    let names = names.map(|names| names.value.general_names.as_slice()).unwrap_or_default();
    let permitted = limits.permitted_subtrees.unwrap_or_default();
    let excluded = limits.excluded_subtrees.unwrap_or_default();
    names.len() * (permitted.len() + excluded.len()) <= COMPARISONS_MAX
        && names.iter().all(|name| {
            is_among(&permitted, name, false) != Some(false) && is_among(&excluded, name, true) != Some(true)
        })
}

/// Returns `None` if no subtree is of the name's kind, and `if_malformed` for a name without a plain host.
fn is_among(subtrees: &[GeneralSubtree], name: &GeneralName<'_>, if_malformed: bool) -> Option<bool> {
    let includes = |subtree: &GeneralSubtree| match (&subtree.base, name) {
        (Constraint::UniformResourceIdentifier(domain), GeneralName::URI(uri)) => {
            Some(includes_uri(domain.as_str(), uri))
        }
        (Constraint::Rfc822Name(limit), GeneralName::RFC822Name(address)) => {
            Some(includes_address(limit.as_str(), address))
        }
        (_, GeneralName::Invalid(..)) => Some(None),
        _ => None,
    };
    subtrees.iter().filter_map(includes).map(|found| found.unwrap_or(if_malformed)).reduce(|one, other| one || other)
}

fn includes_uri(domain: &str, uri: &str) -> Option<bool> {
    let authority = uri.split_once(':')?.1.strip_prefix("//")?.split(['/', '?', '#']).next()?;
    let without_port = authority.split_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    includes_host(domain, without_port.map_or(authority, |(host, _)| host))
}

fn includes_address(limit: &str, address: &str) -> Option<bool> {
    // Quotes and escapes would give one mailbox several spellings.
    let (user, host) = address.split_once('@').filter(|(user, _)| !user.contains(['"', '\\']))?;
    match limit.split_once('@') {
        Some((own, domain)) => Some(includes_host(domain, host)? && host.len() == domain.len() && own == user),
        None => includes_host(limit, host),
    }
}

/// As in Vault, a domain includes the hosts below it. With a leading dot, it includes only those.
fn includes_host(domain: &str, host: &str) -> Option<bool> {
    let is_label =
        |label: &str| !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    if !host.split('.').all(is_label) || host.parse::<Ipv4Addr>().is_ok() {
        return None;
    }
    let (host, domain) = (host.to_ascii_lowercase(), domain.to_ascii_lowercase());
    let is_below = host.strip_suffix(domain.trim_start_matches('.')).is_some_and(|front| front.ends_with('.'));
    Some(domain.is_empty() || host == domain || is_below)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_host_of_a_uri_counts() {
        for (uri, expected) in [
            ("spiffe://shop.test/web", Some(true)),
            ("https://a.SHOP.test:8443", Some(true)),
            ("spiffe://myshop.test/shop.test", Some(false)),
            ("spiffe://shop.test:1@bank.test/", None),
            ("spiffe://shop.test./", None),
            ("urn:a://shop.test", None),
        ] {
            assert_eq!(includes_uri("shop.test", uri), expected, "{uri}");
        }
    }
}
