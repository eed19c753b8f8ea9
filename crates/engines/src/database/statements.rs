//! Texts for statements: user names, passwords and their placeholders; and the request fields that hold them.

use std::collections::BTreeSet;
use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::sessions::{DatabaseError, DatabaseKind};
use crate::template::{self, TemplateValues};
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_backend::policy::template::TemplateBudget;
use holdfast_base::runtime::{Entropy, UnixTime};
use holdfast_base::text::json::{JsonError, parse_field};

/// Generates the name of a new user from a template. An empty template selects the default of the database type.
///
/// # Errors
/// If the template is invalid, or generates a name that the database would truncate or misread.
pub(super) fn generate_username(
    kind: &DatabaseKind,
    template: &str,
    entropy: &Entropy,
    display_name: &str,
    role: &str,
    now: UnixTime,
) -> Result<String> {
    let unfit = |why: String| Error::field("username_template", &why);
    // Names of tokens and roles are quoted in SQL, so replace special characters.
    let safe = |text: &str| text.replace(|c: char| !c.is_alphanumeric() && !"-_.@ ".contains(c), "-");
    let fields = [("DisplayName", &*safe(display_name)), ("RoleName", &*safe(role))];
    let template = if template.is_empty() { kind.username } else { template };
    let name = template::render_name(template, &TemplateValues { fields: &fields, entropy, now }).map_err(unfit)?;
    if name.is_empty() || name.contains(|c: char| c.is_control() || "'\"`\\{};".contains(c)) {
        return Err(unfit(
            "it makes names that are empty, or contain quotes, backslashes, braces or semicolons".into(),
        ));
    }
    if name.len() > kind.username_max {
        return Err(unfit(format!("the name is longer than {} bytes: shorten it with | truncate", kind.username_max)));
    }
    Ok(name)
}

/// Returns whether a template can give two users the same name, because it has no random part.
///
/// # Errors
/// As [`generate_username`].
pub(super) fn repeats_usernames(kind: &DatabaseKind, template: &str, entropy: &Entropy, now: UnixTime) -> Result<bool> {
    let example = || generate_username(kind, template, entropy, "token", "role", now);
    Ok(example()? == example()?)
}

/// Returns the name of an existing user for the statements that change its password: `own`, or else the default one.
///
/// # Errors
/// If the name could become SQL. It cannot be escaped for own statements, because their quoting is unknown.
pub(super) fn safe_username(kind: &DatabaseKind, name: &str, own: &[String]) -> Result<String> {
    if name.contains(char::is_control) {
        return Err(Error::field("username", "it contains a control character"));
    }
    if are_blank(own) {
        return Ok((kind.quote_name)(name));
    }
    let marked = fill_placeholders(own, &[("name", "\0"), ("username", "\0")])?;
    let is_quoted = marked.match_indices('\0').all(|(at, _)| marked[..at].ends_with(['\'', '"', '`']));
    let is_safe = |c: char| c.is_alphanumeric() || "_-.@$".contains(c) || is_quoted && !"'\"`\\;".contains(c);
    // Two dollar signs can end a quoted block of PostgreSQL.
    match name.chars().all(is_safe) && name.matches('$').count() < 2 {
        true => Ok(name.to_string()),
        false => Err(Error::field(
            "username",
            "the rotation statements would read a part of it as SQL: use the default statement for this name",
        )),
    }
}

/// Hides a password in the error text of a database. The text may quote only a part of a statement, so each run of four
/// characters of the password is hidden.
pub(super) fn redact_password(password: &str, text: &str) -> String {
    let (password, text): (Vec<char>, Vec<char>) = (password.chars().collect(), text.chars().collect());
    let length = password.len().clamp(1, 4);
    let parts: BTreeSet<&[char]> = password.windows(length).collect();
    let mut hidden = text.clone();
    for (at, _) in text.windows(length).enumerate().filter(|(_, part)| parts.contains(part)) {
        hidden[at..at + length].fill('*');
    }
    hidden.into_iter().collect()
}

/// Fills the placeholders in a part of `connection_url`.
pub(super) fn fill_login(text: &str, username: &str, password: &str) -> std::result::Result<String, DatabaseError> {
    let filled = TemplateBudget::default().replace(text, &[("{{username}}", username), ("{{password}}", password)]);
    filled.map_err(|error| DatabaseError::Refused(format!("in connection_url, {error}")))
}

/// Decodes a part of `connection_url`.
pub(super) fn decode_url_part(text: &str) -> std::result::Result<String, String> {
    let decoded = percent_encoding::percent_decode_str(text).decode_utf8();
    decoded.map(Into::into).map_err(|_| "an escape with % is not UTF-8: write a percent sign as %25".into())
}

/// Joins the statements to one text, with placeholders replaced by their values.
pub(super) fn fill_placeholders(
    statements: &[String],
    values: &[(&str, &str)],
) -> std::result::Result<String, DatabaseError> {
    let statements: Vec<String> = statements.iter().flat_map(|text| decode_statements(text)).collect();
    let each = statements.iter().map(|text| text.trim().trim_end_matches(';').trim_end());
    // A comment in the last line would hide the semicolon.
    let end = |text: &str| if text.lines().last().is_some_and(|line| line.contains("--")) { "\n;\n" } else { ";\n" };
    let text: String = each.filter(|text| !text.is_empty()).map(|text| format!("{text}{}", end(text))).collect();
    let budget = TemplateBudget::default();
    // In a single pass, so that a placeholder within a value stays as it is.
    let (mut filled, mut rest) = (String::with_capacity(text.len()), text.as_str());
    while let Some((before, after)) = rest.split_once("{{") {
        filled.push_str(before);
        // A search for the closing braces would read the whole rest again for each opening pair.
        let value = values.iter().find_map(|(name, value)| {
            Some((value, after.trim_start().strip_prefix(name)?.trim_start().strip_prefix("}}")?))
        });
        match value {
            Some((value, after)) => {
                budget
                    .spend(value.len())
                    .map_err(|error| DatabaseError::Refused(format!("in the statements, {error}")))?;
                filled.push_str(value);
                rest = after;
            }
            None => {
                filled.push_str("{{");
                rest = after;
            }
        }
    }
    filled.push_str(rest);
    Ok(filled)
}

/// Returns whether a list counts as empty. Terraform sends `[""]` for a variable without a value.
pub(super) fn are_blank(statements: &[String]) -> bool {
    statements.iter().flat_map(|text| decode_statements(text)).all(|text| text.trim().is_empty())
}

/// Does the same as [`fill_placeholders`], but uses the statement `usual` if the list is empty.
pub(super) fn fill_statements_or_default(
    statements: &[String],
    usual: &str,
    values: &[(&str, &str)],
) -> std::result::Result<String, DatabaseError> {
    if are_blank(statements) {
        fill_placeholders(&[usual.to_string()], values)
    } else {
        fill_placeholders(statements, values)
    }
}

/// Reads statements from a request: a list, or one text that is not split at commas. They stay as they were written, because a
/// plugin has its own syntax. See [`decode_statements`].
pub(super) fn parse_statements(request: &Request, field: &str) -> Result<Option<Vec<String>>> {
    let Some(Value::String(text)) = request.data.get(field) else { return request.list(field) };
    match parse_field::<Vec<String>>(&decode_base64_or_keep(text)) {
        Err(_) if text.trim().is_empty() => Ok(Some(Vec::new())),
        Ok(_) | Err(JsonError::Syntax(_)) => Ok(Some(vec![text.clone()])),
        Err(limit) => Err(Error::field(field, &limit.to_string())),
    }
}

/// Returns the statements in one item of a stored list. Terraform sends a list, whose items may be JSON lists or base64 too.
pub(super) fn decode_statements(item: &str) -> Vec<String> {
    let text = decode_base64_or_keep(item);
    parse_field(&text).unwrap_or_else(|_| vec![text])
}

pub(super) fn decode_base64_or_keep(text: &str) -> String {
    let decoded = STANDARD.decode(text.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    decoded.unwrap_or_else(|| text.to_string())
}

/// Returns the text of a required setting: from the request, else the earlier one.
pub(super) fn required_text(request: &Request, field: &str, before: &str) -> Result<String> {
    let text = request.text(field)?.unwrap_or_else(|| before.to_string());
    if text.is_empty() { Err(Error::invalid(format!("missing {field}"))) } else { Ok(text) }
}

/// Reads the password policy from the field `credential_config`.
pub(super) fn parse_password_policy(request: &Request, before: String) -> Result<String> {
    if let Some(other) = request.text("credential_type")?.filter(|kind| !matches!(kind.as_str(), "" | "password")) {
        return Err(Error::field("credential_type", &format!("expected password, not {other:?}")));
    }
    let Some(config) = request.text_map("credential_config")? else { return Ok(before) };
    match config.keys().find(|key| *key != "password_policy") {
        Some(unknown) => Err(Error::field(
            "credential_config",
            &format!("unknown key {unknown:?}: only password_policy is supported"),
        )),
        None => Ok(config.get("password_policy").cloned().unwrap_or_default()),
    }
}

/// Ends of the names of parameters whose values are secret.
const SECRET_PARAMETERS: [&str; 6] =
    ["password", "KeyPassword", "KeyFilePassword", "oauth_client_secret", "scram_client_key", "scram_server_key"];

/// Returns the connection string with its passwords hidden.
pub fn redact_url(url: &str) -> String {
    let names = SECRET_PARAMETERS.iter().flat_map(|name| url.match_indices(name).map(|(at, name)| at + name.len()));
    let mut secrets: Vec<Range<usize>> = names.filter_map(|end| parameter_value_range(url, end)).collect();
    secrets.extend(userinfo_password_range(url));
    secrets.retain(|range| !PLACEHOLDERS.iter().any(|name| url[range.clone()].contains(name)));
    secrets.sort_by_key(|range| range.start);
    let (mut shown, mut end) = (String::new(), 0);
    for range in secrets {
        if range.start >= end {
            shown.push_str(&url[end..range.start]);
            shown.push_str("xxxxx");
        }
        end = end.max(range.end);
    }
    shown + &url[end..]
}

const PLACEHOLDERS: [&str; 2] = ["{{password}}", "{{username}}"];

/// Returns the place of the password in `USER:PASSWORD@`. A password may contain `@`, and so may later parameters.
fn userinfo_password_range(url: &str) -> Option<Range<usize>> {
    let is_scheme =
        |(scheme, _): &(&str, &str)| scheme.trim_end_matches("+srv").bytes().all(|byte| byte.is_ascii_alphanumeric());
    let login = url.split_once("://").filter(is_scheme).map_or(0, |(scheme, _)| scheme.len() + 3);
    let begin = login + url[login..].find(':')? + 1;
    let rest = &url[begin..];
    let placeholder = PLACEHOLDERS.iter().filter_map(|name| rest.find(name)).min();
    Some(begin..begin + rest[..placeholder.unwrap_or(rest.len())].rfind('@')?)
}

/// Returns the place of a parameter's value, if the name of a parameter ends at `end`.
fn parameter_value_range(url: &str, end: usize) -> Option<Range<usize>> {
    let value = url[end..].trim_start().strip_prefix('=')?.trim_start();
    let is_of_url = url[..end].trim_end_matches(|c: char| c.is_ascii_lowercase() || c == '_').ends_with(['?', '&']);
    let (is_quoted, mut is_escaped) = (!is_of_url && value.starts_with('\''), false);
    let mut characters = value.char_indices().skip(usize::from(is_quoted));
    let length = characters.find_map(|(at, c)| match c {
        _ if is_of_url => (c == '&').then_some(at),
        _ if is_escaped || c == '\\' => {
            is_escaped = !is_escaped;
            None
        }
        _ if is_quoted => (c == '\'').then_some(at + 1),
        _ => c.is_whitespace().then_some(at),
    });
    let begin = url.len() - value.len();
    Some(begin..begin + length.unwrap_or(value.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blank_statements_select_the_default() {
        for (own, expected) in [("", "DROP a;\n"), (" \n", "DROP a;\n"), (r#"[""]"#, "DROP a;\n"), ("OWN", "OWN;\n")] {
            let text = fill_statements_or_default(&[own.into()], "DROP {{name}}", &[("name", "a")]);
            assert_eq!(text.ok().as_deref(), Some(expected), "{own:?}");
        }
    }

    #[test]
    fn passwords_are_hidden() {
        for (url, shown) in [
            ("postgresql://{{username}}:{{password}}@db/app", "postgresql://{{username}}:{{password}}@db/app"),
            ("postgresql://root:sesame@db/app", "postgresql://root:xxxxx@db/app"),
            ("postgresql://root:se:s@me@db/app?x=1", "postgresql://root:xxxxx@db/app?x=1"),
            (
                "postgresql://root:sesame@db/app?user={{username}}@a",
                "postgresql://root:xxxxx@db/app?user={{username}}@a",
            ),
            ("root:se://same@tcp(db:3306)/?x=http://a", "root:xxxxx@tcp(db:3306)/?x=http://a"),
            ("mongodb+srv://root:sesame@db/", "mongodb+srv://root:xxxxx@db/"),
            ("mongodb://root:sesame@a:1,b:2/", "mongodb://root:xxxxx@a:1,b:2/"),
            ("root:sesame@tcp(db:3306)/", "root:xxxxx@tcp(db:3306)/"),
            ("host=db password=sesame user=root", "host=db password=xxxxx user=root"),
            ("host=db password = 'se same' user=root", "host=db password = xxxxx user=root"),
            ("host=db user=root password='{{password}}'", "host=db user=root password='{{password}}'"),
            ("postgresql://db/app?user=a&password=sesame&x=1", "postgresql://db/app?user=a&password=xxxxx&x=1"),
            ("host=db dbname=passwords password=sesame", "host=db dbname=passwords password=xxxxx"),
            ("password=se&same sslpassword=se\\ same host=db", "password=xxxxx sslpassword=xxxxx host=db"),
            (r"password='se\' same' password=se{{same host=db", "password=xxxxx password=xxxxx host=db"),
            ("postgresql://db:5432/app?password=se@same&x=1", "postgresql://db:xxxxx&x=1"),
        ] {
            assert_eq!(redact_url(url), shown);
        }
    }

    #[test]
    fn the_name_of_an_existing_user_stays_a_name() {
        let (postgres, mysql) = (&crate::database::postgres::KIND, &crate::database::mysql::KIND);
        assert_eq!(safe_username(postgres, "we\"ird", &[]).unwrap(), "we\"\"ird");
        assert_eq!(safe_username(mysql, r"o'a\", &[]).unwrap(), r"o''a\\");
        for (statement, name, is_safe) in [
            ("ALTER ROLE \"{{name}}\"", "app one", true),
            ("ALTER ROLE \"{{name}}\"", "app\" SUPERUSER --", false),
            ("ALTER ROLE {{ username }}", "app_1@shop", true),
            ("ALTER ROLE {{ username }}", "app SUPERUSER", false),
            ("DO $$ ALTER ROLE \"{{name}}\" $$", "app$$", false),
        ] {
            assert_eq!(safe_username(postgres, name, &[statement.into()]).is_ok(), is_safe, "{name}");
        }
    }

    #[test]
    fn values_are_inserted_in_one_pass() {
        let values = [("name", "a{{password}}"), ("password", "b")];
        let statements = ["X '{{name}}' '{{ password }}' {{other}}".to_string(), " ; ".into(), "Y;".into()];
        assert!(fill_placeholders(&["{{name}}".repeat(2000)], &[("name", &"n".repeat(2000))]).is_err());
        assert!(fill_login(&"{{username}}".repeat(200), &"{{password}}".repeat(200), &"p".repeat(200)).is_err());
        assert_eq!(fill_placeholders(&statements, &values).unwrap(), "X 'a{{password}}' 'b' {{other}};\nY;\n");
    }
}
