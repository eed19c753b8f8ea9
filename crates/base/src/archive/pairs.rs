//! Reads and writes the records of `state.bin`.

use bytes::{Buf, Bytes, BytesMut};

use super::ArchiveError;

/// Maximum size of a record. The peers limit records by the size of their log entries, a few MiB.
const RECORD_BYTES_MAX: usize = 64 << 20;

/// Protobuf tags of the two fields. Both are byte strings.
const KEY: u8 = 1 << 3 | 2;
const VALUE: u8 = 2 << 3 | 2;

/// Returns the length of a record with a key and a value of these lengths, in bytes.
pub fn record_length(key: usize, value: usize) -> usize {
    let message = message_length(key, value);
    varint_length(message) + message
}

/// Appends a record to `out`.
pub fn append_record(out: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    put_varint(out, message_length(key.len(), value.len()));
    for (tag, bytes) in [(KEY, key), (VALUE, value)] {
        out.push(tag);
        put_varint(out, bytes.len());
        out.extend_from_slice(bytes);
    }
}

/// Reads records from data that arrives in pieces.
#[derive(Default)]
pub struct PairReader {
    buffer: BytesMut,
}

impl PairReader {
    /// Adds the next piece.
    pub fn push(&mut self, piece: &[u8]) {
        self.buffer.extend_from_slice(piece);
    }

    /// Returns the next record, if it is complete.
    ///
    /// # Errors
    /// If the record is malformed or too long.
    pub fn next_pair(&mut self) -> Result<Option<(Bytes, Bytes)>, ArchiveError> {
        let mut head = &self.buffer[..];
        let Some(length) = take_varint(&mut head)? else { return Ok(None) };
        if length > RECORD_BYTES_MAX {
            return Err(ArchiveError::State(format!("a record of {length} bytes")));
        }
        if head.len() < length {
            return Ok(None);
        }
        let at = self.buffer.len() - head.len();
        self.buffer.advance(at);
        let record = self.buffer.split_to(length).freeze();
        parse_record(record).map(Some).ok_or_else(|| ArchiveError::State("a malformed record".into()))
    }

    /// Returns whether all data was read.
    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }
}

/// Parses a message and ignores unknown fields.
fn parse_record(mut record: Bytes) -> Option<(Bytes, Bytes)> {
    let (mut key, mut value) = (Bytes::new(), Bytes::new());
    while !record.is_empty() {
        let tag = read_varint(&mut record)?;
        match tag & 7 {
            0 => drop(read_varint(&mut record)?),
            2 => {
                let length = read_varint(&mut record)?;
                if length > record.len() {
                    return None;
                }
                let field = record.split_to(length);
                match tag >> 3 {
                    1 => key = field,
                    2 => value = field,
                    _ => {}
                }
            }
            _ => return None,
        }
    }
    Some((key, value))
}

fn read_varint(record: &mut Bytes) -> Option<usize> {
    let mut rest = &record[..];
    let value = take_varint(&mut rest).ok()??;
    let read = record.len() - rest.len();
    record.advance(read);
    Some(value)
}

fn take_varint(rest: &mut &[u8]) -> Result<Option<usize>, ArchiveError> {
    let mut value = 0u64;
    for (at, byte) in rest.iter().enumerate() {
        if at == 9 {
            return Err(ArchiveError::State("a malformed length".into()));
        }
        value |= u64::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            *rest = &rest[at + 1..];
            return usize::try_from(value).map(Some).map_err(|_| ArchiveError::State("a malformed length".into()));
        }
    }
    Ok(None)
}

fn put_varint(out: &mut Vec<u8>, mut value: usize) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn message_length(key: usize, value: usize) -> usize {
    2 + varint_length(key) + key + varint_length(value) + value
}

fn varint_length(value: usize) -> usize {
    (usize::BITS - (value | 1).leading_zeros()).div_ceil(7) as usize
}
