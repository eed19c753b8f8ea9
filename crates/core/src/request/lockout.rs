//! Protects passwords from guessing: after several failed logins in a row, a user is locked out for some time, even
//! with the right password. The active node counts failures in memory: if each failure were a commit, strangers could
//! fill the disk. It stores the list of locked users at intervals, for the next active node.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::request::limits::ClientLimits;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::limits;
use holdfast_base::records::codec::Record;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::UnixTime;
use holdfast_base::sync::Mutex;
use holdfast_config::lockout as config;
use holdfast_node::mounts::table::{Mount, TuneValue};
use holdfast_node::namespace::{Namespace, NamespaceRecord};
use holdfast_node::state::UnsealedKeys;
use holdfast_node::state::cache::WeightedCache;
use holdfast_node::state::settings;

/// Defaults: failures before a lockout, and its duration.
const THRESHOLD: u64 = 5;
const MINUTES_15: Duration = Duration::from_secs(15 * 60);

/// Longest name that is kept as it is. Of longer names only the hash is kept: any client may send names as long as a
/// request.
const NAME_BYTES: usize = 128;

/// Most names that are stored for the next active node, and the time between two commits of them. They are limited
/// because strangers can lock out as many names as they like.
const HANDED_ON: usize = 500;
const HANDED_ON_EVERY: Duration = Duration::from_secs(10);

/// Time between two searches for failures that have ended.
const TIDY_EVERY: Duration = Duration::from_secs(10);

/// Name of the setting that holds the locked names.
pub const SETTING: &str = "lockouts";

/// Failed logins by the [`scoped_accessor`] of the mount and the user name. Names of users that do not exist are counted too.
pub(crate) struct Lockouts(Mutex<LockoutState>);

struct LockoutState {
    /// Failures of names that may exist, by the accessor of the mount. They stay until they end.
    users: BTreeMap<String, FailuresByName>,
    /// Number of names in `users` by [`tenant_of`]. Names that were removed since `tidied_at` still count.
    names_by_tenant: BTreeMap<String, usize>,
    /// Failures of names that do not exist. They protect nothing, so new ones replace old ones.
    unknown_users: WeightedCache<(String, String), Failures>,
    /// Boot time at which ended failures were last removed.
    tidied_at: Duration,
    /// Number of lockouts and unlocks.
    changes: u64,
    /// Value of `changes` when the names were last stored.
    written: u64,
    /// Boot time at which the names were last stored.
    written_at: Option<Duration>,
    /// Raft term in which the names stored by the previous active node were loaded.
    term: u64,
}

/// Failures of one mount by name.
type FailuresByName = BTreeMap<String, Failures>;

impl LockoutState {
    fn get(&self, key: &(String, String)) -> Option<Failures> {
        self.users.get(&key.0).and_then(|users| users.get(&key.1)).or_else(|| self.unknown_users.get(key)).copied()
    }

    fn insert_user(&mut self, key: (String, String), failures: Failures) {
        self.unknown_users.remove(&key);
        let names = self.names_by_tenant.entry(tenant_of(&key.0).to_string()).or_default();
        *names += usize::from(self.users.entry(key.0).or_default().insert(key.1, failures).is_none());
    }

    /// Returns whether a failure of this name can be counted.
    fn has_room(&mut self, key: &(String, String), now: Duration) -> bool {
        if now >= self.tidied_at + TIDY_EVERY {
            self.tidied_at = now;
            self.users.values_mut().for_each(|users| users.retain(|_, failures| now < failures.ends));
            self.users.retain(|_, users| !users.is_empty());
            self.names_by_tenant.clear();
            for (accessor, users) in &self.users {
                *self.names_by_tenant.entry(tenant_of(accessor).to_string()).or_default() += users.len();
            }
        }
        let tenant = tenant_of(&key.0);
        let tenant_has_room = tenant.is_empty()
            || self.names_by_tenant.get(tenant).is_none_or(|names| *names < limits::tenant::LOCKOUT_NAMES);
        self.users.get(&key.0).map_or(tenant_has_room, |users| {
            users.contains_key(&key.1) || tenant_has_room && users.len() < limits::LOCKOUT_NAMES
        })
    }

    /// Returns the lockouts for the next active node. The tenants take turns, so that none displaces another's.
    fn lockouts_to_store(&self, now: Duration) -> Vec<(String, String, Duration)> {
        let (mut turns, mut chosen) = (BTreeMap::<&str, usize>::new(), Vec::new());
        for (accessor, users) in &self.users {
            let turn = turns.entry(tenant_of(accessor)).or_default();
            for (name, failures) in users.iter().filter(|(_, failures)| failures.is_locked(now)).take(HANDED_ON - *turn)
            {
                chosen.push((*turn, accessor, name, failures.ends));
                *turn += 1;
            }
        }
        chosen.sort();
        let strangers = self.unknown_users.iter().filter(|(_, failures)| failures.is_locked(now));
        let strangers = strangers.map(|((accessor, name), failures)| (0, accessor, name, failures.ends));
        let first = chosen.into_iter().chain(strangers).take(HANDED_ON);
        first.map(|(_, accessor, name, ends)| (accessor.clone(), name.clone(), ends - now)).collect()
    }

    /// Returns the accessor and the name of each lockout.
    fn active_lockouts(&self, now: Duration) -> impl Iterator<Item = (&String, &String)> {
        let users = self.users.iter().flat_map(|(accessor, users)| users.iter().map(move |user| (accessor, user)));
        let strangers = self.unknown_users.iter().map(|((accessor, name), failures)| (accessor, (name, failures)));
        let locked = users.chain(strangers).filter(move |(_, (_, failures))| failures.is_locked(now));
        locked.map(|(accessor, (name, _))| (accessor, name))
    }
}

/// Locked names at the time `at`, each with the remaining time of its lockout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredLockouts {
    at: UnixTime,
    names: Vec<(String, String, Duration)>,
}

impl StoredLockouts {
    pub fn new(at: UnixTime) -> StoredLockouts {
        StoredLockouts { at, names: Vec::new() }
    }

    /// Adds a name that another server has locked out at `since`, unless its lockout has ended. Returns false if the
    /// list has no room for it.
    pub fn add_in(
        &mut self,
        namespace: Option<&NamespaceRecord>,
        mount: &Mount,
        configured: &config::Lockouts,
        name: &str,
        since: UnixTime,
    ) -> bool {
        let duration = LockoutPolicy::for_mount(mount, configured).map_or(Duration::ZERO, |rules| rules.duration);
        let left = duration.saturating_sub(self.at.since(since));
        if left.is_zero() {
            return true;
        }
        if self.names.len() == HANDED_ON {
            return false;
        }
        let (accessor, name) = lockout_key(&scoped_accessor(namespace, &mount.accessor), name);
        self.names.push((accessor, name, left));
        true
    }
}

impl Record for StoredLockouts {
    const NAME: &'static str = "list of locked names";
}

#[derive(Clone, Copy, Debug, Default)]
struct Failures {
    count: u64,
    is_lockout: bool,
    /// Boot time at which the lockout ends, or at which the failures are forgotten.
    ends: Duration,
}

impl Failures {
    fn is_locked(&self, now: Duration) -> bool {
        self.is_lockout && now < self.ends
    }
}

impl Default for Lockouts {
    fn default() -> Lockouts {
        Lockouts(Mutex::new(LockoutState {
            users: BTreeMap::new(),
            names_by_tenant: BTreeMap::new(),
            unknown_users: WeightedCache::new(limits::LOCKOUT_NAMES),
            tidied_at: Duration::ZERO,
            changes: 0,
            written: 0,
            written_at: None,
            term: 0,
        }))
    }
}

/// Lockout settings of a mount.
pub(crate) struct LockoutPolicy {
    threshold: u64,
    duration: Duration,
    counter_reset: Duration,
}

impl LockoutPolicy {
    /// Creates rules with this threshold and the default times.
    pub(crate) fn new(threshold: u64) -> LockoutPolicy {
        LockoutPolicy { threshold, duration: MINUTES_15, counter_reset: MINUTES_15 }
    }

    /// Returns the rules of a mount, or `None` if lockout is disabled there.
    fn for_mount(mount: &Mount, configured: &config::Lockouts) -> Option<LockoutPolicy> {
        let number = |name: &str| match mount.tune.get(name) {
            Some(TuneValue::Number(number)) => u64::try_from(*number).ok().filter(|number| *number > 0),
            _ => None,
        };
        let (method, all) = (configured.get(&mount.kind), configured.get("all"));
        let stanzas = || [method, all].into_iter().flatten();
        let disabled = match (configured.get(config::EVERYWHERE), mount.tune.get("user_lockout_disable")) {
            (Some(_), _) => true,
            (None, Some(TuneValue::Flag(disabled))) => *disabled,
            _ => stanzas().find_map(|stanza| stanza.disabled).unwrap_or(false),
        };
        let seconds = |name: &str| number(name).map(Duration::from_secs);
        let (lasts, forgotten) = (seconds("user_lockout_duration"), seconds("user_lockout_counter_reset_duration"));
        let threshold = number("user_lockout_threshold");
        (!disabled).then(|| LockoutPolicy {
            threshold: threshold.or_else(|| stanzas().find_map(|stanza| stanza.threshold)).unwrap_or(THRESHOLD),
            duration: lasts.or_else(|| stanzas().find_map(|stanza| stanza.duration)).unwrap_or(MINUTES_15),
            counter_reset: forgotten
                .or_else(|| stanzas().find_map(|stanza| stanza.counter_reset))
                .unwrap_or(MINUTES_15),
        })
    }
}

/// Accessors repeat between namespaces. So those of a child get the numbers of its ancestors and its own in front, each
/// with a slash.
pub(crate) fn scoped_accessor(namespace: Option<&NamespaceRecord>, accessor: &str) -> String {
    let numbers = namespace.into_iter().flat_map(|record| record.ancestors.iter().chain([&record.number]));
    numbers.map(|number| format!("{number}/")).chain([accessor.to_string()]).collect()
}

/// Reverses [`scoped_accessor`].
pub(crate) fn split_scoped_accessor(scoped: &str) -> (NamespaceId, &str) {
    let mut parts = scoped.rsplit('/');
    let accessor = parts.next().unwrap_or_default();
    (parts.next().and_then(|number| number.parse().ok()).map_or(NamespaceId::ROOT, NamespaceId::new), accessor)
}

/// Returns the number of the topmost namespace in a scoped accessor; empty for the root.
fn tenant_of(scoped: &str) -> &str {
    scoped.split_once('/').map_or("", |(top, _)| top)
}

fn lockout_key(accessor: &str, name: &str) -> (String, String) {
    let name = if name.len() > NAME_BYTES { hex::encode(Sha256::digest(name)) } else { name.to_string() };
    (accessor.to_string(), name)
}

impl Lockouts {
    /// Returns whether a name is locked out. So is a name whose failures cannot be counted.
    pub(crate) fn is_locked(&self, accessor: &str, name: &str, now: Duration) -> bool {
        let key = lockout_key(accessor, name);
        let mut known = self.0.lock();
        !known.has_room(&key, now) || known.get(&key).is_some_and(|failures| failures.is_locked(now))
    }

    pub(crate) fn clear(&self, accessor: &str, name: &str) {
        let key = lockout_key(accessor, name);
        let mut known = self.0.lock();
        known.changes += u64::from(known.get(&key).is_some_and(|failures| failures.is_lockout));
        known.unknown_users.remove(&key);
        if let Some(users) = known.users.get_mut(accessor) {
            users.remove(&key.1);
        }
    }

    /// Counts a failure of a name that may exist.
    pub(crate) fn record_failure(&self, accessor: &str, name: &str, rules: &LockoutPolicy, now: Duration) {
        self.count_failure(lockout_key(accessor, name), true, rules, now);
    }

    fn count_failure(&self, key: (String, String), may_exist: bool, rules: &LockoutPolicy, now: Duration) {
        let mut known = self.0.lock();
        if !known.has_room(&key, now) {
            return;
        }
        let mut failures = known.get(&key).filter(|failures| now < failures.ends).unwrap_or_default();
        if !failures.is_lockout {
            failures.count += 1;
            failures.is_lockout = failures.count >= rules.threshold;
            failures.ends = now.saturating_add(if failures.is_lockout { rules.duration } else { rules.counter_reset });
            known.changes += u64::from(failures.is_lockout);
        }
        if !may_exist && !known.users.get(&key.0).is_some_and(|users| users.contains_key(&key.1)) {
            return known.unknown_users.insert(key, failures, 1);
        }
        let is_last = |users: &FailuresByName| users.len() + 1 == limits::LOCKOUT_NAMES && !users.contains_key(&key.1);
        if known.users.get(&key.0).is_some_and(is_last) {
            tracing::warn!(accessor = key.0, "too many names have failed logins: others are refused until some expire");
        }
        known.insert_user(key, failures);
    }

    /// Loads the lockouts that the previous active node has stored and that have not ended. Called once a term.
    fn load_stored_lockouts(&self, written: Option<StoredLockouts>, term: u64, now: UnixTime, boot: Duration) {
        let mut known = self.0.lock();
        // A second load would bring back a lockout that an operator has ended since the first.
        if std::mem::replace(&mut known.term, term) == term {
            return;
        }
        let Some(StoredLockouts { at, names }) = written else { return };
        for (accessor, name, left) in names {
            let (key, left) = ((accessor, name), left.saturating_sub(now.since(at)));
            // If this node was active before, it may already have counters for some names. A running lockout is kept.
            if !left.is_zero() && !known.get(&key).is_some_and(|failures| failures.is_locked(boot)) {
                known.insert_user(key, Failures { count: 0, is_lockout: true, ends: boot.saturating_add(left) });
            }
        }
    }

    /// Returns whether changes must be stored now.
    fn needs_storing(&self, boot: Duration) -> bool {
        let known = self.0.lock();
        known.changes != known.written && known.written_at.is_none_or(|at| boot >= at + HANDED_ON_EVERY)
    }

    /// Returns the names to store and the number of changes that they include, or `None` if nothing must be stored now.
    fn unstored_lockouts(&self, now: UnixTime, boot: Duration) -> Option<(StoredLockouts, u64)> {
        if !self.needs_storing(boot) {
            return None;
        }
        let known = self.0.lock();
        Some((StoredLockouts { at: now, names: known.lockouts_to_store(boot) }, known.changes))
    }

    fn mark_stored(&self, changes: u64, boot: Duration) {
        let mut known = self.0.lock();
        (known.written, known.written_at) = (changes, Some(boot));
    }

    /// Returns the accessors and names that are locked now, sorted.
    pub(crate) fn locked_names(&self, scope: &str, now: Duration) -> Vec<(String, String)> {
        let known = self.0.lock();
        let mut locked: Vec<_> = known
            .active_lockouts(now)
            .filter(|(accessor, _)| accessor.starts_with(scope))
            .map(|(accessor, name)| (accessor.clone(), name.clone()))
            .collect();
        locked.sort();
        locked
    }
}

impl ClientLimits {
    /// Resets the failures of a name after a login with the right credentials. Returns an error if the name is locked.
    pub(crate) fn clear_failures(&self, namespace: &Namespace, mount: &Mount, name: &str) -> Result<()> {
        let accessor = scoped_accessor(namespace.record(), &mount.accessor);
        if LockoutPolicy::for_mount(mount, &self.lockout_rules).is_some()
            && self.lockouts.is_locked(&accessor, name, self.runtime.clock.boot())
        {
            return Err(Error::no_token());
        }
        self.lockouts.clear(&accessor, name);
        Ok(())
    }

    pub(crate) fn is_locked_out(&self, namespace: &Namespace, mount: &Mount, name: &str) -> bool {
        self.lockouts.is_locked(&scoped_accessor(namespace.record(), &mount.accessor), name, self.runtime.clock.boot())
    }

    /// Counts a failed login. Returns the error for the client.
    pub(crate) fn record_failure(
        &self,
        namespace: &Namespace,
        mount: &Mount,
        name: &str,
        may_exist: bool,
        refusal: Error,
    ) -> Error {
        let Some(rules) = LockoutPolicy::for_mount(mount, &self.lockout_rules) else { return refusal };
        let accessor = scoped_accessor(namespace.record(), &mount.accessor);
        let now = self.runtime.clock.boot();
        // The same error as for the right password, so that a guesser cannot tell the difference.
        if self.lockouts.is_locked(&accessor, name, now) {
            return Error::no_token();
        }
        self.lockouts.count_failure(lockout_key(&accessor, name), may_exist, &rules, now);
        if self.lockouts.needs_storing(now) {
            self.wake_jobs.notify_one();
        }
        refusal
    }

    /// Loads the lockouts of the previous active node, once in each term.
    pub(crate) async fn load_lockouts(&self, unsealed: &UnsealedKeys, term: u64) -> Result<()> {
        let (now, boot) = (self.runtime.clock.now(), self.runtime.clock.boot());
        let is_taken_over = self.lockouts.0.lock().term == term;
        if !is_taken_over {
            let written: Option<StoredLockouts> =
                settings::get(&mut self.state.begin_in(unsealed, NamespaceId::ROOT), SETTING).await?;
            self.lockouts.load_stored_lockouts(written, term, now, boot);
        }
        Ok(())
    }

    /// Loads the lockouts of the previous active node, and stores the present ones for the next.
    pub(crate) async fn sync_lockouts(&self, unsealed: &UnsealedKeys, term: u64) -> Result<()> {
        self.load_lockouts(unsealed, term).await?;
        let (now, boot) = (self.runtime.clock.now(), self.runtime.clock.boot());
        if let Some((written, changes)) = self.lockouts.unstored_lockouts(now, boot) {
            let mut txn = self.state.begin_job(unsealed, NamespaceId::ROOT, term);
            settings::put(&mut txn, SETTING, &written);
            self.state.commit(txn).await?;
            self.lockouts.mark_stored(changes, boot);
        }
        Ok(())
    }

    /// Returns the scoped accessors and the names that are locked now, in a namespace and below it.
    pub(crate) fn locked_users(&self, namespace: &Namespace) -> Vec<(String, String)> {
        self.lockouts.locked_names(&scoped_accessor(namespace.record(), ""), self.runtime.clock.boot())
    }

    /// Lets the failures of a mount's users also count in the namespace to which it moves.
    pub(crate) fn copy_lockouts(&self, accessor: &str, from: &Namespace, to: &Namespace) {
        let mut known = self.lockouts.0.lock();
        let users = known.users.get(&scoped_accessor(from.record(), accessor)).cloned().unwrap_or_default();
        for (name, failures) in users {
            known.insert_user((scoped_accessor(to.record(), accessor), name), failures);
        }
        known.changes += 1;
    }

    /// Returns the number of names that are locked now, in all namespaces.
    pub(crate) fn count_locked_users(&self) -> usize {
        self.lockouts.0.lock().active_lockouts(self.runtime.clock.boot()).count()
    }

    /// Ends the lockout of a name.
    pub(crate) fn unlock(&self, namespace: &Namespace, accessor: &str, name: &str) {
        self.lockouts.clear(&scoped_accessor(namespace.record(), accessor), name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_of_the_mount_override_those_of_its_method() {
        let stanza = |threshold, disabled| config::Lockout { threshold, disabled, ..config::Lockout::default() };
        let mut configured = config::Lockouts::from([
            ("all".to_string(), stanza(Some(9), Some(true))),
            ("userpass".to_string(), stanza(None, Some(false))),
        ]);
        let mut mount = Mount { kind: "userpass".into(), ..Mount::default() };
        let threshold = |mount: &Mount, configured: &config::Lockouts| {
            LockoutPolicy::for_mount(mount, configured).map(|rules| rules.threshold)
        };
        assert_eq!(threshold(&mount, &configured), Some(9));
        assert_eq!(threshold(&Mount { kind: "ldap".into(), ..Mount::default() }, &configured), None);
        mount.tune.insert("user_lockout_threshold".into(), TuneValue::Number(3));
        assert_eq!(threshold(&mount, &configured), Some(3));
        configured.insert(config::EVERYWHERE.into(), stanza(None, Some(true)));
        assert_eq!(threshold(&mount, &configured), None);
    }

    #[test]
    fn failures_in_a_row_lock_a_name_for_a_while() {
        let seconds = Duration::from_secs;
        let rules = LockoutPolicy { threshold: 2, duration: seconds(10), counter_reset: seconds(5) };
        let all = Lockouts::default();
        let fail = |at: u64| all.record_failure("m", "ann", &rules, seconds(at));
        let locked = |at: u64| all.is_locked("m", "ann", seconds(at));
        fail(0);
        fail(5);
        assert!(!locked(5), "the first failure is forgotten");
        fail(6);
        assert!(
            locked(6) && locked(15) && !all.is_locked("m", "bob", seconds(6)) && !all.is_locked("n", "ann", seconds(6))
        );
        assert_eq!(all.locked_names("", seconds(6)), [("m".to_string(), "ann".to_string())]);
        fail(15);
        assert!(!locked(16), "failures during a lockout do not prolong it");
        fail(17);
        assert!(!locked(17), "the count starts again at zero");
        fail(18);
        all.clear("m", "ann");
        assert!(!locked(18));
    }

    #[test]
    fn the_next_active_node_loads_lockouts() {
        let seconds = Duration::from_secs;
        let rules = LockoutPolicy { threshold: 2, duration: seconds(100), counter_reset: seconds(100) };
        let (before, now) = (Lockouts::default(), UnixTime(0));
        before.record_failure("m", "bob", &rules, seconds(0));
        assert!(before.unstored_lockouts(now, seconds(0)).is_none(), "a failure is no lockout");
        for _ in 0..2 {
            before.record_failure("m", "ann", &rules, seconds(10));
        }
        let (written, changes) = before.unstored_lockouts(now, seconds(20)).unwrap();
        assert_eq!(written.names, [("m".to_string(), "ann".to_string(), seconds(90))]);
        before.mark_stored(changes, seconds(20));
        assert!(before.unstored_lockouts(now, seconds(40)).is_none());
        before.clear("m", "ann");
        assert!(before.unstored_lockouts(now, seconds(21)).is_none(), "the last commit was too recent");
        assert!(before.unstored_lockouts(now, seconds(40)).unwrap().0.names.is_empty());
        // The next node has another boot time, and becomes active 30 seconds later.
        let next = Lockouts::default();
        next.record_failure("m", "ann", &rules, seconds(900));
        next.load_stored_lockouts(Some(written.clone()), 2, now.plus(seconds(30)), seconds(1000));
        assert!(next.is_locked("m", "ann", seconds(1059)) && !next.is_locked("m", "ann", seconds(1060)));
        let late = Lockouts::default();
        late.load_stored_lockouts(Some(written), 2, now.plus(seconds(90)), seconds(1000));
        assert!(late.locked_names("", seconds(1000)).is_empty());
    }

    #[test]
    fn long_names_are_kept_as_hashes() {
        let (all, long) = (Lockouts::default(), "x".repeat(1 << 20));
        all.record_failure("m", &long, &LockoutPolicy::new(1), Duration::ZERO);
        assert!(all.is_locked("m", &long, Duration::ZERO) && !all.is_locked("m", &long[1..], Duration::ZERO));
        let shown = all.locked_names("", Duration::ZERO).remove(0).1;
        assert!(shown.len() <= NAME_BYTES);
        all.clear("m", &shown);
        assert!(!all.is_locked("m", &long, Duration::ZERO));
    }

    #[test]
    fn unknown_names_displace_no_user() {
        let (all, now) = (Lockouts::default(), Duration::ZERO);
        all.record_failure("m", "ann", &LockoutPolicy::new(1), now);
        all.record_failure("m", "bob", &LockoutPolicy::new(2), now);
        for number in 0..2 * limits::LOCKOUT_NAMES {
            all.count_failure(
                lockout_key(["a", "m"][number % 2], &number.to_string()),
                false,
                &LockoutPolicy::new(1),
                now,
            );
        }
        assert!(all.is_locked("m", "ann", now) && !all.is_locked("m", "carol", now));
        assert_eq!(
            all.unstored_lockouts(UnixTime(0), now).unwrap().0.names[0].1,
            "ann",
            "the next active node gets users first"
        );
        all.record_failure("m", "bob", &LockoutPolicy::new(2), now);
        assert!(all.is_locked("m", "bob", now), "the first failure still counts");
    }

    #[test]
    fn a_full_mount_refuses_names_that_it_cannot_count() {
        let (all, now) = (Lockouts::default(), Duration::ZERO);
        (0..limits::LOCKOUT_NAMES)
            .for_each(|number| all.record_failure("m", &number.to_string(), &LockoutPolicy::new(5), now));
        assert!(all.is_locked("m", "ann", now));
        assert!(!all.is_locked("m", "7", now) && !all.is_locked("other", "ann", now));
        assert!(!all.is_locked("m", "ann", MINUTES_15));
    }

    #[test]
    fn a_tenant_displaces_no_lockout_of_another() {
        let (all, now, rules) = (Lockouts::default(), Duration::ZERO, LockoutPolicy::new(1));
        let child = NamespaceRecord { number: 3, ancestors: vec![2], ..NamespaceRecord::default() };
        let other = scoped_accessor(Some(&child), "m");
        assert_eq!((tenant_of(&other), split_scoped_accessor(&other)), ("2", (NamespaceId::new(3), "m")));
        for number in 0..limits::tenant::LOCKOUT_NAMES {
            all.record_failure(&format!("1/{}/m", number % 10), &number.to_string(), &rules, now);
        }
        assert!(all.is_locked("1/m", "ann", now), "the tenant has no room");
        for accessor in ["m", other.as_str()] {
            assert!(!all.is_locked(accessor, "ann", now));
            all.record_failure(accessor, "ann", &rules, now);
        }
        let stored = all.unstored_lockouts(UnixTime(0), now).unwrap().0.names;
        assert_eq!((stored.len(), stored.iter().filter(|(_, name, _)| name == "ann").count()), (HANDED_ON, 2));
        assert!(!all.is_locked("1/m", "ann", MINUTES_15));
    }
}
