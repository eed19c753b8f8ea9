//! Runs a drafted scenario with one seed, and reads the journals of the simulated nodes like those of the real ones.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::path::Path;

use serde::Serialize;

use super::draft::Draft;
use crate::driver::EXPECTED_OUTAGE;
use crate::incident::cluster_journal::ClusterJournal;
use crate::incident::fault::FaultKind;
use crate::incident::period::Period;
use crate::incident::{Analysis, Incident};
use crate::program::child_process::{self, RunResult};
use crate::world::clock::EPOCH;

/// A run that has reached the end of its steps.
#[derive(Serialize)]
pub struct Trial {
    pub seed: u64,
    /// The probe's longest time without a write: through the symptom's node, or else through any node.
    pub outage_ms: i64,
    pub shows_symptom: bool,
    /// Violated properties, except the expected outage.
    pub violations: Vec<String>,
    /// The nodes have the names of the real nodes whose parts they played.
    pub incident: Incident,
    #[serde(skip)]
    pub result: RunResult,
}

impl Trial {
    pub fn run(draft: &Draft<'_>, scenario: &Path, seed: u64) -> Result<Trial, String> {
        let folder = tempfile::tempdir().map_err(|error| format!("could not create a temporary folder: {error}"))?;
        let (trace, bundle) = (folder.path().join("trace"), folder.path().join("bundle"));
        let arguments = [
            format!("--seed={seed}"),
            format!("--trace={}", trace.display()),
            format!("--bundle={}", bundle.display()),
            scenario.display().to_string(),
        ];
        let result = child_process::run(&arguments, None);
        let facts = TraceFacts::read(&trace).map_err(|_| result.last_line.clone())?;
        let outage_ms = facts.outage_ms.ok_or_else(|| result.last_line.clone())?;
        let from = EPOCH.0 / 1_000_000 + facts.probe_ms;
        let mut incident =
            Analysis::new(ClusterJournal::read(&[bundle])?).incident(Period::new(from, from + draft.length()));
        rename_nodes(&mut incident, |simulated| {
            let alias = facts.aliases.get(simulated);
            let real = draft.incident.nodes.iter().find(|node| Some(&draft.alias(&node.name)) == alias);
            real.map_or_else(|| format!("added-{simulated}"), |node| node.name.clone())
        });
        let real = &draft.incident.symptom;
        let has_errors = real.errors.as_ref().is_none_or(|real| {
            incident.errors.iter().any(|it| FaultKind::behind(it.failure) == FaultKind::behind(real.failure))
        });
        let shows_symptom = !facts.has_other_outage && incident.symptom.is_rollback == real.is_rollback && has_errors;
        Ok(Trial { seed, outage_ms, shows_symptom, violations: facts.violations, incident, result })
    }

    /// Runs the seeds at the same time.
    pub fn run_all(draft: &Draft<'_>, scenario: &Path, seeds: &[u64]) -> Vec<Result<Trial, String>> {
        std::thread::scope(|scope| {
            let threads: Vec<_> =
                seeds.iter().map(|seed| scope.spawn(move || Trial::run(draft, scenario, *seed))).collect();
            threads
                .into_iter()
                .map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
                .collect()
        })
    }
}

/// The driver's events in a trace.
#[derive(Default)]
struct TraceFacts {
    probe_ms: i64,
    /// The measurement of the last `expect-outage`.
    outage_ms: Option<i64>,
    has_other_outage: bool,
    /// The name in the scenario of each simulated node.
    aliases: BTreeMap<String, String>,
    violations: Vec<String>,
}

impl TraceFacts {
    fn read(path: &Path) -> std::io::Result<TraceFacts> {
        let mut facts = TraceFacts::default();
        for line in std::io::BufReader::new(std::fs::File::open(path)?).lines() {
            let line = line?;
            let Some((time, text)) = line.split_once("] world ") else { continue };
            match text.split(' ').collect::<Vec<&str>>().as_slice() {
                ["world", "probe"] => {
                    facts.probe_ms = time.trim_matches(['[', ' ']).parse::<i64>().unwrap_or(0) / 1_000_000
                }
                ["world", "outage", ms, ..] => facts.outage_ms = ms.parse().ok(),
                ["world", "named", alias, node] => drop(facts.aliases.insert(node.to_string(), alias.to_string())),
                ["violation", _, property, ..] if property.trim_end_matches(':') == EXPECTED_OUTAGE => {
                    facts.has_other_outage = true
                }
                ["violation", words @ ..] => facts.violations.push(words.join(" ")),
                _ => {}
            }
        }
        Ok(facts)
    }
}

fn rename_nodes(incident: &mut Incident, real_name: impl Fn(&str) -> String) {
    let mut names: Vec<&mut String> = incident.nodes.iter_mut().map(|node| &mut node.name).collect();
    names.extend(incident.faults.iter_mut().flat_map(|fault| &mut fault.nodes));
    names.extend(incident.symptom.node_outage.iter_mut().map(|(node, _)| node));
    names.extend(&mut incident.symptom.other_nodes);
    names.extend(incident.errors.iter_mut().chain(&mut incident.symptom.errors).flat_map(|errors| &mut errors.nodes));
    for (_, node, missing) in &mut incident.quorum_losses {
        names.push(node);
        names.extend(missing.iter_mut());
    }
    for name in names {
        *name = real_name(name.as_str());
    }
    incident.nodes.sort_by(|a, b| a.name.cmp(&b.name));
}
