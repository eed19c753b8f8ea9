//! The results of a run, as a table and as JSON.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use serde_json::{Value, json};

use crate::audit::median;
use crate::cluster::Cluster;
use crate::cold_start::ColdStartResults as ColdStart;
use crate::leases::LeaseResults as Leases;
use crate::load::{LoadResults, quantile};
use crate::scale::ScaleResults as Scale;

/// Results of the same load on all clusters, one directly after the other.
pub struct Comparison(Vec<LoadSummary>);

#[derive(Clone, Copy)]
struct LoadSummary {
    rate: f64,
    p50: f64,
    p99: f64,
    cpu: f64,
    switches: f64,
}

impl Comparison {
    /// The outcomes are in the order of [`Report::servers`].
    pub fn new(outcomes: Vec<LoadResults>) -> Comparison {
        let figures = |outcome: &LoadResults| LoadSummary {
            rate: outcome.rate,
            p50: micros(outcome.quantile(0.5)),
            p99: micros(outcome.quantile(0.99)),
            cpu: micros(outcome.cpu),
            switches: outcome.switches,
        };
        Comparison(outcomes.iter().map(figures).collect())
    }
}

/// All results.
pub struct Report {
    /// Holdfast is the first.
    pub servers: Vec<ServerResults>,
    /// Latencies of a small write with fdatasync.
    pub syncs: Vec<Duration>,
    loads: BTreeMap<&'static str, Vec<Comparison>>,
}

/// The results of one cluster that belong to no single load.
pub struct ServerResults {
    name: &'static str,
    version: String,
    /// Resident bytes of each node before the loads.
    idle_memory: Vec<u64>,
    /// Resident bytes of each node after the loads.
    pub loaded_memory: Vec<u64>,
    /// Times without writes after a kill.
    pub gaps: Vec<Duration>,
}

type Column = (&'static str, fn(&LoadSummary) -> f64);

const COLUMNS: [Column; 5] = [
    ("per second", |f| f.rate),
    ("p50 us", |f| f.p50),
    ("p99 us", |f| f.p99),
    ("CPU us a request", |f| f.cpu),
    ("switches a request", |f| f.switches),
];

impl Report {
    /// Creates an empty report for clusters that have had no load yet.
    pub fn new(clusters: &[Cluster]) -> Result<Report, String> {
        let mut servers = Vec::new();
        for cluster in clusters {
            let (name, version, idle_memory) = (cluster.name, cluster.version()?, cluster.resident_bytes_per_node());
            servers.push(ServerResults { name, version, idle_memory, loaded_memory: Vec::new(), gaps: Vec::new() });
        }
        Ok(Report { servers, syncs: Vec::new(), loads: BTreeMap::new() })
    }

    pub fn add(&mut self, name: &'static str, round: Comparison) {
        self.loads.entry(name).or_default().push(round);
    }

    /// Sorts the results.
    pub fn sort_results(&mut self) {
        self.syncs.sort();
        self.servers.iter_mut().for_each(|server| server.gaps.sort());
    }

    /// Returns the results as a table.
    pub fn format_table(&self) -> String {
        let mut text = String::new();
        let megabytes = |nodes: &[u64]| nodes.iter().map(|bytes| bytes / 1_000_000).collect::<Vec<_>>();
        for ServerResults { name, version, idle_memory, loaded_memory, .. } in &self.servers {
            let (before, after) = (megabytes(idle_memory), megabytes(loaded_memory));
            let _ =
                writeln!(text, "{name}: {version}\n  resident MB before the loads {before:?}, after them {after:?}");
        }
        let (p50, p99) = (micros(quantile(&self.syncs, 0.5)), micros(quantile(&self.syncs, 0.99)));
        let _ = writeln!(text, "write and fdatasync of 512 bytes on the same disk: p50 {p50:.0} us, p99 {p99:.0} us\n");
        let _ = write!(text, "{:<26} {:<18} {:>10}", "load", "figure", "holdfast");
        for peer in &self.servers[1..] {
            let _ = write!(text, " {:>10} {:>6}", peer.name, "ratio");
        }
        for (name, rounds) in &self.loads {
            for (figure, of) in COLUMNS {
                self.write_row(&mut text, name, figure, |server| median_and_ratio(rounds, of, server));
            }
        }
        if !self.servers[0].gaps.is_empty() {
            let gap = |server: usize| micros(quantile(&self.servers[server].gaps, 0.5)) / 1e3;
            let figures = |server| (gap(server), gap(0) / gap(server));
            self.write_row(&mut text, "kill -9 of the active", "gap, median ms", figures);
        }
        text + "\n"
    }

    /// `figures` returns the value of a server, and the ratio of Holdfast's value to it.
    fn write_row(&self, text: &mut String, load: &str, figure: &str, figures: impl Fn(usize) -> (f64, f64)) {
        let _ = write!(text, "\n{load:<26} {figure:<18} {:>10.1}", figures(0).0);
        for (value, ratio) in (1..self.servers.len()).map(&figures) {
            let _ = write!(text, " {value:>10.1} {ratio:>6.2}");
        }
    }

    /// Returns the results as JSON. `ratio` compares Holdfast with OpenBao, and `ratio_NAME` with another server.
    pub fn to_json(&self) -> Value {
        let figure = |rounds: &[Comparison], of| {
            let mut sides = json!({ "bao": null, "ratio": null });
            for (at, ServerResults { name, .. }) in self.servers.iter().enumerate() {
                let (value, ratio) = median_and_ratio(rounds, of, at);
                sides[name] = json!(value);
                match *name {
                    "holdfast" => {}
                    "bao" => sides["ratio"] = json!(ratio),
                    _ => sides[format!("ratio_{name}")] = json!(ratio),
                }
            }
            sides
        };
        let load = |rounds| COLUMNS.iter().map(|(name, of)| (*name, figure(rounds, *of))).collect::<Value>();
        let gaps = |server: &ServerResults| server.gaps.iter().map(|gap| micros(*gap) / 1e3).collect::<Value>();
        let servers = || self.servers.iter();
        json!({
            "versions": servers().map(|server| &server.version).collect::<Vec<_>>(),
            "idle_memory_bytes": servers().map(|server| &server.idle_memory).collect::<Vec<_>>(),
            "loaded_memory_bytes": servers().map(|server| &server.loaded_memory).collect::<Vec<_>>(),
            "fdatasync_us": {
                "p50": micros(quantile(&self.syncs, 0.5)),
                "p99": micros(quantile(&self.syncs, 0.99)),
            },
            "loads": self.loads.iter().map(|(name, rounds)| (*name, load(rounds))).collect::<Value>(),
            "gap_after_kill_ms": servers().map(|server| (server.name, gaps(server))).collect::<Value>(),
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

/// Returns the median of a server's figure, and the median ratio of Holdfast's figure to it.
fn median_and_ratio(rounds: &[Comparison], of: fn(&LoadSummary) -> f64, server: usize) -> (f64, f64) {
    let ratios = rounds.iter().map(|round| of(&round.0[0]) / of(&round.0[server]));
    (median(rounds.iter().map(|round| of(&round.0[server]))), median(ratios))
}

fn micros(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e6
}
