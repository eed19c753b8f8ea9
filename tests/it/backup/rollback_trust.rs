//! Checks the credentials, issuers and reports after a restore or a rollback.

use serde_json::{Value, json};

use super::copies::save_snapshot;
use super::log_archive::post;
use super::recovery::run;
use crate::support::{Cluster, assert_contains_all};

fn read(cluster: &Cluster, path: &str) -> Value {
    cluster.active().get(path, &cluster.root).json()["data"].take()
}

fn run_all(cluster: &Cluster, lines: &[&str]) {
    lines.iter().for_each(|line| drop(run(cluster, 0, line)));
}

#[test]
fn a_restore_removes_what_an_intruder_has_added() {
    let cluster = Cluster::start_ready(1);
    let (schedule, folder) = ("sys/storage/raft/snapshot-auto/config/daily", cluster.folder.path().join("backup"));
    let body = json!({ "interval": "24h", "storage_type": "local", "path_prefix": folder, "local_max_space": 0 });
    post(&cluster, schedule, &body).ok();
    run(&cluster, 0, "audit enable -path=own file file_path=discard");
    let (snapshot, before) = (save_snapshot(&cluster), [read(&cluster, "sys/audit"), read(&cluster, schedule)]);
    let leak = format!("audit enable -path=leak file file_path={} log_raw=true", folder.join("leak").display());
    run_all(&cluster, &["audit disable own", &leak, &format!("delete {schedule}")]);
    for flag in ["-dry-run ", ""] {
        let said = run(&cluster, 0, &format!("operator raft snapshot restore {flag}{}", snapshot.display()));
        assert_contains_all(&said, &["sys/audit/leak/", "sys/audit/own/", schedule, "operator rollback"]);
    }
    assert_eq!([read(&cluster, "sys/audit"), read(&cluster, schedule)], before);
}

#[test]
fn the_backup_decides_the_default_issuer_and_an_undo_removes_it_again() {
    let cluster = Cluster::start_ready(1);
    let create = [
        "write pki/root/generate/internal common_name=ca key_type=ec issuer_name=ca",
        "write ssh/config/ca key_type=ed25519",
    ];
    let trusted = || ["pki/issuer/default", "pki/issuer/ca", "ssh/config/ca"].map(|path| read(&cluster, path));
    run_all(&cluster, &["secrets enable pki", "secrets enable ssh"]);
    run_all(&cluster, &create);
    let (snapshot, past) = (save_snapshot(&cluster), trusted());
    run_all(&cluster, &["delete pki/root", "delete ssh/config/ca"]);
    run_all(&cluster, &create);
    let (present, issuers) = (trusted(), read(&cluster, "pki/issuers?list=true"));
    assert!(past.iter().all(Value::is_object) && past != present);

    for command in ["rollback -to=", "raft snapshot restore "] {
        let said = run(&cluster, 0, &format!("operator {command}{}", snapshot.display()));
        assert_contains_all(&said, &["default issuer", "pki/issuer/", "ssh/issuer/"]);
        assert_eq!(trusted(), past, "{command}");
        assert_contains_all(&run(&cluster, 0, "operator rollback -undo"), &["pki/issuer/"]);
        assert!(trusted() == present && read(&cluster, "pki/issuers?list=true") == issuers, "{command}");
    }
}

#[test]
fn a_rollback_refuses_replaced_credentials_and_names_their_owners() {
    let cluster = Cluster::start_ready(1);
    run_all(
        &cluster,
        &[
            "auth enable userpass",
            "auth enable approle",
            "write auth/userpass/users/ann password=own policies=admin",
            "write -f auth/approle/role/shop",
            "write auth/approle/role/shop/custom-secret-id secret_id=first",
            "kv put secret/destroyed v=1",
        ],
    );
    let rollback = format!("operator rollback -to={}", save_snapshot(&cluster).display());
    run_all(
        &cluster,
        &[
            "write auth/userpass/users/ann password=stranger policies=none",
            "write auth/approle/role/shop/secret-id/destroy secret_id=first",
            "kv metadata delete secret/destroyed",
        ],
    );
    let preview = run(&cluster, 0, &format!("{rollback} -dry-run"));
    assert_contains_all(&preview, &["Would come back:\n  secrets (1)\n    secret/destroyed"]);
    for said in [preview, run(&cluster, 0, &rollback)] {
        assert_contains_all(&said, &["auth/userpass/users/ann", "auth/approle/role/shop/secret-id"]);
    }
    let log_in = |password: &str| post(&cluster, "auth/userpass/login/ann", &json!({ "password": password }));
    assert_eq!(["own", "stranger"].map(|password| log_in(password).status), [400; 2]);
    run(&cluster, 0, "write auth/userpass/users/ann/password password=new");
    assert_eq!(log_in("new").ok()["auth"]["policies"], json!(["admin", "default"]));
}

#[test]
fn a_dry_run_says_that_a_rollback_would_lock_its_caller_out() {
    let mut cluster = Cluster::start_ready(1);
    let root = cluster.root.clone();
    let allow = |cluster: &Cluster, path: &str| {
        let policy =
            format!(r#"path "{path}" {{ capabilities = ["create", "read", "update", "delete", "list", "sudo"] }}"#);
        cluster.active().http("POST", "sys/policies/acl/operator", &root, &json!({ "policy": policy })).ok();
    };
    cluster.root =
        post(&cluster, "auth/token/create", &json!({ "policies": ["operator"] })).ok()["auth"]["client_token"]
            .as_str()
            .expect("a token")
            .into();
    for (path, locks_out) in [("sys/storage/raft/snapshot", true), ("sys/storage/raft/rollback", true), ("*", false)] {
        allow(&cluster, path);
        let operator = std::mem::replace(&mut cluster.root, root.clone());
        let snapshot = save_snapshot(&cluster);
        cluster.root = operator;
        allow(&cluster, "*");
        let said = run(&cluster, 0, &format!("operator rollback -dry-run -to={}", snapshot.display()));
        assert_eq!(said.contains("locks you out"), locks_out, "{said}");
    }
}

#[test]
fn replaced_second_factors_and_client_secrets_stay_refused() {
    let cluster = Cluster::start_ready(1);
    let write = |path: &str, body: &Value| post(&cluster, &format!("identity/{path}"), body).ok()["data"].take();
    let method = write("mfa/method/totp", &json!({ "issuer": "shop" }))["method_id"].take();
    let factor = json!({ "method_id": method, "entity_id": write("entity", &json!({}))["id"] });
    let enrolls = || write("mfa/method/totp/admin-generate", &factor)["url"].is_string();
    assert!(enrolls() && !enrolls());
    let clients = ["replaced", "deleted"].map(|name| format!("identity/oidc/client/{name}"));
    clients.iter().for_each(|path| drop(run(&cluster, 0, &format!("write -f {path}"))));
    let snapshot = save_snapshot(&cluster);
    write("mfa/method/totp/admin-destroy", &factor);
    clients.iter().for_each(|path| drop(run(&cluster, 0, &format!("delete {path}"))));
    run(&cluster, 0, &format!("write -f {}", clients[0]));
    let present = read(&cluster, &clients[0]);

    run(&cluster, 0, &format!("operator rollback -to={}", snapshot.display()));
    assert!(enrolls(), "the destroyed secret has returned");
    assert!(clients.iter().all(|path| read(&cluster, path).is_null()));
    run(&cluster, 0, "operator rollback -undo");
    assert_eq!(clients.map(|path| read(&cluster, &path)), [present, Value::Null]);
}
