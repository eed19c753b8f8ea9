//! Access ends when a request says so, and a restriction follows its person or object.

use std::collections::BTreeSet;

use holdfast_backend::logical::Operation::{Delete, Read, Update};
use holdfast_backend::logical::{Error, Operation};
use serde_json::{Value, json};

use crate::support::{LocalNode, wait_until};

/// As files, editors and shells leave an id.
const PADDINGS: [(&str, &str); 4] = [("", "\n"), ("", "\r\n"), (" ", ""), ("\t", " ")];

async fn works(node: &LocalNode, token: &str) -> bool {
    node.call(Read, "auth/token/lookup-self", token, json!({})).await.is_ok()
}

async fn refusal(node: &LocalNode, operation: Operation, path: &str, data: Value) -> String {
    node.call(operation, path, &node.root, data).await.expect_err(path).to_string()
}

async fn delete(node: &LocalNode, path: &str) {
    node.call(Delete, path, &node.root, json!({})).await.expect(path);
}

/// Enables an auth method, and returns its accessor.
async fn enable(node: &LocalNode, kind: &str) -> Value {
    node.write(&format!("sys/auth/{kind}"), json!({ "type": kind })).await;
    let mount = node.call(Read, &format!("sys/auth/{kind}"), &node.root, json!({})).await.expect("a mount");
    mount.data.expect("data")["accessor"].clone()
}

/// Returns the token and its entity.
async fn log_in(node: &LocalNode, path: &str, data: Value) -> Result<(String, String), Error> {
    let auth = node.call(Update, path, "", data).await?.auth.expect("a token");
    Ok((auth.client_token, auth.entity_id))
}

async fn write_rules(node: &LocalNode, capability: &str, paths: &[&str]) {
    let rules = paths.iter().map(|path| format!("path {path:?} {{ capabilities = [{capability:?}] }}\n"));
    node.write("sys/policies/acl/guard", json!({ "policy": rules.collect::<String>() })).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_with_blank_space_around_it_is_revoked() {
    let node = LocalNode::start().await;
    node.mount_one_time_passwords().await;
    enable(&node, "approle").await;
    node.write("auth/approle/role/app", json!({ "role_id": "app" })).await;
    for (before, after) in PADDINGS {
        let padded = |id: &str| format!("{before}{id}{after}");
        for (path, field) in [("revoke", "token"), ("revoke-orphan", "token"), ("revoke-accessor", "accessor")] {
            let (token, accessor) = node.create_token(&node.root, json!({})).await;
            let id = padded(if field == "token" { &token } else { &accessor });
            node.write(&format!("auth/token/{path}"), json!({ field: id })).await;
            assert!(!works(&node, &token).await, "{path} {id:?}");
        }
        for (path, field) in [("secret-id", "secret_id"), ("secret-id-accessor", "secret_id_accessor")] {
            let made = node.write("auth/approle/role/app/secret-id", json!({})).await;
            let id = padded(made[field].as_str().expect("an id"));
            node.write(&format!("auth/approle/role/app/{path}/destroy"), json!({ field: id })).await;
            let login = json!({ "role_id": "app", "secret_id": made["secret_id"] });
            assert!(log_in(&node, "auth/approle/login", login).await.is_err(), "{path} {id:?}");
            node.write("sys/auth/approle/tune", json!({ "user_lockout_config": { "lockout_disable": true } })).await;
        }
        let lease = node.create_lease(&node.root).await;
        assert!(
            refusal(&node, Update, &format!("sys/leases/revoke/{lease} "), json!({})).await.contains("blank space")
        );
        node.write("sys/leases/revoke", json!({ "lease_id": padded(&lease) })).await;
        refusal(&node, Update, "sys/leases/lookup", json!({ "lease_id": lease })).await;
    }
    node.write("auth/token/revoke", json!({ "token": "unknown\n" })).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_user_leaves_no_token_and_no_inheritance() {
    let node = LocalNode::start().await;
    enable(&node, "userpass").await;
    let password = json!({ "password": "sesame" });
    node.write("auth/userpass/users/anna", password.clone()).await;
    let (neighbour, _) = log_in(&node, "auth/userpass/login/anna", password.clone()).await.expect("a login");
    for kind in ["service", "batch"] {
        let user = json!({ "password": "sesame", "token_type": kind });
        node.write("auth/userpass/users/ann", user.clone()).await;
        let (token, entity) = log_in(&node, "auth/userpass/login/ANN", password.clone()).await.expect("a login");
        delete(&node, "auth/userpass/users/ann").await;
        assert!(!works(&node, &token).await, "{kind}");
        node.write("auth/userpass/users/ann", user).await;
        wait_until("the revocation has ended", async || !node.has_key_with("revoke-prefix/").await).await;
        let (new, heir) = log_in(&node, "auth/userpass/login/ann", password.clone()).await.expect("a login");
        assert!(heir != entity && works(&node, &new).await && !works(&node, &token).await, "{kind}");
    }
    assert!(works(&node, &neighbour).await);
    let (token, _) = log_in(&node, "auth/userpass/login/Anna", password).await.expect("a login");
    node.write("sys/leases/revoke-prefix/auth/userpass/login/anna", json!({})).await;
    assert!(!works(&node, &token).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restriction_outlasts_the_deletion_of_its_user() {
    let node = LocalNode::start().await;
    let accessor = enable(&node, "userpass").await;
    write_rules(&node, "deny", &["kv/*"]).await;
    let password = json!({ "password": "sesame" });
    for name in ["disabled", "denied"] {
        let (user, login) = (format!("auth/userpass/users/{name}"), format!("auth/userpass/login/{name}"));
        node.write(&user, password.clone()).await;
        let (_, entity) = log_in(&node, &login, password.clone()).await.expect(name);
        match name {
            "disabled" => node.write("identity/entity", json!({ "id": entity, "disabled": true })).await,
            _ => node.write("identity/group", json!({ "policies": "guard", "member_entity_ids": [entity] })).await,
        };
        for _ in 0..2 {
            delete(&node, &user).await;
            node.write(&user, password.clone()).await;
            wait_until("the revocation has ended", async || !node.has_key_with("revoke-prefix/").await).await;
            assert!(log_in(&node, &login, password.clone()).await.is_err(), "{name}");
        }
        node.write("identity/entity-alias", json!({ "name": name, "mount_accessor": accessor })).await;
        assert_ne!(log_in(&node, &login, password.clone()).await.expect(name).1, entity);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_on_parameters_bars_no_later_user() {
    let node = LocalNode::start().await;
    enable(&node, "userpass").await;
    let rules =
        r#"path "auth/userpass/users/ann" { capabilities = ["update"] allowed_parameters = { password = [] } }"#;
    node.write("sys/policies/acl/own-password", json!({ "policy": rules })).await;
    let (user, login, password) =
        ("auth/userpass/users/ann", "auth/userpass/login/ann", json!({ "password": "sesame" }));
    node.write(user, password.clone()).await;
    let (_, entity) = log_in(&node, login, password.clone()).await.expect("the first user");
    node.write("identity/group", json!({ "policies": "own-password", "member_entity_ids": [entity] })).await;
    delete(&node, user).await;
    node.write(user, password.clone()).await;
    wait_until("the revocation has ended", async || !node.has_key_with("revoke-prefix/").await).await;
    assert_ne!(log_in(&node, login, password).await.expect("the later user").1, entity);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_person_of_a_disabled_entity_stays_out() {
    let node = LocalNode::start().await;
    let accessor = enable(&node, "approle").await;
    node.write("auth/approle/role/app", json!({ "role_id": "app" })).await;
    let secret = node.write("auth/approle/role/app/secret-id", json!({})).await["secret_id"].take();
    let login = async || log_in(&node, "auth/approle/login", json!({ "role_id": "app", "secret_id": secret })).await;
    for change in ["deletion", "batch deletion", "deletion of the alias", "rename of the alias"] {
        let alias = node.write("identity/entity-alias", json!({ "name": "app", "mount_accessor": accessor })).await;
        let (_, entity) = login().await.expect(change);
        let alias_path = format!("identity/entity-alias/id/{}", alias["id"].as_str().expect("an id"));
        node.write(&format!("identity/entity/id/{entity}"), json!({ "disabled": true })).await;
        let other = node.write("identity/entity", json!({})).await["id"].take();
        assert!(refusal(&node, Update, &alias_path, json!({ "canonical_id": other })).await.contains("is disabled"));
        match change {
            "deletion" => delete(&node, &format!("identity/entity/id/{entity}")).await,
            "batch deletion" => {
                drop(node.write("identity/entity/batch-delete", json!({ "entity_ids": [format!("{entity}\n")] })).await)
            }
            "deletion of the alias" => delete(&node, &alias_path).await,
            _ => drop(node.write(&alias_path, json!({ "name": "other" })).await),
        }
        assert!(login().await.is_err(), "{change}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_name_of_a_restricted_alias_gets_no_new_entity() {
    let node = LocalNode::start().await;
    let accessor = enable(&node, "userpass").await;
    node.write("auth/userpass/users/ann", json!({ "password": "sesame" })).await;
    let old = json!({ "name": "ann", "mount_accessor": accessor });
    let alias = node.write("identity/entity-alias", old.clone()).await;
    write_rules(&node, "deny", &["kv/*"]).await;
    node.write("identity/entity", json!({ "id": alias["canonical_id"], "policies": "guard" })).await;
    node.write("identity/entity-alias", json!({ "id": alias["id"], "name": "anna" })).await;
    let login = async || log_in(&node, "auth/userpass/login/ann", json!({ "password": "sesame" })).await;
    assert!(login().await.is_err());
    node.write("identity/entity-alias", old).await;
    login().await.expect("a login");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_cannot_rename_its_entity_away_from_a_deny_above() {
    let node = LocalNode::start().await;
    node.write("sys/namespaces/team", json!({})).await;
    let id = node.write("team/identity/entity", json!({ "name": "boss" })).await["id"].take();
    let rename = json!({ "id": id, "name": "chief" });
    write_rules(&node, "deny", &["+/identity/entity/name/boss"]).await;
    assert!(refusal(&node, Update, "team/identity/entity", rename.clone()).await.contains("a namespace above"));
    write_rules(&node, "deny", &["+/identity/entity/name/boss", "+/identity/entity/name/chief"]).await;
    node.write("team/identity/entity", rename).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn questions_about_policies_know_the_other_names_of_an_object() {
    let node = LocalNode::start().await;
    let id = node.write("identity/entity", json!({ "name": "boss" })).await["id"].take();
    node.write("sys/mounts/pki", json!({ "type": "pki" })).await;
    let root = json!({ "common_name": "ca", "issuer_name": "top", "key_type": "ec" });
    let issuer = node.write("pki/root/generate/internal", root).await["issuer_id"].take();
    for (folder, id, path) in
        [("identity/entity/id", id, "identity/entity/name/boss"), ("pki/issuer", issuer, "pki/issuer/top")]
    {
        let denied = format!("{folder}/{}", id.as_str().expect("an id"));
        let rules = format!(r#"path "*" {{ policy = "write" }} path "{denied}" {{ policy = "deny" }}"#);
        let token = node.token_with_policy("limited", &rules).await;
        let question = json!({ "token": token, "path": path });
        assert_eq!(node.write("sys/capabilities", question.clone()).await["capabilities"], json!(["deny"]), "{path}");
        assert_eq!(node.write("sys/policies/explain", question).await["allowed"], false, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_two_twins_is_restricted_only_after_a_decision() {
    let node = LocalNode::start().await;
    let accessor = enable(&node, "jwt").await;
    let mut ids = Vec::new();
    for name in ["ann", "Ann"] {
        ids.push(node.write("identity/entity-alias", json!({ "name": name, "mount_accessor": accessor })).await["canonical_id"].take());
    }
    let disable = json!({ "id": ids[0], "disabled": true });
    assert!(refusal(&node, Update, "identity/entity", disable.clone()).await.contains("differs only in case"));
    write_rules(&node, "deny", &["kv/*"]).await;
    let method = node.write("identity/mfa/method/totp", json!({ "issuer": "us" })).await["method_id"].take();
    let plain = node.write("identity/group/name/plain", json!({ "member_entity_ids": [ids[0]] })).await["id"].take();
    node.write("identity/group/name/barred", json!({ "policies": "Guard" })).await;
    for (path, body) in [
        ("group/name/plain", json!({ "policies": "guard" })),
        ("group/name/barred", json!({ "member_entity_ids": [ids[0]] })),
        ("group/name/barred", json!({ "member_group_ids": [plain] })),
        ("membership/barred", json!({ "entity": ids[0], "ttl": "1h", "reason": "r" })),
        ("mfa/login-enforcement/e", json!({ "mfa_method_ids": method, "identity_entity_ids": [ids[0]] })),
        ("mfa/login-enforcement/e", json!({ "mfa_method_ids": method, "identity_group_ids": [plain] })),
    ] {
        let said = refusal(&node, Update, &format!("identity/{path}"), body).await;
        assert!(said.contains("differs only in case"), "{path}: {said}");
    }
    node.write("identity/group/name/barred", json!({ "member_entity_ids": ids })).await;
    let merge = json!({ "to_entity_id": ids[0], "from_entity_ids": [ids[1], ids[1]] });
    assert!(refusal(&node, Update, "identity/entity/merge", merge).await.contains("\"Ann\""));
    node.write("identity/entity-alias/matching", json!({ "mount_accessor": accessor, "ignore_case": false })).await;
    node.write("identity/entity", disable).await;
    let [target, source] =
        [node.write("identity/entity", json!({})).await, node.write("identity/entity", json!({})).await];
    node.write(
        "identity/entity/merge",
        json!({ "to_entity_id": target["id"], "from_entity_ids": [source["id"], source["id"]] }),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_twin_is_not_restricted_alone_by_an_edited_policy_a_merge_or_a_moved_alias() {
    let node = LocalNode::start().await;
    let accessor = enable(&node, "jwt").await;
    let create = async |name: &str| {
        node.write("identity/entity-alias", json!({ "name": name, "mount_accessor": accessor })).await
    };
    let deny = |path: &str| json!({ "policy": format!(r#"path "{path}" {{ capabilities = ["deny"] }}"#) });
    // The first twins are older than their index, and the second ones younger.
    for (name, twin) in [("ann", "Ann"), ("bob", "BOB")] {
        let (alias, other) = (create(name).await, create(twin).await);
        let (id, policy) = (&alias["canonical_id"], format!("sys/policies/acl/{name}"));
        node.write("identity/entity", json!({ "id": id, "policies": name })).await;
        node.write(&policy, json!({ "policy": r#"path "kv/*" { capabilities = ["read"] }"# })).await;
        node.write("sys/policies/acl/guard", deny(name)).await;
        let barred = node.write("identity/entity", json!({ "policies": "guard" })).await["id"].take();
        for (path, body) in [
            (&*policy, deny("kv/boss")),
            ("identity/entity/merge", json!({ "to_entity_id": barred, "from_entity_ids": [id] })),
            ("identity/entity-alias", json!({ "id": alias["id"], "canonical_id": barred })),
        ] {
            let said = refusal(&node, Update, path, body).await;
            assert!(said.contains("differs only in case"), "{name}, {path}: {said}");
        }
        node.write("identity/entity", json!({ "id": other["canonical_id"], "policies": name })).await;
        node.write(&policy, deny("kv/boss")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_waits_until_its_deny_has_a_counterpart() {
    let node = LocalNode::start().await;
    node.write("sys/mounts/a", json!({ "type": "kv" })).await;
    let entity = node.write("identity/entity", json!({ "name": "boss" })).await["id"].take();
    let heir = node.write("identity/entity", json!({ "name": "heir" })).await["id"].take();
    let group = node.write("identity/group", json!({ "name": "ops" })).await["id"].take();
    let accessor = enable(&node, "userpass").await;
    let alias = node.write("identity/entity-alias", json!({ "name": "old", "mount_accessor": accessor })).await;
    node.write("identity/entity", json!({ "id": alias["canonical_id"], "name": "other" })).await;
    let template =
        |folder: &str, key: &Value| format!("x/{{{{identity.{folder}.{}.name}}}}", key.as_str().expect("a key"));
    let (by_group, by_alias) = (template("groups.ids", &group), template("entity.aliases", &accessor));
    let moved = |from: &str, to: &str| ("sys/remount", json!({ "from": from, "to": to }));
    for ((path, change), old, new) in [
        (moved("a", "b"), "a/prod/*", "b/prod/*"),
        (moved("b", "c"), "b*", "c/*"),
        (moved("c", "d/e"), "+/prod", "d/e/prod"),
        (moved("d/e", "kv"), "sys/mounts/d/e", "sys/mounts/kv"),
        (
            ("sys/mounts/kv/tune", json!({ "options": { "version": "2" } })),
            "kv/prod/*",
            "kv/data/prod/* kv/metadata/prod/* kv/subkeys/prod/* kv/delete/prod/* kv/undelete/prod/* kv/destroy/prod/*",
        ),
        (
            ("identity/entity", json!({ "id": entity, "name": "chief" })),
            "identity/entity/name/boss",
            "identity/entity/name/chief",
        ),
        (
            ("identity/group", json!({ "id": group, "name": "sre" })),
            "x/{{identity.groups.names.ops.id}}",
            "x/{{identity.groups.names.sre.id}}",
        ),
        (("identity/entity", json!({ "id": heir, "name": "next" })), "x/{{ identity.entity.name }}", "x/heir"),
        (("identity/group", json!({ "id": group, "name": "dev" })), by_group.as_str(), "x/sre"),
        (("identity/entity-alias", json!({ "id": alias["id"], "name": "new" })), by_alias.as_str(), "x/old"),
        (
            ("identity/entity/merge", json!({ "from_entity_ids": [alias["canonical_id"]], "to_entity_id": heir })),
            "x/{{identity.entity.name}}",
            "x/other",
        ),
        (
            ("identity/entity/merge", json!({ "from_entity_ids": [entity], "to_entity_id": heir })),
            "identity/entity/name/chief",
            "identity/entity/name/next",
        ),
    ] {
        // A grant of another policy may outrank a wider rule.
        for wider in [old, "*", "kv/+/prod/*"] {
            write_rules(&node, "deny", &Vec::from_iter(BTreeSet::from([old, wider]))).await;
            assert!(refusal(&node, Update, path, change.clone()).await.contains("would lift"), "{old} {wider}");
        }
        write_rules(&node, "deny", &Vec::from_iter(new.split(' ').chain([old]))).await;
        node.write(path, change).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_on_parameters_holds_at_the_aliases_of_its_path() {
    let node = LocalNode::start().await;
    node.write("sys/mounts/transit", json!({ "type": "transit" })).await;
    node.write("transit/keys/k", json!({})).await;
    let rules = r#"path "transit/*" { capabilities = ["update"] }
        path "transit/hmac/k" { capabilities = ["update"] denied_parameters = { algorithm = ["sha2-224"], key_version = [] } }"#;
    let token = node.token_with_policy("limited", rules).await;
    for (algorithm, data, is_allowed) in [
        ("sha2-256", json!({ "input": "" }), true),
        ("sha2-224", json!({ "input": "" }), false),
        ("sha2-256", json!({ "input": "", "key_version": 1 }), false),
    ] {
        let answer = node.call(Update, &format!("transit/hmac/k/{algorithm}"), &token, data.clone()).await;
        assert_eq!(!matches!(answer, Err(Error::Denied(_))), is_allowed, "{algorithm} {data}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_holds_under_other_names_of_its_field_and_of_its_object() {
    let node = LocalNode::start().await;
    node.write("sys/mounts/transit", json!({ "type": "transit" })).await;
    node.write("transit/keys/k", json!({ "type": "ecdsa-p256" })).await;
    let id = node.write("identity/entity", json!({ "name": "ann" })).await["id"].take();
    let by_id = format!("identity/entity/id/{}", id.as_str().expect("an id"));
    for (ruled, limit, path, data) in [
        (
            "transit/sign/k",
            "denied_parameters = { hash_algorithm = [] }",
            "transit/sign/k/sha2-512",
            json!({ "input": "" }),
        ),
        ("transit/hmac/k", "allowed_parameters = { input = [] }", "transit/hmac/k/sha2-512", json!({ "input": "" })),
        ("sys/leases/revoke", r#"allowed_parameters = { lease_id = ["db/*"] }"#, "sys/revoke/x/y", json!({})),
        (&by_id, "denied_parameters = { policies = [] }", "identity/entity/name/ann", json!({ "policies": "admin" })),
        (&by_id, "denied_parameters = { policies = [] }", "identity/entity", json!({ "id": id, "policies": "admin" })),
    ] {
        let rules = format!(
            r#"path "*" {{ capabilities = ["update"] }} path "{ruled}" {{ capabilities = ["update"] {limit} }}"#
        );
        let token = node.token_with_policy("limited", &rules).await;
        assert!(matches!(node.call(Update, path, &token, data).await, Err(Error::Denied(_))), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_cannot_move_its_mount_away_from_a_deny_above() {
    let node = LocalNode::start().await;
    node.write("sys/namespaces/team", json!({})).await;
    node.write("team/sys/mounts/kv", json!({ "type": "kv" })).await;
    write_rules(&node, "deny", &["team/kv/prod/*"]).await;
    let said = refusal(&node, Update, "team/sys/remount", json!({ "from": "kv", "to": "kv2" })).await;
    assert!(said.contains("a namespace above") && !said.contains("prod"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_verifies_as_long_as_its_tokens_live() {
    let node = LocalNode::start().await;
    for (user, field) in [("role", "ttl"), ("client", "id_token_ttl")] {
        let key = format!("identity/oidc/key/{user}");
        node.write(&key, json!({ "algorithm": "EdDSA" })).await;
        node.write(&format!("identity/oidc/{user}/app"), json!({ "key": user, field: "1h" })).await;
        assert!(refusal(&node, Update, &key, json!({ "verification_ttl": 2 })).await.contains("live longer"), "{user}");
        node.write(&key, json!({ "verification_ttl": "1h" })).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lockout_follows_its_mount_into_another_namespace() {
    let node = LocalNode::start().await;
    enable(&node, "userpass").await;
    node.write("sys/namespaces/team", json!({})).await;
    for name in ["ann", "bob"] {
        node.write(&format!("auth/userpass/users/{name}"), json!({ "password": "sesame" })).await;
    }
    for _ in 0..5 {
        log_in(&node, "auth/userpass/login/ann", json!({ "password": "wrong" })).await.expect_err("a wrong password");
    }
    node.write("sys/remount", json!({ "from": "auth/userpass", "to": "team/auth/userpass" })).await;
    let works = async |name: &str| {
        log_in(&node, &format!("team/auth/userpass/login/{name}"), json!({ "password": "sesame" })).await.is_ok()
    };
    wait_until("the move has ended", async || works("bob").await).await;
    assert!(!works("ann").await);
}
