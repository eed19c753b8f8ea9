//! Prints the report of a restore.

use serde_json::Value;

use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{Outcome, table};
use holdfast_base::runtime::UnixTime;

/// Number of names that are printed for each kind of object and change.
const NAMES_MAX: usize = 10;

/// The server's words for a change, with their headings.
const CHANGES: [(&str, &str); 3] =
    [("added", "Would come back"), ("changed", "Would change"), ("removed", "Would be removed")];

/// Prints to the error output, because scripts expect no output of a restore.
pub(super) fn show_result(context: &Context, answer: &Value) {
    let report = &answer["data"];
    if let Some(origin) = describe_report(context, report) {
        output::print_error(&format!("Restored {origin}."));
    }
    if let (Some(node), Some(file)) = (report["undo_node"].as_str(), report["undo_file"].as_str()) {
        let lifetime = if report["undo_file_kept"] == true { "until you delete it" } else { "for seven days" };
        output::print_error(&format!("The replaced data stays {lifetime} in {file} on {node}."));
        let name = file.rsplit('/').next().unwrap_or(file);
        output::print_error(&match report["seals"] == true {
            true => "To undo this restore, start a new cluster from that file with `server -restore`.".into(),
            false => format!("To undo this restore, run `holdfast operator raft snapshot restore -undo={name}`."),
        });
    }
    show_warnings(answer);
}

pub(super) fn show_warnings(answer: &Value) {
    for warning in answer["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        // A warning has names that any user can choose.
        output::print_error(&format!("WARNING! {}", warning.replace(char::is_control, "?")));
    }
}

fn describe_report(context: &Context, report: &Value) -> Option<String> {
    Some(describe_origin(context, report["cluster_id"].as_str()?, UnixTime::parse_rfc3339(report["time"].as_str()?)?))
}

pub(super) fn describe_origin(context: &Context, cluster_id: &str, time: UnixTime) -> String {
    format!("the data of the cluster {cluster_id:?} at {}", time.format_with_age(context.runtime.clock.now()))
}

pub(super) fn show_changes(context: &Context, report: &Value) -> Outcome {
    if context.format != Format::Table {
        return output::print_structured(context, report);
    }
    if let Some(origin) = describe_report(context, report) {
        output::print_error(&format!("The snapshot has {origin}.\n"));
    }
    // The server cannot read the names in a snapshot with other keys.
    let changes = match report["objects"].is_array() && report["seals"] != true {
        true => format_objects(&report["objects"]),
        false => format_key_counts(&report["changes"]),
    };
    output::print_line(changes.as_deref().unwrap_or("Nothing would change."));
    if report["seals"] == true {
        output::print_line("\nAll nodes would be sealed: unseal them with the unseal keys of the snapshot.");
    }
    Ok(0)
}

/// Returns `None` if there are no rows.
fn format_objects(rows: &Value) -> Option<String> {
    let mut lines = Vec::new();
    for (change, heading) in CHANGES {
        let mut rows = rows.as_array()?.iter().filter(|row| row["change"] == change).peekable();
        lines.extend(rows.peek().map(|_| format!("{heading}:")));
        for row in rows {
            let mut left = row["count"].as_u64()?;
            lines.push(format!("  {} ({left})", row["kind"].as_str()?));
            for entry in row["names"].as_array()?.iter().take(NAMES_MAX) {
                // Any user can choose a name, so it must not control the operator's terminal.
                let (name, count) = (entry["name"].as_str()?.replace(char::is_control, "?"), entry["count"].as_u64()?);
                lines.push(if count == 1 { format!("    {name}") } else { format!("    {name} ({count})") });
                left = left.saturating_sub(count);
            }
            lines.extend((left > 0).then(|| format!("    and {left} more: see -format=json")));
        }
    }
    (!lines.is_empty()).then(|| lines.join("\n"))
}

fn format_key_counts(changes: &Value) -> Option<String> {
    let row = |change: &Value| {
        let count = |name: &str| change[name].to_string();
        vec![change["name"].as_str().unwrap_or_default().to_string(), count("back"), count("changed"), count("gone")]
    };
    let rows: Vec<Vec<String>> = changes.as_array()?.iter().map(row).collect();
    (!rows.is_empty()).then(|| table::format_table(&["Keys of", CHANGES[0].1, CHANGES[1].1, CHANGES[2].1], &rows))
}
