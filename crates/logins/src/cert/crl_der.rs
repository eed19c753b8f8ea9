//! Reads a revocation list in DER (RFC 5280, section 5), and looks certificates up in it. The entries are read one by
//! one: a parser that returns the whole list needs ten times the list's size in memory.

use std::collections::BTreeMap;

use x509_cert::der::asn1::{AnyRef, BitStringRef, ObjectIdentifier};
use x509_cert::der::{Decode, Encode, Reader, SliceReader, Tag};
use x509_cert::spki::{AlgorithmIdentifierRef, SubjectPublicKeyInfoOwned};
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::prelude::{ASN1Time, FromDer, X509Certificate};
use x509_parser::x509::{ReasonCode, X509Name};

use holdfast_backend::logical::{Error, Result};
use holdfast_backend::signature::is_signed;

const INTEGER: u8 = 0x02;
const SEQUENCE: u8 = 0x30;
/// UTCTime and GeneralizedTime.
const TIMES: [u8; 2] = [0x17, 0x18];
/// The tag of `crlExtensions`.
const EXTENSIONS: u8 = 0xa0;

/// The entry extension `certificateIssuer`, 2.5.29.29.
const OTHER_ISSUER: [u8; 3] = [0x55, 0x1d, 0x1d];

/// The content of a revocation list. Times are in seconds since 1970.
pub(super) struct Crl {
    /// The name of the CA in DER.
    pub issuer: Vec<u8>,
    /// The id of the CA's key, if the list names it.
    key_id: Option<Vec<u8>>,
    pub begins: i64,
    pub ends: Option<i64>,
    /// The times of the revocations, by serial numbers without leading zeros.
    pub revoked: BTreeMap<Vec<u8>, i64>,
    /// Whether entries belong to other CAs than the issuer.
    is_indirect: bool,
}

impl Crl {
    /// # Errors
    /// 400 if the bytes are no list, or an indirect one.
    pub(super) fn parse(der: &[u8]) -> Result<Crl> {
        match Crl::decode(der) {
            None => Err(Error::field("crl", "expected a revocation list in PEM or DER")),
            Some(crl) if crl.is_indirect => {
                Err(Error::field("crl", "the list has entries of other CAs (an indirect list), which is not supported"))
            }
            Some(crl) => Ok(crl),
        }
    }

    fn decode(der: &[u8]) -> Option<Crl> {
        let CrlFields { issuer, begins, ends, mut entries, extensions, .. } = CrlFields::split(der)?;
        let (issuer, begins, ends) = (issuer.to_vec(), parse_time(begins)?, parse_time(ends));
        let mut crl = Crl { issuer, key_id: None, begins, ends, revoked: BTreeMap::new(), is_indirect: false };
        while !entries.is_empty() {
            crl.add_entry(take_der_value(&mut entries, &[SEQUENCE])?)?;
        }
        if !extensions.is_empty() {
            crl.key_id = authority_key_id(&parse_extensions(der_content(extensions)?)?).map(<[u8]>::to_vec);
        }
        Some(crl)
    }

    /// Returns this list, whose encoding is `own`, with the times and the further entries of the list `newer`. The
    /// signature no longer fits.
    pub(super) fn extended_by(&self, own: &[u8], newer: &[u8]) -> Option<Vec<u8>> {
        let (old, mut new) = (CrlFields::split(own)?, CrlFields::split(newer)?);
        let mut entries = old.entries.to_vec();
        while let Some(entry) = take_der_value(&mut new.entries, &[SEQUENCE]) {
            let serial = der_content(take_der_value(&mut der_content(entry)?, &[INTEGER])?)?;
            if !self.revoked.contains_key(without_leading_zeros(serial)) {
                entries.extend_from_slice(entry);
            }
        }
        let sequence = |parts: &[&[u8]]| AnyRef::new(Tag::Sequence, &parts.concat()).ok()?.to_der().ok();
        let entries = sequence(&[&entries])?;
        let list = sequence(&[old.version, old.algorithm, old.issuer, new.begins, new.ends, &entries, old.extensions])?;
        let mut signature = der_content(own)?;
        take_der_value(&mut signature, &[SEQUENCE])?;
        sequence(&[&list, signature])
    }

    fn add_entry(&mut self, entry: &[u8]) -> Option<()> {
        let mut fields = der_content(entry)?;
        let serial = der_content(take_der_value(&mut fields, &[INTEGER])?)?;
        let time = parse_time(take_der_value(&mut fields, &TIMES)?)?;
        let extensions = if fields.is_empty() { Vec::new() } else { parse_extensions(fields)? };
        self.is_indirect |= extensions.iter().any(|extension| extension.oid.as_bytes() == OTHER_ISSUER);
        // With this reason, a delta list says that a certificate is no longer on hold.
        let released = ParsedExtension::ReasonCode(ReasonCode::RemoveFromCRL);
        if !extensions.iter().any(|extension| *extension.parsed_extension() == released) {
            self.revoked.insert(without_leading_zeros(serial).to_vec(), time);
        }
        Some(())
    }

    /// Whether the list names no CA. The lists from a snapshot of Vault or OpenBao have only serial numbers.
    pub(super) fn is_for_any_ca(&self) -> bool {
        self.issuer == [SEQUENCE, 0]
    }

    pub(super) fn has_issuer_of(&self, certificate: &X509Certificate<'_>) -> bool {
        is_same_name(&self.issuer, certificate.issuer())
    }

    /// Whether the list revokes the certificate. The signature is checked when a list is stored, not here.
    pub(super) fn revokes(&self, certificate: &X509Certificate<'_>) -> bool {
        let Some(time) = self.revoked.get(without_leading_zeros(certificate.raw_serial())) else { return false };
        let has_name = self.is_for_any_ca() || self.has_issuer_of(certificate);
        match self.key_id.as_deref().zip(authority_key_id(certificate.extensions())) {
            None => has_name,
            Some((own, other)) if own == other => true,
            // A CA with a new key may revoke the certificates of its old key, or may use their serial numbers again. An
            // entry that is older than the certificate means another certificate.
            Some(_) => has_name && *time >= certificate.validity().not_before.timestamp(),
        }
    }
}

/// The encoded fields of a list. An absent one is empty.
struct CrlFields<'a> {
    version: &'a [u8],
    algorithm: &'a [u8],
    issuer: &'a [u8],
    begins: &'a [u8],
    ends: &'a [u8],
    /// Without the tag and length of their sequence.
    entries: &'a [u8],
    extensions: &'a [u8],
}

impl<'a> CrlFields<'a> {
    fn split(der: &'a [u8]) -> Option<CrlFields<'a>> {
        let mut rest = der_content(SignedCrl::parse(der)?.list)?;
        let mut take = |tags: &[u8]| take_der_value(&mut rest, tags);
        let fields = CrlFields {
            version: take(&[INTEGER]).unwrap_or_default(),
            algorithm: take(&[SEQUENCE])?,
            issuer: take(&[SEQUENCE])?,
            begins: take(&TIMES)?,
            ends: take(&TIMES).unwrap_or_default(),
            entries: take(&[SEQUENCE]).and_then(der_content).unwrap_or_default(),
            extensions: take(&[EXTENSIONS]).unwrap_or_default(),
        };
        rest.is_empty().then_some(fields)
    }
}

/// Whether two names are equal, whatever their case and their types of strings are (RFC 5280, section 7.1).
fn is_same_name(der: &[u8], other: &X509Name<'_>) -> bool {
    let folded = |name: &X509Name<'_>| name.to_string().to_lowercase();
    der == other.as_raw() || X509Name::from_der(der).is_ok_and(|(_, name)| folded(&name) == folded(other))
}

/// A list and its signature.
pub(super) struct SignedCrl<'a> {
    list: &'a [u8],
    algorithm: ObjectIdentifier,
    signature: &'a [u8],
}

impl<'a> SignedCrl<'a> {
    pub(super) fn parse(der: &'a [u8]) -> Option<SignedCrl<'a>> {
        let mut fields = der_content(der)?;
        let list = take_der_value(&mut fields, &[SEQUENCE])?;
        let algorithm = AlgorithmIdentifierRef::from_der(take_der_value(&mut fields, &[SEQUENCE])?).ok()?.oid;
        Some(SignedCrl { list, algorithm, signature: BitStringRef::from_der(fields).ok()?.raw_bytes() })
    }

    pub(super) fn is_signed_by(&self, ca: &X509Certificate<'_>) -> bool {
        SubjectPublicKeyInfoOwned::from_der(ca.public_key().raw)
            .is_ok_and(|public| is_signed(&public, self.algorithm, self.list, self.signature))
    }
}

/// The id of the key that signed a certificate or a list with these extensions.
pub(super) fn authority_key_id<'a>(extensions: &[X509Extension<'a>]) -> Option<&'a [u8]> {
    extensions.iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(id) => id.key_identifier.as_ref().map(|id| id.0),
        _ => None,
    })
}

/// The id of the key of a certificate with these extensions.
pub(super) fn subject_key_id<'a>(extensions: &[X509Extension<'a>]) -> Option<&'a [u8]> {
    extensions.iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
        _ => None,
    })
}

/// Removes the first value from `fields` and returns its encoding, if it has one of the tags.
fn take_der_value<'a>(fields: &mut &'a [u8], tags: &[u8]) -> Option<&'a [u8]> {
    let all: &'a [u8] = fields;
    all.first().filter(|tag| tags.contains(tag))?;
    let value = SliceReader::new(all).ok()?.tlv_bytes().ok()?;
    *fields = &all[value.len()..];
    Some(value)
}

/// The content of an encoded value, without tag and length.
fn der_content(value: &[u8]) -> Option<&[u8]> {
    Some(AnyRef::from_der(value).ok()?.value())
}

fn parse_time(time: &[u8]) -> Option<i64> {
    Some(ASN1Time::from_der(time).ok()?.1.timestamp())
}

fn parse_extensions(sequence: &[u8]) -> Option<Vec<X509Extension<'_>>> {
    let (mut rest, mut all) = (der_content(sequence)?, Vec::new());
    while !rest.is_empty() {
        all.push(X509Extension::from_der(take_der_value(&mut rest, &[SEQUENCE])?).ok()?.1);
    }
    Some(all)
}

fn without_leading_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}
