//! The property `one-relative-serves`: a minute after related clusters reach each other at their join targets, exactly one
//! of them acknowledges writes.

use std::time::Duration;

use hyper::Method;
use serde_json::json;
use tokio::time::Instant;

use super::{Driver, StepResult};
use crate::base::outcome::Violation;
use crate::cluster::{ClusterChange, format_node_names};

const WITHIN: Duration = Duration::from_secs(60);

/// Number of rounds in a row with the expected writers.
const STABLE_ROUNDS: usize = 3;

impl Driver {
    pub(super) async fn connect_copy(&mut self, node: usize) -> StepResult {
        self.cluster.apply_change(ClusterChange::Crash(vec![node])).await?;
        self.cluster.apply_change(ClusterChange::SetTargets(node, true)).await?;
        self.cluster.apply_change(ClusterChange::Start(node)).await?;
        // The copy may stop before it reports that it is unsealed.
        let _ = self.unseal(node, Duration::from_secs(5)).await;
        Ok(())
    }

    pub(super) async fn expect_one_writer(&self, expected: &[usize]) -> StepResult {
        let (end, mut stable_rounds) = (Instant::now() + WITHIN, 0);
        while stable_rounds < STABLE_ROUNDS {
            let mut writers = Vec::new();
            for node in self.cluster.live_nodes() {
                let answer = self
                    .call(node, Method::POST, "/v1/secret/data/one-writer", Some(json!({ "data": { "v": 1 } })))
                    .await;
                writers.extend(answer.filter(|answer| answer.status == 200).map(|_| node));
            }
            let is_expected = !writers.is_empty() && writers.iter().all(|writer| expected.contains(writer));
            stable_rounds = if is_expected { stable_rounds + 1 } else { 0 };
            if !is_expected && Instant::now() > self.extended_deadline(end) {
                let [writers, expected] = [&writers[..], expected].map(format_node_names);
                let what = format!("after {WITHIN:?}, writes succeed through [{writers}] instead of [{expected}]");
                return Err(Violation::safety("one-relative-serves", what));
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }
}
