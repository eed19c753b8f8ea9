//! A rollback restores no trust in a second factor, a client secret or a CA that an operator has replaced.

use serde_json::{Value, json};

use super::copies::save_snapshot;
use super::log_archive::post;
use super::recovery::run;
use crate::support::{Cluster, assert_contains_all};

fn read(cluster: &Cluster, path: &str) -> Value {
    cluster.active().get(path, &cluster.root).json()["data"].take()
}

#[test]
fn replaced_issuers_stay_the_default() {
    let cluster = Cluster::start_ready(1);
    let create = || {
        run(&cluster, 0, "write pki/root/generate/internal common_name=ca key_type=ec issuer_name=ca");
        run(&cluster, 0, "write ssh/config/ca key_type=ed25519");
    };
    let trusted = || ["pki/issuer/default", "pki/issuer/ca", "ssh/config/ca"].map(|path| read(&cluster, path));
    run(&cluster, 0, "secrets enable pki");
    run(&cluster, 0, "secrets enable ssh");
    create();
    let snapshot = save_snapshot(&cluster);
    run(&cluster, 0, "delete pki/root");
    run(&cluster, 0, "delete ssh/config/ca");
    create();
    let present = trusted();
    let said = run(&cluster, 0, &format!("operator rollback -to={}", snapshot.display()));
    assert_contains_all(&said, &["deleted issuers return", "pki/issuer/", "ssh/issuer/"]);
    assert!(present.iter().all(Value::is_object) && trusted() == present);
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
    assert_eq!(read(&cluster, &clients[0]), present);
    assert_eq!(cluster.active().get(&clients[1], &cluster.root).status, 404);
}
