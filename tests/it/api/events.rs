//! Subscriptions to events at real nodes. `scenarios/events/` has the faults, and `agent::events` the consumers.

use serde_json::{Value, json};

use crate::support::events::Subscriber;
use crate::support::{Cluster, assert_contains_all, poll_until};

fn send(cluster: &Cluster, line: &str) -> Value {
    let mut words = line.splitn(3, ' ');
    let (method, path) = (words.next().expect("a method"), words.next().expect("a path"));
    let body = words.next().map_or(Value::Null, |body| serde_json::from_str(body).expect("JSON"));
    cluster.active().http(method, path, &cluster.root, &body).ok()
}

/// Returns a token that may subscribe, and has these further rules.
fn token(cluster: &Cluster, rules: &str) -> String {
    let policy = format!(r#"path "sys/events/subscribe/*" {{ capabilities = ["read"] }} {rules}"#);
    send(cluster, &format!("POST sys/policies/acl/watcher {}", json!({ "policy": policy })));
    let created = send(cluster, r#"POST auth/token/create {"policies":["watcher"]}"#);
    created["auth"]["client_token"].as_str().expect("a token").into()
}

fn rule(path: &str, types: &str) -> String {
    format!(r#"path "{path}" {{ capabilities = ["read", "subscribe"] subscribe_event_types = ["{types}"] }}"#)
}

#[test]
fn each_change_of_a_secret_has_its_events_and_none_has_a_value() {
    let cluster = Cluster::start_ready(1);
    send(&cluster, r#"POST sys/mounts/plain {"type":"kv"}"#);
    let [mut typed, mut whole] = [(); 2].map(|()| Subscriber::open(cluster.active().api, &cluster.root, "*"));
    let changes = [
        (r#"POST secret/data/a {"data":{"k":"hunter2"}}"#, "kv-v2/data-write secret/data/a"),
        (r#"POST secret/data/a {"data":{"k":"hunter2"}}"#, "kv-v2/data-write secret/data/a"),
        (r#"POST secret/delete/a {"versions":[1]}"#, "kv-v2/delete secret/delete/a"),
        ("DELETE secret/data/a", "kv-v2/delete secret/delete/a,kv-v2/data-delete secret/data/a"),
        (
            r#"POST secret/undelete/a {"versions":[2]}"#,
            "kv-v2/undelete secret/undelete/a,kv-v2/data-write secret/data/a",
        ),
        (r#"POST secret/destroy/a {"versions":[1]}"#, "kv-v2/destroy secret/destroy/a"),
        (r#"POST secret/metadata/a {"max_versions":1}"#, "kv-v2/metadata-write secret/metadata/a"),
        (
            r#"POST secret/data/a {"data":{"k":"hunter2"}}"#,
            "kv-v2/destroy secret/destroy/a,kv-v2/data-write secret/data/a",
        ),
        (
            "DELETE secret/metadata/a",
            "kv-v2/destroy secret/destroy/a,kv-v2/metadata-delete secret/metadata/a,kv-v2/data-delete secret/data/a",
        ),
        (r#"POST secret/metadata/empty {"max_versions":0}"#, "kv-v2/metadata-write secret/metadata/empty"),
        (r#"POST plain/b {"k":"hunter2"}"#, "kv-v1/write plain/b"),
        ("DELETE plain/b", "kv-v1/delete plain/b"),
    ];
    for (request, events) in changes {
        let refused = json!({ "data": {}, "options": { "cas": 99 } });
        assert_eq!(cluster.active().http("POST", "secret/data/a", &cluster.root, &refused).status, 400);
        send(&cluster, request);
        for event in events.split(',') {
            assert_eq!(typed.next_change(), event, "{request}");
            assert!(!whole.next().to_string().contains("hunter2"));
        }
    }
}

#[test]
fn a_subscriber_gets_only_what_it_asks_for_and_may_see() {
    let cluster = Cluster::start_ready(1);
    for namespace in ["team", "other"] {
        send(&cluster, &format!("POST sys/namespaces/{namespace} {{}}"));
        send(&cluster, &format!(r#"POST {namespace}/sys/mounts/kv {{"type":"kv"}}"#));
    }
    let rules = [
        rule("secret/data/app/*", "kv-v2/data-*"),
        rule("secret/data/typed", "kv-v1/*"),
        rule("team/kv/*", "*"),
        r#"path "secret/data/app/hidden" { capabilities = ["deny"] }"#.into(),
        r#"path "secret/data/readable" { capabilities = ["read"] }"#.into(),
    ];
    let (port, root) = (cluster.active().api, &cluster.root);
    let mut limited = Subscriber::open(port, &token(&cluster, &rules.join("\n")), "*?namespaces=*");
    let mut filtered = Subscriber::open(port, root, "kv-v2/*?filter=data_path%20matches%20%22app/o%22");
    let mut one_namespace = Subscriber::open(port, root, "kv-v1/*?namespaces=team");
    for name in ["typed", "readable", "app/hidden", "app/open"] {
        assert!(cluster.put(0, name, "v"));
    }
    send(&cluster, r#"POST other/kv/s {"k":"v"}"#);
    send(&cluster, r#"POST team/kv/s {"k":"v"}"#);
    for subscriber in [&mut limited, &mut filtered] {
        assert_eq!(subscriber.next_change(), "kv-v2/data-write secret/data/app/open");
    }
    for subscriber in [&mut limited, &mut one_namespace] {
        assert_eq!(subscriber.next_change(), "kv-v1/write team/kv/s");
    }
}

#[test]
fn a_wrong_subscription_is_refused_with_its_cause() {
    let cluster = Cluster::start_ready(1);
    let counted = send(&cluster, r#"POST auth/token/create {"num_uses":5}"#)["auth"]["client_token"].take();
    let plain = send(&cluster, r#"POST auth/token/create {"policies":["default"]}"#)["auth"]["client_token"].take();
    for (asked, token, parts) in [
        ("database*", cluster.root.as_str(), ["400", "kv-v2/data-write"]),
        ("*?json=false", &cluster.root, ["400", "protobuf"]),
        ("*?filter=colour==red", &cluster.root, ["400", "unknown selector"]),
        ("*", counted.as_str().expect("a token"), ["400", "limit of uses"]),
        ("*", plain.as_str().expect("a token"), ["403", "permission denied"]),
    ] {
        let answer = cluster.active().get(&format!("sys/events/subscribe/{asked}"), token);
        assert_contains_all(&answer.status_and_body(), &parts);
    }
}

#[test]
fn a_subscription_ends_with_its_token_its_rules_its_mount_and_the_seal() {
    let cluster = Cluster::start_ready(1);
    for (change, reason) in [
        (r#"POST auth/token/revoke {"token":"TOKEN"}"#, "the token has ended"),
        (
            r#"POST sys/policies/acl/watcher {"policy":"path \"a\" { capabilities = [\"read\"] }"}"#,
            "policies have changed",
        ),
        (r#"POST sys/remount {"from":"secret","to":"moved"}"#, "was moved"),
        ("POST sys/seal {}", "was sealed"),
    ] {
        let token = token(&cluster, &rule("*", "*"));
        let mut subscriber = Subscriber::open(cluster.active().api, &token, "*");
        send(&cluster, &change.replace("TOKEN", &token));
        assert_contains_all(&subscriber.next()["errors"].to_string(), &[reason]);
        assert_eq!(subscriber.lines().count(), 0, "{change}");
    }
}

#[test]
fn a_subscription_ends_with_the_rules_and_the_namespaces_below() {
    let cluster = Cluster::start_ready(1);
    let policy = |rules: String| json!({ "policy": rules });
    let subscribe = policy(r#"path "sys/events/subscribe/*" { capabilities = ["read"] }"#.into());
    send(&cluster, &format!("POST sys/policies/acl/watcher {subscribe}"));
    send(&cluster, r#"POST auth/token/roles/person {"allowed_entity_aliases":"ann","allowed_policies":"watcher"}"#);
    let member = send(&cluster, r#"POST auth/token/create/person {"entity_alias":"ann"}"#)["auth"].take();
    send(&cluster, "POST sys/namespaces/team {}");
    send(&cluster, "POST team/sys/namespaces/app {}");
    send(&cluster, &format!("POST team/sys/policies/acl/own {}", policy(rule("kv/*", "*"))));
    let group = json!({ "policies": "own", "member_entity_ids": [member["entity_id"]] });
    send(&cluster, &format!("POST team/identity/group {group}"));
    let member = member["client_token"].as_str().expect("a token");
    for (token, namespaces, change) in [
        (member, "*", format!("POST team/sys/policies/acl/own {}", policy(rule("other/*", "*")))),
        (&cluster.root, "team/*", "DELETE team/sys/namespaces/app".into()),
        (member, "*", "POST sys/namespaces/api-lock/lock/team {}".into()),
    ] {
        let mut subscriber = Subscriber::open(cluster.active().api, token, &format!("*?namespaces={namespaces}"));
        send(&cluster, &change);
        assert!(subscriber.next()["errors"].is_array(), "{change}");
    }
}

#[test]
fn a_subscriber_that_stops_reading_is_closed_and_stops_nobody() {
    let cluster = Cluster::start_ready(1);
    let [_stopped, mut reading] =
        [(); 2].map(|()| Subscriber::open(cluster.active().api, &cluster.root, "kv-v2/data-write"));
    let is_closed = || {
        let metrics = cluster.active().get("sys/metrics?format=prometheus", &cluster.root).text();
        metrics.lines().any(|line| line.starts_with("vault_events_closed") && line.ends_with("\"slow\"} 1"))
    };
    // Long names fill the buffers of the connection soon.
    let folder = "n".repeat(900);
    for number in 0..3000 {
        assert!(cluster.put(0, &format!("{folder}/{number}"), "v"));
        assert!(reading.next_change().ends_with(&format!("/{number}")));
    }
    poll_until("the subscriber is closed", 90, || is_closed().then_some(()));
    assert!(cluster.put(0, "last", "v"));
    assert_eq!(reading.next_change(), "kv-v2/data-write secret/data/last");
}
