//! The snapshots in `tests/peer/snapshots/`, each with its keys and with the answers of the server that wrote it.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::support::{Cluster, ExtraConfig, NO_METADATA, Node, root, tested_program};

pub struct Example {
    pub file: PathBuf,
    pub facts: Value,
}

impl Example {
    pub fn load(name: &str) -> Example {
        let file = root().join(format!("tests/peer/snapshots/{name}.snap"));
        let facts = serde_json::from_slice(&std::fs::read(file.with_extension("json")).expect("a file")).expect("JSON");
        Example { file, facts }
    }

    /// Returns as many of the unseal keys or the recovery keys as are needed.
    pub fn keys(&self, field: &str) -> Vec<String> {
        let keys: Vec<String> = serde_json::from_value(self.facts[field].clone()).unwrap_or_default();
        keys.into_iter().take(self.facts["threshold"].as_u64().expect("a threshold") as usize).collect()
    }

    pub fn token(&self, name: &str) -> &str {
        match name {
            "none" => "",
            "root" => self.facts["root_token"].as_str().expect("a token"),
            name => self.facts["tokens"][name].as_str().expect("a token"),
        }
    }

    /// Takes the snapshot over into a new cluster with these lines of configuration. Also returns the report.
    pub fn take_over(&self, seal: &str) -> (Cluster, Value) {
        // The old servers had this maximum, so that the tokens of the examples do not expire.
        let config = format!("max_lease_ttl = \"876000h\"\n{seal}");
        let (mut cluster, report) = take_over(&self.file, &self.keys("unseal_keys"), &config);
        cluster.root = self.token("root").into();
        (cluster, report)
    }

    /// Sends all recorded requests, and expects `count` answers that are as they were.
    #[track_caller]
    pub fn assert_old_answers(&self, node: &Node, count: usize) {
        let (requests, mut wrong) = (self.facts["answers"].as_array().expect("a list"), Vec::new());
        for old in requests {
            let text = |name: &str| old[name].as_str().expect("a text");
            let namespace = old["namespace"].as_str().map(|path| format!("{path}/")).unwrap_or_default();
            let path = namespace + text("path");
            let answer = node.http(text("method"), &path, self.token(text("token")), &old["body"]);
            let at = format!("{} {path} ({})", text("method"), text("token"));
            let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
            if old["status"] != answer.status {
                wrong.push(format!("{at}: status {} is now {}", old["status"], answer.status_and_body()));
            } else if answer.status < 400 {
                compare(&at, &old["data"], &body[if body["auth"].is_object() { "auth" } else { "data" }], &mut wrong);
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
        assert_eq!(requests.len(), count);
    }
}

/// Notes each value that has changed. A further field is no change, and all empty values are the same.
fn compare(at: &str, old: &Value, new: &Value, wrong: &mut Vec<String>) {
    let is_empty =
        |value: &Value| [json!(null), json!(""), json!(0), json!([]), json!({}), json!(false)].contains(value);
    match (old, new) {
        (Value::Object(old), Value::Object(_)) => {
            old.iter().for_each(|(name, old)| compare(&format!("{at} .{name}"), old, &new[name], wrong));
        }
        _ if old == new || is_empty(old) && is_empty(new) => {}
        _ => wrong.push(format!("{at}: {old} is now {new}")),
    }
}

/// Runs `migrate from-snapshot` in a folder, after a command of the shell. Returns the exit code, the output and the errors.
pub fn from_snapshot(folder: &Path, before: &str, args: &[String]) -> (Option<i32>, String, String) {
    let mut command = Command::new("sh");
    command
        .args(["-c", &format!("{before}\nexec \"$0\" migrate from-snapshot \"$@\"")])
        .arg(tested_program())
        .args(args);
    command.env_clear().envs(NO_METADATA).env("HOME", folder).env("TMPDIR", folder).current_dir(folder);
    let done = command.stdin(Stdio::null()).output().expect("it runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (done.status.code(), text(&done.stdout), text(&done.stderr))
}

/// Returns the arguments with these unseal keys, these flags and this snapshot.
pub fn arguments(keys: &[String], flags: &[&str], file: &Path) -> Vec<String> {
    let keys = keys.iter().map(|key| format!("-unseal-key={key}"));
    keys.chain(flags.iter().map(ToString::to_string)).chain([file.display().to_string()]).collect()
}

/// Converts a snapshot, and starts an active node from the result, with these lines of configuration. Also returns the report.
pub fn take_over(file: &Path, keys: &[String], lines: &str) -> (Cluster, Value) {
    take_over_with(file, keys, lines, &[])
}

/// Like [`take_over`], with further flags for the server.
pub fn take_over_with(file: &Path, keys: &[String], lines: &str, flags: &[&str]) -> (Cluster, Value) {
    convert_and_start(file, keys, lines, &[], flags)
}

/// Like [`take_over_with`], with further flags for the conversion.
pub fn convert_and_start(
    file: &Path,
    keys: &[String],
    lines: &str,
    of_conversion: &[String],
    flags: &[&str],
) -> (Cluster, Value) {
    let mut cluster = Cluster::prepare(1, &ExtraConfig { top: lines.into(), ..ExtraConfig::default() });
    let node = &mut cluster.nodes[0];
    let config = format!("-config={}", node.config_path().display());
    let args = arguments(keys, &["-format=json", "-output=new.snap", &config], file);
    let (code, report, errors) = from_snapshot(&node.folder, "", &[of_conversion, args.as_slice()].concat());
    assert_eq!(code, Some(0), "{errors}");
    node.spawn(&[&[config.as_str(), "-restore=new.snap"][..], flags].concat());
    node.wait_for_api();
    (cluster.shares, cluster.threshold) = (keys.to_vec(), keys.len());
    cluster.unseal_all();
    cluster.active();
    (cluster, serde_json::from_str(&report).expect("JSON"))
}

/// Returns the paths of the findings of one kind, without those that have a subject in place of a path.
pub fn findings<'a>(report: &'a Value, kind: &str) -> Vec<&'a str> {
    let all = report["findings"].as_array().expect("a list").iter().filter(|finding| finding["kind"] == kind);
    all.filter_map(|finding| finding["path"].as_str()).filter(|path| !path.starts_with('(')).collect()
}
