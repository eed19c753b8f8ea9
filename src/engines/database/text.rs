//! Texts for statements: user names, passwords and their placeholders; and the request fields that hold them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::server::Kind;
use crate::engines::template::{self, Values};
use crate::logical::{Error, Request, Result};
use crate::runtime::{Entropy, UnixTime};
use crate::text::json::{JsonError, parse_field};

/// Generates the name of a new user from a template. An empty template selects the default of the database type.
///
/// # Errors
/// If the template is invalid, or generates a name that the database would truncate or misread.
pub(super) fn username(
    kind: &Kind,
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
    let name = template::name(template, &Values { fields: &fields, entropy, now }).map_err(unfit)?;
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

/// Joins the statements to one text, with placeholders replaced by their values.
pub(super) fn fill(statements: &[String], values: &[(&str, &str)]) -> String {
    let each = statements.iter().map(|text| text.trim().trim_end_matches(';').trim_end());
    let text: String = each.filter(|text| !text.is_empty()).map(|text| format!("{text};\n")).collect();
    // In a single pass, so that a placeholder within a value stays as it is.
    let (mut filled, mut rest) = (String::with_capacity(text.len()), text.as_str());
    while let Some((before, after)) = rest.split_once("{{") {
        filled.push_str(before);
        let value = after.split_once("}}").and_then(|(name, after)| {
            let (_, value) = values.iter().find(|(known, _)| *known == name.trim())?;
            Some((value, after))
        });
        match value {
            Some((value, after)) => {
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
    filled
}

/// Does the same as [`fill`], but uses the statement `usual` if the list is empty.
pub(super) fn fill_or(statements: &[String], usual: &str, values: &[(&str, &str)]) -> String {
    if statements.is_empty() { fill(&[usual.to_string()], values) } else { fill(statements, values) }
}

/// Reads statements from a request: a list, or one text that is not split at commas. The text may be a
/// JSON list or base64.
pub(super) fn statements(request: &Request, field: &str) -> Result<Option<Vec<String>>> {
    let Some(Value::String(text)) = request.data.get(field) else { return request.list(field) };
    let decoded = STANDARD.decode(text.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let text = decoded.unwrap_or_else(|| text.clone());
    Ok(Some(match parse_field::<Vec<String>>(&text) {
        Ok(list) => list,
        Err(_) if text.trim().is_empty() => Vec::new(),
        Err(JsonError::Syntax(_)) => vec![text],
        Err(limit) => return Err(Error::field(field, &limit.to_string())),
    }))
}

/// Returns the text of a required setting: from the request, else the earlier one.
pub(super) fn needed(request: &Request, field: &str, before: &str) -> Result<String> {
    let text = request.text(field)?.unwrap_or_else(|| before.to_string());
    if text.is_empty() { Err(Error::invalid(format!("missing {field}"))) } else { Ok(text) }
}

/// Reads the password policy from the field `credential_config`.
pub(super) fn password_policy(request: &Request, before: String) -> Result<String> {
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

/// Returns the connection string with its password hidden.
pub(super) fn without_password(url: &str) -> String {
    const HIDDEN: &str = "xxxxx";
    let hide = |password: &str| if password.contains("{{") { password.to_string() } else { HIDDEN.to_string() };
    let (scheme, rest) = url.split_once("://").map_or(("", url), |(scheme, rest)| (scheme, rest));
    let scheme = if scheme.is_empty() { String::new() } else { format!("{scheme}://") };
    let mut shown = match rest.rsplit_once('@') {
        Some((login, place)) => match login.split_once(':') {
            Some((user, password)) => format!("{scheme}{user}:{}@{place}", hide(password)),
            None => url.to_string(),
        },
        None => url.to_string(),
    };
    // `password=...` among the keywords, or among the parameters of a URL.
    if let Some(at) = shown.find("password") {
        let begin = at + "password".len();
        if let Some(value) = shown[begin..].trim_start().strip_prefix('=').map(str::trim_start) {
            let begin = shown.len() - value.len();
            let end = match value.strip_prefix('\'') {
                Some(quoted) => quoted.find("' ").map_or(value.len(), |end| end + 2),
                None => value.find([' ', '&']).unwrap_or(value.len()),
            };
            let hidden = hide(&value[..end]);
            shown.replace_range(begin..begin + end, &hidden);
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_hidden() {
        for (url, shown) in [
            ("postgresql://{{username}}:{{password}}@db/app", "postgresql://{{username}}:{{password}}@db/app"),
            ("postgresql://root:sesame@db/app", "postgresql://root:xxxxx@db/app"),
            ("postgresql://root:se:s@me@db/app?x=1", "postgresql://root:xxxxx@db/app?x=1"),
            ("root:sesame@tcp(db:3306)/", "root:xxxxx@tcp(db:3306)/"),
            ("host=db password=sesame user=root", "host=db password=xxxxx user=root"),
            ("host=db password = 'se same' user=root", "host=db password = xxxxx user=root"),
            ("host=db user=root password='{{password}}'", "host=db user=root password='{{password}}'"),
            ("postgresql://db/app?user=a&password=sesame&x=1", "postgresql://db/app?user=a&password=xxxxx&x=1"),
        ] {
            assert_eq!(without_password(url), shown);
        }
    }

    #[test]
    fn values_are_inserted_in_one_pass() {
        let values = [("name", "a{{password}}"), ("password", "b")];
        let statements = ["X '{{name}}' '{{ password }}' {{other}}".to_string(), " ; ".into(), "Y;".into()];
        assert_eq!(fill(&statements, &values), "X 'a{{password}}' 'b' {{other}};\nY;\n");
    }
}
