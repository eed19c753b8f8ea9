//! Restores in place (protocol.md, "Rules of recovery"). A restore replaces all records by those of a backup. The leader
//! first saves the present state in an undo file.
//!
//! | file | content |
//! |---|---|
//! | `changes` | compares the backup with the present state |
//! | `differences` | the objects in which they differ, and the keys that only the present state has |
//! | `objects` | names the records for people |

mod changes;
mod differences;
mod objects;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join};
use serde::{Deserialize, Serialize};

use self::changes::{ChangeReport, find_changes};
use crate::log_archive::flush::flush_before_restore;
use crate::receive::{ReceivedSnapshot, describe_origin};
use crate::undo;
use holdfast_backend::logical::{Error, Result};
use holdfast_core::Core;
use holdfast_node::history::{BackupOrigin, Cause, Entry, History};
use holdfast_raft::ProposeError;
use holdfast_raft::join::{decode, encode};
use holdfast_raft::restore::RestoreOrder;
use holdfast_raft::staged::StagedFile;
use holdfast_raft::undo::UndoReport;

pub(crate) const UNDO_REMEDY: &str = "Free some space there. In an emergency, give up the present data with \
    `holdfast operator raft snapshot restore -without-undo-file`, or with without_undo_file=true in the API";

pub(crate) struct RestoreResult {
    /// `None` after a dry run.
    pub(crate) undo: Option<UndoReport>,
    /// The difference from the present state; `None` if the comparison has failed.
    pub(crate) changes: Option<ChangeReport>,
    /// After a dry run: why the leader could not save an undo file.
    pub(crate) undo_obstacle: Option<String>,
}

/// The settings of a restore.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct RestoreOptions {
    pub(crate) is_dry_run: bool,
    /// Whether the restore is refused if its undo file cannot be saved.
    pub(crate) needs_undo_file: bool,
    /// Whether the backup is an undo file.
    pub(crate) is_undo: bool,
    /// Whether the backup has other unseal keys.
    pub(crate) foreign: bool,
    /// The restore is refused if another one has followed this epoch, so that a repeated request restores only once.
    pub(crate) epoch: Option<u64>,
}

/// The argument of a [`RestoreOrder`].
#[derive(Serialize, Deserialize)]
enum Order {
    Replace { options: RestoreOptions, undo_file: String },
}

/// The leader's answer to an [`Order`]. A [`ChangeReport`] follows it as JSON, which release 0.5.0 ignores and does not send.
#[derive(Serialize, Deserialize)]
struct OrderResult {
    undo: Option<UndoReport>,
    /// Always `None`. Release 0.5.0 expects this field.
    merge: Option<()>,
}

/// Replaces all records by those of the backup.
pub(crate) async fn replace(core: &Core, received: ReceivedSnapshot, options: RestoreOptions) -> Result<RestoreResult> {
    if options.is_dry_run {
        let file = received.stage(None).await?;
        let changes = compare(core, &file, options.foreign).await;
        core.raft.discard(&file).await;
        let undo_obstacle = undo::find_obstacle(core, file.len).await;
        return Ok(RestoreResult { undo: None, changes: Some(changes?), undo_obstacle });
    }
    let now = core.runtime.clock.now();
    let what = describe_origin(&received.origin, now);
    tracing::warn!(foreign = options.foreign, "restoring a snapshot: it replaces the state of the cluster by {what}");
    let undo_file = undo::file_name(now);
    let entry = Entry {
        id: core.runtime.entropy.uuid(),
        cluster_id: core.node.health().cluster_id,
        cause: Cause::Replacement,
        time: now,
        undo_file: Some(undo_file.clone()),
        is_undo: options.is_undo,
        ..Entry::default()
    };
    let history = history_after(core, &received.origin, entry).await;
    let file = received.stage(Some(&history)).await?;
    flush_before_restore(core).await;
    let answer = core.raft.send_restore_order(file, encode(&Order::Replace { options, undo_file })).await?;
    let (OrderResult { undo, .. }, rest) = postcard::take_from_bytes(&answer)
        .map_err(|error| Error::Unknown(format!("a malformed answer of the leader: {error}")))?;
    // If the snapshot has other unseal keys, this node must be sealed before the client gets the response.
    if let Err(error) = core.node.refresh_keys().await {
        tracing::warn!(%error, "could not check the unseal keys after a restore; the next request checks them again");
    }
    Ok(RestoreResult { undo, changes: serde_json::from_slice(rest).ok(), undo_obstacle: None })
}

/// Carries out the order of any member, on the leader.
pub(crate) async fn handle_order(
    core: &Core,
    RestoreOrder { file, argument, .. }: RestoreOrder,
) -> Result<Bytes, ProposeError> {
    let Order::Replace { options, undo_file } = decode(&argument).map_err(ProposeError::Refused)?;
    let prepare: BoxFuture<'_, _> = Box::pin(async {
        Ok((save_undo_file(core, &file, options, undo_file).await?, core.node.latest_rotations().await))
    });
    match core.raft.restore_prepared(file, options.foreign, prepare).await {
        Ok(((undo, changes), rotations)) => {
            if !options.foreign {
                Box::pin(core.node.mark_rewound_passwords(&rotations)).await;
            }
            let result = encode(&OrderResult { undo: Some(undo), merge: None });
            Ok([&result[..], &changes.map(ChangeReport::into_message).unwrap_or_default()].concat().into())
        }
        Err(Error::Unknown(reason)) => Err(ProposeError::Unknown(reason)),
        Err(Error::Unavailable(reason)) => Err(ProposeError::Refused(reason)),
        Err(Error::Standby) => Err(ProposeError::NotLeader),
        Err(error) => Err(ProposeError::Refused(error.to_string())),
    }
}

async fn history_after(core: &Core, origin: &BackupOrigin, entry: Entry) -> History {
    // The restore may be the remedy for a state that cannot be read.
    let stored = core.node.stored_history().await.unwrap_or_else(|error| {
        tracing::warn!(%error, "could not read the present history; restoring with that of the snapshot alone");
        None
    });
    origin.continued_by(entry, &stored.unwrap_or_default().0)
}

/// Runs while writes are paused, so the comparison sees every key that the restore removes.
async fn save_undo_file(
    core: &Core,
    file: &StagedFile,
    options: RestoreOptions,
    name: String,
) -> Result<(UndoReport, Option<ChangeReport>)> {
    if options.epoch.is_some_and(|epoch| epoch != core.raft.state().epoch()) {
        return Err(Error::Unavailable("another restore finished first".into()));
    }
    let saving: BoxFuture<'_, _> = Box::pin(undo::write_unfinished(core, file.len));
    let (saved, changes) = join(saving, compare(core, file, options.foreign)).await;
    // The restore may be the remedy for a state that cannot be read.
    let changes = changes.inspect_err(|error| {
        tracing::warn!(%error, "could not compare the snapshot with the present data, so the undo file will not expire");
    });
    let has_all_keys = changes.as_ref().is_ok_and(|changes| changes.lost_keys.is_empty());
    match undo::publish(core, saved, &if has_all_keys { name } else { undo::kept_name(&name) }).await {
        UndoReport { node, file: Err(reason) } if options.needs_undo_file => Err(Error::Unavailable(format!(
            "nothing was changed, because {node} could not save the present data: {reason}. {UNDO_REMEDY}"
        ))),
        report => Ok((report, changes.ok())),
    }
}

async fn compare(core: &Core, file: &StagedFile, foreign: bool) -> Result<ChangeReport> {
    Box::pin(find_changes(core, &core.node.require_unsealed().await?, file, foreign)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Members of release 0.5.0 send and expect these bytes.
    #[test]
    fn orders_and_their_results_have_a_fixed_form() {
        let options = RestoreOptions { needs_undo_file: true, foreign: true, epoch: Some(7), ..Default::default() };
        assert_eq!(hex::encode(encode(&Order::Replace { options, undo_file: "u".into() })), "000001000101070175");
        let undo = Some(UndoReport { node: "n".into(), file: Ok("u".into()) });
        assert_eq!(hex::encode(encode(&OrderResult { undo, merge: None })), "01016e00017500");
    }
}
