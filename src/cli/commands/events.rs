//! `events subscribe`: prints changes of secrets as they happen.

use std::time::Duration;

use super::exact_args;
use crate::cli::context::Context;
use crate::cli::{Failure, Outcome, output};
use crate::client::ApiRequest;

/// A node without a quorum closes its subscriptions before this time.
const SILENCE: Duration = Duration::from_secs(90);

#[derive(Debug, clap::Subcommand)]
pub enum Events {
    /// Print changes of secrets as they happen.
    Subscribe(Subscribe),
}

#[derive(Debug, clap::Args)]
pub struct Subscribe {
    /// A condition on event_type, operation, source_plugin_mount, data_path or namespace.
    #[arg(long, value_name = "string")]
    filter: Option<String>,
    /// Further namespaces below the present one; * stands for any text. May be given several times.
    #[arg(long, value_name = "string")]
    namespaces: Vec<String>,
    /// End with exit code 0 after this time.
    #[arg(long, value_name = "duration", value_parser = crate::cli::args::parse_duration)]
    timeout: Option<Duration>,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub async fn run(context: &Context, Events::Subscribe(args): Events) -> Outcome {
    let [event_type] = exact_args(args.args)?;
    let mut request = ApiRequest::get(format!("sys/events/subscribe/{event_type}")).query("json", "true");
    request.query.extend(args.filter.map(|filter| ("filter".into(), filter)));
    request.query.extend(args.namespaces.into_iter().map(|pattern| ("namespaces".into(), pattern)));
    let client = context.client().await?;
    context.check_dry_run(&client, &request)?;
    let print = |event: Option<&str>| event.is_none_or(|event| output::print_bytes(format!("{event}\n").as_bytes()));
    let limit = args.timeout.filter(|limit| !limit.is_zero()).unwrap_or(Duration::MAX);
    match tokio::time::timeout(limit, client.subscribe(request, SILENCE, print)).await {
        Ok(Err(error)) => Err(Failure::local(format!("Error in the subscription: {error}"))),
        _ => Ok(0),
    }
}
