//! `sys/storage/raft/snapshot`: saves the whole state as one archive, and restores it, on any unsealed node.

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, read, serve, update};
use crate::snapshots::changes::count_changes;
use crate::snapshots::log_archive::flush::flush_before_restore;
use crate::snapshots::restore::{receive_archive, restore_archive};
use crate::snapshots::save::save_archive;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};

const DRY_RUN: &[Field] =
    &[Field::new("dry_run", FieldKind::Flag, "In the query: whether to return only what a restore would change.")];

const CHANGES: &[Field] = &[
    Field::new("id", FieldKind::Text, "Name of the archive."),
    Field::new("index", FieldKind::Integer, "Log index at which the archive was taken."),
    Field::new("cluster_id", FieldKind::Text, "Id of the cluster that the archive is from."),
    Field::new(
        "seals",
        FieldKind::Flag,
        "Whether a restore would seal all nodes, since the archive needs other unseal keys.",
    ),
    Field::new("changes", FieldKind::Any, "For each kind of data, how many keys would be added, changed and removed."),
];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "storage/raft/snapshot",
        about: "Snapshot of the whole state in one archive, which is encrypted like the stored data.",
        fields: DRY_RUN,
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
            .with_response_fields(CHANGES)
            .this_node()
            .with_streamed_body(),
        ],
    },
    Endpoint {
        path: "storage/raft/snapshot-force",
        about: "Restore of an archive that needs other unseal keys than this cluster.",
        fields: DRY_RUN,
        verbs: &[update(
            "Restores the archive and seals all nodes. Unseal them with the keys of the archive.",
            serve!(restore, value(true)).journaled(),
        )
        .risky("All changes since the archive was made are lost.")
        .with_response_fields(CHANGES)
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
    if context.request.flag("dry_run")?.unwrap_or(false) {
        let changes = count_changes(core, context.unsealed, &received.file, !is_own).await;
        received.discard(core).await;
        return Ok(Response::data(received.to_json(!is_own, changes?)));
    }
    flush_before_restore(core).await;
    restore_archive(core, &received, !is_own).await?;
    Ok(Response::empty())
}
