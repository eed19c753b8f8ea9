//! Parses LDIF (RFC 2849) that adds, modifies or deletes entries.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::change::{Action, Attribute, EntryChange, Modification};

/// Maximum length of the name of an attribute. [`EntryChange::parts`] repeats the name for each value.
const NAME_MAX: usize = 128;

/// Returns the changes in their order. A record without a `changetype` adds its entry.
///
/// # Errors
/// The number of an invalid line, and the reason. It never contains a value, which may be a password.
pub fn parse(text: &str) -> Result<Vec<EntryChange>, String> {
    let mut lines = unfold(text)?;
    if let Some(first) = lines.iter_mut().find(|line| !line.text.is_empty())
        && let Some(version) = first.value_of("version")?
    {
        if version.trim_ascii() != b"1" {
            return Err(first.error("expected version 1"));
        }
        first.text.clear();
    }
    let records = lines.split(|line| line.text.is_empty()).filter_map(<[Line]>::split_first);
    records.map(|(first, rest)| parse_record(first, rest)).collect()
}

/// Returns whether a text is the name of an attribute, which may have options.
pub fn is_attribute_name(name: &str) -> bool {
    name.len() <= NAME_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.;".contains(&byte))
}

/// A line together with its continuations.
struct Line {
    number: usize,
    text: String,
}

impl Line {
    fn error(&self, reason: &str) -> String {
        format!("line {}: {reason}", self.number)
    }

    fn name_and_value(&self) -> Result<(&str, Vec<u8>), String> {
        let parts = self.text.split_once(':').filter(|(name, _)| is_attribute_name(name));
        let (name, rest) = parts.ok_or_else(|| self.error("expected NAME: VALUE"))?;
        match rest.strip_prefix(':') {
            Some(encoded) => Ok((name, STANDARD.decode(encoded.trim()).map_err(|_| self.error("expected base64"))?)),
            // Such a value would copy a file of this server into the directory.
            None if rest.starts_with('<') => Err(self.error("a value cannot come from a URL")),
            None => Ok((name, rest.trim_start_matches(' ').into())),
        }
    }

    fn value_of(&self, wanted: &str) -> Result<Option<Vec<u8>>, String> {
        self.name_and_value().map(|(name, value)| name.eq_ignore_ascii_case(wanted).then_some(value))
    }
}

/// Joins continued lines, and removes comments.
fn unfold(text: &str) -> Result<Vec<Line>, String> {
    let mut lines: Vec<Line> = Vec::new();
    for (number, text) in (1..).zip(text.lines()) {
        match (text.strip_prefix(' '), lines.last_mut().filter(|last| !last.text.is_empty())) {
            (Some(rest), Some(last)) => last.text.push_str(rest),
            (_, None) if text.trim().is_empty() => {}
            (Some(_), None) => return Err(format!("line {number}: a record cannot begin with a space")),
            (None, _) => lines.push(Line { number, text: text.into() }),
        }
    }
    lines.retain(|line| !line.text.starts_with('#'));
    Ok(lines)
}

fn parse_record(first: &Line, lines: &[Line]) -> Result<EntryChange, String> {
    let dn = first.value_of("dn")?.and_then(|dn| String::from_utf8(dn).ok()).filter(|dn| !dn.is_empty());
    let dn = dn.ok_or_else(|| first.error("a record must begin with dn: and the name of an entry"))?;
    let (second, rest) = lines.split_first().ok_or_else(|| first.error("the record has only a name"))?;
    let kind = second.value_of("changetype")?.map(|kind| kind.trim_ascii().to_ascii_lowercase());
    let action = match (kind.as_deref(), rest) {
        (None, _) => Action::Add(parse_attributes(lines)?),
        (Some(b"add" | b"modify"), []) => return Err(second.error("the change has no attribute")),
        (Some(b"add"), _) => Action::Add(parse_attributes(rest)?),
        (Some(b"modify"), _) => {
            let parts = rest.split(|line| line.text.trim_end() == "-").filter_map(<[Line]>::split_first);
            Action::Modify(parts.map(|(first, rest)| parse_modification(first, rest)).collect::<Result<_, _>>()?)
        }
        (Some(b"delete"), []) => Action::Delete,
        (Some(b"delete"), [extra, ..]) => return Err(extra.error("expected an empty line after a deletion")),
        (Some(_), _) => return Err(second.error("expected the changetype add, modify or delete")),
    };
    Ok(EntryChange { dn, action })
}

/// A request must have all values of an attribute together.
fn parse_attributes(lines: &[Line]) -> Result<Vec<Attribute>, String> {
    let mut attributes = BTreeMap::new();
    for line in lines {
        let (name, value) = line.name_and_value()?;
        let key = name.to_ascii_lowercase();
        match key.as_str() {
            "control" => return Err(line.error("controls are not supported")),
            "dn" => return Err(line.error("expected an empty line before the next record")),
            "changetype" => return Err(line.error("changetype must follow dn directly")),
            _ => {
                attributes.entry(key).or_insert(Attribute { name: name.into(), values: Vec::new() }).values.push(value)
            }
        }
    }
    Ok(attributes.into_values().collect())
}

fn parse_modification(first: &Line, lines: &[Line]) -> Result<(Modification, Attribute), String> {
    let (kind, name) = first.name_and_value()?;
    let kind = match kind.to_ascii_lowercase().as_str() {
        "add" => Modification::Add,
        "delete" => Modification::Delete,
        "replace" => Modification::Replace,
        _ => return Err(first.error("expected add, delete or replace")),
    };
    let name = str::from_utf8(name.trim_ascii()).ok().filter(|name| is_attribute_name(name));
    let name = name.ok_or_else(|| first.error("expected the name of an attribute"))?;
    let value = |line: &Line| line.value_of(name)?.ok_or_else(|| line.error("expected - before another attribute"));
    Ok((kind, Attribute { name: name.into(), values: lines.iter().map(value).collect::<Result<_, _>>()? }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attribute(name: &str, values: &[&str]) -> Attribute {
        Attribute { name: name.into(), values: values.iter().map(|value| value.as_bytes().to_vec()).collect() }
    }

    #[test]
    fn records_add_modify_and_delete() {
        let text = "version: 1\n# a long\n comment\ndn: cn=a,\r\n o=b\r\nsn: :x \ncn:: w6k=\nSN:y\n\n\n\
                    dn: o=b\nchangetype: modify\nadd: l\nl: 1\nL: 2\n-\ndelete: st\n-\n\ndn: o=c\nchangetype: delete";
        let modifications =
            vec![(Modification::Add, attribute("l", &["1", "2"])), (Modification::Delete, attribute("st", &[]))];
        let expected = [
            ("cn=a,o=b", Action::Add(vec![attribute("cn", &["é"]), attribute("sn", &[":x ", "y"])])),
            ("o=b", Action::Modify(modifications)),
            ("o=c", Action::Delete),
        ];
        let changes = parse(text).unwrap();
        assert_eq!(changes, expected.map(|(dn, action)| EntryChange { dn: dn.into(), action }));
        assert_eq!(changes.iter().map(|change| change.parts().len()).collect::<Vec<_>>(), [0, 3, 0]);
    }

    #[test]
    fn errors_name_the_line_and_no_value() {
        for (text, start) in [
            ("cn: sesame", "line 1: a record must begin"),
            ("dn: o=a\nsesame", "line 2: expected NAME"),
            ("dn: o=a\ncn:: sesame!", "line 2: expected base64"),
            ("dn: o=a\ncn:< file:///sesame", "line 2: a value cannot"),
            ("dn: o=a\ncontrol: 1.2\nchangetype: delete", "line 2: controls"),
            ("dn: o=a\nchangetype: modrdn\nnewrdn: o=b", "line 2: expected the changetype"),
            ("dn: o=a\no: a\ndn: o=b", "line 3: expected an empty line"),
            ("dn: o=a\nchangetype: modify\nadd: l\ncn: sesame", "line 4: expected -"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.starts_with(start) && !error.contains("sesame"), "{text}: {error}");
        }
    }
}
