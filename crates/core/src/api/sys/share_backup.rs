//! `sys/rekey/backup` and `sys/rotate/root/backup`, which serve the same data: a backup of new unseal shares that are
//! encrypted with PGP, in case the answer with the shares is lost. The backup stays until it is deleted or a newer one
//! replaces it. In a cluster with a KMS the shares are recovery shares, whose backup has two further paths.

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, HandlerFunctions, delete, read, serve};
use crate::api::sys::rekey::with_unverified_backups;
use holdfast_backend::logical::endpoint::OperationHandler;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_node::state::settings;
use holdfast_node::unseal::attempts::new_shares::{self, SharesBackup};

const BACKUP: &[Field] = &[
    Field::new("nonce", FieldKind::Text, "Nonce of the attempt that made the shares."),
    Field::new("keys", FieldKind::Any, "The encrypted shares in hex, by the fingerprint of their PGP key."),
    Field::new("keys_base64", FieldKind::Any, "The encrypted shares in base64, by the fingerprint of their PGP key."),
];
const VERBS: &[OperationHandler<HandlerFunctions>] = &[
    read("Returns the backup of the new unseal shares.", serve!(read_backup))
        .with_response_fields(BACKUP)
        .with_top_level_data(),
    delete("Deletes the backup of the new unseal shares.", serve!(delete_backup)).journaled(),
];
const RECOVERY_VERBS: &[OperationHandler<HandlerFunctions>] = &[
    read("Returns the backup of the new recovery shares.", serve!(read_recovery_backup))
        .with_response_fields(BACKUP)
        .with_top_level_data(),
    delete("Deletes the backup of the new recovery shares.", serve!(delete_recovery_backup)).journaled(),
];

const fn unseal_backup_endpoint(pattern: &'static str) -> Endpoint {
    Endpoint {
        path: pattern,
        about: "Backup of new unseal shares, each encrypted with its holder's PGP key.",
        fields: &[],
        verbs: VERBS,
    }
}

const fn recovery_backup_endpoint(pattern: &'static str) -> Endpoint {
    Endpoint {
        path: pattern,
        about: "Backup of new recovery shares, each encrypted with its holder's PGP key. Empty without a KMS.",
        fields: &[],
        verbs: RECOVERY_VERBS,
    }
}

pub(super) static ENDPOINTS: &[Endpoint] = &[
    unseal_backup_endpoint("rekey/backup"),
    unseal_backup_endpoint("rotate/root/backup"),
    recovery_backup_endpoint("rekey/recovery-key-backup"),
    recovery_backup_endpoint("rotate/recovery/backup"),
];

/// Returns the backup of shares that wait for verification, if there is one, else the stored backup. The stored backup
/// stays, since the old shares are valid until the verification.
async fn read_backup(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let mut kept: Option<SharesBackup> = None;
    with_unverified_backups(core, |backup| kept = backup.clone().or(kept.take()))?;
    let kept = match kept {
        Some(kept) => Some(kept),
        None => settings::get(context.txn, new_shares::NAME).await?,
    };
    kept.map(|kept| Response::data(kept.to_json()).with_top_level_data()).ok_or_else(no_backup_error)
}

async fn delete_backup(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    with_unverified_backups(core, |backup| *backup = None)?;
    settings::delete(context.txn, new_shares::NAME);
    Ok(Response::empty())
}

async fn read_recovery_backup(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    match core.node.has_auto_seal().await? {
        true => read_backup(core, context).await,
        false => Err(no_backup_error()),
    }
}

async fn delete_recovery_backup(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    match core.node.has_auto_seal().await? {
        true => delete_backup(core, context).await,
        false => Ok(Response::empty()),
    }
}

fn no_backup_error() -> Error {
    Error::invalid("no backed-up keys found")
}
