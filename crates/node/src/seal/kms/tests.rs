//! Tests the seals against simulated services that follow the vendors' documentation.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Full};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};

use super::*;
use holdfast_base::runtime::net::{NetworkSource, SocketFile};
use holdfast_base::runtime::{Listener, Network, Runtime, Stream};
use holdfast_base::secret::Secret;
use holdfast_base::sync::Mutex;
use holdfast_outbound::ConnectError;
use holdfast_outbound::testing::{FakeWebServer, make_response, redirect};
use holdfast_outbound::{Http, HttpOptions};

/// Answers a request. The arguments are method and URL, authorization, and body.
type Service = fn(&str, &str, &str) -> (u16, Value);

/// A network on which each name leads to one service. It stores the requests.
#[derive(Clone)]
struct FakeNetwork {
    service: Service,
    requests: Arc<Mutex<Vec<String>>>,
}

impl FakeNetwork {
    async fn respond(
        self,
        host: String,
        request: http::Request<hyper::body::Incoming>,
    ) -> io::Result<http::Response<Full<Bytes>>> {
        let line = format!("{} {host}{}", request.method(), request.uri());
        let authorization = request.headers().get(http::header::AUTHORIZATION);
        let authorization = authorization.and_then(|value| value.to_str().ok()).unwrap_or_default().to_string();
        let body = request.into_body().collect().await.map_err(io::Error::other)?.to_bytes();
        self.requests.lock().push(line.clone());
        let (status, answer) = (self.service)(&line, &authorization, &String::from_utf8_lossy(&body));
        let answer = match answer {
            Value::String(text) => text,
            answer => answer.to_string(),
        };
        let answer = http::Response::builder().status(status).body(Full::new(Bytes::from(answer)));
        answer.map_err(io::Error::other)
    }
}

impl NetworkSource for FakeNetwork {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Stream>> {
        let (client, server) = tokio::io::duplex(64 * 1024);
        let this = self.clone();
        // TLS would need a certificate for each name, so the service accepts plain text on port 443.
        let service = service_fn(move |request| this.clone().respond(address.clone(), request));
        tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(server), service));
        Box::pin(std::future::ready(Ok(Box::new(client) as Stream)))
    }

    fn listen(&self, _address: String) -> BoxFuture<'static, io::Result<Listener>> {
        Box::pin(std::future::ready(Err(io::ErrorKind::Unsupported.into())))
    }

    fn listen_unix(&self, _file: &SocketFile) -> io::Result<Listener> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn connect_unix(&self, path: &Path) -> BoxFuture<'static, io::Result<Stream>> {
        self.connect(path.display().to_string())
    }
}

fn fake_network(service: Service) -> (FakeNetwork, Runtime, Http) {
    let world = FakeNetwork { service, requests: Arc::default() };
    let runtime = Runtime { net: Network::new(world.clone()), ..Runtime::real() };
    let http = Http::new(runtime.clone(), HttpOptions::default());
    (world, runtime, http)
}

fn env(pairs: &[(&str, &str)]) -> Arc<BTreeMap<String, String>> {
    Arc::new(pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect())
}

fn run<F: Future>(future: F) -> F::Output {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(future)
}

const KEY: &[u8] = b"0123456789abcdef0123456789abcdef";

fn fake_azure(line: &str, authorization: &str, body: &str) -> (u16, Value) {
    if line == "POST login:80/t/oauth2/v2.0/token" {
        let expected =
            "grant_type=client_credentials&scope=http%3A%2F%2Fvault%2F.default&client_id=c&client_secret=s%26";
        assert_eq!(body, expected);
        return (200, json!({ "access_token": "bearer", "expires_in": 3599, "token_type": "Bearer" }));
    }
    assert_eq!(authorization, "Bearer bearer");
    let body: Value = serde_json::from_str(body).expect("JSON");
    assert_eq!(body["alg"], "RSA-OAEP-256");
    let value = body["value"].as_str().map(|value| URL_SAFE_NO_PAD.decode(value).expect("base64url")).expect("a value");
    let turned: Vec<u8> = value.iter().rev().copied().collect();
    match line {
        "POST vault:80/keys/k//wrapkey?api-version=7.4" | "POST vault:80/keys/k/v7/unwrapkey?api-version=7.4" => {
            (200, json!({ "kid": "https://vault/keys/k/v7", "value": URL_SAFE_NO_PAD.encode(turned) }))
        }
        _ => (403, json!({ "error": { "code": "Forbidden", "message": line } })),
    }
}

#[test]
fn azure_encrypts_with_the_newest_version_and_decrypts_with_the_original_one() {
    run(async {
        let (world, runtime, http) = fake_network(fake_azure);
        let options = |key: &str| AzureOptions {
            tenant_id: Some("t".into()),
            client_id: Some("c".into()),
            client_secret: Some(SecretSetting::Given("s&".into())),
            key_name: key.into(),
            resource: Some("http://vault".into()),
            ..AzureOptions::default()
        };
        let env = env(&[("AZURE_AUTHORITY_HOST", "http://login/")]);
        let open =
            |key| AzureKeyVault::new(runtime.clone(), http.clone(), http.clone(), options(key), Arc::clone(&env));
        let vault = open("k").expect("an environment");
        let wrapped = vault.wrap(KEY, "cluster").await.expect("wrapped");
        assert_eq!((wrapped.key_id.as_str(), wrapped.blob.len()), ("k/v7", KEY.len()));
        assert_eq!(vault.unwrap(&wrapped).await.expect("unwrapped").as_slice(), KEY);
        assert_eq!(world.requests.lock().len(), 3, "one token does for both");
        for (key_id, is_own) in [("k/v7", true), ("K/v1", true), ("other/v7", false), ("k/../other/v7", false)] {
            assert_eq!(vault.check_offered_key(key_id).await.is_ok(), is_own, "{key_id}");
        }
        let refused = open("other").expect("an environment").wrap(KEY, "").await.expect_err("no right");
        assert_eq!(refused.remedy, RetryClass::Person);
    });
}

fn fake_google(line: &str, authorization: &str, body: &str) -> (u16, Value) {
    if line.starts_with("GET metadata:80/computeMetadata/") {
        return (200, json!({ "access_token": "bearer", "expires_in": 3599, "token_type": "Bearer" }));
    }
    assert_eq!(authorization, "Bearer bearer");
    let body: Value = serde_json::from_str(body).expect("JSON");
    assert_eq!(body["additionalAuthenticatedData"], STANDARD.encode("cluster"));
    let key = "projects/p/locations/l/keyRings/r/cryptoKeys/k";
    let bytes = |name: &str| STANDARD.decode(body[name].as_str().expect("a text")).expect("base64");
    let crc = |bytes: &[u8]| crc32c::crc32c(bytes).to_string();
    if line == format!("POST kms:80/v1/{key}:encrypt") {
        let turned: Vec<u8> = bytes("plaintext").into_iter().rev().collect();
        let (name, ciphertext) = (format!("{key}/cryptoKeyVersions/3"), STANDARD.encode(&turned));
        return (
            200,
            json!({ "name": name, "ciphertext": ciphertext, "ciphertextCrc32c": crc(&turned), "verifiedPlaintextCrc32c": true }),
        );
    }
    assert_eq!(line, format!("POST kms:80/v1/{key}:decrypt"));
    let ciphertext = bytes("ciphertext");
    if ciphertext.is_empty() {
        return (
            400,
            json!({ "error": { "code": 400, "status": "FAILED_PRECONDITION", "message": "state is: DESTROY_SCHEDULED" } }),
        );
    }
    let turned: Vec<u8> = ciphertext.into_iter().rev().collect();
    (200, json!({ "plaintext": STANDARD.encode(&turned), "plaintextCrc32c": crc(&turned) }))
}

#[test]
fn answers_of_google_need_correct_checksums() {
    run(async {
        let (_, runtime, http) = fake_network(fake_google);
        let options = GoogleOptions {
            project: "p".into(),
            region: "l".into(),
            key_ring: "r".into(),
            crypto_key: "k".into(),
            endpoint: Some("http://kms".into()),
            ..GoogleOptions::default()
        };
        let kms = GoogleKms::new(runtime, http.clone(), http, options, env(&[("GCE_METADATA_HOST", "metadata")]));
        let wrapped = kms.wrap(KEY, "cluster").await.expect("wrapped");
        assert!(wrapped.key_id.ends_with("/cryptoKeyVersions/3"));
        assert_eq!(kms.unwrap(&wrapped).await.expect("unwrapped").as_slice(), KEY);
        let lost = kms.unwrap(&WrappedKey { blob: Bytes::new(), ..wrapped }).await.expect_err("it will be destroyed");
        assert!(lost.remedy == RetryClass::Person && lost.text.starts_with("THE KEY WILL BE DESTROYED"), "{lost}");
    });
}

#[test]
fn an_offered_key_of_another_google_project_is_refused() {
    fn version(project: &str) -> String {
        format!("projects/{project}/locations/l/keyRings/r/cryptoKeys/k/cryptoKeyVersions/1")
    }
    run(async {
        let (_, runtime, http) = fake_network(|line, authorization, body| {
            if !line.ends_with(":encrypt") {
                return fake_google(line, authorization, body);
            }
            let name = version("123");
            (200, json!({ "name": name, "ciphertext": "", "ciphertextCrc32c": "0", "verifiedPlaintextCrc32c": true }))
        });
        let options = GoogleOptions {
            project: "p".into(),
            region: "l".into(),
            key_ring: "r".into(),
            crypto_key: "k".into(),
            endpoint: Some("http://kms".into()),
            ..GoogleOptions::default()
        };
        let kms = GoogleKms::new(runtime, http.clone(), http, options, env(&[("GCE_METADATA_HOST", "metadata")]));
        for (project, is_own) in [("p", true), ("123", true), ("other", false)] {
            assert_eq!(kms.check_offered_key(&version(project)).await.is_ok(), is_own, "{project}");
        }
    });
}

#[test]
fn static_keys_are_read_by_length_and_can_be_rotated() {
    run(async {
        let entropy = Entropy::seeded_u64(1);
        let (a, b) = (Secret::from("ab".repeat(32).as_str()), Secret::from(format!("{}\n", "cd".repeat(32)).as_str()));
        let old = StaticKeys::new(("k1".into(), &a), None, entropy.clone()).expect("a key");
        let wrapped = old.wrap(KEY, "cluster").await.expect("wrapped");
        let new = StaticKeys::new(("k2".into(), &b), Some(("k1".into(), &a)), entropy.clone()).expect("keys");
        assert_eq!(new.unwrap(&wrapped).await.expect("unwrapped").as_slice(), KEY);
        assert_eq!(probe(&new, &entropy).await.as_deref(), Ok("k2"));
        let alone = StaticKeys::new(("k2".into(), &b), None, entropy.clone()).expect("a key");
        let unknown = alone.unwrap(&wrapped).await.expect_err("it is gone").to_string();
        assert!(unknown.starts_with("unknown key id for data: \"k1\""), "{unknown}");
        let other = WrappedKey { context: "another cluster".into(), ..wrapped.clone() };
        assert!(new.unwrap(&other).await.is_err());
        let truncated = WrappedKey { blob: wrapped.blob.slice(..20), ..wrapped };
        let damaged = new.unwrap(&truncated).await.expect_err("it is cut").to_string();
        assert!(damaged.contains("or the data is damaged"), "{damaged}");
        for (current, previous) in [("k1", &b), ("k2", &a)] {
            assert!(StaticKeys::new((current.into(), &a), Some(("k1".into(), previous)), entropy.clone()).is_err());
        }
        assert!(StaticKeys::new(("k".into(), &"short".into()), None, entropy).is_err());
    });
}

fn fake_transit(line: &str, _authorization: &str, body: &str) -> (u16, Value) {
    let body: Value = serde_json::from_str(body).expect("JSON");
    let text = |name: &str| body[name].as_str().unwrap_or_default().to_string();
    match line {
        "POST vault:80/v1/a/transit/encrypt/k" => {
            (200, json!({ "data": { "ciphertext": format!("vault:v2:{}", text("plaintext")) } }))
        }
        "POST vault:80/v1/a/transit/decrypt/k" | "POST vault:80/v1/a/transit/decrypt/old" => {
            let ciphertext = text("ciphertext");
            match ciphertext.strip_prefix("vault:v2:").filter(|plain| plain.len() == 44) {
                Some(plain) => (200, json!({ "data": { "plaintext": plain } })),
                None => (400, json!({ "errors": ["cipher: message authentication failed"] })),
            }
        }
        line if line.contains("/decrypt/") => (400, json!({ "errors": ["encryption key not found"] })),
        line => panic!("{line} would make a key"),
    }
}

#[test]
fn a_transit_key_must_exist_and_the_original_one_decrypts() {
    run(async {
        let (_, runtime, http) = fake_network(fake_transit);
        let open = |key: &str| {
            let options = TransitOptions {
                address: "http://vault/".into(),
                token: Some(SecretSetting::Given("t".into())),
                mount_path: "a/transit/".into(),
                key_name: key.into(),
                namespace: None,
                renews: false,
            };
            Transit::new(runtime.clone(), http.clone(), options)
        };
        let wrapped = open("k").wrap(KEY, "cluster").await.expect("wrapped");
        assert_eq!(wrapped.key_id, "a/transit/k:v2");
        for (key_id, is_own) in [("a/transit/k:v1", true), ("a/transit/kk:v1", false), ("b/transit/k:v1", false)] {
            assert_eq!(open("k").check_offered_key(key_id).await.is_ok(), is_own, "{key_id}");
        }
        assert_eq!(open("other").unwrap(&wrapped).await.expect("unwrapped").as_slice(), KEY);
        let old = WrappedKey { key_id: "a/transit/old:v1".into(), ..wrapped.clone() };
        assert_eq!(open("k").unwrap(&old).await.expect("unwrapped").as_slice(), KEY);
        let missing = open("kk").wrap(KEY, "cluster").await.expect_err("there is none");
        assert!(
            missing.remedy == RetryClass::Configuration && missing.text.contains("no key with this name"),
            "{missing}"
        );
        let truncated = WrappedKey { blob: wrapped.blob.slice(..20), ..wrapped };
        let damaged = open("k").unwrap(&truncated).await.expect_err("it is cut");
        assert!(
            damaged.remedy == RetryClass::Configuration
                && damaged.text.contains("not the one that encrypted the seal key"),
            "{damaged}"
        );
    });
}

/// A standby whose forwarding is turned off names the active node.
#[test]
fn a_transit_request_follows_a_standby_to_the_active_node() {
    run(async {
        let web = FakeWebServer::new(|asked| match asked.authority.as_str() {
            "standby:80" => redirect(307, &format!("http://active:8200{}", asked.line.trim_start_matches("POST "))),
            _ if asked.header("x-vault-token") == "t" => {
                make_response(400, json!({ "errors": ["encryption key not found"] }))
            }
            _ => make_response(403, json!({ "errors": ["permission denied"] })),
        });
        let options = TransitOptions {
            address: "http://standby".into(),
            token: Some(SecretSetting::Given("t".into())),
            mount_path: "transit".into(),
            key_name: "k".into(),
            namespace: None,
            renews: false,
        };
        let transit = Transit::new(web.runtime(), Http::new(web.runtime(), HttpOptions::default()), options);
        let missing = transit.wrap(KEY, "cluster").await.expect_err("there is none").text;
        assert!(missing.contains("no key with this name"), "{missing}");
    });
}

#[test]
fn the_name_of_a_key_cannot_change_the_request() {
    assert_eq!(check_path_segment("transit/unseal").ok(), Some("transit/unseal"));
    for name in ["auth/token/revoke-self?transit/unseal", "auth/token/revoke-self#/unseal"] {
        assert!(check_path_segment(name).is_err(), "{name}");
    }
}

#[tokio::test]
async fn only_a_tls_failure_blames_the_configuration() {
    let web = FakeWebServer::new(|_| make_response(200, ""));
    let tls = holdfast_outbound::TlsFiles { ca_cert_bytes: Some(b"no PEM".to_vec()), ..Default::default() };
    let http = Http::new(web.runtime(), HttpOptions { tls, ..HttpOptions::default() });
    assert_eq!(KmsError::from(http.fetch("https://kms").await.unwrap_err()).remedy, RetryClass::Configuration);
    for (error, class) in [
        (ConnectError::Unreachable("dial tcp x509.test:443: connect: connection refused".into()), RetryClass::Wait),
        (
            ConnectError::Certificate("tls: failed to verify certificate: x509: expired".into()),
            RetryClass::Configuration,
        ),
    ] {
        assert_eq!(KmsError::from(TransportError::from(error.clone())).remedy, class, "{error}");
    }
}

#[tokio::test]
async fn an_outage_does_not_prove_that_a_transit_key_exists() {
    let web = FakeWebServer::new(|_| make_response(502, "upstream: 500 Internal Server Error"));
    let options = TransitOptions {
        address: "http://vault".into(),
        token: Some(SecretSetting::Given("t".into())),
        mount_path: "transit".into(),
        key_name: "k".into(),
        namespace: None,
        renews: false,
    };
    let transit = Transit::new(web.runtime(), Http::new(web.runtime(), HttpOptions::default()), options);
    assert_eq!(transit.wrap(KEY, "cluster").await.unwrap_err().remedy, RetryClass::Wait);
    assert_eq!(web.take_requests().len(), 1, "an encryption would create a missing key");
}

#[tokio::test]
async fn a_transit_stanza_without_a_token_sends_none() {
    let web = FakeWebServer::new(|_| make_response(200, json!({ "data": { "plaintext": "AA==" } })));
    let options = TransitOptions {
        address: "http://proxy".into(),
        token: None,
        mount_path: "transit".into(),
        key_name: "k".into(),
        namespace: None,
        renews: true,
    };
    let transit = Transit::new(web.runtime(), Http::new(web.runtime(), HttpOptions::default()), options);
    assert_eq!(transit.tend().await, Ok(None));
    let wrapped = WrappedKey { key_id: "transit/k:v1".into(), context: String::new(), blob: "vault:v1:x".into() };
    transit.unwrap(&wrapped).await.unwrap();
    let tokens = web.take_requests().into_iter().map(|request| request.headers.contains_key("x-vault-token"));
    assert_eq!(tokens.collect::<Vec<_>>(), [false]);
}
