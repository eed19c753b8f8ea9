//! Times, in the layouts that Go describes by an example time.

use jiff::Timestamp;

use super::super::value::Value;
use super::{Function, function};
use crate::runtime::UnixTime;

pub const ALL: &[Function] = &[function("timestamp", 0, 1, |machine, a| {
    let now = machine.world.now;
    let text = match a.len() {
        0 => format_time(now, "2006-01-02T15:04:05Z07:00"),
        _ => match a.text(0)? {
            "unix" => now.seconds().to_string(),
            form => format_time(now, form),
        },
    };
    Ok(Value::from(text))
})];

/// Parts of a layout, and the matching part for `strftime`, in UTC. If one part is the start of another, the
/// longer one comes first.
const PARTS: &[(&str, &str)] = &[
    ("January", "%B"),
    ("Jan", "%b"),
    ("Monday", "%A"),
    ("Mon", "%a"),
    ("MST", "UTC"),
    ("2006", "%Y"),
    ("-07:00:00", "+00:00:00"),
    ("-07:00", "+00:00"),
    ("-070000", "+000000"),
    ("-0700", "+0000"),
    ("-07", "+00"),
    ("Z07:00:00", "Z"),
    ("Z07:00", "Z"),
    ("Z070000", "Z"),
    ("Z0700", "Z"),
    ("Z07", "Z"),
    ("__2", "%_j"),
    ("002", "%j"),
    ("01", "%m"),
    ("02", "%d"),
    ("03", "%I"),
    ("04", "%M"),
    ("05", "%S"),
    ("06", "%y"),
    ("15", "%H"),
    ("PM", "%p"),
    ("pm", "%P"),
    ("_2006", "_%Y"),
    ("_2", "%e"),
    ("1", "%-m"),
    ("2", "%-d"),
    ("3", "%-I"),
    ("4", "%-M"),
    ("5", "%-S"),
];

/// Formats a time in UTC by a Go layout: an example that shows the reference time 2006-01-02 15:04:05.
pub fn format_time(now: UnixTime, form: &str) -> String {
    let time = Timestamp::from_nanosecond(i128::from(now.0)).unwrap_or_default();
    let (mut out, mut rest) = (String::new(), form);
    while let Some(first) = rest.chars().next() {
        if let Some((text, length)) = format_fraction(now, rest) {
            out.push_str(&text);
            rest = &rest[length..];
            continue;
        }
        let part = PARTS.iter().find(|(part, _)| {
            // Longer words such as "Month" and "Janet" are not parts of a layout.
            let is_name = matches!(*part, "Jan" | "Mon");
            rest.strip_prefix(part)
                .is_some_and(|after| !(is_name && after.starts_with(|c: char| c.is_ascii_lowercase())))
        });
        match part {
            Some((part, directive)) => {
                out.push_str(&time.strftime(directive).to_string());
                rest = &rest[part.len()..];
            }
            None => {
                out.push(first);
                rest = &rest[first.len_utf8()..];
            }
        }
    }
    out
}

/// Formats the fraction of a second: `.000` has a fixed number of digits, `.999` omits trailing zeros.
fn format_fraction(now: UnixTime, form: &str) -> Option<(String, usize)> {
    let point = form.chars().next().filter(|c| matches!(c, '.' | ','))?;
    let digit = form[1..].chars().next().filter(|c| matches!(c, '0' | '9'))?;
    let count = form[1..].chars().take_while(|c| *c == digit).count();
    if count > 9 || form[1 + count..].starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    let nanos = format!("{:09}", now.0.rem_euclid(1_000_000_000));
    let digits = &nanos[..count];
    let digits = if digit == '9' { digits.trim_end_matches('0') } else { digits };
    Some((if digits.is_empty() { String::new() } else { format!("{point}{digits}") }, count + 1))
}
