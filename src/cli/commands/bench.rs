//! `operator bench`: the latency of syncs and commits on a disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

use super::exact_args;
use crate::cli::context::Context;
use crate::cli::output::{self, Format, wrap_text};
use crate::cli::progress::{self, Progress};
use crate::cli::{Failure, Outcome, table};
use crate::server::bench::{self, COMMIT_CRITICAL, COMMIT_WARNING, CommitMeasurement, Latencies, Options, Report};

const DURATION_MAX: Duration = Duration::from_secs(60);
const WRITERS_MAX: u64 = 1024;

/// Length of the bar of a bucket that has all samples.
const BAR_COLUMNS: usize = 50;

/// The printed quantiles: the column, the field of the JSON output, and the share of 1,000 samples.
const QUANTILES: [(&str, &str, usize); 5] = [
    ("p50", "p50_us", 500),
    ("p90", "p90_us", 900),
    ("p99", "p99_us", 990),
    ("p99.9", "p999_us", 999),
    ("Max", "max_us", 1000),
];

#[derive(Debug, clap::Args)]
pub struct Bench {
    /// The time for each of the seven measurements, at most 60s.
    #[arg(long, value_name = "duration", default_value = "3s", value_parser = crate::cli::args::parse_duration)]
    duration: Duration,
    /// Number of writers in the measurements with many writers, from 2 to 1024.
    #[arg(long, value_name = "int", default_value = "64", value_parser = crate::cli::args::parse_unsigned)]
    writers: u64,
    #[arg(value_name = "DIRECTORY")]
    args: Vec<String>,
}

pub async fn run(context: &Context, args: Bench) -> Outcome {
    let [directory] = exact_args::<1>(args.args)?;
    if args.duration.is_zero() || args.duration > DURATION_MAX {
        return Err(Failure::local(format!("-duration must be more than 0 and at most {}s", DURATION_MAX.as_secs())));
    }
    if !(2..=WRITERS_MAX).contains(&args.writers) {
        return Err(Failure::local(format!("-writers must be from 2 to {WRITERS_MAX}")));
    }
    let progress = Progress::default();
    progress.set_total(bench::MEASUREMENTS as u64);
    let counted = progress.clone();
    let options = Options {
        directory: directory.into(),
        duration: args.duration,
        writers: args.writers as usize,
        interrupted: install_interrupt_flag()?,
        on_measurement: Box::new(move || counted.add(1)),
    };
    let report =
        progress::with_progress_bar("Measuring the disk", &progress, bench::run(context.runtime.clone(), options))
            .await;
    let report = report.map_err(|error| Failure::local(error).context("Error measuring the disk"))?;
    if context.format != Format::Table {
        return output::print_structured(context, &to_json(&report));
    }
    output::print_line(&to_text(&report));
    Ok(0)
}

/// Returns a flag that the signals set which would otherwise end the process before it has removed its files.
fn install_interrupt_flag() -> Result<Arc<AtomicBool>, Failure> {
    let interrupted = Arc::new(AtomicBool::new(false));
    for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup(), SignalKind::quit()] {
        let mut signals =
            signal(kind).map_err(|error| Failure::local(format!("Error listening for signals: {error}")))?;
        let interrupted = Arc::clone(&interrupted);
        tokio::spawn(async move {
            signals.recv().await;
            interrupted.store(true, Ordering::Relaxed);
        });
    }
    Ok(interrupted)
}

/// Compares the disk with the thresholds. Returns a word for programs and a sentence for people.
fn verdict(report: &Report) -> (&'static str, String) {
    let p99 = report.verdict_measurement().map(|commits| commits.latencies.p99()).unwrap_or_default();
    let (warning, critical) = (COMMIT_WARNING.as_millis(), COMMIT_CRITICAL.as_millis());
    let (word, judgement, comparison) = if p99 > COMMIT_CRITICAL {
        ("critical", "too slow", format!("above the critical threshold of {critical} ms"))
    } else if p99 > COMMIT_WARNING {
        ("warning", "slow", format!("above the warning threshold of {warning} ms"))
    } else {
        ("ok", "fast enough", format!("within the warning threshold of {warning} ms"))
    };
    // A commit waits for three syncs at most. If it takes ten times as long as one, the disk is not the reason.
    let subject = match p99 > COMMIT_WARNING && p99 > report.syncs.p99() * 10 {
        true => format!("The disk syncs quickly, but this machine is {judgement}, probably because it is busy"),
        false => format!("This disk is {judgement}"),
    };
    let p99 = format_milliseconds(p99);
    let sentence = format!(
        "{subject}: on three nodes with one writer, 99 % of the commits took at most {p99} ms, which is {comparison} \
         for vault.raft.commitTime."
    );
    (word, sentence)
}

fn to_text(report: &Report) -> String {
    let mut header = vec!["Measurement", "Per second"];
    header.extend(QUANTILES.map(|(column, ..)| column));
    header.extend(["Mean", "Leader's sync", "Round trip"]);
    let row = |name: String, latencies: &Latencies, parts: &[Duration]| {
        let times = QUANTILES.map(|(.., per_mille)| latencies.quantile(per_mille));
        let times = times.into_iter().chain([latencies.mean()]).chain(parts.iter().copied()).map(format_milliseconds);
        [name, latencies.per_second().to_string()].into_iter().chain(times).collect::<Vec<String>>()
    };
    let mut rows = vec![row("disk sync".into(), &report.syncs, &[])];
    rows.extend(
        report.commits.iter().map(|it| row(measurement_title(it), &it.latencies, &[it.leader_sync, it.round_trip])),
    );
    let legend = format!(
        "Times are in milliseconds. A disk sync is a write of {} bytes with its fdatasync, and a commit stores {} bytes \
         through Raft. All nodes share this disk and these processors, and no network is between them.",
        bench::SYNC_BYTES,
        bench::VALUE_BYTES
    );
    let mut parts =
        vec![table::format_table(&header, &rows), wrap_text(&legend, 0), draw_histogram("disk sync", &report.syncs)];
    parts.extend(
        report.verdict_measurement().map(|commits| draw_histogram(&measurement_title(commits), &commits.latencies)),
    );
    parts.push(wrap_text(&verdict(report).1, 0));
    parts.join("\n\n")
}

fn measurement_title(commits: &CommitMeasurement) -> String {
    let counted = |count: usize, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    format!("{}, {}", counted(commits.nodes, "node"), counted(commits.writers, "writer"))
}

/// Draws the histogram from its first sample to its last.
fn draw_histogram(title: &str, latencies: &Latencies) -> String {
    let mut lines = vec![format!("Histogram: {title}")];
    let mut drawn = 0;
    for bucket in latencies.histogram().into_iter().skip_while(|bucket| bucket.count == 0) {
        let bound = bucket.bound.map_or("longer".to_string(), |bound| format!("<= {} ms", bound.as_secs_f64() * 1e3));
        let bar = "#".repeat((bucket.count * BAR_COLUMNS).div_ceil(latencies.count()));
        lines.push(format!("{bound:>12} {:>7} {bar}", bucket.count).trim_end().to_string());
        drawn += bucket.count;
        if drawn == latencies.count() {
            break;
        }
    }
    lines.join("\n")
}

fn format_milliseconds(time: Duration) -> String {
    format!("{:.2}", time.as_secs_f64() * 1e3)
}

fn to_json(report: &Report) -> Value {
    let commits = report.commits.iter().map(|commits| {
        let mut json = latencies_to_json(&commits.latencies);
        json["nodes"] = commits.nodes.into();
        json["writers"] = commits.writers.into();
        json["leader_sync_us"] = microseconds(commits.leader_sync).into();
        json["round_trip_us"] = microseconds(commits.round_trip).into();
        json
    });
    let (verdict, summary) = verdict(report);
    json!({
        "sync": latencies_to_json(&report.syncs),
        "commits": commits.collect::<Vec<Value>>(),
        "verdict": verdict,
        "summary": summary,
    })
}

fn latencies_to_json(latencies: &Latencies) -> Value {
    let buckets = latencies.histogram().into_iter();
    let buckets = buckets.map(|bucket| json!({ "up_to_us": bucket.bound.map(microseconds), "count": bucket.count }));
    let mut json = json!({
        "count": latencies.count(),
        "per_second": latencies.per_second(),
        "mean_us": microseconds(latencies.mean()),
        "histogram": buckets.collect::<Vec<Value>>(),
    });
    for (_, field, per_mille) in QUANTILES {
        json[field] = microseconds(latencies.quantile(per_mille)).into();
    }
    json
}

fn microseconds(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns 100 samples whose 99th percentile is `p99` microseconds.
    fn latencies(p99: u64) -> Latencies {
        let samples = [[400; 98].as_slice(), &[p99; 2]].concat();
        Latencies::new(samples.into_iter().map(Duration::from_micros).collect(), Duration::from_secs(1))
    }

    fn report(p99_of_three: u64) -> Report {
        let commits =
            [(1, 1, 900), (3, 1, p99_of_three), (3, 64, 900_000), (5, 64, 900_000)].map(|(nodes, writers, p99)| {
                let (leader_sync, round_trip) = (Duration::from_micros(210), Duration::from_micros(60));
                CommitMeasurement { nodes, writers, latencies: latencies(p99), leader_sync, round_trip }
            });
        Report { syncs: latencies(450), commits: commits.into() }
    }

    #[test]
    fn the_verdict_follows_three_nodes_with_one_writer() {
        let words = [25_000, 25_001, 100_000, 100_001].map(|p99| verdict(&report(p99)).0);
        assert_eq!(words, ["ok", "warning", "warning", "critical"]);
        assert!(verdict(&report(30_000)).1.contains("at most 30.00 ms, which is above the warning threshold of 25 ms"));
    }

    #[test]
    fn a_disk_is_blamed_only_if_its_syncs_are_slow() {
        assert!(verdict(&report(30_000)).1.starts_with("The disk syncs quickly, but this machine is slow"));
        assert!(verdict(&Report { syncs: latencies(12_000), ..report(30_000) }).1.starts_with("This disk is slow"));
    }

    #[test]
    fn a_histogram_is_drawn_from_its_first_sample_to_its_last() {
        let lines = [
            "Histogram: x".to_string(),
            format!("   <= 0.5 ms      98 {}", "#".repeat(49)),
            "     <= 1 ms       0".to_string(),
            "   <= 2.5 ms       2 #".to_string(),
        ];
        assert_eq!(draw_histogram("x", &latencies(2000)), lines.join("\n"));
    }

    #[test]
    fn the_table_has_a_row_for_each_measurement() {
        let text = to_text(&report(2000));
        let rows: Vec<String> =
            text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(rows[2], "disk sync 100 0.40 0.40 0.45 0.45 0.45 0.40");
        assert_eq!(rows[4], "3 nodes, 1 writer 100 0.40 0.40 2.00 2.00 2.00 0.43 0.21 0.06");
    }
}
