//! `kv diff` and `kv promote`: the keys in which two secrets differ.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt};
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::kv::MountFlag;
use super::kv_path::KvPath;
use super::{exact_args, kv_tree};
use crate::cli::args::list_entries;
use crate::cli::context::{Context, to_failure};
use crate::cli::output::{self, Format};
use crate::cli::{Failure, Outcome, table};
use crate::client::{ApiRequest, Client};

/// The exit code of `-exit-code`. The lower ones are those of failures.
const EXIT_DIFFERENT: u8 = 3;

/// Number of secrets of two folders that are compared at a time.
const PARALLEL: usize = 16;

#[derive(Debug, clap::Args)]
pub struct Diff {
    #[command(flatten)]
    mount: MountFlag,
    /// The version of A. The default is the newest, or without B the one before B's.
    #[arg(long, value_name = "int", value_parser = crate::cli::args::parse_integer)]
    from_version: Option<i64>,
    /// The version of B. The default is the newest.
    #[arg(long, value_name = "int", value_parser = crate::cli::args::parse_integer)]
    to_version: Option<i64>,
    /// Print the values too.
    #[arg(long)]
    show_values: bool,
    /// Exit with code 3 if there is a difference.
    #[arg(long)]
    exit_code: bool,
    #[arg(value_name = "A [B]")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct Promote {
    #[command(flatten)]
    mount: MountFlag,
    /// The keys to promote, separated by commas. The default is all.
    #[arg(long, value_name = "string")]
    keys: Vec<String>,
    /// Also remove the keys that the source lacks.
    #[arg(long)]
    prune: bool,
    /// The version of the source. The default is the newest.
    #[arg(long, value_name = "int", value_parser = crate::cli::args::parse_integer)]
    from_version: Option<i64>,
    /// Write only if this is the current version of the destination.
    #[arg(long, value_name = "int", value_parser = crate::cli::args::parse_integer)]
    cas: Option<i64>,
    /// Print what would change, and write nothing.
    #[arg(long)]
    dry_run: bool,
    /// Print the values too.
    #[arg(long)]
    show_values: bool,
    #[arg(value_name = "SOURCE DESTINATION")]
    args: Vec<String>,
}

/// A version of a secret. One that is deleted or absent has no data.
struct Version {
    data: Option<Map<String, Value>>,
    /// 0 if there is none.
    number: i64,
}

#[derive(Serialize)]
struct Difference {
    /// The name below the two folders.
    #[serde(skip_serializing_if = "String::is_empty")]
    secret: String,
    key: String,
    change: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    old: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    new: Option<Value>,
}

fn compare(secret: &str, old: &Map<String, Value>, new: &Map<String, Value>, shows_values: bool) -> Vec<Difference> {
    let differing = BTreeSet::from_iter(old.keys().chain(new.keys()).filter(|key| old.get(*key) != new.get(*key)));
    let describe = |key: &String| Difference {
        secret: secret.into(),
        key: key.clone(),
        change: match (old.contains_key(key), new.contains_key(key)) {
            (false, _) => "added",
            (_, false) => "removed",
            _ => "changed",
        },
        old: old.get(key).filter(|_| shows_values).cloned(),
        new: new.get(key).filter(|_| shows_values).cloned(),
    };
    differing.into_iter().map(describe).collect()
}

/// Values are printed as JSON, which shows blanks at their ends, and tells a number from a text.
fn print_table(differences: &[Difference], shows_values: bool) {
    let first = usize::from(differences.iter().all(|difference| difference.secret.is_empty()));
    let columns = first..if shows_values { 5 } else { 3 };
    let row = |Difference { secret, key, change, old, new }: &Difference| {
        let [old, new] = [old, new].map(|value| value.as_ref().map_or("-".into(), Value::to_string));
        let key = if key.trim() == key && !key.is_empty() { key.clone() } else { format!("{key:?}") };
        [secret.clone(), key, change.to_string(), old, new][columns.clone()].to_vec()
    };
    let rows = Vec::from_iter(differences.iter().map(row));
    output::print_line(&table::format_table(&["Secret", "Key", "Change", "Old", "New"][columns], &rows));
}

async fn read(client: &Client, place: &KvPath, path: &str, version: Option<i64>) -> Result<Version, Failure> {
    let mut request = ApiRequest::get(path);
    match version {
        Some(version) if place.v2 && version > 0 => request = request.query("version", version.to_string()),
        Some(version) => return Err(Failure::local(format!("{path} has no version {version}"))),
        None => {}
    }
    let answer = client.logical(request).await;
    let answer = answer.map_err(|error| to_failure(error).context(format!("Error reading {path}")))?;
    let data = answer.and_then(|answer| answer.data);
    let Some(mut data) = data.clone().filter(|_| place.v2) else { return Ok(Version { data, number: 0 }) };
    let number = data.get("metadata").and_then(|metadata| metadata["version"].as_i64()).unwrap_or(0);
    Ok(Version { data: data.remove("data").and_then(|data| data.as_object().cloned()), number })
}

/// Returns the keys and the number of a version that must be readable.
async fn read_present(
    client: &Client,
    place: &KvPath,
    version: Option<i64>,
) -> Result<(Map<String, Value>, i64), Failure> {
    let path = place.path("data");
    let Version { data, number } = read(client, place, &path, version).await?;
    let missing = || match version.unwrap_or(number) {
        0 => format!("No value found at {path}. The path of a folder needs a slash at its end"),
        number => format!("No value found at {path}: version {number} is deleted, or does not exist"),
    };
    Ok((data.ok_or_else(|| Failure::server(missing()))?, number))
}

async fn find_both(
    context: &Context,
    mount: &MountFlag,
    paths: &[String; 2],
) -> Result<(Client, [KvPath; 2]), Failure> {
    let client = context.client().await?.with(|config| config.wrap_ttl = None);
    let [first, second] = paths.each_ref().map(|path| KvPath::find(context, &client, mount, path));
    let places = futures_util::future::try_join(first, second).await?;
    Ok((client, places.into()))
}

pub(super) async fn diff(context: &Context, mut diff: Diff) -> Outcome {
    let is_history = diff.args.len() == 1;
    if is_history {
        diff.args.push(diff.args[0].clone());
    }
    let paths = exact_args::<2>(std::mem::take(&mut diff.args))?;
    let (client, places) = find_both(context, &diff.mount, &paths).await?;
    let has_versions = diff.from_version.is_some() || diff.to_version.is_some() || is_history;
    let differences = match paths.each_ref().map(|path| path.ends_with('/')) {
        [false, false] => {
            context
                .check_dry_run_of_all(&client, &places.each_ref().map(|place| ApiRequest::get(place.path("data"))))?;
            let (new, number) = read_present(&client, &places[1], diff.to_version).await?;
            let version = diff.from_version.or(is_history.then_some(number - 1));
            compare("", &read_present(&client, &places[0], version).await?.0, &new, diff.show_values)
        }
        [true, true] if !has_versions => diff_folders(context, &client, &places, diff.show_values).await?,
        _ => {
            return Err(Failure::local(
                "Give two secrets, one secret with versions, or two folders that end with a slash",
            ));
        }
    };
    match context.format {
        Format::Table if differences.is_empty() => output::print_line("There is no difference."),
        Format::Table => print_table(&differences, diff.show_values),
        _ => drop(output::print_structured(context, &differences)?),
    }
    Ok(if diff.exit_code && !differences.is_empty() { EXIT_DIFFERENT } else { 0 })
}

async fn diff_folders(
    context: &Context,
    client: &Client,
    places: &[KvPath; 2],
    shows_values: bool,
) -> Result<Vec<Difference>, Failure> {
    let needs = |place: &KvPath| {
        [
            ApiRequest::list(format!("{}/*", place.path("metadata"))),
            ApiRequest::get(format!("{}/*", place.path("data"))),
        ]
    };
    context.check_dry_run_of_all(client, places.each_ref().map(needs).as_flattened())?;
    let mut names = BTreeSet::new();
    for folder in places.each_ref().map(|place| place.path("metadata")) {
        let listed = kv_tree::read_tree(client, &folder, &[]).await;
        let listed = listed.map_err(|error| to_failure(error).context(format!("Error listing {folder}")))?;
        if listed.is_empty() {
            return Err(Failure::server(format!("No value found at {folder}")));
        }
        if let Some(closed) = listed.iter().find(|name| name.ends_with('/')) {
            return Err(Failure::server(format!("Error listing {folder}/{closed}: permission denied")));
        }
        names.extend(listed);
    }
    let compare_one = async |name: String| {
        let version = async |place: &KvPath| read(client, place, &format!("{}/{name}", place.path("data")), None).await;
        let (old, new) = (version(&places[0]).await?.data, version(&places[1]).await?.data);
        let only = (old.is_some() != new.is_some()).then_some(if new.is_some() { "added" } else { "removed" });
        let mut found = compare(&name, &old.unwrap_or_default(), &new.unwrap_or_default(), shows_values);
        let without_keys = only.filter(|_| found.is_empty());
        found.extend(without_keys.map(|change| Difference {
            secret: name,
            key: String::new(),
            change,
            old: None,
            new: None,
        }));
        Ok::<_, Failure>(found)
    };
    futures_util::stream::iter(names).map(compare_one).buffered(PARALLEL).try_concat().await
}

pub(super) async fn promote(context: &Context, promote: Promote) -> Outcome {
    let paths = exact_args::<2>(promote.args)?;
    let keys = list_entries(&promote.keys);
    if paths.iter().any(|path| path.ends_with('/')) {
        return Err(Failure::local("Give two secrets: a folder cannot be promoted in one write"));
    }
    if !promote.keys.is_empty() && keys.iter().all(String::is_empty) {
        return Err(Failure::local("-keys names no key"));
    }
    let (client, [source, destination]) = find_both(context, &promote.mount, &paths).await?;
    let path = destination.path("data");
    if !destination.v2 {
        return Err(Failure::server(format!("{path} is in a KV store of version 1, which has no check-and-set")));
    }
    let needs = [ApiRequest::get(source.path("data")), ApiRequest::get(&path), ApiRequest::put(&path, Value::Null)];
    context.check_dry_run_of_all(&client, &needs)?;
    let (from, from_version) = read_present(&client, &source, promote.from_version).await?;
    let Version { data: old, number } = read(&client, &destination, &path, None).await?;
    if promote.cas.is_some_and(|cas| cas != number) {
        return Err(Failure::server(format!("Nothing was written: {path} is at version {number}, not that of -cas")));
    }
    if old.is_none() && number > 0 && promote.cas.is_none() {
        let advice = format!("Undelete it to keep its other keys, or start without them by -cas={number}");
        return Err(Failure::server(format!("Nothing was written: version {number} of {path} is deleted. {advice}")));
    }
    let (exists, old) = (old.is_some(), old.unwrap_or_default());
    if let Some(key) = keys.iter().find(|key| !(from.contains_key(*key) || promote.prune && old.contains_key(*key))) {
        return Err(Failure::server(format!("Nothing was written: {} has no key {key:?}", source.path("data"))));
    }
    let (mut new, is_chosen) = (old.clone(), |key: &String| keys.is_empty() || keys.contains(key));
    new.retain(|key, _| !(promote.prune && is_chosen(key)));
    new.extend(from.into_iter().filter(|(key, _)| is_chosen(key)));
    let differences = compare("", &old, &new, promote.show_values);
    let is_current = differences.is_empty() && exists;
    let writes = !is_current && !promote.dry_run;
    if writes {
        let written =
            context.write(&client, ApiRequest::put(&path, json!({ "data": new, "options": { "cas": number } })));
        written.await.map_err(|failure| failure.context(format!("Error writing data to {path}")))?;
    }
    let version = number + i64::from(writes);
    if context.format != Format::Table {
        let report =
            json!({ "changes": differences, "from_version": from_version, "version": version, "written": writes });
        return output::print_structured(context, &report);
    }
    if is_current {
        output::print_line(&format!("Nothing was written: version {number} of {path} has these values."));
        return Ok(0);
    }
    print_table(&differences, promote.show_values);
    let pin = if source.v2 { format!("-from-version={from_version} ") } else { String::new() };
    output::print_line(&match writes {
        true => format!("\nSuccess! Version {version} written to: {path}"),
        false => format!("\nNothing was written. To write exactly this, replace -dry-run with {pin}-cas={number}"),
    });
    Ok(0)
}
