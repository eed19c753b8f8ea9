//! `.env` files. Nothing in them is expanded.
//!
//! The libraries for this format expand `$NAME`, and take quotes and backslashes out of unquoted values. That alters a
//! password, so the grammar is one expression here.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::{Captures, Regex};

static LINE: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r#"(?x)\A[\ \t]*
        (?: (?:export[\ \t]+)? (?<name>[A-Za-z_][A-Za-z0-9_.-]*) [\ \t]* =
            (?: [\ \t]* (?: '(?<single>[^']*)' | "(?<double>(?s:[^"\\]|\\.)*)" | (?<bare>[^'"`“‘\#\s][^\r\n]*?) ) )?
            (?: [\ \t]+ \#[^\r\n]* | [\ \t]* )
          | (?:\#[^\r\n]*)? )
        (?<end>\r?\n|\z)"#;
    Regex::new(pattern).expect("a valid expression")
});

static ESCAPE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r#"\\([nrt"\\$`])"#).expect("a valid expression"));

/// Returns the variables of a file. An error names the line, but shows no value.
pub fn parse(text: &str) -> Result<BTreeMap<String, String>, String> {
    let (mut variables, mut rest, mut number) = (BTreeMap::new(), text, 1);
    while !rest.is_empty() {
        let line = LINE.captures(rest).ok_or_else(|| {
            format!(
                "line {number}: expected NAME=value. A value that begins with # or a quote must be in a pair of quotes"
            )
        })?;
        if let Some(name) = line.name("name").map(|name| name.as_str()) {
            let value = value_of(&line);
            if variables.insert(name.to_string(), value.clone()).is_some_and(|earlier| earlier != value) {
                return Err(format!("line {number}: {name} has another value above"));
            }
        }
        number += line[0].matches('\n').count();
        rest = &rest[line[0].len()..];
    }
    Ok(variables)
}

fn value_of(line: &Captures<'_>) -> String {
    let found = ["single", "double", "bare"].into_iter().find_map(|kind| line.name(kind));
    let value = found.map_or("", |value| value.as_str());
    // An editor that ends the entry with CRLF has ended the lines of its value likewise.
    let value = if &line["end"] == "\n" { value.to_string() } else { value.replace("\r\n", "\n") };
    if line.name("double").is_none() {
        return value;
    }
    let unescape = |escape: &Captures<'_>| match &escape[1] {
        "n" => "\n".to_string(),
        "r" => "\r".to_string(),
        "t" => "\t".to_string(),
        other => other.to_string(),
    };
    ESCAPE.replace_all(&value, unescape).into_owned()
}

/// Returns a line that [`parse`] and a shell read as this value. `name` must be that of a variable.
pub fn format_line(name: &str, value: &str) -> String {
    if value.chars().all(|c| c.is_ascii_alphanumeric() || "_./:@%+,-".contains(c)) {
        format!("{name}={value}")
    } else if !value.contains('\'') {
        format!("{name}='{value}'")
    } else {
        let escaped =
            ['\\', '"', '$', '`'].iter().fold(value.to_string(), |text, c| text.replace(*c, &format!("\\{c}")));
        format!("{name}=\"{escaped}\"")
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    #[test]
    fn a_value_keeps_its_bytes() {
        for (line, value) in [
            ("A=", ""),
            ("A= # none", ""),
            ("  export\tA = two words  # why", "two words"),
            ("A=p$ss${HOME}#1", "p$ss${HOME}#1"),
            (r#"A=it's C:\new {"a":1}"#, r#"it's C:\new {"a":1}"#),
            (r"A=' a # \n\' # why", r" a # \n\"),
            (r#"A="a\nb \"\\n\$ C:\dir""#, "a\nb \"\\n$ C:\\dir"),
            ("A='one\n#two\n'", "one\n#two\n"),
        ] {
            let file = format!("# it's the top\n\nB=b\nB=b\n{line}\n");
            let expected = BTreeMap::from([("A".into(), value.into()), ("B".into(), "b".into())]);
            for text in [&file, file.trim_end_matches('\n'), &file.replace('\n', "\r\n")] {
                assert_eq!(parse(text).as_ref(), Ok(&expected), "{text:?}");
            }
        }
    }

    #[test]
    fn an_unclear_line_is_named_and_not_shown() {
        for line in [
            "hunter2",
            "A: hunter2",
            "A='hunter2",
            "A='a'hunter2",
            "A=#hunter2",
            "A=“hunter2”",
            "B=hunter2",
            "A=1\rC=2",
        ] {
            let error = parse(&format!("B=\"1\n2\"\n{line}\n")).unwrap_err();
            assert!(error.starts_with("line 3: ") && !error.contains("hunter2"), "{line}: {error}");
        }
    }

    proptest! {
        #![proptest_config(Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

        #[test]
        fn a_written_value_is_read_back(value in "[a-z'\"\\\\$`# =\r\n\t\u{feff}é]{0,12}") {
            let read = parse(&format!("{}\n", format_line("A", &value)));
            prop_assert_eq!(read, Ok(BTreeMap::from([("A".into(), value)])));
        }
    }
}
