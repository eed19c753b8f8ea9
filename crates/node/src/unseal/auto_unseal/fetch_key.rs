//! Asks the KMS for the seal key while the node is sealed, until it answers. `checks.rs` watches the KMS of an unsealed node.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::Node;
use crate::seal::SealKey;
use crate::seal::auto::AutoSeal;
use crate::seal::kms::{KmsError, RetryClass};
use crate::unseal::auto_unseal::{Migration, SealedReason, lock, merge_failures};
use crate::unseal::pending_seal;
use holdfast_backend::logical::Result;
use holdfast_base::records::plain::SealConfig;
use holdfast_base::telemetry::dependencies::Part;
use holdfast_base::telemetry::{LogThrottle, Metric};

/// First and longest pause after a KMS did not answer.
const PAUSE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(8));

/// Pause between two attempts if an operator must change something at the KMS, because there is no notification of the
/// repair.
const SLOW: Duration = Duration::from_secs(30);

/// Requests for the seal key: one at a time, with a pause after each failure.
#[derive(Default)]
pub(crate) struct KmsFetch {
    /// The running request.
    call: Option<BoxFuture<'static, Result<SealKey, KmsError>>>,
    failures: u32,
    /// End of the pause.
    next: Option<Instant>,
    throttle: LogThrottle,
}

impl KmsFetch {
    /// Returns whether the KMS can be asked now.
    pub(crate) fn is_due(&self) -> bool {
        self.call.is_none() && self.next.is_none()
    }

    /// Returns the end of the pause. The pause lasts until [`KmsFetch::end_pause`], so that an end that nobody waited for is not
    /// missed.
    pub(crate) fn paused_until(&self) -> Option<Instant> {
        self.next
    }

    pub(crate) fn end_pause(&mut self) {
        self.next = None;
    }

    /// Waits for the answer to the running request. Without a request, it waits forever.
    pub(crate) async fn wait_for_key(&mut self) -> Result<SealKey, KmsError> {
        let Some(call) = &mut self.call else { return std::future::pending().await };
        let answer = call.await;
        self.call = None;
        answer
    }
}

/// Starts a request for the seal key. [`KmsFetch::wait_for_key`] returns the answer.
pub(crate) fn start_key_fetch(node: &Node, asking: &mut KmsFetch) {
    let node = node.clone();
    asking.call = Some(Box::pin(async move {
        let state = |text: String| KmsError { remedy: RetryClass::Wait, text };
        let config = node.seal_config().await.map_err(|error| state(error.to_string()))?;
        let auto = config.map(|config| AutoSeal::from_config(&config)).transpose();
        let auto = auto.map_err(|error| KmsError::configuration(error.to_string()))?.flatten();
        unwrap_with_any_kms(&node, &auto.ok_or_else(|| state("the cluster's seal was changed meanwhile".into()))?).await
    }));
}

/// Stores the seal key from the KMS, or the reason of the failure.
pub(crate) fn handle_kms_result(node: &Node, answer: Result<SealKey, KmsError>, asking: &mut KmsFetch) {
    match answer {
        Ok(key) => {
            (asking.failures, asking.next) = (0, None);
            node.seals.clear_failure();
            if !node.seals.is_suspended.load(Ordering::SeqCst) {
                node.unsealing.hold_key(Arc::new(key));
                // A node that has not joined yet needs the key for its challenge.
                node.joining.wake();
            }
        }
        Err(error) => {
            asking.failures += 1;
            asking.next = Some(Instant::now() + record_kms_failure(node, error, asking.failures, &asking.throttle));
        }
    }
}

/// Stores the reason why the node is sealed. Returns the pause before the next attempt.
fn record_kms_failure(node: &Node, error: KmsError, failures: u32, throttle: &LogThrottle) -> Duration {
    let (first, longest) = PAUSE;
    let pause = match error.remedy {
        RetryClass::Wait => (first * 2_u32.saturating_pow(failures.min(10) - 1)).min(longest),
        RetryClass::Person | RetryClass::Configuration => SLOW,
    };
    // A random part, so that all nodes do not ask the KMS at the same time.
    let spread = u64::try_from(pause.as_millis() / 2).unwrap_or(0).max(1);
    let pause = pause + Duration::from_millis(node.runtime.entropy.random_below(spread));
    let remedy = error.remedy.name();
    if throttle.allows(&node.runtime.clock, &error.text) {
        tracing::warn!(remedy, tries = failures, "unseal failed, the KMS will be asked again: {error}");
    }
    node.metrics.report_dependency_failure(Part::Kms, "unseal", &error);
    node.metrics.add_with_labels(Metric::UnsealFailures, &[remedy], 1);
    let next = node.runtime.clock.now().plus(pause);
    *lock(&node.seals.sealed_reason) = Some(SealedReason { error, next: Some(next) });
    pause
}

/// Returns the action that an operator must take before this node can be unsealed, if there is one.
pub(crate) async fn required_operator_action(node: &Node, config: &SealConfig) -> Result<Option<&'static str>> {
    if node.seals.is_suspended.load(Ordering::SeqCst) {
        return Ok(Some("an operator sealed this node: restart it, or enter the recovery keys (operator unseal)"));
    }
    if pending_seal(node).await?.is_some() {
        return Ok(Some("an operator sealed this node, which waits for a quorum to seal the others"));
    }
    if node.seals.migration(config)? == Some(Migration::ToShares) && node.seals.migration_key().is_none() {
        return Ok(Some(
            "the configuration disables the KMS: enter the recovery keys (operator unseal -migrate), which then become \
             unseal keys",
        ));
    }
    Ok(match node.seal_record().await? {
        Some(_) if node.seals.recovery_key().is_some() => {
            Some("the recovery keys were entered: the seal is lifted as soon as the cluster has a leader")
        }
        Some(_) if config.threshold > 0 => {
            Some("an operator sealed the cluster: enter the recovery keys to lift the seal (operator unseal)")
        }
        Some(record) if !node.was_sealed_at_startup(&record.id).await? => {
            Some("an operator sealed the cluster, which has no recovery keys: restart a node to lift the seal")
        }
        _ => None,
    })
}

/// Returns the seal key from the first KMS that can decrypt it.
pub(crate) async fn unwrap_with_any_kms(node: &Node, auto: &AutoSeal) -> Result<SealKey, KmsError> {
    let configured = node.seals.all_seals();
    let mut failures = Vec::new();
    for seal in configured.iter() {
        let Some(service) = &seal.kms else { continue };
        // First the copy that this seal has encrypted, then those of other seals with the same type, which may work
        // too.
        let mut copies: Vec<_> = auto.copies.iter().filter(|copy| seal.may_decrypt(copy)).collect();
        copies.sort_by_key(|copy| copy.name != seal.copy_name());
        let mut failed = None;
        for copy in copies {
            let plain = async {
                if node.must_check_offered_key(seal.kind) {
                    service.check_offered_key(&copy.key_id).await?;
                }
                service.unwrap(&copy.wrapped()).await
            };
            let opened = match plain.await {
                Ok(plain) => auto.verify_seal_key(&plain).map_err(|_| {
                    KmsError::configuration(
                        "it returned a wrong key: this node may have old data, or belong to another cluster",
                    )
                }),
                Err(error) => Err(error),
            };
            match opened {
                Ok(key) => {
                    node.seals.record_check(&node.runtime.clock, &seal.name, None);
                    return Ok(key);
                }
                Err(error) => {
                    failed.get_or_insert_with(|| error.clone());
                    failures.push((seal.name.clone(), error));
                }
            }
        }
        // `sys/seal-backend-status` shows the failure on a sealed node too.
        if failed.is_some() {
            node.seals.record_check(&node.runtime.clock, &seal.name, failed);
        }
    }
    node.metrics.set_flag(Metric::SealsHealthy, false);
    if failures.is_empty() {
        let names: Vec<String> = auto.copies.iter().map(|copy| format!("{:?} ({})", copy.name, copy.kind)).collect();
        return Err(KmsError::configuration(format!(
            "the cluster is sealed by {}, and this node's configuration has no such seal: add it; to remove it from \
             the cluster, add disabled = \"true\" there",
            names.join(" and ")
        )));
    }
    Err(merge_failures(failures))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The driver reads records between `is_due` and `pause`. If the pause ended then, the KMS was never asked again.
    #[test]
    fn a_pause_that_ends_unnoticed_is_not_forgotten() {
        let mut asking = KmsFetch { next: Some(Instant::now()), ..KmsFetch::default() };
        assert!(!asking.is_due());
        let end = asking.paused_until().expect("the driver still has to wake up at the end of the pause");
        assert!(end <= Instant::now() && !asking.is_due());
        asking.end_pause();
        assert!(asking.is_due() && asking.paused_until().is_none());
    }
}
