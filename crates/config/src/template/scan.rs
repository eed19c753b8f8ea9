//! Splits a template into tokens: actions between the delimiters, and the text between actions.

use super::value::Value;
use super::{Error, Syntax};

/// A token with its position.
#[derive(Clone, Debug)]
pub struct Token {
    pub kind: TokenKind,
    /// Line, from 1.
    pub line: u32,
    /// Whether white space precedes the token. It separates the operands of a command.
    pub spaced: bool,
}

#[derive(Clone, Debug)]
pub enum TokenKind {
    /// Text outside of actions.
    Text(Vec<u8>),
    /// `{{`, or another left delimiter.
    Open,
    /// `}}`, or another right delimiter.
    Close,
    /// A keyword or the name of a function.
    Word(String),
    /// `.name`
    Field(String),
    /// `$` with its name.
    Variable(String),
    /// `.`
    Dot,
    /// A string, a number, or a character, which is a number too.
    Literal(Value),
    /// `|`
    Pipe,
    /// `:=`
    Declare,
    /// `=`
    Assign,
    /// `,`
    Comma,
    /// `(`
    Left,
    /// `)`
    Right,
    /// The end of the template.
    End,
}

impl TokenKind {
    /// Describes the token for errors.
    pub fn describe(&self) -> String {
        match self {
            TokenKind::Text(_) => "text".to_string(),
            TokenKind::Open => "the left delimiter".to_string(),
            TokenKind::Close => "the end of the action".to_string(),
            TokenKind::Word(word) => format!("{word:?}"),
            TokenKind::Field(name) => format!("\".{name}\""),
            TokenKind::Variable(name) => format!("{name:?}"),
            TokenKind::Dot => "\".\"".to_string(),
            TokenKind::Literal(value) => value.kind().to_string(),
            TokenKind::Pipe => "\"|\"".to_string(),
            TokenKind::Declare => "\":=\"".to_string(),
            TokenKind::Assign => "\"=\"".to_string(),
            TokenKind::Comma => "\",\"".to_string(),
            TokenKind::Left => "\"(\"".to_string(),
            TokenKind::Right => "\")\"".to_string(),
            TokenKind::End => "the end of the template".to_string(),
        }
    }
}

/// White space in templates. Other white space is not allowed.
const SPACES: [char; 4] = [' ', '\t', '\r', '\n'];

struct Scanner<'a> {
    rest: &'a str,
    line: u32,
    syntax: &'a Syntax,
    tokens: Vec<Token>,
}

/// Like [`scan`], for a text in an older encoding, whose bytes are kept. Its actions must be ASCII.
pub fn scan_bytes(bytes: &[u8], syntax: &Syntax) -> Result<Vec<Token>, Error> {
    let mut tokens = scan(&bytes.iter().copied().map(char::from).collect::<String>(), syntax)?;
    for token in &mut tokens {
        match &mut token.kind {
            TokenKind::Text(text) => *text = String::from_utf8_lossy(text).chars().map(|c| c as u8).collect(),
            TokenKind::Literal(Value::Text(text)) if !text.is_ascii() => {
                return Err(syntax.error(token.line, "a string in an action is not UTF-8: save the file as UTF-8"));
            }
            _ => {}
        }
    }
    Ok(tokens)
}

/// Returns all tokens of a text. The last one is [`TokenKind::End`].
pub fn scan(text: &str, syntax: &Syntax) -> Result<Vec<Token>, Error> {
    let mut scanner = Scanner { rest: text, line: 1, syntax, tokens: Vec::new() };
    // Whether the previous action removes the white space after it.
    let mut trims = false;
    loop {
        let begin = scanner.rest.find(&syntax.left);
        let (plain, after) = match begin {
            Some(at) => (&scanner.rest[..at], Some(&scanner.rest[at + syntax.left.len()..])),
            None => (scanner.rest, None),
        };
        let trims_before = after.is_some_and(|after| after.starts_with('-') && after[1..].starts_with(SPACES));
        let after = if trims_before { after.map(|after| &after[1..]) } else { after };
        let kept = if trims { plain.trim_start_matches(SPACES) } else { plain };
        let line = scanner.line + count_newlines(&plain[..plain.len() - kept.len()]);
        let kept = if trims_before { kept.trim_end_matches(SPACES) } else { kept };
        if !kept.is_empty() {
            scanner.tokens.push(Token { kind: TokenKind::Text(kept.into()), line, spaced: false });
        }
        scanner.line += count_newlines(plain);
        let Some(after) = after else {
            scanner.push(TokenKind::End, false);
            return Ok(scanner.tokens);
        };
        scanner.rest = after;
        trims = match scanner.skip_comment(trims_before)? {
            Some(trims) => trims,
            None => scanner.scan_action()?,
        };
    }
}

fn count_newlines(text: &str) -> u32 {
    u32::try_from(text.bytes().filter(|byte| *byte == b'\n').count()).unwrap_or(u32::MAX)
}

impl<'a> Scanner<'a> {
    fn push(&mut self, kind: TokenKind, spaced: bool) {
        self.tokens.push(Token { kind, line: self.line, spaced });
    }

    fn error<T>(&self, reason: impl Into<String>) -> Result<T, Error> {
        Err(self.syntax.error(self.line, reason))
    }

    fn consume_bytes(&mut self, bytes: usize) -> &'a str {
        let (skipped, rest) = self.rest.split_at(bytes);
        self.line += count_newlines(skipped);
        self.rest = rest;
        skipped
    }

    /// Skips a comment, if there is one. Returns whether it removes the white space after it.
    fn skip_comment(&mut self, trimmed: bool) -> Result<Option<bool>, Error> {
        let body = if trimmed { &self.rest[1..] } else { self.rest };
        if !body.starts_with("/*") {
            return Ok(None);
        }
        let Some(end) = body[2..].find("*/") else { return self.error("a comment is not closed") };
        let behind = &body[end + 4..];
        let trims = behind.starts_with(SPACES) && behind[1..].starts_with('-');
        let behind = if trims { &behind[2..] } else { behind };
        let Some(rest) = behind.strip_prefix(self.syntax.right.as_str()) else {
            return self.error(format!("a comment must end directly before {}", self.syntax.right));
        };
        self.consume_bytes(self.rest.len() - rest.len());
        Ok(Some(trims))
    }

    /// Scans an action through its right delimiter. Returns whether it removes the white space after it.
    fn scan_action(&mut self) -> Result<bool, Error> {
        let (begin, mut open) = (self.line, 0_usize);
        self.push(TokenKind::Open, false);
        loop {
            let spaces = self.rest.len() - self.rest.trim_start_matches(SPACES).len();
            let spaced = spaces > 0;
            self.consume_bytes(spaces);
            let trims = spaced && self.rest.strip_prefix('-').is_some_and(|rest| rest.starts_with(&self.syntax.right));
            if trims || self.rest.starts_with(&self.syntax.right) {
                if open > 0 {
                    return self.error("a parenthesis is not closed");
                }
                self.push(TokenKind::Close, spaced);
                self.consume_bytes(self.syntax.right.len() + usize::from(trims));
                return Ok(trims);
            }
            let Some(first) = self.rest.chars().next() else {
                return Err(self.syntax.error(begin, format!("{} is missing", self.syntax.right)));
            };
            let next = self.rest[first.len_utf8()..].chars().next().unwrap_or(' ');
            let (kind, length) = match first {
                '|' => (TokenKind::Pipe, 1),
                ',' => (TokenKind::Comma, 1),
                '=' => (TokenKind::Assign, 1),
                ':' if next == '=' => (TokenKind::Declare, 2),
                '(' => {
                    open += 1;
                    (TokenKind::Left, 1)
                }
                ')' if open > 0 => {
                    open -= 1;
                    (TokenKind::Right, 1)
                }
                ')' => return self.error("\")\" without \"(\""),
                '"' | '`' | '\'' => {
                    let line = self.line;
                    let value = self.scan_quoted(first)?;
                    self.tokens.push(Token { kind: TokenKind::Literal(value), line, spaced });
                    continue;
                }
                '$' => {
                    let name = leading_word(&self.rest[1..]);
                    (TokenKind::Variable(format!("${name}")), 1 + name.len())
                }
                '.' if !next.is_ascii_digit() => match leading_word(&self.rest[1..]) {
                    "" => (TokenKind::Dot, 1),
                    name => (TokenKind::Field(name.to_string()), 1 + name.len()),
                },
                '+' | '-' | '.' | '0'..='9' => {
                    let text = leading_number(self.rest);
                    let Some(value) = parse_number(text) else {
                        return self.error(format!("{text:?} is not a number"));
                    };
                    (TokenKind::Literal(value), text.len())
                }
                _ if is_word_char(first) => {
                    let name = leading_word(self.rest);
                    (TokenKind::Word(name.to_string()), name.len())
                }
                '\u{a0}' => {
                    return self.error("replace the no-break space, often copied from a web page, by a normal space");
                }
                '“' | '”' | '„' | '‘' | '’' => {
                    return self.error(format!("{first} cannot start a string: use \""));
                }
                _ => return self.error(format!("unexpected character {first:?}")),
            };
            let named = matches!(kind, TokenKind::Word(_) | TokenKind::Field(_) | TokenKind::Variable(_));
            self.push(kind, spaced);
            self.consume_bytes(length);
            self.check_name_end(named)?;
        }
    }

    /// Refuses characters that cannot follow a name.
    fn check_name_end(&self, named: bool) -> Result<(), Error> {
        let ends = |c: char| SPACES.contains(&c) || matches!(c, '.' | ',' | '|' | ':' | '=' | '(' | ')');
        match self.rest.chars().next() {
            Some('-') if named && !self.rest.starts_with(&self.syntax.right) => {
                self.error("a name cannot contain \"-\"; read such a key by index: {{ index .Data \"my-key\" }}")
            }
            Some(c) if named && !ends(c) && !self.rest.starts_with(&self.syntax.right) => {
                self.error(format!("{c:?} cannot follow a name"))
            }
            _ => Ok(()),
        }
    }

    fn scan_quoted(&mut self, quote: char) -> Result<Value, Error> {
        let inner = &self.rest[1..];
        if quote == '`' {
            let Some(end) = inner.find('`') else { return self.error("a string is not closed") };
            let text = inner[..end].replace('\r', "");
            self.consume_bytes(end + 2);
            return Ok(text.into());
        }
        let (mut bytes, mut length, mut chars) = (Vec::new(), 1, inner.chars());
        let mut count = 0;
        let mut code = 0;
        loop {
            let begin = chars.as_str().len();
            let Some(c) = chars.next().filter(|c| *c != '\n') else {
                return self.error("a string is not closed; use backquotes for several lines");
            };
            if c == quote {
                length += 1;
                break;
            }
            count += 1;
            if c == '\\' {
                let Some(escaped) = parse_escape(&mut chars, quote) else {
                    return self.error("invalid escape in a string");
                };
                match escaped {
                    EscapeValue::Byte(byte) => {
                        code = i64::from(byte);
                        bytes.push(byte);
                    }
                    EscapeValue::Char(c) => {
                        code = i64::from(u32::from(c));
                        bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
                    }
                }
            } else {
                code = i64::from(u32::from(c));
                bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
            }
            length += begin - chars.as_str().len();
        }
        self.consume_bytes(length);
        match quote {
            '\'' if count != 1 => self.error("single quotes contain one character; use double quotes for a string"),
            '\'' => Ok(Value::Int(code)),
            _ => Ok(Value::of_bytes(bytes)),
        }
    }
}

enum EscapeValue {
    Byte(u8),
    Char(char),
}

/// Reads a Go escape after its backslash.
fn parse_escape(chars: &mut std::str::Chars<'_>, quote: char) -> Option<EscapeValue> {
    let first = chars.next()?;
    let mut digits = |count: usize, base: u32| {
        let begin = if base == 8 { first.to_string() } else { String::new() };
        let text: String = begin.chars().chain(chars.by_ref().take(count)).collect();
        let is_whole = text.len() == count + begin.len() && text.chars().all(|c| c.is_digit(base));
        u32::from_str_radix(&text, base).ok().filter(|_| is_whole)
    };
    let byte = |number: u32| u8::try_from(number).ok().map(EscapeValue::Byte);
    let char = |number: u32| char::from_u32(number).map(EscapeValue::Char);
    match first {
        'a' => char(7),
        'b' => char(8),
        'f' => char(12),
        'n' => char(10),
        'r' => char(13),
        't' => char(9),
        'v' => char(11),
        '\\' => char(92),
        c if c == quote => Some(EscapeValue::Char(c)),
        'x' => byte(digits(2, 16)?),
        'u' => char(digits(4, 16)?),
        'U' => char(digits(8, 16)?),
        '0'..='7' => byte(digits(2, 8)?),
        _ => None,
    }
}

fn is_word_char(c: char) -> bool {
    c == '_' || c.is_alphanumeric()
}

/// Returns the name at the start of a text; may be empty.
fn leading_word(text: &str) -> &str {
    &text[..text.find(|c| !is_word_char(c)).unwrap_or(text.len())]
}

/// Returns the number at the start of a text, as written.
fn leading_number(text: &str) -> &str {
    let mut before = ' ';
    let is_hex = text.trim_start_matches(['+', '-']).starts_with(['0']) && text.contains(['x', 'X']);
    let end = text.find(|c: char| {
        let signs = matches!(c, '+' | '-') && (before == ' ' || (!is_hex && matches!(before, 'e' | 'E')));
        before = c;
        !(signs || c == '.' || is_word_char(c))
    });
    &text[..end.unwrap_or(text.len())]
}

/// Reads a number in Go's syntax: decimal, `0x`, `0o` or `0b`, with optional underscores, fraction and exponent.
fn parse_number(text: &str) -> Option<Value> {
    let (negative, digits) = match text.as_bytes().first()? {
        b'-' => (true, &text[1..]),
        b'+' => (false, &text[1..]),
        _ => (false, text),
    };
    if digits.starts_with('_') || digits.ends_with('_') || digits.contains("__") {
        return None;
    }
    let plain = digits.replace('_', "").to_ascii_lowercase();
    let (base, plain) = match plain.get(..2) {
        Some("0x") => (16, &plain[2..]),
        Some("0o") => (8, &plain[2..]),
        Some("0b") => (2, &plain[2..]),
        // As in C, a leading zero means octal.
        Some(two) if two.starts_with('0') && plain.bytes().all(|byte| byte.is_ascii_digit()) => (8, &plain[1..]),
        _ => (10, plain.as_str()),
    };
    if base == 10 && plain.contains(['.', 'e']) {
        let is_plain = plain.bytes().all(|byte| byte.is_ascii_digit() || b".e+-".contains(&byte));
        let number: f64 = plain.parse().ok().filter(|number: &f64| is_plain && number.is_finite())?;
        return Some(Value::Float(if negative { -number } else { number }));
    }
    let whole = i128::from_str_radix(plain, base).ok().filter(|_| !plain.starts_with(['+', '-']))?;
    i64::try_from(if negative { -whole } else { whole }).ok().map(Value::Int)
}
