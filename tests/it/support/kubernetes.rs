//! A real Kubernetes API server on loopback. It has no machines, so its pods are only records.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use holdfast_base::runtime::Runtime;
use holdfast_outbound::{Http, HttpOptions, Request, TlsFiles};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::find_program;
use super::ports::Ports;
use super::tls::TestCa;

pub const ISSUER: &str = "https://kubernetes.test";

/// An API server with its database.
pub struct KubernetesApi {
    children: Vec<Child>,
    pub port: u16,
    /// The CA certificate in PEM.
    pub ca: String,
    /// The key that signs tokens of service accounts.
    pub key: rcgen::KeyPair,
    http: Http,
    folder: TempDir,
    _ports: Ports,
}

impl Drop for KubernetesApi {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::thread::panicking() {
            let log = std::fs::read_to_string(self.folder.path().join("kube-apiserver")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("---- kube-apiserver ----\n{}", lines[lines.len().saturating_sub(20)..].join("\n"));
        }
    }
}

fn spawn(program: &Path, folder: &Path, flags: &[String]) -> Child {
    let name = program.file_name().expect("a name");
    let log = File::create(folder.join(name)).expect("a file");
    let mut command = Command::new(program);
    command.args(flags).current_dir(folder).stdin(Stdio::null());
    command.stdout(log.try_clone().expect("a file")).stderr(log).spawn().expect("the program starts")
}

impl KubernetesApi {
    /// Starts an API server that lets the user `admin` do everything. Returns `None` if its programs are missing.
    pub async fn start() -> Option<KubernetesApi> {
        let (etcd, server) = (find_program("etcd")?, find_program("kube-apiserver")?);
        let mut ports = Ports::reserve();
        let (clients, peers, port) = (ports.next(), ports.next(), ports.next());
        let folder = tempfile::Builder::new().prefix("holdfast-it-").tempdir().expect("a folder");
        let ca = TestCa::new("cluster CA").write_files(folder.path(), "kubernetes");
        let ca = std::fs::read_to_string(ca).expect("a certificate");
        let key = rcgen::KeyPair::generate().expect("a key");
        for (name, text) in [
            ("accounts.key", key.serialize_pem()),
            ("accounts.pub", key.public_key_pem()),
            ("tokens", "admin,admin,1,system:masters\n".into()),
        ] {
            std::fs::write(folder.path().join(name), text).expect("a file");
        }
        let at = |port: u16| format!("http://127.0.0.1:{port}");
        let etcd_flags = [
            "--data-dir=etcd-data".into(),
            format!("--listen-client-urls={}", at(clients)),
            format!("--advertise-client-urls={}", at(clients)),
            format!("--listen-peer-urls={}", at(peers)),
            format!("--initial-advertise-peer-urls={}", at(peers)),
            format!("--initial-cluster=default={}", at(peers)),
        ];
        let server_flags = [
            format!("--etcd-servers={}", at(clients)),
            format!("--secure-port={port}"),
            format!("--service-account-issuer={ISSUER}"),
        ];
        let fixed = [
            "--bind-address=127.0.0.1",
            // Without it, the server needs a default route.
            "--advertise-address=127.0.0.1",
            "--tls-cert-file=vault.crt",
            "--tls-private-key-file=vault.key",
            "--service-account-signing-key-file=accounts.key",
            "--service-account-key-file=accounts.pub",
            "--token-auth-file=tokens",
            "--authorization-mode=RBAC",
            "--service-cluster-ip-range=10.0.0.0/24",
            "--endpoint-reconciler-type=none",
            "--enable-priority-and-fairness=false",
        ];
        let server_flags = [&server_flags[..], &fixed.map(String::from)].concat();
        let children = vec![spawn(&etcd, folder.path(), &etcd_flags), spawn(&server, folder.path(), &server_flags)];
        let tls = TlsFiles { ca_cert_bytes: Some(ca.clone().into_bytes()), ..TlsFiles::default() };
        let http = Http::new(Runtime::real(), HttpOptions { tls, ..HttpOptions::default() });
        let mut cluster = KubernetesApi { children, port, ca, key, http, folder, _ports: ports };
        while !cluster.is_ready().await {
            let ended = cluster.children.iter_mut().any(|child| child.try_wait().expect("a child").is_some());
            assert!(!ended, "a program has ended");
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        Some(cluster)
    }

    pub fn url(&self) -> String {
        format!("https://127.0.0.1:{}", self.port)
    }

    /// Runs Helm as `admin` against this server, which must succeed.
    pub fn run_helm(&self, helm: &Path, args: &[&str]) {
        let errors = self.try_helm(helm, args).unwrap_or_else(|errors| panic!("{errors}"));
        assert!(!errors.contains("Warning"), "{errors}");
    }

    /// Returns the error output of Helm, as an error if it fails.
    pub fn try_helm(&self, helm: &Path, args: &[&str]) -> Result<String, String> {
        let folder = self.folder.path();
        let done = Command::new(helm)
            .args(["--kube-apiserver", &self.url(), "--kube-token=admin", "--kube-ca-file=ca.crt"])
            .args(args)
            .current_dir(folder)
            .env_clear()
            .env("HOME", folder)
            .output()
            .expect("it runs");
        let errors = String::from_utf8_lossy(&done.stderr).into_owned();
        if done.status.success() { Ok(errors) } else { Err(errors) }
    }

    async fn is_ready(&self) -> bool {
        let answer = self.http.send_idempotent(Request::get(format!("{}/readyz", self.url()))).await;
        answer.is_ok_and(|answer| answer.status.is_success())
    }

    /// Sends a request as `admin`, which must succeed.
    pub async fn ask(&self, method: http::Method, path: &str, body: &Value) -> Value {
        self.send(path, Request { method, ..Request::json(format!("{}{path}", self.url()), body) }).await
    }

    /// Checks that the server would accept an object with all its fields.
    pub async fn validate(&self, path: &str, yaml: &str) {
        let url = format!("{}{path}?dryRun=All&fieldValidation=Strict", self.url());
        let request = Request::new(http::Method::POST, url, bytes::Bytes::from(yaml.to_string()));
        let kind = http::HeaderValue::from_static("application/yaml");
        self.send(path, request.with_header(http::header::CONTENT_TYPE, kind)).await;
    }

    async fn send(&self, path: &str, request: Request) -> Value {
        let request = request.with_secret(http::header::AUTHORIZATION, "Bearer admin").expect("a header");
        let answer = self.http.send(request).await.expect("an answer");
        assert!(answer.status.is_success(), "{path}: {}", String::from_utf8_lossy(&answer.body));
        serde_json::from_slice(&answer.body).expect("JSON")
    }

    pub async fn create(&self, path: &str, body: Value) -> Value {
        self.ask(http::Method::POST, path, &body).await
    }

    /// Returns a token of a service account for these audiences; by default for the API server.
    pub async fn token(&self, namespace: &str, account: &str, audiences: &[&str]) -> String {
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token");
        let made = self.create(&path, json!({ "spec": { "audiences": audiences } })).await;
        made["status"]["token"].as_str().expect("a token").to_string()
    }
}
