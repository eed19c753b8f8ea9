//! Steps that break and heal the links between nodes.

use std::time::Duration;

use super::{Action, NodeSelector, StepKind, step};

const NO_RESETS: &str = "only the simulator can reset connections";

pub(super) const KINDS: &[StepKind] = &[
    step("isolate", &["who"], &["as"], "drops all messages between these nodes and the others", |fields| {
        Ok(Action::Link(LinkAction::Isolate(fields.take_selector()?)))
    }),
    step("cut", &["from", "to"], &["as"], "drops messages in one direction; `as` names the senders", |fields| {
        Ok(Action::Link(LinkAction::Cut { from: fields.take_source_nodes()?, to: fields.take_target_nodes()? }))
    }),
    step("reset", &["from", "to"], &["as"], "breaks the open connections between these nodes once", |fields| {
        let (from, to) = (fields.take_source_nodes()?, fields.take_target_nodes()?);
        Ok(Action::Link(LinkAction::Reset { from, to, rejects: false }))
    })
    .simulator_only(NO_RESETS),
    step(
        "reject",
        &["from", "to"],
        &["as"],
        "breaks the connections between these nodes, and refuses new ones until `heal-links`",
        |fields| {
            let (from, to) = (fields.take_source_nodes()?, fields.take_target_nodes()?);
            Ok(Action::Link(LinkAction::Reset { from, to, rejects: true }))
        },
    )
    .simulator_only(NO_RESETS),
    step(
        "block-port",
        &["who"],
        &["as"],
        "drops all packets to the cluster port of these nodes until `heal-links`; their own connections still work",
        |fields| Ok(Action::Link(LinkAction::BlockPort(fields.take_selector()?))),
    )
    .simulator_only("only the simulator can block a single port"),
    step(
        "degrade",
        &["who"],
        &["loss_percent", "latency_max", "as"],
        "sets message loss and latency on the links of nodes",
        |fields| {
            Ok(Action::Link(LinkAction::Degrade {
                who: fields.take_selector()?,
                loss_millionths: fields.take_packet_loss()?,
                latency_max: fields.take_latency_max()?,
            }))
        },
    ),
    step("heal-links", &[], &[], "ends all cuts, loss and latency", |_| Ok(Action::Link(LinkAction::HealLinks))),
];

#[derive(Clone, Debug)]
pub enum LinkAction {
    /// Drops all messages between these nodes and the others.
    Isolate(NodeSelector),
    /// Drops the messages from `from` to `to`.
    Cut { from: NodeSelector, to: NodeSelector },
    /// Breaks the connections between nodes, in both directions. With `rejects`, new ones are refused.
    Reset { from: NodeSelector, to: NodeSelector, rejects: bool },
    /// Drops all packets to the cluster port of these nodes.
    BlockPort(NodeSelector),
    /// Sets message loss and latency on the links of nodes.
    Degrade {
        who: NodeSelector,
        /// Lost messages in a million.
        loss_millionths: u64,
        /// Maximum latency of a message.
        latency_max: Option<Duration>,
    },
    /// Ends all cuts, loss and latency.
    HealLinks,
}
