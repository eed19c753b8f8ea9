//! `migrate from-snapshot` with recorded snapshots: the old seal opens the new cluster, and old tokens get old answers.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::examples::{Example, arguments, findings, from_snapshot};
use crate::support::ports::Ports;
use crate::support::{Cluster, Node, assert_contains_all, cloud, poll_until};

/// Checks that the old recovery keys lift a seal.
fn assert_recovery_keys_work(example: &Example, mut cluster: Cluster) {
    cluster.nodes[0].http("PUT", "sys/seal", &cluster.root, &Value::Null).ok();
    poll_until("the node is sealed", 30, || (cluster.nodes[0].health() == 503).then_some(()));
    (cluster.shares, cluster.threshold) = (example.keys("recovery_keys"), 1);
    cluster.unseal_all();
}

fn status(node: &Node, token: &str) -> u16 {
    node.get("auth/token/lookup-self", token).status
}

/// Checks what the recorded requests cannot show, because it changes the tokens.
fn assert_tokens_live_on(example: &Example, node: &Node) {
    let (root, token) = (example.token("root"), |name| example.token(name));
    let post = |path: &str, token: &str, body: Value| node.http("POST", path, token, &body);
    assert_eq!(
        post("sys/wrapping/lookup", token("wrapping"), json!({})).ok()["data"]["creation_path"],
        "secret/data/app/db"
    );
    assert_eq!(post("sys/wrapping/unwrap", token("wrapping"), json!({})).ok()["data"]["data"]["password"], "v4");
    assert_eq!(post("sys/wrapping/unwrap", token("wrapping"), json!({})).status, 400);
    assert_eq!([0; 6].map(|_| status(node, token("five-uses"))), [200, 200, 200, 200, 200, 403]);
    for name in ["periodic", "by-role", "ann"] {
        assert_eq!(post("auth/token/renew-self", token(name), json!({})).ok()["auth"]["client_token"], token(name));
    }
    assert_eq!(status(node, token("web")), 403, "it has expired since the snapshot");

    post("auth/token/revoke", root, json!({ "token": token("parent") })).ok();
    post("auth/token/revoke-self", token("own-id"), json!({})).ok();
    assert_eq!(["parent", "child", "own-id", "orphan"].map(|name| status(node, token(name))), [403, 403, 403, 200]);

    assert_eq!(post("auth/token/revoke", root, json!({ "token": token("batch") })).status, 400);
    assert_eq!(status(node, token("batch")), 200);
    post("sys/rotate/batch-token-key", root, json!({})).ok();
    assert_eq!(["batch", "orphan"].map(|name| status(node, token(name))), [403, 200]);
}

#[test]
fn a_vault_with_shares() {
    let example = Example::load("vault-shamir");
    let (cluster, report) = example.take_over("");
    assert_eq!((&report["product"], &report["version"]), (&json!("Vault"), &json!("1.21.4")));
    assert_eq!(findings(&report, "left_out"), [""; 0]);
    let node = cluster.active();
    example.assert_old_answers(node, 89);
    let read = |path| node.get(path, &cluster.root).ok()["data"].take();
    let mount = read("sys/mounts/secret");
    assert_eq!(
        (&mount["uuid"], &mount["accessor"]),
        (&json!("bf6d5dc0-a9d0-fb0c-848a-61afd32321d2"), &json!("kv_12249142"))
    );
    assert_eq!(mount["config"]["audit_non_hmac_request_keys"], json!(["plain"]));
    assert_eq!(read("sys/config/cors")["allowed_origins"], json!(["*"]));
    assert_eq!(read("sys/config/auditing/request-headers")["headers"]["x-who"]["hmac"], true);
    assert_eq!(read("sys/config/ui/headers/X-Ui")["value"], "1");
    assert_eq!(read("sys/quotas/config")["rate_limit_exempt_paths"], json!(["sys/health"]));
    assert_eq!(read("sys/rotate/config")["interval"], "720h0m0s");
    assert_tokens_live_on(&example, node);
}

#[test]
fn an_openbao_with_shares() {
    let example = Example::load("openbao-shamir");
    let (cluster, report) = example.take_over("");
    assert_eq!((&report["product"], &report["version"]), (&json!("OpenBao"), &json!("2.7.2")));
    assert_eq!(findings(&report, "left_out"), [""; 0]);
    example.assert_old_answers(cluster.active(), 47);
    assert_tokens_live_on(&example, cluster.active());
}

#[test]
fn an_openbao_with_a_static_key() {
    let example = Example::load("openbao-static");
    let (id, key) = (&example.facts["static_key_id"], &example.facts["static_key"]);
    let (cluster, report) =
        example.take_over(&format!("seal \"static\" {{\n current_key_id = {id}\n current_key = {key}\n}}"));
    assert_eq!(findings(&report, "left_out"), [""; 0]);
    example.assert_old_answers(cluster.active(), 33);
    assert_recovery_keys_work(&example, cluster);
}

#[test]
fn an_openbao_with_a_transit_seal() {
    let (example, kms) = (Example::load("openbao-transit-seal"), Cluster::start_ready(1));
    kms.active().http("POST", "sys/mounts/transit", &kms.root, &json!({ "type": "transit" })).ok();
    let backup = json!({ "backup": example.facts["transit_key_backup"] });
    kms.active().http("POST", "transit/restore/unseal", &kms.root, &backup).ok();
    let (address, token) = (kms.active().address(), &kms.root);
    let (cluster, _) = example.take_over(&format!(
        "seal \"transit\" {{\n address = \"{address}\"\n token = \"{token}\"\n key_name = \"unseal\"\n mount_path = \"transit/\"\n}}"
    ));
    example.assert_old_answers(cluster.active(), 12);
    assert_recovery_keys_work(&example, cluster);
}

#[test]
fn a_vault_with_aws_kms() {
    const KEY: &str = "arn:aws:kms:us-east-1:123456789012:key/1ffa1256-6187-439c-93c2-9040c754442e";
    let (example, mut ports) = (Example::load("vault-awskms-seal"), Ports::reserve());
    let (port, data_keys) = (ports.next(), example.facts["data_keys"].clone());
    // A new ciphertext of this service is the context and the plaintext, and an old one has no context.
    cloud::serve(port, move |request| {
        let body = request.json();
        let (context, blob) = (&body["EncryptionContext"], body["CiphertextBlob"].as_str().unwrap_or_default());
        let new: Value = serde_json::from_slice(&STANDARD.decode(blob).unwrap_or_default()).unwrap_or_default();
        match request.header("x-amz-target") {
            "TrentService.Encrypt" => {
                let blob = STANDARD.encode(json!([context, body["Plaintext"]]).to_string());
                (200, json!({ "KeyId": KEY, "CiphertextBlob": blob }))
            }
            "TrentService.Decrypt" if context.is_null() && body["KeyId"] == KEY => {
                (200, json!({ "Plaintext": data_keys[blob] }))
            }
            "TrentService.Decrypt" if new[0] == *context => (200, json!({ "Plaintext": new[1] })),
            _ => (400, json!({ "__type": "InvalidCiphertextException" })),
        }
    });
    let (cluster, _) = example.take_over(&format!(
        "seal \"awskms\" {{\n region = \"us-east-1\"\n access_key = \"a\"\n secret_key = \"b\"\n kms_key_id = \"alias/vault\"\n \
         endpoint = \"http://127.0.0.1:{port}\"\n}}"
    ));
    example.assert_old_answers(cluster.active(), 12);
    assert_recovery_keys_work(&example, cluster);
}

#[test]
fn a_running_cluster_restores_the_result_and_its_second_site_knows_the_old_tokens() {
    let (example, mut first, second) =
        (Example::load("vault-shamir"), Cluster::start_ready(1), Cluster::start_ready(1));
    let restore = |file: &std::path::Path| {
        first.run_own_cli(0, &format!("operator raft snapshot restore -force {}", file.display()))
    };
    assert_contains_all(&restore(&example.file).1, &["holdfast migrate from-snapshot"]);
    let keys = example.keys("unseal_keys");
    let (code, text, errors) =
        from_snapshot(first.folder.path(), "", &arguments(&keys, &["-output=new.snap"], &example.file));
    assert_eq!(code, Some(0), "{errors}");
    assert_contains_all(
        &text,
        &["Snapshot of Vault 1.21.4", "tokens: ", "Left out: nothing", "max_lease_ttl", "server -restore=new.snap"],
    );
    let (code, text) = restore(&first.folder.path().join("new.snap"));
    assert_eq!(code, Some(0), "{text}");
    (first.shares, first.threshold, first.root) = (keys, 1, example.token("root").into());
    first.unseal_all();

    let post = |cluster: &Cluster, path: &str, token: &str, body: Value| {
        cluster.nodes[0].http("POST", path, token, &body).ok()
    };
    first.active();
    post(
        &first,
        "sys/policies/acl/promote",
        &first.root,
        json!({ "policy": r#"path "sys/*" { capabilities = ["update", "sudo"] }"# }),
    );
    let operator =
        post(&first, "auth/token/create-orphan", &first.root, json!({ "type": "batch", "policies": ["promote"] }));
    post(&first, "sys/replication/dr/primary/enable", &first.root, json!({}));
    let made = post(&first, "sys/replication/dr/primary/secondary-token", &first.root, json!({ "id": "second" }));
    post(&second, "sys/replication/dr/secondary/enable", &second.root, json!({ "token": made["wrap_info"]["token"] }));
    poll_until("the second site has the data", 60, || {
        let [own, theirs] =
            [&second, &first].map(|site| site.nodes[0].get("sys/replication/dr/status", "").json()["data"].take());
        (own["state"] == "stream-wals" && own["merkle_root"] == theirs["merkle_root"]).then_some(())
    });
    first.nodes[0].kill();
    let promote = json!({ "dr_operation_token": operator["auth"]["client_token"], "force": true });
    post(&second, "sys/replication/dr/secondary/promote", "", promote);
    for name in ["root", "child", "own-id", "batch"] {
        assert_eq!(
            second.active().get("secret/data/app/db", example.token(name)).ok()["data"]["data"]["password"],
            "v4"
        );
    }
}
