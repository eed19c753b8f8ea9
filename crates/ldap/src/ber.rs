//! The part of BER that LDAP uses (RFC 4511, section 5.1): definite lengths and tags of one byte.

/// Encodes a value with its tag and length.
pub fn encode_value(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len();
    let mut bytes = vec![tag];
    match length {
        0..=0x7f => bytes.push(length as u8),
        _ => {
            let long: Vec<u8> = length.to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
            bytes.push(0x80 | long.len() as u8);
            bytes.extend(long);
        }
    }
    bytes.extend_from_slice(content);
    bytes
}

/// Encodes several values as one.
pub fn encode_sequence(tag: u8, parts: &[Vec<u8>]) -> Vec<u8> {
    encode_value(tag, &parts.concat())
}

/// Encodes a whole number that is not negative.
pub fn encode_integer(tag: u8, number: u32) -> Vec<u8> {
    let bytes = number.to_be_bytes();
    let zeros = bytes.iter().take(3).take_while(|byte| **byte == 0).count();
    // If the first bit is set, the number would be negative.
    match bytes[zeros] & 0x80 {
        0 => encode_value(tag, &bytes[zeros..]),
        _ => encode_value(tag, &[&[0], &bytes[zeros..]].concat()),
    }
}

#[derive(Debug, PartialEq, Eq)]
pub struct InvalidLength;

/// Length of the first value in `bytes`, including its tag and length; `None` if more bytes are needed to know.
///
/// # Errors
/// If the value has no definite length, or the length has more than four bytes.
pub fn first_value_length(bytes: &[u8]) -> Result<Option<usize>, InvalidLength> {
    let Some(first) = bytes.get(1).copied() else { return Ok(None) };
    match first {
        0..=0x7f => Ok(Some(2 + usize::from(first))),
        0x81..=0x84 => {
            let count = usize::from(first - 0x80);
            let Some(long) = bytes.get(2..2 + count) else { return Ok(None) };
            let length = long.iter().fold(0_usize, |length, byte| length << 8 | usize::from(*byte));
            Ok(Some(2 + count + length))
        }
        _ => Err(InvalidLength),
    }
}

pub struct BerReader<'a>(pub &'a [u8]);

impl<'a> Iterator for BerReader<'a> {
    type Item = (u8, &'a [u8]);

    /// The next value: its tag and its content; `None` at the end, or if the value is incomplete.
    fn next(&mut self) -> Option<(u8, &'a [u8])> {
        let whole = first_value_length(self.0).ok()??;
        let value = self.0.get(..whole)?;
        let header = if value[1] < 0x80 { 2 } else { 2 + usize::from(value[1] - 0x80) };
        self.0 = &self.0[whole..];
        Some((value[0], &value[header..]))
    }
}

impl<'a> BerReader<'a> {
    /// The content of the next value, if it has this tag.
    pub fn expect(&mut self, tag: u8) -> Option<&'a [u8]> {
        self.next().filter(|(found, _)| *found == tag).map(|(_, content)| content)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn numbers_are_short_and_never_negative() {
        for (given, bytes) in
            [(0, "020100"), (127, "02017f"), (128, "02020080"), (256, "02020100"), (u32::MAX, "020500ffffffff")]
        {
            assert_eq!(hex::encode(encode_integer(2, given)), bytes, "{given}");
        }
    }

    proptest! {
        #[test]
        fn a_reader_returns_the_written_value(content in prop::collection::vec(any::<u8>(), 0..70_000)) {
            let bytes = encode_value(4, &content);
            prop_assert_eq!(first_value_length(&bytes), Ok(Some(bytes.len())));
            prop_assert_eq!(BerReader(&bytes).next(), Some((4, &content[..])));
            prop_assert_eq!(BerReader(&bytes[..bytes.len() - 1]).next(), None);
        }

        #[test]
        fn no_bytes_panic(bytes in prop::collection::vec(any::<u8>(), 0..40)) {
            let mut reader = BerReader(&bytes);
            while reader.next().is_some() {}
        }
    }
}
