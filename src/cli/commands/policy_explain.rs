//! `policy explain`: whether the policies allow a request, and why.

use serde_json::{Map, Value, json};

use super::audit_entry::{AuditEntry, is_hashed};
use super::audit_files::{for_each_line, with_archives};
use super::split_first_arg;
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::progress::{self, Progress};
use crate::cli::{Failure, Outcome, data};
use crate::client::{ApiRequest, Client};

/// Exit code of `policy explain` and `policy rehearse` if a request is denied.
pub(super) const EXIT_DENIED: u8 = 3;

/// Exit code of `policy explain` and `policy rehearse` if a decision is unknown.
pub(super) const EXIT_UNKNOWN: u8 = 4;

const ENDPOINT: &str = "sys/policies/explain";

#[derive(Debug, clap::Args)]
pub struct ExplainArgs {
    /// Ask about the token with this accessor.
    #[arg(long, value_name = "string")]
    accessor: Option<String>,
    /// Ask about a token of the entity with this name or id.
    #[arg(long, value_name = "string")]
    entity: Option<String>,
    /// The operation: read (the default), list, scan, write, create, update, patch, delete or recover.
    #[arg(long, value_name = "string")]
    operation: Option<String>,
    /// Ask about a token with this policy. May be given several times; "default" is not added.
    #[arg(long, value_name = "string")]
    policy: Vec<String>,
    /// Ask about the request with this id. The arguments are then audit logs.
    #[arg(long, value_name = "string")]
    request: Option<String>,
    /// Ask about a request that asks for response wrapping with this TTL.
    #[arg(long, value_name = "duration", value_parser = crate::cli::args::parse_duration)]
    request_wrap_ttl: Option<std::time::Duration>,
    /// Ask about this token.
    #[arg(long, value_name = "string")]
    token: Option<String>,
    #[arg(value_name = "PATH [K=V...]")]
    args: Vec<String>,
}

pub async fn run(context: &Context, args: ExplainArgs) -> Outcome {
    let client = context.client().await?;
    let entry = match &args.request {
        Some(id) => Some(find_entry(context, id, &args).await?),
        None => None,
    };
    let (mut answer, mut warnings) = match &entry {
        Some(entry) => explain_entry(context, &client, entry).await?,
        None => ask(context, &client, ENDPOINT, question_of_flags(context, &client, args).await?).await?,
    };
    if let Some(entry) = &entry {
        compare_with_entry(entry, &mut answer, &mut warnings);
    }
    let code = match answer["allowed"].as_bool() {
        Some(true) => 0,
        Some(false) => EXIT_DENIED,
        None => EXIT_UNKNOWN,
    };
    if context.format == Format::Table {
        print_warnings(context, &warnings);
        output::print_line(&format_answer(&answer));
    } else {
        answer["warnings"] = warnings.into();
        output::print_structured(context, &answer)?;
    }
    Ok(code)
}

/// Sends a question about policies, and returns the data and the warnings of the answer.
pub(super) async fn ask(
    context: &Context,
    client: &Client,
    path: &str,
    body: Value,
) -> Result<(Value, Vec<String>), Failure> {
    let answer = context.write(client, ApiRequest::post(path, body)).await;
    let answer = answer.map_err(|failure| failure.context("Error asking about the policies"))?;
    let answer = answer.and_then(|answer| Some((Value::Object(answer.data.clone()?), answer.warnings().to_vec())));
    answer.ok_or_else(|| Failure::server(format!("The answer of {path} has no data")))
}

pub(super) fn print_warnings(context: &Context, warnings: &[String]) {
    if !warnings.is_empty() {
        output::print_error(&output::format_warnings(warnings, &context.brand));
    }
}

/// Returns the texts of a list in an answer.
pub(super) fn texts(list: &Value) -> Vec<&str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

async fn question_of_flags(context: &Context, client: &Client, args: ExplainArgs) -> Result<Value, Failure> {
    let (path, pairs) = split_first_arg(args.args, "at least 1")?;
    let entity = match args.entity {
        Some(entity) => Some(entity_id(context, client, entity).await?),
        None => None,
    };
    Ok(json!({
        "path": path.trim(),
        "operation": args.operation,
        "parameters": data::parse_kv(&context.runtime, &pairs).await?,
        "wrap_ttl": args.request_wrap_ttl.map(|ttl| ttl.as_secs()),
        "token": args.token,
        "accessor": args.accessor,
        "entity_id": entity,
        "policies": Some(args.policy).filter(|policies| !policies.is_empty()),
    }))
}

async fn entity_id(context: &Context, client: &Client, given: String) -> Result<String, Failure> {
    // An id from OpenBao ends with a dot and the id of its namespace.
    let uuid = given.split('.').next().unwrap_or_default();
    let is_uuid = uuid.len() == 36 && uuid.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit());
    if is_uuid || given.is_empty() {
        return Ok(given);
    }
    let answer = context.send_optional(client, ApiRequest::get(format!("identity/entity/name/{given}"))).await;
    let answer = answer.map_err(|failure| failure.context("Error reading the entity"))?;
    let id = answer.as_ref().and_then(|answer| answer.get("id")?.as_str());
    id.map(String::from).ok_or_else(|| Failure::server(format!("No entity named: {given}")))
}

/// Returns the last entry of a request: a request that was refused and then allowed has two.
async fn find_entry(context: &Context, id: &str, args: &ExplainArgs) -> Result<AuditEntry, Failure> {
    let flags = [&args.accessor, &args.entity, &args.operation, &args.token];
    if flags.iter().any(|flag| flag.is_some()) || !args.policy.is_empty() || args.request_wrap_ttl.is_some() {
        return Err(Failure::local("-request takes the caller and the operation from the log, not from other flags"));
    }
    if id.is_empty() || args.args.is_empty() {
        return Err(Failure::local("-request needs the id of a request, and at least one audit log as an argument"));
    }
    let (disk, mut found) = (&context.runtime.disk, None);
    for file in with_archives(disk, &args.args).await {
        let (shown, progress) = (file.display().to_string(), Progress::default());
        let read = for_each_line(disk, &file, &progress, |line| {
            let entry = String::from_utf8_lossy(line).contains(id).then(|| AuditEntry::parse(line)).flatten();
            if let Some(entry) = entry.filter(|entry| entry.is_request() && entry.request.id == id) {
                found = Some(entry);
            }
        });
        let read = progress::with_progress_bar(&format!("Reading {shown}"), &progress, read).await;
        read.map_err(|error| Failure::local(format!("{shown}: {error}")))?;
    }
    found.ok_or_else(|| Failure::local(format!("The audit log has no request with the id {id}")))
}

/// Asks about a logged request in the namespace of its token, where the names of its policies belong.
async fn explain_entry(
    context: &Context,
    client: &Client,
    entry: &AuditEntry,
) -> Result<(Value, Vec<String>), Failure> {
    let is_anonymous = entry.auth.policies.as_ref().is_none_or(Vec::is_empty) && entry.auth.display_name.is_empty();
    if is_anonymous && entry.was_denied() {
        let message = "The request had no valid token. The token was missing, expired, revoked or bound to other \
                       addresses, or its entity was disabled.";
        return Ok((early_denial(entry, "invalid_token", message), Vec::new()));
    }
    if entry.lacks_policies() {
        let mut answer = early_denial(entry, "shortened", "The entry was too long, and lacks the caller's policies.");
        answer["allowed"] = Value::Null;
        return Ok((answer, Vec::new()));
    }
    let home = if is_anonymous { &entry.request.namespace.path } else { &entry.auth.namespace.path };
    let Some(prefix) = entry.request.namespace.path.strip_prefix(home.as_str()) else {
        let message = format!("The token acts only in the namespace {home} and below it.");
        return Ok((early_denial(entry, "other_namespace", &message), Vec::new()));
    };
    let client = client.with(|config| config.namespace = Some(home.clone()).filter(|home| !home.is_empty()));
    let (answer, mut warnings) = ask(context, &client, ENDPOINT, question_of_entry(entry, prefix)).await?;
    for (namespace, policies) in &entry.auth.namespace_policies {
        warnings.push(format!("The caller also had these policies of {namespace}: {}.", policies.join(", ")));
    }
    Ok((answer, warnings))
}

fn question_of_entry(entry: &AuditEntry, prefix: &str) -> Value {
    json!({
        "path": format!("{prefix}{}", entry.request.path),
        "operation": entry.request.operation,
        "parameters": entry.request.data,
        "wrap_ttl": entry.request.wrap_ttl,
        "entity_id": Some(&entry.auth.entity_id).filter(|id| !id.is_empty()),
        "policies": entry.auth.token_policies.clone().unwrap_or_default(),
    })
}

/// Returns the answer for a request that was denied before its policies were known.
fn early_denial(entry: &AuditEntry, reason: &str, message: &str) -> Value {
    json!({
        "allowed": false,
        "complete": true,
        "conditional": false,
        "path": entry.request.whole_path(),
        "operation": entry.request.operation,
        "reason": reason,
        "message": message,
        "rules": [],
        "close_rules": [],
    })
}

/// Adds what the log cannot tell, and how the present decision differs from the logged one.
fn compare_with_entry(entry: &AuditEntry, answer: &mut Value, warnings: &mut Vec<String>) {
    let mut differs = answer["allowed"] == entry.was_denied();
    // Wrapping and missing parameters do not depend on values.
    let compares_values = answer["conditional"] == true
        && matches!(answer["reason"].as_str(), Some("granted" | "per_object" | "refused_parameter"));
    if compares_values && entry.request.data.iter().flat_map(Map::values).any(is_hashed) {
        warnings.push(
            "The log has only hashes of the parameters. Give the path and the values as arguments instead.".into(),
        );
        differs = false;
        answer["allowed"] = Value::Null;
        answer["reason"] = "hashed_parameter".into();
        answer["message"] = "The rule restricts the parameters, and the log has only hashes of their values.".into();
    }
    if answer["conditional"] == true && entry.lacks_parameters() {
        differs = false;
        answer["allowed"] = Value::Null;
        answer["reason"] = "shortened".into();
        answer["message"] = "The rule restricts the parameters, and the entry was too long to have them.".into();
    }
    let source = &entry.request.recover_source_path;
    if !source.is_empty() && answer["allowed"] == true {
        differs = false;
        answer["allowed"] = Value::Null;
        answer["reason"] = "recovery_source".into();
        answer["message"] =
            format!("The rule allows the recovery. It also needs read on its source {source:?}.").into();
    }
    if entry.request.has_hashed_path() {
        warnings.push("The log has a hash in place of a part of the path.".into());
    }
    if differs {
        let logged = if entry.was_denied() { "denied" } else { "allowed" };
        warnings.push(format!("The request was {logged} at {}. The answer is for the policies of today.", entry.time));
    }
}

fn format_answer(answer: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_string();
    let decision = match answer["allowed"].as_bool() {
        Some(true) => "Allowed",
        Some(false) => "Denied",
        None => "Unknown",
    };
    let mut lines = vec![format!("{decision}: {} {}", text(&answer["operation"]), text(&answer["path"]))];
    if answer["complete"] == false {
        lines.push(
            "You may not read all policies and groups of this caller. The rest is about those that you may read."
                .into(),
        );
    }
    lines.push(text(&answer["message"]));
    for (field, title) in [("rules", "Deciding rules:"), ("close_rules", "Rules that come close:")] {
        for (index, rule) in answer[field].as_array().into_iter().flatten().enumerate() {
            if index == 0 {
                lines.push(format!("\n{title}"));
            }
            let capabilities = texts(&rule["capabilities"]).join(", ");
            lines.push(format!("  path {} [{capabilities}] of the policy {}", rule["path"], rule["policy"]));
            let sources = rule["sources"].as_array().into_iter().flatten();
            lines.extend(sources.map(|source| format!("    from {}", format_source(source))));
            lines.extend(rule["message"].as_str().map(|message| format!("    {message}")));
        }
    }
    lines.join("\n")
}

fn format_source(source: &Value) -> String {
    let through = texts(&source["through"]);
    match (source["kind"].as_str().unwrap_or_default(), source["path"].as_str()) {
        ("token", Some(path)) => format!("the token, which {path} has created"),
        ("token", None) => "the token".to_string(),
        (kind, _) if through.is_empty() => format!("the {kind} {}", source["name"]),
        (kind, _) => format!("the {kind} {}, through its subgroup {}", source["name"], through.join(" in ")),
    }
}
