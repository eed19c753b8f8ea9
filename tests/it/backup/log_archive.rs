//! The log archive on real processes: recovery as of a second, a lost cluster, and damaged archives.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, TryRecvError};
use std::thread::JoinHandle;
use std::time::Duration;

use holdfast_base::runtime::{Runtime, UnixTime};
use serde_json::{Value, json};

use super::copies::{declare_targets_lost, save_snapshot};
use crate::support::cloud::{Moto, Relay};
use crate::support::cluster::kv2_mount_body;
use crate::support::network::SmallDisk;
use crate::support::node::list_tree;
use crate::support::{Cluster, ExtraConfig, HttpResponse, Node, assert_contains_all, call, find_program, poll_until};

const API: &str = "sys/storage/raft/snapshot-auto";

const LOADED: &str = "sys/storage/raft/snapshot-load";

/// A client that writes new secrets until it is stopped or dropped.
pub(super) struct BackgroundWriter {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<Vec<(String, UnixTime)>>,
}

impl BackgroundWriter {
    pub(super) fn start(cluster: &Cluster) -> BackgroundWriter {
        let (port, token, (stop, stopped)) = (cluster.active().api, cluster.root.clone(), mpsc::channel());
        let thread = std::thread::spawn(move || {
            let write = |number: u64| {
                // Limits the rate, so that the test stays cheap.
                std::thread::sleep(Duration::from_millis(20));
                let path = format!("secret/data/load/{number}");
                let answer = call(port, "POST", &path, &[("X-Vault-Token", &token)], br#"{"data":{"value":"kept"}}"#);
                answer.is_ok_and(|answer| answer.status == 200).then(|| (format!("load/{number}"), now()))
            };
            (0..).take_while(|_| stopped.try_recv() == Err(TryRecvError::Empty)).filter_map(write).collect()
        });
        BackgroundWriter { stop, thread }
    }

    /// Returns the paths of the acknowledged writes, with the times of their acknowledgements.
    pub(super) fn finish(self) -> Vec<(String, UnixTime)> {
        drop(self.stop);
        self.thread.join().expect("the writer ends")
    }
}

pub(super) fn now() -> UnixTime {
    static RUNTIME: std::sync::LazyLock<Runtime> = std::sync::LazyLock::new(Runtime::real);
    RUNTIME.clock.now()
}

pub(super) fn post(cluster: &Cluster, path: &str, body: &Value) -> HttpResponse {
    cluster.active().http("POST", path, &cluster.root, body)
}

pub(super) fn status(cluster: &Cluster) -> Value {
    cluster.active().get(&format!("{API}/status/log"), &cluster.root).json()["data"].clone()
}

/// Ends the protection of the backups from before a lowered limit.
pub(super) fn release_backups(cluster: &Cluster) {
    post(cluster, &format!("{API}/adopt/log"), &json!({ "expire_now": true })).ok();
}

pub(super) fn local_schedule(cluster: &Cluster, archive_interval: &str) -> Value {
    json!({
        "interval": "1h", "archive_interval": archive_interval, "storage_type": "local", "local_max_space": 0,
        "path_prefix": cluster.folder.path().join("backup"),
    })
}

/// Turns the archive on, and waits for its snapshot. Returns its folder, if that is local.
pub(super) fn start_archive(cluster: &Cluster, schedule: &Value) -> PathBuf {
    poll_until("the schedule", 30, || {
        (post(cluster, &format!("{API}/config/log"), schedule).status < 300).then_some(())
    });
    let status = poll_until("the archive works", 60, || Some(status(cluster)).filter(|it| it["archive_error"] == ""));
    status["archive_url"].as_str().expect("a URL").trim_start_matches("file://").trim_end_matches('/').into()
}

fn period_ends(cluster: &Cluster) -> Vec<UnixTime> {
    let periods = status(cluster)["archive_periods"].as_array().cloned().unwrap_or_default();
    periods.iter().filter_map(|period| UnixTime::parse_rfc3339(period["to"].as_str()?)).collect()
}

/// Writes `secret/app`, and returns the time of an archived restore point that has this value.
pub(super) fn write_and_archive(cluster: &Cluster, value: &str) -> UnixTime {
    poll_until("a write", 30, || cluster.put(cluster.active_index(), "app", value).then_some(()));
    // A point reads the state before the clock, so only the second point after the write certainly has it.
    (0..2).fold(now(), |after, _| {
        poll_until("a later restore point", 90, || {
            cluster.put(cluster.active_index(), "other", "value");
            period_ends(cluster).pop().filter(|end| *end > after)
        })
    })
}

/// Loads a past state, and returns its `secret/app` or the error.
fn read_past(cluster: &Cluster, source: &Value) -> Result<String, String> {
    let answer = post(cluster, &format!("{API}/snapshot-load/log"), source);
    let id = answer.json()["data"]["snapshot_id"].as_str().map(String::from).ok_or_else(|| answer.status_and_body())?;
    let (node, path) = (cluster.active(), format!("{LOADED}/{id}"));
    let loaded = poll_until("the end of the load", 60, || {
        Some(node.get(&path, &cluster.root).ok()["data"].take()).filter(|loaded| loaded["status"] != "loading")
    });
    let secret = node.get(&format!("secret/data/app?read_snapshot_id={id}"), &cluster.root).json();
    node.http("DELETE", &path, &cluster.root, &Value::Null).ok();
    secret["data"]["data"]["value"].as_str().map(String::from).ok_or_else(|| loaded["error"].to_string())
}

pub(super) fn read_at(cluster: &Cluster, time: UnixTime) -> Result<String, String> {
    read_past(cluster, &json!({ "time": time.rfc3339() }))
}

pub(super) fn spawn_restore(node: &mut Node, folder: &Path, time: &str, more: &[&str]) {
    let (config, restore) =
        (format!("-config={}", node.config_path().display()), format!("-restore={}@{time}", folder.display()));
    node.spawn(&[&[config.as_str(), restore.as_str()][..], more].concat());
}

#[track_caller]
fn assert_restore_fails(node: &mut Node, folder: &Path, time: &str, words: &str) {
    let earlier = node.log().len();
    spawn_restore(node, folder, time, &[]);
    assert!(!node.wait_for_exit(60).success());
    assert_contains_all(&node.log()[earlier..], &["-restore", words]);
}

/// Unseals a restored node with the shares of its original, and returns its `secret/app`.
pub(super) fn open_restored(original: &Cluster, node: &mut Node) -> Value {
    node.wait_for_api();
    original.unseal(node);
    poll_until("the restored node serves", 30, || (node.health() == 200).then_some(()));
    node.get("secret/data/app", &original.root).ok()["data"]["data"]["value"].take()
}

fn files_with_ending(folder: &Path, ending: &str) -> Vec<PathBuf> {
    let mut files = list_tree(folder);
    files.retain(|path| path.extension().is_some_and(|found| found == ending));
    files.sort();
    files
}

#[test]
fn three_commands_bring_a_deleted_mount_back() {
    let Some(vault) = find_program("vault") else { return };
    let cluster = Cluster::start_ready(3);
    start_archive(&cluster, &local_schedule(&cluster, "1s"));
    let writer = BackgroundWriter::start(&cluster);
    post(&cluster, "sys/mounts/team", &kv2_mount_body()).ok();
    post(&cluster, "team/data/db", &json!({ "data": { "value": "needed" } })).ok();
    let second = UnixTime((write_and_archive(&cluster, "then").seconds() + 1) * 1_000_000_000);
    poll_until("the next second", 5, || (now() > second).then_some(()));
    cluster.active().http("DELETE", "sys/mounts/team", &cluster.root, &Value::Null).ok();
    assert!(cluster.put(0, "app", "later"));

    let run = |line: String| {
        let (code, output) = cluster.run_own_cli(cluster.standby_index(), &line);
        assert_eq!(code, Some(0), "{line}: {output}");
        output
    };
    let output =
        run(format!("operator raft snapshot load -schedule=log -time={} -field=snapshot_id", second.rfc3339()));
    let id = output.get(..36).expect("a UUID");
    let stock = std::process::Command::new(vault)
        .args(["read", &format!("-snapshot-id={id}"), "-format=json", "secret/data/app"])
        .env("VAULT_ADDR", cluster.active().address())
        .env("VAULT_TOKEN", &cluster.root)
        .output()
        .expect("it runs");
    assert!(String::from_utf8_lossy(&stock.stdout).contains("\"then\""), "{stock:?}");
    run(format!("recover -snapshot-id={id} sys/mounts/team"));
    run(format!("operator raft snapshot unload {id}"));

    assert_eq!(cluster.active().get("team/data/db", &cluster.root).ok()["data"]["data"]["value"], "needed");
    assert_eq!(cluster.read(0, "app").as_deref(), Some("later"));
    let writes = writer.finish();
    assert!(writes.iter().any(|(_, time)| *time > second));
    writes.iter().for_each(|(path, _)| assert_eq!(cluster.read(0, path).as_deref(), Some("kept"), "{path}"));
}

#[test]
fn a_lost_cluster_returns_from_the_bucket() {
    needs!("moto_server");
    const INTERVAL: Duration = Duration::from_secs(3);
    let mut cluster = Cluster::start_ready(3);
    let moto = Moto::start(cluster.ports.next(), cluster.folder.path());
    let relay = Relay::start(cluster.ports.next(), moto.port);
    moto.call_s3("PUT", "/backups").ok();
    let schedule = json!({
        "interval": "1h", "archive_interval": INTERVAL.as_secs(), "storage_type": "aws-s3", "aws_s3_bucket": "backups",
        "aws_s3_region": "us-east-1", "aws_s3_endpoint": relay.address(), "aws_access_key_id": "test",
        "aws_secret_access_key": "test-secret",
    });
    assert!(cluster.put(0, "app", "first"));
    start_archive(&cluster, &schedule);
    let url =
        poll_until("a snapshot", 60, || Some(status(&cluster)["last_snapshot_url"].take()).filter(|url| url != ""));
    let writer = BackgroundWriter::start(&cluster);

    // Writes continue without the bucket, and the next leader stores them in the same timeline.
    relay.cut();
    assert!(cluster.put(0, "app", "during the outage"));
    poll_until("the metric shows the lag", 60, || {
        let text = cluster.active().get("sys/metrics?format=prometheus", &cluster.root).text();
        let lag = text.lines().find_map(|line| line.strip_prefix("vault_autosnapshots_archive_lag{"))?;
        (lag.rsplit(' ').next()?.parse::<f64>().ok()? > 3.0 * INTERVAL.as_secs_f64()).then_some(())
    });
    let (outage, leader) = (now(), cluster.active_index());
    post(&cluster, "sys/rotate", &json!({})).ok();
    post(&cluster, "sys/step-down", &json!({})).ok();
    poll_until("another leader", 30, || (cluster.active_index() != leader).then_some(()));
    relay.reconnect();
    write_and_archive(&cluster, "marked-plaintext");
    assert_eq!(period_ends(&cluster).len(), 1);
    assert_eq!(read_at(&cluster, outage).as_deref(), Ok("during the outage"));
    assert_eq!(read_past(&cluster, &json!({ "url": url })).as_deref(), Ok("first"));

    // The repair changes the size that the server has listed for the damaged file.
    let listed = moto.call_s3("GET", "/backups?list-type=2&prefix=archive/").text();
    let object = format!("/backups/{}", listed.split(['<', '>']).find(|key| key.ends_with(".snap")).expect("a key"));
    let good = moto.call_s3("GET", &object).body;
    moto.send_s3("PUT", &object, &good[..100]).ok();
    poll_until("the damage", 30, || read_at(&cluster, outage).err().filter(|error| error.contains("failed to read")));
    moto.send_s3("PUT", &object, &good).ok();
    assert_eq!(read_at(&cluster, outage).as_deref(), Ok("during the outage"));

    write_and_archive(&cluster, "last");
    let lost_at = now();
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter().for_each(|node| std::fs::remove_dir_all(node.data_dir()).expect("a folder"));
    let copy = cluster.folder.path().join("copy");
    let listed = moto.call_s3("GET", "/backups?list-type=2&prefix=archive/").text();
    for (key, _) in listed.split("<Key>").skip(1).filter_map(|rest| rest.split_once('<')) {
        let bytes = moto.call_s3("GET", &format!("/backups/{key}")).body;
        assert!(!String::from_utf8_lossy(&bytes).contains("marked-plaintext"), "{key}");
        let path = copy.join(key.splitn(3, '/').nth(2).expect("a path below the cluster's id"));
        std::fs::create_dir_all(path.parent().expect("a timeline")).expect("a folder");
        std::fs::write(path, bytes).expect("a file");
    }
    let mut writes = writer.finish();
    declare_targets_lost(&cluster.nodes[0]);
    spawn_restore(&mut cluster.nodes[0], &copy, "latest", &[]);
    cluster.nodes[0].wait_for_api();
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    cluster.unseal_all();
    cluster.wait_for_voters(3);
    assert_eq!(cluster.read(2, "app").as_deref(), Some("last"));
    writes.retain(|(_, time)| lost_at.since(*time) > 2 * INTERVAL);
    assert!(!writes.is_empty());
    writes.iter().for_each(|(path, _)| assert_eq!(cluster.read(0, path).as_deref(), Some("kept"), "{path}"));
}

#[test]
fn a_damaged_archive_or_a_full_disk_restores_nothing() {
    in_own_network!();
    let (cluster, other) = (Cluster::start_ready(1), Cluster::start_ready(1));
    let [folder, foreign] = [&cluster, &other].map(|cluster| start_archive(cluster, &local_schedule(cluster, "1s")));
    write_and_archive(&cluster, "first");
    let segment = files_with_ending(&folder, "seg").pop().expect("a segment");
    let time = write_and_archive(&cluster, "second");
    // Otherwise the server would answer the loss of a segment with a new snapshot.
    post(&cluster, &format!("{API}/config/log"), &json!({ "archive_interval": 0 })).ok();
    assert!(cluster.put(0, "app", "live"));
    let mut spare = Cluster::prepare(1, &ExtraConfig::default());
    let node = &mut spare.nodes[0];

    let disk = SmallDisk::mount(node.data_dir());
    assert_restore_fails(node, &folder, &time.rfc3339(), "free disk space");
    drop(disk);
    let good = std::fs::read(&segment).expect("a file");
    let mut flipped = good.clone();
    flipped[good.len() - 1] ^= 1;
    let foreign = std::fs::read(&files_with_ending(&foreign, "seg")[0]).expect("a file");
    for (content, words) in [
        (Some(flipped), "the segment is damaged"),
        (Some(good[..good.len() / 2].to_vec()), "the segment is damaged"),
        (Some(foreign), "the segment is foreign"),
        (None, "is in a gap"),
    ] {
        content
            .map_or_else(|| std::fs::remove_file(&segment), |bytes| std::fs::write(&segment, bytes))
            .expect("a file");
        assert_contains_all(&read_at(&cluster, time).expect_err(words), &[words]);
        assert_restore_fails(node, &folder, &time.rfc3339(), words);
    }
    assert_restore_fails(node, &folder, "latest", "files are missing");
    assert_restore_fails(node, &folder, "yesterday", "is not a time: expected");
    assert_eq!(cluster.read(0, "app").as_deref(), Some("live"));

    // The failed attempts have left no data that would prevent this one.
    std::fs::write(&segment, good).expect("a file");
    spawn_restore(node, &folder, &time.rfc3339(), &[]);
    assert_eq!(open_restored(&cluster, node), "second");
    assert_eq!(read_at(&cluster, time).as_deref(), Ok("second"));
}

#[test]
fn a_restore_on_any_node_keeps_the_discarded_writes_in_the_archive() {
    needs!("bao");
    let cluster = Cluster::start_ready(3);
    // No regular upload happens during the test.
    start_archive(&cluster, &local_schedule(&cluster, "5m"));
    assert!(cluster.put(0, "app", "saved"));
    let restore = format!("operator raft snapshot restore {}", save_snapshot(&cluster).display());
    for (round, node) in [cluster.active_index(), cluster.standby_index()].into_iter().enumerate() {
        let value = format!("discarded-{round}");
        assert!(cluster.put(0, "app", &value));
        cluster.bao(node).run(&restore).expect_success();
        assert_ne!(read_past(&cluster, &json!({ "time": "latest" })).as_ref(), Ok(&value));
        let ends =
            poll_until("a new timeline", 60, || Some(period_ends(&cluster)).filter(|ends| ends.len() > round + 1));
        assert_eq!(read_at(&cluster, ends[round]), Ok(value));
        assert_eq!(read_at(&cluster, now()).as_deref(), Ok("saved"));
        assert_eq!(status(&cluster)["archive_gaps"][round]["from"], ends[round].rfc3339());
        let error = read_at(&cluster, UnixTime(ends[round].0 + 1)).expect_err("a gap");
        assert_contains_all(&error, &["400", "is in a gap", &ends[round].rfc3339()]);
    }
}

#[test]
fn a_rehearsal_and_a_copy_leave_the_archive_of_their_original() {
    let mut original = Cluster::start_ready(1);
    let folder = start_archive(&original, &local_schedule(&original, "1s"));
    let time = write_and_archive(&original, "then").rfc3339();
    write_and_archive(&original, "later");
    original.nodes[0].kill();
    let backup = original.folder.path().join("backup");
    let files = |folder: &Path| ["snap", "seg"].map(|ending| files_with_ending(folder, ending));
    let (all, archived) = (files(&backup), files(&folder));

    let mut rehearsal = original.prepare_extra_node("spare", "");
    spawn_restore(&mut rehearsal, &folder, &time, &["-rehearsal"]);
    assert_eq!(open_restored(&original, &mut rehearsal), "then");
    let status = rehearsal.get(&format!("{API}/status/log"), &original.root).ok();
    assert_eq!(status["data"]["archive_error"], "a rehearsal archives nothing");
    rehearsal.kill();
    spawn_restore(&mut rehearsal, &folder, "latest", &["-rehearsal"]);
    assert!(!rehearsal.wait_for_exit(30).success());
    assert_contains_all(&rehearsal.log(), &["has the rehearsal of another snapshot"]);
    assert_eq!(files(&backup), all);

    let mut copy = Cluster::prepare(1, &ExtraConfig::default());
    spawn_restore(&mut copy.nodes[0], archived[0][0].parent().expect("a timeline"), "latest", &[]);
    assert_eq!(open_restored(&original, &mut copy.nodes[0]), "later");
    copy.root.clone_from(&original.root);
    let own = start_archive(&copy, &json!({ "interval": "1s" }));
    let oldest = files(&own).map(|files| files[0].clone());
    poll_until("the copy's own files expire", 60, || oldest.iter().all(|file| !file.exists()).then_some(()));
    assert_eq!(files(&folder), archived);
}

#[test]
fn writes_during_a_wrong_configuration_keep_their_times() {
    let mut cluster = Cluster::start_ready(1);
    let schedule = local_schedule(&cluster, "1s");
    start_archive(&cluster, &schedule);
    let wrong = json!({
        "storage_type": "azure-blob", "azure_container_name": "backups", "azure_account_name": "test",
        "azure_account_key": "mistyped!", "azure_endpoint": format!("http://127.0.0.1:{}", cluster.ports.next()),
    });
    post(&cluster, &format!("{API}/config/log"), &wrong).ok();
    poll_until("the error", 30, || status(&cluster)["archive_error"].as_str()?.contains("base64").then_some(()));
    let applied = || cluster.active().get("sys/leader", "").ok()["raft_applied_index"].as_u64().expect("an index");
    let mut without_points = applied();
    poll_until("some restore points in the log", 60, || {
        without_points += u64::from(cluster.put(0, "app", "meanwhile"));
        (applied() > without_points + 3).then_some(())
    });
    let time = now();
    start_archive(&cluster, &schedule);
    assert_eq!(read_at(&cluster, time).as_deref(), Ok("meanwhile"));
}

#[test]
fn a_stopping_node_archives_its_last_writes() {
    let mut cluster = Cluster::start_ready(1);
    let folder = start_archive(&cluster, &local_schedule(&cluster, "5m"));
    assert!(cluster.put(0, "app", "last"));
    assert_ne!(status(&cluster)["archive_lag"], 0);
    cluster.nodes[0].terminate();
    let mut copy = cluster.prepare_extra_node("copy", "");
    spawn_restore(&mut copy, &folder, "latest", &[]);
    assert_eq!(open_restored(&cluster, &mut copy), "last");
}

#[test]
fn the_archive_spans_a_rekey_and_a_key_rotation() {
    let mut cluster = Cluster::start_ready(1);
    let folder = start_archive(&cluster, &local_schedule(&cluster, "1s"));
    let before = write_and_archive(&cluster, "old keys");
    let restore = format!("operator raft snapshot restore {}", save_snapshot(&cluster).display());
    let begun = post(&cluster, "sys/rekey/init", &json!({ "secret_shares": 1, "secret_threshold": 1 })).ok();
    let new_share = cluster.shares.iter().find_map(|share| {
        let answer = post(&cluster, "sys/rekey/update", &json!({ "key": share, "nonce": begun["nonce"] })).ok();
        answer["keys"][0].as_str().map(String::from)
    });
    post(&cluster, "sys/rotate", &json!({})).ok();
    let after = write_and_archive(&cluster, "new keys");
    assert_eq!(period_ends(&cluster).len(), 1);

    // The newer key must survive the restore of an older snapshot, or that restore could not be undone.
    let (code, output) = cluster.run_own_cli(0, &restore);
    assert_eq!(code, Some(0), "{output}");
    poll_until("a new timeline", 60, || (period_ends(&cluster).len() == 2).then_some(()));
    let (old_shares, new_shares) = (cluster.shares.clone(), vec![new_share.expect("a finished rekey")]);
    for (time, value, shares) in [(before, "old keys", old_shares), (after, "new keys", new_shares)] {
        assert_eq!(read_at(&cluster, time).as_deref(), Ok(value));
        let mut spare = Cluster::prepare(1, &ExtraConfig::default());
        spawn_restore(&mut spare.nodes[0], &folder, &time.rfc3339(), &["-rehearsal"]);
        (cluster.threshold, cluster.shares) = (shares.len().min(2), shares);
        assert_eq!(open_restored(&cluster, &mut spare.nodes[0]), value);
    }
}

#[test]
fn a_rehearsal_opens_the_times_of_a_lost_key() {
    let mut cluster = Cluster::start_ready(1);
    let folder = start_archive(&cluster, &local_schedule(&cluster, "1s"));
    let before = write_and_archive(&cluster, "kept key");
    let (data, old_disk) = (cluster.nodes[0].data_dir(), cluster.folder.path().join("old-disk"));
    cluster.nodes[0].terminate();
    assert!(std::process::Command::new("cp").arg("-a").args([&data, &old_disk]).status().expect("it runs").success());
    let start_and_rotate = |cluster: &mut Cluster, value: &str| {
        cluster.nodes[0].start();
        cluster.unseal_all();
        post(cluster, "sys/rotate", &json!({})).ok();
        write_and_archive(cluster, value)
    };
    let lost = start_and_rotate(&mut cluster, "lost key");
    cluster.nodes[0].kill();
    std::fs::remove_dir_all(&data).and_then(|()| std::fs::rename(&old_disk, &data)).expect("a folder");
    let after = start_and_rotate(&mut cluster, "same term, other key");

    let lists_lost_time = |field: &str| {
        let parse = |time: &Value| time.as_str().and_then(UnixTime::parse_rfc3339).expect("a time");
        let periods = status(&cluster)[field].as_array().cloned().unwrap_or_default();
        periods.iter().any(|period| (parse(&period["from"])..=parse(&period["to"])).contains(&lost))
    };
    assert_eq!(["archive_periods", "archive_periods_without_key"].map(lists_lost_time), [false, true]);
    assert_eq!(read_at(&cluster, before).as_deref(), Ok("kept key"));
    assert_eq!(read_at(&cluster, after).as_deref(), Ok("same term, other key"));
    assert_contains_all(&read_at(&cluster, lost).expect_err("no key"), &["400", "needs a key", "-rehearsal"]);
    let mut spare = cluster.prepare_extra_node("spare", "");
    spawn_restore(&mut spare, &folder, &lost.rfc3339(), &["-rehearsal"]);
    assert_eq!(open_restored(&cluster, &mut spare), "lost key");
}

#[test]
fn a_failed_restore_leaves_the_directory_to_a_rehearsal() {
    let mut cluster = Cluster::start_ready(1);
    assert!(cluster.put(0, "app", "saved"));
    let folder = start_archive(&cluster, &local_schedule(&cluster, "5m"));
    cluster.nodes[0].terminate();
    let mut spare = cluster.prepare_extra_node("spare", "");
    assert_restore_fails(&mut spare, &folder, "yesterday", "is not a time: expected");
    let config = spare.config_path().display().to_string();
    spare.spawn(&[&format!("-config={config}"), &format!("-restore={config}"), "-rehearsal"]);
    assert!(!spare.wait_for_exit(60).success());
    assert_contains_all(&spare.log(), &["failed to decompress snapshot"]);
    spawn_restore(&mut spare, &folder, "latest", &["-rehearsal"]);
    assert_eq!(open_restored(&cluster, &mut spare), "saved");
}

#[test]
fn wrong_settings_and_sources_are_refused() {
    let cluster = Cluster::start_ready(1);
    let schedule = local_schedule(&cluster, "1s");
    start_archive(&cluster, &schedule);
    let outside = format!("file://{}/backup/../saved.snap", cluster.folder.path().display());
    for (path, body, words) in [
        ("config/second", schedule, "only one schedule"),
        ("config/log", json!({ "archive_interval": "6m" }), "five minutes"),
        ("config/log", json!({ "local_max_space": 1000 }), "must be 0"),
        ("config/log", json!({ "retain": 1000 }), "500000 segments"),
        ("snapshot-load/none", json!({ "time": "latest" }), "no schedule"),
        ("snapshot-load/log", json!({}), "give either"),
        ("snapshot-load/log", json!({ "time": "latest", "url": outside }), "give either"),
        ("snapshot-load/log", json!({ "url": outside }), "directly in"),
        ("snapshot-load/log", json!({ "time": "2026-03-01T10:15:00" }), "have a zone"),
        ("snapshot-load/log", json!({ "time": "2001-01-01T00:00:00Z" }), "before the start"),
        ("snapshot-load/log", json!({ "time": "Mon 2001-01-01 00:00:00 UTC" }), "before the start"),
        ("snapshot-load/log", json!({ "time": "2200-01-01T00:00:00Z" }), "after the end"),
        ("snapshot-load/log", json!({ "time": "latest", "timeline": "other" }), "this timeline has no"),
    ] {
        assert_contains_all(&post(&cluster, &format!("{API}/{path}"), &body).status_and_body(), &["400", words]);
    }
}

#[test]
fn a_dry_run_in_the_query_is_not_ignored() {
    let cluster = Cluster::start_ready(1);
    for path in ["snapshot", "snapshot-force", "snapshot-auto/adopt/log"] {
        let answer = post(&cluster, &format!("sys/storage/raft/{path}?dry_run"), &json!({}));
        assert_contains_all(&answer.status_and_body(), &["400", "dry_run"]);
    }
    let adopt = |query: &str, body| post(&cluster, &format!("{API}/adopt/log?{query}"), &body).status_and_body();
    assert_contains_all(&adopt("dry-run=true", json!({})), &["400", "expected dry_run"]);
    assert_contains_all(&adopt("dry_run=false", json!({ "dry_run": true })), &["400", "only once"]);
    post(&cluster, "sys/namespaces/team", &json!({})).ok();
    for path in ["sys/rotate", "team/sys/namespaces/child"] {
        assert_contains_all(
            &post(&cluster, &format!("{path}?dry_run=true"), &json!({})).status_and_body(),
            &["no dry run"],
        );
    }
}

#[test]
fn the_archive_takes_a_snapshot_soon_after_its_mount_has_gone() {
    let cluster = Cluster::start_ready(1);
    let mut schedule = local_schedule(&cluster, "1s");
    schedule["verify_interval"] = 0.into();
    let folder = start_archive(&cluster, &schedule);
    write_and_archive(&cluster, "before");
    std::fs::rename(&folder, cluster.folder.path().join("away")).expect("a folder");
    write_and_archive(&cluster, "meanwhile");
    poll_until("a new snapshot", 60, || files_with_ending(&folder, "snap").pop());
    assert_eq!(read_at(&cluster, write_and_archive(&cluster, "after")).as_deref(), Ok("after"));
}
