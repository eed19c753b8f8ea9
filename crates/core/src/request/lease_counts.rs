//! Lease count quotas: the most leases and tokens that may exist below a path. The server adds new leases to the result
//! of the last count. It counts all leases again only when this sum reaches the limit, and after another node or site has
//! served.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::request::limits::ClientLimits;
use crate::request::rate_limits::{QuotaId, is_same_role, match_in_namespace, match_rule};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::token::{Entry, entry, keys};
use holdfast_base::limits;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::Kind;
use holdfast_base::runtime::delay::{DelayPoint, delay};
use holdfast_base::runtime::meter;
use holdfast_base::runtime::shares::SemaphoreTable;
use holdfast_base::sync::Mutex;
use holdfast_node::lease::{self, Lease};
use holdfast_node::mounts::table::Mount;
use holdfast_node::namespace::Namespace;
use holdfast_node::state::UnsealedKeys;

/// Prefix of the settings that hold the quotas.
pub(crate) const RULES: &str = "lease-count/";

/// Shortest pause between two counts for a quota that is reached. After a slow count, the pause is five times as long
/// as the count.
const PAUSE: Duration = Duration::from_secs(1);

/// A lease count quota.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaseCountQuota {
    pub name: String,
    /// Path, with the same rules as in a rate limit.
    pub path: String,
    /// If set, the quota counts only logins with this role.
    pub role: String,
    pub max_leases: u64,
    /// Whether a quota for a namespace also counts the namespaces below.
    pub inheritable: bool,
}

impl Record for LeaseCountQuota {
    const NAME: &'static str = "lease count";
}

/// A lease or token that is about to be created.
pub(crate) struct LeaseRequest<'a> {
    /// Path of the request.
    pub path: &'a str,
    pub mount: &'a Mount,
    /// Role of a login.
    pub role: Option<&'a str>,
    /// Whether it counts itself. Batch tokens do not count, but are refused as well when the limit is reached.
    pub counts: bool,
    /// Whether it is a wrapping token. The quotas of secret engines count only leases, so they do not apply to it.
    pub wraps: bool,
}

/// Results of the last counts, by quota.
#[derive(Default)]
pub(crate) struct Counters {
    cached: Mutex<BTreeMap<CounterId, Counter>>,
    /// The permit of a quota is held during its count. Other requests wait for it and use its result.
    counting: SemaphoreTable<QuotaId>,
}

/// A counter misses the leases that another leader or another site has created, so it ends with its term and its turn.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct CounterId {
    term: u64,
    turn: u64,
    quota: QuotaId,
}

#[derive(Default)]
struct Counter {
    /// Leases and tokens at the last count, and those created since.
    count: u64,
    /// Earliest time of the next count (boot time).
    next_count_at: Duration,
    /// Each clone stands for a lease that a running request may still store.
    reservations: Arc<()>,
}

tokio::task_local! {
    static RESERVATIONS: RefCell<Vec<Arc<()>>>;
}

/// Runs one attempt of a request. Until it ends, each count includes its new leases, which it may not have stored yet.
pub(super) fn with_reservations<F: Future>(attempt: F) -> impl Future<Output = F::Output> {
    RESERVATIONS.scope(RefCell::default(), attempt)
}

impl Counters {
    /// Returns whether the limit `most` is not reached, or `None` before the first count. If `counts`, it adds a lease then.
    fn try_reserve(&self, id: &CounterId, most: u64, counts: bool) -> Option<bool> {
        let mut known = self.cached.lock();
        let counter = known.get_mut(id)?;
        let is_free = counter.count < most;
        if is_free && counts {
            counter.count += 1;
            let _ = RESERVATIONS.try_with(|own| own.borrow_mut().push(Arc::clone(&counter.reservations)));
        }
        Some(is_free)
    }

    fn reserved(&self, id: &CounterId) -> u64 {
        self.cached.lock().get(id).map_or(0, |counter| Arc::strong_count(&counter.reservations) as u64 - 1)
    }

    fn time_until_recount(&self, id: &CounterId, now: Duration) -> Option<Duration> {
        let known = self.cached.lock();
        known.get(id).map(|counter| counter.next_count_at.saturating_sub(now)).filter(|wait| !wait.is_zero())
    }

    fn set(&self, id: &CounterId, count: u64, next_count_at: Duration) {
        let mut known = self.cached.lock();
        let reservations = known.remove(id).unwrap_or_default().reservations;
        // Counters of deleted quotas and of earlier terms are left in the map, so its size is limited.
        while known.len() >= limits::LEASE_COUNTERS && known.pop_first().is_some() {}
        known.insert(id.clone(), Counter { count, next_count_at, reservations });
    }
}

impl ClientLimits {
    /// Checks a new lease or token against the quota that matches it most closely.
    ///
    /// # Errors
    /// 429 if the limit of the quota is reached.
    pub(crate) async fn enforce_lease_counts(&self, unsealed: &UnsealedKeys, given: LeaseRequest<'_>) -> Result<()> {
        let all = self.quotas.get(self.state.replicated(), &unsealed.keyring).await?;
        if all.lease_counts.is_empty() {
            return Ok(());
        }
        let namespace = self.mounts.namespaces.require(unsealed, NamespaceId::new(given.mount.namespace)).await?;
        let fitting = all.lease_counts.iter().filter_map(|found| {
            let fit = match_in_namespace(&found.1.path, found.1.inheritable, namespace.path(), |inner| {
                match_rule(inner, &found.1.role, given.path, &given.mount.path, given.role)
                    .filter(|_| !given.wraps || counts_tokens(&lease_id_prefix(inner)))
            })?;
            Some((fit, found))
        });
        let Some((_, (quota, rule))) = fitting.max_by_key(|(fit, _)| *fit) else { return Ok(()) };
        let site = self.state.replicated().site();
        let term = site.applied.map_or(0, |applied| applied.leader_id.term);
        let id = &CounterId { term, turn: site.standing.turn, quota: quota.clone() };
        if self.lease_counts.try_reserve(id, rule.max_leases, given.counts) == Some(true) {
            return Ok(());
        }
        // The requests of all tenants may wait for this count.
        Box::pin(meter::shared(self.recount_and_take(unsealed, (id, rule), given))).await
    }

    async fn recount_and_take(
        &self,
        unsealed: &UnsealedKeys,
        (id, rule): (&CounterId, &LeaseCountQuota),
        given: LeaseRequest<'_>,
    ) -> Result<()> {
        let take = || self.lease_counts.try_reserve(id, rule.max_leases, given.counts);
        delay(DelayPoint::Lock).await;
        let _turn = self.lease_counts.counting.acquire(id.quota.clone(), 1).await;
        delay(DelayPoint::Lock).await;
        if take() == Some(true) {
            return Ok(());
        }
        let began = self.runtime.clock.boot();
        let wait = match self.lease_counts.time_until_recount(id, began) {
            Some(wait) => wait,
            None => {
                // This comes first, because a request may store its lease behind the position of the count, and end.
                let reserved = self.lease_counts.reserved(id);
                let count = reserved + self.count_leases(unsealed, rule, rule.max_leases).await?;
                let now = self.runtime.clock.boot();
                let wait = (5 * now.saturating_sub(began)).max(PAUSE);
                self.lease_counts.set(id, count, now + wait);
                if take() == Some(true) {
                    return Ok(());
                }
                wait
            }
        };
        let message = format!("request path {:?}: lease count quota exceeded", given.path);
        let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
        Err(Error::TooMany { message, headers: vec![("Retry-After", seconds.to_string())] })
    }

    /// Counts the leases and tokens of a quota, up to `most`.
    pub(crate) async fn count_leases(&self, unsealed: &UnsealedKeys, rule: &LeaseCountQuota, most: u64) -> Result<u64> {
        let (whole, root) = (lease_id_prefix(&rule.path), Namespace::ROOT);
        if whole.is_empty() {
            return self.count_in(unsealed, None, "", &rule.role, most).await;
        }
        let (top, below) = self.mounts.namespaces.descend(unsealed, &root, &whole).await?;
        let namespaces = match rule.inheritable && below.is_empty() {
            true => self.mounts.namespaces.subtree_where(unsealed, top, |_| true).await?,
            false => vec![top],
        };
        let mut count = 0;
        for namespace in namespaces {
            count +=
                self.count_in(unsealed, Some(namespace.id()), below, &rule.role, most.saturating_sub(count)).await?;
        }
        Ok(count)
    }

    /// Counts the unexpired leases and tokens whose paths begin with `below`, in one namespace or else in all.
    async fn count_in(
        &self,
        unsealed: &UnsealedKeys,
        namespace: Option<NamespaceId>,
        below: &str,
        role: &str,
        most: u64,
    ) -> Result<u64> {
        let (state, now, mut count) = (self.state.replicated(), self.state.time.for_access(), 0);
        // Leases of secrets have no role.
        if role.is_empty() {
            let mut pages = match namespace {
                Some(namespace) => state.pages(&namespace.into_stored_key(lease::keys::record_key(below))),
                None => state.pages(&[Kind::Lease as u8]),
            };
            while count < most
                && let Some(page) = pages.records().await?
            {
                meter::charge(page.iter().map(|(_, stored)| stored.value.len()).sum()).await;
                for (key, stored) in page {
                    let lease: Lease = codec::decode(&key, &unsealed.keyring.open(&key, &stored.value)?)?;
                    count += u64::from(lease.expires > now || lease.failures > 0);
                }
            }
        }
        if !counts_tokens(below) {
            return Ok(count);
        }
        let child = namespace.filter(|namespace| !namespace.is_root());
        let mut pages = match child {
            Some(child) => state.pages(&keys::namespace_prefix(child)),
            None => state.pages(&[Kind::Token as u8]),
        };
        while count < most
            && let Some(page) = pages.records().await?
        {
            for (mut key, mut stored) in page {
                if child.is_some() {
                    let Some(hash) = keys::parse_of_namespace(&key) else { continue };
                    key = keys::token(&hash);
                    let Some(token) = state.get(&key).await? else { continue };
                    stored = token;
                }
                meter::charge(stored.value.len()).await;
                let entry = Entry::decode(&key, &unsealed.keyring.open(&key, &stored.value)?)?;
                let lives = entry.expires.is_some_and(|end| end > now) && !entry.orphaning && !entry.is_used_up();
                let own_role = entry.login.as_ref().and_then(login_role);
                let is_of_role = role.is_empty() || own_role.is_some_and(|own| is_same_role(own, role));
                let is_of_namespace = namespace.is_none_or(|namespace| namespace.number() == entry.namespace);
                if lives && is_of_role && is_of_namespace && format!("{}/", entry.path).starts_with(below) {
                    count += 1;
                }
            }
        }
        Ok(count)
    }
}

/// Returns whether a quota with this prefix within its namespace counts tokens.
fn counts_tokens(prefix: &str) -> bool {
    prefix.is_empty() || prefix.starts_with("auth/")
}

/// Returns the beginning of the lease ids that a quota's path matches.
fn lease_id_prefix(path: &str) -> String {
    match path.strip_suffix('*') {
        Some(beginning) => beginning.to_string(),
        None if path.trim_matches('/').is_empty() => String::new(),
        None => format!("{}/", path.trim_end_matches('/')),
    }
}

/// Names under which auth methods store the role of a login.
pub(crate) const ROLES: [&str; 3] = ["role", "role_name", "cert_name"];

/// Returns the role that an auth method has stored with a login.
pub(crate) fn login_role(login: &entry::Login) -> Option<&String> {
    ROLES.into_iter().find_map(|name| login.data.get(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_leases_are_added_to_the_last_count() {
        let (counters, seconds) = (Counters::default(), Duration::from_secs);
        let id = CounterId { term: 1, turn: 0, quota: QuotaId { revision: 1, key: "a".into() } };
        assert_eq!(counters.try_reserve(&id, 2, true), None);
        counters.set(&id, 0, seconds(5));
        assert_eq!(
            [true, false, true, true].map(|counts| counters.try_reserve(&id, 2, counts)),
            [true, true, true, false].map(Some)
        );
        assert_eq!(
            (counters.time_until_recount(&id, seconds(3)), counters.time_until_recount(&id, seconds(5))),
            (Some(seconds(2)), None)
        );
        assert_eq!(
            ["", "auth/a", "auth/a/", "db/creds/x*"].map(lease_id_prefix),
            ["", "auth/a/", "auth/a/", "db/creds/x"]
        );
    }

    #[test]
    fn golden_bytes() {
        let rule = LeaseCountQuota {
            name: "n".into(),
            path: "p".into(),
            role: "r".into(),
            max_leases: 300,
            inheritable: true,
        };
        codec::assert_stored_as(&rule, "01016e01700172ac0201");
    }
}
