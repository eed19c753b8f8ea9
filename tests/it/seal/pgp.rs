//! PGP-encrypted unseal shares and root tokens, which the real `gpg` decrypts.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{Cluster, ExtraConfig, Node, assert_contains_all};

/// A temporary keyring.
struct Gpg(TempDir);

impl Gpg {
    fn new() -> Gpg {
        Gpg(tempfile::Builder::new().prefix("hf-gpg-").tempdir().expect("a folder"))
    }

    /// Runs `gpg` without interactive questions.
    #[track_caller]
    fn run(&self, line: &str, input: &[u8]) -> Vec<u8> {
        let mut command = Command::new("gpg");
        command.env_clear().env("PATH", "/usr/bin:/bin").env("GNUPGHOME", self.0.path());
        command.args(["--batch", "--quiet", "--pinentry-mode", "loopback", "--passphrase", ""]);
        command.args(line.split(' ')).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("gpg is there: ci/setup");
        child.stdin.take().expect("a pipe").write_all(input).expect("written");
        let output = child.wait_with_output().expect("gpg ends");
        assert!(output.status.success(), "gpg {line}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    /// Creates a key with a subkey for encryption. Returns its fingerprint.
    fn make(&self, name: &str, primary: &str, subkey: &str) -> String {
        self.run(&format!("--quick-gen-key {name} {primary} sign never"), b"");
        let listed = self.run(&format!("--with-colons --list-keys {name}"), b"");
        let listed = String::from_utf8(listed).expect("text");
        let fingerprint = listed.lines().find_map(|line| line.strip_prefix("fpr:")).expect("a fingerprint");
        let fingerprint = fingerprint.trim_matches(':').to_lowercase();
        self.run(&format!("--quick-add-key {fingerprint} {subkey} encr never"), b"");
        fingerprint
    }

    /// Writes the output of a `gpg` export into a file.
    fn export(&self, line: &str, file: &str) -> PathBuf {
        let path = self.0.path().join(file);
        std::fs::write(&path, self.run(line, b"")).expect("a file");
        path
    }

    /// Decrypts a message in base64.
    #[track_caller]
    fn read(&self, message: &str) -> String {
        let message = STANDARD.decode(message).expect("base64");
        String::from_utf8(self.run("--decrypt", &message)).expect("text")
    }
}

impl Drop for Gpg {
    fn drop(&mut self) {
        // Ends the agent that `gpg` has started.
        let _ = Command::new("gpgconf").arg("--homedir").arg(self.0.path()).args(["--kill", "all"]).status();
    }
}

/// Runs our own client and returns its output.
#[track_caller]
fn vault(node: &Node, token: &str, line: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast"));
    command.env_clear().env("HOME", &node.folder).env("VAULT_ADDR", node.address()).env("VAULT_TOKEN", token);
    let output = command.args(line.split(' ')).stdin(Stdio::null()).output().expect("the client runs");
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

/// Returns the fingerprints and the messages in the output of `operator rekey`.
fn printed(text: &str) -> Vec<(String, String)> {
    let line = |line: &str| {
        let (fingerprint, message) = line.split_once(" fingerprint: ")?.1.split_once("; value: ")?;
        Some((fingerprint.to_string(), message.to_string()))
    };
    text.lines().filter_map(line).collect()
}

fn shown(path: &Path) -> String {
    path.display().to_string()
}

#[test]
fn encrypted_shares_can_be_decrypted_and_unseal() {
    needs!("bao", "gpg");
    let mut cluster = Cluster::start(1, &ExtraConfig::default());
    let gpg = Gpg::new();
    let ann = gpg.make("ann@example.com", "rsa2048", "rsa2048");
    let bob = gpg.make("bob@example.com", "ed25519", "cv25519");
    let armoured = shown(&gpg.export("--armor --export ann@example.com", "ann.asc"));
    let binary = shown(&gpg.export("--export bob@example.com", "bob.gpg"));
    let both = format!("-key-shares=2 -key-threshold=2 -pgp-keys={armoured},{binary}");

    // Init with our client.
    let made = vault(&cluster.nodes[0], "", &format!("operator init {both} -root-token-pgp-key={binary} -format=json"));
    let made: Value = serde_json::from_str(&made).expect("JSON");
    let share = |at: usize| gpg.read(made["unseal_keys_b64"][at].as_str().expect("a share"));
    let in_hex = made["unseal_keys_hex"][0].as_str().and_then(|hex| hex::decode(hex).ok()).expect("hex");
    assert_eq!(String::from_utf8(gpg.run("--decrypt", &in_hex)).expect("text"), share(0));
    cluster.shares = vec![share(0), share(1)];
    cluster.threshold = 2;
    cluster.root = gpg.read(made["root_token"].as_str().expect("a token"));
    cluster.unseal_all();
    cluster.active().get("auth/token/lookup-self", &cluster.root).ok();

    // A rekey with OpenBao's client. The server keeps a backup of the shares until it is deleted.
    let (bao, old) = (cluster.bao(0), cluster.shares.clone());
    let begun = bao.run(&format!("operator rekey -init {both} -backup -format=json")).json();
    assert_eq!(begun["pgp_fingerprints"], json!([&ann, &bob]));
    let nonce = begun["nonce"].as_str().expect("a nonce");
    bao.run(&format!("operator rekey -nonce={nonce} {}", old[0])).expect_success();
    let new = printed(bao.run(&format!("operator rekey -nonce={nonce} {}", old[1])).expect_success());
    assert_eq!(new.len(), 2);
    let kept = cluster.nodes[0].get("sys/rotate/root/backup", &cluster.root).ok();
    for (fingerprint, message) in &new {
        assert_eq!(kept["data"]["keys_base64"][fingerprint], json!([message]), "{kept}");
    }
    assert_contains_all(
        &vault(&cluster.nodes[0], &cluster.root, "operator rekey -backup-retrieve"),
        &["keys_base64", &new[0].1],
    );
    bao.run("operator rekey -backup-delete").expect_success();
    assert_eq!(cluster.nodes[0].get("sys/rekey/backup", &cluster.root).status, 400);
    cluster.shares = new.iter().map(|(_, message)| gpg.read(message)).collect();

    // Another rekey with our client and verification. The backup has the new shares at once, but they are valid only
    // after the verification.
    let (node, root) = (&cluster.nodes[0], &cluster.root);
    let begun = vault(node, root, &format!("operator rotate-keys -init {both} -backup -verify"));
    assert_contains_all(&begun, &["PGP Fingerprints", &ann, "Backup                   true"]);
    let status = |what: &str| node.get(&format!("sys/rotate/root/{what}"), root).ok();
    let nonce = status("init")["data"]["nonce"].as_str().expect("a nonce").to_string();
    vault(node, root, &format!("operator rotate-keys -nonce={nonce} {}", cluster.shares[0]));
    let new = printed(&vault(node, root, &format!("operator rotate-keys -nonce={nonce} {}", cluster.shares[1])));
    let kept = status("backup");
    assert_eq!(kept["data"]["keys_base64"][&new[1].0], json!([new[1].1]), "{kept}");
    let proof = status("verify")["data"]["nonce"].as_str().expect("a nonce").to_string();
    let shares: Vec<String> = new.iter().map(|(_, message)| gpg.read(message)).collect();
    for share in &shares {
        vault(node, root, &format!("operator rotate-keys -verify -nonce={proof} {share}"));
    }
    assert_eq!(status("backup")["data"], kept["data"]);
    node.http("PUT", "sys/seal", root, &json!({})).ok();
    cluster.shares = shares;
    cluster.unseal_all();

    // A root token.
    let node = cluster.active();
    let begun = vault(node, "", &format!("operator generate-root -init -pgp-key={armoured} -format=json"));
    let begun: Value = serde_json::from_str(&begun).expect("JSON");
    assert_eq!(begun["pgp_fingerprint"], ann);
    let nonce = begun["nonce"].as_str().expect("a nonce");
    let give = |share| vault(node, "", &format!("operator generate-root -nonce={nonce} -format=json {share}"));
    let [_, done] = [give(&cluster.shares[0]), give(&cluster.shares[1])];
    let done: Value = serde_json::from_str(&done).expect("JSON");
    let token = gpg.read(done["encoded_token"].as_str().expect("a token"));
    assert_eq!(node.get("auth/token/lookup-self", &token).ok()["data"]["policies"], json!(["root"]));
}

#[test]
fn an_unusable_key_is_refused_before_any_change() {
    let cluster = Cluster::start(1, &ExtraConfig::default());
    let keys: toml::Table = include_str!("../fixtures/pgp.toml").parse().expect("TOML");
    let init = |shares: Value, root: &str| {
        let body = json!({ "secret_shares": 2, "secret_threshold": 2, "pgp_keys": shares, "root_token_pgp_key": root });
        let answer = cluster.nodes[0].http("PUT", "sys/init", "", &body);
        assert_eq!(answer.status, 400, "{}", answer.status_and_body());
        assert_eq!(cluster.nodes[0].get("sys/init", "").ok()["initialized"], false);
        answer.text()
    };
    let (ann, expired) = (keys["ann"].as_str().expect("a key"), keys["expired"].as_str().expect("a key"));
    assert_contains_all(&init(json!([ann, expired]), ""), &["it has expired", "(PGP key 2 of 2)"]);
    assert_contains_all(&init(json!([ann]), ""), &["count mismatch"]);
    assert_contains_all(&init(json!([ann, ann]), "x"), &["illegal base64"]);
    assert_contains_all(&init(Value::Null, expired), &["it has expired"]);
}
