//! Builds and signs certificates, CSRs and CRLs (RFC 5280).

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use sha1::{Digest, Sha1};
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::certificate::{Certificate, TbsCertificate, Version};
use x509_cert::der::asn1::{
    Any, GeneralizedTime, Ia5String, ObjectIdentifier, OctetString, PrintableString, SetOfVec, UtcTime, Utf8StringRef,
};
use x509_cert::der::flagset::FlagSet;
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::{DateTime, Decode, Encode};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::certpolicy::PolicyInformation;
use x509_cert::ext::pkix::crl::dp::DistributionPoint;
use x509_cert::ext::pkix::name::{DistributionPointName, GeneralName, OtherName};
use x509_cert::ext::pkix::{
    AccessDescription, AuthorityInfoAccessSyntax, AuthorityKeyIdentifier, BasicConstraints, CertificatePolicies,
    CrlDistributionPoints, ExtendedKeyUsage, FreshestCrl, KeyUsage, KeyUsages, SubjectAltName, SubjectKeyIdentifier,
};
use x509_cert::name::{Name, RdnSequence, RelativeDistinguishedName};
use x509_cert::serial_number::SerialNumber;
use x509_cert::spki::SubjectPublicKeyInfoOwned;
use x509_cert::time::{Time, Validity};

use super::constraints::Constraints;
use super::encoded::{self, CERTIFICATE_ISSUER, CERTIFICATE_SUBJECT, OriginalDer};
use super::key_pair::{PkiKeyPair, RsaSignatureForm};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::{Entropy, UnixTime};

/// Parts of a subject, in the order of the distinguished name.
#[derive(Clone, Debug, Default)]
pub(super) struct Subject(pub Vec<(ObjectIdentifier, Vec<String>)>);

pub(super) const COUNTRY: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.6");
pub(super) const ORGANIZATION: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.10");
pub(super) const UNIT: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.11");
pub(super) const LOCALITY: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.7");
pub(super) const PROVINCE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.8");
pub(super) const STREET: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.9");
pub(super) const POSTAL_CODE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.17");
pub(super) const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");
pub(super) const SERIAL: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.5");
pub(super) const USER_ID: ObjectIdentifier = ObjectIdentifier::new_unwrap("0.9.2342.19200300.100.1.1");

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AltNames {
    pub dns: Vec<String>,
    pub emails: Vec<String>,
    pub addresses: Vec<IpAddr>,
    pub uris: Vec<String>,
    /// Object identifiers, each with a UTF-8 text.
    pub others: Vec<(ObjectIdentifier, String)>,
}

/// Content of a certificate, except for its issuer.
#[derive(Clone, Debug)]
pub(super) struct CertificateContent {
    pub subject: OriginalDer<Name>,
    pub names: AltNames,
    pub public: SubjectPublicKeyInfoOwned,
    pub life: ValidityPeriod,
    pub usages: FlagSet<KeyUsages>,
    pub extended: Vec<ObjectIdentifier>,
    pub policies: Vec<PolicyInformation>,
    pub authority: CaConstraint,
    /// Names for which a CA may issue certificates.
    pub constraints: Constraints,
    /// Id of the key, if the request chooses it.
    pub key_id: Option<Vec<u8>>,
    pub urls: Urls,
    /// Extensions copied from a CSR.
    pub more: Vec<Extension>,
}

/// Whether a certificate belongs to a CA (basic constraints).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CaConstraint {
    /// Not a CA: the certificate has no basic constraints.
    Absent,
    /// Not a CA: the basic constraints say so.
    NotCa,
    /// A CA, with at most this many intermediate CAs below it; `None` for any number.
    Ca(Option<u8>),
}

/// URLs in a certificate, for its issuer, CRLs and OCSP.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct Urls {
    #[serde(default)]
    pub issuing: Vec<String>,
    #[serde(default)]
    pub crl: Vec<String>,
    #[serde(default)]
    pub delta_crl: Vec<String>,
    #[serde(default)]
    pub ocsp: Vec<String>,
}

/// Issuer of a certificate: its name, key id, key and signature form.
pub(super) struct Signer<'a> {
    pub name: &'a OriginalDer<Name>,
    pub key_id: &'a [u8],
    pub pair: &'a PkiKeyPair,
    pub form: RsaSignatureForm,
}

impl Subject {
    pub fn to_name(&self) -> Result<Name> {
        let most = holdfast_base::limits::SUBJECT_VALUES;
        if self.0.iter().map(|(_, values)| values.len()).sum::<usize>() > most {
            return Err(Error::invalid(format!("the subject has more than {most} values")));
        }
        let mut parts = Vec::new();
        for (oid, values) in self.0.iter().filter(|(_, values)| !values.is_empty()) {
            let mut set = SetOfVec::new();
            for value in values.iter().collect::<BTreeSet<_>>() {
                let wrong = |_| Error::invalid(format!("the name {value:?} cannot be used in a certificate"));
                let value = match PrintableString::new(value) {
                    Ok(text) => Any::from(&text),
                    Err(_) => Any::from(Utf8StringRef::new(value).map_err(wrong)?),
                };
                set.insert(AttributeTypeAndValue { oid: *oid, value }).map_err(encoding_error)?;
            }
            parts.push(RelativeDistinguishedName(set));
        }
        Ok(RdnSequence(parts))
    }
}

/// Creates and signs a certificate.
///
/// # Errors
/// 400 if a value cannot be encoded.
pub(super) fn issue(
    content: &CertificateContent,
    signer: &Signer<'_>,
    entropy: &Entropy,
) -> Result<OriginalDer<Certificate>> {
    let mut serial: [u8; 20] = entropy.bytes();
    // The first bits make the number positive and of full length.
    serial[0] = serial[0] & 0x7f | 0x40;
    let tbs_certificate = TbsCertificate {
        version: Version::V3,
        serial_number: SerialNumber::new(&serial).map_err(|_| Error::Internal("a serial number is too long".into()))?,
        signature: signer.pair.algorithm(signer.form)?,
        issuer: Name::default(),
        validity: Validity {
            not_before: encode_unix_seconds(content.life.from)?,
            not_after: encode_unix_seconds(content.life.to)?,
        },
        subject: Name::default(),
        subject_public_key_info: content.public.clone(),
        issuer_unique_id: None,
        subject_unique_id: None,
        extensions: Some(build_extensions(content, signer)?),
    };
    let names = [(CERTIFICATE_ISSUER, signer.name), (CERTIFICATE_SUBJECT, &content.subject)];
    OriginalDer::parse_trusted(encoded::sign(&tbs_certificate, &names, signer.pair, signer.form)?)
}

fn build_extensions(content: &CertificateContent, signer: &Signer<'_>) -> Result<Vec<Extension>> {
    let mut made = Vec::new();
    // This extension must name at least one usage (RFC 5280, section 4.2.1.3).
    if !content.usages.is_empty() {
        made.push(encode_extension(&KeyUsage(content.usages), true)?);
    }
    if !content.extended.is_empty() {
        made.push(encode_extension(&ExtendedKeyUsage(content.extended.clone()), false)?);
    }
    match content.authority {
        CaConstraint::Absent => {}
        CaConstraint::NotCa => {
            made.push(encode_extension(&BasicConstraints { ca: false, path_len_constraint: None }, true)?)
        }
        CaConstraint::Ca(length) => {
            made.push(encode_extension(&BasicConstraints { ca: true, path_len_constraint: length }, true)?);
        }
    }
    made.push(encode_extension(
        &SubjectKeyIdentifier(encode_octets(&content.key_id.clone().unwrap_or_else(|| key_id(&content.public)))?),
        false,
    )?);
    made.push(authority_key_id_extension(signer.key_id)?);
    made.extend(authority_info_extension(&content.urls)?);
    let names = encode_alt_names(&content.names)?;
    if !names.is_empty() {
        // Without a subject, the alternative names must be critical (RFC 5280, section 4.2.1.6).
        made.push(encode_extension(&SubjectAltName(names), content.subject.is_empty())?);
    }
    if !content.policies.is_empty() {
        made.push(encode_extension(&CertificatePolicies(content.policies.clone()), false)?);
    }
    made.extend(content.constraints.to_extension()?);
    made.extend(crl_url_extensions(&content.urls)?);
    for more in &content.more {
        if made.iter().all(|own| own.extn_id != more.extn_id) {
            made.push(more.clone());
        }
    }
    Ok(made)
}

/// Extensions that describe the issuer.
pub(super) const OF_ISSUER: [ObjectIdentifier; 4] =
    [AuthorityKeyIdentifier::OID, AuthorityInfoAccessSyntax::OID, CrlDistributionPoints::OID, FreshestCrl::OID];

/// Returns the extensions that describe the issuer.
pub(super) fn issuer_extensions(urls: &Urls, key_id: &[u8]) -> Result<Vec<Extension>> {
    let mut made = vec![authority_key_id_extension(key_id)?];
    made.extend(authority_info_extension(urls)?);
    made.extend(crl_url_extensions(urls)?);
    Ok(made)
}

fn authority_key_id_extension(key_id: &[u8]) -> Result<Extension> {
    let key = AuthorityKeyIdentifier { key_identifier: Some(encode_octets(key_id)?), ..Default::default() };
    encode_extension(&key, false)
}

/// Returns the extension with the URLs of the issuer's certificate and of OCSP.
fn authority_info_extension(urls: &Urls) -> Result<Option<Extension>> {
    let access = |method: &'static str, urls: &[String]| {
        let access_method = ObjectIdentifier::new_unwrap(method);
        let described = |url: &String| Ok(AccessDescription { access_method, access_location: encode_uri(url)? });
        urls.iter().map(described).collect::<Result<Vec<_>>>()
    };
    let known = [access("1.3.6.1.5.5.7.48.1", &urls.ocsp)?, access("1.3.6.1.5.5.7.48.2", &urls.issuing)?].concat();
    if known.is_empty() {
        return Ok(None);
    }
    encode_extension(&AuthorityInfoAccessSyntax(known), false).map(Some)
}

/// Returns the extensions with the URLs of the CRLs.
fn crl_url_extensions(urls: &Urls) -> Result<Vec<Extension>> {
    let point = |url: &String| {
        let name = DistributionPointName::FullName(vec![encode_uri(url)?]);
        Ok(DistributionPoint { distribution_point: Some(name), reasons: None, crl_issuer: None })
    };
    let mut made = Vec::new();
    if !urls.crl.is_empty() {
        made.push(encode_extension(&CrlDistributionPoints(urls.crl.iter().map(point).collect::<Result<_>>()?), false)?);
    }
    if !urls.delta_crl.is_empty() {
        made.push(encode_extension(&FreshestCrl(urls.delta_crl.iter().map(point).collect::<Result<_>>()?), false)?);
    }
    Ok(made)
}

/// Returns the id of a key: the SHA-1 of its bits (RFC 5280, section 4.2.1.2).
pub(super) fn key_id(public: &SubjectPublicKeyInfoOwned) -> Vec<u8> {
    Sha1::digest(public.subject_public_key.raw_bytes()).to_vec()
}

pub(super) fn encode_extension<T: Encode + AssociatedOid>(value: &T, critical: bool) -> Result<Extension> {
    Ok(Extension { extn_id: T::OID, critical, extn_value: encode_octets(&value.to_der().map_err(encoding_error)?)? })
}

pub(super) fn encode_alt_names(names: &AltNames) -> Result<Vec<GeneralName>> {
    let mut made = Vec::new();
    for name in &names.dns {
        made.push(GeneralName::DnsName(encode_ia5(name)?));
    }
    for name in &names.emails {
        made.push(GeneralName::Rfc822Name(encode_ia5(name)?));
    }
    for address in &names.addresses {
        let bytes = match address {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        };
        made.push(GeneralName::IpAddress(encode_octets(&bytes)?));
    }
    for name in &names.uris {
        made.push(encode_uri(name)?);
    }
    for (oid, text) in &names.others {
        let value = Any::from(Utf8StringRef::new(text).map_err(encoding_error)?);
        made.push(GeneralName::OtherName(OtherName { type_id: *oid, value }));
    }
    Ok(made)
}

/// Validity of a certificate, in seconds since 1970. Its end may be as late as 9999, which [`UnixTime`] cannot hold.
#[derive(Clone, Copy, Debug)]
pub(super) struct ValidityPeriod {
    pub from: i64,
    pub to: i64,
}

pub(super) fn encode_time(moment: UnixTime) -> Result<Time> {
    encode_unix_seconds(moment.seconds())
}

/// Formats a second as RFC 3339.
pub(super) fn format_unix_seconds(second: i64) -> String {
    DateTime::from_unix_duration(Duration::from_secs(u64::try_from(second).unwrap_or(0)))
        .map_or_else(|_| String::new(), |date| date.to_string())
}

/// Encodes a time in the format that its year requires (RFC 5280, section 4.1.2.5).
fn encode_unix_seconds(second: i64) -> Result<Time> {
    let since = Duration::from_secs(u64::try_from(second).unwrap_or(0));
    let date = DateTime::from_unix_duration(since).map_err(encoding_error)?;
    match date.year() {
        ..2050 => Ok(Time::UtcTime(UtcTime::from_date_time(date).map_err(encoding_error)?)),
        _ => Ok(Time::GeneralTime(GeneralizedTime::from_date_time(date))),
    }
}

/// Formats a serial number as the API does: `1a:2b:...`.
pub(super) fn format_serial_bytes(serial: &[u8]) -> String {
    // DER adds a zero in front if the first bit is set. It is not part of the number.
    let serial = if serial.len() > 1 && serial[0] == 0 { &serial[1..] } else { serial };
    format_key_id(serial)
}

/// Formats bytes as `00:1a:...`.
pub(super) fn format_key_id(id: &[u8]) -> String {
    id.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":")
}

fn encode_uri(text: &str) -> Result<GeneralName> {
    encode_ia5(text).map(GeneralName::UniformResourceIdentifier)
}

pub(super) fn encode_ia5(text: &str) -> Result<Ia5String> {
    Ia5String::new(text).map_err(|_| {
        Error::invalid(format!("{text:?} has characters that are not allowed in this part of a certificate"))
    })
}

pub(super) fn encode_octets(bytes: &[u8]) -> Result<OctetString> {
    OctetString::new(bytes).map_err(encoding_error)
}

pub(super) fn encoding_error(error: x509_cert::der::Error) -> Error {
    Error::invalid(format!("could not encode the certificate: {error}"))
}

/// Returns the id of the issuer's key in the format of serial numbers.
pub(super) fn authority_key_id(certificate: &[u8]) -> String {
    let certificate = Certificate::from_der(certificate).ok();
    let found = certificate.and_then(|it| it.tbs_certificate.get::<AuthorityKeyIdentifier>().ok().flatten());
    let id = found.and_then(|(_, found)| found.key_identifier);
    id.map(|id| format_key_id(id.as_bytes())).unwrap_or_default()
}
