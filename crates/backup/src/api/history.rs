//! `sys/storage/raft/history`: the past states of the cluster, how to load one, and how to restore it.

use futures_util::TryStreamExt;
use futures_util::future::BoxFuture;
use serde_json::{Map, Value, json};

use super::raft_snapshot::{REPORT, WITHOUT_UNDO_FILE, report};
use super::snapshot_load::{FORCE, STATUS, begin_load};
use crate::loaded::{self, LoadSource, LoadedSnapshot};
use crate::log_archive::inventory::RestoreTarget;
use crate::log_archive::replay::Replay;
use crate::receive::{check_version, unrelated_error};
use crate::records::load_schedules;
use crate::restore::{RestoreOptions, replace};
use crate::retention::Destination;
use crate::scratch::{LoadProgress, ScratchSnapshot};
use crate::undo;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Operation, Response, Result};
use holdfast_backend::policy::AclRequest;
use holdfast_base::runtime::UnixTime;
use holdfast_core::Core;
use holdfast_core::api::endpoint::{Endpoint, EndpointContext, read, serve, update};
use holdfast_node::history::Entry;

/// The path whose permission allows the restore of another cluster's data.
const FORCED_RESTORE: &str = "sys/storage/raft/snapshot-force";

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "storage/raft/history",
        about: "The init, restores, recoveries and promotions that have led to the present state.",
        fields: &[],
        verbs: &[read("Returns these events, the oldest first.", serve!(read_history)).with_response_fields(&[Field::new(
            "entries",
            FieldKind::Any,
            "Each has `id`, `cluster_id`, `cause` and `time`; a restore also `data_time`, `undo_file` and `is_undo`.",
        ), Field::new("undo_files", FieldKind::List, "The undo files that expire, also those of forgotten events."),
        Field::new("kept_undo_files", FieldKind::List, "The undo files that stay until an operator deletes them."),
        Field::new("undo_nodes", FieldKind::Any, "For each of these files, the node that has it.")])],
    },
    Endpoint {
        path: "storage/raft/history/load",
        about: "A past state, from the backups of the schedules or from an undo file.",
        fields: &[
            Field::new("time", FieldKind::Text, "A time with its zone, or `latest`. Without a log archive, it selects the last snapshot before it."),
            Field::new("undo_file", FieldKind::Text, "Instead of `time`: the name of an undo file on any node."),
            FORCE,
        ],
        verbs: &[update("Begins to load this state beside the live data.", serve!(load)).journaled().sudo().with_response_fields(STATUS)],
    },
    Endpoint {
        path: "storage/raft/history/restore",
        about: "Restore of the loaded snapshot.",
        fields: &[
            Field::new("snapshot_id", FieldKind::Text, "Id of the loaded snapshot.").required(),
            Field::new("dry_run", FieldKind::Flag, "Whether to return only what the restore would change."),
            WITHOUT_UNDO_FILE,
            FORCE,
        ],
        verbs: &[update("Saves the present data in an undo file, and replaces the whole state.", serve!(restore)).journaled()
            .sudo()
            .risky("All changes since the snapshot remain only in the undo file.")
            .with_response_fields(REPORT)],
    },
];

type Fill = BoxFuture<'static, Result<ScratchSnapshot>>;

async fn read_history(core: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    let (mut nodes, mut silent) = (std::collections::BTreeMap::new(), Vec::new());
    for (node, found) in undo::ask_members(core, |_| true).await {
        match found {
            Some(found) => nodes.extend(found.files.into_iter().map(|(name, _)| (name, node.clone()))),
            None => silent.push(node),
        }
    }
    let (kept, expiring): (Vec<String>, Vec<String>) = nodes.keys().cloned().partition(|name| undo::is_kept(name));
    let to_json = |entry: &Entry| {
        let Entry { id, cluster_id, undo_file, is_undo, .. } = entry;
        let kept_file = undo_file.as_deref().map(undo::kept_name).filter(|name| kept.contains(name));
        let undo_file = kept_file.as_ref().or(undo_file.as_ref());
        json!({
            "id": id, "cluster_id": cluster_id, "cause": entry.cause.name(), "time": entry.time.rfc3339(),
            "data_time": entry.data_time.map(UnixTime::rfc3339), "undo_file": undo_file, "is_undo": is_undo,
        })
    };
    let entries: Vec<Value> = core.node.history().await?.entries.iter().map(to_json).collect();
    let data = json!({ "entries": entries, "undo_files": expiring, "kept_undo_files": kept, "undo_nodes": nodes });
    let mut response = Response::data(data);
    response.warnings.extend(silent.iter().map(|node| format!("{node} did not list its undo files")));
    Ok(response)
}

async fn load(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let text = |name: &str| Ok::<_, Error>(context.request.text(name)?.filter(|text| !text.is_empty()));
    let progress = LoadProgress::default();
    let (source, fill) = match (text("time")?, text("undo_file")?) {
        (Some(time), None) => find_backup(core, RestoreTarget::parse(&time)?, &progress).await?,
        (None, Some(name)) => {
            // The history has the name from before the leader decided to keep the file.
            let pieces = match core.raft.read_undo_file(&name).await {
                Err(error) => core.raft.read_undo_file(&undo::kept_name(&name)).await.or(Err(error)),
                found => found,
            };
            let pieces = pieces.map_err(|error| Error::invalid(error.to_string()))?;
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

async fn restore(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let flag = |name| context.request.flag(name).map(Option::unwrap_or_default);
    let (is_dry_run, force) = (flag("dry_run")?, flag(FORCE.name)?);
    let options =
        RestoreOptions { is_dry_run, needs_undo_file: !flag(WITHOUT_UNDO_FILE.name)?, ..RestoreOptions::default() };
    let id = context.request.required_text("snapshot_id")?;
    if force {
        let (data, wrap_ttl) = (&Map::new(), context.request.wrap_ttl);
        let forced = AclRequest { operation: Operation::Update, path: FORCED_RESTORE, data, wrap_ttl };
        if !context.authorized.acl.check(&forced).allowed {
            return Err(Error::Forbidden(format!("permission denied: force needs update on {FORCED_RESTORE}")));
        }
    }
    let (core, loaded) = (core.clone(), loaded::find(core, &id)?);
    // A restore must not run again, and a client that leaves must not end it half-way.
    context.txn.raw_txn().retain_reads(|_| false);
    let task = tokio::spawn(async move { restore_loaded(&core, &loaded, options, force).await });
    task.await.map_err(|_| Error::Unknown("the restore ended with a panic".into()))?
}

/// A loaded snapshot has the keys of this cluster, so the nodes stay unsealed.
async fn restore_loaded(
    core: &Core,
    loaded: &LoadedSnapshot,
    options: RestoreOptions,
    force: bool,
) -> Result<Response> {
    let contents = loaded.contents()?;
    check_version(core, &contents.meta)?;
    let origin = contents.origin().await?;
    // Another operator may have forced the load.
    if !force && !core.node.is_related_to(&origin).await? {
        return Err(unrelated_error(core, &origin));
    }
    let options = RestoreOptions { is_undo: loaded.source.undo_file.is_some(), epoch: Some(loaded.epoch), ..options };
    let result = replace(core, contents.write_file(core).await?, options).await?;
    Ok(report(&contents.meta.id, &origin, false, result))
}
