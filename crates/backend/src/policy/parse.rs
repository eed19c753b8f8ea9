//! Parses ACL policies in HCL or JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use serde_json::Value;

use super::capability::{Capabilities, Capability};
use super::control_group;
use super::lists::{KeyFilter, ListRules};
use super::parameters::Parameters;
use super::path::lowercase_policy_name;
use super::template::AllowedChars;
use holdfast_base::hcl::{self, Block, Body, Item};
use holdfast_base::runtime::UnixTime;

#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    /// Name, folded by [`super::name::normalize`].
    pub name: String,
    /// Text as written.
    pub text: String,
    pub rules: Vec<PathRule>,
    /// Whether a rule has a template.
    pub templated: bool,
    /// Characters that values of templates may contain. The policy's record sets this, not its text.
    pub in_templates: AllowedChars,
}

/// The rule of a policy for one path.
#[derive(Clone, Debug, PartialEq)]
pub struct PathRule {
    /// Path or pattern, without a leading slash.
    pub path: String,
    pub capabilities: Capabilities,
    pub parameters: Parameters,
    /// Whether the path has a template (`{{identity.entity.id}}`), so that it differs from caller to caller.
    pub templated: bool,
    /// Time from which on the rule is ignored.
    pub expires: Option<UnixTime>,
    /// Patterns of the types of events that the capability `subscribe` covers.
    pub event_types: Vec<String>,
}

/// Why a policy is refused with status 400. The texts begin like Vault's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("failed to parse policy: {0}")]
pub struct ParseError(String);

/// Returns whether slashes in the values of templates matter for the text of a policy. The rules for the caller's own
/// entity do not count, because the built-in policies have them.
pub fn depends_on_slashes(text: &str) -> bool {
    const BUILT_IN: [&str; 2] = ["identity/entity/", "agent-registry/"];
    let depends = |rule: &PathRule| rule.templated && !BUILT_IN.iter().any(|prefix| rule.path.starts_with(prefix));
    text.contains("{{") && Policy::parse_stored("", text).is_ok_and(|policy| policy.rules.iter().any(depends))
}

/// Returns whether a rule denies its path, or limits its parameters.
pub fn is_restricting(rule: &PathRule) -> bool {
    rule.capabilities.has(Capability::Deny) || !rule.parameters.is_empty()
}

impl Policy {
    /// Parses a policy; `name` must be folded.
    ///
    /// # Errors
    /// If the text is invalid; the error names path, key and line.
    pub fn parse(name: &str, text: &str) -> Result<Policy, ParseError> {
        Policy::parse_from(name, text, false)
    }

    /// Parses the text of a policy's record. Releases before 0.3.0 read only the last of repeated blocks, and so have
    /// stored invalid ones. A rule with such a block denies its path.
    ///
    /// # Errors
    /// If the text has another fault.
    pub fn parse_stored(name: &str, text: &str) -> Result<Policy, ParseError> {
        Policy::parse_from(name, text, true)
    }

    fn parse_from(name: &str, text: &str, is_stored: bool) -> Result<Policy, ParseError> {
        if text.len() > MAX_POLICY_BYTES {
            return Err(ParseError(format!("the text is longer than {MAX_POLICY_BYTES} bytes")));
        }
        let body = hcl::parse(text).map_err(|error| ParseError(error.to_string()))?;
        check_keys(&body, &["name", "path"]).map_err(ParseError)?;
        if let Some(item) = body.get("name")
            && item.value.value.text().is_none()
        {
            return Err(ParseError(wrong_type_message(item, "a string")));
        }
        let blocks = body
            .labelled_blocks("path")
            .map_err(|item| ParseError(wrong_type_message(item, "path \"...\" { ... }")))?;
        let is_json = text.trim_start_matches('\u{feff}').trim_start().starts_with('{');
        let rules = blocks.iter().map(|block| parse_rule(block, is_json, is_stored)).collect::<Result<Vec<_>, _>>()?;
        let templated = rules.iter().any(|rule| rule.templated);
        let (name, text, in_templates) = (name.to_string(), text.to_string(), AllowedChars::default());
        Ok(Policy { name, text, rules, templated, in_templates })
    }

    /// Returns whether a rule grants `scan`.
    pub fn grants_scan(&self) -> bool {
        self.rules.iter().any(|rule| rule.capabilities.has(Capability::Scan))
    }

    pub fn has_control_groups(&self) -> bool {
        self.rules.iter().any(|rule| !rule.parameters.factors.is_empty())
    }

    /// Returns whether a rule has one of the keys for lists, even with an empty value.
    pub fn has_list_keys(&self) -> bool {
        let has_key =
            |block: &Block<'_>| [PAGINATION_LIMIT, KEY_FILTER].iter().any(|key| block.body.get(key).is_some());
        hcl::parse(&self.text)
            .is_ok_and(|body| body.labelled_blocks("path").is_ok_and(|blocks| blocks.iter().any(has_key)))
    }
}

/// Returns the items whose key was given before, in any case.
pub(super) fn repeated_items(body: &Body) -> impl Iterator<Item = &Item> {
    let mut seen = BTreeSet::new();
    body.items.iter().filter(move |item| !seen.insert(item.keys.join("\n").to_lowercase()))
}

fn parse_rule(block: &Block<'_>, is_json: bool, is_stored: bool) -> Result<PathRule, ParseError> {
    let fail = |message: String| ParseError(format!("path {:?}: {message}", block.label));
    let body = block.body;
    if let Some(item) = body.items.iter().find(|item| UNSUPPORTED.contains(&item.key())) {
        return Err(fail(format!("key {:?} on line {} is not supported yet", item.key(), item.line)));
    }
    check_keys(body, KEYS).map_err(fail)?;
    // Vault joins repeated blocks, and in JSON also repeated lists. Of two single values, one would be lost.
    let is_joined = |item: &Item| match item.value.value {
        hcl::Value::Object(_) => true,
        hcl::Value::List(_) => is_json,
        _ => false,
    };
    if let Some(item) = repeated_items(body).find(|item| !is_joined(item)) {
        return Err(fail(format!("key {:?} is given again on line {}", item.key(), item.line)));
    }
    let path = block.label.strip_prefix('/').unwrap_or(block.label);
    if path.contains("+*") {
        return Err(fail(format!("path {path:?}: invalid use of wildcards ('+*' is forbidden)")));
    }
    let templated = has_templates(path).map_err(fail)?;
    let parsed = parse_capabilities(block).and_then(|granted| Ok((granted, parse_parameters(body, granted, is_json)?)));
    let (capabilities, parameters) = match parsed {
        Err(_) if is_stored => (Capabilities::of(&[Capability::Deny]), Parameters::default()),
        parsed => parsed.map_err(fail)?,
    };
    let lists = capabilities.has(Capability::List) || capabilities.has(Capability::Deny);
    if !lists && !parameters.lists.filters.is_empty() {
        return Err(fail(format!("{KEY_FILTER} needs to be used on a path with the list capability")));
    }
    let expires = parse_expiration(body).map_err(fail)?;
    // Releases before 0.6.0 have stored any value there.
    let event_types = match parse_strings(body, EVENT_TYPES) {
        Err(_) if is_stored => Vec::new(),
        parsed => parsed.map_err(fail)?,
    };
    Ok(PathRule { path: lowercase_policy_name(path), capabilities, parameters, templated, expires, event_types })
}

fn parse_capabilities(block: &Block<'_>) -> Result<Capabilities, String> {
    let mut granted = Capabilities::default();
    if let Some(item) = block.body.get("policy") {
        let word = item.value.value.text().ok_or_else(|| wrong_type_message(item, "a string"))?;
        if !word.is_empty() {
            granted = Capabilities::from_legacy_policy(&word)
                .ok_or_else(|| format!("path {:?}: invalid policy {word:?}", block.label))?;
        }
    }
    for word in parse_strings(block.body, "capabilities")? {
        let capability =
            Capability::parse(&word).ok_or_else(|| format!("path {:?}: invalid capability {word:?}", block.label))?;
        granted.add(capability);
    }
    Ok(granted)
}

fn parse_parameters(body: &Body, granted: Capabilities, is_json: bool) -> Result<Parameters, String> {
    let parameters = Parameters {
        allowed: parse_value_lists(body, ALLOWED, is_json)?,
        denied: parse_value_lists(body, DENIED, is_json)?,
        required: parse_strings(body, "required_parameters")?.iter().map(|name| name.to_lowercase()).collect(),
        min_wrapping_ttl: parse_duration(body, "min_wrapping_ttl")?,
        max_wrapping_ttl: parse_duration(body, "max_wrapping_ttl")?,
        lists: parse_list_rules(body)?,
        factors: control_group::parse(body, granted)?,
    };
    match (parameters.min_wrapping_ttl, parameters.max_wrapping_ttl) {
        (Some(min), Some(max)) if max < min => Err("max_wrapping_ttl cannot be less than min_wrapping_ttl".to_string()),
        _ => Ok(parameters),
    }
}

fn parse_list_rules(body: &Body) -> Result<ListRules, String> {
    let mut rules = ListRules::default();
    if let Some(item) = body.get(PAGINATION_LIMIT) {
        let limit = item.value.value.text().and_then(|text| text.parse::<i64>().ok());
        let limit = limit.ok_or_else(|| wrong_type_message(item, "a whole number"))?;
        rules.pagination_limit = usize::try_from(limit).ok().filter(|limit| *limit > 0);
    }
    if let Some(item) = body.get(KEY_FILTER) {
        let text = item.value.value.text().ok_or_else(|| wrong_type_message(item, "a string"))?;
        if !text.is_empty() {
            rules.filters.push(KeyFilter::parse(&text).map_err(|reason| format!("{KEY_FILTER} {reason}"))?);
        }
    }
    Ok(rules)
}

/// Returns the lists of values by parameter, with the names in lower case, from all blocks with this key.
fn parse_value_lists(body: &Body, key: &str, is_json: bool) -> Result<BTreeMap<String, Vec<Value>>, String> {
    let mut map: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for block in body.items.iter().filter(|item| item.key() == key) {
        if block.keys.len() > 1 {
            return Err(format!("key {key:?} on line {} takes no label", block.line));
        }
        // JSON writes repeated blocks as a list.
        let nodes = if is_json { block.value.elements() } else { std::slice::from_ref(&block.value) };
        for node in nodes {
            let hcl::Value::Object(object) = &node.value else {
                return Err(wrong_type_message(block, "a map of lists"));
            };
            if let Some(item) = repeated_items(object).next().filter(|_| !is_json) {
                return Err(format!("key {:?} is given again on line {}", item.key(), item.line));
            }
            for item in &object.items {
                let hcl::Value::List(values) = &item.value.value else {
                    return Err(wrong_type_message(item, "a list"));
                };
                let name = item.key().to_lowercase();
                // An empty list denies every value. Vault forgets that if another block lists some values.
                let denies_all = key == DENIED && (values.is_empty() || map.get(&name).is_some_and(Vec::is_empty));
                let joined = map.entry(name).or_default();
                match denies_all {
                    true => joined.clear(),
                    false => joined.extend(values.iter().map(|node| node.value.to_json())),
                }
            }
        }
    }
    Ok(map)
}

pub(super) fn parse_strings(body: &Body, key: &str) -> Result<Vec<String>, String> {
    let mut strings = Vec::new();
    for item in body.items.iter().filter(|item| item.key() == key) {
        let wrong_type = || wrong_type_message(item, "a list of strings");
        let hcl::Value::List(nodes) = &item.value.value else { return Err(wrong_type()) };
        for node in nodes {
            strings.push(node.value.text().ok_or_else(wrong_type)?);
        }
    }
    Ok(strings)
}

pub(super) fn parse_duration(body: &Body, key: &str) -> Result<Option<Duration>, String> {
    let Some(item) = body.get(key) else { return Ok(None) };
    let text = item.value.value.text().ok_or_else(|| wrong_type_message(item, "a duration"))?;
    let duration = holdfast_base::duration::parse(&text)
        .ok_or_else(|| format!("error parsing {key}: invalid duration {text:?}"))?;
    Ok(Some(duration).filter(|duration| !duration.is_zero()))
}

fn parse_expiration(body: &Body) -> Result<Option<UnixTime>, String> {
    let Some(item) = body.get("expiration") else { return Ok(None) };
    let text = item.value.value.text().ok_or_else(|| wrong_type_message(item, "a time"))?;
    let time = UnixTime::parse_rfc3339(&text);
    time.map(Some).ok_or_else(|| format!("error parsing expiration: {text:?} is not an RFC 3339 time"))
}

/// Returns whether the path has templates.
fn has_templates(path: &str) -> Result<bool, String> {
    let mut rest = path;
    let mut found = false;
    loop {
        let Some(open) = rest.find("{{") else {
            return if rest.contains("}}") { Err(UNBALANCED.to_string()) } else { Ok(found) };
        };
        let (before, behind) = (&rest[..open], &rest[open + 2..]);
        let close = behind.find("}}").ok_or(UNBALANCED)?;
        if before.contains("}}") || behind[..close].contains("{{") {
            return Err(UNBALANCED.to_string());
        }
        found = true;
        rest = &behind[close + 2..];
    }
}

pub(super) fn check_keys(body: &Body, known: &[&str]) -> Result<(), String> {
    let unknown: Vec<&Item> = body.items.iter().filter(|item| !known.contains(&item.key())).collect();
    if unknown.is_empty() {
        return Ok(());
    }
    let mut message = format!("{} error{} occurred:\n", unknown.len(), if unknown.len() == 1 { "" } else { "s" });
    for item in unknown.iter().take(MAX_NAMED_KEYS) {
        let _ = writeln!(message, "\t* invalid key {:?} on line {}", item.key(), item.line);
    }
    message.push('\n');
    Err(message)
}

pub(super) fn wrong_type_message(item: &Item, expected: &str) -> String {
    format!("key {:?} on line {}: expected {expected}, got {}", item.key(), item.line, item.value.value.kind())
}

const ALLOWED: &str = "allowed_parameters";
const DENIED: &str = "denied_parameters";
const EVENT_TYPES: &str = "subscribe_event_types";
const PAGINATION_LIMIT: &str = "pagination_limit";
const KEY_FILTER: &str = "list_scan_response_keys_filter_path";

const KEYS: &[&str] = &[
    KEY_FILTER,
    PAGINATION_LIMIT,
    ALLOWED,
    DENIED,
    "capabilities",
    "comment",
    control_group::KEY,
    "expiration",
    "max_wrapping_ttl",
    "min_wrapping_ttl",
    "policy",
    "required_parameters",
    EVENT_TYPES,
];

/// Keys that limit a rule, but are not supported yet. Ignoring them would grant more than the operator wrote,
/// so they are refused.
const UNSUPPORTED: &[&str] = &["mfa_methods"];

const UNBALANCED: &str = "failed to validate policy templating: unbalanced templating characters";

/// Maximum number of unknown keys in an error.
const MAX_NAMED_KEYS: usize = 20;

pub const MAX_POLICY_BYTES: usize = 512 * 1024;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn error(text: &str) -> String {
        let message = Policy::parse("t", text).unwrap_err().to_string();
        message.strip_prefix("failed to parse policy: ").unwrap().to_string()
    }

    #[test]
    fn accepts_policies_that_the_peer_accepts() {
        for text in [
            "",
            "# only a comment\n",
            "{}",
            r#"name = "x" path "a" { capabilities = ["read"] comment = "c" }"#,
            r#"path "a" { policy = "write" }"#,
            r#""path" "a" { "capabilities" = ["read",], }path b.c {}"#,
            r#"{"path": {"a": {"capabilities": ["read"]}}}"#,
            r#"{"path": [{"a": {"capabilities": ["read"]}}, {"b": {"policy": "deny"}}]}"#,
            r#"path "a" { capabilities = ["subscribe", "scan", "recover", "patch", "sudo"] }"#,
            r#"path "a" { allowed_parameters { "x" = ["1"] "y" = [] } required_parameters = ["x"] min_wrapping_ttl = "1s" max_wrapping_ttl = 90 }"#,
            r#"path "a/{{identity.entity.id}}/*" { capabilities = ["read"] }"#,
            super::super::builtin::DEFAULT_TEXT,
            super::super::builtin::RESPONSE_WRAPPING_TEXT,
        ] {
            assert_eq!(Policy::parse("t", text).map(|_| ()), Ok(()), "{text}");
        }
    }

    #[test]
    fn reads_all_parts_of_a_rule() {
        let policy = Policy::parse(
            "p",
            r#"path "/kv/*" { policy = "read" capabilities = ["patch"] denied_parameters = { "A" = [1, "x*"] } max_wrapping_ttl = "90s" }"#,
        )
        .unwrap();
        let rule = &policy.rules[0];
        assert_eq!(rule.path, "kv/*");
        assert_eq!(rule.capabilities.names(), ["list", "patch", "read"]);
        assert_eq!(rule.parameters.denied["a"], [Value::from(1), Value::from("x*")]);
        assert_eq!(rule.parameters.max_wrapping_ttl, Some(Duration::from_secs(90)));
        assert!(!rule.templated);
    }

    #[test]
    fn an_invalid_block_of_a_stored_policy_denies_its_path() {
        for blocks in [r#"denied_parameters { x = "1" } denied_parameters { y = [] }"#, r#"allowed_parameters "x" {}"#]
        {
            let text = format!(r#"path "a" {{ policy = "write" {blocks} }} path "b" {{ policy = "read" }}"#);
            assert!(Policy::parse("p", &text).is_err());
            let rules = Policy::parse_stored("p", &text).unwrap().rules;
            assert_eq!(rules[0].capabilities.names(), ["deny"]);
            assert_eq!(rules[1].capabilities.names(), ["list", "read"]);
        }
    }

    #[test]
    fn errors_name_the_cause() {
        for (text, message) in [
            (r#"path "a" { capabilities = ["foo"] }"#, r#"path "a": path "a": invalid capability "foo""#),
            (r#"path "a" { capabilities = ["READ"] }"#, r#"path "a": path "a": invalid capability "READ""#),
            (r#"path "a" { policy = "list" }"#, r#"path "a": path "a": invalid policy "list""#),
            (
                "path \"a\" { capabilities = [\"create\"]\n\n\n cap = \"x\" }",
                "path \"a\": 1 error occurred:\n\t* invalid key \"cap\" on line 4\n\n",
            ),
            ("pth \"a\" {}", "1 error occurred:\n\t* invalid key \"pth\" on line 1\n\n"),
            (
                "x = 1\ny = 2",
                "2 errors occurred:\n\t* invalid key \"x\" on line 1\n\t* invalid key \"y\" on line 2\n\n",
            ),
            ("{\n\"x\": 1}", "1 error occurred:\n\t* invalid key \"x\" on line 2\n\n"),
            (
                r#"path "a" { capabilities = "read" }"#,
                r#"path "a": key "capabilities" on line 1: expected a list of strings, got a string"#,
            ),
            (
                r#"path "a" { allowed_parameters = { "x" = "1" } }"#,
                r#"path "a": key "x" on line 1: expected a list, got a string"#,
            ),
            (
                r#"path "a" { capabilities = [] capabilities = [] }"#,
                r#"path "a": key "capabilities" is given again on line 1"#,
            ),
            (r#"path "a/+*" {}"#, r#"path "a/+*": path "a/+*": invalid use of wildcards ('+*' is forbidden)"#),
            (
                r#"path "a" { min_wrapping_ttl = "10s" max_wrapping_ttl = "5s" }"#,
                r#"path "a": max_wrapping_ttl cannot be less than min_wrapping_ttl"#,
            ),
            (
                r#"path "a" { min_wrapping_ttl = "x" }"#,
                r#"path "a": error parsing min_wrapping_ttl: invalid duration "x""#,
            ),
            (
                r#"path "a" { min_wrapping_ttl = -1 }"#,
                r#"path "a": error parsing min_wrapping_ttl: invalid duration "-1""#,
            ),
            (
                r#"path "{{x" {}"#,
                r#"path "{{x": failed to validate policy templating: unbalanced templating characters"#,
            ),
            (
                r#"path "}}{{" {}"#,
                r#"path "}}{{": failed to validate policy templating: unbalanced templating characters"#,
            ),
            (
                r#"path "a" { expiration = "tomorrow" }"#,
                r#"path "a": error parsing expiration: "tomorrow" is not an RFC 3339 time"#,
            ),
            (r#"path "a" { mfa_methods = [] }"#, r#"path "a": key "mfa_methods" on line 1 is not supported yet"#),
            (
                r#"path "a" { pagination_limit = "x" }"#,
                r#"path "a": key "pagination_limit" on line 1: expected a whole number, got a string"#,
            ),
            (
                r#"path "a" { capabilities = ["scan"] list_scan_response_keys_filter_path = "{{ .key }}" }"#,
                r#"path "a": list_scan_response_keys_filter_path needs to be used on a path with the list capability"#,
            ),
            (r#"path = "a""#, r#"key "path" on line 1: expected path "..." { ... }, got a string"#),
            ("path { capabilities = [\"read\"] }", r#"key "path" on line 1: expected path "..." { ... }, got a block"#),
            ("path \"a\" {", "At 1:11: object expected closing brace, got the end of the text"),
        ] {
            assert_eq!(error(text), message, "{text}");
        }
        assert!(error(&" ".repeat(MAX_POLICY_BYTES + 1)).contains("longer"));
    }

    proptest! {
        #[test]
        fn never_panics(path in "[a{}+*/]{0,8}", key in "[a-z_]{0,10}", value in "\\PC{0,10}") {
            let _ = Policy::parse("t", &format!("path \"{path}\" {{ {key} = {value} }}"));
            let _ = Policy::parse("t", &value);
        }
    }
}
