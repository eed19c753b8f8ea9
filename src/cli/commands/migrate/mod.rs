//! `migrate`: takes over the data of a Vault or an OpenBao.

use crate::cli::Outcome;
use crate::cli::context::Context;

#[derive(Debug, clap::Subcommand)]
pub enum Migrate {}

pub async fn run(_context: &Context, migrate: Migrate) -> Outcome {
    match migrate {}
}
