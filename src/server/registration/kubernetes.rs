//! `service_registration "kubernetes"`: sets labels of this server's pod, so that a Kubernetes service can select the
//! active node. The labels are those of Vault.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Method};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::{DEADLINE, LEAVE, ROLE_POLL};
use holdfast_base::runtime::Runtime;
use holdfast_base::telemetry::LogThrottle;
use holdfast_config::{Config, ServiceRegistration};
use holdfast_core::Core;
use holdfast_node::node_info::HealthStatus;
use holdfast_outbound::{Http, HttpOptions, Request, TlsFiles};

/// Kubernetes mounts the files of the service account here.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// This server's pod in the API of Kubernetes.
pub(super) struct Pod {
    http: Http,
    url: String,
    runtime: Runtime,
    throttle: LogThrottle,
}

/// Returns `None` if the configuration does not ask for labels, or if something is missing, which is logged. The
/// server runs without labels.
pub(super) async fn find_pod(
    config: &Config,
    runtime: &Runtime,
    environment: &BTreeMap<String, String>,
) -> Option<Pod> {
    let ServiceRegistration::Kubernetes { namespace, pod_name } = config.service_registration.as_ref()?;
    let host = environment.get("KUBERNETES_SERVICE_HOST");
    let port = environment.get("KUBERNETES_SERVICE_PORT");
    let (Some(host), Some(port)) = (host, port) else {
        tracing::warn!(
            "service_registration: this server does not run in a Kubernetes pod: KUBERNETES_SERVICE_HOST is not set"
        );
        return None;
    };
    let namespace = match namespace {
        Some(namespace) => namespace.clone(),
        None => match runtime.disk.read(&Path::new(ACCOUNT).join("namespace")).await {
            Ok(text) => String::from_utf8_lossy(&text).trim().to_string(),
            Err(error) => {
                tracing::warn!(%error, "service_registration: could not read the pod's namespace: set namespace");
                return None;
            }
        },
    };
    let name = pod_name.clone().unwrap_or_else(holdfast_base::runtime::real::host_name);
    let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
    let url = format!("https://{host}:{port}/api/v1/namespaces/{namespace}/pods/{name}");
    let tls = TlsFiles { ca_cert: Some(Path::new(ACCOUNT).join("ca.crt")), ..TlsFiles::default() };
    let http = Http::new(runtime.clone(), HttpOptions { tls, deadline: DEADLINE, ..HttpOptions::default() });
    Some(Pod { http, url, runtime: runtime.clone(), throttle: LogThrottle::default() })
}

impl Pod {
    /// Keeps the labels up to date until the node stops.
    pub(super) async fn keep_labels_current(self: Arc<Self>, core: Core) {
        let mut sent = None;
        loop {
            let labels = labels_from_health(&core.node.health());
            if sent.as_ref() != Some(&labels) && self.set_labels(&labels).await {
                sent = Some(labels);
            }
            sleep(ROLE_POLL).await;
        }
    }

    /// Sets the labels of a node that serves no requests. The other labels stay: the node is still initialised.
    pub(super) async fn mark_inactive(&self) {
        let gone = json!({ "vault-active": "false", "vault-perf-standby": "false", "vault-sealed": "true" });
        if timeout(LEAVE, self.set_labels(&gone)).await.is_err() {
            tracing::info!(
                "service_registration: this node stops, but the API server did not update the pod's labels in time"
            );
        }
    }

    /// Returns whether the labels were set.
    async fn set_labels(&self, labels: &Value) -> bool {
        let problem = match self.patch(labels).await {
            Ok(()) => return true,
            Err(problem) => problem,
        };
        if self.throttle.allows(&self.runtime.clock, "label") {
            tracing::warn!(
                pod = self.url,
                "service_registration: could not update the pod's labels, will retry: {problem}"
            );
        }
        false
    }

    async fn patch(&self, labels: &Value) -> Result<(), String> {
        // Kubernetes replaces the token now and then.
        let token = self.runtime.disk.read(&Path::new(ACCOUNT).join("token")).await;
        let token = token.map_err(|error| format!("{ACCOUNT}/token: {error}"))?;
        let body = json!({ "metadata": { "labels": labels } }).to_string();
        let request = Request::new(Method::PATCH, self.url.clone(), bytes::Bytes::from(body))
            .with_header(CONTENT_TYPE, HeaderValue::from_static("application/merge-patch+json"))
            .with_secret(AUTHORIZATION, &format!("Bearer {}", String::from_utf8_lossy(&token).trim()))
            .map_err(|broken| broken.reason)?;
        let answer = self.http.send(request).await.map_err(|broken| broken.reason)?;
        match answer.status.as_u16() {
            200 => Ok(()),
            403 => {
                Err("the service account lacks permission: it needs a Role with the verb patch for pods".to_string())
            }
            status => {
                let words: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
                Err(format!("the API server answered {status}: {}", words["message"].as_str().unwrap_or_default()))
            }
        }
    }
}

fn labels_from_health(health: &HealthStatus) -> Value {
    json!({
        "vault-active": (!health.standby).to_string(),
        "vault-initialized": health.initialized.to_string(),
        "vault-perf-standby": health.performance_standby.to_string(),
        "vault-sealed": health.sealed.to_string(),
        // A label must not contain a plus sign.
        "vault-version": health.version.replace('+', "_"),
    })
}

#[cfg(test)]
mod tests {
    use std::io;

    use futures_util::future::BoxFuture;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use holdfast_base::runtime::mem_disk::MemDisk;
    use holdfast_base::runtime::net::{NetworkSource, SocketFile};
    use holdfast_base::runtime::{Listener, Network, Stream};
    use holdfast_base::sync::Mutex;

    /// An API server that accepts the first request and refuses the others.
    #[derive(Clone, Default)]
    struct ApiServer(Arc<Mutex<Vec<String>>>);

    impl NetworkSource for ApiServer {
        fn connect(&self, _: String) -> BoxFuture<'static, io::Result<Stream>> {
            let (client, mut server) = tokio::io::duplex(64 * 1024);
            let seen = Arc::clone(&self.0);
            tokio::spawn(async move {
                let mut text = String::new();
                while !text.ends_with("}}}") {
                    let mut bytes = [0; 1024];
                    let count = server.read(&mut bytes).await.unwrap();
                    text.push_str(std::str::from_utf8(&bytes[..count]).unwrap());
                }
                let status = if seen.lock().is_empty() { "200 OK" } else { "403 Forbidden" };
                seen.lock().push(text);
                let answer = format!("HTTP/1.1 {status}\r\nContent-Length: 2\r\nConnection: close\r\n\r\n{{}}");
                server.write_all(answer.as_bytes()).await.unwrap();
            });
            Box::pin(std::future::ready(Ok(Box::new(client) as Stream)))
        }

        fn listen(&self, _: String) -> BoxFuture<'static, io::Result<Listener>> {
            Box::pin(std::future::ready(Err(io::ErrorKind::Unsupported.into())))
        }

        fn listen_unix(&self, _: &SocketFile) -> io::Result<Listener> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn connect_unix(&self, _: &Path) -> BoxFuture<'static, io::Result<Stream>> {
            self.connect(String::new())
        }
    }

    #[tokio::test]
    async fn the_pod_gets_labels_for_its_role() {
        let server = ApiServer::default();
        let runtime = Runtime { net: Network::new(server.clone()), disk: MemDisk::new().disk(), ..Runtime::real() };
        runtime.disk.create_dir_all(Path::new(ACCOUNT)).await.unwrap();
        runtime.disk.replace(&Path::new(ACCOUNT).join("token"), "abc\n".into()).await.unwrap();
        let pod = Pod {
            http: Http::new(runtime.clone(), HttpOptions::default()),
            url: "http://127.0.0.1:80/api/v1/namespaces/vault/pods/vault-0".into(),
            runtime,
            throttle: LogThrottle::default(),
        };
        let health = HealthStatus { initialized: true, version: "1.2.3+hf.4".into(), ..HealthStatus::default() };
        assert!(pod.set_labels(&labels_from_health(&health)).await);
        let problem = pod.patch(&labels_from_health(&health)).await.unwrap_err();
        assert!(problem.contains("the verb patch"), "{problem}");
        let seen = server.0.lock().clone();
        assert!(seen[0].starts_with("PATCH /api/v1/namespaces/vault/pods/vault-0 HTTP/1.1\r\n"), "{seen:?}");
        assert!(seen[0].contains("Bearer abc\r\n") && seen[0].contains("application/merge-patch+json"), "{seen:?}");
        for label in [r#""vault-active":"true""#, r#""vault-sealed":"false""#, r#""vault-version":"1.2.3_hf.4""#] {
            assert!(seen[0].contains(label), "{label} in {seen:?}");
        }
        pod.mark_inactive().await;
        let last = server.0.lock().last().cloned().unwrap();
        assert!(last.contains(r#""vault-active":"false""#) && !last.contains("vault-initialized"), "{last}");
    }
}
