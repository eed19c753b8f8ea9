//! Functions that work on the words of a text: case, line breaks and abbreviations.

use crate::template::Value;
use crate::template::functions::{Function, Result, function};
use crate::template::print::check_length;

pub const ALL: &[Function] = &[
    function("sprig_title", 1, 1, |_, a| {
        let is_separator = |c: char| c.is_whitespace() || (c.is_ascii() && !c.is_ascii_alphanumeric() && c != '_');
        Ok(change_first_letters(a.text(0)?, is_separator, |c, out| out.extend(c.to_uppercase())))
    }),
    function("sprig_untitle", 1, 1, |_, a| {
        Ok(change_first_letters(a.text(0)?, char::is_whitespace, |c, out| out.extend(c.to_lowercase())))
    }),
    function("sprig_initials", 1, 1, |_, a| {
        Ok(a.text(0)?.split_whitespace().filter_map(|word| word.chars().next()).collect::<String>().into())
    }),
    function("sprig_swapcase", 1, 1, |_, a| {
        let mut out = String::new();
        for c in a.text(0)?.chars() {
            if c.is_uppercase() { out.extend(c.to_lowercase()) } else { out.extend(c.to_uppercase()) }
        }
        Ok(out.into())
    }),
    function("sprig_snakecase", 1, 1, |_, a| Ok(join_words(a.text(0)?, "_").into())),
    function("sprig_kebabcase", 1, 1, |_, a| Ok(join_words(a.text(0)?, "-").into())),
    function("sprig_camelcase", 1, 1, |_, a| Ok(to_camel_case(a.text(0)?).into())),
    function("sprig_wrap", 2, 2, |_, a| wrap(a.bytes(1)?, a.integer(0)?, "\n", false)),
    function("sprig_wrapWith", 3, 3, |_, a| {
        let line_end = Some(a.text(1)?).filter(|text| !text.is_empty()).unwrap_or("\n");
        wrap(a.bytes(2)?, a.integer(0)?, line_end, true)
    }),
    function("sprig_abbrev", 2, 2, |_, a| Ok(Value::of_bytes(abbreviate(a.bytes(1)?, 0, a.integer(0)?)))),
    function("sprig_abbrevboth", 3, 3, |_, a| {
        Ok(Value::of_bytes(abbreviate(a.bytes(2)?, a.integer(0)?, a.integer(1)?)))
    }),
];

fn change_first_letters(text: &str, is_separator: fn(char) -> bool, change: fn(char, &mut String)) -> Value {
    let (mut out, mut is_first) = (String::new(), true);
    for c in text.chars() {
        if is_first {
            change(c, &mut out)
        } else {
            out.push(c)
        }
        is_first = is_separator(c);
    }
    out.into()
}

#[derive(Clone, Copy, PartialEq)]
enum Class {
    Upper,
    Lower,
    Digit,
    Connector,
    Punctuation,
    Other,
}

fn classify(c: char) -> Class {
    match c {
        c if is_connector(c) => Class::Connector,
        c if c.is_uppercase() => Class::Upper,
        c if c.is_lowercase() => Class::Lower,
        c if c.is_numeric() => Class::Digit,
        c if c.is_ascii_punctuation() && !"$+<=>^`|~".contains(c) => Class::Punctuation,
        _ => Class::Other,
    }
}

fn is_connector(c: char) -> bool {
    matches!(c, '-' | '_') || c.is_whitespace()
}

/// Splits a name into words, each with the class of its first character: `HTTPServer2` has three.
fn split_words(mut rest: &str) -> impl Iterator<Item = (Class, &str)> {
    std::iter::from_fn(move || {
        let class = classify(rest.chars().next()?);
        let run = |text: &str, class: Class| {
            let belongs = |c: char| classify(c) == class || (class == Class::Punctuation && matches!(c, '-' | '_'));
            text.find(|c| !belongs(c)).unwrap_or(text.len())
        };
        let mut length = run(rest, class);
        if class == Class::Upper && rest[length..].starts_with(char::is_lowercase) {
            // The last capital belongs to the small letters after it.
            length = match rest[..length].char_indices().next_back() {
                Some((last, _)) if last > 0 => last,
                _ => length + run(&rest[length..], Class::Lower),
            };
        }
        let (word, after) = rest.split_at(length);
        rest = after;
        Some((class, word))
    })
}

/// Writes the words of a name in small letters, with a connector between them.
fn join_words(text: &str, connector: &str) -> String {
    let (mut out, mut words) = (String::new(), split_words(text).peekable());
    // A number and the small letters and numbers after it are one word, as in `2m3s`.
    let (mut previous, mut is_in_number) = (Class::Connector, false);
    while let Some((class, word)) = words.next() {
        let is_separated = [previous, class].iter().any(|class| matches!(class, Class::Connector | Class::Punctuation));
        is_in_number &= matches!(class, Class::Lower | Class::Digit);
        // A number without small letters after it ends the word before it, as in `ipv4`.
        let is_suffix = class == Class::Digit && words.peek().is_none_or(|(next, _)| *next != Class::Lower);
        if !(is_separated || is_in_number || is_suffix) {
            out.push_str(connector);
        }
        match class {
            Class::Connector => out.push_str(&connector.repeat(word.chars().count())),
            _ => out.push_str(&word.to_lowercase()),
        }
        (previous, is_in_number) = (class, is_in_number || class == Class::Digit);
    }
    out
}

/// Capitalizes each word and removes the one connector before it. Connectors at the start stay.
fn to_camel_case(text: &str) -> String {
    let inner = text.trim_start_matches(is_connector);
    let mut out = text[..text.len() - inner.len()].to_string();
    for (at, word) in inner.split_inclusive(is_connector).enumerate() {
        let Some(first) = word.chars().next() else { continue };
        if at > 0 && !is_connector(first) {
            out.pop();
        }
        out.extend(first.to_uppercase());
        // Of several capitals at the start of a word, only the first stays.
        let rest = &word[first.len_utf8()..];
        let after = if first.is_uppercase() { rest.trim_start_matches(char::is_uppercase) } else { rest };
        out.push_str(&rest[..rest.len() - after.len()].to_lowercase());
        out.push_str(after);
    }
    out
}

/// Breaks a text at spaces into lines of `width` bytes. A longer word stays whole, unless `breaks_words` is set.
fn wrap(mut rest: &[u8], width: i64, line_end: &str, breaks_words: bool) -> Result<Value> {
    let (mut out, width) = (Vec::new(), usize::try_from(width).unwrap_or(0).max(1));
    let is_space = |byte: &u8| *byte == b' ';
    while rest.len() > width {
        if let Some(after) = rest.strip_prefix(b" ") {
            rest = after;
            continue;
        }
        let last_space = rest[..=width].iter().rposition(is_space);
        let (end, next) = match last_space.or_else(|| rest.iter().take_while(|_| !breaks_words).position(is_space)) {
            Some(space) => (space, space + 1),
            None if breaks_words => (width, width),
            None => break,
        };
        out.extend_from_slice(&rest[..end]);
        out.extend_from_slice(line_end.as_bytes());
        check_length(out.len())?;
        rest = &rest[next..];
    }
    out.extend_from_slice(rest);
    Ok(Value::of_bytes(out))
}

/// Shortens a text to `width` bytes, which include the byte at `offset` and three dots for each part that is cut off.
/// A width that has no room for the dots leaves the text as it is.
fn abbreviate(text: &[u8], offset: i64, width: i64) -> Vec<u8> {
    const DOTS: &[u8] = b"...";
    let [offset, width] = [offset, width].map(|number| usize::try_from(number).unwrap_or(0));
    if text.len() <= width || width < if offset > 0 { 7 } else { 4 } {
        return text.to_vec();
    }
    let room = width - DOTS.len();
    match offset.min(text.len() - room) {
        0..=4 => [&text[..room], DOTS].concat(),
        start if start + room < text.len() => [DOTS, &text[start..start + room - DOTS.len()], DOTS].concat(),
        start => [DOTS, &text[start..]].concat(),
    }
}
