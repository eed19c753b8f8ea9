use serde_json::{Value, json};

use super::*;
use holdfast_backend::Effect;
use holdfast_backend::logical::{Error, Operation};
use holdfast_backend::testing::TestMount;
use holdfast_outbound::testing::{FakeWebServer, make_response};

fn mount(role: Value) -> TestMount<Consul> {
    let mut mount = TestMount::new(Consul);
    mount.update("config/access", json!({ "address": "consul.test", "token": "sesame\n" })).unwrap();
    mount.update("roles/app", role).unwrap();
    mount
}

/// The Consul of `ci/accounts` has neither node identities nor namespaces.
#[tokio::test]
async fn a_token_gets_the_identities_and_the_place_of_its_role() {
    let mut mount = mount(
        json!({ "service_identities": "web:a,b", "node_identities": ["n:a"], "consul_namespace": "x&y", "partition": "p" }),
    );
    let Ok(Effect::Act(intent)) = mount.run_for_effect(Operation::Read, "creds/app", json!({})) else { panic!() };
    let server = FakeWebServer::new(|request| make_response(502, request.header("x-consul-token")));
    let error = mount.act(&intent, &server.runtime()).await.unwrap_err();
    assert!(matches!(&error, Error::Unknown(text) if !text.contains("sesame")), "{error}");
    let request = server.take_requests().remove(0);
    let body: Value = serde_json::from_str(&request.body).unwrap();
    assert_eq!(request.line, "PUT /v1/acl/token?ns=x%26y&partition=p");
    assert_eq!(body["ServiceIdentities"], json!([{ "ServiceName": "web", "Datacenters": ["a", "b"] }]));
    assert_eq!(body["NodeIdentities"], json!([{ "NodeName": "n", "Datacenter": "a" }]));
}

#[tokio::test]
async fn only_consul_itself_proves_that_a_token_is_missing() {
    const MISSING: &str = "Cannot find token to delete";
    for (status, text, knows_engine, url, is_revoked) in [
        (200, "true", true, "http://consul.test", true),
        (200, "<html>", true, "", false),
        (404, MISSING, true, "", true),
        (404, MISSING, false, "", false),
        (404, "no such page", true, "", false),
        (200, "true", true, "http://former.test", false),
    ] {
        let server = FakeWebServer::new(move |request| match request.line.as_str() {
            "DELETE /v1/acl/token/a" => make_response(status, text),
            "GET /v1/acl/token/self" if knows_engine => make_response(200, r#"{"AccessorID": "own"}"#),
            _ => make_response(403, "ACL not found"),
        });
        let secret = json!({ "accessor": "a", "namespace": "", "partition": "", "url": url });
        let revoked = mount(json!({ "consul_policies": "a" })).revoke(&secret, &server.runtime()).await;
        assert_eq!(revoked.is_ok(), is_revoked, "{status} {text} {knows_engine} {url}");
    }
}

#[tokio::test]
async fn a_token_ends_at_both_addresses_of_a_moved_connection() {
    // The former Consul works, refuses the engine, or fails.
    for (status, is_revoked) in [(200, true), (403, true), (500, false)] {
        let mut mount = mount(json!({ "consul_policies": "a" }));
        mount.update("config/access", json!({ "address": "copy.test", "token": "new" })).unwrap();
        let server = FakeWebServer::new(move |request| {
            make_response(if request.header("x-consul-token") == "new" { 200 } else { status }, "true")
        });
        let secret = json!({ "accessor": "a", "namespace": "", "partition": "", "url": "http://consul.test" });
        assert_eq!(mount.revoke(&secret, &server.runtime()).await.is_ok(), is_revoked, "{status}");
        assert_eq!(server.take_requests().iter().filter(|request| request.line.starts_with("DELETE")).count(), 2);
    }
}
