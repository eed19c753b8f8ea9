use super::exact_args;
use crate::cli::context::Context;
use crate::cli::{EXIT_LOCAL, Failure, Outcome, output};
use crate::client::ApiRequest;

#[derive(Debug, clap::Args)]
pub struct Monitor {
    /// Level of the lines to show, independent of the server's own log: trace, debug, info, warn or error.
    #[arg(long, value_name = "string", default_value = "info")]
    log_level: String,
    /// Format of the lines: standard or json.
    #[arg(long, value_name = "string", default_value = "standard")]
    log_format: String,
    #[arg(hide = true)]
    args: Vec<String>,
}

/// Prints lines until the server ends the stream or standard output is closed.
pub async fn run(context: &Context, monitor: Monitor) -> Outcome {
    exact_args::<0>(monitor.args)?;
    let level = check_one_of("level", monitor.log_level, &["trace", "debug", "info", "warn", "error"])?;
    let format = check_one_of("format", monitor.log_format, &["standard", "json"])?;
    let client = context.client().await?;
    let request = ApiRequest::get("sys/monitor").query("log_format", format).query("log_level", level);
    let followed = context.send_streaming(&client, request, output::print_bytes).await;
    followed.map_err(|failure| failure.context("Error starting monitor").with_exit_code(EXIT_LOCAL))?;
    Ok(0)
}

fn check_one_of(what: &str, given: String, known: &[&str]) -> Result<String, Failure> {
    let given = given.trim().to_lowercase();
    match known.contains(&given.as_str()) {
        true => Ok(given),
        false => {
            let known = known.join(" ");
            Err(Failure::local(format!("{given} is an unknown log {what}. Valid log {what}s are: [{known}]")))
        }
    }
}
