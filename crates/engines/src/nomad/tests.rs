use serde_json::json;

use super::*;
use holdfast_backend::Effect;
use holdfast_backend::logical::Operation;
use holdfast_backend::testing::TestMount;
use holdfast_outbound::testing::{FakeWebServer, make_response};

fn mount() -> TestMount<Nomad> {
    let mut mount = TestMount::new(Nomad);
    let access = json!({ "address": "http://nomad.test", "token": "sesame", "max_token_name_length": 20 });
    mount.update("config/access", access).unwrap();
    mount.update("role/app", json!({ "policies": "a" })).unwrap();
    mount
}

#[tokio::test]
async fn a_rollback_deletes_only_its_own_token() {
    let mut mount = mount();
    let Ok(Effect::Act(intent)) = mount.run_for_effect(Operation::Read, "creds/app", json!({})) else { panic!() };
    let tokens = json!([{ "Name": "other", "AccessorID": "a" }, { "Name": intent.0["name"], "AccessorID": "b" }]);
    let server = FakeWebServer::new(move |request| {
        make_response(200, if request.line.starts_with("GET") { tokens.to_string() } else { String::new() })
    });
    mount.undo(&intent, &server.runtime()).await.unwrap();
    let sent: Vec<String> = server.take_requests().into_iter().skip(1).map(|request| request.line).collect();
    assert_eq!(sent, ["DELETE /v1/acl/token/b"]);
}

#[tokio::test]
async fn only_nomad_itself_proves_that_a_token_is_missing() {
    const MISSING: &str = "Cannot delete nonexistent tokens: a";
    for (status, text, url, is_revoked) in [
        (400, MISSING, "http://nomad.test", true),
        (400, MISSING, "http://former.test", false),
        (404, "", "", false),
        (200, "<html>", "", false),
    ] {
        let server = FakeWebServer::new(move |_| make_response(status, text));
        let revoked = mount().revoke(&json!({ "accessor": "a", "url": url }), &server.runtime()).await;
        assert_eq!(revoked.is_ok(), is_revoked, "{status} {text} {url}");
    }
}

#[tokio::test]
async fn a_token_ends_at_both_addresses_of_a_moved_connection() {
    let (mut mount, server) = (mount(), FakeWebServer::new(|_| make_response(200, "")));
    mount.update("config/access", json!({ "address": "http://copy.test", "token": "new" })).unwrap();
    mount.revoke(&json!({ "accessor": "a", "url": "http://nomad.test" }), &server.runtime()).await.unwrap();
    let sent = server.take_requests();
    assert_eq!(Vec::from_iter(sent.iter().map(|request| request.header("x-nomad-token"))), ["new", "sesame"]);
}

#[tokio::test]
async fn a_new_global_token_may_be_missing_only_in_this_region() {
    let server = FakeWebServer::new(|request| match request.line.starts_with("PUT") {
        true => make_response(200, r#"{"AccessorID": "a", "SecretID": "s"}"#),
        false => make_response(400, "Cannot delete nonexistent tokens: a"),
    });
    for (global, age, is_revoked) in [(true, 1, false), (true, 600, true), (false, 1, true)] {
        let mut mount = mount();
        mount.update("role/app", json!({ "policies": "a", "global": global })).unwrap();
        let Ok(Effect::Act(intent)) = mount.run_for_effect(Operation::Read, "creds/app", json!({})) else { panic!() };
        let (lease, issued) = (mount.act(&intent, &server.runtime()).await.unwrap().lease.unwrap(), mount.now);
        mount.now = issued.plus(std::time::Duration::from_secs(age));
        let revoked = mount.revoke_issued_at(&lease.secret, issued, &server.runtime()).await;
        assert_eq!(revoked.is_ok(), is_revoked, "{global} {age}");
    }
}
