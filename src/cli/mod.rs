//! The command line, compatible with `vault` and `bao` flag by flag.
//!
//! It reaches a server only through [`crate::client`]. Flags are those of Go: one dash, before the positional
//! arguments; see [`args`]. Texts, exit codes and environment variables are those of Vault. Called through a link named
//! `vault` or `bao`, the program uses that name ([`env::Brand`]).
//!
//! Exit codes: 0 success; 1 wrong usage or a local failure; 2 the server refused or the path does not exist, and for
//! `status` a sealed server; 127 unknown command.

pub mod args;
pub mod commands;
pub mod completion;
pub mod context;
pub mod data;
pub mod env;
pub mod env_file;
pub mod help;
pub mod output;
pub mod policy_format;
pub mod progress;
pub mod prompt;
mod required_policy;
pub mod suggest;
pub mod table;
pub mod token_helper;
pub mod value;

use std::ffi::OsString;
use std::process::ExitCode;

use args::{CommandLine, Usage};
use commands::ProgramCommand;
use context::Context;
use env::{Brand, Env};

use holdfast_base::runtime::Runtime;

/// Runs the program. The first of `args` is its name.
pub fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    // The rest is not generic. So the library compiles it, in parallel with its other parts, and `main` need not.
    run_with(&mut args.into_iter())
}

#[inline(never)]
fn run_with(args: &mut dyn Iterator<Item = OsString>) -> ExitCode {
    let brand = Brand::of_program(&args.next().unwrap_or_default());
    let mut args = args.peekable();
    if args.next_if_eq(&holdfast_base::runtime::real::LAUNCH_ARGUMENT).is_some() {
        return holdfast_base::runtime::real::launch_program();
    }
    let env = Env::of_process(&brand);
    if let Some(line) = env.var("COMP_LINE") {
        let point = env.var("COMP_POINT").and_then(|point| point.parse().ok());
        // Only bash sets this variable.
        let in_bash = env.var("COMP_TYPE").is_some();
        return block_on(async {
            if let Ok(context) = Context::new(Runtime::real(), brand, env, context::GlobalFlags::default()) {
                for name in completion::candidates(&context, &line, point).await {
                    output::print_line(if in_bash { completion::trim_for_bash(&name) } else { &name });
                }
            }
            0
        });
    }
    let args = args.map(OsString::into_string).collect::<Result<Vec<String>, _>>();
    let args = args.map_err(|bad| Usage::Failed(format!("an argument is not UTF-8: {}", bad.to_string_lossy())));
    let CommandLine { global, command } = match args.and_then(args::parse_command_line) {
        Ok(line) => line,
        Err(Usage::Help(path)) => {
            output::print_line(&help::command_help(&path, &brand));
            return ExitCode::from(output::exit_code(0));
        }
        Err(Usage::Incomplete { path, unknown }) => {
            output::print_error(&help::incomplete_command_help(&path, unknown.as_deref(), &brand));
            return ExitCode::from(if path.is_empty() { EXIT_NO_COMMAND } else { EXIT_LOCAL });
        }
        Err(Usage::Failed(message)) => {
            output::print_error(&message);
            return ExitCode::from(EXIT_LOCAL);
        }
    };
    match command {
        ProgramCommand::Server(server) => server.run(&brand, &env),
        command => block_on(run_client(brand, env, global, command)),
    }
}

fn block_on(work: impl Future<Output = u8>) -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            output::print_error(&format!("Error starting: {error}"));
            return ExitCode::from(EXIT_LOCAL);
        }
    };
    let code = runtime.block_on(work);
    // A read of standard input or a DNS look-up that is still running must not delay the exit.
    runtime.shutdown_background();
    ExitCode::from(output::exit_code(code))
}

async fn run_client(brand: Brand, env: Env, global: context::GlobalFlags, command: ProgramCommand) -> u8 {
    let curl = global.output_curl_string;
    let policy = global.output_policy;
    let result = match Context::new(Runtime::real(), brand, env, global) {
        Ok(context) => commands::execute(&context, command).await,
        Err(failure) => Err(failure),
    };
    match result {
        Ok(_) if curl => {
            output::print_error("Could not generate cURL command");
            EXIT_LOCAL
        }
        Ok(code) => code,
        Err(failure) => {
            if let Some(instead) = failure.instead {
                output::print_line(&instead);
                return 0;
            }
            if !failure.message.is_empty() {
                output::print_error(&failure.message);
            }
            if curl {
                output::print_error("Unable to generate cURL string from command");
            } else if policy {
                output::print_error("Unable to generate policy from command");
            }
            failure.code
        }
    }
}

/// The reason why a command ended early.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failure {
    pub code: u8,
    /// Printed to standard error; may be empty.
    pub message: String,
    /// The text that `-output-curl-string` prints instead of sending the request. This is not a failure.
    pub instead: Option<String>,
}

impl Failure {
    /// Returns a failure because of wrong usage or a local problem.
    pub fn local(message: impl Into<String>) -> Failure {
        Failure { code: EXIT_LOCAL, message: message.into(), instead: None }
    }

    /// Returns a failure because the server refused the request or could not be reached, or because the path does not
    /// exist.
    pub fn server(message: impl Into<String>) -> Failure {
        Failure { code: EXIT_SERVER, message: message.into(), instead: None }
    }

    /// Adds a description of the command's step.
    pub fn context(self, doing: impl std::fmt::Display) -> Failure {
        Failure { message: format!("{doing}: {}", self.message), ..self }
    }

    /// Changes the exit code.
    pub fn with_exit_code(self, code: u8) -> Failure {
        Failure { code, ..self }
    }
}

/// A command's exit code.
pub type Outcome = Result<u8, Failure>;

/// Exit code for wrong usage and local failures.
pub const EXIT_LOCAL: u8 = 1;
/// Exit code if the server refused or the path does not exist.
pub const EXIT_SERVER: u8 = 2;
pub const EXIT_NO_COMMAND: u8 = 127;
