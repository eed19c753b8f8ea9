//! `server`: only the flags; [`crate::server`] is the server itself.

use std::path::PathBuf;

use crate::cli::env::{Brand, Env};
use crate::server::{LogArgs, ServerArgs};

/// Flags for the log of the process.
#[derive(Debug, clap::Args)]
pub struct LogFlags {
    /// File to log to.
    #[arg(long, value_name = "string")]
    log_file: Option<PathBuf>,
    /// "standard" or "json". Also from VAULT_LOG_FORMAT.
    #[arg(long, value_name = "string")]
    log_format: Option<String>,
    /// "trace", "debug", "info", "warn" or "error". Also from VAULT_LOG_LEVEL.
    #[arg(long, value_name = "string")]
    log_level: Option<String>,
    /// Size in bytes after which the log file is rotated.
    #[arg(long, value_name = "int", value_parser = crate::cli::args::parse_integer)]
    log_rotate_bytes: Option<i64>,
    /// Time after which the log file is rotated.
    #[arg(long, value_name = "duration", value_parser = crate::cli::args::parse_duration)]
    log_rotate_duration: Option<std::time::Duration>,
    /// Number of rotated log files to keep.
    #[arg(long, value_name = "int", value_parser = crate::cli::args::parse_integer, allow_hyphen_values = true)]
    log_rotate_max_files: Option<i64>,
}

impl LogFlags {
    /// Adds the values of environment variables.
    pub fn into_args(self, env: &Env) -> LogArgs {
        LogArgs {
            level: flag_or_variable(self.log_level, env, "LOG_LEVEL"),
            format: flag_or_variable(self.log_format, env, "LOG_FORMAT"),
            file: self.log_file,
            rotate_bytes: self.log_rotate_bytes.and_then(|bytes| u64::try_from(bytes).ok()),
            rotate_duration: self.log_rotate_duration,
            rotate_max_files: self.log_rotate_max_files,
        }
    }
}

/// Returns the value of the flag, or else of the variable. Containers pass empty flags, which count as not given.
fn flag_or_variable(flag: Option<String>, env: &Env, name: &str) -> Option<String> {
    flag.filter(|value| !value.is_empty()).or_else(|| env.setting(name))
}

#[derive(Debug, clap::Args)]
pub struct Server {
    /// A configuration file, or a directory whose .hcl and .json files are loaded. May be given several times. Also from
    /// VAULT_CONFIG_PATH.
    #[arg(long, value_name = "string")]
    config: Vec<PathBuf>,
    /// Exit when the core shuts down.
    #[arg(long)]
    exit_on_core_shutdown: bool,
    #[command(flatten)]
    log: LogFlags,
    /// Not needed: migrate a seal with `operator unseal -migrate`.
    #[arg(long)]
    migrate: bool,
    /// If the node has no data and finds no cluster, start one from this snapshot or from a folder of backups
    /// (FOLDER@TIME, s3://BUCKET/PREFIX@latest). Unseal it with the backup's unseal keys.
    #[arg(long, value_name = "file")]
    restore: Option<PathBuf>,
    /// With -restore: serve only reads and logins, and change nothing outside the data directory, also after a restart.
    #[arg(long)]
    rehearsal: bool,
    /// Start a development server: one process, all data in memory, unsealed, KV version 2 at secret/.
    #[arg(long, help_heading = DEV)]
    dev: bool,
    /// File to write the addresses and token of a -dev-three-node cluster to.
    #[arg(long, value_name = "string", help_heading = DEV)]
    dev_cluster_json: Option<PathBuf>,
    /// Address to listen on; the default is 127.0.0.1:8200. Also from VAULT_DEV_LISTEN_ADDRESS.
    #[arg(long, value_name = "string", help_heading = DEV)]
    dev_listen_address: Option<String>,
    /// Accepted for compatibility; has no effect.
    #[arg(long, hide = true)]
    dev_ha: bool,
    /// Mount KV version 1 at secret/ instead of version 2.
    #[arg(long, hide = true)]
    dev_kv_v1: bool,
    /// Do not store the root token for the client on this machine.
    #[arg(long, help_heading = DEV)]
    dev_no_store_token: bool,
    /// Initial root token. Also from VAULT_DEV_ROOT_TOKEN_ID.
    #[arg(long, value_name = "string", help_heading = DEV)]
    dev_root_token_id: Option<String>,
    /// Start a development cluster of three nodes in one process.
    #[arg(long, help_heading = DEV)]
    dev_three_node: bool,
    /// Like -dev, with TLS and a new certificate.
    #[arg(long, help_heading = DEV)]
    dev_tls: bool,
    /// Directory for the certificates of -dev-tls. The default is a temporary one.
    #[arg(long, value_name = "string", help_heading = DEV)]
    dev_tls_cert_dir: Option<PathBuf>,
    #[arg(hide = true)]
    args: Vec<String>,
}

impl Server {
    /// Runs the server until it stops.
    pub(crate) fn run(mut self, brand: &Brand, env: &Env) -> std::process::ExitCode {
        match std::mem::take(&mut self.rehearsal) {
            true => crate::server::run_rehearsal(self.into_args(brand, env)),
            false => crate::server::run(self.into_args(brand, env)),
        }
    }

    /// Adds the values of environment variables.
    pub fn into_args(self, brand: &Brand, env: &Env) -> ServerArgs {
        let mut config = self.config;
        if config.is_empty() {
            config.extend(env.setting("CONFIG_PATH").map(PathBuf::from));
        }
        let token_file = env.setting("TOKEN_PATH").map(PathBuf::from);
        ServerArgs {
            product: brand.product,
            config,
            dev: self.dev || self.dev_tls || self.dev_three_node,
            dev_root_token_id: flag_or_variable(self.dev_root_token_id, env, "DEV_ROOT_TOKEN_ID"),
            dev_listen_address: flag_or_variable(self.dev_listen_address, env, "DEV_LISTEN_ADDRESS"),
            dev_no_store_token: self.dev_no_store_token,
            dev_token_file: token_file.or_else(|| Some(env.home()?.join(".vault-token"))),
            dev_kv_version: if self.dev_kv_v1 { "1" } else { "2" },
            dev_tls: self.dev_tls,
            dev_tls_cert_dir: self.dev_tls_cert_dir,
            dev_three_node: self.dev_three_node,
            dev_cluster_json: self.dev_cluster_json,
            log: self.log.into_args(env),
            exit_on_core_shutdown: self.exit_on_core_shutdown,
            migrate: self.migrate,
            // The status of a schedule prints its files as URLs.
            restore: self.restore.map(|path| {
                path.to_str().and_then(|text| text.strip_prefix("file://")).map_or(path.clone(), PathBuf::from)
            }),
            // `ServerArgs` cannot carry this flag, and a real restore in its place would harm production.
            unknown: self.args.into_iter().chain(self.rehearsal.then(|| "-rehearsal".to_string())).collect(),
        }
    }
}

const DEV: &str = "Dev Options";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::parse_command_line;
    use crate::cli::commands::ProgramCommand;

    fn args(line: &str, env: &[(&str, &str)]) -> ServerArgs {
        match parse_command_line(line.split(' ').map(str::to_string).collect()).unwrap().command {
            ProgramCommand::Server(server) => {
                server.into_args(&Brand::of_program(std::ffi::OsStr::new("vault")), &Env::from_pairs(env))
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn flags_have_priority_over_the_environment() {
        let env = [("VAULT_CONFIG_PATH", "/e"), ("VAULT_LOG_LEVEL", "warn"), ("HOME", "/root")];
        let server = args("server -config=a.hcl -config b -log-level=debug -dev-tls -dev-tls-cert-dir=/d", &env);
        assert_eq!(server.config, [PathBuf::from("a.hcl"), PathBuf::from("b")]);
        assert_eq!((server.log.level.as_deref(), server.dev, server.dev_tls), (Some("debug"), true, true));
        let server = args("server", &env);
        assert_eq!((server.config, server.log.level.as_deref(), server.dev), (vec!["/e".into()], Some("warn"), false));
        assert_eq!(server.dev_token_file, Some("/root/.vault-token".into()));
        // Vault's container calls the program like this.
        assert_eq!(args("server -dev -dev-ha -dev-kv-v1", &[]).dev_kv_version, "1");
        let server = args("server -dev -dev-root-token-id= -dev-listen-address=", &[("VAULT_DEV_ROOT_TOKEN_ID", "t")]);
        assert_eq!((server.dev_root_token_id.as_deref(), server.dev_address()), (Some("t"), "127.0.0.1:8200"));
        assert_eq!(args("server -dev -dev-root-token-id=", &[]).dev_root_token_id, None);
    }
}
