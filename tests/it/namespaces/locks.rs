//! Tests the permissions that a caller needs to set and to end the lock of a namespace.

use super::groups::{create_group, log_in};
use super::tree::{ALL, Tree, text};

#[tokio::test]
async fn a_tenant_cannot_end_a_lock_from_above() {
    let tree = Tree::start().await;
    let admin = tree.admin("a").await;
    tree.ok("POST a/x/sys/namespaces/y").await;
    let key = text(&tree.ok("POST sys/namespaces/api-lock/lock/a/x").await["data"]["unlock_key"]);
    let lines = format!(
        r#"[a] POST sys/namespaces/api-lock/unlock/x => 403 a higher namespace
           [a] POST sys/namespaces/api-lock/lock/x => 400 already locked
           [a] DELETE sys/namespaces/x/y => 403 a higher namespace
           [a] DELETE sys/namespaces/x => 403 a higher namespace
           [a] POST sys/namespaces/api-lock/unlock/x {{"unlock_key":"{key}"}} => 204
           [a] POST sys/namespaces/api-lock/lock/x => 200
           [a] DELETE sys/namespaces/x/y => 200
           [a] POST sys/namespaces/api-lock/unlock/x => 200 sudo"#
    );
    tree.check(&admin, &lines).await;
}

#[tokio::test]
async fn a_tenants_group_does_not_lower_an_operators_lock() {
    let tree = Tree::start().await;
    let (operator, entity) = log_in(&tree, "root").await;
    create_group(&tree, "a", "entity", &entity, &[("*", ALL)]).await;
    let admin = tree.admin("a").await;
    // So far, only the tenant's group allows the lock.
    tree.check(&operator, "[a] POST sys/namespaces/api-lock/lock/x => 200").await;
    tree.check(&admin, "[a] POST sys/namespaces/api-lock/unlock/x => 200 sudo").await;
    create_group(&tree, "root", "entity", &entity, &[("*", ALL)]).await;
    tree.check(&operator, "[a] POST sys/namespaces/api-lock/lock/x => 200").await;
    tree.check(&admin, "[a] POST sys/namespaces/api-lock/unlock/x => 403 a higher namespace").await;
    tree.check(&operator, "[a] POST sys/namespaces/api-lock/unlock/x => 200 sudo").await;
}

#[tokio::test]
async fn a_tenants_lock_does_not_prevent_one_from_above() {
    let tree = Tree::start().await;
    let admin = tree.admin("a").await;
    let key = text(&tree.send(&admin, "[a] POST sys/namespaces/api-lock/lock").await.1["data"]["unlock_key"]);
    let without_sudo = tree.token("root", &[("*", "update")]).await;
    tree.check(&without_sudo, "POST sys/namespaces/api-lock/lock/a => 400 already locked").await;
    tree.ok("POST sys/namespaces/api-lock/lock/a").await;
    let unlock = format!(r#"[a] POST sys/namespaces/api-lock/unlock {{"unlock_key":"{key}"}} => 400 incorrect"#);
    tree.check(&admin, &unlock).await;
}

#[tokio::test]
async fn an_operator_locks_a_child_below_a_tenants_lock() {
    let tree = Tree::start().await;
    let admin = tree.admin("a").await;
    let key = text(&tree.send(&admin, "[a] POST sys/namespaces/api-lock/lock").await.1["data"]["unlock_key"]);
    tree.ok("POST sys/namespaces/api-lock/lock/a/x").await;
    let lines = format!(
        r#"[a] POST sys/namespaces/api-lock/unlock {{"unlock_key":"{key}"}} => 204
           [a] GET kv/s => 200
           [a/x] GET kv/s => 503"#
    );
    tree.check(&admin, &lines).await;
}

#[tokio::test]
async fn a_deny_on_a_lock_holds_for_its_paths_further_up() {
    let tree = Tree::start().await;
    for denied in
        ["a/x/sys/namespaces/api-lock/*", "a/x/sys/namespaces/api-lock/lock", "a/sys/namespaces/api-lock/lock/x"]
    {
        let token = tree.token("root", &[("*", ALL), (denied, "deny")]).await;
        tree.check(
            &token,
            "POST sys/namespaces/api-lock/lock/a/x => 403\n[a] POST sys/namespaces/api-lock/lock/x => 403",
        )
        .await;
    }
    let kept_out = tree.token("root", &[("*", ALL), ("a/*", "deny")]).await;
    tree.check(&kept_out, "POST sys/namespaces/api-lock/lock/a/x => 200").await;
    let token = tree.token("root", &[("*", ALL), ("a/x/sys/namespaces/api-lock/*", "deny")]).await;
    tree.check(&token, "POST sys/namespaces/api-lock/unlock/a/x => 403").await;
}

#[tokio::test]
async fn the_placeholder_of_vaults_command_line_is_no_key() {
    let tree = Tree::start().await;
    let admin = tree.admin("a").await;
    tree.ok("POST sys/namespaces/api-lock/lock/a").await;
    let unlock = r#"[a] POST sys/namespaces/api-lock/unlock {"unlock_key":"(not set)"}"#;
    tree.check(&admin, &format!("{unlock} => 400 unlock_key is required")).await;
    tree.check(&tree.root, &format!("{unlock} => 200 sudo")).await;
}
