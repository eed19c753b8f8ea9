//! The result of a run: its answers, its records, and the accounts at the services. Two runs draw other ids and reach
//! their lines at other times, so the comparison replaces each random text by the place of its first appearance.

use std::collections::BTreeMap;

use holdfast_base::runtime::UnixTime;
use serde_json::Value;

/// Named values, in the order of the script.
#[derive(Clone, Default)]
pub struct Observation(Vec<(String, Value)>);

/// The first difference between two observations.
pub struct Difference {
    /// The number of equal values before it.
    pub position: usize,
    pub text: String,
}

/// Fields that are no part of the result. The texts of errors and warnings may have ids and times.
const IGNORED_FIELDS: [&str; 4] = ["request_id", "errors", "warnings", "error"];

/// Fields with the seconds until an expiry, which are compared in hours.
const COUNTDOWNS: [&str; 4] = ["ttl", "lease_duration", "expires_in", "secret_id_ttl"];

/// Larger numbers are times.
const NUMBER_MAX: f64 = 1e9;

impl Observation {
    pub fn add(&mut self, name: impl Into<String>, value: Value) {
        self.0.push((name.into(), value));
    }

    /// Compares the values whose names `is_compared` accepts. Texts that appear in `script` are not random.
    pub fn find_difference(
        &self,
        other: &Observation,
        script: &str,
        is_compared: &dyn Fn(&str) -> bool,
    ) -> Option<Difference> {
        let [own, other] = [self, other].map(|observation| observation.normalise(script, is_compared));
        let position = (0..own.len().max(other.len())).find(|at| own.get(*at) != other.get(*at))?;
        let text = match (own.get(position), other.get(position)) {
            (Some((name, own)), Some((other_name, other))) if name == other_name => {
                format!("{name} has {:?} instead of {:?}", without(own, other), without(other, own))
            }
            (own, other) => format!("there is {:?} instead of {:?}", own.map(|own| own.0), other.map(|other| other.0)),
        };
        Some(Difference { position, text })
    }

    /// Returns each value as sorted lines `PATH=VALUE`, because lists may be in the order of random ids.
    fn normalise(&self, script: &str, is_compared: &dyn Fn(&str) -> bool) -> Vec<(&str, Vec<String>)> {
        let mut normaliser = Normaliser { script, places: Some(BTreeMap::new()), place: "", lines: Vec::new() };
        let mut values = Vec::new();
        for (name, value) in self.0.iter().filter(|(name, _)| is_compared(name)) {
            normaliser.place = name;
            normaliser.add("", "", value);
            normaliser.lines.sort();
            values.push((name.as_str(), std::mem::take(&mut normaliser.lines)));
        }
        values
    }
}

/// Returns a value as lines without times, but with its random texts.
pub fn exact_lines(value: &Value) -> Vec<String> {
    let mut normaliser = Normaliser { script: "", places: None, place: "", lines: Vec::new() };
    normaliser.add("", "", value);
    normaliser.lines.sort();
    normaliser.lines
}

/// Returns the first lines of `lines` that `others` lacks, or has less often.
pub fn without<'a>(lines: &'a [String], others: &[String]) -> Vec<&'a str> {
    let count = |all: &[String], line: &String| all.iter().filter(|other| *other == line).count();
    let mut surplus: Vec<&str> =
        lines.iter().filter(|line| count(lines, line) > count(others, line)).map(String::as_str).collect();
    surplus.dedup();
    surplus.truncate(6);
    surplus
}

struct Normaliser<'a> {
    script: &'a str,
    /// The place at which each random text first appeared; `None` keeps these texts.
    places: Option<BTreeMap<&'a str, &'a str>>,
    place: &'a str,
    lines: Vec<String>,
}

impl<'a> Normaliser<'a> {
    fn add(&mut self, path: &str, field: &str, value: &'a Value) {
        let text = match value {
            Value::Object(fields) => {
                for (name, value) in fields.iter().filter(|(name, _)| !IGNORED_FIELDS.contains(&name.as_str())) {
                    let inner = format!("{path}.{}", self.replace_random(name));
                    self.add(&inner, name, value);
                }
                return;
            }
            Value::Array(items) => return items.iter().for_each(|item| self.add(path, field, item)),
            // These fields are plain words, which no pattern may hide.
            Value::String(text) if field == "shapes" => text.clone(),
            // A short id may have only small letters by chance.
            Value::String(text) if !text.is_empty() && (field == "id" || field.ends_with("accessor")) => {
                self.place_of(text)
            }
            Value::String(text) => self.replace_random(text),
            Value::Number(number) => match number.as_f64().unwrap_or_default() {
                seconds if seconds >= NUMBER_MAX => "<time>".to_string(),
                seconds if seconds > 0.0 && COUNTDOWNS.contains(&field) => {
                    format!("{}h", ((seconds + 3000.0) / 3600.0).floor())
                }
                _ => number.to_string(),
            },
            Value::Bool(_) | Value::Null => value.to_string(),
        };
        self.lines.push(format!("{path}={text}"));
    }

    fn replace_random(&mut self, text: &'a str) -> String {
        let is_small_number = text.len() <= 3 && text.bytes().all(|byte| byte.is_ascii_digit());
        let is_word = !text.bytes().skip(1).any(|byte| byte.is_ascii_digit() || byte.is_ascii_uppercase());
        if UnixTime::parse_rfc3339(text).is_some() {
            "<time>".to_string()
        } else if is_small_number || is_word && !text.starts_with("auth_") || self.script.contains(text) {
            text.to_string()
        } else {
            self.place_of(text)
        }
    }

    fn place_of(&mut self, text: &'a str) -> String {
        let Some(places) = &mut self.places else { return text.to_string() };
        format!("<from {}>", places.entry(text).or_insert(self.place))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn difference(one: [Value; 2], other: [Value; 2]) -> Option<String> {
        let [one, other] =
            [one, other].map(|[first, second]| Observation(vec![("a".into(), first), ("b".into(), second)]));
        one.find_difference(&other, "v1 v2", &|_| true).map(|difference| difference.text)
    }

    #[test]
    fn ids_times_and_orders_may_differ() {
        let one = [json!({ "id": "x7", "ttl": 7200 }), json!({ "keys": ["ann", "x7"], "at": "2026-01-05T00:00:01Z" })];
        let other =
            [json!({ "id": "q9", "ttl": 7190 }), json!({ "keys": ["q9", "ann"], "at": "2026-01-05T00:00:09Z" })];
        assert_eq!(difference(one, other), None);
    }

    #[test]
    fn another_object_or_value_is_a_difference() {
        let found = difference([json!("x7"), json!("x7")], [json!("q9"), json!("r8")]);
        assert_eq!(found.as_deref(), Some(r#"b has ["=<from a>"] instead of ["=<from b>"]"#));
        assert!(difference([json!("v1"), json!([1, 1])], [json!("v2"), json!([1, 1])]).is_some());
        assert!(difference([json!("v1"), json!([1, 1])], [json!("v1"), json!([1])]).is_some());
    }
}
