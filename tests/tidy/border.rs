//! Nothing becomes a part of the library by accident. These tests read the sources as rustfmt writes them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use regex::Regex;

use super::{is_test, lines_with, root, sources};

const RELEASE: &str = "tests/releases/52cc872c-library.rs";
const ADDITIONS: &str = "tests/tidy/library-additions.txt";

/// Other programs see the public items of `src/`, and the public members of all types that the library exports.
#[test]
fn additions_to_the_library_are_listed() {
    let release = Release::read();
    let sources: BTreeMap<_, _> = sources().into_iter().filter(|(path, _)| !is_test(path)).collect();
    let mut paths = BTreeSet::new();
    collect_paths(&sources, "src/lib.rs", "holdfast", &mut paths);
    let exported: BTreeSet<&str> = paths.union(&release.paths).filter_map(|path| path.rsplit("::").next()).collect();
    let members = &public_members(&sources, &exported) | &public_fields(&sources, &exported);
    assert!(paths.len() > 200 && members.len() > 1000, "only {} paths and {} members", paths.len(), members.len());

    let found: BTreeSet<&str> =
        paths.difference(&release.paths).chain(members.difference(&release.members)).map(String::as_str).collect();
    if std::env::var_os("HOLDFAST_WRITE_DOCS").is_some() {
        fs::write(root().join(ADDITIONS), String::from_iter(found.iter().flat_map(|name| [name, "\n"])))
            .expect(ADDITIONS);
    }
    let list = fs::read_to_string(root().join(ADDITIONS)).expect(ADDITIONS);
    let listed: BTreeSet<&str> = list.lines().collect();
    let (new, gone) = (&found - &listed, &listed - &found);
    assert!(new.is_empty(), "a release would keep {new:#?} forever: use pub(crate), or add them to {ADDITIONS}");
    assert!(gone.is_empty(), "remove {gone:#?} from {ADDITIONS}");
}

/// A glob would also export the items that a crate gets later.
#[test]
fn released_paths_are_listed_by_name() {
    let glob = pattern(r"pub use [^;]*\*");
    for (path, text) in sources().iter().filter(|(path, _)| path.starts_with("src/")) {
        for found in glob.find_iter(text) {
            assert!(found.as_str().contains("compat::"), "{path}: {}", found.as_str());
        }
    }
}

/// [`collect_paths`] does not follow the globs that lead into `src/compat/`.
#[test]
fn compat_exports_only_released_names() {
    let release = Release::read();
    let released: BTreeSet<&str> = release.paths.iter().filter_map(|path| path.rsplit("::").next()).collect();
    let (export, name) = (pattern(r"pub use [^;]*;"), pattern(r"(\w+)[,;}]"));
    for (path, text) in sources().iter().filter(|(path, _)| path.starts_with("src/compat/")) {
        for found in export.find_iter(text).flat_map(|export| name.captures_iter(export.as_str())) {
            assert!(released.contains(&found[1]), "{path} exports {}: import a new item from its crate", &found[1]);
        }
    }
}

#[test]
fn old_names_are_only_in_compat() {
    let mut broken = Vec::new();
    for (path, text) in sources().iter().filter(|(path, _)| !path.contains("/compat") && !path.ends_with("/lib.rs")) {
        broken.extend(["#[doc(hidden)]", "#[deprecated"].into_iter().flat_map(|mark| lines_with(path, text, mark)));
    }
    assert!(broken.is_empty(), "move these to src/compat/, or to the compat.rs of their crate: {broken:#?}");
}

/// The names that the program of the newest release uses.
struct Release {
    paths: BTreeSet<String>,
    /// Methods and associated constants as `Type::name`, and fields as `Type.name`.
    members: BTreeSet<String>,
}

impl Release {
    fn read() -> Release {
        let text = fs::read_to_string(root().join(RELEASE)).expect(RELEASE);
        let mut paths = BTreeSet::new();
        for import in pattern(r"use (holdfast[\w:]*)\{([^}]*)").captures_iter(&text) {
            paths.extend(import[2].split(',').map(|name| format!("{}{}", &import[1], name.trim())));
        }
        let member = pattern(r"([A-Z]\w*)(?:::<[^(]*?>)?::(\w+)");
        let mut members: BTreeSet<_> =
            member.captures_iter(&text).map(|found| format!("{}::{}", &found[1], &found[2])).collect();
        for shape in pattern(r"match\s+value\s+\{\s+(?:\w+::)*(\w+)\s+\{([^}]*)").captures_iter(&text) {
            members.extend(shape[2].split(',').map(|field| format!("{}.{}", &shape[1], field.trim())));
        }
        Release { paths, members }
    }
}

/// Adds the paths of the public items in `file`, and in its public modules.
fn collect_paths(sources: &BTreeMap<String, String>, file: &str, module: &str, paths: &mut BTreeSet<String>) {
    let folder = file.trim_end_matches(".rs").trim_end_matches("/mod").trim_end_matches("/lib");
    let words = |text| str::split(text, |c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty());
    for item in format!("\n{}", sources[file]).split("\npub ").skip(1) {
        if item.starts_with("use ") {
            let imports = item.split(';').next().unwrap_or_default().split(',').filter(|import| !import.ends_with('*'));
            paths
                .extend(imports.filter_map(|import| words(import).next_back()).map(|name| format!("{module}::{name}")));
            continue;
        }
        let name = words(item).skip(1).find(|word| *word != "fn").expect("a name");
        paths.insert(format!("{module}::{name}"));
        for child in [format!("{folder}/{name}.rs"), format!("{folder}/{name}/mod.rs")] {
            if item.starts_with("mod ") && sources.contains_key(&child) {
                collect_paths(sources, &child, &format!("{module}::{name}"), paths);
            }
        }
    }
}

/// Returns the public methods and associated constants of the types with these names. A `pub` type in a private module counts
/// too if it has such a name.
fn public_members(sources: &BTreeMap<String, String>, types: &BTreeSet<&str>) -> BTreeSet<String> {
    let head = pattern(r"^impl(?:<.*?>)? (?:\w+::)*(\w+)");
    let member = pattern(r"^    pub (?:const fn|async fn|fn|const) (\w+)");
    let private = pattern(r"\n(?:pub\(.*\) )?(?:struct|enum) (\w+)");
    let (mut members, mut owner) = (BTreeSet::new(), None);
    for (text, line) in sources.values().flat_map(|text| text.lines().map(move |line| (text, line))) {
        if line.starts_with("impl") || line == "}" {
            owner = head.captures(line).and_then(|found| types.get(&found[1]));
            owner = owner.filter(|name| !private.captures_iter(text).any(|found| found[1] == ***name));
        } else if let Some(owner) = owner {
            members.extend(member.captures(line).map(|found| format!("{owner}::{}", &found[1])));
        }
    }
    members
}

/// Returns the public fields of the open structs with these names. A new field of a closed struct does not compile.
fn public_fields(sources: &BTreeMap<String, String>, types: &BTreeSet<&str>) -> BTreeSet<String> {
    let definition = pattern(r"\n(?:#\[.*\n)*pub struct (\w+).*\{(?:\n .*|\n)*");
    let (open, field) = (pattern(r"non_exhaustive|\n    (pub\(.*?\) )?\w+:"), pattern(r"\n    pub (\w+):"));
    let mut fields = BTreeSet::new();
    // Programs know only the frozen copy of this configuration, which has the same name.
    let exported = sources.iter().filter(|(path, _)| *path != "crates/config/src/lib.rs");
    for found in exported.flat_map(|(_, text)| definition.captures_iter(text)) {
        if types.contains(&found[1]) && open.is_match(&found[0]) {
            fields.extend(field.captures_iter(&found[0]).map(|name| format!("{}.{}", &found[1], &name[1])));
        }
    }
    fields
}

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("a pattern")
}
