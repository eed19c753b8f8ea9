//! The mounts of a child namespace use only the parts of the machine that the root allows. The node's connections end in
//! memory, except in two tests with mocks on loopback.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use futures_util::future::{BoxFuture, pending, ready};
use holdfast_backend::logical::Error;
use holdfast_backend::logical::Operation::{Delete, Read, Update};
use holdfast_base::runtime::mem_disk::MemDisk;
use holdfast_base::runtime::net::{NetworkSource, SocketFile};
use holdfast_base::runtime::sandbox::{HostAccess, Sandbox, SandboxAccounts, SandboxRules};
use holdfast_base::runtime::{Listener, Network, Runtime, Stream};
use holdfast_base::sync::Mutex;
use holdfast_outbound::cloud::{azure, google, metadata_client};
use holdfast_outbound::{Http, HttpOptions};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::local::LocalNode;

/// The address of a service that never answers.
pub(super) const SILENT: &str = "192.0.2.99:5432";

/// The file of a pod with its own token.
const TOKEN_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

/// Records the connections of a node, and opens no socket for them. Every name has the address of loopback.
#[derive(Clone, Default)]
pub(super) struct FakeNetwork {
    targets: Arc<Mutex<Vec<String>>>,
    /// The text that all HTTP services have received.
    received: Arc<Mutex<String>>,
}

impl FakeNetwork {
    pub(super) fn has_reached(&self, target: &str) -> bool {
        self.targets.lock().iter().any(|known| known == target)
    }
}

impl NetworkSource for FakeNetwork {
    /// Port 80 answers 404, and port 5433 begins like a PostgreSQL server with TLS. Other ports refuse.
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Stream>> {
        self.targets.lock().push(address.clone());
        let answer = match address.rsplit(':').next() {
            _ if address == SILENT => return Box::pin(pending()),
            Some("80") => http_answer("404 Not Found"),
            Some("5433") => "S".to_string(),
            _ => return Box::pin(ready(Err(io::ErrorKind::ConnectionRefused.into()))),
        };
        let (client, server) = tokio::io::duplex(1 << 16);
        tokio::spawn(answer_once(Box::new(server), answer, Arc::clone(&self.received)));
        Box::pin(ready(Ok(Box::new(client) as Stream)))
    }

    fn lookup(&self, address: String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        let port: u16 = address.rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port");
        Box::pin(ready(Ok(vec![SocketAddr::from(([127, 0, 0, 1], port))])))
    }

    fn connect_unix(&self, path: &Path) -> BoxFuture<'static, io::Result<Stream>> {
        self.connect(path.display().to_string())
    }

    fn listen(&self, address: String) -> BoxFuture<'static, io::Result<Listener>> {
        let real = Runtime::real().net;
        Box::pin(async move { real.listen(&address).await })
    }

    fn listen_unix(&self, file: &SocketFile) -> io::Result<Listener> {
        Runtime::real().net.listen_unix(file)
    }
}

fn http_answer(status: &str) -> String {
    format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")
}

async fn answer_once(mut stream: Stream, answer: String, received: Arc<Mutex<String>>) {
    let mut request = vec![0; 1 << 16];
    let length = stream.read(&mut request).await.unwrap_or(0);
    received.lock().push_str(&String::from_utf8_lossy(&request[..length]));
    let _ = stream.write_all(answer.as_bytes()).await;
    let _ = stream.read_to_end(&mut request).await;
}

/// Returns a machine in memory, whose only file is [`TOKEN_FILE`].
async fn fake_host() -> (Runtime, FakeNetwork) {
    let (network, disk, file) = (FakeNetwork::default(), MemDisk::new().disk(), Path::new(TOKEN_FILE));
    disk.create_dir_all(file.parent().expect("a folder")).await.expect("a folder");
    disk.replace(file, "of-the-server".into()).await.expect("a file");
    (Runtime { net: Network::new(network.clone()), disk, ..Runtime::real() }, network)
}

/// Starts a node with the namespaces `a`, `a/x` and `b`.
pub(super) async fn start(variables: &[(&str, &str)]) -> (Arc<LocalNode>, FakeNetwork) {
    let (runtime, network) = fake_host().await;
    let node = LocalNode::start_on(runtime, None, variables, |_, _| {}).await;
    for path in ["sys/namespaces/a", "a/sys/namespaces/x", "sys/namespaces/b"] {
        node.write(path, json!({})).await;
    }
    (node, network)
}

/// Returns a token that may do everything in a namespace, whose path ends with a slash.
pub(super) async fn administrator(node: &LocalNode, namespace: &str) -> String {
    let policy = r#"path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "sudo"] }"#;
    node.write(&format!("{namespace}sys/policies/acl/admin"), json!({ "policy": policy })).await;
    let path = format!("{namespace}auth/token/create");
    let made = node.call(Update, &path, &node.root, json!({ "policies": ["admin"], "ttl": "1h" })).await;
    made.expect("a token").auth.expect("a token").client_token
}

pub(super) fn postgres(url: &str) -> Value {
    json!({ "plugin_name": "postgresql-database-plugin", "connection_url": url })
}

/// Sends a write with the root token, which gives a mount no further access. Returns its error.
async fn failure(node: &LocalNode, path: &str, data: Value) -> String {
    node.call(Update, path, &node.root, data).await.expect_err(path).to_string()
}

#[tokio::test]
async fn no_backend_reaches_loopback_or_a_socket_without_permission() {
    let (node, network) = start(&[]).await;
    for kind in ["jwt", "cert", "github", "ldap"] {
        node.write(&format!("a/sys/auth/{kind}"), json!({ "type": kind })).await;
    }
    node.write("a/sys/mounts/db", json!({ "type": "database" })).await;
    node.write("a/auth/ldap/config", json!({ "url": "ldap://name.test:4", "userdn": "dc=test" })).await;
    let mysql = |url: &str| json!({ "plugin_name": "mysql-database-plugin", "connection_url": url });
    let mongodb = |url: &str| json!({ "plugin_name": "mongodb-database-plugin", "connection_url": url });
    let cases = [
        ("a/auth/jwt/config", json!({ "jwks_url": "http://name.test:1/" }), "127.0.0.1:1"),
        ("a/auth/cert/crls/list", json!({ "url": "http://127.0.0.1:2/" }), "127.0.0.1:2"),
        ("a/auth/github/config", json!({ "organization": "shop", "base_url": "http://name.test:3/" }), "127.0.0.1:3"),
        ("a/auth/ldap/login/ann", json!({ "password": "sesame" }), "127.0.0.1:4"),
        ("a/db/config/db", postgres("host=name.test port=5 user=u"), "127.0.0.1:5"),
        ("a/db/config/db", mysql("u:p@tcp(name.test:6)/"), "127.0.0.1:6"),
        ("a/db/config/db", postgres("host=/fake port=7 user=u"), "/fake/.s.PGSQL.7"),
        ("a/db/config/db", mysql("u:p@unix(/fake/mysql)/"), "/fake/mysql"),
        ("a/db/config/db", mongodb("mongodb://name.test:27017/"), "127.0.0.1:27017"),
        ("a/db/config/db", mongodb("mongodb://%2Ffake%2Fmongodb.sock/"), "/fake/mongodb.sock"),
    ];
    let access = json!({ "allowed_addresses": "127.0.0.0/8", "allow_unix_sockets": true });
    for (allowed, is_reached) in [("b", false), ("a/x", false), ("a", true)] {
        node.write(&format!("sys/config/host-access/{allowed}"), access.clone()).await;
        for (path, data, target) in &cases {
            let error = failure(&node, path, data.clone()).await;
            assert_eq!(network.has_reached(target), is_reached, "{target}: {error}");
        }
    }
    node.call(Delete, "sys/config/host-access/a", &node.root, json!({})).await.unwrap();
    network.targets.lock().clear();
    for (path, data, target) in cases {
        failure(&node, path, data).await;
        assert!(!network.has_reached(target), "a cached client has reached {target}");
    }
}

#[tokio::test]
async fn the_environment_needs_a_permission_that_children_do_not_inherit() {
    let variables = [("VAULT_AUTH_CONFIG_GITHUB_TOKEN", "of-the-server"), ("HTTP_PROXY", "192.0.2.2:80")];
    let (node, network) = start(&variables).await;
    node.write("sys/config/host-access/a", json!({ "allow_server_identity": true, "allow_proxy": true })).await;
    for (namespace, is_allowed) in [("b", false), ("a/x", false), ("a", true)] {
        node.write(&format!("{namespace}/sys/auth/github"), json!({ "type": "github" })).await;
        let config = json!({ "organization": "shop", "base_url": "http://192.0.2.1/" });
        failure(&node, &format!("{namespace}/auth/github/config"), config).await;
        let received = std::mem::take(&mut *network.received.lock());
        assert!(received.contains("orgs/shop"), "{received}");
        assert_eq!([received.contains("of-the-server"), network.has_reached("192.0.2.2:80")], [is_allowed; 2]);
    }
}

#[cfg(feature = "aws")]
#[tokio::test]
async fn the_aws_engine_signs_as_the_server_only_with_permission() {
    let (node, network) = start(&[("AWS_ACCESS_KEY_ID", "OFTHESERVER"), ("AWS_SECRET_ACCESS_KEY", "secret")]).await;
    node.write("a/sys/mounts/aws", json!({ "type": "aws" })).await;
    let url = "http://192.0.2.1";
    node.write("a/aws/config/root", json!({ "iam_endpoint": url, "sts_endpoint": url, "max_retries": 0 })).await;
    let role = json!({ "credential_type": "assumed_role", "role_arns": "arn:aws:iam::123456789012:role/app" });
    node.write("a/aws/roles/app", role).await;
    let error = failure(&node, "a/aws/sts/app", json!({})).await;
    assert!(error.contains("allow_server_identity") && network.received.lock().is_empty(), "{error}");
    node.write("sys/config/host-access/a", json!({ "allow_server_identity": true })).await;
    failure(&node, "a/aws/sts/app", json!({})).await;
    assert!(network.received.lock().contains("OFTHESERVER"));
}

#[tokio::test]
async fn kubernetes_sends_the_token_of_the_pod_only_with_permission() {
    let (node, network) = start(&[]).await;
    node.write("a/sys/auth/kubernetes", json!({ "type": "kubernetes" })).await;
    node.write("a/auth/kubernetes/config", json!({ "kubernetes_host": "http://192.0.2.1" })).await;
    let role = json!({ "bound_service_account_names": "*", "bound_service_account_namespaces": "shop" });
    node.write("a/auth/kubernetes/role/app", role).await;
    for (identity, files) in [(false, false), (true, false), (false, true)] {
        let access = json!({ "allow_server_identity": identity, "allow_files": files });
        node.write("sys/config/host-access/a", access).await;
        let error = failure(&node, "a/auth/kubernetes/login", json!({ "role": "app", "jwt": "of-the-caller" })).await;
        let received = std::mem::take(&mut *network.received.lock());
        let sent = ["of-the-server", "Bearer of-the-caller"].map(|token| received.contains(token));
        assert_eq!(sent, [identity, !identity], "{error}: {received}");
    }
}

#[tokio::test]
async fn azure_completes_its_config_from_the_environment_only_with_permission() {
    let (node, _) = start(&[("AZURE_TENANT_ID", "of-the-server")]).await;
    node.write("a/sys/auth/azure", json!({ "type": "azure" })).await;
    let config = json!({ "resource": "api://shop" });
    let error = failure(&node, "a/auth/azure/config", config.clone()).await;
    assert!(error.contains("tenant_id is required"), "{error}");
    node.write("sys/config/host-access/a", json!({ "allow_server_identity": true })).await;
    node.write("a/auth/azure/config", config).await;
}

/// The provider gets the whole environment here, so that it knows the mocks and only its runtime can stop it.
#[tokio::test]
async fn each_identity_of_the_server_at_azure_needs_the_permission() {
    let common = [
        ("AZURE_AUTHORITY_HOST", "http://192.0.2.1"),
        ("AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://127.0.0.1:1"),
        ("AZURE_TENANT_ID", "tenant"),
        ("AZURE_CLIENT_ID", "client"),
    ];
    let sources: [(&[(&str, &str)], &str); 3] = [
        (&[], "127.0.0.1:1"),
        (&[("IDENTITY_ENDPOINT", "http://127.0.0.1:2/"), ("IDENTITY_HEADER", "of-the-server")], "127.0.0.1:2"),
        (&[("AZURE_FEDERATED_TOKEN_FILE", TOKEN_FILE)], "192.0.2.1:80"),
    ];
    let addresses = vec!["127.0.0.0/8".to_string()];
    let all_others = HostAccess { server_identity: false, proxy: true, files: true, unix_sockets: true, addresses };
    for access in [all_others, HostAccess { server_identity: true, ..HostAccess::default() }] {
        for (variables, target) in sources {
            let (host, network) = fake_host().await;
            let env: BTreeMap<String, String> =
                common.iter().chain(variables).map(|(name, value)| (name.to_string(), value.to_string())).collect();
            let rules = SandboxRules { access: access.clone(), max_connections: 8, ..SandboxRules::default() };
            let runtime = Sandbox::new(&host, &env, rules, &SandboxAccounts::default()).runtime;
            let (http, direct) = (Http::new(runtime.clone(), HttpOptions::default()), metadata_client(&runtime));
            let (cloud, identity) = (azure::Cloud::find("", &env).unwrap(), azure::Identity::default());
            let tokens = azure::TokenProvider::new(runtime, http, direct, &cloud, identity, "api".into(), env.into());
            let error = tokens.access_token(None).await.unwrap_err();
            assert_eq!(network.has_reached(target), access.server_identity, "{target}: {error}");
        }
    }
}

#[tokio::test]
async fn the_identity_of_the_machine_at_google_needs_the_permission() {
    for server_identity in [false, true] {
        let (host, network) = fake_host().await;
        let env = BTreeMap::from([("GCE_METADATA_HOST".to_string(), "127.0.0.1:1".to_string())]);
        let access = HostAccess { server_identity, ..HostAccess::default() };
        let rules = SandboxRules { access, max_connections: 8, ..SandboxRules::default() };
        let runtime = Sandbox::new(&host, &env, rules, &SandboxAccounts::default()).runtime;
        let (http, direct) = (Http::new(runtime.clone(), HttpOptions::default()), metadata_client(&runtime));
        let tokens = google::TokenProvider::new(runtime, http, direct, None, env.into());
        let error = tokens.access_token().await.unwrap_err().to_string();
        assert_eq!(
            [network.has_reached("127.0.0.1:1"), !error.contains("allow_server_identity")],
            [server_identity; 2]
        );
    }
}

#[cfg(feature = "aws")]
#[tokio::test]
async fn a_deleted_namespace_revokes_with_its_last_permissions() {
    let (tree, mut ports) = (super::jobs::start().await, crate::support::ports::Ports::reserve());
    let (node, port) = (&tree.node, ports.next());
    crate::support::iam::start_stand_in(port);
    node.write("sys/config/host-access/b", json!({ "allowed_addresses": format!("127.0.0.1:{port}") })).await;
    node.write("b/sys/mounts/aws", json!({ "type": "aws" })).await;
    let url = format!("http://127.0.0.1:{port}");
    let config = json!({ "access_key": "id", "secret_key": "secret", "iam_endpoint": url, "sts_endpoint": url });
    node.write("b/aws/config/root", config).await;
    node.write("b/aws/roles/app", json!({ "credential_type": "iam_user", "iam_groups": "apps" })).await;
    let lease = super::tree::text(&tree.ok("GET b/aws/creds/app").await["lease_id"]);
    assert!(node.has_key_with(&lease).await);
    tree.ok("DELETE sys/namespaces/b").await;
    super::jobs::wait_until_no_key_has(&tree, &lease).await;
}

#[tokio::test]
async fn files_need_a_permission() {
    let (node, _) = start(&[]).await;
    node.write("a/sys/mounts/db", json!({ "type": "database" })).await;
    let url = format!("host=192.0.2.1 port=5433 user=u sslmode=verify-ca sslrootcert={TOKEN_FILE}");
    for (allowed, expected) in [(false, "allow_files"), (true, "Couldn't parse PEM")] {
        node.write("sys/config/host-access/a", json!({ "allow_files": allowed })).await;
        let error = failure(&node, "a/db/config/db", postgres(&url)).await;
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn a_redirect_is_checked_on_its_resolved_address() {
    let start_mock = async |answer: String| {
        let listener = Runtime::real().net.listen("127.0.0.1:0").await.unwrap();
        let (address, received) = (listener.local_addr().unwrap(), Arc::<Mutex<String>>::default());
        let log = Arc::clone(&received);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(answer_once(stream, answer.clone(), Arc::clone(&log)));
            }
        });
        (address, received)
    };
    let (inner, received) = start_mock(http_answer("404 Not Found")).await;
    let redirect = http_answer(&format!("302 Found\r\nlocation: http://localhost:{}/inner", inner.port()));
    let (outer, _) = start_mock(redirect).await;
    let node = LocalNode::start().await;
    node.write("sys/namespaces/a", json!({})).await;
    node.write("a/sys/auth/jwt", json!({ "type": "jwt" })).await;
    for (allowed, is_reached) in [(format!("{outer}"), false), (format!("{outer},{inner}"), true)] {
        node.write("sys/config/host-access/a", json!({ "allowed_addresses": allowed })).await;
        let error = failure(&node, "a/auth/jwt/config", json!({ "jwks_url": format!("http://{outer}/") })).await;
        assert_eq!(
            [received.lock().contains("/inner"), !error.contains("allowed_addresses")],
            [is_reached; 2],
            "{error}"
        );
    }
}

#[tokio::test]
async fn only_the_root_sets_permissions_and_limits() {
    let (node, _) = start(&[]).await;
    let admin = administrator(&node, "a/").await;
    for (row, data) in [
        ("sys/config/host-access", json!({ "allow_files": true })),
        ("sys/quotas/namespace", json!({ "max_requests": 7 })),
    ] {
        for path in [format!("{row}/a/x"), format!("a/{row}/x"), format!("a/{row}/a/x")] {
            assert!(node.call(Update, &path, &admin, data.clone()).await.is_err(), "{path}");
        }
        let missing = node.call(Update, &format!("{row}/a/missing"), &node.root, data.clone()).await;
        assert!(matches!(missing, Err(Error::NoRoute(_))));
        node.write(&format!("{row}/a/x"), data.clone()).await;
    }
    let error = failure(&node, "sys/config/host-access/a", json!({ "allowed_addresses": "localhost" })).await;
    assert!(error.contains("neither a CIDR block"), "{error}");
    let allows_files = async || {
        let answer = node.call(Read, "sys/config/host-access/a/x", &node.root, json!({})).await;
        answer.unwrap().data.unwrap()["allow_files"] == true
    };
    node.call(Update, "a/sys/namespaces/x", &admin, json!({ "custom_metadata": { "k": "v" } })).await.unwrap();
    assert!(allows_files().await);
    for operation in [Delete, Update] {
        node.call(operation, "a/sys/namespaces/x", &admin, json!({})).await.unwrap();
    }
    assert!(!allows_files().await, "a new namespace with the same name has no permissions");
}
