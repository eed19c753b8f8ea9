//! The logins `github`, `gcp` and `azure`, against stand-ins of their services on loopback.

mod azure;
mod azure_services;
mod gcp;
mod github;
mod google_services;
mod namespaces;
mod programs;

use std::sync::{Arc, Mutex, MutexGuard};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_backend::logical::Operation::{Read, Update};
use holdfast_backend::logical::{Auth, Error};
use holdfast_base::limits::Limits;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header};
use serde_json::{Value, json};

use super::mock_services::{ReceivedRequest, serve_with_headers};
use crate::support::LocalNode;

pub use github::differential_values;

/// A service with a state that a test can change.
struct StandIn<S> {
    url: String,
    shared: Arc<Mutex<Shared<S>>>,
}

struct Shared<S> {
    state: S,
    /// Method and target of each request.
    requests: Vec<String>,
    /// The answer to each request whose line contains the text.
    failure: Option<(&'static str, u16, Value)>,
    /// Answers to the next requests whose line contains the text. Each is used once.
    interruptions: Vec<(&'static str, Answer)>,
    /// Runs once, after a request whose line contains the text was carried out, and before its answer.
    before_answer: Option<(&'static str, Hook)>,
}

type Hook = Box<dyn FnOnce() + Send>;

/// Status, further headers, and body.
type Answer = (u16, String, String);

fn reply(status: u16, body: Value) -> Answer {
    (status, String::new(), body.to_string())
}

impl<S: Send + 'static> StandIn<S> {
    fn start(state: S, answer: fn(&mut S, &ReceivedRequest) -> Answer) -> StandIn<S> {
        let shared =
            Shared { state, requests: Vec::new(), failure: None, interruptions: Vec::new(), before_answer: None };
        let shared = Arc::new(Mutex::new(shared));
        let own = Arc::clone(&shared);
        let url = serve_with_headers(move |asked| {
            let mut shared = own.lock().expect("no panic");
            shared.requests.push(asked.line.clone());
            if let Some((_, answer)) = shared.interruptions.pop_if(|(text, _)| asked.line.contains(*text)) {
                return answer;
            }
            let answer = match shared.failure.clone().filter(|(text, _, _)| asked.line.contains(text)) {
                Some((_, status, body)) => reply(status, body),
                None => answer(&mut shared.state, asked),
            };
            if let Some((_, run)) = shared.before_answer.take_if(|(text, _)| asked.line.contains(*text)) {
                run();
            }
            answer
        });
        StandIn { url, shared }
    }

    fn lock(&self) -> MutexGuard<'_, Shared<S>> {
        self.shared.lock().expect("no panic")
    }

    fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.lock().requests)
    }

    fn fail(&self, text: &'static str, status: u16, body: Value) {
        self.lock().failure = Some((text, status, body));
    }
}

/// An RSA key of 2048 bits.
struct Key(rcgen::KeyPair);

impl Key {
    fn new() -> Key {
        Key(rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).expect("a key"))
    }

    fn sign(&self, id: &str, claims: &Value) -> String {
        let header = Header { kid: Some(id.into()), ..Header::new(Algorithm::RS256) };
        let key = EncodingKey::from_rsa_pem(self.0.serialize_pem().as_bytes()).expect("a key");
        jsonwebtoken::encode(&header, claims, &key).expect("a token")
    }

    fn verify(&self, token: &str) -> Option<Value> {
        let key = DecodingKey::from_rsa_pem(self.0.public_key_pem().as_bytes()).expect("a key");
        holdfast_backend::jws::verify(token, "RS256", &key).map(Value::Object)
    }

    fn key_set(&self, id: &str) -> Value {
        // In the DER of PKCS #1, the modulus follows two headers and a byte for the sign.
        let modulus = URL_SAFE_NO_PAD.encode(&self.0.public_key_raw()[9..265]);
        json!({ "keys": [{ "kty": "RSA", "use": "sig", "kid": id, "n": modulus, "e": "AQAB" }] })
    }

    fn certificate(&self) -> String {
        rcgen::CertificateParams::default().self_signed(&self.0).expect("a certificate").pem()
    }
}

/// Returns the time in seconds since 1970, `seconds` from now.
fn from_now(seconds: i64) -> i64 {
    std::time::UNIX_EPOCH.elapsed().expect("a time").as_secs() as i64 + seconds
}

/// Returns an object with the fields of another one.
fn with(mut object: Value, fields: Value) -> Value {
    object.as_object_mut().expect("an object").extend(fields.as_object().cloned().expect("an object"));
    object
}

/// Returns the tokens that claim the same without a valid signature: with no algorithm, and with a shared secret.
fn unsigned(id: &str, claims: &Value) -> [String; 2] {
    let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let header = Header { kid: Some(id.into()), ..Header::new(Algorithm::HS256) };
    let key = EncodingKey::from_secret(b"guessed").expect("a key");
    let shared = jsonwebtoken::encode(&header, claims, &key).expect("a token");
    [format!("{}.{}.", part(&json!({ "alg": "none", "kid": id })), part(claims)), shared]
}

/// A node with one auth method.
struct Mount {
    node: Arc<LocalNode>,
    kind: &'static str,
}

impl Mount {
    async fn start(kind: &'static str, variables: &[(&str, &str)], config: Value) -> Mount {
        let node = LocalNode::start_with_env(variables, Limits::PRODUCTION).await;
        node.write(&format!("sys/auth/{kind}"), json!({ "type": kind })).await;
        let mount = Mount { node, kind };
        mount.write("config", config).await;
        mount
    }

    async fn write(&self, path: &str, body: Value) -> Value {
        self.node.write(&format!("auth/{}/{path}", self.kind), body).await
    }

    async fn try_write(&self, path: &str, body: Value) -> Result<(), Error> {
        self.node.call(Update, &format!("auth/{}/{path}", self.kind), &self.node.root, body).await.map(drop)
    }

    async fn read(&self, path: &str) -> Value {
        json!(self.node.call(Read, path, &self.node.root, json!({})).await.expect("an answer").data)
    }

    async fn log_in(&self, body: Value) -> Result<Auth, Error> {
        let answer = self.node.call(Update, &format!("auth/{}/login", self.kind), "", body).await?;
        Ok(answer.auth.expect("a token"))
    }

    async fn renew(&self, auth: &Auth) -> Result<Auth, Error> {
        let answer = self.node.call(Update, "auth/token/renew-self", &auth.client_token, json!({})).await?;
        Ok(answer.auth.expect("a token"))
    }

    async fn alias(&self, auth: &Auth) -> Value {
        self.read(&format!("identity/entity/id/{}", auth.entity_id)).await["aliases"][0].take()
    }

    /// Gives a policy with the same name to the members of a group that the method reports.
    async fn add_group(&self, name: &str) {
        let group = self.node.write("identity/group", json!({ "type": "external", "policies": name })).await;
        let accessor = super::accessor(&self.node, self.kind).await;
        let alias = json!({ "name": name, "mount_accessor": accessor, "canonical_id": group["id"] });
        self.node.write("identity/group-alias", alias).await;
    }
}

/// Expects status 400 with this text.
#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, Error>, text: &str) {
    assert!(matches!(&result, Err(Error::Invalid(texts)) if texts[0].contains(text)), "expected {text:?}: {result:?}");
}

#[track_caller]
fn assert_unavailable<T: std::fmt::Debug>(result: Result<T, Error>) {
    assert!(matches!(result, Err(Error::Unavailable(_))), "{result:?}");
}
