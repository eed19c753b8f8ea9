//! Ends the process after a passing error of its disk, so that a supervisor starts it again. A repeated sync could report
//! success for lost data, whereas a start reads the log again and repairs its end.

use std::time::Duration;

use holdfast_raft::Raft;
use holdfast_raft::conditions::NodeCondition;

/// The service file and the chart set it. An older program ignores a variable, but would refuse a flag.
const VARIABLE: &str = "HOLDFAST_EXIT_AFTER_DISK_ERROR";

const TEST_FILE: &str = "disk-test";

/// A start needs a segment of the log.
const TEST_BYTES: usize = 16 << 20;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// # Errors
/// If the variable is no boolean.
pub(super) fn is_exit_enabled() -> Result<bool, String> {
    match super::process::environment_variables().get(VARIABLE).map_or("", String::as_str) {
        "true" | "1" => Ok(true),
        "false" | "0" | "" => Ok(false),
        other => Err(format!("{VARIABLE}: expected true or false, got {other:?}")),
    }
}

/// Returns when the disk has failed and works again. An earlier exit would use up the supervisor's attempts.
pub(super) async fn wait_for_repaired_disk(raft: &Raft) {
    let path = raft.data_dir().join(TEST_FILE);
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if raft.own_conditions().contains(NodeCondition::DiskError)
            && raft.disk().replace(&path, vec![1; TEST_BYTES].into()).await.is_ok()
            && raft.disk().remove(&path).await.is_ok()
        {
            return tracing::error!(
                "the disk works again after an error: exiting, so that the node is restarted ({VARIABLE})"
            );
        }
    }
}
