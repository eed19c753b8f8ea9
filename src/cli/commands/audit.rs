//! `audit`: enable, disable and list audit devices; search their logs.

use serde_json::{Value, json};

use super::{audit_query, audit_verify, clean_path, exact_args};
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{Failure, Outcome, data, table, value};
use crate::client::ApiRequest;

/// Interact with audit devices.
#[derive(Debug, clap::Subcommand)]
pub enum Audit {
    /// Disable an audit device.
    Disable(Disable),
    /// Enable an audit device.
    Enable(Enable),
    /// List the enabled audit devices.
    List(List),
    /// Search audit logs.
    Query(Box<audit_query::Query>),
    /// Check the hash chain of audit logs.
    Verify(audit_verify::Verify),
}

#[derive(Debug, clap::Args)]
pub struct Disable {
    #[arg(value_name = "PATH")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct Enable {
    /// Description of the device.
    #[arg(long, value_name = "string", default_value = "")]
    description: String,
    /// Do not replicate the device to other clusters.
    #[arg(long)]
    local: bool,
    /// Path of the device. The default is its type.
    #[arg(long, value_name = "string")]
    path: Option<String>,
    #[arg(value_name = "TYPE [CONFIG K=V...]")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct List {
    #[arg(hide = true)]
    args: Vec<String>,
}

pub async fn run(context: &Context, audit: Audit) -> Outcome {
    match audit {
        Audit::Disable(args) => disable(context, args).await,
        Audit::Enable(args) => enable(context, args).await,
        Audit::List(args) => list(context, args).await,
        Audit::Query(query) => audit_query::run(context, *query).await,
        Audit::Verify(verify) => audit_verify::run(context, verify).await,
    }
}

async fn enable(context: &Context, enable: Enable) -> Outcome {
    let Some((kind, options)) = enable.args.split_first() else {
        return Err(Failure::local("Name the type of the audit device: file, socket or syslog"));
    };
    let kind = kind.trim();
    let path = enable.path.as_deref().map(clean_path).filter(|path| !path.is_empty());
    let path = path.unwrap_or_else(|| kind.to_string());
    let options = data::parse_kv(&context.runtime, options).await?;
    let client = context.client().await?;
    let body = json!({ "type": kind, "description": enable.description, "options": options, "local": enable.local });
    let done = context.send(&client, ApiRequest::put(format!("sys/audit/{path}"), body)).await;
    let done = done.map_err(|failure| failure.context("Error enabling audit device"))?;
    output::print_line(&format!("Success! Enabled the {kind} audit device at: {path}/"));
    if let Some(answer) = done.secret().filter(|answer| !answer.warnings().is_empty()) {
        output::print_error(&output::format_warnings(answer.warnings(), &context.brand));
    }
    Ok(0)
}

async fn disable(context: &Context, disable: Disable) -> Outcome {
    let [path] = exact_args(disable.args)?;
    let path = clean_path(&path);
    let client = context.client().await?;
    let done = context.send(&client, ApiRequest::delete(format!("sys/audit/{path}"))).await;
    done.map_err(|failure| failure.context("Error disabling audit device"))?;
    output::print_line(&format!("Success! Disabled audit device (if it was enabled) at: {path}/"));
    Ok(0)
}

async fn list(context: &Context, list: List) -> Outcome {
    exact_args::<0>(list.args)?;
    let client = context.client().await?;
    let answer = context.send_optional(&client, ApiRequest::get("sys/audit")).await;
    let answer = answer.map_err(|failure| failure.context("Error listing audits"))?;
    let devices = answer.and_then(|answer| answer.data).unwrap_or_default();
    if context.format != Format::Table {
        return output::print_structured(context, &devices);
    }
    if devices.is_empty() {
        output::print_line("No audit devices are enabled.");
        return Ok(crate::cli::EXIT_SERVER);
    }
    let detailed = context.global.detailed;
    let mut rows: Vec<Vec<String>> = devices.iter().map(|(path, device)| device_row(path, device, detailed)).collect();
    rows.sort();
    let columns = ["Path", "Type", "Description", "Replication", "Options"];
    output::print_line(&table::format_table(if detailed { &columns } else { &columns[..3] }, &rows));
    for (path, device) in &devices {
        if let Some(reason) = device["degraded"].as_str() {
            output::print_error(&format!("{path} does not accept entries: {reason}"));
        }
    }
    Ok(0)
}

fn device_row(path: &str, device: &Value, detailed: bool) -> Vec<String> {
    let text = |key: &str| device[key].as_str().unwrap_or_default().to_string();
    let mut row = vec![path.to_string(), text("type"), text("description")];
    if detailed {
        row.push(if device["local"] == json!(true) { "local" } else { "replicated" }.to_string());
        let options = device["options"].as_object().into_iter().flatten();
        let options: Vec<String> =
            options.map(|(key, value)| format!("{key}={}", value::format_like_go(value))).collect();
        row.push(options.join(" "));
    }
    row
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_contains_the_options_of_a_device() {
        let device = json!({ "type": "file", "description": "", "local": false, "options": { "file_path": "stdout", "log_raw": "true" } });
        assert_eq!(device_row("file/", &device, false), ["file/", "file", ""]);
        assert_eq!(device_row("file/", &device, true)[3..], ["replicated", "file_path=stdout log_raw=true"]);
    }
}
