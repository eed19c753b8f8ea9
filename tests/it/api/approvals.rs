//! Control groups. The scenarios in `scenarios/approvals/` have the races and the failovers.

use std::sync::Arc;

use holdfast_backend::logical::Operation::{Delete, List, Read, Update};
use holdfast_backend::logical::{Error, Operation, Request, Response, WrapInfo};
use serde_json::{Value, json};

use crate::support::LocalNode;
use crate::support::people::Person;

const SECRET: &str = "kv/data/prod/db";

const POLICY: &str = r#"
path "sys/control-group/authorize" { capabilities = ["update"] }
path "sys/kv/*" { capabilities = ["update"] }
path "kv/data/open/*" { capabilities = ["create", "read", "update"] }
path "kv/+/*" { capabilities = ["create", "read", "update", "delete", "list"] }
path "kv/data/prod/*" {
  capabilities = ["read", "update"]
  control_group = { factor "leads" { identity { group_names = ["leads"] approvals = 2 } } }
}"#;

/// `ann` asks. She, `bob` and `cyd` are in the group `leads`; `eve` is not.
struct Team {
    node: Arc<LocalNode>,
    namespace: &'static str,
    people: [Person; 4],
}

impl Team {
    async fn start(namespace: &'static str) -> Team {
        let node = LocalNode::start().await;
        node.write("sys/namespaces/team", json!({})).await;
        node.write(&format!("{namespace}sys/mounts/kv"), json!({ "type": "kv-v2" })).await;
        node.write(&format!("{namespace}{SECRET}"), json!({ "data": { "password": "old" } })).await;
        node.write(&format!("{namespace}sys/policies/acl/staff"), json!({ "policy": POLICY })).await;
        let person = |name| node.person(namespace, name, &["staff"]);
        let people = [person("ann").await, person("bob").await, person("cyd").await, person("eve").await];
        let team = Team { node, namespace, people };
        team.set_leads(&[0, 1, 2]).await;
        team
    }

    async fn set_leads(&self, people: &[usize]) {
        let members = Vec::from_iter(people.iter().map(|person| &self.people[*person]));
        self.node.set_members(&format!("{}identity/group/name/leads", self.namespace), &members).await;
    }

    async fn send(&self, person: usize, path: &str, body: Value) -> Result<Value, Error> {
        self.node.data(Update, &format!("{}{path}", self.namespace), &self.people[person].token, body).await
    }

    /// Sends a request of `ann` that may wait.
    async fn request(&self, operation: Operation, path: &str, body: Value) -> Result<Response, Error> {
        let (token, data) = (Some(self.people[0].token.as_str().into()), serde_json::from_value(body).expect("fields"));
        let mut request = Request { operation, token, data, ..Request::internal(&format!("{}{path}", self.namespace)) };
        request.headers.insert("x-holdfast-approval".into(), "ask".into());
        self.node.send(&request).await
    }

    async fn ask(&self) -> WrapInfo {
        let answer = self.request(Update, SECRET, json!({ "data": { "password": "new" } })).await.expect("an answer");
        assert_eq!(answer.data, None);
        answer.wrap_info.expect("a wrapping token")
    }

    async fn act(&self, person: usize, action: &str, asked: &WrapInfo) -> Result<Value, Error> {
        self.send(person, &format!("sys/control-group/{action}"), json!({ "accessor": asked.accessor })).await
    }

    async fn ask_and_approve(&self) -> WrapInfo {
        let asked = self.ask().await;
        for (person, is_approved) in [(1, false), (1, false), (2, true)] {
            assert_eq!(self.act(person, "authorize", &asked).await.expect("an answer")["approved"], is_approved);
        }
        asked
    }

    async fn unwrap(&self, asked: &WrapInfo) -> Result<Value, Error> {
        self.node.data(Update, &format!("{}sys/wrapping/unwrap", self.namespace), &asked.token, json!({})).await
    }

    async fn version(&self) -> Value {
        let read = self.node.data(Read, &format!("{}{SECRET}", self.namespace), &self.node.root, json!({})).await;
        read.expect("the secret")["metadata"]["version"].take()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_runs_once_and_only_after_its_approvals() {
    for namespace in ["", "team/"] {
        let team = Team::start(namespace).await;
        let asked = team.ask().await;
        assert!(format!("{:?}", team.act(0, "authorize", &asked).await).contains("your own request"));
        assert!(team.act(3, "authorize", &asked).await.is_err());
        team.act(1, "authorize", &asked).await.expect("an approval");
        assert!(team.unwrap(&asked).await.unwrap_err().to_string().contains("needs further authorization"));
        assert!(team.send(0, "sys/wrapping/rewrap", json!({ "token": asked.token })).await.is_err());
        let (record, other) = (format!("{namespace}cubbyhole/request"), team.ask().await);
        assert!(matches!(team.node.call(Read, &record, &other.token, json!({})).await, Err(Error::Denied(_))));
        assert_eq!(team.version().await, 1);

        team.act(2, "authorize", &asked).await.expect("an approval");
        assert_eq!(team.unwrap(&asked).await.expect("the answer of the request")["version"], 2);
        assert!(team.unwrap(&asked).await.is_err());
        assert_eq!(team.version().await, 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_requester_and_the_approvers_see_a_request() {
    let team = Team::start("team/").await;
    let asked = team.ask().await;
    for (person, is_visible) in team.people.iter().zip([true, true, true, false]) {
        let listed = team.node.data(List, "team/sys/control-group/requests/", &person.token, json!({})).await;
        assert_eq!(listed.is_ok_and(|listed| listed["keys"] == json!([asked.accessor])), is_visible);
    }
    let shown = team.act(1, "request", &asked).await.expect("the request");
    let fields = [&shown["request_path"], &shown["request_entity"]["name"], &shown["request_data"]["data"]["password"]];
    assert_eq!(fields, [SECRET, "ann", "new"]);
    assert!(team.act(3, "request", &asked).await.is_err() && team.act(3, "deny", &asked).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approved_request_does_not_run_after_a_change_against_it() {
    let stricter = POLICY.replace("approvals = 2", "approvals = 3");
    for change in ["deny", "leave", "disable", "merge", "merge with requester", "revoke", "policy", "restore"] {
        let team = Team::start("").await;
        let (asked, node, [ann, bob, cyd, _]) = (team.ask_and_approve().await, &team.node, &team.people);
        let merge = async |from: &Person| {
            let read = node.data(Read, &format!("identity/entity/id/{}", from.entity), &node.root, json!({})).await;
            let alias = read.expect("the entity")["aliases"][0]["id"].take();
            let ids = json!({ "from_entity_ids": [from.entity], "to_entity_id": bob.entity, "conflicting_alias_ids_to_keep": [alias] });
            node.write("identity/entity/merge", ids).await
        };
        match change {
            "deny" => drop(team.act(2, "deny", &asked).await.expect("a denial")),
            "leave" => team.set_leads(&[0, 1]).await,
            "disable" => drop(node.write("identity/entity/name/cyd", json!({ "disabled": true })).await),
            "merge" => drop(merge(cyd).await),
            "merge with requester" => drop(merge(ann).await),
            "revoke" => drop(node.write("auth/token/revoke", json!({ "token": ann.token })).await),
            "policy" => drop(node.write("sys/policies/acl/staff", json!({ "policy": stricter })).await),
            _ => {
                let snapshot = node.save_snapshot(&node.root).await.expect("a snapshot");
                team.unwrap(&asked).await.expect("the first run");
                node.restore_snapshot(snapshot).await.expect("a restore");
            }
        }
        let refusal = team.unwrap(&asked).await;
        assert!(matches!(refusal, Err(Error::Invalid(_) | Error::Denied(_))), "{change}: {refusal:?}");
        assert_eq!(team.version().await, 1, "{change}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_other_route_or_token_avoids_the_approval() {
    let team = Team::start("").await;
    let (node, ann) = (&team.node, &team.people[0]);
    node.write("kv/data/open/a", json!({ "data": { "password": "mine" } })).await;
    let copy = |from: &str| team.send(0, "sys/kv/copy", json!({ "source": from, "destination": "kv/open/b" }));
    assert!(matches!(copy("kv/prod/db").await, Err(Error::Denied(_))));
    copy("kv/open/a").await.expect("a copy of an open secret");

    let (without_entity, _) = node.create_token(&node.root, json!({ "policies": ["staff"] })).await;
    let refusal = node.call(Read, SECRET, &without_entity, json!({})).await.unwrap_err();
    assert!(format!("{refusal:?}").contains("needs an entity"), "{refusal:?}");

    let mut request = Request { operation: Read, token: Some(ann.token.as_str().into()), ..Request::internal(SECRET) };
    request.headers.insert("x-holdfast-approval".into(), "never".into());
    assert!(format!("{:?}", node.send(&request).await).contains("needs approval"));
    assert!(node.call(List, "sys/control-group/requests/", &node.root, json!({})).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_unwrap_spends_the_token_of_a_request() {
    let team = Team::start("").await;
    let asked = team.ask_and_approve().await;
    for path in ["auth/token/lookup-self", "cubbyhole/response", "cubbyhole/request"] {
        let answer = team.node.data(Read, path, &asked.token, json!({})).await;
        assert!(answer.is_err(), "{path}: {answer:?}");
    }
    assert_eq!(team.unwrap(&asked).await.expect("the answer of the request")["version"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_request_of_a_batch_token_ends_with_that_token() {
    let mut team = Team::start("").await;
    let rule = r#"path "auth/token/create" { capabilities = ["update"] }"#;
    team.node.write("sys/policies/acl/staff", json!({ "policy": format!("{POLICY}\n{rule}") })).await;
    let (batch, _) = team.node.create_token(&team.people[0].token, json!({ "type": "batch", "ttl": 600 })).await;
    let parent = std::mem::replace(&mut team.people[0].token, batch);
    let asked = team.ask().await;
    assert!(asked.ttl.as_secs() <= 600, "{:?}", asked.ttl);
    team.act(1, "request", &asked).await.expect("the request");
    team.node.write("auth/token/revoke", json!({ "token": parent })).await;
    assert!(team.act(1, "request", &asked).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_have_limits() {
    let team = Team::start("").await;
    let large = team.request(Update, SECRET, json!({ "data": { "key": "x".repeat(64 * 1024) } })).await;
    assert!(large.unwrap_err().to_string().contains("65536 bytes at most"));
    team.node.write("sys/config/control-group", json!({ "max_ttl": "10m" })).await;
    let mut asked = Vec::new();
    for _ in 0..20 {
        asked.push(team.ask().await);
    }
    assert_eq!(asked[0].ttl.as_secs(), 600);
    assert!(matches!(team.request(Update, SECRET, json!({ "data": {} })).await, Err(Error::TooMany { .. })));
    team.act(0, "deny", &asked[0]).await.expect("a withdrawal");
    team.ask().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_other_paths_of_a_secret_wait_too() {
    let team = Team::start("team/").await;
    let versions = json!({ "versions": [1] });
    for (operation, folder, body) in [
        (Read, "subkeys", json!({})),
        (Update, "metadata", json!({ "max_versions": 1 })),
        (Delete, "metadata", json!({})),
        (Update, "delete", versions.clone()),
        (Update, "undelete", versions.clone()),
        (Update, "destroy", versions.clone()),
    ] {
        let answer = team.request(operation, &format!("kv/{folder}/prod/db"), body).await.expect(folder);
        assert!(answer.wrap_info.is_some(), "{folder}");
    }
    assert!(team.request(Read, "kv/metadata/prod/db", json!({})).await.expect("metadata").data.is_some());
    assert!(team.request(Delete, "kv/metadata/open/a", json!({})).await.expect("a deletion").wrap_info.is_none());

    let updates = POLICY.replace("{ identity", r#"{ controlled_capabilities = ["update"] identity"#);
    team.node.write("team/sys/policies/acl/staff", json!({ "policy": updates })).await;
    let moved = team.send(0, "sys/kv/move", json!({ "source": "kv/prod/db", "destination": "kv/open/b" })).await;
    assert!(matches!(moved, Err(Error::Denied(_))), "{moved:?}");
    let asked = team.request(Update, "kv/destroy/prod/db", versions).await.expect("an answer");
    let asked = asked.wrap_info.expect("a wrapping token");
    assert_eq!(team.version().await, 1);
    for person in [1, 2] {
        team.act(person, "authorize", &asked).await.expect("an approval");
    }
    team.unwrap(&asked).await.expect("the answer of the request");
    let metadata =
        team.node.data(Read, "team/kv/metadata/prod/db", &team.node.root, json!({})).await.expect("metadata");
    assert_eq!(metadata["versions"]["1"]["destroyed"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_fails_unless_its_client_asks_for_approval() {
    let team = Team::start("").await;
    let refusal = team.send(0, SECRET, json!({ "data": { "password": "new" } })).await;
    assert!(format!("{refusal:?}").contains("X-Holdfast-Approval=ask"), "{refusal:?}");
}
