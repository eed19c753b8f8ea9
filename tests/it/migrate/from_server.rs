//! `migrate from-server`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};

use super::servers::{DevServer, KEYS, Proxy, REQUESTS, Treatment, Values, findings, for_openbao, new_keys};
use crate::support::assert_contains_all;
use crate::support::bao::Output;

/// The finding of every copy.
const TOKENS: &str = "by_hand auth/token/accessors/";

fn copy(flags: &str, old: &DevServer, new: &DevServer) -> Output {
    new.client().run(&format!("migrate from-server -format=json {flags} {}", old.address()))
}

fn compare(old: &DevServer, new: &DevServer) -> Output {
    new.client().run(&format!("migrate compare -copy -format=json {} {}", old.address(), new.address()))
}

/// Returns the requests for KV and identity.
fn kv_and_identity() -> String {
    let words = ["old", "apps", "sys/auth", "identity/entity", "identity/group"];
    let is_wanted = |line: &&str| words.iter().any(|word| line.split('{').next().unwrap_or_default().contains(word));
    REQUESTS.lines().filter(is_wanted).collect::<Vec<_>>().join("\n")
}

/// Logs in with a new secret id of a role.
fn log_in(server: &DevServer, role: &str) -> String {
    let role_id = server.get(&format!("auth/approle/role/{role}/role-id")).ok()["data"]["role_id"].clone();
    let secret_id = server.post(&format!("auth/approle/role/{role}/secret-id"), json!({}))["data"]["secret_id"].clone();
    let login = server.post("auth/approle/login", json!({"role_id": role_id, "secret_id": secret_id}));
    login["auth"]["client_token"].as_str().expect("a token").to_string()
}

/// Copies a filled server. `lacking` has the paths of the usual findings that this server cannot have.
fn check_whole_copy(old: &DevServer, requests: &str, lacking: &[&str]) {
    let (new, mut values) = (DevServer::holdfast(), new_keys(old));
    old.fill(requests, &mut values);
    let issuer = old.get("pki/issuer/default").ok()["data"]["issuer_id"].as_str().expect("a text").to_string();
    let expected = [
        "changed apps/metadata/gone versions.1",
        "changed apps/metadata/team/history versions.4",
        "by_hand auth/approle/role/",
        "by_hand auth/ldap/config",
        "by_hand auth/people/users/",
        TOKENS,
        "by_hand database/config/main",
        "by_hand identity/oidc/key/",
        &format!("by_hand pki/issuer/{issuer}"),
        "changed pki/roles/",
        "by_hand ssh/config/ca",
        "by_hand sys/audit",
        "by_hand sys/config/auditing/request-headers",
        "by_hand sys/config/cors",
        "by_hand totp/keys/ann",
        "by_hand transit/keys/orders",
    ];
    let expected: Vec<&str> =
        expected.into_iter().filter(|it| !lacking.iter().any(|path| it.ends_with(path))).collect();

    let proxy = Proxy::start(&new, |_, _| Treatment::Pass);
    let line = format!("migrate from-server -format=json -dry-run {}", old.address());
    let planned = new.client().env("VAULT_ADDR", &proxy.address).run(&line);
    assert_eq!(findings(&planned, 0), expected);
    assert_eq!(proxy.writes(), [""; 0]);
    let copied = copy("", old, &new);
    assert_eq!(findings(&copied, 0), expected);
    assert_eq!(copied.json()["counts"]["copied"], planned.json()["counts"]["to_copy"]);
    assert_eq!(copy("", old, &new).json()["counts"]["copied"], Value::Null);

    // The operator does what the report asks for.
    let is_setting = |line: &&str| line.starts_with("sys/config/");
    let by_hand =
        requests.lines().filter(|line| is_setting(line) || line.contains("ldap/config") || KEYS.contains(line));
    new.fill(&by_hand.collect::<Vec<_>>().join("\n"), &mut values);
    assert_eq!(findings(&compare(old, &new), 0), [""; 0]);

    let version = |number: u64| new.get(&format!("apps/data/team/history?version={number}"));
    assert_eq!([2, 3, 4, 5, 6, 7].map(|number| version(number).status), [404, 200, 404, 404, 200, 404]);
    assert_eq!(version(3).ok()["data"]["data"], json!({"v": "hush-v3"}));
    assert_eq!([4, 5].map(|number| version(number).json()["data"]["metadata"]["destroyed"].clone()), [false, true]);
    assert_eq!(new.request("GET", "apps/data/one", &log_in(&new, "plain"), "").status, 200);

    // Ann has the policy `home` through two groups. Its rules name an accessor and the id of a group.
    assert_eq!(new.request("POST", "auth/people/login/ann", "", r#"{"password": "hush-ann"}"#).status, 400);
    new.post("auth/people/users/ann/password", json!({"password": "new"}));
    let login = new.post("auth/people/login/ann", json!({"password": "new"}));
    let token = login["auth"]["client_token"].as_str().expect("a text");
    let paths = ["old/home/ann", "old/groups/ops", "old/home/ben"];
    assert_eq!(paths.map(|path| new.request("GET", path, token, "").status), [404, 404, 403]);
}

#[test]
fn vault_is_copied() {
    needs!("ssh-keygen");
    let Some(old) = DevServer::vault() else { return };
    check_whole_copy(&old, &format!("{REQUESTS}{KEYS}"), &[]);
}

#[test]
fn openbao_is_copied() {
    needs!("bao", "ssh-keygen");
    check_whole_copy(&DevServer::openbao(), &for_openbao(&format!("{REQUESTS}{KEYS}")), &["ldap/config", "sys/audit"]);
}

#[test]
fn a_copy_continues_after_an_interruption_at_each_write() {
    let (old, new) = (DevServer::holdfast(), DevServer::holdfast());
    old.fill(&kv_and_identity(), &mut Values::new());
    // The first write of each run is carried out. Then the server is gone, and its answer is lost.
    let writes = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&writes);
    let mut seen = BTreeSet::new();
    let proxy = Proxy::start(&new, move |method, path| match method {
        "GET" => Treatment::Pass,
        // Each run writes the settings of an unfinished secret again.
        _ if path.contains("/metadata/") && !seen.insert(path.to_string()) => Treatment::Pass,
        _ if counted.fetch_add(1, Ordering::SeqCst) == 0 => Treatment::LoseAnswer(502),
        _ => Treatment::Refuse(503),
    });
    let client = new.client().env("VAULT_ADDR", &proxy.address).env("VAULT_MAX_RETRIES", "0");
    let line = format!("migrate from-server -parallel=1 -exclude=sys -exclude=secret {}", old.address());
    let mut runs = 0;
    loop {
        writes.store(0, Ordering::SeqCst);
        let output = client.run(&line);
        runs += 1;
        if output.code == 0 {
            break;
        }
        assert_contains_all(output.expect_failure(2), &["The new server is not available"]);
        assert!(runs < 100, "{output}");
    }
    assert!(runs > 30, "{runs}");
    assert_eq!(findings(&compare(&old, &new), 3), ["only_old sys/quotas/rate-limit/old"]);
}

#[test]
fn failed_and_lost_requests_are_repeated_without_doubling_a_version() {
    let (old, new) = (DevServer::holdfast(), DevServer::holdfast());
    old.fill(&kv_and_identity(), &mut Values::new());
    // Each of these paths fails once.
    let failing = |treat: fn(&str, &str) -> Treatment| {
        let mut seen = BTreeSet::new();
        move |method: &str, path: &str| match seen.insert(format!("{method} {path}")) {
            true => treat(method, path),
            false => Treatment::Pass,
        }
    };
    let before_old = Proxy::start(
        &old,
        failing(|_, path| match path {
            "sys/mounts" | "apps/metadata/one" => Treatment::Refuse(429),
            "old/plain" => Treatment::Refuse(500),
            _ => Treatment::Pass,
        }),
    );
    let before_new = Proxy::start(
        &new,
        failing(|method, path| match (method, path) {
            ("POST", "old/plain") => Treatment::Refuse(429),
            ("POST", "old/deep") => Treatment::Refuse(500),
            ("POST", _) => Treatment::LoseAnswer(500),
            _ => Treatment::Pass,
        }),
    );
    let client = new.client().env("VAULT_ADDR", &before_new.address);
    client.run(&format!("migrate from-server {}", before_old.address)).expect_success();
    assert_eq!(findings(&compare(&old, &new), 0), [""; 0]);
}

#[test]
fn other_objects_are_replaced_only_with_the_flag() {
    let (old, new) = (DevServer::holdfast(), DevServer::holdfast());
    let requests = r#"
        sys/mounts/old {"type": "kv", "config": {"max_lease_ttl": <NUMBER>000}}
        old/a {"a": "hush-<NUMBER>"}
        secret/data/a {"data": {"a": "hush-<NUMBER>"}}
        secret/config {"max_versions": <NUMBER>0}
        sys/policies/password/p {"policy": "length = <NUMBER>0\nrule \"charset\" { charset = \"abc\" }"}
        auth/token/roles/r {"token_num_uses": <NUMBER>}"#;
    for (server, number) in [(&old, "2"), (&new, "3")] {
        server.fill(requests, &mut Values::from([("NUMBER".to_string(), number.to_string())]));
    }
    old.post("secret/data/a", json!({"data": {"a": "hush"}}));
    let proxy = Proxy::start(&new, |_, _| Treatment::Pass);
    let output = new
        .client()
        .env("VAULT_ADDR", &proxy.address)
        .run(&format!("migrate from-server -format=json {}", old.address()));
    let conflicts = [
        TOKENS,
        "conflict auth/token/roles/r token_num_uses",
        "conflict old/ config.max_lease_ttl",
        "conflict old/a data",
        "conflict secret/config max_versions",
        "conflict secret/metadata/a versions.1",
        "conflict sys/policies/password/p policy",
    ];
    assert_eq!(findings(&output, 3), conflicts);
    assert_eq!(proxy.writes(), [""; 0]);
    assert_eq!(findings(&copy("-overwrite", &old, &new), 0), [TOKENS]);
    assert_eq!(findings(&compare(&old, &new), 0), [""; 0]);

    // A new version needs no flag, because it replaces nothing.
    old.post("secret/data/a", json!({"data": {"a": "hush-again"}}));
    assert_eq!(findings(&copy("", &old, &new), 0), [TOKENS]);
    assert_eq!(new.get("secret/data/a?version=3").ok()["data"]["data"]["a"], "hush-again");

    // The command is repeated after the cutover.
    new.post("secret/data/a", json!({"data": {"a": "hush-later"}}));
    assert_eq!(findings(&copy("-overwrite", &old, &new), 3), [TOKENS, "left_out secret/metadata/a"]);
    assert_eq!(new.get("secret/data/a").ok()["data"]["data"]["a"], "hush-later");
}

#[test]
fn a_version_keeps_its_time_of_deletion() {
    let (old, new) = (DevServer::holdfast(), DevServer::holdfast());
    let requests = r#"
        secret/data/a {"data": {"a": 1}}
        secret/config {"delete_version_after": "1000h"}
        secret/data/a {"data": {"a": 2}}
        secret/config {"delete_version_after": "2000h"}"#;
    old.fill(requests, &mut Values::new());
    assert_eq!(findings(&copy("", &old, &new), 0), [TOKENS]);
    let [old, new] = [old, new].map(|server| server.get("secret/metadata/a").ok()["data"]["versions"].clone());
    let end = |versions: &Value| versions["2"]["deletion_time"].as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
    assert_eq!(new["1"]["deletion_time"], "");
    assert!((end(&old).as_second() - end(&new).as_second()).abs() < 3600, "{old} {new}");
}

#[test]
fn a_refused_restriction_gives_nobody_more_rights() {
    needs!("bao");
    let (old, new) = (DevServer::openbao(), DevServer::holdfast());
    let requests = r#"
        secret/data/open {"data": {"a": "hush"}}
        secret/data/closed {"data": {"a": "hush"}}
        sys/policies/acl/wide {"policy": "path \"secret/*\" { capabilities = [\"read\"] }"}
        sys/policies/acl/fence {"policy": "path \"secret/data/closed\" { capabilities = [\"deny\"] }\npath \"secret/metadata/*\" {\ncapabilities = [\"list\"]\nlist_scan_response_keys_filter_path = \"{{ .key | sha256 }}\"\n}"}
        sys/auth/approle {"type": "approle"}
        auth/approle/role/fenced {"token_policies": ["wide", "fence"]}
        sys/auth/jwt {"type": "jwt"}
        auth/jwt/role/device {"user_claim": "sub", "callback_mode": "device", "allowed_redirect_uris": ["https://example.com"]}
        auth/token/roles/strict {"token_bound_cidrs": ["10.0.0.0/8"]}"#;
    old.fill(requests, &mut Values::new());
    let output = copy("", &old, &new);
    let expected =
        ["by_hand auth/approle/role/", "left_out auth/jwt/role/device", TOKENS, "left_out sys/policies/acl/fence"];
    assert_eq!(findings(&output, 3), expected);
    assert_contains_all(&output.stdout, &["callback_mode", "list_scan_response_keys_filter_path"]);
    assert_eq!(new.get("auth/jwt/role/device").status, 404);
    let token = log_in(&new, "fenced");
    let paths = ["secret/data/open", "secret/data/closed", "secret/metadata/open"];
    assert_eq!(paths.map(|path| new.request("GET", path, &token, "").status), [200, 403, 403]);
}

#[test]
fn logins_wait_for_all_that_restricts_them() {
    let (old, new) = (DevServer::holdfast(), DevServer::holdfast());
    let requests = r#"
        sys/policies/acl/fence {"policy": "path \"secret/*\" { capabilities = [\"deny\"] }"}
        sys/auth/approle {"type": "approle"}
        auth/approle/role/fenced {"token_policies": ["fence"]}
        APPROLE=/data/approle~1/accessor sys/auth
        METHOD=/data/method_id identity/mfa/method/totp {"issuer": "hush", "method_name": "code"}
        identity/mfa/login-enforcement/all {"mfa_method_ids": ["<METHOD>"], "auth_method_accessors": ["<APPROLE>"]}"#;
    old.fill(requests, &mut Values::new());
    let line = format!("migrate from-server -format=json {}", old.address());
    for hidden in ["identity/mfa/login-enforcement/all", "sys/policies/acl/fence"] {
        let rules = format!(
            "path \"*\" {{ capabilities = [\"read\", \"list\", \"sudo\"] }}\npath \"{hidden}\" {{ capabilities = [\"deny\"] }}"
        );
        let client = new.client().env("VAULT_OLD_TOKEN", &old.token_with(&rules));
        let found = findings(&client.run(&line.replace("-format", "-overwrite -format")), 3);
        for finding in [format!("unreadable {hidden}"), "left_out auth/approle/role/fenced".to_string()] {
            assert!(found.contains(&finding), "{finding} is not in {found:#?}");
        }
        assert_eq!(new.get("auth/approle/role/fenced").status, 404);
    }
    assert_eq!(
        findings(&copy("", &old, &new), 0),
        ["by_hand auth/approle/role/", TOKENS, "by_hand identity/mfa/method/"]
    );
    assert_eq!(findings(&compare(&old, &new), 0), [""; 0]);
}

#[test]
fn vaults_other_mounts_and_roles_are_left_out() {
    let Some(old) = DevServer::vault() else { return };
    let new = DevServer::holdfast();
    let requests = r#"
        sys/mounts/terraform {"type": "terraform"}
        sys/mounts/consul {"type": "consul"}
        sys/auth/radius {"type": "radius"}
        RADIUS=/data/radius~1/accessor sys/auth
        ANN=/data/id identity/entity {"name": "ann"}
        identity/entity-alias {"name": "ann", "canonical_id": "<ANN>", "mount_accessor": "<RADIUS>"}
        sys/auth/aws {"type": "aws"}
        auth/aws/role/instance {"auth_type": "ec2", "bound_ami_id": "ami-1"}
        auth/aws/role/user {"auth_type": "iam", "bound_iam_principal_arn": "arn:aws:iam::123456789012:user/a", "resolve_aws_unique_ids": false}"#;
    old.fill(requests, &mut Values::new());
    let expected = [
        "left_out auth/aws/role/instance",
        "left_out auth/radius/",
        TOKENS,
        "left_out identity/entity-alias/auth/radius/ann",
        "left_out terraform/",
    ];
    assert_eq!(findings(&copy("-dry-run", &old, &new), 3), expected);
    assert_eq!(findings(&copy("", &old, &new), 3), expected);
    let missing = expected.iter().filter(|it| **it != TOKENS).map(|it| it.replace("left_out", "only_old"));
    assert_eq!(findings(&compare(&old, &new), 3), missing.collect::<Vec<_>>());
    assert_contains_all(copy("", &new, &old).expect_failure(1), &["is not a Holdfast"]);
    assert_contains_all(copy("", &new, &new).expect_failure(1), &["is the old cluster"]);
}

#[test]
fn the_logins_and_the_engine_for_clouds_are_copied() {
    in_own_network!();
    let Some(old) = DevServer::vault() else { return };
    let new = DevServer::holdfast();
    let requests = r#"
        sys/auth/github {"type": "github"}
        auth/github/config {"organization": "shop", "organization_id": 7}
        auth/github/map/teams/admins {"value": "admin"}
        auth/github/map/users/ann {"value": "own"}
        sys/auth/gcp {"type": "gcp"}
        auth/gcp/config {"iam_alias": "unique_id", "custom_endpoint": {"iam": "https://iam.test"}}
        auth/gcp/role/job {"type": "iam", "bound_service_accounts": "job@shop.iam.gserviceaccount.com"}
        sys/auth/azure {"type": "azure"}
        auth/azure/config {"tenant_id": "shop", "resource": "https://management.azure.com/"}
        auth/azure/role/web {"bound_group_ids": "staff"}
        sys/mounts/aws {"type": "aws"}
        aws/config/lease {"lease": "1h", "lease_max": "2h"}
        aws/roles/user {"credential_type": "iam_user", "iam_groups": "staff"}"#;
    old.fill(requests, &mut Values::new());
    assert_eq!(findings(&copy("", &old, &new), 0), [TOKENS]);
    assert_eq!(findings(&compare(&old, &new), 0), [""; 0]);
    assert_eq!(new.get("auth/github/map/teams/admins").ok()["data"]["value"], "admin");

    new.post("auth/gcp/config", json!({ "iam_metadata": "role" }));
    assert_eq!(findings(&copy("", &old, &new), 3), ["conflict auth/gcp/config iam_metadata", TOKENS]);
}

#[test]
fn a_group_gets_more_members_than_one_request_may_add() {
    let (old, new) = (DevServer::holdfast(), DevServer::holdfast());
    let create = |number| old.post("identity/entity", json!({"name": format!("e{number}")}))["data"]["id"].clone();
    let ids: Vec<Value> = (0..=holdfast_base::limits::IDENTITY_CHANGES).map(create).collect();
    for members in [&ids[1..], &ids[..]] {
        old.post("identity/group/name/all", json!({"member_entity_ids": members}));
    }
    assert_eq!(findings(&copy("", &old, &new), 0), [TOKENS]);
    let group = new.get("identity/group/name/all").ok();
    assert_eq!(group["data"]["member_entity_ids"].as_array().unwrap().len(), ids.len());
}

#[test]
fn rules_that_reach_further_than_at_vault_are_reported() {
    let Some(old) = DevServer::vault() else { return };
    old.post("sys/mounts/transit", json!({ "type": "transit" }));
    old.post("sys/policies/acl/keys", json!({ "policy": r#"path "transit/keys/*" { capabilities = ["delete"] }"# }));
    old.post("sys/mounts/ssh", json!({ "type": "ssh" }));
    old.post("ssh/roles/a", json!({ "key_type": "ca", "allow_user_certificates": true, "default_user": "ann" }));
    let report = copy("-dry-run", &old, &DevServer::holdfast()).json().to_string();
    assert!(report.contains("the role signs for its default_user"), "{report}");
    assert!(report.contains("that Vault lacks: transit/keys/{name}/soft-delete"), "{report}");
}

#[test]
fn a_held_back_object_names_all_its_blockers_and_no_others() {
    let (old, new) = (DevServer::holdfast(), DevServer::holdfast());
    let requests = r#"
        sys/policies/acl/one {"policy": "path \"<TEXT>\" { capabilities = [\"deny\"] }"}
        sys/policies/acl/two {"policy": "path \"<TEXT>\" { capabilities = [\"deny\"] }"}
        sys/mounts/aws {"type": "aws"}
        aws/config/root {"access_key": "<TEXT>", "secret_key": "hush"}"#;
    for (server, text) in [(&old, "a"), (&new, "b")] {
        server.fill(requests, &mut Values::from([("TEXT".to_string(), text.to_string())]));
    }
    old.post("aws/roles/user", json!({ "credential_type": "iam_user", "iam_groups": "staff" }));
    old.post("auth/token/roles/app", json!({ "orphan": true }));
    let reasons = ["without sys/policies/acl/one, sys/policies/acl/two:", "without aws/config/root:"];
    assert_contains_all(&copy("", &old, &new).stdout, &reasons);
    let expected = [TOKENS, "conflict aws/config/root access_key", "left_out aws/roles/user"];
    assert_eq!(findings(&copy("-exclude=sys/policies", &old, &new), 3), expected);
}
