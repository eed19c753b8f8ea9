//! Patterns with `*`.

use std::collections::{BTreeMap, BTreeSet};

/// With no more patterns or texts than this, an index costs more than it saves.
const UNINDEXED_MAX: usize = 16;

/// Length of the piece by which a pattern is indexed, in bytes.
const PIECE_BYTES: usize = 8;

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

/// Compares many texts with many patterns, without trying each pair.
#[derive(Default)]
pub struct GlobSet<'a> {
    unindexed: Vec<&'a str>,
    /// Each pattern is under one piece of its plain text, which every text that it matches must contain.
    by_piece: BTreeMap<&'a [u8], Vec<&'a str>>,
    piece_lengths: BTreeSet<usize>,
}

impl<'a> GlobSet<'a> {
    /// `texts` is the expected number of calls of [`GlobSet::matches`].
    pub fn new(patterns: impl IntoIterator<Item = &'a str>, texts: usize) -> GlobSet<'a> {
        let mut set = GlobSet { unindexed: Vec::from_iter(patterns), ..GlobSet::default() };
        if set.unindexed.len().min(texts) > UNINDEXED_MAX {
            BTreeSet::from_iter(std::mem::take(&mut set.unindexed)).into_iter().for_each(|pattern| set.index(pattern));
        }
        set
    }

    /// Chooses the piece with the fewest patterns so far, so that patterns with a common beginning do not share one.
    fn index(&mut self, pattern: &'a str) {
        let parts = pattern.split('*').filter(|part| !part.is_empty());
        let pieces = parts.flat_map(|part| part.as_bytes().windows(part.len().min(PIECE_BYTES)));
        match pieces.min_by_key(|piece| self.by_piece.get(piece).map_or(0, Vec::len)) {
            Some(piece) => {
                self.piece_lengths.insert(piece.len());
                self.by_piece.entry(piece).or_default().push(pattern);
            }
            None => self.unindexed.push(pattern),
        }
    }

    /// Returns whether one of the patterns matches.
    pub fn matches(&self, text: &str) -> bool {
        self.candidates(text).any(|pattern| matches_glob(pattern, text))
    }

    fn candidates(&self, text: &str) -> impl Iterator<Item = &'a str> {
        let pieces = self.piece_lengths.iter().flat_map(|length| text.as_bytes().windows(*length));
        let mut found = BTreeMap::new();
        found.extend(pieces.filter_map(|piece| self.by_piece.get_key_value(piece)));
        self.unindexed.iter().chain(found.into_values().flatten()).copied()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_set_matches_like_its_patterns(
            patterns in proptest::collection::vec("[abé]{0,10}(\\*[abé]{0,4}){0,2}", 0..40),
            text in "[abé]{0,12}",
        ) {
            let set = GlobSet::new(patterns.iter().map(String::as_str), usize::MAX);
            prop_assert_eq!(set.matches(&text), patterns.iter().any(|pattern| matches_glob(pattern, &text)));
        }
    }

    #[test]
    fn a_text_meets_few_patterns_of_a_long_list() {
        for shape in ["repo:company/platform/service-#:*", "*-#", "*team*#*", "team-*-#-*-readers"] {
            let patterns = Vec::from_iter((0..10_000).map(|number| shape.replace('#', &number.to_string())));
            let (set, text) =
                (GlobSet::new(patterns.iter().map(String::as_str), 10_000), patterns[7777].replace('*', "x"));
            assert!(set.matches(&text) && set.candidates(&text).count() < 100, "{shape}");
        }
    }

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
