//! Snapshots that the active node sends to an object store, simulated by `moto`.

use serde_json::{Value, json};

use crate::support::cloud::{Moto, Relay};
use crate::support::{Cluster, assert_contains_all, poll_until};

/// A cluster of one node with a snapshot schedule, and the store behind a relay that the test can cut.
struct Backed {
    cluster: Cluster,
    moto: Moto,
    relay: Relay,
}

const CONFIG: &str = "sys/storage/raft/snapshot-auto/config/offsite";

impl Backed {
    fn formed(count: usize) -> Backed {
        let mut cluster = Cluster::start_ready(count);
        let moto = Moto::start(cluster.ports.next(), cluster.folder.path());
        let relay = Relay::start(cluster.ports.next(), moto.port);
        moto.call_s3("PUT", "/backups").ok();
        let backed = Backed { cluster, moto, relay };
        backed.set(&json!({
            "interval": "1s", "retain": 2, "path_prefix": "vault", "storage_type": "aws-s3", "aws_s3_bucket": "backups",
            "aws_s3_region": "us-east-1", "aws_s3_endpoint": backed.relay.address(), "aws_access_key_id": "test",
            "aws_secret_access_key": "test-secret", "verify_interval": "1s",
        }));
        backed
    }

    #[track_caller]
    fn set(&self, schedule: &Value) {
        self.cluster.active().http("POST", CONFIG, &self.cluster.root, schedule).ok();
    }

    fn status(&self) -> Value {
        let path = "sys/storage/raft/snapshot-auto/status/offsite";
        self.cluster.active().get(path, &self.cluster.root).json()["data"].clone()
    }

    /// Waits until a snapshot that starts from now on has ended with this result. Returns the status.
    #[track_caller]
    fn next(&self, is_good: bool) -> Value {
        let before = self.status()["last_snapshot_start"].clone();
        poll_until("the next snapshot", 60, || {
            let status = self.status();
            let is_new = status["last_snapshot_start"] != before && status["last_snapshot_start"].is_string();
            (is_new && (status["last_snapshot_error"] == "") == is_good).then_some(status)
        })
    }

    /// Waits until the metrics of the active node have this line.
    #[track_caller]
    fn wait_for_figure(&self, line: &str) {
        poll_until(line, 20, || {
            let text = self.cluster.active().get("sys/metrics?format=prometheus", &self.cluster.root).text();
            text.lines().any(|shown| shown == line).then_some(())
        });
    }

    /// Returns the names and sizes of the stored objects.
    fn objects(&self) -> Vec<(String, u64)> {
        let text = self.moto.call_s3("GET", "/backups?list-type=2").text();
        let inside = |text: &str, name: &str| {
            let (_, rest) = text.split_once(&format!("<{name}>"))?;
            rest.split_once("</").map(|(inside, _)| inside.to_string())
        };
        let objects = text.split("<Contents>").skip(1);
        objects.filter_map(|text| Some((inside(text, "Key")?, inside(text, "Size")?.parse().ok()?))).collect()
    }
}

#[test]
fn failures_are_reported_and_the_next_snapshot_succeeds() {
    needs!("bao", "moto_server");
    let backed = Backed::formed(1);
    let url = backed.next(true)["last_snapshot_url"].as_str().unwrap_or_default().to_string();
    let name = url.strip_prefix("s3://backups/").expect("a URL of the bucket").to_string();
    assert!(name.starts_with("vault/vault-snapshot-"), "{url}");
    let shown = backed.cluster.active().get(CONFIG, &backed.cluster.root).text();
    assert!(!shown.contains("test-secret"), "{shown}");
    poll_until("old snapshots are deleted", 30, || {
        let objects = backed.objects();
        (objects.len() <= 2 && objects.iter().all(|(known, _)| *known != name)).then_some(())
    });

    // A stored snapshot can be restored.
    assert!(backed.cluster.put(0, "app", "then"));
    backed.next(true);
    let status = backed.next(true);
    let target = status["last_snapshot_url"].as_str().unwrap_or_default().replace("s3://", "/");
    backed.set(&json!({ "interval": "1h" }));
    assert!(backed.cluster.put(0, "app", "later"));
    let saved = backed.cluster.folder.path().join("fetched.snap");
    std::fs::write(&saved, backed.moto.call_s3("GET", &target).body).expect("a file");
    backed.cluster.bao(0).run(&format!("operator raft snapshot restore {}", saved.display())).expect_success();
    poll_until("the old value", 20, || (backed.cluster.read(0, "app").as_deref() == Some("then")).then_some(()));
    backed.set(&json!({ "interval": "1s" }));

    backed.relay.cut();
    let status = backed.next(false);
    assert_contains_all(status["last_snapshot_error"].as_str().unwrap_or_default(), &["connection refused"]);
    assert_contains_all(status["last_snapshot_url"].as_str().unwrap_or_default(), &["s3://backups/vault/"]);
    backed.wait_for_figure("vault_autosnapshots_failing{snapshot_config_name=\"offsite\"} 1");
    backed.relay.reconnect();
    backed.next(true);
    backed.wait_for_figure("vault_autosnapshots_failing{snapshot_config_name=\"offsite\"} 0");

    backed.set(&json!({ "aws_s3_bucket": "gone" }));
    let status = backed.next(false);
    assert_contains_all(
        status["last_snapshot_error"].as_str().unwrap_or_default(),
        &["s3://gone/", "404", "NoSuchBucket"],
    );
    backed.moto.call_s3("PUT", "/gone").ok();
    assert_contains_all(backed.next(true)["last_snapshot_url"].as_str().unwrap_or_default(), &["s3://gone/vault/"]);

    backed.set(&json!({ "latest": true }));
    poll_until("the newest one under its fixed name", 30, || {
        let answer = backed.moto.call_s3("GET", "/gone/vault/latest.snap");
        (answer.status == 200 && answer.body.starts_with(&[0x1f, 0x8b])).then_some(())
    });
}

#[test]
fn a_node_that_dies_during_an_upload_leaves_no_partial_object() {
    needs!("moto_server");
    let mut backed = Backed::formed(3);
    // The data is longer than one part, and cannot be compressed.
    let mut random = std::fs::File::open("/dev/urandom").expect("it is there");
    let mut bytes = vec![0; 350 << 10];
    for number in 0..30 {
        std::io::Read::read_exact(&mut random, &mut bytes).expect("bytes");
        assert!(backed.cluster.put(0, &format!("large/{number}"), &hex::encode(&bytes)));
    }
    backed.next(true);
    backed.next(true);
    poll_until("an upload in parts", 60, || {
        backed.moto.call_s3("GET", "/backups?uploads").text().contains("<UploadId>").then_some(())
    });
    let active = backed.cluster.active_index();
    backed.cluster.nodes[active].kill();
    // The next node continues the schedule.
    backed.next(true);
    let whole = 30 * (350 << 10);
    let objects = backed.objects();
    assert!(!objects.is_empty() && objects.iter().all(|(_, size)| *size > whole), "{objects:?}");
}
