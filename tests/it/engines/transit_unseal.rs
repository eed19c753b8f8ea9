//! Our transit engine unseals an OpenBao server.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::json;

use super::{Running, file};
use crate::support::{Cluster, bao, call, poll_until};

/// Starts OpenBao with its output in the file `output`.
fn peer(home: &Path, settings: &str) -> Running {
    let output = File::options().create(true).append(true).open(home.join("output")).expect("a file");
    let mut command = Command::new(bao::binary());
    command
        .env_clear()
        .envs(crate::support::NO_METADATA)
        .env("PATH", "/usr/bin:/bin")
        .env("HOME", home)
        .current_dir(home)
        .stdin(Stdio::null());
    command.args(["server", &format!("-config={settings}")]);
    command.stdout(output.try_clone().expect("a file")).stderr(output);
    Running(command.spawn().expect("the peer starts"))
}

#[test]
fn openbao_is_unsealed_by_our_transit_engine() {
    needs!("bao");
    let mut cluster = Cluster::start_ready(1);
    let (port, beside) = (cluster.ports.next(), cluster.ports.next());
    let home = cluster.folder.path().join("peer");
    std::fs::create_dir_all(home.join("data")).expect("a folder");
    let (node, root) = (&cluster.nodes[0], &cluster.root);
    node.http("POST", "sys/mounts/transit", root, &json!({ "type": "transit" })).ok();
    node.http("POST", "transit/keys/unseal", root, &json!({})).ok();
    let rules = ["encrypt", "decrypt"]
        .map(|verb| format!("path \"transit/{verb}/unseal\" {{ capabilities = [\"update\"] }}\n"));
    node.http("PUT", "sys/policies/acl/unseal", root, &json!({ "policy": rules.concat() })).ok();
    let wish = json!({ "policies": ["unseal"], "period": "24h", "no_parent": true });
    let token = node.http("POST", "auth/token/create", root, &wish).ok()["auth"]["client_token"].clone();
    let settings = format!(
        "storage \"raft\" {{\n  path = \"{}/data\"\n  node_id = \"peer\"\n}}\n\
         listener \"tcp\" {{\n  address = \"127.0.0.1:{port}\"\n  cluster_address = \"127.0.0.1:{beside}\"\n  tls_disable = true\n}}\n\
         seal \"transit\" {{\n  address = \"{}\"\n  token = {token}\n  mount_path = \"transit/\"\n  key_name = \"unseal\"\n}}\n\
         api_addr = \"http://127.0.0.1:{port}\"\ncluster_addr = \"https://127.0.0.1:{beside}\"\ndisable_mlock = true\n",
        home.display(),
        node.address(),
    );
    let settings = file(&home, "peer.hcl", settings);
    let is_open =
        || call(port, "GET", "sys/seal-status", &[], b"").is_ok_and(|answer| answer.json()["sealed"] == false);

    let first = peer(&home, &settings);
    let wish = json!({ "recovery_shares": 1, "recovery_threshold": 1 }).to_string();
    poll_until("the peer is initialised", 60, || {
        call(port, "PUT", "sys/init", &[], wish.as_bytes()).ok().filter(|answer| answer.status == 200)
    });
    poll_until("OpenBao is unsealed", 60, || is_open().then_some(()));
    drop(first);
    // After a rotation, the new version of the key encrypts, and old ciphertext can still be decrypted.
    node.http("POST", "transit/keys/unseal/rotate", root, &json!({})).ok();
    let _second = peer(&home, &settings);
    poll_until("OpenBao unseals itself", 60, || is_open().then_some(()));
}
