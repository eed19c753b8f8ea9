//! Tests that the load on objects calls every operation of `sys/`, `auth/token/` and `identity/` that may change state,
//! or that [`NOT_CALLED`] has the reason. Reads and lists change no state; a kind has those that show its objects.

use std::collections::BTreeSet;

use holdfast::logical::Operation;
use hyper::Method;

use super::PARTS;
use super::kinds::{KINDS, LONG, Scene};

/// Reasons, each with the rows that it applies to. A `*` at the end stands for any rest.
const NOT_CALLED: &[(&str, &[&str])] = &[
    (
        "the steps `init`, `unseal`, `seal` and `step-down` call it",
        &["sys/init", "sys/unseal", "sys/seal", "sys/step-down"],
    ),
    (
        "the steps `make-shares` and `replace-shares` replace the shares, by one of these forms",
        &["sys/rekey*", "sys/rotate/root/*", "sys/rotate/recovery*"],
    ),
    (
        "steps for snapshots and members call it, within the bounds of the fault atlas",
        &["sys/storage/raft/snapshot*", "sys/storage/raft/remove-peer"],
    ),
    ("nodes join by `retry_join`, with the same code", &["sys/storage/raft/join", "sys/storage/raft/bootstrap/*"]),
    (
        "it changes the voters, which the fault atlas takes as fixed",
        &["sys/storage/raft/demote", "sys/storage/raft/promote"],
    ),
    ("it changes the role of a site, which only the steps for two sites may do", &["sys/replication/*"]),
    ("it needs the shares, and its attempt is only in the memory of one node", &["sys/generate-root*"]),
    ("failed logins are counted in memory, so a failover may lose them", &["sys/locked-users/*"]),
    ("it changes only the process that gets the request", &["sys/loggers*"]),
    ("it does nothing, or is always refused", &["sys/plugins/*", "sys/config/reload/*"]),
    (
        "it only computes an answer",
        &[
            "sys/audit-hash/*",
            "sys/capabilities-*",
            "sys/decode-token",
            "sys/internal/specs/openapi",
            "sys/storage/raft/configuration",
            "sys/tools/*",
            "identity/oidc/introspect",
            "identity/oidc/provider/{name}/userinfo",
        ],
    ),
    ("`admin-generate` has the same code", &["identity/mfa/method/totp/generate"]),
    (
        "the clients cannot compute one-time passwords or play a browser",
        &["sys/mfa/validate", "identity/oidc/provider/{name}/authorize", "identity/oidc/provider/{name}/token"],
    ),
];

/// Returns the operation and path of each request that is not a read.
fn writes() -> BTreeSet<(String, String)> {
    let mut all = BTreeSet::new();
    for kind in KINDS {
        for (variant, part) in (0..kind.variants).flat_map(|variant| (0..PARTS).map(move |part| (variant, part))) {
            let plan = (kind.plan)(&Scene { name: "name".into(), variant, ttl: LONG, serial: 2, part });
            for request in [plan.set_up, plan.acts, plan.probes].into_iter().flatten() {
                let operation = match request.method {
                    Method::POST => Operation::Update,
                    Method::PATCH => Operation::Patch,
                    Method::DELETE => Operation::Delete,
                    _ => continue,
                };
                all.insert((format!("{operation:?}"), request.path));
            }
        }
    }
    all
}

/// Returns the path and operation of each row that may change state and that no kind calls.
fn uncalled() -> Vec<(String, String)> {
    let (writes, mut uncalled) = (writes(), Vec::new());
    for (mount, rows) in holdfast::api::rows() {
        // As in the server, a path belongs to the first row that fits.
        let row_of = |path: &str| rows.iter().find(|row| path.strip_prefix(mount).is_some_and(|rest| row.fits(rest)));
        let called: BTreeSet<(&str, &str)> =
            writes.iter().filter_map(|(operation, path)| Some((row_of(path)?.path, operation.as_str()))).collect();
        for row in &rows {
            let operations = row.verbs.iter().map(|verb| verb.operation);
            for operation in operations.filter(|it| ![Operation::Read, Operation::List].contains(it)) {
                let operation = format!("{operation:?}");
                if !called.contains(&(row.path, &operation)) {
                    uncalled.push((format!("{mount}{}", row.path), operation));
                }
            }
        }
    }
    uncalled
}

fn matches(pattern: &str, path: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == path, |start| path.starts_with(start))
}

fn patterns() -> impl Iterator<Item = &'static str> {
    NOT_CALLED.iter().flat_map(|(_, patterns)| patterns.iter().copied())
}

#[test]
fn each_row_is_called_or_has_a_reason() {
    let mut missing = uncalled();
    missing.retain(|(path, _)| !patterns().any(|pattern| matches(pattern, path)));
    assert!(missing.is_empty(), "add these to a kind of object, or to NOT_CALLED: {missing:#?}");
}

#[test]
fn each_reason_is_needed() {
    let uncalled = uncalled();
    let unused: Vec<&str> = patterns().filter(|it| !uncalled.iter().any(|(path, _)| matches(it, path))).collect();
    assert!(unused.is_empty(), "remove these from NOT_CALLED: {unused:?}");
}
