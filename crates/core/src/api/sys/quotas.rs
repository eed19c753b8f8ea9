//! `sys/quotas/*`: limits for the requests of each client and for the number of leases. `request::rate_limits`
//! and `request::lease_counts` enforce them.

use std::time::Duration;

use serde_json::json;

use crate::Core;
use crate::api::WARNINGS_MAX;
use crate::api::endpoint::{Endpoint, EndpointContext, delete, list, read, serve, update};
use crate::request::lease_counts::{self, LeaseCountQuota};
use crate::request::rate_limits::{COMMON, QuotaConfig, RULES, RateLimit, rule_key};
use holdfast_backend::fields;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_base::records::{codec, schema};
use holdfast_node::mounts::table::Mount;
use holdfast_node::namespace::Namespace;
use holdfast_node::state::settings;
use holdfast_raft::barrier::BarrierTxn;

const NAME: Field = Field::new("name", FieldKind::Text, "Name of the rule.");
const PATH: Field = Field::new(
    "path",
    FieldKind::Text,
    "A namespace, a mount, a path in a mount, or a prefix of such paths with a `*`; by default all requests.",
);
const RATE: Field = Field::new("rate", FieldKind::Any, "Number of requests that each client may send in an interval.");
const INTERVAL: Field = Field::new("interval", FieldKind::Duration, "Length of the interval; one second by default.");
const BLOCK: Field = Field::new(
    "block_interval",
    FieldKind::Duration,
    "Time for which a client is refused after it exceeds the rate; by default until the interval ends.",
);
const ROLE: Field =
    Field::new("role", FieldKind::Text, "Role at the mount of `path`: the rule applies only to logins with this role.");
const INHERITABLE: Field = Field::new(
    "inheritable",
    FieldKind::Flag,
    "Whether a rule for a namespace also applies below it; by default it does. A rule without a path always does.",
);
const NAMESPACE: Field = Field::unsupported("namespace", "put the namespace at the beginning of `path`");
const GROUP: Field = Field::new("group_by", FieldKind::Text, "Always `ip`: the requests of each address are counted.");
const SECOND: Field = Field::new("secondary_rate", FieldKind::Any, "Always 0.");
const RULE: &[Field] = &[NAME, PATH, RATE, INTERVAL, BLOCK, ROLE, INHERITABLE, GROUP, SECOND, NAMESPACE];
const SHOWN: &[Field] = &[
    NAME,
    PATH,
    RATE,
    INTERVAL,
    BLOCK,
    ROLE,
    INHERITABLE,
    GROUP,
    SECOND,
    Field::new("type", FieldKind::Text, "Always `rate-limit`."),
];
const MOST: Field = Field::new("max_leases", FieldKind::Integer, "Maximum number of leases and tokens.");
const LEASE_COUNT: &[Field] = &[NAME, PATH, MOST, ROLE, INHERITABLE, NAMESPACE];
const LEASE_COUNT_SHOWN: &[Field] = &[
    NAME,
    PATH,
    MOST,
    ROLE,
    INHERITABLE,
    Field::new("counter", FieldKind::Integer, "Current number of leases and tokens."),
    Field::new("type", FieldKind::Text, "Always `lease-count`."),
];
const CONFIG: &[Field] = &[
    Field::new("rate_limit_exempt_paths", FieldKind::List, "Paths whose requests are not counted, in each namespace."),
    Field::new(
        "absolute_rate_limit_exempt_paths",
        FieldKind::List,
        "More such paths, which start at the root namespace.",
    ),
    Field::new(
        "enable_rate_limit_response_headers",
        FieldKind::Flag,
        "Whether answers have headers with the number of requests that are left.",
    ),
    Field::new(
        "enable_rate_limit_audit_logging",
        FieldKind::Flag,
        "Whether refused requests are written to the audit log.",
    ),
];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "quotas/config",
        about: "Settings for all rate limits.",
        fields: CONFIG,
        verbs: &[
            read("Returns the settings of all rate limits.", serve!(read_config)).with_response_fields(CONFIG),
            update("Changes the given settings of all rate limits.", serve!(write_config)),
        ],
    },
    Endpoint {
        path: "quotas/rate-limit",
        about: "All rate limits.",
        fields: &[],
        verbs: &[list("Lists the names of the rate limits.", serve!(list_rules, value(RULES)))
            .with_response_fields(&[fields::KEYS])],
    },
    Endpoint {
        path: "quotas/rate-limit/{name}",
        about: "Limit for the requests of each client. If several rules match, only the most specific one applies.",
        fields: RULE,
        verbs: &[
            read("Returns the rate limit.", serve!(read_rate_limit)).with_response_fields(SHOWN),
            update("Creates a rate limit, or changes its given settings.", serve!(write_rate_limit)),
            delete("Deletes the rate limit.", serve!(delete_rule, value(RULES))),
        ],
    },
    Endpoint {
        path: "quotas/lease-count",
        about: "All limits for the number of leases.",
        fields: &[],
        verbs: &[list("Lists the names of the limits.", serve!(list_rules, value(lease_counts::RULES)))
            .with_response_fields(&[fields::KEYS])],
    },
    Endpoint {
        path: "quotas/lease-count/{name}",
        about: "Limit for the number of leases and tokens. If several rules match, only the most specific one applies.",
        fields: LEASE_COUNT,
        verbs: &[
            read("Returns the limit and the current number of leases.", serve!(read_lease_count))
                .with_response_fields(LEASE_COUNT_SHOWN),
            update("Creates a limit, or changes its given settings.", serve!(write_lease_count)),
            delete("Deletes the limit.", serve!(delete_rule, value(lease_counts::RULES))),
        ],
    },
];

/// Maximum number of rules of each type. A change of one loads all again.
const RULES_MAX: u32 = 10_000;

async fn read_config(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let common: QuotaConfig = settings::get(context.txn, COMMON).await?.unwrap_or_default();
    let (absolute, relative) = split_exempt_paths(&common);
    Ok(Response::data(json!({
        "absolute_rate_limit_exempt_paths": absolute,
        "enable_rate_limit_audit_logging": common.audited,
        "enable_rate_limit_response_headers": common.headers,
        "rate_limit_exempt_paths": relative,
    })))
}

async fn write_config(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let mut common: QuotaConfig = settings::get(context.txn, COMMON).await?.unwrap_or_default();
    let (mut absolute, mut relative) = split_exempt_paths(&common);
    let read = |field| {
        Ok::<_, Error>(
            context.request.list(field)?.map(|paths| paths.iter().map(|path| strip_leading_slash(path)).collect()),
        )
    };
    relative = read("rate_limit_exempt_paths")?.unwrap_or(relative);
    absolute = read("absolute_rate_limit_exempt_paths")?.unwrap_or(absolute);
    common.exempt_paths = relative.into_iter().chain(absolute.iter().map(|path| format!("/{path}"))).collect();
    common.headers = context.request.flag("enable_rate_limit_response_headers")?.unwrap_or(common.headers);
    common.audited = context.request.flag("enable_rate_limit_audit_logging")?.unwrap_or(common.audited);
    settings::put(context.txn, COMMON, &common);
    Ok(Response::empty())
}

/// Returns the exempt paths: those that were given as absolute, and the others.
fn split_exempt_paths(common: &QuotaConfig) -> (Vec<String>, Vec<String>) {
    let (absolute, relative): (Vec<_>, Vec<_>) = common.exempt_paths.iter().partition(|path| path.starts_with('/'));
    let read = |paths: Vec<&String>| paths.into_iter().map(|path| strip_leading_slash(path)).collect();
    (read(absolute), read(relative))
}

/// Returns a path without its first slash.
fn strip_leading_slash(path: &str) -> String {
    path.trim_start_matches('/').to_string()
}

async fn list_rules(_: &Core, context: &mut EndpointContext<'_>, folder: &'static str) -> Result<Response> {
    let keys = load_rule_names(context.txn, folder).await?;
    if keys.is_empty() { Err(Error::Absent) } else { Ok(Response::keys(keys)) }
}

async fn delete_rule(_: &Core, context: &mut EndpointContext<'_>, folder: &'static str) -> Result<Response> {
    let name = format!("{folder}{}", context.param());
    settings::delete(context.txn, &name);
    Ok(Response::empty())
}

/// Deletes the rules for a namespace and its mounts, so that a later namespace of this name does not get them.
pub(super) async fn delete_of_namespace(core: &Core, context: &mut EndpointContext<'_>, path: &str) -> Result<()> {
    let all = core.limits.quota_rules(context.unsealed).await?;
    let is_within = |limited: &str| limited.starts_with(path) || Some(limited) == path.strip_suffix('/');
    for folder in [RULES, lease_counts::RULES] {
        let prefix = settings::key(folder);
        let own = || all.paths().filter(|(key, ..)| key.starts_with(&prefix));
        context.txn.expect_all(&prefix, RULES_MAX, own().map(|(_, revision, _)| revision));
        own().filter(|(.., limited)| is_within(limited)).for_each(|(key, ..)| context.txn.delete(key.clone()));
    }
    Ok(())
}

/// Lets the rules for a mount follow it. The paths begin at the root namespace.
pub(crate) async fn move_with_mount(txn: &mut BarrierTxn, from: &str, to: &str) -> Result<()> {
    let moved = |path: &str| match path.strip_prefix(from) {
        Some(rest) => Some(format!("{to}{rest}")),
        None => (Some(path) == from.strip_suffix('/')).then(|| to.to_string()),
    };
    for folder in [RULES, lease_counts::RULES] {
        let (first, mut targets) = (settings::key(folder), std::collections::BTreeMap::new());
        // Only one of two quotas for the same path and role would apply.
        let mut claim = |path: &str, role: &str| {
            let (target, is_moved) = moved(path).map_or_else(|| (path.to_string(), false), |path| (path, true));
            match targets.insert((target.trim_end_matches('/').to_string(), role.to_string()), is_moved) {
                Some(other) if other != is_moved => {
                    Err(Error::invalid("both the old and the new path have a quota: delete one of them first"))
                }
                _ => Ok(()),
            }
        };
        for (key, _, stored) in txn.scan(&first, &schema::prefix_end(&first), RULES_MAX).await? {
            if folder == RULES {
                let rule = codec::decode::<RateLimit>(&key, &stored)?;
                claim(&rule.path, &rule.role)?;
                let Some(path) = moved(&rule.path) else { continue };
                txn.put_record(key, &RateLimit { path, ..rule });
            } else {
                let rule = codec::decode::<LeaseCountQuota>(&key, &stored)?;
                claim(&rule.path, &rule.role)?;
                let Some(path) = moved(&rule.path) else { continue };
                txn.put_record(key, &LeaseCountQuota { path, ..rule });
            }
        }
    }
    Ok(())
}

/// Names the rate limits for paths within a KV mount, which version 2 serves below `data/`. Only the root namespace may
/// learn their names.
pub(crate) async fn upgrade_warnings(
    context: &mut EndpointContext<'_>,
    source: &Namespace,
    mount: &Mount,
) -> Result<Vec<String>> {
    let (first, prefix, mut warnings) = (settings::key(RULES), format!("{}{}", source.path(), mount.path), Vec::new());
    if !context.authorized.caller()?.namespace().is_root() {
        return Ok(warnings);
    }
    for (key, _, stored) in context.txn.scan(&first, &schema::prefix_end(&first), RULES_MAX).await? {
        let RateLimit { name, path, .. } = codec::decode(&key, &stored)?;
        if path.strip_prefix(&prefix).is_some_and(|rest| !matches!(rest, "" | "*") && !rest.starts_with("data/")) {
            warnings.push(format!("The quota {name:?} limits {path:?}. It does not follow the change: adapt it."));
        }
    }
    warnings.truncate(WARNINGS_MAX);
    Ok(warnings)
}

async fn read_rate_limit(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let rule: Option<RateLimit> = settings::get(context.txn, &requested_name(context)).await?;
    let rule = rule.ok_or(Error::Absent)?;
    Ok(Response::data(json!({
        "block_interval": rule.block_interval.as_secs(),
        "group_by": "ip",
        "inheritable": rule.inheritable,
        "interval": rule.interval.as_secs(),
        "name": rule.name,
        "path": rule.path,
        "rate": if rule.rate.fract() == 0.0 { json!(rule.rate as u64) } else { json!(rule.rate) },
        "role": rule.role,
        "secondary_rate": 0,
        "type": "rate-limit",
    })))
}

async fn write_rate_limit(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let found: Option<RateLimit> = settings::get(context.txn, &requested_name(context)).await?;
    if found.is_none() && load_rule_names(context.txn, RULES).await?.len() >= RULES_MAX as usize {
        return Err(Error::invalid(format!("there are already {RULES_MAX} rate limits, which is the maximum")));
    }
    let before = found.as_ref().map(|rule| rule.path.clone());
    let fresh =
        || RateLimit { name: context.param().to_string(), interval: Duration::from_secs(1), ..RateLimit::default() };
    let mut rule = found.unwrap_or_else(fresh);
    update_rate_limit(&mut rule, context.request)?;
    let is_namespace = check_scope(core, context, &rule.path, &rule.role).await?;
    let default = rule.inheritable || is_namespace && has_moved(before.as_deref(), &rule.path);
    rule.inheritable = context.request.flag(INHERITABLE.name)?.unwrap_or(default);
    context.txn.put_record(rule_key(&rule.name), &rule);
    Ok(Response::empty())
}

/// Returns whether a rule is new, or has got another path. It then loses an earlier `inheritable=false`.
fn has_moved(before: Option<&str>, path: &str) -> bool {
    before.is_none_or(|before| before.trim_end_matches('/') != path.trim_end_matches('/'))
}

/// Checks that requests to the path and logins with the role are possible. Returns whether the path is a whole namespace,
/// whose administrator could avoid the rule by a child.
async fn check_scope(core: &Core, context: &mut EndpointContext<'_>, path: &str, role: &str) -> Result<bool> {
    let folder = format!("{}/", path.trim_end_matches('/'));
    let (namespace, _) =
        core.mounts.namespaces.descend(context.unsealed, &context.authorized.namespace, &folder).await?;
    // The deletion of the namespace deletes its rules, and must not miss this one.
    namespace.expect_unchanged(context.txn);
    let inner = path.strip_prefix(namespace.path()).unwrap_or_default();
    let router = core.mounts.table_of(context.unsealed, namespace.id()).await?;
    let routed = router.route(inner);
    // A move of the mount takes its rules along, and must not miss this one either.
    if let Some((found, _)) = routed {
        context.txn.enter(namespace.id()).expect_revision(&found.record.key(), found.revision);
    }
    let mount = routed.map(|(found, rest)| (&found.record, rest));
    if !inner.is_empty() && mount.is_none() {
        return Err(Error::invalid(format!("invalid mount path {path:?}")));
    }
    let has_roles = mount.is_some_and(|(mount, rest)| rest.is_empty() && core.mounts.describe(mount).has_roles);
    if !role.is_empty() && !has_roles {
        return Err(Error::field("role", "the path must be the mount of an auth method whose logins have roles"));
    }
    Ok(inner.is_empty())
}

async fn read_lease_count(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let key = format!("{}{}", lease_counts::RULES, context.param());
    let rule: LeaseCountQuota = settings::get(context.txn, &key).await?.ok_or(Error::Absent)?;
    Ok(Response::data(json!({
        "counter": core.limits.count_leases(context.unsealed, &rule, u64::MAX).await?,
        "inheritable": rule.inheritable,
        "max_leases": rule.max_leases,
        "name": rule.name,
        "path": rule.path,
        "role": rule.role,
        "type": "lease-count",
    })))
}

async fn write_lease_count(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let key = format!("{}{}", lease_counts::RULES, context.param());
    let found: Option<LeaseCountQuota> = settings::get(context.txn, &key).await?;
    if found.is_none() && load_rule_names(context.txn, lease_counts::RULES).await?.len() >= RULES_MAX as usize {
        return Err(Error::invalid(format!("there are already {RULES_MAX} lease counts, which is the maximum")));
    }
    let (request, before) = (context.request, found.as_ref().map(|rule| rule.path.clone()));
    let mut rule =
        found.unwrap_or_else(|| LeaseCountQuota { name: context.param().to_string(), ..LeaseCountQuota::default() });
    if let Some(path) = request.text("path")? {
        rule.path = path.trim_start_matches('/').to_string();
    }
    rule.role = request.text("role")?.unwrap_or(rule.role);
    if let Some(most) = request.integer("max_leases")? {
        rule.max_leases = u64::try_from(most).unwrap_or(0);
    }
    if rule.max_leases == 0 {
        return Err(Error::invalid("'max_leases' is invalid: it has to be greater than zero"));
    }
    let is_namespace = check_scope(core, context, &rule.path, &rule.role).await?;
    let default = rule.inheritable || is_namespace && has_moved(before.as_deref(), &rule.path);
    rule.inheritable = request.flag(INHERITABLE.name)?.unwrap_or(default);
    settings::put(context.txn, &key, &rule);
    Ok(Response::empty())
}

fn requested_name(context: &EndpointContext<'_>) -> String {
    format!("{RULES}{}", context.param())
}

/// Returns the names of all rules, and adds them to the transaction's read set.
async fn load_rule_names(txn: &mut BarrierTxn, folder: &str) -> Result<Vec<String>> {
    let from = settings::key(folder);
    let keys = txn.scan_keys(&from, &schema::prefix_end(&from), RULES_MAX).await?;
    Ok(keys.iter().map(|key| String::from_utf8_lossy(&key[from.len()..]).into_owned()).collect())
}

fn update_rate_limit(rule: &mut RateLimit, request: &Request) -> Result<()> {
    if request.text("group_by")?.is_some_and(|group| !["", "ip"].contains(&group.as_str())) {
        return Err(Error::field("group_by", "the requests of each address are counted: expected 'ip'"));
    }
    if request.text("secondary_rate")?.is_some_and(|rate| rate.trim().parse() != Ok(0.0)) {
        return Err(Error::field("secondary_rate", "it would apply only to other groups than addresses"));
    }
    if let Some(path) = request.text("path")? {
        rule.path = path.trim_start_matches('/').to_string();
    }
    if let Some(rate) = request.text("rate")? {
        rule.rate = rate.trim().parse().map_err(|_| Error::field("rate", "expected a number"))?;
    }
    // This also refuses NaN.
    if !(rule.rate > 0.0 && rule.rate.is_finite()) {
        return Err(Error::invalid("'rate' is invalid"));
    }
    if let Some(interval) = request.duration("interval")? {
        rule.interval = if interval.is_zero() { Duration::from_secs(1) } else { interval };
    }
    rule.block_interval = request.duration("block_interval")?.unwrap_or(rule.block_interval);
    if let Some(role) = request.text("role")? {
        rule.role = role;
    }
    Ok(())
}
