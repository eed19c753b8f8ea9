//! `audit query`: searches audit logs, also rotated and compressed ones.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use super::audit_files::{for_each_line, with_archives};
use crate::cli::context::{Context, normalize_namespace};
use crate::cli::progress::{self, Progress};
use crate::cli::{Failure, Outcome, output};
use crate::client::ApiRequest;
use holdfast_base::runtime::UnixTime;

#[derive(Debug, clap::Args)]
pub struct Query {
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
    /// Only entries that are at most this old, such as 1h.
    #[arg(long, value_name = "duration", value_parser = crate::cli::args::parse_duration)]
    since: Option<Duration>,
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
    let disk = &context.runtime.disk;
    let from = query
        .since
        .map(|ago| UnixTime(context.runtime.clock.now().0 - i64::try_from(ago.as_nanos()).unwrap_or(i64::MAX)));
    // VAULT_NAMESPACE does not count here: a forgotten variable would hide entries.
    let namespace = context.global.namespace.as_deref().and_then(normalize_namespace).unwrap_or_default();
    let mut search =
        Search { query: &query, namespace: &namespace, from, counts: BTreeMap::new(), unreadable: 0, shortened: 0 };
    for file in with_archives(disk, &query.args).await {
        let shown = file.display().to_string();
        let progress = Progress::default();
        let read = for_each_line(disk, &file, &progress, |line| search.process_line(line));
        let read = progress::with_progress_bar(&format!("Reading {shown}"), &progress, read).await;
        read.map_err(|error| Failure::local(format!("{shown}: {error}")))?;
    }
    if search.unreadable > 0 {
        output::print_error(&format!("{} lines are not audit entries and were skipped", search.unreadable));
    }
    if search.shortened > 0 {
        let count = search.shortened;
        output::print_error(&format!(
            "{count} of these entries are shortened: a part that they lack matches any value"
        ));
    }
    let mut counts: Vec<_> = search.counts.into_iter().collect();
    counts.sort_by(|(path, count), (other, more)| more.cmp(count).then(path.cmp(other)));
    for (path, count) in counts {
        output::print_line(&format!("{count:7} {path}"));
    }
    Ok(0)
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
    from: Option<UnixTime>,
    counts: BTreeMap<String, usize>,
    unreadable: usize,
    /// Number of matching entries that were shortened.
    shortened: usize,
}

impl Search<'_> {
    fn process_line(&mut self, line: &[u8]) {
        // A device may write a prefix before each line.
        let Some(start) = line.iter().position(|byte| *byte == b'{') else {
            self.unreadable += usize::from(!line.trim_ascii().is_empty());
            return;
        };
        match serde_json::from_slice::<Value>(&line[start..]) {
            Ok(entry) if !self.matches(&entry) => {}
            Ok(entry) => {
                self.shortened += usize::from(entry["shortened"].is_array());
                match self.query.count {
                    true => *self.counts.entry(whole_path(&entry["request"])).or_default() += 1,
                    false => output::print_line(&entry.to_string()),
                }
            }
            Err(_) => self.unreadable += 1,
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
        let is_recent = self.from.is_none_or(|from| {
            entry["time"].as_str().and_then(UnixTime::parse_rfc3339).is_some_and(|time| time >= from)
        });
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
        let counts_requests = query.count && !query.errors && !names_login;
        let kind = query.kind.clone().or_else(|| counts_requests.then(|| "request".to_string()));
        is_there
            && is_recent
            && has_policy
            && is(&entry["type"], &kind)
            && has_name
            && query.from.as_deref().is_none_or(|from| address.starts_with(from))
            && (!query.errors || entry["type"] == "response" && !entry["error"].is_null())
    }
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
        let query = Query {
            count: true,
            errors: false,
            from: None,
            name: None,
            path: None,
            policy: None,
            resolve: None,
            since: None,
            kind: None,
            args: Vec::new(),
        };
        let mut search =
            Search { query: &query, namespace: "", from: None, counts: BTreeMap::new(), unreadable: 0, shortened: 0 };
        for text in
            [line("a", "request"), line("a", "response"), format!("prefix {}", line("b", "request")), "none".into()]
        {
            search.process_line(text.as_bytes());
        }
        assert_eq!(search.counts, BTreeMap::from([("a".into(), 1), ("b".into(), 1)]));
        assert_eq!(search.unreadable, 1);

        search.namespace = "team/";
        search.process_line(line("a", "request").as_bytes());
        search.process_line(br#"{"type":"request","request":{"path":"a","namespace":{"path":"team/x/"}}}"#);
        assert_eq!((search.counts["a"], search.counts["team/x/a"]), (1, 1));

        let query = Query { name: Some("ann".into()), ..query };
        let mut search =
            Search { query: &query, namespace: "", from: None, counts: BTreeMap::new(), unreadable: 0, shortened: 0 };
        for (path, results) in [("login", Value::Null), ("read", serde_json::json!({ "allowed": true }))] {
            let auth = serde_json::json!({ "client_token": "a", "display_name": "ann", "policy_results": results });
            let entry = serde_json::json!({ "type": "response", "auth": auth, "request": { "path": path } });
            search.process_line(entry.to_string().as_bytes());
        }
        assert_eq!(search.counts, BTreeMap::from([("login".into(), 1)]));
    }

    #[test]
    fn a_path_begins_with_its_namespace() {
        let request =
            serde_json::json!({ "path": "kv/a", "namespace": { "path": "team/" }, "related_paths": ["kv/b"] });
        let found = ["team/kv/a", "team/kv/b", "team/", "kv/a", "kv/b"].map(|path| uses_path(&request, path));
        assert_eq!(found, [true, true, true, false, false]);
    }
}
