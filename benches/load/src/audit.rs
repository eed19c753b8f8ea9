//! The cost of audit devices. Runs the same load on one Holdfast cluster without a device, with a file, and with a file
//! and a socket whose receiver never reads. Each round has all three.

use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::load::{self, RequestKind};
use crate::run_load_with_retry;

/// The loads, and the largest accepted loss of throughput with a file.
const LOADS: [(&str, RequestKind, f64); 2] = [("writes", RequestKind::Write, 0.15), ("reads", RequestKind::Read, 0.25)];

const CONNECTIONS: usize = 64;

/// Audit devices of each measurement, in the order of a round.
const WAYS: [&str; 3] = ["no device", "file", "file and a socket that hangs"];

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
    let file = json!({ "type": "file", "options": { "file_path": directory.join("audit.log") } });
    let socket = json!({ "type": "socket", "options": { "address": deaf.address, "write_timeout": "100ms" } });
    load::write_all_keys(cluster, cluster.active_node().await?, CONNECTIONS).await?;
    let mut figures = AuditResults(Default::default());
    for round in 0..rounds {
        for (load, (name, kind, _)) in LOADS.into_iter().enumerate() {
            for (way, shown) in WAYS.into_iter().enumerate() {
                eprintln!("round {} of {rounds}: {name}, {shown}", round + 1);
                match way {
                    0 => {}
                    1 => cluster.call_active("POST", "sys/audit/file", &file).await?,
                    _ => {
                        cluster.call_active("POST", "sys/audit/socket", &socket).await?;
                        // Before the measurement, wait until the socket's buffers are full, after which the server
                        // seldom tries it.
                        run_load_with_retry(cluster, RequestKind::Write, CONNECTIONS, Duration::from_secs(8)).await?;
                    }
                }
                let outcome = run_load_with_retry(cluster, kind, CONNECTIONS, time).await?;
                figures.0[load][way].push(outcome.rate);
            }
            for device in ["socket", "file"] {
                cluster.call_active("DELETE", &format!("sys/audit/{device}"), &Value::Null).await?;
            }
        }
    }
    Ok(figures)
}

/// Returns the medians as text, with the loss compared to no device.
pub fn format_table(figures: &AuditResults) -> String {
    let mut text =
        String::from("| load, 64 connections | devices | per second | less | at most |\n|---|---|---|---|---|\n");
    for ((name, _, most), ways) in LOADS.into_iter().zip(&figures.0) {
        for (shown, rates) in WAYS.into_iter().zip(ways) {
            // Compares values of the same round, because the speed of the machine varies.
            let lost = median(rates.iter().zip(&ways[0]).map(|(with, without)| 100.0 * (1.0 - with / without)));
            text.push_str(&format!(
                "| {name} | {shown} | {:.0} | {lost:.1} % | {:.0} % |\n",
                median(rates.iter().copied()),
                most * 100.0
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
