//! Prints tables: the columns are four spaces apart, a dashed line is below the header, and empty cells show `n/a`.

use serde_json::{Map, Value};

use super::value::{field_text, format_go_time, format_like_go, human_duration, quoted_list};
use crate::client::ApiSecret;

pub type Row = (String, String);

pub fn format_table(header: &[&str], rows: &[Vec<String>]) -> String {
    let dashes = header.iter().map(|title| "-".repeat(title.len())).collect();
    let mut lines: Vec<Vec<String>> = vec![header.iter().map(|title| title.to_string()).collect(), dashes];
    lines.extend(rows.iter().cloned());
    format_columns(&lines)
}

pub fn format_key_values(rows: &[Row]) -> String {
    let rows: Vec<Vec<String>> = rows.iter().map(|(key, value)| vec![key.clone(), value.clone()]).collect();
    format_table(&["Key", "Value"], &rows)
}

/// Returns a map as a sorted table of `Key` and `Value`.
pub fn format_map(data: &Map<String, Value>) -> String {
    let mut rows: Vec<Row> = data.iter().map(|(key, value)| (key.clone(), format_like_go(value))).collect();
    rows.sort();
    format_key_values(&rows)
}

/// Returns aligned columns without a header.
pub fn format_columns(lines: &[Vec<String>]) -> String {
    let cell = |text: &str| match text.trim() {
        "" => "n/a".to_string(),
        text => text.to_string(),
    };
    // Only a value at the end of a row may have several lines.
    let row = |line: &Vec<String>| {
        let one_line = |at: usize| at == 0 || at + 1 < line.len();
        let cells = line.iter().map(|text| cell(text)).enumerate();
        cells.map(|(at, text)| if one_line(at) { text.replace('\n', "\\n") } else { text }).collect()
    };
    let lines: Vec<Vec<String>> = lines.iter().map(row).collect();
    let width = |column: usize| lines.iter().filter_map(|line| line.get(column)).map(|c| c.chars().count()).max();
    let widths: Vec<usize> = (0..).map_while(width).collect();
    let mut out = Vec::new();
    for line in &lines {
        let mut text = String::new();
        for (at, cell) in line.iter().enumerate() {
            text.push_str(&indent_continuation(cell, text.chars().count()));
            if at + 1 < line.len() {
                text.push_str(&" ".repeat(widths[at] - cell.chars().count() + GAP));
            }
        }
        out.push(text);
    }
    out.join("\n")
}

/// Indents the further lines of a value to its column, if one of them could pass for a row. Lines of PEM cannot, and stay
/// as they are for copying.
fn indent_continuation(value: &str, column: usize) -> String {
    let looks_like_row = |line: &str| line.trim().contains(char::is_whitespace) && !line.starts_with("-----");
    match value.lines().skip(1).any(looks_like_row) {
        true => value.replace('\n', &format!("\n{}", " ".repeat(column))),
        false => value.to_string(),
    }
}

/// Returns `=== Title ===`, as wide as a table of `data` would be if each value had five characters.
pub fn map_header(title: &str, data: &Map<String, Value>) -> String {
    let longest = data.keys().map(String::len).max().unwrap_or(0);
    pad_title(title, longest + GAP + "value".len())
}

/// Returns `=== Title ===`, at least `total` wide if there is space for the signs.
pub fn pad_title(title: &str, total: usize) -> String {
    let mut signs = total.saturating_sub(title.len() + 2);
    if signs == 0 {
        signs = 4;
    }
    let side = "=".repeat(signs.div_ceil(2));
    format!("{side} {title} {side}")
}

/// Returns the rows for an answer; empty if it has no data.
pub fn secret_rows(secret: &ApiSecret) -> Vec<Row> {
    let mut rows = Vec::new();
    let mut add = |key: &str, value: String| rows.push((key.to_string(), value));
    if secret.lease_duration > 0 {
        if secret.lease_id.is_empty() {
            add("refresh_interval", human_duration(secret.lease_duration));
        } else {
            add("lease_id", secret.lease_id.clone());
            add("lease_duration", human_duration(secret.lease_duration));
            add("lease_renewable", secret.renewable.to_string());
        }
    }
    if let Some(auth) = &secret.auth {
        add("token", auth.client_token.clone());
        add("token_accessor", auth.accessor.clone());
        add(
            "token_duration",
            match auth.lease_duration {
                0 => "∞".to_string(),
                seconds => human_duration(seconds),
            },
        );
        add("token_renewable", auth.renewable.to_string());
        add("token_policies", quoted_list(auth.token_policies.as_ref()));
        add("identity_policies", quoted_list(auth.identity_policies.as_ref()));
        add("policies", quoted_list(auth.policies.as_ref()));
        for (key, value) in auth.metadata.iter().flatten() {
            add(&format!("token_meta_{key}"), format_like_go(value));
        }
    }
    if let Some(wrap) = &secret.wrap_info {
        add("wrapping_token:", wrap.token.clone());
        add("wrapping_accessor:", wrap.accessor.clone());
        add("wrapping_token_ttl:", human_duration(wrap.ttl));
        add("wrapping_token_creation_time:", format_go_time(&wrap.creation_time));
        add("wrapping_token_creation_path:", wrap.creation_path.clone());
        if !wrap.wrapped_accessor.is_empty() {
            add("wrapped_accessor:", wrap.wrapped_accessor.clone());
        }
    }
    let mut data: Vec<_> = secret.data.iter().flatten().collect();
    data.sort_by_key(|(key, _)| *key);
    for (key, value) in data {
        add(key, field_text(key, value));
    }
    rows
}

/// Returns a table of names with a column for every field of `info`.
pub fn detailed_keys(keys: &[Value], info: &Map<String, Value>) -> String {
    let mut fields: Vec<&String> = info.values().filter_map(Value::as_object).flat_map(Map::keys).collect();
    fields.sort();
    fields.dedup();
    let header: Vec<&str> = std::iter::once("Keys").chain(fields.iter().map(|field| field.as_str())).collect();
    let rows: Vec<Vec<String>> = keys
        .iter()
        .map(format_like_go)
        .map(|key| {
            let values = fields.iter().map(|field| info.get(&key).and_then(|info| info.get(field.as_str())));
            let cells = values.map(|value| value.map_or_else(String::new, format_like_go)).collect::<Vec<_>>();
            std::iter::once(key.clone()).chain(cells).collect()
        })
        .collect();
    format_table(&header, &rows)
}

const GAP: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn tables_have_the_format_of_vaults_client() {
        let rows =
            vec![("created_time".to_string(), "2026".to_string()), ("deletion_time".to_string(), " ".to_string())];
        let expected = "Key              Value\n---              -----\ncreated_time     2026\ndeletion_time    n/a";
        assert_eq!(format_key_values(&rows), expected);
        let peers = [vec!["n1".into(), "127.0.0.1:18401".into(), "leader".into(), "true".into()]];
        let expected = "Node    Address            State     Voter\n----    -------            -----     -----\n\
                        n1      127.0.0.1:18401    leader    true";
        assert_eq!(format_table(&["Node", "Address", "State", "Voter"], &peers), expected);
    }

    #[test]
    fn a_line_break_makes_no_row() {
        let row = |key: &str, value: &str| format_columns(&[vec![key.to_string(), value.to_string()]]);
        assert_eq!(row("note", "x\npolicies    [root]"), "note    x\n        policies    [root]");
        assert_eq!(row("a\nb", "c"), "a\\nb    c");
        let pem = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----";
        assert_eq!(row("ca", pem), format!("ca    {pem}"));
    }

    #[test]
    fn headers_have_the_format_of_vaults_client() {
        assert_eq!(pad_title("Secret Path", "secret/data/a".len()), "== Secret Path ==");
        assert_eq!(pad_title("Secret Path", "secret/data/b/c".len()), "= Secret Path =");
        assert_eq!(pad_title("Secret Path", 33), "========== Secret Path ==========");
        let data = |value: Value| value.as_object().cloned().unwrap();
        assert_eq!(map_header("Data", &data(json!({ "x": 1 }))), "== Data ==");
        assert_eq!(map_header("Data", &data(json!({ "arr": 1 }))), "=== Data ===");
        assert_eq!(map_header("Version 1", &data(json!({ "deletion_time": 1 }))), "====== Version 1 ======");
        assert_eq!(map_header("Metadata", &data(json!({ "custom_metadata": 1 }))), "======= Metadata =======");
    }

    #[test]
    fn a_token_has_the_format_of_vaults_client() {
        let secret: ApiSecret = serde_json::from_value(json!({ "auth": {
            "client_token": "s.x", "accessor": "a", "lease_duration": 0, "renewable": false,
            "token_policies": ["root"], "policies": ["root"], "metadata": {"a": "b"}
        }}))
        .unwrap();
        let expected = "Key                  Value\n---                  -----\ntoken                s.x\n\
                        token_accessor       a\ntoken_duration       ∞\ntoken_renewable      false\n\
                        token_policies       [\"root\"]\nidentity_policies    []\npolicies             [\"root\"]\n\
                        token_meta_a         b";
        assert_eq!(format_key_values(&secret_rows(&secret)), expected);
    }
}
