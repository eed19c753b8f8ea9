//! Changes that lift a restriction, where `scenarios/scripts/refusals.txt` cannot describe them.

use serde_json::{Value, json};

use crate::support::{Cluster, HttpResponse, assert_contains_all};

fn post(cluster: &Cluster, path: &str, body: &Value) -> HttpResponse {
    cluster.active().http("POST", path, &cluster.root, body)
}

fn write_rule(cluster: &Cluster, name: &str, path: &str, capability: &str) {
    let policy = format!("path {path:?} {{ capabilities = [{capability:?}] }}");
    post(cluster, &format!("sys/policies/acl/{name}"), &json!({ "policy": policy })).ok();
}

#[test]
fn the_commands_refuse_to_lift_a_deny_and_count_the_grants_that_end() {
    let cluster = Cluster::start_ready(1);
    post(&cluster, "sys/mounts/kv", &json!({ "type": "kv" })).ok();
    (0..21).for_each(|number| write_rule(&cluster, &format!("app-{number}"), "kv/app/*", "read"));
    write_rule(&cluster, "prod", "kv/prod/*", "deny");
    write_rule(&cluster, "unrelated", "kv2/*", "deny");
    assert_contains_all(&cluster.run_own_cli(0, "kv enable-versioning kv").1, &["would lift", "kv/data/prod/*"]);
    assert_contains_all(&cluster.run_own_cli(0, "secrets move kv far").1, &["would lift", "far/prod/*"]);
    write_rule(&cluster, "prod", "sys/mounts/kv", "deny");
    assert_contains_all(&cluster.run_own_cli(0, "secrets move kv far").1, &["would lift", "sys/mounts/far"]);
    cluster.active().http("DELETE", "sys/policies/acl/prod", &cluster.root, &Value::Null).ok();
    assert_contains_all(&cluster.run_own_cli(0, "secrets move kv far").1, &["app-1", "out 1 more"]);
}

#[test]
fn a_move_leaves_no_two_quotas_for_one_path() {
    let cluster = Cluster::start_ready(1);
    for path in ["old", "new"] {
        post(&cluster, &format!("sys/mounts/{path}"), &json!({ "type": "kv" })).ok();
        post(&cluster, &format!("sys/quotas/rate-limit/{path}"), &json!({ "path": format!("{path}/"), "rate": 9 }))
            .ok();
    }
    cluster.active().http("DELETE", "sys/mounts/new", &cluster.root, &Value::Null).ok();
    let refused = post(&cluster, "sys/remount", &json!({ "from": "old", "to": "new" }));
    assert_contains_all(&refused.status_and_body(), &["400", "have a quota"]);
}

#[test]
fn a_merge_does_not_silently_free_the_user_of_a_dropped_alias() {
    let cluster = Cluster::start_ready(1);
    write_rule(&cluster, "barred", "secret/*", "deny");
    let accessor = cluster.active().get("sys/auth/token", &cluster.root).ok()["data"]["accessor"].take();
    let [(source, kept), (target, _)] = ["source", "target"].map(|name| {
        let entity = json!({ "name": name, "disabled": name == "target", "policies": ["barred"] });
        let id = post(&cluster, "identity/entity", &entity).ok()["data"]["id"].take();
        let alias = json!({ "name": name, "canonical_id": id, "mount_accessor": accessor });
        (id, post(&cluster, "identity/entity-alias", &alias).ok()["data"]["id"].take())
    });
    let body = json!({ "from_entity_ids": [source], "to_entity_id": target, "conflicting_alias_ids_to_keep": [kept] });
    let merge = || post(&cluster, "identity/entity/merge", &body).status_and_body();
    assert_contains_all(&merge(), &["400", "could log in again"]);
    post(&cluster, "identity/entity/name/target", &json!({ "disabled": false })).ok();
    assert_contains_all(&merge(), &["barred", "former alias"]);
}
