//! `pki health-check`: checks a mount against good practice, with the permissions of the token in use.

mod checks;
mod pki_mount;
mod settings;

use std::path::PathBuf;

use serde::Serialize;
use serde_json::{Value, json};

use crate::cli::commands::{clean_path, exact_args};
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{Failure, Outcome, suggest, table};
use pki_mount::Mount;
use settings::Settings;

#[derive(Debug, clap::Args)]
pub struct HealthCheck {
    /// Run only the checks that the configuration file enables.
    #[arg(long)]
    default_disabled: bool,
    /// JSON file with parameters of the checks, in the form that -list prints.
    #[arg(long, value_name = "string")]
    health_config: Option<PathBuf>,
    /// Print all checks with their parameters instead of running them.
    #[arg(long)]
    list: bool,
    /// Findings that change the exit code: "informational", "warning", "critical" or "permission", and all above. The
    /// default is all.
    #[arg(long, value_name = "string", default_value = "default")]
    return_indicator: String,
    #[arg(value_name = "MOUNT")]
    args: Vec<String>,
}

/// Result of a check. The number is the exit code, except for the first two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Status {
    NotApplicable = 0,
    Ok = 1,
    Informational = 2,
    Warning = 3,
    Critical = 4,
    InvalidVersion = 5,
    InsufficientPermissions = 6,
}

impl Status {
    fn name(self) -> &'static str {
        match self {
            Status::NotApplicable => "not_applicable",
            Status::Ok => "ok",
            Status::Informational => "informational",
            Status::Warning => "warning",
            Status::Critical => "critical",
            Status::InvalidVersion => "invalid_version",
            Status::InsufficientPermissions => "insufficient_permissions",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Finding {
    status: Status,
    /// Path of the API that the finding is about, with a slash at its start.
    endpoint: String,
    message: String,
}

impl Finding {
    fn new(status: Status, endpoint: impl std::fmt::Display, message: impl Into<String>) -> Finding {
        Finding { status, endpoint: format!("/{endpoint}"), message: message.into() }
    }
}

impl Serialize for Finding {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let Finding { status, endpoint, message } = self;
        json!({ "status_code": *status as u8, "status": status.name(), "endpoint": endpoint, "message": message })
            .serialize(to)
    }
}

pub async fn run(context: &Context, args: HealthCheck) -> Outcome {
    let least = parse_return_indicator(&args.return_indicator)?;
    let settings = Settings::load(context, args.health_config.as_deref(), args.default_disabled).await?;
    if args.list {
        if context.format == Format::Table {
            output::print_line("Health checks with their parameters:");
        }
        return output::print_structured(context, &settings.as_map());
    }
    let [path] = exact_args(args.args)?;
    let client = context.client().await?.with(|config| config.wrap_ttl = None);
    let mount = Mount::read(context, &client, &clean_path(&path)).await?;
    let mut results = Vec::new();
    for name in settings.enabled_checks() {
        results.push((name, checks::run(name, &mount, &settings).await));
    }
    match context.format {
        Format::Table => output::print_line(&format_results(&results)),
        _ => {
            let all: serde_json::Map<String, Value> =
                results.iter().map(|(name, findings)| (name.to_string(), json!(findings))).collect();
            output::print_structured(context, &all)?;
        }
    }
    let worst = results.iter().flat_map(|(_, findings)| findings).map(|finding| finding.status).max();
    Ok(worst.filter(|worst| *worst >= least).map_or(0, |worst| worst as u8))
}

/// Returns the first status that changes the exit code.
fn parse_return_indicator(indicator: &str) -> Result<Status, Failure> {
    const KNOWN: [&str; 5] = ["default", "informational", "warning", "critical", "permission"];
    Ok(match indicator {
        "default" | "informational" => Status::Informational,
        "warning" => Status::Warning,
        "critical" => Status::Critical,
        "permission" => Status::InvalidVersion,
        _ => {
            let message = format!("Invalid flag -return-indicator={indicator}: expected {}", KNOWN.join(", "));
            return Err(Failure::local(suggest::add_suggestion(message, indicator, "-return-indicator=", KNOWN)));
        }
    })
}

fn format_results(results: &[(&str, Vec<Finding>)]) -> String {
    let check = |(name, findings): &(&str, Vec<Finding>)| {
        let row = |finding: &Finding| {
            vec![finding.status.name().to_string(), finding.endpoint.clone(), finding.message.clone()]
        };
        let rows: Vec<Vec<String>> = findings.iter().map(row).collect();
        format!(
            "{name}\n{}\n{}",
            "-".repeat(name.len()),
            table::format_table(&["status", "endpoint", "message"], &rows)
        )
    };
    results.iter().map(check).collect::<Vec<_>>().join("\n\n\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_are_printed_by_check() {
        let finding = Finding::new(Status::Ok, "pki/certs", "3 certificates");
        assert_eq!(
            format_results(&[("too_many_certs", vec![finding.clone()])]),
            "too_many_certs\n--------------\nstatus    endpoint      message\n------    --------      -------\n\
             ok        /pki/certs    3 certificates"
        );
        let expected =
            json!({ "status_code": 1, "status": "ok", "endpoint": "/pki/certs", "message": "3 certificates" });
        assert_eq!(json!(finding), expected);
        assert_eq!(parse_return_indicator("critical"), Ok(Status::Critical));
        assert!(parse_return_indicator("criticl").unwrap_err().message.contains("Did you mean"));
    }
}
