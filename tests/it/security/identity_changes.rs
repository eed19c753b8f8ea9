//! A change of entities, aliases or mounts must not lift a restriction, or keep a membership alive.

use serde_json::json;

use crate::logins::mock_services::Issuer;
use crate::namespaces::tree::{Tree, text};

const LOGIN: &str = r#"POST a/auth/up/login/ann {"password":"p"}"#;

/// The user `ann` of `a/auth/up`, who is enrolled for the method `phone`.
struct EnrolledUser {
    tree: Tree,
    entity: String,
    method: String,
}

impl EnrolledUser {
    async fn create() -> EnrolledUser {
        let tree = Tree::start().await;
        tree.ok(r#"POST a/sys/auth/up {"type":"userpass"}"#).await;
        tree.ok(r#"POST a/auth/up/users/ann {"password":"p"}"#).await;
        let entity = text(&tree.ok(LOGIN).await["auth"]["entity_id"]);
        let method =
            tree.ok(r#"POST identity/mfa/method/totp {"issuer":"us","method_name":"phone","period":3600}"#).await;
        let method = text(&method["data"]["method_id"]);
        let names = json!({ "method_id": method, "entity_id": entity });
        let secret = tree.node.write("a/identity/mfa/method/totp/admin-generate", names).await;
        tree.ok(r#"POST sys/mounts/totp {"type":"totp"}"#).await;
        tree.node.write("totp/keys/app", json!({ "url": secret["url"] })).await;
        EnrolledUser { tree, entity, method }
    }

    fn enforcement(&self, field: &str, value: &str) -> String {
        format!("POST a/identity/mfa/login-enforcement/e {}", json!({ "mfa_method_ids": self.method, field: value }))
    }

    /// Logs in with the password, and returns the request that would finish the login.
    async fn begin_login(&self) -> String {
        let id = text(&self.tree.ok(LOGIN).await["auth"]["mfa_requirement"]["mfa_request_id"]);
        let code = self.tree.ok("GET totp/code/app").await["data"]["code"].take();
        format!("POST a/sys/mfa/validate {}", json!({ "mfa_request_id": id, "mfa_payload": { "phone": code } }))
    }

    async fn create_entity(&self) -> String {
        text(&self.tree.ok(r#"POST a/identity/entity {"name":"other"}"#).await["data"]["id"])
    }

    async fn check(&self, lines: &str) {
        self.tree.check(&self.tree.root, lines).await;
    }
}

#[tokio::test]
async fn the_heir_of_a_merge_gets_the_second_factor_and_the_tokens() {
    let ann = EnrolledUser::create().await;
    ann.tree.ok(&ann.enforcement("identity_entity_ids", &ann.entity)).await;
    let heir = ann.create_entity().await;
    ann.tree
        .node
        .write("a/identity/entity/merge", json!({ "from_entity_ids": ann.entity, "to_entity_id": heir }))
        .await;
    ann.check(&format!("GET a/auth/token/list?entity_id={heir} => 200 {}", ann.entity)).await;
    ann.check(&format!("{} => 200 {heir}", ann.begin_login().await)).await;
}

#[tokio::test]
async fn a_code_finishes_no_login_of_another_entity() {
    for is_deleted in [true, false] {
        let ann = EnrolledUser::create().await;
        ann.tree.ok(&ann.enforcement("auth_method_types", "userpass")).await;
        let (finish, path) = (ann.begin_login().await, format!("a/identity/entity/id/{}", ann.entity));
        let alias = text(&ann.tree.ok(&format!("GET {path}")).await["data"]["aliases"][0]["id"]);
        let other = json!({ "canonical_id": ann.create_entity().await });
        let change = if is_deleted {
            format!("DELETE {path}")
        } else {
            format!("POST a/identity/entity-alias/id/{alias} {other}")
        };
        ann.tree.ok(&change).await;
        ann.check(&format!("{finish} => 403 has changed")).await;
    }
}

#[tokio::test]
async fn a_waiting_login_stays_ended_when_its_method_moves_back() {
    let ann = EnrolledUser::create().await;
    ann.tree.ok(&ann.enforcement("auth_method_types", "userpass")).await;
    let finish = ann.begin_login().await;
    ann.tree.ok(r#"POST a/sys/remount {"from":"auth/up","to":"auth/away"}"#).await;
    ann.tree.ok(r#"POST a/sys/remount {"from":"auth/away","to":"auth/up"}"#).await;
    ann.check(&format!("{finish} => 400 moved")).await;
}

#[tokio::test]
async fn a_denied_entity_keeps_its_second_factor() {
    let ann = EnrolledUser::create().await;
    let denied = format!("identity/entity/id/{}", ann.entity);
    let helpdesk = ann.tree.token("a", &[("identity/*", "update"), (&denied, "deny")]).await;
    for (entity, destroyed, generated) in [(ann.entity.clone(), 403, 403), (ann.create_entity().await, 204, 200)] {
        let (path, body) = ("a/identity/mfa/method/totp", json!({ "method_id": ann.method, "entity_id": entity }));
        let lines = format!(
            "POST {path}/admin-destroy {body} => {destroyed}\nPOST {path}/admin-generate {body} => {generated}"
        );
        ann.tree.check(&helpdesk, &lines).await;
    }
}

#[tokio::test]
async fn an_alias_in_other_capitals_escapes_no_deny() {
    for is_of_group in [false, true] {
        let tree = Tree::start().await;
        tree.token("root", &[("kv/s", "deny")]).await;
        tree.ok(r#"POST sys/auth/approle {"type":"approle"}"#).await;
        for (role, id, policy) in [("a", "ann", "other"), ("b", "Ann", "other"), ("c", "ANN", "p")] {
            tree.node
                .write(&format!("auth/approle/role/{role}"), json!({ "role_id": id, "token_policies": policy }))
                .await;
            tree.node.write(&format!("auth/approle/role/{role}/custom-secret-id"), json!({ "secret_id": "s" })).await;
        }
        let login = |id: &str| format!("POST auth/approle/login {}", json!({ "role_id": id, "secret_id": "s" }));
        let entity = text(&tree.ok(&login("ann")).await["auth"]["entity_id"]);
        let (path, field) =
            if is_of_group { ("identity/group", "member_entity_ids") } else { ("identity/entity", "id") };
        tree.node.write(path, json!({ field: entity, "policies": "p" })).await;
        tree.check(&tree.root, &format!("{} => 403\n{} => 200", login("Ann"), login("ANN"))).await;
        let accessor = tree.ok("GET sys/auth/approle").await["data"]["accessor"].take();
        tree.node.write("identity/entity-alias", json!({ "name": "Ann", "mount_accessor": accessor })).await;
        tree.ok(&login("Ann")).await;
    }
}

#[tokio::test]
async fn an_enforcement_refuses_a_mistyped_type() {
    let ann = EnrolledUser::create().await;
    ann.check(&format!("{} => 400 auth_method_types", ann.enforcement("auth_method_types", "Userpass"))).await;
}

#[tokio::test]
async fn an_auth_method_does_not_move_away_from_restrictions() {
    let ann = EnrolledUser::create().await;
    let (entity, move_to) = (&ann.entity, r#"POST sys/remount {"from":"a/auth/up","to":"#);
    let (by_entity, by_type) =
        (ann.enforcement("identity_entity_ids", entity), ann.enforcement("auth_method_types", "userpass"));
    let lines = format!(
        r#"POST a/identity/entity/id/{entity} {{"disabled":true}} => 204
           {move_to}"a/x/auth/up"}} => 400 is disabled
           POST a/identity/entity/id/{entity} {{"disabled":false}} => 204
           {by_entity} => 204
           {move_to}"a/x/auth/up"}} => 400 needs a second factor
           {by_type} => 204
           {move_to}"b/auth/up"}} => 400 none does at the destination
           {move_to}"a/x/auth/up"}} => 200"#
    );
    ann.check(&lines).await;
}

#[tokio::test]
async fn an_auth_method_does_not_move_away_from_an_external_group_without_members() {
    let ann = EnrolledUser::create().await;
    let accessor = ann.tree.ok("GET a/sys/auth/up").await["data"]["accessor"].take();
    let group = ann.tree.ok(r#"POST a/identity/group {"type":"external"}"#).await["data"]["id"].take();
    let alias = json!({ "name": "admins", "mount_accessor": accessor, "canonical_id": group });
    let lines = format!(
        r#"POST a/identity/group-alias {alias} => 200
           {} => 204
           POST sys/remount {{"from":"a/auth/up","to":"b/auth/up"}} => 400 external group"#,
        ann.enforcement("identity_group_ids", group.as_str().expect("an id"))
    );
    ann.check(&lines).await;
}

#[tokio::test]
async fn an_external_group_ends_with_the_alias_that_admitted_its_member() {
    let issuer = Issuer::start();
    for change in ["delete", "other group", "other mount", "disable", "delete the member's"] {
        let tree = Tree::start().await;
        tree.token("root", &[("kv/*", "read")]).await;
        tree.ok(r#"POST sys/auth/jwt {"type":"jwt"}"#).await;
        tree.node.write("auth/jwt/config", json!({ "jwt_validation_pubkeys": [issuer.public_key()] })).await;
        let role = json!({ "role_type": "jwt", "user_claim": "sub", "groups_claim": "groups", "bound_audiences": "a" });
        tree.node.write("auth/jwt/role/r", role).await;
        let mounts = tree.ok("GET sys/auth").await["data"].take();
        let group = tree.node.write("identity/group", json!({ "type": "external", "policies": "p" })).await;
        let other = tree.node.write("identity/group", json!({ "type": "external" })).await;
        let alias =
            json!({ "name": "admins", "canonical_id": group["id"], "mount_accessor": mounts["jwt/"]["accessor"] });
        let alias =
            format!("identity/group-alias/id/{}", text(&tree.node.write("identity/group-alias", alias).await["id"]));
        let claims = json!({ "sub": "ann", "aud": "a", "groups": ["admins"], "iat": 1, "exp": 4_000_000_000_u64 });
        let login = format!("POST auth/jwt/login {}", json!({ "role": "r", "jwt": issuer.sign(&claims) }));
        let auth = tree.ok(&login).await["auth"].take();
        let (token, entity) =
            (text(&auth["client_token"]), format!("GET identity/entity/id/{}", text(&auth["entity_id"])));
        tree.check(&token, "GET kv/s => 200").await;
        let own_alias = text(&tree.ok(&entity).await["data"]["aliases"][0]["id"]);
        let request = match change {
            "delete" => format!("DELETE {alias}"),
            "other group" => format!("POST {alias} {}", json!({ "canonical_id": other["id"] })),
            "other mount" => format!("POST {alias} {}", json!({ "mount_accessor": mounts["token/"]["accessor"] })),
            "disable" => "DELETE sys/auth/jwt".into(),
            _ => format!("DELETE identity/entity-alias/id/{own_alias}"),
        };
        tree.ok(&request).await;
        if change == "disable" {
            let has_left = async || !tree.ok(&entity).await.to_string().contains(&text(&group["id"]));
            crate::support::wait_until("the membership ends", has_left).await;
        }
        tree.check(&token, "GET kv/s => 403").await;
        if request.contains("group-alias") {
            tree.check(&text(&tree.ok(&login).await["auth"]["client_token"]), "GET kv/s => 403").await;
            assert!(!tree.ok(&entity).await.to_string().contains(&text(&group["id"])), "{change}");
        }
    }
}
