//! Restores, rollbacks and undos after the changes of a script. Runs with one seed are equal until they part, so their answers
//! must be equal including all ids and keys.

use std::collections::BTreeSet;
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};

use super::client::{Answer, Call};
use super::observation::{exact_lines, without};
use super::parser::{Action, Script};
use super::session::{SNAPSHOT, Session};
use crate::base::outcome::Violation;

/// Quotas count their leases again after the state is replaced.
pub const RECOUNT_TIME: Duration = Duration::from_secs(2);

/// The state in which a run sends its probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Backup,
    Present,
    Restored,
    RolledBack,
    /// After a rollback and its undo.
    Undone,
    /// After a restore and its undo.
    RestoreUndone,
}

#[derive(Clone)]
pub struct Probe {
    call: Call,
    kind: ProbeKind,
}

/// Probes are sent in this order, because logins have effects.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ProbeKind {
    Read,
    Token,
    Lease,
    Decryption,
    /// Any request without a token that presents a credential.
    Login,
}

#[derive(Default)]
pub struct Findings {
    pub probes: Vec<Probe>,
    /// For each probe: whether it succeeded, and its answer.
    answers: Vec<(bool, Vec<String>)>,
    /// The response to the last restore or rollback.
    report: Value,
    root_token: String,
    /// The batch tokens that existed at the snapshot.
    saved_tokens: Vec<String>,
}

/// Returns the ends of the changes that begin at a line: the line alone, and all lines until time jumps.
pub fn ends(script: &Script, line: usize) -> BTreeSet<usize> {
    let jump = script.lines[line..].iter().position(|line| matches!(line.action, Action::Jump(_)));
    [line + 1, jump.map_or(script.lines.len(), |count| line + count)].into()
}

/// Saves a snapshot before the line `saved`, and goes to a stage. The stage `Present` chooses the probes for the others.
pub async fn probe_stage(
    session: &mut Session,
    (saved, end): (usize, usize),
    stage: Stage,
    probes: &[Probe],
) -> Result<Findings, Violation> {
    session.run_lines(saved).await?;
    let saved_tokens =
        list_probes(session, saved).iter().filter_map(|probe| probe.batch_token().map(String::from)).collect();
    let restore = session.prepare_restore().await?;
    if stage == Stage::Backup {
        // Otherwise a probe would draw the ids that the next line draws in the other runs.
        session.require(&session.call(Method::POST, "sys/tools/random/1024", json!({}))).await?;
    } else {
        session.run_lines(end).await?;
    }
    let report = match stage {
        Stage::Backup | Stage::Present => Value::Null,
        Stage::Restored | Stage::RestoreUndone => {
            session.require(&Call { path: format!("{SNAPSHOT}?report=true"), ..restore }).await?.body
        }
        Stage::RolledBack | Stage::Undone => {
            session.load_and_roll_back(&Call { path: format!("{SNAPSHOT}-load"), ..restore }).await?.body
        }
    };
    session.wait_until_idle().await;
    if matches!(stage, Stage::Undone | Stage::RestoreUndone) {
        session.undo(&report).await?;
    }
    tokio::time::sleep(RECOUNT_TIME).await;
    let probes = if stage == Stage::Present { list_probes(session, end) } else { probes.to_vec() };
    let mut answers = Vec::new();
    for probe in &probes {
        answers.push(probe.send(session).await);
    }
    Ok(Findings { probes, answers, report, saved_tokens, root_token: session.root_token.clone() })
}

fn list_probes(session: &Session, end: usize) -> Vec<Probe> {
    let reads = session.reading_calls(end).into_iter().map(|(_, call)| match call.path.as_str() {
        "sys/leases/lookup" => Probe { call, kind: ProbeKind::Lease },
        path if path.contains("auth/token/lookup") || path == "sys/wrapping/lookup" => {
            Probe { call, kind: ProbeKind::Token }
        }
        _ => Probe { call, kind: ProbeKind::Read },
    });
    let mut probes: Vec<Probe> = reads.collect();
    let calls = (0..session.script.lines.len()).filter_map(|index| session.call_of(index));
    for call in calls.filter(|call| call.method == Method::POST) {
        let kind = if call.token.is_empty() { ProbeKind::Login } else { ProbeKind::Decryption };
        let is_new = probes.iter().all(|probe| (&probe.call.path, &probe.call.body) != (&call.path, &call.body));
        if is_new && (kind == ProbeKind::Login || call.path.contains("/decrypt/")) {
            probes.push(Probe { call, kind });
        }
    }
    probes.sort_by_key(|probe| probe.kind);
    probes
}

impl Probe {
    fn batch_token(&self) -> Option<&str> {
        let texts = std::str::from_utf8(&self.call.body).unwrap_or_default().split('"');
        texts.chain([self.call.token.as_str()]).find(|token| token.starts_with("hvb."))
    }

    async fn send(&self, session: &Session) -> (bool, Vec<String>) {
        let lines = |answer: &Answer| {
            let auth = &answer.body["auth"];
            let body = match (self.kind, answer.crl()) {
                (ProbeKind::Login, _) => json!([auth["policies"], auth["mfa_requirement"].is_object()]),
                (_, Some(crl)) => crl.entries.into(),
                _ => answer.body.clone(),
            };
            exact_lines(&json!({ "status": answer.status, "body": body }))
        };
        let answer = session.client.send(&self.call).await;
        let mut found = lines(&answer);
        if self.kind == ProbeKind::Read && answer.is_success() {
            // Some reads create a random value.
            let again = lines(&session.client.send(&self.call).await);
            found.retain(|line| again.contains(line));
        }
        (answer.is_success(), found)
    }

    /// Returns whether a row of a report names what this probe reads.
    fn is_named_by(&self, row: &Value) -> bool {
        let (kind, path) = (row["kind"].as_str().unwrap_or_default(), self.call.path.as_str());
        let mut names = row["names"].as_array().into_iter().flatten().filter_map(|entry| entry["name"].as_str());
        let mount = |path: &str| path.trim_start_matches("auth/").split('/').next().map(String::from);
        match (kind, self.kind) {
            ("tokens" | "entities" | "namespaces", ProbeKind::Token) | ("leases", ProbeKind::Lease) => true,
            ("entities", ProbeKind::Login) => true,
            ("credentials", ProbeKind::Login) if path == "sys/mfa/validate" => true,
            ("leases" | "tokens", _) => path.starts_with("sys/quotas/lease-count/"),
            ("audit devices", _) => path.starts_with("sys/audit"),
            ("namespaces", _) => names.any(|name| path.contains(name.trim_end_matches('/'))),
            ("settings", _) if path.starts_with("sys/") => {
                names.any(|name| name.split('-').all(|word| path.contains(word)))
            }
            _ => names.filter(|name| mount(name) == mount(path)).any(|name| {
                // The report has an id or a name where the request may have the other, or neither.
                let is_indirect = self.kind == ProbeKind::Login
                    || self.call.method.as_str() == "LIST"
                    || ["issuers", "key versions", "certificates", "entities"].contains(&kind);
                is_indirect || name.rsplit('/').next().is_some_and(|last| path.contains(last))
            }),
        }
    }
}

impl Findings {
    /// Compares the answers at a stage with those of the backup and of the present.
    pub fn judge(&self, stage: Stage, [backup, present]: [&Findings; 2]) -> Result<(), Violation> {
        let rows = |field: &str| self.report["data"][field].as_array().into_iter().flatten();
        for (index, (probe, answer)) in self.probes.iter().zip(&self.answers).enumerate() {
            let (then, now) = (&backup.answers[index], &present.answers[index]);
            let is_of_user = probe.call.token != self.root_token;
            let (property, expected, is_excused) = match stage {
                // Later tokens end. The run of the backup has never issued this one, but has its key.
                Stage::RolledBack
                    if !answer.0
                        && probe
                            .batch_token()
                            .is_some_and(|token| !self.saved_tokens.iter().any(|saved| saved == token)) =>
                {
                    continue;
                }
                // The tokens that stay revoked leave room in a quota.
                Stage::RolledBack if then.1.iter().any(|line| line == ".status=429") => {
                    ("rollback-names-exceptions", then, rows("exceptions").any(|row| row["kind"] == "tokens"))
                }
                Stage::RolledBack if is_of_user && answer.0 && answer != now && probe.kind == ProbeKind::Login => {
                    ("no-new-right", then, false)
                }
                Stage::RolledBack if is_of_user && answer.0 && !then.0 && !now.0 => ("no-new-right", then, false),
                Stage::RolledBack => {
                    let caller = Probe { kind: ProbeKind::Token, call: Call::default() };
                    let is_named = |row| probe.is_named_by(row) || is_of_user && !answer.0 && caller.is_named_by(row);
                    ("rollback-names-exceptions", then, rows("exceptions").any(is_named))
                }
                // The other service refuses the backup's password.
                Stage::Restored => {
                    let mut rotated = rows("objects").filter(|row| row["kind"] == "rotated passwords");
                    ("restored", then, !answer.0 && rotated.any(|row| probe.is_named_by(row)))
                }
                _ => ("exact-undo", now, false),
            };
            if answer != expected && !is_excused {
                let (Call { method, path, .. }, found, wanted) =
                    (&probe.call, without(&answer.1, &expected.1), without(&expected.1, &answer.1));
                return Err(Violation::safety(
                    property,
                    format!("{stage:?}: {method} {path} has {found:?} instead of {wanted:?}"),
                ));
            }
        }
        Ok(())
    }
}
