//! Steps of a careless operator, who runs commands at the wrong time and then does what the nodes advise.

use std::time::Duration;

use super::keys::StepFields;
use super::{Action, NodeSelector, StepKind, step};
use crate::scenario::parser::ParseResult;

const FROM_SNAPSHOT: &str = "only simulated nodes start from a snapshot";

const LOG_END: &str = "only simulated nodes report how far their log is synced";

pub(super) const KINDS: &[StepKind] = &[
    step(
        "try-command",
        &["who", "command"],
        &["as"],
        "runs a command once on each node, in whatever state the node is",
        |fields| {
            let name = fields.take_key("command", |raw| raw.command.take())?;
            let command = fields.parser.parse_value(&name, "command", parse_command)?;
            Ok(Action::Mistake(MistakeAction::TryCommand { who: fields.take_selector()?, command }))
        },
    ),
    step(
        "try-restore",
        &["image", "who"],
        &["as"],
        "sends a snapshot once to each node; `restore-snapshot` must restore it later",
        |fields| {
            let (image, who) = (fields.take_image_name()?, fields.take_selector()?);
            Ok(Action::Mistake(MistakeAction::TryRestore { image, who }))
        },
    ),
    step(
        "follow-advice",
        &["who", "within"],
        &["as"],
        "does what the nodes' messages advise, until all are healthy voters",
        |fields| {
            let (who, within) = (fields.take_selector()?, fields.take_timeout()?);
            Ok(Action::Mistake(MistakeAction::FollowAdvice { who, within }))
        },
    )
    .simulator_only("only simulated nodes return the message with which they end"),
    step(
        "expect-true-health",
        &["who"],
        &["as"],
        "checks that nodes which report good health serve clients",
        |fields| Ok(Action::Mistake(MistakeAction::ExpectTrueHealth(fields.take_selector()?))),
    ),
    step(
        "start-copy",
        &["image", "who"],
        &["as"],
        "wipes a node and starts it with `-restore` and without join targets beside its cluster; clients avoid it",
        |fields| parse_start_from_snapshot(fields, true),
    )
    .simulator_only(FROM_SNAPSHOT),
    step("connect-copy", &["who"], &["as"], "restarts a copy with its original's nodes as join targets", |fields| {
        Ok(Action::Mistake(MistakeAction::ConnectCopy(fields.take_selector()?)))
    })
    .simulator_only(FROM_SNAPSHOT),
    step("expect-one-writer", &["who"], &["as"], "checks that within a minute only these nodes acknowledge writes", |fields| {
        Ok(Action::Mistake(MistakeAction::ExpectOneWriter(fields.take_selector()?)))
    }),
    step("restore-and-undo", &[], &["who", "as"], "stops the load, restores a new snapshot, and undoes three times; these nodes are killed in the restore and in the first undo", |fields| {
        Ok(Action::Mistake(MistakeAction::RestoreAndUndo { who: fields.take_optional_selector()?, is_to_time: false }))
    }),
    step("restore-time-and-undo", &[], &["who", "as"], "does the same with a time of the log archive; needs `archive-log` or `archive-log-locally`", |fields| {
        Ok(Action::Mistake(MistakeAction::RestoreAndUndo { who: fields.take_optional_selector()?, is_to_time: true }))
    }),
    step("discard-copy", &["who"], &["as"], "kills and wipes a copy or a rehearsal", |fields| {
        Ok(Action::Mistake(MistakeAction::DiscardCopy(fields.take_selector()?)))
    })
    .simulator_only(FROM_SNAPSHOT),
    step(
        "rebuild",
        &["image", "who"],
        &["as", "force"],
        "kills all nodes, wipes these and starts them with `-restore` for the clients; with `force`, one continues like `take-over`",
        |fields| parse_start_from_snapshot(fields, false),
    )
    .simulator_only(FROM_SNAPSHOT),
    step("try-recover", &["who"], &["as"], "restarts a node with `raft/peers.json`; it may refuse, and must lose no write", |fields| {
        Ok(Action::Mistake(MistakeAction::TryRecovery(fields.take_selector()?)))
    }),
    step("leave-behind", &["who"], &["as"], "kills a node once its log has all writes so far", |fields| {
        Ok(Action::Mistake(MistakeAction::LeaveBehind(fields.take_selector()?)))
    })
    .simulator_only(LOG_END),
    step("recover-behind", &["who"], &["as"], "kills all nodes, and recovers the node of `leave-behind`; exactly the later writes are lost", |fields| {
        require_one_site(fields)?;
        Ok(Action::Mistake(MistakeAction::RecoverBehind(fields.take_selector()?)))
    })
    .simulator_only(LOG_END),
];

#[derive(Clone, Debug)]
pub enum MistakeAction {
    TryRestore {
        image: String,
        who: NodeSelector,
    },
    TryCommand {
        who: NodeSelector,
        command: OperatorCommand,
    },
    FollowAdvice {
        who: NodeSelector,
        within: Duration,
    },
    ExpectTrueHealth(NodeSelector),
    /// With `is_copy`, the other nodes keep running and keep the clients.
    StartFromSnapshot {
        image: String,
        who: NodeSelector,
        is_copy: bool,
    },
    DiscardCopy(NodeSelector),
    ConnectCopy(NodeSelector),
    ExpectOneWriter(NodeSelector),
    RestoreAndUndo {
        who: Option<NodeSelector>,
        is_to_time: bool,
    },
    RebuildByForce {
        image: String,
        who: NodeSelector,
    },
    TryRecovery(NodeSelector),
    LeaveBehind(NodeSelector),
    RecoverBehind(NodeSelector),
}

/// A command of `try-command`. `docs/simulation-reference.md` describes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorCommand {
    Init,
    Join,
    StepDown,
    Seal,
    SealNode,
    Unseal,
    ResetUnseal,
    WrongShares,
    UnverifiedRekey,
    Rotate,
    RemovePeer,
    DemoteVoter,
    PromoteVoter,
    SaveSnapshot,
    TruncatedRestore,
    AdoptSnapshots,
    PromoteSite,
    DeletedOperationToken,
    CancelledRekey,
    GenerateRoot,
    Reload,
}

pub(in crate::scenario) const COMMANDS: [(&str, OperatorCommand); 21] = [
    ("init", OperatorCommand::Init),
    ("join", OperatorCommand::Join),
    ("step-down", OperatorCommand::StepDown),
    ("seal", OperatorCommand::Seal),
    ("seal-node", OperatorCommand::SealNode),
    ("unseal", OperatorCommand::Unseal),
    ("reset-unseal", OperatorCommand::ResetUnseal),
    ("wrong-shares", OperatorCommand::WrongShares),
    ("unverified-rekey", OperatorCommand::UnverifiedRekey),
    ("rotate", OperatorCommand::Rotate),
    ("remove-peer", OperatorCommand::RemovePeer),
    ("demote-voter", OperatorCommand::DemoteVoter),
    ("promote-voter", OperatorCommand::PromoteVoter),
    ("save-snapshot", OperatorCommand::SaveSnapshot),
    ("truncated-restore", OperatorCommand::TruncatedRestore),
    ("adopt-snapshots", OperatorCommand::AdoptSnapshots),
    ("promote-site", OperatorCommand::PromoteSite),
    ("deleted-operation-token", OperatorCommand::DeletedOperationToken),
    ("cancelled-rekey", OperatorCommand::CancelledRekey),
    ("generate-root", OperatorCommand::GenerateRoot),
    ("reload", OperatorCommand::Reload),
];

fn parse_command(text: &str) -> Result<OperatorCommand, String> {
    let found = COMMANDS.into_iter().find(|(name, _)| *name == text).map(|(_, command)| command);
    found.ok_or_else(|| format!("expected one of {}", COMMANDS.map(|(name, _)| name).join(", ")))
}

fn require_one_site(fields: &StepFields<'_, '_>) -> ParseResult<()> {
    match fields.sites.is_multi_site() {
        true => Err(fields.parser.error(&fields.raw.kind, "do", "this step works only without `sites`")),
        false => Ok(()),
    }
}

fn parse_start_from_snapshot(fields: &mut StepFields<'_, '_>, is_copy: bool) -> ParseResult<Action> {
    require_one_site(fields)?;
    let (image, who) = (fields.take_image_name()?, fields.take_selector()?);
    if !is_copy && fields.take_force_flag() {
        return Ok(Action::Mistake(MistakeAction::RebuildByForce { image, who }));
    }
    Ok(Action::Mistake(MistakeAction::StartFromSnapshot { image, who, is_copy }))
}
