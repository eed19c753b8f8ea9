//! Rate limits: how many requests a client may send in an interval. The rules are stored in the cluster. Each node counts
//! the requests that it answers, for each client address and in memory. While there are rules, standbys leave all
//! requests to the active node, except those about themselves and those with a body that they refuse.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::barrier::BarrierTxn;
use crate::limits;
use crate::logical::{Error, Request, Result};
use crate::mounts::table::Routed;
use crate::mounts::view::MountView;
use crate::records::codec::{self, Record};
use crate::records::schema::{Kind, key};
use crate::request::lease_counts::{self, LeaseCount};
use crate::request::limits::Limits;
use crate::state::Unsealed;
use crate::state::cache::WeightedCache;
use crate::state::views::TableView;

/// Prefix of the settings that hold the rules.
pub(crate) const RULES: &str = "rate-limit/";

/// Name of the setting that holds the options for all rules.
pub(crate) const COMMON: &str = "quotas";

/// A rate limit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RateLimit {
    pub name: String,
    /// A mount, a path, or the beginning of paths followed by `*`; empty matches all requests.
    pub path: String,
    /// If set, the rule limits only logins with this role.
    pub role: String,
    /// Maximum number of requests in each interval.
    pub rate: f64,
    pub interval: Duration,
    /// Time for which a client is refused after it exceeded the limit; zero means until the end of the interval.
    pub block_interval: Duration,
    /// Stored and returned, without any effect: there are no namespaces that could inherit the rule.
    pub inheritable: bool,
}

impl Record for RateLimit {
    const NAME: &'static str = "rate limit";
    // A leader that cannot read this record would not enforce the limit.
    const SINCE: u32 = 2;
}

/// Options for all rules.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Common {
    /// Requests to these paths are not counted. A path that was given as absolute begins with a slash.
    pub exempt_paths: Vec<String>,
    /// Whether responses have headers with the remaining number of requests.
    pub headers: bool,
    /// Whether refused requests are written to the audit log.
    pub audited: bool,
}

impl Record for Common {
    const NAME: &'static str = "setting";
}

impl Common {
    fn exempts(&self, path: &str) -> bool {
        self.exempt_paths.iter().any(|known| known.strip_prefix('/').unwrap_or(known) == path)
    }
}

impl Default for Common {
    fn default() -> Common {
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
        Common { exempt_paths: exempt.map(String::from).to_vec(), headers: false, audited: false }
    }
}

/// A setting, decoded if it is about quotas.
pub(crate) enum Stored {
    Rule(RateLimit),
    LeaseCount(LeaseCount),
    Common(Common),
    Other,
}

/// All quotas, each with the revision of its record.
#[derive(Default)]
pub(crate) struct Rules {
    rules: Vec<(u64, RateLimit)>,
    pub(crate) lease_counts: Vec<(u64, LeaseCount)>,
    common: Common,
}

impl Rules {
    /// Returns whether the request is a login at a mount that has a rule for a role.
    fn needs_role(&self, routed: &Routed) -> bool {
        let is_for_role = |rule: &RateLimit| rule.fits("", &routed.mount.path, Some(&rule.role)) == Some(Fit::Role);
        routed.rest.starts_with("login") && self.rules.iter().any(|(_, rule)| is_for_role(rule))
    }
}

pub(crate) type QuotaView = TableView<Stored, Rules>;

pub(crate) fn view() -> QuotaView {
    TableView::new(
        Kind::Setting,
        |at, bytes| {
            let name = at.get(1..).unwrap_or_default();
            if name.starts_with(RULES.as_bytes()) {
                return Ok(Stored::Rule(codec::decode(at, bytes)?));
            }
            if name.starts_with(lease_counts::RULES.as_bytes()) {
                return Ok(Stored::LeaseCount(codec::decode(at, bytes)?));
            }
            match name == COMMON.as_bytes() {
                true => Ok(Stored::Common(codec::decode(at, bytes)?)),
                false => Ok(Stored::Other),
            }
        },
        |table| {
            let mut all = Rules::default();
            for found in table.into_values() {
                match &*found.record {
                    Stored::Rule(rule) => all.rules.push((found.revision, rule.clone())),
                    Stored::LeaseCount(rule) => all.lease_counts.push((found.revision, rule.clone())),
                    Stored::Common(common) => all.common = common.clone(),
                    Stored::Other => {}
                }
            }
            all
        },
    )
}

/// How closely a rule matches a request, from the weakest match to the closest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fit {
    All,
    Mount,
    /// Length of the beginning; a longer one is closer.
    Beginning(usize),
    Path,
    Role,
}

impl RateLimit {
    fn fits(&self, path: &str, mount: &str, role: Option<&str>) -> Option<Fit> {
        fit(&self.path, &self.role, path, mount, role)
    }
}

/// Returns how closely a rule with the path `of` and the role `of_role` matches a request to `path` in `mount`, or
/// `None` if it does not match.
pub(crate) fn fit(of: &str, of_role: &str, path: &str, mount: &str, role: Option<&str>) -> Option<Fit> {
    let own = of.trim_end_matches('/');
    if !of_role.is_empty() {
        return (own == mount.trim_end_matches('/') && role.is_some_and(|role| is_same_role(role, of_role)))
            .then_some(Fit::Role);
    }
    match own.strip_suffix('*') {
        _ if own.is_empty() => Some(Fit::All),
        Some(beginning) => path.starts_with(beginning).then_some(Fit::Beginning(beginning.len())),
        None if own == mount.trim_end_matches('/') => Some(Fit::Mount),
        None => (own == path.trim_end_matches('/')).then_some(Fit::Path),
    }
}

/// Returns whether two role names are equal. As in auth methods, case and surrounding spaces do not matter.
pub(crate) fn is_same_role(one: &str, other: &str) -> bool {
    one.trim().to_lowercase() == other.trim().to_lowercase()
}

/// Remaining requests, by the revision of the rule and the address of the client.
pub(crate) struct Rates(Mutex<WeightedCache<(u64, Arc<str>), Window>>);

#[derive(Clone, Copy)]
struct Window {
    /// End of the interval (boot time).
    ends: Duration,
    left: u64,
    /// End of the block after the client exceeded the limit (boot time).
    blocked: Duration,
}

impl Default for Rates {
    fn default() -> Rates {
        Rates(Mutex::new(WeightedCache::new(limits::RATED_CLIENTS)))
    }
}

/// Remaining requests of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Allowance {
    limit: u64,
    left: u64,
    /// Time until the full limit is available again.
    wait: Duration,
    allowed: bool,
}

/// Whether a request uses up one of its client's requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Counting {
    Always,
    /// An allowed request is counted later, when its fields are known.
    OnlyIfRefused,
}

impl Rates {
    fn take(&self, revision: u64, rule: &RateLimit, client: &Arc<str>, now: Duration, counting: Counting) -> Allowance {
        let limit = (rule.rate.ceil() as u64).max(1);
        let key = (revision, Arc::clone(client));
        let mut windows = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let fresh = Window { ends: now + rule.interval, left: limit, blocked: Duration::ZERO };
        let mut window =
            windows.get(&key).copied().filter(|window| now < window.ends.max(window.blocked)).unwrap_or(fresh);
        let allowed = window.left > 0 && window.blocked <= now;
        if allowed {
            window.left -= 1;
        } else if window.blocked <= now && !rule.block_interval.is_zero() {
            window.blocked = now + rule.block_interval;
        }
        if counting == Counting::Always || !allowed {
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
            ("X-Ratelimit-Reset", self.seconds().to_string()),
        ];
        if !self.allowed {
            headers.push(("Retry-After", self.seconds().to_string()));
        }
        headers
    }

    /// Returns the time to wait in whole seconds, at least one.
    fn seconds(&self) -> u64 {
        (self.wait.as_secs() + u64::from(self.wait.subsec_nanos() > 0)).max(1)
    }
}

/// Decision of the rate limits about a request.
pub(crate) enum Counted {
    /// The request is served, and its response has these headers.
    Allowed(Vec<(&'static str, String)>),
    Refused {
        /// Error for the client.
        error: Error,
        /// Whether the refusal is written to the audit log.
        audited: bool,
    },
}

impl Limits {
    /// Returns whether the cluster has rate limits. Then only the active node may serve requests, because it counts
    /// them.
    pub(crate) async fn has_rate_limits(&self, unsealed: &Unsealed) -> Result<bool> {
        Ok(!self.quotas.get(self.state.replicated(), &unsealed.keyring).await?.rules.is_empty())
    }

    /// Counts a request for the rule that matches it most closely. Returns `None` if no rule matches.
    pub(crate) async fn count_request(
        &self,
        unsealed: &Unsealed,
        txn: &mut BarrierTxn,
        request: &Request,
        routed: Option<&Routed>,
    ) -> Result<Option<Counted>> {
        let all = self.quotas.get(self.state.replicated(), &unsealed.keyring).await?;
        if all.rules.is_empty() || all.common.exempts(&request.path) {
            return Ok(None);
        }
        let role = match routed.filter(|routed| all.needs_role(routed)) {
            Some(routed) => self.role_of_login(txn, request, routed).await?,
            None => None,
        };
        Ok(self.count(&all, request, routed, role.as_deref(), Counting::Always))
    }

    /// Does the same as [`Limits::count_request`] for a request whose fields are unknown or name no role.
    pub(crate) async fn count_without_fields(
        &self,
        unsealed: &Unsealed,
        request: &Request,
        counting: Counting,
    ) -> Result<Option<Counted>> {
        let all = self.quotas.get(self.state.replicated(), &unsealed.keyring).await?;
        if all.rules.is_empty() || all.common.exempts(&request.path) {
            return Ok(None);
        }
        let routed = self.mounts.routed(unsealed, request).await?;
        // The rule of the login's role may allow more than the others.
        if counting == Counting::OnlyIfRefused && routed.as_ref().is_some_and(|routed| all.needs_role(routed)) {
            return Ok(None);
        }
        Ok(self.count(&all, request, routed.as_ref(), None, counting))
    }

    fn count(
        &self,
        all: &Rules,
        request: &Request,
        routed: Option<&Routed>,
        role: Option<&str>,
        counting: Counting,
    ) -> Option<Counted> {
        let mount = routed.map_or("", |routed| &routed.mount.path);
        let fitting = all.rules.iter().filter_map(|found| Some((found.1.fits(&request.path, mount, role)?, found)));
        let (_, (revision, rule)) = fitting.max_by_key(|(fit, _)| *fit)?;
        let allowance = self.rates.take(*revision, rule, &request.client.address, self.runtime.clock.boot(), counting);
        let mut headers = allowance.headers();
        if !all.common.headers {
            headers.retain(|(name, _)| *name == "Retry-After");
        }
        if allowance.allowed {
            return Some(Counted::Allowed(headers));
        }
        let message = format!("request path {:?}: rate limit quota exceeded", request.path);
        Some(Counted::Refused { error: Error::TooMany { message, headers }, audited: all.common.audited })
    }

    /// Returns the role that a login request names.
    async fn role_of_login(&self, txn: &mut BarrierTxn, request: &Request, routed: &Routed) -> Result<Option<String>> {
        let mount = &routed.mount;
        let Some(backend) = self.mounts.backend(mount) else { return Ok(None) };
        let kept = self.mounts.kept(mount);
        let mut view = MountView::new(txn, mount.namespace, &mount.uuid);
        backend.role_of_login(self.mounts.call(request, mount, &routed.rest, &mut view, &kept)).await
    }
}

/// Returns the storage key of a rule.
pub(crate) fn rule_key(name: &str) -> bytes::Bytes {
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
    fn the_closest_rule_applies() {
        let fit = |path: &str, role: &str| rule(path, role).fits("auth/a/login", "auth/a/", Some("web"));
        let order =
            [fit("", ""), fit("auth/a", ""), fit("auth/a/*", ""), fit("auth/a/l*", ""), fit("auth/a/login", "")];
        assert!(order.iter().all(Option::is_some) && order.is_sorted());
        assert_eq!((fit("auth/a/", "web"), fit("auth/a", "other"), fit("auth/b", "")), (Some(Fit::Role), None, None));
        assert_eq!(fit("auth/a", "Web"), Some(Fit::Role));
    }

    #[test]
    fn requests_of_each_client_are_limited() {
        let (rates, rule) = (Rates::default(), rule("", ""));
        let take = |client: &str, at: u64| {
            rates.take(1, &rule, &client.into(), Duration::from_millis(at), Counting::Always).allowed
        };
        assert_eq!([take("a", 0), take("a", 1), take("a", 2), take("b", 2)], [true, true, false, true]);
        assert!(take("a", 1000));
        let blocking = RateLimit { block_interval: Duration::from_secs(9), ..rule.clone() };
        let take = |at: u64| rates.take(2, &blocking, &"a".into(), Duration::from_millis(at), Counting::Always);
        assert_eq!([take(0), take(0), take(0), take(8999)].map(|one| one.allowed), [true, true, false, false]);
        assert_eq!(take(8999).headers().last(), Some(&("Retry-After", "1".to_string())));
        assert!(take(9000).allowed);
    }

    #[test]
    fn golden_bytes() {
        let rule = RateLimit { name: "n".into(), inheritable: true, ..rule("p", "r") };
        codec::assert_stored_as(&rule, "01016e0170017200000000000000400100000001");
        let common = Common { exempt_paths: vec!["p".into()], headers: true, audited: false };
        codec::assert_stored_as(&common, "010101700100");
        let common = Common { exempt_paths: vec!["p".into(), "/q".into()], ..common };
        assert_eq!(["p", "q", "r"].map(|path| common.exempts(path)), [true, true, false]);
    }
}
