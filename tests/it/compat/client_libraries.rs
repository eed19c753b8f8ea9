//! Client libraries of other projects, without changes. Each runs a script of `tests/clients/` once with OpenBao and
//! once with Holdfast, and the output must be the same.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::compat::differential::pair::Pair;
use crate::support::programs::venv;

/// A step, or the start of the names of several steps, whose output may differ, and the reason.
type Meant = (&'static str, &'static str);

const OF_HVAC: &[Meant] = &[
    ("policy read", "a policy has only name and text, as in Vault"),
    ("acl read", "a policy has only name and text, as in Vault"),
    ("policy of no rules", "the error names the line and the missing part"),
    ("token with an id", "a chosen id is stored as a keyed hash like all others, so there is no warning"),
    ("sys seal status", "the build date is returned, as in Vault"),
    ("sys reset", "the build date is returned, as in Vault"),
    ("sys health", "`performance_standby` is returned, because clients of Vault read it"),
    ("sys leader", "all fields are returned, as in Vault"),
    ("sys ha status", "all fields are returned, as in Vault"),
    ("sys root generation", "OpenBao has this only at sys/generate-root-token"),
    ("sys start root generation", "OpenBao has this only at sys/generate-root-token"),
    ("sys cancel root generation", "OpenBao has this only at sys/generate-root-token"),
];

const OF_NODE_VAULT: &[Meant] = &[
    ("policy get", "a policy has only name and text, as in Vault"),
    ("status", "the build date is returned, as in Vault"),
    ("health", "`performance_standby` is returned, because clients of Vault read it"),
    ("leader", "all fields are returned, as in Vault"),
    ("revoke a prefix", "the client uses an older path, which OpenBao has removed"),
    ("unseal", "the build date is returned, as in Vault"),
];

#[test]
fn hvac_sees_no_difference() {
    needs!("bao", "hvac");
    compare(&python(), "hvac_calls.py", &[], OF_HVAC);
}

#[test]
fn node_vault_sees_no_difference() {
    needs!("bao", "node", "node-vault");
    let modules = venv().join("node/node_modules");
    compare(Path::new("node"), "node_vault_calls.js", &[("NODE_PATH", &modules)], OF_NODE_VAULT);
}

#[test]
fn a_client_generated_from_the_openapi_document_works() {
    needs!("bao", "openapi-python-client");
    let pair = Pair::start("openapi-client");
    let folder = tempfile::tempdir().expect("a folder");
    // The generator needs this setting to treat a snapshot as bytes.
    let settings = folder.path().join("settings.yaml");
    std::fs::write(&settings, "content_type_overrides:\n  application/gzip: application/octet-stream\n")
        .expect("a file");
    for (generic, name) in [("false", "of_this_server"), ("true", "generated")] {
        let path = format!("/v1/sys/internal/specs/openapi?generic_mount_paths={generic}");
        let document = pair.own.ask("GET", &path, &[("X-Vault-Token", "root")], "");
        let file = folder.path().join("openapi.json");
        std::fs::write(&file, document.ok().to_string()).expect("a file");
        let mut command = Command::new(venv().join("bin/openapi-python-client"));
        command.args(["generate", "--meta", "none", "--fail-on-warning", "--path"]).arg(&file);
        command
            .arg("--config")
            .arg(&settings)
            .arg("--output-path")
            .arg(folder.path().join(name))
            .env("PATH", path_with_venv());
        let said = run(&mut command);
        // The generator reports a path or schema that it leaves out only in its output.
        assert_eq!(said.trim(), format!("Generating {}", folder.path().join(name).display()));
    }
    let script = scripts().join("openapi_client.py");
    run(Command::new(python()).arg(script).arg(folder.path()).args([&pair.own.address(), "root"]));
}

/// Runs a script with both servers and compares the output line by line.
#[track_caller]
fn compare(program: &Path, script: &str, environment: &[(&str, &Path)], meant: &[Meant]) {
    let pair = Pair::start(script);
    let said = [&pair.peer, &pair.own].map(|side| {
        let mut command = Command::new(program);
        command.arg(scripts().join(script)).args([&side.address(), "root"]);
        command.envs(environment.iter().copied());
        run(&mut command).lines().map(String::from).collect::<Vec<_>>()
    });
    let [peer, own] = said;
    assert!(peer.len() > 40, "{} steps", peer.len());
    let mut problems = String::new();
    let mut seen = vec![false; meant.len()];
    for at in 0..peer.len().max(own.len()) {
        let [peer, own] = [&peer, &own].map(|lines| lines.get(at).map_or("(nothing)", String::as_str));
        if peer == own {
            continue;
        }
        match meant.iter().position(|(step, _)| own.starts_with(step)) {
            Some(known) => seen[known] = true,
            None => problems.push_str(&format!("peer  {peer}\nown   {own}\n")),
        }
    }
    for ((step, why), _) in meant.iter().zip(seen).filter(|(_, seen)| !seen) {
        problems.push_str(&format!("no longer differs: {step} ({why})\n"));
    }
    assert!(problems.is_empty(), "\n{problems}");
}

/// Runs a command, which must succeed, and returns its output.
#[track_caller]
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}: run `ci/setup --tests`"));
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{command:?}\n{said}{}", String::from_utf8_lossy(&output.stderr));
    said
}

fn scripts() -> PathBuf {
    crate::support::root().join("tests/clients")
}

fn python() -> PathBuf {
    venv().join("bin/python3")
}

/// Returns the path with the formatter, which is installed with the generator.
fn path_with_venv() -> std::ffi::OsString {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let all = std::iter::once(venv().join("bin")).chain(std::env::split_paths(&path));
    std::env::join_paths(all).expect("a path")
}
