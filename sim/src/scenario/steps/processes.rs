//! Steps that end, start and suspend processes.

use std::ops::Range;
use std::time::Duration;

use super::{Action, NodeSelector, StepKind, step};

pub(super) const KINDS: &[StepKind] = &[
    step("crash", &["who"], &["as"], "kills processes; the data that they wrote stays", |fields| {
        Ok(Action::Process(ProcessAction::Crash(fields.selector()?)))
    }),
    step("power-cut", &["who"], &["as"], "cuts the power of machines; unsynced data is lost", |fields| {
        Ok(Action::Process(ProcessAction::PowerCut(fields.selector()?)))
    }),
    step("start", &["who"], &["sealed", "as"], "starts processes and, unless `sealed`, enters shares", |fields| {
        Ok(Action::Process(ProcessAction::Start { who: fields.selector()?, sealed: fields.sealed() }))
    }),
    step("pause", &["who", "for"], &["as"], "suspends processes for some time", |fields| {
        Ok(Action::Process(ProcessAction::Pause { who: fields.selector()?, span: fields.span()? }))
    }),
];

#[derive(Clone, Debug)]
pub enum ProcessAction {
    /// Kills processes. The data that they wrote stays.
    Crash(NodeSelector),
    /// Cuts the power of machines. Unsynced data is lost.
    PowerCut(NodeSelector),
    /// Starts processes and, unless `sealed` is set, enters shares as soon as they answer.
    Start {
        who: NodeSelector,
        /// Whether the nodes stay sealed.
        sealed: bool,
    },
    /// Stops all I/O of processes for some time.
    Pause { who: NodeSelector, span: Range<Duration> },
}
