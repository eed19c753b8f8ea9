//! Tests that the load on objects calls every operation of the core, the engines and the auth methods that may change
//! state, or that [`NOT_CALLED`] has the reason. Reads and lists are not checked, although a few reads change state, such
//! as `creds/` and `crl/rotate`. [`PERIODIC_WORK`] does the same for the periodic work of backends.

use std::collections::{BTreeMap, BTreeSet};

use holdfast::catalog;
use holdfast_backend::logical::Operation;
use holdfast_backend::logical::endpoint::EndpointInfo;
use regex::Regex;

use super::PARTS;
use super::kinds::{KINDS, LONG, PlanParams};
use super::request::Request;

/// Reasons, each with the methods and rows that it applies to. `*` stands for any text.
pub(crate) type Exemptions = &'static [(&'static str, &'static [&'static str])];

const NOT_CALLED: Exemptions = &[
    (
        "the steps `init`, `unseal`, `seal`, `step-down` and `remove-peer` call it",
        &[
            "POST sys/init",
            "POST sys/unseal",
            "POST sys/seal",
            "POST sys/step-down",
            "POST sys/storage/raft/remove-peer",
        ],
    ),
    (
        "the steps `make-shares` and `replace-shares` call it, in the form that the seed draws",
        &[
            "POST sys/rekey/init",
            "DELETE sys/rekey/init",
            "POST sys/rekey/update",
            "POST sys/rekey/verify",
            "POST sys/rotate/root/init",
            "DELETE sys/rotate/root/init",
            "POST sys/rotate/root/update",
            "POST sys/rotate/root/verify",
            "POST sys/rekey-recovery-key/init",
            "DELETE sys/rekey-recovery-key/init",
            "POST sys/rekey-recovery-key/update",
            "POST sys/rekey-recovery-key/verify",
            "POST sys/rotate/recovery/init",
            "DELETE sys/rotate/recovery/init",
            "POST sys/rotate/recovery/update",
            "POST sys/rotate/recovery/verify",
        ],
    ),
    (
        "the step `generate-root` calls it",
        &[
            "POST sys/generate-root",
            "DELETE sys/generate-root",
            "POST sys/generate-root/attempt",
            "DELETE sys/generate-root/attempt",
            "POST sys/generate-root/update",
            "POST sys/generate-root-token/attempt",
            "DELETE sys/generate-root-token/attempt",
            "POST sys/generate-root-token/update",
        ],
    ),
    (
        "the steps `begin-recovery` and `finish-recovery` call it",
        &["POST sys/storage/raft/snapshot-load", "DELETE sys/storage/raft/snapshot-load/{snapshot_id}"],
    ),
    (
        "the steps `restore-snapshot`, `take-over` and `schedule-snapshots` call it",
        &[
            "POST sys/storage/raft/snapshot",
            "POST sys/storage/raft/snapshot-force",
            "POST sys/storage/raft/snapshot-auto/config/{name}",
        ],
    ),
    (
        "the step `roll-back-and-undo` calls it",
        &["POST sys/storage/raft/history/load", "POST sys/storage/raft/rollback"],
    ),
    ("the step `expect-restore-points` calls it", &["POST sys/storage/raft/snapshot-auto/snapshot-load/{name}"]),
    (
        "the steps for two sites or the free operator call it",
        &[
            "POST sys/replication/dr/primary/demote",
            "POST sys/replication/dr/primary/disable",
            "POST sys/replication/dr/primary/enable",
            "POST sys/replication/dr/primary/revoke-secondary",
            "POST sys/replication/dr/primary/secondary-token",
            "POST sys/replication/dr/secondary/disable",
            "POST sys/replication/dr/secondary/enable",
            "POST sys/replication/dr/secondary/promote",
            "POST sys/replication/dr/secondary/update-primary",
            "POST sys/replication/dr/secondary/generate-operation-token/update",
            "POST sys/replication/dr/secondary/generate-operation-token/attempt",
            "DELETE sys/replication/dr/secondary/generate-operation-token/attempt",
        ],
    ),
    (
        "the nodes call it when they join by `retry_join`",
        &[
            "POST sys/storage/raft/bootstrap/challenge",
            "POST sys/storage/raft/bootstrap/answer",
            "POST sys/storage/raft/bootstrap/claim",
        ],
    ),
    (
        "it needs the files and the seal of a node, which no client has; tests on real servers call it",
        &["POST sys/generate-root/local", "POST sys/replication/dr/secondary/generate-operation-token/local"],
    ),
    (
        "it changes only the process that gets the request",
        &["POST sys/loggers", "DELETE sys/loggers", "POST sys/loggers/{name}", "DELETE sys/loggers/{name}"],
    ),
    (
        "it does nothing, or is always refused",
        &[
            "POST sys/plugins/catalog/{type}/{name}",
            "DELETE sys/plugins/catalog/{type}/{name}",
            "POST sys/plugins/reload/backend",
            "POST sys/config/reload/{subsystem}",
            "POST auth/approle/role/{role_name}/local-secret-ids",
            "DELETE auth/approle/role/{role_name}/local-secret-ids",
            "DELETE ssh/tidy/dynamic-keys",
        ],
    ),
    (
        "it only computes an answer",
        &[
            "POST sys/audit-hash/{path...}",
            "POST sys/capabilities-accessor",
            "POST sys/capabilities-self",
            "POST sys/decode-token",
            "POST sys/internal/specs/openapi",
            "POST sys/policies/explain",
            "POST sys/policies/who",
            "POST sys/storage/raft/configuration",
            "POST sys/tools/hash",
            "POST sys/tools/hash/{urlalgorithm}",
            "POST sys/tools/random",
            "POST sys/tools/random/{urlbytes}",
            "POST sys/tools/random/{source}/{urlbytes}",
            "POST identity/oidc/introspect",
            "POST identity/oidc/provider/{name}/userinfo",
        ],
    ),
    (
        "it is an older path of `identity/entity-alias`, whose functions serve it",
        &[
            "POST identity/alias",
            "POST identity/alias/id/{id}",
            "DELETE identity/alias/id/{id}",
            "POST identity/persona",
            "POST identity/persona/id/{id}",
            "DELETE identity/persona/id/{id}",
        ],
    ),
    (
        "the step `try-command` calls it",
        &[
            "POST sys/storage/raft/join",
            "POST sys/storage/raft/demote",
            "POST sys/storage/raft/promote",
            "POST sys/storage/raft/snapshot-auto/adopt/{name}",
            "DELETE sys/rekey*backup",
            "DELETE sys/rotate/*/backup",
            "DELETE sys/rekey*/verify",
            "DELETE sys/rotate/*/verify",
            "POST sys/replication/dr/secondary/operation-token/delete",
        ],
    ),
    (
        "the swarm calls it before it writes its schedule again",
        &["DELETE sys/storage/raft/snapshot-auto/config/{name}"],
    ),
    (
        "the clients of `[access]` or `[leases]`, or the step `rotate-root`, call it",
        &[
            "POST auth/approle/role/{role_name}/secret-id",
            "POST database/rotate-root/{name}",
            "POST database/config/{name}/rotate-root",
        ],
    ),
    (
        "`jwt` and `oidc` are one method, and the clients call it under its other name",
        &["POST auth/jwt/oidc/auth_url", "POST auth/oidc/login"],
    ),
    ("it only sends the browser to another page", &["POST auth/*/oidc/callback"]),
    (
        "it uses stored data, if any, only to compute an answer",
        &[
            "POST auth/approle/role/{role_name}/secret-id/lookup",
            "POST pki/ocsp",
            "POST pki/*/sign-self-issued",
            "POST pki/issuer/{issuer_ref}/resign-crls",
            "POST pki/issuer/{issuer_ref}/sign-revocation-list",
            "POST transit/keys/{name}/csr",
            "POST transit/hash",
            "POST transit/hash/{urlalgorithm}",
            "POST transit/hmac/{name}/{urlalgorithm}",
            "POST transit/random",
            "POST transit/random/{source}/{urlbytes}",
            "POST transit/random/{urlbytes}",
            "POST transit/sign/{name}/{urlalgorithm}",
            "POST transit/verify/{name}/{urlalgorithm}",
        ],
    ),
    ("it accepts only the present mode, and stores nothing", &["POST sys/config/group-policy-application"]),
    ("the same function serves the POST, which the clients call", &["DELETE auth/approle/role/{role_name}/*/destroy"]),
];

/// The backends with periodic work, each with the kinds for which that work becomes due, or the reason why there is none.
const PERIODIC_WORK: &[(&str, Result<&[&str], &str>)] = &[
    ("engines/aws", Ok(&["aws-root-key", "aws-static-key"])),
    ("engines/database", Ok(&["static-role"])),
    ("engines/pki", Ok(&["pki-tidy"])),
    ("engines/ssh", Err("it runs beside `ssh-password`, but deletes only expired passwords, which no client can see")),
    ("engines/transit", Ok(&["due-key"])),
    ("logins/approle", Ok(&["secret-id", "secret-id-uses"])),
    ("logins/aws", Ok(&["aws-root-key"])),
    ("logins/azure", Ok(&["cloud-root-key"])),
    ("logins/cert", Ok(&["fetched-crl"])),
    ("logins/gcp", Ok(&["cloud-root-key"])),
];

/// Returns the path of the mount that a request enables, and the path of its type in [`all_rows`].
pub(crate) fn mount_by_type(path: &str, body: &str) -> Option<(String, String)> {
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
    let mut all = Vec::from(holdfast_core::api::builtin_endpoint_rows().map(|(path, rows)| (path.to_string(), rows)));
    all.extend(catalog::KINDS.iter().map(|kind| (format!("{kind}/"), rows(kind, false, "1"))));
    all.extend(catalog::AUTH_KINDS.iter().map(|kind| (format!("auth/{kind}/"), rows(kind, true, "1"))));
    all.push(("kv-v2/".to_string(), rows("kv", false, "2")));
    all.push(("cubbyhole/".to_string(), rows("cubbyhole", false, "1")));
    all
}

/// Returns the method and path of each request. The type of a mount replaces its path.
fn planned_requests() -> BTreeSet<(String, String)> {
    let mut all = BTreeSet::new();
    for kind in KINDS {
        for (variant, part) in (0..kind.variants).flat_map(|variant| (0..PARTS).map(move |part| (variant, part))) {
            let plan = (kind.plan)(&PlanParams {
                name: "name".into(),
                number: 0,
                is_in_child: false,
                variant,
                ttl: LONG,
                serial: 2,
                part,
                has_kms: None,
                now: 0,
            });
            let requests = [plan.set_up, plan.actions, plan.probes, plan.clean_up].concat();
            let mut mounts: Vec<(String, String)> =
                requests.iter().filter_map(|request| mount_by_type(&request.path, &request.body)).collect();
            mounts.push(("secret/".to_string(), "kv-v2/".to_string()));
            for Request { method, path, .. } in requests {
                let by_type =
                    mounts.iter().find_map(|(from, to)| Some(format!("{to}{}", path.strip_prefix(from.as_str())?)));
                all.insert((method.to_string(), by_type.unwrap_or(path)));
            }
        }
    }
    all
}

/// Returns the method and path of each operation that may change state and that none of the requests calls.
pub(crate) fn uncalled_routes(requests: &BTreeSet<(String, String)>) -> BTreeSet<String> {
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

/// Asserts that each uncalled route has a reason, and that each reason is needed. `remedy` says where a route belongs.
pub(crate) fn check_exemptions(uncalled: &BTreeSet<String>, exemptions: Exemptions, remedy: &str) {
    let pattern = |row: &str| Regex::new(&format!("^{}$", regex::escape(row).replace(r"\*", ".*"))).expect("a pattern");
    let mut exempt: Vec<Regex> = exemptions.iter().flat_map(|(_, rows)| rows.iter().copied()).map(pattern).collect();
    let missing: Vec<&String> = uncalled.iter().filter(|route| !exempt.iter().any(|one| one.is_match(route))).collect();
    assert!(missing.is_empty(), "add these to {remedy}, or give them a reason: {missing:#?}");
    exempt.retain(|pattern| !uncalled.iter().any(|route| pattern.is_match(route)));
    assert!(exempt.is_empty(), "remove the reasons of these: {exempt:#?}");
}

#[test]
fn each_row_is_called_or_has_a_reason() {
    check_exemptions(&uncalled_routes(&planned_requests()), NOT_CALLED, "a kind of object");
}

/// Returns the backends with periodic work, as `CRATE/MODULE`.
pub(crate) fn backends_with_periodic_work() -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for package in ["engines", "kv", "logins"] {
        for entry in std::fs::read_dir(format!("{}/../crates/{package}/src", env!("CARGO_MANIFEST_DIR"))).unwrap() {
            let path = entry.unwrap().path();
            let file = if path.is_dir() { path.join("mod.rs") } else { path.clone() };
            let source = std::fs::read_to_string(file).unwrap_or_default();
            let has_work = ["fn tick<", "fn due<", "backend_methods!("].into_iter().any(|text| source.contains(text));
            if has_work && source.contains("impl Backend for") {
                found.insert(format!("{package}/{}", path.file_stem().unwrap().to_string_lossy()));
            }
        }
    }
    found
}

#[test]
fn each_periodic_job_has_a_kind_or_a_reason() {
    let listed: BTreeSet<String> = PERIODIC_WORK.iter().map(|(backend, _)| backend.to_string()).collect();
    assert_eq!(backends_with_periodic_work(), listed);
    for name in PERIODIC_WORK.iter().flat_map(|(_, kinds)| kinds.unwrap_or_default()) {
        assert!(KINDS.iter().any(|kind| kind.name == *name), "{name} is no kind of object");
    }
}
