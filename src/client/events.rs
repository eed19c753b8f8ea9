//! Subscribes to events, as lines of JSON.

use std::time::Duration;

use serde_json::Value;
use tokio::sync::Notify;

use super::{ApiRequest, Client, ClientError};

/// An event is far shorter.
const LINE_BYTES_MAX: usize = 1 << 20;

impl Client {
    /// Passes each event to `take`, and `None` for each heartbeat, until `take` returns false. The first heartbeat comes at once.
    ///
    /// # Errors
    /// If the server refuses or ends the subscription, or sends nothing for the time `silence`. Events may then be missing.
    pub(crate) async fn subscribe(
        &self,
        request: ApiRequest,
        silence: Duration,
        mut take: impl FnMut(Option<&str>) -> bool,
    ) -> Result<(), ClientError> {
        let (heard, mut pending) = (Notify::new(), Vec::new());
        let mut end = Err("the server has closed the connection".to_string());
        let follow = self.follow(request, |part| {
            heard.notify_one();
            pending.extend_from_slice(part);
            let whole = pending.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
            for line in String::from_utf8_lossy(&pending[..whole]).lines() {
                if line.starts_with("{\"errors\":") {
                    let last: Value = serde_json::from_str(line).unwrap_or_default();
                    end = Err(last["errors"][0].as_str().unwrap_or(line).to_string());
                    return false;
                }
                if !take(Some(line).filter(|line| !line.is_empty())) {
                    end = Ok(());
                    return false;
                }
            }
            pending.drain(..whole);
            pending.len() <= LINE_BYTES_MAX
        });
        tokio::select! {
            biased;
            followed = follow => followed?,
            () = async { while tokio::time::timeout(silence, heard.notified()).await.is_ok() {} } => {
                end = Err(format!("the server has sent nothing for {} seconds", silence.as_secs()));
            }
        }
        end.map_err(ClientError::Body)
    }
}
