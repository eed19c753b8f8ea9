//! Writes the lists of engines and auth methods in `README.md`, `docs/SUMMARY.md` and `docs/stability.md`. Each type of the
//! catalog has an [`Entry`] at the end of its page in `docs/users/`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use holdfast::catalog;
use serde::Deserialize;

use crate::support::{backends, root};

/// The content of a line `<!-- backend: { type = "pki", name = "PKI" } -->`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    /// An auth method has `auth/` in front.
    #[serde(rename = "type")]
    kind: String,
    /// The name in the README. It ends with `†` if the tests use only stand-ins.
    name: String,
    /// The page's title in the table of contents; `None` if the page is also about other things.
    title: Option<String>,
    /// The anchor of the backend's section in such a page.
    section: Option<String>,
    #[serde(default)]
    preview: bool,
    #[serde(skip)]
    page: String,
}

/// The server mounts these types itself, so the catalog does not offer them.
const OWN_TYPES: [&str; 2] = ["auth/token", "cubbyhole"];

#[test]
fn each_type_of_the_catalog_has_a_page() {
    let engines = catalog::BUILT_IN.names(false).into_iter().chain(OWN_TYPES).map(|kind| kind.to_string());
    let types: BTreeSet<String> =
        engines.chain(catalog::BUILT_IN.names(true).into_iter().map(|kind| format!("auth/{kind}"))).collect();
    let described: BTreeSet<String> = read_entries().into_iter().map(|entry| entry.kind).collect();
    assert_eq!(described, types, "a page of docs/users/ needs a line `<!-- backend: ... -->` for each type");
}

#[test]
fn the_readme_lists_each_backend() {
    let entries = read_entries();
    assert_current("README.md", |lines| {
        for (start, is_auth) in [("| auth methods |", true), ("| secrets engines |", false)] {
            let names = |preview: bool| {
                let chosen = entries.iter().filter(|entry| entry.is_auth() == is_auth && entry.preview == preview);
                chosen.map(|entry| entry.name.as_str()).collect::<Vec<_>>().join(", ")
            };
            // The second row with this start lists what is missing.
            let row = lines.iter_mut().find(|line| line.starts_with(start)).expect("a row");
            *row = format!("{start} {} | {} |", names(false), names(true));
        }
    });
}

#[test]
fn the_table_of_contents_lists_each_page_of_a_backend() {
    let entries = read_entries();
    assert_current("docs/SUMMARY.md", |lines| {
        for is_auth in [true, false] {
            let (links, items): (Vec<String>, Vec<String>) = (entries.iter())
                .filter(|entry| entry.is_auth() == is_auth)
                .filter_map(|Entry { title, preview, page, .. }| {
                    let level = if *preview { " (preview)" } else { "" };
                    Some((format!("({page})"), format!("- [{}{level}]({page})", title.as_ref()?)))
                })
                .unzip();
            replace_lines(lines, |line| links.iter().any(|link| line.ends_with(link)), items);
        }
    });
}

#[test]
fn the_page_on_stability_lists_each_preview() {
    const STARTS: [&str; 2] = ["| the auth method `", "| the secrets engine `"];
    let row = |entry: &Entry| {
        let (start, kind, alternative) = match entry.kind.strip_prefix("auth/") {
            Some(kind) => (STARTS[0], kind, "[JWT, OIDC, Kubernetes or AppRole](users/logins.md)"),
            None => (STARTS[1], entry.kind.as_str(), "none"),
        };
        let anchor = entry.section.as_ref().map(|section| format!("#{section}")).unwrap_or_default();
        format!("{start}{kind}` for [{}]({}{anchor}) | {alternative} |", entry.name.trim_end_matches('†'), entry.page)
    };
    let rows = read_entries().iter().filter(|entry| entry.preview).map(row).collect();
    assert_current("docs/stability.md", |lines| {
        replace_lines(lines, |line| STARTS.iter().any(|start| line.starts_with(start)), rows);
    });
}

impl Entry {
    fn is_auth(&self) -> bool {
        self.kind.starts_with("auth/")
    }
}

/// Returns the entries of all pages in the order of the lists.
fn read_entries() -> Vec<Entry> {
    let mut entries = Vec::new();
    for file in backends::list(&root().join("docs/users")) {
        let page = format!("users/{}", file.file_name().expect("a name").display());
        let text = fs::read_to_string(&file).expect("a page");
        for table in text.lines().filter_map(|line| line.strip_prefix("<!-- backend: ")?.strip_suffix(" -->")) {
            let mut parsed: BTreeMap<String, Entry> =
                toml::from_str(&format!("entry = {table}")).unwrap_or_else(|error| panic!("{page}: {error}"));
            entries.extend(parsed.remove("entry").map(|entry| Entry { page: page.clone(), ..entry }));
        }
    }
    entries.sort_by_key(|entry| (!entry.is_auth(), entry.preview, entry.name.to_lowercase()));
    entries
}

/// Puts the new lines in the place of the first old one, and removes the other old ones.
fn replace_lines(lines: &mut Vec<String>, is_old: impl Fn(&str) -> bool, new: Vec<String>) {
    let first = lines.iter().position(|line| is_old(line)).expect("a line of the list");
    lines.retain(|line| !is_old(line));
    lines.splice(first..first, new);
}

#[track_caller]
fn assert_current(page: &str, update: impl FnOnce(&mut Vec<String>)) {
    let file = root().join(page);
    let text = fs::read_to_string(&file).expect("a page");
    let mut lines: Vec<String> = text.lines().map(String::from).collect();
    update(&mut lines);
    let expected = lines.join("\n") + "\n";
    match std::env::var_os("HOLDFAST_WRITE_DOCS") {
        Some(_) => fs::write(&file, expected).expect("a file"),
        None => assert!(text == expected, "{page} is stale: HOLDFAST_WRITE_DOCS=1 ci/test backend_lists"),
    }
}
