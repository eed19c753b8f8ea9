//! `policy who`: the policies, roles, groups and entities that may use a path.

use serde_json::{Value, json};

use super::exact_args;
use super::policy_explain::{ask, print_warnings, texts};
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{Outcome, progress, table};

#[derive(Debug, clap::Args)]
pub struct WhoArgs {
    /// Only this operation: read, list, scan, write, create, update, patch, delete or recover. May be given several times.
    #[arg(long, value_name = "string")]
    operation: Vec<String>,
    #[arg(value_name = "PATH")]
    args: Vec<String>,
}

/// The order of the output.
const KINDS: [&str; 4] = ["policy", "role", "group", "entity"];

pub async fn run(context: &Context, args: WhoArgs) -> Outcome {
    let [path] = exact_args(args.args)?;
    let client = context.client().await?;
    let (mut holders, mut is_complete, mut after) = (Vec::new(), true, String::new());
    let pages = async {
        loop {
            let question = json!({ "path": path.trim(), "operations": crate::cli::args::list_entries(&args.operation), "after": after });
            let (page, warnings) = ask(context, &client, "sys/policies/who", question).await?;
            holders.extend(page["holders"].as_array().into_iter().flatten().cloned());
            is_complete &= page["complete"] == true;
            after = page["next"].as_str().unwrap_or_default().to_string();
            if after.is_empty() {
                return Ok::<_, crate::cli::Failure>(warnings);
            }
        }
    };
    let mut warnings = progress::with_spinner("Examining policies, roles, groups and entities", pages).await?;
    holders.sort_by_cached_key(|holder| {
        (KINDS.iter().position(|kind| holder["kind"] == *kind), holder["name"].to_string())
    });
    if context.format != Format::Table {
        return output::print_structured(
            context,
            &json!({ "holders": holders, "complete": is_complete, "warnings": warnings }),
        );
    }
    if !is_complete {
        warnings.push("Objects that you may not list or read were left out, also as parts of the others.".to_string());
    }
    print_warnings(context, &warnings);
    let rows: Vec<Vec<String>> = holders.iter().map(format_row).collect();
    output::print_line(&match rows.is_empty() {
        true => "No policy, role, group or entity has access. Root tokens always have.".to_string(),
        false => table::format_table(&["Kind", "Name", "Operations", "Conditional", "Policies"], &rows),
    });
    Ok(0)
}

fn format_row(holder: &Value) -> Vec<String> {
    let [kind, namespace, name] = ["kind", "namespace", "name"].map(|field| holder[field].as_str().unwrap_or_default());
    let names = [kind.to_string(), format!("{namespace}{name}")];
    let lists = ["operations", "conditional_operations", "policies"].map(|field| texts(&holder[field]).join(", "));
    names.into_iter().chain(lists).collect()
}
