//! Rollbacks on real processes: what they rewind, what they keep, and their undo.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};

use super::copies::save_snapshot;
use super::log_archive::{BackgroundWriter, now, post, start_archive, status, write_and_archive};
use super::recovery::run;
use crate::engines::database::Postgres;
use crate::support::bucket::MockBucket;
use crate::support::listener::connections;
use crate::support::{Cluster, assert_contains_all, poll_until};

const SCHEDULES: &str = "sys/storage/raft/snapshot-auto";

/// Lifetime of a database account. The tests go back further than that.
const TTL: Duration = Duration::from_secs(8);

fn write(cluster: &Cluster, path: &str, body: &Value) -> Value {
    let answer = post(cluster, path, body);
    assert!((200..300).contains(&answer.status), "{path}: {}", answer.status_and_body());
    if answer.status == 204 { Value::Null } else { answer.json() }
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

/// Enables an audit device on a socket, and returns the paths of the responses that it has received.
fn start_collector(cluster: &mut Cluster) -> Arc<Mutex<Vec<String>>> {
    let (address, paths) = (format!("127.0.0.1:{}", cluster.ports.next()), Arc::<Mutex<Vec<String>>>::default());
    let (streams, collected) = (connections(TcpListener::bind(&address).expect("a port")), Arc::clone(&paths));
    std::thread::spawn(move || {
        for stream in streams {
            let collected = Arc::clone(&collected);
            std::thread::spawn(move || {
                let entries = BufReader::new(stream)
                    .lines()
                    .map_while(Result::ok)
                    .filter_map(|line| serde_json::from_str(&line).ok());
                for entry in entries.filter(|entry: &Value| entry["type"] == "response") {
                    collected
                        .lock()
                        .expect("no panic")
                        .push(entry["request"]["path"].as_str().unwrap_or_default().into());
                }
            });
        }
    });
    write(cluster, "sys/audit/collector", &json!({ "type": "socket", "options": { "address": address } }));
    paths
}

#[test]
fn a_cluster_goes_back_and_returns_while_applications_run() {
    let (mut cluster, postgres) = (Cluster::start_ready(3), Postgres::start());
    let bucket = MockBucket::start(cluster.ports.next());
    start_archive(&cluster, &bucket.schedule("1h", "1s"));
    let revoked = create_token(&cluster, &json!({ "policies": ["root"] }));
    let time = write_and_archive(&cluster, "older");
    let audited = start_collector(&mut cluster);
    let account = set_up_engines(&cluster, &postgres);
    while_renewing(&cluster, &account, || {
        let (earliest, time) = (time, write_and_archive(&cluster, "old"));
        write(&cluster, "auth/token/revoke", &json!({ "token": revoked }));
        let (ciphertext, later_token) =
            (outlive_backup(&cluster), create_token(&cluster, &json!({ "policies": ["default"] })));
        write_and_archive(&cluster, "present");
        let (standby, backups, writer) =
            (cluster.standby_index(), bucket.names("", ""), BackgroundWriter::start(&cluster));

        let said = run(&cluster, standby, &format!("operator rollback -dry-run -to={}", earliest.rfc3339()));
        assert_contains_all(&said, &["ago)", "Would be removed", "only in the undo file", "transit/", "database/"]);
        let said = run(&cluster, standby, &format!("operator rollback -to={}", time.rfc3339()));
        assert_contains_all(&said, &["ago)", "stay refused: 1", "rollback -undo"]);
        assert_eq!(cluster.read(standby, "app").as_deref(), Some("old"));
        assert_outside_facts(&cluster, &postgres, &account, &ciphertext);
        assert!(!is_accepted(&cluster, &revoked) && !is_accepted(&cluster, &later_token));

        // The undo file is on the former leader.
        let (writes, former) = (writer.finish(), cluster.active_index());
        run(&cluster, standby, "operator step-down");
        poll_until("another leader", 30, || (cluster.active_index() != former).then_some(()));
        run(&cluster, former, "operator rollback -undo");
        assert_eq!(cluster.read(standby, "app").as_deref(), Some("present"));
        assert_outside_facts(&cluster, &postgres, &account, &ciphertext);
        assert!(!is_accepted(&cluster, &revoked) && is_accepted(&cluster, &later_token));
        assert_contains_all(
            &cluster.run_own_cli(standby, "operator rollback -undo").1,
            &["an undo already", "-undo=undo-"],
        );

        write_and_archive(&cluster, "last");
        assert_eq!(backups.iter().find(|name| !bucket.state().objects.contains_key(*name)), None);
        for (path, _) in writes {
            let path = format!("secret/data/{path}");
            poll_until(&path, 10, || audited.lock().expect("no panic").contains(&path).then_some(()));
        }
    });
}

#[test]
fn a_rollback_keeps_a_renamed_role_and_a_moved_mount_working() {
    let (cluster, postgres) = (Cluster::start_ready(1), Postgres::start());
    set_up_engines(&cluster, &postgres);
    postgres.sql("root", "first", "CREATE ROLE shop LOGIN").expect("a user");
    let role = json!({ "db_name": "main", "username": "shop", "rotation_period": "1h" });
    write(&cluster, "database/static-roles/first", &role);
    write(&cluster, "database/roles/app", &json!({ "default_ttl": "1h" }));
    let snapshot = save_snapshot(&cluster);
    run(&cluster, 0, "delete database/static-roles/first");
    write(&cluster, "database/static-roles/second", &role);
    run(&cluster, 0, "secrets move database moved");
    let read = |path: &str| cluster.active().get(path, &cluster.root);
    let works = |account: &Value| {
        let [user, password] = ["username", "password"].map(|field| account["data"][field].as_str().expect("a text"));
        postgres.sql(user, password, "SELECT 1").is_ok()
    };
    let account = read("moved/creds/app").ok();

    let said = run(&cluster, 0, &format!("operator rollback -to={}", snapshot.display()));
    assert_contains_all(&said, &["keeps its present path", "static-creds/first"]);
    assert_eq!(read("moved/static-roles/second").status, 404);
    assert!(works(&read("moved/static-creds/first").ok()) && works(&account));
    write(&cluster, "sys/leases/renew", &json!({ "lease_id": account["lease_id"] }));
    run(&cluster, 0, "lease revoke -prefix moved");
    poll_until("the end of the account", 30, || (!works(&account)).then_some(()));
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
        &["replaces everything", "database/creds/app", "database/config/main", "transit/keys/app"],
    );
    assert_eq!(post(&cluster, "transit/decrypt/app", &json!({ "ciphertext": ciphertext })).status, 400);

    let said = run(&cluster, 0, &format!("operator rollback -to={}", snapshot.display()));
    let undo = said.split('`').find(|part| part.starts_with("operator rollback -undo=")).expect("the advice to undo");

    // The job ends a later lease, and so would have reached the old one.
    write(&cluster, "sys/mounts/ssh", &json!({ "type": "ssh", "config": { "default_lease_ttl": "1s" } }));
    write(&cluster, "ssh/roles/a", &json!({ "key_type": "otp", "default_user": "a", "cidr_list": "10.0.0.0/8" }));
    let later = json!({ "lease_id": write(&cluster, "ssh/creds/a", &json!({ "ip": "10.0.0.1" }))["lease_id"] });
    poll_until("the later lease ends", 30, || {
        (post(&cluster, "sys/leases/lookup", &later).status == 400).then_some(())
    });
    assert!(!cluster.nodes[0].log().contains("revocation of a lease failed"));
    run(&cluster, 0, undo);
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
    let (bucket, empty) = (MockBucket::start(cluster.ports.next()), cluster.folder.path().join("empty.snap"));
    std::fs::rename(save_snapshot(&cluster), &empty).expect("a file");
    let (path, mut schedule) = (format!("{SCHEDULES}/config/log"), bucket.schedule("1s", "0"));
    schedule["verify_interval"] = 0.into();
    write(&cluster, &path, &schedule);
    let with_default_retention = save_snapshot(&cluster);
    write(&cluster, &path, &json!({ "retain": 100 }));
    let audited = start_collector(&mut cluster);
    wait_for_snapshots(&cluster, "log", 3);
    let backups = bucket.names("", ".snap");

    let (rollback, restore) = ("rollback -to=", "raft snapshot restore ");
    for (command, snapshot) in
        [(rollback, &with_default_retention), (rollback, &empty), (restore, &with_default_retention)]
    {
        run(&cluster, 0, &format!("operator {command}{}", snapshot.display()));
        wait_for_snapshots(&cluster, "log", 2);
        assert_eq!(backups.iter().find(|name| !bucket.state().objects.contains_key(*name)), None, "{command}");
        if command == rollback {
            audited.lock().expect("no panic").clear();
            assert_eq!(cluster.active().get(&path, &cluster.root).ok()["data"]["retain"], 100);
            poll_until("an audit entry", 10, || audited.lock().expect("no panic").contains(&path).then_some(()));
        }
    }
    write(&cluster, &format!("{SCHEDULES}/adopt/log"), &json!({}));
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
fn an_export_keeps_an_entity_disabled_and_a_plain_restore_warns() {
    let cluster = Cluster::start_ready(1);
    let ((token, snapshot), export) =
        (disable_user_after_snapshot(&cluster), cluster.folder.path().join("export.snap"));
    let id = run(&cluster, 0, &format!("operator raft snapshot load -field=snapshot_id {}", snapshot.display()));
    run(&cluster, 0, &format!("operator raft snapshot save -snapshot-id={id} {}", export.display()));
    run(&cluster, 0, &format!("operator raft snapshot restore {}", export.display()));
    assert!(!is_accepted(&cluster, &token));
    let said = run(&cluster, 0, &format!("operator raft snapshot restore {}", snapshot.display()));
    assert!(is_accepted(&cluster, &token));
    assert_contains_all(&said, &["work again"]);
}

#[test]
fn a_rollback_keeps_every_kind_of_refusal() {
    let mut cluster = Cluster::start_ready(1);
    for (path, body) in [
        ("sys/auth/approle", json!({ "type": "approle" })),
        ("sys/auth/users", json!({ "type": "userpass" })),
        ("sys/mounts/pki", json!({ "type": "pki" })),
        ("sys/namespaces/team", json!({})),
        ("auth/approle/role/a", json!({ "role_id": "a" })),
        ("auth/approle/role/a/custom-secret-id", json!({ "secret_id": "destroyed" })),
        ("auth/approle/role/a/custom-secret-id", json!({ "secret_id": "spent", "num_uses": 1 })),
        ("auth/approle/role/a/custom-secret-id", json!({ "secret_id": "valid" })),
        ("auth/users/users/changed", json!({ "password": "old" })),
        ("auth/users/users/deleted", json!({ "password": "old" })),
        ("pki/root/generate/internal", json!({ "common_name": "ca", "key_type": "ec" })),
        ("pki/roles/a", json!({ "allow_any_name": true, "key_type": "ec", "ttl": "1h" })),
    ] {
        write(&cluster, path, &body);
    }
    let serial = write(&cluster, "pki/issue/a", &json!({ "common_name": "a" }))["data"]["serial_number"].take();
    let wrapping = run(&cluster, 0, "read -wrap-ttl=1h -field=wrapping_token auth/approle/role/a/role-id");
    let (disabled, snapshot) = disable_user_after_snapshot(&cluster);
    for (path, body) in [
        ("auth/approle/role/a/secret-id/destroy", json!({ "secret_id": "destroyed" })),
        ("auth/approle/login", json!({ "role_id": "a", "secret_id": "spent" })),
        ("auth/users/users/changed/password", json!({ "password": "new" })),
        ("sys/wrapping/unwrap", json!({ "token": wrapping })),
        ("sys/namespaces/api-lock/lock/team", json!({})),
        ("pki/revoke", json!({ "serial_number": serial })),
    ] {
        write(&cluster, path, &body);
    }
    run(&cluster, 0, "delete auth/users/users/deleted");
    // The operator's token is younger than the snapshot.
    cluster.root = create_token(&cluster, &json!({ "policies": ["root"] }));

    for command in [format!("-to={}", snapshot.display()), "-undo".into()] {
        run(&cluster, 0, &format!("operator rollback {command}"));
        let succeeds = |path: &str, body: Value| post(&cluster, path, &body).status == 200;
        let logins = ["destroyed", "spent", "valid"]
            .map(|id| succeeds("auth/approle/login", json!({ "role_id": "a", "secret_id": id })));
        assert_eq!(logins, [false, false, true], "{command}");
        let users = [("changed", "old"), ("deleted", "old"), ("changed", "new")];
        let logins = users
            .map(|(user, password)| succeeds(&format!("auth/users/login/{user}"), json!({ "password": password })));
        assert_eq!(logins, [false, false, command == "-undo"], "{command}");
        assert!(!is_accepted(&cluster, &disabled) && !succeeds("sys/wrapping/unwrap", json!({ "token": wrapping })));
        assert_eq!(cluster.active().get("team/sys/mounts", &cluster.root).status, 503, "{command}");
        let certificate = cluster.active().get(&format!("pki/cert/{}", serial.as_str().expect("a serial")), "").ok();
        assert_ne!(certificate["data"]["revocation_time"], 0, "{command}");
    }
}

fn logs_in(cluster: &Cluster, user: &str) -> bool {
    post(cluster, &format!("auth/userpass/login/{user}"), &json!({ "password": "p" })).status == 200
}

#[test]
fn a_rollback_keeps_a_later_entity_disabled_and_names_the_mounts_that_return() {
    let cluster = Cluster::start_ready(1);
    for line in [
        "auth enable userpass",
        "write auth/userpass/users/a password=p",
        "secrets enable pki",
        "namespace create team",
        "auth enable -namespace=team approle",
    ] {
        run(&cluster, 0, line);
    }
    let snapshot = save_snapshot(&cluster);
    let login = write(&cluster, "auth/userpass/login/a", &json!({ "password": "p" }));
    let entity = format!("identity/entity/id/{}", login["auth"]["entity_id"].as_str().expect("an id"));
    write(&cluster, &entity, &json!({ "disabled": true }));
    run(&cluster, 0, "secrets disable pki");
    run(&cluster, 0, "delete sys/namespaces/team");
    poll_until("the deletion", 30, || {
        (cluster.active().get("sys/namespaces/team", &cluster.root).status == 404).then_some(())
    });
    let said = run(&cluster, 0, &format!("operator rollback -to={}", snapshot.display()));
    assert_contains_all(&said, &["team/auth/approle/", "pki/"]);
    assert!(!logs_in(&cluster, "a"));
    write(&cluster, &entity, &json!({ "disabled": false }));
    assert!(logs_in(&cluster, "a"));
}

#[test]
fn an_undo_keeps_later_refusals_and_reverses_several_rollbacks() {
    let mut cluster = Cluster::start_ready(1);
    run(&cluster, 0, "auth enable userpass");
    run(&cluster, 0, "write auth/userpass/users/earlier password=p");
    // The time of a snapshot is rounded down, so it is often before the creation of this token.
    let earlier = create_token(&cluster, &json!({ "policies": ["default"] }));
    let rollback = format!("operator rollback -to={}", save_snapshot(&cluster).display());
    run(&cluster, 0, "write auth/userpass/users/later password=p");
    let [operator, later] = [(); 2].map(|()| create_token(&cluster, &json!({ "policies": ["root"] })));
    let root = std::mem::replace(&mut cluster.root, operator.clone());
    run(&cluster, 0, &rollback);
    run(&cluster, 0, "token revoke -self");
    cluster.root = root;
    run(&cluster, 0, "delete auth/userpass/users/earlier");
    run(&cluster, 0, &format!("token revoke {earlier}"));
    run(&cluster, 0, &rollback);
    assert!(!is_accepted(&cluster, &later) && !logs_in(&cluster, "later"));

    let history = cluster.active().get("sys/storage/raft/history", &cluster.root).ok();
    let first = history["data"]["entries"][1]["undo_file"].as_str().expect("a name");
    run(&cluster, 0, &format!("operator rollback -undo={first}"));
    assert!(is_accepted(&cluster, &later) && logs_in(&cluster, "later"));
    assert!(!is_accepted(&cluster, &operator) && !is_accepted(&cluster, &earlier) && !logs_in(&cluster, "earlier"));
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
    let schedule = json!({ "interval": "1h", "storage_type": "local", "local_max_space": 0, "path_prefix": cluster.folder.path().join("backup") });
    write(&cluster, &format!("{SCHEDULES}/config/log"), &schedule);
    poll_until("a snapshot", 30, || status(&cluster)["last_snapshot_end"].as_str().map(drop));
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
    for (time, words) in [
        ("2200-01-01T00:00:00Z", "in the future"),
        ("2001-01-01T00:00:00Z", "name a file"),
        ("2026-03-01T10:15", "zone"),
    ] {
        assert_contains_all(&cluster.run_own_cli(0, &format!("operator rollback -to={time}")).1, &[words]);
    }
    assert_contains_all(&cluster.run_own_cli(0, "operator rollback -undo=../identity").1, &["no running node has"]);
}

#[test]
fn an_undo_keeps_the_later_password() {
    let cluster = Cluster::start_ready(1);
    run(&cluster, 0, "auth enable userpass");
    run(&cluster, 0, "write auth/userpass/users/ann password=leaked");
    let restore = format!("operator raft snapshot restore {}", save_snapshot(&cluster).display());
    run(&cluster, 0, "write auth/userpass/users/ann/password password=p");
    run(&cluster, 0, &restore);
    run(&cluster, 0, "write auth/userpass/users/ann/policies policies=other");
    run(&cluster, 0, "operator rollback -undo");
    assert!(logs_in(&cluster, "ann"));
}

#[test]
fn an_uploaded_undo_file_returns_what_two_rollbacks_have_discarded() {
    let cluster = Cluster::start_ready(1);
    run(&cluster, 0, "auth enable userpass");
    let early = cluster.folder.path().join("early.snap");
    std::fs::rename(save_snapshot(&cluster), &early).expect("a file");
    run(&cluster, 0, "write auth/userpass/users/ann password=p");
    let (token, late) = (create_token(&cluster, &json!({ "policies": ["default"] })), save_snapshot(&cluster));
    // Without a write, the later snapshot would be the state that the first rollback replaces.
    run(&cluster, 0, "write auth/userpass/users/bob password=p");
    for (file, advises_undo) in [(early, false), (late, true)] {
        let said = run(&cluster, 0, &format!("operator rollback -to={}", file.display()));
        assert_eq!(said.contains("too far back, run `operator rollback -undo=undo-"), advises_undo, "{said}");
    }
    let history = cluster.active().get("sys/storage/raft/history", &cluster.root).ok();
    let first = cluster.nodes[0].data_dir().join(history["data"]["entries"][1]["undo_file"].as_str().expect("a name"));
    run(&cluster, 0, &format!("operator rollback -to={}", first.display()));
    assert!(is_accepted(&cluster, &token) && logs_in(&cluster, "ann"));
}

#[test]
fn the_data_before_two_restores_is_offered_and_returns() {
    let cluster = Cluster::start_ready(1);
    let restore = format!("operator raft snapshot restore {}", save_snapshot(&cluster).display());
    assert!(cluster.put(0, "app", "real"));
    (0..2).for_each(|_| drop(run(&cluster, 0, &restore)));
    let said = run(&cluster, 0, "operator rollback -undo");
    let flag = said.split_whitespace().find(|word| word.starts_with("-undo=")).expect("an offer");
    run(&cluster, 0, &format!("operator rollback {flag}"));
    assert_eq!(cluster.read(0, "app").as_deref(), Some("real"));
}

#[test]
fn an_undo_keeps_the_connection_that_a_later_lease_needs() {
    let (cluster, postgres) = (Cluster::start_ready(1), Postgres::start());
    set_up_engines(&cluster, &postgres);
    let snapshot = save_snapshot(&cluster);
    run(&cluster, 0, "delete database/config/main");
    run(&cluster, 0, &format!("operator rollback -to={}", snapshot.display()));
    run(&cluster, 0, "write database/roles/app default_ttl=10m");
    let account = cluster.active().get("database/creds/app", &cluster.root).ok();
    run(&cluster, 0, "operator rollback -undo");
    assert_eq!(cluster.active().get("database/config/main", &cluster.root).ok()["data"]["allowed_roles"], json!([]));
    write(&cluster, "sys/leases/revoke", &json!({ "lease_id": account["lease_id"], "sync": true }));
}

#[test]
fn no_batch_token_from_the_time_of_a_rollback_outlives_it() {
    let cluster = Cluster::start_ready(1);
    let large = "x".repeat(512 << 10);
    assert!((0..16).all(|number| cluster.put(0, &format!("large-{number}"), &large)));
    let (snapshot, saved) = (save_snapshot(&cluster), std::time::Instant::now());
    poll_until("the second of the backup ends", 10, || (saved.elapsed().as_secs() > 0).then_some(()));
    run(
        &cluster,
        0,
        "write auth/token/roles/later orphan=true renewable=false token_type=batch allowed_policies=default",
    );
    let create = || {
        post(&cluster, "auth/token/create/later", &json!({})).json()["auth"]["client_token"].as_str().map(String::from)
    };
    let mut tokens = vec![create().expect("a token")];
    std::thread::scope(|scope| {
        let rollback = scope.spawn(|| run(&cluster, 0, &format!("operator rollback -to={}", snapshot.display())));
        while !rollback.is_finished() {
            tokens.extend(create());
        }
    });
    assert!(!tokens.iter().any(|token| is_accepted(&cluster, token)));
}
