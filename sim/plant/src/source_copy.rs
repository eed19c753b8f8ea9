//! The copy of the repository that gets the bugs, and its programs.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::bug_sites::{self, BugSite};
use crate::mark_guards::MarkGuards;

/// Folders and files whose code gets bugs.
const PLANTED: &[&str] = &[
    "crates/raft/src/",
    "crates/node/src/lease/",
    "crates/backend/src/token/",
    "crates/node/src/token_store/",
    "crates/node/src/seal/",
    "crates/node/src/admit.rs",
    "crates/node/src/autopilot.rs",
    "crates/node/src/join.rs",
    "crates/node/src/lib.rs",
    "crates/node/src/members.rs",
    "crates/node/src/node_info.rs",
    "crates/node/src/non_voters.rs",
    "crates/node/src/role.rs",
    "crates/node/src/copies/",
    "crates/node/src/health/",
    "crates/node/src/self_init/",
    "crates/node/src/unseal/",
    "crates/node/src/mounts/",
    "crates/node/src/state/",
    "crates/base/src/archive/",
    "crates/backup/src/",
    "crates/events/src/",
    "crates/reports/src/",
];

/// Code that chooses addresses outside the tests, such as the metadata service of a cloud. A bug there could send requests
/// to them.
const UNTOUCHED: &[&str] = &[
    "crates/outbound/src/aws",
    "crates/outbound/src/cloud",
    "crates/logins/src/azure",
    "crates/logins/src/gcp",
    "crates/logins/src/github",
    "crates/node/src/seal/kms/aws",
    "crates/node/src/seal/kms/google",
    "crates/node/src/seal/kms/azure",
    "crates/backup/src/records.rs",
];

/// Returns all places of the repository in `root` where a bug can be planted.
pub fn find_all_sites(root: &Path, seed: u64) -> Result<Vec<BugSite>, String> {
    let mut found = Vec::new();
    for file in list_sources(root, PLANTED)? {
        found.extend(bug_sites::find_sites(&file, &read_text_file(&root.join(&file))?, seed)?);
    }
    Ok(found)
}

/// Returns the guards at the marks of the whole server.
pub fn find_mark_guards(root: &Path) -> Result<MarkGuards, String> {
    let mut guards = MarkGuards::default();
    for file in list_sources(root, &["crates/", "src/"])? {
        guards.add_file(&file, &read_text_file(&root.join(&file))?)?;
    }
    Ok(guards)
}

/// Returns the files below these paths that may get bugs.
fn list_sources(root: &Path, paths: &[&str]) -> Result<Vec<String>, String> {
    let files = list_git_files(root)?;
    // After a move, the code would silently get no bugs, or bugs that it must not get.
    if let Some(lost) = paths.iter().chain(UNTOUCHED).find(|path| !files.iter().any(|file| file.starts_with(*path))) {
        return Err(format!("{lost} does not exist: correct the lists in {}", file!()));
    }
    let mut found = Vec::new();
    for file in files {
        let is_test = file.contains("/tests") || file.ends_with("tests.rs") || file.contains("/testing");
        let is_in = |folders: &[&str]| folders.iter().any(|folder| file.starts_with(folder));
        if file.ends_with(".rs") && is_in(paths) && !is_in(UNTOUCHED) && !is_test {
            found.push(file);
        }
    }
    Ok(found)
}

/// Returns the first `count` of the places, in the order of their names, that do not overlap. The names are hashes, so
/// the choice is random, and most of it stays when the code changes.
pub fn select_sites(mut sites: Vec<BugSite>, refused: &BTreeSet<String>, count: usize) -> Vec<BugSite> {
    sites.sort_by(|a, b| a.name.cmp(&b.name));
    let mut drawn: Vec<BugSite> = Vec::new();
    for site in sites.into_iter().filter(|site| !refused.contains(&site.name)) {
        if drawn.len() < count && !drawn.iter().any(|other| other.overlaps(&site)) {
            drawn.push(site);
        }
    }
    drawn
}

/// Writes the repository with the bugs to `copy`. Files that stay the same are not touched, so that cargo compiles only
/// what has changed. Returns where each bug stands in the copy: its file, and the bytes there.
pub fn plant_bugs(root: &Path, copy: &Path, bugs: &[BugSite]) -> Result<Vec<PlantedBug>, String> {
    let mut planted = Vec::new();
    for file in list_git_files(root)? {
        let (from, to) = (root.join(&file), copy.join(&file));
        let mut here: Vec<&BugSite> = bugs.iter().filter(|site| site.file == file).collect();
        here.sort_by_key(|site| site.range.start);
        let old = fs::read(&from).map_err(|error| format!("{}: {error}", from.display()))?;
        let mut new = Vec::with_capacity(old.len());
        let mut copied = 0;
        for site in here {
            new.extend(&old[copied..site.range.start]);
            let start = new.len();
            new.extend(site.changed.as_bytes());
            copied = site.range.end;
            planted.push(PlantedBug { name: site.name.clone(), file: file.clone(), bytes: start..new.len() });
        }
        new.extend(&old[copied..]);
        write_if_changed(&from, &to, &new).map_err(|error| format!("{}: {error}", to.display()))?;
    }
    Ok(planted)
}

/// Place of a bug in the copy.
pub struct PlantedBug {
    pub name: String,
    file: String,
    bytes: std::ops::Range<usize>,
}

fn write_if_changed(from: &Path, to: &Path, text: &[u8]) -> std::io::Result<()> {
    if fs::read(to).is_ok_and(|present| present == text) {
        return Ok(());
    }
    if let Some(folder) = to.parent() {
        fs::create_dir_all(folder)?;
    }
    let is_new = !to.exists();
    fs::write(to, text)?;
    fs::set_permissions(to, fs::metadata(from)?.permissions())?;
    // With the time of the original, cargo can use what was compiled from it.
    if is_new {
        fs::File::options().write(true).open(to)?.set_modified(fs::metadata(from)?.modified()?)?;
    }
    Ok(())
}

/// A program to build in the copy.
pub enum Program {
    /// The unit tests of the server: one program for each crate.
    Tests,
    Simulator,
}

/// Builds a program. Returns the paths of its executables, or the bugs that do not compile.
pub fn build(
    copy: &Path,
    program: &Program,
    planted: &[PlantedBug],
) -> Result<Result<Vec<PathBuf>, BTreeSet<String>>, String> {
    let arguments: &[&str] = match program {
        // The default members of the workspace are the crates of the server.
        Program::Tests => &["test", "--lib", "--features", "holdfast/mutants", "--no-run"],
        // Our own code is optimised too, which makes a run four times as fast.
        Program::Simulator => &["build", "--config", "profile.dev.opt-level=1", "--workspace", "--bin", "holdfast-sim"],
    };
    let (ok, messages) = run_cargo(copy, arguments)?;
    if ok {
        let paths = messages.iter().filter_map(|message| message["executable"].as_str());
        let paths: Vec<PathBuf> = paths.map(PathBuf::from).collect();
        return match paths.is_empty() {
            true => Err(format!("cargo {} built no program", arguments.join(" "))),
            false => Ok(Ok(paths)),
        };
    }
    let (mut refused, mut unclear) = (BTreeSet::new(), Vec::new());
    for message in messages.iter().map(|message| &message["message"]).filter(|message| message["level"] == "error") {
        let spans = message["spans"].as_array().into_iter().flatten();
        let place = |span: &Value| {
            let at = usize::try_from(span["byte_start"].as_u64()?).ok()?;
            Some((span["is_primary"] != true, span["file_name"].as_str()?.to_string(), at))
        };
        let mut places: Vec<(bool, String, usize)> = spans.filter_map(place).collect();
        places.sort();
        let bug = places
            .iter()
            .find_map(|(_, file, at)| planted.iter().find(|bug| bug.file == *file && bug.bytes.contains(at)));
        match bug {
            Some(bug) => drop(refused.insert(bug.name.clone())),
            None => unclear.push(message["rendered"].as_str().unwrap_or_default()),
        }
    }
    match refused.is_empty() {
        true => Err(format!("the copy does not compile:\n{}", unclear.join("\n"))),
        false => Ok(Err(refused)),
    }
}

/// Runs cargo in the copy. Returns whether it succeeded, and its messages.
fn run_cargo(copy: &Path, arguments: &[&str]) -> Result<(bool, Vec<Value>), String> {
    let mut command = Command::new("nice");
    command.arg("cargo").args(arguments).args(["--config", "profile.dev.debug=false", "--message-format=json"]);
    command.current_dir(copy).stdin(Stdio::null()).stderr(Stdio::inherit());
    let output = command.output().map_err(|error| format!("cargo: {error}"))?;
    let lines = output.stdout.split(|byte| *byte == b'\n');
    Ok((output.status.success(), lines.filter_map(|line| serde_json::from_slice(line).ok()).collect()))
}

/// Returns the files of the repository that git knows, or would add.
fn list_git_files(root: &Path) -> Result<Vec<String>, String> {
    let mut command = Command::new("git");
    command.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]).current_dir(root);
    let output = command.output().map_err(|error| format!("git: {error}"))?;
    let names = output.stdout.split(|byte| *byte == 0).map(|name| String::from_utf8_lossy(name).into_owned());
    // A deleted file is listed until its deletion is committed.
    Ok(names.filter(|name| root.join(name).is_file()).collect())
}

fn read_text_file(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))
}
