//! Checks on an unsealed node whether its seals can still unseal it, and renews their credentials.

use std::sync::Arc;
use std::time::Duration;

use super::change::continue_migration;
use super::key_copies::{cluster_id, rewrap_rotated_keys};
use super::{CheckSchedule, Seal, lock};
use crate::Node;
use crate::seal::auto::{AutoSeal, SealKeyCopy};
use crate::seal::kms::{self, Kms, KmsError, RetryClass};
use crate::unseal::local_access::lacks_recovery_keys;
use holdfast_base::records::plain::SealConfig;
use holdfast_base::telemetry::dependencies::Part;
use holdfast_base::telemetry::{LogThrottle, Metric};
use holdfast_config::SealKind;

/// Time between two tests whether a check is due, because there is no notification when the node becomes active.
const LOOK: Duration = Duration::from_millis(500);

/// Time between two checks if the configuration turns them off.
const CHECK_MAX: Duration = Duration::from_secs(24 * 3600);

/// Time until a failed change of the seal is tried again.
const RETRY: Duration = Duration::from_secs(5);

/// Time between two tests whether the cluster has a KMS, on a node without one in its configuration.
const IDLE: Duration = Duration::from_secs(5);

/// Shortest time between two renewals of a KMS credential, and the time after one that has failed.
const TEND_MIN: Duration = Duration::from_secs(5);

const LOST_KEY: &str =
    ". Restore the right key. If it is lost, run `operator change-seal` while a node is still unsealed";

/// Schedule of the checks.
#[derive(Default)]
struct CheckTimer {
    /// Time of the next check (boot time).
    next: Duration,
    /// Term in which this node was active at the last check.
    term: Option<u64>,
    throttle: LogThrottle,
}

/// The results of a check, with the stanzas and the record that they hold for.
pub(super) struct LastCheck {
    seals: Arc<Vec<Seal>>,
    config: SealConfig,
    results: Vec<(Seal, SealCheck)>,
}

/// Result of the check of one seal.
#[derive(Clone, Default)]
pub(super) struct SealCheck {
    pub copy: CopyState,
    /// Whether the key has a newer version than the one that has encrypted the copy.
    pub is_rotated: bool,
    pub failure: Option<KmsError>,
}

/// State of a seal's copy of the seal key.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum CopyState {
    #[default]
    Unknown,
    /// The key of the stanza has decrypted it.
    Opens,
    /// The key of the stanza has no copy.
    Missing,
    /// The KMS refuses it, for example because its key was replaced under the same name.
    Unreadable,
}

impl Node {
    /// Checks the seals while the node is unsealed, until it stops.
    pub async fn watch_seals(self) {
        let (mut timer, mut next_renewal) = (CheckTimer::default(), Duration::ZERO);
        loop {
            if self.runtime.clock.boot() >= next_renewal {
                next_renewal = self.runtime.clock.boot() + renew_credentials(&self).await;
            }
            let config = self.seal_config().await.ok().flatten();
            match config.filter(|_| self.cached_secrets().is_some()) {
                Some(config) => {
                    check_when_due(&self, &config, &mut timer).await;
                    if let Err(error) = self.store_learned_verifier(&config).await {
                        tracing::debug!(%error, "could not store the verifier of the shares, will retry");
                    }
                }
                None => {
                    *lock(&self.seals.last_check) = None;
                    self.metrics.clear(Metric::RecoveryKeysMissing);
                }
            }
            let pause = if self.seals.all_seals().is_empty() { IDLE } else { LOOK };
            if tokio::time::timeout(pause, self.seals.changed.notified()).await.is_ok() {
                (timer.next, next_renewal) = (Duration::ZERO, Duration::ZERO);
            }
        }
    }
}

/// Keeps the credentials valid, also on a sealed node. Returns the time until the next renewal.
async fn renew_credentials(node: &Node) -> Duration {
    let mut pause = CHECK_MAX;
    for seal in node.seals.all_seals().iter() {
        let Some(service) = &seal.kms else { continue };
        let renewed = seal.within_timeout(service.tend()).await;
        if let Err(error) = &renewed {
            node.metrics.report_dependency_failure(Part::Kms, &seal.name, error);
        }
        pause = pause.min(renewed.map_or(TEND_MIN, |again| again.unwrap_or(CHECK_MAX)));
    }
    pause.max(TEND_MIN)
}

/// Returns the results of the last check, unless the stanzas or the cluster's seal have changed since.
pub(super) fn current_checks(node: &Node, config: &SealConfig) -> Option<Vec<(Seal, SealCheck)>> {
    let (seals, last) = (node.seals.all_seals(), lock(&node.seals.last_check));
    let is_current = |last: &&LastCheck| Arc::ptr_eq(&last.seals, &seals) && last.config == *config;
    last.as_ref().filter(is_current).filter(|_| node.cached_secrets().is_some()).map(|last| last.results.clone())
}

/// Returns whether all seals work, and one of them can unseal a cluster that needs a KMS.
pub(super) fn are_healthy(results: &[(Seal, SealCheck)], is_auto: bool) -> bool {
    let opens = results.iter().any(|(_, check)| check.copy == CopyState::Opens);
    results.iter().all(|(_, check)| check.failure.is_none()) && (opens || !is_auto)
}

async fn check_when_due(node: &Node, config: &SealConfig, timer: &mut CheckTimer) {
    let (now, term, seals) = (node.runtime.clock.boot(), node.active_term(), node.seals.all_seals());
    if now < timer.next && (term.is_none() || term == timer.term) && current_checks(node, config).is_some() {
        return;
    }
    let Ok(auto) = AutoSeal::from_config(config) else { return };
    let (mut results, mut pause) = (Vec::new(), CHECK_MAX);
    for seal in seals.iter() {
        let check = check_seal(node, seal, config, auto.as_ref()).await;
        if let CheckSchedule { working: Some(working), failing, .. } = seal.checks {
            pause = pause.min(if check.failure.is_some() { failing } else { working });
        }
        report(node, seal, &check);
        results.push((seal.clone(), check));
    }
    let is_healthy = are_healthy(&results, auto.is_some());
    if !is_healthy && node.seals.failing_seals().is_empty() {
        tracing::warn!("seal: no stanza of this node names the cluster's seal, so its next unseal may fail");
    }
    match seals.is_empty() && auto.is_none() {
        true => node.metrics.clear(Metric::SealsHealthy),
        false => node.metrics.set_flag(Metric::SealsHealthy, is_healthy),
    }
    if auto.is_some() {
        node.metrics.set_flag(Metric::RecoveryKeysMissing, lacks_recovery_keys(config));
    }
    *lock(&node.seals.last_check) = Some(LastCheck { seals, config: config.clone(), results: results.clone() });
    (timer.term, timer.next) = (term, now + pause);
    let changed = match (node.seals.migration_key(), term.zip(auto)) {
        (Some(key), _) => continue_migration(node, config, &key).await,
        (None, Some((term, auto))) => rewrap_rotated_keys(node, term, config, auto, &results).await,
        (None, None) => Ok(()),
    };
    if let Err(error) = changed.map_err(|error| error.to_string()) {
        if timer.throttle.allows(&node.runtime.clock, &error) {
            tracing::warn!("seal: could not update the encrypted copies of the seal key, will retry: {error}");
        }
        timer.next = timer.next.min(node.runtime.clock.boot() + RETRY);
    }
}

fn report(node: &Node, seal: &Seal, check: &SealCheck) {
    if let Some(error) = &check.failure {
        node.metrics.report_dependency_failure(Part::Kms, &seal.name, error);
    }
    match (node.seals.record_check(&node.runtime.clock, &seal.name, check.failure.clone()), &check.failure) {
        (true, None) => tracing::info!(seal = seal.name, "seal: works again"),
        (true, Some(error)) => {
            let (seal, remedy) = (&seal.name, error.remedy.name());
            let advice = if check.copy == CopyState::Unreadable { LOST_KEY } else { "" };
            tracing::warn!(seal, remedy, "seal: the next unseal by this KMS would fail: {error}{advice}");
        }
        (false, _) => {}
    }
}

/// Checks whether a seal could unseal a cluster with this record, so that a fault is known before the next restart.
pub(super) async fn check_seal(node: &Node, seal: &Seal, config: &SealConfig, auto: Option<&AutoSeal>) -> SealCheck {
    let own = auto.and_then(|auto| Some((auto, seal.own_copy(auto)?)));
    let Some(service) = &seal.kms else {
        let is_rotated = own.is_some_and(|(_, copy)| copy.key_id != hex::encode(config.check_key));
        let opens = auto.is_none() || own.is_some() && !is_rotated;
        return SealCheck {
            copy: if opens { CopyState::Opens } else { CopyState::Missing },
            is_rotated,
            failure: None,
        };
    };
    let checked = seal.within_timeout(check_kms(node, seal, &**service, own)).await;
    checked.unwrap_or_else(|error| SealCheck { failure: Some(error), ..SealCheck::default() })
}

async fn check_kms(
    node: &Node,
    seal: &Seal,
    service: &dyn Kms,
    own: Option<(&AutoSeal, &SealKeyCopy)>,
) -> Result<SealCheck, KmsError> {
    let mut check = SealCheck { copy: CopyState::Missing, ..SealCheck::default() };
    // A disabled seal need not encrypt any more.
    let mut newest = None;
    if !seal.disabled {
        // This cluster as its own KMS passes every other test, until all nodes are sealed at once.
        if service.target().await?.id == Some(cluster_id(node)) {
            return Err(KmsError::configuration("its address leads to this cluster, which cannot unseal itself"));
        }
        newest = Some(kms::probe(service, &node.runtime.entropy).await?);
    }
    let Some((auto, copy)) = own else { return Ok(check) };
    let is_newest = newest.is_none_or(|newest| newest == copy.key_id);
    if !is_newest && let Err(error) = service.check_offered_key(&copy.key_id).await {
        // The stanza names another key, not only another version.
        return if error.remedy == RetryClass::Configuration { Ok(check) } else { Err(error) };
    }
    let foreign = |_| KmsError::configuration("its encrypted copy is not the seal key of this cluster");
    match service.unwrap(&copy.wrapped()).await.and_then(|plain| auto.verify_seal_key(&plain).map_err(foreign)) {
        // A KMS keeps its versions, but a static stanza loses its previous key with the next edit.
        Ok(_) if !is_newest && seal.kind == SealKind::Static => check.is_rotated = true,
        Ok(_) => (check.copy, check.is_rotated) = (CopyState::Opens, !is_newest),
        Err(error) if error.remedy == RetryClass::Wait => return Err(error),
        Err(error) => (check.copy, check.failure) = (CopyState::Unreadable, Some(error)),
    }
    Ok(check)
}
