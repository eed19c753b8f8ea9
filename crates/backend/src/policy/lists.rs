//! Limits that a policy sets for lists and scans: `pagination_limit` and `list_scan_response_keys_filter_path`.

use std::borrow::Cow;
use std::sync::Arc;

use serde_json::{Map, Value};

use super::path::MAX_PATH_BYTES;

/// Maximum size of a filter in bytes. It is rendered for each name of a list.
const FILTER_BYTES_MAX: usize = 1024;

/// Maximum number of different filters for one path, from all policies. With more, the path cannot be listed.
const FILTERS_MAX: usize = 100;

/// The limits for the lists and scans of one path.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ListRules {
    /// Maximum number of names in one answer.
    pub pagination_limit: Option<usize>,
    /// An answer has only the names that pass all filters.
    pub filters: Vec<KeyFilter>,
}

/// A template that makes a path from a listed name. The name passes if the caller may read that path, or list it if it
/// is a folder.
///
/// The syntax is a part of Go's templates: text, `.path` and `.key`, and the functions `replace`, `lowercase` and
/// `uppercase`. Loops and conditions are refused, so the time for a name is bounded.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyFilter {
    parts: Arc<[Part]>,
    /// The prefix of the filter's [`PolicyLayer`](super::PolicyLayer). The template neither sees nor changes it.
    pub(super) prefix: String,
}

#[derive(Debug, PartialEq)]
enum Part {
    Text(String),
    /// `.path`, the listed folder, with the functions to apply in order.
    Folder(Vec<Function>),
    /// `.key`, the name.
    Key(Vec<Function>),
}

#[derive(Debug, PartialEq)]
enum Function {
    Replace { from: String, to: String },
    Lowercase,
    Uppercase,
}

enum Token<'a> {
    Word(&'a str),
    Quoted(String),
    Pipe,
}

impl ListRules {
    /// Checks the parameter `limit` of a request. Without a value, and with 0 or `max`, a request asks for the most
    /// that is allowed. `is_required` says whether the rule has `limit` among its required parameters.
    pub(super) fn permits(&self, data: &Map<String, Value>, is_required: bool) -> bool {
        if self.filters.len() > FILTERS_MAX {
            return false;
        }
        let Some(most) = self.pagination_limit else { return true };
        let asked = match data.get("limit") {
            None => return !is_required,
            Some(Value::String(text)) if text.is_empty() || text == "max" => return true,
            Some(Value::String(text)) => text.parse::<u64>().ok(),
            Some(other) => other.as_u64(),
        };
        asked.is_some_and(|asked| asked <= most as u64)
    }

    /// Merges the limits of another policy on the same path: the smaller limit and the filters of both apply.
    pub(super) fn merge(&mut self, other: &ListRules) {
        self.pagination_limit = self.pagination_limit.into_iter().chain(other.pagination_limit).min();
        for filter in &other.filters {
            if self.filters.len() <= FILTERS_MAX && !self.filters.contains(filter) {
                self.filters.push(filter.clone());
            }
        }
    }
}

impl KeyFilter {
    /// Parses a filter.
    ///
    /// # Errors
    /// The rest of a sentence that begins with the name of the policy's key.
    pub fn parse(text: &str) -> Result<KeyFilter, String> {
        if text.len() > FILTER_BYTES_MAX {
            return Err(format!("is longer than {FILTER_BYTES_MAX} bytes"));
        }
        let filter = KeyFilter { parts: parse_parts(text).ok_or(SYNTAX)?.into(), prefix: String::new() };
        match filter.render("folder/", "one") == filter.render("folder/", "other") {
            true => Err("resulted in same path for two different keys".to_string()),
            false => Ok(filter),
        }
    }

    /// Returns the path for a name of a folder; `None` if it is longer than any path.
    pub fn render(&self, folder: &str, key: &str) -> Option<String> {
        let (mut path, folder) = (self.prefix.clone(), folder.strip_prefix(self.prefix.as_str())?);
        for part in self.parts.iter() {
            let (text, functions) = match part {
                Part::Text(text) => (text.as_str(), &[][..]),
                Part::Folder(functions) => (folder, &functions[..]),
                Part::Key(functions) => (key, &functions[..]),
            };
            let mut text = Cow::Borrowed(text);
            for function in functions {
                text = Cow::Owned(function.apply(&text)?);
            }
            path.push_str(&text);
            if path.len() > MAX_PATH_BYTES {
                return None;
            }
        }
        Some(path)
    }
}

impl Function {
    fn apply(&self, text: &str) -> Option<String> {
        match self {
            Function::Replace { from, to } => {
                let count = text.matches(from.as_str()).count();
                (text.len() - count * from.len() + count * to.len() <= MAX_PATH_BYTES).then(|| text.replace(from, to))
            }
            Function::Lowercase => Some(text.to_lowercase()),
            Function::Uppercase => Some(text.to_uppercase()),
        }
    }
}

const SYNTAX: &str = "is invalid: it may have text, {{ .path }} and {{ .key }}, and after a \"|\" the functions \
                      replace \"OLD\" \"NEW\", lowercase and uppercase";

fn parse_parts(text: &str) -> Option<Vec<Part>> {
    let (mut parts, mut rest) = (Vec::new(), text);
    while let Some((before, behind)) = rest.split_once("{{") {
        let (action, after) = behind.split_once("}}")?;
        // A dash at a delimiter removes the white space beside the action.
        let (before, action) = action.strip_prefix("- ").map_or((before, action), |inner| (before.trim_end(), inner));
        let (action, after) = action.strip_suffix(" -").map_or((action, after), |inner| (inner, after.trim_start()));
        parts.extend([Part::Text(before.to_string()), parse_action(action)?]);
        rest = after;
    }
    parts.push(Part::Text(rest.to_string()));
    Some(parts)
}

fn parse_action(action: &str) -> Option<Part> {
    let tokens = split_tokens(action)?;
    let mut commands = tokens.split(|token| matches!(token, Token::Pipe));
    // The field is alone, or the last argument of the first function.
    let (field, first) = commands.next()?.split_last()?;
    let calls = Some(first).filter(|first| !first.is_empty()).into_iter().chain(commands);
    let functions = calls.map(parse_function).collect::<Option<Vec<_>>>()?;
    match field {
        Token::Word(".path") => Some(Part::Folder(functions)),
        Token::Word(".key") => Some(Part::Key(functions)),
        _ => None,
    }
}

fn parse_function(tokens: &[Token<'_>]) -> Option<Function> {
    match tokens {
        [Token::Word("replace"), Token::Quoted(from), Token::Quoted(to)] if !from.is_empty() => {
            Some(Function::Replace { from: from.clone(), to: to.clone() })
        }
        [Token::Word("lowercase")] => Some(Function::Lowercase),
        [Token::Word("uppercase")] => Some(Function::Uppercase),
        _ => None,
    }
}

fn split_tokens(action: &str) -> Option<Vec<Token<'_>>> {
    let (mut tokens, mut rest) = (Vec::new(), action.trim());
    while let Some(first) = rest.chars().next() {
        let (token, after) = match first {
            '|' => (Token::Pipe, &rest[1..]),
            '"' | '`' => {
                let (text, after) = rest[1..].split_once(first).filter(|(text, _)| !text.contains('\\'))?;
                (Token::Quoted(text.to_string()), after)
            }
            _ => {
                let (word, after) =
                    rest.split_at(rest.find(|c: char| c == '|' || c.is_whitespace()).unwrap_or(rest.len()));
                (Token::Word(word), after)
            }
        };
        tokens.push(token);
        rest = after.trim_start();
    }
    Some(tokens)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_filter_makes_a_path_from_folder_and_name() {
        for (text, path) in [
            ("{{ .path }}{{ .key }}", "kv/metadata/a/Key"),
            ("kv/data/ {{- .key|lowercase -}} /x", "kv/data/key/x"),
            (r#"{{ .path | replace "/metadata/" `/data/` }}{{.key}}"#, "kv/data/a/Key"),
            (r#"{{ replace "kv/metadata" "a b|" .path | uppercase }}{{ .key }}"#, "A B|/A/Key"),
        ] {
            assert_eq!(KeyFilter::parse(text).unwrap().render("kv/metadata/a/", "Key").unwrap(), path, "{text}");
        }
    }

    #[test]
    fn other_templates_are_refused() {
        for text in ["{{ key }}", "{{ .nope }}{{ .key }}", "{{ .key", "{{ .key | }}", "{{}}", "{{ .key | sha256 }}"] {
            assert_eq!(KeyFilter::parse(text), Err(SYNTAX.to_string()), "{text}");
        }
        assert!(KeyFilter::parse("{{ .path }}").unwrap_err().contains("same path"));
        assert!(KeyFilter::parse(&"{{.key}}".repeat(200)).unwrap_err().contains("longer"));
    }

    #[test]
    fn a_path_cannot_grow_without_bounds() {
        let text = format!("{{{{ .key {} }}}}", r#"| replace "a" "aaaaaaaaaa" "#.repeat(30));
        assert_eq!(KeyFilter::parse(&text).unwrap().render("", "a"), None);
    }

    /// The results are those of OpenBao 2.7.2.
    #[test]
    fn a_request_may_not_ask_for_more_than_the_limit() {
        let rules = ListRules { pagination_limit: Some(2), ..ListRules::default() };
        let permits = |limit: Value| rules.permits(&Map::from_iter([("limit".to_string(), limit)]), true);
        assert!([json!("1"), json!(2), json!("0"), json!(""), json!("max")].into_iter().all(permits));
        assert!(![json!("3"), json!(3), json!("-1"), json!("x"), json!(["1", "9"])].into_iter().any(permits));
        assert!(rules.permits(&Map::new(), false) && !rules.permits(&Map::new(), true));
        assert!(ListRules::default().permits(&Map::new(), true));
    }

    proptest! {
        #[test]
        fn never_panics(text in r#"(\{\{|\}\}|- | -|\.key|\.path|replace|["`| é\u{a0}\\]){0,12}"#) {
            if let Ok(filter) = KeyFilter::parse(&text) {
                let _ = filter.render("é/", "é");
            }
        }
    }
}
