//! `sys/rekey/backup` and `sys/rotate/root/backup`, which serve the same data: a backup of new unseal shares that are
//! encrypted with PGP, in case the answer with the shares is lost. The backup stays until it is deleted or a newer one
//! replaces it. In a cluster with a KMS the shares are recovery shares, whose backup has two further paths.

use crate::api::endpoint::{Endpoint, EndpointContext, Serve, delete, read, serve};
use crate::api::sys::rekey::with_unverified_backups;
use crate::core::Core;
use crate::logical::endpoint::Served;
use crate::logical::route::{Field, Kind};
use crate::logical::{Error, Response, Result};
use crate::node::seal::attempts::new_shares::{self, Backup};
use crate::state::settings;

const BACKUP: &[Field] = &[
    Field::new("nonce", Kind::Text, "Nonce of the attempt that made the shares."),
    Field::new("keys", Kind::Any, "The encrypted shares in hex, by the fingerprint of their PGP key."),
    Field::new("keys_base64", Kind::Any, "The encrypted shares in base64, by the fingerprint of their PGP key."),
];
const VERBS: &[Served<Serve>] = &[
    read("Returns the backup of the new unseal shares.", serve!(show)).answers(BACKUP).flat(),
    delete("Deletes the backup of the new unseal shares.", serve!(forget)),
];
const RECOVERY_VERBS: &[Served<Serve>] = &[
    read("Returns the backup of the new recovery shares.", serve!(show_recovery)).answers(BACKUP).flat(),
    delete("Deletes the backup of the new recovery shares.", serve!(forget_recovery)),
];

const fn kept(pattern: &'static str) -> Endpoint {
    Endpoint {
        path: pattern,
        about: "Backup of new unseal shares, each encrypted with its holder's PGP key.",
        fields: &[],
        verbs: VERBS,
    }
}

const fn of_recovery(pattern: &'static str) -> Endpoint {
    Endpoint {
        path: pattern,
        about: "Backup of new recovery shares, each encrypted with its holder's PGP key. Empty without a KMS.",
        fields: &[],
        verbs: RECOVERY_VERBS,
    }
}

pub(super) static ENDPOINTS: &[Endpoint] = &[
    kept("rekey/backup"),
    kept("rotate/root/backup"),
    of_recovery("rekey/recovery-key-backup"),
    of_recovery("rotate/recovery/backup"),
];

/// Returns the backup of shares that wait for verification, if there is one, else the stored backup. The stored backup
/// stays, since the old shares are valid until the verification.
async fn show(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let mut kept: Option<Backup> = None;
    with_unverified_backups(core, |backup| kept = backup.clone().or(kept.take()))?;
    let kept = match kept {
        Some(kept) => Some(kept),
        None => settings::get(context.txn, new_shares::NAME).await?,
    };
    kept.map(|kept| Response::data(kept.shown()).flat()).ok_or_else(nothing)
}

async fn forget(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    with_unverified_backups(core, |backup| *backup = None)?;
    settings::delete(context.txn, new_shares::NAME);
    Ok(Response::empty())
}

async fn show_recovery(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    match core.node.has_auto_seal().await? {
        true => show(core, context).await,
        false => Err(nothing()),
    }
}

async fn forget_recovery(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    match core.node.has_auto_seal().await? {
        true => forget(core, context).await,
        false => Ok(Response::empty()),
    }
}

fn nothing() -> Error {
    Error::invalid("no backed-up keys found")
}
