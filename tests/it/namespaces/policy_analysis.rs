//! `policy explain`, `policy who` and `policy rehearse` in namespaces.

use serde_json::{Value, json};

use super::audit::logged_requests;
use super::groups::{create_group, log_in};
use super::tree::{ALL, Tree, text};
use crate::support::{Cluster, ExtraConfig};

#[tokio::test]
async fn answers_show_nothing_from_above_or_beside() {
    let tree = Tree::start().await;
    let (ann, entity) = log_in(&tree, "root").await;
    tree.node.write("sys/policies/acl/own", json!({ "policy": r#"path "a/kv/t*" { policy = "deny" }"# })).await;
    create_group(&tree, "a", "entity", &entity, &[("*", ALL)]).await;
    let (above, beside, explain) = (tree.admin("root").await, tree.admin("b").await, "POST a/sys/policies/explain");
    let lines = format!(
        r#"{explain} {{"path":"kv/s","token":"{above}"}} => 400 does not exist
           {explain} {{"path":"kv/s","token":"{beside}"}} => 400 does not exist
           {explain} {{"path":"kv/s","entity_id":"{entity}"}} => 200 entity_refused
           {explain} {{"path":"kv/s"}} => 200 "kind":"group"
           {explain} {{"path":"kv/t"}} => 200 "reason":"hidden"
           {explain} {{"path":"sys/audit"}} => 200 Only the root namespace"#
    );
    tree.check(&ann, &lines).await;
    let (_, who) = tree.send(&ann, r#"POST a/sys/policies/who {"path":"kv/s"}"#).await;
    let names: Vec<String> =
        who["data"]["holders"].as_array().expect("holders").iter().map(|one| text(&one["name"])).collect();
    assert_eq!(names, ["g", "p"]);
    assert_eq!(who["data"]["complete"], false, "she may not list the entities above");
    // The root's policies alone would deny this.
    let from_root = format!(r#"POST sys/policies/explain {{"path":"a/kv/s","token":"{ann}"}} => 200 "allowed":true"#);
    tree.check(&tree.root, &from_root).await;
}

#[tokio::test]
async fn a_path_may_lead_into_a_child() {
    let tree = Tree::start().await;
    tree.token("root", &[("a/sys/*", "update"), ("a/v2/s", "read")]).await;
    let lines = r#"POST a/sys/mounts/v2 {"type":"kv-v2"} => 204
        POST sys/policies/explain {"policies":"p","path":"a/v2/data/s"} => 200 kv_segment
        POST sys/policies/explain {"policies":"p","path":"a/sys/auth/up","operation":"update"} => 200 missing_sudo
        POST sys/policies/who {"path":"a/sys/mounts/new"} => 200 "policies":["p"]"#;
    tree.check(&tree.root, lines).await;
}

#[tokio::test]
async fn only_the_root_is_offered_the_recovery_of_a_mount() {
    let tree = Tree::start().await;
    tree.token("root", &[("sys/mounts/*", "recover"), ("a/*", "recover sudo")]).await;
    let lines = r#"POST sys/policies/explain {"policies":"p","path":"sys/mounts/kv","operation":"recover"} => 200 missing_sudo
        POST sys/policies/explain {"policies":"p","path":"a/sys/mounts/kv","operation":"recover"} => 200 cannot be recovered
        POST sys/policies/who {"path":"a/sys/mounts/kv","operations":"recover"} => 200 "holders":[]
        POST sys/policies/who {"path":"a/kv/s","operations":"recover"} => 200 "policies":["p"]
        POST a/sys/mounts/new?recover_snapshot_id=any => 400 only in the root namespace
        GET a/gone/s?read_snapshot_id=any => 400 only in the root namespace"#;
    tree.check(&tree.root, lines).await;
}

#[test]
fn logged_requests_are_decided_in_their_namespaces() {
    let cluster = Cluster::start_ready_with(1, &ExtraConfig::default());
    let (node, folder) = (cluster.active(), cluster.folder.path());
    let write = |path: &str, body: Value| {
        let answer = node.http("POST", path, &cluster.root, &body);
        assert!(answer.status < 300, "{path}: {answer:?}");
        answer.json()
    };
    let (log, file) = (folder.join("audit.log"), folder.join("new.hcl"));
    write("sys/namespaces/a", json!({}));
    write("a/sys/mounts/kv", json!({ "type": "kv" }));
    write("sys/policies/acl/p", json!({ "policy": r#"path "a/kv/*" { policy = "read" }"# }));
    write("a/sys/policies/acl/p", json!({ "policy": r#"path "kv/*" { policy = "read" }"# }));
    write("auth/token/roles/r", json!({ "allowed_entity_aliases": "ann" }));
    let member = write("auth/token/create/r", json!({ "entity_alias": "ann", "policies": ["default"] }));
    write("a/identity/group", json!({ "policies": "p", "member_entity_ids": member["auth"]["entity_id"] }));
    let [above, own] =
        ["", "a/"].map(|prefix| write(&format!("{prefix}auth/token/create"), json!({ "policies": ["p"] })));
    write("sys/audit/file", json!({ "type": "file", "options": { "file_path": log } }));
    for (made, path, status) in
        [(&above, "a/kv/above", 404), (&own, "a/kv/own", 404), (&member, "a/kv/member", 404), (&own, "kv/out", 403)]
    {
        assert_eq!(node.get(path, &text(&made["auth"]["client_token"])).status, status, "{path}");
    }
    assert_eq!(node.http("DELETE", "sys/audit/file", &cluster.root, &Value::Null).status, 204);

    std::fs::write(&file, r#"path "other" { policy = "read" }"#).expect("a file");
    for (namespace, denied, unknown) in [("root", "a/kv/above", 0), ("a", "a/kv/own", 1)] {
        let line = format!("policy rehearse -ns={namespace} -format=json p {} {}", file.display(), log.display());
        let report: Value = serde_json::from_str(&cluster.run_own_cli(0, &line).1).expect("JSON");
        assert_eq!(report["newly_denied"]["count"], 1, "{report}");
        assert_eq!(report["newly_denied"]["paths"][0]["path"], denied, "{report}");
        assert_eq!(report["unknown"]["count"], unknown, "{report}");
    }
    let entries = logged_requests(&log);
    for (path, expected) in [("kv/above", 0), ("kv/own", 0), ("kv/member", 0), ("kv/out", 3)] {
        let id =
            text(&entries.iter().find(|entry| entry["request"]["path"] == path).expect("an entry")["request"]["id"]);
        let (code, printed) = cluster.run_own_cli(0, &format!("policy explain -request={id} {}", log.display()));
        assert_eq!(code, Some(expected), "{path}: {printed}");
    }
}
