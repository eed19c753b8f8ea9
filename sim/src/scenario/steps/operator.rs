//! Steps in which an operator manages the members and the keys of a cluster.

use super::{Action, NodeSelector, StepKind, step};

pub(super) const KINDS: &[StepKind] = &[
    step("seal", &[], &[], "calls `sys/seal` on the active node", |_| Ok(Action::Operator(OperatorAction::Seal))),
    step("step-down", &[], &[], "calls `sys/step-down` on the active node", |_| {
        Ok(Action::Operator(OperatorAction::StepDown))
    }),
    step("remove-peer", &["who"], &["as"], "removes nodes from the cluster", |fields| {
        Ok(Action::Operator(OperatorAction::RemovePeer(fields.take_selector()?)))
    }),
    step(
        "clean-up-dead",
        &[],
        &[],
        "lets autopilot remove members that are dead for a minute, as long as three voters stay",
        |_| Ok(Action::Operator(OperatorAction::CleanUpDead)),
    ),
    step(
        "generate-root",
        &[],
        &[],
        "creates a root token from the shares, with the last two at once, and uses it",
        |_| Ok(Action::Operator(OperatorAction::GenerateRoot)),
    ),
    step("make-shares", &[], &[], "creates new unseal shares, which are invalid until they are verified", |_| {
        Ok(Action::Operator(OperatorAction::MakeShares))
    }),
    step(
        "replace-shares",
        &["who"],
        &["as"],
        "verifies the new shares, which makes them valid; these nodes are killed meanwhile",
        |fields| Ok(Action::Operator(OperatorAction::ReplaceShares(fields.take_selector()?))),
    ),
];

#[derive(Clone, Debug)]
pub enum OperatorAction {
    /// Seals the cluster with `sys/seal`.
    Seal,
    StepDown,
    RemovePeer(NodeSelector),
    /// Lets autopilot remove members that are dead for a minute, as long as three voters stay.
    CleanUpDead,
    /// Creates a root token from the shares, and uses it.
    GenerateRoot,
    /// Creates new unseal shares, which are invalid until they are verified.
    MakeShares,
    /// Verifies the new shares, which makes them valid and the old ones invalid. These nodes are killed meanwhile.
    ReplaceShares(NodeSelector),
}
