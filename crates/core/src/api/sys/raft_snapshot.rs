//! `sys/storage/raft/snapshot`: saves the whole state as one archive, and restores it, on any unsealed node.

use serde_json::json;

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, read, serve, update};
use crate::rollback::merge::MergeSummary;
use crate::rollback::objects::ObjectKind;
use crate::rollback::{self, RestoreOptions, RestoreResult};
use crate::snapshots::restore::{ReceivedSnapshot, check_version, receive_archive, unrelated_error};
use crate::snapshots::save::save_archive;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_base::runtime::UnixTime;
use holdfast_node::history::{self, BackupOrigin, Relation};
use holdfast_raft::undo::UndoReport;

const OPTIONS: &[Field] = &[
    Field::new("dry_run", FieldKind::Flag, "In the query: whether to return only what a restore would change."),
    Field::new("report", FieldKind::Flag, "In the query: whether a restore returns its result instead of status 204."),
];

pub(super) const REPORT: &[Field] = &[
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
    Field::new(
        "objects",
        FieldKind::Any,
        "The secrets, policies, roles and other objects that change. Each row has `kind`, `change`, `count` and `names`.",
    ),
    Field::new("merged", FieldKind::Flag, "Whether leases, keys, schedules and audit devices stay as they are."),
    Field::new(
        "exceptions",
        FieldKind::Any,
        "The objects in which a rollback differs from the archive, in the form of `objects`.",
    ),
    Field::new("locks_out_caller", FieldKind::Flag, "Whether the caller's token cannot undo the rollback."),
    Field::new("refused", FieldKind::Integer, "Number of the archive's credentials that stay refused."),
    Field::new("revived", FieldKind::Integer, "Number of refused credentials that work again."),
    Field::new("lost", FieldKind::List, "Later mounts and keys that other systems may use, and that are removed."),
    Field::new("undo_node", FieldKind::Text, "Node that has saved the replaced data."),
    Field::new(
        "undo_file",
        FieldKind::Text,
        "Path of that snapshot on the node, which keeps it for at least seven days.",
    ),
];

const REPLACEMENT_WARNING: &str = "this restore replaces everything: credentials that were revoked since the backup work \
    again, and leases, rotated passwords, key versions, schedules and audit devices are those of its time. `operator \
    rollback` keeps the present ones, in place of this restore or after its undo. If the backup lacks your token, log in again";

const AUDIT_WARNING: &str = "if none of the backup's audit devices works any more, all requests fail, even an undo: repair one, \
    or run `operator audit-override`";

/// The objects on which other systems rely.
const OUTSIDE_KINDS: &[ObjectKind] = &[
    ObjectKind::Leases,
    ObjectKind::RotatedPasswords,
    ObjectKind::KeyVersions,
    ObjectKind::DefaultIssuers,
    ObjectKind::Schedules,
    ObjectKind::AuditDevices,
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
                "Replaces the whole state by an archive of this cluster.",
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
        about: "Restore that also accepts an archive of another cluster.",
        fields: OPTIONS,
        verbs: &[update(
            "Replaces the whole state. If the archive has other unseal keys, all nodes are sealed and need those.",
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

/// Restores an archive. `force` accepts the archives of other clusters.
async fn restore(core: &Core, context: &mut EndpointContext<'_>, force: bool) -> Result<Response> {
    let upload = context.request.upload.as_ref().and_then(|upload| upload.take());
    let upload = upload.ok_or_else(|| Error::invalid("the body must be an archive"))?;
    let is_set = |name| context.request.flag(name).map(|flag| flag.unwrap_or(false));
    let (is_dry_run, wants_report) = (is_set("dry_run")?, is_set("report")?);
    let received = receive_archive(core, upload).await?;
    let (origin, id) = (received.origin.clone(), received.meta.id.clone());
    let foreign = match check_origin(core, context, &received, force).await {
        Ok(foreign) => foreign,
        Err(error) => {
            received.discard().await;
            return Err(error);
        }
    };
    let options = RestoreOptions { is_dry_run, wants_changes: wants_report, foreign, ..RestoreOptions::default() };
    let result = rollback::replace(core, received, options).await?;
    Ok(if is_dry_run || wants_report { report(&id, &origin, foreign, result) } else { Response::empty() })
}

/// Returns whether the snapshot needs other keys than the cluster has.
async fn is_foreign(core: &Core, context: &EndpointContext<'_>, received: &ReceivedSnapshot) -> Result<bool> {
    if received.has_own_keys(context.unsealed) {
        return Ok(false);
    }
    // The request may have begun before this node applied the rotation whose key has sealed the snapshot.
    core.state.linearize().await?;
    Ok(!received.has_own_keys(&core.node.require_unsealed().await?))
}

/// Refuses the snapshot of another cluster, unless `force` is set. Returns [`is_foreign`].
async fn check_origin(
    core: &Core,
    context: &EndpointContext<'_>,
    received: &ReceivedSnapshot,
    force: bool,
) -> Result<bool> {
    check_version(core, &received.meta)?;
    let foreign = is_foreign(core, context, received).await?;
    if force {
        return Ok(foreign);
    }
    if foreign {
        return Err(Error::invalid(
            "could not verify hash file, possibly the snapshot is using a different set of unseal keys; use the \
             snapshot-force API to bypass this check",
        ));
    }
    core.state.linearize().await?;
    match history::relation(&core.node, &received.origin).await? {
        Relation::Unrelated => Err(unrelated_error(core, &received.origin)),
        Relation::LivedThrough | Relation::Related => Ok(false),
    }
}

pub(super) fn report(
    id: &str,
    origin: &BackupOrigin,
    seals: bool,
    RestoreResult { undo, merge, changes }: RestoreResult,
) -> Response {
    let (BackupOrigin { cluster_id, index, .. }, time) = (origin, origin.time.map(UnixTime::rfc3339));
    let mut data = json!({ "id": id, "index": index, "cluster_id": cluster_id, "time": time, "seals": seals, "merged": merge.is_some() });
    let mut warnings = match &merge {
        Some(summary) => summary.warnings(),
        None => {
            let rewound = changes.as_ref().and_then(|changes| changes.objects.summary(OUTSIDE_KINDS));
            let devices = changes.as_ref().and_then(|changes| changes.objects.summary(&[ObjectKind::AuditDevices]));
            let rewound = rewound.map(|text| format!("it rewinds {text}"));
            [Some(REPLACEMENT_WARNING.into()), rewound, devices.map(|_| AUDIT_WARNING.into())]
                .into_iter()
                .flatten()
                .collect()
        }
    };
    if seals {
        warnings.push("from now on, only the unseal keys or the KMS key of the snapshot open this cluster".into());
    }
    if let Some(MergeSummary { report, exceptions, ends_caller, .. }) = merge {
        (data["exceptions"], data["locks_out_caller"]) = (exceptions.to_json(), ends_caller.into());
        (data["refused"], data["revived"], data["lost"]) =
            (report.refused.into(), report.revived.into(), report.lost.into());
    }
    if let Some(changes) = changes {
        (data["changes"], data["objects"]) = (changes.key_counts, changes.objects.to_json());
    }
    match undo {
        Some(UndoReport { node, file: Ok(path) }) => {
            (data["undo_node"], data["undo_file"]) = (node.into(), path.into())
        }
        Some(UndoReport { node, file: Err(reason) }) => {
            warnings.push(format!("{node} could not save the replaced data: {reason}"))
        }
        None => {}
    }
    warnings.into_iter().fold(Response::data(data), |response, warning| response.warn(warning))
}
