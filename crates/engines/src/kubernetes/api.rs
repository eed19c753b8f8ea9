//! Calls to the API server, and the meaning of their errors.

use std::time::Duration;

use http::{Method, StatusCode, header};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::config::{self, Config};
use crate::rest::{Reply, RestClient};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{ExternalContext, deleted_settings};
use holdfast_outbound::kubernetes::credentials;
use holdfast_outbound::{TlsFiles, percent_encode};

/// The address of the API server in a pod.
const VARIABLES: [&str; 2] = ["KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT_HTTPS"];

/// The names are those of Kubernetes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ObjectKind {
    ServiceAccount,
    Role,
    ClusterRole,
    RoleBinding,
    ClusterRoleBinding,
    Secret,
}

impl ObjectKind {
    fn collection(self, namespace: &str) -> String {
        const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
        let (namespace, plural) = (percent_encode(namespace), format!("{self:?}s").to_lowercase());
        match self {
            ObjectKind::ServiceAccount | ObjectKind::Secret => format!("/api/v1/namespaces/{namespace}/{plural}"),
            ObjectKind::Role | ObjectKind::RoleBinding => format!("{RBAC}/namespaces/{namespace}/{plural}"),
            ObjectKind::ClusterRole | ObjectKind::ClusterRoleBinding => format!("{RBAC}/{plural}"),
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Object {
    pub kind: ObjectKind,
    pub name: String,
    /// Protects a later object of the same name; empty if it is not known.
    pub uid: String,
}

pub(super) struct Api(pub RestClient);

pub(super) fn missing_variables(outside: &ExternalContext<'_>) -> String {
    let missing = VARIABLES.into_iter().filter(|name| outside.environment.get(*name).is_none_or(String::is_empty));
    missing.collect::<Vec<_>>().join(", ")
}

impl Api {
    pub async fn connect(outside: &mut ExternalContext<'_>) -> Result<Api> {
        let config = deleted_settings::load_present_or_deleted(outside.data, config::KEY).await?;
        Api::with_config(config.ok_or_else(config::missing_error)?, outside).await
    }

    pub async fn with_config(config: Config, outside: &mut ExternalContext<'_>) -> Result<Api> {
        let url = match VARIABLES.map(|name| outside.environment.get(name)) {
            _ if !config.host.is_empty() => config.url(),
            [Some(host), Some(port)] if host.contains(':') => format!("https://[{host}]:{port}"),
            [Some(host), Some(port)] => format!("https://{host}:{port}"),
            _ => return Err(Error::Unavailable("kubernetes_host is not set, and this node is not in a pod".into())),
        };
        let (ca_cert_bytes, token) =
            credentials(outside.runtime, &config.ca_cert, &config.token, !config.ignores_pod).await;
        let token = token.ok_or_else(|| {
            Error::Unavailable("service_account_jwt is not set, and this node has no token of a pod".into())
        })?;
        let (tls, login) =
            (TlsFiles { ca_cert_bytes, ..TlsFiles::default() }, (header::AUTHORIZATION, format!("Bearer {token}")));
        Ok(Api(RestClient::new(outside, "Kubernetes", &url, tls, login)))
    }

    /// Returns null for a namespace that does not exist.
    pub async fn namespace_labels(&self, name: &str) -> Result<Value> {
        let reply = self.0.send(Method::GET, &format!("/api/v1/namespaces/{}", percent_encode(name)), None).await;
        // The question changes nothing.
        let reply = reply.map_err(|error| Error::Unavailable(error.to_string()))?;
        match (reply.status, reply.json()["metadata"].as_object()) {
            (StatusCode::OK, Some(metadata)) => Ok(metadata.get("labels").cloned().unwrap_or_else(|| json!({}))),
            (StatusCode::NOT_FOUND, _) => Ok(Value::Null),
            _ => Err(Error::Unavailable(self.refusal(&reply).to_string())),
        }
    }

    /// Returns the object's uid. The API server refuses a name that exists.
    pub async fn create(&self, kind: ObjectKind, namespace: &str, body: &Value) -> Result<String> {
        let reply = self.0.send(Method::POST, &kind.collection(namespace), Some(body)).await?;
        if reply.status == StatusCode::NOT_FOUND && reply.json()["details"]["kind"] == "namespaces" {
            return Err(Error::field("kubernetes_namespace", &format!("Kubernetes has no namespace {namespace:?}")));
        }
        let uid =
            reply.json()["metadata"]["uid"].as_str().filter(|_| reply.status == StatusCode::CREATED).map(String::from);
        uid.ok_or_else(|| self.refusal(&reply))
    }

    /// Returns a token with its lifetime, which the API server may have shortened. It ends with its account, and with `secret`.
    pub async fn request_token(
        &self,
        namespace: &str,
        account: &str,
        ttl: Duration,
        audiences: &[String],
        secret: Option<&Object>,
    ) -> Result<(String, Duration)> {
        let path = format!("{}/{}/token", ObjectKind::ServiceAccount.collection(namespace), percent_encode(account));
        let bound = secret.map(|it| json!({ "apiVersion": "v1", "kind": it.kind, "name": it.name, "uid": it.uid }));
        let request =
            json!({ "spec": { "audiences": audiences, "expirationSeconds": ttl.as_secs(), "boundObjectRef": bound } });
        let reply = self.0.send(Method::POST, &path, Some(&request)).await?;
        let issued = reply.json();
        let token = issued["status"]["token"].as_str().ok_or_else(|| self.refusal(&reply))?;
        Ok((token.into(), issued["spec"]["expirationSeconds"].as_u64().map_or(ttl, Duration::from_secs)))
    }

    /// Returns whether the object has existed.
    pub async fn delete(&self, namespace: &str, object: &Object) -> Result<bool> {
        let path = format!("{}/{}", object.kind.collection(namespace), percent_encode(&object.name));
        let condition = (!object.uid.is_empty()).then(|| json!({ "preconditions": { "uid": object.uid } }));
        let reply = self.0.send(Method::DELETE, &path, condition.as_ref()).await?;
        let status = reply.json();
        // A proxy or a wrong path also answers 404, but does not name the object.
        match (reply.status, status["details"]["name"] == object.name) {
            (StatusCode::OK | StatusCode::ACCEPTED, _) if status["kind"].is_string() => Ok(true),
            (StatusCode::NOT_FOUND, true) => Ok(false),
            (StatusCode::CONFLICT, true) if status["message"].as_str().is_some_and(|text| text.contains("UID")) => {
                Ok(false)
            }
            _ => Err(self.refusal(&reply)),
        }
    }

    fn refusal(&self, reply: &Reply) -> Error {
        self.0.refusal(reply, reply.json()["message"].as_str().unwrap_or("check kubernetes_host"))
    }
}
