//! Restores and undos after the changes of a script. Runs with one seed are equal until they part, so their answers must be
//! equal including all ids and keys.

use std::collections::BTreeSet;
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};

use super::client::{Answer, Call};
use super::observation::{exact_lines, without};
use super::parser::{Action, Script};
use super::session::Session;
use crate::base::outcome::Violation;

/// Quotas count their leases again after the state is replaced.
pub const RECOUNT_TIME: Duration = Duration::from_secs(2);

/// The state in which a run sends its probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Backup,
    Present,
    Restored,
    /// After a restore and its undo.
    Undone,
    /// After the undo of that undo.
    UndoneTwice,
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
    /// The response to the restore.
    report: Value,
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
    let restore = session.prepare_restore().await?;
    if stage == Stage::Backup {
        // Otherwise a probe would draw the ids that the next line draws in the other runs.
        session.require(&session.call(Method::POST, "sys/tools/random/1024", json!({}))).await?;
    } else {
        session.run_lines(end).await?;
    }
    let report = match stage {
        Stage::Backup | Stage::Present => Value::Null,
        Stage::Restored | Stage::Undone | Stage::UndoneTwice => session.restore_with_report(&restore).await?,
    };
    session.wait_until_idle().await;
    if matches!(stage, Stage::Undone | Stage::UndoneTwice) {
        let undo_report = session.undo(&report).await?;
        if stage == Stage::UndoneTwice {
            session.wait_until_idle().await;
            session.undo(&undo_report).await?;
        }
    }
    tokio::time::sleep(RECOUNT_TIME).await;
    let probes = if stage == Stage::Present { list_probes(session, end) } else { probes.to_vec() };
    let mut answers = Vec::new();
    for probe in &probes {
        answers.push(probe.send(session).await);
    }
    Ok(Findings { probes, answers, report })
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
        let path = self.call.path.as_str();
        let names = row["names"].as_array().into_iter().flatten().filter_map(|entry| entry["name"].as_str());
        let mount = |path: &str| path.trim_start_matches("auth/").split('/').next().map(String::from);
        // The path of a login or a list lacks the object's name.
        let is_indirect = self.kind == ProbeKind::Login || self.call.method.as_str() == "LIST";
        names
            .filter(|name| mount(name) == mount(path))
            .any(|name| is_indirect || name.rsplit('/').next().is_some_and(|last| path.contains(last)))
    }
}

impl Findings {
    /// Compares the answers at a stage with those of the backup and of the present.
    pub fn judge(&self, stage: Stage, [backup, present]: [&Findings; 2]) -> Result<(), Violation> {
        let objects = self.report["data"]["objects"].as_array().into_iter().flatten();
        let rotated = objects.filter(|row| row["kind"] == "rotated passwords");
        let property = if stage == Stage::Restored { "restored" } else { "exact-undo" };
        for (index, (probe, answer)) in self.probes.iter().zip(&self.answers).enumerate() {
            let (expected, is_excused) = match stage {
                Stage::Undone => (&present.answers[index], false),
                // The other service refuses the backup's password.
                _ => (&backup.answers[index], !answer.0 && rotated.clone().any(|row| probe.is_named_by(row))),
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
