//! Checks the names in a certificate against its role. The names are read from the finished certificate, so that no
//! request field can bypass the rules.

use std::net::IpAddr;

use x509_cert::der::Decode;
use x509_cert::der::asn1::ContextSpecific;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::{FromDer, X509Certificate};

pub(super) use super::idna::to_ascii;
use super::role::Role;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::cidr;
pub(super) use holdfast_base::text::glob::matches_glob;
use holdfast_base::x509::decode_name_text;

/// Checks a certificate against its role.
///
/// # Errors
/// 400 that names the forbidden part.
pub(super) fn check(role: &Role, der: &[u8]) -> Result<()> {
    let unread = || Error::Internal("a new certificate is invalid".into());
    let (_, certificate) = X509Certificate::from_der(der).map_err(|_| unread())?;
    if certificate.is_ca() {
        return Err(Error::invalid("a role cannot issue certificates for CAs"));
    }
    for name in certificate.subject().iter_common_name() {
        let name = decode_name_text(name.attr_value().tag().0, name.as_slice());
        let name = name.ok_or_else(|| Error::invalid("the common name is not a valid text"))?;
        if !allows_common_name(role, &name) {
            return Err(Error::invalid(format!("common name {name} not allowed by this role")));
        }
    }
    for extension in certificate.extensions() {
        let ParsedExtension::SubjectAlternativeName(names) = extension.parsed_extension() else { continue };
        names.general_names.iter().try_for_each(|name| check_alt_name(role, name))?;
    }
    Ok(())
}

fn allows_common_name(role: &Role, name: &str) -> bool {
    let has = |way: &str| role.cn_validations.iter().any(|given| given.eq_ignore_ascii_case(way));
    // A role that names neither kind allows both.
    let (own, other) = if name.contains('@') { ("email", "hostname") } else { ("hostname", "email") };
    has("disabled") || (has(own) || !has(other)) && allows_host_or_email(role, name)
}

/// # Errors
/// 400 if the role does not allow this host name.
pub(super) fn check_host_name(role: &Role, name: &str) -> Result<()> {
    check_alt_name(role, &GeneralName::DNSName(name))
}

/// # Errors
/// 400 if the role does not allow this address.
pub(super) fn check_ip_address(role: &Role, address: IpAddr) -> Result<()> {
    match address {
        IpAddr::V4(address) => check_alt_name(role, &GeneralName::IPAddress(&address.octets())),
        IpAddr::V6(address) => check_alt_name(role, &GeneralName::IPAddress(&address.octets())),
    }
}

fn check_alt_name(role: &Role, name: &GeneralName<'_>) -> Result<()> {
    let refuse = |text: String| Err(Error::invalid(text));
    match name {
        // With `@`, only the end of the name would be compared with the role's domains.
        GeneralName::DNSName(name)
            if !allows_host_or_email(role, name) || name.contains('@') && !role.allow_any_name =>
        {
            refuse(format!("subject alternate name {name} not allowed by this role"))
        }
        GeneralName::RFC822Name(name) if !allows_host_or_email(role, name) => {
            refuse(format!("email address {name} not allowed by this role"))
        }
        GeneralName::URI(name) if !role.allowed_uri_sans.iter().any(|pattern| matches_glob(pattern, name)) => {
            refuse("URI Subject Alternative Names were provided via the API, but not allowed by this role".to_string())
        }
        GeneralName::IPAddress(bytes) => {
            let address = match bytes.len() {
                4 => <[u8; 4]>::try_from(*bytes).map(IpAddr::from).ok(),
                _ => <[u8; 16]>::try_from(*bytes).map(IpAddr::from).ok(),
            };
            let address = address.ok_or_else(|| Error::invalid("an IP address has an invalid length"))?;
            if !role.allow_ip_sans {
                return refuse(format!(
                    "IP Subject Alternative Names are not allowed in this role, but was provided {address}"
                ));
            }
            let ranges = &role.allowed_ip_sans_cidr;
            match ranges.is_empty() || ranges.iter().any(|range| cidr::block_contains(range, address)) {
                true => Ok(()),
                false => refuse(format!("IP Subject Alternative Name {address} not allowed by this role")),
            }
        }
        GeneralName::OtherName(oid, value) => {
            let oid = oid.to_id_string();
            let text = <ContextSpecific<String> as Decode<'_>>::from_der(value).map(|text| text.value);
            let text = text.unwrap_or_default();
            // An entry such as `1.2.3;UTF8:*@example.com` also restricts the text.
            let allowed = |entry: &String| match entry.split_once(';') {
                None => entry == "*" || *entry == oid,
                Some((known, rule)) => {
                    known == oid && rule.split_once(':').is_some_and(|(_, pattern)| matches_glob(pattern, &text))
                }
            };
            match role.allowed_other_sans.iter().any(allowed) {
                true => Ok(()),
                false => refuse(format!("other SAN OID {oid} not allowed by this role")),
            }
        }
        _ => Ok(()),
    }
}

/// Returns whether a role allows a host name or email address.
fn allows_host_or_email(role: &Role, name: &str) -> bool {
    let name = to_ascii(name).to_ascii_lowercase();
    let (is_mail, host) = match name.split_once('@') {
        Some((user, host)) if !user.is_empty() => (true, host),
        _ => (false, name.as_str()),
    };
    let (is_wildcard, base) = (host.contains('*'), strip_wildcard_label(host));
    if is_wildcard && (is_mail || !role.allow_wildcard_certificates) {
        return false;
    }
    if role.enforce_hostnames && !is_host(base) {
        return false;
    }
    if role.allow_any_name {
        return true;
    }
    // Some clients read a name only up to such a character.
    if host.contains('@') || name.contains(char::is_control) {
        return false;
    }
    let below = |domain: &str| {
        let is_below = host.strip_suffix(domain).is_some_and(|front| front.ends_with('.') && front.len() > 1);
        // Each name that ends with a dot would be below the empty domain.
        role.allow_subdomains && is_below && !domain.is_empty()
    };
    let local = |domain: &str| host == domain || below(domain);
    if role.allow_localhost && (local("localhost") || local("localdomain")) {
        return true;
    }
    if !role.display_name.is_empty() && local(&role.display_name) {
        return true;
    }
    role.allowed_domains.iter().map(|domain| to_ascii(domain).to_ascii_lowercase()).any(|domain| {
        let is_bare = role.allow_bare_domains && (host == domain || name == domain);
        // A pattern for some hosts allows no mailboxes at them, and its `*` does not stand for `@`.
        let is_match = || matches_glob(&domain, &name) && (domain.contains('@') || matches_glob(&domain, host));
        is_bare || below(&domain) || role.allow_glob_domains && domain.contains('*') && is_match()
    })
}

/// Returns the common name in ASCII if it also becomes an alternative name: an email address or a host name.
pub(super) fn common_name_as_alt_name(role: &Role, common_name: &str) -> Option<String> {
    let name = to_ascii(common_name);
    let host = strip_wildcard_label(&name);
    let is_unusual = host.contains('_') || name.contains('*') && !name.starts_with("*.");
    // Certificates for hosts with `_` or a partial wildcard need the name too. A role that allows such a common name only
    // as a common name still issues the certificate.
    let is_name = name.contains('@') || is_host(host) && (!is_unusual || allows_host_or_email(role, &name));
    is_name.then_some(name)
}

/// Returns a host name without its first label if that is a wildcard: `*`, or a part of a label such as `web*`
/// (RFC 6125, section 6.4.3).
fn strip_wildcard_label(host: &str) -> &str {
    let Some((label, rest)) = host.split_once('.') else { return host };
    let is_wildcard = label.split_once('*').is_some_and(|(front, back)| {
        !front.starts_with("xn--") && [front, back].iter().all(|part| part.is_empty() || is_host(part))
    });
    if is_wildcard { rest } else { host }
}

/// Returns whether the text is a host name: labels of letters, digits, `-` and `_`.
pub(super) fn is_host(name: &str) -> bool {
    let label = |label: &str| {
        let inner = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        (1..=63).contains(&label.len()) && label.chars().all(inner) && !label.starts_with('-') && !label.ends_with('-')
    };
    name.len() <= 253 && name.trim_end_matches('.').split('.').all(label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hosts_and_mailboxes_are_also_alternative_names() {
        let role = Role { allowed_domains: vec!["app_1".into()], allow_bare_domains: true, ..Role::default() };
        for (name, is_one) in [
            ("a.example.com", true),
            ("*.example.com", true),
            ("ann@example.com", true),
            ("app_1", true),
            ("app_2", false),
            ("device/1234", false),
            ("system:node:worker-1", false),
            ("Ann Example", false),
            ("bücher.example.com", true),
            ("", false),
        ] {
            assert_eq!(common_name_as_alt_name(&role, name).is_some(), is_one, "{name}");
        }
    }

    #[test]
    fn names_are_allowed_by_domain() {
        let allowed_domains = vec!["example.com".into(), String::new()];
        let role = Role { allowed_domains, allow_subdomains: true, ..Role::default() };
        for (name, allowed) in [
            ("a.example.com", true),
            ("bank.test.", false),
            ("A.b.Example.COM", true),
            ("*.example.com", true),
            ("*.a.example.com", true),
            ("example.com", false),
            ("aexample.com", false),
            (".example.com", false),
            ("example.com.org", false),
            ("a b.example.com", false),
            ("a*.example.com", true),
            ("*a.example.com", true),
            ("a*b.example.com", true),
            ("**.example.com", false),
            ("a.*.example.com", false),
            ("xn--a*.example.com", false),
            ("*example.com", false),
            ("localhost", true),
            ("bücher.example.com", true),
            ("u@a.example.com", true),
            ("u@example.com", false),
            ("", false),
        ] {
            assert_eq!(allows_host_or_email(&role, name), allowed, "{name}");
        }
        let bare = Role { allow_bare_domains: true, allow_subdomains: false, ..role.clone() };
        assert!(
            allows_host_or_email(&bare, "example.com")
                && allows_host_or_email(&bare, "u@example.com")
                && !allows_host_or_email(&bare, "a.example.com")
        );
        let other = Role { allowed_domains: vec!["Bücher.example".into()], ..bare.clone() };
        assert!(
            allows_host_or_email(&other, "xn--bcher-kva.example") && allows_host_or_email(&other, "bücher.example")
        );
        let strict = Role { allow_wildcard_certificates: false, allow_localhost: false, ..role };
        assert!(!allows_host_or_email(&strict, "a*.example.com"));
        assert!(!allows_host_or_email(&strict, "*.example.com") && !allows_host_or_email(&strict, "localhost"));
        let globs =
            Role { allowed_domains: vec!["ftp*.example.com".into()], allow_glob_domains: true, ..Role::default() };
        assert!(allows_host_or_email(&globs, "ftp12.example.com") && !allows_host_or_email(&globs, "www.example.com"));
    }

    #[test]
    fn a_glob_allows_a_mailbox_only_as_a_whole() {
        let patterns = ["web-*.example.com", "*@mail.example.com", "*.all.example.com"];
        let role =
            Role { allowed_domains: patterns.map(String::from).into(), allow_glob_domains: true, ..Role::default() };
        for (name, allowed) in [
            ("chief@web-1.example.com", false),
            ("web-1@bank.example.com", false),
            ("ann@mail.example.com", true),
            ("ann@a.all.example.com", true),
        ] {
            assert_eq!(allows_host_or_email(&role, name), allowed, "{name}");
        }
    }

    #[test]
    fn a_name_cannot_hide_another_one() {
        let role = Role { allowed_domains: vec!["example.com".into()], allow_subdomains: true, ..Role::default() };
        assert!(check_host_name(&role, "a.example.com").is_ok());
        for name in ["bank.test\0@a.example.com", "bank.test@a.example.com"] {
            assert!(check_host_name(&role, name).is_err(), "{name}");
        }
        let lax = Role { enforce_hostnames: false, ..role };
        for name in ["bank.test\0.example.com", "bank.test\0@a.example.com", "ann@bank.test@a.example.com"] {
            assert!(!allows_host_or_email(&lax, name), "{name}");
        }
    }
}
