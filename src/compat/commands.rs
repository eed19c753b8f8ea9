//! The commands as released programs know them. Never change these types: programs match every variant.

use clap::{FromArgMatches, Parser};

use crate::cli::Outcome;
use crate::cli::args::{Usage, match_arguments};
use crate::cli::commands::operator::OperatorCommand;
use crate::cli::commands::raft::RaftCommand;
use crate::cli::commands::snapshot::SnapshotCommand;
use crate::cli::commands::{
    self, ProgramCommand, agent, audit, audit_override, auth, autopilot, bench, data, debug, diagnose, generate_root,
    kv, lease, login, migrate, monitor, operator, path_help, pki, policy, raft, rekey, secrets, server, snapshot,
    snapshot_auto, ssh, status, token, transit, version,
};
use crate::cli::completion;
use crate::cli::context::{Context, GlobalFlags};

#[derive(Debug, Parser)]
#[command(
    name = "holdfast",
    about = "A highly available secrets server that speaks the Vault HTTP API, and its client",
    disable_help_flag = true,
    disable_help_subcommand = true,
    disable_version_flag = true,
    args_override_self = true
)]
pub struct Cli {
    #[command(flatten)]
    pub global: GlobalFlags,
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug)]
pub enum Invocation {
    Run(Box<Cli>),
    /// Print the help of the command with these words.
    Help(Vec<String>),
    /// A group of commands, without a command or with an unknown one.
    Incomplete {
        path: Vec<String>,
        /// The unknown command.
        unknown: Option<String>,
    },
    /// Print this message and fail.
    Failed(String),
}

/// Parses `args`, which must not contain the program's name. It refuses the commands that [`Command`] cannot hold.
pub fn parse(args: Vec<String>) -> Invocation {
    match match_arguments(args).map(|matches| Cli::from_arg_matches(&matches)) {
        Ok(Ok(cli)) => Invocation::Run(Box::new(cli)),
        Ok(Err(_)) => Invocation::Failed("only `run_program` can run this command".into()),
        Err(Usage::Help(path)) => Invocation::Help(path),
        Err(Usage::Incomplete { path, unknown }) => Invocation::Incomplete { path, unknown },
        Err(Usage::Failed(message)) => Invocation::Failed(message),
    }
}

/// Defines a released enum of commands, and the function that runs it as the program's own enum.
macro_rules! frozen_commands {
    ($frozen:ident => $open:ident, $run:ident => $execute:path; $($(#[$($note:tt)*])* $name:ident($arguments:ty),)*) => {
        #[derive(Debug, clap::Subcommand)]
        pub enum $frozen {
            $($(#[$($note)*])* $name($arguments),)*
        }

        impl From<$frozen> for $open {
            fn from(command: $frozen) -> $open {
                match command {
                    $($frozen::$name(arguments) => $open::$name(arguments.into()),)*
                }
            }
        }

        pub async fn $run(context: &Context, command: $frozen) -> Outcome {
            $execute(context, command.into()).await
        }
    };
}

frozen_commands! {
    Command => ProgramCommand, run => commands::execute;
    /// Read data and retrieve secrets.
    Read(data::Read),
    /// Write data, configuration, and secrets.
    Write(data::Write),
    /// Delete secrets and configuration.
    Delete(data::Delete),
    /// List data or secrets.
    List(data::List),
    /// Authenticate locally.
    Login(login::Login),
    /// Run the agent, which logs in for an application.
    Agent(agent::Agent),
    /// Start a server.
    Server(server::Server),
    /// Print seal and HA status.
    Status(status::Status),
    /// Unwrap a wrapped secret.
    Unwrap(data::Unwrap),
    /// Interact with audit devices.
    #[command(subcommand)]
    Audit(audit::Audit),
    /// Interact with auth methods.
    #[command(subcommand)]
    Auth(auth::Auth),
    /// Collect a server's diagnostic data in one archive.
    Debug(Box<debug::Debug>),
    /// Interact with the key-value store.
    #[command(subcommand)]
    Kv(kv::Kv),
    /// Interact with leases.
    #[command(subcommand)]
    Lease(lease::Lease),
    /// Migrate from Vault or OpenBao.
    #[command(subcommand)]
    Migrate(migrate::Migrate),
    /// Perform operator-specific tasks.
    #[command(subcommand)]
    Operator(Operator),
    /// Print the log of a server as it is written.
    Monitor(monitor::Monitor),
    /// Patch data, configuration, and secrets.
    Patch(data::Patch),
    /// Retrieve API help for paths.
    PathHelp(path_help::PathHelp),
    /// Create intermediate CAs and check PKI engines.
    #[command(subcommand)]
    Pki(pki::Pki),
    /// Interact with policies.
    #[command(subcommand)]
    Policy(policy::Policy),
    /// Print settings of this client.
    #[command(subcommand)]
    Print(commands::Print),
    /// Run a proxy, which logs in and forwards requests.
    Proxy(agent::Flags),
    /// List all names below a path, including those in subfolders.
    Scan(data::List),
    /// Interact with secrets engines.
    #[command(subcommand)]
    Secrets(secrets::Secrets),
    /// Log in to a machine with a certificate or password from an SSH engine.
    Ssh(Box<ssh::Ssh>),
    /// Interact with tokens.
    #[command(subcommand)]
    Token(token::Token),
    /// Interact with transit engines.
    #[command(subcommand)]
    Transit(transit::Transit),
    /// Print a completion script for a shell.
    Completion(completion::Completion),
    /// Print the version of this program.
    Version(version::Version),
    /// Print which versions the server has run.
    VersionHistory(version::VersionHistory),
}

frozen_commands! {
    Operator => OperatorCommand, run_operator => operator::execute;
    /// Use an audit device on this node instead of the cluster's.
    AuditOverride(Box<audit_override::AuditOverride>),
    /// Measure the latency of syncs and commits on a disk.
    Bench(bench::Bench),
    /// Check whether a server can start with its configuration on this machine.
    Diagnose(diagnose::Diagnose),
    /// Generate a new root token.
    GenerateRoot(Box<generate_root::GenerateRoot>),
    /// Initialize a cluster.
    Init(Box<operator::Init>),
    /// Print term, age and use of the key that data is encrypted with.
    KeyStatus(operator::NoArgs),
    /// List the nodes of the cluster.
    Members(operator::NoArgs),
    /// Interact with the Raft cluster.
    #[command(subcommand)]
    Raft(Raft),
    /// Create new unseal keys, without a token.
    Rekey(Box<rekey::Rekey>),
    /// Rotate the key that data is encrypted with.
    Rotate(operator::NoArgs),
    /// Create new unseal keys, with a token.
    RotateKeys(Box<rekey::Rekey>),
    /// Seal the cluster.
    Seal(operator::Seal),
    /// Force the active node to resign.
    StepDown(operator::NoArgs),
    /// Unseal a node.
    Unseal(operator::Unseal),
}

frozen_commands! {
    Raft => RaftCommand, run_raft => raft::execute;
    /// Show and configure autopilot, which monitors the members.
    #[command(subcommand)]
    Autopilot(autopilot::Autopilot),
    /// Make a voter a non-voter.
    Demote(raft::ServerId),
    /// Join a node to the Raft cluster.
    Join(raft::Join),
    /// List the Raft peers.
    ListPeers(raft::ListPeers),
    /// Make a non-voter a voter.
    Promote(raft::ServerId),
    /// Continue a cluster that has lost its quorum permanently with a single node.
    Recover(raft::Recover),
    /// Remove a node from the Raft cluster.
    RemovePeer(raft::RemovePeer),
    /// Save and restore the whole state of the cluster.
    #[command(subcommand)]
    Snapshot(Snapshot),
}

frozen_commands! {
    Snapshot => SnapshotCommand, run_snapshot => snapshot::execute;
    /// Show and configure snapshots that the active node takes by schedule.
    #[command(subcommand)]
    Auto(snapshot_auto::Auto),
    /// Show the content of a snapshot file. Needs no server, but asks yours for the paths of the mounts if it answers.
    Inspect(snapshot::Inspect),
    /// Restore the state of the cluster from a snapshot file.
    Restore(snapshot::Restore),
    /// Save the state of the cluster into a file.
    Save(snapshot::Save),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_command_is_refused() {
        let parsed = |line: &str| parse(line.split(' ').map(str::to_string).collect());
        assert!(matches!(parsed("operator raft snapshot save a.snap"), Invocation::Run(_)));
        assert!(matches!(parsed("kv -help"), Invocation::Help(path) if path == ["kv"]));
        for line in ["namespace list", "operator incident", "operator raft snapshot unload"] {
            assert!(matches!(parsed(line), Invocation::Failed(text) if text.contains("run_program")), "{line}");
        }
    }
}
