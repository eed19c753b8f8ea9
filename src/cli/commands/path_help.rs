//! `path-help`: the server's description of a path.

use serde_json::Value;

use super::{clean_path, exact_args};
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{Failure, Outcome};
use crate::client::ApiRequest;

#[derive(Debug, clap::Args)]
pub struct PathHelp {
    #[arg(value_name = "PATH")]
    args: Vec<String>,
}

/// Prints the help of a path. The formats JSON and YAML print an OpenAPI document.
pub async fn run(context: &Context, path_help: PathHelp) -> Outcome {
    let [path] = exact_args(path_help.args)?;
    let client = context.client().await?;
    let request = ApiRequest::get(clean_path(&path)).query("help", "1");
    let answer: Result<Value, Failure> = context.send_and_parse(&client, request).await;
    let mut answer = answer.map_err(|failure| failure.context("Error retrieving help"))?;
    // Some servers put the help into the usual envelope.
    if answer["help"].is_null() && answer["data"].is_object() {
        answer = answer["data"].take();
    }
    if context.format != Format::Table {
        return output::print_structured(context, &answer["openapi"]);
    }
    output::print_line(answer["help"].as_str().unwrap_or_default());
    Ok(0)
}
