use serde_json::{Value, json};
use ssh_key::Certificate;

use super::*;
use holdfast_backend::logical::Operation::{Delete, Update};
use holdfast_backend::testing::TestMount;

const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIPtchD9+Qp3XGGdXnwQ0aRBuRyCNVa+TV7bsvcWihkq6 user@host";

fn response_data(result: Result<Response>) -> Value {
    Value::Object(result.expect("an answer").data.expect("data"))
}

fn error_message(result: Result<Response>) -> String {
    result.expect_err("an error").to_string()
}

#[test]
fn the_role_limits_the_principals_of_a_certificate() {
    let mut mount = TestMount::new(Ssh);
    assert!(error_message(mount.read("config/ca", json!({}))).contains("haven't been configured"));
    for kind in ["ed25519", "ec", "ssh-rsa"] {
        mount.run(Delete, "config/ca", json!({})).expect("no CA");
        response_data(
            mount
                .update("config/ca", json!({ "key_type": kind, "key_bits": if kind == "ssh-rsa" { 2048 } else { 0 } })),
        );
        let role = json!({
            "key_type": "ca", "allow_user_certificates": true, "default_user": "ubuntu", "allowed_users": "a,b,ubuntu",
            "default_extensions": { "permit-pty": "" }, "ttl": "30m", "max_ttl": "1h",
        });
        mount.update("roles/r", role).expect("a role");
        let signed = response_data(mount.update("sign/r", json!({ "public_key": KEY })));
        let certificate =
            Certificate::from_openssh(signed["signed_key"].as_str().expect("text")).expect("a certificate");
        assert_eq!(certificate.valid_principals(), ["ubuntu"]);
        assert_eq!(certificate.valid_before() - certificate.valid_after(), 30 * 60 + 30);
        assert!(certificate.extensions().contains_key("permit-pty") && certificate.critical_options().is_empty());
        assert_eq!(format!("{:x}", certificate.serial()), signed["serial_number"]);
        let again = mount.update("sign/r", json!({ "public_key": signed["signed_key"] }));
        assert!(error_message(again).contains("it is a certificate"));
    }
    for (body, error) in [
        (json!({ "valid_principals": "root" }), "root is not a valid value for valid_principals"),
        (json!({ "valid_principals": "a,root" }), "root is not a valid value for valid_principals"),
        (json!({ "cert_type": "host" }), "cert_type 'host' is not allowed by role"),
        (json!({ "extensions": { "permit-x": "" } }), "extensions [permit-x] are not on allowed list"),
        (json!({ "key_id": "x" }), "setting key_id is not allowed by role"),
        (json!({ "ttl": "2h" }), "ttl is larger than maximum allowed 3600"),
    ] {
        let mut body = body;
        body["public_key"] = json!(KEY);
        assert_eq!(error_message(mount.update("sign/r", body)), error);
    }
    assert!(mount.update("sign/r", json!({ "public_key": "x" })).is_err());
    let made = response_data(mount.update("issue/r", json!({ "key_type": "ed25519" })));
    let key = ssh_key::PrivateKey::from_openssh(made["private_key"].as_str().expect("text")).expect("a key");
    let certificate = Certificate::from_openssh(made["signed_key"].as_str().expect("text")).expect("a certificate");
    assert_eq!(certificate.public_key(), key.public_key().key_data());
    let refused = error_message(mount.update("sign/r", json!({ "public_key": made["signed_key"] })));
    assert!(refused.starts_with("failed to parse public_key"), "{refused}");
    // Without a default user, a role issues no certificate for all users.
    mount
        .update("roles/open", json!({ "key_type": "ca", "allow_user_certificates": true, "allowed_users": "*" }))
        .expect("a role");
    assert!(error_message(mount.update("sign/open", json!({ "public_key": KEY }))).contains("empty valid principals"));
}

#[test]
fn a_star_in_a_list_is_no_wildcard() {
    let mut mount = TestMount::new(Ssh);
    mount.update("config/ca", json!({ "key_type": "ed25519" })).expect("an issuer");
    let mut role = json!({ "key_type": "ca", "allow_user_certificates": true, "allow_host_certificates": true,
        "allowed_users": "a,*", "allowed_domains": "a,*", "allowed_extensions": "a,*", "allowed_critical_options": "*" });
    mount.update("roles/r", role.clone()).expect("a role");
    for mut body in [
        json!({ "valid_principals": "root" }),
        json!({ "valid_principals": "b", "cert_type": "host" }),
        json!({ "valid_principals": "a", "extensions": { "b": "" } }),
        json!({ "valid_principals": "a", "critical_options": { "force-command": "sh" } }),
    ] {
        body["public_key"] = json!(KEY);
        assert!(mount.update("sign/r", body.clone()).is_err(), "{body}");
    }
    mount.update("sign/r", json!({ "public_key": KEY, "valid_principals": "a" })).expect("a certificate");
    role["default_critical_options"] = json!("");
    assert!(error_message(mount.update("roles/r", role)).contains("default_critical_options"));
}

/// Keys by `ssh-keygen -t ecdsa -b 521`, for this test only.
const ECDSA: [&str; 2] = [
    "-----BEGIN OPENSSH PRIVATE KEY-----\n\
     b3BlbnNzaC1rZXktdjEAAAAABG5vbmUAAAAEbm9uZQAAAAAAAAABAAAArAAAABNlY2RzYS\n\
     1zaGEyLW5pc3RwNTIxAAAACG5pc3RwNTIxAAAAhQQBBf1+3TuniJP3uIFzbRq3lcIO1lP7\n\
     7pR6mQ72oFWHxDttz6F0p38LPIUYN9AaH9EDKfYtUxgCT7aFrwFx10GA+VgBZCfBrBeHzj\n\
     wdsrQ38vRga/XMdT7gZM9AOM7eld17NtgfIQ8+i5M50TWcsuBS+No5jmN3BumLQaF5jwlt\n\
     AIf6LKoAAAEAn6+K65+viusAAAATZWNkc2Etc2hhMi1uaXN0cDUyMQAAAAhuaXN0cDUyMQ\n\
     AAAIUEAQX9ft07p4iT97iBc20at5XCDtZT++6UepkO9qBVh8Q7bc+hdKd/CzyFGDfQGh/R\n\
     Ayn2LVMYAk+2ha8BcddBgPlYAWQnwawXh848HbK0N/L0YGv1zHU+4GTPQDjO3pXdezbYHy\n\
     EPPouTOdE1nLLgUvjaOY5jdwbpi0GheY8JbQCH+iyqAAAAQgGU8bs4bPm+5/WCN8zsgJwM\n\
     fLLi7g5pMqE11oRoyKG3cWrUBangsE5T+AzlSqH09H1dTHvK8H4gKz0dgyoHlbV/6AAAAA\n\
     ABAg==\n\
     -----END OPENSSH PRIVATE KEY-----",
    "ecdsa-sha2-nistp521 AAAAE2VjZHNhLXNoYTItbmlzdHA1MjEAAAAIbmlzdHA1MjEAAACFBAEF/X7dO6eIk/e4gXNtGreVwg7WU/vulHqZDvagVYfEO23PoXSnfws8hRg30Bof0QMp9i1TGAJPtoWvAXHXQYD5WAFkJ8GsF4fOPB2ytDfy9GBr9cx1PuBkz0A4zt6V3Xs22B8hDz6LkznRNZyy4FL42jmOY3cG6YtBoXmPCW0Ah/osqg==",
];

/// Returns a new RSA key in the format of `ssh-keygen -t rsa`.
fn generate_rsa_key() -> [String; 2] {
    use pkcs8::der::Decode;
    use ssh_key::private::{KeypairData, RsaKeypair, RsaPrivateKey};
    let (entropy, now) = (holdfast_base::runtime::Entropy::seeded_u64(7), holdfast_base::runtime::UnixTime(0));
    let made = KeyVersion::generate(KeyKind::Rsa2048, 0, &entropy, now).expect("a key");
    let info = pkcs8::PrivateKeyInfo::try_from(made.private.danger_expose()).expect("PKCS #8");
    let key = pkcs1::RsaPrivateKey::from_der(info.private_key).expect("PKCS #1");
    let number =
        |number: pkcs8::der::asn1::UintRef<'_>| ssh_key::Mpint::from_bytes(number.as_bytes()).expect("a number");
    let public = ssh_key::public::RsaPublicKey::new(number(key.public_exponent), number(key.modulus));
    let [d, iqmp, p, q] = [key.private_exponent, key.coefficient, key.prime1, key.prime2].map(number);
    let private = RsaPrivateKey::new(d, iqmp, p, q).expect("a private key");
    let pair = RsaKeypair::new(public.expect("a public key"), private).expect("a pair");
    let key = ssh_key::PrivateKey::new(KeypairData::Rsa(pair), "").expect("a key");
    let private = key.to_openssh(ssh_key::LineEnding::LF).expect("a text").to_string();
    [private, key.public_key().to_openssh().expect("a text")]
}

#[test]
fn keys_by_ssh_keygen_become_issuers() {
    let mut mount = TestMount::new(Ssh);
    let role = |algorithm: &str| {
        json!({
            "key_type": "ca", "allow_user_certificates": true, "default_user": "ubuntu, ec2-user",
            "algorithm_signer": algorithm,
            "default_extensions": [{ "permit-pty": "" }, { "permit-port-forwarding": "" }],
        })
    };
    assert!(mount.update("roles/r", role("rsa-sha1")).is_err());
    mount.update("roles/r", role("rsa-sha2-512")).expect("a role");
    assert_eq!(response_data(mount.read("roles/r", json!({})))["algorithm_signer"], "rsa-sha2-512");
    for ([private, public], algorithm) in
        [(ECDSA.map(String::from), "ecdsa-sha2-nistp521"), (generate_rsa_key(), "rsa-sha2-512")]
    {
        mount.run(Delete, "config/ca", json!({})).expect("no CA");
        response_data(mount.update("config/ca", json!({ "private_key": private, "public_key": public })));
        let signed = response_data(mount.update("sign/r", json!({ "public_key": KEY })));
        let signed = Certificate::from_openssh(signed["signed_key"].as_str().expect("text")).expect("a certificate");
        assert_eq!(signed.signature().algorithm().as_str(), algorithm);
        assert_eq!(signed.valid_principals(), ["ubuntu", "ec2-user"]);
        assert_eq!(signed.extensions().len(), 2);
    }
    let one = json!({ "public_key": KEY, "valid_principals": "ec2-user" });
    response_data(mount.update("sign/r", one));
}

/// Creates a password for a host. Returns the response and the data of its lease.
fn create_otp(mount: &mut TestMount<Ssh>, ip: &str) -> (Map<String, Value>, Value) {
    match mount.run_for_effect(Update, "creds/o", json!({ "ip": ip })) {
        Ok(Effect::Lease(response, lease)) => (response.data.expect("data"), lease.secret),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_password_is_valid_once() {
    let mut mount = TestMount::new(Ssh);
    let role = json!({ "key_type": "otp", "default_user": "ubuntu", "cidr_list": "10.0.0.0/8", "exclude_cidr_list": "10.9.0.0/16" });
    mount.update("roles/o", role).expect("a role");
    let (made, _) = create_otp(&mut mount, "10.1.2.3");
    assert!(!mount.keys().iter().any(|key| key.contains(made["key"].as_str().expect("text"))));
    assert_eq!(response_data(mount.update("verify", json!({ "otp": made["key"] })))["username"], "ubuntu");
    assert_eq!(error_message(mount.update("verify", json!({ "otp": made["key"] }))), "OTP not found");
    for ip in ["11.1.2.3", "10.9.0.1"] {
        let refusal = mount.run_for_effect(Update, "creds/o", json!({ "ip": ip })).expect_err("a refusal").to_string();
        assert!(refusal.contains("does not belong to role"), "{refusal}");
    }
    assert_eq!(response_data(mount.update("lookup", json!({ "ip": "10.1.2.3" })))["roles"], json!(["o"]));
    let (revoked, secret) = create_otp(&mut mount, "10.1.2.3");
    mount.end_lease(&secret).expect("ended");
    assert_eq!(error_message(mount.update("verify", json!({ "otp": revoked["key"] }))), "OTP not found");
    let (late, _) = create_otp(&mut mount, "10.1.2.3");
    mount.now = mount.now.plus(std::time::Duration::from_secs(2_764_801));
    assert_eq!(error_message(mount.update("verify", json!({ "otp": late["key"] }))), "OTP not found");
    while mount.tick().expect("a step") {}
    assert!(!mount.keys().iter().any(|key| key.starts_with("otp/")));
}

#[test]
fn an_invalid_excluded_block_is_refused() {
    let mut mount = TestMount::new(Ssh);
    let role = |excluded: &str| json!({ "key_type": "otp", "default_user": "ubuntu", "exclude_cidr_list": excluded });
    for excluded in ["10.9.0.0/33", "10.8.0.0/16 10.9.0.0/16", r#"["10.9.0.0/16"]"#] {
        assert!(error_message(mount.update("roles/o", role(excluded))).contains("exclude_cidr_list"), "{excluded}");
    }
    mount.update("roles/o", role("10.8.0.0/16, 10.9.0.1,")).expect("a role");
}

#[test]
fn a_password_is_for_the_first_default_user() {
    let mut mount = TestMount::new(Ssh);
    let role = json!({ "key_type": "otp", "default_user": "ubuntu, ec2-user", "cidr_list": "10.0.0.0/8" });
    mount.update("roles/o", role).expect("a role");
    assert_eq!(create_otp(&mut mount, "10.1.2.3").0["username"], "ubuntu");
}

#[test]
fn roles_in_zeroaddress_create_passwords_for_all_hosts() {
    let mut mount = TestMount::new(Ssh);
    let role = json!({ "key_type": "otp", "default_user": "ubuntu", "cidr_list": "10.0.0.0/8" });
    mount.update("roles/o", role.clone()).expect("a role");
    assert!(error_message(mount.update("config/zeroaddress", json!({ "roles": "o,p" }))).contains("does not exist"));
    mount.update("config/zeroaddress", json!({ "roles": "o" })).expect("a list");
    create_otp(&mut mount, "192.0.2.1");
    assert_eq!(response_data(mount.update("lookup", json!({ "ip": "192.0.2.1" })))["roles"], json!(["o"]));
    // A later role of the same name does not get this right.
    mount.run(Delete, "roles/o", json!({})).expect("removed");
    mount.update("roles/o", role).expect("a role");
    assert!(mount.run_for_effect(Update, "creds/o", json!({ "ip": "192.0.2.1" })).is_err());
}

#[test]
fn templates_of_a_role_are_filled_for_the_client() {
    let mut mount = TestMount::new(Ssh);
    response_data(mount.update("config/ca", json!({ "key_type": "ed25519" })));
    let role = |more: Value| {
        let mut role = json!({ "key_type": "ca", "allow_user_certificates": true });
        role.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
        role
    };
    let templates = json!({
        "default_user": "{{identity.entity.name}}", "default_user_template": true,
        "allowed_users": "{{identity.entity.name}},{{identity.entity.name}}-admin,{{identity.entity.id}}",
        "allowed_users_template": true,
        "default_extensions": { "login@example.com": "{{identity.entity.name}}" }, "default_extensions_template": true,
    });
    mount.update("roles/own", role(templates)).expect("a role");
    let mut sign = |names: &str| mount.update("sign/own", json!({ "public_key": KEY, "valid_principals": names }));
    let signed = response_data(sign(""));
    let certificate = Certificate::from_openssh(signed["signed_key"].as_str().expect("text")).expect("a certificate");
    assert_eq!(certificate.valid_principals(), ["ann"]);
    assert_eq!(certificate.extensions().get("login@example.com").map(String::as_str), Some("ann"));
    response_data(sign("ann-admin"));
    for name in ["bob", "{{identity.entity.id}}"] {
        assert!(error_message(sign(name)).contains("not a valid value"), "{name}");
    }
    let unfilled = json!({
        "default_user": "a", "default_extensions": { "login": "{{identity.entity.id}}" },
        "default_extensions_template": true, "allowed_critical_options": ",",
    });
    mount.update("roles/own", role(unfilled)).expect("a role");
    assert!(error_message(mount.update("sign/own", json!({ "public_key": KEY }))).contains("no usable value"));
    let forced = json!({ "public_key": KEY, "critical_options": { "force-command": "ls" } });
    assert!(error_message(mount.update("sign/own", forced)).contains("not on allowed list"));
    for (lengths, is_taken) in [
        (json!({ "rsa": [3072, 4096] }), false),
        (json!({ "ed25519": 0 }), true),
        (json!({ "ssh-ed25519": "0" }), true),
        (json!("{\"ed25519\": 0}"), true),
        (json!("rsa=3072"), false),
        (json!(["ed25519=0", "rsa=3072"]), true),
        (json!("ed25519=0"), true),
    ] {
        mount
            .update("roles/own", role(json!({ "default_user": "a", "allowed_user_key_lengths": lengths })))
            .expect("a role");
        assert_eq!(mount.update("sign/own", json!({ "public_key": KEY })).is_ok(), is_taken, "{lengths}");
    }
    // The same rules apply to keys that the server creates.
    assert!(mount.update("issue/own", json!({ "key_type": "ed25519" })).is_ok());
    assert!(error_message(mount.update("issue/own", json!({ "key_type": "ec" }))).contains("is not allowed"));
    assert!(mount.update("roles/own", role(json!({ "allowed_user_key_lengths": "rsa" }))).is_err());
    // A client without a value for the user's template gets no certificate for all users.
    for value in ["none", "space", "comma"] {
        let nobody = json!({
            "default_user": format!("{{{{identity.entity.metadata.{value}}}}}"), "default_user_template": true,
            "allow_empty_principals": true, "allow_commas_in_identity_templates": true,
        });
        mount.update("roles/own", role(nobody)).expect("a role");
        let refusal = error_message(mount.update("sign/own", json!({ "public_key": KEY })));
        assert!(refusal.contains("empty valid principals"), "{value}: {refusal}");
    }
}
