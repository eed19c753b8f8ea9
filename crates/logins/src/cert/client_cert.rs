//! Reads a client's certificate and compares it with the conditions of a role.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256};
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::x509::AttributeTypeAndValue;

use super::crl_der::{authority_key_id, subject_key_id};
use super::role::Role;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::text::glob::matches_glob;
use holdfast_base::x509::decode_name_text;

/// The client certificate of the TLS connection.
pub(super) struct ClientCert<'a> {
    /// The certificate, DER.
    pub der: &'a [u8],
    pub parsed: X509Certificate<'a>,
}

/// The names in a certificate, by the field that has them.
#[derive(Default)]
struct CertNames {
    common: Vec<String>,
    units: Vec<String>,
    organizations: Vec<String>,
    dns: Vec<String>,
    emails: Vec<String>,
    uris: Vec<String>,
}

impl<'a> ClientCert<'a> {
    /// # Errors
    /// If the client sent no certificate, or the certificate cannot be read.
    pub(super) fn new(chain: &'a [Vec<u8>]) -> Result<ClientCert<'a>> {
        let der = chain.first().ok_or_else(|| Error::invalid("client certificate must be supplied"))?;
        match X509Certificate::from_der(der) {
            Ok((_, read)) => Ok(ClientCert { der, parsed: read }),
            Err(_) => Err(Error::invalid("cannot read the client certificate")),
        }
    }

    /// The common name; empty if the certificate has none. Of several, the last one names the owner. The others name
    /// folders of a directory, such as `CN=Users`.
    pub(super) fn common_name(&self) -> String {
        attribute_texts(self.parsed.subject().iter_common_name().last().into_iter()).pop().unwrap_or_default()
    }

    /// Identifies the owner of the certificate. A later certificate with the same key and issuer has the same owner.
    pub(super) fn owner_id(&self) -> String {
        let mut hash = Sha256::new();
        hash.update(self.parsed.public_key().raw);
        hash.update(self.parsed.issuer().as_raw());
        hex::encode(hash.finalize())
    }

    /// Whether the key usages allow clients to use the certificate. One without key usages is allowed.
    pub(super) fn allows_client_auth(&self) -> bool {
        let extended = match self.parsed.extended_key_usage() {
            Ok(usage) => usage.is_none_or(|usage| usage.value.client_auth || usage.value.any),
            Err(_) => false,
        };
        let signs = match self.parsed.key_usage() {
            Ok(usage) => usage.is_none_or(|usage| usage.value.digital_signature()),
            Err(_) => false,
        };
        extended && signs
    }

    fn names(&self) -> CertNames {
        let subject = self.parsed.subject();
        let mut names = CertNames {
            common: attribute_texts(subject.iter_common_name().last().into_iter()),
            units: attribute_texts(subject.iter_organizational_unit()),
            organizations: attribute_texts(subject.iter_organization()),
            ..CertNames::default()
        };
        if let Ok(Some(alternative)) = self.parsed.subject_alternative_name() {
            for name in &alternative.value.general_names {
                match name {
                    GeneralName::DNSName(name) => names.dns.push(name.to_string()),
                    GeneralName::RFC822Name(name) => names.emails.push(name.to_string()),
                    GeneralName::URI(name) => names.uris.push(name.to_string()),
                    _ => {}
                }
            }
        }
        names
    }

    /// Whether the names and extensions fulfil the conditions of the role.
    pub(super) fn matches_role(&self, role: &Role) -> bool {
        let names = self.names();
        let any = |patterns: &[String], lists: &[&Vec<String>]| {
            let fits = |name: &String| patterns.iter().any(|pattern| matches_glob(pattern, name));
            patterns.is_empty() || lists.iter().any(|names| names.iter().any(fits))
        };
        any(&role.allowed_names, &[&names.common, &names.dns, &names.emails])
            && any(&role.allowed_common_names, &[&names.common])
            && any(&role.allowed_dns_sans, &[&names.dns])
            && any(&role.allowed_email_sans, &[&names.emails])
            && any(&role.allowed_uri_sans, &[&names.uris])
            && any(&role.allowed_organizational_units, &[&names.units])
            && any(&role.allowed_organizations, &[&names.organizations])
            && role.required_extensions.iter().all(|required| self.has_extension(required))
    }

    fn has_extension(&self, required: &str) -> bool {
        let (in_hex, required) = match required.strip_prefix("hex:") {
            Some(rest) => (true, rest),
            None => (false, required),
        };
        let Some((oid, pattern)) = required.split_once(':') else { return false };
        let value = self.extension(oid);
        match in_hex {
            true => value.is_some_and(|value| matches_glob(&pattern.to_lowercase(), &hex::encode(value))),
            false => value.and_then(decode_asn1_string).is_some_and(|value| matches_glob(pattern, &value)),
        }
    }

    fn extension(&self, oid: &str) -> Option<&'a [u8]> {
        let found = self.parsed.extensions().iter().find(|extension| extension.oid.to_id_string() == oid)?;
        Some(found.value)
    }

    /// URLs of the OCSP services that the certificate names (RFC 5280, section 4.2.2.1).
    pub(super) fn ocsp_servers(&self) -> Vec<String> {
        let mut servers = Vec::new();
        for extension in self.parsed.extensions() {
            let ParsedExtension::AuthorityInfoAccess(access) = extension.parsed_extension() else { continue };
            for one in access.iter().filter(|one| one.access_method.to_id_string() == "1.3.6.1.5.5.7.48.1") {
                match &one.access_location {
                    GeneralName::URI(uri) if uri.starts_with("http") => servers.push(uri.to_string()),
                    _ => {}
                }
            }
        }
        servers
    }

    /// The metadata of the token, which audit entries contain too.
    pub(super) fn metadata(&self, name: &str, role: &Role) -> BTreeMap<String, String> {
        let text = |id: Option<&[u8]>| {
            id.unwrap_or_default().iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":")
        };
        let mut metadata = BTreeMap::from([
            ("cert_name".to_string(), name.to_string()),
            ("common_name".to_string(), self.common_name()),
            ("serial_number".to_string(), self.parsed.tbs_certificate.serial.to_string()),
            ("subject_key_id".to_string(), text(subject_key_id(self.parsed.extensions()))),
            ("authority_key_id".to_string(), text(authority_key_id(self.parsed.extensions()))),
        ]);
        for oid in &role.allowed_metadata_extensions {
            if let Some(value) = self.extension(oid).and_then(decode_asn1_string) {
                // A dot would separate two names in the templates of policies.
                metadata.insert(oid.replace('.', "-"), value);
            }
        }
        metadata
    }
}

fn attribute_texts<'n, 'a: 'n>(attributes: impl Iterator<Item = &'n AttributeTypeAndValue<'a>>) -> Vec<String> {
    attributes.filter_map(|name| decode_name_text(name.attr_value().tag().0, name.as_slice())).collect()
}

/// The text of an extension whose value is one ASN.1 string.
fn decode_asn1_string(der: &[u8]) -> Option<String> {
    /// UTF8String, NumericString, PrintableString, TeletexString, IA5String, VisibleString.
    const STRINGS: [u8; 6] = [0x0c, 0x12, 0x13, 0x14, 0x16, 0x1a];
    let (tag, rest) = der.split_first()?;
    let (first, rest) = rest.split_first()?;
    let (length, rest) = match first {
        0..=0x7f => (usize::from(*first), rest),
        0x81 => (usize::from(*rest.first()?), &rest[1..]),
        0x82 => (usize::from(u16::from_be_bytes([*rest.first()?, *rest.get(1)?])), &rest[2..]),
        _ => return None,
    };
    (STRINGS.contains(tag) && rest.len() == length).then(|| String::from_utf8(rest.to_vec()).ok())?
}
