//! `kv diff` and `kv promote`.

use serde_json::{Value, json};

use super::user::User;
use crate::support::{Cluster, assert_contains_all};

fn start() -> (Cluster, User) {
    let cluster = Cluster::start_ready(1);
    for (name, data) in [
        ("dev/web", json!({ "same": "s", "port": 5432, "password": "hunter2 ", "new": "n" })),
        ("prod/web", json!({ "same": "s", "port": "5432", "password": "hunter2", "own": "o" })),
        ("dev/deep/empty", json!({})),
    ] {
        cluster.active().http("POST", &format!("secret/data/{name}"), &cluster.root, &json!({ "data": data })).ok();
    }
    let user = User::of(&cluster);
    (cluster, user)
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn a_comparison_names_each_key_and_hides_the_values() {
    let (cluster, user) = start();
    let changes = |line: &str| {
        let found = user.json(&words(&format!("kv diff -format=json {line}")));
        let text =
            |it: &Value| ["secret", "key", "change"].map(|field| it[field].as_str().unwrap_or_default()).join(":");
        Vec::from_iter(found.as_array().expect("a list").iter().map(text)).join(" ")
    };
    assert_eq!(changes("secret/prod/web secret/dev/web"), ":new:added :own:removed :password:changed :port:changed");
    assert_eq!(
        changes("-mount=secret prod/ dev/"),
        "deep/empty::added web:new:added web:own:removed web:password:changed web:port:changed"
    );
    for format in ["table", "json", "yaml"] {
        assert!(!user.ok(&words(&format!("kv diff -format={format} secret/prod/ secret/dev/"))).contains("hunter2"));
    }
    let shown = user.ok(&words("kv diff -show-values secret/prod/web secret/dev/web"));
    assert_contains_all(&shown, &["\"hunter2 \"", "\"5432\""]);
    assert_eq!(user.run(&words("kv diff -exit-code secret/prod/web secret/dev/web")).status.code(), Some(3));

    user.ok(&words("kv patch secret/prod/web own=p"));
    assert_eq!(changes("secret/prod/web"), ":own:changed");
    user.ok(&words("kv delete -versions=1,2 secret/prod/web"));
    assert_contains_all(&user.error(&words("kv diff -from-version=1 -to-version=2 secret/prod/web")), &["is deleted"]);
    assert_contains_all(&user.error(&words("kv diff secret/dev/ secret/typo/")), &["No value found"]);

    let policy =
        r#"path "secret/*" { capabilities = ["read", "list"] } path "secret/data/dev/web" { capabilities = ["deny"] }"#;
    cluster.active().http("POST", "sys/policies/acl/part", &cluster.root, &json!({ "policy": policy })).ok();
    std::fs::write(user.home.join(".vault-token"), user.ok(&words("token create -policy=part -field=token")))
        .expect("a file");
    assert_contains_all(&user.error(&words("kv diff secret/dev/ secret/prod/")), &["dev/web", "permission denied"]);
}

#[test]
fn a_promotion_adds_a_version_and_overwrites_no_unseen_change() {
    let (_cluster, user) = start();
    let line = |flags: &str| format!("kv promote {flags} secret/dev/web secret/prod/web");
    let (ok, error) = (|flags: &str| user.ok(&words(&line(flags))), |flags: &str| user.error(&words(&line(flags))));
    let present = || user.json(&words("kv get -format=json secret/prod/web"))["data"].take();
    assert_contains_all(&ok("-dry-run"), &["password", "-from-version=1 -cas=1"]);
    assert_contains_all(&error("-keys=new,typo"), &["no key \"typo\""]);
    assert_contains_all(&error("-keys="), &["no key"]);
    assert_contains_all(&ok("-keys=same"), &["Nothing was written"]);
    assert_eq!(present()["metadata"]["version"], 1);

    ok("-keys=new");
    assert_eq!(
        present()["data"],
        json!({ "same": "s", "port": "5432", "password": "hunter2", "own": "o", "new": "n" })
    );
    assert_contains_all(&error("-cas=1"), &["is at version 2"]);
    ok("-prune -cas=2");
    assert_eq!(present()["data"], json!({ "same": "s", "port": 5432, "password": "hunter2 ", "new": "n" }));
    assert_eq!(user.ok(&words("kv get -version=1 -field=own secret/prod/web")), "o");

    user.ok(&words("kv delete secret/prod/web"));
    assert_contains_all(&error("-keys=new"), &["version 3", "is deleted"]);
}
