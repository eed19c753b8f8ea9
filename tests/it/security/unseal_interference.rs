//! Clients without a token can call init, unseal and its reset, and can start attempts to create a root token or new
//! shares. They must not disturb the operators. (Wrong shares: `seal/unseal_shares.rs`; lifetime of attempts:
//! `crates/node/src/unseal/attempts/mod.rs`.)

use serde_json::{Value, json};

use crate::support::{Cluster, ExtraConfig, Node, poll_until};

#[test]
fn clients_without_shares_and_token_cannot_seal_or_unseal() {
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    cluster.nodes[0].start();
    cluster.init(3, 2);
    let node = &cluster.nodes[0];
    let unseal = |body: &Value| node.http("PUT", "sys/unseal", "", body);
    // While the node is sealed, strangers send resets, wrong shares and a second init. The operator's shares must still
    // unseal it.
    for _ in 0..20 {
        unseal(&json!({ "key": cluster.shares[0] })).ok();
        assert_eq!(unseal(&json!({ "reset": true })).ok()["progress"], 0);
    }
    for body in
        [json!({ "key": "AAAA" }), json!({ "key": 1 }), json!({}), json!({ "key": [1] }), json!({ "migrate": true })]
    {
        let answer = unseal(&body);
        assert!((400..500).contains(&answer.status), "{body}: {}", answer.text());
    }
    for body in [json!({ "secret_shares": 1, "secret_threshold": 1 }), json!({}), Value::Null] {
        let answer = node.http("PUT", "sys/init", "", &body);
        assert!(answer.status >= 400 && !answer.text().contains("root_token"), "{}", answer.text());
    }
    // The server does not keep three hundred invalid shares.
    for number in 0..300_u32 {
        let share = format!("{number:066x}");
        unseal(&json!({ "key": share }));
    }
    unseal(&json!({ "reset": true })).ok();
    cluster.unseal(node);
    poll_until("active", 20, || (node.health() == 200).then_some(()));

    // While the node is unsealed, none of these requests may seal it, reveal a share or start an attempt.
    for body in [json!({ "reset": true }), json!({ "key": cluster.shares[0] }), json!({ "key": "00".repeat(33) })] {
        let answer = unseal(&body);
        assert!([200, 400].contains(&answer.status), "{body}: {}", answer.text());
        assert_eq!(node.get("sys/seal-status", "").ok()["sealed"], false, "{body}");
    }
    let begun = [
        ("PUT", "sys/seal"),
        ("PUT", "sys/step-down"),
        ("PUT", "sys/rotate"),
        ("POST", "sys/rotate/root/init"),
        ("DELETE", "sys/rotate/root/init"),
        ("DELETE", "sys/rotate/recovery/init"),
        ("PUT", "sys/generate-root-token/attempt"),
        ("DELETE", "sys/generate-root-token/attempt"),
        ("PUT", "sys/rekey/update"),
        ("PUT", "sys/rekey/verify"),
        ("DELETE", "sys/rekey/verify"),
        ("DELETE", "sys/rekey/backup"),
        ("PUT", "sys/replication/dr/primary/enable"),
        ("POST", "sys/storage/raft/snapshot"),
        ("POST", "sys/storage/raft/snapshot-force"),
        ("POST", "sys/storage/raft/remove-peer"),
    ];
    let default = super::token(node, &cluster.root, &json!({ "policies": ["default"] }));
    for (method, path) in begun {
        for by in ["", default.as_str(), "hvs.nonsense"] {
            let answer = node.http(method, path, by, &json!({ "secret_shares": 1, "secret_threshold": 1 }));
            assert!((400..500).contains(&answer.status), "{method} {path}: {} {}", answer.status, answer.text());
        }
    }
    assert_eq!(node.health(), 200);
}

#[test]
fn a_root_token_attempt_is_protected_and_a_listener_can_disable_it() {
    let (cluster, closed) = with_listener("disable_unauthed_generate_root_endpoints = true");
    let (node, root) = (&cluster.nodes[0], cluster.root.as_str());
    let default = super::token(node, root, &json!({ "policies": ["default"] }));
    let accessors = || {
        let keys = node.http("LIST", "auth/token/accessors", root, &Value::Null).ok()["data"]["keys"].clone();
        keys.as_array().map_or(0, Vec::len)
    };
    let before = accessors();
    let attempt = "sys/generate-root/attempt";
    let begun = node.http("PUT", attempt, "", &json!({})).ok();
    let (nonce, otp) = (begun["nonce"].clone(), begun["otp"].as_str().expect("a password").to_string());
    // No other client can end the attempt or read its password.
    for by in ["", default.as_str(), "hvs.nonsense"] {
        for query in ["", "?otp=", "?otp=nonsense", &format!("?otp={}", &otp[1..]), &format!("?otp={otp}&otp={otp}x")] {
            let answer = node.http("DELETE", &format!("{attempt}{query}"), by, &Value::Null);
            assert!((400..500).contains(&answer.status), "{query}: {} {}", answer.status, answer.text());
        }
    }
    let reply = node.get(attempt, "").ok();
    assert_eq!((&reply["nonce"], &reply["otp"], &reply["started"]), (&nonce, &json!(""), &json!(true)));
    // Missing shares, wrong shares and a wrong nonce create no token.
    for body in [
        json!({ "nonce": nonce }),
        json!({ "key": cluster.shares[0] }),
        json!({ "key": cluster.shares[0], "nonce": "another" }),
        json!({ "key": "AAAA", "nonce": nonce }),
    ] {
        let answer = node.http("PUT", "sys/generate-root/update", "", &body);
        assert_eq!(answer.status, 400, "{body}: {}", answer.text());
    }
    for share in [&"ab".repeat(33), &"cd".repeat(33)] {
        let answer = node.http("PUT", "sys/generate-root/update", "", &json!({ "key": share, "nonce": nonce }));
        assert!(answer.json()["encoded_token"].as_str().is_none_or(str::is_empty), "{}", answer.text());
    }
    assert_eq!(accessors(), before, "a client without shares has created a token");
    // The listener refuses the endpoint with every method and spelling, and refuses no other endpoint.
    let ask =
        |method: &str, path: &str| crate::support::call(closed, method, path, &[], b"{}").expect("an answer").status;
    for (method, path) in [
        ("GET", attempt),
        ("PUT", attempt),
        ("DELETE", attempt),
        ("PUT", "sys/generate-root/update"),
        ("GET", "sys/%67enerate-root/attempt"),
    ] {
        assert_eq!(ask(method, path), 405, "{method} {path}");
    }
    assert_eq!(ask("GET", "sys/seal-status"), 200);
    // A token with sudo can end the attempt, and the client that started it can too.
    assert!(node.http("DELETE", attempt, root, &Value::Null).status < 300);
    let begun = node.http("PUT", attempt, "", &json!({})).ok();
    let given_up = send_delete(node, attempt, begun["otp"].as_str().expect("a password"));
    assert!(given_up < 300, "{given_up}");
    assert_eq!(node.get(attempt, "").ok()["started"], false);
}

#[test]
fn a_rekey_attempt_is_protected_and_a_listener_can_disable_it() {
    let (cluster, closed) = with_listener("disable_unauthed_rekey_endpoints = true");
    let (node, root) = (&cluster.nodes[0], cluster.root.as_str());
    let default = super::token(node, root, &json!({ "policies": ["default"] }));
    let wanted = json!({ "secret_shares": 1, "secret_threshold": 1 });
    let nonce = node.http("PUT", "sys/rekey/init", "", &wanted).ok()["nonce"].clone();
    for by in ["", default.as_str(), "hvs.nonsense"] {
        for path in ["sys/rekey/init", "sys/rekey/verify", "sys/rekey/init?nonce=x"] {
            let answer = node.http("DELETE", path, by, &Value::Null);
            assert!((400..500).contains(&answer.status), "{path}: {} {}", answer.status, answer.text());
        }
    }
    assert_eq!(node.get("sys/rekey/init", "").ok()["nonce"], nonce);
    // Clients with a token have their own attempts.
    assert_eq!(node.get("sys/rotate/root/init", root).ok()["data"]["started"], false);
    let begun = node.http("PUT", "sys/rotate/root/init", root, &wanted).ok();
    assert_ne!(begun["data"]["nonce"], nonce);
    for path in ["sys/rotate/root/init", "sys/rotate/root/update", "sys/rotate/root/verify", "sys/rotate/root"] {
        for by in ["", default.as_str()] {
            assert_eq!(node.http("PUT", path, by, &wanted).status, 403, "{path}");
        }
    }
    let ask =
        |method: &str, path: &str| crate::support::call(closed, method, path, &[], b"{}").expect("an answer").status;
    for (method, path) in [
        ("GET", "sys/rekey/init"),
        ("PUT", "sys/rekey/init"),
        ("DELETE", "sys/rekey/init"),
        ("PUT", "sys/rekey/update"),
        ("GET", "sys/rekey/verify"),
        ("PUT", "sys/%72ekey/verify"),
    ] {
        assert_eq!(ask(method, path), 405, "{method} {path}");
    }
    assert_eq!(ask("GET", "sys/seal-status"), 200);
    assert!(node.http("DELETE", "sys/rekey/init", root, &Value::Null).status < 300);
    assert_eq!(node.get("sys/rekey/init", "").ok()["started"], false);
}

/// Lets a caller without a share do all that he can to an attempt, before and after its first share. Returns the answer to
/// the last share.
pub(crate) fn complete_despite_stranger(node: &Node, begin: &str, update: &str, shares: &[String]) -> Value {
    let wanted = json!({ "secret_shares": 2, "secret_threshold": 2, "require_verification": true });
    let start = || node.http("PUT", begin, "", &if begin.ends_with("init") { wanted.clone() } else { json!({}) });
    let give = |share: &str, nonce: &Value| node.http("PUT", update, "", &json!({ "key": share, "nonce": nonce }));
    let wrong = "ab".repeat(33);
    let foreign = start().ok()["nonce"].take();
    assert_eq!(give(&wrong, &foreign).status, 400, "{begin}");
    let own = start().ok()["nonce"].take();
    start().ok();
    // A key holder who takes the nonce from the status must not serve the stranger's attempt.
    let status = node.get(begin, "").ok();
    assert_eq!((&status["started"], &status["nonce"]), (&json!(true), &json!("")), "{begin}");
    assert_eq!(give(&shares[0], &json!("")).status, 400, "{begin}");
    assert_eq!(node.http("DELETE", begin, "", &Value::Null).status / 100, 4, "{begin}");

    assert_eq!(give(&shares[0], &own).ok()["progress"], 1, "{begin}");
    assert_eq!(
        (give(&wrong, &own).status, give(&shares[1], &foreign).status, start().status),
        (400, 400, 400),
        "{begin}"
    );
    assert_eq!(node.http("DELETE", begin, "", &Value::Null).status / 100, 4, "{begin}");
    let status = node.get(begin, "").ok();
    assert_eq!((&status["nonce"], &status["progress"]), (&own, &json!(1)), "{begin}");
    let done = give(&shares[1], &own).ok();
    assert_eq!(done["complete"], true, "{begin}");
    done
}

#[test]
fn a_caller_without_a_share_spoils_and_blocks_no_attempt() {
    let seal = format!("seal \"static\" {{\n current_key_id = \"k\"\n current_key = \"{}\"\n}}", "ab".repeat(32));
    for (top, kind, family) in [(String::new(), "secret", "rekey"), (seal, "recovery", "rekey-recovery-key")] {
        let cluster = Cluster::start(1, &ExtraConfig { top, ..ExtraConfig::default() });
        let (node, wanted) =
            (&cluster.nodes[0], json!({ format!("{kind}_shares"): 3, format!("{kind}_threshold"): 2 }));
        let made = node.http("PUT", "sys/init", "", &wanted).ok();
        let texts = |list: &Value| serde_json::from_value::<Vec<String>>(list.clone()).expect("shares");
        let shares = texts(&made[if kind == "secret" { "keys" } else { "recovery_keys" }]);
        for share in shares[..2].iter().filter(|_| kind == "secret") {
            node.http("PUT", "sys/unseal", "", &json!({ "key": share })).ok();
        }
        cluster.active();
        complete_despite_stranger(node, "sys/generate-root/attempt", "sys/generate-root/update", &shares[1..]);
        let [begin, update, verify] = ["init", "update", "verify"].map(|step| format!("sys/{family}/{step}"));
        let made = complete_despite_stranger(node, &begin, &update, &shares);
        let new = texts(&made["keys"]);
        let give =
            |share: &str| node.http("PUT", &verify, "", &json!({ "key": share, "nonce": made["verification_nonce"] }));
        give(&new[0]).ok();
        assert_eq!(give(&shares[0]).status, 400);
        assert_eq!(give(&new[1]).ok()["complete"], true);
        complete_despite_stranger(node, "sys/generate-root/attempt", "sys/generate-root/update", &new);
    }
}

/// Starts an active node with an additional listener that has this line of configuration. Returns the listener's port.
fn with_listener(line: &str) -> (Cluster, u16) {
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    let port = cluster.add_listener(&format!("tls_disable = true\n {line}"));
    cluster.nodes[0].start();
    cluster.init(3, 2);
    cluster.unseal(&cluster.nodes[0]);
    poll_until("active", 20, || (cluster.nodes[0].health() == 200).then_some(()));
    (cluster, port)
}

/// Sends a DELETE, which takes its fields from the query.
fn send_delete(node: &crate::support::Node, path: &str, otp: &str) -> u16 {
    node.http("DELETE", &format!("{path}?otp={otp}"), "", &Value::Null).status
}
