//! `migrate compare`.

use serde_json::json;

use super::servers::{DevServer, KEYS, Proxy, REQUESTS, Treatment, Values, findings, for_openbao, new_ca, new_keys};
use crate::support::bao::Output;
use crate::support::{Cluster, ExtraConfig, assert_contains_all};

fn compare(flags: &str, old: &DevServer, new: &DevServer) -> Output {
    new.client().run(&format!("migrate compare {flags} {} {}", old.address(), new.address()))
}

/// Sends the same requests to `old` and to a new Holdfast, and checks that they show no difference.
fn twin_of(old: &DevServer, requests: &str) -> (DevServer, Values) {
    let (new, mut values) = (DevServer::holdfast(), new_keys(old));
    old.fill(requests, &mut values);
    new.fill(requests, &mut values);
    let output = compare("-copy -format=json", old, &new);
    assert_eq!(findings(&output, 0), [""; 0]);
    assert_eq!(output.json()["counts"]["compared"]["secrets"], 9);
    (new, values)
}

#[test]
fn openbao_and_holdfast_with_the_same_requests_do_not_differ() {
    needs!("bao", "ssh-keygen");
    twin_of(&DevServer::openbao(), &for_openbao(&format!("{REQUESTS}{KEYS}")));
}

#[test]
fn a_wrapping_token_does_not_count_as_a_lease() {
    let (old, new) = (DevServer::holdfast(), DevServer::holdfast());
    old.client().run("read -wrap-ttl=1h sys/mounts");
    let leases = old.client().run("list -format=json sys/leases/lookup/sys/mounts").json();
    assert_eq!(leases.as_array().map(Vec::len), Some(1));
    let found = findings(&compare("-format=json", &old, &new), 3);
    assert!(!found.iter().any(|finding| finding.contains("sys/leases/")), "{found:?}");
}

#[test]
fn each_planted_difference_from_vault_is_found() {
    needs!("ssh-keygen");
    let Some(old) = DevServer::vault() else { return };
    let (new, mut values) = twin_of(&old, &format!("{REQUESTS}{KEYS}"));
    let planted = [
        (r#"apps/config {"max_versions": 5}"#, "different apps/config max_versions"),
        (
            r#"apps/undelete/gone {"versions": [1]}"#,
            "different apps/metadata/gone versions.1.deletion_time versions.1.data",
        ),
        (
            r#"apps/destroy/long {"versions": [1]}"#,
            "different apps/metadata/long versions.1.deletion_time versions.1.data",
        ),
        (
            "DELETE apps/metadata/one\napps/data/one {\"data\": {\"password\": \"hush\"}}",
            "different apps/metadata/one versions.1.data",
        ),
        (
            r#"apps/metadata/team/history {"custom_metadata": {"hush": "hush"}}"#,
            "different apps/metadata/team/history custom_metadata",
        ),
        ("DELETE apps/metadata/unwritten", "only_old apps/metadata/unwritten"),
        (r#"auth/approle/role/plain/role-id {"role_id": "hush"}"#, "different auth/approle/role/plain role_id"),
        (
            r#"auth/approle/role/strict {"secret_id_bound_cidrs": []}"#,
            "different auth/approle/role/strict secret_id_bound_cidrs",
        ),
        ("DELETE auth/cert/certs/web", "only_old auth/cert/certs/web"),
        (
            r#"auth/jwt/role/plain {"role_type": "jwt", "bound_subject": "hush-2"}"#,
            "different auth/jwt/role/plain bound_subject",
        ),
        (r#"auth/kubernetes/role/web {"audience": "hush"}"#, "different auth/kubernetes/role/web audience"),
        (r#"auth/ldap/config {"insecure_tls": true}"#, "different auth/ldap/config insecure_tls"),
        (r#"sys/auth/people/tune {"max_lease_ttl": "9h"}"#, "different auth/people/ config.max_lease_ttl"),
        (r#"auth/people/users/ann {"token_policies": ["home"]}"#, "different auth/people/users/ann token_policies"),
        (r#"auth/token/roles/strict {"orphan": false}"#, "different auth/token/roles/strict orphan"),
        (
            r#"database/config/main {"allowed_roles": "*", "verify_connection": false}"#,
            "different database/config/main allowed_roles",
        ),
        (
            r#"database/roles/reader {"creation_statements": ["SELECT 1", "SELECT 'hush'"]}"#,
            "different database/roles/reader creation_statements",
        ),
        (
            r#"identity/entity-alias {"name": "ben", "canonical_id": "<BEN>", "mount_accessor": "<PEOPLE>"}"#,
            "only_new identity/entity-alias/auth/people/ben",
        ),
        (r#"identity/entity/name/ben {"disabled": false}"#, "different identity/entity/name/ben disabled"),
        (
            r#"identity/group/name/ops {"member_entity_ids": ["<ANN>"]}"#,
            "different identity/group/name/ops member_entity_ids",
        ),
        (r#"sys/mounts/more {"type": "kv"}"#, "only_new more/"),
        ("DELETE old/deep/er/key", "only_old old/deep/"),
        (r#"old/plain {"password": "hush-1", "ttl": "1h", "hush": ""}"#, "different old/plain data"),
        (r#"pki/issuer/default {"issuer_name": "hush"}"#, "different pki/issuer/ID issuer_name"),
        (
            r#"pki/roles/plain {"allow_any_name": true, "not_after_bound": "forbid"}"#,
            "different pki/roles/plain not_after_bound",
        ),
        ("DELETE ssh/config/ca\nssh/config/ca {\"key_type\": \"ed25519\"}", "different ssh/config/ca public_key"),
        ("DELETE sys/audit/file", "different sys/audit file/"),
        (
            r#"sys/policies/acl/default {"policy": "path \"hush\" { capabilities = [\"read\"] }"}"#,
            "different sys/policies/acl/default policy",
        ),
        ("DELETE sys/policies/acl/team/writer", "only_old sys/policies/acl/team/writer"),
        (
            r#"sys/quotas/rate-limit/old {"path": "old/", "rate": 99999, "interval": "2s"}"#,
            "different sys/quotas/rate-limit/old rate",
        ),
        ("DELETE totp/keys/ann", "only_old totp/keys/ann"),
        ("transit/keys/orders/rotate {}", "different transit/keys/orders key_material keys.2 latest_version"),
    ];
    for (requests, _) in planted {
        new.fill(requests, &mut values);
    }
    let issuer = old.get("pki/issuer/default").ok()["data"]["issuer_id"].as_str().unwrap().to_string();
    let expected = planted.map(|(_, finding)| finding.replace("ID", &issuer));
    assert_eq!(findings(&compare("-copy -format=json", &old, &new), 3), expected);

    let table = compare("-copy -exclude=auth -exclude=old/plain", &old, &new);
    assert_eq!(table.code, 3);
    assert_contains_all(
        &table.stdout,
        &["different   apps/config: max_versions\n", "only new    more/\n", "The servers differ."],
    );
    assert!(["hush", "old/plain", "auth/approle"].iter().all(|word| !table.stdout.contains(word)), "{table}");
}

/// A server is its own exact copy, so the proxy hides parts of it.
#[test]
fn tokens_leases_and_certificates_are_compared_without_an_effect() {
    let (server, mut values) = (DevServer::holdfast(), new_ca());
    server.fill(REQUESTS, &mut values);
    let requests = r#"
        pki/config/ca {"pem_bundle": "<PRIVATE_KEY><CERTIFICATE>"}
        SERIAL=/data/serial_number pki/issue/strict {"common_name": "a.hush.example.com", "ttl": "1h"}
        LEASE=/lease_id ssh/creds/once {"ip": "10.0.0.1"}
        SECRET_ID=/data/secret_id_accessor auth/approle/role/plain/secret-id {}
        ROOT=/data/accessor auth/token/lookup-self
        totp/keys/ann {"generate": true, "issuer": "hush", "account_name": "ann"}
        transit/keys/orders {}"#;
    server.fill(requests, &mut values);
    let run = |proxy: &Proxy| {
        server.client().run(&format!("migrate compare -format=json {} {}", server.address(), proxy.address))
    };

    let proxy = Proxy::start(&server, |_, _| Treatment::Pass);
    let output = run(&proxy);
    assert_eq!(findings(&output, 0), [""; 0]);
    assert_contains_all(&output.stderr, &["the same cluster id"]);
    let mut writes = proxy.writes();
    writes.sort();
    let lookups = [
        "auth/approle/role/plain/secret-id-accessor/lookup",
        "auth/token/lookup-accessor",
        "sys/leases/lookup",
        "transit/hmac/orders",
    ];
    assert_eq!(writes, lookups.map(|path| format!("POST {path}")));
    let with_effect = [
        "database/creds/",
        "database/static-creds/",
        "totp/code/",
        "transit/backup/",
        "pki/crl/rotate",
        "identity/oidc/token/",
    ];
    let requests = proxy.requests.lock().unwrap().join("\n");
    assert!(with_effect.iter().all(|path| !requests.contains(path)), "{requests}");

    let hiding = Proxy::start(&server, |method, path| {
        match method == "POST" && path.contains("lookup") || path.starts_with("pki/certs") {
            true => Treatment::Refuse(404),
            false => Treatment::Pass,
        }
    });
    let found = findings(&run(&hiding), 3);
    for path in [
        format!("auth/approle/role/plain/secret-id/{}", values["SECRET_ID"]),
        format!("auth/token/accessors/{}", values["ROOT"]),
        format!("pki/cert/{}", values["SERIAL"]),
        format!("sys/leases/lookup/{}", values["LEASE"]),
    ] {
        assert!(found.contains(&format!("only_old {path}")), "{path} is not in {found:#?}");
    }
}

#[test]
fn ids_and_times_count_unless_the_new_server_is_a_copy() {
    let (old, new) = (DevServer::holdfast(), DevServer::holdfast());
    for server in [&old, &new] {
        server.post("identity/entity", json!({"name": "ann"}));
    }
    let found = findings(&compare("-format=json", &old, &new), 3);
    assert!(found.contains(&"different secret/ accessor uuid".to_string()), "{found:#?}");
    assert!(
        found.iter().any(|it| it.starts_with("different identity/entity/name/ann") && it.ends_with(" id")),
        "{found:#?}"
    );
    assert_eq!(findings(&compare("-copy -format=json", &old, &new), 0), [""; 0]);
}

#[test]
fn what_the_token_may_not_read_is_reported() {
    let (old, new) = (DevServer::holdfast(), DevServer::holdfast());
    let policy = r#"
        path "*" { capabilities = ["read", "list", "sudo"] }
        path "secret/data/closed" { capabilities = ["deny"] }
        path "secret/metadata/walled/*" { capabilities = ["deny"] }"#;
    let [token, _] = [&old, &new].map(|server| {
        for path in ["open", "closed", "walled/in"] {
            server.post(&format!("secret/data/{path}"), json!({"data": {"a": "hush"}}));
        }
        server.token_with(policy)
    });
    let line = format!("migrate compare -copy -format=json {} {}", old.address(), new.address());
    let output = new.client().env("VAULT_OLD_TOKEN", &token).run(&line);
    assert_eq!(findings(&output, 2), ["unreadable secret/metadata/closed", "unreadable secret/metadata/walled/"]);
    assert_contains_all(&output.stdout, &["the old server denies the token"]);
    let refused = new.client().env("VAULT_NEW_TOKEN", "wrong").run(&line);
    assert_contains_all(
        refused.expect_failure(2),
        &["sys/mounts", "the new server denies the token", "VAULT_NEW_TOKEN"],
    );
    old.post("sys/seal", json!({}));
    assert_contains_all(new.client().run(&line).expect_failure(2), &["The old server is sealed."]);
    assert_contains_all(new.client().run("migrate compare -parallel=0 a b").expect_failure(1), &["from 1 to 64"]);
}

#[test]
fn each_server_has_its_own_tls_settings() {
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    let (port, ca) = cluster.add_tls_listener();
    cluster.nodes[0].start();
    cluster.init(1, 1);
    cluster.unseal_all();
    cluster.active();
    let client = cluster.bao(0).with_program(&crate::support::tested_program()).env("VAULT_MAX_RETRIES", "0");
    let line = format!("migrate compare https://127.0.0.1:{port} {}", cluster.nodes[0].address());
    let with = |variable: &str| client.clone().env(variable, &ca.display().to_string()).run(&line);
    assert_contains_all(with("VAULT_OLD_CACERT").expect_success(), &["The servers show no differences."]);
    assert_contains_all(with("VAULT_NEW_CACERT").expect_failure(2), &["the old server", "certificate"]);
}
