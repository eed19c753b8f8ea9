//! Suggestions for mistyped names.

/// Returns the candidate that is nearest to `word`. Returns `None` if even that has more than one mistake, or more
/// than one in three letters. A name that begins with `word` counts as near.
pub fn closest_match<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_lowercase();
    let distance = |name: &str| match name.strip_prefix(&word) {
        Some(rest) if word.chars().count() >= BEGINNING_MIN => Some(rest.len().min(1)),
        _ => Some(strsim::damerau_levenshtein(&word, name)).filter(|far| *far <= 1.max(name.chars().count() / 3)),
    };
    candidates.into_iter().filter_map(|name| Some((distance(name)?, name))).min().map(|(_, name)| name)
}

/// Adds the nearest name to `message`, with the text `before` in front of it.
pub fn add_suggestion<'a>(
    message: String,
    word: &str,
    before: &str,
    names: impl IntoIterator<Item = &'a str>,
) -> String {
    match closest_match(word, names) {
        Some(name) => format!("{message}\nDid you mean {before}{name}?"),
        None => message,
    }
}

const BEGINNING_MIN: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_nearest_name() {
        let names = ["get", "put", "metadata", "enable-versioning", "list", "patch", "namespace", "ns"];
        for (word, meant) in [
            ("gte", Some("get")),
            ("Get", Some("get")),
            ("meta", Some("metadata")),
            ("enable", Some("enable-versioning")),
            ("lsit", Some("list")),
            ("namspace", Some("namespace")),
            ("foo", None),
            ("", None),
            ("é", None),
        ] {
            assert_eq!(closest_match(word, names), meant, "{word}");
        }
        assert_eq!(add_suggestion("no -x".into(), "lst", "-", names), "no -x\nDid you mean -list?");
        assert_eq!(add_suggestion("no".into(), "quux", "-", names), "no");
    }
}
