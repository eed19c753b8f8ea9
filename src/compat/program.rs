//! Old names in the modules of this crate. Each of those modules re-exports its list.

#[cfg(not(madsim))]
pub mod agent {
    pub use crate::agent::{AgentContext as Shared, StartParams as Start, StopSignal as Stop, TaskResult as Part};
}

#[cfg(not(madsim))]
pub mod agent_files {
    pub use crate::agent::files::FileAccess as Access;
}

#[cfg(not(madsim))]
pub mod agent_proxy {
    pub use crate::agent::proxy::SavedToken as Former;
}

pub mod catalog {
    pub use crate::catalog::{ExtraBackend as Brought, is_mountable as has, register_backends as bring};
    pub use crate::compat::forwarders::find;
}

#[cfg(not(madsim))]
pub mod cli {
    pub use crate::cli::suggest as near;
    pub use crate::compat::paths::text::yaml;
}

#[cfg(not(madsim))]
pub mod cli_args {
    pub use crate::cli::args::{
        find_flag as find, parse_boolean as boolean, parse_duration as duration, parse_integer as integer,
        parse_pair as pair, parse_unsigned as unsigned,
    };
    pub use crate::compat::commands::{Cli, Invocation, parse};
}

#[cfg(not(madsim))]
pub mod cli_commands {
    pub use crate::cli::commands::{
        exact_args as exactly, exact_args_alt_message as incorrect, kv_path as kv_place, optional_arg as at_most_one,
        split_first_arg as first,
    };
    pub use crate::compat::commands::{Command, run};
}

#[cfg(not(madsim))]
pub mod cli_agent {
    pub use crate::cli::commands::agent::run_proxy as proxy;
}

#[cfg(not(madsim))]
pub mod cli_audit_files {
    pub use crate::cli::commands::audit_files::for_each_line as each_line;
}

#[cfg(not(madsim))]
pub mod cli_data_commands {
    pub use crate::cli::commands::data::ListingKind as Listing;
}

#[cfg(not(madsim))]
pub mod cli_kv {
    pub use crate::cli::commands::kv::{
        MountFlag as Mount, VersionsArgs as Versions, print_path_header as path_header, print_section as section,
    };
}

#[cfg(not(madsim))]
pub mod cli_kv_metadata {
    pub use crate::cli::commands::kv_metadata::KeyArgs as Args;
}

#[cfg(not(madsim))]
pub mod cli_kv_path {
    pub use crate::cli::commands::kv_path::KvPath as Place;
}

#[cfg(not(madsim))]
pub mod cli_mount {
    pub use crate::cli::commands::mount::{MountKind as Kind, move_mount as relocate, read_mounts as read_all};
}

#[cfg(not(madsim))]
pub mod cli_operator {
    pub use crate::cli::commands::operator::read_pgp_keys as pgp_keys;
    pub use crate::compat::commands::{Operator, run_operator as run};
}

#[cfg(not(madsim))]
pub mod cli_raft {
    pub use crate::compat::commands::{Raft, run_raft as run};
}

#[cfg(not(madsim))]
pub mod cli_snapshot {
    pub use crate::compat::commands::{Snapshot, run_snapshot as run};
}

#[cfg(not(madsim))]
pub mod cli_rekey {
    pub use crate::cli::commands::rekey::RekeyVariant as Way;
}

#[cfg(not(madsim))]
pub mod cli_snapshot_auto {
    pub use crate::cli::commands::snapshot_auto::NameArg as Name;
}

#[cfg(not(madsim))]
pub mod cli_version {
    pub use crate::cli::commands::version::run_history as history;
}

#[cfg(not(madsim))]
pub mod cli_completion {
    pub use crate::cli::completion::trim_for_bash as for_bash;
}

#[cfg(not(madsim))]
pub mod cli_context {
    pub use crate::cli::context::{GlobalFlags as Global, to_failure as failure};
}

#[cfg(not(madsim))]
pub mod cli_data {
    pub use crate::cli::data::read_file_or_stdin as read;
}

#[cfg(not(madsim))]
pub mod cli_help {
    pub use crate::cli::help::{command_help as text, incomplete_command_help as incomplete};
}

#[cfg(not(madsim))]
pub mod cli_help_texts {
    pub use crate::cli::help::texts::CommandHelp as Text;
}

#[cfg(not(madsim))]
pub mod cli_output {
    pub use crate::cli::output::{
        format_json as json_text, format_warnings as warnings, print_error as err, print_field as field,
        print_line as out, print_list as list, print_map as map, print_raw as out_raw, print_secret as secret,
        print_structured as structured, print_write_result as written, wrap_text as wrap,
    };
}

#[cfg(not(madsim))]
pub mod cli_progress {
    pub use crate::cli::progress::{with_progress_bar as measured, with_spinner as during};
}

#[cfg(not(madsim))]
pub mod cli_prompt {
    pub use crate::cli::prompt::read_hidden as hidden;
}

#[cfg(not(madsim))]
pub mod cli_suggest {
    pub use crate::cli::suggest::{add_suggestion as hint, closest_match as nearest};
}

#[cfg(not(madsim))]
pub mod cli_table {
    pub use crate::cli::table::{
        format_columns as columns, format_key_values as key_value, format_map as map, format_table as table,
        pad_title as padded,
    };
}

#[cfg(not(madsim))]
pub mod cli_value {
    pub use crate::cli::value::{format_go_time as go_time, format_like_go as go_text};
}

#[cfg(not(madsim))]
pub mod client {
    pub use crate::client::forward as pass;
    pub use crate::compat::paths::outbound::{address, proxy, tls};
}

#[cfg(not(madsim))]
pub mod client_forward {
    pub use holdfast_outbound::TransportError as Broken;
}

pub mod core {
    pub use holdfast_core::{AuditSettings, CoreInner, CoreInner as Inner, Settings};

    pub mod jobs {

        pub mod gauges {
            pub use holdfast_core::jobs::gauges::update_gauges;
        }
    }

    pub mod snapshots {

        pub mod startup_restore {
            pub use holdfast_core::snapshots::startup_restore::restore_at_startup;
        }
    }
}

#[cfg(not(madsim))]
pub mod server {
    pub use crate::server::{
        check_rereadable as can_read_again, environment_variables as variables,
        install_signal_handlers as hold_signals, start_in_memory as in_memory,
    };
}

#[cfg(not(madsim))]
pub mod server_audit_override {
    pub use crate::server::audit_override::{read_device as show, write_device as set};
}

#[cfg(not(madsim))]
pub mod server_recover {
    pub use holdfast_raft::recover::RecoveryOutcome as Recovered;
}
