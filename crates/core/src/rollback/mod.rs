//! Restores in place (protocol.md, "Rules of recovery"). A *rollback* merges a backup with the present state, by the class
//! of each record. A *replacement* takes everything from the backup. Both first save the present state in an undo file.
//!
//! | file | content |
//! |---|---|
//! | `merge` | the class of each kind of record; settings and namespaces |
//! | `mounts` | the records of mounts, by the classes that their backends declare |
//! | `tokens` | tokens |
//! | `caller` | the operator's token, and whether it can undo the rollback |
//! | `identity` | second factors, and the keys and clients of OIDC |
//! | `entities` | disabled entities |
//! | `leases` | leases |
//! | `overlay` | the differences from the backup, and the merged records |
//! | `changes`, `differences`, `objects` | the report: compares two states, and names their records for people |

mod caller;
mod changes;
mod differences;
mod entities;
mod identity;
mod leases;
pub(crate) mod merge;
mod mounts;
pub(crate) mod objects;
pub(crate) mod overlay;
mod tokens;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join};
use serde::{Deserialize, Serialize};

use self::changes::{Changes, find_changes};
use self::merge::{MergeOptions, MergeSummary, merge};
use crate::Core;
use crate::snapshots::log_archive::flush::flush_before_restore;
use crate::snapshots::restore::{ReceivedSnapshot, describe_origin};
use crate::snapshots::scratch::read_staged_file;
use crate::snapshots::undo;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::rollback::Denials;
use holdfast_base::records::codec;
use holdfast_node::history::{self, BackupOrigin, Cause, Entry, HISTORY_VERSION, Relation};
use holdfast_raft::ProposeError;
use holdfast_raft::join::{decode, encode};
use holdfast_raft::restore::{RestoreOrder, StagedFile, restore_prepared, restore_with_report, send_order};
use holdfast_raft::state::State;
use holdfast_raft::undo::UndoReport;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct RestoreResult {
    pub(crate) undo: Option<UndoReport>,
    /// `None` after a replacement.
    pub(crate) merge: Option<MergeSummary>,
    /// The difference from the present state, if the caller has asked for it.
    #[serde(skip)]
    pub(crate) changes: Option<Changes>,
}

/// The settings of a restore.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct RestoreOptions {
    pub(crate) is_dry_run: bool,
    /// Whether a replacement first compares the backup with the present state.
    #[serde(skip)]
    pub(crate) wants_changes: bool,
    /// Whether the restore is refused if its undo file cannot be saved.
    pub(crate) needs_undo_file: bool,
    /// Whether the backup is the undo file of the last restore.
    pub(crate) is_undo: bool,
    /// Whether the backup has other unseal keys.
    pub(crate) foreign: bool,
    /// The restore is refused if another one has followed this epoch, so that a repeated request rolls back only once.
    pub(crate) epoch: Option<u64>,
}

/// The argument of a [`RestoreOrder`].
#[derive(Serialize, Deserialize)]
enum Order {
    Replace {
        options: RestoreOptions,
        undo_file: String,
    },
    /// Only a member of release 0.4.0 sends this. Its dry run has promised a merge.
    Merge {
        origin: Box<BackupOrigin>,
    },
}

/// Replaces all records by those of the backup.
pub(crate) async fn replace(core: &Core, received: ReceivedSnapshot, options: RestoreOptions) -> Result<RestoreResult> {
    if options.is_dry_run {
        let changes = compare_and_discard(core, received.stage(None).await?, options.foreign).await?;
        return Ok(RestoreResult { changes: Some(changes), ..RestoreResult::default() });
    }
    let what = describe_origin(&received.origin, core.runtime.clock.now());
    tracing::warn!(foreign = options.foreign, "restoring a snapshot: it replaces the state of the cluster by {what}");
    let entry = new_entry(core, Cause::Replacement, options);
    let undo_file = undo::file_name(entry.time);
    let history = (core.raft.cluster_version() >= HISTORY_VERSION)
        .then(|| received.origin.continued_by(Entry { undo_file: Some(undo_file.clone()), ..entry }));
    let (file, mut changes) = (received.stage(history.as_ref()).await?, None);
    if options.wants_changes {
        // The restore may be the remedy for a state that cannot be read.
        match compare(core, &file, options.foreign).await {
            Ok(found) => changes = Some(found),
            Err(error) => {
                tracing::warn!(%error, "could not compare the snapshot with the present data; restoring it anyway")
            }
        }
    }
    flush_before_restore(core).await;
    let result = match history {
        Some(_) => order(core, file, &Order::Replace { options, undo_file }).await?,
        None => RestoreResult {
            undo: restore_with_report(&core.raft, file, options.foreign).await?,
            ..RestoreResult::default()
        },
    };
    // If the snapshot has other unseal keys, this node must be sealed before the client gets the response.
    if let Err(error) = core.node.refresh_keys().await {
        tracing::warn!(%error, "could not check the unseal keys after a restore; the next request checks them again");
    }
    Ok(RestoreResult { changes, ..result })
}

/// Merges the backup `past`, which has about `size` bytes, with the present state.
pub(crate) fn roll_back<'a>(
    core: &'a Core,
    (past, size): (State, u64),
    origin: &'a BackupOrigin,
    merging: MergeOptions,
    options: RestoreOptions,
) -> BoxFuture<'a, Result<RestoreResult>> {
    Box::pin(async move {
        if options.is_dry_run {
            let (mut merged, summary) = merge(core, past, merging).await?;
            let (file, exceptions) = merged.write_file(core, size).await?;
            let changes = compare_and_discard(core, file, false).await?;
            return Ok(RestoreResult {
                undo: None,
                merge: Some(MergeSummary { exceptions, ..summary }),
                changes: Some(changes),
            });
        }
        tracing::warn!("rolling back to {}: writes wait", describe_origin(origin, core.runtime.clock.now()));
        flush_before_restore(core).await;
        let began = core.runtime.clock.boot();
        let prepare: BoxFuture<'_, _> = Box::pin(prepare_rollback(core, (past, size), origin, merging, options));
        let result = restore_prepared(&core.raft, None, false, prepare).await?;
        tracing::warn!(paused = ?core.runtime.clock.boot().saturating_sub(began), "the rollback is complete");
        result.merge.iter().flat_map(MergeSummary::warnings).for_each(|warning| tracing::warn!("rollback: {warning}"));
        Ok(result)
    })
}

/// Saves the undo file and writes the merged state, while writes are paused.
async fn prepare_rollback(
    core: &Core,
    (past, size): (State, u64),
    origin: &BackupOrigin,
    merging: MergeOptions,
    options: RestoreOptions,
) -> Result<(StagedFile, RestoreResult)> {
    core.state.linearize().await?;
    require_first(core, options, history::relation(&core.node, origin).await? == Relation::LivedThrough)?;
    let saving: BoxFuture<'_, _> = Box::pin(undo::write_unfinished(core, size));
    let (saved, merged) = join(saving, merge(core, past, merging)).await;
    if merged.is_err() {
        undo::discard_unfinished(core).await;
    }
    let ((mut merged, mut summary), entry) = (merged?, new_entry(core, Cause::Rollback, options));
    let name =
        if summary.report.lost_count > 0 { undo::kept_file_name(entry.time) } else { undo::file_name(entry.time) };
    let undo = publish_undo_file(core, saved, &name, options).await?;
    let (predecessor_end, undo_file) = (core.raft.state().applied(), undo.file.is_ok().then_some(name));
    let history = history::load(&core.node).await?;
    let discarded = std::mem::take(&mut summary.creation_times).into_periods(&history.last().discarded);
    let entry = Entry { data_time: origin.time, kept_tokens: summary.kept_tokens.clone(), discarded, ..entry };
    let history = history.with(Entry { predecessor_end, undo_file, ..entry });
    merged.set(Bytes::from_static(history::KEY), Some(codec::encode(&history))).await?;
    let (file, exceptions) = merged.write_file(core, size).await?;
    Ok((file, RestoreResult { undo: Some(undo), merge: Some(MergeSummary { exceptions, ..summary }), changes: None }))
}

fn require_first(core: &Core, options: RestoreOptions, is_still_possible: bool) -> Result<()> {
    match is_still_possible && options.epoch.is_none_or(|epoch| epoch == core.raft.state().epoch()) {
        true => Ok(()),
        false => Err(Error::Unavailable("another restore finished first".into())),
    }
}

async fn publish_undo_file(core: &Core, saved: Result<()>, name: &str, options: RestoreOptions) -> Result<UndoReport> {
    match undo::publish(core, saved, name).await {
        UndoReport { node, file: Err(reason) } if options.needs_undo_file => Err(Error::Unavailable(format!(
            "nothing was changed, because {node} could not save the present data: {reason}"
        ))),
        report => Ok(report),
    }
}

fn new_entry(core: &Core, cause: Cause, options: RestoreOptions) -> Entry {
    let (id, cluster_id) = (core.runtime.entropy.uuid(), core.node.health().cluster_id);
    // A rollback ends the batch tokens up to its time, so it needs the clock that has dated them.
    let time = if cause == Cause::Rollback { core.access.time.for_access() } else { core.runtime.clock.now() };
    Entry { id, cluster_id, cause, time, is_undo: options.is_undo, ..Entry::default() }
}

async fn compare(core: &Core, file: &StagedFile, foreign: bool) -> Result<Changes> {
    Box::pin(find_changes(core, &core.node.require_unsealed().await?, file, foreign)).await
}

async fn compare_and_discard(core: &Core, file: StagedFile, foreign: bool) -> Result<Changes> {
    let changes = compare(core, &file, foreign).await;
    core.raft.discard(&file).await;
    changes
}

async fn order(core: &Core, file: StagedFile, order: &Order) -> Result<RestoreResult> {
    let answer = send_order(&core.raft, RestoreOrder { file, is_final: true, argument: encode(order) }).await?;
    decode(&answer).map_err(|error| Error::Unknown(format!("a malformed answer of the leader: {error}")))
}

/// Carries out the order of any member, on the leader.
pub(crate) async fn handle_order(
    core: &Core,
    RestoreOrder { file, argument, .. }: RestoreOrder,
) -> Result<Bytes, ProposeError> {
    let result = match decode(&argument).map_err(|error| ProposeError::Refused(error.to_string()))? {
        Order::Merge { origin } => roll_back_to_file(core, file, &origin).await,
        Order::Replace { options, undo_file } => {
            let prepare: BoxFuture<'_, Result<_>> = Box::pin(async {
                require_first(core, options, true)?;
                let saved = undo::write_unfinished(core, file.len).await;
                let undo = Some(publish_undo_file(core, saved, &undo_file, options).await?);
                Ok((file, RestoreResult { undo, ..RestoreResult::default() }))
            });
            restore_prepared(&core.raft, Some(file), options.foreign, prepare).await
        }
    };
    result.map(|result| encode(&result)).map_err(|error| match error {
        Error::Unknown(reason) => ProposeError::Unknown(reason),
        Error::Unavailable(reason) => ProposeError::Refused(reason),
        Error::Standby => ProposeError::NotLeader,
        error => ProposeError::Refused(error.to_string()),
    })
}

async fn roll_back_to_file(core: &Core, file: StagedFile, origin: &BackupOrigin) -> Result<RestoreResult> {
    let past = read_staged_file(core, &file).await?;
    let merging = MergeOptions { denials: Denials::Lift, is_descendant: true, caller: None };
    roll_back(core, (past.state(), file.len), origin, merging, RestoreOptions::default()).await
}
