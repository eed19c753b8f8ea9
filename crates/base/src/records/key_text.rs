//! Storage keys as text. Archives contain keys in this form, because programs for Vault's archives accept only text.
//!
//! A key becomes the name of its kind ([`NAMES`]), a slash, and the rest of the key. A `%` and each byte that is not
//! printable ASCII become `%` and two hexadecimal digits. The data of a mount is at `logical/UUID/NAMESPACE/PATH`,
//! because programs sum up keys by their first two parts.

use std::borrow::Cow;

use super::schema::{self, Kind, NAMES};
use crate::archive::pairs;

/// Beginning of the keys of a mount's data.
const DATA: &str = "logical/";

/// Length of a key's kind, namespace and mount UUID, before the path in the mount.
const DATA_HEAD: usize = 21;

const DIGITS: &[u8; 16] = b"0123456789abcdef";

/// Appends a record of an archive, with the text of its key.
pub fn put_record(page: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    let mut text = Vec::with_capacity(length(key));
    append_text(&mut text, key);
    pairs::append_record(page, &text, value);
}

/// Appends the text of a key.
pub fn append_text(out: &mut Vec<u8>, key: &[u8]) {
    let Some((kind, rest)) = key.split_first() else { return };
    let rest = match split_mount_key(key) {
        Some((namespace, uuid, path)) => {
            out.extend_from_slice(DATA.as_bytes());
            uuid.iter().for_each(|byte| out.extend_from_slice(&hex_digits(*byte)));
            out.push(b'/');
            namespace.iter().for_each(|byte| out.extend_from_slice(&hex_digits(*byte)));
            path
        }
        None => {
            out.extend_from_slice(kind_name(*kind).as_bytes());
            rest
        }
    };
    if rest.is_empty() {
        return;
    }
    out.push(b'/');
    for byte in rest {
        if is_unescaped_byte(*byte) {
            out.push(*byte);
        } else {
            out.push(b'%');
            out.extend_from_slice(&hex_digits(*byte));
        }
    }
}

/// Returns the length of a key's text in bytes.
pub fn length(key: &[u8]) -> usize {
    let Some((kind, rest)) = key.split_first() else { return 0 };
    let (head, rest) = match split_mount_key(key) {
        Some((namespace, uuid, path)) => (DATA.len() + 2 * uuid.len() + 1 + 2 * namespace.len(), path),
        None => (kind_name(*kind).len(), rest),
    };
    let escaped = rest.iter().filter(|byte| !is_unescaped_byte(**byte)).count();
    head + usize::from(!rest.is_empty()) + rest.len() + 2 * escaped
}

/// Returns the key of a text; `None` if [`append_text`] never writes such a text.
pub fn parse(text: &[u8]) -> Option<Vec<u8>> {
    if text.is_empty() {
        return Some(Vec::new());
    }
    if let Some(rest) = text.strip_prefix(DATA.as_bytes()) {
        let mut parts = rest.splitn(3, |byte| *byte == b'/');
        let (uuid, namespace) = (hex::decode(parts.next()?).ok()?, hex::decode(parts.next()?).ok()?);
        let (uuid, namespace) = (uuid.try_into().ok()?, u32::from_be_bytes(namespace.try_into().ok()?));
        let mut key = schema::mount_prefix(namespace, &uuid);
        unescape(&mut key, parts.next().unwrap_or_default())?;
        return Some(key);
    }
    let rest_after = |name: &str| match text.strip_prefix(name.as_bytes())? {
        [] => Some(&[][..]),
        [b'/', rest @ ..] => Some(rest),
        _ => None,
    };
    let others = NAMES.iter().filter(|(kind, _)| *kind != Kind::Data);
    let known = others.map(|(kind, name)| (*kind as u8, rest_after(name))).find_map(|(kind, rest)| Some((kind, rest?)));
    let (kind, rest) = match known {
        Some(found) => found,
        None => {
            let kind = *hex::decode(text.strip_prefix(b"kind-")?.get(..2)?).ok()?.first()?;
            (kind, rest_after(&unknown_kind_name(kind))?)
        }
    };
    let mut key = vec![kind];
    unescape(&mut key, rest)?;
    Some(key)
}

/// Returns namespace, UUID and path, if this is a key of a mount's data.
fn split_mount_key(key: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    // Only the family of such keys is that long.
    let is_data = schema::kind_prefix(key).len() == DATA_HEAD;
    is_data.then(|| (&key[1..5], &key[5..DATA_HEAD], &key[DATA_HEAD..]))
}

fn kind_name(kind: u8) -> Cow<'static, str> {
    let known = NAMES.iter().find(|(known, _)| *known as u8 == kind && *known != Kind::Data);
    known.map_or_else(|| unknown_kind_name(kind).into(), |(_, name)| (*name).into())
}

fn unknown_kind_name(kind: u8) -> String {
    format!("kind-{kind:02x}")
}

fn hex_digits(byte: u8) -> [u8; 2] {
    [DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]
}

fn is_unescaped_byte(byte: u8) -> bool {
    matches!(byte, b' '..=b'~') && byte != b'%'
}

fn unescape(key: &mut Vec<u8>, text: &[u8]) -> Option<()> {
    let mut rest = text.iter();
    while let Some(byte) = rest.next() {
        let mut digit = || char::from(*rest.next()?).to_digit(16).map(|digit| digit as u8);
        key.push(if *byte == b'%' { digit()? << 4 | digit()? } else { *byte });
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn text(key: &[u8]) -> String {
        let mut text = Vec::new();
        append_text(&mut text, key);
        String::from_utf8(text).unwrap()
    }

    /// Archives contain these texts, so they must never change.
    #[test]
    fn golden_texts() {
        let names: Vec<String> = NAMES.iter().map(|(kind, name)| format!("{:02x} {name}", *kind as u8)).collect();
        insta::assert_snapshot!(names.join("\n"), @r"
        01 core/cluster
        02 core/seal-config
        03 core/keyring
        04 core/root-key
        05 core/seal-record
        06 core/removed
        07 core/lineage
        08 core/version
        09 core/sealed-counts
        0a core/replication
        40 core/secrets
        41 core/mounts
        42 sys/policy
        43 sys/token/id
        44 sys/token/accessor
        45 sys/token/parent
        46 sys/token/expiry
        47 core/pending
        48 sys/token/role
        49 sys/policy-expiry
        4a core/intents
        4b sys/expire/id
        4c sys/expire/due
        4d sys/expire/retry
        4e sys/expire/token
        4f sys/token/path
        50 core/settings
        60 identity/entity
        61 identity/entity-name
        62 identity/entity-alias
        63 identity/alias-id
        64 identity/group
        65 identity/group-name
        66 identity/group-alias
        67 identity/group-member
        80 logical
        ");
        let data = [&[0x80, 0, 0, 0, 0], &[0xab; 16][..], b"metadata/100 %"].concat();
        assert_eq!(text(&data), format!("logical/{}/00000000/metadata/100 %25", "ab".repeat(16)));
        assert_eq!(text(&schema::key(Kind::History, b"")), "kind-0b");
        assert_eq!(text(&data[..DATA_HEAD]), format!("logical/{}/00000000", "ab".repeat(16)));
        assert_eq!(
            [text(b"\x01"), text(b"\x43\x00a\xff"), text(b"\x80a"), text(b"key")].join(" "),
            "core/cluster sys/token/id/%00a%ff kind-80/a kind-6b/ey"
        );
    }

    #[test]
    fn names_are_unambiguous() {
        for (at, (_, name)) in NAMES.iter().enumerate() {
            let is_above = |other: &str| other == *name || other.starts_with(&format!("{name}/"));
            assert!(!NAMES.iter().enumerate().any(|(other, (_, text))| other != at && is_above(text)), "{name}");
        }
    }

    proptest! {
        #[test]
        fn a_text_stands_for_one_key(mut key: Vec<u8>, kind in 0..NAMES.len(), is_known: bool) {
            if is_known && !key.is_empty() {
                key[0] = NAMES[kind].0 as u8;
            }
            let text = text(&key);
            prop_assert_eq!(text.len(), length(&key));
            prop_assert_eq!(parse(text.as_bytes()), Some(key));
        }

        #[test]
        fn no_text_panics(text: Vec<u8>, path: Vec<u8>) {
            let _ = (parse(&text), parse(&[b"logical/", &text[..]].concat()), parse(&[b"kind-", &path[..]].concat()));
        }
    }
}
