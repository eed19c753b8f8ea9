use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use serde_json::json;

use super::*;
use holdfast_backend::Effect;
use holdfast_backend::logical::{Error, Operation};
use holdfast_backend::testing::TestMount;
use holdfast_outbound::testing::{FakeWebServer, make_response};

const NOT_FOUND: &str = r#"{"error": "Object Not Found", "reason": "Not Found"}"#;

fn mount(template: &str) -> TestMount<RabbitMq> {
    let mut mount = TestMount::new(RabbitMq);
    let connection = json!({
        "connection_uri": "http://broker.test/", "username": "admin", "password": "sesame",
        "username_template": template, "verify_connection": false,
    });
    mount.update("config/connection", connection).unwrap();
    mount.update("roles/app", json!({ "vhosts": super::role::VHOSTS_EXAMPLE })).unwrap();
    mount
}

async fn create_user(template: &str, server: &FakeWebServer) -> Result<ExternalResult> {
    let mut mount = mount(template);
    let Effect::Act(intent) = mount.run_for_effect(Operation::Read, "creds/app", json!({}))? else {
        panic!("no intent")
    };
    mount.act(&intent, &server.runtime()).await
}

#[tokio::test]
async fn a_failure_is_undone_unless_nothing_was_created() {
    for (failing, status, is_undone) in [
        ("/users/", 401, false),
        ("/users/", 502, true),
        ("/users/", 200, true),
        ("/permissions/%2F/", 401, true),
        ("/permissions/%2F/", 400, true),
    ] {
        let server = FakeWebServer::new(move |request| {
            make_response(if request.line.contains(failing) { status } else { 201 }, &request.body)
        });
        let error = create_user("", &server).await.unwrap_err();
        assert_eq!(!matches!(error, Error::Unavailable(_)), is_undone, "{failing} {status}");
        assert!(!error.to_string().contains("password"), "{error}");
    }
}

#[tokio::test]
async fn an_existing_user_is_not_replaced() {
    let server = FakeWebServer::new(|_| make_response(200, r#"{"name": "app"}"#));
    assert!(
        matches!(create_user("app", &server).await, Err(Error::Unavailable(text)) if text.contains("exists already"))
    );
    assert!(create_user("admin", &server).await.unwrap_err().to_string().contains("cannot have the name"));
}

#[tokio::test]
async fn only_a_write_proves_that_a_user_is_missing() {
    // A node of a whole cluster, a node that is cut off, and a proxy with a wrong path.
    for (write_status, is_revoked) in [(201, true), (503, false), (404, false)] {
        let is_created = AtomicBool::new(false);
        let server = FakeWebServer::new(move |request| match request.line.as_str() {
            "DELETE /api/users/a%2Fb" if is_created.load(SeqCst) => make_response(204, ""),
            "DELETE /api/users/a%2Fb" => make_response(404, NOT_FOUND),
            "PUT /api/users/a%2Fb" => {
                is_created.store(true, SeqCst);
                make_response(write_status, "")
            }
            _ => make_response(200, r#"{"name": "admin"}"#),
        });
        assert_eq!(mount("").revoke(&json!({ "username": "a/b" }), &server.runtime()).await.is_ok(), is_revoked);
    }
}

#[tokio::test]
async fn a_user_ends_at_both_addresses_of_a_moved_connection() {
    let created = create_user("", &FakeWebServer::new(|_| make_response(201, ""))).await.unwrap();
    let (mut mount, server) = (mount(""), FakeWebServer::new(|_| make_response(204, "")));
    let copy =
        json!({ "connection_uri": "http://copy.test", "username": "a", "password": "b", "verify_connection": false });
    mount.update("config/connection", copy).unwrap();
    mount.revoke(&created.lease.unwrap().secret, &server.runtime()).await.unwrap();
    let sent = server.take_requests();
    assert_eq!(Vec::from_iter(sent.iter().map(|request| request.header("host"))), ["copy.test", "broker.test"]);
}

#[tokio::test]
async fn a_rollback_keeps_a_user_that_another_lease_may_have() {
    let mut mount = mount("app");
    let Ok(Effect::Act(intent)) = mount.run_for_effect(Operation::Read, "creds/app", json!({})) else { panic!() };
    let server = FakeWebServer::new(|request| make_response(500, &request.line));
    assert_eq!(mount.undo(&intent, &server.runtime()).await, Ok(()));
}
