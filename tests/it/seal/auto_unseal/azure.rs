//! Auto-unseal with Azure Key Vault, simulated by a service that checks requests and answers as Microsoft's
//! documentation describes.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use super::{all_open, failing_init, init, restart_all, started};
use crate::support::cloud::{MockRequest, MockState, serve};
use crate::support::ports::Ports;
use crate::support::{assert_contains_all, poll_until};

/// Answers requests for the vault and for the login service.
fn answer(desk: &MockState, own: &str, asked: &MockRequest) -> (u16, Value) {
    if asked.line == "POST /tenant/oauth2/v2.0/token" {
        let scope = format!("{own}/.default").replace(':', "%3A").replace('/', "%2F");
        let wanted = format!("grant_type=client_credentials&scope={scope}&client_id=app&client_secret=p%2Bw%3D%26");
        desk.check_request(asked.body == wanted, format!("a log-in by {}", asked.body));
        desk.check_request(asked.header("content-type") == "application/x-www-form-urlencoded", "no form");
        return match desk.failure() {
            Some((status, body)) if !body["error_description"].is_null() => (status, body),
            _ => (200, json!({ "access_token": "bearer", "expires_in": 3599, "token_type": "Bearer" })),
        };
    }
    desk.check_request(asked.header("authorization") == "Bearer bearer", format!("{} without a token", asked.line));
    if let Some(failure) = desk.failure() {
        return failure;
    }
    let body = asked.json();
    desk.check_request(body["alg"] == "RSA-OAEP-256", format!("{} by {}", asked.line, body["alg"]));
    let value = URL_SAFE_NO_PAD.decode(body["value"].as_str().unwrap_or_default()).unwrap_or_default();
    let turned: Vec<u8> = value.iter().map(|byte| byte ^ 0x5a).collect();
    match asked.line.as_str() {
        "POST /keys/unseal//wrapkey?api-version=7.4" => {
            // The limit of RSA-OAEP with SHA-256 and a key of 2048 bits.
            desk.check_request(value.len() <= 190, "too long for the key");
            desk.record_plaintext(&value);
        }
        "POST /keys/unseal/v7/unwrapkey?api-version=7.4" => {}
        line => desk.check_request(false, format!("no such call: {line}")),
    }
    (200, json!({ "kid": format!("{own}/keys/unseal/v7"), "value": URL_SAFE_NO_PAD.encode(turned) }))
}

/// The running simulated service.
pub struct Vault {
    /// Address of the vault and of the login service.
    pub own: String,
    /// The seal stanza for this vault.
    pub stanza: String,
    _ports: Ports,
}

pub fn start() -> (Vault, Arc<MockState>) {
    let mut ports = Ports::reserve();
    let port = ports.next();
    let (desk, own) = (Arc::new(MockState::default()), format!("http://127.0.0.1:{port}"));
    let (theirs, address) = (Arc::clone(&desk), own.clone());
    serve(port, move |asked| answer(&theirs, &address, asked));
    let stanza = format!(
        "seal \"azurekeyvault\" {{\n  tenant_id = \"tenant\"\n  client_id = \"app\"\n  client_secret = \"p+w=&\"\n  vault_name = \
         \"vault\"\n  key_name = \"unseal\"\n  resource = \"{own}\"\n}}"
    );
    (Vault { own, stanza, _ports: ports }, desk)
}

#[test]
fn the_vault_unseals_and_errors_name_the_remedy() {
    let (vault, desk) = start();
    let mut cluster = started(1, &vault.stanza, &[("AZURE_AUTHORITY_HOST", &vault.own)]);

    let refused = |code: &str, inner: &str| json!({ "error": { "code": code, "message": format!("of {inner}"), "innererror": { "code": inner } } });
    for (status, body, said) in [
        (401, refused("Unauthorized", "token"), &["400 ", "another tenant or cloud"][..]),
        (403, refused("Forbidden", "AccessDenied"), &["400 ", "Forbidden: of AccessDenied", "wrapKey and unwrapKey"]),
        (403, refused("Forbidden", "ForbiddenByFirewall"), &["400 ", "firewall must let this node in"]),
        (403, refused("Forbidden", "KeyDisabled"), &["400 ", "must be enabled and not expired"]),
        (404, refused("KeyNotFound", "none"), &["400 ", "KeyNotFound", "vault_name and key_name"]),
        (400, refused("BadParameter", "none"), &["400 ", "BadParameter", "the key must be an RSA key"]),
        (409, refused("Conflict", "none"), &["503 ", "Conflict"]),
        (429, refused("Throttled", "none"), &["503 ", "Throttled"]),
        (500, refused("InternalServerError", "none"), &["503 ", "InternalServerError"]),
        (503, json!("<html>"), &["503 ", "<html>"]),
    ] {
        desk.set_failure(Some((status, body)));
        assert_contains_all(&failing_init(&cluster.nodes[0]), said);
    }
    // The login fails. The node caches its token, so only a new process logs in.
    let secret = json!({
        "error": "invalid_client", "error_description": "AADSTS7000222: The provided client secret keys are expired."
    });
    desk.set_failure(Some((401, secret)));
    restart_all(&mut cluster);
    assert_contains_all(&failing_init(&cluster.nodes[0]), &["400 ", "application app", "AADSTS7000222"]);

    desk.set_failure(None);
    init(&mut cluster);
    restart_all(&mut cluster);
    all_open(&cluster);
    desk.set_failure(Some((403, refused("Forbidden", "KeyDisabled"))));
    restart_all(&mut cluster);
    let status = poll_until("the node reports why it is sealed", 30, || {
        let status = cluster.nodes[0].get("sys/seal-status", "").json();
        status["unseal_error"].is_string().then_some(status)
    });
    assert_eq!((&status["unseal_remedy"], &status["sealed"]), (&json!("person"), &json!(true)), "{status}");
    desk.assert_requests_valid();
}
