//! Tests that the scripts have each operation that may change state, and the periodic work of each backend. Reads and
//! lists are not checked, although a few reads change state, such as `creds/` and `crl/rotate`.

use std::collections::{BTreeMap, BTreeSet};

use holdfast::catalog;
use holdfast_backend::logical::Operation;
use holdfast_backend::logical::endpoint::EndpointInfo;

use super::files::load_scripts;
use super::parser::{Action, Script};
use super::read_sets::matches_pattern;
use crate::workload::objects::planned_requests;

/// A script cannot sign the messages of ACME, so the requests of these kinds of objects count too.
const ACME_KINDS: [&str; 2] = ["acme-order", "acme-binding"];

/// The namespace that scripts create for themselves.
const CHILD_NAMESPACE: &str = "team/";

/// Reasons, each with the methods and rows that it applies to. `*` stands for any text.
const WITHOUT_SCRIPT: &[(&str, &[&str])] = &[
    (
        "it changes the members, the seal or the sites of the cluster: the procedures of `lag+` and the scenarios call it",
        &[
            "POST sys/init",
            "POST sys/unseal",
            "POST sys/seal",
            "POST sys/change-seal",
            "POST sys/step-down",
            "* sys/rekey*",
            "* sys/rotate/root*",
            "* sys/rotate/recovery/*",
            "* sys/generate-root*",
            "* sys/replication/*",
            "POST sys/storage/raft/join",
            "POST sys/storage/raft/bootstrap/*",
            "POST sys/storage/raft/remove-peer",
            "POST sys/storage/raft/promote",
            "POST sys/storage/raft/demote",
            "POST sys/storage/raft/snapshot-force",
            "POST sys/storage/raft/history/load",
            "POST sys/storage/raft/history/restore",
            "* sys/storage/raft/snapshot-auto/*",
        ],
    ),
    ("it changes only the process that gets the request", &["* sys/loggers*"]),
    ("it needs a program, which only `ci/plugins` and the scenarios of plugins have", &["* sys/plugins/*"]),
    (
        "it is always refused",
        &["POST sys/config/reload/{subsystem}", "* auth/approle/role/{role_name}/local-secret-ids"],
    ),
    (
        "it only computes an answer",
        &[
            "POST sys/control-group/request",
            "POST sys/decode-token",
            "POST sys/events/check",
            "POST sys/internal/specs/openapi",
            "POST sys/policies/explain",
            "POST sys/policies/who",
            "POST sys/storage/raft/configuration",
            "POST sys/tools/*",
            "POST pki/ocsp",
            "POST pki/*/sign-self-issued",
            "POST pki/issuer/{issuer_ref}/resign-crls",
            "POST pki/issuer/{issuer_ref}/sign-revocation-list",
            "POST transit/keys/{name}/csr",
            "POST transit/hash*",
            "POST transit/random*",
            "POST transit/*/{name}/{urlalgorithm}",
        ],
    ),
    ("it only sends the browser to another page", &["POST auth/jwt/oidc/callback"]),
    ("`jwt` and `oidc` are one method, whose script uses the name `jwt`", &["* auth/oidc/*"]),
];

/// Returns the path of the mount that a request enables, and the path of its type in [`all_rows`].
fn mount_by_type(path: &str, body: &str) -> Option<(String, String)> {
    let body: serde_json::Value = serde_json::from_str(body).ok()?;
    let kind = body["type"].as_str()?;
    match path.strip_prefix("sys/")?.split_once('/')? {
        ("mounts", path) => Some((format!("{path}/"), format!("{kind}/"))),
        ("auth", path) => Some((format!("auth/{path}/"), format!("auth/{kind}/"))),
        _ => None,
    }
}

/// Returns the rows of the core, and those of each engine and auth method below the name of its type.
fn all_rows() -> Vec<(String, Vec<EndpointInfo>)> {
    let rows = |kind: &str, is_auth: bool, version: &str| {
        let options = BTreeMap::from([("version".to_string(), version.to_string())]);
        catalog::find_backend(kind, is_auth, &options).expect("a built-in type").rows()
    };
    let mut all = Vec::from(holdfast::features::builtin_rows().by_mount().map(|(path, rows)| (path.to_string(), rows)));
    all.extend(catalog::BUILT_IN.names(false).into_iter().map(|kind| (format!("{kind}/"), rows(kind, false, "1"))));
    all.extend(catalog::BUILT_IN.names(true).into_iter().map(|kind| (format!("auth/{kind}/"), rows(kind, true, "1"))));
    all.push(("kv-v2/".to_string(), rows("kv", false, "2")));
    all.push(("cubbyhole/".to_string(), rows("cubbyhole", false, "1")));
    all
}

/// Returns the method and path of each operation that may change state and that none of the requests calls.
fn uncalled_routes(requests: &BTreeSet<(String, String)>) -> BTreeSet<String> {
    let mut uncalled = BTreeSet::new();
    for (mount, rows) in all_rows() {
        let mount = mount.as_str();
        // As in the server, a path belongs to the first row that fits.
        let row_of =
            |path: &str| rows.iter().find(|row| path.strip_prefix(mount).is_some_and(|rest| row.matches_path(rest)));
        let called: BTreeSet<(&str, &str)> =
            requests.iter().filter_map(|(method, path)| Some((row_of(path)?.path, method.as_str()))).collect();
        for (row, verb) in rows.iter().flat_map(|row| row.verbs.iter().map(move |verb| (row, verb))) {
            let method = match verb.operation {
                Operation::Read | Operation::List | Operation::Scan => continue,
                Operation::Patch => "PATCH",
                Operation::Delete => "DELETE",
                _ => "POST",
            };
            if !called.contains(&(row.path, method)) {
                uncalled.insert(format!("{method} {mount}{}", row.path));
            }
        }
    }
    uncalled
}

/// Returns the paths of the types of mounts that have periodic work.
fn backends_with_periodic_work() -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (is_auth, prefix) in [(false, ""), (true, "auth/")] {
        for kind in catalog::BUILT_IN.names(is_auth) {
            let backend = catalog::find_backend(kind, is_auth, &BTreeMap::new()).expect("a built-in type");
            found.extend(backend.describe().periodic.map(|_| format!("{prefix}{kind}/")));
        }
    }
    found
}

fn path_by_type(mounts: &[(String, String)], path: &str) -> String {
    let by_type = mounts.iter().find_map(|(from, to)| Some(format!("{to}{}", path.strip_prefix(from.as_str())?)));
    by_type.unwrap_or(path.to_string())
}

/// Returns the mounts that a script enables, each with the path of its type.
fn mounts_of(script: &Script) -> Vec<(String, String)> {
    script
        .lines
        .iter()
        .filter_map(|line| line.request())
        .filter_map(|request| mount_by_type(&request.path, &request.body))
        .collect()
}

/// Returns the method and path of each request that must succeed and is disturbed. The type of a mount replaces its path.
fn scripted_requests() -> BTreeSet<(String, String)> {
    let mut all = BTreeSet::new();
    for script in load_scripts().unwrap() {
        let mounts = mounts_of(&script);
        let lines = script.lines.iter().filter(|line| !line.is_set_up && !line.is_refused && !line.is_rival);
        for request in lines.filter_map(|line| line.request()) {
            let path = request.path_without_query();
            let path = path.strip_prefix(CHILD_NAMESPACE).unwrap_or(path);
            all.insert((request.method.to_string(), path_by_type(&mounts, path)));
        }
    }
    all
}

fn acme_requests() -> BTreeSet<(String, String)> {
    let requests = planned_requests(&ACME_KINDS);
    let mounts: Vec<_> = requests.iter().filter_map(|(_, path, body)| mount_by_type(path, body)).collect();
    let requests = requests.into_iter().map(|(method, path, _)| (method, path_by_type(&mounts, &path)));
    requests.filter(|(_, path)| path.contains("acme/")).collect()
}

#[test]
fn each_writing_row_has_a_script_or_a_reason() {
    let uncalled = uncalled_routes(&(&scripted_requests() | &acme_requests()));
    let mut exempt: Vec<&str> = WITHOUT_SCRIPT.iter().flat_map(|(_, rows)| rows.iter().copied()).collect();
    let missing = Vec::from_iter(uncalled.iter().filter(|route| !exempt.iter().any(|row| matches_pattern(row, route))));
    assert!(
        missing.is_empty(),
        "add these to a script in scenarios/scripts/ or tests/backends/, or give them a reason: {missing:#?}"
    );
    exempt.retain(|row| !uncalled.iter().any(|route| matches_pattern(row, route)));
    assert!(exempt.is_empty(), "remove the reasons of these: {exempt:#?}");
}

#[test]
fn each_periodic_job_has_a_script_that_jumps() {
    let jumps =
        |script: &Script| script.lines.iter().any(|line| matches!(line.action, Action::Jump(_)) && !line.is_set_up);
    let scripts = load_scripts().unwrap();
    let types: BTreeSet<String> =
        scripts.iter().filter(|script| jumps(script)).flat_map(mounts_of).map(|(_, kind)| kind).collect();
    let mut missing = backends_with_periodic_work();
    missing.retain(|backend| !types.contains(backend));
    assert!(missing.is_empty(), "no script with these backends has a line JUMP: {missing:?}");
}

#[test]
fn scripts_have_their_own_names() {
    let names: Vec<String> = load_scripts().unwrap().into_iter().map(|script| script.name).collect();
    assert_eq!(BTreeSet::from_iter(&names).len(), names.len());
}
