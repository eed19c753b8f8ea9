//! Search filters: encodes the text form (RFC 4515) for LDAP, and escapes texts from clients.

use super::ber::{encode_sequence, encode_value};

/// Maximum depth of filters within filters.
const DEPTH_MAX: usize = 20;

/// Escapes a text, so that a filter compares with exactly this text.
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            // Bytes beyond ASCII are parts of characters, which can be escaped one by one.
            b'*' | b'(' | b')' | b'\\' | 0 | 0x80.. => escaped.push_str(&format!("\\{byte:02x}")),
            _ => escaped.push(char::from(byte)),
        }
    }
    escaped
}

/// Encodes a filter for LDAP.
///
/// # Errors
/// The reason why the filter is malformed.
pub fn parse(text: &str) -> Result<Vec<u8>, String> {
    let mut parser = Parser { rest: text.trim(), depth: 0 };
    let filter = parser.parse_filter()?;
    match parser.rest.is_empty() {
        true => Ok(filter),
        false => Err(format!("unexpected text after the filter: {:?}", parser.rest)),
    }
}

struct Parser<'a> {
    rest: &'a str,
    depth: usize,
}

impl Parser<'_> {
    fn expect_char(&mut self, wanted: char) -> Result<(), String> {
        self.rest =
            self.rest.strip_prefix(wanted).ok_or_else(|| format!("expected {wanted:?} before {:?}", self.rest))?;
        Ok(())
    }

    fn parse_filter(&mut self) -> Result<Vec<u8>, String> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err("too many nested filters".into());
        }
        self.expect_char('(')?;
        let made = match self.rest.chars().next() {
            Some('&') => self.parse_filter_list(0xa0)?,
            Some('|') => self.parse_filter_list(0xa1)?,
            Some('!') => {
                self.expect_char('!')?;
                encode_value(0xa2, &self.parse_filter()?)
            }
            _ => {
                let end = self.rest.find([')', '(']).ok_or("a filter has no closing parenthesis")?;
                let item = &self.rest[..end];
                self.rest = &self.rest[end..];
                self::encode_item(item)?
            }
        };
        self.expect_char(')')?;
        self.depth -= 1;
        Ok(made)
    }

    fn parse_filter_list(&mut self, tag: u8) -> Result<Vec<u8>, String> {
        self.rest = &self.rest[1..];
        let mut all = Vec::new();
        while self.rest.starts_with('(') {
            all.push(self.parse_filter()?);
        }
        Ok(encode_sequence(tag, &all))
    }
}

fn encode_item(text: &str) -> Result<Vec<u8>, String> {
    let (name, wanted) = text.split_once('=').ok_or_else(|| format!("{text:?} has no comparison"))?;
    if let Some(name) = name.strip_suffix(':') {
        return encode_extensible_match(name, wanted);
    }
    let (tag, name) = match name.as_bytes().last() {
        Some(b'>') => (0xa5, &name[..name.len() - 1]),
        Some(b'<') => (0xa6, &name[..name.len() - 1]),
        Some(b'~') => (0xa8, &name[..name.len() - 1]),
        _ => (0xa3, name),
    };
    let name = name.trim();
    if name.is_empty() {
        return Err(format!("{text:?} has no attribute"));
    }
    if tag == 0xa3 && wanted == "*" {
        return Ok(encode_value(0x87, name.as_bytes()));
    }
    if tag != 0xa3 || !wanted.contains('*') {
        return Ok(encode_sequence(tag, &[encode_value(4, name.as_bytes()), encode_value(4, &unescape(wanted)?)]));
    }
    let parts: Vec<&str> = wanted.split('*').collect();
    let mut pieces = Vec::new();
    for (number, part) in parts.iter().enumerate().filter(|(_, part)| !part.is_empty()) {
        let place = match number {
            0 => 0x80,
            _ if number + 1 == parts.len() => 0x82,
            _ => 0x81,
        };
        pieces.push(encode_value(place, &unescape(part)?));
    }
    Ok(encode_sequence(0xa4, &[encode_value(4, name.as_bytes()), encode_sequence(0x30, &pieces)]))
}

/// Encodes `attribute:dn:rule:=value`, where everything but the value may be missing.
fn encode_extensible_match(name: &str, wanted: &str) -> Result<Vec<u8>, String> {
    let mut parts: Vec<&str> = name.split(':').collect();
    let attribute = parts.remove(0);
    let by_dn = parts.first().is_some_and(|part| part.eq_ignore_ascii_case("dn"));
    if by_dn {
        parts.remove(0);
    }
    let mut made = Vec::new();
    match parts[..] {
        [] => {}
        [rule] => made.push(encode_value(0x81, rule.as_bytes())),
        _ => return Err(format!("{name:?} has more than one matching rule")),
    }
    if !attribute.is_empty() {
        made.push(encode_value(0x82, attribute.as_bytes()));
    }
    made.push(encode_value(0x83, &unescape(wanted)?));
    if by_dn {
        made.push(encode_value(0x84, &[0xff]));
    }
    Ok(encode_sequence(0xa9, &made))
}

fn unescape(text: &str) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        if *first != b'\\' {
            bytes.push(*first);
            rest = after;
            continue;
        }
        let digits = after.get(..2).and_then(|digits| hex::decode(digits).ok());
        bytes.extend(digits.ok_or_else(|| format!("{text:?} has a `\\` without two hexadecimal digits"))?);
        rest = &after[2..];
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn each_kind_of_filter() {
        // The bytes were written by hand from the ASN.1 of RFC 4511, section 4.5.1.
        for (text, bytes) in [
            ("(a=b)", "a306040161040162"),
            ("(a=*)", "870161"),
            ("(a=b*c*d)", "a40e0401613009800162810163820164"),
            ("(&(a=b)(!(a=*)))", "a00da306040161040162a203870161"),
            ("(|(a>=1)(a<=2))", "a110a506040161040131a606040161040132"),
            ("(a:1.2:=b)", "a90b8103312e32820161830162"),
            (r"(a=\2a)", "a30604016104012a"),
        ] {
            assert_eq!(parse(text).map(hex::encode).as_deref(), Ok(bytes), "{text}");
        }
        for unfit in ["", "a=b", "(a=b", "(a)", "(=b)", "(a=b))", r"(a=\2)", "(&(a=b)"] {
            assert!(parse(unfit).is_err(), "{unfit}");
        }
        assert!(parse(&"(!".repeat(1000)).is_err());
    }

    proptest! {
        /// No user's name can change the meaning of a filter.
        #[test]
        fn a_name_stays_a_name(name in ".{0,20}") {
            let made = parse(&format!("(uid={})", escape(&name)));
            prop_assert_eq!(made, Ok(encode_sequence(0xa3, &[encode_value(4, b"uid"), encode_value(4, name.as_bytes())])));
        }
    }
}
