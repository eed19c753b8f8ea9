//! Scanner with positions, for the common parts of HCL and JSON: white space, strings and numbers.

use super::{SyntaxError, Value};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Grammar {
    /// The grammar of JSON and of policies. It never changes, because nodes of all releases must agree on a stored policy.
    Basic,
    /// Also has `${...}` and escaped bytes in strings, and Vault's rules for the indentation of here-documents.
    Full,
}

#[derive(Clone)]
pub(super) struct Scanner<'a> {
    pub grammar: Grammar,
    rest: &'a str,
    line: usize,
    column: usize,
}

impl<'a> Scanner<'a> {
    pub fn new(text: &'a str) -> Scanner<'a> {
        Scanner { grammar: Grammar::Basic, rest: text, line: 1, column: 1 }
    }

    pub fn line(&self) -> usize {
        self.line
    }

    pub fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    pub fn rest(&self) -> &'a str {
        self.rest
    }

    pub fn next(&mut self) -> Option<char> {
        let c = self.peek()?;
        self.rest = &self.rest[c.len_utf8()..];
        if c == '\n' {
            self.line += 1;
            self.column = 1;
        } else {
            self.column += 1;
        }
        Some(c)
    }

    /// Consumes `c` if it comes next.
    pub fn consume(&mut self, c: char) -> bool {
        let found = self.peek() == Some(c);
        if found {
            self.next();
        }
        found
    }

    /// Consumes all characters that pass the test, and returns them.
    pub fn take_while(&mut self, test: impl Fn(char) -> bool) -> &'a str {
        let start = self.rest;
        while self.peek().is_some_and(&test) {
            self.next();
        }
        &start[..start.len() - self.rest.len()]
    }

    pub fn error(&self, message: impl Into<String>) -> SyntaxError {
        SyntaxError { line: self.line, column: self.column, message: message.into() }
    }

    /// Describes the next character, for errors.
    pub fn describe_next(&self) -> String {
        match self.peek() {
            None => "the end of the text".to_string(),
            Some(c) => format!("{c:?}"),
        }
    }

    /// Parses a string after its opening quote. Accepts the escapes of both HCL and JSON.
    pub fn scan_string(&mut self) -> Result<String, SyntaxError> {
        let (mut bytes, is_full) = (Vec::new(), self.grammar == Grammar::Full);
        loop {
            match self.next() {
                None | Some('\n') => return Err(self.error("literal not terminated")),
                Some('"') => {
                    return String::from_utf8(bytes).map_err(|_| self.error("the escaped bytes are not UTF-8"));
                }
                Some('$') if is_full && self.peek() == Some('{') => {
                    bytes.push(b'$');
                    bytes.extend(self.scan_braces()?.bytes());
                }
                Some('\\') if is_full && matches!(self.peek(), Some('x' | '0'..='7')) => bytes.push(self.scan_byte()?),
                Some(c) => {
                    let c = if c == '\\' { self.scan_escape()? } else { c };
                    bytes.extend(c.encode_utf8(&mut [0; 4]).bytes());
                }
            }
        }
    }

    /// Returns the text through the matching brace. Quotes, backslashes and line ends have no meaning there.
    fn scan_braces(&mut self) -> Result<&'a str, SyntaxError> {
        let (start, mut depth) = (self.clone(), 0_usize);
        loop {
            match self.next().ok_or_else(|| start.error("literal not terminated: ${ lacks its closing brace"))? {
                '{' => depth += 1,
                '}' if depth == 1 => return Ok(&start.rest[..start.rest.len() - self.rest.len()]),
                '}' => depth -= 1,
                _ => {}
            }
        }
    }

    /// Parses `x` and two hexadecimal digits, or three octal digits.
    fn scan_byte(&mut self) -> Result<u8, SyntaxError> {
        let code = match self.consume('x') {
            true => Some(self.scan_hex(2)?),
            false => (0..3).try_fold(0, |code, _| Some(code * 8 + self.next()?.to_digit(8)?)),
        };
        code.and_then(|code| u8::try_from(code).ok()).ok_or_else(|| self.error("expected three octal digits up to 377"))
    }

    fn scan_escape(&mut self) -> Result<char, SyntaxError> {
        Ok(match self.next() {
            Some('n') => '\n',
            Some('t') => '\t',
            Some('r') => '\r',
            Some('a') => '\u{7}',
            Some('b') => '\u{8}',
            Some('f') => '\u{c}',
            Some('v') => '\u{b}',
            Some(c @ ('"' | '\\' | '/')) => c,
            Some('u') => self.scan_unicode(4)?,
            Some('U') => self.scan_unicode(8)?,
            _ => return Err(self.error("unknown escape sequence in a string")),
        })
    }

    /// Parses `\u` with 4 or `\U` with 8 digits. Two `\u` in a row may be a surrogate pair.
    fn scan_unicode(&mut self, digits: usize) -> Result<char, SyntaxError> {
        let first = self.scan_hex(digits)?;
        let code = if (0xd800..0xdc00).contains(&first) && self.consume('\\') && self.consume('u') {
            let second = self.scan_hex(4)?;
            if !(0xdc00..0xe000).contains(&second) {
                return Err(self.error("half of a surrogate pair in a string"));
            }
            0x10000 + ((first - 0xd800) << 10) + (second - 0xdc00)
        } else {
            first
        };
        char::from_u32(code).ok_or_else(|| self.error("no Unicode character has this code"))
    }

    fn scan_hex(&mut self, digits: usize) -> Result<u32, SyntaxError> {
        let mut code = 0_u32;
        for _ in 0..digits {
            let digit =
                self.peek().and_then(|c| c.to_digit(16)).ok_or_else(|| self.error("expected a hexadecimal digit"))?;
            self.next();
            code = code.wrapping_mul(16).wrapping_add(digit);
        }
        Ok(code)
    }

    /// Parses a number: decimal with optional fraction and exponent, or hexadecimal with `0x`.
    pub fn scan_number(&mut self) -> Result<Value, SyntaxError> {
        let start = self.clone();
        let text = self.take_while(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '+'));
        let (sign, digits) = text.strip_prefix('-').map_or((1, text), |digits| (-1, digits));
        let value = match digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) {
            Some(hex) => i64::from_str_radix(hex, 16).ok().map(|number| Value::Int(sign * number)),
            None if !digits.starts_with(|c: char| c.is_ascii_digit()) && !text.starts_with('.') => None,
            // The reader decides between octal and decimal: `perms = 0640`, `port = 0443`.
            None if text.len() > 1 && text.starts_with('0') && text.bytes().all(|byte| byte.is_ascii_digit()) => {
                Some(Value::Text(text.into()))
            }
            None => text
                .parse()
                .map(Value::Int)
                .ok()
                .or_else(|| text.parse().ok().filter(|number: &f64| number.is_finite()).map(Value::Float)),
        };
        value.ok_or_else(|| start.error(format!("{text:?} is not a number")))
    }
}
