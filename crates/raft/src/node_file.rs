//! Encodes and decodes the small files of a node (identity, key, peers): four letters that name the kind, a format
//! byte, a postcard value and a CRC32C over everything before it. They are written with [`Disk::replace`], so after a
//! crash there is either the old file or the new one.
//!
//! [`Disk::replace`]: holdfast_base::runtime::Disk::replace

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub fn encode<T: Serialize>(magic: &[u8; 4], value: &T) -> Bytes {
    encode_as(FORMAT, magic, value)
}

/// Like [`encode`], for a file that only programs which support this format may read.
pub fn encode_as<T: Serialize>(format: u8, magic: &[u8; 4], value: &T) -> Bytes {
    let mut bytes = magic.to_vec();
    bytes.push(format);
    let mut bytes = postcard::to_extend(value, bytes).expect("a node file's value always encodes");
    bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
    bytes.into()
}

/// # Errors
/// If the file is of another kind, has a newer format, or is damaged.
pub fn decode<T: DeserializeOwned>(magic: &[u8; 4], bytes: &[u8]) -> Result<T, NodeFileError> {
    decode_upto(FORMAT, magic, bytes).map(|(_, value)| value)
}

/// Like [`decode`], for a file that also has later formats with the same content, up to `newest`. Returns the format
/// too.
pub fn decode_upto<T: DeserializeOwned>(newest: u8, magic: &[u8; 4], bytes: &[u8]) -> Result<(u8, T), NodeFileError> {
    let (content, crc) = bytes.split_last_chunk::<4>().ok_or(NodeFileError::Damaged)?;
    let (head, rest) = content.split_first_chunk::<4>().ok_or(NodeFileError::Damaged)?;
    if head != magic {
        return Err(NodeFileError::Foreign);
    }
    if crc32c::crc32c(content) != u32::from_le_bytes(*crc) {
        return Err(NodeFileError::Damaged);
    }
    match rest.split_first() {
        Some((&format, value)) if (FORMAT..=newest).contains(&format) => {
            postcard::from_bytes(value).map(|value| (format, value)).map_err(|_| NodeFileError::Damaged)
        }
        Some((&format, _)) => Err(NodeFileError::Format { format, newest }),
        None => Err(NodeFileError::Damaged),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeFileError {
    #[error("this file is of another kind")]
    Foreign,
    #[error("format {format}; this build reads format {newest}")]
    Format { format: u8, newest: u8 },
    #[error("damaged (its checksum does not match its content)")]
    Damaged,
}

/// The first format; most files have no later one.
const FORMAT: u8 = 1;

/// Returns whether a name is the hex encoding of this number of bytes. Operators may keep files of their own in the data
/// directory, so a cleanup removes only the names that the node creates.
pub(crate) fn is_hex_name(name: &str, bytes: usize) -> bool {
    name.len() == 2 * bytes && name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn decodes_only_files_of_the_same_kind_and_format() {
        let bytes = encode(b"TEST", &(7u64, "seven".to_string()));
        assert_eq!(decode::<(u64, String)>(b"TEST", &bytes), Ok((7, "seven".to_string())));
        assert_eq!(decode::<(u64, String)>(b"TOAD", &bytes), Err(NodeFileError::Foreign));
        let mut newer = bytes[..bytes.len() - 4].to_vec();
        newer[4] = 9;
        newer.extend_from_slice(&crc32c::crc32c(&newer).to_le_bytes());
        assert_eq!(decode::<(u64, String)>(b"TEST", &newer), Err(NodeFileError::Format { format: 9, newest: 1 }));
    }

    proptest! {
        #[test]
        fn any_flipped_bit_is_noticed(bit in 0usize..64) {
            let mut bytes = encode(b"TEST", &0x1234_5678_u64).to_vec();
            let bit = bit % (bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(decode::<u64>(b"TEST", &bytes).is_err());
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = decode::<(u64, String)>(b"TEST", &bytes);
        }
    }
}
