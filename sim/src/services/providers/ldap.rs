//! An LDAP directory (RFC 4511) that knows binds, the load's searches, the change of a password, and new accounts.

use std::io;

use holdfast_base::runtime::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{ProviderState, delay_answer, draw_throttling, first_password};
use crate::services::accounts::Accounts;

const BIND: u8 = 0x60;
const SEARCH: u8 = 0x63;
const SEARCH_ENTRY: u8 = 0x64;
const SEARCH_DONE: u8 = 0x65;
const ADD: u8 = 0x68;
const DELETE: u8 = 0x4a;
const DELETE_DONE: u8 = 0x6b;
const EXTENDED: u8 = 0x77;

const SUCCESS: u8 = 0;
const INVALID_CREDENTIALS: u8 = 49;
const BUSY: u8 = 51;

pub(super) async fn serve_connection(mut stream: Stream, accounts: Accounts) -> io::Result<()> {
    let (mut unread, mut bound_user) = (Vec::<u8>::new(), None::<String>);
    // The server sends one request at a time.
    while stream.read_buf(&mut unread).await? > 0 {
        let Some((_, message, _)) = split_value(&unread) else { continue };
        let (_, id, rest) = split_value(message).ok_or(io::ErrorKind::InvalidData)?;
        let (operation, content, _) = split_value(rest).ok_or(io::ErrorKind::InvalidData)?;
        let result = match draw_throttling(&accounts)? {
            true => Err(BUSY),
            false if operation == ADD && bound_user.is_some() => {
                accounts.create(primitive_texts(content).first().ok_or(io::ErrorKind::InvalidData)?, "");
                Ok(None)
            }
            false if operation == DELETE && bound_user.is_some() => {
                accounts.remove(&String::from_utf8_lossy(content));
                Ok(None)
            }
            false => execute(&mut accounts.providers(), &mut bound_user, operation, &primitive_texts(content)),
        };
        let answer = encode_answer(id, operation, result);
        unread.clear();
        delay_answer(&accounts).await?;
        stream.write_all(&answer).await?;
    }
    Ok(())
}

/// Returns the name of the entry that a search has found, or the code of a failure.
fn execute(
    state: &mut ProviderState,
    bound_user: &mut Option<String>,
    operation: u8,
    texts: &[String],
) -> Result<Option<String>, u8> {
    let value_of = |attribute: &str| texts.iter().skip_while(|text| text.as_str() != attribute).nth(1);
    match (operation, texts) {
        (BIND, [_version, dn, password]) => {
            let user = dn.trim_start_matches("cn=");
            let expected = state.passwords.get(user).cloned().unwrap_or_else(|| first_password(user));
            *bound_user = (state.has_user(user) && *password == expected).then(|| user.to_string());
            if bound_user.is_some() { Ok(None) } else { Err(INVALID_CREDENTIALS) }
        }
        // An anonymous client sees no entries, and no account is locked.
        (SEARCH, _) if bound_user.is_none() || value_of("pwdAccountLockedTime").is_some() => Ok(None),
        (SEARCH, [base, ..]) if base == "ou=groups" => Ok(Some("staff".to_string())),
        (SEARCH, _) => Ok(value_of("cn")
            .filter(|user| state.has_user(user) && value_of("ou").is_none_or(|team| team == *user))
            .cloned()),
        (EXTENDED, [_oid, dn, new]) if dn.starts_with("cn=") && bound_user.is_some() => {
            state.passwords.insert(dn.trim_start_matches("cn=").to_string(), new.clone());
            Ok(None)
        }
        (EXTENDED, [_oid, old, new]) => {
            let user = bound_user.as_deref().ok_or(INVALID_CREDENTIALS)?;
            let password = state.passwords.entry(user.to_string()).or_insert_with(|| first_password(user));
            if *password != *old {
                return Err(INVALID_CREDENTIALS);
            }
            password.clone_from(new);
            Ok(None)
        }
        _ => Err(INVALID_CREDENTIALS),
    }
}

fn encode_answer(id: &[u8], operation: u8, result: Result<Option<String>, u8>) -> Vec<u8> {
    let text = |text: &str| encode(4, &[text.as_bytes().to_vec()]);
    let message = |tag: u8, parts: &[Vec<u8>]| encode(0x30, &[encode(2, &[id.to_vec()]), encode(tag, parts)]);
    let mut answer = Vec::new();
    if let Ok(Some(name)) = &result {
        let attribute = encode(0x30, &[text("cn"), encode(0x31, &[text(name)])]);
        answer = message(SEARCH_ENTRY, &[text(&format!("cn={name}")), encode(0x30, &[attribute])]);
    }
    let code = encode(0x0a, &[vec![result.err().unwrap_or(SUCCESS)]]);
    let tag = match operation {
        SEARCH => SEARCH_DONE,
        DELETE => DELETE_DONE,
        _ => operation + 1,
    };
    answer.extend(message(tag, &[code, text(""), text("")]));
    answer
}

/// Encodes a value with a length of four bytes, which BER allows for any content.
fn encode(tag: u8, parts: &[Vec<u8>]) -> Vec<u8> {
    let content = parts.concat();
    [vec![tag, 0x84], (content.len() as u32).to_be_bytes().to_vec(), content].concat()
}

/// Returns the tag and the content of the first value, and the bytes after it; `None` if the value is incomplete.
fn split_value(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&[tag, first], rest) = bytes.split_first_chunk::<2>()?;
    let (digits, rest) = rest.split_at_checked(usize::from(first.saturating_sub(0x80)))?;
    let long = digits.iter().fold(0_usize, |length, byte| (length << 8) | usize::from(*byte));
    let (content, rest) = rest.split_at_checked(if digits.is_empty() { usize::from(first) } else { long })?;
    Some((tag, content, rest))
}

/// Returns the primitive values at all depths, in order.
fn primitive_texts(mut bytes: &[u8]) -> Vec<String> {
    let mut texts = Vec::new();
    while let Some((tag, content, rest)) = split_value(bytes) {
        // The last value of an extended request has a primitive tag, but contains a sequence.
        if tag & 0x20 != 0 || tag == 0x81 && rest.is_empty() {
            texts.extend(primitive_texts(content));
        } else {
            texts.push(String::from_utf8_lossy(content).into_owned());
        }
        bytes = rest;
    }
    texts
}
