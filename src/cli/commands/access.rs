//! `access`: memberships in a group that end by themselves.

use serde_json::{Value, json};

use super::exact_args;
use crate::cli::context::Context;
use crate::cli::{Failure, Outcome, output};
use crate::client::ApiRequest;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Access {
    /// Make an entity a member of a group for a while.
    Grant(Grant),
    /// List the temporary members of a group.
    List(List),
    /// End a temporary membership now.
    Revoke(Revoke),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Grant {
    /// Why the entity needs the access.
    #[arg(long, value_name = "string")]
    reason: Option<String>,
    /// How long the membership lasts.
    #[arg(long, value_name = "duration", default_value = "1h", value_parser = crate::cli::args::parse_duration)]
    ttl: std::time::Duration,
    #[arg(value_name = "GROUP [ENTITY]")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct List {
    #[arg(value_name = "GROUP")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Revoke {
    #[arg(value_name = "GROUP ENTITY")]
    args: Vec<String>,
}

fn path(group: &str) -> String {
    format!("identity/membership/{}", group.trim())
}

pub(super) async fn run(context: &Context, access: Access) -> Outcome {
    match access {
        Access::Grant(Grant { reason, ttl, mut args }) => {
            let reason = reason.ok_or_else(|| Failure::local("Say with -reason why the access is needed"))?;
            let mut body = json!({ "ttl": format!("{}s", ttl.as_secs()), "reason": reason });
            if args.len() == 2 {
                body["entity"] = args.pop().into();
            }
            let [group] = exact_args(args)?;
            let answer = context.write(&context.client().await?, ApiRequest::put(path(&group), body)).await?;
            output::print_secret(context, &answer.unwrap_or_default())
        }
        Access::List(List { args }) => {
            let [group] = exact_args(args)?;
            let answer = context.send_optional(&context.client().await?, ApiRequest::get(path(&group))).await?;
            let members = answer.as_ref().and_then(|answer| answer.get("members")?.as_array());
            let members = members.ok_or_else(|| Failure::server(format!("No group named: {group}")))?;
            let header = ["entity_name", "entity_id", "expire_time", "granted_by", "reason"].map(String::from);
            let row = |member: &Value| header.iter().map(|field| member[field].clone()).collect();
            output::print_rows(context, &header, members.iter().map(row).collect())
        }
        Access::Revoke(Revoke { args }) => {
            let [group, entity] = exact_args(args)?;
            let request = ApiRequest::delete(path(&group)).query("entity", &entity);
            let answer = context.write(&context.client().await?, request).await?;
            output::print_write_result(context, answer.as_ref(), &format!("Success! {entity} is no member of {group}."))
        }
    }
}
