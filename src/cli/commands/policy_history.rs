//! `policy history`, `policy diff` and `policy rollback`.

use serde_json::{Map, Value, json};

use super::{exact_args, optional_arg};
use crate::cli::args::parse_unsigned;
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{Failure, Outcome};
use crate::client::{ApiRequest, Client};

const SETTINGS: [&str; 3] =
    ["expiration", "allow_slashes_in_identity_templates", "allow_wildcards_in_identity_templates"];

#[derive(Debug, clap::Args)]
pub struct HistoryArgs {
    #[arg(value_name = "[NAME]")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct DiffArgs {
    /// The older version. The default is the one before -to.
    #[arg(long, value_name = "uint", value_parser = parse_unsigned)]
    from: Option<u64>,
    /// The newer version. The default is the latest.
    #[arg(long, value_name = "uint", value_parser = parse_unsigned)]
    to: Option<u64>,
    #[arg(value_name = "NAME")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct RollbackArgs {
    /// The version to return to. The default is the one before the latest change.
    #[arg(long, value_name = "uint", value_parser = parse_unsigned)]
    version: Option<u64>,
    /// Only show the difference.
    #[arg(long)]
    dry_run: bool,
    #[arg(value_name = "NAME")]
    args: Vec<String>,
}

/// The history of one policy.
struct History<'a> {
    context: &'a Context,
    client: Client,
    name: String,
}

impl<'a> History<'a> {
    async fn of(context: &'a Context, name: &str) -> Result<History<'a>, Failure> {
        Ok(History { context, client: context.client().await?, name: name.trim().to_lowercase() })
    }

    fn request(&self) -> ApiRequest {
        ApiRequest::get(format!("sys/policies/history/{}", self.name))
    }

    async fn read(&self, request: ApiRequest) -> Result<Option<Map<String, Value>>, Failure> {
        let answer = self.context.send_optional(&self.client, request).await;
        let answer = answer.map_err(|failure| failure.context(format!("Error reading the policy {}", self.name)))?;
        Ok(answer.and_then(|answer| answer.data))
    }

    /// Returns the versions without their texts, the newest first.
    async fn versions(&self) -> Result<Vec<Value>, Failure> {
        let versions = self.read(self.request()).await?.and_then(|data| data.get("versions")?.as_array().cloned());
        versions.ok_or_else(|| Failure::server(format!("No history of a policy named: {}", self.name)))
    }

    /// Returns the numbers of the latest version, and of the one before `newer` or else before the latest.
    async fn latest_and_earlier(&self, newer: Option<u64>) -> Result<(u64, Option<u64>), Failure> {
        let numbers = Vec::from_iter(self.versions().await?.iter().filter_map(|version| version["version"].as_u64()));
        let latest = numbers.first().copied().unwrap_or_default();
        Ok((latest, numbers.into_iter().find(|number| *number < newer.unwrap_or(latest))))
    }

    async fn version(&self, number: u64) -> Result<Value, Failure> {
        let found = self.read(self.request().query("version", number.to_string())).await?;
        found
            .map(Value::Object)
            .ok_or_else(|| Failure::server(format!("The history of {} has no version {number}", self.name)))
    }
}

pub async fn history(context: &Context, args: HistoryArgs) -> Outcome {
    let Some(name) = optional_arg(args.args, "0 or 1")? else {
        let answer = context.send_optional(&context.client().await?, ApiRequest::list("sys/policies/history")).await?;
        return output::print_list(context, answer.as_ref(), "No deleted policy has a history");
    };
    let header = ["version", "time", "change", "author", "entity"].map(String::from);
    let row = |version: Value| {
        let change = if version["deleted"] == true { "deleted" } else { "written" };
        let entity = &version[if version["entity_name"] == "" { "entity_id" } else { "entity_name" }];
        vec![
            version["version"].clone(),
            version["time"].clone(),
            change.into(),
            version["author"].clone(),
            entity.clone(),
        ]
    };
    output::print_rows(
        context,
        &header,
        History::of(context, &name).await?.versions().await?.into_iter().map(row).collect(),
    )
}

pub async fn diff(context: &Context, args: DiffArgs) -> Outcome {
    let [name] = exact_args(args.args)?;
    let history = History::of(context, &name).await?;
    let (latest, earlier) = history.latest_and_earlier(args.to).await?;
    let new = history.version(args.to.unwrap_or(latest)).await?;
    let old = match args.from.or(earlier) {
        Some(number) => history.version(number).await?,
        None if new["version"] == 1 => json!({}),
        None => return Err(Failure::server(format!("The history of {} has no earlier version", history.name))),
    };
    print_difference(context, &old, &new)
}

pub async fn rollback(context: &Context, args: RollbackArgs) -> Outcome {
    let [name] = exact_args(args.args)?;
    let history = History::of(context, &name).await?;
    let path = format!("sys/policies/acl/{}", history.name);
    // The check-and-set then covers each change after this moment.
    let present = history.read(ApiRequest::get(&path).query("detailed", "true")).await?.map(Value::Object);
    let (latest, earlier) = history.latest_and_earlier(None).await?;
    let number = args.version.or(earlier);
    let number =
        number.ok_or_else(|| Failure::server(format!("The history of {} has no earlier version", history.name)))?;
    let mut wanted = history.version(number).await?;
    if wanted["deleted"] == true {
        return Err(Failure::server(format!(
            "Version {number} is a deletion: choose another with -version, or use `policy delete`"
        )));
    }
    // A rollback makes no policy permanent, and extends none.
    if let Some(expiration) = present.as_ref().and_then(|present| present.get("expiration")) {
        wanted["expiration"] = expiration.clone();
    }
    let last = history.version(latest).await?;
    print_difference(context, &last, &wanted)?;
    if args.dry_run {
        return Ok(0);
    }
    let settings = SETTINGS.into_iter().filter(|field| wanted[*field] != "");
    let mut body = Value::from_iter(settings.chain(["policy"]).map(|field| (field, wanted[field].clone())));
    body["cas"] = present.as_ref().map_or((-1).into(), |present| present["version"].clone());
    body["cas_required"] = (present.unwrap_or(last)["cas_required"] == true).into();
    let written = context.write(&history.client, ApiRequest::put(path, body)).await;
    written.map_err(|failure| failure.context("Error rolling the policy back"))?;
    if context.format == Format::Table {
        output::print_line(&format!("Success! The policy {} has the content of version {number} again.", history.name));
    }
    Ok(0)
}

fn print_difference(context: &Context, old: &Value, new: &Value) -> Outcome {
    let [old_text, new_text] = [old, new].map(|version| {
        let settings = SETTINGS.iter().filter(|field| version[**field] == true || version[**field].as_str() > Some(""));
        let settings: String = settings.map(|field| format!("# {field}: {}\n", version[*field])).collect();
        let lines = version["policy"].as_str().unwrap_or_default().lines();
        lines.fold(settings, |text, line| text + line + "\n")
    });
    let [old_name, new_name] = [old, new].map(|version| match version["version"].as_u64() {
        Some(number) => format!("version {number}{}", if version["deleted"] == true { " (deleted)" } else { "" }),
        None => "nothing".to_string(),
    });
    let lines = similar::TextDiff::from_lines(&old_text, &new_text);
    let difference = lines.unified_diff().header(&old_name, &new_name).to_string();
    if context.format != Format::Table {
        return output::print_structured(context, &json!({ "from": old, "to": new, "diff": difference }));
    }
    output::print_line(if difference.is_empty() { "No difference." } else { difference.trim_end_matches('\n') });
    Ok(0)
}
