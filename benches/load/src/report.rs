//! The results of a run, as a table and as JSON.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use serde_json::{Value, json};

use crate::cold_start::ColdStartResults as ColdStart;
use crate::leases::LeaseResults as Leases;
use crate::load::{LoadResults, quantile};
use crate::scale::ScaleResults as Scale;

/// Results of the same load on both clusters, one directly after the other: rate, p50, p99 and CPU time.
pub struct Comparison(Vec<LoadSummary>);

#[derive(Clone, Copy)]
struct LoadSummary {
    rate: f64,
    p50: f64,
    p99: f64,
    cpu: f64,
}

impl Comparison {
    /// The first outcome is Holdfast's. The second one is OpenBao's, if it was measured.
    pub fn new(outcomes: Vec<LoadResults>) -> Comparison {
        let figures = |outcome: &LoadResults| LoadSummary {
            rate: outcome.rate,
            p50: micros(outcome.quantile(0.5)),
            p99: micros(outcome.quantile(0.99)),
            cpu: micros(outcome.cpu),
        };
        Comparison(outcomes.iter().map(figures).collect())
    }
}

/// All results.
pub struct Report {
    versions: Vec<String>,
    idle_memory: Vec<Vec<u64>>,
    /// Latencies of a small write with fdatasync.
    pub syncs: Vec<Duration>,
    /// Times without writes after a kill, for each cluster.
    pub gaps: [Vec<Duration>; 2],
    loads: BTreeMap<&'static str, Vec<Comparison>>,
}

type Column = (&'static str, fn(&LoadSummary) -> f64);

const COLUMNS: [Column; 4] =
    [("per second", |f| f.rate), ("p50 us", |f| f.p50), ("p99 us", |f| f.p99), ("CPU us a request", |f| f.cpu)];

impl Report {
    /// Creates an empty report for clusters with these versions and this memory before any load.
    pub fn new(versions: Vec<String>, idle_memory: Vec<Vec<u64>>) -> Report {
        Report { versions, idle_memory, syncs: Vec::new(), gaps: Default::default(), loads: BTreeMap::new() }
    }

    pub fn add(&mut self, name: &'static str, pair: Comparison) {
        self.loads.entry(name).or_default().push(pair);
    }

    /// Sorts the results.
    pub fn sort_results(&mut self) {
        self.syncs.sort();
        self.gaps.iter_mut().for_each(|gaps| gaps.sort());
    }

    /// Returns the results as a table.
    pub fn format_table(&self) -> String {
        let mut text = String::new();
        for version in &self.versions {
            let _ = writeln!(text, "{version}");
        }
        for (name, memory) in ["holdfast", "bao"].iter().zip(&self.idle_memory) {
            let megabytes: Vec<String> = memory.iter().map(|bytes| format!("{:.0}", *bytes as f64 / 1e6)).collect();
            let _ = writeln!(text, "resident memory before the load, {name}: {} MB", megabytes.join(", "));
        }
        let (p50, p99) = (micros(quantile(&self.syncs, 0.5)), micros(quantile(&self.syncs, 0.99)));
        let _ = writeln!(text, "write and fdatasync of 512 bytes on the same disk: p50 {p50:.0} us, p99 {p99:.0} us\n");
        let _ =
            writeln!(text, "{:<26} {:<18} {:>10} {:>10} {:>16}", "load", "figure", "holdfast", "bao", "holdfast / bao");
        for (name, pairs) in &self.loads {
            for (figure, of) in COLUMNS {
                let _ = writeln!(text, "{name:<26} {figure:<18} {}", format_row(pairs, of));
            }
        }
        if !self.gaps[0].is_empty() {
            let median = |gaps: &[Duration]| quantile(gaps, 0.5).as_secs_f64() * 1e3;
            let (ours, theirs) = (median(&self.gaps[0]), median(&self.gaps[1]));
            let _ = writeln!(
                text,
                "{:<26} {:<18} {ours:>10.0} {theirs:>10.0} {:>16.2}",
                "kill -9 of the active",
                "gap, median ms",
                ours / theirs
            );
        }
        text
    }

    /// Returns the results as JSON.
    pub fn to_json(&self) -> Value {
        let loads: serde_json::Map<String, Value> = self
            .loads
            .iter()
            .map(|(name, pairs)| {
                let figures = COLUMNS.iter().map(|(figure, of)| {
                    let sides = json!({
                        "holdfast": median(pairs.iter().map(|pair| of(&pair.0[0]))),
                        "bao": median(pairs.iter().filter_map(|pair| pair.0.get(1).map(of))),
                        "ratio": ratio(pairs, *of),
                    });
                    (figure.to_string(), sides)
                });
                (name.to_string(), Value::Object(figures.collect()))
            })
            .collect();
        let milliseconds = |gaps: &[Duration]| gaps.iter().map(|gap| gap.as_secs_f64() * 1e3).collect::<Vec<_>>();
        json!({
            "versions": self.versions,
            "idle_memory_bytes": self.idle_memory,
            "fdatasync_us": {
                "p50": micros(quantile(&self.syncs, 0.5)),
                "p99": micros(quantile(&self.syncs, 0.99)),
            },
            "loads": loads,
            "gap_after_kill_ms": { "holdfast": milliseconds(&self.gaps[0]), "bao": milliseconds(&self.gaps[1]) },
        })
    }
}

/// Returns the results of a cold start as a table or JSON.
pub fn format_cold_start(outcome: &ColdStart, json: bool) -> String {
    let megabytes = |bytes: u64| (bytes as f64 / 1e6).round();
    let milliseconds = |duration: Duration| (duration.as_secs_f64() * 1e4).round() / 10.0;
    let figures = [
        ("values written, MB", json!(megabytes(outcome.filled))),
        ("data of a node on disk, MB", json!(megabytes(outcome.data))),
        ("largest log seen, MB", json!(megabytes(outcome.log_peak))),
        ("start of all processes to first read, ms", json!(milliseconds(outcome.until_read))),
        ("last unseal to first read, ms", json!(milliseconds(outcome.read_after_unseal))),
        ("last unseal to first write, ms", json!(milliseconds(outcome.write_after_unseal))),
        (
            "resident memory of each node, MB",
            json!(outcome.memory.iter().map(|bytes| megabytes(*bytes)).collect::<Vec<_>>()),
        ),
    ];
    format_values(&figures, json)
}

/// Returns the results with many secrets and tokens as a table or JSON.
pub fn format_scale(figures: &Scale, json: bool) -> String {
    let round = |value: f64| json!((value * 100.0).round() / 100.0);
    let (few, many) = (micros(figures.few.quantile(0.5)), micros(figures.many.quantile(0.5)));
    let (before, during) = (micros(figures.before.quantile(0.99)), micros(figures.during.quantile(0.99)));
    let figures = [
        ("write p50 with 10,000 secrets, us", round(few)),
        ("secrets", json!(figures.keys)),
        ("write p50 with all of them, us", round(many)),
        ("ratio", round(many / few)),
        ("names in the large folder", json!(figures.names)),
        ("listing of it, ms", round(micros(figures.listing) / 1e3)),
        ("tokens, children of one", json!(figures.tokens)),
        ("tokens made a second, 16 connections", round(figures.token_rate)),
        ("resident bytes a token", round(figures.bytes_a_token)),
        ("gap after kill -9 with nothing stored, ms", round(micros(figures.gap_before) / 1e3)),
        ("gap after kill -9 with all of it, ms", round(micros(figures.gap_with) / 1e3)),
        ("read p99 before the parent is revoked, us", round(before)),
        ("read p99 while its children go, us", round(during)),
        ("ratio of the p99", round(during / before)),
    ];
    format_values(&figures, json)
}

/// Returns the results with many leases as a table or JSON.
pub fn format_leases(figures: &Leases, json: bool) -> String {
    let round = |value: f64| json!((value * 100.0).round() / 100.0);
    let (before, during) = (micros(figures.before.quantile(0.99)), micros(figures.during.quantile(0.99)));
    let figures = [
        ("leases", json!(figures.leases)),
        ("leases made a second, 16 connections", round(figures.rate)),
        ("resident bytes a lease", round(figures.bytes_a_lease)),
        ("gap after kill -9 without leases, ms", round(micros(figures.gap_before) / 1e3)),
        ("gap after kill -9 with all of them, ms", round(micros(figures.gap_with) / 1e3)),
        ("read p99 before they are revoked, us", round(before)),
        ("read p99 while they are revoked, us", round(during)),
        ("ratio of the p99", round(during / before)),
        ("leases revoked a second by prefix", round(figures.revoked_rate)),
        ("leases revoked a second by the other server", figures.their_revoked_rate.map_or(Value::Null, round)),
    ];
    format_values(&figures, json)
}

fn format_values(figures: &[(&str, Value)], json: bool) -> String {
    match json {
        true => figures.iter().map(|(name, value)| ((*name).to_string(), value.clone())).collect::<Value>().to_string(),
        false => figures.iter().map(|(name, value)| format!("{name:<44} {value}\n")).collect(),
    }
}

fn format_row(pairs: &[Comparison], of: fn(&LoadSummary) -> f64) -> String {
    let ours = median(pairs.iter().map(|pair| of(&pair.0[0])));
    let theirs = median(pairs.iter().filter_map(|pair| pair.0.get(1).map(of)));
    let show = |value: Option<f64>, digits: usize| value.map_or("-".to_string(), |value| format!("{value:.digits$}"));
    format!("{:>10} {:>10} {:>16}", show(ours, 0), show(theirs, 0), show(ratio(pairs, of), 2))
}

fn ratio(pairs: &[Comparison], of: fn(&LoadSummary) -> f64) -> Option<f64> {
    median(pairs.iter().filter_map(|pair| Some(of(&pair.0[0]) / of(pair.0.get(1)?))))
}

fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}

fn micros(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e6
}
