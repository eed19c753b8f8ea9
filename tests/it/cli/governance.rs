//! Approvals, the history of policies, reports and offboarding with our client, and approvals with the stock client.

use serde_json::{Value, json};

use crate::support::bao::Bao;
use crate::support::{Cluster, assert_contains_all, tested_program};

const STAFF: &str = r#"
path "sys/control-group/authorize" { capabilities = ["update"] }
path "auth/token/create-orphan" { capabilities = ["update"] }
path "auth/approle/role/web/secret-id" { capabilities = ["update"] }
path "kv/team/*" { capabilities = ["read"] }
path "kv/prod/db" {
  capabilities = ["read"]
  control_group = { factor "leads" { identity { group_names = ["leads"] approvals = 1 } } }
}
path "identity/membership/oncall" {
  capabilities = ["update"]
  control_group = { factor "leads" { identity { group_names = ["leads"] approvals = 1 } } }
}"#;

fn write(cluster: &Cluster, path: &str, body: Value) -> Value {
    let answer = cluster.active().http("POST", path, &cluster.root, &body);
    assert!(answer.status < 300, "{path}: {answer:?}");
    answer.json()
}

/// Returns the stock clients of root, of `ann`, and of `bob`, who is in the group `leads`. All call this node.
fn set_up(cluster: &Cluster, node: usize) -> [Bao; 3] {
    write(cluster, "sys/mounts/kv", json!({ "type": "kv" }));
    write(cluster, "kv/prod/db", json!({ "password": "apricot" }));
    write(cluster, "kv/oncall", json!({ "password": "pear" }));
    write(cluster, "sys/policies/acl/staff", json!({ "policy": STAFF }));
    write(cluster, "sys/policies/acl/oncall", json!({ "policy": r#"path "kv/oncall" { policy = "read" }"# }));
    write(cluster, "identity/group/name/oncall", json!({ "policies": "oncall" }));
    write(cluster, "sys/auth/userpass", json!({ "type": "userpass" }));
    let [ann, bob] = ["ann", "bob"].map(|name| {
        let user = json!({ "password": "secret", "token_policies": "staff" });
        write(cluster, &format!("auth/userpass/users/{name}"), user);
        let auth =
            write(cluster, &format!("auth/userpass/login/{name}"), json!({ "password": "secret" }))["auth"].take();
        write(cluster, &format!("identity/entity/id/{}", text(&auth["entity_id"])), json!({ "name": name }));
        write(cluster, "identity/group/name/leads", json!({ "member_entity_ids": [auth["entity_id"]] }));
        cluster.bao(node).token(text(&auth["client_token"]))
    });
    [cluster.bao(node), ann, bob]
}

fn own_clients(cluster: &Cluster) -> [Bao; 3] {
    set_up(cluster, 0).map(|client| client.with_program(&tested_program()))
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

#[test]
fn the_stock_client_asks_approves_and_unwraps_at_a_standby() {
    needs!("bao");
    let cluster = Cluster::start_ready_quick(3);
    let [_, ann, bob] = set_up(&cluster, cluster.standby_index());
    let asked = ann.run("read -format=json kv/prod/db").json();
    let [token, accessor] = ["token", "accessor"].map(|field| text(&asked["wrap_info"][field]));
    assert_contains_all(ann.run(&format!("unwrap {token}")).expect_failure(2), &["needs further authorization"]);
    let shown = bob.run(&format!("write -format=json sys/control-group/request accessor={accessor}")).json();
    assert_eq!([&shown["data"]["request_path"], &shown["data"]["request_entity"]["name"]], ["kv/prod/db", "ann"]);
    let approved = bob.run(&format!("write -field=approved sys/control-group/authorize accessor={accessor}"));
    assert_eq!(approved.expect_success().trim(), "true");
    assert_eq!(ann.run(&format!("unwrap -field=password {token}")).expect_success().trim(), "apricot");
    ann.run(&format!("unwrap {token}")).expect_failure(2);

    let grant = "identity/membership/oncall ttl=1h reason=incident";
    assert_contains_all(ann.run(&format!("write {grant}")).expect_failure(2), &["needs approval"]);
    let asked = ann.run(&format!("write -format=json -header=X-Holdfast-Approval=ask {grant}")).json();
    assert!(asked["wrap_info"]["token"].is_string(), "{asked}");
}

#[test]
fn access_for_an_hour_takes_three_commands() {
    let cluster = Cluster::start_ready_quick(1);
    let [root, ann, bob] = own_clients(&cluster);
    let asked = ann.run("access grant -format=json -reason==incident oncall");
    let asked: Value = serde_json::from_str(&asked.stdout).unwrap_or_else(|_| panic!("{asked}"));
    let [token, accessor] = ["token", "accessor"].map(|field| text(&asked["wrap_info"][field]));
    ann.run("read kv/oncall").expect_failure(2);
    assert_contains_all(bob.run("approval list").expect_success(), &[accessor, "ann", "leads 0/1", "waits for you"]);
    assert_contains_all(bob.run(&format!("approval show {accessor}")).expect_success(), &["=incident"]);
    assert_contains_all(bob.run(&format!("approval approve {accessor}")).expect_success(), &["has all its approvals"]);
    ann.run(&format!("unwrap {token}")).expect_success();
    assert_eq!(ann.run("read -field=password kv/oncall").expect_success().trim(), "pear");

    assert_contains_all(root.run("access list -format=csv oncall").expect_success(), &["ann,", ",'=incident"]);
    write(&cluster, "identity/group", json!({ "name": "=SUM(A1)", "policies": "oncall" }));
    let report = root.run("report access -format=csv kv/oncall");
    assert_contains_all(report.expect_success(), &["kv/oncall,,entity,ann,", ",group,'=SUM(A1),"]);
    root.run("access revoke oncall ann").expect_success();
    ann.run("read kv/oncall").expect_failure(2);

    let refused = ann.run("run -path=kv/prod/db -- /bin/true");
    assert!(refused.code != 0 && refused.stderr.contains("needs approval"), "{refused}");
    assert_contains_all(ann.run("kv diff kv/prod/db kv/prod/db").expect_failure(2), &["needs approval"]);
    assert!(!bob.run("approval list").expect_success().contains("ann"), "a step of a task asks for no approval");
    let field = ann.run("kv get -field=password kv/prod/db");
    assert_contains_all(field.expect_failure(2), &["wrapping_token", "needs approval"]);
    assert_eq!(field.stdout, "");
}

#[test]
fn a_change_and_a_deletion_of_a_policy_are_undone() {
    let cluster = Cluster::start_ready_quick(1);
    let [root, ann, _] = own_clients(&cluster);
    let first = root.run("policy read oncall").expect_success().to_string();
    root.run_with_stdin("policy write oncall -", r#"path "kv/*" { policy = "write" }"#).expect_success();
    assert_contains_all(root.run("policy diff oncall").expect_success(), &[r#"-path "kv/oncall""#, r#"+path "kv/*""#]);
    root.run("policy rollback -dry-run oncall").expect_success();
    ann.run("policy rollback oncall").expect_failure(2);
    assert_ne!(root.run("policy read oncall").expect_success(), first);
    root.run("policy rollback oncall").expect_success();
    assert_eq!(root.run("policy read oncall").expect_success(), first);

    root.run("policy delete oncall").expect_success();
    assert_contains_all(root.run("policy history").expect_success(), &["oncall"]);
    root.run("policy rollback oncall").expect_success();
    assert_eq!(root.run("policy read oncall").expect_success(), first);
    assert_eq!(root.run("policy history -format=json oncall").json().as_array().map(Vec::len), Some(5));

    for flag in ["-ttl=1h", ""] {
        root.run_with_stdin(&format!("policy write {flag} oncall -"), &first).expect_success();
    }
    // The first rollback brings the expiration back, and the second one keeps it.
    for _ in 0..2 {
        root.run("policy rollback oncall").expect_success();
        assert!(
            cluster.active().get("sys/policies/acl/oncall", &cluster.root).json()["data"]["expiration"].is_string()
        );
    }

    let (node, path) = (cluster.active(), "sys/policies/acl/guarded");
    node.http("PUT", path, &cluster.root, &json!({ "policy": first, "cas": -1, "cas_required": true })).ok();
    root.run("policy delete guarded").expect_success();
    root.run("policy rollback guarded").expect_success();
    assert_eq!(node.http("PUT", path, &cluster.root, &json!({ "policy": first })).status, 400);
}

#[test]
fn offboarding_ends_all_access_and_only_a_flag_ends_what_the_person_has_created() {
    let cluster = Cluster::start_ready_quick(1);
    let [root, ann, bob] = own_clients(&cluster);
    write(&cluster, "sys/auth/approle", json!({ "type": "approle" }));
    write(&cluster, "auth/approle/role/web", json!({ "role_id": "web" }));
    let create = |client: &Bao| {
        let [orphan, secret_id] = ["token auth/token/create-orphan", "secret_id auth/approle/role/web/secret-id"]
            .map(|words| client.run(&format!("write -f -field={words}")).expect_success().trim().to_string());
        let node = cluster.active();
        move || {
            let login =
                node.http("POST", "auth/approle/login", "", &json!({ "role_id": "web", "secret_id": secret_id }));
            [node.get("auth/token/lookup-self", &orphan).status, login.status].map(|status| status == 200)
        }
    };
    let (of_ann, of_bob) = (create(&ann), create(&bob));
    let batch = ann.run("write -field=token auth/token/create-orphan type=batch").expect_success().to_string();
    assert_eq!(cluster.active().get("auth/token/lookup-self", batch.trim()).status, 200);
    let steps = |flags: &str| {
        let rows = root.run(&format!("offboard -format=json {flags} ann")).json();
        let step = |row: &Value| {
            format!("{} {}", text(&row["step"]), text(&row[if row["kind"] == "path" { "name" } else { "kind" }]))
        };
        Vec::from_iter(rows.as_array().expect("rows").iter().map(step)).join(", ")
    };
    let rest = "review token, review secret ID, rotate kv/prod/db, rotate kv/team/*";
    assert_eq!(steps("-dry-run"), format!("would disable entity, would end token, {rest}"));
    ann.run("token lookup").expect_success();
    assert_eq!(steps(""), format!("disabled entity, ended token, {rest}"));
    assert_eq!(of_ann(), [true; 2]);
    assert_eq!(cluster.active().get("auth/token/lookup-self", batch.trim()).status, 403);
    assert_eq!(steps("-end-created"), format!("disabled entity, {}", rest.replace("review", "ended")));
    assert_eq!([of_ann(), of_bob()], [[false; 2], [true; 2]]);
    write(&cluster, "identity/entity/name/ann", json!({ "disabled": false }));
    ann.run("token lookup").expect_failure(2);
}

#[test]
fn offboarding_refuses_a_name_with_which_another_entity_logs_in() {
    let cluster = Cluster::start_ready_quick(1);
    let [root, ann, _] = own_clients(&cluster);
    let id = root.run("read -field=id identity/entity/name/ann").expect_success().trim().to_string();
    write(&cluster, "identity/entity", json!({ "id": id, "name": "other" }));
    assert_contains_all(root.run("offboard ann").expect_failure(2), &[&id, "auth/userpass/"]);
    write(&cluster, "identity/entity", json!({ "name": "ann" }));
    assert_contains_all(root.run("offboard ann").expect_failure(2), &[&id]);
    root.run(&format!("offboard {id}")).expect_success();
    ann.run("token lookup").expect_failure(2);
}
