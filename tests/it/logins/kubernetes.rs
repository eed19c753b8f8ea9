//! Logins at a real Kubernetes API server.

use holdfast_backend::logical::Operation::Read;
use holdfast_base::limits::Limits;
use serde_json::{Value, json};

use super::http_proxy::Proxy;
use super::log_in;
use crate::support::kubernetes::{ISSUER, KubernetesApi};
use crate::support::local::LocalNode;

/// Name of the API server for clients that reach it through a proxy. It is in the server's certificate.
const BEHIND_PROXY: &str = "vault-1.internal";

impl KubernetesApi {
    /// Gives a role of the cluster to the service account `vault/reviewer`.
    async fn grant(&self, role: &str) {
        let subject = json!({ "kind": "ServiceAccount", "namespace": "vault", "name": "reviewer" });
        let role_ref = json!({ "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role });
        let name = role.replace(':', "-");
        let binding = json!({ "metadata": { "name": name }, "roleRef": role_ref, "subjects": [subject] });
        self.create("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", binding).await;
    }

    /// Creates a token that never ends, as clusters did for each service account before release 1.24.
    async fn lasting_token(&self, namespace: &str, account: &str) -> String {
        let uid = self
            .ask(http::Method::GET, &format!("/api/v1/namespaces/{namespace}/serviceaccounts/{account}"), &json!({}))
            .await;
        let claims = json!({
            "iss": "kubernetes/serviceaccount",
            "kubernetes.io/serviceaccount/namespace": namespace,
            "kubernetes.io/serviceaccount/secret.name": "lasting",
            "kubernetes.io/serviceaccount/service-account.name": account,
            "kubernetes.io/serviceaccount/service-account.uid": uid["metadata"]["uid"],
            "sub": format!("system:serviceaccount:{namespace}:{account}"),
        });
        let key = jsonwebtoken::EncodingKey::from_ec_pem(self.key.serialize_pem().as_bytes()).expect("a key");
        let header = jsonwebtoken::Header::new(jsonwebtoken::Algorithm::ES256);
        let token = jsonwebtoken::encode(&header, &claims, &key).expect("a token");
        let annotations = json!({ "kubernetes.io/service-account.name": account });
        let secret = json!({
            "metadata": { "name": "lasting", "annotations": annotations },
            "type": "kubernetes.io/service-account-token",
            "stringData": { "token": token },
        });
        self.create(&format!("/api/v1/namespaces/{namespace}/secrets"), secret).await;
        token
    }
}

#[tokio::test]
async fn pods_log_in_at_a_real_cluster() {
    let Some(cluster) = KubernetesApi::start().await else { return };
    for name in ["vault", "shop", "bank"] {
        let labels = json!({ "team": name });
        cluster.create("/api/v1/namespaces", json!({ "metadata": { "name": name, "labels": labels } })).await;
    }
    for (namespace, name) in [("vault", "reviewer"), ("shop", "web"), ("shop", "other"), ("bank", "web")] {
        let annotations = json!({ "vault.hashicorp.com/alias-metadata-team": namespace });
        let account = json!({ "metadata": { "name": name, "annotations": annotations } });
        cluster.create(&format!("/api/v1/namespaces/{namespace}/serviceaccounts"), account).await;
    }
    cluster.grant("system:auth-delegator").await;
    let reviewer = cluster.token("vault", "reviewer", &[]).await;

    let proxy = Proxy::start();
    let node = LocalNode::start_with_env(&[("HTTPS_PROXY", &proxy.url)], Limits::PRODUCTION).await;
    node.write("sys/auth/kubernetes", json!({"type": "kubernetes"})).await;
    let configure = async |changes: Value| {
        let mut config = json!({
            "kubernetes_host": cluster.url(), "kubernetes_ca_cert": cluster.ca, "token_reviewer_jwt": reviewer,
            "disable_local_ca_jwt": true,
        });
        config.as_object_mut().expect("an object").extend(changes.as_object().expect("an object").clone());
        node.write("auth/kubernetes/config", config).await;
    };
    configure(json!({})).await;
    let web = json!({"bound_service_account_names": "web", "bound_service_account_namespaces": "shop"});
    node.write("auth/kubernetes/role/any", web.clone()).await;
    node.write("auth/kubernetes/role/own", web).await;
    node.write("auth/kubernetes/role/own", json!({"audience": "vault"})).await;
    let by_team = r#"{"matchLabels": {"team": "shop"}}"#;
    let by_team = json!({"bound_service_account_names": "*", "bound_service_account_namespace_selector": by_team});
    node.write("auth/kubernetes/role/team", by_team).await;
    let begin =
        async |role: &str, jwt: &str| log_in(&node, "auth/kubernetes/login", json!({ "role": role, "jwt": jwt })).await;

    // A role without an audience accepts the token of an account for any audience.
    let for_cluster = cluster.token("shop", "web", &[]).await;
    let for_vault = cluster.token("shop", "web", &["vault"]).await;
    let for_two = cluster.token("shop", "web", &["other", "vault"]).await;
    for (role, jwt, fits) in [
        ("any", &for_cluster, true),
        ("any", &for_vault, true),
        ("any", &for_two, true),
        ("own", &for_cluster, false),
        ("own", &for_vault, true),
        ("own", &for_two, true),
    ] {
        let login = begin(role, jwt).await;
        assert_eq!(login.is_ok(), fits, "{role} {login:?}");
    }
    let login = begin("any", &cluster.lasting_token("shop", "web").await).await.unwrap();
    assert_eq!(login.metadata["service_account_secret_name"], "lasting");
    assert!(begin("any", &cluster.token("shop", "other", &[]).await).await.is_err());
    assert!(begin("any", &cluster.token("bank", "web", &[]).await).await.is_err());

    // The reviewer may not read namespaces and service accounts yet.
    assert!(begin("team", &for_cluster).await.is_err());
    configure(json!({"use_annotations_as_alias_metadata": true})).await;
    let refused = begin("any", &for_cluster).await.unwrap_err();
    assert!(refused.contains("cannot get resource \"serviceaccounts\""), "{refused}");
    let rules = json!([{ "apiGroups": [""], "resources": ["serviceaccounts", "namespaces"], "verbs": ["get"] }]);
    let role = json!({ "metadata": { "name": "look" }, "rules": rules });
    cluster.create("/apis/rbac.authorization.k8s.io/v1/clusterroles", role).await;
    cluster.grant("look").await;
    // The API server applies new rights a moment later.
    while begin("team", &for_cluster).await.is_err() {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    assert!(begin("team", &cluster.token("bank", "web", &[]).await).await.is_err());
    let login = begin("any", &for_cluster).await.unwrap();
    let entity = node.call(Read, &format!("identity/entity/id/{}", login.entity_id), &node.root, json!({})).await;
    assert_eq!(entity.unwrap().data.unwrap()["aliases"][0]["metadata"]["team"], "shop");

    for (issuer, fits) in [(ISSUER, true), ("https://other.test", false)] {
        configure(json!({"issuer": issuer, "disable_iss_validation": false})).await;
        assert_eq!(begin("any", &for_cluster).await.is_ok(), fits, "{issuer}");
    }
    configure(json!({"pem_keys": [cluster.key.public_key_pem()], "disable_iss_validation": true})).await;
    assert!(begin("any", &for_cluster).await.is_ok());
    // Without a reviewer, the token reviews itself, which needs a right.
    configure(json!({"token_reviewer_jwt": ""})).await;
    assert!(begin("any", &for_cluster).await.is_err());

    assert_eq!(proxy.connections_to(BEHIND_PROXY), 0);
    configure(json!({"kubernetes_host": format!("https://{BEHIND_PROXY}:{}", cluster.port)})).await;
    for _ in 0..3 {
        assert!(begin("any", &for_cluster).await.is_ok());
    }
    assert_eq!(proxy.connections_to(BEHIND_PROXY), 1, "later logins reuse the connection");

    // The API server remembers for some seconds that a token was valid, so this token was not used before.
    let unused = cluster.token("shop", "web", &[]).await;
    cluster.ask(http::Method::DELETE, "/api/v1/namespaces/shop/serviceaccounts/web", &json!({})).await;
    // It applies a deletion a moment later, like new rights.
    let refusal = async {
        while begin("any", &unused).await.is_ok() {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(30), refusal).await.expect("a deleted account cannot log in");
}
