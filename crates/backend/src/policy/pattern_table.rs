//! Finds the pattern that applies to a path, without trying the patterns of other paths.

use std::collections::BTreeMap;

use super::pattern::Pattern;

/// So few patterns are tried one by one.
const UNINDEXED_MAX: usize = 8;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct PatternTable<T> {
    /// Highest priority first.
    rows: Vec<(Pattern, T)>,
    /// The positions of the rows, sorted by [`Pattern::head`] and then by priority. Empty for a small table.
    by_head: Box<[usize]>,
}

impl<T> PatternTable<T> {
    pub fn new(patterns: BTreeMap<Pattern, T>) -> PatternTable<T> {
        let mut rows = Vec::from_iter(patterns);
        rows.sort_by(|(a, _), (b, _)| b.compare_priority(a));
        let mut by_head = Box::from_iter(0..if rows.len() > UNINDEXED_MAX { rows.len() } else { 0 });
        by_head.sort_unstable_by_key(|at| (rows[*at].0.head(), *at));
        PatternTable { rows, by_head }
    }

    /// Returns the matching row with the highest priority.
    pub fn find(&self, path: &str) -> Option<&(Pattern, T)> {
        if self.by_head.is_empty() {
            return self.rows.iter().find(|(pattern, _)| pattern.matches(path));
        }
        let head = |at: &usize| self.rows[*at].0.head();
        let (mut left, mut start, mut best) = (&self.by_head[..], path.as_bytes(), usize::MAX);
        // Visits the heads with which the path begins, from the longest to the shortest.
        loop {
            left = &left[..left.partition_point(|at| head(at) <= start)];
            let Some(last) = left.last().map(head) else { return self.rows.get(best) };
            let common = last.iter().zip(start).take_while(|(own, other)| own == other).count();
            start = &start[..common];
            if common == last.len() {
                let (before, same) = left.split_at(left.partition_point(|at| head(at) < last));
                let mut better = same.iter().copied().take_while(|at| *at < best);
                let found = better.find(|at| self.rows[*at].0.matches(path));
                (left, best) = (before, found.unwrap_or(best));
            }
        }
    }

    /// Highest priority first.
    pub fn rows(&self) -> &[(Pattern, T)] {
        &self.rows
    }

    pub fn into_rows(self) -> Vec<(Pattern, T)> {
        self.rows
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.rows.iter_mut().map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_index_finds_the_first_matching_row(
            texts in proptest::collection::vec("(([abé]{0,2}|\\+)/){0,3}([abé]{0,2}\\*?|\\+)", 0..60),
            path in "([abé]{0,2}/){0,3}[abé]{0,3}",
        ) {
            let table = PatternTable::new(texts.iter().filter_map(|text| Some((Pattern::parse(text)?, ()))).collect());
            prop_assert_eq!(table.find(&path), table.rows().iter().find(|(pattern, ())| pattern.matches(&path)));
        }
    }
}
