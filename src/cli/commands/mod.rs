//! One file for each command or group of commands.

mod access;
pub mod agent;
mod approval;
pub mod audit;
mod audit_callers;
mod audit_entry;
pub mod audit_files;
pub mod audit_override;
pub mod audit_query;
mod audit_summary;
pub mod audit_verify;
pub mod auth;
pub mod autopilot;
pub mod bench;
pub mod data;
pub mod debug;
pub mod diagnose;
mod dr_token;
pub mod events;
pub mod generate_config;
pub mod generate_root;
pub(super) mod incident;
mod key_share;
pub mod kv;
mod kv_compare;
pub mod kv_metadata;
pub mod kv_path;
mod kv_transfer;
mod kv_tree;
pub mod lease;
pub mod login;
pub mod login_methods;
mod login_oidc;
pub mod migrate;
pub mod monitor;
pub mod mount;
mod namespace;
mod offboard;
pub mod operator;
mod pages;
pub mod path_help;
pub mod pki;
mod plugin;
pub mod policy;
pub mod policy_explain;
pub mod policy_history;
pub mod policy_rehearse;
pub mod policy_who;
pub mod raft;
mod recover;
pub mod rekey;
mod report;
mod restore_report;
mod run;
pub mod secrets;
pub mod server;
pub mod snapshot;
pub mod snapshot_auto;
pub(super) mod snapshot_load;
mod snapshot_mounts;
mod snapshot_restore;
pub mod ssh;
pub mod status;
pub mod token;
mod token_list;
pub mod transit;
pub mod version;

use super::context::Context;
use super::{Failure, Outcome, completion, output};

/// The commands of the program.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum ProgramCommand {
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
    /// Run a program with secrets in its environment.
    Run(run::Run),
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
    /// Follow changes of secrets.
    #[command(subcommand)]
    Events(events::Events),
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
    Operator(operator::OperatorCommand),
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
    Print(Print),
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
    /// Interact with external plugins.
    Plugin(plugin::Plugin),
    /// Interact with namespaces.
    Namespace(namespace::Namespace),
    /// Recover secrets, a policy or a mount from a loaded snapshot.
    Recover(recover::Recover),
    /// Grant access for a while.
    #[command(subcommand)]
    Access(access::Access),
    /// Approve or deny waiting requests.
    #[command(subcommand)]
    Approval(approval::Approval),
    /// Take all access from a person.
    Offboard(offboard::Offboard),
    /// Report on access, unused objects and expiries.
    #[command(subcommand)]
    Report(report::Report),
}

#[derive(Debug, clap::Subcommand)]
pub enum Print {
    /// Print the token in use.
    Token(PrintToken),
}

#[derive(Debug, clap::Args)]
pub struct PrintToken {
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(crate) async fn execute(context: &Context, command: ProgramCommand) -> Outcome {
    // Otherwise a write would take effect, and then fail to print its answer.
    let is_supported = match context.format {
        output::Format::Env => matches!(command, ProgramCommand::Kv(kv::Kv::Get(_))),
        output::Format::Csv => matches!(
            command,
            ProgramCommand::Audit(audit::Audit::Query(_))
                | ProgramCommand::Access(access::Access::List(_))
                | ProgramCommand::Approval(approval::Approval::List(_))
                | ProgramCommand::Offboard(_)
                | ProgramCommand::Policy(policy::Policy::History(_))
                | ProgramCommand::Report(_)
        ),
        _ => true,
    };
    if !is_supported {
        return Err(Failure::local(output::SPECIAL_FORMATS));
    }
    match command {
        ProgramCommand::Read(args) => data::read(context, args).await,
        ProgramCommand::Write(args) => data::write(context, args).await,
        ProgramCommand::Delete(args) => data::delete(context, args).await,
        ProgramCommand::List(args) => data::list(context, args).await,
        ProgramCommand::Unwrap(args) => data::unwrap(context, args).await,
        ProgramCommand::Login(args) => login::run(context, args).await,
        ProgramCommand::Agent(args) => agent::run(context, args).await,
        ProgramCommand::Run(args) => run::run(context, args).await,
        ProgramCommand::Status(args) => status::run(context, args).await,
        ProgramCommand::Patch(args) => data::patch(context, args).await,
        ProgramCommand::Scan(args) => data::scan(context, args).await,
        ProgramCommand::Audit(audit) => audit::run(context, audit).await,
        ProgramCommand::Auth(auth) => auth::run(context, auth).await,
        ProgramCommand::Debug(args) => debug::run(context, *args).await,
        ProgramCommand::Events(events) => events::run(context, events).await,
        ProgramCommand::Kv(kv) => kv::run(context, kv).await,
        ProgramCommand::Lease(lease) => lease::run(context, lease).await,
        ProgramCommand::Migrate(migrate) => migrate::run(context, migrate).await,
        ProgramCommand::PathHelp(args) => path_help::run(context, args).await,
        ProgramCommand::Operator(operator) => operator::execute(context, operator).await,
        ProgramCommand::Monitor(args) => monitor::run(context, args).await,
        ProgramCommand::Pki(pki) => pki::run(context, pki).await,
        ProgramCommand::Proxy(flags) => agent::run_proxy(context, flags).await,
        ProgramCommand::Policy(policy) => policy::run(context, policy).await,
        ProgramCommand::Secrets(secrets) => secrets::run(context, secrets).await,
        ProgramCommand::Ssh(args) => ssh::run(context, *args).await,
        ProgramCommand::Token(token) => token::run(context, token).await,
        ProgramCommand::Transit(transit) => transit::run(context, transit).await,
        ProgramCommand::Completion(args) => completion::run(context, args).await,
        ProgramCommand::Version(args) => version::run(context, args),
        ProgramCommand::VersionHistory(args) => version::run_history(context, args).await,
        ProgramCommand::Print(Print::Token(_)) => print_token(context).await,
        // Unreachable: a server starts its own runtime.
        ProgramCommand::Server(_) => Err(Failure::local("the server is started elsewhere")),
        ProgramCommand::Plugin(args) => plugin::run(context, args).await,
        ProgramCommand::Namespace(args) => namespace::run(context, args).await,
        ProgramCommand::Recover(args) => recover::run(context, args).await,
        ProgramCommand::Access(access) => access::run(context, access).await,
        ProgramCommand::Approval(approval) => approval::run(context, approval).await,
        ProgramCommand::Offboard(args) => offboard::run(context, args).await,
        ProgramCommand::Report(report) => report::run(context, report).await,
    }
}

async fn print_token(context: &Context) -> Outcome {
    let client = context.settings().await?;
    output::print_line(client.token.danger_expose_text());
    Ok(0)
}

/// Takes exactly `N` arguments. The errors are those of Vault.
pub fn exact_args<const N: usize>(args: Vec<String>) -> Result<[String; N], Failure> {
    let got = args.len();
    args.try_into().map_err(|_| {
        let too = if got < N { "Not enough" } else { "Too many" };
        Failure::local(format!("{too} arguments (expected {N}, got {got})"))
    })
}

/// Takes exactly `N` arguments. The error text is the one of some of Vault's commands.
pub fn exact_args_alt_message<const N: usize>(args: Vec<String>) -> Result<[String; N], Failure> {
    let got = args.len();
    args.try_into().map_err(|_| Failure::local(format!("Incorrect arguments (expected {N}, got {got})")))
}

/// Takes at most one argument. The error contains `expected` as the allowed number.
pub fn optional_arg(args: Vec<String>, expected: &str) -> Result<Option<String>, Failure> {
    match args.len() {
        0 | 1 => Ok(args.into_iter().next()),
        got => Err(Failure::local(format!("Too many arguments (expected {expected}, got {got})"))),
    }
}

/// Returns the first argument and the rest. Returns an error if there is none.
pub fn split_first_arg(mut args: Vec<String>, expected: &str) -> Result<(String, Vec<String>), Failure> {
    if args.is_empty() {
        return Err(Failure::local(format!("Not enough arguments (expected {expected}, got 0)")));
    }
    let rest = args.split_off(1);
    Ok((args.remove(0), rest))
}

/// Removes slashes and white space around a path.
pub fn clean_path(path: &str) -> String {
    path.trim().trim_matches('/').to_string()
}
