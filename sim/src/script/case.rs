//! The cases of a script. Their names are `script+SCRIPT+SETTING`, `script+SCRIPT+LINE+deadline`,
//! `script+SCRIPT+LINE+rewind`, `script+SCRIPT+LINE+changes` and `script+SCRIPT+LINE+DISTURBANCE`, where lines count from 1.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use super::files::load_scripts;
use super::parser::{Script, parse_scripts};
use super::recorder::{LineRecord, PointKind};

pub const PREFIX: &str = "script+";

#[derive(Clone)]
pub struct Case {
    pub name: String,
    pub(super) script: Arc<Script>,
    pub(super) kind: CaseKind,
}

/// Lines are indexes into the script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CaseKind {
    Whole(Setting),
    Deadline(usize),
    Rewind(usize),
    Changes(usize),
    Disturbed(usize, Disturbance),
}

/// A way to run a whole script. All but `Namespace` must give the answers of `Plain`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setting {
    /// One node, whose pages have two or three records.
    Plain,
    /// A child namespace, on a node with an audit device.
    Namespace,
    LargePages,
    /// A power cut after each line that writes.
    Restarts,
    /// A restore of a new snapshot after each line that writes.
    Restores,
    /// Three nodes, of which a standby gets the requests.
    Standby,
    /// Three nodes, whose leader steps down after each line that writes.
    StepDowns,
}

const SETTINGS: [(&str, Setting); 7] = [
    ("plain", Setting::Plain),
    ("namespace", Setting::Namespace),
    ("large-pages", Setting::LargePages),
    ("restarts", Setting::Restarts),
    ("restores", Setting::Restores),
    ("standby", Setting::Standby),
    ("step-downs", Setting::StepDowns),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disturbance {
    Crash,
    PowerCut,
    /// The next commit or call to a service has its effect, but ends with an error.
    LostAnswer,
    /// The services stay away until the request has ended.
    Outage,
    RevokeCaller,
    DisableMount,
    DeleteNamespace,
    /// A restore of the state before the request.
    Restore,
    /// The request of this line, which may be the disturbed one.
    Rival(usize),
}

const DISTURBANCES: [(&str, Disturbance); 8] = [
    ("crash", Disturbance::Crash),
    ("power-cut", Disturbance::PowerCut),
    ("lost-answer", Disturbance::LostAnswer),
    ("outage", Disturbance::Outage),
    ("revoke-caller", Disturbance::RevokeCaller),
    ("disable-mount", Disturbance::DisableMount),
    ("delete-namespace", Disturbance::DeleteNamespace),
    ("restore", Disturbance::Restore),
];

/// Groups of cases. A search with a budget gives each group a share of its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub enum Priority {
    /// Settings, deadlines and changes.
    Whole,
    /// The disturbances that have found most: see [`priority_of`].
    High,
    /// Other disturbances of work with several commits.
    Medium,
    /// Disturbances of a single commit, which its read set should protect.
    Low,
    /// Restores and undos after a line.
    Rewind,
}

/// Returns whether `name` is the name of a case, or the path of a case's file in the folder of a failure.
pub fn is_case(name: &str) -> bool {
    Path::new(name).file_name().is_some_and(|file| file.to_string_lossy().starts_with(PREFIX))
}

/// Returns whether `except=` takes this name.
pub(super) fn is_exception(name: &str) -> bool {
    ["rival", "itself", "faults", "races"].contains(&name) || DISTURBANCES.iter().any(|(known, _)| *known == name)
}

/// Returns the undisturbed case of each script. Its run lists the other cases.
pub fn plain_case_names() -> Result<Vec<String>, String> {
    Ok(load_scripts()?
        .iter()
        .map(|script| format!("{PREFIX}{}+{}", script.name, CaseKind::Whole(Setting::Plain)))
        .collect())
}

impl Case {
    /// Takes what [`is_case`] accepts.
    pub fn load(source: &str) -> Result<Case, String> {
        let path = Path::new(source);
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let scripts = match path.extension() {
            Some(_) => parse_scripts(&crate::base::files::read_text(path)?)?,
            None => load_scripts()?,
        };
        let unknown = || format!("there is no case `{name}`; `holdfast-sim search --list` shows all cases");
        let (script, kind) = name.strip_prefix(PREFIX).and_then(|rest| rest.split_once('+')).ok_or_else(unknown)?;
        let script = scripts.into_iter().find(|known| known.name == script).ok_or_else(unknown)?;
        let kind = CaseKind::parse(kind, &script).ok_or_else(unknown)?;
        Ok(Case { name, script: Arc::new(script), kind })
    }

    /// Returns the script as a file of its own.
    pub fn text(&self) -> &str {
        &self.script.text
    }
}

impl CaseKind {
    fn parse(text: &str, script: &Script) -> Option<CaseKind> {
        let index = |number: &str| number.parse::<usize>().ok()?.checked_sub(1).filter(|at| *at < script.lines.len());
        let Some((line, name)) = text.split_once('+') else {
            return SETTINGS.iter().find(|(name, _)| *name == text).map(|(_, setting)| CaseKind::Whole(*setting));
        };
        let disturbance = match name.strip_prefix("rival-") {
            _ if name == "deadline" => return Some(CaseKind::Deadline(index(line)?)),
            _ if name == "rewind" => return Some(CaseKind::Rewind(index(line)?)),
            _ if name == "changes" => return Some(CaseKind::Changes(index(line)?)),
            Some(rival) => Disturbance::Rival(index(rival)?),
            None => DISTURBANCES.iter().find(|(known, _)| *known == name)?.1,
        };
        Some(CaseKind::Disturbed(index(line)?, disturbance))
    }
}

impl fmt::Display for CaseKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CaseKind::Whole(setting) => {
                f.write_str(SETTINGS.iter().find(|(_, known)| known == setting).map_or("", |(name, _)| name))
            }
            CaseKind::Deadline(line) => write!(f, "{}+deadline", line + 1),
            CaseKind::Rewind(line) => write!(f, "{}+rewind", line + 1),
            CaseKind::Changes(line) => write!(f, "{}+changes", line + 1),
            CaseKind::Disturbed(line, Disturbance::Rival(rival)) => write!(f, "{}+rival-{}", line + 1, rival + 1),
            CaseKind::Disturbed(line, disturbance) => write!(f, "{}+{}", line + 1, disturbance.name()),
        }
    }
}

impl Disturbance {
    pub(super) fn name(self) -> &'static str {
        DISTURBANCES.iter().find(|(_, known)| *known == self).map_or("rival", |(name, _)| name)
    }

    /// Returns whether a client may get an error with an unknown outcome.
    pub(super) fn is_fault(self) -> bool {
        matches!(self, Self::Crash | Self::PowerCut | Self::LostAnswer | Self::Outage | Self::Restore)
    }

    pub(super) fn stops_node(self) -> bool {
        matches!(self, Self::Crash | Self::PowerCut)
    }

    /// Nothing is stored between the end of a commit and the start of the next one, so one of the two points is enough.
    pub(super) fn applies_at(self, point: PointKind) -> bool {
        match point {
            PointKind::Service => true,
            PointKind::BeforeCommit => !self.stops_node() && self != Self::Outage,
            PointKind::AfterCommit | PointKind::Sync => self.stops_node(),
        }
    }

    pub(super) fn is_excepted_by(self, script: &Script, line: usize) -> bool {
        let is_stop = self.stops_node() || matches!(self, Self::LostAnswer | Self::Outage);
        let group = if is_stop { "faults" } else { "races" };
        let is_named =
            |name: &str| name == self.name() || name == group || name == "itself" && self == Self::Rival(line);
        script.lines[line].exceptions.iter().any(|name| is_named(name))
    }
}

/// Returns the other cases of a script, from the records of its plain run.
pub(super) fn list_cases(script: &Script, records: &[LineRecord]) -> Vec<(Priority, String)> {
    let is_possible = |setting| match setting {
        Setting::Plain => false,
        Setting::Namespace => !script.is_root_only,
        Setting::LargePages => true,
        Setting::Restarts | Setting::Restores | Setting::Standby | Setting::StepDowns => !script.is_volatile,
    };
    let settings = SETTINGS.into_iter().filter(|(_, setting)| is_possible(*setting));
    let mut cases: Vec<_> = settings.map(|(_, setting)| (Priority::Whole, CaseKind::Whole(setting))).collect();
    // Adjacent refusals share their runs.
    let is_lasting = |index: usize| script.lines.get(index).is_some_and(|line| line.lasting.is_some());
    let ends =
        (script.inherited_lines..script.lines.len()).filter(|index| is_lasting(*index) && !is_lasting(index + 1));
    cases.extend(ends.map(|index| (Priority::Whole, CaseKind::Changes(index))));
    // A script that restores by itself changes the history, and no backup has what a node keeps in memory.
    if !script.is_volatile && !script.text.contains(super::session::SNAPSHOT) {
        let changes = |index: &usize| script.lines[*index].request().is_some() && !records[*index].writes.is_empty();
        cases.extend(
            (script.inherited_lines..script.lines.len())
                .filter(changes)
                .map(|index| (Priority::Rewind, CaseKind::Rewind(index))),
        );
    }
    for (index, line) in script.lines.iter().enumerate().filter(|(_, line)| !line.is_set_up && !line.is_refused) {
        cases.extend(line.until.as_ref().map(|_| (Priority::Whole, CaseKind::Deadline(index))));
        let disturbances = DISTURBANCES.into_iter().map(|(_, disturbance)| disturbance);
        for disturbance in disturbances.chain((0..script.lines.len()).map(Disturbance::Rival)) {
            let has_point = records[index].points.iter().any(|point| disturbance.applies_at(point.kind));
            if has_point && can_disturb(script, records, index, disturbance) {
                cases.push((priority_of(script, records, index, disturbance), CaseKind::Disturbed(index, disturbance)));
            }
        }
    }
    cases.into_iter().map(|(priority, kind)| (priority, format!("{PREFIX}{}+{kind}", script.name))).collect()
}

fn can_disturb(script: &Script, records: &[LineRecord], index: usize, disturbance: Disturbance) -> bool {
    match disturbance {
        Disturbance::RevokeCaller => script.lines[index].request().is_some_and(|own| own.token.as_deref() != Some("")),
        Disturbance::DisableMount => find_mount(script, index).is_some(),
        Disturbance::DeleteNamespace => !script.is_root_only,
        Disturbance::Rival(rival) => {
            let (line, record) = (&script.lines[rival], &records[rival]);
            let unknown_labels = script.lines[index..].iter().filter_map(|line| line.label.as_ref());
            let lacks_answer = unknown_labels.into_iter().any(|label| line.text.contains(&format!("${{{label}.")));
            let is_related =
                has_same_path(script, index, rival) || !line.is_set_up && records[index].has_read_from(record);
            line.request().is_some() && !lacks_answer && (line.is_rival || !record.writes.is_empty() && is_related)
        }
        _ => true,
    }
}

/// A stop finds work that a commit has left unfinished. A rival finds a decision that no read set protects.
fn priority_of(script: &Script, records: &[LineRecord], index: usize, disturbance: Disturbance) -> Priority {
    let record = &records[index];
    let has_service = record.points.iter().any(|point| point.kind == PointKind::Service);
    let is_long = has_service || record.points.iter().filter(|point| point.kind == PointKind::AfterCommit).count() > 1;
    match disturbance {
        Disturbance::Rival(rival) if script.lines[rival].is_rival => Priority::High,
        Disturbance::Rival(rival) if rival == index && script.lines[index].works_once => Priority::High,
        _ if !is_long => Priority::Low,
        Disturbance::Rival(rival) if rival != index && has_same_path(script, index, rival) => Priority::High,
        Disturbance::PowerCut => Priority::High,
        Disturbance::LostAnswer | Disturbance::Outage if has_service => Priority::High,
        _ => Priority::Medium,
    }
}

fn has_same_path(script: &Script, one: usize, other: usize) -> bool {
    let path = |index: usize| script.lines[index].request().map(|request| request.path_without_query());
    path(one).is_some() && path(one) == path(other)
}

/// Returns the path of the mount that serves a line, if an earlier line has enabled it.
pub(super) fn find_mount(script: &Script, index: usize) -> Option<String> {
    let path = &script.lines[index].request()?.path;
    let mut mounts = script.lines[..index].iter().filter_map(|line| line.request()?.enabled_mount());
    mounts.find(|mount| path.starts_with(mount.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_case_can_be_parsed() {
        let script = parse_scripts("[a]\nGET a\nGET b").unwrap().remove(0);
        for name in ["restarts", "2+deadline", "2+rewind", "2+changes", "1+power-cut", "2+rival-1"] {
            assert_eq!(CaseKind::parse(name, &script).unwrap().to_string(), name);
        }
        assert_eq!(["3+crash", "0+crash", "1+rival-3", "fast"].map(|name| CaseKind::parse(name, &script)), [None; 4]);
    }
}
