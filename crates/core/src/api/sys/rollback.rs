//! `sys/storage/raft/history` and `sys/storage/raft/rollback`: the past states of the cluster, and the return to one.

use futures_util::TryStreamExt;
use futures_util::future::BoxFuture;
use serde_json::{Value, json};

use super::raft_snapshot::{REPORT, report};
use super::snapshot_load::{FORCE, STATUS, begin_load};
use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, read, serve, update};
use crate::rollback::merge::MergeOptions;
use crate::rollback::{self, RestoreOptions, RestoreResult};
use crate::snapshots::loaded::{self, LoadSource, LoadedSnapshot};
use crate::snapshots::log_archive::inventory::RestoreTarget;
use crate::snapshots::log_archive::replay::Replay;
use crate::snapshots::records::load_schedules;
use crate::snapshots::restore::{check_version, describe_origin};
use crate::snapshots::retention::Destination;
use crate::snapshots::scratch::{LoadProgress, ScratchSnapshot};
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::rollback::Denials;
use holdfast_backend::token::Hash;
use holdfast_base::runtime::UnixTime;
use holdfast_node::history::{self, Cause, Entry, HISTORY_VERSION, Relation};
use holdfast_raft::restore::read_undo_file;

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "storage/raft/history",
        about: "The init, restores, recoveries and promotions that have led to the present state.",
        fields: &[],
        verbs: &[read("Returns these events, the oldest first.", serve!(read_history)).with_response_fields(&[Field::new(
            "entries",
            FieldKind::Any,
            "Each has `id`, `cluster_id`, `cause` and `time`; a restore also `data_time`, `undo_file` and `is_undo`.",
        ), Field::new("undo_files", FieldKind::List, "The active node's undo files that expire, also those of forgotten events.")])],
    },
    Endpoint {
        path: "storage/raft/history/load",
        about: "A past state, from the backups of the schedules or from an undo file.",
        fields: &[
            Field::new("time", FieldKind::Text, "A time with its zone, or `latest`. Without a log archive, it selects the last snapshot before it."),
            Field::new("undo_file", FieldKind::Text, "Instead of `time`: the name of an undo file on any node."),
            FORCE,
        ],
        verbs: &[update("Begins to load this state beside the live data.", serve!(load).journaled()).sudo().with_response_fields(STATUS)],
    },
    Endpoint {
        path: "storage/raft/rollback",
        about: "Return of the whole cluster to the loaded snapshot.",
        fields: &[
            Field::new("snapshot_id", FieldKind::Text, "Id of the loaded snapshot."),
            Field::new("keep_tokens", FieldKind::Flag, "Whether credentials that were revoked since then work again."),
            Field::new("dry_run", FieldKind::Flag, "Whether to return only what the rollback would change."),
            Field::new("force", FieldKind::Flag, "Whether to replace everything if the present data does not descend from the snapshot."),
        ],
        verbs: &[update("Saves the present data, and rolls back. Leases, keys, schedules, audit devices and revocations stay.", serve!(roll_back).journaled())
            .sudo()
            .risky("Secrets, policies and tokens that were written since the snapshot remain only in the undo file.")
            .with_response_fields(REPORT)],
    },
];

type Fill = BoxFuture<'static, Result<ScratchSnapshot>>;

/// The fields of a rollback.
#[derive(Clone, Copy)]
struct RollbackRequest {
    keeps_tokens: bool,
    is_dry_run: bool,
    force: bool,
    caller: Hash,
    has_batch_token: bool,
}

async fn read_history(core: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    let to_json = |entry: &Entry| {
        let Entry { id, cluster_id, undo_file, is_undo, .. } = entry;
        json!({
            "id": id, "cluster_id": cluster_id, "cause": entry.cause.name(), "time": entry.time.rfc3339(),
            "data_time": entry.data_time.map(UnixTime::rfc3339), "undo_file": undo_file, "is_undo": is_undo,
        })
    };
    let entries: Vec<Value> = history::load(&core.node).await?.entries.iter().map(to_json).collect();
    let files: Vec<String> =
        crate::snapshots::undo::list_undo_files(core).await?.into_iter().map(|(_, file)| file.name).collect();
    Ok(Response::data(json!({ "entries": entries, "undo_files": files })))
}

async fn load(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let text = |name: &str| Ok::<_, Error>(context.request.text(name)?.filter(|text| !text.is_empty()));
    let progress = LoadProgress::default();
    let (source, fill) = match (text("time")?, text("undo_file")?) {
        (Some(time), None) => find_backup(core, RestoreTarget::parse(&time)?, &progress).await?,
        (None, Some(name)) => {
            require_history(core)?;
            let pieces = read_undo_file(&core.raft, &name).await.map_err(|error| Error::invalid(error.to_string()))?;
            let (core, progress) = (core.clone(), progress.clone());
            let fill: Fill =
                Box::pin(
                    async move { ScratchSnapshot::read_archive(&core, pieces.map_err(Error::from), &progress).await },
                );
            (LoadSource { undo_file: Some(name), ..LoadSource::default() }, fill)
        }
        _ => return Err(Error::invalid("give either `time` or `undo_file`")),
    };
    begin_load(core, context, source, progress, fill).await
}

/// Finds a time in the log archive. If no schedule has one, it finds the newest snapshot that is not after the time.
async fn find_backup(core: &Core, target: RestoreTarget, progress: &LoadProgress) -> Result<(LoadSource, Fill)> {
    let (unsealed, now) = (core.node.require_unsealed().await?, core.runtime.clock.now());
    let time = match target {
        RestoreTarget::Time(time) if time > now => {
            return Err(Error::field("time", &format!("is in the future: the server's time is {}", now.rfc3339())));
        }
        RestoreTarget::Time(time) => time,
        RestoreTarget::Latest => now,
    };
    let (schedules, mut newest) = (load_schedules(core, &unsealed).await?, None::<(UnixTime, _, _, _)>);
    if let Some((name, schedule, _)) = schedules.iter().find(|(_, schedule, _)| schedule.archives()) {
        let replay = Replay::from_schedule(core, (name, schedule), target, None).await?;
        return Ok((
            LoadSource { schedule: Some(name.clone()), ..LoadSource::default() },
            replay.run(progress.clone()),
        ));
    }
    for (name, schedule, _) in &schedules {
        let destination = Destination::open(core, &unsealed, schedule).await?;
        if let Some((taken_at, file)) = destination.find_snapshot_before(time).await?
            && newest.as_ref().is_none_or(|(other, ..)| *other < taken_at)
        {
            newest = Some((taken_at, name.clone(), destination.folder(), file));
        }
    }
    let (_, name, folder, file) = newest.ok_or_else(|| {
        Error::invalid(format!(
            "no schedule has a log archive, or a snapshot from before {}: name a file",
            time.rfc3339()
        ))
    })?;
    let (parts, core, progress) = (folder.get(&file, None).await?, core.clone(), progress.clone());
    let fill: Fill = Box::pin(async move { ScratchSnapshot::read_archive(&core, parts, &progress).await });
    Ok((LoadSource { schedule: Some(name), url: Some(folder.url(&file)), ..LoadSource::default() }, fill))
}

fn require_history(core: &Core) -> Result<()> {
    if core.raft.cluster_version() >= HISTORY_VERSION {
        return Ok(());
    }
    let remedy = core.raft.upgrade_instructions(HISTORY_VERSION);
    Err(Error::Unavailable(format!("a rollback needs version {HISTORY_VERSION} of the cluster: {remedy}")))
}

async fn roll_back(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let flag = |name| context.request.flag(name).map(Option::unwrap_or_default);
    let caller = context.authorized.caller()?.hash;
    let request = RollbackRequest {
        keeps_tokens: flag("keep_tokens")?,
        is_dry_run: flag("dry_run")?,
        force: flag("force")?,
        caller,
        has_batch_token: context.authorized.caller()?.entry.batch,
    };
    let id = context.request.text("snapshot_id")?.ok_or_else(|| Error::field("snapshot_id", "is required"))?;
    require_history(core)?;
    let (core, loaded) = (core.clone(), loaded::find(core, &id)?);
    // A rollback must not run again, and a client that leaves must not end it half-way.
    context.txn.raw_txn().retain_reads(|_| false);
    let task = tokio::spawn(async move { roll_back_to(&core, &loaded, request).await });
    task.await.map_err(|_| Error::Unknown("the rollback ended with a panic".into()))?
}

async fn roll_back_to(core: &Core, loaded: &LoadedSnapshot, request: RollbackRequest) -> Result<Response> {
    let contents = loaded.contents()?;
    check_version(core, &contents.meta)?;
    let origin = contents.origin().await?;
    let (history, revision) = history::stored(&core.node).await?.unwrap_or_default();
    let undone = match &loaded.source.undo_file {
        Some(name) => history.undone_by(Some(name)),
        None => history.rollbacks_after(&origin),
    };
    let options = RestoreOptions {
        is_dry_run: request.is_dry_run,
        wants_changes: true,
        needs_undo_file: true,
        is_undo: undone.len() == 1,
        foreign: false,
        epoch: Some(loaded.epoch),
    };
    let mut result: RestoreResult = match history::relation(&core.node, &origin).await? {
        Relation::LivedThrough => {
            let denials = if request.keeps_tokens { Denials::Lift } else { denials_of_undo(undone, revision) };
            let merging = MergeOptions { denials, is_descendant: true, caller: Some(request.caller) };
            rollback::roll_back(core, (contents.state.state(), contents.meta.size), &origin, merging, options).await?
        }
        // A restore rewinds the history too, which then lacks the undo files of earlier restores.
        _ if request.force || options.is_undo || loaded.source.undo_file.is_some() => {
            rollback::replace(core, contents.write_file(core).await?, options).await?
        }
        _ => {
            return Err(Error::invalid(format!(
                "the present data does not descend from {}, so the two cannot be merged: force replaces everything, \
                 including leases, keys and revocations",
                describe_origin(&origin, core.runtime.clock.now())
            )));
        }
    };
    let refuses = undone.is_empty() && result.merge.as_ref().is_some_and(|merge| merge.report.refused > 0);
    // No record can keep a batch token.
    result.merge.iter_mut().for_each(|merge| merge.ends_caller |= request.has_batch_token);
    let restore =
        history.holding_restore(core.runtime.clock.now()).filter(|entry| !entry.is_undo && result.merge.is_some());
    let mut response = report(&contents.meta.id, &origin, false, result);
    if let Some(file) = restore.and_then(|entry| entry.undo_file.as_ref()) {
        response = response.warn(format!(
            "a restore has just rewound leases, passwords and keys, and this rollback does not bring them back. To keep them, \
             run `operator rollback -undo={file}` first, and then roll back"
        ));
    }
    Ok(match history.rollback_past(&origin).filter(|_| refuses).and_then(|entry| entry.undo_file.as_ref()) {
        Some(file) => response.warn(format!(
            "the credentials that an earlier rollback has discarded count as revoked. If that rollback went too far back, \
             run `operator rollback -undo={file}` first, and then roll back again"
        )),
        None => response,
    })
}

/// `revision` is that of the records that the last entry has written.
fn denials_of_undo(undone: &[Entry], revision: u64) -> Denials {
    if undone.is_empty() || undone.iter().any(|entry| entry.cause != Cause::Rollback) {
        return Denials::Keep;
    }
    // A later rollback has rewritten the denials of the time between two of them.
    let index = (undone.len() == 1).then_some(revision);
    Denials::Undo { index, discarded: undone.iter().map(|entry| entry.discarded.clone()).collect() }
}
