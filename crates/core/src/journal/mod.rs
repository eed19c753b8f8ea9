//! The flight recorder: a bounded journal of typed events on each node, from which an outage can be reconstructed.
//!
//! | file | purpose |
//! |---|---|
//! | `event.rs` | the records |
//! | `counters.rs` | the counters that requests increment |
//! | `outcomes.rs` | the times of clients' errors, and the metrics on them |
//! | `recorder.rs` | the records that are not on disk yet, and the measurements of the current minute |
//! | `sampler.rs` | compares the node's state four times a second, and records the changes |
//! | `dependencies.rs` | records the failures of disks and other services |
//! | `failed_starts.rs` | the records of processes that could not start |
//! | `peers.rs` | measures round trips and clocks, and fetches the journals of other members |
//! | `writer.rs` | the only tasks that wait for the disk |
//! | `file.rs` | the format on disk |
//! | `bundle.rs` | the format in which operators collect journals |
//! | `data_age.rs` | the last time at which a node had a leader |

pub mod bundle;
pub mod counters;
pub mod data_age;
mod dependencies;
pub mod event;
pub mod failed_starts;
pub mod file;
mod outcomes;
pub(crate) mod peers;
pub mod recorder;
mod sampler;
#[cfg(test)]
mod tests;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;

use self::event::{Event, NodeDescription};
use self::recorder::{Recorder, millis};
use crate::Core;

/// Time that a stopping node waits for the disk to take the last records.
const STOP_WAIT: Duration = Duration::from_secs(1);

/// The running tasks of a node's journal.
pub struct JournalTasks {
    recorder: Arc<Recorder>,
    writer: JoinHandle<()>,
    observers: [JoinHandle<()>; 2],
}

impl JournalTasks {
    /// Starts the journal. Raft runs, so the data directory is checked and locked. A missing journal is created only if
    /// `reserve_bytes` stay free.
    pub fn start(core: &Core, performance_multiplier: u32, reserve_bytes: u64) -> JournalTasks {
        let (recorder, identity) = (Arc::clone(&core.journal), core.raft.identity());
        let configuration = serde_json::to_string(&core.settings.sanitized).ok();
        let seals = core.node.seals.enabled().into_iter().filter(|seal| seal.kms.is_some());
        recorder.record_start(NodeDescription {
            node_id: identity.label(),
            incarnation: identity.incarnation(),
            start_count: identity.start_count(),
            version: holdfast_base::VERSION.into(),
            cluster_address: core.raft.transport().advertised_address(),
            machine_uptime_ms: millis(core.runtime.clock.boot()),
            performance_multiplier,
            kms_seals: seals.map(|seal| seal.name).collect(),
            configuration: configuration.filter(|text| text.len() <= file::RECORD_BYTES_MAX / 2).unwrap_or_default(),
        });
        peers::serve_cluster_port(core);
        let (disk, data_dir) = (core.raft.disk().clone(), core.raft.data_dir().to_path_buf());
        JournalTasks {
            writer: tokio::spawn(writer::run(Arc::clone(&recorder), disk, data_dir, reserve_bytes)),
            observers: [tokio::spawn(sampler::run(core.clone())), tokio::spawn(peers::probe_members(core.clone()))],
            recorder,
        }
    }

    /// Records that this process has restored a snapshot before it started the journal.
    pub fn record_startup_restore(&self) {
        self.recorder.record_command("server -restore".into(), Duration::ZERO, true);
    }

    pub fn record_reload(&self, succeeded: bool) {
        self.recorder.record(Event::Reloaded { succeeded });
    }

    pub fn record_stopping(&self) {
        self.recorder.record(Event::Stopping);
    }

    /// Records the end of an orderly stop. Call this before Raft releases the data directory.
    pub async fn stop(mut self) {
        self.observers.iter().for_each(JoinHandle::abort);
        self.recorder.record_stop();
        if tokio::time::timeout(STOP_WAIT, &mut self.writer).await.is_err() {
            self.writer.abort();
        }
    }
}
