//! Checks on an unsealed node whether its seals can still unseal it, and whether the encrypted copies of the seal key
//! match the configuration.

use std::time::Duration;

use crate::Node;
use crate::seal::auto::AutoSeal;
use crate::seal::kms::{self, KmsError, RetryClass};
use crate::unseal::auto_unseal::agreement::{SealParts, check_agreement, parts_of};
use crate::unseal::auto_unseal::key_copies::{check_independent, update_key_copies};
use crate::unseal::auto_unseal::{CheckSchedule, Seal, lock};
use crate::unseal::local_access::lacks_recovery_keys;
use holdfast_backend::logical::Result;
use holdfast_base::telemetry::dependencies::Part;
use holdfast_base::telemetry::{LogThrottle, Metric};

/// Time between two tests whether a check is due, because there is no notification when the node becomes active.
const LOOK: Duration = Duration::from_millis(500);

/// Time between two checks if the configuration turns them off.
const CHECK_MAX: Duration = Duration::from_secs(24 * 3600);

/// Time until the copies of the seal key are checked again, after they were changed or could not be.
const KEEP: Duration = Duration::from_secs(5);

/// Time between two tests whether the cluster has a KMS, on a node without one in its configuration.
const IDLE: Duration = Duration::from_secs(5);

/// Shortest time between two renewals of a KMS credential, and the time after one that has failed.
const TEND_MIN: Duration = Duration::from_secs(5);

const LOST_KEY: &str =
    ". Restore the right key. If it is lost, write to sys/rotate/root while a node is still unsealed";

/// Schedule of the checks.
#[derive(Default)]
struct CheckTimer {
    /// Time of the next check (boot time).
    next: Duration,
    /// Term in which this node was active at the last check.
    term: Option<u64>,
    /// The cluster's seal at the last check.
    parts: SealParts,
    /// Limits the log lines about copies of the seal key.
    throttle: LogThrottle,
}

/// Result of the check of one seal.
#[derive(Default)]
struct SealCheckResult {
    /// Id or version of the present KMS key; see [`SealHealth`].
    key_id: String,
    /// Whether the copy of the seal key can no longer be decrypted; see [`SealHealth`].
    is_stale: bool,
    failure: Option<KmsError>,
}

impl Node {
    /// Checks the seals while the node is unsealed, until it stops.
    pub async fn watch_seals(self) {
        let (mut checks, mut next_renewal) = (CheckTimer::default(), Duration::ZERO);
        loop {
            // Most clusters have no KMS, so they are checked less often.
            let has_none = self.seals.all_seals().is_empty() && !self.has_auto_seal().await.unwrap_or(false);
            let is_idle = has_none && self.seals.mismatch_since().is_none();
            let pause = if is_idle { IDLE } else { LOOK };
            if !is_idle && self.cached_secrets().is_some() {
                report_missing_recovery_keys(&self).await;
                check_when_due(&self, &mut checks).await;
            } else {
                checks = CheckTimer::default();
                self.metrics.clear(Metric::RecoveryKeysMissing);
                if self.runtime.clock.boot() >= next_renewal {
                    next_renewal = self.runtime.clock.boot() + renew_credentials(&self).await;
                }
            }
            if tokio::time::timeout(pause, self.seals.changed.notified()).await.is_ok() {
                (checks.next, next_renewal) = (Duration::ZERO, Duration::ZERO);
            }
        }
    }
}

/// Keeps the credentials of a sealed node valid, which it needs for its unseal. Returns the time until the next renewal.
async fn renew_credentials(node: &Node) -> Duration {
    let mut pause = CHECK_MAX;
    for seal in node.seals.all_seals().iter() {
        let Some(service) = &seal.kms else { continue };
        pause = pause.min(match tokio::time::timeout(seal.checks.timeout, service.tend()).await {
            Ok(Ok(again)) => again.unwrap_or(CHECK_MAX),
            _ => TEND_MIN,
        });
    }
    pause.max(TEND_MIN)
}

async fn report_missing_recovery_keys(node: &Node) {
    if let Ok(Some(config)) = node.seal_config().await {
        node.metrics.set_flag(Metric::RecoveryKeysMissing, lacks_recovery_keys(&config));
    }
}

async fn check_when_due(node: &Node, checks: &mut CheckTimer) {
    let (now, term) = (node.runtime.clock.boot(), node.active_term());
    let Ok(auto) = load_auto_seal(node).await else { return };
    let parts = parts_of(auto.as_ref());
    if now < checks.next && (term.is_none() || term == checks.term) && parts == checks.parts {
        return;
    }
    (checks.term, checks.parts) = (term, parts);
    // The migration is complete, so the recovery key for it is no longer needed on any node.
    if matches!(node.migration().await, Ok(None)) {
        *lock(&node.seals.to_shares) = None;
    }
    checks.next = now + check_seals(node, auto.as_ref()).await;
    let Some(term) = term.filter(|_| !node.seals.is_superseded()) else { return };
    let again = match update_key_copies(node, term).await {
        Ok(has_changed) => has_changed,
        Err(error) => {
            let text = error.to_string();
            if checks.throttle.allows(&node.runtime.clock, &text) {
                tracing::warn!("seal: could not update the encrypted copies of the seal key, will retry: {text}");
            }
            true
        }
    };
    if again {
        checks.next = checks.next.min(node.runtime.clock.boot() + KEEP);
    }
}

async fn load_auto_seal(node: &Node) -> Result<Option<AutoSeal>> {
    Ok(node.seal_config().await?.as_ref().map(AutoSeal::from_config).transpose()?.flatten())
}

/// Checks whether each seal could unseal this cluster now, so that a fault is known before the next restart. Returns
/// the time until the next check.
async fn check_seals(node: &Node, auto: Option<&AutoSeal>) -> Duration {
    let mut pause = CHECK_MAX;
    for seal in node.seals.all_seals().iter().filter(|seal| seal.kms.is_some()) {
        let CheckSchedule { working, failing, timeout } = seal.checks;
        // Only a renewal that succeeds tells how long the credential lasts.
        let mut renew_in = Some(TEND_MIN);
        let checked = tokio::time::timeout(timeout, check_seal(node, seal, auto, &mut renew_in)).await;
        let SealCheckResult { key_id, is_stale, failure } = checked.unwrap_or_else(|_| {
            let text = format!("the check took longer than {timeout:?}");
            SealCheckResult { failure: Some(KmsError { remedy: RetryClass::Wait, text }), ..SealCheckResult::default() }
        });
        {
            let mut health = lock(&node.seals.health);
            let known = health.entry(seal.name.clone()).or_default();
            (known.key_id, known.is_stale) = (key_id, is_stale);
        }
        pause = pause.min(renew_in.map_or(CHECK_MAX, |again| again.max(TEND_MIN)));
        if let Some(working) = working {
            pause = pause.min(if failure.is_some() { failing } else { working });
        }
        if let Some(error) = &failure {
            node.metrics.report_dependency_failure(Part::Kms, &seal.name, error);
        }
        match (node.seals.record_check(&node.runtime.clock, &seal.name, failure.clone()), failure) {
            (true, None) => tracing::info!(seal = seal.name, "seal: works again"),
            (true, Some(error)) => {
                let (seal, remedy) = (&seal.name, error.remedy.name());
                let advice = if is_stale { LOST_KEY } else { "" };
                tracing::warn!(seal, remedy, "seal: the next unseal by this KMS would fail: {error}{advice}");
            }
            (false, _) => {}
        }
    }
    check_agreement(node, auto).await;
    node.metrics.set_flag(Metric::SealsHealthy, node.seals.are_healthy());
    pause
}

async fn check_seal(
    node: &Node,
    seal: &Seal,
    auto: Option<&AutoSeal>,
    renew_in: &mut Option<Duration>,
) -> SealCheckResult {
    let mut checked = SealCheckResult::default();
    let Some(service) = &seal.kms else { return checked };
    match service.tend().await {
        Ok(again) => *renew_in = again,
        Err(error) => checked.failure = Some(error),
    }
    // A disabled seal need not encrypt any more.
    if !seal.disabled {
        let probe = async {
            check_independent(node, seal).await?;
            kms::probe(&**service, &node.runtime.entropy).await
        };
        match probe.await {
            Ok(key_id) => checked.key_id = key_id,
            Err(error) => return SealCheckResult { failure: Some(error), ..checked },
        }
    }
    let own = auto.and_then(|auto| {
        let copy = auto.copies.iter().find(|copy| seal.has_encrypted(copy))?;
        Some((auto, copy))
    });
    let Some((auto, copy)) = own else { return checked };
    let opened = match service.unwrap(&copy.wrapped()).await {
        Ok(plain) => auto
            .verify_seal_key(&plain)
            .map(drop)
            .map_err(|_| KmsError::configuration("its encrypted copy is not the seal key of this cluster")),
        Err(error) => Err(error),
    };
    if let Err(error) = opened {
        checked.is_stale = error.remedy != RetryClass::Wait;
        checked.failure = Some(error);
    }
    checked
}
