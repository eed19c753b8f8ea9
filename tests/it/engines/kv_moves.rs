//! Moves and copies of KV secrets keep everything, and need the rights of the same work by hand.

use std::sync::Arc;

use holdfast_backend::logical::{Error, Operation};
use holdfast_base::limits::Limits;
use serde_json::{Value, json};

use crate::support::{LocalNode, poll_until};

/// Starts a node with the mounts `kv/` and `to/` of version 2, and `old/`. The secret `kv/app` has custom metadata and
/// four versions, of which the first is destroyed and the second deleted.
async fn start() -> Arc<LocalNode> {
    let node =
        LocalNode::start_with(None, &[], Limits::PRODUCTION, |config, _| config.storage.max_entry_size = 1 << 16).await;
    for (path, kind) in [("kv", "kv-v2"), ("to", "kv-v2"), ("old", "kv")] {
        node.write(&format!("sys/mounts/{path}"), json!({ "type": kind })).await;
    }
    for number in 1..=4 {
        node.write("kv/data/app", json!({ "data": { "n": number } })).await;
    }
    node.write("kv/destroy/app", json!({ "versions": [1] })).await;
    node.write("kv/delete/app", json!({ "versions": [2] })).await;
    node.write("kv/metadata/app", json!({ "custom_metadata": { "owner": "shop" } })).await;
    node
}

async fn read(node: &LocalNode, path: &str, data: Value) -> Value {
    match node.call(Operation::Read, path, &node.root, data).await {
        Err(Error::Absent) => Value::Null,
        answer => json!(answer.expect("an answer").data),
    }
}

async fn send(node: &LocalNode, token: &str, verb: &str, paths: [&str; 2], mut body: Value) -> Result<Value, Error> {
    (body["source"], body["destination"]) = (paths[0].into(), paths[1].into());
    Ok(json!(node.call(Operation::Update, &format!("sys/kv/{verb}"), token, body).await?.data))
}

/// Returns the messages with which the root token is refused.
async fn refusal(node: &LocalNode, paths: [&str; 2], body: Value) -> String {
    match send(node, &node.root, "move", paths, body).await {
        Err(Error::Invalid(texts)) => texts.join(" "),
        other => panic!("{paths:?}: {other:?}"),
    }
}

fn rule(path: &str, capabilities: &str, more: &str) -> String {
    format!("path {path:?} {{ capabilities = {:?} {more} }}\n", capabilities.split(' ').collect::<Vec<_>>())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_keeps_versions_and_metadata() {
    let node = start().await;
    let mut before = read(&node, "kv/metadata/app", json!({})).await;
    send(&node, &node.root, "copy", ["kv/app", "kv/copy"], json!({})).await.expect("a copy");
    let moved = send(&node, &node.root, "move", ["kv/app", "to/team/"], json!({})).await.expect("a move");
    assert_eq!(moved["done"], json!([{ "source": "kv/app", "destination": "to/team/app" }]));
    assert!(!node.has_key_with("versions/app").await && !node.has_key_with("metadata/app").await);
    for (mount, name, operation) in [("kv", "copy", "copy"), ("to", "team/app", "move")] {
        before["last_updated_by"]["operation"] = operation.into();
        assert_eq!(read(&node, &format!("{mount}/metadata/{name}"), json!({})).await, before);
        let value = async |version: u64| {
            read(&node, &format!("{mount}/data/{name}"), json!({ "version": version })).await["data"]["n"].clone()
        };
        assert_eq!(json!([value(1).await, value(2).await, value(3).await, value(4).await]), json!([null, null, 3, 4]));
        node.write(&format!("{mount}/undelete/{name}"), json!({ "versions": [2] })).await;
        assert_eq!(value(2).await, 2);
    }
    assert_eq!(send(&node, &node.root, "move", ["kv/app", "to/x"], json!({})).await, Err(Error::Absent));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_gives_no_end_to_versions_from_before_the_secrets_time_to_live() {
    let node = start().await;
    node.write("kv/metadata/app", json!({ "delete_version_after": "1h" })).await;
    let mut before = read(&node, "kv/metadata/app", json!({})).await;
    assert_eq!(before["versions"]["4"]["deletion_time"], "");
    send(&node, &node.root, "move", ["kv/app", "to/app"], json!({})).await.expect("a move");
    before["last_updated_by"]["operation"] = "move".into();
    assert_eq!(read(&node, "to/metadata/app", json!({})).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_needs_each_right_of_the_work_by_hand() {
    let node = start().await;
    let needed = [
        ("kv/metadata/app", "read"),
        ("kv/metadata/app", "delete"),
        ("kv/data/app", "read"),
        ("kv/undelete/app", "update"),
        ("to/data/app", "create"),
        ("to/data/app", "update"),
        ("to/delete/app", "update"),
        ("to/metadata/app", "update"),
    ];
    let without = |missing: usize| -> String {
        let kept = needed.iter().enumerate().filter(|(index, _)| *index != missing);
        kept.map(|(_, (path, capability))| rule(path, capability, "")).collect()
    };
    let all = without(needed.len());
    let restrictions = [
        rule("kv/data/app", "read", r#"denied_parameters = { "version" = ["3"] }"#),
        rule("kv/data/app", "read", r#"min_wrapping_ttl = "1s""#),
        rule("kv/undelete/app", "update", r#"denied_parameters = { "versions" = [2] }"#),
        rule("to/data/app", "create", r#"allowed_parameters = { "data" = [{ "n" = 4 }] }"#),
        rule("to/metadata/app", "update", r#"denied_parameters = { "custom_metadata" = [] }"#),
        rule("sys/kv/move", "update", r#"required_parameters = ["cas"]"#),
        rule("sys/kv/*", "deny", ""),
    ];
    for text in (0..needed.len()).map(without).chain(restrictions.iter().map(|more| format!("{all}{more}"))) {
        let token = node.token_with_policy("p", &text).await;
        let refused = send(&node, &token, "move", ["kv/app", "to/app"], json!({})).await;
        assert!(matches!(refused, Err(Error::Denied(_))), "{text}{refused:?}");
    }
    assert_eq!(read(&node, "to/metadata/app", json!({})).await, Value::Null);

    let token = node.token_with_policy("p", &all).await;
    node.write("to/data/app", json!({ "data": {} })).await;
    let refused = send(&node, &token, "move", ["kv/app", "to/app"], json!({ "overwrite": true })).await;
    assert!(matches!(refused, Err(Error::Denied(texts)) if texts[0].contains("delete of to/metadata/app")));
    node.call(Operation::Delete, "to/metadata/app", &node.root, json!({})).await.expect("a deletion");
    let once = json!({ "policies": ["p"], "num_uses": 1 });
    let (once, _) = node.create_token(&node.root, once).await;
    send(&node, &once, "copy", ["kv/app", "to/app"], json!({})).await.expect("a copy");
    let refused = send(&node, &once, "copy", ["kv/app", "to/app"], json!({})).await;
    assert_eq!(refused, Err(Error::Denied(vec!["invalid token".into()])));
    node.call(Operation::Delete, "to/metadata/app", &node.root, json!({})).await.expect("a deletion");
    send(&node, &token, "move", ["kv/app", "to/app"], json!({})).await.expect("a move");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_destination_keeps_its_guards() {
    let node = start().await;
    for number in 1..=6 {
        node.write("to/data/app", json!({ "data": { "other": number } })).await;
    }
    let paths = ["kv/app", "to/app"];
    assert!(refusal(&node, paths, json!({})).await.contains("already exists"));
    node.write("to/config", json!({ "cas_required": true, "max_versions": 3, "delete_version_after": "1h" })).await;
    assert!(refusal(&node, paths, json!({ "overwrite": true })).await.contains("check-and-set parameter required"));
    assert!(refusal(&node, paths, json!({ "overwrite": true, "cas": 5 })).await.contains("did not match"));
    assert!(refusal(&node, paths, json!({ "overwrite": true, "cas": 6 })).await.contains("would keep only 3"));
    assert!(refusal(&node, ["kv/app", "kv/app"], json!({ "overwrite": true })).await.contains("same as the source"));
    assert!(refusal(&node, ["kv/app", "old/app"], json!({})).await.contains("version 1"));
    assert!(refusal(&node, ["kv/app", "cubbyhole/app"], json!({})).await.contains("not in a KV mount"));
    assert!(refusal(&node, ["kv/", "kv/sub/"], json!({})).await.contains("inside the source"));
    node.write("to/config", json!({ "max_versions": 4 })).await;
    send(&node, &node.root, "move", paths, json!({ "overwrite": true, "cas": 6 })).await.expect("a move");
    let latest = read(&node, "to/data/app", json!({})).await;
    assert_eq!(latest["data"]["n"], 4);
    assert_ne!(latest["metadata"]["deletion_time"], "");
    assert!(!node.has_key_with(&format!("app\0{:016x}", 6)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_of_version_1_moves_to_either_version() {
    let node = start().await;
    node.write("old/a", json!({ "n": 1 })).await;
    let text = rule("old/a", "read", "") + &rule("old/b", "create", "");
    let token = node.token_with_policy("p", &text).await;
    assert!(matches!(send(&node, &token, "move", ["old/a", "old/b"], json!({})).await, Err(Error::Denied(_))));
    send(&node, &token, "copy", ["old/a", "old/b"], json!({})).await.expect("a copy");
    // Only a caller who may read the destination learns that it is the same.
    assert!(matches!(send(&node, &token, "copy", ["old/a", "old/b"], json!({})).await, Err(Error::Invalid(_))));
    send(&node, &node.root, "copy", ["old/a", "old/b"], json!({})).await.expect("the same copy");
    let replaced = send(&node, &token, "copy", ["old/a", "old/b"], json!({ "overwrite": true })).await;
    assert!(matches!(replaced, Err(Error::Denied(_))));
    send(&node, &node.root, "move", ["old/b", "to/b"], json!({})).await.expect("a move");
    assert_eq!(read(&node, "to/data/b", json!({ "version": 1 })).await["data"], json!({ "n": 1 }));
    assert_eq!(read(&node, "old/b", json!({})).await, Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_moves_in_steps_and_leaves_refused_secrets() {
    let node = start().await;
    let large = json!({ "data": { "text": "x".repeat(25_000) } });
    for name in ["a", "b", "c", "hidden/x", "huge", "huge", "huge", "kept", "sub/d", "taken", "z"] {
        node.write(&format!("kv/data/f/{name}"), large.clone()).await;
    }
    node.write("to/data/g/taken", json!({ "data": {} })).await;
    assert!(refusal(&node, ["kv/f/huge", "to/huge"], json!({})).await.contains("do not fit into one commit"));
    let text = rule("*", "create read update delete list", "")
        + &rule("kv/metadata/f/hidden", "deny", "")
        + &rule("kv/data/f/kept", "deny", "");
    let token = node.token_with_policy("p", &text).await;
    let (mut steps, mut after) = (Vec::new(), json!(""));
    while steps.is_empty() || after != "" {
        let step = send(&node, &token, "move", ["kv/f/", "to/g"], json!({ "after": after })).await.expect("a step");
        after = step["next"].clone();
        steps.push(step);
    }
    let sources = |field: &str| -> Vec<Value> {
        steps.iter().flat_map(|step| step[field].as_array().expect("a list")).map(|one| one["source"].clone()).collect()
    };
    assert_eq!(sources("done"), ["kv/f/a", "kv/f/b", "kv/f/c", "kv/f/sub/d", "kv/f/z"]);
    assert_eq!(sources("refused"), ["kv/f/huge", "kv/f/kept", "kv/f/taken"]);
    assert!(steps.len() >= 3 && !json!(steps).to_string().contains("hidden"));
    for (path, names) in [
        ("kv/metadata/f/", json!(["hidden/x", "huge", "kept", "taken"])),
        ("to/metadata/g/", json!(["a", "b", "c", "sub/d", "taken", "z"])),
    ] {
        let scanned = node.call(Operation::Scan, path, &node.root, json!({})).await.expect("a scan");
        assert_eq!(scanned.data.expect("data")["keys"], names);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_log_names_both_paths() {
    let (node, folder) = (start().await, tempfile::tempdir().expect("a folder"));
    let file = folder.path().join("audit.log");
    node.write("sys/audit/file", json!({ "type": "file", "options": { "file_path": file } })).await;
    send(&node, &node.root, "move", ["kv/", "to/all/"], json!({})).await.expect("a move");
    let log = std::fs::read_to_string(&file).expect("the log");
    let entries = log.lines().map(|line| serde_json::from_str::<Value>(line).expect("an entry"));
    let entries: Vec<Value> = entries.filter(|entry| entry["request"]["path"] == "sys/kv/move").collect();
    assert_eq!(entries[0]["request"]["data"], json!({ "source": "kv/", "destination": "to/all/" }));
    assert_eq!(entries[1]["response"]["data"]["done"], json!([{ "source": "kv/app", "destination": "to/all/app" }]));
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_filters_for_the_kv_mounts_get_the_entries() {
    let (node, folder) = (start().await, tempfile::tempdir().expect("a folder"));
    let cases = [
        ("", "copy copy search move"),
        (r#"mount_point == "to/""#, "copy move"),
        (r#"mount_type == "kv" and operation == "delete" and mount_point == "kv/""#, "copy move"),
        (r#"path == "to/data/team/app""#, "copy"),
        (r#"path == "kv/metadata/f/deep/name""#, "search move"),
        (r#"mount_point == "kv/" and not path contains "/f/""#, "copy copy"),
        (r#"mount_point == "old/" or path == "kv/data/other""#, ""),
    ];
    for (index, (filter, _)) in cases.iter().enumerate() {
        let mut options = json!({ "file_path": folder.path().join(index.to_string()) });
        if !filter.is_empty() {
            options["filter"] = json!(filter);
        }
        node.write(&format!("sys/audit/{index}"), json!({ "type": "file", "options": options })).await;
    }
    send(&node, &node.root, "copy", ["kv/app", "to/team/"], json!({})).await.expect("a copy");
    send(&node, &node.root, "copy", ["kv/app", "kv/f/app"], json!({})).await.expect("a copy");
    read(&node, "sys/kv/search", json!({ "path": "kv/f", "text": "a" })).await;
    send(&node, &node.root, "move", ["kv/f/", "to/g"], json!({})).await.expect("a move");
    for (index, (filter, expected)) in cases.into_iter().enumerate() {
        for kind in ["request", "response"] {
            // A request waits only for the first device.
            let verbs = poll_until(filter, 60, || {
                let log = std::fs::read_to_string(folder.path().join(index.to_string())).expect("the log");
                let entries = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
                let verbs: Vec<String> = entries
                    .filter(|entry| entry["type"] == kind)
                    .filter_map(|entry| Some(entry["request"]["path"].as_str()?.strip_prefix("sys/kv/")?.to_string()))
                    .collect();
                (verbs.len() >= expected.split_whitespace().count()).then_some(verbs)
            });
            assert_eq!(verbs.join(" "), expected, "{kind} {filter}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rate_limits_of_the_kv_mounts_count_each_secret() {
    let node = start().await;
    for name in ["a", "b", "sub/c"] {
        node.write(&format!("kv/data/f/{name}"), json!({ "data": {} })).await;
    }
    for path in ["kv/", "to/", "kv/data/f/sub/*", "to/metadata/g/*"] {
        node.write("sys/quotas/rate-limit/q", json!({ "path": path, "rate": 2, "interval": "1h" })).await;
        let copy =
            async |after: &str| send(&node, &node.root, "copy", ["kv/f/", "to/g"], json!({ "after": after })).await;
        for (after, next) in [("", "a"), ("a", "b")] {
            let step = copy(after).await.expect("a step");
            assert_eq!((&step["count"], &step["next"]), (&json!(1), &json!(next)), "{path}");
        }
        assert!(matches!(copy("b").await, Err(Error::TooMany { .. })), "{path}");
        let search =
            node.call(Operation::Read, "sys/kv/search", &node.root, json!({ "path": "kv", "text": "a" })).await;
        assert_eq!(matches!(search, Err(Error::TooMany { .. })), path == "kv/", "{path}");
    }
    let other = send(&node, &node.root, "copy", ["kv/f/", "to/h"], json!({})).await.expect("a copy");
    assert_eq!(other["count"], 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_of_the_audit_log_finds_copies_and_searches() {
    let (node, folder) = (start().await, tempfile::tempdir().expect("a folder"));
    let file = folder.path().join("audit.log");
    node.write("sys/audit/file", json!({ "type": "file", "options": { "file_path": file } })).await;
    let (token, _) = node.create_token(&node.root, json!({ "display_name": "ann" })).await;
    send(&node, &token, "copy", ["kv/app", "to/team/"], json!({})).await.expect("a copy");
    assert_eq!(read(&node, "to/metadata/team/app", json!({})).await["last_updated_by"]["actor"], "token-ann");
    read(&node, "kv/data/app/", json!({})).await;
    read(&node, "sys/kv/search", json!({ "path": "kv/hr", "text": "a" })).await;
    send(&node, &token, "move", ["to/team/", "to/other"], json!({})).await.expect("a move");
    for (path, expected) in [
        ("kv/data/app", "1 kv/data/app/ 1 sys/kv/copy"),
        ("to/data/team/app", "1 sys/kv/copy 1 sys/kv/move"),
        ("to/data/", "1 sys/kv/copy 1 sys/kv/move"),
        ("kv/metadata/hr/pay", "1 sys/kv/search"),
        ("kv/data/hr/pay", ""),
        ("kv/data/apple", ""),
    ] {
        let mut query = std::process::Command::new(env!("CARGO_BIN_EXE_holdfast"));
        let done =
            query.args(["audit", "query", "-count", &format!("-path={path}")]).arg(&file).output().expect("it runs");
        assert_eq!(String::from_utf8_lossy(&done.stdout).split_whitespace().collect::<Vec<_>>().join(" "), expected);
    }
    assert!(std::fs::read_to_string(&file).expect("the log").contains(r#""path":"kv/hr""#));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_copy_is_not_the_same_secret() {
    let node = start().await;
    send(&node, &node.root, "copy", ["kv/app", "to/app"], json!({})).await.expect("a copy");
    node.write("to/delete/app", json!({ "versions": [4] })).await;
    refusal(&node, ["kv/app", "to/app"], json!({})).await;
    assert_eq!(read(&node, "kv/data/app", json!({})).await["data"]["n"], 4);
}
