//! Simulated key services: `moto` for AWS KMS, OpenBao's transit engine, and services of our own that answer as the
//! vendors' documentation says. All are on loopback. Nodes that use them get explicit credentials, so that they never
//! ask the machine's metadata service.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::http::send_raw;
use super::listener::connections;
use super::ports::Ports;
use super::programs::find;
use super::{HttpResponse, bao, poll_until};

struct Program(Child);

impl Program {
    /// Fails if the program has ended: then another program answers on its port.
    #[track_caller]
    fn assert_running(&mut self) {
        let ended = self.0.try_wait().expect("a child");
        assert!(ended.is_none(), "it ended with {ended:?}: is its port taken?");
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Forwards connections. While it is cut, it refuses connections, like a host whose service is down.
pub struct Relay {
    port: u16,
    to: u16,
    listening: Arc<AtomicBool>,
    open: Arc<Mutex<Vec<TcpStream>>>,
}

impl Relay {
    /// Starts a relay from one port to another.
    pub fn start(port: u16, to: u16) -> Relay {
        let relay = Relay { port, to, listening: Arc::default(), open: Arc::default() };
        relay.reconnect();
        relay
    }

    pub fn address(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Refuses new connections and ends the present ones.
    pub fn cut(&self) {
        self.listening.store(false, Ordering::SeqCst);
        // This connection wakes the listener, which then notices the change.
        drop(TcpStream::connect(("127.0.0.1", self.port)));
        poll_until("the port is closed", 10, || TcpStream::connect(("127.0.0.1", self.port)).is_err().then_some(()));
        for stream in self.open.lock().expect("no panic").drain(..) {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// Forwards connections again.
    pub fn reconnect(&self) {
        let listener = poll_until("the port is free", 10, || TcpListener::bind(("127.0.0.1", self.port)).ok());
        self.listening.store(true, Ordering::SeqCst);
        let (to, listening, open) = (self.to, Arc::clone(&self.listening), Arc::clone(&self.open));
        std::thread::spawn(move || {
            for client in listener.incoming() {
                if !listening.load(Ordering::SeqCst) {
                    return;
                }
                let (Ok(client), Ok(server)) = (client, TcpStream::connect(("127.0.0.1", to))) else { continue };
                let twins = [(&client, &server), (&server, &client)].map(|(a, b)| (a.try_clone(), b.try_clone()));
                for (from, into) in twins {
                    let (Ok(mut from), Ok(mut into)) = (from, into) else { continue };
                    std::thread::spawn(move || {
                        let _ = std::io::copy(&mut from, &mut into);
                        let _ = into.shutdown(Shutdown::Write);
                    });
                }
                open.lock().expect("no panic").extend([client, server]);
            }
        });
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.listening.store(false, Ordering::SeqCst);
        drop(TcpStream::connect(("127.0.0.1", self.port)));
    }
}

/// `moto` as AWS KMS, S3, IAM and STS. By default it checks no signatures and keeps all data in memory.
pub struct Moto {
    pub port: u16,
    _process: Program,
}

impl Moto {
    pub fn start(port: u16, folder: &Path) -> Moto {
        let output = File::create(folder.join("moto")).expect("a file");
        let mut command = Command::new(find("moto_server").expect("`moto` is installed"));
        command.args(["-H", "127.0.0.1", "-p", &port.to_string()]).stdin(Stdio::null());
        command.env_clear().env("PATH", "/usr/bin:/bin").env("HOME", folder).env("AWS_EC2_METADATA_DISABLED", "true");
        command.stdout(output.try_clone().expect("a file")).stderr(output);
        let mut process = Program(command.spawn().expect("`moto` is there: run `ci/setup --tests`"));
        poll_until("moto answers", 60, || {
            process.assert_running();
            TcpStream::connect(("127.0.0.1", port)).ok().map(drop)
        });
        Moto { port, _process: process }
    }

    /// Sends a KMS request, as AWS clients do.
    #[track_caller]
    pub fn call(&self, operation: &str, body: &Value) -> Value {
        let body = body.to_string();
        let scope = "Credential=test/20260101/eu-west-1/kms/aws4_request";
        let head = format!(
            "POST / HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\nContent-Type: application/x-amz-json-1.1\r\n\
             X-Amz-Target: TrentService.{operation}\r\nAuthorization: AWS4-HMAC-SHA256 {scope}, SignedHeaders=host, \
             Signature=0\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        send_raw(self.port, &[head.as_bytes(), body.as_bytes()].concat()).expect("an answer").ok()
    }

    /// Sends a request to its S3. `target` is `/bucket/name?query`.
    #[track_caller]
    pub fn call_s3(&self, method: &str, target: &str) -> HttpResponse {
        self.send_s3(method, target, &[])
    }

    #[track_caller]
    pub fn send_s3(&self, method: &str, target: &str, body: &[u8]) -> HttpResponse {
        let scope = "Credential=test/20260101/us-east-1/s3/aws4_request";
        let head = format!(
            "{method} {target} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {}\r\nConnection: close\r\nAuthorization: \
             AWS4-HMAC-SHA256 {scope}, SignedHeaders=host, Signature=0\r\n\r\n",
            body.len()
        );
        send_raw(self.port, &[head.as_bytes(), body].concat()).expect("an answer")
    }

    /// Sends a request to its EC2 in `eu-west-1`, and returns the XML of the answer.
    #[track_caller]
    pub fn call_ec2(&self, form: &str) -> String {
        let (form, scope) =
            (format!("{form}&Version=2016-11-15"), "Credential=test/20260101/eu-west-1/ec2/aws4_request");
        let request = format!(
            "POST / HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\nContent-Type: application/x-www-form-urlencoded\r\n\
             Authorization: AWS4-HMAC-SHA256 {scope}, SignedHeaders=host, Signature=0\r\nContent-Length: {}\r\n\r\n{form}",
            form.len()
        );
        let answer = send_raw(self.port, request.as_bytes()).expect("an answer");
        assert_eq!(answer.status, 200, "{}", answer.status_and_body());
        String::from_utf8_lossy(&answer.body).into_owned()
    }

    /// Creates a key and returns its ARN.
    pub fn create_key(&self) -> String {
        let made = self.call("CreateKey", &json!({}));
        made["KeyMetadata"]["Arn"].as_str().expect("an ARN").to_string()
    }
}

/// An OpenBao server in development mode with the transit engine.
pub struct TransitServer {
    pub port: u16,
    /// The root token, which no other server accepts.
    pub root: String,
    process: Program,
}

impl TransitServer {
    pub fn start(ports: &mut Ports, folder: &Path) -> TransitServer {
        // The next port is the server's cluster port.
        let (port, _) = (ports.next(), ports.next());
        let output = File::create(folder.join("transit-server")).expect("a file");
        let mut command = Command::new(bao::binary());
        command.env_clear().env("PATH", "/usr/bin:/bin").env("HOME", folder).current_dir(folder).stdin(Stdio::null());
        let root = format!("root-of-{port}-{}", std::process::id());
        command.args(["server", "-dev", "-dev-no-store-token", &format!("-dev-root-token-id={root}")]);
        command.arg(format!("-dev-listen-address=127.0.0.1:{port}"));
        command.stdout(output.try_clone().expect("a file")).stderr(output);
        let mut server = TransitServer { port, root, process: Program(command.spawn().expect("the peer starts")) };
        let mount = json!({ "type": "transit" });
        poll_until("the peer serves", 60, || {
            server.process.assert_running();
            (server.call("POST", "sys/mounts/transit", &mount).status == 204).then_some(())
        });
        server
    }

    /// Sends a request with the root token. Returns an answer with status 0 if there is none.
    pub fn call(&self, method: &str, path: &str, body: &Value) -> HttpResponse {
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        super::call(self.port, method, path, &[("X-Vault-Token", &self.root)], &body).unwrap_or_default()
    }

    /// Creates a token that allows only what a seal needs for a key.
    pub fn create_seal_token(&self, key: &str) -> String {
        let rules = ["encrypt", "decrypt"]
            .map(|verb| format!("path \"transit/{verb}/{key}\" {{ capabilities = [\"update\"] }}\n"));
        self.call("PUT", "sys/policies/acl/unseal", &json!({ "policy": rules.concat() })).ok();
        let wish = json!({ "policies": ["unseal"], "period": "24h", "no_parent": true });
        let made = self.call("POST", "auth/token/create", &wish).ok();
        made["auth"]["client_token"].as_str().expect("a token").to_string()
    }
}

/// A request to a simulated service.
#[derive(Clone, Debug)]
pub struct MockRequest {
    /// Method, path and query.
    pub line: String,
    pub headers: Vec<(String, String)>,
    pub body: String,
}

impl MockRequest {
    /// Returns a header by its lower-case name, or an empty text if it is missing.
    pub fn header(&self, name: &str) -> &str {
        self.headers.iter().find(|(known, _)| known == name).map_or("", |(_, value)| value)
    }

    /// Returns the body as JSON, or null if it is no JSON.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }
}

/// Starts a service that answers each request with this function, and ends with the test.
pub fn serve(port: u16, answer: impl Fn(&MockRequest) -> (u16, Value) + Send + Sync + 'static) {
    let listener = TcpListener::bind(("127.0.0.1", port)).expect("a free port");
    let answer = Arc::new(answer);
    let streams = connections(listener);
    std::thread::spawn(move || {
        for stream in streams {
            let answer = Arc::clone(&answer);
            std::thread::spawn(move || {
                let Some(asked) = read_request(&stream) else { return };
                let (status, body) = answer(&asked);
                let body = body.to_string();
                let length = body.len();
                let head = format!(
                    "HTTP/1.1 {status} x\r\nContent-Type: application/json\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n"
                );
                let _ = (&stream).write_all(&[head.as_bytes(), body.as_bytes()].concat());
            });
        }
    });
}

pub(super) fn read_request(stream: &TcpStream) -> Option<MockRequest> {
    let (request, body) = read_binary_request(stream)?;
    Some(MockRequest { body: String::from_utf8(body).ok()?, ..request })
}

/// Returns a request without its body, and the body.
pub(super) fn read_binary_request(stream: &TcpStream) -> Option<(MockRequest, Vec<u8>)> {
    let mut reader = BufReader::new(stream);
    let mut line = String::new();
    reader.read_line(&mut line).ok()?;
    let line = line.strip_suffix(" HTTP/1.1\r\n")?.to_string();
    let mut headers = Vec::new();
    loop {
        let mut header = String::new();
        reader.read_line(&mut header).ok()?;
        match header.trim_end().split_once(':') {
            Some((name, value)) => headers.push((name.to_ascii_lowercase(), value.trim().to_string())),
            None => break,
        }
    }
    let length = headers.iter().find(|(name, _)| name == "content-length").and_then(|(_, value)| value.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body).ok()?;
    Some((MockRequest { line, headers, body: String::new() }, body))
}

/// Data that a test shares with its simulated service: a failure to return next, and the errors that the service found
/// in requests.
#[derive(Default)]
pub struct MockState {
    failure: Mutex<Option<(u16, Value)>>,
    request_errors: Mutex<Vec<String>>,
    plaintexts: Mutex<Vec<Vec<u8>>>,
}

impl MockState {
    /// Answers each request with this failure from now on. `None` ends the failure.
    pub fn set_failure(&self, failure: Option<(u16, Value)>) {
        *self.failure.lock().expect("no panic") = failure;
    }

    /// Returns the failure to answer with.
    pub fn failure(&self) -> Option<(u16, Value)> {
        self.failure.lock().expect("no panic").clone()
    }

    /// Notes an error in a request that the vendor's documentation does not allow, unless `is_right`.
    pub fn check_request(&self, is_right: bool, what: impl Into<String>) {
        if !is_right {
            self.request_errors.lock().expect("no panic").push(what.into());
        }
    }

    /// Keeps a plain text that the service was asked to wrap.
    pub fn record_plaintext(&self, plain: &[u8]) {
        self.plaintexts.lock().expect("no panic").push(plain.to_vec());
    }

    /// Returns all plain texts that the service was asked to wrap.
    pub fn plaintexts(&self) -> Vec<Vec<u8>> {
        self.plaintexts.lock().expect("no panic").clone()
    }

    /// Checks that every request was as documented.
    #[track_caller]
    pub fn assert_requests_valid(&self) {
        let wrong = self.request_errors.lock().expect("no panic");
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }
}
