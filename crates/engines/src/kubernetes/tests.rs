use serde_json::json;

use super::*;
use holdfast_backend::Effect;
use holdfast_backend::logical::{Error, Operation};
use holdfast_backend::testing::TestMount;
use holdfast_outbound::testing::{FakeWebServer, make_response};

fn mount() -> TestMount<KubernetesEngine> {
    let mut mount = TestMount::new(KubernetesEngine);
    mount
        .update("config", json!({ "kubernetes_host": "http://cluster.test", "service_account_jwt": "sesame" }))
        .unwrap();
    mount
        .update("roles/app", json!({ "allowed_kubernetes_namespaces": "*", "kubernetes_role_name": "reader" }))
        .unwrap();
    mount
}

#[tokio::test]
async fn a_failure_is_undone_unless_nothing_was_created() {
    for (failing, status, is_undone) in [
        ("/serviceaccounts", 403, false),
        ("/serviceaccounts", 502, true),
        ("/rolebindings", 403, true),
        ("/token", 404, true),
    ] {
        let server = FakeWebServer::new(move |request| match request.line.ends_with(failing) {
            true => make_response(status, ""),
            false => make_response(201, r#"{"metadata": {"uid": "1"}}"#),
        });
        let (mut mount, request) = (mount(), json!({ "kubernetes_namespace": "a" }));
        let Ok(Effect::Act(intent)) = mount.run_for_effect(Operation::Update, "creds/app", request) else { panic!() };
        let error = mount.act(&intent, &server.runtime()).await.unwrap_err();
        assert_eq!(!matches!(error, Error::Unavailable(_)), is_undone, "{failing} {status}");
    }
}

#[tokio::test]
async fn only_the_api_server_proves_that_an_object_is_missing() {
    const MISSING: &str = r#"{"kind": "Status", "details": {"name": "a"}}"#;
    for (status, text, url, is_revoked) in [
        (404, MISSING, "", true),
        (404, MISSING, "http://former.test", false),
        (404, "{}", "", false),
        (200, "<html>", "", false),
    ] {
        let server = FakeWebServer::new(move |_| make_response(status, text));
        let secret = json!({ "namespace": "n", "objects": [{ "kind": "Role", "name": "a", "uid": "" }], "url": url });
        assert_eq!(mount().revoke(&secret, &server.runtime()).await.is_ok(), is_revoked, "{status} {text} {url}");
    }
}

#[test]
fn no_input_widens_a_role() {
    let mut mount = mount();
    for namespace in ["..", "a/b", "*", ""] {
        assert!(
            mount.run_for_effect(Operation::Update, "creds/app", json!({ "kubernetes_namespace": namespace })).is_err(),
            "{namespace}"
        );
    }
    let misspelled = r#"{"rules": [{"resources": ["secrets"], "resourceName": ["one"], "verbs": ["get"]}]}"#;
    let role = json!({ "allowed_kubernetes_namespaces": "a", "generated_role_rules": misspelled });
    assert!(mount.update("roles/b", role).unwrap_err().to_string().contains("resourceName"));
}

#[tokio::test]
async fn a_missing_namespace_is_the_mistake_of_the_client() {
    let server = FakeWebServer::new(|_| make_response(404, r#"{"details": {"name": "a", "kind": "namespaces"}}"#));
    let (mut mount, request) = (mount(), json!({ "kubernetes_namespace": "a" }));
    let Ok(Effect::Act(intent)) = mount.run_for_effect(Operation::Update, "creds/app", request) else { panic!() };
    let error = mount.act(&intent, &server.runtime()).await.unwrap_err();
    assert!(matches!(error, Error::Invalid(_)), "{error:?}");
}
