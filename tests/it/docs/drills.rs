//! Runs the drills of `deploy/drills/` as an operator does on a staging cluster: real processes, TLS, and auto-unseal
//! with a KMS (`moto`).

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::support::cloud::Moto;
use crate::support::tls::TestCa;
use crate::support::{Bao, Cluster, ExtraConfig, poll_until};

/// Three nodes that shell functions start and stop, as in `deploy/drills/example.conf`.
struct Staging {
    cluster: Cluster,
    token: String,
    ca: PathBuf,
    _moto: Option<Moto>,
}

/// Functions that the drills call. Each node is a folder on this machine.
const FUNCTIONS: &str = r#"
NODES="vault-1 vault-2 vault-3"
DATA=data
CONFIG=vault.hcl
SIGNED='Authorization: AWS4-HMAC-SHA256 Credential=test/20260101/eu-west-1/kms/aws4_request, SignedHeaders=host, Signature=0'
on() { (cd "$STAGING/$1" && bash -s); }
start() { on "$1" <<<'nohup ./vault server -config=vault.hcl >>output 2>&1 </dev/null & echo $! >pid'; }
# Only the last thread of a process releases its locks.
stop() { on "$1" <<<'kill "$(cat pid)"; while grep -qs "^State:.[^ZX]" "/proc/$(cat pid)"/task/*/status; do sleep 0.1; done; rm pid'; }
unseal() { :; }
program() { local node=$1; shift; (cd "$STAGING/$node" && vault "$@"); }
install() { on "$1" <<<'ln -sfn ../new-version vault'; }
put_back() { on "$1" <<<'ln -sfn ../old-version vault'; }
said() { on "$1" <<<'tail -n 1000 output'; }
put_away() { curl -sSf -X PUT "$KMS/backups" && curl -sSf -T "$1" "$KMS/backups/latest.snap"; }
fetch_back() { curl -sSf -H "${SIGNED/kms/s3}" -o "$1" "$KMS/backups/latest.snap"; }
use_new_key() { on "$1" <<<"sed -i 's|$OLD_KEY|$NEW_KEY|' vault.hcl && kill -HUP \$(cat pid)"; }
lose_old_key() {
    curl -sSf "$KMS" -H 'Content-Type: application/x-amz-json-1.1' -H 'X-Amz-Target: TrentService.DisableKey' \
        -H "$SIGNED" \
        -d "{\"KeyId\": \"$OLD_KEY\"}"
}
"#;

/// The function `unseal` for nodes with a single unseal share. A node with an empty disk must first contact the
/// cluster.
const BY_SHARE: &str = r#"
unseal() { within 60 "$1 is unsealed" opened "$1"; }
opened() {
    at "$1" operator unseal "$(cat "$STAGING/share")"
    [[ $(health "$1") == @(200|429) ]]
}
"#;

impl Staging {
    /// Creates nodes with auto-unseal.
    fn formed() -> Staging {
        let mut cluster = Cluster::prepare(3, &ExtraConfig::default());
        let moto = Moto::start(cluster.ports.next(), cluster.folder.path());
        let (old, new, kms) = (moto.create_key(), moto.create_key(), format!("http://127.0.0.1:{}", moto.port));
        let seal = format!(
            "seal \"awskms\" {{\n  region = \"eu-west-1\"\n  kms_key_id = \"{old}\"\n  endpoint = \"{kms}\"\n  access_key = \
             \"test\"\n  secret_key = \"test\"\n}}\n"
        );
        let facts = format!("KMS={kms}\nOLD_KEY={old}\nNEW_KEY={new}\n");
        let mut staging = Staging::prepared(cluster, env!("CARGO_BIN_EXE_holdfast"), &seal, &(facts + FUNCTIONS));
        staging._moto = Some(moto);
        staging.begin("-recovery-shares=1 -recovery-threshold=1");
        staging
    }

    /// Creates nodes that run the program `old` and have a Shamir seal.
    fn of_release(old: &str) -> Staging {
        let cluster = Cluster::prepare(3, &ExtraConfig::default());
        let mut staging = Staging::prepared(cluster, old, "", &(FUNCTIONS.to_string() + BY_SHARE));
        let made = staging.begin("-key-shares=1 -key-threshold=1");
        let share = made["unseal_keys_b64"][0].as_str().expect("a share");
        std::fs::write(staging.cluster.folder.path().join("share"), share).expect("a file");
        staging.run(&[". \"${0%/*}/lib.sh\"; for node in $NODES; do unseal $node; done", &drill("lib.sh")]);
        staging
    }

    /// Creates nodes without starting them.
    fn prepared(mut cluster: Cluster, old: &str, seal: &str, facts: &str) -> Staging {
        let folder = cluster.folder.path().to_path_buf();
        let ca = TestCa::new("staging CA").write_files(&folder.join("tls"), "vault");
        let mut addresses = String::new();
        for node in &mut cluster.nodes {
            let tls = folder.join("tls").display().to_string();
            let text = std::fs::read_to_string(node.config_path()).expect("a file");
            let text = text
                .replace("http://", "https://")
                .replace(
                    "tls_disable     = true",
                    &format!("tls_cert_file = \"{tls}/vault.crt\"\n  tls_key_file = \"{tls}/vault.key\""),
                )
                .replace("\" }", &format!("\"\n    leader_ca_cert_file = \"{tls}/ca.crt\"\n  }}"));
            std::fs::write(node.config_path(), text + seal).expect("a file");
            std::os::unix::fs::symlink("../old-version", node.folder.join("vault")).expect("a link");
            node.ca = Some(ca.clone());
            addresses += &format!("{}) echo {};; ", node.name, node.address());
        }
        let new = env!("CARGO_BIN_EXE_holdfast");
        for (name, program) in [("old-version", old), ("new-version", new), ("vault", new)] {
            std::os::unix::fs::symlink(program, folder.join(name)).expect("a link");
        }
        let address = format!("address() {{ case $1 in {addresses}esac; }}\n");
        let text = format!("STAGING={}\n{address}{facts}", folder.display());
        std::fs::write(folder.join("staging.conf"), text).expect("a file");
        Staging { cluster, token: String::new(), ca, _moto: None }
    }

    /// Starts and initialises the nodes. Returns the output of `operator init`.
    fn begin(&mut self, shares: &str) -> Value {
        self.run(&[". \"$DRILL\"; for node in $NODES; do start $node; done"]);
        let first = self.client(0);
        poll_until("the first node answers", 30, || (first.run("status").code == 2).then_some(()));
        let made = first.run(&format!("operator init -format=json {shares}")).json();
        self.token = made["root_token"].as_str().expect("a token").to_string();
        made
    }

    fn client(&self, node: usize) -> Bao {
        self.cluster.nodes[node].bao().token(&self.token)
    }

    /// Runs bash with these arguments after `-c`, as an operator would, and prints its output.
    #[track_caller]
    fn run(&self, arguments: &[&str]) {
        let folder = self.cluster.folder.path();
        let said = folder.join("said");
        let output = std::fs::File::create(&said).expect("a file");
        let status = Command::new("bash")
            .arg("-c")
            .args(arguments)
            .env_clear()
            .env("PATH", format!("{}:/usr/bin:/bin", folder.display()))
            .env("HOME", folder)
            .env("DRILL", folder.join("staging.conf"))
            .env("VAULT_TOKEN", &self.token)
            .env("VAULT_CACERT", &self.ca)
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .stdin(Stdio::null())
            .stdout(output.try_clone().expect("a file"))
            .stderr(output)
            .status()
            .expect("bash is there");
        println!("{}", std::fs::read_to_string(said).unwrap_or_default());
        assert!(status.success(), "{arguments:?} failed");
    }

    #[track_caller]
    fn drill(&self, name: &str, argument: &str) {
        poll_until("a node is active", 60, || (self.client(0).run("operator raft list-peers").code == 0).then_some(()));
        self.run(&["exec \"$0\" $1", &drill(name), argument]);
    }
}

/// Returns the path of a file of the drills.
fn drill(name: &str) -> String {
    crate::support::root().join("deploy/drills").join(name).display().to_string()
}

impl Drop for Staging {
    fn drop(&mut self) {
        for node in &self.cluster.nodes {
            let pid = std::fs::read_to_string(node.folder.join("pid")).ok().and_then(|pid| pid.trim().parse().ok());
            if let Some(pid) = pid.and_then(Pid::from_raw) {
                let _ = kill_process(pid, Signal::KILL);
            }
        }
    }
}

#[test]
fn one_node_is_lost() {
    needs!("bao", "curl", "jq", "moto_server");
    Staging::formed().drill("node-lost", "");
}

#[test]
fn the_quorum_is_lost_and_one_node_continues() {
    needs!("bao", "curl", "jq", "moto_server");
    Staging::formed().drill("quorum-lost", "recover");
}

#[test]
fn the_quorum_is_lost_and_a_snapshot_is_restored() {
    needs!("bao", "curl", "jq", "moto_server");
    Staging::formed().drill("quorum-lost", "snapshot");
}

#[test]
fn everything_is_lost_but_a_snapshot() {
    needs!("bao", "curl", "jq", "moto_server");
    Staging::formed().drill("all-lost", "");
}

#[test]
fn the_key_that_unseals_is_lost() {
    needs!("bao", "curl", "jq", "moto_server");
    Staging::formed().drill("kms-lost", "");
}

#[test]
fn a_site_is_lost() {
    needs!("bao", "curl", "jq", "moto_server");
    let (first, second) = (Staging::formed(), Staging::formed());
    // The drill knows the second site's nodes as dr-1 to dr-3.
    let (folder, mut addresses) = (first.cluster.folder.path(), String::new());
    for (name, site) in [("vault", &first), ("dr", &second)] {
        for (number, node) in (1..).zip(&site.cluster.nodes) {
            addresses += &format!("{name}-{number}) echo {};; ", node.address());
        }
    }
    let facts = format!(
        "SECOND_SITE='dr-1 dr-2 dr-3'\nsecond_token() {{ echo {}; }}\naddress() {{ case $1 in {addresses}esac; }}\n",
        second.token
    );
    let append = |file: &Path, text: &str| {
        std::fs::write(file, std::fs::read_to_string(file).expect("a file") + text).expect("a file");
    };
    append(&folder.join("staging.conf"), &facts);
    append(&first.ca, &std::fs::read_to_string(&second.ca).expect("a file"));
    first.drill("site-lost", "");
}

#[test]
fn a_new_version_is_installed() {
    needs!("bao", "curl", "jq", "moto_server");
    Staging::formed().drill("upgrade", "");
}

#[test]
#[ignore = "needs the program of the previous release: `ci/upgrade` builds it"]
fn a_cluster_of_the_previous_release_is_upgraded_under_load() {
    needs!("bao", "curl", "jq");
    let old = std::env::var("HOLDFAST_OLD_PROGRAM").expect("HOLDFAST_OLD_PROGRAM names a program of the release");
    Staging::of_release(&old).drill("mixed-versions", &holdfast_raft::version::KNOWN.to_string());
}
