//! The rules of the engine `ldap` that need tokens. `tests/accounts/` has the others.

use holdfast_backend::logical::Operation::Update;
use serde_json::json;

use crate::logins::openldap::Directory;
use crate::support::local::LocalNode;

#[tokio::test(flavor = "multi_thread")]
async fn a_check_in_needs_the_borrower_and_the_own_set() {
    needs!("slapd");
    let (directory, node) = (Directory::start(), LocalNode::start().await);
    node.write("sys/mounts/ldap", json!({ "type": "ldap" })).await;
    let config = json!({
        "url": directory.url(), "binddn": "cn=admin,dc=shop", "bindpass": "sesame", "userdn": "dc=shop", "userattr": "uid",
    });
    node.write("ldap/config", config).await;
    let bob = json!({ "service_account_names": "bob" });
    node.write("ldap/library/strict", bob.clone()).await;
    node.write("ldap/library/open", json!({ "service_account_names": "carl", "disable_check_in_enforcement": true }))
        .await;
    let update = async |path: &str, body| node.call(Update, path, &node.root, body).await;
    let borrower = update("auth/token/create", json!({})).await.expect("a token").auth.expect("a token").client_token;
    let mut leases = Vec::new();
    for path in ["ldap/library/strict/check-out", "ldap/library/open/check-out"] {
        leases
            .push(node.call(Update, path, &borrower, json!({})).await.expect("an account").lease.expect("a lease").id);
    }

    node.write("ldap/library/strict", json!({ "ttl": "1h", "max_ttl": "1h" })).await;
    for (increment, is_renewed) in [("2h", false), ("30m", true)] {
        let renewal = update("sys/leases/renew", json!({ "lease_id": leases[0], "increment": increment })).await;
        assert_eq!(renewal.is_ok(), is_renewed, "{increment}");
    }
    for (set, reason) in [("strict", "another client"), ("open", "not in this set"), ("manage/open", "not in this set")]
    {
        let refused = update(&format!("ldap/library/{set}/check-in"), bob.clone()).await.expect_err(set);
        assert!(refused.to_string().contains(reason), "{refused}");
    }
    for (set, accounts) in [("strict", json!([])), ("open", json!(["carl"])), ("manage/strict", json!(["bob"]))] {
        let answer = update(&format!("ldap/library/{set}/check-in"), json!({})).await.expect(set);
        assert_eq!(answer.data.expect("data")["check_ins"], accounts, "{set}");
    }
}
