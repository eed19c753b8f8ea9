use std::time::Duration;

use serde_json::json;

use super::*;
use holdfast_backend::logical::{Error, Operation};
use holdfast_backend::rotation::root_password::UNCONFIRMED_MAX;
use holdfast_backend::testing::TestMount;
use holdfast_backend::{ExternalIntent, json};
use holdfast_base::limits::Limits;

fn mount() -> TestMount<Database> {
    let mut mount = TestMount::new(Database);
    let config = json!({
        "plugin_name": "postgresql-database-plugin",
        "connection_url": "postgresql://{{username}}:{{password}}@db/app",
        "username": "root",
        "password": "sesame",
        "allowed_roles": "app,reader",
        "verify_connection": false,
    });
    mount.update("config/main", config).unwrap();
    let statements =
        r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'; GRANT SELECT, INSERT ON a TO "{{name}}";"#;
    mount
        .update("roles/app", json!({"db_name": "main", "creation_statements": statements, "default_ttl": "1h"}))
        .unwrap();
    mount
}

fn task(effect: Effect) -> DatabaseTask {
    match effect {
        Effect::Act(ExternalIntent(intent)) => holdfast_backend::intent::decode(&intent).unwrap(),
        other => panic!("not an act: {other:?}"),
    }
}

#[test]
fn only_allowed_roles_create_users() {
    let mut mount = mount();
    let DatabaseTask::Create { user, creation, ttl, .. } =
        task(mount.run_for_effect(Operation::Read, "creds/app", json!({})).unwrap())
    else {
        panic!("no user is made");
    };
    assert!(user.username.starts_with("v--app-") && user.username.len() <= 63, "{}", user.username);
    assert_eq!((creation.len(), ttl.as_secs()), (1, 3600), "commas divide no statement");
    mount.update("roles/other", json!({"db_name": "main", "creation_statements": "x"})).unwrap();
    let refused = mount.run_for_effect(Operation::Read, "creds/other", json!({})).unwrap_err();
    assert_eq!(refused, Error::invalid("\"other\" is not an allowed role"));
    assert_eq!(
        mount.run_for_effect(Operation::Read, "creds/none", json!({})).unwrap_err(),
        Error::invalid("unknown role: none")
    );
}

#[test]
fn a_connection_is_verified_before_it_is_stored_and_hides_its_password() {
    let mut mount = mount();
    let unverified = mount.run_for_effect(Operation::Update, "config/main", json!({"username": "root"})).unwrap();
    assert!(matches!(unverified, Effect::Answer(_)), "an update keeps verify_connection=false: {unverified:?}");
    let new = json!({"plugin_name": "postgresql-database-plugin", "connection_url": "postgresql://root@db/app"});
    for (path, body) in [("config/new", new), ("config/main", json!({"username": "other", "verify_connection": true}))]
    {
        let changed = mount.run_for_effect(Operation::Update, path, body).unwrap();
        assert!(matches!(changed, Effect::Ask(_)), "{path}: {changed:?}");
    }
    let shown = serde_json::to_string(&mount.read("config/main", json!({})).unwrap().data).unwrap();
    assert!(shown.contains("\"root\"") && !shown.contains("sesame"), "{shown}");
    // Only its start shows whether an external plugin exists, and accepts the settings.
    let external = json!({"plugin_name": "oracle", "connection_url": "x", "verify_connection": false});
    assert!(matches!(mount.run_for_effect(Operation::Update, "config/x", external), Ok(Effect::Ask(_))));
}

#[test]
fn a_new_password_is_stored_before_the_database_receives_it() {
    let mut mount = mount();
    let next = |mount: &TestMount<Database>| {
        let root: config::RootPassword = json::decode("root/main", &mount.stored_value("root/main").unwrap()).unwrap();
        root.next
    };
    assert_eq!(next(&mount), None);
    assert!(matches!(
        task(mount.run_for_effect(Operation::Update, "rotate-root/main", json!({})).unwrap()),
        DatabaseTask::RotateRoot { .. }
    ));
    let first = next(&mount);
    assert!(first.is_some());
    mount.run_for_effect(Operation::Update, "config/main/rotate-root", json!({})).unwrap();
    assert_eq!(next(&mount), first, "what is under way is finished: the database may know it already");
    let fixed = json!({"connection_url": "postgresql://root:sesame@db/app", "verify_connection": false});
    mount.update("config/main", fixed).unwrap();
    assert!(
        mount
            .run_for_effect(Operation::Update, "rotate-root/main", json!({}))
            .unwrap_err()
            .to_string()
            .contains("{{password}}")
    );
}

fn root_password(mount: &TestMount<Database>) -> config::RootPassword {
    json::decode("root/main", &mount.stored_value("root/main").unwrap()).unwrap()
}

/// Begins a rotation, and lets a second request finish it. Returns the intent of the first request, and its password.
fn overtaken_rotation(mount: &mut TestMount<Database>) -> (ExternalIntent, String) {
    let Ok(Effect::Act(intent)) = mount.run_for_effect(Operation::Update, "rotate-root/main", json!({})) else {
        panic!("no intent");
    };
    let password = root_password(mount).next.unwrap();
    mount.store(
        "root/main",
        &json::encode(&root_password(mount).rotated_to::<config::Connection>(password.clone(), mount.now)),
    );
    (intent, password)
}

#[tokio::test]
async fn the_newest_passwords_of_failed_rotations_are_kept() {
    let (mut mount, runtime) = (mount(), holdfast_base::runtime::Runtime::real());
    let rotations: Vec<_> = (0..=UNCONFIRMED_MAX).map(|_| overtaken_rotation(&mut mount)).collect();
    for (intent, _) in rotations.iter().flat_map(|rotation| [rotation; 2]) {
        mount.undo(intent, &runtime).await.unwrap();
    }
    let newest: Vec<&String> = rotations[1..].iter().rev().map(|(_, password)| password).collect();
    assert_eq!(root_password(&mount).alternatives(), newest[1..], "the first one is the current password");
    mount.update("config/main", json!({ "password": "reset" })).unwrap();
    assert_eq!(root_password(&mount).alternatives(), newest);

    let elsewhere = "postgresql://{{username}}:{{password}}@other/app";
    mount.update("config/main", json!({ "connection_url": elsewhere, "password": "other" })).unwrap();
    mount.undo(&rotations[0].0, &runtime).await.unwrap();
    assert!(root_password(&mount).alternatives().is_empty());
}

#[test]
fn a_static_password_is_rotated_after_its_period() {
    let mut mount = mount();
    let role = json!({"db_name": "main", "username": "old", "rotation_period": "1h"});
    assert!(
        mount
            .run_for_effect(Operation::Update, "static-roles/reader", json!({"db_name": "main", "username": "old"}))
            .is_err()
    );
    assert!(matches!(
        task(mount.run_for_effect(Operation::Update, "static-roles/reader", role).unwrap()),
        DatabaseTask::RotateStatic { .. }
    ));
    assert!(mount.read("static-creds/reader", json!({})).is_err(), "the database does not know it yet");
    let changed = role::StaticPassword { password: "x".into(), rotated: mount.now, ..Default::default() };
    mount.store("static-passwords/reader", &json::encode(&changed));
    assert_eq!(mount.due_intents().unwrap().len(), 0);
    mount.now = mount.now.plus(Duration::from_secs(3600));
    assert_eq!(mount.due_intents().unwrap().len(), 1);
    assert_eq!(mount.due_intents().unwrap().len(), 0, "it is under way");
    assert_eq!(mount.read("static-creds/reader", json!({})).unwrap().data.unwrap()["password"], "x");
    mount.update("config/main", json!({"allowed_roles": "app", "verify_connection": false})).unwrap();
    mount.store("static-passwords/reader", &json::encode(&changed));
    assert_eq!(mount.due_intents().unwrap().len(), 0, "nobody could read the new password");
    for (operation, path) in [(Operation::Read, "static-creds/reader"), (Operation::Update, "rotate-role/reader")] {
        assert!(
            mount.run_for_effect(operation, path, json!({})).unwrap_err().to_string().contains("not an allowed role")
        );
    }
}

#[test]
fn due_static_roles_are_rotated_in_pages() {
    let (mut mount, page) = (mount(), Limits::PRODUCTION.intents_page);
    mount.update("config/main", json!({"allowed_roles": "*", "verify_connection": false})).unwrap();
    for name in (0..=page).map(|number| format!("user{number}")) {
        let role = json!({"db_name": "main", "username": name, "rotation_period": "1h"});
        mount.run_for_effect(Operation::Update, &format!("static-roles/{name}"), role).unwrap();
        let changed = role::StaticPassword { password: "x".into(), rotated: mount.now, ..Default::default() };
        mount.store(&format!("static-passwords/{name}"), &json::encode(&changed));
    }
    mount.now = mount.now.plus(Duration::from_secs(3600));
    // The intents of one call share a log entry, whose size is limited.
    for count in [page, 1, 0] {
        assert_eq!(mount.due_intents().unwrap().len(), count);
    }
}

#[test]
fn a_static_password_is_rotated_by_its_schedule() {
    let mut mount = mount();
    let role = |more: Value| {
        let mut role = json!({"db_name": "main", "username": "old"});
        role.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        role
    };
    for (wrong, field) in [
        (json!({"rotation_schedule": "0 3 * *"}), "rotation_schedule"),
        (json!({"rotation_schedule": "0 3 * * *", "rotation_period": "1h"}), "rotation_schedule"),
        (json!({"rotation_schedule": "0 3 * * *", "rotation_window": "60s"}), "rotation_window"),
        (json!({"rotation_period": "1h", "rotation_window": "1h"}), "rotation_window"),
    ] {
        let refused =
            mount.run_for_effect(Operation::Update, "static-roles/reader", role(wrong)).unwrap_err().to_string();
        assert!(refused.contains(field), "{refused}");
    }
    let nightly = role(json!({"rotation_schedule": "0 3 * * *", "rotation_window": "2h"}));
    mount.run_for_effect(Operation::Update, "static-roles/reader", nightly).unwrap();
    // 22:13:20 UTC.
    let evening = mount.now;
    let changed = role::StaticPassword { password: "x".into(), rotated: evening, ..Default::default() };
    mount.store("static-passwords/reader", &json::encode(&changed));
    let shown = mount.read("static-creds/reader", json!({})).unwrap().data.unwrap();
    assert_eq!((&shown["ttl"], &shown["rotation_window"]), (&json!(17_200), &json!(7200)));
    assert_eq!((&shown["rotation_schedule"], shown.get("rotation_period")), (&json!("0 3 * * *"), None));
    // No rotation starts before the scheduled time, and none after the window of that night.
    for hours in [4, 7] {
        mount.now = evening.plus(Duration::from_secs(hours * 3600));
        assert_eq!(mount.due_intents().unwrap().len(), 0, "{hours}");
    }
    mount.now = evening.plus(Duration::from_secs(5 * 3600));
    assert_eq!(mount.due_intents().unwrap().len(), 1);
}

#[test]
fn a_static_role_without_its_connection_does_not_block_others() {
    let mut mount = mount();
    for name in ["app", "reader"] {
        let role = json!({"db_name": "main", "username": name, "rotation_period": "1h"});
        mount.run_for_effect(Operation::Update, &format!("static-roles/{name}"), role).unwrap();
        let changed = role::StaticPassword { password: "x".into(), rotated: mount.now, ..Default::default() };
        mount.store(&format!("static-passwords/{name}"), &json::encode(&changed));
    }
    let lost = role::StaticRole { database: "gone".into(), ..Default::default() };
    mount.store("static-roles/app", &json::encode(&lost));
    mount.now = mount.now.plus(Duration::from_secs(3600));
    assert_eq!(mount.due_intents().unwrap().len(), 1);
}

#[test]
fn the_pause_after_failed_rotations_begins_short_and_grows() {
    let mut mount = mount();
    mount.store("static-roles/app", &json::encode(&role::StaticRole { database: "gone".into(), ..Default::default() }));
    mount.store("static-passwords/app", &json::encode(&json!({ "password": "x" })));
    for seconds in [4, 8, 16, 32, 64, 128, 256, 300, 300] {
        assert!(mount.due_intents().unwrap().is_empty());
        let held: role::StaticPassword =
            json::decode("", &mount.stored_value("static-passwords/app").unwrap()).unwrap();
        assert_eq!(held.rests_until.since(mount.now).as_secs(), seconds);
        mount.now = held.rests_until;
    }
}

#[test]
fn a_user_has_one_static_role() {
    let mut mount = mount();
    let role = json!({"db_name": "main", "username": "old", "rotation_period": "1h"});
    for _ in 0..2 {
        mount.run_for_effect(Operation::Update, "static-roles/app", role.clone()).unwrap();
    }
    let refused = mount.run_for_effect(Operation::Update, "static-roles/reader", role.clone()).unwrap_err();
    assert!(refused.to_string().contains("has the static role \"app\""), "{refused}");
    for (name, place, is_allowed) in [("beside", "db/other", false), ("elsewhere", "other/app", true)] {
        let url = format!("postgresql://root@{place}");
        let connection = json!({
            "plugin_name": "postgresql-database-plugin", "connection_url": url, "allowed_roles": "*", "verify_connection": false,
        });
        mount.update(&format!("config/{name}"), connection).unwrap();
        let twin = json!({"db_name": name, "username": "old", "rotation_period": "1h"});
        assert_eq!(mount.run_for_effect(Operation::Update, "static-roles/twin", twin).is_ok(), is_allowed, "{name}");
    }
    mount.run_for_effect(Operation::Delete, "static-roles/app", json!({})).unwrap();
    mount.run_for_effect(Operation::Update, "static-roles/reader", role).unwrap();
}

#[test]
fn names_and_passwords_follow_the_settings() {
    let mut mount = mount();
    let config = |field: &str, value: &str| json!({ field: value, "verify_connection": false });
    mount.update("config/main", config("username_template", "{{.RoleName | uppercase}}_{{random 8}}")).unwrap();
    mount.update("config/main", config("password_policy", "quotes")).unwrap();
    let DatabaseTask::Create { user, password, .. } =
        task(mount.run_for_effect(Operation::Read, "creds/app", json!({})).unwrap())
    else {
        panic!("no user is made");
    };
    assert!(user.username.starts_with("APP_") && user.username.len() == 12, "{}", user.username);
    assert!(password.chars().all(|c| "'\\".contains(c)), "{password}");
    for (field, value) in [
        ("username_template", "{{.Role}}"),
        ("username_template", "it's {{random 8}}"),
        ("username_template", "{{random 64}}"),
        ("password_policy", "none"),
        ("rotation_period", "1h"),
        ("rotation_schedule", "0 3 * * *"),
    ] {
        assert!(mount.update("config/main", config(field, value)).is_err(), "{value}");
    }
    for (user, elsewhere) in [
        ("'{{name}}'@'%'", false),
        ("'{{name}}'", false),
        ("{{username}}@`%`;", false),
        ("'{{name}}'@'10.%'", true),
        ("'{{name}}'@'%.example'", true),
        ("'{{name}}'@localhost", true),
    ] {
        let create = format!("CREATE USER {user} IDENTIFIED BY '{{{{password}}}}'");
        assert_eq!(mysql_users::has_specific_hosts(&[create]), elsewhere, "{user}");
    }
    // Both databases read the escaped text within single quotes as the original.
    assert_eq!((sessions::find_kind("postgresql-database-plugin").unwrap().quote)(r"a'\b"), r"a''\b");
    assert_eq!((sessions::find_kind("mysql-database-plugin").unwrap().quote)(r"a'\b"), r"a''\\b");
}

#[test]
fn unsupported_restrictions_are_refused_and_stored_ones_get_a_warning() {
    let mut mount = mount();
    for (kind, url, key) in [
        ("postgresql", "postgresql://db/app?sslcrl=/list.pem", "sslcrl"),
        ("mysql", "a:{{password}}@tcp(db)/?serverPubKey=own", "serverPubKey"),
    ] {
        let kind = format!("{kind}-database-plugin");
        let given = json!({"plugin_name": kind, "connection_url": url, "verify_connection": false});
        assert!(mount.update("config/new", given.clone()).unwrap_err().to_string().contains(key), "{key}");
        let stored = config::Connection { kind, url: url.into(), ..Default::default() };
        mount.store("config/old", &json::encode(&stored));
        mount.update("config/old", given).unwrap();
        assert!(mount.read("config/old", json!({})).unwrap().warnings[0].contains(key), "{key}");
    }
}

#[test]
fn allowed_roles_are_patterns() {
    let mut mount = mount();
    mount.update("roles/app-web", json!({"db_name": "main", "creation_statements": "x"})).unwrap();
    let fixed = json!({"db_name": "main", "username": "old", "rotation_period": "1h"});
    for (pattern, is_allowed) in
        [("app-*", true), ("*-web", true), ("a*-w*b", true), ("app-?eb", false), ("APP-*", false), ("app", false)]
    {
        mount.update("config/main", json!({"allowed_roles": pattern, "verify_connection": false})).unwrap();
        let made = mount.run_for_effect(Operation::Read, "creds/app-web", json!({}));
        let stored = mount.run_for_effect(Operation::Update, "static-roles/app-web", fixed.clone());
        assert_eq!((made.is_ok(), stored.is_ok()), (is_allowed, is_allowed), "{pattern}");
    }
}

#[test]
fn a_template_without_a_random_part_gets_a_warning() {
    let mut mount = mount();
    for (template, warnings) in [("{{.RoleName}}-{{unix_time}}", 1), ("{{.RoleName}}-{{random 8}}", 0)] {
        let stored = mount.update("config/main", json!({"username_template": template, "verify_connection": false}));
        assert_eq!(stored.unwrap().warnings.len(), warnings, "{template}");
    }
}

#[test]
fn a_reload_names_the_connections_of_its_plugin() {
    let mut mount = mount();
    let other = json!({"plugin_name": "mysql-database-plugin", "connection_url": "@/", "verify_connection": false});
    mount.update("config/other", other).unwrap();
    for (plugin, names) in [("postgresql-database-plugin", vec!["main"]), ("none", vec![])] {
        let reloaded = mount.update(&format!("reload/{plugin}"), json!({})).unwrap().data.unwrap();
        assert_eq!(Value::Object(reloaded), json!({"connections": names, "count": names.len()}));
    }
}

#[test]
fn only_a_new_connection_to_another_host_verifies_tls_by_default() {
    let mut mount = mount();
    let mut implies_tls = |name: &str, kind: &str, url: &str| {
        let fields = json!({"plugin_name": format!("{kind}-database-plugin"), "connection_url": url, "verify_connection": false});
        mount.store("config/old", &json::encode(&config::Connection::default()));
        mount.update(&format!("config/{name}"), fields).unwrap();
        assert_eq!(
            mount.read(&format!("config/{name}"), json!({})).unwrap().data.unwrap()["connection_details"]["connection_url"],
            url
        );
        json::decode::<config::Connection>("", &mount.stored_value(&format!("config/{name}")).unwrap())
            .unwrap()
            .implies_tls()
    };
    for (kind, remote, choice, local) in [
        ("postgresql", "postgresql://localhost,db/app", "?sslmode=disable", "host=/run/postgresql"),
        ("mysql", "a@tcp(db)/", "?tls=false", "a@tcp([::1]:3306)/"),
        ("mongodb", "mongodb://db", "?tls=false", "mongodb://127.0.0.1"),
    ] {
        assert!(implies_tls(kind, kind, remote), "{kind}");
        assert!(!implies_tls(kind, kind, &format!("{remote}{choice}")) && !implies_tls(kind, kind, local), "{kind}");
        assert!(!implies_tls("old", kind, remote), "{kind}");
    }
}

#[test]
fn a_deleted_connection_is_hidden_and_ends_without_leases() {
    let mut mount = mount();
    mount.run(Operation::Delete, "config/main", json!({})).unwrap();
    assert!(
        mount.read("config/main", json!({})).is_err()
            && mount.run_for_effect(Operation::Read, "creds/app", json!({})).is_err()
    );
    for is_kept in [true, false] {
        mount.tick().unwrap();
        assert_eq!(mount.stored_value("deleted/config/main").is_some(), is_kept);
        mount.now = mount.now.plus(Duration::from_secs(3600));
    }
}

#[test]
fn former_servers_are_kept_only_for_earlier_leases() {
    let mut mount = mount();
    let users = ["second", "third"].map(|host| {
        let created = task(mount.run_for_effect(Operation::Read, "creds/app", json!({})).unwrap());
        let DatabaseTask::Create { user, .. } = created else { panic!("no user is made") };
        mount.update("config/main", json!({ "connection_url": format!("postgresql://root@{host}/app") })).unwrap();
        user
    });
    let uses = |key| users.each_ref().map(|user| DatabaseUsers.uses_deleted_role(user, key));
    assert_eq!(["config/main/0", "config/main/1", "config/other/1"].map(uses), [[true, false], [true; 2], [false; 2]]);
    assert!(mount.stored_value("deleted/config/main/0").is_some());
    mount.now = mount.now.plus(Duration::from_secs(3600));
    mount.tick().unwrap();
    assert!(mount.stored_value("deleted/config/main/0").is_none(), "no lease needs it");
}

#[test]
fn a_rotation_that_a_wrong_clock_has_dated_ahead_is_due() {
    let mut mount = mount();
    let role = json!({"db_name": "main", "username": "old", "rotation_period": "1h"});
    mount.run_for_effect(Operation::Update, "static-roles/reader", role).unwrap();
    let rotated = mount.now.plus(Duration::from_secs(365 * 86_400));
    mount.store(
        "static-passwords/reader",
        &json::encode(&role::StaticPassword { password: "x".into(), rotated, ..Default::default() }),
    );
    assert_eq!(mount.due_intents().unwrap().len(), 1);
}

#[tokio::test]
async fn a_rollback_keeps_a_user_that_another_lease_may_have() {
    let mut mount = mount();
    mount.update("config/main", json!({"username_template": "{{.RoleName}}"})).unwrap();
    let Ok(Effect::Act(intent)) = mount.run_for_effect(Operation::Read, "creds/app", json!({})) else { panic!() };
    let server = holdfast_outbound::testing::FakeWebServer::new(|_| unreachable!());
    assert_eq!(mount.undo(&intent, &server.runtime()).await, Ok(()));
}

#[tokio::test]
async fn a_correction_outlives_its_role() {
    for (operation, data) in [(Operation::Delete, json!({})), (Operation::Update, json!({"db_name": "other"}))] {
        let mut mount = mount();
        mount.update("roles/app", json!({"revocation_statements": "wrong"})).unwrap();
        let created = task(mount.run_for_effect(Operation::Read, "creds/app", json!({})).unwrap());
        let DatabaseTask::Create { user, .. } = created else { panic!("no user is made") };
        mount.update("roles/app", json!({"revocation_statements": "right"})).unwrap();
        mount.run(operation, "roles/app", data).unwrap();
        let user = user.with_present_role("app", mount.txn()).await.unwrap();
        assert_eq!(user.revocation, ["right"]);
        let uses = |key| DatabaseUsers.uses_deleted_role(&user, key);
        assert_eq!(["roles/main/app", "roles/main/reader", "roles/other/app"].map(uses), [true, false, false]);

        assert!(mount.stored_value("deleted/roles/main/app").is_some());
        mount.now = mount.now.plus(Duration::from_secs(3600));
        mount.tick().unwrap();
        assert!(mount.stored_value("deleted/roles/main/app").is_none(), "no lease needs it");
    }
}
