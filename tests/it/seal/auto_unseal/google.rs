//! Auto-unseal with Google Cloud KMS, simulated by a service that checks requests and answers as Google's documentation
//! describes.

use std::sync::Arc;

use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der};
use aws_lc_rs::rsa::{KeyPair, KeySize};
use aws_lc_rs::signature::{KeyPair as _, RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::{Value, json};

use super::{all_open, failing_init, init, restart_all, started};
use crate::support::assert_contains_all;
use crate::support::cloud::{MockRequest, MockState, serve};
use crate::support::ports::Ports;

const KEY: &str = "projects/prod/locations/global/keyRings/ring/cryptoKeys/unseal";
const ACCOUNT: &str = "unseal@prod.iam.gserviceaccount.com";

/// Whether the bearer token is signed with the account's key, for this service and for an hour at most.
fn is_signed(token: &str, public_key: &[u8]) -> bool {
    let [head, claims, signature] = token.split('.').collect::<Vec<_>>()[..] else { return false };
    let part = |text: &str| URL_SAFE_NO_PAD.decode(text).unwrap_or_default();
    let read = |text: &str| serde_json::from_slice::<Value>(&part(text)).unwrap_or_default();
    let signed = &token.as_bytes()[..head.len() + 1 + claims.len()];
    let key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, public_key);
    let (head, claims) = (read(head), read(claims));
    let time = |name: &str| claims[name].as_i64().unwrap_or_default();
    head == json!({ "alg": "RS256", "typ": "JWT", "kid": "key-1" })
        && claims["iss"] == ACCOUNT
        && claims["sub"] == ACCOUNT
        && claims["scope"] == "https://www.googleapis.com/auth/cloud-platform"
        && (1..=3600).contains(&(time("exp") - time("iat")))
        && key.verify(signed, &part(signature)).is_ok()
}

fn answer(desk: &MockState, public_key: &[u8], asked: &MockRequest) -> (u16, Value) {
    let token = asked.header("authorization").strip_prefix("Bearer ").unwrap_or_default();
    desk.check_request(is_signed(token, public_key), format!("a wrong token: {token}"));
    if let Some(failure) = desk.failure() {
        return failure;
    }
    let body = asked.json();
    let bytes = |name: &str| STANDARD.decode(body[name].as_str().unwrap_or_default()).unwrap_or_default();
    let sum = |bytes: &[u8]| json!(crc32c::crc32c(bytes).to_string());
    let bound = bytes("additionalAuthenticatedData");
    desk.check_request(body["additionalAuthenticatedDataCrc32c"] == sum(&bound), "a wrong checksum of the context");
    let turned = |bytes: &[u8]| bytes.iter().map(|byte| byte ^ 0x5a).collect::<Vec<u8>>();
    match asked.line.strip_prefix(&format!("POST /v1/{KEY}:")) {
        Some("encrypt") => {
            let plain = bytes("plaintext");
            desk.check_request(body["plaintextCrc32c"] == sum(&plain), "a wrong checksum of the key");
            desk.record_plaintext(&plain);
            let blob = turned(&[&crc32c::crc32c(&bound).to_be_bytes(), plain.as_slice()].concat());
            (
                200,
                json!({
                    "name": format!("{KEY}/cryptoKeyVersions/3"),
                    "ciphertext": STANDARD.encode(&blob),
                    "ciphertextCrc32c": sum(&blob),
                    "verifiedPlaintextCrc32c": true,
                    "verifiedAdditionalAuthenticatedDataCrc32c": true,
                    "protectionLevel": "SOFTWARE",
                }),
            )
        }
        Some("decrypt") => {
            let blob = turned(&bytes("ciphertext"));
            match blob.split_at_checked(4) {
                Some((sum_of_context, plain)) if sum_of_context == crc32c::crc32c(&bound).to_be_bytes() => (
                    200,
                    json!({ "plaintext": STANDARD.encode(plain), "plaintextCrc32c": sum(plain), "usedPrimary": true }),
                ),
                _ => refused(
                    400,
                    "INVALID_ARGUMENT",
                    "Decryption failed: verify that 'name' refers to the correct CryptoKey.",
                ),
            }
        }
        _ => {
            desk.check_request(false, format!("no such call: {}", asked.line));
            refused(404, "NOT_FOUND", "none")
        }
    }
}

fn refused(code: u16, status: &str, message: &str) -> (u16, Value) {
    (code, json!({ "error": { "code": code, "status": status, "message": message } }))
}

#[test]
fn the_kms_unseals_and_errors_name_the_remedy() {
    let (mut ports, folder) = (Ports::reserve(), tempfile::tempdir().expect("a folder"));
    let port = ports.next();
    let (desk, own) = (Arc::new(MockState::default()), format!("http://127.0.0.1:{port}"));
    let pair = KeyPair::generate(KeySize::Rsa2048).expect("a key");
    let private: Pkcs8V1Der<'_> = pair.as_der().expect("its encoding");
    let private =
        format!("-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n", STANDARD.encode(private.as_ref()));
    let credentials = folder.path().join("account.json");
    let account = json!({
        "type": "service_account", "project_id": "prod", "private_key_id": "key-1", "private_key": private, "client_email": ACCOUNT,
    });
    std::fs::write(&credentials, account.to_string()).expect("a file");
    let (theirs, public_key) = (Arc::clone(&desk), pair.public_key().as_ref().to_vec());
    serve(port, move |asked| answer(&theirs, &public_key, asked));
    let stanza = format!(
        "seal \"gcpckms\" {{\n  credentials = \"{}\"\n  project = \"prod\"\n  region = \"global\"\n  key_ring = \"ring\"\n  \
         crypto_key = \"unseal\"\n}}",
        credentials.display()
    );
    let mut cluster = started(1, &stanza, &[("GOOGLE_KMS_ENDPOINT", &own)]);

    let state = |state: &str| format!("{KEY}/cryptoKeyVersions/3 is not enabled, current state is: {state}.");
    for ((code, body), said) in [
        (
            refused(401, "UNAUTHENTICATED", "Request had invalid authentication credentials."),
            &["400 ", "UNAUTHENTICATED"][..],
        ),
        (
            refused(
                403,
                "PERMISSION_DENIED",
                "Permission 'cloudkms.cryptoKeyVersions.useToEncrypt' denied (or it may not exist).",
            ),
            &["400 ", "useToEncrypt", "roles/cloudkms.cryptoKeyEncrypterDecrypter", "cloud-platform"],
        ),
        (refused(404, "NOT_FOUND", "KeyRing not found."), &["400 ", "project, region, key_ring and crypto_key"]),
        (
            refused(400, "INVALID_ARGUMENT", "Decryption failed"),
            &["400 ", "the seal key was encrypted with another key, or is damaged"],
        ),
        (refused(400, "FAILED_PRECONDITION", &state("DISABLED")), &["400 ", "enable the version"]),
        (refused(400, "FAILED_PRECONDITION", &state("DESTROY_SCHEDULED")), &["400 ", "THE KEY WILL BE DESTROYED"]),
        (refused(429, "RESOURCE_EXHAUSTED", "Quota exceeded"), &["503 ", "RESOURCE_EXHAUSTED"]),
        (refused(503, "UNAVAILABLE", "later"), &["503 ", "UNAVAILABLE"]),
        (refused(500, "INTERNAL", "no"), &["503 ", "INTERNAL"]),
        ((502, json!("<html>")), &["503 ", "<html>"]),
        ((200, json!({ "name": KEY, "ciphertext": "AAAA", "ciphertextCrc32c": "1" })), &["503 ", "damaged in transit"]),
    ] {
        desk.set_failure(Some((code, body)));
        assert_contains_all(&failing_init(&cluster.nodes[0]), said);
    }

    desk.set_failure(None);
    init(&mut cluster);
    restart_all(&mut cluster);
    all_open(&cluster);
    desk.assert_requests_valid();
}
