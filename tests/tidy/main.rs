//! House rules that the compiler does not check.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "it reads the sources")]

mod engine_files;
mod scripts;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Maximum number of lines in a file, including its tests.
const FILE_LINES_MAX: usize = 900;

/// Code that only some modules may have: a text, the modules, and what others use instead.
const ROOMS: &[(&str, &[&str], &str)] = &[
    ("std::fs::", &["crates/base/src/runtime/real/"], "runtime.disk"),
    ("std::net::TcpStream", &["crates/base/src/runtime/real/"], "runtime.net"),
    ("SystemTime", &["crates/base/src/runtime/real/", "crates/outbound/src/aws/sdk/transport.rs"], "runtime.clock"),
    ("getrandom", &["crates/base/src/runtime/real/"], "runtime.entropy"),
    (
        "feature = \"aws\"",
        &["crates/outbound/src/aws/mod.rs"],
        "aws::Client, which a build without the feature cannot create",
    ),
    (
        "Kind::Data as u8",
        &["crates/base/src/records/schema.rs", "crates/base/src/records/namespace.rs"],
        "records::schema",
    ),
    ("outbound::pool::", &["src/client/"], "Http, whose answers have a budget"),
    // These lists count their bytes themselves, or have few entries.
    (
        "\"key_info\":",
        &[
            "crates/core/src/api/sys/kv/search.rs",
            "crates/core/src/api/sys/node.rs",
            "crates/engines/src/pki/issuers.rs",
            "crates/engines/src/pki/keys.rs",
            "crates/engines/src/ssh/mod.rs",
        ],
        "ListPage, which has a budget of bytes",
    ),
    ("allow(unsafe_code", &["crates/allocator/"], "safe code"),
];

/// Modules that must not use others, although they are above them: the module, the names that it must not use, and what
/// it uses instead. Tests may use everything.
const WITHOUT: &[(&str, &[&str], &str)] = &[
    ("crates/engines/", &["tokio::net", "tokio::task"], "the Runtime"),
    ("crates/kv/", &["tokio::net", "tokio::task"], "the Runtime"),
    ("crates/logins/", &["tokio::net", "tokio::task"], "the Runtime"),
    ("crates/backend/", &["tokio::net", "tokio::task"], "the Runtime"),
    (
        "crates/core/src/api/",
        &["raft.state()", ".replicated()", "raw_txn().state()"],
        "SharedState::reader, which stays within a namespace",
    ),
    ("crates/", &["raw_txn().expect_revision"], "BarrierTxn::expect_revision, which maps the key into the namespace"),
    ("crates/engines/", &["std::env", "std::process"], "ExternalContext, which a namespace's sandbox restricts"),
    ("crates/logins/", &["std::env", "std::process"], "ExternalContext, which a namespace's sandbox restricts"),
    ("crates/backend/src/policy/", &["tokio::"], "plain values: a policy reads no data itself"),
    (
        "src/cli/",
        &[
            "holdfast_http",
            "holdfast_core::Core",
            "holdfast_core::jobs",
            "holdfast_backup",
            "holdfast_core::request",
            "holdfast_raft",
        ],
        "client",
    ),
    (
        "src/client/",
        &[
            "holdfast_http",
            "holdfast_core::Core",
            "holdfast_core::jobs",
            "holdfast_backup",
            "holdfast_core::request",
            "holdfast_raft",
        ],
        "the HTTP API",
    ),
    ("crates/raft/src/state_machine.rs", &["clock.", "entropy", "std::env"], "the values in the command"),
    ("crates/raft/src/state/apply.rs", &["clock.", "entropy", "std::env"], "the values in the command"),
];

/// Files that may have the name of a backend in a text, with the reason.
const BACKEND_NAMES: &[(&str, &str, &str)] = &[
    ("", "kv", "the core uses this engine"),
    ("sys/plugins.rs", "database", "a type of plugin"),
    ("request/deleted_users.rs", "userpass", "the accessor shows that an alias belongs to a user of ours"),
    ("request/second_factor.rs", "totp", "a type of MFA method"),
    ("request/wrap.rs", "jwt", "a format of wrapping tokens"),
    ("log_archive/startup.rs", "azure", "the scheme of an object store"),
    ("seal/kms/transit.rs", "transit", "the default path at the server that holds the seal's key"),
    (
        "identity/alias.rs",
        "approle jwt oidc cert",
        "stored keys of aliases depend on the accessor, even without a mount",
    ),
];

/// The compiler checks the order of the crates. This test checks the order of the modules within each crate.
#[test]
fn modules_use_only_what_is_below_them() {
    let (mut broken, mut checked) = (Vec::new(), 0);
    // `interleave/` is a program of its own.
    let simulator = sources_in(&["sim/src"]).into_iter().filter(|(path, _)| !path.starts_with("sim/src/interleave/"));
    for (path, text) in sources().into_iter().chain(simulator) {
        let Some((folder, file)) = path.split_once("src/") else { continue };
        let library = format!("{folder}src/lib.rs");
        let head = fs::read_to_string(root().join(&library)).expect("a lib.rs");
        let (layers, spares_tests) = (layers(&head), head.contains("so they may use all rows"));
        if layers.is_empty() || module_of(&path).is_none() || spares_tests && is_test(&path) {
            continue;
        }
        let text = if spares_tests { without_tests(&text) } else { &text };
        let own = file.trim_end_matches(".rs").trim_end_matches("/mod").replace('/', "::");
        let Some(own_layer) = layer_of(&layers, &own) else {
            broken.push(format!("{path}: module {own} is not in the table of {library}"));
            continue;
        };
        checked += 1;
        for used in used_paths(&own, text) {
            if layer_of(&layers, &used).is_some_and(|layer| layer < own_layer) {
                broken.push(format!("{path}: {own} may not use {used}"));
            }
        }
    }
    assert!(checked > 300, "only {checked} files were checked");
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn absolute_and_relative_paths_are_found() {
    let text = "use crate::{run::A, base};\n// crate::draft\nmod tests {\n    use super::super::sample;\n}\n\
                use super::super::world::B;";
    assert_eq!(used_paths("check::leases", text), ["run::A", "base", "check::sample", "world::B"]);
}

/// `crates/allocator/src/exit.rs` has the reason.
#[test]
fn no_exit_runs_the_destructors_of_libraries() {
    let all = sources().into_iter().chain(sources_in(&["sim/src", "chaos/src"]));
    let callers: Vec<_> = all.filter(|(_, text)| text.contains("process::exit")).map(|(path, _)| path).collect();
    assert_eq!(callers, ["crates/allocator/src/exit.rs"], "other files use holdfast_allocator::exit");
}

/// A path shows in which crate and file an item is.
#[test]
fn imports_from_our_crates_name_their_items() {
    let glob = regex::Regex::new(r"\bholdfast_\w+::\*").expect("a pattern");
    let found = |(path, text): (String, String)| Some(format!("{path}: {}", glob.find(&text)?.as_str()));
    let broken: Vec<String> = sources().into_iter().filter_map(found).collect();
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

/// A renamed item keeps no forwarder. If the manual shows the name, the name stays.
#[test]
fn no_code_is_kept_for_old_programs() {
    let mut broken = Vec::new();
    for (path, text) in sources() {
        broken.extend(["#[deprecated", "mod compat"].into_iter().flat_map(|mark| lines_with(&path, &text, mark)));
    }
    assert!(broken.is_empty(), "delete these, and give the upgrade step in the changelog: {broken:#?}");
}

#[test]
fn only_the_responsible_module_has_this_code() {
    let mut broken = Vec::new();
    for (path, text) in sources() {
        for (what, rooms, instead) in ROOMS {
            if !rooms.iter().any(|room| path.starts_with(room)) {
                broken.extend(lines_with(&path, &text, what).map(|line| format!("{line}: {what}: use {instead}")));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn modules_do_not_use_forbidden_names() {
    let mut broken = Vec::new();
    for (path, text) in sources() {
        if is_test(&path) {
            continue;
        }
        let text = without_tests(&text);
        for (room, without, instead) in WITHOUT.iter().filter(|(room, _, _)| path.starts_with(room)) {
            for what in *without {
                broken.extend(
                    lines_with(&path, text, what)
                        .map(|line| format!("{line}: {room} may not use {what}: use {instead}")),
                );
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

/// A backend tells the server about itself in its `Description`.
#[test]
fn the_server_names_no_backend() {
    let catalog = fs::read_to_string(root().join("src/catalog.rs")).expect("the catalog");
    let row = regex::Regex::new(r#"\b(?:engine|auth_method)\("([\w-]+)""#).expect("a pattern");
    let names: Vec<&str> = row.captures_iter(&catalog).map(|found| found.extract::<1>().1[0]).collect();
    let mut broken = Vec::new();
    for (path, text) in sources() {
        let is_server =
            ["core", "node", "backup", "migration"].iter().any(|it| path.starts_with(&format!("crates/{it}/")));
        if !is_server || is_test(&path) {
            continue;
        }
        let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or("");
        let allowed = BACKEND_NAMES.iter().filter(|(file, ..)| path.ends_with(file));
        let allowed: Vec<&str> = allowed.flat_map(|(_, names, _)| names.split(' ')).collect();
        for name in names.iter().filter(|name| !allowed.contains(name)) {
            for form in [format!("\"{name}\""), format!("\"auth_{name}_\"")] {
                broken.extend(lines_with(&path, text, &form).map(|line| format!("{line}: {form}")));
            }
        }
    }
    assert!(names.len() >= 20, "the catalog has only {names:?}");
    assert!(broken.is_empty(), "ask the backend's Description, or add a reason to BACKEND_NAMES: {broken:#?}");
}

/// A rule for a path that has moved would check nothing.
#[test]
fn rules_name_paths_that_exist() {
    let allowed = ROOMS.iter().flat_map(|(_, paths, _)| paths.iter());
    let paths = allowed.chain(WITHOUT.iter().map(|(path, _, _)| path));
    let lost: Vec<_> = paths.filter(|path| !root().join(path).exists()).collect();
    assert!(lost.is_empty(), "{lost:?} do not exist");
}

/// Otherwise `cargo unit -p CRATE` would give a dependency other features than the workspace does, and compile it again.
#[test]
fn test_dependencies_have_all_features_of_the_workspace() {
    let read = |folder: &Path| -> toml::Value {
        toml::from_str(&fs::read_to_string(folder.join("Cargo.toml")).expect("a manifest")).expect("TOML")
    };
    let features =
        |entry: &toml::Value| entry.get("features").and_then(toml::Value::as_array).cloned().unwrap_or_default();
    let (workspace, shared) = (read(&root()), read(&root().join("tests/dependencies")));
    let members = workspace["workspace"]["members"].as_array().expect("members").iter().filter_map(toml::Value::as_str);
    let others = members.filter(|member| *member != "crates/*").map(|member| root().join(member));
    let (mut missing, mut checked) = (Vec::new(), 0);
    for folder in crate_folders().into_iter().chain(others) {
        let manifest = read(&folder);
        let without_madsim =
            manifest.get("target").and_then(|targets| targets.get("cfg(not(madsim))")?.get("dependencies"));
        let tables = [manifest.get("dependencies"), manifest.get("dev-dependencies"), without_madsim];
        let entries = tables.into_iter().flatten().filter_map(toml::Value::as_table).flatten();
        // Only `fuzz/run` enables libFuzzer.
        for (name, entry) in entries.filter(|(name, _)| !name.starts_with("holdfast") && *name != "libfuzzer-sys") {
            checked += 1;
            let listed = shared["dependencies"].get(name).map(features);
            if !listed.is_some_and(|listed| features(entry).iter().all(|feature| listed.contains(feature))) {
                missing.push(format!("{name} with the features of {}", folder.join("Cargo.toml").display()));
            }
        }
    }
    assert!(checked > 100 && missing.is_empty(), "tests/dependencies/Cargo.toml lacks:\n{}", missing.join("\n"));
}

#[test]
fn secrets_are_compared_in_constant_time() {
    let mut broken = Vec::new();
    for (path, text) in sources() {
        for (number, line) in text.lines().enumerate() {
            let compares = line.contains("==") || line.contains("!=");
            if compares && line.contains("danger_expose") && !line.contains("assert") && !is_test(&path) {
                broken.push(format!("{path}:{}: use Secret::same", number + 1));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

/// A name runs a scenario, whatever its folder. The tools look for scenarios only in the folders of topics and backends.
#[test]
fn every_scenario_is_in_the_folder_of_a_topic_and_has_its_own_name() {
    let list = |folder: &Path| fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    let mut names = std::collections::BTreeSet::new();
    let backends = list(&root().join("tests/backends")).map(|folder| folder.join("scenarios"));
    for topic in list(&root().join("scenarios")).chain(backends) {
        assert!(topic.extension().is_none_or(|end| end != "toml"), "move {} into a folder", topic.display());
        for file in topic.is_dir().then(|| list(&topic)).into_iter().flatten() {
            assert!(file.is_file(), "{}: a topic has no folders", file.display());
            let is_new = names.insert(file.file_name().map(ToOwned::to_owned));
            assert!(is_new, "{}: another folder has a file with this name", file.display());
        }
    }
}

/// A planted bug that no scenario and no test plants would prove nothing.
#[test]
fn every_planted_bug_has_a_scenario_or_a_test() {
    let listed = fs::read_to_string(root().join("scenarios/mutants.txt")).expect("scenarios/mutants.txt");
    let by_scenario: Vec<&str> =
        listed.lines().filter_map(|line| line.split('#').next()?.split_whitespace().next()).collect();
    let sources = sources();
    let all: String = sources.iter().map(|(_, text)| text.as_str()).collect();
    let names = |begin: &str| -> Vec<String> {
        all.split(begin).skip(1).filter_map(|rest| Some(rest.split_once('"')?.0.to_string())).collect()
    };
    let (planted, by_test) = (names("plant!(\""), names("activate_in_thread(\""));
    assert_eq!(names("mutant(\""), [""; 0], "plant each bug with `plant!`, as a statement of its own");
    let sought = |name: &String| by_scenario.contains(&name.as_str()) || by_test.contains(name);
    let lost: Vec<&String> = planted.iter().filter(|name| !sought(name)).collect();
    assert!(planted.len() > 20 && lost.is_empty(), "no scenario and no test plants {lost:?}");
    let unknown: Vec<&&str> = by_scenario.iter().filter(|name| !planted.iter().any(|known| known == *name)).collect();
    assert!(unknown.is_empty(), "scenarios/mutants.txt names {unknown:?}, which does not exist in the code");
}

/// The compiler gets no dependencies here, so it always fails. But it reports `compile_error!` before it needs them.
#[test]
fn a_release_of_the_server_refuses_planted_bugs() {
    let refuses = |flags: &[&str]| {
        let mut rustc = std::process::Command::new("rustc");
        rustc.args(["--edition=2024", "--emit=metadata=-", "src/main.rs"]).args(flags).current_dir(root());
        let output = rustc.output().expect("rustc");
        String::from_utf8_lossy(&output.stderr).contains("error: the feature `mutants` adds deliberate bugs")
    };
    assert!(refuses(&["-O", "--cfg=feature=\"mutants\""]));
    assert!(!refuses(&["-O"]) && !refuses(&["--cfg=feature=\"mutants\""]));
}

/// The design names the packages that the project is built on and its folders, and permits no copy of foreign source.
#[test]
fn the_project_follows_its_design() {
    let lock = fs::read_to_string(root().join("Cargo.lock")).expect("Cargo.lock");
    let code = files(&["src", "crates", "sim", "chaos", "tests", "benches"], "rs");
    let code: String = code.iter().map(|path| fs::read_to_string(path).expect("UTF-8")).collect();
    for package in "madsim turmoil tokio openraft rocksdb aes-gcm proptest axum rustls aws-sdk-kms insta".split(' ') {
        assert!(lock.contains(&format!("\nname = \"{package}\"\n")), "Cargo.lock has no package {package}");
        let path = regex::Regex::new(&format!(r"\b{}::", package.replace('-', "_"))).expect("a pattern");
        assert!(path.is_match(&code), "no code uses the package {package}");
    }
    for entry in ["Cargo.toml", "src", "crates", "sim", "chaos", "tests", "scenarios", "benches", "ci"] {
        assert!(root().join(entry).exists(), "{entry} is not at the top level");
    }
    assert!(!root().join("vendor").exists(), "take foreign source from a registry, not from vendor/");
}

#[test]
fn no_file_is_too_long() {
    let long: Vec<String> = sources()
        .into_iter()
        .filter(|(_, text)| text.lines().count() > FILE_LINES_MAX)
        .map(|(path, text)| format!("{path}: {} lines", text.lines().count()))
        .collect();
    assert!(long.is_empty(), "{}", long.join("\n"));
}

/// A new reader must be able to read one module at a time.
#[test]
fn no_module_is_too_large() {
    let mut lines = BTreeMap::new();
    for (path, text) in sources() {
        let Some(module) = module_of(&path) else { continue };
        *lines.entry(module).or_insert(0) += text.lines().count();
    }
    let all: usize = lines.values().sum();
    let large: Vec<_> = lines.iter().filter(|(_, own)| **own > all / 5).collect();
    assert!(all > 50_000 && large.is_empty(), "of {all} lines, more than a fifth is in {large:?}");
}

/// Code moves, but the files that documents name must exist.
#[test]
fn documents_name_files_that_exist() {
    const FROM: &[&str] = &["", "src", "docs", "sim/src", "tests", "tests/it", "tests/differential"];
    const ENDS: &[&str] = &[".rs", ".md", ".toml", ".txt", ".yaml"];
    let mut pages = files(&["docs", "deploy"], "md");
    pages.extend(["README.md", "CONTRIBUTING.md", "SECURITY.md"].map(|name| root().join(name)));
    let folders: Vec<PathBuf> = FROM
        .iter()
        .map(|from| root().join(from))
        .chain(crate_folders().iter().map(|folder| folder.join("src")))
        .chain(fs::read_dir(root().join("tests/backends")).expect("a folder").map(|it| it.expect("an entry").path()))
        .collect();
    let (mut named, mut lost) = (0, Vec::new());
    for page in &pages {
        let text = fs::read_to_string(page).expect("a page");
        // The odd parts of this split are the names between backticks.
        for name in text.split('`').skip(1).step_by(2) {
            let is_path = name.chars().all(|c| c.is_ascii_alphanumeric() || "_./-".contains(c));
            if !is_path || !ENDS.iter().any(|end| name.len() > end.len() && name.ends_with(end)) {
                continue;
            }
            named += 1;
            let beside = page.parent().map(|folder| folder.join(name));
            if !folders.iter().map(|folder| folder.join(name)).chain(beside).any(|path| path.exists()) {
                lost.push(format!("{}: {name}", page.display()));
            }
        }
    }
    assert!(named > 50 && lost.is_empty(), "{named} files are named; these are not there:\n{}", lost.join("\n"));
}

/// Returns the paths that the file of `module` names by `crate::` or `super::`, from the root of its crate.
fn used_paths(module: &str, text: &str) -> Vec<String> {
    // A path, the start of an inline module, or the end of an item.
    static TOKENS: LazyLock<regex::Regex> = LazyLock::new(|| {
        let pattern = r"(?m)\b(crate::|(?:super::)+)([\w:]*)(?:\{([^}]*))?|^(?:pub\S* )?mod (\w+) \{|^\}$";
        regex::Regex::new(pattern).expect("a pattern")
    });
    let code = Vec::from_iter(text.lines().filter_map(|line| line.split("//").next())).join("\n");
    let (mut used, mut inline_module) = (Vec::new(), None);
    for found in TOKENS.captures_iter(&code) {
        let Some(start) = found.get(1) else {
            inline_module = found.get(4).map(|name| name.as_str());
            continue;
        };
        let mut path = Vec::from_iter(module.split("::").chain(inline_module));
        match start.as_str().matches("super").count() {
            0 => path.clear(),
            levels => path.truncate(path.len().saturating_sub(levels)),
        }
        path.push(&found[2]);
        let in_braces = found.get(3).map_or("", |names| names.as_str()).trim().trim_end_matches(',');
        let names = in_braces.split(',').map(|name| name.split_whitespace().next().unwrap_or_default());
        used.extend(names.map(|name| path.join("::") + name));
    }
    used
}

/// Returns the modules in each row of the table in a `lib.rs`, from top to bottom. The row for all other modules has none.
fn layers(library: &str) -> Vec<Vec<String>> {
    let rows = library.lines().skip_while(|line| !line.starts_with("//! | module |")).skip(2);
    let cells = rows.map_while(|line| line.strip_prefix("//! | ")?.split(" | ").next());
    cells.map(|cell| cell.split('`').skip(1).step_by(2).map(String::from).collect()).collect()
}

/// Returns the row with the longest module that contains the path, or else the row for all other modules.
fn layer_of(layers: &[Vec<String>], path: &str) -> Option<usize> {
    let modules = layers.iter().enumerate().flat_map(|(row, modules)| modules.iter().map(move |module| (row, module)));
    let containing = modules.filter(|(_, module)| format!("{path}::").starts_with(&format!("{module}::")));
    let longest = containing.max_by_key(|(_, module)| module.len());
    longest.map(|(row, _)| row).or_else(|| layers.iter().position(Vec::is_empty))
}

/// Returns the lines of code that contain a text.
fn lines_with<'a>(path: &'a str, text: &'a str, what: &'a str) -> impl Iterator<Item = String> + 'a {
    let lines = text.lines().enumerate();
    let found = lines.filter(move |(_, line)| line.contains(what) && !line.trim_start().starts_with("//"));
    found.map(move |(number, _)| format!("{path}:{}", number + 1))
}

fn module_of(path: &str) -> Option<String> {
    let first = path.split_once("src/")?.1.split('/').next()?;
    let name = first.trim_end_matches(".rs");
    (!matches!(name, "lib" | "main")).then(|| name.to_string())
}

fn without_tests(text: &str) -> &str {
    text.split("#[cfg(test)]\nmod tests {").next().unwrap_or("")
}

/// Whether a whole file is for tests.
fn is_test(path: &str) -> bool {
    path.contains("/tests/") || path.contains("/testing/") || path.ends_with("tests.rs") || path.ends_with("testing.rs")
}

/// Returns every source file of the server with its path from the root.
fn sources() -> Vec<(String, String)> {
    let sources = sources_in(&["src", "crates"]);
    assert!(sources.len() > 500, "only {} source files were found", sources.len());
    sources
}

fn sources_in(folders: &[&str]) -> Vec<(String, String)> {
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).expect("UTF-8");
        (path.strip_prefix(root()).expect("below the root").to_string_lossy().into_owned(), text)
    };
    files(folders, "rs").into_iter().map(read).collect()
}

/// Returns the files in these folders and below whose names end with `end`.
fn files(folders: &[&str], end: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders: Vec<PathBuf> = folders.iter().map(|folder| root().join(folder)).collect();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).expect("a readable folder") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|own| own == end) {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

fn crate_folders() -> Vec<PathBuf> {
    fs::read_dir(root().join("crates")).expect("crates/").map(|entry| entry.expect("an entry").path()).collect()
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the repository").into()
}
