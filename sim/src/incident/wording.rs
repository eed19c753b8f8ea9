//! Lists and periods in the words of a report.

use super::period::{Period, format_length};

/// Returns words such as "for 3.0 s". `end` is the end of the journals.
pub fn format_duration_clause(period: Period, end: i64) -> String {
    let length = if period.length() < 100 { "a moment".to_string() } else { format_length(period.length()) };
    if period.to >= end { format!("for {length}, until the journals end") } else { format!("for {length}") }
}

pub fn join_names(names: &[String]) -> String {
    match names.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => names.concat(),
    }
}
