//! `secrets`: enable, disable, list, tune, move.

use serde_json::Map;

use super::mount::{self, List, MountKind, Move, PathArg, Settings};
use crate::cli::Outcome;
use crate::cli::context::Context;

/// Interact with secrets engines.
#[derive(Debug, clap::Subcommand)]
pub enum Secrets {
    /// Disable a secrets engine.
    Disable(PathArg),
    /// Enable a secrets engine.
    Enable(Box<Enable>),
    /// List enabled secrets engines.
    List(List),
    /// Move a secrets engine to a new path.
    Move(Move),
    /// Tune a secrets engine's configuration.
    Tune(Box<Tune>),
}

#[derive(Debug, clap::Args)]
pub struct Enable {
    #[command(flatten)]
    enable: mount::Enable,
    /// Accepted for compatibility.
    #[arg(long)]
    force_no_cache: bool,
}

#[derive(Debug, clap::Args)]
pub struct Tune {
    #[command(flatten)]
    settings: Settings,
    #[arg(value_name = "PATH")]
    args: Vec<String>,
}

pub async fn run(context: &Context, secrets: Secrets) -> Outcome {
    match secrets {
        Secrets::Disable(args) => mount::disable(context, MountKind::Secrets, args).await,
        Secrets::Enable(args) => {
            let config = Map::from_iter([("force_no_cache".to_string(), args.force_no_cache.into())]);
            mount::enable(context, MountKind::Secrets, args.enable, config).await
        }
        Secrets::List(args) => mount::list(context, MountKind::Secrets, args).await,
        Secrets::Move(args) => mount::move_mount(context, MountKind::Secrets, args).await,
        Secrets::Tune(args) => mount::tune(context, MountKind::Secrets, args.args, &args.settings, Map::new()).await,
    }
}
