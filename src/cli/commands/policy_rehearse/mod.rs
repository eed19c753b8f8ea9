//! `policy rehearse`: decides the requests of audit logs again, with the present text of a policy and with a new one.
//!
//! The work is done here, not on the server: the server would write each question to its audit log. So the command
//! only reads policies and entities, and learns nothing that its token may not read.

mod changed_rules;
mod endpoints;
mod loader;
mod outcome;
mod report;

use std::time::Duration;

use serde_json::Map;

use self::changed_rules::ChangedRules;
use self::endpoints::Endpoints;
use self::loader::Loader;
use self::outcome::Change;
use self::report::Report;
use super::audit_entry::AuditEntry;
use super::audit_files::{LineReader, with_archives};
use crate::cli::commands::policy_rehearse::loader::Doubt;
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::progress::{self, Progress};
use crate::cli::{Failure, Outcome, data};
use holdfast_backend::logical::route::AccessRule;
use holdfast_backend::policy::rule_set::RuleQuery;
use holdfast_backend::policy::{AclRequest, EndpointTerms, Policy, name};
use holdfast_base::runtime::UnixTime;

/// A longer line counts as damaged. This is twice the largest body of a request that a listener accepts by default.
const LINE_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, clap::Args)]
pub struct RehearseArgs {
    /// Only requests that are at most this old, such as 168h.
    #[arg(long, value_name = "duration", value_parser = crate::cli::args::parse_duration)]
    since: Option<Duration>,
    #[arg(value_name = "NAME POLICY_FILE AUDIT_LOG...")]
    args: Vec<String>,
}

struct Rehearsal {
    loader: Loader,
    changed_rules: ChangedRules,
    endpoints: Endpoints,
    report: Report,
    /// Older requests are skipped.
    from: Option<UnixTime>,
}

pub async fn run(context: &Context, args: RehearseArgs) -> Outcome {
    let ([name, file], logs) = match args.args.split_first_chunk::<2>() {
        Some((first, logs)) if !logs.is_empty() => (first, logs),
        _ => {
            return Err(Failure::local(format!("Not enough arguments (expected at least 3, got {})", args.args.len())));
        }
    };
    let new = read_policy(context, name, file).await?;
    let now = context.runtime.clock.now();
    let from = args.since.map(|ago| UnixTime(now.0.saturating_sub(i64::try_from(ago.as_nanos()).unwrap_or(i64::MAX))));
    let report = Report::new(&new);
    let loader = Loader::new(context, new).await?;
    let mut rehearsal =
        Rehearsal { changed_rules: loader.changed_rules(), loader, endpoints: Endpoints::new(), report, from };
    let disk = &context.runtime.disk;
    for file in with_archives(disk, logs).await {
        let (shown, progress) = (file.display().to_string(), Progress::default());
        let unreadable = |error: std::io::Error| Failure::local(format!("{shown}: {error}"));
        let read = async {
            let mut lines = LineReader::open(disk, &file, &progress, LINE_BYTES_MAX).await.map_err(unreadable)?;
            while let Some(line) = lines.next_line().await.map_err(unreadable)? {
                rehearsal.process_line(line).await?;
            }
            Ok::<(), Failure>(())
        };
        progress::with_progress_bar(&format!("Reading {shown}"), &progress, read).await?;
    }
    let report = rehearsal.report;
    // A wrong or empty file must not let a change pass.
    if report.requests == 0 {
        let mut text = "The audit log has no requests, or none of the time that -since names".to_string();
        if !rehearsal.loader.namespace().is_empty() {
            text += &format!(", in the namespace {}", rehearsal.loader.namespace());
        }
        if report.damaged_lines > 0 {
            text += &format!(". Lines that are not audit entries in JSON and were skipped: {}", report.damaged_lines);
        }
        return Err(Failure::local(text));
    }
    if context.format == Format::Table {
        output::print_line(&report.to_text());
    } else {
        output::print_structured(context, &report.to_json())?;
    }
    Ok(report.exit_code())
}

async fn read_policy(context: &Context, name: &str, file: &str) -> Result<Policy, Failure> {
    let name = name::check_writable(name).map_err(|error| Failure::local(error.to_string()))?;
    let bytes = match file {
        "-" => data::Stdin::default().take(),
        file => data::read_file_or_stdin(&context.runtime, file).await,
    };
    let bytes = bytes.map_err(|reason| Failure::local(format!("Error opening policy file: {reason}")))?;
    let text = holdfast_base::text::decode(&bytes)
        .map_err(|error| Failure::local(format!("Error reading policy: {error}")))?;
    Policy::parse(&name, &holdfast_base::text::normalize_line_ends(&text))
        .map_err(|error| Failure::local(error.to_string()))
}

impl Rehearsal {
    async fn process_line(&mut self, line: &[u8]) -> Result<(), Failure> {
        let Some(entry) = AuditEntry::parse(line) else {
            self.report.damaged_lines += u64::from(!line.trim_ascii().is_empty());
            return Ok(());
        };
        if !entry.is_request() {
            return Ok(());
        }
        let time = UnixTime::parse_rfc3339(&entry.time);
        if time.zip(self.from).is_some_and(|(time, from)| time < from) {
            return Ok(());
        }
        // A policy decides nothing above or beside its namespace.
        let Some(prefix) = entry.request.namespace.path.strip_prefix(self.loader.namespace()) else { return Ok(()) };
        self.report.count_request(time);
        let policies = entry.auth.policies_of(self.loader.namespace());
        // The policies of a token from below belong to another namespace, whatever their names are.
        if entry.lacks_policies() && self.loader.namespace().starts_with(&entry.auth.namespace.path) {
            self.report.count_change(&entry, Change::Unknown(Doubt::Shortened));
        } else if policies.contains(&self.report.policy) {
            let change = self.decide(&entry, prefix, policies).await?;
            self.report.count_change(&entry, change);
        }
        Ok(())
    }

    /// Decides a request with both texts, and marks the rules of the new text that it uses.
    async fn decide(&mut self, entry: &AuditEntry, prefix: &str, policies: &[String]) -> Result<Change, Failure> {
        let logged = &entry.request;
        let Some(operation) = logged.parse_operation() else { return Ok(Change::Unknown(Doubt::Operation)) };
        let endpoint = self.endpoints.find(logged, operation);
        let (terms, other_terms) = endpoint.terms(&logged.path);
        let mut rules = self.loader.rule_sets(policies, "", prefix).await?;
        // Most paths match no template, and then the entity need not be read.
        let query = RuleQuery { path: &logged.path, operation, caseless: terms.caseless };
        let is_templated = rules.present.open_templates(query).chain(rules.new.open_templates(query)).next().is_some()
            || endpoint.aliases.primary_paths(&logged.path, terms.caseless).any(|primary| {
                let query = RuleQuery { path: &primary.path, operation, caseless: &primary.caseless };
                [&rules.present, &rules.new].iter().any(|set| set.open_templates(query).next().is_some())
            });
        if is_templated && !entry.auth.entity_id.is_empty() {
            rules = self.loader.rule_sets(policies, &entry.auth.entity_id, prefix).await?;
        }
        let no_data = Map::new();
        let data = logged.data.as_ref().unwrap_or(&no_data);
        let request = AclRequest { operation, path: &logged.path, data, wrap_ttl: logged.requested_wrap_ttl() };
        let (fields, was_denied) = (endpoint.fields(), entry.was_denied());
        let compare = |terms: &EndpointTerms<'_>| {
            outcome::compare(&rules, &request, terms, fields, endpoint.aliases, logged.is_recovery(), was_denied)
        };
        let (change, [present, explanation]) = compare(&terms);
        for rule in rules.new.deciding_rules(&explanation, terms.caseless) {
            if rule.policy.name == self.report.policy {
                self.report.mark_used(rule.index);
            }
        }
        let other = other_terms.map(|terms| compare(&terms).0);
        let has_objects = terms.access == AccessRule::PerObject || !logged.recover_source_path.is_empty();
        let checks_objects = has_objects && explanation.allowed && !change.is_change();
        // The rules of other namespaces are unknown here. They decide as before if this namespace adds the same rule.
        let is_mixed = !entry.auth.namespace_policies.is_empty();
        let has_other_rule = is_mixed && present != explanation;
        let needs_parameters = present.is_conditional || explanation.is_conditional;
        let is_shortened = entry.lacks_mount() || entry.lacks_parameters() && needs_parameters;
        Ok(match rules.doubt {
            Some(doubt) => Change::Unknown(doubt),
            None if is_shortened => Change::Unknown(Doubt::Shortened),
            None if logged.has_hashed_path() => Change::Unknown(Doubt::HashedPath),
            None if has_other_rule => Change::Unknown(Doubt::Namespace),
            None if other.is_some_and(|other| other.is_change() != change.is_change()) => Change::Unknown(Doubt::Mount),
            None if checks_objects && self.changed_rules.may_affect(prefix, logged) => Change::Unknown(Doubt::Objects),
            None if is_mixed => Change::None,
            None => change,
        })
    }
}
