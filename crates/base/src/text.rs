//! Decodes text in the forms in which programs save and pipe it: with a byte order mark, in UTF-16, with the line
//! ends of any system. Configuration, policies, request bodies, files and standard input are all read here, so that
//! they accept the same forms.

pub mod json;
pub mod yaml;

use std::borrow::Cow;

/// The reason why bytes cannot be read as text. The message contains the encoding and a remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {found}; save it as UTF-8")]
pub struct DecodeError {
    /// Number of the line, from 1.
    pub line: usize,
    /// The encoding or the damage that was found.
    pub found: String,
}

/// Returns the text of UTF-8 or UTF-16 bytes, without a byte order mark.
///
/// # Errors
/// If the text has another encoding. The error names it, if the bytes reveal it.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, DecodeError> {
    let first = |found: &str| Err(DecodeError { line: 1, found: found.to_string() });
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => first("it is UTF-32"),
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => decode_utf8(rest),
        // Without a byte order mark, zeros in the first characters reveal UTF-16.
        [a, 0, b, 0, ..] if is_ascii_text(*a) && is_ascii_text(*b) => decode_utf16(bytes, u16::from_le_bytes),
        [0, a, 0, b, ..] if is_ascii_text(*a) && is_ascii_text(*b) => decode_utf16(bytes, u16::from_be_bytes),
        _ => decode_utf8(bytes),
    }
}

/// Does the same as [`decode`], but replaces what it cannot decode. It is for files of which only some lines count, such
/// as logs and PEM.
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    decode(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes))
}

/// Returns the entries of a list with commas, without the white space around them and without empty ones.
pub fn split_list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

fn is_ascii_text(byte: u8) -> bool {
    matches!(byte, b' '..=b'~' | b'\t' | b'\r' | b'\n')
}

fn decode_utf8(bytes: &[u8]) -> Result<Cow<'_, str>, DecodeError> {
    std::str::from_utf8(bytes).map(Cow::Borrowed).map_err(|error| {
        let (before, rest) = bytes.split_at(error.valid_up_to());
        let byte = rest.first().copied().unwrap_or_default();
        let found =
            format!("the byte {byte:#04x} is not UTF-8: the text is in an older encoding, such as Windows-1252 or GBK");
        DecodeError { line: line_number_after(&String::from_utf8_lossy(before)), found }
    })
}

fn decode_utf16(bytes: &[u8], unit: impl Fn([u8; 2]) -> u16) -> Result<Cow<'static, str>, DecodeError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    for c in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        match c {
            Ok(c) => text.push(c),
            Err(_) => {
                return Err(DecodeError { line: line_number_after(&text), found: "it is invalid UTF-16".to_string() });
            }
        }
    }
    if !rest.is_empty() {
        return Err(DecodeError {
            line: line_number_after(&text),
            found: "it is UTF-16 with half a character at its end".to_string(),
        });
    }
    Ok(Cow::Owned(text))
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
            encode_utf16(text, u16::to_le_bytes),
            encode_utf16(text, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:x?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
        assert_eq!(normalize_line_ends("a\r\nb\rc\n"), "a\nb\nc\n");
    }

    #[test]
    fn errors_name_other_encodings() {
        for (bytes, part) in [
            (
                &b"a\r\nb = \"caf\xe9\""[..],
                "line 2: the byte 0xe9 is not UTF-8: the text is in an older encoding, such as Windows-1252",
            ),
            (b"\xff\xfe\0\0a\0\0\0", "line 1: it is UTF-32"),
            (b"\xff\xfea\0\n\0\0\xd8a\0", "line 2: it is invalid UTF-16"),
            (b"\xff\xfea\0b", "half a character"),
        ] {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.contains(part) && error.ends_with("save it as UTF-8"), "{error}");
        }
    }

    proptest::proptest! {
        #[test]
        fn no_bytes_panic(bytes in proptest::collection::vec(0_u8.., 0..40)) {
            let _ = decode(&bytes);
        }
    }
}
