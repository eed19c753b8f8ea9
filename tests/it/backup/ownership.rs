//! A schedule deletes and replaces only the snapshots of its own cluster.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::support::cloud::Moto;
use crate::support::cluster::STATIC_SEAL;
use crate::support::{Cluster, ExtraConfig, assert_contains_all, poll_until};

const API: &str = "sys/storage/raft/snapshot-auto";

const LATEST: &str = "latest.snap";

const STANZAS: &str = r#"
initialize "setup" {
  request "kv" { operation = "update" path = "sys/mounts/secret" data = { type = "kv-v2" } }
  request "approle" { operation = "update" path = "sys/auth/approle" data = { type = "approle" } }
  request "policy" {
    operation = "update"
    path      = "sys/policies/acl/admin"
    data      = { policy = "path \"*\" { capabilities = [\"create\", \"read\", \"update\", \"sudo\"] }" }
  }
  request "admin" {
    operation = "update"
    path      = "auth/approle/role/admin"
    data      = { role_id = "admin", token_policies = "admin", bind_secret_id = false, token_bound_cidrs = "127.0.0.0/8" }
  }
  request "bucket" {
    operation = "update"
    path      = "sys/storage/raft/snapshot-auto/config/bucket"
    data = {
      interval = "1s", retain = 2, verify_interval = 0, latest = true, storage_type = "aws-s3", aws_s3_bucket = "backups"
      aws_s3_region = "us-east-1", aws_s3_endpoint = "ENDPOINT", aws_access_key_id = "test", aws_secret_access_key = "test"
    }
  }
  request "directory" {
    operation = "update"
    path      = "sys/storage/raft/snapshot-auto/config/directory"
    data      = { interval = "1s", retain = 2, verify_interval = 0, storage_type = "local", path_prefix = "DIRECTORY", local_max_space = 0 }
  }
}
"#;

/// Three nodes that initialise themselves with two schedules: into a bucket, and into a shared directory.
struct Site {
    cluster: Cluster,
    moto: Moto,
    directory: PathBuf,
}

impl Site {
    fn new() -> Site {
        let mut cluster =
            Cluster::prepare(3, &ExtraConfig { top: format!("{STATIC_SEAL}{STANZAS}"), ..ExtraConfig::default() });
        let moto = Moto::start(cluster.ports.next(), cluster.folder.path());
        moto.call_s3("PUT", "/backups").ok();
        let directory = cluster.folder.path().join("backup");
        for node in &cluster.nodes {
            let text = std::fs::read_to_string(node.config_path()).expect("a file");
            let text = text.replace("ENDPOINT", &format!("http://127.0.0.1:{}", moto.port));
            std::fs::write(node.config_path(), text.replace("DIRECTORY", &directory.to_string_lossy()))
                .expect("a file");
        }
        let mut site = Site { cluster, moto, directory };
        site.start();
        site
    }

    fn start(&mut self) {
        self.cluster.nodes.iter_mut().for_each(|node| node.start());
        self.log_in();
        self.cluster.wait_for_voters(3);
    }

    fn log_in(&mut self) {
        self.cluster.root = poll_until("the administrator logs in", 90, || {
            let answer = self.cluster.nodes[0].http("POST", "auth/approle/login", "", &json!({ "role_id": "admin" }));
            Some(answer.json()["auth"]["client_token"].as_str()?.to_string())
        });
    }

    fn status(&self, schedule: &str) -> Value {
        self.cluster.active().get(&format!("{API}/status/{schedule}"), &self.cluster.root).json()["data"].clone()
    }

    /// Writes secrets until each schedule has stored enough snapshots to replace all that it retains.
    fn wait_for_full_rotation(&self) {
        let mut seen = [("bucket", BTreeSet::new()), ("directory", BTreeSet::new())];
        poll_until("three further snapshots", 120, || {
            self.cluster.put(self.cluster.active_index(), "load", "value");
            for (schedule, urls) in &mut seen {
                urls.extend(self.status(schedule)["last_snapshot_url"].as_str().map(str::to_string));
            }
            seen.iter().all(|(_, urls)| urls.len() > 3).then_some(())
        });
    }

    /// Returns the dated snapshots in both places.
    fn snapshots(&self) -> BTreeSet<String> {
        let text = self.moto.call_s3("GET", "/backups?list-type=2").text();
        let objects = text.split("<Key>").skip(1).filter_map(|rest| Some(rest.split_once('<')?.0.to_string()));
        let files = std::fs::read_dir(&self.directory).expect("a folder");
        let files = files.map(|entry| entry.expect("an entry").path().display().to_string());
        objects.chain(files).filter(|name| name.contains("vault-snapshot-")).collect()
    }

    fn set_upload_interval(&self, interval: &str) {
        let body = json!({ "interval": interval });
        self.cluster.active().http("POST", &format!("{API}/config/bucket"), &self.cluster.root, &body).ok();
    }

    fn pause_uploads(&self) {
        self.set_upload_interval("1h");
        // The schedules run in the order of their names.
        let before = self.status("directory");
        poll_until("the running upload has ended", 60, || (self.status("directory") != before).then_some(()));
    }

    fn latest(&self) -> Vec<u8> {
        let answer = self.moto.call_s3("GET", &format!("/backups/{LATEST}"));
        assert_eq!(answer.status, 200);
        answer.body
    }

    #[track_caller]
    fn restore(&self, flags: &str, snapshot: &[u8]) {
        let path = self.cluster.folder.path().join("fetched.snap");
        std::fs::write(&path, snapshot).expect("a file");
        let line = format!("operator raft snapshot restore {flags}{}", path.display());
        let (code, output) = self.cluster.run_own_cli(self.cluster.active_index(), &line);
        assert_eq!(code, Some(0), "{output}");
    }

    fn adopt(&self, schedule: &str, dry_run: bool) -> Value {
        let (path, body) = (format!("{API}/adopt/{schedule}"), json!({ "dry_run": dry_run, "expire_now": true }));
        self.cluster.active().http("POST", &path, &self.cluster.root, &body).ok()["data"]["snapshots"].clone()
    }

    #[track_caller]
    fn assert_rotation_replaces_all(&self) {
        let (before, latest) = (self.snapshots(), self.latest());
        self.wait_for_full_rotation();
        assert!(self.snapshots().is_disjoint(&before), "{before:?} and {:?}", self.snapshots());
        assert!(self.latest() != latest, "{LATEST} is replaced");
    }
}

#[test]
fn a_new_cluster_keeps_the_snapshots_of_the_lost_one_until_it_adopts_them() {
    needs!("moto_server");
    let mut site = Site::new();
    assert!(site.cluster.put(0, "app", "precious"));
    site.wait_for_full_rotation();
    // No upload may arrive after the loss.
    site.pause_uploads();
    for node in &mut site.cluster.nodes {
        node.kill();
        std::fs::remove_dir_all(node.data_dir()).expect("a folder");
        std::fs::create_dir(node.data_dir()).expect("a folder");
    }
    let (good, latest) = (site.snapshots(), site.latest());
    assert!(good.len() >= 4, "{good:?}");
    let assert_kept = |site: &Site| {
        site.wait_for_full_rotation();
        assert!(site.snapshots().is_superset(&good), "{good:?} and {:?}", site.snapshots());
        assert!(site.latest() == latest, "{LATEST} is kept");
    };

    site.start();
    assert_kept(&site);
    assert!(site.snapshots().len() <= good.len() + 6, "the cluster deletes its own snapshots");
    let (status, active) = (site.status("bucket"), site.cluster.active());
    assert_eq!(status["foreign_snapshots"], 3);
    assert_contains_all(&status["last_snapshot_warning"].to_string(), &[LATEST, "snapshot-auto/adopt/bucket"]);
    let id = active.get("sys/health", "").json()["cluster_id"].clone();
    assert_contains_all(
        &active.get("sys/metrics?format=prometheus", &site.cluster.root).text(),
        &[
            "vault_autosnapshots_foreign{snapshot_config_name=\"bucket\"} 3",
            "vault_autosnapshots_latest_stale{snapshot_config_name=\"bucket\"} 1",
            &format!("vault_core_cluster_info{{cluster_id={id}}} 1"),
        ],
    );
    poll_until("the warning is in a log", 60, || {
        let logs: String = site.cluster.nodes.iter().map(|node| node.log()).collect();
        logs.lines().any(|line| line.contains("[WARN]") && line.contains("new and empty")).then_some(())
    });

    // The restored state has the records of the lost cluster, which give this cluster no right to delete.
    site.restore("-force ", &latest);
    site.log_in();
    for node in &site.cluster.nodes {
        // Each node seals itself when it applies the other cluster's keys, and a standby may do that after the login.
        let answer = poll_until("the node has unsealed itself", 30, || {
            Some(node.get("secret/data/app", &site.cluster.root)).filter(|answer| answer.status != 503)
        });
        assert_eq!(answer.ok()["data"]["data"]["value"], "precious");
    }
    site.set_upload_interval("1s");
    assert_eq!(site.adopt("bucket", true)[0], LATEST);
    assert_kept(&site);

    for schedule in ["bucket", "directory"] {
        assert_ne!(site.adopt(schedule, false), json!([]));
    }
    site.assert_rotation_replaces_all();
    for schedule in ["bucket", "directory"] {
        assert_eq!(site.status(schedule)["last_snapshot_warning"], "");
    }
}

#[test]
fn ownership_survives_a_restore_in_place_and_a_failover() {
    needs!("moto_server");
    let mut site = Site::new();
    site.wait_for_full_rotation();
    let early = site.latest();
    site.assert_rotation_replaces_all();
    site.restore("", &early);
    // The snapshots from before a restore stay, although they are the cluster's own.
    let protected = site.snapshots();
    site.wait_for_full_rotation();
    assert!(!site.snapshots().is_disjoint(&protected));
    for schedule in ["bucket", "directory"] {
        assert_eq!(site.adopt(schedule, false), json!([]));
    }
    site.assert_rotation_replaces_all();
    let active = site.cluster.active_index();
    site.cluster.nodes[active].kill();
    site.assert_rotation_replaces_all();

    // A script's snapshot of this cluster, and a file of another product.
    let others = ["vault-snapshot-20260101.snap", "vault-snapshot-1700000000000000000.snap"];
    std::fs::write(site.directory.join(others[0]), &early).expect("a file");
    std::fs::write(site.directory.join(others[1]), "no archive").expect("a file");
    site.wait_for_full_rotation();
    assert!(others.iter().all(|name| site.directory.join(name).exists()));
    assert_eq!(site.adopt("directory", true), json!([others[1]]));
}

#[test]
fn a_foreign_latest_of_the_same_size_is_kept() {
    needs!("moto_server");
    let site = Site::new();
    site.wait_for_full_rotation();
    site.pause_uploads();
    let foreign = vec![b'x'; site.latest().len()];
    site.moto.send_s3("PUT", &format!("/backups/{LATEST}"), &foreign).ok();
    site.set_upload_interval("1s");
    site.wait_for_full_rotation();
    assert!(site.latest() == foreign, "{LATEST} is kept");
    assert_eq!(site.adopt("bucket", false), json!([LATEST]));
    site.assert_rotation_replaces_all();
}
