//! Parses DER from clients within limits. The parser of the crate `der` sorts each set in quadratic time, so the sets
//! are counted before the parser sees them.

use x509_cert::der::asn1::AnyRef;
use x509_cert::der::{Decode, Reader, SliceReader, Tag, Tagged};

use holdfast_base::limits;

/// The reason why DER was not parsed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DerError {
    #[error("it is longer than {} bytes", limits::DER_BYTES)]
    TooLong,
    #[error("it is nested more than {} levels deep", limits::DER_DEPTH)]
    TooDeep,
    #[error("its sets have more than {} members", limits::DER_SET_MEMBERS)]
    LargeSets,
    #[error("it is not valid DER")]
    Invalid,
}

/// Parses a certificate, a CSR or an OCSP message.
///
/// # Errors
/// If the bytes are invalid or exceed a limit.
pub fn decode<'a, T: Decode<'a>>(bytes: &'a [u8]) -> Result<T, DerError> {
    check(bytes)?;
    T::from_der(bytes).map_err(|_| DerError::Invalid)
}

/// Parses a CRL, which may have any length.
///
/// # Errors
/// If the bytes are invalid or exceed another limit.
pub fn decode_crl(bytes: &[u8]) -> Result<x509_cert::crl::CertificateList, DerError> {
    count_members(bytes, Tag::Sequence, 0, &mut 0)?;
    Decode::from_der(bytes).map_err(|_| DerError::Invalid)
}

/// Checks the limits of [`decode`], for bytes that another parser reads.
///
/// # Errors
/// If the bytes exceed a limit.
pub fn check(bytes: &[u8]) -> Result<(), DerError> {
    if bytes.len() > limits::DER_BYTES {
        return Err(DerError::TooLong);
    }
    count_members(bytes, Tag::Sequence, 0, &mut 0)
}

/// Adds the members of all sets in `content` to `members`, without the first of each set. Content that is not DER ends
/// the count only within its parent, because the parser may skip that parent.
fn count_members(content: &[u8], parent: Tag, depth: usize, members: &mut usize) -> Result<(), DerError> {
    if depth > limits::DER_DEPTH {
        return Err(DerError::TooDeep);
    }
    let Ok(mut reader) = SliceReader::new(content) else { return Err(DerError::TooLong) };
    let mut is_first = true;
    while !reader.is_finished() {
        let Ok(element) = AnyRef::decode(&mut reader) else { break };
        let (tag, value) = (element.tag(), element.value());
        // An implicit tag hides a set. The members of such sets in X.509 are attributes, which begin with their type.
        let is_attribute = tag == Tag::Sequence && value.first() == Some(&Tag::ObjectIdentifier.octet());
        if !is_first && (parent == Tag::Set || parent.is_context_specific() && is_attribute) {
            *members += 1;
            if *members > limits::DER_SET_MEMBERS {
                return Err(DerError::LargeSets);
            }
        }
        is_first = false;
        // An extension is DER inside an octet string.
        if tag.is_constructed() || tag.is_context_specific() || tag == Tag::OctetString {
            count_members(value, tag, depth + 1, members)?;
        }
    }
    Ok(())
}

/// Builds DER for tests.
#[cfg(any(test, feature = "testing"))]
pub mod testing {
    use x509_cert::der::{Encode, Length};

    pub fn encode_element(tag: u8, content: &[u8]) -> Vec<u8> {
        [&[tag][..], &Length::try_from(content.len()).expect("a length").to_der().expect("a length"), content].concat()
    }

    /// Returns common names in falling order, which is the slowest order for the parser.
    pub fn encode_descending_names(count: usize) -> Vec<u8> {
        let attribute =
            |number| [encode_element(6, &[0x55, 4, 3]), encode_element(12, format!("{number:05}").as_bytes())].concat();
        (0..count).rev().flat_map(|number| encode_element(0x30, &attribute(number))).collect()
    }

    /// Returns a name that is one set.
    pub fn encode_single_set_name(count: usize) -> Vec<u8> {
        encode_element(0x30, &encode_element(0x31, &encode_descending_names(count)))
    }
}

#[cfg(test)]
mod tests {
    use x509_cert::name::Name;

    use super::testing::*;
    use super::*;

    #[test]
    fn large_sets_are_refused_wherever_they_are() {
        assert_eq!(decode::<Name>(&encode_single_set_name(200)).unwrap().0[0].0.len(), 200);
        assert_eq!(decode::<Name>(&encode_single_set_name(300)), Err(DerError::LargeSets));
        let after_junk = [encode_element(4, &[0xff; 9]), encode_single_set_name(300)].concat();
        for (place, bytes) in [
            ("extension", encode_element(4, &encode_single_set_name(300))),
            ("implicit tag", encode_element(0xa0, &encode_descending_names(300))),
            ("primitive tag", encode_element(0x80, &encode_descending_names(300))),
            ("several sets", encode_element(0x30, &encode_single_set_name(100).repeat(3))),
            ("after junk", encode_element(0x30, &after_junk)),
        ] {
            assert_eq!(check(&bytes), Err(DerError::LargeSets), "{place}");
            assert_eq!(decode_crl(&bytes), Err(DerError::LargeSets), "{place}");
        }
    }

    #[test]
    fn long_sequences_are_allowed() {
        let subtrees = encode_element(0x30, &encode_element(0x82, b"example.com")).repeat(5000);
        assert_eq!(check(&encode_element(0xa0, &subtrees)), Ok(()));
        assert_eq!(check(&encode_element(0x30, &encode_descending_names(5000))), Ok(()));
    }

    #[test]
    fn size_and_depth_are_limited() {
        assert_eq!(check(&encode_element(4, &vec![0; limits::DER_BYTES])), Err(DerError::TooLong));
        let nested = (0..=limits::DER_DEPTH).fold(Vec::new(), |inner, _| encode_element(0x30, &inner));
        assert_eq!(check(&nested), Err(DerError::TooDeep));
    }
}
