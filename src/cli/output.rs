//! Output of results: tables, JSON, YAML, single fields, warnings.

use std::borrow::Cow;
use std::io::{IsTerminal, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::Serialize;
use serde_json::{Value, json};

use super::context::Context;
use super::env::Brand;
use super::{Failure, Outcome, suggest, table, value};
use crate::client::ApiSecret;
use holdfast_base::text::yaml;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Tables for users.
    Table,
    /// Indented, with sorted keys, like Go's encoder.
    Json,
    /// YAML 1.1.
    Yaml,
    /// Format for people, which only few commands support.
    Pretty,
    /// The unchanged bytes of the answer; only for `read`.
    Raw,
    /// Lines of a `.env` file; only for `kv get`.
    Env,
    /// Only for commands that print rows.
    Csv,
}

pub const SPECIAL_FORMATS: &str =
    "Only \"kv get\" supports -format=env, and only commands that print rows, such as \"report\", -format=csv.";

impl Format {
    pub fn parse(name: &str) -> Result<Format, Failure> {
        match name.to_ascii_lowercase().as_str() {
            "table" => Ok(Format::Table),
            "json" => Ok(Format::Json),
            "yaml" | "yml" => Ok(Format::Yaml),
            "pretty" => Ok(Format::Pretty),
            "raw" => Ok(Format::Raw),
            "env" => Ok(Format::Env),
            "csv" => Ok(Format::Csv),
            _ => {
                let names = ["table", "json", "yaml", "pretty", "raw", "env", "csv"];
                Err(Failure::local(suggest::add_suggestion(
                    format!("Invalid output format: {name}"),
                    name,
                    "-format=",
                    names,
                )))
            }
        }
    }
}

/// The first error of standard output.
static WRITE_ERROR: OnceLock<std::io::Error> = OnceLock::new();

static IS_ONLY_COPY: AtomicBool = AtomicBool::new(false);

pub fn print_line(text: &str) {
    print_text(&format!("{text}\n"));
}

/// Prints to standard output without a further newline.
pub fn print_text(text: &str) {
    print_raw(&if std::io::stdout().is_terminal() { strip_control_chars(text) } else { text.into() });
}

/// Like [`print_text`], but keeps control characters.
pub fn print_raw(text: &str) {
    if !print_bytes(text.as_bytes()) && IS_ONLY_COPY.load(Ordering::Relaxed) {
        print_error(&format!(
            "WARNING! This output could not be written, and the server will not repeat it:\n\n{text}"
        ));
    }
}

/// Returns whether standard output has taken the bytes. [`exit_code`] reports a failure.
pub fn print_bytes(bytes: &[u8]) -> bool {
    let mut stdout = std::io::stdout().lock();
    let written = stdout.write_all(bytes).and_then(|()| stdout.flush());
    written.map_err(|error| WRITE_ERROR.get_or_init(|| error)).is_ok()
}

/// From now on, a text that cannot be printed goes to standard error. Call this before printing keys that exist only once.
pub fn fall_back_to_stderr() {
    IS_ONLY_COPY.store(true, Ordering::Relaxed);
}

/// Returns whether a write has failed, as on a full disk or a closed pipe.
pub fn is_cut_short() -> bool {
    WRITE_ERROR.get().is_some()
}

/// Turns the exit code of a command whose output was cut short into a failure. A reader may close its pipe early.
pub(super) fn exit_code(code: u8) -> u8 {
    match WRITE_ERROR.get() {
        Some(error) if error.kind() != std::io::ErrorKind::BrokenPipe || IS_ONLY_COPY.load(Ordering::Relaxed) => {
            print_error(&format!("Error writing the output: {error}"));
            code.max(super::EXIT_LOCAL)
        }
        _ => code,
    }
}

pub fn print_error(text: &str) {
    let stderr = std::io::stderr();
    let text = if stderr.is_terminal() { strip_control_chars(text) } else { text.into() };
    let _ = writeln!(stderr.lock(), "{text}");
}

/// Removes control characters that a terminal would obey, for example to set the clipboard: the author of a secret
/// must not control the terminal of its reader.
fn strip_control_chars(text: &str) -> Cow<'_, str> {
    let is_command = |c: char| c.is_control() && !matches!(c, '\n' | '\t');
    if !text.contains(is_command) {
        return text.into();
    }
    text.chars().map(|c| if is_command(c) { c.escape_unicode().to_string() } else { c.to_string() }).collect()
}

/// Prints an answer according to `-field` and `-format`.
pub fn print_secret(context: &Context, secret: &ApiSecret) -> Outcome {
    if let Some(name) = context.field() {
        return print_field(context, value::secret_field(secret, name), name, "secret");
    }
    match context.format {
        Format::Table => {
            let warnings = format_warnings(secret.warnings(), &context.brand);
            if !warnings.is_empty() {
                print_error(&warnings);
            }
            let rows = table::secret_rows(secret);
            if !rows.is_empty() {
                print_line(&table::format_key_values(&rows));
            }
            Ok(0)
        }
        _ => print_envelope(context, secret),
    }
}

/// Returns an answer as a table.
pub fn format_secret(secret: &ApiSecret) -> String {
    table::format_key_values(&table::secret_rows(secret))
}

fn print_envelope(context: &Context, secret: &ApiSecret) -> Outcome {
    #[derive(Serialize)]
    struct Envelope<'a> {
        #[serde(flatten)]
        secret: &'a ApiSecret,
        #[serde(skip_serializing_if = "Option::is_none")]
        mount_type: Option<&'a String>,
    }
    let mount_type = Some(&secret.mount_type).filter(|kind| !kind.is_empty() && context.brand.follows_vault());
    print_structured(context, &Envelope { secret, mount_type })
}

/// Prints the answer of a write, or the text `success` if there is no answer.
pub fn print_write_result(context: &Context, answer: Option<&ApiSecret>, success: &str) -> Outcome {
    match answer {
        Some(answer) => print_secret(context, answer),
        None => {
            if context.format == Format::Table {
                print_line(success);
            }
            Ok(0)
        }
    }
}

/// Prints one field, with a newline only on a terminal. `what` is used in the error for a missing field.
pub fn print_field(context: &Context, value: Option<Value>, name: &str, what: &str) -> Outcome {
    let Some(value) = value.filter(|value| !value.is_null()) else {
        return Err(Failure::local(format!("Field {name:?} not present in {what}")));
    };
    let text = match context.format {
        Format::Json => format_json(&value),
        Format::Yaml => yaml::format_document(&value),
        _ => value::format_like_go(&value),
    };
    if std::io::stdout().is_terminal() {
        print_line(text.trim_end_matches('\n'));
    } else {
        print_raw(&text);
    }
    Ok(0)
}

/// Prints rows as a table, as CSV, or as a list of objects.
pub fn print_rows(context: &Context, header: &[String], rows: Vec<Vec<Value>>) -> Outcome {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), String::from);
    match context.format {
        Format::Table => {
            let header = Vec::from_iter(header.iter().map(String::as_str));
            print_line(&table::format_table(
                &header,
                &Vec::from_iter(rows.iter().map(|row| row.iter().map(text).collect())),
            ));
        }
        Format::Csv => {
            // A spreadsheet would run a cell with such a start as a formula.
            let guard = |text: String| {
                if text.starts_with(['=', '+', '-', '@', '\t', '\r']) { format!("'{text}") } else { text }
            };
            let mut writer = csv::Writer::from_writer(Vec::new());
            let lines =
                [header.to_vec()].into_iter().chain(rows.iter().map(|row| row.iter().map(text).map(guard).collect()));
            let written =
                lines.into_iter().try_for_each(|line| writer.write_record(line)).ok().and(writer.into_inner().ok());
            let written = written.ok_or_else(|| Failure::local("could not format the rows as CSV"))?;
            print_text(&String::from_utf8_lossy(&written));
        }
        _ => {
            let objects = rows.into_iter().map(|row| Value::from_iter(header.iter().cloned().zip(row)));
            return print_structured(context, &Vec::from_iter(objects));
        }
    }
    Ok(0)
}

/// Prints as JSON or YAML.
pub fn print_structured(context: &Context, data: &impl Serialize) -> Outcome {
    match context.format {
        Format::Yaml => {
            let value = serde_json::to_value(data).map_err(|error| Failure::local(error.to_string()))?;
            print_line(yaml::format_document(&value).trim_end_matches('\n'));
            Ok(0)
        }
        Format::Pretty => Err(Failure::local("Could not parse output: cannot use the pretty formatter for this type")),
        Format::Raw => Err(Failure::local("This command does not support the -format=raw option.")),
        Format::Env | Format::Csv => Err(Failure::local(SPECIAL_FORMATS)),
        Format::Json | Format::Table => {
            print_line(&format_json(data));
            Ok(0)
        }
    }
}

/// Prints names: one a line below `Keys`, or as a list. An empty list is a failure with the text `none`, unless the
/// server explains it.
pub fn print_list(context: &Context, answer: Option<&ApiSecret>, none: &str) -> Outcome {
    let keys = answer.and_then(|answer| answer.get("keys")).and_then(Value::as_array);
    let Some(keys) = keys.filter(|keys| !keys.is_empty()) else {
        if context.format == Format::Table {
            return match answer.map(ApiSecret::warnings).filter(|warnings| !warnings.is_empty()) {
                Some(why) => {
                    print_error(&format_warnings(why, &context.brand));
                    Ok(0)
                }
                None => Err(Failure::server(none)),
            };
        }
        print_structured(context, &json!({}))?;
        return Ok(super::EXIT_SERVER);
    };
    if context.format != Format::Table {
        return match answer.filter(|_| context.detailed()) {
            Some(answer) => print_envelope(context, answer),
            None => print_structured(context, keys),
        };
    }
    if let Some(answer) = answer.filter(|answer| !answer.warnings().is_empty()) {
        print_error(&format_warnings(answer.warnings(), &context.brand));
    }
    let info = answer.and_then(|answer| answer.get("key_info")).and_then(Value::as_object);
    match info.filter(|_| context.detailed()) {
        Some(info) => print_line(&table::detailed_keys(keys, info)),
        None => {
            let mut rows: Vec<Vec<String>> = keys.iter().map(|key| vec![value::format_like_go(key)]).collect();
            rows.sort();
            print_line(&table::format_table(&["Keys"], &rows));
        }
    }
    Ok(0)
}

/// Returns the warnings as text; empty if there are none.
pub fn format_warnings(warnings: &[String], brand: &Brand) -> String {
    if warnings.is_empty() {
        return String::new();
    }
    let mut text = format!("WARNING! The following warnings were returned from {}:\n\n", brand.product);
    for warning in warnings {
        text.push_str(&wrap_text(&format!("* {warning}"), 2));
        text.push_str("\n\n");
    }
    text.pop();
    text
}

/// Formats JSON like Go's encoder: indented by two spaces, with `<`, `>` and `&` escaped.
pub fn format_json(data: &impl Serialize) -> String {
    let text = serde_json::to_string_pretty(data).unwrap_or_else(|error| error.to_string());
    // These characters occur only within strings.
    text.replace('<', "\\u003c")
        .replace('>', "\\u003e")
        .replace('&', "\\u0026")
        .replace('\u{2028}', "\\u2028")
        .replace('\u{2029}', "\\u2029")
}

/// Wraps text like Vault's client: at most 78 columns including the indent, and lines of similar length.
pub fn wrap_text(text: &str, indent: usize) -> String {
    let pad = " ".repeat(indent);
    let lines = text.split('\n').flat_map(|paragraph| balance_lines(paragraph, LINE_COLUMNS - indent));
    lines.map(|line| format!("{pad}{line}")).collect::<Vec<_>>().join("\n")
}

/// Breaks a paragraph so that the sum of the squared free columns of its lines is smallest. The last line does not
/// count.
fn balance_lines(paragraph: &str, columns: usize) -> Vec<String> {
    let words: Vec<&str> = paragraph.split(' ').collect();
    // For each word: the lowest cost from there on, and the start of the next line.
    let mut best = vec![(0, words.len()); words.len() + 1];
    for first in (0..words.len()).rev() {
        let mut width = 0;
        let mut found = None;
        for next in first + 1..=words.len() {
            width += words[next - 1].chars().count() + usize::from(next > first + 1);
            if width > columns && next > first + 1 {
                break;
            }
            if next == words.len() {
                found = Some((0, next));
                break;
            }
            let cost = columns.saturating_sub(width).pow(2) + best[next].0;
            if found.is_none_or(|(least, _)| cost < least) {
                found = Some((cost, next));
            }
        }
        best[first] = found.unwrap_or((0, words.len()));
    }
    let (mut lines, mut at) = (Vec::new(), 0);
    while at < words.len() {
        lines.push(words[at..best[at].1].join(" "));
        at = best[at].1;
    }
    lines
}

const LINE_COLUMNS: usize = 78;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_have_the_format_of_vaults_client() {
        let brand = Brand::of_program(std::ffi::OsStr::new("bao"));
        let long = "Supplying a custom ID for the token uses the weaker SHA1 hashing instead of the more secure SHA2-256 \
                    HMAC for token obfuscation. SHA1 hashed tokens on the wire leads to less secure lookups.";
        let expected = "WARNING! The following warnings were returned from OpenBao:\n\n  \
                        * Supplying a custom ID for the token uses the weaker SHA1 hashing instead\n  \
                        of the more secure SHA2-256 HMAC for token obfuscation. SHA1 hashed tokens\n  \
                        on the wire leads to less secure lookups.\n";
        assert_eq!(format_warnings(&[long.to_string()], &brand), expected);
    }

    #[test]
    fn control_characters_are_removed() {
        assert_eq!(strip_control_chars("a\tb\nc é"), "a\tb\nc é");
        assert_eq!(strip_control_chars("\u{1b}]52;c;eA==\u{7}\u{9b}2J\r"), "\\u{1b}]52;c;eA==\\u{7}\\u{9b}2J\\u{d}");
    }

    #[test]
    fn wrapped_lines_have_similar_lengths() {
        let text = "* Invalid path for a versioned K/V secrets engine. See the API docs for the appropriate API endpoints to \
                    use. If using the OpenBao CLI, use 'bao kv list' for this operation.";
        let expected = "  * Invalid path for a versioned K/V secrets engine. See the API docs for\n  \
                        the appropriate API endpoints to use. If using the OpenBao CLI, use 'bao kv\n  \
                        list' for this operation.";
        assert_eq!(wrap_text(text, 2), expected);
        let long = "x".repeat(100);
        assert_eq!(wrap_text(&format!("a {long} b\n\nc"), 0), format!("a\n{long}\nb\n\nc"));
        assert_eq!(wrap_text("", 2), "  ");
    }

    #[test]
    fn json_has_the_format_of_go() {
        let expected = "{\n  \"a\": \"\\u003c\\u0026\\u003e\",\n  \"l\": [],\n  \"m\": {}\n}";
        assert_eq!(format_json(&json!({ "m": {}, "l": [], "a": "<&>" })), expected);
    }
}
