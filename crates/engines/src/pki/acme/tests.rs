use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::{Jwk, ThumbprintHash};
use jsonwebtoken::{Algorithm, EncodingKey};
use rcgen::{CertificateParams, KeyPair};
use serde_json::{Value, json};

use crate::pki::Pki;
use holdfast_backend::Effect;
use holdfast_backend::logical::Operation;
use holdfast_backend::testing::TestMount;

/// Returns a mount with ACME enabled.
fn mount(settings: Value) -> TestMount<Pki> {
    let mut mount = TestMount::new(Pki);
    let root = json!({ "common_name": "Root CA", "key_type": "ec", "ttl": "700h" });
    mount.update("root/generate/internal", root).expect("a root");
    mount
        .update("roles/web", json!({ "allowed_domains": "example.com", "allow_subdomains": true, "key_type": "ec" }))
        .expect("a role");
    mount.update("config/cluster", json!({ "path": "https://ca.example.com/v1/pki" })).expect("a path");
    mount
        .update("config/acme", json!({ "enabled": true, "default_directory_policy": "sign-verbatim" }))
        .expect("enabled");
    for wrong in [json!({ "challenge_excluded_ip_ranges": "x" }), json!({ "max_ttl": 0 })] {
        assert!(mount.update("config/acme", wrong.clone()).is_err(), "{wrong}");
    }
    mount.update("config/acme", settings).expect("settings");
    mount
}

/// A response as a client receives it.
struct ClientResponse {
    status: u16,
    headers: Vec<(&'static str, String)>,
    body: Value,
    text: String,
}

impl ClientResponse {
    fn header(&self, name: &str) -> String {
        self.headers.iter().find(|(known, _)| *known == name).map(|(_, value)| value.clone()).unwrap_or_default()
    }

    fn problem_type(&self) -> String {
        self.body["type"].as_str().unwrap_or_default().rsplit(':').next().unwrap_or_default().to_string()
    }

    fn url(&self, name: &str) -> String {
        self.body[name].as_str().expect("a URL").to_string()
    }
}

fn parse_response(effect: Effect) -> ClientResponse {
    let Effect::Answer(response) = effect else { panic!("not an answer: {effect:?}") };
    let raw = response.raw.expect("a body of its own");
    let body = serde_json::from_slice(&raw.body).unwrap_or_default();
    let text = String::from_utf8_lossy(&raw.body).into_owned();
    ClientResponse { status: raw.status, headers: response.headers, body, text }
}

/// A client with its own key.
struct Client {
    key: EncodingKey,
    jwk: Jwk,
    account: Option<String>,
    directory: &'static str,
}

const BASE: &str = "https://ca.example.com/v1/pki/";

impl Client {
    fn new(directory: &'static str) -> Client {
        let pair = KeyPair::generate().expect("a key");
        let key = EncodingKey::from_ec_der(&pair.serialize_der());
        let mut jwk = Jwk::from_encoding_key(&key, Algorithm::ES256).expect("a key");
        jwk.common.key_algorithm = None;
        Client { key, jwk, account: None, directory }
    }

    fn sign_request(&self, nonce: &str, url: &str, payload: &Value) -> Value {
        let encode = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let mut header = json!({ "alg": "ES256", "nonce": nonce, "url": url });
        match &self.account {
            Some(account) => header["kid"] = json!(account),
            None => header["jwk"] = json!(self.jwk),
        }
        let (protected, payload) = (encode(&header), if payload.is_null() { String::new() } else { encode(payload) });
        let text = format!("{protected}.{payload}");
        let signature = jsonwebtoken::crypto::sign(text.as_bytes(), &self.key, Algorithm::ES256).expect("a signature");
        json!({ "protected": protected, "payload": payload, "signature": signature })
    }

    fn post_for_effect(&self, mount: &mut TestMount<Pki>, url: &str, payload: Value) -> Effect {
        let nonce = mount.run_for_effect(Operation::Read, &format!("{}acme/new-nonce", self.directory), json!({}));
        let nonce = parse_response(nonce.expect("an answer")).header("Replay-Nonce");
        let body = self.sign_request(&nonce, url, &payload);
        mount
            .run_for_effect(Operation::Update, url.strip_prefix(BASE).expect("a URL of the mount"), body)
            .expect("an answer")
    }

    fn post(&self, mount: &mut TestMount<Pki>, url: &str, payload: Value) -> ClientResponse {
        parse_response(self.post_for_effect(mount, url, payload))
    }

    fn new_account(&mut self, mount: &mut TestMount<Pki>, payload: Value) -> ClientResponse {
        let made = self.post(mount, &format!("{BASE}{}acme/new-account", self.directory), payload);
        if made.status < 300 {
            self.account = Some(made.header("Location"));
        }
        made
    }

    fn order(&self, mount: &mut TestMount<Pki>, names: &[&str]) -> ClientResponse {
        let identifiers: Vec<Value> = names.iter().map(|name| json!({ "type": "dns", "value": name })).collect();
        let url = format!("{BASE}{}acme/new-order", self.directory);
        self.post(mount, &url, json!({ "identifiers": identifiers }))
    }

    /// Answers the first challenge of an order's first authorization. `told` is the outcome of the check.
    fn answer_first_challenge(
        &self,
        mount: &mut TestMount<Pki>,
        order: &ClientResponse,
        service_answer: Value,
    ) -> ClientResponse {
        let authorization = order.body["authorizations"][0].as_str().expect("a URL");
        let shown = self.post(mount, authorization, Value::Null);
        let challenge = shown.body["challenges"][0].clone();
        let url = challenge["url"].as_str().expect("a URL");
        let Effect::Ask(question) = self.post_for_effect(mount, url, json!({})) else { panic!("nobody is asked") };
        let thumbprint = self.jwk.thumbprint(ThumbprintHash::SHA256).expect("a key");
        assert_eq!(question["expected"], format!("{}.{thumbprint}", challenge["token"].as_str().expect("a token")));
        mount.external_reply = Some(service_answer);
        let answered = self.post(mount, url, json!({}));
        mount.external_reply = None;
        answered
    }
}

fn build_csr(names: &[&str]) -> Value {
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    let mut params = CertificateParams::new(names).expect("names");
    params.distinguished_name = rcgen::DistinguishedName::new();
    let request = params.serialize_request(&KeyPair::generate().expect("a key")).expect("a request");
    json!({ "csr": URL_SAFE_NO_PAD.encode(request.der()) })
}

#[test]
fn a_client_gets_a_certificate_for_proven_names() {
    let mut mount = mount(json!({}));
    let mut client = Client::new("");
    assert_eq!(
        client.new_account(&mut mount, json!({ "onlyReturnExisting": true })).problem_type(),
        "accountDoesNotExist"
    );
    assert_eq!(client.new_account(&mut mount, json!({ "contact": ["mailto:a@example.com"] })).status, 201);
    let order = client.order(&mut mount, &["a.example.com"]);
    assert_eq!((order.status, &order.body["status"]), (201, &json!("pending")));
    let finalize = order.url("finalize");
    assert_eq!(client.post(&mut mount, &finalize, build_csr(&["a.example.com"])).problem_type(), "orderNotReady");
    assert_eq!(client.answer_first_challenge(&mut mount, &order, json!({})).body["status"], "valid");
    assert_eq!(client.post(&mut mount, &order.header("Location"), Value::Null).body["status"], "ready");
    for names in [&["b.example.com"][..], &["a.example.com", "b.example.com"], &[]] {
        assert_eq!(client.post(&mut mount, &finalize, build_csr(names)).problem_type(), "badCSR", "{names:?}");
    }
    let done = client.post(&mut mount, &finalize, build_csr(&["a.example.com"]));
    assert_eq!(done.body["status"], "valid", "{}", done.text);
    let chain = client.post(&mut mount, &done.url("certificate"), Value::Null).text;
    let chain = pem::parse_many(chain).expect("PEM");
    assert_eq!(chain.len(), 2);

    // Another client can neither see the order nor revoke the certificate.
    let certificate = json!({ "certificate": URL_SAFE_NO_PAD.encode(chain[0].contents()) });
    let mut other = Client::new("");
    other.new_account(&mut mount, json!({}));
    assert_eq!(other.post(&mut mount, &order.header("Location"), Value::Null).problem_type(), "malformed");
    let revoke = format!("{BASE}acme/revoke-cert");
    assert_eq!(other.post(&mut mount, &revoke, certificate.clone()).problem_type(), "unauthorized");
    assert_eq!(client.post(&mut mount, &revoke, certificate.clone()).status, 200);
    assert_eq!(client.post(&mut mount, &revoke, certificate).problem_type(), "alreadyRevoked");

    // The account is kept until its certificate ends, and removed long after.
    let (mut checked, mut orders) = (Vec::new(), 0);
    let mut accounts = |days: u64| {
        mount.now = mount.now.plus(std::time::Duration::from_secs(days * 24 * 3600));
        let asked = json!({ "tidy_acme": true, "acme_account_safety_buffer": "72h" });
        mount.update("tidy", asked).expect("begun");
        while mount.tick().expect("a step") {}
        let status = mount.read("tidy-status", json!({})).expect("a status").data.expect("data");
        checked.push(status["total_acme_account_count"].as_u64().expect("a number"));
        orders += status["acme_orders_deleted_count"].as_u64().expect("a number");
        mount.keys().iter().filter(|key| key.starts_with("acme/accounts/")).count()
    };
    assert_eq!((accounts(5), accounts(60)), (1, 0));
    assert_eq!((checked, orders), (vec![2, 1], 1));
}

#[test]
fn a_failed_challenge_ends_the_order() {
    let mut mount = mount(json!({}));
    let mut client = Client::new("roles/web/");
    client.new_account(&mut mount, json!({}));
    assert_eq!(client.order(&mut mount, &["example.org"]).problem_type(), "rejectedIdentifier");
    let order = client.order(&mut mount, &["a.example.com"]);
    let failed = client.answer_first_challenge(&mut mount, &order, json!({ "failure": "nobody is there" }));
    assert_eq!(failed.body["status"], "invalid");
    assert!(failed.body["error"]["detail"].as_str().expect("a reason").contains("nobody is there"));
    assert_eq!(client.post(&mut mount, &order.header("Location"), Value::Null).body["status"], "invalid");
    // Only DNS can prove control of a wildcard.
    let wildcard = client.order(&mut mount, &["*.a.example.com"]);
    let shown = client.post(&mut mount, wildcard.body["authorizations"][0].as_str().expect("a URL"), Value::Null);
    assert_eq!(shown.body["challenges"].as_array().expect("a list").len(), 1);
    assert_eq!(shown.body["challenges"][0]["type"], "dns-01");
}

#[test]
fn requests_with_bad_signatures_are_refused() {
    let mut mount = mount(json!({}));
    let mut client = Client::new("");
    client.new_account(&mut mount, json!({}));
    let url = client.account.clone().expect("an account");
    let path = url.strip_prefix(BASE).expect("a URL of the mount").to_string();
    let nonce = |mount: &mut TestMount<Pki>| {
        parse_response(mount.run_for_effect(Operation::Read, "acme/new-nonce", json!({})).expect("an answer"))
            .header("Replay-Nonce")
    };
    let send = |mount: &mut TestMount<Pki>, body: Value| {
        parse_response(mount.run_for_effect(Operation::Update, &path, body).expect("an answer")).problem_type()
    };
    let once = nonce(&mut mount);
    let body = client.sign_request(&once, &url, &Value::Null);
    mount.request_id = "first".into();
    assert_eq!(send(&mut mount, body.clone()), "");
    mount.request_id = "second".into();
    assert_eq!(send(&mut mount, body), "badNonce");
    let fresh = nonce(&mut mount);
    assert_eq!(send(&mut mount, client.sign_request(&fresh, &format!("{url}x"), &Value::Null)), "unauthorized");
    let mut spoiled = client.sign_request(&fresh, &url, &Value::Null);
    spoiled["payload"] = json!("e30");
    assert_eq!(send(&mut mount, spoiled), "malformed");
    let mut stranger = Client::new("");
    stranger.account = client.account.clone();
    assert_eq!(send(&mut mount, stranger.sign_request(&fresh, &url, &Value::Null)), "malformed");
    assert_eq!(send(&mut mount, json!({})), "malformed");
    assert_eq!(send(&mut mount, client.sign_request(&fresh, &url, &json!({ "status": "deactivated" }))), "");
    let fresh = nonce(&mut mount);
    assert_eq!(send(&mut mount, client.sign_request(&fresh, &url, &Value::Null)), "unauthorized");
}

#[test]
fn accounts_need_a_binding_if_settings_require_it() {
    let mut mount = mount(json!({ "eab_policy": "Always-Required" }));
    let mut client = Client::new("");
    assert_eq!(client.new_account(&mut mount, json!({})).problem_type(), "externalAccountRequired");
    let secret = mount.update("acme/new-eab", json!({})).expect("a secret").data.expect("data");
    let url = format!("{BASE}acme/new-account");
    let bind = |client: &Client, key: &str| {
        let header = json!({ "alg": "HS256", "kid": secret["id"], "url": url });
        let protected = URL_SAFE_NO_PAD.encode(header.to_string());
        let payload = URL_SAFE_NO_PAD.encode(json!(client.jwk).to_string());
        let key = EncodingKey::from_secret(&URL_SAFE_NO_PAD.decode(key).expect("base64")).expect("a key");
        let text = format!("{protected}.{payload}");
        let signature = jsonwebtoken::crypto::sign(text.as_bytes(), &key, Algorithm::HS256).expect("a signature");
        json!({ "externalAccountBinding": { "protected": protected, "payload": payload, "signature": signature } })
    };
    let key = secret["key"].as_str().expect("text");
    let wrong = bind(&client, "AAAA");
    assert_eq!(client.new_account(&mut mount, wrong).problem_type(), "unauthorized");
    // A binding is valid for one key, and a secret for one account.
    let mut other = Client::new("");
    let bound = bind(&client, key);
    assert_eq!(other.new_account(&mut mount, bound.clone()).problem_type(), "malformed");
    assert_eq!(client.new_account(&mut mount, bound).status, 201);
    let again = bind(&other, key);
    assert_eq!(other.new_account(&mut mount, again).problem_type(), "unauthorized");
}

#[test]
fn imported_accounts_and_bindings_work() {
    for mut example in holdfast_backend::import::testing::Example::all(crate::EXAMPLES, "pki/") {
        example.set("config/cluster", "/path", json!(BASE.trim_end_matches('/')));
        let (mut mount, _) = example.import(Pki, &[]);
        let key = base64::engine::general_purpose::STANDARD.decode(example.facts["acme_key"].as_str().expect("a key"));
        let key = EncodingKey::from_ec_der(&key.expect("base64"));
        let jwk = Jwk::from_encoding_key(&key, Algorithm::ES256).expect("a key");
        let mut client = Client { key, jwk, account: None, directory: "" };
        let known = client.new_account(&mut mount, json!({ "onlyReturnExisting": true }));
        assert_eq!(
            known.header("Location"),
            format!("{BASE}{}", example.key_below("acme/accounts/").replace("accounts", "account"))
        );
        assert_eq!(client.order(&mut mount, &["a.test"]).status, 201);

        let binding = &example.facts["eab"];
        let stored = mount.stored_value(&format!("acme/bindings/{}", binding["id"].as_str().expect("an id")));
        let stored: Value = holdfast_backend::json::decode("", &stored.expect("a binding")).expect("JSON");
        assert_eq!((&stored["key"], &stored["directory"]), (&binding["key"], &json!("roles/web/acme")));
    }
}

#[test]
fn an_operator_reads_and_revokes_an_account() {
    let (mut mount, mut client) = (mount(json!({})), Client::new(""));
    client.new_account(&mut mount, json!({ "contact": ["mailto:ann@example.com"] }));
    let order = client.order(&mut mount, &["a.example.com"]);
    client.answer_first_challenge(&mut mount, &order, json!({}));
    let ids = mount.list("acme/mgmt/account/keyid", json!({})).expect("a list");
    let path = format!("acme/mgmt/account/keyid/{}", ids[0]);
    let read = |mount: &mut TestMount<Pki>| Value::Object(mount.read(&path, json!({})).unwrap().data.unwrap());
    let shown = read(&mut mount);
    assert_eq!((&shown["contacts"][0], &shown["directory"]), (&json!("mailto:ann@example.com"), &json!("acme/")));
    assert_eq!(shown["orders"][0]["identifiers"], json!(["a.example.com"]));
    client.post(&mut mount, &order.url("finalize"), build_csr(&["a.example.com"]));
    let serial = read(&mut mount)["orders"][0]["cert_serial_number"].clone();
    assert!(mount.list("certs", json!({})).expect("a list").iter().any(|issued| serial == *issued), "{serial}");

    mount.update(&path, json!({ "status": "revoked" })).expect("a revocation");
    assert_ne!(read(&mut mount)["revoked_time"], "");
    assert_eq!(client.order(&mut mount, &["a.example.com"]).problem_type(), "unauthorized");
    assert!(mount.update(&path, json!({ "status": "deactivated" })).is_err());
    mount.update(&path, json!({ "status": "valid" })).expect("a valid account");
    assert_eq!(client.order(&mut mount, &["a.example.com"]).status, 201);
    client.post(&mut mount, &client.account.clone().expect("an account"), json!({ "status": "deactivated" }));
    assert!(mount.update(&path, json!({ "status": "valid" })).unwrap_err().to_string().contains("final"));
}
