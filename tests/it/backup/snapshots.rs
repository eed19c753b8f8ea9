//! Saving, inspecting and restoring snapshots, and autopilot, with the stock client and our own.

use std::io::Read;

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use holdfast_base::archive::pairs::{self, PairReader};
use holdfast_base::archive::{META, STATE, SUMS};
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::support::{Cluster, assert_contains_all, call, find_program, poll_until};

const BACKUP_SCRIPT: &str = include_str!("../fixtures/backup.sh");

/// Replaces Amazon's client. Folders are buckets.
const AWS: &str = r#"aws() {
    echo "$*" >>"$HOME/asked"
    case "$1 $2" in
        "s3 cp") cp "$3" "$HOME/${4#s3://}" ;;
        "s3 rm") rm "$HOME/${3#s3://}" ;;
        *) echo snapshots/old.snap ;;
    esac
}"#;

#[test]
fn a_snapshot_restores_all_nodes_and_a_damaged_one_is_refused() {
    needs!("bao");
    let mut cluster = Cluster::start_ready(3);
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name).display().to_string();
    assert!(cluster.put(0, "app", "then"));
    let (saved, cut) = (path("saved.snap"), path("cut.snap"));
    cluster.bao(cluster.standby_index()).run(&format!("operator raft snapshot save {saved}")).expect_success();
    assert!(cluster.put(0, "app", "later") && cluster.put(0, "new", "later"));

    let (code, text) = cluster.run_own_cli(0, &format!("operator raft snapshot inspect {saved}"));
    assert_eq!(code, Some(0), "{text}");
    assert_contains_all(&text, &["Index", "Version", "Key Name", "Count", "sys/token ", "Total Size"]);
    assert!(text.lines().any(|line| line.starts_with("logical/") && line.ends_with(" secret/")), "{text}");
    if let Some(vault) = find_program("vault") {
        let read = std::process::Command::new(vault).args(["operator", "raft", "snapshot", "inspect", &saved]).output();
        let read = read.expect("it runs");
        let text = String::from_utf8_lossy(&[read.stdout, read.stderr].concat()).into_owned();
        assert!(read.status.success(), "{text}");
        assert_contains_all(&text, &["core/mounts", "sys/token", "logical/"]);
    }
    let bytes = std::fs::read(&saved).expect("the snapshot");
    assert!(!bytes.windows(4).any(|part| part == b"then"), "a secret in plain text");
    std::fs::write(&cut, &bytes[..bytes.len() - 700]).expect("a file");
    assert_eq!(cluster.run_own_cli(0, &format!("operator raft snapshot inspect {cut}")).0, Some(1));
    let refused = cluster.bao(0).run(&format!("operator raft snapshot restore {cut}"));
    refused.expect_failure(2);
    assert_eq!(cluster.read(0, "app").as_deref(), Some("later"), "nothing was replaced");

    cluster.bao(cluster.standby_index()).run(&format!("operator raft snapshot restore {saved}")).expect_success();
    for node in 0..3 {
        poll_until("the old value", 20, || (cluster.read(node, "app").as_deref() == Some("then")).then_some(()));
        assert_eq!(cluster.read(node, "new"), None);
    }
    assert!(cluster.put(0, "app", "after"));
    assert_eq!(cluster.peers().len(), 3);

    // Without a server, mounts have only their ids.
    cluster.nodes[0].kill();
    let (code, text) = cluster.run_own_cli(0, &format!("operator raft snapshot inspect {saved}"));
    assert!(code == Some(0) && text.contains("logical/") && !text.contains("secret/"), "{text}");
}

type Records = Vec<(Vec<u8>, Vec<u8>)>;

/// The files of a snapshot. Any program that knows the format can split and rebuild a snapshot like this.
#[derive(Clone)]
pub struct Files(Vec<(String, Vec<u8>)>);

impl Files {
    pub fn of(snapshot: &[u8]) -> Files {
        let mut archive = tar::Archive::new(GzDecoder::new(snapshot));
        let files = archive.entries().expect("a tar").map(|file| {
            let (mut file, mut bytes) = (file.expect("a file"), Vec::new());
            file.read_to_end(&mut bytes).expect("all of it");
            (file.path().expect("a name").display().to_string(), bytes)
        });
        Files(files.collect())
    }

    fn file(&mut self, name: &str) -> &mut Vec<u8> {
        &mut self.0.iter_mut().find(|(known, _)| known == name).expect("a file of every snapshot").1
    }

    /// Changes the metadata of the snapshot.
    fn with_meta(mut self, change: impl FnOnce(&mut Value)) -> Files {
        let mut meta = serde_json::from_slice(self.file(META)).expect("JSON");
        change(&mut meta);
        *self.file(META) = meta.to_string().into_bytes();
        self
    }

    pub fn records(&mut self) -> Records {
        let (mut pairs, mut records) = (PairReader::default(), Vec::new());
        pairs.push(self.file(STATE));
        while let Some((key, value)) = pairs.next_pair().expect("a record") {
            records.push((key.to_vec(), value.to_vec()));
        }
        records
    }

    fn with_records(mut self, change: fn(&mut Records)) -> Files {
        let (mut records, mut state) = (self.records(), Vec::new());
        change(&mut records);
        records.iter().for_each(|(key, value)| pairs::append_record(&mut state, key, value));
        *self.file(STATE) = state;
        self
    }

    /// Computes correct checksums, without the seal that only the cluster can create.
    fn summed(mut self) -> Files {
        let sums = [META, STATE].map(|name| format!("{}  {name}\n", hex::encode(Sha256::digest(self.file(name)))));
        *self.file(SUMS) = sums.concat().into_bytes();
        self
    }

    fn snapshot(&self) -> Vec<u8> {
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        for (name, bytes) in &self.0 {
            let mut head = tar::Header::new_gnu();
            head.set_size(bytes.len() as u64);
            head.set_mode(0o600);
            archive.append_data(&mut head, name, bytes.as_slice()).expect("a file more");
        }
        archive.into_inner().and_then(GzEncoder::finish).expect("a snapshot")
    }
}

#[test]
fn a_changed_snapshot_is_refused_with_the_reason() {
    let cluster = Cluster::start_ready(1);
    let node = &cluster.nodes[0];
    assert!(cluster.put(0, "app", "then"));
    let saved = node.get("sys/storage/raft/snapshot", &cluster.root);
    assert_eq!(saved.status, 200);
    let (saved, files) = (saved.body.as_slice(), Files::of(&saved.body));
    assert!(cluster.put(0, "app", "later"));

    let with = |change: fn(&mut Records)| files.clone().with_records(change);
    // Vault's own tools accept only keys that are text.
    with(|all| assert!(all.iter().all(|(key, _)| std::str::from_utf8(key).is_ok())));
    let edited = with(|all| *all.last_mut().and_then(|(_, value)| value.last_mut()).expect("a value") ^= 1);
    let newer = |field: &str| {
        let raise = |meta: &mut Value| {
            let known = meta["Holdfast"][field].as_u64().expect("a number");
            meta["Holdfast"][field] = (known + 1000).into();
        };
        files.clone().with_meta(raise).summed()
    };
    let mut other_files = files.clone();
    other_files.0.swap(0, 1);
    let changed = [
        ("records in another order", with(|all| all.swap(3, 4)).summed(), "not in order"),
        ("a record twice", with(|all| all[4] = all[3].clone()).summed(), "not in order"),
        ("a record less", with(|all| drop(all.pop())).summed(), "keys found"),
        ("files in another order", other_files, "state.bin before meta.json"),
        ("edited", edited.clone(), "the checksum of state.bin is wrong"),
        ("edited, with new checksums", edited.summed(), "different set of unseal keys"),
        ("a newer format", newer("Format"), "made by a newer release"),
        ("a newer cluster", newer("ClusterVersion"), "made by a newer release"),
    ];
    let cut = [saved.len() / 2, saved.len() - 700].map(|end| ("cut off", saved[..end].to_vec(), "it is cut off"));
    let refused = changed.into_iter().map(|(what, files, reason)| (what, files.snapshot(), reason)).chain(cut);

    let token = [("X-Vault-Token", cluster.root.as_str())];
    let restore = |snapshot: &[u8]| {
        let restored = call(node.api, "POST", "sys/storage/raft/snapshot", &token, snapshot);
        restored.expect("an answer")
    };
    for (what, snapshot, reason) in refused {
        let answer = restore(&snapshot);
        assert!(answer.status == 400 && answer.text().contains(reason), "{what}: {}", answer.status_and_body());
        assert_eq!(cluster.read(0, "app").as_deref(), Some("later"), "{what}: nothing is replaced");
        let left = std::fs::read_dir(node.data_dir().join("restore")).map(Iterator::count);
        assert_eq!(left.unwrap_or(0), 0, "{what}: its files were removed");
    }
    // A snapshot that was split and rebuilt without a change is accepted.
    assert_eq!(restore(&files.summed().snapshot()).status, 204);
    poll_until("the old value", 20, || (cluster.read(0, "app").as_deref() == Some("then")).then_some(()));
}

#[test]
fn a_new_cluster_restores_a_lost_ones_snapshot_and_its_old_nodes_stay_out() {
    needs!("bao");
    let lost = Cluster::start_ready(1);
    let folder = tempfile::tempdir().expect("a folder");
    let saved = folder.path().join("saved.snap").display().to_string();
    assert!(lost.put(0, "app", "kept"));
    lost.bao(0).run(&format!("operator raft snapshot save {saved}")).expect_success();

    let mut cluster = Cluster::start_ready(3);
    let refused = cluster.bao(0).run(&format!("operator raft snapshot restore {saved}"));
    assert_contains_all(refused.expect_failure(2), &["different set of unseal keys", "snapshot-force"]);
    cluster.bao(cluster.active_index()).run(&format!("operator raft snapshot restore -force {saved}")).expect_success();
    for node in &cluster.nodes {
        poll_until("sealed", 20, || (node.health() == 503).then_some(()));
    }
    (cluster.shares, cluster.root) = (lost.shares.clone(), lost.root.clone());
    cluster.unseal_all();
    for node in 0..3 {
        poll_until("the old secrets", 30, || (cluster.read(node, "app").as_deref() == Some("kept")).then_some(()));
    }
    // A node that joins now gets the key that came with the snapshot.
    let target = format!("retry_join {{ leader_api_addr = \"{}\" }}", cluster.nodes[0].address());
    let mut another = cluster.prepare_extra_node("d", &target);
    another.start();
    cluster.unseal(&another);
    cluster.wait_for_voters(4);
}

#[test]
fn autopilot_can_be_configured_and_reports_its_state() {
    needs!("bao");
    let cluster = Cluster::start_ready(3);
    let bao = cluster.bao(0);
    assert_contains_all(
        bao.run("operator raft autopilot get-config").expect_success(),
        &["Cleanup Dead Servers", "24h0m0s"],
    );
    bao.run("operator raft autopilot set-config -cleanup-dead-servers=true").expect_failure(2);
    let line =
        "operator raft autopilot set-config cleanup-dead-servers=true min-quorum=3 server-stabilization-time=10s";
    assert_eq!(cluster.run_own_cli(0, line).0, Some(0));
    assert_contains_all(bao.run("operator raft autopilot get-config").expect_success(), &["true"]);
    let state = || bao.run("operator raft autopilot state").expect_success().to_string();
    poll_until("all healthy", 20, || state().contains("Failure Tolerance:               1").then_some(()));
    assert_contains_all(&state(), &["Healthy:                         true", "Voters:", "Node Status:       alive"]);

    // During an upgrade, operators see here which nodes are upgraded.
    let autopilot_state = cluster.active().get("sys/storage/raft/autopilot/state", &cluster.root).json();
    let servers = autopilot_state["data"]["servers"].as_object().cloned().unwrap_or_default();
    assert_eq!(servers.len(), 3, "{autopilot_state}");
    assert!(servers.values().all(|server| server["version"] == holdfast_base::VERSION), "{autopilot_state}");
    assert_eq!(autopilot_state["data"]["cluster_version"], holdfast_raft::version::KNOWN, "{autopilot_state}");
    let members = cluster.active().get("sys/ha-status", &cluster.root).json();
    let nodes = members["nodes"].as_array().cloned().unwrap_or_default();
    assert_eq!(nodes.len(), 3, "{members}");
    assert!(nodes.iter().all(|node| node["version"] == holdfast_base::VERSION), "{members}");
}

/// The script has the commands and flags of the guide's.
#[test]
fn the_guides_backup_script_saves_a_restorable_snapshot() {
    needs!("bao", "jq");
    let cluster = Cluster::start_ready(1);
    assert!(cluster.put(0, "app", "then"));
    let home = cluster.folder.path().join("backup");
    let bucket = home.join("vault-backups/snapshots");
    std::fs::create_dir_all(&bucket).expect("a folder");
    std::fs::write(bucket.join("old.snap"), "old").expect("a file");
    std::fs::write(home.join("backup.sh"), BACKUP_SCRIPT).expect("a file");
    std::fs::write(home.join("aws"), AWS).expect("a file");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_holdfast"), home.join("vault")).expect("a link");
    let done = std::process::Command::new("bash")
        .args([home.join("backup.sh"), home.join("kept")])
        .env_clear()
        .env("PATH", format!("{}:/usr/bin:/bin", home.display()))
        .env("HOME", &home)
        .env("BASH_ENV", home.join("aws"))
        .env("VAULT_ADDR", cluster.nodes[0].address())
        .env("VAULT_TOKEN", &cluster.root)
        .output()
        .expect("bash");
    let said = String::from_utf8_lossy(&done.stdout);
    assert!(done.status.success(), "{said}{}", String::from_utf8_lossy(&done.stderr));
    assert_contains_all(&said, &["is readable", "is stored"]);
    assert!(!bucket.join("old.snap").exists(), "an old snapshot is deleted");
    let asked = std::fs::read_to_string(home.join("asked")).expect("calls");
    assert_contains_all(&asked, &["--sse aws:kms", &format!("vault-version={}", holdfast_base::VERSION)]);

    assert!(cluster.put(0, "app", "later"));
    let latest = bucket.join("latest.snap");
    cluster.bao(0).run(&format!("operator raft snapshot restore {}", latest.display())).expect_success();
    poll_until("the old value", 20, || (cluster.read(0, "app").as_deref() == Some("then")).then_some(()));
}
