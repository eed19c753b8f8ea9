//! Records in the journal why a node could not start.

use std::path::Path;
use std::time::Duration;

use super::{ServerError, StartError};
use holdfast_base::runtime::Runtime;
use holdfast_base::telemetry::dependencies::{OTHER, Part, reason_of};
use holdfast_core::journal::failed_starts;
use holdfast_http::ListenError;

/// The disk may be what has failed.
const DEADLINE: Duration = Duration::from_secs(1);

pub(super) async fn record(runtime: &Runtime, data_dir: &Path, error: &ServerError) {
    let reason = reason_of(error);
    let part = match error {
        ServerError::Listen(ListenError::Tls { .. }) => Part::TlsFiles,
        ServerError::Listen(_) | ServerError::Raft(StartError::Listen { .. }) => Part::Listener,
        ServerError::Seal(_) => Part::Kms,
        ServerError::Restore(_) => Part::BackupStore,
        // The directory may belong to another process or to a later release, and then must stay as it is.
        ServerError::Raft(_) if reason == OTHER => return,
        ServerError::Raft(_) | ServerError::State(_) => Part::DataDisk,
    };
    // The caller reports the error of the start, which matters more.
    let _ = tokio::time::timeout(DEADLINE, failed_starts::record(runtime, data_dir, part, reason)).await;
}
