//! The part of BSON that commands for users need (bsonspec.org, version 1.1). The reader neither allocates nor recurses,
//! because a tenant may choose the server.

const DOUBLE: u8 = 0x01;
const TEXT: u8 = 0x02;
const DOCUMENT: u8 = 0x03;
const ARRAY: u8 = 0x04;
const BINARY: u8 = 0x05;
const FLAG: u8 = 0x08;
const INT32: u8 = 0x10;
const INT64: u8 = 0x12;

/// A document to send. Its fields keep their order, because the first one names the command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DocumentBuilder(Vec<u8>);

impl DocumentBuilder {
    #[must_use]
    pub fn text(self, name: &'static str, value: &str) -> Self {
        self.field(TEXT, name, &[&encode_length(value.len() + 1), value.as_bytes(), &[0]])
    }

    pub(super) fn binary(self, name: &'static str, value: &[u8]) -> Self {
        self.field(BINARY, name, &[&encode_length(value.len()), &[0], value])
    }

    pub(super) fn integer(self, name: &'static str, value: i32) -> Self {
        self.field(INT32, name, &[&value.to_le_bytes()])
    }

    pub(super) fn flag(self, name: &'static str, value: bool) -> Self {
        self.field(FLAG, name, &[&[u8::from(value)]])
    }

    pub(super) fn document(self, name: &'static str, value: &Self) -> Self {
        self.field(DOCUMENT, name, &[&value.encode()])
    }

    pub(super) fn array(self, name: &'static str, items: impl Iterator<Item = Self>) -> Self {
        let append =
            |array: Self, (index, item): (usize, Self)| array.field(DOCUMENT, &index.to_string(), &[&item.encode()]);
        self.field(ARRAY, name, &[&items.enumerate().fold(Self::default(), append).encode()])
    }

    pub fn encode(&self) -> Vec<u8> {
        [&encode_length(self.0.len() + 5), &self.0[..], &[0]].concat()
    }

    fn field(mut self, kind: u8, name: &str, parts: &[&[u8]]) -> Self {
        for part in [&[kind], name.as_bytes(), &[0]].iter().chain(parts) {
            self.0.extend_from_slice(part);
        }
        self
    }
}

/// The limits of requests keep all lengths far below the maximum, which a server would refuse.
pub(super) fn encode_length(length: usize) -> [u8; 4] {
    i32::try_from(length).unwrap_or(i32::MAX).to_le_bytes()
}

/// A received document or array whose own fields are well formed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Document<'a>(&'a [u8]);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldValue<'a> {
    /// Any number, without its fraction, or a flag. Servers differ in the types of `ok` and of codes.
    Integer(i64),
    /// A text or binary data.
    Bytes(&'a [u8]),
    /// A document or an array that is not parsed yet.
    Nested(&'a [u8]),
    Other,
}

impl<'a> Document<'a> {
    /// Returns `None` unless the bytes are exactly one document.
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let fields = bytes.get(4..)?.strip_suffix(&[0]).filter(|_| read_length(bytes) == Some(bytes.len()))?;
        let mut rest = fields;
        while !rest.is_empty() {
            take_field(&mut rest)?;
        }
        Some(Document(fields))
    }

    pub fn fields(mut self) -> impl Iterator<Item = (&'a [u8], FieldValue<'a>)> {
        std::iter::from_fn(move || take_field(&mut self.0))
    }

    pub(super) fn get(self, name: &str) -> Option<FieldValue<'a>> {
        self.fields().find(|(found, _)| *found == name.as_bytes()).map(|(_, value)| value)
    }

    pub(super) fn integer(self, name: &str) -> Option<i64> {
        let FieldValue::Integer(number) = self.get(name)? else { return None };
        Some(number)
    }

    pub(super) fn is_true(self, name: &str) -> bool {
        self.integer(name) == Some(1)
    }

    pub(super) fn text(self, name: &str) -> Option<&'a str> {
        self.get(name)?.as_text()
    }

    pub(super) fn nested(self, name: &str) -> Option<Self> {
        let FieldValue::Nested(bytes) = self.get(name)? else { return None };
        Document::parse(bytes)
    }

    /// Returns one text of each document in an array.
    pub(super) fn text_of_each(self, array: &str, name: &str) -> Vec<&'a str> {
        let text = |(_, item)| match item {
            FieldValue::Nested(bytes) => Document::parse(bytes)?.text(name),
            _ => None,
        };
        self.nested(array).unwrap_or_default().fields().filter_map(text).collect()
    }

    /// Returns the texts of an array.
    pub(super) fn texts(self, name: &str) -> Vec<&'a str> {
        self.nested(name).unwrap_or_default().fields().filter_map(|(_, value)| value.as_text()).collect()
    }
}

impl<'a> FieldValue<'a> {
    fn as_text(self) -> Option<&'a str> {
        let FieldValue::Bytes(bytes) = self else { return None };
        str::from_utf8(bytes).ok()
    }
}

pub(super) fn read_length(bytes: &[u8]) -> Option<usize> {
    usize::try_from(i32::from_le_bytes(*bytes.first_chunk()?)).ok()
}

fn take_field<'a>(rest: &mut &'a [u8]) -> Option<(&'a [u8], FieldValue<'a>)> {
    let kind = *rest.split_off_first()?;
    let name = rest.split_off(..rest.iter().position(|byte| *byte == 0)?)?;
    rest.split_off_first()?;
    let length = match kind {
        // Undefined, null, and the highest and lowest key.
        0x06 | 0x0a | 0x7f | 0xff => 0,
        FLAG => 1,
        INT32 => 4,
        // Also a date and a timestamp.
        DOUBLE | INT64 | 0x09 | 0x11 => 8,
        // An object id.
        0x07 => 12,
        // A decimal number.
        0x13 => 16,
        DOCUMENT | ARRAY => read_length(rest)?,
        TEXT => read_length(rest)? + 4,
        BINARY => read_length(rest)? + 5,
        // Regular expressions and code occur only in the data of applications.
        _ => return None,
    };
    let bytes = rest.split_off(..length)?;
    let value = match kind {
        FLAG => FieldValue::Integer(i64::from(bytes != [0])),
        INT32 => FieldValue::Integer(i32::from_le_bytes(*bytes.first_chunk()?).into()),
        INT64 => FieldValue::Integer(i64::from_le_bytes(*bytes.first_chunk()?)),
        DOUBLE => FieldValue::Integer(f64::from_le_bytes(*bytes.first_chunk()?) as i64),
        TEXT => FieldValue::Bytes(bytes[4..].strip_suffix(&[0])?),
        BINARY => FieldValue::Bytes(&bytes[5..]),
        DOCUMENT | ARRAY => FieldValue::Nested(bytes),
        _ => FieldValue::Other,
    };
    Some((name, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELLO: &[u8] = b"\x16\0\0\0\x02hello\0\x06\0\0\0world\0\0";

    #[test]
    fn a_text_has_the_specified_bytes() {
        assert_eq!(DocumentBuilder::default().text("hello", "world").encode(), HELLO);
        assert_eq!(Document::parse(HELLO).unwrap().text("hello"), Some("world"));
    }

    #[test]
    fn wrong_lengths_are_refused() {
        for (at, byte) in [(0, 0x15), (0, 0x17), (11, 0), (11, 5), (11, 7), (14, 0x7f), (14, 0xff)] {
            let mut changed = HELLO.to_vec();
            changed[at] = byte;
            assert!(Document::parse(&changed).is_none(), "{at} {byte}");
        }
        assert!((0..HELLO.len()).all(|end| Document::parse(&HELLO[..end]).is_none()));
    }
}
