//! `migrate`: takes over the data of a Vault or an OpenBao.

mod compare;
mod from_server;
mod from_snapshot;
mod servers;
mod upgrade_check;

pub use upgrade_check::{UpgradeCheck, check_upgrade};

use crate::cli::Outcome;
use crate::cli::context::Context;

#[derive(Debug, clap::Subcommand)]
pub enum Migrate {
    /// List the differences between two servers.
    Compare(compare::Compare),
    /// Copy a server through its API.
    FromServer(from_server::FromServer),
    /// Convert a snapshot of Vault or OpenBao to one of this server.
    FromSnapshot(from_snapshot::FromSnapshot),
}

pub async fn run(context: &Context, migrate: Migrate) -> Outcome {
    match migrate {
        Migrate::Compare(args) => compare::run(context, args).await,
        Migrate::FromServer(args) => from_server::run(context, args).await,
        Migrate::FromSnapshot(args) => from_snapshot::run(context, args).await,
    }
}
