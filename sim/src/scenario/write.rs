//! Writes scenarios as text, with the keys in the usual order. Drawn, drafted and shrunk scenarios use it.

use toml::{Table, Value};

/// Returns the text of a scenario. The key `#` of a step or of the scenario becomes a comment before it.
pub fn format_scenario(scenario: &Table) -> String {
    let mut out = format_comment(scenario);
    for (key, value) in ordered_entries(scenario, HEAD) {
        if !matches!(value, Value::Table(_)) && !["step", "#"].contains(&key) {
            out += &format!("{key} = {}\n", format_inline(value));
        }
    }
    for (key, value) in ordered_entries(scenario, HEAD) {
        let Value::Table(table) = value else { continue };
        out += &format!("\n[{key}]\n");
        ordered_entries(table, LOAD)
            .into_iter()
            .for_each(|(key, value)| out += &format!("{key} = {}\n", format_inline(value)));
    }
    for step in steps(scenario) {
        out += &format!("\n{}[[step]]\n", format_comment(step));
        for (key, value) in ordered_entries(step, STEP).into_iter().filter(|(key, _)| *key != "#") {
            match value {
                // One line for each step, as in files that people write.
                Value::Array(steps) if ["steps", "rival"].contains(&key) => {
                    let steps: String = steps.iter().map(|step| format!("    {},\n", format_inline(step))).collect();
                    out += &format!("{key} = [\n{steps}]\n");
                }
                value => out += &format!("{key} = {}\n", format_inline(value)),
            }
        }
    }
    out
}

pub fn steps(scenario: &Table) -> impl Iterator<Item = &Table> {
    let steps = scenario.get("step").and_then(Value::as_array);
    steps.into_iter().flatten().filter_map(Value::as_table)
}

/// Returns a step with `kind` as its `do` and with these keys.
pub fn build_step(kind: &str, keys: &[(&str, &str)]) -> Table {
    let keys = keys.iter().copied().chain([("do", kind)]);
    keys.map(|(key, value)| (key.to_string(), Value::from(value))).collect()
}

fn format_comment(table: &Table) -> String {
    let text = table.get("#").and_then(Value::as_str).unwrap_or_default();
    // The line `#:schema` is for editors, and has no space.
    text.lines().map(|line| format!("#{}{line}\n", if line.starts_with(':') { "" } else { " " })).collect()
}

/// Returns the entries of a table: first those in `first`, in that order, then the others.
fn ordered_entries<'a>(table: &'a Table, first: &[&str]) -> Vec<(&'a str, &'a Value)> {
    let rank = |key: &str| first.iter().position(|known| *known == key).unwrap_or(first.len());
    let mut entries: Vec<(&str, &Value)> = table.iter().map(|(key, value)| (key.as_str(), value)).collect();
    entries.sort_by_key(|(key, _)| rank(key));
    entries
}

fn format_inline(value: &Value) -> String {
    match value {
        Value::Table(table) => {
            let entries: Vec<String> = ordered_entries(table, STEP)
                .into_iter()
                .map(|(key, value)| format!("{key} = {}", format_inline(value)))
                .collect();
            format!("{{ {} }}", entries.join(", "))
        }
        Value::Array(values) => format!("[{}]", values.iter().map(format_inline).collect::<Vec<_>>().join(", ")),
        value => value.to_string(),
    }
}

const HEAD: &[&str] = &[
    "name",
    "about",
    "nodes",
    "sites",
    "bare",
    "self_init",
    "kms",
    "dr_kms",
    "limit",
    "latency_max",
    "log_kept",
    "performance_multiplier",
    "audit",
    "old_release",
    "old_version",
    "stalls",
];
const LOAD: &[&str] = &[
    "clients",
    "keys",
    "policies",
    "mounts",
    "newest",
    "read_percent",
    "cas_percent",
    "subscribers",
    "agents",
    "requesters",
    "plugin_clients",
];
const STEP: &[&str] = &["do", "times", "site", "who", "from", "to", "image", "for", "within", "steps", "as"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_written_scenario_reads_the_same() {
        for path in super::super::list_all() {
            let (_, text) = super::super::read_text(&path.display().to_string(), 1).unwrap();
            let table: Table = text.parse().unwrap();
            let written = format_scenario(&table);
            assert_eq!(written.parse::<Table>().unwrap(), table, "{written}");
        }
    }

    #[test]
    fn a_comment_is_written_before_its_step() {
        let mut crash = build_step("crash", &[("who", "n1"), ("as", "dead")]);
        crash.insert("#".into(), "12:00:01 n1 is gone".into());
        let mut scenario: Table = "name = \"x\"\nabout = \"y\"".parse().unwrap();
        scenario.insert("step".into(), Value::Array(vec![crash.into()]));
        let expected = "name = \"x\"\nabout = \"y\"\n\n# 12:00:01 n1 is gone\n[[step]]\ndo = \"crash\"\nwho = \"n1\"\nas = \"dead\"\n";
        assert_eq!(format_scenario(&scenario), expected);
    }
}
