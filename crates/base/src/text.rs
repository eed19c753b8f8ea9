//! Reads text that people and programs save: configurations, policies, request bodies, keys and tokens. The value of a
//! secret never passes through [`decode`], because its bytes must stay as they are.

pub mod glob;
pub mod json;
pub mod pem;
pub mod yaml;

use std::borrow::Cow;

/// The place at which bytes are no text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {}", DecodeError::REASON)]
pub struct DecodeError {
    /// Number of the line, from 1.
    pub line: usize,
}

impl DecodeError {
    pub const REASON: &str = "the text is neither UTF-8 nor UTF-16 with a byte order mark; save it as UTF-8";
}

/// Returns the text of UTF-8, or of UTF-16 with a byte order mark, without the mark.
///
/// # Errors
/// If the text has another encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, DecodeError> {
    let (text, _, is_damaged) = encoding_rs::UTF_8.decode(bytes);
    // UTF-32, and UTF-16 without a mark, decode to a text with zeros.
    match text.find(if is_damaged { char::REPLACEMENT_CHARACTER } else { '\0' }) {
        Some(at) => Err(DecodeError { line: line_number_after(&text[..at]) }),
        None => Ok(text),
    }
}

/// Returns the value of a secret with all its bytes, including a byte order mark.
///
/// # Errors
/// If the bytes are not UTF-8, which JSON needs.
pub fn secret_value(bytes: &[u8]) -> Result<&str, String> {
    std::str::from_utf8(bytes).map_err(|error| {
        format!(
            "the value is not UTF-8 at byte {}: encode it with base64, or save a text as UTF-8",
            error.valid_up_to()
        )
    })
}

/// Returns the entries of a list with commas, without the white space around them and without empty ones.
pub fn split_list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

fn line_number_after(before: &str) -> usize {
    normalize_line_ends(before).matches('\n').count() + 1
}

/// Returns a text with the line ends of this system.
pub fn normalize_line_ends(text: &str) -> Cow<'_, str> {
    match text.contains('\r') {
        true => Cow::Owned(text.replace("\r\n", "\n").replace('\r', "\n")),
        false => Cow::Borrowed(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode_utf16(text: &str, bytes: impl Fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn all_encodings_of_a_text_give_the_same_result() {
        let text = "a = \"é😀\"\nb = 1\n";
        let marked = format!("\u{feff}{text}");
        for bytes in [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            encode_utf16(&marked, u16::to_le_bytes),
            encode_utf16(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:x?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
        assert_eq!(normalize_line_ends("a\r\nb\rc\n"), "a\nb\nc\n");
    }

    #[test]
    fn other_encodings_are_refused_with_their_line() {
        for (bytes, line) in [
            (&b"a\r\nb = \"caf\xe9\""[..], 2),
            (b"\xff\xfe\0\0a\0\0\0", 1),
            (b"\xff\xfea\0\n\0\0\xd8a\0", 2),
            (b"\xff\xfea\0b", 1),
            (b"a\0b\0", 1),
        ] {
            assert_eq!(decode(bytes), Err(DecodeError { line }), "{bytes:x?}");
        }
    }

    proptest::proptest! {
        #[test]
        fn no_bytes_panic(bytes in proptest::collection::vec(0_u8.., 0..40)) {
            let _ = decode(&bytes);
        }
    }
}
