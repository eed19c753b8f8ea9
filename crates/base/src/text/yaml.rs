//! YAML 1.1 in the form that Vault's client prints: keys are sorted, and strings are quoted if a YAML 1.1 reader
//! would take them for other values (`y`, `n`, dates). General libraries for YAML 1.2 do not do that.

use serde_json::Value;

/// Returns a whole document, with a newline at its end.
pub fn format_document(value: &Value) -> String {
    let mut out = String::new();
    match value {
        Value::Object(map) if !map.is_empty() => write_object(map, 0, &mut out),
        Value::Array(values) if !values.is_empty() => write_array(values, 0, &mut out),
        _ => {
            write_scalar(value, 0, &mut out);
            out.push('\n');
        }
    }
    out
}

fn write_object(map: &serde_json::Map<String, Value>, indent: usize, out: &mut String) {
    let mut pairs: Vec<_> = map.iter().collect();
    pairs.sort_by_key(|(key, _)| *key);
    for (at, (key, value)) in pairs.into_iter().enumerate() {
        // The first key of a list's element follows the dash.
        if at > 0 || !out.ends_with("- ") {
            out.push_str(&" ".repeat(indent));
        }
        out.push_str(&format_string(key));
        out.push(':');
        match value {
            Value::Object(map) if !map.is_empty() => {
                out.push('\n');
                write_object(map, indent + 2, out);
            }
            Value::Array(values) if !values.is_empty() => {
                out.push('\n');
                write_array(values, indent, out);
            }
            _ => {
                out.push(' ');
                write_scalar(value, indent + 2, out);
                out.push('\n');
            }
        }
    }
}

fn write_array(values: &[Value], indent: usize, out: &mut String) {
    for (at, value) in values.iter().enumerate() {
        if at > 0 || !out.ends_with("- ") {
            out.push_str(&" ".repeat(indent));
        }
        out.push_str("- ");
        match value {
            Value::Object(map) if !map.is_empty() => write_object(map, indent + 2, out),
            Value::Array(values) if !values.is_empty() => write_array(values, indent + 2, out),
            _ => {
                write_scalar(value, indent + 2, out);
                out.push('\n');
            }
        }
    }
}

/// Removes the zeros at the end of a fraction, which JSON keeps.
fn trim_trailing_zeros(number: String) -> String {
    let is_fraction = number.contains('.') && !number.contains(['e', 'E']);
    if is_fraction { number.trim_end_matches('0').trim_end_matches('.').to_string() } else { number }
}

fn write_scalar(value: &Value, indent: usize, out: &mut String) {
    match value {
        Value::String(text) if fits_literal_block(text) => {
            out.push_str(if text.ends_with('\n') { "|" } else { "|-" });
            for line in text.strip_suffix('\n').unwrap_or(text).split('\n') {
                out.push('\n');
                if !line.is_empty() {
                    out.push_str(&" ".repeat(indent));
                    out.push_str(line);
                }
            }
        }
        Value::String(text) => out.push_str(&format_string(text)),
        Value::Number(number) => out.push_str(&trim_trailing_zeros(number.to_string())),
        other => out.push_str(&other.to_string()),
    }
}

/// Returns whether a text of several lines can be written as a literal block.
fn fits_literal_block(text: &str) -> bool {
    text.contains('\n')
        && !text.starts_with([' ', '\n', '\t'])
        && !text.ends_with("\n\n")
        && text.chars().all(|c| c == '\n' || c == '\t' || is_printable(c))
        && text.split('\n').all(|line| !line.ends_with(' '))
}

fn format_string(text: &str) -> String {
    if is_plain_scalar(text) {
        return text.to_string();
    }
    // Single quotes are used if the text needs quotes only because of its punctuation.
    if !reads_as_non_string(text) && text.chars().all(is_printable) {
        return format!("'{}'", text.replace('\'', "''"));
    }
    // A JSON string is also a YAML string, except for characters that YAML does not allow without an escape.
    let mut out = String::new();
    for c in Value::from(text).to_string().chars() {
        if is_printable(c) { out.push(c) } else { out.push_str(&format!("\\U{:08X}", u32::from(c))) }
    }
    out
}

/// Returns whether a character may appear in a document without an escape (YAML 1.1, section 5.1).
fn is_printable(c: char) -> bool {
    !c.is_control() && !matches!(c, '\u{feff}' | '\u{2028}' | '\u{2029}' | '\u{fffe}' | '\u{ffff}')
}

/// Returns whether a YAML 1.1 reader takes the text without quotes for another value than a string.
fn reads_as_non_string(text: &str) -> bool {
    const WORDS: [&str; 14] =
        ["y", "n", "yes", "no", "on", "off", "true", "false", "null", "~", "<<", "=", ".inf", ".nan"];
    let lower = text.to_ascii_lowercase();
    let numeric = |c: char| c.is_ascii_digit() || matches!(c, '+' | '-' | '.');
    text.is_empty() || WORDS.contains(&lower.as_str()) || looks_numeric(&lower, numeric)
}

/// Returns whether a YAML 1.1 reader takes the text without quotes for exactly this string.
fn is_plain_scalar(text: &str) -> bool {
    !reads_as_non_string(text)
        && text.trim() == text
        && !text.starts_with([
            '-', '?', ':', ',', '[', ']', '{', '}', '#', '&', '*', '!', '|', '>', '\'', '"', '%', '@', '`',
        ])
        && !text.contains(": ")
        && !text.contains(" #")
        && !text.ends_with(':')
        && text.chars().all(is_printable)
}

/// Returns whether the text looks like a number of any kind, a date, a time or a sexagesimal number.
fn looks_numeric(lower: &str, numeric: impl Fn(char) -> bool) -> bool {
    if !lower.starts_with(numeric) || !lower.contains(|c: char| c.is_ascii_digit() || lower.contains("inf")) {
        return false;
    }
    let date = lower.len() >= 8 && lower.as_bytes()[..4].iter().all(u8::is_ascii_digit) && lower.as_bytes()[4] == b'-';
    let digits = lower.trim_start_matches(['+', '-']);
    let hex = digits.strip_prefix("0x").or(digits.strip_prefix("0b")).or(digits.strip_prefix("0o"));
    let prefixed = hex.is_some_and(|rest| rest.chars().all(|c| c.is_ascii_hexdigit() || c == '_'));
    let dots = lower.matches('.').count() <= 1;
    let decimal = dots && lower.chars().all(|c| c.is_ascii_digit() || matches!(c, '+' | '-' | '.' | 'e' | '_' | ':'));
    let dated = date && lower.chars().all(|c| c.is_ascii_digit() || "-:.tz +".contains(c));
    prefixed || decimal || dated
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn yaml_has_the_form_of_vaults_client() {
        let value = json!({
            "n": 1, "y": "two", "version": "2.7.2", "at": "2026-11-24T22:56:12.04Z", "e": "", "nul": null, "d": "0s",
            "m": {"x": [1, "a", null], "o": {}}, "servers": [{"address": "127.0.0.1:18401", "voter": true}],
            "num": "12", "t": "a: b", "p": "a\nb\n"
        });
        let expected = "at: \"2026-11-24T22:56:12.04Z\"\nd: 0s\ne: \"\"\nm:\n  o: {}\n  x:\n  - 1\n  - a\n  - null\n\
                        \"n\": 1\nnul: null\nnum: \"12\"\np: |\n  a\n  b\nservers:\n- address: 127.0.0.1:18401\n  \
                        voter: true\nt: 'a: b'\nversion: 2.7.2\n\"y\": two\n";
        assert_eq!(format_document(&value), expected);
    }

    proptest::proptest! {
        #[test]
        fn yaml_decodes_to_the_encoded_value(texts in proptest::collection::vec(".{0,12}|[-0-9.:eE_+ a-z\n#]{0,8}", 0..5)) {
            let value = json!({ "l": texts, "m": { "k": texts } });
            let back: Value = serde_yaml_ng::from_str(&format_document(&value)).unwrap();
            proptest::prop_assert_eq!(back, value);
        }
    }
}
