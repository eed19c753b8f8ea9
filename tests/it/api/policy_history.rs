//! `sys/policies/history`, and `identity/membership`, which grants policies for a while.

use std::sync::atomic::Ordering;

use holdfast_backend::logical::Error;
use holdfast_backend::logical::Operation::{Delete, List, Read, Update};
use serde_json::{Value, json};

use crate::support::LocalNode;
use crate::support::clock::skipping_runtime;

fn text(number: u32) -> Value {
    json!({ "policy": format!("path \"kv/{number}\" {{ capabilities = [\"read\"] }}") })
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_versions_stay_with_their_authors_also_after_a_deletion() {
    let node = LocalNode::start().await;
    node.write("sys/namespaces/team", json!({})).await;
    for namespace in ["", "team/"] {
        let rules =
            r#"path "sys/policies/acl/app" { policy = "write" } path "sys/policies/history*" { policy = "read" }"#;
        node.write(&format!("{namespace}sys/policies/acl/editor"), json!({ "policy": rules })).await;
        let ann = node.person(namespace, "ann", &["editor"]).await;
        let send = async |operation, path: &str, body| {
            node.data(operation, &format!("{namespace}sys/policies/{path}"), &ann.token, body).await
        };
        for number in 1..=24 {
            send(Update, "acl/app", text(number)).await.expect("a write");
        }
        send(Delete, "acl/app", json!({})).await.expect("a deletion");

        let versions = send(Read, "history/app", json!({})).await.expect("the history")["versions"].take();
        let numbers = Vec::from_iter(versions.as_array().expect("a list").iter().map(|it| it["version"].clone()));
        assert_eq!(numbers, Vec::from_iter((6..=25).rev().map(Value::from)));
        assert_eq!([&versions[0]["deleted"], &versions[1]["deleted"]], [true, false]);
        assert_eq!([&versions[0]["author"], &versions[0]["entity_id"]], ["token-ann", &ann.entity]);
        assert_eq!(versions[0]["entity_name"], "", "she may not read her entity");
        assert_eq!(
            send(Read, "history/app", json!({ "version": 7 })).await.expect("a text")["policy"],
            text(7)["policy"]
        );
        assert!(matches!(send(Read, "history/app", json!({ "version": 5 })).await, Err(Error::Absent)));

        let other = format!("{namespace}sys/policies/acl/other");
        node.write(&other, text(1)).await;
        node.call(Delete, &other, &node.root, json!({})).await.expect("a deletion");
        assert!(matches!(send(Read, "history/other", json!({})).await, Err(Error::Denied(_))));
        assert_eq!(send(List, "history/", json!({})).await.expect("a list")["keys"], json!(["app"]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_temporary_membership_ends_by_itself_and_never_becomes_permanent() {
    const MEMBERSHIP: &str = "identity/membership/oncall";
    const GROUP: &str = "identity/group/name/oncall";
    let (runtime, skipped) = skipping_runtime();
    let node = LocalNode::start_on(runtime, None, &[], |_, _| {}).await;
    node.write("sys/policies/acl/prod", json!({ "policy": r#"path "sys/mounts" { policy = "read" }"# })).await;
    node.write(GROUP, json!({ "policies": "prod" })).await;
    let ann = node.person("", "ann", &[]).await;
    let has_access = async || node.call(Read, "sys/mounts", &ann.token, json!({})).await.is_ok();
    let read = async |path| node.data(Read, path, &node.root, json!({})).await.expect("data");
    let grant = json!({ "entity": "ann", "ttl": "1h", "reason": "incident" });
    for (field, wrong) in [("ttl", "91d"), ("ttl", "0"), ("reason", ""), ("entity", ""), ("entity", "bob")] {
        let mut body = grant.clone();
        body[field] = wrong.into();
        let refusal = node.call(Update, MEMBERSHIP, &node.root, body).await.unwrap_err();
        assert!(refusal.to_string().contains(field), "{refusal}");
    }
    assert!(!has_access().await);

    node.write(MEMBERSHIP, grant.clone()).await;
    assert!(has_access().await);
    assert_eq!(read(MEMBERSHIP).await["members"][0]["reason"], "incident");
    node.write(GROUP, json!({ "member_entity_ids": read(GROUP).await["member_entity_ids"] })).await;
    skipped.store(3590, Ordering::SeqCst);
    assert!(has_access().await);
    skipped.store(3601, Ordering::SeqCst);
    assert!(!has_access().await);
    assert_eq!(read(MEMBERSHIP).await["members"], json!([]));

    node.write(MEMBERSHIP, grant.clone()).await;
    node.call(Delete, MEMBERSHIP, &node.root, json!({ "entity": "ann" })).await.expect("a deletion");
    assert!(!has_access().await);

    node.write(MEMBERSHIP, grant).await;
    node.call(Delete, GROUP, &node.root, json!({})).await.expect("a deletion");
    node.write(GROUP, json!({ "policies": "prod" })).await;
    assert!(!has_access().await, "a new group of the same name inherits no member");
}
