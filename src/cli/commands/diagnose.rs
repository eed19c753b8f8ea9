//! `operator diagnose` and `operator validate-config`: whether a server can start with its configuration.

use std::path::PathBuf;

use super::exact_args;
use crate::cli::context::Context;
use crate::cli::output::{self, Format, wrap_text};
use crate::cli::{Failure, Outcome, suggest};
use crate::server::diagnose::{CHECKS, Finding, Status, diagnose, to_json};

#[derive(Debug, clap::Args)]
pub struct ConfigFiles {
    /// A configuration file, or a directory whose .hcl and .json files are loaded. May be given several times. Also from
    /// VAULT_CONFIG_PATH.
    #[arg(long, value_name = "string")]
    config: Vec<PathBuf>,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct Diagnose {
    #[command(flatten)]
    files: ConfigFiles,
    /// Checks to skip: limits, storage, disk, audit, tls, listen, peers, sites or seal. May be given several times.
    #[arg(long, value_name = "string", value_delimiter = ',')]
    skip: Vec<String>,
    /// Accepted for compatibility: all findings are always printed.
    #[arg(long, hide = true)]
    debug: bool,
}

impl ConfigFiles {
    fn into_paths(mut self, context: &Context) -> Result<Vec<PathBuf>, Failure> {
        exact_args::<0>(self.args)?;
        if self.config.is_empty() {
            self.config.extend(context.env.setting("CONFIG_PATH").map(PathBuf::from));
        }
        Ok(self.config)
    }
}

/// Runs `operator validate-config`. A warning does not fail it, because tools install a file only after exit code 0.
pub async fn validate_config(context: &Context, files: ConfigFiles) -> Outcome {
    let (files, runtime) = (files.into_paths(context)?, &context.runtime);
    let interfaces = runtime.net.interfaces().unwrap_or_default();
    let config = holdfast_config::load(&runtime.disk, &files, &context.env.all(), &interfaces).await;
    let config = config.map_err(|error| Failure::local(error.to_string()))?;
    for warning in config.warnings.iter().chain(&config.consequences) {
        output::print_error(&format!("WARNING! {warning}"));
    }
    output::print_line("Success! The configuration is valid.");
    Ok(0)
}

/// Runs `operator diagnose`: exit code 1 for a failure, 2 for a warning.
pub async fn run(context: &Context, args: Diagnose) -> Outcome {
    let files = args.files.into_paths(context)?;
    if let Some(unknown) = args.skip.iter().find(|name| !CHECKS.contains(&name.as_str())) {
        let message = format!("{unknown:?} is not a check: expected {}", CHECKS.join(", "));
        return Err(Failure::local(suggest::add_suggestion(message, unknown, "-skip=", CHECKS)));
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
