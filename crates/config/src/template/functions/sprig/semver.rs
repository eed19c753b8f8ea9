//! Semantic versions (<https://semver.org>), and constraints such as `>=1.2 <2 || ~3.1`.

use std::cmp::Ordering;

use crate::template::functions::{Args, Function, Result, function};
use crate::template::{Record, Value};

/// Name of the record for a version.
pub const VERSION: &str = "a version";

/// Maximum length of a version or a constraint, in bytes.
const LENGTH_MAX: usize = 1024;

pub const ALL: &[Function] = &[
    function("sprig_semver", 1, 1, |_, a| version_to_value(a.text(0)?)),
    function("sprig_semverCompare", 2, 2, |_, a| {
        let (constraint, version) = (a.text(0)?, Version::parse(a.text(1)?)?);
        let alternatives = constraint.split("||").map(|all| satisfies_all(&version, all));
        let results = (constraint.len() <= LENGTH_MAX).then(|| alternatives.collect::<Option<Vec<bool>>>()).flatten();
        Ok(results.ok_or("expected a constraint such as \">=1.2\"")?.contains(&true).into())
    }),
];

/// Calls a method of a version.
pub fn call_method(record: &Record, name: &str, a: Args<'_>) -> Result<Option<Value>> {
    let text = |record: &Record| record.field("String").map(Value::to_text).unwrap_or_default();
    let own = text(record);
    let version = Version::parse(&own)?;
    let order = || match a.value(0) {
        Value::Record(other) if other.name == VERSION => Ok(version.compare(&Version::parse(&text(other))?)),
        _ => a.type_error(0, "a version from sprig_semver"),
    };
    let [major, minor, patch] = version.numbers.map(i128::from);
    Ok(Some(match (name, a.len()) {
        ("Compare", 1) => Value::Int(order()? as i64),
        ("Equal", 1) => order()?.is_eq().into(),
        ("LessThan", 1) => order()?.is_lt().into(),
        ("LessThanEqual", 1) => order()?.is_le().into(),
        ("GreaterThan", 1) => order()?.is_gt().into(),
        ("GreaterThanEqual", 1) => order()?.is_ge().into(),
        ("IncMajor", 0) => version_to_value(&format!("{}.0.0", major + 1))?,
        ("IncMinor", 0) => version_to_value(&format!("{major}.{}.0", minor + 1))?,
        // The next version after a prerelease is its release.
        ("IncPatch", 0) => {
            version_to_value(&format!("{major}.{minor}.{}", patch + i128::from(version.prerelease.is_empty())))?
        }
        _ => return Ok(None),
    }))
}

fn version_to_value(original: &str) -> Result<Value> {
    let Version { numbers: [major, minor, patch], prerelease, metadata, .. } = Version::parse(original)?;
    let mut text = format!("{major}.{minor}.{patch}");
    for (mark, part) in [('-', prerelease), ('+', metadata)] {
        if !part.is_empty() {
            text = format!("{text}{mark}{part}");
        }
    }
    let fields = vec![
        ("String", text.as_str().into()),
        ("MarshalJSON", text.into()),
        ("Major", major.into()),
        ("Minor", minor.into()),
        ("Patch", patch.into()),
        ("Prerelease", prerelease.into()),
        ("Metadata", metadata.into()),
        ("Original", original.into()),
    ];
    Ok(Value::record(VERSION, fields))
}

struct Version<'a> {
    /// Major, minor and patch; 0 for those that are left open.
    numbers: [i64; 3],
    /// How many of the numbers are given: 2 for `1.2` and `1.2.x`.
    given: usize,
    prerelease: &'a str,
    metadata: &'a str,
}

impl<'a> Version<'a> {
    fn parse(text: &'a str) -> Result<Version<'a>> {
        Version::parse_with(text, &[]).ok_or_else(|| "expected a version such as 1.2.3".into())
    }

    /// Reads a version in which one of the `wildcards` may stand for a number.
    fn parse_with(text: &'a str, wildcards: &[&str]) -> Option<Version<'a>> {
        let is_identifier =
            |word: &str| !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        let split_off = |text: &'a str, mark: char| match text.split_once(mark) {
            Some((before, after)) => after.split('.').all(is_identifier).then_some((before, after)),
            None => Some((text, "")),
        };
        let (rest, metadata) = split_off(Some(text).filter(|text| text.len() <= LENGTH_MAX)?, '+')?;
        let (rest, prerelease) = split_off(rest.strip_prefix('v').unwrap_or(rest), '-')?;
        let mut version = Version { numbers: [0; 3], given: 0, prerelease, metadata };
        for word in rest.split('.').take_while(|word| !wildcards.contains(word)) {
            *version.numbers.get_mut(version.given)? = word.parse().ok()?;
            version.given += 1;
        }
        Some(version)
    }

    fn compare(&self, other: &Version<'_>) -> Ordering {
        // A release comes after its prereleases. In these, numbers come before words.
        let key = |version: &Version<'_>| {
            let words = version.prerelease.split('.').map(|word| word.parse::<u64>().map_err(|_| word.to_string()));
            (version.numbers, version.prerelease.is_empty(), words.collect::<Vec<_>>())
        };
        key(self).cmp(&key(other))
    }
}

/// Returns whether the version satisfies all constraints of a text without `||`, or `None` if the text is invalid.
fn satisfies_all(version: &Version<'_>, text: &str) -> Option<bool> {
    const OPERATORS: [char; 6] = ['=', '!', '<', '>', '~', '^'];
    let mut words = text.split([' ', '\t', ',']).filter(|word| !word.is_empty()).peekable();
    let mut constraints = Vec::new();
    while let Some(word) = words.next() {
        let (operator, bound) = word.split_at(word.len() - word.trim_start_matches(OPERATORS).len());
        let bound = if bound.is_empty() { words.next()? } else { bound };
        match words.next_if_eq(&"-") {
            Some(_) => constraints.extend([(">=", bound), ("<=", words.next()?)]),
            None => constraints.push((operator, bound)),
        }
    }
    // A prerelease satisfies the constraints only if one of them names a prerelease.
    let (mut is_satisfied, mut is_eligible) = (true, version.prerelease.is_empty());
    for (operator, bound) in &constraints {
        let bound = Version::parse_with(bound, &["x", "X", "*"])?;
        is_satisfied &= satisfies(version, operator, &bound)?;
        is_eligible |= !bound.prerelease.is_empty();
    }
    (!constraints.is_empty()).then_some(is_satisfied && is_eligible)
}

/// Returns whether the version satisfies one constraint, or `None` for an unknown operator.
fn satisfies(version: &Version<'_>, operator: &str, bound: &Version<'_>) -> Option<bool> {
    let order = version.compare(bound);
    let order_of_first = |count: usize| version.numbers[..count].cmp(&bound.numbers[..count]);
    // A bound such as `1.2` stands for all versions that begin with these numbers.
    let is_range = matches!(bound.given, 1 | 2);
    let order_to_range = if is_range { order_of_first(bound.given) } else { order };
    let keeps_first = |count: usize| order.is_ge() && order_of_first(count).is_eq();
    Some(match operator {
        "" | "=" if bound.given == 3 => order.is_eq(),
        "" | "=" => keeps_first(bound.given),
        "!=" => order_to_range.is_ne(),
        ">" => order_to_range.is_gt(),
        ">=" | "=>" => order.is_ge(),
        "<" => order.is_lt(),
        "<=" | "=<" if bound.given == 0 => order_of_first(2).is_le(),
        "<=" | "=<" => order_to_range.is_le(),
        "~" | "~>" if bound.numbers == [0; 3] && !is_range => order.is_ge(),
        "~" | "~>" => keeps_first(bound.given.min(2)),
        // The first number that is not zero stays.
        "^" => {
            let first = bound.numbers.iter().position(|number| *number > 0);
            keeps_first(first.map_or(if is_range { bound.given } else { 3 }, |at| at + 1))
        }
        _ => return None,
    })
}
