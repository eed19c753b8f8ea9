//! A row that reaches the object of another row names that row's path, and a `deny` there holds.
//! The files `independent-rows.toml` have the reasons for the rows that name none.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_backend::logical::probe;
use holdfast_backend::policy::aliases::PrimaryPath;
use serde_json::Value;

use super::rights::{ALL, guarded, is_denied};
use super::{MountedEndpoint, NAME, Scope, Server, assert_none, fixture, list_mounted_endpoints, vault};

fn primary_paths(place: &MountedEndpoint) -> Vec<PrimaryPath> {
    place.aliases.primary_paths(&place.pattern(), &[]).collect()
}

/// Returns a body that the row lets through to its function.
fn required_fields(place: &MountedEndpoint) -> Value {
    let required = place.fields().filter(|field| field.required);
    required.map(|field| (field.name, field.values.first().copied().unwrap_or("1"))).collect()
}

/// Returns a path without the names of its parameters.
fn shape(path: &str) -> String {
    let parts = path.trim_matches('/').split('/').map(|part| if part.starts_with('{') { "{}" } else { part });
    parts.collect::<Vec<_>>().join("/")
}

/// Checks that a section of the fixture has a reason for exactly these rows.
#[track_caller]
fn assert_reasons(section: &str, rows: &BTreeSet<String>) {
    let mut listed = BTreeSet::new();
    for entry in fixture("independent-rows.toml")[section].as_array().expect("a section") {
        assert!(entry["reason"].as_str().is_some_and(|reason| !reason.is_empty()), "{entry}");
        listed.extend(entry["rows"].as_str().expect("rows").split_whitespace().map(String::from));
    }
    let missing = rows.difference(&listed).map(|row| format!("{row} needs a path alias, or a reason in {section}"));
    let unused = listed.difference(rows).map(|row| format!("{row} needs no reason in {section}"));
    assert_none(&missing.chain(unused).collect::<Vec<_>>());
}

/// Of the rows of one function, all but the first in byte order need a primary path or a reason. Rows with a primary
/// path do not count as the first.
#[tokio::test(flavor = "multi_thread")]
async fn rows_that_share_a_function_name_a_primary_path() {
    let (server, places) = (Server::start().await, list_mounted_endpoints());
    let (mut rows_by_function, mut faults) = (BTreeMap::<_, BTreeSet<String>>::new(), Vec::new());
    for place in places.iter().filter(|place| primary_paths(place).is_empty()) {
        for operation in guarded(place) {
            let path = server.path(place, NAME);
            match probe::function_name(server.send(operation, &path, &server.root, required_fields(place))).await {
                Some(name) => {
                    rows_by_function.entry((&place.mount, name)).or_default().extend([shape(&place.pattern())])
                }
                None => faults.push(format!("{operation:?} {path} reaches no function")),
            }
        }
    }
    assert_none(&faults);
    assert_reasons(
        "shared_function",
        &rows_by_function.into_values().flat_map(|rows| rows.into_iter().skip(1)).collect(),
    );
}

#[test]
fn rows_that_vault_lacks_name_a_primary_path() {
    needs!("bao");
    let Some(document) = vault::document("vault-aliases") else { return };
    let known: BTreeSet<String> =
        document["paths"].as_object().expect("paths").keys().map(|path| shape(path)).collect();
    let (mut independent, mut faults) = (BTreeSet::new(), Vec::new());
    for place in list_mounted_endpoints().iter().filter(|place| guarded(place).next().is_some()) {
        let row = shape(&place.pattern());
        match (known.contains(&row), primary_paths(place).iter().any(|primary| primary.alias.is_extension)) {
            (true, true) => faults.push(format!("{row} is no extension: Vault has it")),
            (false, false) => independent.extend([row]),
            _ => {}
        }
    }
    assert_none(&faults);
    assert_reasons("not_in_vault", &independent);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deny_on_the_primary_path_holds_for_each_alias() {
    for scope in Scope::ALL {
        check_denials(scope).await;
    }
}

async fn check_denials(scope: Scope) {
    let (server, places) = (Server::start_for(scope).await, scope.endpoints());
    let (mut faults, mut checked) = (Vec::new(), 0);
    for place in &places {
        let path = server.path(place, NAME);
        for primary in place.aliases.primary_paths(&path, &[]) {
            let rest = &primary.path[place.mount.len()..];
            if !places.iter().any(|other| other.mount == place.mount && other.row.matches_path(rest)) {
                faults.push(format!("{} has no row", primary.path));
            }
            let denied = server.token(&[("*", ALL), (primary.path.as_str(), "deny")]).await;
            let excepted = server.token(&[("*", "deny"), (path.as_str(), ALL)]).await;
            for operation in guarded(place) {
                checked += 1;
                if !is_denied(&server.send(operation, &path, &denied, required_fields(place)).await) {
                    faults.push(format!("{operation:?} {path} avoids a deny on {}", primary.path));
                }
                if probe::function_name(server.send(operation, &path, &excepted, required_fields(place)))
                    .await
                    .is_none()
                {
                    faults.push(format!("{operation:?} {path} cannot be the exception from a deny"));
                }
            }
        }
    }
    assert_none(&faults);
    assert!(checked > if scope == Scope::Root { 100 } else { 60 }, "{checked}");
}

#[test]
fn the_manual_lists_each_alias() {
    const HEAD: &str = "| mount | path | primary path | notes |\n|---|---|---|---|\n";
    let (places, file) = (list_mounted_endpoints(), crate::support::root().join("docs/security/path-aliases.md"));
    let text = std::fs::read_to_string(&file).expect("the page");
    let mut expected = format!("{}{HEAD}", text.split_once(HEAD).expect("the table").0);
    let tables: BTreeMap<_, _> = places.iter().map(|place| (&place.mount, place.aliases.table)).collect();
    for (mount, table) in tables {
        for alias in table {
            let has_alias = |place: &MountedEndpoint| {
                place.row.matches_path(alias.path) || primary_paths(place).iter().any(|it| it.alias.path == alias.path)
            };
            assert!(places.iter().filter(|place| place.mount == *mount).any(has_alias), "{alias:?} has no row");
            let notes = [alias.is_extension.then_some("not in Vault"), alias.is_narrower.then_some("narrower")];
            let notes = notes.into_iter().flatten().collect::<Vec<_>>().join(", ");
            expected += &format!("| `{mount}` | `{}` | `{}` | {notes} |\n", alias.path, alias.primary);
        }
    }
    match std::env::var_os("HOLDFAST_WRITE_DOCS") {
        Some(_) => std::fs::write(file, expected).expect("the page is written"),
        None => {
            assert!(text == expected, "the page is stale: HOLDFAST_WRITE_DOCS=1 ci/test the_manual_lists_each_alias")
        }
    }
}
