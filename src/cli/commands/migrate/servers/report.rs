//! The report of a command: the numbers of objects, and the findings by path.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;

use crate::cli::Failure;
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use holdfast_base::sync::Mutex;

/// Findings that a report lists. It only counts further ones, so that its memory has a bound.
const FINDINGS_MAX: usize = 100_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingKind {
    OnlyOld,
    OnlyNew,
    Different,
    /// The command could not read the object.
    Unreadable,
    /// The copy lacks an object that the API gives.
    LeftOut,
    /// The new server has another object at the path.
    Conflict,
    /// The API does not give the object, or not all of it.
    ByHand,
    /// The copy behaves differently than the old object.
    Changed,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Finding {
    path: String,
    kind: FindingKind,
    /// Names of the fields that differ.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    fields: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    reason: String,
}

#[derive(Debug, Default, Serialize)]
struct Content {
    /// Numbers of objects, by what the command did and by their kind.
    counts: BTreeMap<&'static str, BTreeMap<&'static str, u64>>,
    findings: BTreeSet<Finding>,
    unlisted_findings: u64,
    /// Also the kinds of the unlisted findings.
    #[serde(skip)]
    kinds: BTreeSet<FindingKind>,
}

/// All clones have the same content.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    content: Arc<Mutex<Content>>,
    /// The path of each finding begins with this.
    namespace: String,
}

impl Report {
    /// Returns this report for the findings within a child namespace.
    pub fn child(&self, name: &str) -> Report {
        Report { content: Arc::clone(&self.content), namespace: format!("{}{name}/", self.namespace) }
    }

    /// Returns this report for the findings within the namespace in which the command began.
    pub fn top(&self) -> Report {
        Report { content: Arc::clone(&self.content), namespace: String::new() }
    }

    pub fn count(&self, action: &'static str, noun: &'static str) {
        *self.content.lock().counts.entry(action).or_default().entry(noun).or_default() += 1;
    }

    pub fn add(&self, kind: FindingKind, path: &str, reason: impl Into<String>) {
        self.add_fields(kind, path, Vec::new(), reason);
    }

    pub fn add_fields(&self, kind: FindingKind, path: &str, fields: Vec<String>, reason: impl Into<String>) {
        let mut content = self.content.lock();
        content.kinds.insert(kind);
        if content.findings.len() < FINDINGS_MAX {
            let path = format!("{}{path}", self.namespace);
            content.findings.insert(Finding { path, kind, fields, reason: reason.into() });
        } else {
            content.unlisted_findings += 1;
        }
    }

    pub fn has_any(&self, kinds: &[FindingKind]) -> bool {
        let content = self.content.lock();
        kinds.iter().any(|kind| content.kinds.contains(kind))
    }

    /// Prints the report. A table ends with the sentence `verdict`.
    pub fn print(&self, context: &Context, verdict: &str) -> Result<(), Failure> {
        let content = self.content.lock();
        if !matches!(context.format, Format::Table) {
            return output::print_structured(context, &*content).map(drop);
        }
        for finding in &content.findings {
            let fields = finding.fields.join(", ");
            let parts = [finding.path.as_str(), fields.as_str(), finding.reason.as_str()];
            let line: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
            output::print_line(&format!("{:<12}{}", finding.kind.label(), line.join(": ").replace('\n', " ")));
        }
        if content.unlisted_findings > 0 {
            output::print_line(&format!("{} further findings are not listed.", content.unlisted_findings));
        }
        if !content.findings.is_empty() {
            output::print_line("");
        }
        for (action, nouns) in &content.counts {
            let counts: Vec<String> = nouns.iter().map(|(noun, count)| format!("{noun} {count}")).collect();
            output::print_line(&format!("Objects {}: {}.", action.replace('_', " "), counts.join(", ")));
        }
        output::print_line(verdict);
        Ok(())
    }
}

impl FindingKind {
    fn label(self) -> &'static str {
        match self {
            FindingKind::OnlyOld => "only old",
            FindingKind::OnlyNew => "only new",
            FindingKind::Different => "different",
            FindingKind::Unreadable => "unreadable",
            FindingKind::LeftOut => "left out",
            FindingKind::Conflict => "conflict",
            FindingKind::ByHand => "by hand",
            FindingKind::Changed => "changed",
        }
    }
}

/// Refuses a format before the work begins, because the report would be lost at its end.
pub fn check_format(context: &Context) -> Result<(), Failure> {
    match context.format {
        Format::Table | Format::Json | Format::Yaml => Ok(()),
        _ => Err(Failure::local("-format must be table, json or yaml")),
    }
}
