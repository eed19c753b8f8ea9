//! Descriptions of the commands that take over the data of a Vault or an OpenBao.

use super::texts::{CommandHelp, help_entry};

pub(super) const MIGRATE: &[CommandHelp] = &[help_entry(
    "migrate",
    "This command groups the subcommands for a move from Vault or OpenBao to this server.",
    &[("Report what a snapshot brings along", "migrate from-snapshot -dry-run old.snap")],
)];
