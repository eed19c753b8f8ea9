//! The cost of audit devices. Runs the same load on one Holdfast cluster without a device, with a file that is not synced,
//! with a file, and with a file and a socket whose receiver never reads. Each round has all of them.

use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::load::{self, RequestKind};
use crate::run_load_with_retry;

/// The loads, with their connections.
const LOADS: [(&str, RequestKind, usize); 4] = [
    ("writes", RequestKind::Write, 1),
    ("reads", RequestKind::Read, 1),
    ("writes", RequestKind::Write, CONNECTIONS),
    ("reads", RequestKind::Read, CONNECTIONS),
];

const CONNECTIONS: usize = 64;

/// Audit devices of each measurement, in the order of a round.
const WAYS: [&str; 4] = ["no device", "file with sync=none", "file", "file and a socket that hangs"];

/// Requests per second by load and devices, one value for each round.
pub struct AuditResults([[Vec<f64>; WAYS.len()]; LOADS.len()]);

/// Measures a cluster in this number of rounds. The audit log is written to `directory`.
pub async fn measure(
    cluster: &Cluster,
    directory: &Path,
    rounds: usize,
    time: Duration,
) -> Result<AuditResults, String> {
    let deaf = StalledListener::listen().map_err(|error| error.to_string())?;
    let log = directory.join("audit.log");
    let unsynced = json!({ "type": "file", "options": { "file_path": log, "sync": "none" } });
    let file = json!({ "type": "file", "options": { "file_path": log } });
    let socket = json!({ "type": "socket", "options": { "address": deaf.address, "write_timeout": "100ms" } });
    load::write_all_keys(cluster, cluster.active_node().await?, CONNECTIONS).await?;
    let mut figures = AuditResults(Default::default());
    for round in 0..rounds {
        for (load, (name, kind, connections)) in LOADS.into_iter().enumerate() {
            for (way, shown) in WAYS.into_iter().enumerate() {
                // A hanging socket matters only under load.
                if way == 3 && connections == 1 {
                    continue;
                }
                eprintln!("round {} of {rounds}: {name}, {connections} connections, {shown}", round + 1);
                match way {
                    0 => {}
                    1 => cluster.call_active("POST", "sys/audit/file", &unsynced).await?,
                    2 => {
                        cluster.call_active("DELETE", "sys/audit/file", &Value::Null).await?;
                        // Otherwise the first sync would write all entries of the previous measurement.
                        std::fs::remove_file(&log).map_err(|error| error.to_string())?;
                        cluster.call_active("POST", "sys/audit/file", &file).await?;
                    }
                    _ => {
                        cluster.call_active("POST", "sys/audit/socket", &socket).await?;
                        // Before the measurement, wait until the socket's buffers are full, after which the server
                        // seldom tries it.
                        run_load_with_retry(cluster, RequestKind::Write, CONNECTIONS, Duration::from_secs(8)).await?;
                    }
                }
                let outcome = run_load_with_retry(cluster, kind, connections, time).await?;
                figures.0[load][way].push(outcome.rate);
            }
            for device in ["socket", "file"] {
                cluster.call_active("DELETE", &format!("sys/audit/{device}"), &Value::Null).await?;
            }
        }
    }
    Ok(figures)
}

/// Returns the medians as text, with the loss compared to no device and to `sync=none`.
pub fn format_table(figures: &AuditResults) -> String {
    let mut text = String::from(
        "| load | connections | devices | per second | less than without a device | less than with sync=none |\n\
         |---|---|---|---|---|---|\n",
    );
    for ((name, _, connections), ways) in LOADS.into_iter().zip(&figures.0) {
        for (shown, rates) in WAYS.into_iter().zip(ways).filter(|(_, rates)| !rates.is_empty()) {
            // Compares values of the same round, because the speed of the machine varies.
            let [of_all, of_sync] = [&ways[0], &ways[1]]
                .map(|base| median(rates.iter().zip(base).map(|(with, without)| 100.0 * (1.0 - with / without))));
            let rate = median(rates.iter().copied());
            text.push_str(&format!(
                "| {name} | {connections} | {shown} | {rate:.0} | {of_all:.1} % | {of_sync:.1} % |\n"
            ));
        }
    }
    text
}

pub fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}

/// Accepts connections and never reads from them.
struct StalledListener {
    address: String,
    _taken: Arc<Mutex<Vec<TcpStream>>>,
}

impl StalledListener {
    fn listen() -> std::io::Result<StalledListener> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?.to_string();
        let taken = Arc::<Mutex<Vec<TcpStream>>>::default();
        let kept = Arc::clone(&taken);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                kept.lock().unwrap_or_else(PoisonError::into_inner).push(stream);
            }
        });
        Ok(StalledListener { address, _taken: taken })
    }
}
