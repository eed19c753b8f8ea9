//! The seal `pkcs11` with SoftHSM.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;

use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    SEAL, all_open, change_seal, failing_init, init, is_open, opened_by, restart_all, rewrite, seal_of, started,
};
use crate::support::cluster::kv2_mount_body;
use crate::support::{Cluster, Node, assert_contains_all, poll_until, programs, tested_program};

/// The library in Debian's package.
const LIBRARY: &str = "/usr/lib/softhsm/libsofthsm2.so";

const PIN: &str = "pin-of-the-test";

/// A token with the label `vault` in a folder of its own. The file `pin` there has its PIN.
struct SoftHsm(TempDir);

impl SoftHsm {
    fn new() -> SoftHsm {
        let hsm = SoftHsm(tempfile::Builder::new().prefix("holdfast-it-").tempdir().expect("a folder"));
        std::fs::create_dir(hsm.path("tokens")).expect("a folder");
        let settings = format!("directories.tokendir = {}\nlog.level = ERROR\n", hsm.path("tokens").display());
        std::fs::write(hsm.path("softhsm2.conf"), settings).expect("a file");
        hsm.write_pin(PIN);
        hsm.create_token(PIN);
        hsm
    }

    fn create_token(&self, pin: &str) {
        self.run_tool(&format!("--init-token --free --label vault --so-pin officer --pin {pin}"));
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Replaces the file in one step, so that no server reads half of it.
    fn write_pin(&self, pin: &str) {
        std::fs::write(self.path("new-pin"), format!("{pin}\n")).expect("a file");
        std::fs::rename(self.path("new-pin"), self.path("pin")).expect("a file");
    }

    #[track_caller]
    fn run_tool(&self, line: &str) {
        let mut command = Command::new(programs::find("softhsm2-util").expect("it is installed"));
        command.env("SOFTHSM2_CONF", self.path("softhsm2.conf")).current_dir(self.0.path());
        let output = command.args(line.split(' ')).output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
    }

    fn import_aes_key(&self, label: &str, id: u8) {
        std::fs::write(self.path("aes.key"), [id; 32]).expect("a file");
        self.run_tool(&format!("--import aes.key --aes --token vault --pin {PIN} --label {label} --id {id:02x}"));
    }

    /// Returns the folder of the token.
    fn token_folder(&self) -> PathBuf {
        let mut folders = std::fs::read_dir(self.path("tokens")).expect("a folder");
        folders.next().expect("a token").expect("an entry").path()
    }

    fn stanza(&self, lines: &str) -> String {
        let pin = self.path("pin");
        format!(
            "seal \"pkcs11\" {{\n  lib = \"{LIBRARY}\"\n  token_label = \"vault\"\n  pin = \"file://{}\"\n  {lines}\n}}\n",
            pin.display()
        )
    }

    fn start(&self, count: usize, top: &str) -> Cluster {
        started(count, top, &[("SOFTHSM2_CONF", &self.path("softhsm2.conf").display().to_string())])
    }

    fn diagnose(&self, node: &Node) -> String {
        let mut command = Command::new(tested_program());
        command.env_clear().env("SOFTHSM2_CONF", self.path("softhsm2.conf"));
        command.args(["operator", "diagnose", "-skip=limits,disk,storage,listen,peers,sites"]);
        let output = command.arg(format!("-config={}", node.config_path().display())).output().expect("it runs");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }
}

/// Waits until the status of the seals contains a text.
#[track_caller]
fn wait_for_backend(node: &Node, part: &str) {
    let status = || node.get("sys/seal-backend-status", "").text();
    poll_until(&format!("the seals report {part}"), 60, || status().contains(part).then_some(()));
}

/// Waits until a sealed node reports this reason, and returns the remedy.
#[track_caller]
fn wait_for_failure(node: &Node, reason: &str) -> Value {
    poll_until(&format!("{} reports {reason:?}", node.name), 60, || {
        let mut status = node.get("sys/seal-status", "").json();
        let is_reported = status["unseal_error"].as_str().is_some_and(|error| error.contains(reason));
        is_reported.then(|| status["unseal_remedy"].take())
    })
}

#[test]
fn a_cluster_moves_from_shares_to_the_hsm_and_back() {
    needs!("softhsm2-util");
    let hsm = SoftHsm::new();
    hsm.import_aes_key("seal", 1);
    let mut cluster = hsm.start(3, "# no seal\n");
    cluster.init(3, 2);
    cluster.unseal_all();
    cluster.wait_for_voters(3);
    cluster.active().http("POST", "sys/mounts/secret", &cluster.root, &kv2_mount_body()).ok();
    assert!(cluster.put(cluster.active_index(), "app", "kept"));
    let migrate = |cluster: &Cluster, node: &Node| {
        poll_until("the change is known", 30, || seal_of(node).1.then_some(()));
        for share in &cluster.shares[..2] {
            node.http("PUT", "sys/unseal", "", &json!({ "key": share, "migrate": true })).ok();
        }
    };

    let stanza = hsm.stanza("key_label = \"seal\"");
    rewrite(&cluster, "# no seal\n", &stanza);
    restart_all(&mut cluster);
    migrate(&cluster, &cluster.nodes[0]);
    cluster.nodes.iter().for_each(|node| opened_by(node, "pkcs11"));
    restart_all(&mut cluster);
    all_open(&cluster);
    assert_eq!(cluster.read(cluster.active_index(), "app").as_deref(), Some("kept"));

    let disabled = hsm.stanza("key_label = \"seal\"\n  disabled = true");
    rewrite(&cluster, &stanza, &disabled);
    restart_all(&mut cluster);
    migrate(&cluster, &cluster.nodes[0]);
    cluster.nodes.iter().for_each(|node| {
        poll_until("the shares seal the cluster", 60, || (seal_of(node).0 == "shamir").then_some(()));
    });
    rewrite(&cluster, &disabled, "");
    restart_all(&mut cluster);
    cluster.unseal_all();
    assert_eq!(cluster.read(cluster.active_index(), "app").as_deref(), Some("kept"));
}

#[test]
fn nodes_join_and_restart_with_an_rsa_key() {
    needs!("softhsm2-util");
    let hsm = SoftHsm::new();
    std::fs::write(hsm.path("rsa.pem"), include_str!("../../fixtures/rsa-2560.pem")).expect("a file");
    hsm.run_tool(&format!("--import rsa.pem --token vault --pin {PIN} --label seal --id 01"));
    let mut cluster = hsm.start(2, &hsm.stanza("key_label = \"seal\""));
    // SoftHSM has OAEP only with SHA-1.
    assert_contains_all(&failing_init(&cluster.nodes[0]), &["an rsa_oaep_hash that the HSM supports"]);
    rewrite(&cluster, "key_label", "rsa_oaep_hash = \"sha1\"\n  key_label");
    restart_all(&mut cluster);
    init(&mut cluster);
    restart_all(&mut cluster);
    all_open(&cluster);

    // Now the HSM encrypts too.
    rewrite(&cluster, "key_label", "disable_software_encryption = true\n  key_label");
    assert_contains_all(&hsm.diagnose(&cluster.nodes[0]), &["can encrypt and decrypt with rsa-oaep-sha1:seal:"]);
}

#[test]
fn generated_keys_replace_each_other() {
    needs!("softhsm2-util");
    let hsm = SoftHsm::new();
    let landlock = format!("landlock = true\nlandlock_paths = [{:?}]\n", hsm.path("tokens"));
    let mut cluster = hsm.start(1, &(hsm.stanza("key_label = \"first\"") + &landlock));
    assert_contains_all(&failing_init(&cluster.nodes[0]), &["the token has no key", "first"]);
    rewrite(&cluster, "key_label", "generate_key = true\n  key_label");
    restart_all(&mut cluster);
    for _ in 0..2 {
        assert_contains_all(&hsm.diagnose(&cluster.nodes[0]), &["has no key yet"]);
    }
    init(&mut cluster);
    wait_for_backend(&cluster.nodes[0], "aes-gcm:first:");

    // The node starts with the old key, which the stanza no longer names.
    rewrite(&cluster, "\"first\"", "\"second\"\n  key_id = \"0x02\"\n  mechanism = 0x0009\n  rsa_oaep_hash = \"sha1\"");
    restart_all(&mut cluster);
    cluster.nodes[0].wait_for_log(&["the token has no key", "second"]);
    change_seal(&cluster).ok();
    wait_for_backend(&cluster.nodes[0], "rsa-oaep-sha1:second:02");
    rewrite(&cluster, "generate_key = true", "");
    cluster.nodes[0].terminate();
    cluster.nodes[0].start();
    all_open(&cluster);
}

#[test]
fn nodes_agree_on_one_of_several_generated_keys() {
    needs!("softhsm2-util");
    let hsm = SoftHsm::new();
    let mut cluster = hsm.start(1, &hsm.stanza("key_label = \"seal\"\n  generate_key = true"));
    init(&mut cluster);
    let generated = format!("aes-gcm:seal:{}", hex::encode("hf-seal-"));
    wait_for_backend(&cluster.nodes[0], &generated);

    // This key stands for one that another node has generated at the same time.
    let id = hex::encode("hf-seal-\0\0\0\0\0\0\0\0");
    std::fs::write(hsm.path("aes.key"), [7; 32]).expect("a file");
    hsm.run_tool(&format!("--import aes.key --aes --token vault --pin {PIN} --label seal --id {id}"));
    rewrite(&cluster, "generate_key = true", "");
    restart_all(&mut cluster);
    wait_for_backend(&cluster.nodes[0], &format!("aes-gcm:seal:{id}"));
    restart_all(&mut cluster);
    all_open(&cluster);
}

#[test]
fn a_new_key_may_have_the_label_of_the_old_one() {
    needs!("softhsm2-util");
    let hsm = SoftHsm::new();
    hsm.import_aes_key("seal", 1);
    let mut cluster = hsm.start(1, &hsm.stanza("key_label = \"seal\""));
    init(&mut cluster);
    hsm.import_aes_key("seal", 2);
    assert_contains_all(&hsm.diagnose(&cluster.nodes[0]), &["the token has several keys \"seal\": add key_id"]);
    rewrite(&cluster, "key_label", "key_id = \"02\"\n  key_label");
    restart_all(&mut cluster);
    wait_for_backend(&cluster.nodes[0], "aes-gcm:seal:02");
}

#[test]
fn an_unsealed_node_replaces_a_lost_key_with_the_same_label() {
    needs!("softhsm2-util");
    let hsm = SoftHsm::new();
    hsm.import_aes_key("seal", 1);
    let mut cluster = hsm.start(1, &hsm.stanza("key_label = \"seal\""));
    init(&mut cluster);
    let replace_token = |id: u8| {
        std::fs::remove_dir_all(hsm.token_folder()).expect("a folder");
        hsm.create_token(PIN);
        hsm.import_aes_key("seal", id);
    };
    replace_token(2);
    cluster.nodes[0].signal(Signal::HUP);
    poll_until("the advice", 60, || cluster.nodes[0].log().contains("operator change-seal").then_some(()));
    change_seal(&cluster).ok();
    restart_all(&mut cluster);
    all_open(&cluster);

    // A sealed node can only report the wrong key.
    cluster.nodes[0].kill();
    replace_token(3);
    cluster.nodes[0].start();
    assert_eq!(wait_for_failure(&cluster.nodes[0], "has not encrypted the seal key"), "configuration");
}

#[test]
fn a_node_does_not_join_by_another_key_of_its_token() {
    needs!("softhsm2-util");
    let hsm = SoftHsm::new();
    hsm.import_aes_key("first", 1);
    hsm.import_aes_key("second", 2);
    let mut cluster = hsm.start(2, &hsm.stanza("key_label = \"first\""));
    rewrite(&cluster, "\"first\"", "\"second\"");
    cluster.nodes[1].kill();
    cluster.nodes[1].start();
    let made =
        cluster.nodes[0].http("PUT", "sys/init", "", &json!({ "recovery_shares": 0, "recovery_threshold": 0 })).ok();
    cluster.root = made["root_token"].as_str().expect("a token").into();
    assert_eq!(wait_for_failure(&cluster.nodes[1], "joins only with the key of its own stanza"), "configuration");

    // The node joins when the cluster has moved to its key.
    super::reload(&cluster.nodes[..1]);
    change_seal(&cluster).ok();
    all_open(&cluster);
}

#[test]
fn a_token_that_vanishes_is_an_outage() {
    needs!("softhsm2-util");
    let hsm = SoftHsm::new();
    hsm.import_aes_key("seal", 1);
    let checks = "health_check_interval = \"1s\"\n  health_check_interval_unhealthy = \"1s\"";
    let mut cluster = hsm.start(1, &hsm.stanza(&format!("key_label = \"seal\"\n  {checks}")));
    init(&mut cluster);
    let (token, away) = (hsm.token_folder(), hsm.path("unplugged"));

    // An unsealed node continues to serve.
    std::fs::rename(&token, &away).expect("a folder");
    wait_for_backend(&cluster.nodes[0], "\"healthy\":false");
    assert!(cluster.put(0, "app", "kept"));
    std::fs::rename(&away, &token).expect("a folder");
    poll_until("the seal works again", 60, || cluster.nodes[0].log().contains("seal: works again").then_some(()));

    // A node that starts waits for the token.
    std::fs::rename(&token, &away).expect("a folder");
    restart_all(&mut cluster);
    assert_eq!(wait_for_failure(&cluster.nodes[0], "the HSM has no token with the label \"vault\""), "passing");
    std::fs::rename(&away, &token).expect("a folder");
    all_open(&cluster);
    assert_eq!(cluster.read(0, "app").as_deref(), Some("kept"));
}

#[test]
fn a_library_that_hangs_blocks_neither_requests_nor_the_next_seal() {
    needs!("softhsm2-util");
    let hsm = SoftHsm::new();
    hsm.import_aes_key("seal", 1);
    let second = SEAL.replacen("{\n", "{\n  priority = 2\n", 1);
    let mut cluster = hsm.start(1, &(hsm.stanza("key_label = \"seal\"\n  priority = 1") + &second));
    init(&mut cluster);
    cluster.nodes[0].kill();

    // SoftHSM waits for this lock before it reads the token.
    let lock = File::options().write(true).open(hsm.token_folder().join("token.object")).expect("a file");
    fcntl_lock(&lock, FlockOperation::LockExclusive).expect("a lock");
    cluster.nodes[0].start();
    assert!(!is_open(&cluster.nodes[0]));
    all_open(&cluster);
    wait_for_backend(&cluster.nodes[0], "\"healthy\":false");
    assert!(cluster.put(0, "app", "kept"));
    cluster.nodes[0].terminate();

    // Without the other seal, the node unseals when the library answers again.
    rewrite(&cluster, &second, "");
    cluster.nodes[0].start();
    assert_eq!(wait_for_failure(&cluster.nodes[0], "the HSM did not answer within"), "passing");
    drop(lock);
    all_open(&cluster);
}

#[test]
fn a_refused_pin_is_not_repeated_and_never_shown() {
    needs!("softhsm2-util");
    let hsm = SoftHsm::new();
    let mut cluster = hsm.start(1, &hsm.stanza("key_label = \"seal\""));
    let node = &cluster.nodes[0];

    // The token gets the refused PIN later. Only a node that sends it again would notice that.
    hsm.write_pin("later-pin-of-the-test");
    assert_contains_all(&failing_init(node), &["the HSM has refused the PIN"]);
    std::fs::remove_dir_all(hsm.token_folder()).expect("a folder");
    hsm.create_token("later-pin-of-the-test");
    assert_contains_all(&failing_init(node), &["the HSM has refused the PIN"]);
    // The rotation of logs sends this signal without an operator. The second reload begins when the first has ended.
    for count in 1..=2 {
        node.signal(Signal::HUP);
        poll_until("the node reloads", 30, || (node.log().matches("reload triggered").count() == count).then_some(()));
    }
    assert_contains_all(&failing_init(node), &["the HSM has refused the PIN"]);
    restart_all(&mut cluster);
    assert_contains_all(&failing_init(&cluster.nodes[0]), &["the token has no key"]);

    rewrite(&cluster, "key_label", "generate_key = true\n  key_label");
    rewrite(&cluster, &format!("file://{}", hsm.path("pin").display()), "later-pin-of-the-test");
    restart_all(&mut cluster);
    init(&mut cluster);
    let node = &cluster.nodes[0];
    let shown = node.get("sys/config/state/sanitized", &cluster.root).ok().to_string();
    assert_contains_all(&shown, &["pkcs11"]);
    for text in [shown, node.log(), hsm.diagnose(node)] {
        assert!(!text.contains("pin-of-the-test"), "{text}");
    }
}
