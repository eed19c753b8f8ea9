//! The command `reproduce`: tells an incident, drafts its scenario, searches for a seed with the same symptom, and
//! compares other configurations.

mod draft;
mod fault_steps;
mod page;
mod trial;

use std::path::{Path, PathBuf};

use holdfast_base::runtime::UnixTime;
use holdfast_base::time;
use serde::Serialize;

use crate::failure_case::FailureCase;
use crate::incident::cluster_journal::ClusterJournal;
use crate::incident::errors::ErrorPeriod;
use crate::incident::period::{Period, format_length, format_time, percentile};
use crate::incident::symptom::{OUTAGE_MIN, Symptom};
use crate::incident::{Analysis, Incident};
use draft::{Draft, Variant};
use trial::Trial;

/// Exit code if no seed shows the symptom, or if the symptom does not depend on the faults.
const NOT_REPRODUCED: i32 = 1;
/// Number of seeds after which the search is content with any match, and no longer looks for a close one.
const PATIENCE: u64 = 6;
/// The seeds of each other configuration.
const ALTERNATIVE_SEEDS: [u64; 3] = [1, 2, 3];
const DATE: &str = "%Y-%m-%d %H:%M:%S UTC";

#[derive(clap::Args)]
pub struct ReproduceOptions {
    /// Files of `holdfast operator incident`: one of the cluster, or one of each machine
    #[arg(required = true, value_name = "BUNDLE")]
    bundles: Vec<PathBuf>,
    /// Number of the incident in the printed list, instead of the latest outage
    #[arg(long, value_name = "N", conflicts_with = "from")]
    incident: Option<usize>,
    /// Reproduce the time from here, such as 2026-03-23T02:10:00Z
    #[arg(long, value_name = "TIME", requires = "to", value_parser = time::parse)]
    from: Option<UnixTime>,
    /// End of that time
    #[arg(long, value_name = "TIME", requires = "from", value_parser = time::parse)]
    to: Option<UnixTime>,
    /// Number of seeds to try at most
    #[arg(long, value_name = "N", default_value_t = 40, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    seeds: u64,
    /// Folder for the results, instead of incident-DATE-TIME; the files of an earlier run are replaced
    #[arg(long, value_name = "FOLDER")]
    into: Option<PathBuf>,
    /// Tell the incident and write its scenario, but run nothing
    #[arg(long)]
    draft_only: bool,
    /// Do not compare other configurations
    #[arg(long)]
    no_alternatives: bool,
    /// Print the whole story, instead of what fits on one screen
    #[arg(long)]
    all: bool,
}

/// The content of `report.json` and of the page.
#[derive(Serialize)]
struct Report<'a> {
    real: &'a Incident,
    is_reproduced: bool,
    verdict: String,
    /// The run that came closest to the symptom.
    simulated: Option<Trial>,
    without_faults: Option<Trial>,
    alternatives: Vec<Alternative>,
}

#[derive(Serialize)]
struct Alternative {
    scenario: &'static str,
    outages_ms: Vec<i64>,
    sentence: String,
}

/// Runs the command with `jobs` simulations at the same time, and returns its exit code.
pub fn reproduce(options: &ReproduceOptions, jobs: usize) -> Result<i32, String> {
    let analysis = Analysis::new(ClusterJournal::read(&options.bundles)?);
    let Some(period) = choose_period(&analysis, options)? else {
        let Period { from, to } = analysis.period();
        let span = format!("from {} to {}", format_time(from, DATE), format_time(to, DATE));
        match analysis.symptom(analysis.period()).doubt {
            None => println!("The journals show no fault and no outage {span}."),
            Some(doubt) => {
                println!("The journals show no fault and no unusual errors {span}, but that is no proof:\n  {doubt}")
            }
        }
        return Ok(0);
    };
    let incident = analysis.incident(period);
    let shorten = |mut lines: Vec<String>, most: usize| {
        if !options.all && lines.len() > most {
            let rest = lines.drain(most - 1..).count();
            lines.push(format!("({rest} more lines with --all)"));
        }
        lines
    };
    print_section("What clients saw", shorten(incident.client_sentences(), 9));
    let failures =
        incident.failed_dependencies().map(|it| format!("{}  {}", format_clock(it.period.from), it.sentence()));
    print_section("What failed", shorten(failures.collect(), 4));
    // The last changes matter most.
    let changes = incident.earlier_changes().iter().rev().map(|it| format!("{}  {}", format_clock(it.at), it.sentence));
    print_section(
        "What changed before",
        shorten(changes.collect(), 4).into_iter().rev().chain(incident.cause_sentence()).collect(),
    );
    let lines = incident.sentences().into_iter().map(|(at, text)| format!("{}  {text}", format_clock(at)));
    print_section(&format!("What happened from {}", format_time(period.from, DATE)), shorten(lines.collect(), 12));
    let draft = Draft::new(&incident)?;
    print_section("Guesses", shorten(draft.guesses(), 3));
    let folder = options.into.clone().unwrap_or_else(|| format_time(period.from, "incident-%Y%m%d-%H%M%S").into());
    std::fs::create_dir_all(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    let scenario = write_scenario(&draft, Variant::Original, &folder)?;
    let mut files = vec![format!("scenario: {}", scenario.display())];
    let worst = incident.failed_dependencies().max_by_key(|it| (it.hits_requests(), it.period.length()));
    if let Some(cell) = worst.and_then(|it| it.cell(incident.leader_at(it.period.from))) {
        files.push(format!("cell:     {}", write_file(&folder, &format!("{cell}.toml"), &cell.to_toml())?.display()));
    }
    let mut report = Report {
        real: &incident,
        is_reproduced: false,
        verdict: "No seed was run.".into(),
        simulated: None,
        without_faults: None,
        alternatives: Vec::new(),
    };
    if !options.draft_only {
        match draft.has_cause() {
            true => report.judge(&draft, search(&draft, &scenario, options.seeds, jobs), &folder)?,
            false => report.verdict = "Not reproduced: the journals show no fault that a step can repeat.".into(),
        }
        print_section("Result", vec![report.verdict.clone()]);
    }
    if let Some(trial) = &report.simulated {
        print_section("The simulated run also violated", trial.violations.clone());
        let case = FailureCase::new(&scenario.display().to_string(), trial.seed, Vec::new());
        files.push(format!("replay:   holdfast-sim replay {}", case.write_folder(&folder, &trial.result)?.display()));
        if report.is_reproduced && !options.no_alternatives && incident.symptom.period().is_some() {
            report.alternatives = compare(&draft, trial, &folder, jobs);
        }
    }
    print_section("What would have helped", report.alternatives.iter().map(|it| it.sentence.clone()).collect());
    write_file(&folder, "report.json", &serde_json::to_string_pretty(&report).map_err(|error| error.to_string())?)?;
    files.push(format!(
        "page:     {}",
        write_file(&folder, "comparison.html", &page::render(&draft, &report))?.display()
    ));
    println!("{}", files.join("\n"));
    Ok(if report.is_reproduced || options.draft_only { 0 } else { NOT_REPRODUCED })
}

fn choose_period(analysis: &Analysis, options: &ReproduceOptions) -> Result<Option<Period>, String> {
    if let Some((from, to)) = options.from.zip(options.to) {
        let all = analysis.period();
        let period = Period::new(from.0 / 1_000_000, to.0 / 1_000_000).intersect(all).filter(|it| it.length() > 0);
        let (first, last) = (format_time(all.from, DATE), format_time(all.to, DATE));
        return period
            .map(Some)
            .ok_or_else(|| format!("--from and --to: expected a period between {first} and {last}"));
    }
    let periods = analysis.incident_periods();
    let symptoms: Vec<Symptom> = periods.iter().map(|period| analysis.symptom(*period)).collect();
    let chosen = match options.incident {
        Some(number) if (1..=periods.len()).contains(&number) => Some(number - 1),
        Some(number) => {
            return Err(format!("--incident {number}: the number of incidents in the journals is {}", periods.len()));
        }
        None => (0..periods.len()).max_by_key(|index| {
            let symptom = &symptoms[*index];
            let is_total = symptom.errors.as_ref().is_some_and(ErrorPeriod::is_total);
            (
                symptom.is_known(),
                is_total || analysis.has_major_fault(periods[*index]),
                is_total || symptom.outage.is_some() || symptom.is_rollback,
                !symptom.is_harmless(),
            )
        }),
    };
    if periods.len() > 1 {
        let lines = periods.iter().zip(&symptoms).enumerate().map(|(index, (period, symptom))| {
            let mark = if Some(index) == chosen { '*' } else { ' ' };
            format!(
                "{mark}{:>3}  {}  {}",
                index + 1,
                format_time(period.from, DATE),
                symptom.sentence(analysis.period().to)
            )
        });
        print_section("Incidents (choose another with --incident N)", lines.collect());
    }
    Ok(chosen.map(|index| periods[index]))
}

/// Returns the run that came closest to the symptom. The result does not depend on `jobs`. The error is that of the last
/// seed, if none reached the end of the steps.
fn search(draft: &Draft<'_>, scenario: &Path, seeds: u64, jobs: usize) -> Result<Trial, String> {
    let distance = |trial: &Trial| (!trial.shows_symptom, (trial.outage_ms - draft.expected_outage()).abs());
    let (mut best, mut last_error): (Option<Trial>, String) = (None, String::new());
    let mut outages = Vec::new();
    'search: for batch in (1..=seeds).collect::<Vec<u64>>().chunks(jobs.max(1)) {
        for (seed, result) in batch.iter().zip(Trial::run_all(draft, scenario, batch)) {
            match result {
                Ok(trial) => {
                    eprintln!("seed {seed}: the longest time without a write is {}", format_length(trial.outage_ms));
                    outages.push(trial.outage_ms);
                    best = best.into_iter().chain([trial]).min_by_key(distance);
                }
                Err(error) => {
                    eprintln!("seed {seed} did not finish the steps: {error}");
                    last_error = error;
                }
            }
            let is_enough =
                |best: &Trial| best.shows_symptom && (distance(best).1 <= draft.tolerance() / 2 || *seed >= PATIENCE);
            // If all seeds give the same outage, further ones will too.
            let [shortest, _, longest] = spread(&outages);
            let is_hopeless = |best: &Trial| {
                outages.len() as u64 >= PATIENCE && 2 * (longest - shortest) < distance(best).1 - draft.tolerance()
            };
            if best.as_ref().is_some_and(|best| is_enough(best) || is_hopeless(best)) {
                break 'search;
            }
        }
    }
    best.ok_or(last_error)
}

impl Report<'_> {
    /// Takes the result of the search, and checks that the symptom disappears without the faults.
    fn judge(&mut self, draft: &Draft<'_>, found: Result<Trial, String>, folder: &Path) -> Result<(), String> {
        let trial = match found {
            Ok(trial) => trial,
            Err(error) => {
                self.verdict = format!("Not reproduced: no seed finished the steps. The last run ended with: {error}");
                return Ok(());
            }
        };
        let (seed, outage, expected) =
            (trial.seed, format_length(trial.outage_ms), format_length(draft.expected_outage()));
        self.is_reproduced = trial.shows_symptom;
        self.verdict = if !trial.shows_symptom {
            format!(
                "Not reproduced: no seed shows the symptom. Seed {seed} came closest, with an outage of {outage} instead of {expected} ({} would match).",
                format_spread(&draft.matching_outages())
            )
        } else if self.real.symptom.is_harmless() {
            format!("The same steps are harmless with seed {seed} too: writes pause for at most {outage}.")
        } else if !self.real.symptom.is_known() {
            format!("With seed {seed}, the same faults pause the writes for at most {outage}.")
        } else {
            let control = Trial::run(draft, &write_scenario(draft, Variant::WithoutFaults, folder)?, seed)?;
            // The range of a short outage begins near zero, so a run without faults may be in it.
            self.is_reproduced = !control.shows_symptom || control.outage_ms * 2 < trial.outage_ms;
            self.without_faults = Some(control);
            let effect = match self.real.symptom.period() {
                Some(_) => format!("the outage lasts {outage} (expected: {expected})"),
                None if self.real.symptom.errors.is_some() => "clients get the same errors".to_string(),
                None => format!("the data goes back, and writes pause for at most {outage}"),
            };
            match self.is_reproduced {
                true => format!("Reproduced with seed {seed}: {effect}. Without the faults, the symptom disappears."),
                false => format!("Not reproduced: seed {seed} shows the symptom even without the faults."),
            }
        };
        self.simulated = Some(trial);
        Ok(())
    }
}

/// Runs the incident with each other configuration. `found` is the matching run with the real one.
fn compare(draft: &Draft<'_>, found: &Trial, folder: &Path, jobs: usize) -> Vec<Alternative> {
    let measure = |variant: Variant| -> Result<Vec<i64>, String> {
        let scenario = write_scenario(draft, variant, folder)?;
        let trials = ALTERNATIVE_SEEDS.chunks(jobs.max(1)).flat_map(|seeds| Trial::run_all(draft, &scenario, seeds));
        trials.map(|trial| trial.map(|trial| trial.outage_ms)).collect()
    };
    // If the search passed over seeds, the outage depends on luck, which must not count for or against a configuration.
    let mut original = if found.seed > 1 { measure(Variant::Original).unwrap_or_default() } else { Vec::new() };
    original.push(found.outage_ms);
    let [shortest, _, longest] = spread(&original);
    let mut alternatives = Vec::new();
    for variant in draft.alternatives() {
        let outages = measure(variant);
        let result = match &outages {
            Err(error) => format!("unknown, because a run ended with: {error}"),
            Ok(outages) => {
                let judgement = match spread(outages) {
                    [_, _, most] if most < OUTAGE_MIN.min(shortest / 2) => "no outage",
                    [_, median, _] if median < shortest - draft.tolerance() => "a shorter outage",
                    [_, median, _] if median > longest + draft.tolerance() => "a longer outage",
                    _ => "about the same outage",
                };
                format!(
                    "{judgement} ({} without a write, instead of {}).",
                    format_spread(outages),
                    format_spread(&original)
                )
            }
        };
        let sentence = format!("With {}: {result}", variant.title());
        alternatives.push(Alternative { scenario: variant.name(), outages_ms: outages.unwrap_or_default(), sentence });
    }
    alternatives
}

/// Returns the shortest, the median and the longest outage.
fn spread(outages: &[i64]) -> [i64; 3] {
    [0, 50, 99].map(|percent| percentile(outages.to_vec(), percent).unwrap_or(0))
}

fn format_spread(outages: &[i64]) -> String {
    let [least, _, most] = spread(outages).map(format_length);
    if least == most { most } else { format!("{least} to {most}") }
}

fn write_scenario(draft: &Draft<'_>, variant: Variant, folder: &Path) -> Result<PathBuf, String> {
    let (file, text) = (format!("{}.toml", variant.name()), draft.to_toml(variant));
    let path = write_file(folder, &file, &text)?;
    crate::scenario::parse(&file, &text).map_err(|error| format!("the drafted scenario is invalid: {error}"))?;
    Ok(path)
}

fn write_file(folder: &Path, name: &str, text: &str) -> Result<PathBuf, String> {
    let path = folder.join(name);
    std::fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(path)
}

fn print_section(title: &str, lines: Vec<String>) {
    if !lines.is_empty() {
        println!("{title}:\n  {}\n", lines.join("\n  "));
    }
}

/// Returns the time of day, with tenths of a second.
fn format_clock(at: i64) -> String {
    format!("{}.{}", format_time(at, "%H:%M:%S"), at.rem_euclid(1000) / 100)
}
