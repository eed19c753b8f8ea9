use serde_json::{Map, Value, json};

use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{Failure, Outcome, table};
use crate::client::ApiRequest;

#[derive(Debug, clap::Args)]
pub struct Version {
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct VersionHistory {
    #[arg(hide = true)]
    args: Vec<String>,
}

/// Only a release build has its commit (`build.rs`).
const COMMIT: Option<&str> = option_env!("HOLDFAST_COMMIT");

pub fn run(context: &Context, _version: Version) -> Outcome {
    match context.format {
        Format::Json | Format::Yaml => {
            output::print_structured(context, &json!({ "version": holdfast_base::VERSION, "commit": COMMIT }))
        }
        _ => {
            output::print_line(&version_line(context.brand.product, COMMIT));
            Ok(0)
        }
    }
}

/// Returns the version line. Scripts take the first text of the form `X.Y.Z` as the version and choose features by
/// it. If the program is called by the name of Vault's client, this must be the version of the API, and the only text
/// of that form.
fn version_line(product: &str, commit: Option<&str>) -> String {
    let own = env!("CARGO_PKG_VERSION");
    let api = holdfast_base::VERSION.split('+').next().unwrap_or_default();
    let short = |version: &'static str| version.rsplit_once('.').map_or(version, |(front, _)| front);
    let commit = commit.map(|commit| format!(", commit {commit}")).unwrap_or_default();
    match product {
        "Holdfast" => format!("Holdfast v{own} (the API of Vault {}){commit}", short(api)),
        _ => format!("{product} v{api} (Holdfast {}), built {}{commit}", short(own), holdfast_base::BUILD_DATE),
    }
}

pub async fn run_history(context: &Context, _history: VersionHistory) -> Outcome {
    let client = context.client().await?;
    let answer = context.send_optional(&client, ApiRequest::list("sys/version-history")).await;
    let answer = answer.map_err(|failure| failure.context("Error reading version history"))?;
    let answer = answer.ok_or_else(|| Failure::server("The server has no version history"))?;
    if context.format != Format::Table || context.field().is_some() {
        return output::print_secret(context, &answer);
    }
    let none = Map::new();
    let info = answer.get("key_info").and_then(Value::as_object).unwrap_or(&none);
    let text = |info: &Value, key: &str| info[key].as_str().unwrap_or_default().to_string();
    let keys = answer.get("keys").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    let rows: Vec<Vec<String>> = keys
        .map(|key| {
            let info = &info.get(key).cloned().unwrap_or_default();
            vec![
                key.to_string(),
                text(info, "timestamp_installed"),
                text(info, "commit_date"),
                text(info, "build_date"),
            ]
        })
        .collect();
    output::print_line(&table::format_table(&["Version", "Installation Time", "Commit Date", "Build Date"], &rows));
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_contains_exactly_one_version() {
        assert_eq!(
            version_line("Vault", None),
            format!("Vault v2.0.1 (Holdfast 0.6), built {}", holdfast_base::BUILD_DATE)
        );
        assert_eq!(version_line("Holdfast", None), "Holdfast v0.6.0 (the API of Vault 2.0)");
    }

    #[test]
    fn the_line_ends_with_the_commit() {
        for product in ["Vault", "Holdfast"] {
            assert_eq!(version_line(product, Some("0b31eeeb")), version_line(product, None) + ", commit 0b31eeeb");
        }
    }
}
