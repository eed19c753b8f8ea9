//! The report of an import: the numbers of imported objects, and each object that is left out or changed.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{ImportError, ImportResult};

/// Findings that a report lists. It only counts further ones, so that its memory has a bound.
const FINDINGS_MAX: usize = 100_000;

/// A finding is dropped if it equals one of this many before it.
const REPEATS_WINDOW: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    /// Numbers of imported objects, by the path of their mount and by their kind.
    pub imported: BTreeMap<String, BTreeMap<&'static str, u64>>,
    pub findings: Vec<Finding>,
    /// Number of findings for which the list had no room.
    pub unlisted_findings: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub kind: FindingKind,
    /// Path in the API, if the object has one.
    pub path: String,
    pub reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingKind {
    /// The new cluster does not have the object.
    LeftOut,
    /// The object behaves differently than before, or needs an operator.
    Changed,
}

impl Report {
    /// Counts one imported object. `what` is a noun in the plural.
    pub fn count(&mut self, path: &str, what: &'static str) {
        *self.imported.entry(path.to_string()).or_default().entry(what).or_default() += 1;
    }

    pub fn leave_out(&mut self, path: impl Into<String>, reason: impl Into<String>) {
        self.add(Finding { kind: FindingKind::LeftOut, path: path.into(), reason: reason.into() });
    }

    pub fn note_change(&mut self, path: impl Into<String>, reason: impl Into<String>) {
        self.add(Finding { kind: FindingKind::Changed, path: path.into(), reason: reason.into() });
    }

    /// Reports [`ImportError::Unusable`] as left out at `path`, and returns `None` for it.
    pub fn or_leave_out<T>(&mut self, path: &str, result: ImportResult<T>) -> ImportResult<Option<T>> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(ImportError::Unusable(reason)) => {
                self.leave_out(path, reason);
                Ok(None)
            }
            Err(failed) => Err(failed),
        }
    }

    fn add(&mut self, finding: Finding) {
        match self.findings.len() < FINDINGS_MAX {
            // The objects of a folder share their caveats.
            _ if self.findings.iter().rev().take(REPEATS_WINDOW).any(|known| *known == finding) => {}
            true => self.findings.push(finding),
            false => self.unlisted_findings += 1,
        }
    }
}
