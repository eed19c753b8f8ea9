//! Counts tokens, leases, secrets and mounts for the metrics, on the active node.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use crate::Core;
use crate::jobs::bounded_counts::BoundedCounts;
use crate::request::metrics::{NAMED_NAMESPACES_MAX, OTHERS_LABEL, ttl_label};
use holdfast_backend::logical::Result;
use holdfast_backend::token::Entry;
use holdfast_base::records::codec;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind, NAMESPACE_ROOT};
use holdfast_base::runtime::{UnixTime, meter};
use holdfast_base::telemetry::Metric;
use holdfast_kv::kv2;
use holdfast_node::lease::{self, MountId};
use holdfast_node::mounts::table::{Mount, MountClass, read_mount};
use holdfast_node::namespace::{self, IndexedMount};
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::Keyring;
use holdfast_raft::state::PageCursor;
use holdfast_raft::state::Pair;

/// Pause before the first count, because a new active node has more urgent work.
const FIRST_COUNT: Duration = Duration::from_secs(10);

/// Pause between two checks whether leases must be counted.
const LEASES_PAUSE: Duration = Duration::from_secs(1);
const LEASES_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Metrics that only the active node reports.
pub(crate) const FIGURES: &[Metric] = &[
    Metric::TokenCount,
    Metric::TokensByAuth,
    Metric::TokensByPolicy,
    Metric::TokensByTtl,
    Metric::Leases,
    Metric::IrrevocableLeases,
    Metric::LeasesByEnd,
    Metric::Entities,
    Metric::EntityCount,
    Metric::KvCount,
    Metric::MountEntries,
    Metric::AutopilotHealthy,
    Metric::AutopilotNodeHealthy,
    Metric::AutopilotTolerance,
    Metric::SnapshotFailing,
    Metric::SnapshotInterval,
    Metric::SnapshotSuccess,
];

/// Returns the series of a gauge, from counts by the number of the namespace and the values of the gauge's own labels. The
/// root's series come first, and then the largest, because the metrics keep only the first ones.
fn to_series(
    counts: impl Iterator<Item = (u32, Option<String>, u64)>,
    names: &BTreeMap<u32, String>,
) -> Vec<(Vec<String>, f64)> {
    let mut sums: BTreeMap<(Option<&str>, Option<String>), u64> = BTreeMap::new();
    for (namespace, label, count) in counts {
        let name = (namespace != NAMESPACE_ROOT).then(|| names.get(&namespace).map_or(OTHERS_LABEL, String::as_str));
        *sums.entry((name, label)).or_default() += count;
    }
    let mut sums = Vec::from_iter(sums);
    sums.sort_by_key(|((name, _), count)| name.map(|_| Reverse(*count)));
    let series = sums
        .into_iter()
        .map(|((name, label), count)| (Vec::from_iter(label.into_iter().chain(name.map(String::from))), count as f64));
    series.collect()
}

/// Numbers of valid tokens, by the labels of the metrics.
#[derive(Default)]
struct TokenCounts {
    all: BoundedCounts<()>,
    by_policy: BoundedCounts<String>,
    by_ttl: BoundedCounts<String>,
    /// By the UUID of the auth mount; `None` for tokens that were created with other tokens.
    by_login: BoundedCounts<Option<MountId>>,
    ends: ExpiryHistogram,
}

/// The result of a pass over the mounts of all namespaces.
#[derive(Default)]
struct MountCounts {
    secrets: BoundedCounts<String>,
    entities: BoundedCounts<()>,
    /// The mounts of children that may have leases or logins.
    others: BTreeMap<MountId, IndexedMount>,
}

/// Numbers of leases by the time step in which they expire.
#[derive(Default)]
struct ExpiryHistogram {
    step: i64,
    /// The counted time steps, from the current one to the last one.
    steps: std::ops::Range<i64>,
    counts: BoundedCounts<i64>,
}

impl ExpiryHistogram {
    fn new(steps: Option<(Duration, u32)>, now: UnixTime) -> ExpiryHistogram {
        let (step, number) = steps.unwrap_or((Duration::MAX, 0));
        let step = i64::try_from(step.as_nanos()).unwrap_or(i64::MAX).max(1);
        let first = now.0.div_euclid(step);
        ExpiryHistogram { step, steps: first..first + i64::from(number), counts: BoundedCounts::default() }
    }

    fn add(&mut self, namespace: u32, end: Option<UnixTime>) {
        if let Some(step) = end.map(|end| end.0.div_euclid(self.step)).filter(|step| self.steps.contains(step)) {
            self.counts.add(namespace, &step, 1);
        }
    }

    fn into_counts(self, by_namespace: bool) -> BoundedCounts<String> {
        let mut counts = BoundedCounts::default();
        for (namespace, number, count) in self.counts.into_counts() {
            let begins = UnixTime(number * self.step).rfc3339();
            counts.add(if by_namespace { namespace } else { NAMESPACE_ROOT }, begins.as_str(), count);
        }
        counts
    }
}

/// Counts at regular times. It never returns.
pub(crate) async fn count_usage_periodically(core: &Core) {
    let Some(period) = core.settings.usage_gauge_period else { return std::future::pending().await };
    tokio::time::sleep(FIRST_COUNT.min(period)).await;
    loop {
        if let Err(error) = update_usage_gauges(core).await {
            tracing::debug!(%error, "count of tokens, leases and secrets failed, will retry");
        }
        tokio::time::sleep(period).await;
    }
}

/// Counts all leases once, and those that could not be revoked whenever one of them has changed. It never returns.
pub(crate) async fn track_lease_counts(core: &Core) {
    let mut is_known = false;
    loop {
        let began = tokio::time::Instant::now();
        match count_leases(core, &mut is_known).await {
            Ok(()) => {}
            Err(error) => {
                tracing::debug!(%error, "count of leases failed, will retry");
                is_known = false;
            }
        }
        // While a service is down, many leases may change all the time: this takes at most a twentieth of the time.
        // The first count has pauses of its own, so its time is no measure.
        tokio::time::sleep((20 * began.elapsed()).clamp(LEASES_PAUSE, LEASES_PAUSE_MAX)).await;
    }
}

async fn count_leases(core: &Core, is_known: &mut bool) -> Result<()> {
    let mut began = tokio::time::Instant::now();
    while !core.raft.state().count_leases().await? {
        core.metrics.observe(Metric::BarrierList, began.elapsed());
        super::pause_after_step(4 * began.elapsed()).await;
        began = tokio::time::Instant::now();
    }
    if core.leases.retries_changed() || !*is_known {
        let count = count_irrevocable(core).await?;
        core.metrics.set(Metric::IrrevocableLeases, count as f64);
        *is_known = true;
    }
    Ok(())
}

/// Counts the leases that repeatedly could not be revoked. Only the leases that wait for another attempt are read.
async fn count_irrevocable(core: &Core) -> Result<usize> {
    let unsealed = core.node.require_unsealed().await?;
    let mut pages = core.raft.state().pages(&[Kind::LeaseRetry as u8]);
    let mut began = tokio::time::Instant::now();
    let mut count = 0;
    while let Some(page) = pages.keys().await? {
        let mut by_mount: BTreeMap<MountId, Vec<&str>> = BTreeMap::new();
        for (mount, _, id) in page.iter().filter_map(|key| lease::keys::parse_schedule_key(key)) {
            by_mount.entry(mount).or_default().push(id);
        }
        for (mount, ids) in by_mount {
            let namespace = core.mounts.namespaces.of_mount(&unsealed, &mount).await?.unwrap_or(NamespaceId::ROOT);
            let mut txn = core.state.begin_in(&unsealed, namespace);
            txn.prefetch(ids.iter().map(|id| lease::keys::record_key(id)).collect()).await?;
            for id in ids {
                count +=
                    usize::from(lease::store::get(&mut txn, id).await?.is_some_and(|lease| lease.is_irrevocable()));
            }
        }
        began = pause_after_page(&pages, began).await;
    }
    Ok(count)
}

async fn update_usage_gauges(core: &Core) -> Result<()> {
    let unsealed = core.node.require_unsealed().await?;
    let router = core.mounts.table_of(&unsealed, NamespaceId::ROOT).await?;
    let TokenCounts { mut all, by_policy, by_ttl, by_login, mut ends } = count_tokens(core, &unsealed).await?;
    let MountCounts { mut secrets, mut entities, others } = count_in_children(core).await?;
    all.add(NAMESPACE_ROOT, &(), 0);
    entities.add(NAMESPACE_ROOT, &(), count_keys(core, Kind::Entity).await? as u64);
    let mut by_method = BoundedCounts::default();
    for (namespace, login, count) in by_login.into_counts() {
        let kind = login.and_then(|uuid| match others.get(&uuid) {
            Some(mount) => Some(mount.kind.as_str()),
            None => router.by_uuid(&uuid).map(|found| found.record.kind.as_str()),
        });
        by_method.add(namespace, kind.unwrap_or("token"), count);
    }
    let of_engine = |key: &[u8]| {
        if let Some((mount, due, _)) = lease::keys::parse_schedule_key(key) {
            ends.add(others.get(&mount).map_or(NAMESPACE_ROOT, |mount| mount.namespace), due.expiry_time());
        }
    };
    for_each_key(core, vec![Kind::LeaseDue as u8], of_engine).await?;
    let mut mounts = BTreeMap::new();
    for (class, name) in [(MountClass::Secret, "logical"), (MountClass::Auth, "auth")] {
        for found in router.all(class) {
            *mounts.entry((name, found.record.local)).or_insert(0_u64) += 1;
            if found.record.kind == "kv" {
                count_secrets(core, &found.record, &mut secrets).await?;
            }
        }
    }
    let policies = count_keys(core, Kind::Policy).await?;
    core.metrics.set_with_labels(Metric::Policies, &["acl"], policies as f64);
    let sizes = Vec::from_iter(all.totals().chain(entities.totals()).chain(secrets.totals()));
    let (names, metrics) = (name_largest(core, sizes).await?, &core.metrics);
    core.traffic.namespace_labels.replace(names.values().cloned().collect());
    metrics.set(Metric::Entities, entities.totals().map(|(_, count)| count).sum::<u64>() as f64);
    for (figure, counts) in [(Metric::TokenCount, all), (Metric::EntityCount, entities)] {
        let counts = counts.totals().map(|(namespace, count)| (namespace, None, count));
        metrics.replace_series(figure, to_series(counts, &names));
    }
    for (figure, counts) in [
        (Metric::TokensByPolicy, by_policy),
        (Metric::TokensByTtl, by_ttl),
        (Metric::TokensByAuth, by_method),
        (Metric::LeasesByEnd, ends.into_counts(metrics.labels_leases_by_namespace())),
        (Metric::KvCount, secrets),
    ] {
        let counts = counts.into_counts().map(|(namespace, label, count)| (namespace, Some(label), count));
        metrics.replace_series(figure, to_series(counts, &names));
    }
    let mounts = mounts.into_iter().map(|((name, local), n)| (vec![name.into(), local.to_string()], n as f64));
    metrics.replace_series(Metric::MountEntries, mounts);
    Ok(())
}

async fn count_secrets(core: &Core, mount: &Mount, secrets: &mut BoundedCounts<String>) -> Result<()> {
    let mut prefix = schema::mount_prefix(mount.namespace, &mount.uuid);
    if mount.is_versioned_kv() {
        prefix.extend_from_slice(kv2::METADATA.as_bytes());
    }
    let count = count_keys_with_prefix(core, prefix).await?;
    secrets.add(mount.namespace, mount.path.as_str(), count as u64);
    Ok(())
}

/// Reads the index of the children's mounts page by page, and loads no mount table.
async fn count_in_children(core: &Core) -> Result<MountCounts> {
    let (prefix, mut counts) = (namespace::keys::mount_prefix(), MountCounts::default());
    let mut pages = core.raft.state().pages(&prefix);
    let mut began = tokio::time::Instant::now();
    while let Some(page) = pages.records().await? {
        let unsealed = core.node.require_unsealed().await?;
        for (key, stored) in &page {
            let Ok(uuid) = MountId::try_from(&key[prefix.len()..]) else { continue };
            let mount: IndexedMount = codec::decode(key, &unsealed.keyring.open(key, &stored.value)?)?;
            let namespace = NamespaceId::new(mount.namespace);
            match mount.kind.as_str() {
                "system" | "cubbyhole" | "token" => {}
                "identity" => {
                    let entities = namespace.into_stored_key(schema::key(Kind::Entity, b"")).to_vec();
                    counts.entities.add(mount.namespace, &(), count_keys_with_prefix(core, entities).await? as u64);
                }
                "kv" => {
                    let found = read_mount(&mut core.state.begin_in(&unsealed, namespace), &uuid).await?;
                    if let Some(mount) = found.filter(|mount| !mount.disabling) {
                        count_secrets(core, &mount, &mut counts.secrets).await?;
                    }
                }
                _ => drop(counts.others.insert(uuid, mount)),
            }
        }
        began = pause_after_page(&pages, began).await;
    }
    Ok(counts)
}

/// Returns the labels of the children with the largest sums of these counts.
async fn name_largest(core: &Core, counts: Vec<(u32, u64)>) -> Result<BTreeMap<u32, String>> {
    let mut sizes: BTreeMap<u32, u64> = BTreeMap::new();
    for (namespace, count) in counts {
        *sizes.entry(namespace).or_default() += count;
    }
    sizes.remove(&NAMESPACE_ROOT);
    let mut sizes = Vec::from_iter(sizes);
    sizes.sort_by_key(|(_, size)| Reverse(*size));
    sizes.truncate(NAMED_NAMESPACES_MAX);
    let (unsealed, mut names) = (core.node.require_unsealed().await?, BTreeMap::new());
    for (number, _) in sizes {
        if let Some(namespace) = core.mounts.namespaces.get(&unsealed, NamespaceId::new(number)).await? {
            names.insert(number, namespace.path().trim_end_matches('/').to_string());
        }
    }
    Ok(names)
}

/// Decrypts and counts all tokens, page by page.
async fn count_tokens(core: &Core, unsealed: &UnsealedKeys) -> Result<TokenCounts> {
    let now = core.access.time.for_access();
    let mut tokens =
        TokenCounts { ends: ExpiryHistogram::new(core.settings.lease_steps, now), ..TokenCounts::default() };
    let mut pages = core.raft.state().pages(&[Kind::Token as u8]);
    let mut began = tokio::time::Instant::now();
    while let Some(page) = pages.records().await? {
        meter::charge(page.iter().map(|(_, stored)| stored.value.len()).sum()).await;
        tokens.add_page(&page, &unsealed.keyring, now)?;
        began = pause_after_page(&pages, began).await;
    }
    Ok(tokens)
}

/// Returns the number of keys of a kind. For accessors, this is the number of service tokens, including expired tokens
/// that are not deleted yet.
pub(crate) async fn count_keys(core: &Core, kind: Kind) -> Result<usize> {
    count_keys_with_prefix(core, vec![kind as u8]).await
}

/// Returns the number of keys with this prefix.
pub(crate) async fn count_keys_with_prefix(core: &Core, prefix: Vec<u8>) -> Result<usize> {
    for_each_key(core, prefix, |_| {}).await
}

/// Calls `show` for each key with this prefix, and returns their number. It takes at most a fifth of the time, so that
/// requests are served first.
async fn for_each_key(core: &Core, prefix: Vec<u8>, mut show: impl FnMut(&[u8])) -> Result<usize> {
    let mut pages = core.raft.state().pages(&prefix);
    let mut began = tokio::time::Instant::now();
    let mut count = 0;
    while let Some(page) = pages.keys().await? {
        count += page.len();
        page.iter().for_each(|key| show(key));
        began = pause_after_page(&pages, began).await;
    }
    Ok(count)
}

/// Leaves four fifths of the time to requests: waits four times as long as the last page took. Returns the time after the pause.
async fn pause_after_page(pages: &PageCursor<'_>, began: tokio::time::Instant) -> tokio::time::Instant {
    if !pages.is_at_end() {
        super::pause_after_step(4 * began.elapsed()).await;
    }
    tokio::time::Instant::now()
}

impl TokenCounts {
    fn add_page(&mut self, page: &[Pair], keyring: &Keyring, now: UnixTime) -> Result<()> {
        for (key, stored) in page {
            let entry = Entry::decode(key, &keyring.open(key, &stored.value)?)?;
            if entry.is_expired(now) || entry.is_used_up() || entry.orphaning {
                continue;
            }
            let namespace = entry.namespace;
            self.all.add(namespace, &(), 1);
            self.ends.add(namespace, entry.expires);
            self.by_ttl.add(namespace, ttl_label(entry.creation_ttl), 1);
            self.by_login.add(namespace, &entry.login.map(|login| login.mount), 1);
            for policy in entry.policies {
                self.by_policy.add(namespace, policy.as_str(), 1);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leases_are_counted_by_their_end() {
        let at = |minutes: i64| Some(UnixTime(minutes * 60_000_000_000));
        let mut ends = ExpiryHistogram::new(Some((Duration::from_secs(3600), 2)), UnixTime(30 * 60_000_000_000));
        // Expired leases, leases that expire after the last step, and leases that never expire are not counted.
        for end in [at(-1), at(31), at(59), at(60), at(120), None] {
            ends.add(NAMESPACE_ROOT, end);
        }
        let shown: Vec<_> = ends.into_counts(true).into_counts().map(|(_, label, count)| (label, count)).collect();
        assert_eq!(shown, [("1970-01-01T00:00:00Z".to_string(), 2), ("1970-01-01T01:00:00Z".to_string(), 1)]);
        let mut none = ExpiryHistogram::new(None, UnixTime(0));
        none.add(NAMESPACE_ROOT, at(1));
        assert_eq!(none.counts.totals().count(), 0);
    }

    #[test]
    fn namespaces_without_a_name_share_a_series() {
        let counts = (0..4).map(|namespace| (namespace, Some("p".to_string()), 1));
        let series = to_series(counts, &BTreeMap::from([(1, "a/x".to_string())]));
        let shown: Vec<String> = series.iter().map(|(labels, count)| format!("{}={count}", labels.join(","))).collect();
        assert_eq!(shown, ["p=1", "p,*=2", "p,a/x=1"]);
    }
}
