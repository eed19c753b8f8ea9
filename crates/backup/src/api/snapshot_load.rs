//! `sys/storage/raft/snapshot-load`: loads a snapshot beside the live data, shows its status, and unloads it.

use serde_json::json;

use crate::Backups;
use crate::api::snapshot_export::export;
use crate::loaded::{self, LoadSource, start_load};
use crate::scratch::{LoadProgress, ScratchSnapshot};
use holdfast_backend::fields;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_core::Core;
use holdfast_core::api::endpoint::{Endpoint, EndpointContext, delete, list, read, serve, update};
use holdfast_core::jobs::mount_recovery::MountRecovery;
use holdfast_node::mounts::table::uuid_text;

const ID: Field = Field::new("snapshot_id", FieldKind::Text, "Id of the loaded snapshot.");

pub(super) const FORCE: Field =
    Field::new("force", FieldKind::Flag, "Whether to accept the snapshot of a clone or a rehearsal.");

pub(super) const STATUS: &[Field] = &[
    ID,
    Field::new("cluster_id", FieldKind::Text, "Id of this cluster."),
    Field::new("data_cluster_id", FieldKind::Text, "Id of the cluster that the data is from."),
    Field::new("created_at", FieldKind::Text, "When the load began (RFC 3339)."),
    Field::new("expires_at", FieldKind::Text, "When the server unloads the snapshot (RFC 3339)."),
    Field::new("status", FieldKind::Text, "`loading`, `ready` or `error`."),
    Field::new("error", FieldKind::Text, "Reason for the status `error`."),
    Field::new("progress", FieldKind::Any, "During the load: its `phase`, `done_bytes` and `total_bytes`."),
    Field::new("index", FieldKind::Integer, "Log index of the loaded data."),
    Field::new("time", FieldKind::Text, "Time of the loaded data (RFC 3339)."),
    Field::new("auto_snapshot_config", FieldKind::Text, "Schedule that the snapshot is from."),
    Field::new("auto_config_name", FieldKind::Text, "The same as `auto_snapshot_config`."),
    Field::new("url", FieldKind::Text, "Location that the snapshot is from."),
    Field::new("undo_file", FieldKind::Text, "Undo file that the snapshot is from."),
    Field::new("mount_recovery", FieldKind::Any, "While a mount is recovered: its new `uuid` and `copied_records`."),
    Field::new("mount_error", FieldKind::Text, "Reason for the last failed recovery of a mount."),
];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "storage/raft/snapshot-load",
        about: "A snapshot beside the live data, from which secrets, policies and mounts can be recovered.",
        fields: &[FORCE],
        verbs: &[
            update("Loads an archive of this cluster. The live data does not change.", serve!(load))
                .journaled()
                .sudo()
                .with_response_fields(STATUS)
                .with_streamed_body(),
            list("Lists the id of the loaded snapshot.", serve!(list_ids)).with_response_fields(&[fields::KEYS]),
        ],
    },
    Endpoint {
        path: "storage/raft/snapshot-load/{snapshot_id}",
        about: "The loaded snapshot.",
        fields: &[ID, Field::new("force", FieldKind::Flag, "In the query: whether to cancel the recovery of a mount.")],
        verbs: &[
            read("Returns the status of the snapshot.", serve!(read_status)).with_response_fields(STATUS),
            delete("Unloads the snapshot, or cancels its load.", serve!(unload)).journaled().sudo(),
        ],
    },
    Endpoint {
        path: "storage/raft/snapshot-load/{snapshot_id}/export",
        about: "The loaded snapshot as an archive that can be restored.",
        fields: &[ID],
        verbs: &[read("Returns the archive. It needs today's unseal keys.", serve!(export))
            .sudo()
            .with_file_response("application/gzip")
            .refusing_unknown_fields()],
    },
];

/// The records are stored while they arrive, so the snapshot is ready at the end of the upload.
async fn load(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let upload = context.request.upload.as_ref().and_then(|upload| upload.take());
    let upload = upload.ok_or_else(|| Error::invalid("the body must be an archive"))?;
    let progress = LoadProgress::default();
    let (owned, reported) = (core.clone(), progress.clone());
    let fill = Box::pin(async move { ScratchSnapshot::read_archive(&owned, upload, &reported).await });
    let force = context.request.flag(FORCE.name)?.unwrap_or(false);
    let loaded = start_load(core, LoadSource { force, ..LoadSource::default() }, progress, fill)?;
    if let Err(error) = loaded.wait_until_ready().await {
        Backups::of(core).loaded_snapshot.unload(Some(&loaded.id), "its load has failed");
        return Err(error);
    }
    Ok(Response::data(loaded.to_json()))
}

/// Begins a load that continues after the response.
pub(super) async fn begin_load(
    core: &Core,
    context: &mut EndpointContext<'_>,
    source: LoadSource,
    progress: LoadProgress,
    fill: futures_util::future::BoxFuture<'static, Result<ScratchSnapshot>>,
) -> Result<Response> {
    let force = context.request.flag(FORCE.name)?.unwrap_or(false);
    // The caller may have lost its permission during the wait for the bucket.
    if context.txn.raw_txn().is_outdated().await? {
        return Err(Error::Conflict);
    }
    let loaded = start_load(core, LoadSource { force, ..source }, progress, fill)?;
    // The load has begun, so the request must not run again.
    context.txn.raw_txn().retain_reads(|_| false);
    Ok(Response::data(loaded.to_json()))
}

async fn list_ids(core: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    loaded::current(core).map(|loaded| Response::keys(vec![loaded.id.clone()])).ok_or(Error::Absent)
}

async fn read_status(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let loaded = loaded::find(core, context.param()).map_err(|_| Error::Absent)?;
    let recovery = running_recovery(core, context).await?;
    let mut shown = loaded.to_json();
    if let Some(recovery) = recovery {
        let uuid = uuid_text(&recovery.mount()?.uuid);
        shown["mount_recovery"] = json!({ "uuid": uuid, "copied_records": recovery.copied_records });
    }
    Ok(Response::data(shown))
}

async fn unload(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    // With a mistyped id, the operator must not believe that the old secrets are out of reach.
    if loaded::current(core).is_some_and(|loaded| loaded.id != context.param()) {
        return Err(Error::invalid("the loaded snapshot has another id"));
    }
    if !context.request.flag("force")?.unwrap_or(false) && running_recovery(core, context).await?.is_some() {
        return Err(Error::invalid("a mount is being recovered from this snapshot: wait, or cancel that with force"));
    }
    Backups::of(core).loaded_snapshot.unload(Some(context.param()), "an operator asked for that");
    Ok(Response::empty())
}

/// The mark changes with each page, so it stays out of the request's read set.
async fn running_recovery(core: &Core, context: &mut EndpointContext<'_>) -> Result<Option<MountRecovery>> {
    let mut txn = core.state.begin_in(context.unsealed, context.namespace());
    Ok(MountRecovery::load(&mut txn).await?.filter(|recovery| recovery.snapshot_id == context.param()))
}
