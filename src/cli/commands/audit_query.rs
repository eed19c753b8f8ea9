//! `audit query`: searches audit logs, also rotated and compressed ones.

use serde_json::Value;

use super::audit_callers::Callers;
use super::audit_files::{for_each_line, with_archives};
use super::audit_summary::{Summary, outcome};
use crate::cli::args::{list_entries, parse_duration};
use crate::cli::context::{Context, normalize_namespace};
use crate::cli::output::Format;
use crate::cli::progress::{self, Progress};
use crate::cli::{Failure, Outcome, output};
use crate::client::ApiRequest;
use holdfast_base::runtime::UnixTime;

#[derive(Debug, Default, clap::Args)]
pub struct Query {
    /// Only requests by the token with this accessor or its hash, and by its descendants.
    #[arg(long, value_name = "string", conflicts_with_all = ["entity", "token"])]
    accessor: Option<String>,
    /// Print a row for each combination of these columns: path, operation, outcome, caller, entity, accessor, address, day.
    #[arg(long, value_name = "string", conflicts_with = "count")]
    by: Vec<String>,
    /// Only requests by the entity with this name or ID, and by the descendants of its tokens.
    #[arg(long, value_name = "string", conflicts_with = "token")]
    entity: Option<String>,
    /// Only these operations, separated by commas, such as create,update,delete.
    #[arg(long, value_name = "string")]
    operation: Vec<String>,
    /// Only requests with this outcome: allowed, denied or failed.
    #[arg(long, value_name = "string", value_parser = ["allowed", "denied", "failed"])]
    outcome: Option<String>,
    /// Only reads that have returned data of a secrets engine. The default of -by is then path.
    #[arg(long)]
    reads: bool,
    /// Only requests by this token or its hash, and by its descendants.
    #[arg(long, value_name = "string")]
    token: Option<String>,
    /// Only entries before this time (RFC 3339), or that are at least this old.
    #[arg(long, value_name = "time")]
    until: Option<String>,
    /// Print the number of entries for each path instead of the entries.
    #[arg(long)]
    count: bool,
    /// Only requests that were refused or failed.
    #[arg(long)]
    errors: bool,
    /// Only requests from this address, or from addresses that begin with it.
    #[arg(long, value_name = "string")]
    from: Option<String>,
    /// Only requests by this display name.
    #[arg(long, value_name = "string")]
    name: Option<String>,
    /// Only requests of this path, or of paths below it if it ends with a slash. It begins with the request's
    /// namespace, or is relative to -namespace.
    #[arg(long, value_name = "string")]
    path: Option<String>,
    /// Only requests by tokens with this policy, such as root.
    #[arg(long, value_name = "string")]
    policy: Option<String>,
    /// Print the token accessor that belongs to this hash in the log; asks the server.
    #[arg(long, value_name = "hmac-sha256:...")]
    resolve: Option<String>,
    /// Only entries from this time on (RFC 3339), or that are at most this old, such as 1h.
    #[arg(long, value_name = "time")]
    since: Option<String>,
    /// Only entries of this type, "request" or "response".
    #[arg(long = "type", value_name = "string")]
    kind: Option<String>,
    #[arg(value_name = "FILE...")]
    args: Vec<String>,
}

pub async fn run(context: &Context, query: Query) -> Outcome {
    if let Some(hash) = &query.resolve {
        return resolve_accessor(context, hash).await;
    }
    if query.args.is_empty() {
        return Err(Failure::local("Not enough arguments (expected at least 1, got 0)"));
    }
    let mut columns = list_entries(&query.by);
    let has_table = context.format == Format::Csv || context.global.format.as_deref() == Some("table");
    if columns.is_empty() && (query.count || query.reads || has_table) {
        columns.push("path".into());
    }
    if context.field().is_some() {
        return Err(Failure::local("audit query has no -field: choose columns with -by"));
    }
    let now = context.runtime.clock.now();
    let period = parse_time("since", &query.since, now)?.unwrap_or(UnixTime(i64::MIN))
        ..parse_time("until", &query.until, now)?.unwrap_or(UnixTime(i64::MAX));
    // VAULT_NAMESPACE does not count here: a forgotten variable would hide entries.
    let namespace = context.global.namespace.as_deref().and_then(normalize_namespace).unwrap_or_default();
    let summary = (!columns.is_empty()).then(|| Summary::new(columns)).transpose()?;
    let mut search = Search { period, summary, ..Search::new(&query, &namespace) };
    let credential = query.token.as_deref().or(query.accessor.as_deref());
    if query.entity.is_some() || credential.is_some() {
        let mut callers = Callers::find(context, query.entity.as_deref(), credential).await?;
        let note = |line: &[u8]| parse_entry(line).into_iter().for_each(|entry| callers.note(&entry));
        read_logs(context, &query.args, note).await?;
        callers.add_descendants();
        search.callers = Some(callers);
    }
    read_logs(context, &query.args, |line| search.process_line(line)).await?;
    if search.unreadable > 0 {
        output::print_error(&format!("{} lines are not audit entries and were skipped", search.unreadable));
    }
    if search.shortened > 0 {
        let count = search.shortened;
        output::print_error(&format!(
            "{count} of these entries are shortened: a part that they lack matches any value"
        ));
    }
    match search.summary {
        Some(summary) if query.count && context.format == Format::Table => {
            for (path, (count, ..)) in summary.into_groups()? {
                output::print_line(&format!("{count:7} {}", path.concat()));
            }
            Ok(0)
        }
        summary => summary.map_or(Ok(0), |summary| summary.print(context)),
    }
}

fn parse_time(flag: &str, text: &Option<String>, now: UnixTime) -> Result<Option<UnixTime>, Failure> {
    let Some(text) = text else { return Ok(None) };
    let ago = || Some(UnixTime(now.0 - i64::try_from(parse_duration(text).ok()?.as_nanos()).unwrap_or(i64::MAX)));
    let wrong =
        || Failure::local(format!("-{flag}: expected a time such as 2026-03-01T00:00:00Z or a duration, got {text:?}"));
    UnixTime::parse_rfc3339(text).or_else(ago).map(Some).ok_or_else(wrong)
}

async fn read_logs(context: &Context, files: &[String], mut take: impl FnMut(&[u8])) -> Result<(), Failure> {
    let disk = &context.runtime.disk;
    for file in with_archives(disk, files).await {
        let (shown, progress) = (file.display().to_string(), Progress::default());
        let read = for_each_line(disk, &file, &progress, &mut take);
        let read = progress::with_progress_bar(&format!("Reading {shown}"), &progress, read).await;
        read.map_err(|error| Failure::local(format!("{shown}: {error}")))?;
    }
    Ok(())
}

/// A device may write a prefix before each line.
fn parse_entry(line: &[u8]) -> Option<Value> {
    serde_json::from_slice(&line[line.iter().position(|byte| *byte == b'{')?..]).ok()
}

/// Asks the server for the accessor with this hash.
async fn resolve_accessor(context: &Context, hash: &str) -> Outcome {
    let client = context.client().await?;
    let request = ApiRequest::post("auth/token/lookup-accessor", serde_json::json!({ "accessor": hash }));
    let answer = context.write(&client, request).await;
    let answer = answer.map_err(|failure| failure.context("Error looking up the accessor"))?;
    match answer.as_ref().and_then(|answer| answer.get("accessor")).and_then(Value::as_str) {
        Some(accessor) => {
            output::print_line(accessor);
            Ok(0)
        }
        None => Err(Failure::server("No token has this accessor")),
    }
}

struct Search<'a> {
    query: &'a Query,
    /// Only entries of this namespace and of those below it match.
    namespace: &'a str,
    period: std::ops::Range<UnixTime>,
    callers: Option<Callers>,
    /// Without it, the entries are printed.
    summary: Option<Summary>,
    unreadable: usize,
    /// Number of matching entries that were shortened.
    shortened: usize,
}

impl<'a> Search<'a> {
    fn new(query: &'a Query, namespace: &'a str) -> Search<'a> {
        let period = UnixTime(i64::MIN)..UnixTime(i64::MAX);
        Search { query, namespace, period, callers: None, summary: None, unreadable: 0, shortened: 0 }
    }

    fn process_line(&mut self, line: &[u8]) {
        match parse_entry(line) {
            Some(entry) if !self.matches(&entry) => {}
            Some(entry) => {
                self.shortened += usize::from(entry["shortened"].is_array());
                match &mut self.summary {
                    Some(summary) => summary.add(&entry),
                    None => output::print_line(&entry.to_string()),
                }
            }
            None => self.unreadable += usize::from(!line.trim_ascii().is_empty()),
        }
    }

    fn matches(&self, entry: &Value) -> bool {
        let query = self.query;
        let (auth, request) = (&entry["auth"], &entry["request"]);
        let is = |value: &Value, wanted: &Option<String>| {
            wanted.as_deref().is_none_or(|wanted| value.as_str() == Some(wanted))
        };
        let wanted = query.path.as_deref().map(|path| format!("{}{}", self.namespace, path.trim_start_matches('/')));
        let is_there = namespace_path(request).starts_with(self.namespace)
            && wanted.is_none_or(|wanted| uses_path(request, &wanted) || may_use_path(entry, &wanted));
        let address = request["remote_address"].as_str().unwrap_or_default();
        let is_recent = query.since.is_none() && query.until.is_none()
            || entry["time"].as_str().and_then(UnixTime::parse_rfc3339).is_some_and(|time| self.period.contains(&time));
        let operations = list_entries(&query.operation);
        let has_policy = query.policy.as_ref().is_none_or(|wanted| {
            auth["policies"].as_array().is_some_and(|policies| policies.iter().any(|policy| policy == wanted.as_str()))
                || is_shortened(entry, "/auth/policies")
        });
        let has_name = query.name.as_ref().is_none_or(|wanted| match auth["display_name"].as_str() {
            Some(start) if is_shortened(entry, "/auth/display_name") => wanted.starts_with(start),
            name => name == Some(wanted.as_str()),
        });
        // Counts each request once.
        let names_login = (query.name.is_some() || query.policy.is_some()) && is_login_response(entry);
        let needs_response =
            query.errors || query.reads || query.outcome.is_some() || self.summary.is_some() && !query.count;
        let counts_requests = query.count && !names_login;
        let kind = if needs_response { Some("response") } else { counts_requests.then_some("request") };
        let kind = query.kind.clone().or(kind.map(String::from));
        is_there
            && is_recent
            && has_policy
            && is(&entry["type"], &kind)
            && has_name
            && self.callers.as_ref().is_none_or(|callers| callers.includes(entry))
            && (operations.is_empty() || operations.iter().any(|operation| request["operation"] == **operation))
            && query.outcome.as_ref().is_none_or(|wanted| outcome(entry) == wanted)
            && (!query.reads || has_returned_secret(entry))
            && query.from.as_deref().is_none_or(|from| address.starts_with(from))
            && (!query.errors || entry["type"] == "response" && !entry["error"].is_null())
    }
}

fn has_returned_secret(entry: &Value) -> bool {
    let (request, response) = (&entry["request"], &entry["response"]);
    let is_built_in = ["sys/", "auth/", "identity/"]
        .iter()
        .any(|mount| request["path"].as_str().is_some_and(|path| path.starts_with(mount)));
    let has_data = response["data"].is_object() || response["wrap_info"].is_object() || entry["shortened"].is_array();
    let has_run = request["control_group"]["approved"] != false;
    request["operation"] == "read" && has_run && !is_built_in && outcome(entry) == "allowed" && has_data
}

/// Only the response of a login names the person. Its `auth` is the new token, which no policy has judged.
fn is_login_response(entry: &Value) -> bool {
    entry["type"] == "response"
        && entry["auth"]["client_token"].is_string()
        && entry["auth"]["policy_results"].is_null()
}

/// A condition on a shortened part counts as met: otherwise padding would hide a request from the search.
fn is_shortened(entry: &Value, pointer: &str) -> bool {
    entry["shortened"].as_array().is_some_and(|parts| parts.iter().any(|part| part["field"] == pointer))
}

/// Returns whether the entry lacks the other paths of its request, and `wanted` could be among them.
fn may_use_path(entry: &Value, wanted: &str) -> bool {
    is_shortened(entry, "/request/related_paths") && wanted.starts_with(namespace_path(&entry["request"]))
}

fn namespace_path(request: &Value) -> &str {
    request["namespace"]["path"].as_str().unwrap_or_default()
}

fn whole_path(request: &Value) -> String {
    format!("{}{}", namespace_path(request), request["path"].as_str().unwrap_or_default())
}

/// Returns whether a request went to the `wanted` path or folder, or may have reached it by a move, a copy or a search.
fn uses_path(request: &Value, wanted: &str) -> bool {
    let contains = |folder: &str, path: &str| folder.ends_with('/') && path.starts_with(folder);
    let whole = whole_path(request);
    let (path, is_list) = (whole.as_str(), request["operation"] == "list" || request["operation"] == "scan");
    // Most endpoints ignore a slash at the end.
    let name = if is_list { path } else { path.trim_end_matches('/') };
    let related = request["related_paths"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let mut related = related.map(|path| format!("{}{path}", namespace_path(request)));
    name == wanted
        || contains(wanted, path)
        || related.any(|path| path == wanted || contains(wanted, &path) || contains(&path, wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_once() {
        let line = |path: &str, kind: &str| format!("{{\"type\":\"{kind}\",\"request\":{{\"path\":\"{path}\"}}}}\n");
        let count = |query: &Query, namespace: &str, lines: &[String]| {
            let mut search =
                Search { summary: Summary::new(vec!["path".into()]).ok(), ..Search::new(query, namespace) };
            lines.iter().for_each(|line| search.process_line(line.as_bytes()));
            let groups = search.summary.unwrap().into_groups().unwrap();
            (
                Vec::from_iter(groups.iter().map(|(path, (count, ..))| format!("{count} {}", path[0]))).join(", "),
                search.unreadable,
            )
        };
        let query = Query { count: true, ..Query::default() };
        let mut lines = vec![
            line("a", "request"),
            line("a", "response"),
            format!("prefix {}", line("b", "request")),
            "none".into(),
        ];
        assert_eq!(count(&query, "", &lines), ("1 a, 1 b".into(), 1));
        lines.push(r#"{"type":"request","request":{"path":"a","namespace":{"path":"team/x/"}}}"#.into());
        assert_eq!(count(&query, "team/", &lines).0, "1 team/x/a");

        let lines =
            [("login", Value::Null), ("read", serde_json::json!({ "allowed": true }))].map(|(path, results)| {
                let auth = serde_json::json!({ "client_token": "a", "display_name": "ann", "policy_results": results });
                serde_json::json!({ "type": "response", "auth": auth, "request": { "path": path } }).to_string()
            });
        assert_eq!(count(&Query { name: Some("ann".into()), ..query }, "", &lines).0, "1 login");
    }

    #[test]
    fn a_path_begins_with_its_namespace() {
        let request =
            serde_json::json!({ "path": "kv/a", "namespace": { "path": "team/" }, "related_paths": ["kv/b"] });
        let found = ["team/kv/a", "team/kv/b", "team/", "kv/a", "kv/b"].map(|path| uses_path(&request, path));
        assert_eq!(found, [true, true, true, false, false]);
    }
}
