//! Patterns with `*`.

/// Returns whether the pattern matches; `*` stands for any text, also an empty one.
pub fn matches_glob(pattern: &str, text: &str) -> bool {
    let Some((head, rest)) = pattern.split_once('*') else { return pattern == text };
    let Some(mut text) = text.strip_prefix(head) else { return false };
    let Some((middle, tail)) = rest.rsplit_once('*') else { return text.ends_with(rest) };
    for part in middle.split('*') {
        match text.find(part) {
            Some(at) => text = &text[at + part.len()..],
            None => return false,
        }
    }
    text.ends_with(tail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stars_stand_for_any_text() {
        for (pattern, fits, does_not) in [
            ("a", "a", "ab"),
            ("a*", "a", "ba"),
            ("*a", "ba", "ab"),
            ("a*b", "ab", "a"),
            ("a*b", "axxb", "axxbc"),
            ("*a*", "xay", "xy"),
            ("a*b*c", "a1b2c", "a1c2b"),
            ("a*b*b", "abb", "ab"),
            ("*", "", "\0never"),
        ] {
            assert!(matches_glob(pattern, fits), "{pattern} {fits}");
            assert!(pattern == "*" || !matches_glob(pattern, does_not), "{pattern} {does_not}");
        }
    }
}
