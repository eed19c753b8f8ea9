//! Rolled-back disks that lose acknowledged writes, and the nodes that must then stop.

use std::time::Duration;

use hyper::Method;

use super::api::PAUSE;
use super::{Driver, StepResult};
use crate::base::outcome::Violation;
use crate::check::support::restores::ROLLED_BACK;
use crate::cluster::http::HttpResponse;
use crate::cluster::{ClusterChange, ProcessStatus, node_name};

impl Driver {
    /// Returns the node of an image, and the time at which it was taken.
    pub(super) fn find_image(&self, name: &str) -> Result<(usize, Duration), Violation> {
        let found = self.images.get(name).copied();
        found.ok_or_else(|| Violation::harness(format!("there is no image with the name `{name}`")))
    }

    /// Puts an image back, beyond the fault atlas. Only `keepers` have the writes that were acknowledged since then.
    pub(super) async fn roll_back(&mut self, image: &str, keepers: &[usize]) -> StepResult {
        let (node, copied) = self.find_image(image)?;
        let mut others = (0..self.cluster.size()).filter(|other| *other == node || !keepers.contains(other));
        if others.any(|other| self.cluster.status(other) == ProcessStatus::Running) {
            return Err(Violation::harness("for the step `roll-back`, all nodes except `who` must be down"));
        }
        self.cluster.apply_change(ClusterChange::RestoreImage(node, image.to_string())).await?;
        let keepers = keepers.iter().map(|node| node_name(*node)).collect::<Vec<_>>().join(",");
        let (node, copied) = (node_name(node), copied.as_nanos());
        self.cluster.trace_event(format_args!("{ROLLED_BACK} node={node} copied={copied} keepers={keepers}"));
        Ok(())
    }

    /// Waits until the node reports that it has diverged, and checks that it serves nothing.
    pub(super) async fn expect_diverged(&self, node: usize, within: Duration) -> StepResult {
        let violation = |what: String| Violation::safety("diverged-stays-out", what);
        let reports_it = |answer: &HttpResponse| {
            answer.status == 503 && answer.body["reason"].as_str().is_some_and(|reason| reason.contains("has diverged"))
        };
        let end = tokio::time::Instant::now() + within;
        loop {
            let answer = self.call(node, Method::GET, "/v1/sys/health", None).await;
            if answer.as_ref().is_some_and(reports_it) {
                break;
            }
            if tokio::time::Instant::now() > self.extended_deadline(end) {
                let name = node_name(node);
                return Err(violation(format!("{name} did not report its divergence within {within:?}: {answer:?}")));
            }
            tokio::time::sleep(PAUSE).await;
        }
        self.expect_sealed(node, within).await
    }
}
