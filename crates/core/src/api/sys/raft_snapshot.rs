//! `sys/storage/raft/snapshot`: saves the whole state as one archive, and restores it, on any unsealed node.

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, read, serve, update};
use crate::snapshots::changes::count_changes;
use crate::snapshots::log_archive::flush::flush_before_restore;
use crate::snapshots::restore::{receive_archive, restore_archive};
use crate::snapshots::save::save_archive;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_raft::undo::UndoReport;

const OPTIONS: &[Field] = &[
    Field::new("dry_run", FieldKind::Flag, "In the query: whether to return only what a restore would change."),
    Field::new("report", FieldKind::Flag, "In the query: whether a restore returns its result instead of status 204."),
];

const REPORT: &[Field] = &[
    Field::new("id", FieldKind::Text, "Name of the archive."),
    Field::new("index", FieldKind::Integer, "Log index at which the archive was taken."),
    Field::new("cluster_id", FieldKind::Text, "Id of the cluster that the archive is from."),
    Field::new("time", FieldKind::Moment, "Time of the archive's data."),
    Field::new(
        "seals",
        FieldKind::Flag,
        "Whether a restore would seal all nodes, since the archive needs other unseal keys.",
    ),
    Field::new("changes", FieldKind::Any, "For each kind of data, how many keys would be added, changed and removed."),
    Field::new("undo_node", FieldKind::Text, "Node that has saved the replaced data."),
    Field::new("undo_file", FieldKind::Text, "Path of that snapshot on the node, which keeps it for seven days."),
];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "storage/raft/snapshot",
        about: "Snapshot of the whole state in one archive, which is encrypted like the stored data.",
        fields: OPTIONS,
        verbs: &[
            read("Returns an archive of the whole state.", serve!(save))
                .with_file_response("application/gzip")
                .this_node()
                .for_dr_operators(),
            update(
                "Replaces the whole state with that of an archive from this cluster.",
                serve!(restore, value(false)).journaled(),
            )
            .risky("All changes since the archive was made are lost.")
            .with_response_fields(REPORT)
            .this_node()
            .with_streamed_body(),
        ],
    },
    Endpoint {
        path: "storage/raft/snapshot-force",
        about: "Restore of an archive that needs other unseal keys than this cluster.",
        fields: OPTIONS,
        verbs: &[update(
            "Restores the archive and seals all nodes. Unseal them with the keys of the archive.",
            serve!(restore, value(true)).journaled(),
        )
        .risky("All changes since the archive was made are lost.")
        .with_response_fields(REPORT)
        .this_node()
        .with_streamed_body()],
    },
];

async fn save(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    save_archive(core, context.unsealed).await
}

/// Restores an archive; with `force`, also an archive that needs other unseal keys.
async fn restore(core: &Core, context: &mut EndpointContext<'_>, force: bool) -> Result<Response> {
    let upload = context.request.upload.as_ref().and_then(|upload| upload.take());
    let upload = upload.ok_or_else(|| Error::invalid("the body must be an archive"))?;
    let is_set = |name| context.request.flag(name).map(|flag| flag.unwrap_or(false));
    let (is_dry_run, wants_report) = (is_set("dry_run")?, is_set("report")?);
    let received = receive_archive(core, upload).await?;
    received.check_version(core).await?;
    let is_own = received.is_from_this_cluster(context.unsealed);
    if !is_own && !force {
        received.discard(core).await;
        return Err(Error::invalid(
            "could not verify hash file, possibly the snapshot is using a different set of unseal keys; use the \
             snapshot-force API to bypass this check",
        ));
    }
    let mut report = received.to_json(!is_own);
    if is_dry_run {
        let changes = count_changes(core, context.unsealed, &received.file, !is_own).await;
        received.discard(core).await;
        report["changes"] = changes?;
        return Ok(Response::data(report));
    }
    flush_before_restore(core).await;
    Ok(match restore_archive(core, &received, !is_own).await? {
        _ if !wants_report => Response::empty(),
        Some(UndoReport { node, file: Ok(path) }) => {
            (report["undo_node"], report["undo_file"]) = (node.into(), path.into());
            Response::data(report)
        }
        Some(UndoReport { node, file: Err(reason) }) => {
            Response::data(report).warn(format!("{node} could not save the replaced data: {reason}"))
        }
        None => Response::data(report),
    })
}
