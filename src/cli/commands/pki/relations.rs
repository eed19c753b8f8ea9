//! `pki verify-sign` and `pki list-intermediates`: which issuers belong to each other.

use serde_json::{Map, Value};

use super::issuer::{Issuer, Relation};
use crate::cli::commands::{clean_path, exact_args, split_first_arg};
use crate::cli::context::{Context, to_failure};
use crate::cli::output::{self, Format};
use crate::cli::{EXIT_LOCAL, Failure, Outcome, table};
use crate::client::{ApiRequest, Client};

#[derive(Debug, clap::Args)]
pub struct VerifySign {
    #[arg(value_name = "POSSIBLE-ISSUER POSSIBLE-ISSUED")]
    args: Vec<String>,
}

pub async fn verify_sign(context: &Context, args: VerifySign) -> Outcome {
    let [parent, child] = exact_args(args.args)?;
    let client = context.client().await?;
    let parent = Issuer::read(context, &client, &parent).await?;
    let child = Issuer::read(context, &client, &child).await?;
    let fields = child.relation_to(&parent, context.runtime.clock.now())?.fields();
    if context.format != Format::Table {
        let data: Map<String, Value> = fields.iter().map(|(name, holds)| (name.to_string(), (*holds).into())).collect();
        return output::print_structured(context, &data);
    }
    let rows: Vec<Vec<String>> = fields.iter().map(|(name, holds)| vec![name.to_string(), holds.to_string()]).collect();
    output::print_line(&format!(
        "issuer:{}\nissued:{}\n\n{}",
        parent.path,
        child.path,
        table::format_table(&["field", "value"], &rows)
    ));
    Ok(0)
}

#[derive(Debug, clap::Args)]
pub struct ListIntermediates {
    /// Require that the parent's key has signed the issuer. The default is true.
    #[arg(long = "direct_sign", num_args = 0..=1, require_equals = true, default_value = "true",
        default_missing_value = "true", value_parser = crate::cli::args::parse_boolean, action = clap::ArgAction::Set)]
    direct_sign: bool,
    /// Require that trust in the parent is enough to trust the issuer. The default is true.
    #[arg(long = "indirect_sign", num_args = 0..=1, require_equals = true, default_value = "true",
        default_missing_value = "true", value_parser = crate::cli::args::parse_boolean, action = clap::ArgAction::Set)]
    indirect_sign: bool,
    /// Require that the issuer names the parent's key. The default is true.
    #[arg(long = "key_id_match", num_args = 0..=1, require_equals = true, default_value = "true",
        default_missing_value = "true", value_parser = crate::cli::args::parse_boolean, action = clap::ArgAction::Set)]
    key_id_match: bool,
    /// Require that the issuer's chain contains the parent.
    #[arg(long = "path_match")]
    path_match: bool,
    /// Require that the issuer names the parent as its issuer. The default is true.
    #[arg(long = "subject_match", num_args = 0..=1, require_equals = true, default_value = "true",
        default_missing_value = "true", value_parser = crate::cli::args::parse_boolean, action = clap::ArgAction::Set)]
    subject_match: bool,
    /// Print names of issuers instead of ids.
    #[arg(long = "use_names")]
    use_names: bool,
    #[arg(value_name = "PARENT [CHILD...]")]
    args: Vec<String>,
}

impl ListIntermediates {
    fn matches(&self, relation: &Relation) -> bool {
        (relation.signature || !self.direct_sign)
            && (relation.trust || !self.indirect_sign)
            && (relation.key_id || !self.key_id_match)
            && (relation.path || !self.path_match)
            && (relation.subject || !self.subject_match)
    }
}

pub async fn list_intermediates(context: &Context, args: ListIntermediates) -> Outcome {
    let (parent, children) =
        split_first_arg(args.args.clone(), "the path of an issuer and optional mounts or issuers")?;
    let client = context.client().await?;
    let parent = Issuer::read(context, &client, &parent).await?;
    let mut paths = Vec::new();
    for child in &children {
        let child = clean_path(child);
        match child.contains("/issuer/") {
            true => paths.push(child),
            false => {
                paths.extend(list_issuers(&client, &child).await.map_err(|failure| failure.with_exit_code(EXIT_LOCAL))?)
            }
        }
    }
    if children.is_empty() {
        for mount in list_pki_mounts(context, &client).await? {
            match list_issuers(&client, &mount).await {
                Ok(found) => paths.extend(found),
                Err(failure) => output::print_error(&format!("{mount} is left out: {}", failure.message)),
            }
        }
    }
    let mut found = Map::new();
    for path in paths {
        let child = Issuer::read(context, &client, &path).await?;
        let fits = args.matches(&child.relation_to(&parent, context.runtime.clock.now())?);
        let shown = match path.rsplit_once('/') {
            Some((folder, _)) if args.use_names && !child.name.is_empty() => format!("{folder}/{}", child.name),
            _ => path,
        };
        found.insert(shown, fits.into());
    }
    if context.format != Format::Table {
        return output::print_structured(context, &found);
    }
    let mut rows: Vec<Vec<String>> = found.iter().map(|(path, fits)| vec![path.clone(), fits.to_string()]).collect();
    rows.sort();
    output::print_line(&table::format_table(&["intermediate", "match?"], &rows));
    Ok(0)
}

/// Returns the paths of all PKI mounts.
async fn list_pki_mounts(context: &Context, client: &Client) -> Result<Vec<String>, Failure> {
    let answer = context.send(client, ApiRequest::get("sys/mounts")).await;
    let answer = answer.map_err(|failure| failure.context("Error listing the mounts").with_exit_code(EXIT_LOCAL))?;
    let mounts = answer.secret().and_then(|secret| secret.data).unwrap_or_default();
    let pki = mounts.iter().filter(|(_, mount)| mount["type"] == "pki");
    Ok(pki.map(|(path, _)| path.trim_end_matches('/').to_string()).collect())
}

/// Returns the paths of a mount's issuers.
pub async fn list_issuers(client: &Client, mount: &str) -> Result<Vec<String>, Failure> {
    let keys = match client.send(ApiRequest::list(format!("{mount}/issuers"))).await {
        Ok(answer) => answer.secret().and_then(|secret| secret.get("keys")?.as_array().cloned()).unwrap_or_default(),
        Err(error) if error.status() == Some(404) && error.messages().is_empty() => Vec::new(),
        Err(error) => return Err(to_failure(error).context(format!("Error listing the issuers of {mount}"))),
    };
    Ok(keys.iter().filter_map(Value::as_str).map(|id| format!("{mount}/issuer/{id}")).collect())
}
