//! The questions that `audit query` answers after a leak or a departure.

use serde_json::{Value, json};

use super::user::User;
use crate::support::{Cluster, assert_contains_all};

#[test]
fn the_reads_of_a_person_or_a_token_include_those_of_its_descendants_and_no_denial() {
    let cluster = Cluster::start_ready(1);
    let (user, log) = (User::of(&cluster), cluster.folder.path().join("audit.log").display().to_string());
    let post = |token: &str, path: &str, body: Value| cluster.active().http("POST", path, token, &body).ok();
    let token_of = |answer: &Value| answer["auth"]["client_token"].as_str().expect("a token").to_string();
    let policy = r#"path "secret/data/*" { capabilities = ["read", "update"] } path "secret/data/denied" { capabilities = ["deny"] }
        path "auth/token/create*" { capabilities = ["update", "sudo"] }"#;
    for (path, body) in [
        ("sys/audit/file", json!({ "type": "file", "options": { "file_path": log } })),
        ("sys/policies/acl/staff", json!({ "policy": policy })),
        ("sys/auth/userpass", json!({ "type": "userpass" })),
        ("auth/userpass/users/ann", json!({ "password": "a long one", "token_policies": "staff" })),
        ("sys/mounts/=cmd", json!({ "type": "kv" })),
        ("=cmd/a", json!({ "a": "b" })),
    ] {
        post(&cluster.root, path, body);
    }
    for name in ["own", "child", "batch", "other", "denied", "written"] {
        assert!(cluster.put(0, name, "v"));
    }
    let [first, second] = [(); 2].map(|()| post("", "auth/userpass/login/ann", json!({ "password": "a long one" })));
    let (leaked, entity) = (token_of(&first), first["auth"]["entity_id"].as_str().expect("an entity"));
    let child = token_of(&post(&leaked, "auth/token/create-orphan", json!({})));
    let batch = token_of(&post(&child, "auth/token/create", json!({ "type": "batch" })));
    post(&leaked, "secret/data/written", json!({ "data": {} }));
    for (token, name) in
        [(&leaked, "own"), (&leaked, "denied"), (&leaked, "absent"), (&child, "child"), (&batch, "batch")]
    {
        cluster.active().get(&format!("secret/data/{name}"), token);
    }
    cluster.active().get("secret/data/other", &token_of(&second)).ok();
    cluster.active().get("=cmd/a", &cluster.root).ok();
    post(&cluster.root, "auth/token/revoke", json!({ "token": leaked }));
    post(&cluster.root, &format!("identity/entity/id/{entity}"), json!({ "name": "ann" }));

    let query =
        |flags: &str| user.ok(&[&["audit", "query"], &Vec::from_iter(flags.split(' '))[..], &[log.as_str()]].concat());
    let names = |flags: &str| {
        let rows: Vec<Value> = serde_json::from_str(&query(&format!("-format=json {flags}"))).expect("JSON");
        Vec::from_iter(rows.iter().filter_map(|row| row["path"].as_str()?.rsplit('/').next())).join(" ")
    };
    assert_eq!(names(&format!("-reads -token={leaked}")), "batch child own");
    assert_eq!(
        names(&format!("-reads -accessor={}", first["auth"]["accessor"].as_str().expect("text"))),
        "batch child own"
    );
    assert_eq!(names("-reads -entity=ann"), "batch child other own");
    assert_eq!(names(&format!("-by=path -entity={entity} -outcome=denied")), "denied");
    assert_eq!(names("-by=path -entity=ann -operation=update -path=secret/"), "written");
    assert_eq!(names("-reads -until=1h"), "");
    assert_eq!(names("-reads -entity=ann -since=2020-01-01T00:00:00Z -path=secret/data/own"), "own");
    assert_contains_all(
        &query("-reads -by=path,caller -format=csv"),
        &["path,caller,count,first,last\n", "\n'=cmd/a,root,1,"],
    );
    for (flag, reason) in
        [("-entity=bob", "No entity"), ("-by=colour", "expected path"), ("-token=", "empty"), ("-field=time", "-by")]
    {
        assert_contains_all(&user.error(&["audit", "query", flag, &log]), &[reason]);
    }
}
