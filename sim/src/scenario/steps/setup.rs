//! Steps that set up a cluster, and start or stop its load.

use super::{Action, NodeSelector, StepKind, step};

pub(super) const KINDS: &[StepKind] = &[
    step("init", &[], &[], "initialises the cluster through n1 (`bare` only)", |_| {
        Ok(Action::Setup(SetupAction::Init))
    }),
    step("mount", &[], &[], "mounts the clients' secrets (`bare` only)", |_| Ok(Action::Setup(SetupAction::Mount))),
    step("start-load", &[], &[], "starts the clients (`bare` only)", |_| Ok(Action::Setup(SetupAction::StartLoad))),
    step("stop-load", &[], &[], "stops the clients and waits for their last calls", |_| {
        Ok(Action::Setup(SetupAction::StopLoad))
    }),
    step(
        "unseal",
        &["who"],
        &["as"],
        "enters shares until the nodes are unsealed or have enough pending shares",
        |fields| Ok(Action::Setup(SetupAction::Unseal(fields.take_selector()?))),
    ),
];

#[derive(Clone, Debug)]
pub enum SetupAction {
    /// Initialises the cluster through the first node.
    Init,
    Mount,
    StartLoad,
    /// Stops the clients and waits for their last calls.
    StopLoad,
    /// Enters unseal shares until the nodes are unsealed or have enough pending shares.
    Unseal(NodeSelector),
}
