//! The command `faults`: runs each dependency in each way of failing, and each way to cut links, and shows them as a table.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use crate::base::outcome::Violation;
use crate::failure_case::FailureCase;
use crate::incident::Analysis;
use crate::incident::cluster_journal::ClusterJournal;
use crate::program::child_process::RunResult;
use crate::scenario::cells::{Cell, VICTIMS};
use crate::scenario::cuts;
use crate::sweep::{self, MarkCoverage, Shard, SweepConfig, escape_xml};

#[derive(clap::Args)]
pub struct FaultListOptions {
    /// Run only the cases whose names begin like one of these, such as `fault+kms+` or `cut+5+`
    prefixes: Vec<String>,
    /// The seed of each case
    #[arg(long, default_value_t = 1)]
    seed: u32,
    /// Run only this part of the cases, such as 2/4
    #[arg(long, value_name = "PART/COUNT", default_value = "1/1")]
    shard: String,
    /// Print the names of the cases instead, each with the program that runs it
    #[arg(long)]
    list: bool,
    /// Write the results to this file in JUnit's XML format
    #[arg(long, value_name = "FILE")]
    pub junit: Option<PathBuf>,
    /// Write the table of the results to this file, as an HTML page without external parts
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Create a folder for each failure below this folder
    #[arg(long, value_name = "FOLDER", default_value = "failures")]
    into: PathBuf,
    /// Plant the bug with this name
    #[arg(long, value_name = "NAME")]
    pub mutant: Option<String>,
}

/// The cases that have run, each with its violation.
type Results = BTreeMap<String, Option<String>>;

/// Runs the command, and returns its exit code. `extra` are further arguments for each run.
pub fn run(options: FaultListOptions, jobs: usize, extra: Vec<String>) -> Result<i32, String> {
    let FaultListOptions { prefixes, seed, shard, list, junit, html, into, .. } = options;
    let shard: Shard = shard.parse().map_err(|error| format!("--shard {shard}: {error}"))?;
    let cells = Cell::all().map(|cell| (cell.to_string(), cell.dependency.is_simulated()));
    let mut cases: Vec<(String, bool)> = cells.chain(cuts::names().into_iter().map(|name| (name, true))).collect();
    if let Some(unknown) = prefixes.iter().find(|prefix| !cases.iter().any(|(name, _)| name.starts_with(*prefix))) {
        return Err(format!("no case has such a name: `{unknown}`; `holdfast-sim faults --list` shows all cases"));
    }
    cases.retain(|(name, _)| prefixes.is_empty() || prefixes.iter().any(|prefix| name.starts_with(prefix)));
    if list {
        cases.iter().for_each(|(name, is_simulated)| {
            println!("{name} holdfast-{}", if *is_simulated { "sim" } else { "chaos" })
        });
        return Ok(0);
    }
    let scenarios: Vec<String> =
        cases.into_iter().filter_map(|(name, is_simulated)| is_simulated.then_some(name)).collect();
    if scenarios.is_empty() {
        return Err("these cases need real processes: run each with `holdfast-chaos run NAME`".into());
    }
    let write_page = |text: &str| {
        html.iter().try_for_each(|path| {
            std::fs::write(path, text).map_err(|error| format!("--html {}: {error}", path.display()))
        })
    };
    write_page("")?;

    let results = Arc::new(Mutex::new(Results::new()));
    let (failures, arguments, seed) = (Arc::clone(&results), extra.clone(), u64::from(seed));
    let keep: Option<sweep::SaveFailure> = Some(Box::new(move |name: &str, seed: u64, run: &RunResult| {
        let violation = run.last_line.rsplit("VIOLATION ").next().map(String::from);
        failures.lock().unwrap_or_else(PoisonError::into_inner).insert(name.into(), violation);
        FailureCase::new(name, seed, arguments.clone()).write_folder(&into, run).map(|it| it.display().to_string())
    }));
    let (points, marks) = (Default::default(), MarkCoverage::default());
    let config = SweepConfig {
        scenarios,
        seeds: seed..seed + 1,
        lasts: None,
        jobs,
        twice: false,
        extra,
        keep,
        points,
        marks,
        shard,
        junit,
    };
    // A sweep that is refused takes no run, so that the page shows none as passed.
    let runs = sweep::shard_runs(&config).inspect(|(name, _)| {
        results.lock().unwrap_or_else(PoisonError::into_inner).insert(name.clone(), None);
        Cell::parse(name)
            .into_iter()
            .flat_map(Cell::exceptions)
            .for_each(|reason| println!("{name} promises less: {reason}"));
    });
    let code = sweep::sweep_runs(&config, runs, false);
    write_page(&render_page(&results.lock().unwrap_or_else(PoisonError::into_inner), seed))?;
    Ok(code)
}

/// Checks that the report from the journals alone names the broken part, if requests have failed.
pub fn check_report(cell: Cell, bundles: &[PathBuf]) -> Result<(), Violation> {
    let analysis = Analysis::new(ClusterJournal::read(bundles).map_err(Violation::harness)?);
    let incident = analysis.incident(analysis.period());
    let Some((errors, part)) = incident.errors.iter().find(|it| it.failure.is_server_error()).zip(cell.dependency.part)
    else {
        return Ok(());
    };
    match incident.dependencies.iter().any(|failure| failure.part == part.label()) {
        true => Ok(()),
        false => Err(Violation::liveness(
            "honest",
            format!("the journals do not name `{}`: {}", part.label(), errors.sentence(incident.journals_end)),
        )),
    }
}

fn render_page(results: &Results, seed: u64) -> String {
    let entry = |name: &str, exceptions: Vec<&str>| match results.get(name) {
        None => "<td class=\"other\">not run</td>".to_string(),
        Some(None) => format!("<td class=\"passed\">passed<small>{}</small></td>", exceptions.join("; ")),
        Some(Some(violation)) => format!(
            "<td class=\"failed\">failed<small>{}</small><code>holdfast-sim run {name} --seed {seed}</code></td>",
            escape_xml(violation)
        ),
    };
    let mut cells = String::new();
    for row in Cell::all().collect::<Vec<Cell>>().chunks(VICTIMS.len()) {
        let entries = row.iter().map(|cell| match cell.dependency.is_simulated() {
            true => entry(&cell.to_string(), cell.exceptions().collect()),
            false => format!("<td class=\"other\">needs real processes<code>holdfast-chaos run {cell}</code></td>"),
        });
        cells += &format!(
            "<tr><th>{}</th><th>{}</th>{}</tr>\n",
            row[0].dependency.name,
            row[0].failure.name(),
            entries.collect::<String>()
        );
    }
    let cuts: String =
        cuts::names().iter().map(|name| format!("<tr><th>{name}</th>{}</tr>\n", entry(name, Vec::new()))).collect();
    let summary = format!("{} of {} cases failed with seed {seed}.", results.values().flatten().count(), results.len());
    include_str!("fault_list.html").replace("{summary}", &summary).replace("{cuts}", &cuts).replace("{cells}", &cells)
}
