//! Restores in place on real processes: of a file or a time, what they rewind, and what they report.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use super::copies::save_snapshot;
use super::log_archive::{now, post, start_archive, status, write_and_archive};
use super::recovery::run;
use crate::engines::database::Postgres;
use crate::support::bucket::MockBucket;
use crate::support::{Cluster, assert_contains_all, poll_until};

const SCHEDULES: &str = "sys/storage/raft/snapshot-auto";

pub(super) const RESTORE: &str = "operator raft snapshot restore";

/// Lifetime of a database account. The tests go back further than that.
const TTL: Duration = Duration::from_secs(8);

fn write(cluster: &Cluster, path: &str, body: &Value) -> Value {
    let answer = post(cluster, path, body);
    assert!((200..300).contains(&answer.status), "{path}: {}", answer.status_and_body());
    if answer.status == 204 { Value::Null } else { answer.json() }
}

fn read(cluster: &Cluster, path: &str) -> Value {
    cluster.active().get(path, &cluster.root).json()["data"].take()
}

fn run_all(cluster: &Cluster, lines: &[&str]) {
    lines.iter().for_each(|line| drop(run(cluster, cluster.active_index(), line)));
}

/// Creates a schedule without a log archive, and waits for its first snapshot.
fn start_local_schedule(cluster: &Cluster) {
    let folder = cluster.folder.path().join("backup");
    let schedule = json!({ "interval": "1h", "storage_type": "local", "local_max_space": 0, "path_prefix": folder });
    write(cluster, &format!("{SCHEDULES}/config/log"), &schedule);
    poll_until("a snapshot", 30, || status(cluster)["last_snapshot_end"].as_str().map(drop));
}

fn create_token(cluster: &Cluster, body: &Value) -> String {
    write(cluster, "auth/token/create-orphan", body)["auth"]["client_token"].as_str().expect("a token").into()
}

fn is_accepted(cluster: &Cluster, token: &str) -> bool {
    cluster.active().get("auth/token/lookup-self", token).status == 200
}

/// Mounts `database/` and `transit/`, and returns an account.
fn set_up_engines(cluster: &Cluster, postgres: &Postgres) -> Value {
    let url =
        format!("postgresql://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{}/postgres?sslmode=disable", postgres.port);
    let connection = json!({
        "plugin_name": "postgresql-database-plugin", "connection_url": url, "username": "root", "password": "first",
        "allowed_roles": "*",
    });
    let statement = r#"CREATE ROLE "{{name}}" WITH LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}';"#;
    let role =
        json!({ "db_name": "main", "creation_statements": statement, "default_ttl": TTL.as_secs(), "max_ttl": "1h" });
    for kind in ["database", "transit"] {
        write(cluster, &format!("sys/mounts/{kind}"), &json!({ "type": kind }));
    }
    write(cluster, "database/config/main", &connection);
    write(cluster, "database/roles/app", &role);
    write(cluster, "transit/keys/app", &json!({}));
    cluster.active().get("database/creds/app", &cluster.root).ok()
}

/// Runs `work` while an application renews the lease of its account.
fn while_renewing(cluster: &Cluster, account: &Value, work: impl FnOnce()) {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let (is_done, body) = (AtomicBool::new(false), json!({ "lease_id": account["lease_id"] }));
    std::thread::scope(|scope| {
        let _stop = Stop(&is_done);
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                cluster.nodes[0].http("PUT", "sys/leases/renew", &cluster.root, &body);
                // An application renews at intervals.
                std::thread::sleep(TTL / 16);
            }
        });
        work();
    });
}

/// Waits until the first lifetime of an account has passed. Then changes a password and a key, and returns a ciphertext.
fn outlive_backup(cluster: &Cluster) -> Value {
    let end = now().plus(TTL + Duration::from_secs(1));
    write(cluster, "database/rotate-root/main", &json!({}));
    write(cluster, "transit/keys/app/rotate", &json!({}));
    poll_until("the end of the backup's lease", 30, || (now() > end).then_some(()));
    write(cluster, "transit/encrypt/app", &json!({ "plaintext": "YQ==" }))["data"]["ciphertext"].take()
}

fn assert_outside_facts(cluster: &Cluster, postgres: &Postgres, account: &Value, ciphertext: &Value) {
    // A lease has one renewal at a time, and the application renews it too.
    let renewed = poll_until("no other renewal runs", 30, || {
        let answer = post(cluster, "sys/leases/renew", &json!({ "lease_id": account["lease_id"] }));
        (!answer.status_and_body().contains("too many conflicting writes")).then_some(answer)
    });
    renewed.ok();
    assert_eq!(
        write(cluster, "transit/decrypt/app", &json!({ "ciphertext": ciphertext }))["data"]["plaintext"],
        "YQ=="
    );
    for account in [account, &cluster.active().get("database/creds/app", &cluster.root).ok()] {
        let [user, password] = ["username", "password"].map(|field| account["data"][field].as_str().expect("a text"));
        assert_eq!(postgres.sql(user, password, "SELECT 1").as_deref(), Ok("1"));
    }
}

#[test]
fn a_cluster_goes_back_to_a_time_and_returns() {
    let mut cluster = Cluster::start_ready(3);
    let bucket = MockBucket::start(cluster.ports.next());
    start_archive(&cluster, &bucket.schedule("1h", "1s"));
    let revoked = create_token(&cluster, &json!({ "policies": ["default"] }));
    write_and_archive(&cluster, "older");
    let at = format!("{RESTORE} -at={}", write_and_archive(&cluster, "old").rfc3339());
    write(&cluster, "auth/token/revoke", &json!({ "token": revoked }));
    let later = create_token(&cluster, &json!({ "policies": ["default"] }));
    run_all(&cluster, &["secrets enable transit", "write -f transit/keys/app"]);
    write_and_archive(&cluster, "present");
    let (standby, backups) = (cluster.standby_index(), bucket.names("", ""));
    let state = || (cluster.read(standby, "app"), is_accepted(&cluster, &revoked), is_accepted(&cluster, &later));
    let (old, present) = ((Some("old".to_string()), true, false), (Some("present".to_string()), false, true));

    let said = run(&cluster, standby, &format!("{at} -dry-run"));
    assert_contains_all(&said, &["ago)", "Would be removed", "would stay until you delete it", "transit/keys/app"]);
    assert_eq!(state(), present);
    assert_contains_all(&run(&cluster, standby, &at), &["ago)", "replaces everything", "-undo=undo-", "-kept.snap"]);
    assert_eq!(state(), old);

    // The undo file is on the former leader, and the history lacks its suffix.
    let former = cluster.active_index();
    run(&cluster, standby, "operator step-down");
    poll_until("another leader", 30, || (cluster.active_index() != former).then_some(()));
    assert_contains_all(&run(&cluster, former, &format!("{RESTORE} -undo -dry-run")), &["Would come back"]);
    assert_eq!(state(), old);
    run(&cluster, former, &format!("{RESTORE} -undo"));
    assert_eq!(state(), present);

    write_and_archive(&cluster, "last");
    assert_eq!(backups.iter().find(|name| !bucket.state().objects.contains_key(*name)), None);
}

#[test]
fn without_an_archive_a_time_selects_the_last_snapshot_before_it() {
    let cluster = Cluster::start_ready(1);
    assert!(cluster.put(0, "app", "old"));
    start_local_schedule(&cluster);
    assert!(cluster.put(0, "app", "present"));
    for (arguments, words) in [
        ("-at=2200-01-01T00:00:00Z", "in the future"),
        ("-at=2001-01-01T00:00:00Z", "name a file"),
        ("-at=2026-03-01T10:15", "zone"),
        ("-at=", "-at is empty"),
        ("-undo", "has no undo file"),
        ("-undo=", "Incorrect arguments"),
        ("-undo=../identity", "no running node has"),
        ("-undo -at=latest", "only one of"),
        ("-undo backup.snap", "only one of"),
        ("-at=latest backup.snap", "only one of"),
    ] {
        let (code, said) = cluster.run_own_cli(0, &format!("{RESTORE} {arguments}"));
        assert!(code != Some(0) && said.contains(words), "{arguments}: {said}");
    }
    assert_eq!(cluster.read(0, "app").as_deref(), Some("present"));
    run(&cluster, 0, &format!("{RESTORE} -at={}", now().rfc3339()));
    assert_eq!(cluster.read(0, "app").as_deref(), Some("old"));
}

#[test]
fn a_restore_spares_expired_accounts_until_it_is_undone() {
    let (cluster, postgres) = (Cluster::start_ready(1), Postgres::start());
    let (account, mut ciphertext) = (set_up_engines(&cluster, &postgres), Value::Null);
    let snapshot = save_snapshot(&cluster);
    while_renewing(&cluster, &account, || ciphertext = outlive_backup(&cluster));
    write(&cluster, "sys/leases/renew", &json!({ "lease_id": account["lease_id"], "increment": "10m" }));
    let said = run(&cluster, 0, &format!("operator raft snapshot restore {}", snapshot.display()));
    assert_contains_all(
        &said,
        &["replaces everything", "database/creds/app", "keys and passwords: database/config/main, transit/keys/app."],
    );
    assert_eq!(post(&cluster, "transit/decrypt/app", &json!({ "ciphertext": ciphertext })).status, 400);

    // The job ends a later lease, and so would have reached the old one.
    write(&cluster, "sys/mounts/ssh", &json!({ "type": "ssh", "config": { "default_lease_ttl": "1s" } }));
    write(&cluster, "ssh/roles/a", &json!({ "key_type": "otp", "default_user": "a", "cidr_list": "10.0.0.0/8" }));
    let later = json!({ "lease_id": write(&cluster, "ssh/creds/a", &json!({ "ip": "10.0.0.1" }))["lease_id"] });
    poll_until("the later lease ends", 30, || {
        (post(&cluster, "sys/leases/lookup", &later).status == 400).then_some(())
    });
    assert!(!cluster.nodes[0].log().contains("revocation of a lease failed"));
    run(&cluster, 0, &format!("{RESTORE} -undo"));
    assert_outside_facts(&cluster, &postgres, &account, &ciphertext);
}

/// Waits for this number of further snapshots of a schedule.
fn wait_for_snapshots(cluster: &Cluster, name: &str, count: usize) {
    let mut urls = std::collections::BTreeSet::new();
    poll_until("further snapshots", 60, || {
        urls.insert(cluster.active().get(&format!("{SCHEDULES}/status/{name}"), &cluster.root).json()["data"]["last_snapshot_url"].to_string());
        (urls.len() > count).then_some(())
    });
}

#[test]
fn a_restore_deletes_no_backup_and_ends_none() {
    let mut cluster = Cluster::start_ready(1);
    let bucket = MockBucket::start(cluster.ports.next());
    let (path, mut schedule) = (format!("{SCHEDULES}/config/log"), bucket.schedule("1s", "0"));
    schedule["verify_interval"] = 0.into();
    write(&cluster, &path, &schedule);
    let with_default_retention = save_snapshot(&cluster);
    write(&cluster, &path, &json!({ "retain": 100 }));
    wait_for_snapshots(&cluster, "log", 3);
    let backups = bucket.names("", ".snap");

    run(&cluster, 0, &format!("{RESTORE} {}", with_default_retention.display()));
    wait_for_snapshots(&cluster, "log", 2);
    assert_eq!(backups.iter().find(|name| !bucket.state().objects.contains_key(*name)), None);
    write(&cluster, &format!("{SCHEDULES}/adopt/log"), &json!({ "expire_now": true }));
    poll_until("an adoption ends the protection", 30, || (bucket.names("", ".snap").len() <= 2).then_some(()));
    assert_eq!(status(&cluster)["last_snapshot_error"], "");
}

#[test]
fn two_schedules_in_one_folder_keep_their_own_snapshots() {
    let mut cluster = Cluster::start_ready(1);
    let bucket = MockBucket::start(cluster.ports.next());
    write(&cluster, &format!("{SCHEDULES}/config/often"), &bucket.schedule("1s", "0"));
    write(&cluster, &format!("{SCHEDULES}/config/log"), &bucket.schedule("1h", "0"));
    let url = poll_until("the rare snapshot", 30, || {
        status(&cluster)["last_snapshot_url"].as_str().filter(|url| !url.is_empty()).map(String::from)
    });
    wait_for_snapshots(&cluster, "often", 3);
    let names = bucket.names("", ".snap");
    assert!(names.len() <= 3 && names.iter().any(|name| url.ends_with(name)), "{url}: {names:?}");
}

/// Returns a token whose entity is disabled after the snapshot, and that snapshot.
fn disable_user_after_snapshot(cluster: &Cluster) -> (String, std::path::PathBuf) {
    write(cluster, "sys/auth/userpass", &json!({ "type": "userpass" }));
    write(cluster, "auth/userpass/users/a", &json!({ "password": "old" }));
    let login = write(cluster, "auth/userpass/login/a", &json!({ "password": "old" }))["auth"].take();
    let snapshot = save_snapshot(cluster);
    write(
        cluster,
        &format!("identity/entity/id/{}", login["entity_id"].as_str().expect("an id")),
        &json!({ "disabled": true }),
    );
    (login["client_token"].as_str().expect("a token").into(), snapshot)
}

#[test]
fn the_restore_of_an_export_enables_an_entity_again_and_warns() {
    let cluster = Cluster::start_ready(1);
    let ((token, snapshot), export) =
        (disable_user_after_snapshot(&cluster), cluster.folder.path().join("export.snap"));
    let id = run(&cluster, 0, &format!("operator raft snapshot load -field=snapshot_id {}", snapshot.display()));
    run(&cluster, 0, &format!("operator raft snapshot save -snapshot-id={id} {}", export.display()));
    assert!(!is_accepted(&cluster, &token));
    let said = run(&cluster, 0, &format!("{RESTORE} {}", export.display()));
    assert!(is_accepted(&cluster, &token));
    assert_contains_all(&said, &["work again"]);
}

#[test]
fn a_recovery_at_a_time_replaces_a_secret_only_on_request() {
    let cluster = Cluster::start_ready(1);
    for line in [
        "secrets enable kv",
        "secrets enable transit",
        "kv put kv/a/gone v=old",
        "kv put kv/a/rotated v=old",
        "kv put secret/b v=old",
    ] {
        run(&cluster, 0, line);
    }
    start_local_schedule(&cluster);
    for line in
        ["kv delete kv/a/gone", "kv put kv/a/rotated v=new", "kv metadata delete secret/b", "secrets disable transit"]
    {
        run(&cluster, 0, line);
    }
    let (at, value) =
        (format!("recover -at={}", now().rfc3339()), |path: &str| run(&cluster, 0, &format!("kv get -field=v {path}")));
    assert_contains_all(
        &run(&cluster, 0, &format!("{at} -recursive kv/a")),
        &["ago)", "Recovered: kv/a/gone", "Kept: kv/a/rotated"],
    );
    assert_contains_all(&cluster.run_own_cli(0, &format!("{at} kv/a/rotated")).1, &["-overwrite"]);
    assert_contains_all(&run(&cluster, 0, &format!("{at} -overwrite -dry-run kv/a/rotated")), &["Would replace"]);
    run(&cluster, 0, &format!("{at} secret/b"));
    assert_eq!(["kv/a/gone", "kv/a/rotated", "secret/b"].map(value), ["old", "new", "old"]);
    run(&cluster, 0, &format!("{at} -overwrite kv/a/rotated"));
    assert_eq!(value("kv/a/rotated"), "old");

    assert_contains_all(&cluster.run_own_cli(0, &format!("{at} sys/mounts/transit")).1, &["key versions", "force"]);
    run(&cluster, 0, &format!("{at} -force sys/mounts/transit"));
}

#[test]
fn a_restore_removes_what_an_intruder_has_added() {
    let cluster = Cluster::start_ready(1);
    let (schedule, folder) = ("sys/storage/raft/snapshot-auto/config/daily", cluster.folder.path().join("backup"));
    let body = json!({ "interval": "24h", "storage_type": "local", "path_prefix": folder, "local_max_space": 0 });
    post(&cluster, schedule, &body).ok();
    run(&cluster, 0, "audit enable -path=own file file_path=discard");
    let (snapshot, before) = (save_snapshot(&cluster), [read(&cluster, "sys/audit"), read(&cluster, schedule)]);
    let leak = format!("audit enable -path=leak file file_path={} log_raw=true", folder.join("leak").display());
    run_all(&cluster, &["audit disable own", &leak, &format!("delete {schedule}")]);
    for flag in ["-dry-run ", ""] {
        let said = run(&cluster, 0, &format!("operator raft snapshot restore {flag}{}", snapshot.display()));
        assert_contains_all(&said, &["sys/audit/leak/", "sys/audit/own/", schedule, "audit-override"]);
    }
    assert_eq!([read(&cluster, "sys/audit"), read(&cluster, schedule)], before);
}

#[test]
fn the_backup_decides_the_default_issuer_and_an_undo_removes_it_again() {
    let cluster = Cluster::start_ready(1);
    let create = [
        "write pki/root/generate/internal common_name=ca key_type=ec issuer_name=ca",
        "write ssh/config/ca key_type=ed25519",
    ];
    let trusted = || ["pki/issuer/default", "pki/issuer/ca", "ssh/config/ca"].map(|path| read(&cluster, path));
    run_all(&cluster, &["secrets enable pki", "secrets enable ssh"]);
    run_all(&cluster, &create);
    let (snapshot, past) = (save_snapshot(&cluster), trusted());
    run_all(&cluster, &["delete pki/root", "delete ssh/config/ca"]);
    run_all(&cluster, &create);
    let (present, issuers) = (trusted(), read(&cluster, "pki/issuers?list=true"));
    assert!(past.iter().all(Value::is_object) && past != present);

    let said = run(&cluster, 0, &format!("{RESTORE} {}", snapshot.display()));
    assert_contains_all(&said, &["default issuer", "pki/issuer/", "pki/key/", "ssh/issuer/", "-kept.snap"]);
    assert_eq!(trusted(), past);
    assert_contains_all(&run(&cluster, 0, &format!("{RESTORE} -undo")), &["pki/issuer/", "-kept.snap"]);
    assert!(trusted() == present && read(&cluster, "pki/issuers?list=true") == issuers);
}

#[test]
fn a_dry_run_names_the_secrets_that_return() {
    let cluster = Cluster::start_ready(1);
    run(&cluster, 0, "kv put secret/destroyed v=1");
    let snapshot = save_snapshot(&cluster);
    run(&cluster, 0, "kv metadata delete secret/destroyed");
    let said = run(&cluster, 0, &format!("{RESTORE} -dry-run {}", snapshot.display()));
    assert_contains_all(&said, &["Would come back:\n  secrets (1)\n    secret/destroyed"]);
}
