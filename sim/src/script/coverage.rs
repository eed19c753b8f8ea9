//! Tests that the scripts have each operation that may change state, and the periodic work of each backend.

use std::collections::BTreeSet;

use super::files::load_scripts;
use super::parser::{Action, Script};
use crate::workload::objects::route_coverage::{
    Exemptions, backends_with_periodic_work, check_exemptions, mount_by_type, uncalled_routes,
};

/// The namespace that scripts create for themselves.
const CHILD_NAMESPACE: &str = "team/";

const WITHOUT_SCRIPT: Exemptions = &[
    (
        "it changes the members, the seal or the sites of the cluster: the procedures of `lag+` and the scenarios call it",
        &[
            "POST sys/init",
            "POST sys/unseal",
            "POST sys/seal",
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
            "POST sys/storage/raft/rollback",
            "* sys/storage/raft/snapshot-auto/*",
        ],
    ),
    ("it changes only the process that gets the request", &["* sys/loggers*"]),
    (
        "it is always refused",
        &["* sys/plugins/*", "POST sys/config/reload/{subsystem}", "* auth/approle/role/{role_name}/local-secret-ids"],
    ),
    (
        "a script cannot sign the messages of ACME: the kinds of objects `acme-order` and `acme-binding` call it",
        &[
            "POST pki/*acme/new-account",
            "POST pki/*acme/account/*",
            "POST pki/*acme/*order*",
            "POST pki/*acme/authorization/*",
            "POST pki/*acme/challenge/*",
            "POST pki/*acme/revoke-cert",
            "POST pki/acme/mgmt/*",
        ],
    ),
    (
        "it only computes an answer",
        &[
            "POST sys/decode-token",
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
            let by_type =
                mounts.iter().find_map(|(from, to)| Some(format!("{to}{}", path.strip_prefix(from.as_str())?)));
            all.insert((request.method.to_string(), by_type.unwrap_or(path.to_string())));
        }
    }
    all
}

#[test]
fn each_writing_row_has_a_script_or_a_reason() {
    check_exemptions(&uncalled_routes(&scripted_requests()), WITHOUT_SCRIPT, "a script in scenarios/scripts/");
}

#[test]
fn each_periodic_job_has_a_script_that_jumps() {
    let jumps =
        |script: &Script| script.lines.iter().any(|line| matches!(line.action, Action::Jump(_)) && !line.is_set_up);
    let scripts = load_scripts().unwrap();
    let types: BTreeSet<String> =
        scripts.iter().filter(|script| jumps(script)).flat_map(mounts_of).map(|(_, kind)| kind).collect();
    let mut missing = backends_with_periodic_work();
    missing.retain(|backend| {
        !types.contains(&format!("{}/", backend.replace("logins/", "auth/").replace("engines/", "")))
    });
    assert!(missing.is_empty(), "no script with these backends has a line JUMP: {missing:?}");
}

#[test]
fn scripts_have_their_own_names() {
    let names: Vec<String> = load_scripts().unwrap().into_iter().map(|script| script.name).collect();
    assert_eq!(BTreeSet::from_iter(&names).len(), names.len());
}
