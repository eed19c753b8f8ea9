//! The constraints of a role's CA on URIs and email addresses (RFC 5280, section 4.2.1.10). The verifier of Web PKI
//! refuses every such name below such a CA, so it gets only the other constraints.

use std::net::Ipv4Addr;

use rustls::pki_types::TrustAnchor;
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::NameConstraints;
use x509_cert::ext::pkix::constraints::name::GeneralSubtree;
use x509_cert::ext::pkix::name::GeneralName as Constraint;
use x509_parser::extensions::GeneralName;
use x509_parser::oid_registry::OID_X509_EXT_NAME_CONSTRAINTS;
use x509_parser::prelude::X509Certificate;

/// Maximum number of comparisons for one certificate, whose names a client without a token chooses.
const COMPARISONS_MAX: usize = 250_000;

/// Returns `None` also for constraints that cannot be read. Those stay with the verifier.
fn constraints_of(ca: &X509Certificate<'_>) -> Option<NameConstraints> {
    NameConstraints::from_der(ca.get_extension_unique(&OID_X509_EXT_NAME_CONSTRAINTS).ok()??.value).ok()
}

/// Removes the constraints that [`permits_names`] checks from the anchor of `ca`.
pub(super) fn remove_from_anchor(anchor: &mut TrustAnchor<'static>, ca: &X509Certificate<'_>) {
    let Some(mut limits) = constraints_of(ca) else { return };
    for subtrees in [&mut limits.permitted_subtrees, &mut limits.excluded_subtrees].into_iter().flatten() {
        subtrees.retain(|it| !matches!(it.base, Constraint::Rfc822Name(_) | Constraint::UniformResourceIdentifier(_)));
    }
    if let Ok(der) = limits.to_der()
        && let Ok(sequence) = AnyRef::from_der(&der)
    {
        anchor.name_constraints = Some(sequence.value().to_vec().into());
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
