//! Logins through auth methods, and the policies that identities give to tokens.

mod aws_rotation;
pub mod clouds;
mod http_proxy;
mod identity_providers;
mod kubernetes;
pub mod mock_services;
mod oidc_provider;
pub mod openldap;
pub mod stock_client;
pub mod upgrades;
mod weaknesses;

use holdfast_backend::logical::Operation::{Delete, List, Read, Update};
use serde_json::{Value, json};

use crate::support::local::LocalNode;

/// Returns the accessor of an auth mount.
async fn accessor(node: &LocalNode, kind: &str) -> Value {
    let mount = node.call(Read, &format!("sys/auth/{kind}"), &node.root, json!({})).await.expect("a mount");
    mount.data.expect("its settings")["accessor"].clone()
}

async fn enabled(kind: &str) -> std::sync::Arc<LocalNode> {
    let node = LocalNode::start().await;
    node.write(&format!("sys/auth/{kind}"), json!({ "type": kind })).await;
    node.write("sys/policies/acl/reader", json!({"policy": "path \"secret/*\" { capabilities = [\"read\"] }"})).await;
    node.write("sys/mounts/secret", json!({"type": "kv"})).await;
    node.write("secret/a", json!({"k": "v"})).await;
    node
}

/// Returns the `auth` of a login.
async fn log_in(node: &LocalNode, path: &str, data: Value) -> Result<holdfast_backend::logical::Auth, String> {
    let answer = node.call(Update, path, "", data).await.map_err(|error| error.to_string())?;
    answer.auth.ok_or_else(|| "no token".into())
}

#[tokio::test]
async fn a_program_logs_in_by_approle_and_reads() {
    let node = enabled("approle").await;
    node.write(
        "auth/approle/role/web",
        json!({"token_policies": "reader", "secret_id_num_uses": 1, "token_ttl": "10m"}),
    )
    .await;
    let role = node.call(Read, "auth/approle/role/web/role-id", &node.root, json!({})).await.unwrap().data.unwrap();
    let secret = node.write("auth/approle/role/web/secret-id", json!({})).await;
    let login = json!({"role_id": role["role_id"], "secret_id": secret["secret_id"]});

    // A secret id with one use allows one login, even with simultaneous attempts.
    let all = futures_util::future::join_all((0..8).map(|_| log_in(&node, "auth/approle/login", login.clone()))).await;
    let mut tokens: Vec<_> = all.into_iter().filter_map(Result::ok).collect();
    assert_eq!(tokens.len(), 1);
    let auth = tokens.remove(0);
    assert_eq!(
        (auth.policies.as_slice(), auth.lease_duration.as_secs()),
        (&["default".into(), "reader".into()][..], 600)
    );
    assert!(!auth.entity_id.is_empty());
    assert!(node.call(Read, "secret/a", &auth.client_token, json!({})).await.is_ok());
    let renewed = node.call(Update, "auth/token/renew-self", &auth.client_token, json!({})).await.unwrap();
    assert_eq!(renewed.auth.unwrap().lease_duration.as_secs(), 600);
}

#[tokio::test]
async fn an_orchestrator_logs_in_for_a_worker() {
    let node = enabled("approle").await;
    let (role, orchestrator, worker) = ("auth/approle/role/job", "10.0.0.1", "10.0.0.2");
    node.write(role, json!({"role_id": "job", "token_policies": "reader", "token_bound_cidrs": "10.0.0.2/32"})).await;
    node.write(&format!("{role}/custom-secret-id"), json!({"secret_id": "sesame"})).await;
    let log_in_from = async |address: &str| {
        node.call_from(address, Update, "auth/approle/login", "", json!({"role_id": "job", "secret_id": "sesame"}))
            .await
    };
    let token = log_in_from(orchestrator).await.unwrap().auth.unwrap().client_token;
    assert!(node.call_from(worker, Read, "secret/a", &token, json!({})).await.is_ok());
    assert!(node.call_from(orchestrator, Read, "secret/a", &token, json!({})).await.is_err());

    for change in
        [json!({"token_strictly_bind_ip": true}), json!({"token_strictly_bind_ip": false, "bind_secret_id": false})]
    {
        node.write(role, change.clone()).await;
        assert!(log_in_from(orchestrator).await.is_err(), "{change}");
        assert!(log_in_from(worker).await.is_ok(), "{change}");
    }
}

#[tokio::test]
async fn a_renewal_shows_the_current_policies_of_the_entity() {
    let node = enabled("userpass").await;
    node.write("auth/userpass/users/ann", json!({"password": "sesame"})).await;
    let auth = log_in(&node, "auth/userpass/login/ann", json!({"password": "sesame"})).await.unwrap();
    node.write("identity/group", json!({"policies": "reader", "member_entity_ids": [auth.entity_id]})).await;
    let renewed =
        node.call(Update, "auth/token/renew-self", &auth.client_token, json!({})).await.unwrap().auth.unwrap();
    assert_eq!(renewed.policies, ["default", "reader"]);
    assert_eq!(renewed.identity_policies, ["reader"]);
}

#[tokio::test]
async fn tokens_lose_policies_that_their_entity_loses() {
    let node = enabled("userpass").await;
    node.write("auth/userpass/users/ann", json!({"password": "sesame"})).await;
    let auth = log_in(&node, "auth/userpass/login/Ann", json!({"password": "sesame"})).await.unwrap();
    let reads = async || node.call(Read, "secret/a", &auth.client_token, json!({})).await.is_ok();
    assert!(!reads().await);

    let entity = &auth.entity_id;
    node.write("identity/group", json!({"name": "staff", "policies": "reader", "member_entity_ids": [entity]})).await;
    assert!(reads().await);
    let again = log_in(&node, "auth/userpass/login/ann", json!({"password": "sesame"})).await.unwrap();
    assert_eq!((&again.entity_id, again.identity_policies.as_slice()), (entity, &["reader".to_string()][..]));

    node.call(Delete, "identity/group/name/staff", &node.root, json!({})).await.unwrap();
    assert!(!reads().await);
    node.write(&format!("identity/entity/id/{entity}"), json!({"policies": "reader"})).await;
    assert!(reads().await);
    node.write(&format!("identity/entity/id/{entity}"), json!({"disabled": true})).await;
    assert!(!reads().await);
    assert!(log_in(&node, "auth/userpass/login/ann", json!({"password": "sesame"})).await.is_err());
}

/// If a user leaves a group, the user's tokens lose the group's policies, and so do the tokens that they created.
#[tokio::test]
async fn a_child_token_loses_policies_that_the_parents_entity_loses() {
    let node = enabled("userpass").await;
    let makes = json!({"policy": "path \"auth/token/create\" { capabilities = [\"create\", \"update\"] }"});
    node.write("sys/policies/acl/maker", makes).await;
    node.write("auth/userpass/users/ann", json!({"password": "sesame", "token_policies": "maker"})).await;
    let auth = log_in(&node, "auth/userpass/login/ann", json!({"password": "sesame"})).await.unwrap();
    let staff = json!({"name": "staff", "policies": "reader", "member_entity_ids": [auth.entity_id]});
    node.write("identity/group", staff).await;
    let (child, _) = node.create_token(&auth.client_token, json!({})).await;
    let made = node.call(Update, "auth/token/create", &auth.client_token, json!({})).await.unwrap().auth.unwrap();
    assert_eq!(made.identity_policies, ["reader"]);
    let reads = async || node.call(Read, "secret/a", &child, json!({})).await.is_ok();
    assert!(reads().await);
    node.call(Delete, "identity/group/name/staff", &node.root, json!({})).await.unwrap();
    assert!(!reads().await);
}

#[tokio::test]
async fn a_login_needs_no_valid_token_and_never_creates_a_root_token() {
    let node = enabled("userpass").await;
    node.write("auth/userpass/users/eve", json!({"password": "x", "token_policies": "root"})).await;
    let refused = log_in(&node, "auth/userpass/login/eve", json!({"password": "x"})).await.unwrap_err();
    assert!(refused.contains("root"), "{refused}");
    node.write("auth/userpass/users/eve", json!({"token_policies": ""})).await;
    let answer = node.call(Update, "auth/userpass/login/eve", "hvs.ended", json!({"password": "x"})).await;
    assert!(answer.is_ok_and(|answer| answer.auth.is_some()));
}

/// Operators can change the metadata afterwards: a later login keeps it.
#[tokio::test]
async fn a_role_gives_custom_metadata_to_new_aliases() {
    let node = enabled("userpass").await;
    node.write("auth/userpass/users/ann", json!({"password": "sesame", "alias_metadata": {"team": "a"}})).await;
    let shown = node.call(Read, "auth/userpass/users/ann", &node.root, json!({})).await.unwrap().data.unwrap();
    assert_eq!(shown["alias_metadata"], json!({"team": "a"}));
    for team in ["b", "c"] {
        let auth = log_in(&node, "auth/userpass/login/ann", json!({"password": "sesame"})).await.unwrap();
        let path = format!("identity/entity/id/{}", auth.entity_id);
        let entity = node.call(Read, &path, &node.root, json!({})).await.unwrap().data.unwrap();
        assert_eq!(entity["aliases"][0]["custom_metadata"], json!({"team": "a"}));
        node.write("auth/userpass/users/ann", json!({"alias_metadata": {"team": team}})).await;
    }
}

/// Programs must keep their access when an operator merges their entities.
#[tokio::test]
async fn a_token_stays_valid_after_a_merge_of_its_entity() {
    let node = enabled("userpass").await;
    node.write("auth/userpass/users/ann", json!({"password": "sesame"})).await;
    let auth = log_in(&node, "auth/userpass/login/ann", json!({"password": "sesame"})).await.unwrap();
    let mut last = auth.entity_id.clone();
    for (name, policies) in [("one", ""), ("two", "reader")] {
        let next = node.write("identity/entity", json!({ "name": name, "policies": policies })).await["id"].clone();
        node.write("identity/entity/merge", json!({ "from_entity_ids": [last], "to_entity_id": next })).await;
        last = next.as_str().unwrap().to_string();
        let reads = node.call(Read, "secret/a", &auth.client_token, json!({})).await.is_ok();
        assert_eq!(reads, !policies.is_empty(), "{name}");
    }
    node.call(Delete, "identity/entity/name/two", &node.root, json!({})).await.unwrap();
    assert!(node.call(Read, "auth/token/lookup-self", &auth.client_token, json!({})).await.is_err());
}

/// Members of a group of the identity provider have the group's policies until a login in which the provider no longer
/// names the group.
#[tokio::test]
async fn an_identity_provider_decides_on_the_members_of_a_group() {
    let node = enabled("jwt").await;
    let issuer = mock_services::Issuer::start();
    node.write("auth/jwt/config", json!({"jwt_validation_pubkeys": issuer.public_key()})).await;
    let role = json!({"role_type": "jwt", "user_claim": "sub", "bound_subject": "ann", "groups_claim": "groups"});
    node.write("auth/jwt/role/people", role).await;
    let mount = node.call(Read, "sys/auth/jwt", &node.root, json!({})).await.unwrap().data.unwrap();
    let inner = json!({"name": "staff", "type": "external", "policies": "default"});
    let inner = node.write("identity/group", inner).await["id"].clone();
    let alias = json!({"name": "staff", "mount_accessor": mount["accessor"], "canonical_id": inner});
    node.write("identity/group-alias", alias).await;
    // The policies belong to a group that the provider does not know.
    node.write("identity/group", json!({"name": "all", "policies": "reader", "member_group_ids": [inner]})).await;

    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs();
    let begin = async |groups: Value| {
        let jwt = issuer.sign(&json!({"sub": "ann", "iat": now, "exp": now + 300, "groups": groups}));
        log_in(&node, "auth/jwt/login", json!({"role": "people", "jwt": jwt})).await.unwrap()
    };
    let reads = async |token: &str| node.call(Read, "secret/a", token, json!({})).await.is_ok();
    let inside = begin(json!(["staff", "others"])).await;
    assert!(reads(&inside.client_token).await);
    let list = async |path: &str| node.call(List, path, &node.root, json!({})).await.unwrap().data.unwrap();
    assert_eq!(Value::Object(list("identity/group/name/").await), json!({"keys": ["all", "staff"]}));
    let info = list("identity/group/id/").await["key_info"][inner.as_str().unwrap()].clone();
    assert_eq!((&info["name"], &info["num_member_entities"]), (&json!("staff"), &json!(1)));
    // As in Vault, a name with other capital letters is the same group.
    assert!(reads(&begin(json!(["Staff"])).await.client_token).await);
    let outside = begin(json!(["others"])).await;
    assert_eq!(outside.entity_id, inside.entity_id);
    assert!(!reads(&outside.client_token).await && !reads(&inside.client_token).await);
}
