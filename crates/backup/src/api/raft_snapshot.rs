//! `sys/storage/raft/snapshot`: saves the whole state as one archive, and restores it, on any unsealed node.

use serde_json::json;

use crate::receive::{ReceivedSnapshot, check_version, receive_archive, unrelated_error};
use crate::restore::{RestoreOptions, RestoreResult, UNDO_REMEDY, replace};
use crate::save::save_archive;
use crate::undo;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_base::runtime::UnixTime;
use holdfast_core::Core;
use holdfast_core::api::endpoint::{Endpoint, EndpointContext, read, serve, update};
use holdfast_node::history::BackupOrigin;
use holdfast_raft::undo::UndoReport;

pub(super) const WITHOUT_UNDO_FILE: Field = Field::new(
    "without_undo_file",
    FieldKind::Flag,
    "For emergencies: whether to restore even if the present data cannot be saved. It is then lost.",
);

const OPTIONS: &[Field] = &[
    Field::new("dry_run", FieldKind::Flag, "In the query: whether to return only what a restore would change."),
    Field::new("report", FieldKind::Flag, "In the query: whether a restore returns its result instead of status 204."),
    WITHOUT_UNDO_FILE,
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
    Field::new(
        "lost_keys",
        FieldKind::List,
        "The first 100 present keys and rotated passwords that the archive lacks.",
    ),
    Field::new("undo_node", FieldKind::Text, "Node that has saved the replaced data."),
    Field::new("undo_file", FieldKind::Text, "Path of that snapshot on the node."),
    Field::new(
        "undo_file_kept",
        FieldKind::Flag,
        "Whether it stays until an operator deletes it, not only seven days.",
    ),
];

const REPLACEMENT_WARNING: &str = "this restore replaces everything: credentials that were revoked since the backup work \
    again, and leases, rotated passwords, key versions, schedules and audit devices are those of its time. If the backup \
    lacks your token, log in again";

const AUDIT_WARNING: &str = "if none of the backup's audit devices works any more, all requests fail, even an undo: repair one, \
    or run `operator audit-override`";

/// Maximum number of lost keys that a warning names.
const WARNING_KEYS_MAX: usize = 10;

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
            update("Replaces the whole state by an archive of this cluster.", serve!(restore, value(false)))
                .journaled()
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
            serve!(restore, value(true)),
        )
        .journaled()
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
    let needs_undo_file = !is_set(WITHOUT_UNDO_FILE.name)?;
    let received = receive_archive(core, upload).await?;
    let (origin, id) = (received.origin.clone(), received.meta.id.clone());
    let foreign = match check_origin(core, context, &received, force).await {
        Ok(foreign) => foreign,
        Err(error) => {
            received.discard().await;
            return Err(error);
        }
    };
    let options = RestoreOptions { is_dry_run, needs_undo_file, foreign, ..RestoreOptions::default() };
    let result = replace(core, received, options).await?;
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
    match core.node.is_related_to(&received.origin).await? {
        true => Ok(false),
        false => Err(unrelated_error(core, &received.origin)),
    }
}

pub(super) fn report(id: &str, origin: &BackupOrigin, seals: bool, result: RestoreResult) -> Response {
    let (BackupOrigin { cluster_id, index, .. }, time) = (origin, origin.time.map(UnixTime::rfc3339));
    let mut data = json!({ "id": id, "index": index, "cluster_id": cluster_id, "time": time, "seals": seals });
    let (mut warnings, mut lost_keys) = (vec![REPLACEMENT_WARNING.to_string()], Vec::new());
    if let Some(changes) = result.changes {
        warnings.extend(changes.rewound.map(|text| format!("it rewinds {text}")));
        warnings.extend(changes.changes_audit_devices.then(|| AUDIT_WARNING.into()));
        (data["changes"], data["objects"], lost_keys) = (changes.key_counts, changes.objects, changes.lost_keys);
        data["lost_keys"] = json!(lost_keys);
    }
    if seals {
        warnings.push("from now on, only the unseal keys or the KMS key of the snapshot open this cluster".into());
    }
    warnings.extend(undo_warning(result.undo.as_ref(), &lost_keys));
    warnings.extend(
        result.undo_obstacle.map(|reason| format!("the restore would be refused, because {reason}. {UNDO_REMEDY}")),
    );
    match result.undo {
        Some(UndoReport { node, file: Ok(path) }) => {
            data["undo_file_kept"] = undo::is_kept(&path).into();
            (data["undo_node"], data["undo_file"]) = (node.into(), path.into());
        }
        Some(_) => {}
        None => data["undo_file_kept"] = (!lost_keys.is_empty()).into(),
    }
    warnings.into_iter().fold(Response::data(data), |response, warning| response.warn(warning))
}

/// Explains an undo file that is kept or missing. `report` is `None` in a dry run.
fn undo_warning(report: Option<&UndoReport>, lost_keys: &[String]) -> Option<String> {
    let more = if lost_keys.len() > WARNING_KEYS_MAX { ", ..." } else { "" };
    let names = lost_keys[..lost_keys.len().min(WARNING_KEYS_MAX)].join(", ");
    let keys = (!lost_keys.is_empty()).then(|| format!("the only copy of these keys and passwords: {names}{more}"));
    match report {
        None => keys.map(|keys| format!("the undo file would stay until you delete it, because it would have {keys}")),
        Some(UndoReport { node, file: Ok(path) }) => undo::is_kept(path).then(|| {
            // The comparison has failed.
            let reason = keys.map_or("may have the only copy of some keys".into(), |keys| format!("has {keys}"));
            format!(
                "the undo file {path} on {node} stays until you delete it, because it {reason}. When nothing needs them \
                 any more, delete that file on the node"
            )
        }),
        Some(UndoReport { node, file: Err(reason) }) => {
            let loss = keys.map(|keys| format!(". Unless a backup has them, that data had {keys}"));
            Some(format!("{node} could not save the replaced data: {reason}{}", loss.unwrap_or_default()))
        }
    }
}
