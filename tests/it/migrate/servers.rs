//! Development servers of the three products, the requests that fill them, and a proxy that records and fails requests.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use crate::support::bao::Output;
use crate::support::listener::connections;
use crate::support::ports::Ports;
use crate::support::{Bao, HttpResponse, NO_METADATA, bao, call, find_program, poll_until, tested_program};

pub const REQUESTS: &str = include_str!("../fixtures/migrate-requests.txt");
pub const KEYS: &str = include_str!("../fixtures/migrate-keys.txt");

/// The texts for `<NAME>` in a request.
pub type Values = BTreeMap<String, String>;

/// A development server with the root token `root`.
pub struct DevServer {
    pub port: u16,
    process: Child,
    _ports: Ports,
    folder: tempfile::TempDir,
}

impl DevServer {
    pub fn holdfast() -> DevServer {
        DevServer::start(&tested_program())
    }

    pub fn openbao() -> DevServer {
        DevServer::start(bao::binary())
    }

    pub fn vault() -> Option<DevServer> {
        find_program("vault").map(|program| DevServer::start(&program))
    }

    fn start(program: &Path) -> DevServer {
        let (folder, mut ports) = (tempfile::tempdir().expect("a folder"), Ports::reserve());
        // The cluster port is the next one after the API port.
        let (port, _) = (ports.next(), ports.next());
        let output = File::create(folder.path().join("output")).expect("a file");
        let mut command = Command::new(program);
        command.env_clear().envs(NO_METADATA).env("PATH", "/usr/bin:/bin").env("HOME", folder.path());
        command.args(["server", "-dev", "-dev-root-token-id=root", "-dev-no-store-token"]);
        command.arg(format!("-dev-listen-address=127.0.0.1:{port}")).current_dir(folder.path());
        command.stdin(Stdio::null()).stdout(output.try_clone().expect("a file")).stderr(output);
        let server = DevServer { port, process: command.spawn().expect("the server starts"), _ports: ports, folder };
        poll_until("the server serves", 60, || (server.get("secret/config").status == 200).then_some(()));
        server
    }

    pub fn address(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    pub fn request(&self, method: &str, path: &str, token: &str, body: &str) -> HttpResponse {
        call(self.port, method, path, &[("X-Vault-Token", token)], body.as_bytes()).unwrap_or_default()
    }

    pub fn get(&self, path: &str) -> HttpResponse {
        self.request("GET", path, "root", "")
    }

    #[track_caller]
    pub fn post(&self, path: &str, body: Value) -> Value {
        self.request("POST", path, "root", &body.to_string()).ok()
    }

    /// Sends requests in the form of `fixtures/migrate-requests.txt`. A line may also be `DELETE PATH`.
    #[track_caller]
    pub fn fill(&self, requests: &str, values: &mut Values) {
        for line in requests.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let line = values.iter().fold(line.to_string(), |line, (name, it)| line.replace(&format!("<{name}>"), it));
            let (kept, request) = match line.split_once(' ') {
                Some((kept, request)) if kept.contains('=') => (kept.split_once('='), request),
                _ => (None, line.as_str()),
            };
            let (method, path, body) = match request.split_once(' ') {
                Some(("DELETE", path)) => ("DELETE", path, ""),
                Some((path, body)) => ("POST", path, body),
                None => ("GET", request, ""),
            };
            // The peers refuse requests while they set up a new mount of KV.
            let answer = poll_until("the mount is ready", 30, || {
                Some(self.request(method, path, "root", body)).filter(|answer| !answer.text().contains("pgrad"))
            });
            assert!((200..300).contains(&answer.status), "{line}: {}", answer.status_and_body());
            if let Some((name, pointer)) = kept {
                let answer = answer.json();
                values.insert(name.to_string(), answer.pointer(pointer).and_then(Value::as_str).expect(name).into());
            }
        }
    }

    /// Returns a token with these rules.
    pub fn token_with(&self, policy: &str) -> String {
        self.post("sys/policies/acl/of-the-test", json!({ "policy": policy }));
        let created = self.post("auth/token/create", json!({ "policies": ["of-the-test"] }));
        created["auth"]["client_token"].as_str().expect("a token").to_string()
    }

    /// Returns our program as a client of this server.
    pub fn client(&self) -> Bao {
        Bao::new(&self.address(), self.folder.path()).with_program(&tested_program()).token("root")
    }
}

impl Drop for DevServer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns the values for [`REQUESTS`]: a CA with its keys.
pub fn new_ca() -> Values {
    let key = rcgen::KeyPair::generate().expect("a key");
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.key_usages = vec![rcgen::KeyUsagePurpose::KeyCertSign, rcgen::KeyUsagePurpose::CrlSign];
    params.not_after = rcgen::date_time_ymd(2100, 1, 1);
    let certificate = params.self_signed(&key).expect("a certificate").pem();
    let texts =
        [("CERTIFICATE", certificate), ("PRIVATE_KEY", key.serialize_pem()), ("PUBLIC_KEY", key.public_key_pem())];
    texts.into_iter().map(|(name, text)| (name.to_string(), text.replace('\n', "\\n"))).collect()
}

/// Returns the values for [`REQUESTS`] and [`KEYS`]. `server` creates the transit key.
pub fn new_keys(server: &DevServer) -> Values {
    let mut values = new_ca();
    let file = server.folder.path().join("ssh");
    let status =
        Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-C", "ca", "-f"]).arg(&file).status();
    assert!(status.expect("ssh-keygen").success());
    for (name, file) in [("SSH_PUBLIC_KEY", file.with_extension("pub")), ("SSH_PRIVATE_KEY", file)] {
        values.insert(name.to_string(), std::fs::read_to_string(file).expect("a key").replace('\n', "\\n"));
    }
    let requests = r#"
        sys/mounts/maker {"type": "transit"}
        maker/keys/orders {"exportable": true, "allow_plaintext_backup": true}
        TRANSIT_BACKUP=/data/backup maker/backup/orders
        DELETE sys/mounts/maker"#;
    server.fill(requests, &mut values);
    values
}

/// Returns the requests that OpenBao serves: it has no built-in `ldap`, and takes audit devices only from its files.
pub fn for_openbao(requests: &str) -> String {
    requests
        .lines()
        .filter(|line| !line.contains("/ldap") && !line.starts_with("sys/audit/"))
        .collect::<Vec<_>>()
        .join("\n")
}

/// Returns the findings of a report in JSON, each as `KIND PATH FIELD...`. Checks the exit code, and that the command
/// has printed no value.
#[track_caller]
pub fn findings(output: &Output, code: i32) -> Vec<String> {
    assert_eq!(output.code, code, "{output}");
    assert!(!format!("{}{}", output.stdout, output.stderr).contains("hush"), "{output}");
    let report: Value = serde_json::from_str(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output}"));
    let line = |finding: &Value| {
        let fields = finding["fields"].as_array().into_iter().flatten();
        let words = [&finding["kind"], &finding["path"]].into_iter().chain(fields);
        words.filter_map(Value::as_str).collect::<Vec<_>>().join(" ")
    };
    report["findings"].as_array().expect("findings").iter().map(line).collect()
}

/// The reaction of a [`Proxy`] to a request.
pub enum Treatment {
    Pass,
    /// Answers with this status in place of the server.
    Refuse(u16),
    /// Answers with this body in place of the server.
    Answer(&'static str),
    /// Passes the request on, and replaces the answer by this status.
    LoseAnswer(u16),
}

/// Stands before a server, and serves one request at a time.
pub struct Proxy {
    pub address: String,
    /// Each request as `METHOD PATH`.
    pub requests: Arc<Mutex<Vec<String>>>,
}

impl Proxy {
    /// `treat` gets the method and the path of each request.
    pub fn start(server: &DevServer, mut treat: impl FnMut(&str, &str) -> Treatment + Send + 'static) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = format!("http://{}", listener.local_addr().expect("an address"));
        let requests = Arc::new(Mutex::new(Vec::new()));
        let (port, seen) = (server.port, Arc::clone(&requests));
        let streams = connections(listener);
        std::thread::spawn(move || {
            for mut stream in streams {
                let Some((method, path, token, body)) = read_request(&stream) else { continue };
                seen.lock().expect("the lock").push(format!("{method} {path}"));
                let pass = || call(port, &method, &path, &[("X-Vault-Token", &token)], &body).unwrap_or_default();
                let (status, body) = match treat(&method, &path) {
                    Treatment::Pass => {
                        let answer = pass();
                        (answer.status, answer.body)
                    }
                    Treatment::Refuse(status) => (status, br#"{"errors":[]}"#.to_vec()),
                    Treatment::Answer(body) => (200, body.as_bytes().to_vec()),
                    Treatment::LoseAnswer(status) => {
                        pass();
                        (status, br#"{"errors":[]}"#.to_vec())
                    }
                };
                let head = format!("HTTP/1.1 {status} \r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len());
                let _ = stream.write_all(&[head.as_bytes(), &body].concat());
            }
        });
        Proxy { address, requests }
    }

    /// Returns the requests that are no GET.
    pub fn writes(&self) -> Vec<String> {
        self.requests.lock().expect("the lock").iter().filter(|request| !request.starts_with("GET ")).cloned().collect()
    }
}

/// Returns the method, the path below `/v1/`, the token and the body.
fn read_request(stream: &TcpStream) -> Option<(String, String, String, Vec<u8>)> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let header = |name: &str| {
        let mut headers = head.iter().filter_map(|line| line.split_once(": "));
        headers.find(|(known, _)| known.eq_ignore_ascii_case(name)).map_or("", |(_, value)| value)
    };
    let mut body = vec![0; header("content-length").parse().unwrap_or(0)];
    reader.read_exact(&mut body).ok()?;
    let mut words = head.first()?.split(' ');
    let (method, path) = (words.next()?, words.next()?.strip_prefix("/v1/")?);
    Some((method.to_string(), path.to_string(), header("x-vault-token").to_string(), body))
}
