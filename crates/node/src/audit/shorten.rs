//! Shortens an entry that exceeds the limit of its device.
//!
//! This works on the finished JSON, so it covers every field, and sees no secret that the entry would not have shown. The
//! largest parts are emptied, and a text keeps its beginning, so each field keeps its type. The field `shortened` lists
//! these parts. It is at the top level, where no client can forge it.

use std::cmp::Reverse;
use std::ops::Range;

use serde::Serialize;

use super::redact::Redactor;
use holdfast_backend::logical::envelope::write_json;
use holdfast_base::text::json::JsonPosition;

/// The objects whose fields the server chooses. Each of their fields is a part of its own, so that padding in one field
/// removes no other.
const SPLIT: [&str; 8] = [
    "/auth",
    "/auth/policy_results",
    "/request",
    "/request/headers",
    "/response",
    "/response/auth",
    "/response/secret",
    "/response/wrap_info",
];

/// The parts that say where a request went. Their own limits keep them far below the default limit of an entry.
const KEPT: [&str; 2] = ["/request/path", "/request/namespace"];

/// Size up to which a part always stays. This includes the caller's ids, the operation and the outcome.
const SMALL_BYTES: usize = 1024;

/// Characters that a text keeps. With escapes they are still less than [`SMALL_BYTES`].
const TEXT_CHARS: usize = 128;

const LIST_START: &[u8] = b",\"shortened\":";

/// A field of an entry.
struct Part {
    /// JSON pointer, such as `/request/data`.
    pointer: String,
    /// Position of the value in the entry.
    value: Range<usize>,
}

/// An element of the field `shortened`. Length and hash are those of the JSON that the entry would have had.
#[derive(Serialize)]
struct ShortenedPart {
    field: String,
    bytes: usize,
    hmac: String,
}

/// Returns the entry with at most `limit` bytes, unless the parts that always stay are longer.
pub(super) fn shorten(entry: &[u8], limit: usize, redactor: &Redactor) -> Vec<u8> {
    let mut parts = Vec::new();
    find_large_parts(entry, 0, "", &mut parts);
    parts.sort_by_key(|part| Reverse(part.value.len()));
    let (mut left, mut shortened, mut list, mut replacements) = (entry.len(), Vec::new(), Vec::new(), Vec::new());
    for Part { pointer, value } in parts {
        if left + list.len() <= limit {
            break;
        }
        let json = &entry[value.clone()];
        let replacement = replacement_of(json);
        left = left - json.len() + replacement.len();
        replacements.push((value, replacement));
        shortened.push(ShortenedPart { field: pointer, bytes: json.len(), hmac: redactor.hash(json) });
        list = LIST_START.to_vec();
        write_json(&mut list, &shortened);
    }
    replacements.sort_by_key(|(value, _)| value.start);
    let (mut out, mut copied) = (Vec::with_capacity(left + list.len() + 1), 0);
    for (value, replacement) in replacements {
        out.extend_from_slice(&entry[copied..value.start]);
        out.extend_from_slice(&replacement);
        copied = value.end;
    }
    let rest = &entry[copied..];
    out.extend_from_slice(rest.strip_suffix(b"}").unwrap_or(rest));
    out.extend_from_slice(&list);
    out.push(b'}');
    out
}

fn replacement_of(json: &[u8]) -> Vec<u8> {
    match json.first() {
        Some(b'{') => b"{}".to_vec(),
        Some(b'[') => b"[]".to_vec(),
        _ => {
            let (text, mut out) = (serde_json::from_slice::<String>(json).unwrap_or_default(), Vec::new());
            write_json(&mut out, &text.chars().take(TEXT_CHARS).collect::<String>());
            out
        }
    }
}

/// Adds the parts of the object at `start`. Entries have no white space between these fields.
fn find_large_parts(entry: &[u8], start: usize, pointer: &str, parts: &mut Vec<Part>) {
    for (name, value) in fields(entry, start).filter(|(_, value)| value.len() > SMALL_BYTES) {
        let pointer = format!("{pointer}/{}", String::from_utf8_lossy(name));
        if SPLIT.contains(&pointer.as_str()) {
            find_large_parts(entry, value.start, &pointer, parts);
        } else if !KEPT.contains(&pointer.as_str()) {
            parts.push(Part { pointer, value });
        }
    }
}

/// Returns the value of a field of an object without white space.
pub(super) fn find_field<'a>(json: &'a [u8], wanted: &str) -> Option<&'a [u8]> {
    json.get(fields(json, 0).find(|(name, _)| *name == wanted.as_bytes())?.1)
}

/// Returns the name and the position of the value for each field of the object at `start`.
fn fields(json: &[u8], start: usize) -> impl Iterator<Item = (&[u8], Range<usize>)> {
    let mut next = Some(start + 1);
    std::iter::from_fn(move || {
        let at = next.filter(|at| json.get(*at) == Some(&b'"'))?;
        let colon = find_after(json, at, b":");
        let value = colon + 1..find_after(json, colon + 1, b",}]");
        next = (json.get(value.end) == Some(&b',')).then_some(value.end + 1);
        Some((json.get(at + 1..colon - 1)?, value))
    })
}

/// Returns the position of the first of `marks` after the name or value at `start`.
fn find_after(json: &[u8], start: usize, marks: &[u8]) -> usize {
    let mut position = JsonPosition::default();
    for (at, byte) in json.iter().enumerate().skip(start) {
        if position.is_at_top() && marks.contains(byte) {
            return at;
        }
        position.advance(*byte);
    }
    json.len()
}
