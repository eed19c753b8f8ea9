//! `operator diagnose`: whether a server can start with its configuration on this machine.

use std::path::PathBuf;

use super::exact_args;
use crate::cli::context::Context;
use crate::cli::output::{self, Format, wrap_text};
use crate::cli::{Failure, Outcome, suggest};
use crate::server::diagnose::{CHECKS, Finding, Status, diagnose, to_json};

#[derive(Debug, clap::Args)]
pub struct Diagnose {
    /// A configuration file, or a directory whose .hcl and .json files are loaded. May be given several times. Also from
    /// VAULT_CONFIG_PATH.
    #[arg(long, value_name = "string")]
    config: Vec<PathBuf>,
    /// Checks to skip: limits, storage, disk, audit, tls, listen, peers, sites or seal. May be given several times.
    #[arg(long, value_name = "string", value_delimiter = ',')]
    skip: Vec<String>,
    /// Accepted for compatibility: all findings are always printed.
    #[arg(long, hide = true)]
    debug: bool,
    #[arg(hide = true)]
    args: Vec<String>,
}

/// Runs `operator diagnose`: exit code 1 for a failure, 2 for a warning.
pub async fn run(context: &Context, args: Diagnose) -> Outcome {
    exact_args::<0>(args.args)?;
    if let Some(unknown) = args.skip.iter().find(|name| !CHECKS.contains(&name.as_str())) {
        let message = format!("{unknown:?} is not a check: expected {}", CHECKS.join(", "));
        return Err(Failure::local(suggest::add_suggestion(message, unknown, "-skip=", CHECKS)));
    }
    let mut files = args.config;
    if files.is_empty() {
        files.extend(context.env.setting("CONFIG_PATH").map(PathBuf::from));
    }
    let findings = diagnose(&context.runtime, &files, &crate::server::environment_variables(), &args.skip).await;
    match context.format {
        Format::Table => findings.iter().for_each(|finding| output::print_line(&format_finding(finding))),
        _ => drop(output::print_structured(context, &to_json(&findings))?),
    }
    Ok(match findings.iter().map(|finding| finding.status).max() {
        Some(Status::Failure) => 1,
        Some(Status::Warning) => 2,
        _ => 0,
    })
}

fn format_finding(finding: &Finding) -> String {
    let text = format!("[ {} ] {}: {}", finding.status.name(), finding.check, finding.message);
    match &finding.remedy {
        Some(remedy) => format!("{text}\n{}", wrap_text(remedy, 12)),
        None => text,
    }
}
