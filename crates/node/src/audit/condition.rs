//! Conditions on entries, for the options `filter` and `exclude`: `mount_type == "kv" and not operation == read`.
//! Values of one word need no quotes. `not` binds most tightly, then `and`, then `or`.

use std::borrow::Cow;

use regex::{Regex, RegexBuilder};
use serde_json::Value;

/// A condition, and its text. Conditions are equal if their texts are equal.
#[derive(Clone, Debug)]
pub struct Condition {
    text: String,
    root: Expression,
}

impl PartialEq for Condition {
    fn eq(&self, other: &Condition) -> bool {
        self.text == other.text
    }
}

impl Eq for Condition {}

#[derive(Clone, Debug)]
enum Expression {
    Any(Vec<Expression>),
    All(Vec<Expression>),
    Not(Box<Expression>),
    Is(String, Comparison),
}

#[derive(Clone, Debug)]
enum Comparison {
    Equals(String),
    Contains(String),
    Matches(Regex),
    Empty,
}

/// Function that checks a selector; see [`Condition::parse`].
pub type SelectorCheck = fn(&str, Option<&mut String>) -> Result<String, String>;

/// Function that returns the value of a selector in an entry, if the entry has it.
pub type ValueLookup<'a> = dyn Fn(&str) -> Option<Cow<'a, Value>> + 'a;

impl Condition {
    /// Parses a condition. `selector` checks the name of each selector and returns its standard form. It may also
    /// correct the value that the selector is compared to.
    ///
    /// # Errors
    /// If the condition is invalid, with the reason and the position.
    pub fn parse(text: &str, selector: SelectorCheck) -> Result<Condition, String> {
        Condition::parse_within(text, selector, None)
    }

    /// Like [`Condition::parse`]. All regular expressions together may compile to `regex_bytes`.
    pub fn parse_within(text: &str, selector: SelectorCheck, regex_bytes: Option<usize>) -> Result<Condition, String> {
        if text.len() > TEXT_BYTES {
            return Err(format!("longer than {TEXT_BYTES} bytes"));
        }
        let regex_bytes = regex_bytes.map(|all| all / text.matches("matches").count().max(1));
        let mut parser = Parser { tokens: tokenize(text)?, at: 0, depth: 0, selector, regex_bytes };
        let root = parser.parse_or()?;
        match parser.next() {
            None => Ok(Condition { text: text.into(), root }),
            Some(token) => Err(format!("expected \"and\", \"or\" or the end before {token}")),
        }
    }

    /// Returns whether the condition matches the values that `find` returns. A missing value is
    /// empty and equals nothing.
    pub fn evaluate(&self, find: &ValueLookup<'_>) -> bool {
        self.root.evaluate(find)
    }

    /// Evaluates the condition for all values of `selector` that begin with `prefix`, which is not empty. Returns `None`
    /// if the result may depend on the rest of the value.
    pub(super) fn evaluate_for_prefix(&self, find: &ValueLookup<'_>, selector: &str, prefix: &str) -> Option<bool> {
        self.root.evaluate_for_prefix(find, selector, prefix)
    }
}

impl Expression {
    fn evaluate(&self, find: &ValueLookup<'_>) -> bool {
        match self {
            Expression::Any(nodes) => nodes.iter().any(|node| node.evaluate(find)),
            Expression::All(nodes) => nodes.iter().all(|node| node.evaluate(find)),
            Expression::Not(node) => !node.evaluate(find),
            Expression::Is(selector, test) => test.matches(find(selector).as_deref().unwrap_or(&Value::Null)),
        }
    }

    fn evaluate_for_prefix(&self, find: &ValueLookup<'_>, selector: &str, prefix: &str) -> Option<bool> {
        let combine = |nodes: &[Expression], deciding: bool| {
            let results: Vec<_> = nodes.iter().map(|node| node.evaluate_for_prefix(find, selector, prefix)).collect();
            match results.contains(&Some(deciding)) {
                true => Some(deciding),
                false => (!results.contains(&None)).then_some(!deciding),
            }
        };
        match self {
            Expression::Any(nodes) => combine(nodes, true),
            Expression::All(nodes) => combine(nodes, false),
            Expression::Not(node) => node.evaluate_for_prefix(find, selector, prefix).map(|result| !result),
            Expression::Is(name, _) if name != selector => Some(self.evaluate(find)),
            Expression::Is(_, Comparison::Equals(wanted)) => (!wanted.starts_with(prefix)).then_some(false),
            Expression::Is(_, Comparison::Contains(wanted)) => prefix.contains(wanted).then_some(true),
            Expression::Is(_, Comparison::Matches(_)) => None,
            Expression::Is(_, Comparison::Empty) => Some(false),
        }
    }
}

impl Comparison {
    fn matches(&self, value: &Value) -> bool {
        match (self, value) {
            (Comparison::Equals(wanted), value) => equals_text(value, wanted),
            (Comparison::Contains(wanted), Value::String(text)) => text.contains(wanted),
            (Comparison::Contains(wanted), Value::Array(values)) => {
                values.iter().any(|value| equals_text(value, wanted))
            }
            (Comparison::Contains(wanted), Value::Object(fields)) => fields.contains_key(wanted),
            (Comparison::Matches(pattern), Value::String(text)) => pattern.is_match(text),
            (Comparison::Empty, Value::Null) => true,
            (Comparison::Empty, Value::String(text)) => text.is_empty(),
            (Comparison::Empty, Value::Array(values)) => values.is_empty(),
            (Comparison::Empty, Value::Object(fields)) => fields.is_empty(),
            _ => false,
        }
    }
}

fn equals_text(value: &Value, wanted: &str) -> bool {
    match value {
        Value::String(text) => text == wanted,
        Value::Number(number) => number.to_string() == wanted,
        Value::Bool(flag) => flag.to_string() == wanted,
        _ => false,
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    Open,
    Close,
    Equal,
    Unequal,
    Word(String),
    Quoted(String),
}

impl std::fmt::Display for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Token::Open => f.write_str("\"(\""),
            Token::Close => f.write_str("\")\""),
            Token::Equal => f.write_str("\"==\""),
            Token::Unequal => f.write_str("\"!=\""),
            Token::Word(text) | Token::Quoted(text) => write!(f, "{text:?}"),
        }
    }
}

fn tokenize(text: &str) -> Result<Vec<Token>, String> {
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let (token, len) = match first {
            '(' => (Token::Open, 1),
            ')' => (Token::Close, 1),
            '=' if rest.starts_with("==") => (Token::Equal, 2),
            '!' if rest.starts_with("!=") => (Token::Unequal, 2),
            '"' | '`' => scan_quoted(rest, first)?,
            _ => {
                let len = rest.find(|c: char| c.is_whitespace() || "()=!\"`".contains(c)).unwrap_or(rest.len());
                if len == 0 {
                    return Err(format!("unexpected {first:?}"));
                }
                (Token::Word(rest[..len].into()), len)
            }
        };
        tokens.push(token);
        rest = rest[len..].trim_start();
    }
    Ok(tokens)
}

/// Reads a quoted text at the start of `rest`. Returns its length with the quotes. Backticks allow no escapes.
fn scan_quoted(rest: &str, quote: char) -> Result<(Token, usize), String> {
    let mut is_escaped = false;
    let end = rest[1..].find(|c| {
        let ends = c == quote && !is_escaped;
        is_escaped = c == '\\' && !is_escaped && quote == '"';
        ends
    });
    let end = end.ok_or_else(|| format!("the quote before {:?} is not closed", &rest[1..]))? + 2;
    let text = match quote {
        '"' => serde_json::from_str(&rest[..end]).map_err(|_| format!("{} is not a valid text", &rest[..end]))?,
        _ => rest[1..end - 1].to_string(),
    };
    Ok((Token::Quoted(text), end))
}

struct Parser {
    tokens: Vec<Token>,
    at: usize,
    depth: usize,
    selector: SelectorCheck,
    regex_bytes: Option<usize>,
}

impl Parser {
    fn next(&mut self) -> Option<Token> {
        let token = self.tokens.get(self.at).cloned();
        self.at += 1;
        token
    }

    /// Consumes the word if it comes next.
    fn consume_word(&mut self, word: &str) -> bool {
        let is_next = matches!(self.tokens.get(self.at), Some(Token::Word(text)) if text == word);
        self.at += usize::from(is_next);
        is_next
    }

    fn parse_or(&mut self) -> Result<Expression, String> {
        let mut nodes = vec![self.parse_and()?];
        while self.consume_word("or") {
            nodes.push(self.parse_and()?);
        }
        Ok(Expression::Any(nodes))
    }

    fn parse_and(&mut self) -> Result<Expression, String> {
        let mut nodes = vec![self.parse_unary()?];
        while self.consume_word("and") {
            nodes.push(self.parse_unary()?);
        }
        Ok(Expression::All(nodes))
    }

    fn parse_unary(&mut self) -> Result<Expression, String> {
        self.depth += 1;
        if self.depth > DEPTH {
            return Err("the condition is nested too deeply".into());
        }
        let node = if self.consume_word("not") {
            Expression::Not(Box::new(self.parse_unary()?))
        } else if self.tokens.get(self.at) == Some(&Token::Open) {
            self.at += 1;
            let inner = self.parse_or()?;
            match self.next() {
                Some(Token::Close) => inner,
                _ => return Err("a \")\" is missing".into()),
            }
        } else {
            self.parse_comparison()?
        };
        self.depth -= 1;
        Ok(node)
    }

    fn parse_comparison(&mut self) -> Result<Expression, String> {
        let first = self.parse_text("a selector such as mount_type")?;
        let is_negated = self.consume_word("not");
        let node = match self.next() {
            Some(operator @ (Token::Equal | Token::Unequal)) if !is_negated => {
                let mut value = self.parse_value()?;
                let node = Expression::Is((self.selector)(&first, Some(&mut value))?, Comparison::Equals(value));
                if operator == Token::Equal { node } else { Expression::Not(Box::new(node)) }
            }
            Some(Token::Word(word)) => match word.as_str() {
                "in" => {
                    let selector = self.parse_text("a selector")?;
                    Expression::Is((self.selector)(&selector, None)?, Comparison::Contains(first))
                }
                "contains" => Expression::Is((self.selector)(&first, None)?, Comparison::Contains(self.parse_value()?)),
                "matches" => {
                    let pattern = self.parse_value()?;
                    let mut builder = RegexBuilder::new(&pattern);
                    if let Some(bytes) = self.regex_bytes {
                        builder.size_limit(bytes).dfa_size_limit(bytes);
                    }
                    let pattern = builder.build().map_err(|error| match error {
                        regex::Error::CompiledTooBig(_) => format!("the regular expression {pattern:?} is too large"),
                        _ => format!("{pattern:?} is not a valid regular expression"),
                    })?;
                    Expression::Is((self.selector)(&first, None)?, Comparison::Matches(pattern))
                }
                "is" if !is_negated => {
                    let is_not = self.consume_word("not");
                    if !self.consume_word("empty") {
                        return Err("expected \"empty\" behind \"is\"".into());
                    }
                    let node = Expression::Is((self.selector)(&first, None)?, Comparison::Empty);
                    if is_not { Expression::Not(Box::new(node)) } else { node }
                }
                other => return Err(format!("unknown operator {other:?}, expected one of {OPERATORS}")),
            },
            Some(other) => return Err(format!("unknown operator {other}, expected one of {OPERATORS}")),
            None => return Err(format!("missing operator after {first:?}, expected one of {OPERATORS}")),
        };
        Ok(if is_negated { Expression::Not(Box::new(node)) } else { node })
    }

    fn parse_value(&mut self) -> Result<String, String> {
        self.parse_text("a value")
    }

    fn parse_text(&mut self, expected: &str) -> Result<String, String> {
        match self.next() {
            Some(Token::Word(text) | Token::Quoted(text)) => Ok(text),
            Some(other) => Err(format!("expected {expected}, not {other}")),
            None => Err(format!("expected {expected} at the end")),
        }
    }
}

const OPERATORS: &str = "==, !=, in, contains, matches, is empty";

/// Maximum length of a condition in bytes.
const TEXT_BYTES: usize = 4096;

/// Maximum nesting of parentheses and `not`.
const DEPTH: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Condition, String> {
        Condition::parse(text, |name, _| Ok(name.to_string()))
    }

    fn evaluate(text: &str) -> bool {
        let entry = serde_json::json!({ "type": "kv", "path": "secret/a b", "n": 5, "list": ["x", "y"], "none": "" });
        parse(text)
            .unwrap_or_else(|error| panic!("{text}: {error}"))
            .evaluate(&|name| entry.get(name).map(Cow::Borrowed))
    }

    #[test]
    fn conditions_match_as_written() {
        for text in [
            "type == kv",
            "type==\"kv\"",
            "type != \"ssh\"",
            "path == `secret/a b`",
            "n == 5",
            "x in list",
            "\"z\" not in list",
            "list contains y",
            "path contains \"secret/\" and path not contains \"other\"",
            "path matches \"^secret/.+$\"",
            "none is empty and absent is empty and path is not empty",
            "type == ssh or type == kv and not n == 6",
            "not (type == kv and n == 6)",
            "absent != \"anything\"",
        ] {
            assert!(evaluate(text), "{text}");
            assert!(!evaluate(&format!("not ({text})")), "not ({text})");
        }
        // "and" binds more tightly than "or".
        assert!(evaluate("type == kv or type == kv and n == 6"));
        assert!(!evaluate("(type == kv or type == kv) and n == 6"));
    }

    #[test]
    fn errors_name_the_cause() {
        for (text, word) in [
            ("", "expected a selector"),
            ("type", "missing operator"),
            ("type = kv", "unexpected '='"),
            ("type == ", "expected a value"),
            ("type == kv type", "expected \"and\""),
            ("(type == kv", "\")\" is missing"),
            ("type == \"kv", "is not closed"),
            ("type is full", "\"empty\""),
            ("type like kv", "unknown operator \"like\""),
            ("type matches \"(\"", "not a valid regular expression"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(word), "{text}: {error}");
        }
        assert!(parse(&"(".repeat(4000)).unwrap_err().contains("nested too deeply"));
        assert!(parse(&"not ".repeat(1000)).unwrap_err().contains("nested too deeply"));
    }
}
