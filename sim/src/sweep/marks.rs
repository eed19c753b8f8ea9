//! Marks name the branches of the server that exist only for a race or for a second page. A sweep lists those that it
//! never reached, and can search for them in the scenarios that a list names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The marks that no run has reached so far.
#[derive(Default)]
pub struct MarkCoverage {
    missing: Mutex<BTreeSet<String>>,
    /// The marks that must be reached, each with a scenario and a seed that once reached it.
    required: BTreeMap<String, (String, u64)>,
}

impl MarkCoverage {
    /// `list` has a line `MARK SCENARIO SEED` for each mark. Without a list, no mark must be reached.
    ///
    /// The error names the first line that is malformed or has an unknown mark, or a mark without a line.
    pub fn new(all: &[&str], list: Option<&str>) -> Result<MarkCoverage, String> {
        let (mut required, mut unlisted) = (BTreeMap::new(), BTreeSet::from_iter(all.iter().copied()));
        for (number, line) in (1..).zip(list.unwrap_or_default().lines()) {
            let words: Vec<&str> = line.split('#').next().unwrap_or_default().split_whitespace().collect();
            let malformed = || format!("line {number}: expected MARK SCENARIO SEED");
            match words[..] {
                [] => continue,
                [mark, scenario, seed] => {
                    required.insert(mark.to_string(), (scenario.to_string(), seed.parse().map_err(|_| malformed())?));
                }
                _ => return Err(malformed()),
            }
            if !unlisted.remove(words[0]) {
                return Err(format!("line {number}: this program has no mark `{}`, or it has two lines", words[0]));
            }
        }
        match unlisted.first().filter(|_| list.is_some()) {
            Some(mark) => Err(format!("the mark `{mark}` has no line")),
            None => {
                Ok(MarkCoverage { missing: Mutex::new(all.iter().map(|mark| mark.to_string()).collect()), required })
            }
        }
    }

    /// Returns the scenarios in which marks are searched.
    pub fn scenarios(&self) -> impl Iterator<Item = &String> {
        self.required.values().map(|(scenario, _)| scenario)
    }

    pub(super) fn record_reached(&self, reached: &BTreeSet<String>) {
        self.missing_marks().retain(|mark| !reached.contains(mark));
    }

    /// Returns further runs for each required mark, as long as it is missing. Any change of the server may change the
    /// events of the listed seed, so other seeds follow it. `is_done` tells the runs that were made already.
    pub(super) fn extra_runs<'a>(
        &'a self,
        is_done: impl Fn(&str, u64) -> bool + Send + 'a,
    ) -> impl Iterator<Item = (String, u64)> + Send + 'a {
        let mut tried = BTreeSet::new();
        let all = self.required.iter().flat_map(|(mark, (scenario, listed))| {
            std::iter::once(*listed).chain(1..=SEEDS).map(move |seed| (mark, scenario, seed))
        });
        all.filter(move |(mark, scenario, seed)| {
            self.missing_marks().contains(*mark) && !is_done(scenario, *seed) && tried.insert((*scenario, *seed))
        })
        .map(|(_, scenario, seed)| (scenario.clone(), seed))
    }

    /// Returns the line of the summary, if marks are missing.
    pub(super) fn summary(&self) -> Option<String> {
        let missing = Vec::from_iter(self.missing_marks().iter().cloned());
        (!missing.is_empty()).then(|| format!("marks never reached: {}", missing.join(" ")))
    }

    /// Returns an error for each required mark that is missing.
    pub(super) fn errors(&self) -> Vec<String> {
        let missing = self.missing_marks();
        let lost = self.required.iter().filter(|(mark, _)| missing.contains(*mark));
        lost.map(|(mark, (scenario, _))| format!("{SEEDS} seeds of {scenario} did not reach the mark `{mark}`"))
            .collect()
    }

    fn missing_marks(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.missing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Number of seeds that are tried for a mark. If one of five seeds reaches it, all miss it less than once in 500,000
/// sweeps.
const SEEDS: u64 = 60;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_for_a_mark_ends_when_it_is_reached() {
        let marks = MarkCoverage::new(&["a", "b", "c"], Some("a x 7\nb x 7 # a comment\n\nc y 2")).unwrap();
        let mut searches = marks.extra_runs(|scenario, seed| (scenario, seed) == ("x", 1));
        let run = |scenario: &str, seed| Some((scenario.to_string(), seed));
        assert_eq!([searches.next(), searches.next()], [run("x", 7), run("x", 2)]);
        marks.record_reached(&BTreeSet::from(["a".to_string()]));
        assert_eq!(searches.next(), run("x", 3), "no run is made twice");
        marks.record_reached(&BTreeSet::from(["b".to_string()]));
        assert_eq!(searches.filter(|(scenario, _)| scenario == "y").count() as u64, SEEDS);
        assert_eq!(marks.summary().unwrap(), "marks never reached: c");
        assert_eq!(marks.errors(), ["60 seeds of y did not reach the mark `c`"]);
    }

    #[test]
    fn a_list_has_one_line_for_each_mark() {
        let error = |list| MarkCoverage::new(&["a"], Some(list)).err().unwrap();
        assert_eq!(error(""), "the mark `a` has no line");
        assert!(error("a x 1\nb x 1").starts_with("line 2: this program has no mark `b`"));
        assert!(error("a x").starts_with("line 1: expected") && error("a x y").starts_with("line 1: expected"));
        assert!(error("a -").starts_with("line 1: expected"), "no mark is excused");
        assert!(MarkCoverage::new(&["a"], None).unwrap().errors().is_empty());
    }
}
