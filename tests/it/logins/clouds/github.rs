//! The login `github`, and a stand-in of GitHub's REST API: docs.github.com/rest/users, /orgs and /teams.

use std::collections::BTreeMap;

use holdfast_backend::logical::Operation::Update;
use serde_json::{Value, json};

use super::{Answer, Mount, ReceivedRequest, StandIn, assert_refused, assert_unavailable, reply};

/// The organizations and teams of Ann, whose token is `of-ann`. The token `of-eve` belongs to somebody without any.
pub(super) struct GitHub {
    name: &'static str,
    organizations: Vec<Value>,
    teams: Vec<Value>,
    is_throttled: bool,
}

/// The entries that count are on the second page.
pub(super) fn start() -> StandIn<GitHub> {
    let organization = |id: u64, name: &str| json!({ "id": id, "login": name });
    let team = |name: &str, slug: &str, id| json!({ "name": name, "slug": slug, "organization": { "id": id } });
    let organizations = (100..200).map(|id| organization(id, "other")).chain([organization(7, "shop")]).collect();
    let teams = (100..200).map(|id| team("admins", "admins", id)).chain([team("Web Team", "web-team", 7)]).collect();
    StandIn::start(GitHub { name: "Ann", organizations, teams, is_throttled: false }, answer)
}

fn answer(state: &mut GitHub, asked: &ReceivedRequest) -> Answer {
    if asked.header("user-agent").is_empty() || !asked.header("accept").contains("application/vnd.github") {
        return reply(403, json!({ "message": "Request forbidden by administrative rules" }));
    }
    if state.is_throttled {
        return (403, "X-RateLimit-Remaining: 0\r\n".into(), "{}".into());
    }
    let (line, query) = asked.line.split_once('?').unwrap_or((&asked.line, ""));
    let is_ann = asked.header("authorization") == "Bearer of-ann";
    let all = match line {
        "GET /orgs/shop" => return reply(200, json!({ "id": 7, "login": "shop" })),
        "GET /orgs/bank" => return reply(200, json!({ "id": 8, "login": "bank" })),
        _ if !line.starts_with("GET /user") => return reply(404, json!({ "message": "Not Found" })),
        _ if !is_ann && asked.header("authorization") != "Bearer of-eve" => {
            return reply(401, json!({ "message": "Bad credentials" }));
        }
        "GET /user" => return reply(200, json!({ "id": 1, "login": if is_ann { state.name } else { "eve" } })),
        "GET /user/orgs" if is_ann => &state.organizations[..],
        "GET /user/teams" if is_ann => &state.teams[..],
        _ => &[],
    };
    let number = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)?.parse::<usize>().ok());
    let (page, size) = (number("page=").unwrap_or(1), number("per_page=").unwrap_or(30).min(100));
    // A client that followed this link would send the token to nobody.
    let link = format!("Link: <http://127.0.0.1:0/next?page={}>; rel=\"next\"\r\n", page + 1);
    let entries: Vec<&Value> = all.iter().skip((page - 1) * size).take(size).collect();
    (200, if page * size < all.len() { link } else { String::new() }, json!(entries).to_string())
}

/// Starts the stand-in for `tests/backends/auth-github/differential/github.toml`, and returns its address as `github`.
pub fn differential_values() -> BTreeMap<String, String> {
    [("github".to_string(), start().url)].into()
}

async fn start_mount() -> (StandIn<GitHub>, Mount) {
    let github = start();
    let config =
        json!({ "organization": "shop", "base_url": github.url, "token_policies": "member", "token_ttl": 600 });
    let mount = Mount::start("github", &[], config).await;
    (github, mount)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_gets_the_policies_of_the_organizations_teams() {
    let (_github, mount) = start_mount().await;
    for (path, value) in
        [("teams/web-team", "web"), ("teams/admins", "admin"), ("teams/default", "all"), ("users/ANN", "own")]
    {
        mount.write(&format!("map/{path}"), json!({ "value": value })).await;
    }
    mount.add_group("web-team").await;
    let auth = mount.log_in(json!({ "token": "of-ann" })).await.unwrap();
    assert_eq!(auth.token_policies, ["all", "default", "member", "own", "web"]);
    assert_eq!(auth.identity_policies, ["web-team"]);
    assert_eq!(json!(auth.metadata), json!({ "username": "Ann", "org": "shop" }));
    assert_eq!(mount.alias(&auth).await["name"], "Ann");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_id_of_the_organization_counts() {
    let (github, mount) = start_mount().await;
    assert_refused(mount.log_in(json!({ "token": "forged" })).await, "Bad credentials");
    assert_refused(mount.log_in(json!({ "token": "of-eve" })).await, "not part of the required organization");
    assert_refused(mount.log_in(json!({ "token": "of-ann\r\nHost: other" })).await, "visible ASCII");
    github.lock().state.organizations = vec![json!({ "id": 9, "login": "shop" })];
    assert_refused(mount.log_in(json!({ "token": "of-ann" })).await, "not part of the required organization");
    github.lock().state.organizations = vec![json!({ "id": 7, "login": "renamed" })];
    assert_eq!(mount.log_in(json!({ "token": "of-ann" })).await.unwrap().metadata["org"], "renamed");

    for (name, warnings) in [("shop", 0), ("renamed", 1)] {
        let body = json!({ "organization": name, "organization_id": 7 });
        let written = mount.node.call(Update, "auth/github/config", &mount.node.root, body).await.unwrap();
        assert_eq!(written.warnings.len(), warnings, "{name}");
    }
    mount.write("config", json!({ "organization": "bank" })).await;
    assert_refused(mount.log_in(json!({ "token": "of-ann" })).await, "not part of the required organization");
    assert_refused(mount.try_write("config", json!({ "organization": "../user" })).await, "not a valid name");
}

#[tokio::test(flavor = "multi_thread")]
async fn another_server_is_asked_for_its_own_id() {
    let (_github, mount) = start_mount().await;
    let other = start();
    other.fail("/orgs/shop", 200, json!({ "id": 9, "login": "shop" }));
    mount.write("config", json!({ "base_url": other.url })).await;
    assert_refused(mount.log_in(json!({ "token": "of-ann" })).await, "not part of the required organization");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_look_alike_gets_no_policies_of_another_team() {
    let (github, mount) = start_mount().await;
    mount.write("map/teams/kube", json!({ "value": "admin" })).await;
    github.lock().state.teams = vec![json!({ "name": "\u{212a}ube", "slug": "ube", "organization": { "id": 7 } })];
    assert_eq!(mount.log_in(json!({ "token": "of-ann" })).await.unwrap().token_policies, ["default", "member"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewal_asks_github_again() {
    let (github, mount) = start_mount().await;
    mount.write("map/teams/web-team", json!({ "value": "web" })).await;
    let auth = mount.log_in(json!({ "token": "of-ann" })).await.unwrap();
    assert_eq!(mount.renew(&auth).await.unwrap().lease_duration.as_secs(), 600);
    github.lock().state.teams.clear();
    assert_refused(mount.renew(&auth).await, "policies of this login have changed");
    github.lock().state.organizations.clear();
    assert_refused(mount.renew(&auth).await, "not part of the required organization");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewal_updates_the_groups_of_a_renamed_user() {
    let (github, mount) = start_mount().await;
    mount.add_group("web-team").await;
    let auth = mount.log_in(json!({ "token": "of-ann" })).await.unwrap();
    let groups = async || mount.read(&format!("identity/entity/id/{}", auth.entity_id)).await["group_ids"].take();
    assert!(groups().await[0].is_string());
    github.lock().state.name = "Ann2";
    github.lock().state.teams.clear();
    mount.renew(&auth).await.unwrap();
    assert_eq!(groups().await[0], Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_page_gives_no_token() {
    let (github, mount) = start_mount().await;
    github.fail("teams?per_page=100&page=2", 502, json!({}));
    assert_unavailable(mount.log_in(json!({ "token": "of-ann" })).await);
    github.fail("/user", 403, json!({ "message": "You have exceeded a secondary rate limit" }));
    assert_unavailable(mount.log_in(json!({ "token": "of-ann" })).await);
    github.lock().failure = None;
    github.lock().state.teams = vec![json!({}); 5001];
    assert_refused(mount.log_in(json!({ "token": "of-ann" })).await, "more than 50 pages");
    github.lock().state.is_throttled = true;
    assert_unavailable(mount.log_in(json!({ "token": "of-ann" })).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn redirects_are_followed_only_at_the_same_server() {
    let ((github, mount), other) = (start_mount().await, start());
    let redirect = |url: &str| {
        github.lock().interruptions.push(("GET /user", (301, format!("Location: {url}/user\r\n"), String::new())));
    };
    redirect(&github.url);
    mount.log_in(json!({ "token": "of-ann" })).await.unwrap();
    redirect(&other.url);
    assert_refused(mount.log_in(json!({ "token": "of-ann" })).await, "another server");
    assert!(other.take_requests().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn offboarding_is_incomplete_if_no_token_shows_the_teams() {
    let (_github, mount) = start_mount().await;
    let node = &mount.node;
    for (mapping, policy) in [("teams/web-team", "web"), ("users/ann", "own")] {
        mount.write(&format!("map/{mapping}"), json!({ "value": policy })).await;
        let rule = format!(r#"path "kv/{policy}" {{ capabilities = ["read"] }}"#);
        node.write(&format!("sys/policies/acl/{policy}"), json!({ "policy": rule })).await;
    }
    let auth = mount.log_in(json!({ "token": "of-ann" })).await.unwrap();
    let found = async || {
        let report = node.report(&node.root, "sys/reports/offboarding", json!({ "entity": auth.entity_id })).await;
        let has = |path: &str| report.to_string().contains(path);
        [has("kv/own"), has("kv/web"), report["complete"] == true]
    };
    assert_eq!(found().await, [true; 3]);
    node.write("auth/token/revoke", json!({ "token": auth.client_token })).await;
    assert_eq!(found().await, [true, false, false]);
}
