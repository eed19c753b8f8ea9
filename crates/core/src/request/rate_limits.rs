//! Rate limits: how many requests a client may send in an interval. The rules are stored in the cluster. The active node
//! counts the requests, for each client address and in memory, including the reads that standbys answer. A standby counts
//! only requests about itself, and those with a body that it refuses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::request::authorize::mount_aliases;
use crate::request::lease_counts::{self, LeaseCountQuota};
use crate::request::limits::ClientLimits;
use crate::request::related_paths;
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_backend::policy::path::lowercase_segments;
use holdfast_base::limits;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::schema::{Kind, key};
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::Metric;
use holdfast_node::audit::RelatedPath;
use holdfast_node::mounts::table::RouteMatch;
use holdfast_node::mounts::view::MountView;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::state::cache::WeightedCache;
use holdfast_node::state::views::{Table, TableView};
use holdfast_raft::barrier::BarrierTxn;

/// Prefix of the settings that hold the rules.
pub(crate) const RULES: &str = "rate-limit/";

/// Name of the setting that holds the options for all rules.
pub const COMMON: &str = "quotas";

/// A rate limit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RateLimit {
    pub name: String,
    /// From the root namespace: a namespace, a mount, a path, or the beginning of paths followed by `*`. Empty matches
    /// all requests in all namespaces.
    pub path: String,
    /// If set, the rule limits only logins with this role.
    pub role: String,
    /// Maximum number of requests in each interval.
    pub rate: f64,
    pub interval: Duration,
    /// Time for which a client is refused after it exceeded the limit; zero means until the end of the interval.
    pub block_interval: Duration,
    /// Whether a rule for a namespace also applies in the namespaces below.
    pub inheritable: bool,
}

impl Record for RateLimit {
    const NAME: &'static str = "rate limit";
}

/// Options for all rules.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct QuotaConfig {
    /// Requests to these paths are not counted. A path that was given as absolute begins with a slash.
    pub exempt_paths: Vec<String>,
    /// Whether responses have headers with the remaining number of requests.
    pub headers: bool,
    /// Whether refused requests are written to the audit log.
    pub audited: bool,
}

impl Record for QuotaConfig {
    const NAME: &'static str = "setting";
}

impl QuotaConfig {
    fn exempts(&self, namespace: &str, path: &str) -> bool {
        let is_listed = |path: &str| {
            self.exempt_paths.iter().any(|known| match known.strip_prefix('/') {
                Some(absolute) => absolute.strip_prefix(namespace) == Some(path),
                None => known == path,
            })
        };
        // Stored lists, and the default list of Vault, name only the endpoints that take shares.
        is_listed(path) || (path == "sys/generate-root/local" && is_listed("sys/generate-root/attempt"))
    }
}

impl Default for QuotaConfig {
    fn default() -> QuotaConfig {
        // Operators need these paths in an emergency.
        let exempt = [
            "sys/generate-recovery-token/attempt",
            "sys/generate-recovery-token/update",
            "sys/generate-root/attempt",
            "sys/generate-root/update",
            "sys/health",
            "sys/seal-status",
            "sys/unseal",
        ];
        QuotaConfig { exempt_paths: exempt.map(String::from).to_vec(), headers: false, audited: false }
    }
}

/// A setting, decoded if it is about quotas.
pub(crate) enum QuotaRecord {
    Rule(RateLimit),
    LeaseCount(LeaseCountQuota),
    Common(QuotaConfig),
    Other,
}

/// Identifies the counters of a quota. They start again when its record is written. The revision alone is not enough:
/// the writes of one log entry share it, and so do all records after a restore.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct QuotaId {
    pub(super) revision: u64,
    /// Storage key of the record.
    pub(super) key: bytes::Bytes,
}

/// All quotas.
#[derive(Default)]
pub(crate) struct QuotaRules {
    rules: Vec<(QuotaId, RateLimit)>,
    /// Positions in `rules` by the first name of their paths. The empty name has the rules that may match any.
    by_first_name: BTreeMap<String, Vec<usize>>,
    pub(crate) lease_counts: Vec<(QuotaId, LeaseCountQuota)>,
    common: QuotaConfig,
}

impl QuotaRules {
    fn from_table(table: Table<QuotaRecord>) -> QuotaRules {
        let mut all = QuotaRules::default();
        for (key, found) in table {
            let id = QuotaId { revision: found.revision, key };
            match &*found.record {
                QuotaRecord::Rule(rule) => {
                    let name = rule.path.split('/').next().filter(|name| !name.ends_with('*')).unwrap_or_default();
                    all.by_first_name.entry(name.to_string()).or_default().push(all.rules.len());
                    all.rules.push((id, rule.clone()));
                }
                QuotaRecord::LeaseCount(rule) => all.lease_counts.push((id, rule.clone())),
                QuotaRecord::Common(common) => all.common = common.clone(),
                QuotaRecord::Other => {}
            }
        }
        all
    }

    /// Returns the storage key, the revision and the path of each quota.
    pub(crate) fn paths(&self) -> impl Iterator<Item = (&bytes::Bytes, u64, &str)> {
        let rates = self.rules.iter().map(|(id, rule)| (id, &rule.path));
        let counts = self.lease_counts.iter().map(|(id, rule)| (id, &rule.path));
        rates.chain(counts).map(|(id, path)| (&id.key, id.revision, path.as_str()))
    }

    /// Returns false if no rule can match this request.
    pub(crate) fn may_limit(&self, request: &Request) -> bool {
        !self.rules.is_empty() && !self.common.exempts(request.namespace(), &request.path)
    }

    /// Returns the headers or the error for a request that was counted.
    pub(crate) fn decide(&self, request: &Request, allowance: Allowance) -> RateDecision {
        let mut headers = allowance.headers();
        if !self.common.headers {
            headers.retain(|(name, _)| *name == "Retry-After");
        }
        if allowance.allowed {
            return RateDecision::Allowed(headers);
        }
        let message = format!("request path {:?}: rate limit quota exceeded", request.path);
        RateDecision::Refused { error: Error::TooMany { message, headers }, audited: self.common.audited }
    }

    /// Returns the rules that may match `path` in `namespace`, so that a request does not pay for those of other tenants.
    fn candidates(&self, namespace: &str, path: &str) -> impl Iterator<Item = &(QuotaId, RateLimit)> + use<'_> {
        let whole = if namespace.is_empty() { path } else { namespace };
        let lists = ["", whole.split('/').next().unwrap_or_default()].map(|name| self.by_first_name.get(name));
        lists.into_iter().flatten().flatten().map(|at| &self.rules[*at])
    }

    fn closest_rule(
        &self,
        namespace: &str,
        path: &str,
        mount: &str,
        role: Option<&str>,
    ) -> Option<&(QuotaId, RateLimit)> {
        let fitting = self
            .candidates(namespace, path)
            .filter_map(|found| Some((found.1.match_level(namespace, path, mount, role)?, found)));
        fitting.max_by_key(|(fit, _)| *fit).map(|(_, found)| found)
    }

    /// Does the same as [`QuotaRules::closest_rule`] for an endpoint that ignores the case of these segments.
    fn closest_rule_ignoring_case(
        &self,
        namespace: &str,
        path: &str,
        caseless: &[usize],
        mount: &str,
        role: Option<&str>,
    ) -> Option<&(QuotaId, RateLimit)> {
        if caseless.is_empty() {
            return self.closest_rule(namespace, path, mount, role);
        }
        let path = lowercase_segments(path, caseless);
        let level = |rule: &RateLimit| {
            match_in_namespace(&rule.path, rule.inheritable, namespace, |inner| {
                match_rule(&lowercase_segments(inner, caseless), &rule.role, &path, mount, role)
            })
        };
        let fitting = self.candidates(namespace, &path).filter_map(|found| Some((level(&found.1)?, found)));
        fitting.max_by_key(|(fit, _)| *fit).map(|(_, found)| found)
    }

    /// Returns the rules that could count a request to one of the paths. A rule may appear several times.
    fn related_rules(&self, namespace: &str, paths: &[RelatedPath]) -> Vec<&(QuotaId, RateLimit)> {
        let mut rules = Vec::new();
        for related in paths {
            rules.extend(self.closest_rule(namespace, &related.path, &related.mount_path, None));
            if related.is_folder {
                // The folder's own path may have a rule that is closer than that of the secrets in it.
                rules.extend(self.closest_rule(namespace, &format!("{}\0", related.path), &related.mount_path, None));
                let folder = format!("{namespace}{}", related.path);
                rules.extend(self.rules.iter().filter(|(_, rule)| rule.path.starts_with(&folder)));
            }
        }
        rules
    }

    /// Returns whether the request is a login at a mount that has a rule for a role.
    fn needs_role(&self, namespace: &str, routed: &RouteMatch) -> bool {
        let is_for_role = |rule: &RateLimit| {
            rule.match_level(namespace, "", &routed.mount.path, Some(&rule.role)) == Some(MatchLevel::Role)
        };
        routed.rest.starts_with("login")
            && self.candidates(namespace, &routed.mount.path).any(|(_, rule)| is_for_role(rule))
    }
}

pub(crate) type QuotaView = TableView<QuotaRecord, QuotaRules>;

pub(crate) fn new_cache() -> QuotaView {
    QuotaView::new(
        Kind::Setting,
        |at, bytes| {
            let name = at.get(1..).unwrap_or_default();
            if name.starts_with(RULES.as_bytes()) {
                return Ok(QuotaRecord::Rule(codec::decode(at, bytes)?));
            }
            if name.starts_with(lease_counts::RULES.as_bytes()) {
                return Ok(QuotaRecord::LeaseCount(codec::decode(at, bytes)?));
            }
            match name == COMMON.as_bytes() {
                true => Ok(QuotaRecord::Common(codec::decode(at, bytes)?)),
                false => Ok(QuotaRecord::Other),
            }
        },
        QuotaRules::from_table,
    )
    .with_prefixes(&[RULES, lease_counts::RULES, COMMON])
}

/// How closely a rule matches a request, from the weakest match to the closest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MatchLevel {
    All,
    /// Length of the namespace's path; a longer one is closer.
    Namespace(usize),
    Mount,
    /// Length of the beginning; a longer one is closer.
    Prefix(usize),
    Path,
    Role,
}

impl RateLimit {
    fn match_level(&self, namespace: &str, path: &str, mount: &str, role: Option<&str>) -> Option<MatchLevel> {
        match_in_namespace(&self.path, self.inheritable, namespace, |inner| {
            match_rule(inner, &self.role, path, mount, role)
        })
    }
}

/// Returns how closely a rule with the path `of` matches a request in `namespace`. If the rule is for a part of that
/// namespace, `match_inner` decides by the rest of its path.
pub(crate) fn match_in_namespace(
    of: &str,
    inheritable: bool,
    namespace: &str,
    match_inner: impl FnOnce(&str) -> Option<MatchLevel>,
) -> Option<MatchLevel> {
    let own = of.trim_end_matches('/');
    if own.is_empty() {
        return match_inner("");
    }
    match namespace.strip_prefix(own).and_then(|rest| rest.strip_prefix('/')) {
        Some(below) => (below.is_empty() || inheritable).then_some(MatchLevel::Namespace(own.len())),
        None => match_inner(of.strip_prefix(namespace)?),
    }
}

/// Returns how closely a rule with the path `of` and the role `of_role` matches a request to `path` in `mount`, or
/// `None` if it does not match.
pub(crate) fn match_rule(of: &str, of_role: &str, path: &str, mount: &str, role: Option<&str>) -> Option<MatchLevel> {
    let own = of.trim_end_matches('/');
    if !of_role.is_empty() {
        return (own == mount.trim_end_matches('/') && role.is_some_and(|role| is_same_role(role, of_role)))
            .then_some(MatchLevel::Role);
    }
    match own.strip_suffix('*') {
        _ if own.is_empty() => Some(MatchLevel::All),
        Some(beginning) => path.starts_with(beginning).then_some(MatchLevel::Prefix(beginning.len())),
        None if own == mount.trim_end_matches('/') => Some(MatchLevel::Mount),
        None => (own == path.trim_end_matches('/')).then_some(MatchLevel::Path),
    }
}

/// Returns whether two role names are equal. As in auth methods, case and surrounding spaces do not matter.
pub(crate) fn is_same_role(one: &str, other: &str) -> bool {
    one.trim().to_lowercase() == other.trim().to_lowercase()
}

/// Remaining requests, by the rule and the address of the client.
pub(crate) struct RateCounters(Mutex<WeightedCache<(QuotaId, Arc<str>), RateWindow>>);

#[derive(Clone, Copy)]
struct RateWindow {
    /// End of the interval (boot time).
    ends: Duration,
    left: u64,
    /// End of the block after the client exceeded the limit (boot time).
    blocked: Duration,
}

impl Default for RateCounters {
    fn default() -> RateCounters {
        RateCounters(Mutex::new(WeightedCache::new(limits::RATED_CLIENTS)))
    }
}

/// Remaining requests of a client. Nodes exchange this struct, so its fields must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Allowance {
    limit: u64,
    left: u64,
    /// Time until the full limit is available again.
    wait: Duration,
    pub(crate) allowed: bool,
}

/// Whether a request uses up one of its client's requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CountMode {
    Always,
    /// An allowed request is counted later, when its fields are known.
    OnlyIfRefused,
}

impl RateCounters {
    fn consume(
        &self,
        id: &QuotaId,
        rule: &RateLimit,
        client: &Arc<str>,
        now: Duration,
        counting: CountMode,
    ) -> Allowance {
        let limit = (rule.rate.ceil() as u64).max(1);
        let key = (id.clone(), Arc::clone(client));
        let mut windows = self.0.lock();
        let fresh = RateWindow { ends: now + rule.interval, left: limit, blocked: Duration::ZERO };
        let mut window =
            windows.get(&key).copied().filter(|window| now < window.ends.max(window.blocked)).unwrap_or(fresh);
        let allowed = window.left > 0 && window.blocked <= now;
        if allowed {
            window.left -= 1;
        } else if window.blocked <= now && !rule.block_interval.is_zero() {
            window.blocked = now + rule.block_interval;
        }
        if counting == CountMode::Always || !allowed {
            windows.insert(key, window, 1);
        }
        Allowance { limit, left: window.left, wait: window.ends.max(window.blocked).saturating_sub(now), allowed }
    }
}

impl Allowance {
    /// Returns the headers for the client.
    fn headers(&self) -> Vec<(&'static str, String)> {
        let mut headers = vec![
            ("X-Ratelimit-Limit", self.limit.to_string()),
            ("X-Ratelimit-Remaining", self.left.to_string()),
            ("X-Ratelimit-Reset", self.retry_after_seconds().to_string()),
        ];
        if !self.allowed {
            headers.push(("Retry-After", self.retry_after_seconds().to_string()));
        }
        headers
    }

    /// Returns the time to wait in whole seconds, at least one.
    fn retry_after_seconds(&self) -> u64 {
        (self.wait.as_secs() + u64::from(self.wait.subsec_nanos() > 0)).max(1)
    }
}

/// Decision of the rate limits about a request.
pub(crate) enum RateDecision {
    /// The request is served, and its response has these headers.
    Allowed(Vec<(&'static str, String)>),
    Refused {
        /// Error for the client.
        error: Error,
        /// Whether the refusal is written to the audit log.
        audited: bool,
    },
}

impl ClientLimits {
    pub(crate) async fn quota_rules(&self, unsealed: &UnsealedKeys) -> Result<Arc<QuotaRules>> {
        self.quotas.get(self.state.replicated(), &unsealed.keyring).await
    }

    /// Returns false if the cache shows that the cluster has no rate limit.
    pub(crate) fn may_have_rate_limits(&self) -> bool {
        self.quotas.with_cached(|all| !all.rules.is_empty()).unwrap_or(true)
    }

    /// Returns whether a rule for a mount or a path limits the secrets that a move or copy uses.
    pub(crate) async fn limits_related_paths(&self, unsealed: &UnsealedKeys, request: &Request) -> Result<bool> {
        let all = self.quota_rules(unsealed).await?;
        let related = related_paths::find(&self.mounts, unsealed, request).await?;
        let has_rule = all
            .related_rules(request.namespace(), &related)
            .iter()
            .any(|(_, rule)| rule.path.len() > request.namespace().len());
        Ok(has_rule && !all.common.exempts(request.namespace(), &request.path))
    }

    /// Returns the rule that matches a request most closely, and the rules of its related and primary paths.
    pub(crate) async fn find_rules<'a>(
        &self,
        all: &'a QuotaRules,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        request: &Request,
        routed: Option<&RouteMatch>,
        caseless: &[usize],
    ) -> Result<Vec<&'a (QuotaId, RateLimit)>> {
        let role = match routed.filter(|routed| all.needs_role(request.namespace(), routed)) {
            Some(routed) => self.role_of_login(txn, request, routed).await?,
            None => None,
        };
        let mut rules =
            all.related_rules(request.namespace(), &related_paths::find(&self.mounts, unsealed, request).await?);
        let mount = mount_path(routed);
        rules.extend(all.closest_rule_ignoring_case(
            request.namespace(),
            &request.path,
            caseless,
            mount,
            role.as_deref(),
        ));
        let aliases = routed.map(|routed| mount_aliases(&self.mounts, &routed.mount)).unwrap_or_default();
        for primary in aliases.primary_paths(&request.path, caseless) {
            // A rule that matches both paths applies only if it is the closest one for the request's own path.
            let rule =
                all.closest_rule_ignoring_case(request.namespace(), &primary.path, &primary.caseless, mount, None);
            rules.extend(
                rule.filter(|(_, rule)| rule.match_level(request.namespace(), &request.path, mount, None).is_none()),
            );
        }
        rules.sort_by_key(|(id, _)| id);
        rules.dedup_by(|one, other| one.0 == other.0);
        Ok(rules)
    }

    /// Counts a request whose fields are unknown or name no role. Returns `None` if no rule matches.
    pub(crate) async fn count_unparsed_request(
        &self,
        unsealed: &UnsealedKeys,
        request: &Request,
        counting: CountMode,
    ) -> Result<Option<RateDecision>> {
        let all = self.quota_rules(unsealed).await?;
        if !all.may_limit(request) {
            return Ok(None);
        }
        let namespace = self.mounts.namespaces.of_request(unsealed, request).await?;
        let routed = self.mounts.route_in(unsealed, namespace.id(), request).await?;
        // The rule of the login's role may allow more than the others.
        if counting == CountMode::OnlyIfRefused
            && routed.as_ref().is_some_and(|routed| all.needs_role(request.namespace(), routed))
        {
            return Ok(None);
        }
        let rule = all.closest_rule(request.namespace(), &request.path, mount_path(routed.as_ref()), None);
        Ok(self.count_for_rules(request, rule.as_slice(), counting).map(|allowance| all.decide(request, allowance)))
    }

    /// Counts a request, and returns what the strictest rule leaves; `None` without rules.
    pub(crate) fn count_for_rules(
        &self,
        request: &Request,
        rules: &[&(QuotaId, RateLimit)],
        counting: CountMode,
    ) -> Option<Allowance> {
        let now = self.runtime.clock.boot();
        let strictest = |counting| {
            let client = &request.client.address;
            let each = rules.iter().map(|(id, rule)| (self.rates.consume(id, rule, client, now, counting), rule));
            each.min_by_key(|(allowance, _)| (allowance.allowed, allowance.left))
        };
        // A request that one rule refuses does not count for the others.
        let trial = if rules.len() > 1 { strictest(CountMode::OnlyIfRefused) } else { None };
        let (allowance, rule) = trial.filter(|(allowance, _)| !allowance.allowed).or_else(|| strictest(counting))?;
        if !allowance.allowed {
            self.state.metrics().add_with_labels(Metric::RateLimitViolations, &[rule.name.as_str()], 1);
        }
        Some(allowance)
    }

    /// Returns the role that a login request names.
    async fn role_of_login(
        &self,
        txn: &mut BarrierTxn,
        request: &Request,
        routed: &RouteMatch,
    ) -> Result<Option<String>> {
        let mount = &routed.mount;
        let Some(backend) = self.mounts.backend(mount) else { return Ok(None) };
        let kept = self.mounts.mount_cache(mount);
        let mut view = MountView::new(txn, mount.namespace, &mount.uuid);
        backend.logins().role_of_login(self.mounts.call_context(request, mount, &routed.rest, &mut view, &kept)).await
    }
}

fn mount_path(routed: Option<&RouteMatch>) -> &str {
    routed.map_or("", |routed| &routed.mount.path)
}

/// Returns the storage key of a rule.
pub fn rule_key(name: &str) -> bytes::Bytes {
    key(Kind::Setting, format!("{RULES}{name}").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(path: &str, role: &str) -> RateLimit {
        RateLimit {
            path: path.into(),
            role: role.into(),
            rate: 2.0,
            interval: Duration::from_secs(1),
            ..RateLimit::default()
        }
    }

    #[test]
    fn the_index_has_every_rule_that_matches() {
        let records = ["", "*", "k*", "kv", "kv/*", "a/", "a/kv/s", "b/kv"].map(|path| {
            let record = Arc::new(QuotaRecord::Rule(rule(path, "")));
            (rule_key(path), holdfast_node::state::views::VersionedRecord { revision: 1, record })
        });
        let all = QuotaRules::from_table(records.into());
        for (namespace, matching) in [("", 5), ("a/", 3), ("c/", 1)] {
            let found = all.candidates(namespace, "kv/s");
            assert_eq!(
                found.filter_map(|(_, rule)| rule.match_level(namespace, "kv/s", "kv/", None)).count(),
                matching
            );
        }
        assert!(all.candidates("a/", "kv/s").all(|(_, rule)| rule.path != "b/kv"));
    }

    #[test]
    fn the_closest_rule_applies() {
        let fit = |path: &str, role: &str| rule(path, role).match_level("", "auth/a/login", "auth/a/", Some("web"));
        let order =
            [fit("", ""), fit("auth/a", ""), fit("auth/a/*", ""), fit("auth/a/l*", ""), fit("auth/a/login", "")];
        assert!(order.iter().all(Option::is_some) && order.is_sorted());
        assert_eq!(
            (fit("auth/a/", "web"), fit("auth/a", "other"), fit("auth/b", "")),
            (Some(MatchLevel::Role), None, None)
        );
        assert_eq!(fit("auth/a", "Web"), Some(MatchLevel::Role));
    }

    fn id(revision: u64) -> QuotaId {
        QuotaId { revision, key: rule_key("a") }
    }

    #[test]
    fn rules_with_one_revision_have_their_own_counters() {
        let record = Arc::new(QuotaRecord::Rule(RateLimit { rate: 1.0, ..rule("", "") }));
        let found = holdfast_node::state::views::VersionedRecord { revision: 7, record };
        let all = QuotaRules::from_table(["a", "b"].map(|name| (rule_key(name), found.clone())).into());
        let rates = RateCounters::default();
        let take = |(id, rule): &(QuotaId, RateLimit)| {
            rates.consume(id, rule, &"client".into(), Duration::ZERO, CountMode::Always).allowed
        };
        assert_eq!([0, 1, 0, 1].map(|rule| take(&all.rules[rule])), [true, true, false, false]);
    }

    #[test]
    fn requests_of_each_client_are_limited() {
        let (rates, rule) = (RateCounters::default(), rule("", ""));
        let take = |client: &str, at: u64| {
            rates.consume(&id(1), &rule, &client.into(), Duration::from_millis(at), CountMode::Always).allowed
        };
        assert_eq!([take("a", 0), take("a", 1), take("a", 2), take("b", 2)], [true, true, false, true]);
        assert!(take("a", 1000));
        let blocking = RateLimit { block_interval: Duration::from_secs(9), ..rule.clone() };
        let take =
            |at: u64| rates.consume(&id(2), &blocking, &"a".into(), Duration::from_millis(at), CountMode::Always);
        assert_eq!([take(0), take(0), take(0), take(8999)].map(|one| one.allowed), [true, true, false, false]);
        assert_eq!(take(8999).headers().last(), Some(&("Retry-After", "1".to_string())));
        assert!(take(9000).allowed);
    }

    #[test]
    fn golden_bytes() {
        let rule = RateLimit { name: "n".into(), inheritable: true, ..rule("p", "r") };
        codec::assert_stored_as(&rule, "01016e0170017200000000000000400100000001");
        let common = QuotaConfig { exempt_paths: vec!["p".into()], headers: true, audited: false };
        codec::assert_stored_as(&common, "010101700100");
        let common = QuotaConfig { exempt_paths: vec!["p".into(), "/q".into()], ..common };
        assert_eq!(["p", "q", "r"].map(|path| common.exempts("", path)), [true, true, false]);
        assert_eq!(["p", "q"].map(|path| common.exempts("a/", path)), [true, false]);
    }

    #[test]
    fn rules_go_by_the_whole_path() {
        let fit = |path: &str, inheritable: bool| {
            RateLimit { inheritable, ..rule(path, "") }.match_level("ab/x/", "kv/s", "kv/", None)
        };
        let order =
            [fit("", false), fit("ab/", true), fit("ab/x", false), fit("ab/x/kv", false), fit("ab/x/kv/s", false)];
        assert!(order[0].is_some() && order.is_sorted_by(|weaker, closer| weaker < closer));
        assert_eq!(["kv", "kv/*", "kv/s", "a", "ab/kv", "x/", "ab/x/y/"].map(|path| fit(path, true)), [None; 7]);
        assert_eq!(fit("ab/", false), None);
    }
}
