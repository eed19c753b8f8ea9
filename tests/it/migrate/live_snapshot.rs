//! `migrate from-snapshot` with a real Vault and a real OpenBao, whose credentials and tokens are in use.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use holdfast::server;
use holdfast_base::runtime::Runtime;
use holdfast_kv::totp::key::{Key, decode_base32};
use serde_json::{Value, json};

use super::examples::{findings, take_over};
use crate::engines::database::Postgres;
use crate::logins::mock_services::Issuer;
use crate::security::alias_case::StaffMount;
use crate::support::cloud::Moto;
use crate::support::iam::ALLOW_ALL;
use crate::support::ports::Ports;
use crate::support::{Cluster, ExtraConfig, NO_METADATA, Node, bao, find_program, poll_until};

#[test]
fn from_a_real_vault() {
    needs!("postgresql");
    if let Some(vault) = find_program("vault") {
        move_while_in_use(&vault, "mfa_methods = [\"phone\"]");
    }
}

#[test]
fn from_a_real_openbao() {
    needs!("postgresql", "bao");
    move_while_in_use(bao::binary(), r#"list_scan_response_keys_filter_path = "{{ .key | sha256 }}""#);
}

#[test]
fn aliases_of_a_real_vault_match_as_before() {
    let Some(vault) = find_program("vault") else { return };
    let (old, peer) = start_peer(&vault);
    let staff = StaffMount { port: old.active().api, root: &old.root, issuer: &Issuer::start() };
    staff.create();
    let file = old.folder.path().join("old.snap");
    std::fs::write(&file, old.active().get("sys/storage/raft/snapshot", &old.root).body).expect("a file");
    drop(peer);
    let (new, _) = take_over(&file, &old.shares[1..], "");
    StaffMount { port: new.active().api, ..staff }.assert_ignores_case();
}

#[test]
fn a_policy_of_a_real_vault_keeps_its_slashes() {
    let Some(vault) = find_program("vault") else { return };
    let ((old, peer), issuer) = (start_peer(&vault), Issuer::start());
    let api = Api(old.active(), &old.root);
    api.post("sys/mounts/kv", json!({ "type": "kv" }));
    api.post("kv/shop/web/db", json!({ "password": "sesame" }));
    api.post("sys/auth/jwt", json!({ "type": "jwt" }));
    api.post("auth/jwt/config", json!({ "jwt_validation_pubkeys": [issuer.public_key()] }));
    let role = json!({
        "role_type": "jwt", "user_claim": "sub", "bound_audiences": "vault", "token_policies": "job",
        "claim_mappings": { "project_path": "project_path" },
    });
    api.post("auth/jwt/role/job", role);
    let mount = api.0.get("sys/auth/jwt", api.1).ok();
    let text = r#"path "kv/{{identity.entity.aliases.ACCESSOR.metadata.project_path}}/*" { capabilities = ["read"] }"#;
    let policy =
        json!({ "policy": text.replace("ACCESSOR", mount["data"]["accessor"].as_str().expect("an accessor")) });
    api.post("sys/policies/acl/job", policy.clone());
    let jwt = issuer
        .sign(&json!({ "sub": "job", "aud": "vault", "project_path": "shop/web", "iat": 1, "exp": 4_000_000_000_u64 }));
    let token = api.token("auth/jwt/login", json!({ "role": "job", "jwt": jwt }));
    let file = old.folder.path().join("old.snap");
    std::fs::write(&file, api.0.get("sys/storage/raft/snapshot", &old.root).body).expect("a file");
    drop(peer);

    let (new, _) = take_over(&file, &old.shares[1..], "");
    let api = Api(new.active(), &old.root);
    assert_eq!(api.0.get("kv/shop/web/db", &token).status, 200);
    let status_after_write = |is_new: bool| {
        if is_new {
            api.0.http("DELETE", "sys/policies/acl/job", api.1, &json!({})).ok();
        }
        api.post("sys/policies/acl/job", policy.clone());
        api.0.get("kv/shop/web/db", &token).status
    };
    assert_eq!(status_after_write(true), 200, "the move sets the cluster's default");
    api.post("sys/config/policies", json!({ "allow_slashes_in_identity_templates": false }));
    assert_eq!(status_after_write(false), 200, "a write keeps the policy's setting");
    assert_eq!(status_after_write(true), 403);
}

#[test]
fn batch_tokens_of_a_real_vault_end_with_their_method() {
    let Some(vault) = find_program("vault") else { return };
    let (old, peer) = start_peer(&vault);
    let log_in = |api: &Api<'_>, name: &str| {
        api.post(&format!("sys/auth/{name}"), json!({ "type": "approle" }));
        let role = json!({ "role_id": "a", "token_type": "batch", "bind_secret_id": false, "token_bound_cidrs": "127.0.0.0/8" });
        api.post(&format!("auth/{name}/role/app"), role);
        api.token(&format!("auth/{name}/login"), json!({ "role_id": "a" }))
    };
    let tokens = ["disabled", "moved", "kept"].map(|name| log_in(&Api(old.active(), &old.root), name));
    let file = old.folder.path().join("old.snap");
    std::fs::write(&file, old.active().get("sys/storage/raft/snapshot", &old.root).body).expect("a file");
    drop(peer);
    let (new, _) = take_over(&file, &old.shares[1..], "");
    let api = Api(new.active(), &old.root);
    let status = |token: &String| api.0.get("auth/token/lookup-self", token).status;
    assert_eq!(tokens.each_ref().map(status), [200; 3]);
    api.0.http("DELETE", "sys/auth/disabled", api.1, &json!({})).ok();
    api.post("sys/remount", json!({ "from": "auth/moved", "to": "auth/other" }));
    assert_eq!(tokens.each_ref().map(status), [403, 403, 200]);
    api.post("sys/remount", json!({ "from": "auth/other", "to": "auth/moved" }));
    assert_eq!(status(&log_in(&api, "disabled")), 200);
    assert_eq!(tokens.each_ref().map(status), [403, 403, 200]);
}

#[test]
fn the_aws_engine_of_a_real_vault() {
    needs!("moto_server");
    in_own_network!();
    let Some(vault) = find_program("vault") else { return };
    let ((old, peer), mut ports) = (start_peer(&vault), Ports::reserve());
    let moto = Moto::start(ports.next(), old.folder.path());
    let api = Api(old.active(), &old.root);
    api.post("sys/mounts/aws", json!({ "type": "aws" }));
    api.post("aws/config/root", moto.create_engine_user("engine"));
    moto.create_iam_user("app");
    api.post("aws/static-roles/app", json!({ "username": "app", "rotation_period": "1h" }));
    api.post("aws/roles/user", json!({ "credential_type": "iam_user", "policy_document": ALLOW_ALL }));
    api.post("aws/roles/session", json!({ "credential_type": "session_token" }));
    let [user, session, fixed] =
        ["creds/user", "creds/session", "static-creds/app"].map(|path| api.0.get(&format!("aws/{path}"), api.1).ok());
    // Vault leaves this user behind for a later cleanup.
    api.post("aws/roles/broken", json!({ "credential_type": "iam_user", "iam_groups": "missing" }));
    assert_eq!((api.0.get("aws/creds/broken", api.1).status, moto.iam_users().len()), (400, 4));

    let file = old.folder.path().join("old.snap");
    std::fs::write(&file, api.0.get("sys/storage/raft/snapshot", &old.root).body).expect("a file");
    drop(peer);
    let (mut new, report) = take_over(&file, &old.shares[1..], "");
    assert!(!findings(&report, "left_out").iter().any(|path| path.contains("aws/")), "{report}");
    let api = Api(new.active(), &old.root);
    assert_eq!(api.0.get("aws/static-creds/app", api.1).ok()["data"]["secret_key"], fixed["data"]["secret_key"]);
    let renewal = json!({ "lease_id": user["lease_id"], "increment": "2h" });
    assert_eq!(api.post("sys/leases/renew", renewal)["lease_duration"], 7200);
    for answer in [user, session, api.0.get("aws/creds/user", api.1).ok()] {
        api.post("sys/leases/lookup", json!({ "lease_id": answer["lease_id"] }));
        api.post("sys/leases/revoke", json!({ "lease_id": answer["lease_id"] }));
    }
    assert_eq!(moto.iam_users().len(), 3, "the restore pauses the cleanup");
    after_restore_pause(&mut new, || {
        poll_until("the unfinished user is deleted", 60, || (moto.iam_users() == ["engine", "app"]).then_some(()));
    });
}

/// Runs the cluster's node in this process during `check`, after the pause that follows a restore.
fn after_restore_pause(cluster: &mut Cluster, check: impl FnOnce()) {
    cluster.nodes[0].terminate();
    let tokio = tokio::runtime::Runtime::new().expect("a runtime");
    let (runtime, skipped) = crate::support::clock::skipping_runtime();
    let node = tokio.block_on(async {
        let variables = NO_METADATA.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        let config = holdfast_config::load(&runtime.disk, &[cluster.nodes[0].config_path()], &variables, &[]).await;
        let tuning =
            server::Tuning { environment: server::Environment(std::sync::Arc::new(variables)), ..Default::default() };
        server::Node::start(config.expect("a configuration"), runtime, tuning).await.expect("the node starts")
    });
    cluster.unseal(&cluster.nodes[0]);
    tokio.block_on(crate::support::clock::end_pause(node.core(), &skipped));
    check();
    tokio.block_on(node.shutdown());
}

/// A server with its root token.
struct Api<'a>(&'a Node, &'a str);

/// Checks of the new cluster, for what was made in the old one.
type Check<'a> = Box<dyn FnOnce(&Api<'_>, &Value) + 'a>;

impl Api<'_> {
    #[track_caller]
    fn post(&self, path: &str, body: Value) -> Value {
        self.0.http("POST", path, self.1, &body).ok()
    }

    #[track_caller]
    fn token(&self, path: &str, body: Value) -> String {
        text(&self.post(path, body)["auth"]["client_token"])
    }
}

fn text(value: &Value) -> String {
    value.as_str().expect("a text").to_string()
}

pub(super) struct Peer(Child);

impl Drop for Peer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a cluster of one unsealed node of another program.
fn start_peer(program: &Path) -> (Cluster, Peer) {
    start_peer_with(program, "")
}

/// Like [`start_peer`], with these lines of configuration.
pub(super) fn start_peer_with(program: &Path, lines: &str) -> (Cluster, Peer) {
    let mut old = Cluster::prepare(1, &ExtraConfig { quick: true, top: lines.into(), ..ExtraConfig::default() });
    let peer = spawn_peer(program, &old.nodes[0]);
    old.init(3, 2);
    old.unseal_all();
    (old, peer)
}

pub(super) fn spawn_peer(program: &Path, node: &Node) -> Peer {
    std::fs::create_dir_all(node.data_dir()).expect("a folder");
    let log = std::fs::File::create(node.folder.join("output")).expect("a file");
    let mut command = Command::new(program);
    command
        .env_clear()
        .envs(NO_METADATA)
        .env("HOME", &node.folder)
        .arg("server")
        .arg("-config")
        .arg(node.config_path());
    let peer = Peer(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().expect("the peer starts"));
    poll_until("the peer answers", 60, || matches!(node.health(), 501 | 503).then_some(()));
    peer
}

/// `refused_key` is a setting of a rule that the peer accepts and Holdfast refuses.
fn move_while_in_use(program: &Path, refused_key: &str) {
    let database = Postgres::start();
    let (old, peer) = start_peer(program);
    let api = Api(old.active(), &old.root);
    let checks = [
        refused_policy(&api, refused_key),
        logins(&api),
        locked_user(&api),
        identity_tokens(&api),
        credentials(&api, &database),
    ];

    let file = old.folder.path().join("old.snap");
    std::fs::write(&file, api.0.get("sys/storage/raft/snapshot", &old.root).body).expect("a file");
    drop(peer);
    let (new, report) = take_over(&file, &old.shares[1..], "");
    checks.into_iter().for_each(|check| check(&Api(new.active(), &old.root), &report));
}

fn credentials<'a>(old: &Api<'_>, database: &'a Postgres) -> Check<'a> {
    old.post("sys/mounts/database", json!({ "type": "database" }));
    old.post("sys/mounts/kubernetes", json!({ "type": "kubernetes" }));
    old.post("kubernetes/roles/a", json!({ "allowed_kubernetes_namespaces": "a", "service_account_name": "b" }));
    let url = format!("postgresql://root:first@127.0.0.1:{}/postgres?sslmode=disable", database.port);
    old.post(
        "database/config/pg",
        json!({ "plugin_name": "postgresql-database-plugin", "connection_url": url, "allowed_roles": "*" }),
    );
    let create = r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"#;
    for (role, ttl) in [("long", "1h"), ("short", "8s")] {
        old.post(
            &format!("database/roles/{role}"),
            json!({ "db_name": "pg", "creation_statements": create, "default_ttl": ttl }),
        );
    }
    old.post("sys/policies/acl/app", json!({ "policy": r#"path "*" { capabilities = ["read", "update"] }"# }));
    let parent = old.token("auth/token/create", json!({ "policies": ["app"] }));
    let batch = Api(old.0, &parent).token("auth/token/create", json!({ "type": "batch" }));
    let [kept, of_parent, of_batch, short] = [("long", old.1), ("long", &parent), ("long", &batch), ("short", old.1)]
        .map(|(role, token)| old.0.get(&format!("database/creds/{role}"), token).ok());
    Box::new(move |new, report| {
        assert_eq!(new.0.get("kubernetes/roles/a", new.1).ok()["data"]["service_account_name"], "b", "{report}");
        let works = |lease: &Value| {
            database.sql(&text(&lease["data"]["username"]), &text(&lease["data"]["password"]), "SELECT 1").is_ok()
        };
        let wait_until_dropped = |lease: &Value| {
            let count = format!("SELECT count(*) FROM pg_roles WHERE rolname = '{}'", text(&lease["data"]["username"]));
            poll_until("the account is dropped", 60, || {
                (database.sql("root", "first", &count).as_deref() == Ok("0")).then_some(())
            });
        };
        // The restore pauses the expiry of this lease.
        new.post("sys/leases/revoke", json!({ "lease_id": short["lease_id"] }));
        wait_until_dropped(&short);
        assert!(works(&kept) && works(&of_parent) && works(&of_batch));
        assert_eq!(new.0.get("auth/token/lookup-self", &batch).status, 200);
        new.post("auth/token/revoke", json!({ "token": parent }));
        assert_eq!(new.0.get("auth/token/lookup-self", &batch).status, 403);
        wait_until_dropped(&of_parent);
        wait_until_dropped(&of_batch);
        assert_eq!(
            new.post("sys/leases/renew", json!({ "lease_id": kept["lease_id"], "increment": "2h" }))["lease_duration"],
            7200
        );
        assert!(works(&kept) && works(&new.0.get("database/creds/long", new.1).ok()));
        new.post("sys/leases/revoke", json!({ "lease_id": kept["lease_id"] }));
        wait_until_dropped(&kept);
    })
}

fn refused_policy(old: &Api<'_>, refused_key: &str) -> Check<'static> {
    old.post("sys/mounts/kv", json!({ "type": "kv" }));
    for name in ["open", "denied", "guarded"] {
        old.post(&format!("kv/{name}"), json!({ "a": "b" }));
    }
    let narrow = format!(
        "path \"kv/denied\" {{ capabilities = [\"deny\"] }}\npath \"kv/guarded\" {{\n capabilities = [\"read\", \"list\"]\n {refused_key}\n}}"
    );
    old.post("sys/policies/acl/narrow", json!({ "policy": narrow }));
    old.post("sys/policies/acl/wide", json!({ "policy": r#"path "kv/*" { capabilities = ["read"] }"# }));
    let auth = old.post("auth/token/create", json!({ "policies": ["narrow", "wide"] }))["auth"].take();
    Box::new(move |new, report| {
        assert!(findings(report, "left_out").contains(&"sys/policies/acl/narrow"), "{report}");
        let token = format!("auth/token/accessors/{}", text(&auth["accessor"]));
        assert!(findings(report, "changed").contains(&token.as_str()), "{report}");
        let statuses = ["open", "denied", "guarded"]
            .map(|name| new.0.get(&format!("kv/{name}"), &text(&auth["client_token"])).status);
        assert_eq!(statuses, [200, 403, 403]);
    })
}

fn logins(old: &Api<'_>) -> Check<'static> {
    old.post("sys/auth/userpass", json!({ "type": "userpass" }));
    let lockout = json!({ "lockout_threshold": "7", "lockout_duration": "2m", "lockout_counter_reset_duration": "3m", "lockout_disable": true });
    old.post("sys/auth/userpass/tune", json!({ "user_lockout_config": lockout }));
    let tune = old.0.get("sys/auth/userpass/tune", old.1).ok()["data"].take();
    let password = json!({ "password": "secret" });
    let [ann, bob] = ["ann", "bob"].map(|name| {
        old.post(&format!("auth/userpass/users/{name}"), password.clone());
        old.post(&format!("auth/userpass/login/{name}"), password.clone())["auth"].take()
    });
    let duo = json!({ "secret_key": "a", "integration_key": "b", "api_hostname": "127.0.0.1:1" });
    let [totp, duo] = [("totp", json!({ "issuer": "me" }), &ann), ("duo", duo, &bob)].map(|(kind, body, user)| {
        let id = text(&old.post(&format!("identity/mfa/method/{kind}"), body)["data"]["method_id"]);
        let enforcement = json!({ "mfa_method_ids": [id], "identity_entity_ids": [user["entity_id"]] });
        old.post(&format!("identity/mfa/login-enforcement/{kind}"), enforcement);
        id
    });
    let made = old
        .post("identity/mfa/method/totp/admin-generate", json!({ "method_id": totp, "entity_id": ann["entity_id"] }));
    Box::new(move |new, report| {
        assert!(findings(report, "left_out").contains(&format!("identity/mfa/method/{duo}").as_str()), "{report}");
        let now = new.0.get("sys/auth/userpass/tune", new.1).ok()["data"].take();
        for name in
            ["threshold", "duration", "counter_reset_duration", "disable"].map(|name| format!("user_lockout_{name}"))
        {
            assert!(!tune[&name].is_null() && now[&name] == tune[&name], "{name}: {tune} is now {now}");
        }
        Api(new.0, &text(&ann["client_token"])).post("auth/token/renew-self", json!({}));
        let log_in = |name: &str, method: &str, code: &str| {
            let asked = new.post(&format!("auth/userpass/login/{name}"), password.clone())["auth"].take();
            let body = json!({ "mfa_request_id": asked["mfa_requirement"]["mfa_request_id"], "mfa_payload": { method: [code] } });
            new.0.http("POST", "sys/mfa/validate", "", &body)
        };
        let url = text(&made["data"]["url"]);
        let secret = url.split(['?', '&']).find_map(|pair| pair.strip_prefix("secret=")).expect("a secret");
        let key = Key::new(&decode_base32(secret).expect("base32"));
        let code = key.code(key.time_step(Runtime::real().clock.now()));
        assert_eq!(log_in("ann", &totp, &code).ok()["auth"]["entity_id"], ann["entity_id"]);
        assert_eq!([log_in("bob", &duo, &code).status, log_in("bob", &totp, &code).status], [403, 403]);
    })
}

fn locked_user(old: &Api<'_>) -> Check<'static> {
    let log_in = |api: &Api<'_>, password: &str| {
        api.0.http("POST", "auth/guessed/login/eve", "", &json!({ "password": password })).status
    };
    old.post("sys/auth/guessed", json!({ "type": "userpass" }));
    old.post("auth/guessed/users/eve", json!({ "password": "secret" }));
    for _ in 0..6 {
        log_in(old, "wrong");
    }
    assert_eq!(log_in(old, "secret"), 403);
    Box::new(move |new, _| {
        poll_until("the lockout is loaded", 60, || {
            (new.0.get("sys/locked-users", new.1).ok()["data"]["total"] == 1).then_some(())
        });
        assert_eq!(log_in(new, "secret"), 403);
    })
}

fn identity_tokens(old: &Api<'_>) -> Check<'static> {
    old.post("identity/oidc/config", json!({ "issuer": "https://vault.example" }));
    old.post(
        "sys/policies/acl/sign",
        json!({ "policy": r#"path "identity/oidc/token/*" { capabilities = ["read"] }"# }),
    );
    old.post("auth/token/roles/sign", json!({ "allowed_policies": "sign", "allowed_entity_aliases": "job" }));
    let token = old.token("auth/token/create/sign", json!({ "entity_alias": "job" }));
    let sign = move |api: &Api<'_>, algorithm: &str| {
        api.0.get(&format!("identity/oidc/token/{algorithm}"), &token).ok()["data"]["token"].take()
    };
    let signed = ["RS256", "ES256", "ES384", "ES512", "EdDSA"].map(|algorithm| {
        old.post(
            &format!("identity/oidc/key/{algorithm}"),
            json!({ "algorithm": algorithm, "allowed_client_ids": "*" }),
        );
        old.post(&format!("identity/oidc/role/{algorithm}"), json!({ "key": algorithm }));
        let retired = sign(old, algorithm);
        old.post(&format!("identity/oidc/key/{algorithm}/rotate"), json!({}));
        (algorithm, [retired, sign(old, algorithm)])
    });
    Box::new(move |new, _| {
        for (algorithm, tokens) in signed {
            for token in tokens.into_iter().chain([sign(new, algorithm)]) {
                assert_eq!(
                    new.post("identity/oidc/introspect", json!({ "token": token })),
                    json!({ "active": true }),
                    "{algorithm}"
                );
            }
        }
        let keys = new.0.get("identity/oidc/.well-known/keys", "").ok();
        assert!(keys["keys"].as_array().expect("keys").iter().all(|key| key["d"].is_null()), "a private key is public");
    })
}
