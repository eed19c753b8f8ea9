use serde_json::{Value, json};

use super::*;
use holdfast_backend::logical::{Error, Operation};
use holdfast_backend::testing::TestMount;

/// "plain text" and "my context" in base64.
const TEXT: &str = "cGxhaW4gdGV4dA==";
const CONTEXT: &str = "bXkgY29udGV4dA==";

fn mount() -> TestMount<Transit> {
    TestMount::new(Transit)
}

fn response_data(result: Result<Response>) -> Value {
    Value::Object(result.expect("an answer").data.expect("data"))
}

fn error_message(result: Result<Response>) -> String {
    result.expect_err("an error").to_string()
}

#[test]
fn every_cipher_decrypts_its_text_and_refuses_changed_ones() {
    let mut mount = mount();
    for kind in ["aes128-gcm96", "aes256-gcm96", "chacha20-poly1305", "xchacha20-poly1305"] {
        for (derived, convergent) in [(false, false), (true, false), (true, true)] {
            let name = format!("{kind}-{derived}-{convergent}");
            let settings = json!({ "type": kind, "derived": derived, "convergent_encryption": convergent });
            response_data(mount.update(&format!("keys/{name}"), settings));
            let body = json!({ "plaintext": TEXT, "context": CONTEXT, "associated_data": "YWFk" });
            let mut encrypt =
                || response_data(mount.update(&format!("encrypt/{name}"), body.clone()))["ciphertext"].clone();
            let (first, second) = (encrypt(), encrypt());
            assert_eq!(first == second, convergent, "{name}");
            let other = json!({ "plaintext": TEXT, "context": CONTEXT, "associated_data": "YWFl" });
            let other = response_data(mount.update(&format!("encrypt/{name}"), other))["ciphertext"].take();
            assert_ne!(first.as_str().unwrap()[..25], other.as_str().unwrap()[..25], "the nonces of {name}");
            let mut open = |ciphertext: &Value, context: &str, associated: &str| {
                let body = json!({ "ciphertext": ciphertext, "context": context, "associated_data": associated });
                mount.update(&format!("decrypt/{name}"), body)
            };
            assert_eq!(response_data(open(&first, CONTEXT, "YWFk"))["plaintext"], TEXT);
            assert_eq!(error_message(open(&first, CONTEXT, "")), "cipher: message authentication failed");
            assert_eq!(open(&first, "b3RoZXI=", "YWFk").is_err(), derived);
            let text = first.as_str().expect("text");
            let (front, _) = text.split_at(text.len() - 8);
            assert_eq!(
                error_message(open(&json!(format!("{front}AAAAAAAA")), CONTEXT, "YWFk")),
                "cipher: message authentication failed"
            );
        }
    }
}

/// Texts that OpenBao 2.7.2 encrypted and signed, with keys that it then exported.
#[test]
fn reads_texts_of_the_peer() {
    let mut mount = mount();
    let version = |key: &str, convergent| {
        json!({
            "key": key, "hmac_key": "KltaWsfdzAG+HO2rMcKS4eGFquJgEEHW36ZBJ7jsr80=", "time": "2026-12-18T04:48:58.936778958Z",
            "convergent_version": convergent, "certificate_chain": null,
        })
    };
    let mut restore = |name: &str, kind: u64, key: &str, convergent: bool| {
        let policy = json!({
            "name": name, "type": kind, "keys": { "1": version(key, if convergent { 3 } else { 0 }) },
            "derived": true, "kdf": 1, "convergent_encryption": convergent, "latest_version": 1, "min_decryption_version": 1,
        });
        let backup = base64::Engine::encode(
            &base64::engine::general_purpose::STANDARD,
            json!({ "policy": policy, "archived_keys": { "keys": [] } }).to_string(),
        );
        assert!(mount.update("restore", json!({ "backup": backup })).expect("an answer").data.is_none());
    };
    let ciphers = [
        (8, "H/GwJVnRoHgnkkZn9hZ/tw==", false, "EdCKLJQeqO5wTr6IpGCbffj2tnfqSx1uCHTwFpdvL8L2VDqxdHc="),
        (8, "NzaF23jAxf0dVq0LM6QqZQ==", true, "tUH7YsFRyA+d+ItHuNqhst9m3fv4qFeJqoPdzLYx56w4aqJaq00="),
        (
            0,
            "yoR3btXQ7tDAvMXagAfrN1PV1Tk317AZC4bXEseDZ6o=",
            true,
            "P7ZxkXnCwojfoASy40KMd+Cve5t2mPB3YCDnLq9BobT/Z9wERTQ=",
        ),
        (
            5,
            "qvDrvJZAlxF2AQSU0aTV1j0fcQd3ykaQuyZsrWNG1p8=",
            true,
            "l+dbskYN3kANSEtjl6waib39DyttjVa36q2f5LJOYqCS8mgvnNU=",
        ),
        (
            11,
            "2zAcVVHmGKuvu8XgSgzkju9NFqlsTZHR9Dp07uRJ02A=",
            true,
            "nSJWgyjHBPEov6rPjD1tY6uVSZtdTymwc3IUdoWmmsHYLOH41mbE7ndx4rqObfAOI0M=",
        ),
    ];
    for (at, (kind, key, convergent, _)) in ciphers.iter().enumerate() {
        restore(&format!("k{at}"), *kind, key, *convergent);
    }
    restore("ed", 2, "a+TVjqbcEtSqks4XGIhlI7Y3Em2vYZ2m5cHoWAXeFjSGAM8yHNVdZDUrNSDjTtRFeLyj3JD0HpcISQpNGhNoWA==", false);
    for (at, (_, _, convergent, sealed)) in ciphers.iter().enumerate() {
        let ciphertext = format!("vault:v1:{sealed}");
        let body = json!({ "ciphertext": ciphertext, "context": CONTEXT, "associated_data": "YWFk" });
        assert_eq!(response_data(mount.update(&format!("decrypt/k{at}"), body))["plaintext"], TEXT, "{at}");
        let body = json!({ "plaintext": TEXT, "context": CONTEXT, "associated_data": "YWFk" });
        if *convergent {
            assert!(error_message(mount.update(&format!("encrypt/k{at}"), body.clone())).contains("rotate the key"));
            let plain = json!({ "plaintext": TEXT, "context": CONTEXT });
            let again = response_data(mount.update(&format!("encrypt/k{at}"), plain))["ciphertext"].take();
            assert_eq!(again.as_str().unwrap()[..25], ciphertext[..25], "the peer's nonce of {at}");
            mount.update(&format!("keys/k{at}/rotate"), json!({})).unwrap();
        }
        assert_ne!(response_data(mount.update(&format!("encrypt/k{at}"), body))["ciphertext"], ciphertext.as_str());
    }
    let signed = response_data(mount.update("sign/ed", json!({ "input": TEXT, "context": CONTEXT })));
    assert_eq!(signed["public_key"], "FMPHyQpP9MSwYkgdmL1RN2IrZkaNx/RWwzTE4J0s34M=");
    let signature = "vault:v1:yHvzpBeSCIW3eM6wpJrMaUBMNzY/Wn5mBbaHvVzVDYjUhiw+kIyxYur8CCa5fQXl3rc3X50YVbwIiPwsxhB2Aw==";
    assert_eq!(signed["signature"], signature);
}

#[test]
fn signatures_of_every_form_are_verified() {
    let mut mount = mount();
    for (kind, forms) in [
        ("ed25519", vec![json!({}), json!({ "marshaling_algorithm": "jws" })]),
        ("ecdsa-p256", vec![json!({}), json!({ "marshaling_algorithm": "jws", "hash_algorithm": "sha3-512" })]),
        ("ecdsa-p384", vec![json!({ "hash_algorithm": "sha1" }), json!({ "marshaling_algorithm": "jws" })]),
        ("ecdsa-p521", vec![json!({ "hash_algorithm": "sha2-512" }), json!({ "marshaling_algorithm": "jws" })]),
        (
            "rsa-2048",
            vec![
                json!({}),
                json!({ "salt_length": "hash", "hash_algorithm": "sha2-512" }),
                json!({ "salt_length": -1, "hash_algorithm": "sha2-256" }),
                json!({ "salt_length": 7, "hash_algorithm": "sha2-384" }),
                json!({ "signature_algorithm": "pkcs1v15" }),
            ],
        ),
    ] {
        response_data(mount.update(&format!("keys/{kind}"), json!({ "type": kind })));
        for mut form in forms {
            form["input"] = json!(TEXT);
            let signature = response_data(mount.update(&format!("sign/{kind}"), form.clone()))["signature"].clone();
            form["signature"] = signature;
            assert_eq!(
                response_data(mount.update(&format!("verify/{kind}"), form.clone()))["valid"],
                true,
                "{kind} {form}"
            );
            form["input"] = json!("b3RoZXI=");
            assert_eq!(
                response_data(mount.update(&format!("verify/{kind}"), form.clone()))["valid"],
                false,
                "{kind} {form}"
            );
        }
    }
    // A signature with the usual shorter salt is valid without a given length.
    let signed = response_data(mount.update("sign/rsa-2048", json!({ "input": TEXT, "salt_length": "hash" })));
    let body = json!({ "input": TEXT, "signature": signed["signature"] });
    assert_eq!(response_data(mount.update("verify/rsa-2048", body))["valid"], true);
    // -1 stands for the length of the hash.
    let signed = response_data(mount.update("sign/rsa-2048", json!({ "input": TEXT, "salt_length": "-1" })));
    let body = json!({ "input": TEXT, "signature": signed["signature"], "salt_length": "hash" });
    assert_eq!(response_data(mount.update("verify/rsa-2048", body))["valid"], true);
    let wrong = json!({ "input": TEXT, "salt_length": 500 });
    assert_eq!(error_message(mount.update("sign/rsa-2048", wrong)), "requested salt length 500 is invalid");
    assert!(error_message(mount.update("sign/rsa-2048/sha1", json!({ "input": TEXT }))).contains("sha2-256"));
    let body = json!({ "input": TEXT, "signature": "vault:v1:eHg=" });
    assert_eq!(error_message(mount.update("verify/ecdsa-p256", body)), "supplied signature is invalid");
}

#[test]
fn versions_are_added_and_removed() {
    let mut mount = mount();
    let encrypt = |mount: &mut TestMount<Transit>, body: Value| mount.update("encrypt/k", body);
    let first = response_data(encrypt(&mut mount, json!({ "plaintext": TEXT })));
    assert_eq!(first["key_version"], 1);
    for latest in 2..=3 {
        assert_eq!(response_data(mount.update("keys/k/rotate", json!({})))["latest_version"], latest);
    }
    let second = response_data(mount.update("rewrap/k", json!({ "ciphertext": first["ciphertext"] })));
    assert!(second["ciphertext"].as_str().expect("text").starts_with("vault:v3:"));
    assert_eq!(response_data(encrypt(&mut mount, json!({ "plaintext": TEXT, "key_version": 2 })))["key_version"], 2);
    assert!(
        error_message(encrypt(&mut mount, json!({ "plaintext": TEXT, "key_version": 4 })))
            .contains("higher than the latest")
    );
    response_data(mount.update("keys/k/config", json!({ "min_decryption_version": 3, "min_encryption_version": 3 })));
    assert!(error_message(mount.update("decrypt/k", json!({ "ciphertext": first["ciphertext"] }))).contains("too old"));
    assert!(
        error_message(encrypt(&mut mount, json!({ "plaintext": TEXT, "key_version": 2 })))
            .contains("less than the minimum")
    );
    response_data(mount.update("keys/k/trim", json!({ "min_available_version": 3 })));
    assert!(mount.update("keys/k/config", json!({ "min_decryption_version": 1 })).is_err());
    assert_eq!(
        response_data(mount.update("decrypt/k", json!({ "ciphertext": second["ciphertext"] })))["plaintext"],
        TEXT
    );

    assert!(error_message(mount.run(Operation::Delete, "keys/k", json!({}))).contains("deletion is not allowed"));
    response_data(mount.run(Operation::Delete, "keys/k/soft-delete", json!({})));
    assert_eq!(error_message(encrypt(&mut mount, json!({ "plaintext": TEXT }))), "refusing to use soft-deleted key");
    response_data(mount.update("keys/k/soft-delete-restore", json!({})));
    response_data(mount.update("keys/k/config", json!({ "deletion_allowed": true })));
    mount.run(Operation::Delete, "keys/k", json!({})).expect("deleted");
    assert_eq!(
        error_message(mount.update("decrypt/k", json!({ "ciphertext": second["ciphertext"] }))),
        "encryption key not found"
    );
}

#[test]
fn keys_rotate_when_due() {
    let mut mount = mount();
    let latest = |mount: &mut TestMount<Transit>, name: &str| {
        response_data(mount.read(&format!("keys/{name}"), json!({})))["latest_version"].clone()
    };
    response_data(mount.update("keys/often", json!({ "auto_rotate_period": "1h" })));
    response_data(mount.update("keys/never", json!({})));
    assert!(!mount.tick().expect("a step"));
    // These keys move the due one to the second page.
    for number in 0..holdfast_base::limits::Limits::PRODUCTION.tick_page {
        response_data(mount.update(&format!("keys/a{number}"), json!({})));
    }
    mount.now = mount.now.plus(std::time::Duration::from_secs(3600));
    while mount.tick().expect("a step") {}
    assert_eq!((latest(&mut mount, "often"), latest(&mut mount, "never")), (json!(2), json!(1)));
}

#[test]
fn an_item_of_a_batch_cannot_choose_another_padding() {
    let mut mount = mount();
    let body = |padding: &str| json!({ "batch_input": [{ "plaintext": TEXT, "padding_scheme": padding }] });
    response_data(mount.update("encrypt/k", body("oaep")));
    assert!(error_message(mount.update("encrypt/k", body("pkcs1v15"))).contains("padding_scheme"));
}

#[test]
fn a_client_cannot_choose_the_nonce() {
    let mut mount = mount();
    let ciphertext =
        response_data(mount.update("encrypt/k", json!({ "plaintext": TEXT, "nonce": "" })))["ciphertext"].clone();
    let item = json!({ "plaintext": TEXT, "ciphertext": ciphertext, "nonce": "AAAAAAAAAAAAAAAA" });
    for path in ["encrypt/k", "rewrap/k", "datakey/wrapped/k"] {
        assert!(error_message(mount.update(path, item.clone())).contains("nonce"), "{path}");
    }
    let batch = response_data(mount.update("encrypt/k", json!({ "batch_input": [item] })));
    assert!(batch["batch_results"][0]["error"].to_string().contains("nonce"), "{batch}");
    // The ciphertext contains its nonce.
    assert_eq!(response_data(mount.update("decrypt/k", item))["plaintext"], TEXT);
}

#[test]
fn a_signature_context_is_refused() {
    let mut mount = mount();
    response_data(mount.update("keys/ed", json!({ "type": "ed25519" })));
    let signature = response_data(mount.update("sign/ed", json!({ "input": TEXT })))["signature"].clone();
    let item = json!({ "input": TEXT, "signature": signature, "signature_context": TEXT });
    for path in ["sign/ed", "verify/ed"] {
        for body in [item.clone(), json!({ "batch_input": [item] })] {
            assert!(error_message(mount.update(path, body)).contains("signature_context"), "{path}");
        }
    }
}

#[test]
fn a_batch_reports_failed_items() {
    let mut mount = mount();
    let batch = json!([{ "plaintext": TEXT, "reference": "a" }, { "plaintext": "!" }]);
    let response = mount.update("encrypt/k", json!({ "batch_input": batch })).expect("an answer");
    assert_eq!(response.partial, Some(400));
    let results = &response.data.expect("data")["batch_results"];
    assert_eq!(results[0]["reference"], "a");
    assert_eq!(results[1], json!({ "error": "illegal base64 data at input byte 0", "reference": "" }));
    let batch = json!([{ "ciphertext": results[0]["ciphertext"] }, { "ciphertext": "x" }]);
    let body = json!({ "batch_input": batch, "partial_failure_response_code": 207 });
    let response = mount.update("decrypt/k", body).expect("an answer");
    assert_eq!(response.partial, Some(207));
    assert_eq!(response.data.expect("data")["batch_results"][0]["plaintext"], TEXT);
    assert_eq!(
        error_message(mount.update("encrypt/k", json!({ "batch_input": [] }))),
        "missing batch input to process"
    );
    let many = vec![json!({ "input": TEXT }); holdfast_base::limits::TRANSIT_RSA_BATCH + 1];
    response_data(mount.update("keys/rsa", json!({ "type": "rsa-2048" })));
    assert!(error_message(mount.update("sign/rsa", json!({ "batch_input": many }))).contains("at most"));
}

#[test]
fn a_key_moves_by_backup_and_by_wrapped_export() {
    let (mut from, mut to) = (mount(), mount());
    let wrapping = response_data(to.read("wrapping_key", json!({})));
    // Import the other mount's wrapping key, to wrap keys for it.
    let mut body = json!({ "type": "rsa-4096", "public_key": wrapping["public_key"] });
    (body["exportable"], body["allow_plaintext_backup"]) = (json!(true), json!(true));
    from.update("keys/target/import", body).expect("imported");
    // A key with only a public key can be restored too.
    let backup = response_data(from.read("backup/target", json!({})));
    from.update("restore/target-again", backup).expect("restored");
    let again = response_data(from.read("keys/target-again", json!({})))["keys"]["1"]["public_key"].clone();
    assert_eq!(again, wrapping["public_key"]);
    for kind in ["aes256-gcm96", "hmac", "ed25519", "ecdsa-p256", "ecdsa-p521", "rsa-2048"] {
        let settings = json!({
            "type": kind, "exportable": true, "allow_plaintext_backup": true, "key_size": if kind == "hmac" { 32 } else { 0 },
        });
        response_data(from.update(&format!("keys/{kind}"), settings));
        let shown = response_data(from.read(&format!("keys/{kind}"), json!({})));
        let backup = response_data(from.read(&format!("backup/{kind}"), json!({})));
        to.update(&format!("restore/{kind}"), backup).expect("restored");
        let restored = response_data(to.read(&format!("keys/{kind}"), json!({})));
        assert_eq!(restored["keys"], shown["keys"], "{kind}");
        assert!(
            to.update(&format!("restore/{kind}"), response_data(from.read(&format!("backup/{kind}"), json!({}))))
                .is_err()
        );

        let wrapped = response_data(from.read(&format!("byok-export/target/{kind}"), json!({})))["keys"]["1"].clone();
        let body = json!({ "type": kind, "ciphertext": wrapped });
        to.update(&format!("keys/{kind}-imported/import"), body).expect("imported");
        let imported = response_data(to.read(&format!("keys/{kind}-imported"), json!({})));
        assert_eq!(imported["keys"]["1"]["public_key"], shown["keys"]["1"]["public_key"], "{kind}");
        assert_eq!(imported["imported_key"], true);
        assert!(
            error_message(to.update(&format!("keys/{kind}-imported/rotate"), json!({})))
                .contains("does not allow rotation")
        );
    }
}

fn decode_backup(backup: &Value) -> Value {
    let text = holdfast_backend::tools::decode_base64(backup.as_str().expect("text")).expect("base64");
    serde_json::from_slice(&text).expect("JSON")
}

fn encode_backup(backup: &Value) -> Value {
    json!({ "backup": base64::Engine::encode(&base64::engine::general_purpose::STANDARD, backup.to_string()) })
}

#[test]
fn a_backup_of_a_trimmed_key_keeps_each_version_under_its_number() {
    let mut mount = mount();
    response_data(mount.update("keys/k", json!({ "exportable": true, "allow_plaintext_backup": true })));
    for _ in 2..=4 {
        response_data(mount.update("keys/k/rotate", json!({})));
    }
    let text =
        response_data(mount.update("encrypt/k", json!({ "plaintext": TEXT, "key_version": 2 })))["ciphertext"].clone();
    response_data(mount.update("keys/k/config", json!({ "min_decryption_version": 3, "min_encryption_version": 3 })));
    response_data(mount.update("keys/k/trim", json!({ "min_available_version": 2 })));
    let backup = decode_backup(&response_data(mount.read("backup/k", json!({})))["backup"]);
    // OpenBao counts the archived versions from `archive_min_version`.
    let archived = backup["archived_keys"]["keys"].as_array().expect("a list").clone();
    assert_eq!((archived.len(), &backup["policy"]["archive_min_version"]), (3, &json!(2)));
    assert_eq!(archived[1], backup["policy"]["keys"]["3"]);
    // Earlier releases counted them from 0.
    let mut old = backup.clone();
    old["archived_keys"]["keys"] = [vec![json!({}); 2], archived].concat().into();
    for (name, backup) in [("new", backup), ("old", old)] {
        mount.update(&format!("restore/{name}"), encode_backup(&backup)).expect("restored");
        response_data(mount.update(&format!("keys/{name}/config"), json!({ "min_decryption_version": 2 })));
        let read = mount.update(&format!("decrypt/{name}"), json!({ "ciphertext": text }));
        assert_eq!(response_data(read)["plaintext"], TEXT, "{name}");
    }
}

#[test]
fn an_hmac_key_has_the_number_of_its_target() {
    let mut mount = mount();
    let settings = json!({ "type": "hmac", "key_size": 32, "exportable": true, "allow_plaintext_backup": true });
    response_data(mount.update("keys/k", settings));
    for (asked, number) in [(json!({}), 11), (json!({ "target": "openbao" }), 10)] {
        let backup = decode_backup(&response_data(mount.read("backup/k", asked))["backup"]);
        assert_eq!(backup["policy"]["type"], number);
        let moved = format!("moved-{number}");
        mount.update(&format!("restore/{moved}"), encode_backup(&backup)).expect("restored");
        assert_eq!(response_data(mount.read(&format!("keys/{moved}"), json!({})))["type"], "hmac");
        let [own, moved] =
            ["k", &moved].map(|name| response_data(mount.update(&format!("hmac/{name}"), json!({ "input": TEXT }))));
        assert_eq!(own, moved);
    }
    assert!(mount.read("backup/k", json!({})).expect("a backup").warnings[0].contains("target=openbao"));
    assert!(mount.read("backup/k", json!({ "target": "bao" })).is_err());
}

#[test]
fn names_and_types_are_checked() {
    let mut mount = mount();
    for path in ["keys/a b", "keys/-a", "keys/a/b", "nothing"] {
        assert!(matches!(mount.update(path, json!({})), Err(Error::NoRoute(_))), "{path}");
    }
    assert_eq!(error_message(mount.update("keys/a", json!({ "type": "x" }))), "unknown key type x");
    assert!(
        error_message(mount.update("keys/a", json!({ "type": "rsa-2048", "derived": true }))).contains("not supported")
    );
    assert_eq!(
        error_message(mount.update("decrypt/a", json!({ "ciphertext": "vault:v1:eHg=" }))),
        "encryption key not found"
    );
    assert_eq!(mount.exists("encrypt/a"), Some(false));
    assert_eq!(mount.exists("keys/a"), None);
}

#[test]
fn ed25519_refuses_a_digest() {
    let mut mount = mount();
    response_data(mount.update("keys/a", json!({ "type": "ed25519" })));
    let signature = response_data(mount.update("sign/a", json!({ "input": TEXT })))["signature"].take();
    assert!(error_message(mount.update("sign/a", json!({ "input": TEXT, "prehashed": true }))).contains("Ed25519ph"));
    let body = json!({ "input": TEXT, "prehashed": true, "signature": signature });
    assert!(error_message(mount.update("verify/a", body)).contains("Ed25519ph"));
}

#[test]
fn a_key_rotates_before_its_nonces_may_repeat() {
    let mut mount = mount();
    response_data(mount.update("keys/a", json!({})));
    let stored = mount.stored_value("keys/a").expect("a key");
    let mut record: Value = holdfast_backend::json::decode("keys/a", &stored).expect("a record");
    record["encryptions"] = json!(key::ENCRYPTIONS_MAX - data::SAMPLE_SIZE);
    mount.store("keys/a", &holdfast_backend::json::encode(&record));
    let batch = json!({ "batch_input": vec![json!({ "plaintext": TEXT }); 500] });
    for (is_sampled, latest) in [(false, 1), (true, 2), (true, 2)] {
        let mut ids = (0..data::SAMPLE_SIZE).map(|number| number.to_string());
        mount.request_id = ids.find(|id| data::is_sampled(id, 500) == is_sampled).expect("an id");
        response_data(mount.update("encrypt/a", batch.clone()));
        mount.tick().expect("a step");
        assert_eq!(response_data(mount.read("keys/a", json!({})))["latest_version"], latest);
    }
}
