use std::collections::BTreeSet;

use serde_json::{Value, json};
use x509_cert::der::{Decode, Encode};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::*;
use crate::transit::encode_pem;
use holdfast_backend::Effect;
use holdfast_backend::json::{decode, encode};
use holdfast_backend::logical::Operation::{Delete, Update};
use holdfast_backend::testing::TestMount;

fn response_data(result: Result<Response>) -> Value {
    Value::Object(result.expect("an answer").data.expect("data"))
}

fn error_message(result: Result<Response>) -> String {
    result.expect_err("an error").to_string()
}

fn pem_to_der(pem: &Value) -> Vec<u8> {
    pem::parse(pem.as_str().expect("text")).expect("PEM").into_contents()
}

/// Returns a mount with an ECDSA root CA and a role for `example.com`.
fn mount() -> TestMount<Pki> {
    let mut mount = TestMount::new(Pki);
    let body = json!({ "common_name": "Root CA", "key_type": "ec", "ttl": "700h", "issuer_name": "root" });
    response_data(mount.update("root/generate/internal", body));
    let role =
        json!({ "allowed_domains": "example.com", "allow_subdomains": true, "key_type": "ec", "max_ttl": "72h" });
    response_data(mount.update("roles/web", role));
    mount
}

#[test]
fn a_role_of_an_earlier_release_keeps_the_order_of_its_subjects() {
    let mut mount = mount();
    let role = json!({ "allow_any_name": true, "key_type": "ec", "ttl": 60, "organization": ["o"], "locality": ["l"] });
    mount.store(&role_path("old"), &encode(&role));
    for (name, expected) in [("old", "O=o, L=l, CN=a"), ("new", "L=l, O=o, CN=a")] {
        response_data(mount.update(&format!("roles/{name}"), role.clone()));
        let issued = response_data(mount.update(&format!("issue/{name}"), json!({ "common_name": "a" })));
        let der = pem_to_der(&issued["certificate"]);
        assert_eq!(X509Certificate::from_der(&der).expect("a certificate").1.subject().to_string(), expected);
    }
}

#[test]
fn a_certificate_has_the_requested_and_allowed_content() {
    let mut mount = mount();
    let body =
        json!({ "common_name": "a.example.com", "alt_names": "b.example.com", "ip_sans": "1.2.3.4", "ttl": "1h" });
    let issued = response_data(mount.update("issue/web", body));
    let (leaf, root) = (pem_to_der(&issued["certificate"]), pem_to_der(&issued["issuing_ca"]));
    let (_, leaf) = X509Certificate::from_der(&leaf).expect("a certificate");
    let (_, root) = X509Certificate::from_der(&root).expect("a certificate");
    assert_eq!(leaf.issuer(), root.subject());
    assert_eq!(leaf.subject().to_string(), "CN=a.example.com");
    assert!(!leaf.is_ca() && root.is_ca());
    let names = leaf.subject_alternative_name().expect("one").expect("names").value.general_names.len();
    assert_eq!(names, 3);
    assert_eq!(issued["serial_number"], leaf.raw_serial_as_string());
    assert_eq!(issued["expiration"], mount.now.seconds() + 3600);
    assert!(issued["private_key"].as_str().expect("text").starts_with("-----BEGIN EC PRIVATE KEY-----"));
    for (body, error) in [
        (json!({ "common_name": "example.com" }), "common name example.com not allowed by this role"),
        (json!({ "common_name": "a.example.org" }), "common name a.example.org not allowed by this role"),
        (
            json!({ "common_name": "a.example.com", "alt_names": "x.org" }),
            "subject alternate name x.org not allowed by this role",
        ),
        (
            json!({ "common_name": "a.example.com", "alt_names": "u@x.org" }),
            "email address u@x.org not allowed by this role",
        ),
    ] {
        assert_eq!(error_message(mount.update("issue/web", body)), error);
    }
    assert!(
        error_message(mount.update("issue/web", json!({ "common_name": "a.example.com", "uri_sans": "x://y" })))
            .contains("URI")
    );
    let mut role = json!({ "allowed_domains": "example.com", "allow_subdomains": true, "key_type": "ec" });
    role["allowed_other_sans"] = json!("1.3.6.1.4.1.311.20.2.3;UTF8:*@example.com");
    response_data(mount.update("roles/people", role));
    for (name, is_allowed) in [("ann@example.com", true), ("ann@example.org", false)] {
        let other = format!("1.3.6.1.4.1.311.20.2.3;UTF8:{name}");
        let body = json!({ "common_name": "a.example.com", "other_sans": other, "ttl": "1h" });
        assert_eq!(mount.update("issue/people", body).is_ok(), is_allowed, "{name}");
    }
    assert!(error_message(mount.update("issue/web", json!({}))).contains("common_name field is required"));
    assert_eq!(error_message(mount.update("issue/none", json!({}))), "unknown role: none");
    let long = mount.update("issue/web", json!({ "common_name": "a.example.com", "ttl": "100h" })).expect("an answer");
    assert!(long.warnings[0].contains("longer than permitted"));
    response_data(mount.update("roles/web", json!({ "allow_any_name": true, "key_type": "ec" })));
    let beyond = json!({ "common_name": "a", "not_after": "2099-01-01T00:00:00Z" });
    assert!(error_message(mount.update("issue/web", beyond)).contains("beyond the expiration of the CA"));
}

#[test]
fn a_request_stays_within_the_times_of_its_role() {
    let mut mount = mount();
    let (from, to) = ("2023-11-14T00:00:00Z", "2023-11-20T00:00:00Z");
    response_data(
        mount.update(
            "roles/a",
            json!({ "allow_any_name": true, "key_type": "ec", "not_before": from, "not_after": to }),
        ),
    );
    let mut issue = |not_before: &str, not_after: &str| {
        let asked = json!({ "common_name": "a", "not_before": not_before, "not_after": not_after });
        let issued = response_data(mount.update("issue/a", asked));
        ["not_before", "expiration"]
            .map(|field| certificate::format_unix_seconds(issued[field].as_i64().expect("seconds")))
    };
    assert_eq!(issue("2020-01-01T00:00:00Z", "2023-12-01T00:00:00Z"), [from, to]);
    let within = ["2023-11-15T00:00:00Z", "2023-11-16T00:00:00Z"];
    assert_eq!(issue(within[0], within[1]), within);
}

#[test]
fn a_common_name_is_of_a_kind_that_the_role_allows() {
    let mut mount = mount();
    for (way, allowed, other) in
        [("hostname", "a.example.com", "ceo@a.example.com"), ("Email", "ceo@a.example.com", "a")]
    {
        response_data(mount.update(
            "roles/a",
            json!({ "allow_any_name": true, "key_type": "ec", "ttl": "1h", "cn_validations": way }),
        ));
        response_data(mount.update("issue/a", json!({ "common_name": allowed })));
        assert!(
            error_message(mount.update("issue/a", json!({ "common_name": other }))).contains("not allowed"),
            "{way}"
        );
    }
    for wrong in ["mail", "disabled,email"] {
        assert!(error_message(mount.update("roles/a", json!({ "cn_validations": wrong }))).contains("cn_validations"));
    }
}

#[test]
fn sign_verbatim_keeps_the_issuer_and_the_bounds_of_its_role() {
    let mut mount = mount();
    let second = json!({ "common_name": "Second", "key_type": "ec", "ttl": "700h", "issuer_name": "second" });
    let second = response_data(mount.update("root/generate/internal", second))["certificate"].clone();
    response_data(mount.update("roles/a", json!({ "issuer_ref": "root", "not_after_bound": "forbid" })));
    let csr = build_csr(json!({ "common_name": "a" }), Vec::new());
    let asked = json!({ "csr": csr, "ttl": "1h", "issuer_ref": "second" });
    assert_eq!(response_data(mount.update("sign-verbatim", asked.clone()))["issuing_ca"], second);
    assert_ne!(response_data(mount.update("sign-verbatim/a", asked))["issuing_ca"], second);
    let late = json!({ "csr": csr, "not_after": "2023-11-20T00:00:00Z" });
    assert!(error_message(mount.update("sign-verbatim/a", late)).contains("does not permit"));
    let by = |issuer: &str| json!({ "csr": csr, "common_name": "Sub CA", "ttl": "1h", "issuer_ref": issuer });
    assert_ne!(response_data(mount.update("root/sign-intermediate", by("root")))["issuing_ca"], second);
    assert_eq!(response_data(mount.update("root/sign-intermediate", by("second")))["issuing_ca"], second);
    assert!(error_message(mount.update("root/sign-intermediate", by("third"))).contains("unable to find"));
}

#[test]
fn a_common_name_that_is_no_host_stays_out_of_the_alternative_names() {
    let mut mount = mount();
    let role = json!({ "allowed_domains": "example.com", "allow_subdomains": true, "key_type": "ec", "cn_validations": "disabled" });
    response_data(mount.update("roles/devices", role));
    let names = |certificate: &Value| {
        let made = x509_cert::Certificate::from_der(&pem_to_der(certificate)).expect("a certificate").tbs_certificate;
        let names = made.get::<x509_cert::ext::pkix::SubjectAltName>().expect("one");
        names.map_or(0, |(_, names)| names.0.len())
    };
    let issued = response_data(mount.update("issue/devices", json!({ "common_name": "device/1234", "ttl": "1h" })));
    assert_eq!(names(&issued["certificate"]), 0);
    // cert-manager always excludes the common name.
    let text = build_csr(json!({ "common_name": "a.example.com" }), Vec::new());
    for (is_excluded, count) in [(json!("true"), 0), (json!(false), 1)] {
        let body = json!({ "csr": text, "exclude_cn_from_sans": is_excluded, "ttl": "1h" });
        assert_eq!(names(&response_data(mount.update("sign/devices", body))["certificate"]), count);
    }
}

#[test]
fn a_csr_has_the_requested_names_and_its_serial_number_is_taken_over() {
    let mut mount = mount();
    let body = json!({
        "common_name": "Sub CA", "key_type": "ec", "alt_names": "ca.example.com", "ip_sans": "10.0.0.1",
        "add_basic_constraints": true,
    });
    let made = response_data(mount.update("intermediate/generate/internal", body));
    let made = CertReq::from_der(&pem_to_der(&made["csr"])).expect("a CSR");
    let asked: Vec<String> =
        csr_extensions::extensions(&made).expect("extensions").iter().map(|asked| asked.extn_id.to_string()).collect();
    assert_eq!(asked, ["2.5.29.17", "2.5.29.19"]);

    let text = build_csr(json!({ "common_name": "a.example.com", "serial_number": "device-7" }), Vec::new());
    let mut subject = |allowed: &str| {
        let role = json!({ "allow_any_name": true, "key_type": "ec", "allowed_serial_numbers": allowed });
        response_data(mount.update("roles/devices", role));
        let signed = response_data(mount.update("sign/devices", json!({ "csr": text, "ttl": "1h" })));
        let signed = x509_cert::Certificate::from_der(&pem_to_der(&signed["certificate"])).expect("a certificate");
        signed.tbs_certificate.subject.to_string().contains("device-7")
    };
    assert!(subject("device-*") && !subject("other"));
}

#[test]
fn certificates_of_devices_have_no_end() {
    const NEVER: &str = "9999-12-31T23:59:59Z";
    let mut mount = TestMount::new(Pki);
    let root = json!({ "common_name": "Root CA", "key_type": "ec", "not_after": NEVER });
    let root = response_data(mount.update("root/generate/internal", root));
    assert_eq!(root["expiration"], 253_402_300_799_i64);
    response_data(
        mount.update("roles/devices", json!({ "allow_any_name": true, "key_type": "ec", "not_after": NEVER })),
    );
    let issued = response_data(mount.update("issue/devices", json!({ "common_name": "a.example.com" })));
    let issued = x509_cert::Certificate::from_der(&pem_to_der(&issued["certificate"])).expect("a certificate");
    assert_eq!(issued.tbs_certificate.validity.not_after.to_date_time().to_string(), NEVER);
    let listed = response_data(mount.run(holdfast_backend::logical::Operation::List, "certs/detailed", json!({})));
    let listed = listed["key_info"].as_object().expect("details");
    assert!(listed.values().all(|shown| shown["not_after"] == NEVER), "{listed:?}");
    assert!(error_message(mount.update("roles/devices", json!({ "not_after": "never" }))).contains("2030-01-02"));
}

#[test]
fn an_intermediate_issues_under_a_root() {
    let (mut root, mut below) = (mount(), TestMount::new(Pki));
    let made = response_data(
        below.update("intermediate/generate/internal", json!({ "common_name": "Sub CA", "key_type": "ed25519" })),
    );
    let signed = json!({ "csr": made["csr"], "common_name": "Sub CA", "ttl": "100h", "max_path_length": 0 });
    let signed = response_data(root.update("root/sign-intermediate", signed));
    let chain = [&signed["certificate"], &signed["issuing_ca"]].map(|part| part.as_str().expect("text"));
    let imported = response_data(below.update("intermediate/set-signed", json!({ "certificate": chain.join("\n") })));
    assert_eq!(imported["imported_issuers"].as_array().expect("a list").len(), 2);
    response_data(below.update("roles/any", json!({ "allow_any_name": true, "key_type": "ed25519" })));
    let issued = response_data(below.update("issue/any", json!({ "common_name": "x.org", "ttl": "1h" })));
    assert_eq!(issued["issuing_ca"], signed["certificate"]);
    assert_eq!(issued["ca_chain"].as_array().expect("a list").len(), 2);

    // Without a CA key nothing is signed; without proof of the private key no certificate is issued.
    let without = mount().update("root/sign-intermediate", json!({ "csr": "x" }));
    assert_eq!(error_message(without), "csr contains no data");
    let mut csr = pem_to_der(&made["csr"]);
    let last = csr.len() - 1;
    csr[last] ^= 1;
    let forged = json!({ "csr": encode_pem("CERTIFICATE REQUEST", &csr), "common_name": "Sub CA" });
    assert_eq!(error_message(root.update("root/sign-intermediate", forged)), "request signature invalid");
    // A CSR for a CA gets a certificate that is not for a CA.
    let verbatim = response_data(root.update("sign-verbatim", json!({ "csr": made["csr"], "ttl": "1h" })));
    assert!(!X509Certificate::from_der(&pem_to_der(&verbatim["certificate"])).expect("a certificate").1.is_ca());
}

/// Creates a CSR by a new key that requests these extensions.
fn build_csr(subject: Value, extensions: Vec<x509_cert::ext::Extension>) -> String {
    let now = holdfast_base::runtime::UnixTime(1_700_000_000_000_000_000);
    let entropy = holdfast_base::runtime::Entropy::seeded_u64(7);
    let pair = key_pair::PkiKeyPair::generate(crate::transit::KeyKind::P256, &entropy, now).expect("a key");
    let request = holdfast_backend::testing::request(Update, "", subject);
    let asked = x509_cert::request::ExtensionReq(extensions);
    let info = x509_cert::request::CertReqInfo {
        version: x509_cert::request::Version::V1,
        subject: subject::ca_subject(&request).and_then(|subject| subject.to_name()).expect("a name"),
        public_key: pair.public_key_info().expect("a key"),
        attributes: vec![asked.try_into().expect("an attribute")].try_into().expect("a set"),
    };
    let form = key_pair::RsaSignatureForm::default();
    let signature = pair.sign(&info.to_der().expect("DER"), form).expect("a signature");
    let csr = CertReq { info, algorithm: pair.algorithm(form).expect("an algorithm"), signature };
    encode_pem("CERTIFICATE REQUEST", &csr.to_der().expect("DER"))
}

fn domain(name: &str) -> x509_cert::ext::pkix::constraints::name::GeneralSubtree {
    constraints::subtree(constraints::parse_domain(name).expect("a domain"))
}

#[test]
fn the_limits_that_a_csr_requests_stay_in_the_certificate() {
    use x509_cert::ext::pkix::{
        BasicConstraints, ExtendedKeyUsage, KeyUsage, KeyUsages, NameConstraints, SubjectAltName, name::GeneralName,
    };
    let mut mount = mount();
    let names = NameConstraints {
        permitted_subtrees: Some(vec![domain("example.com")]),
        excluded_subtrees: Some(vec![domain("secret.example.com")]),
    };
    let own = "ca.example.com".to_string().try_into().expect("text");
    let (usage, server) = (KeyUsage(KeyUsages::DigitalSignature.into()), "1.3.6.1.5.5.7.3.1".parse().expect("an OID"));
    let basic = BasicConstraints { ca: true, path_len_constraint: Some(1) };
    let extensions = vec![
        certificate::encode_extension(&names, true).expect("an extension"),
        certificate::encode_extension(&SubjectAltName(vec![GeneralName::DnsName(own)]), false).expect("an extension"),
        certificate::encode_extension(&usage, true).expect("an extension"),
        certificate::encode_extension(&ExtendedKeyUsage(vec![server]), false).expect("an extension"),
        certificate::encode_extension(&basic, true).expect("an extension"),
    ];
    let text = build_csr(json!({ "common_name": "Sub CA" }), extensions.clone());
    let mut sign = |more: Value| {
        let mut body =
            json!({ "csr": text, "use_csr_values": true, "common_name": "other", "alt_names": "other", "ttl": "9h" });
        body.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
        let signed = response_data(mount.update("root/sign-intermediate", body));
        x509_cert::Certificate::from_der(&pem_to_der(&signed["certificate"])).expect("a certificate").tbs_certificate
    };
    let made = sign(json!({}));
    assert_eq!(made.subject.to_string(), "CN=Sub CA");
    assert_eq!(made.get::<NameConstraints>().expect("one"), Some((true, names)));
    let found = made.get::<SubjectAltName>().expect("one").expect("names").1;
    assert_eq!(
        found,
        SubjectAltName(vec![GeneralName::DnsName("ca.example.com".to_string().try_into().expect("text"))])
    );
    assert_eq!(made.get::<ExtendedKeyUsage>().expect("one").expect("usages").1, ExtendedKeyUsage(vec![server]));
    let usages = KeyUsages::DigitalSignature | KeyUsages::KeyCertSign | KeyUsages::CRLSign;
    assert_eq!(made.get::<KeyUsage>().expect("one"), Some((true, KeyUsage(usages))));
    assert_eq!(made.get::<BasicConstraints>().expect("one"), Some((true, basic)));
    // The limits of the request apply too.
    let made = sign(json!({ "max_path_length": 0, "permitted_dns_domains": "a.example.com" }));
    assert_eq!(made.get::<BasicConstraints>().expect("one").expect("limits").1.path_len_constraint, Some(0));
    let found = made.get::<NameConstraints>().expect("one").expect("limits").1;
    assert_eq!(found.permitted_subtrees, Some(vec![domain("a.example.com")]));
    assert_eq!(found.excluded_subtrees.map(|excluded| excluded.len()), Some(1));
    let twice = build_csr(json!({ "common_name": "Sub CA" }), vec![extensions[0].clone(), extensions[0].clone()]);
    let refusal = error_message(
        mount.update("root/sign-intermediate", json!({ "csr": twice, "use_csr_values": true, "ttl": "9h" })),
    );
    assert!(refusal.contains("twice"), "{refusal}");
}

#[test]
fn revoked_certificates_are_in_the_crl() {
    let mut mount = mount();
    let issue = |mount: &mut TestMount<Pki>| {
        response_data(mount.update("issue/web", json!({ "common_name": "a.example.com", "ttl": "1h" })))["serial_number"].clone()
    };
    let (first, second) = (issue(&mut mount), issue(&mut mount));
    let listed = |mount: &mut TestMount<Pki>| {
        let raw = mount.read("crl", json!({})).expect("an answer").raw.expect("a file");
        let (_, list) = x509_parser::revocation_list::CertificateRevocationList::from_der(&raw.body).expect("a list");
        let serials =
            list.iter_revoked_certificates().map(|revoked| revoked.raw_serial_as_string()).collect::<Vec<_>>();
        (serials, list.crl_number().expect("a number").to_string())
    };
    assert_eq!(listed(&mut mount), (vec![], "1".to_string()));
    let revoked = response_data(mount.update("revoke", json!({ "serial_number": first })));
    assert_eq!(revoked["state"], "revoked");
    assert_eq!(listed(&mut mount), (vec![first.as_str().expect("text").to_string()], "2".to_string()));
    let shown = response_data(mount.read(&format!("cert/{}", first.as_str().expect("text")), json!({})));
    assert_eq!(shown["revocation_time"], mount.now.seconds());
    assert_eq!(
        response_data(mount.read(&format!("cert/{}", second.as_str().expect("text")), json!({})))["revocation_time"],
        0
    );
    assert!(error_message(mount.update("revoke", json!({ "serial_number": "00:11" }))).contains("not found"));
    // A root that is renewed with its key continues the CRL.
    let renewed = json!({ "common_name": "Root CA", "key_ref": "default", "ttl": "700h" });
    let renewed = response_data(mount.update("root/generate/existing", renewed));
    response_data(mount.update("config/issuers", json!({ "default": renewed["issuer_id"] })));
    assert_eq!(listed(&mut mount).0, [first.as_str().expect("text")]);

    mount.now = mount.now.plus(std::time::Duration::from_secs(80 * 3600));
    mount.update("tidy", json!({ "tidy_cert_store": true, "tidy_revoked_certs": true })).expect("begun");
    while mount.tick().expect("a step") {}
    assert_eq!(listed(&mut mount).0, Vec::<String>::new());
    // The certificates of the roots are still stored.
    assert_eq!(mount.list("certs", json!({})).expect("a list").len(), 2);
}

/// Asks by OCSP for the status of a certificate that `issue/` returned.
fn ocsp_status(mount: &mut TestMount<Pki>, issued: &Value) -> x509_ocsp::SingleResponse {
    use sha2::{Digest, Sha384};
    use x509_cert::spki::AlgorithmIdentifierOwned;
    use x509_ocsp::{BasicOcspResponse, CertId, OcspRequest, OcspResponse, TbsRequest, Version};
    let read = |field: &str| x509_cert::Certificate::from_der(&pem_to_der(&issued[field])).expect("a certificate");
    let issuer = read("issuing_ca").tbs_certificate;
    let octets = |text: &[u8]| certificate::encode_octets(&Sha384::digest(text)).expect("a hash");
    let req_cert = CertId {
        hash_algorithm: AlgorithmIdentifierOwned {
            oid: "2.16.840.1.101.3.4.2.2".parse().expect("an OID"),
            parameters: None,
        },
        issuer_name_hash: octets(&issuer.subject.to_der().expect("DER")),
        issuer_key_hash: octets(issuer.subject_public_key_info.subject_public_key.raw_bytes()),
        serial_number: read("certificate").tbs_certificate.serial_number,
    };
    let asked = x509_ocsp::Request { req_cert, single_request_extensions: None };
    let tbs_request =
        TbsRequest { version: Version::V1, requestor_name: None, request_list: vec![asked], request_extensions: None };
    let request = OcspRequest { tbs_request, optional_signature: None }.to_der().expect("DER");
    let request = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, request);
    let answer = mount.update("ocsp", json!({ "req": request })).expect("an answer").raw.expect("a file");
    let bytes = OcspResponse::from_der(&answer.body).expect("a response").response_bytes.expect("an answer");
    let answer = BasicOcspResponse::from_der(bytes.response.as_bytes()).expect("an answer");
    answer.tbs_response_data.responses[0].clone()
}

#[test]
fn a_renewed_issuer_continues_for_a_deleted_one() {
    use x509_ocsp::CertStatus;
    let mut mount = mount();
    let issued = [(); 3]
        .map(|()| response_data(mount.update("issue/web", json!({ "common_name": "a.example.com", "ttl": "1h" }))));
    let serials = issued.each_ref().map(|issued| issued["serial_number"].as_str().expect("text").to_string());
    let former =
        response_data(mount.read("issuer/default", json!({})))["issuer_id"].as_str().expect("text").to_string();
    let renewed = json!({ "common_name": "Root CA", "key_ref": "default", "ttl": "700h" });
    let renewed = response_data(mount.update("root/generate/existing", renewed));
    response_data(mount.update("config/issuers", json!({ "default": renewed["issuer_id"] })));
    mount.run(Delete, &format!("issuer/{former}"), json!({})).expect("deleted");
    let listed = |mount: &mut TestMount<Pki>, path: &str| {
        let raw = mount.read(path, json!({})).expect("an answer").raw.expect("a file");
        let (_, list) = x509_parser::revocation_list::CertificateRevocationList::from_der(&raw.body).expect("a list");
        list.iter_revoked_certificates().map(|revoked| revoked.raw_serial_as_string()).collect::<BTreeSet<_>>()
    };
    assert_eq!(listed(&mut mount, "crl"), BTreeSet::new());
    assert!(matches!(ocsp_status(&mut mount, &issued[0]).cert_status, CertStatus::Good(_)));
    response_data(mount.update("revoke", json!({ "serial_number": serials[0] })));
    assert_eq!(listed(&mut mount, "crl"), BTreeSet::from([serials[0].clone()]));
    assert!(matches!(ocsp_status(&mut mount, &issued[0]).cert_status, CertStatus::Revoked(_)));
    // An earlier version stored such a revocation under the id of the deleted issuer.
    response_data(mount.update("revoke", json!({ "serial_number": serials[1] })));
    let key = format!("{}{}", crl::REVOKED, serials[1]);
    let mut revoked: Value = decode(&key, &mount.stored_value(&key).expect("a revocation")).expect("a record");
    revoked["issuer"] = json!(former);
    revoked["count"] = json!(1);
    mount.store(&key, &encode(&revoked));
    assert!(matches!(ocsp_status(&mut mount, &issued[1]).cert_status, CertStatus::Revoked(_)));
    for path in ["crl", "crl/delta"] {
        assert!(listed(&mut mount, path).contains(&serials[1]), "{path}");
    }
    assert!(matches!(ocsp_status(&mut mount, &issued[2]).cert_status, CertStatus::Good(_)));
}

#[test]
fn ocsp_calls_a_serial_unknown_unless_the_key_may_have_signed_elsewhere() {
    use x509_ocsp::CertStatus;
    let mut mount = mount();
    let foreign = response_data(mount.update("issue/web", json!({ "common_name": "a.example.com", "ttl": "1h" })));
    assert!(matches!(ocsp_status(&mut mount, &foreign).cert_status, CertStatus::Good(_)));
    for (kind, is_unknown) in [("internal", true), ("exported", false)] {
        let mut other = TestMount::new(Pki);
        let root = json!({ "common_name": "Other", "key_type": "ec", "ttl": "1h" });
        let mut asked = response_data(other.update(&format!("root/generate/{kind}"), root));
        asked["certificate"] = foreign["certificate"].clone();
        assert_eq!(matches!(ocsp_status(&mut other, &asked).cert_status, CertStatus::Unknown(_)), is_unknown, "{kind}");
    }
}

#[test]
fn ocsp_knows_certificates_that_are_not_stored() {
    use x509_ocsp::CertStatus;
    let mut mount = mount();
    let role = json!({ "allow_any_name": true, "key_type": "ec", "no_store": true });
    response_data(mount.update("roles/short", role));
    mount.update("config/crl", json!({ "ocsp_expiry": "0s" })).expect("settings");
    let issued = response_data(mount.update("issue/short", json!({ "common_name": "a.example.com", "ttl": "1h" })));
    let good = ocsp_status(&mut mount, &issued);
    assert!(matches!(good.cert_status, CertStatus::Good(_)), "{good:?}");
    assert_eq!(good.next_update, None);
    response_data(mount.update("revoke", json!({ "certificate": issued["certificate"] })));
    assert!(matches!(ocsp_status(&mut mount, &issued).cert_status, CertStatus::Revoked(_)));
}

#[test]
fn templates_of_a_role_are_filled_for_the_client() {
    let mut mount = mount();
    let role = json!({
        "allowed_domains": "{{identity.entity.name}}.example.com,{{identity.entity.id}}.example.com", "key_type": "ec",
        "allowed_domains_template": true, "allow_bare_domains": true, "allow_subdomains": true,
    });
    response_data(mount.update("roles/own", role));
    let mut issue = |name: &str| mount.update("issue/own", json!({ "common_name": name, "ttl": "1h" }));
    response_data(issue("ann.example.com"));
    response_data(issue("a.ann.example.com"));
    for name in ["bob.example.com", ".example.com", "{{identity.entity.id}}.example.com"] {
        assert!(error_message(issue(name)).contains("not allowed"), "{name}");
    }
}

#[test]
fn a_certificate_ends_with_its_lease() {
    let mut mount = mount();
    let mut role = json!({ "allow_any_name": true, "key_type": "ec", "generate_lease": true });
    response_data(mount.update("roles/leased", role.clone()));
    let body = json!({ "common_name": "a.example.com", "ttl": "1h" });
    let (issued, lease) = match mount.run_for_effect(Update, "issuer/root/issue/leased", body.clone()) {
        Ok(Effect::Lease(response, lease)) => (response_data(Ok(response)), lease),
        other => panic!("no lease: {other:?}"),
    };
    assert_eq!((lease.ttl.as_secs(), lease.renewable), (3600, false));
    let path = format!("cert/{}", issued["serial_number"].as_str().expect("text"));
    assert_eq!(response_data(mount.read(&path, json!({})))["revocation_time"], 0);
    // Ending the lease twice is allowed.
    for _ in 0..2 {
        mount.end_lease(&lease.secret).expect("an end");
        assert_eq!(response_data(mount.read(&path, json!({})))["revocation_time"], mount.now.seconds());
    }
    // The certificate ends with its lease, after at most 32 days here.
    response_data(mount.update("issuer/root", json!({ "leaf_not_after_behavior": "permit" })));
    role["max_ttl"] = json!("2000h");
    response_data(mount.update("roles/leased", role.clone()));
    match mount.run_for_effect(Update, "issue/leased", json!({ "common_name": "a.example.com", "ttl": "2000h" })) {
        Ok(Effect::Lease(response, lease)) => {
            let end = response_data(Ok(response))["expiration"].as_i64().expect("a moment");
            assert_eq!((end - mount.now.seconds(), lease.ttl.as_secs()), (32 * 86400, 32 * 86400));
        }
        other => panic!("no lease: {other:?}"),
    }
    // A certificate that is not stored cannot be revoked, so it gets no lease.
    role["no_store"] = json!(true);
    assert_eq!(response_data(mount.update("roles/leased", role))["generate_lease"], false);
    assert!(matches!(mount.run_for_effect(Update, "issue/leased", body), Ok(Effect::Answer(_))));
}

#[test]
fn an_rsa_issuer_signs_with_pss_if_the_role_requires_it() {
    let mut mount = TestMount::new(Pki);
    response_data(
        mount.update("root/generate/internal", json!({ "common_name": "Root CA", "key_type": "rsa", "ttl": "700h" })),
    );
    for (bits, hash, salt) in
        [(0, "2.16.840.1.101.3.4.2.1", 32), (384, "2.16.840.1.101.3.4.2.2", 48), (512, "2.16.840.1.101.3.4.2.3", 64)]
    {
        let role = json!({ "allow_any_name": true, "key_type": "ec", "use_pss": true, "signature_bits": bits });
        response_data(mount.update("roles/pss", role));
        let issued = response_data(mount.update("issue/pss", json!({ "common_name": "a.example.com", "ttl": "1h" })));
        let read = |field: &str| x509_cert::Certificate::from_der(&pem_to_der(&issued[field])).expect("a certificate");
        let (leaf, issuer) = (read("certificate"), read("issuing_ca"));
        let algorithm = &leaf.signature_algorithm;
        assert_eq!(algorithm.oid.to_string(), "1.2.840.113549.1.1.10");
        let parameters = algorithm.parameters.as_ref().expect("parameters").to_der().expect("DER");
        let parameters = pkcs1::RsaPssParams::from_der(&parameters).expect("parameters of PSS");
        assert_eq!((parameters.hash.oid.to_string().as_str(), parameters.salt_len), (hash, salt));
        let (key, text) =
            (&issuer.tbs_certificate.subject_public_key_info, leaf.tbs_certificate.to_der().expect("DER"));
        assert!(key_pair::is_signed(key, algorithm.oid, &text, leaf.signature.raw_bytes()));
        assert!(!key_pair::is_signed(key, algorithm.oid, &text[1..], leaf.signature.raw_bytes()));
    }
}

#[test]
fn a_foreign_root_is_cross_signed() {
    let mut mount = mount();
    let other = json!({ "common_name": "Other CA", "key_type": "ed25519", "ttl": "700h", "issuer_name": "other" });
    let other = response_data(mount.update("root/generate/internal", other));
    mount.update("config/urls", json!({ "crl_distribution_points": "http://ca.example.com/crl" })).expect("URLs");
    let read = |pem: &Value| x509_cert::Certificate::from_der(&pem_to_der(pem)).expect("a certificate");
    let signed =
        response_data(mount.update("issuer/root/sign-self-issued", json!({ "certificate": other["certificate"] })));
    let (before, after, issuer) =
        (read(&other["certificate"]), read(&signed["certificate"]), read(&signed["issuing_ca"]));
    let (before, content, issuer) = (before.tbs_certificate, &after.tbs_certificate, issuer.tbs_certificate);
    assert_eq!((&content.issuer, &content.subject), (&issuer.subject, &before.subject));
    assert_eq!(content.subject_public_key_info, before.subject_public_key_info);
    // Certificates below that root find it by this id.
    assert_eq!(authority::subject_key_id(content), authority::subject_key_id(&before));
    let text = content.to_der().expect("DER");
    let (key, algorithm) = (&issuer.subject_public_key_info, after.signature_algorithm.oid);
    assert!(key_pair::is_signed(key, algorithm, &text, after.signature.raw_bytes()));
    let leaf = response_data(mount.update("issuer/root/issue/web", json!({ "common_name": "a.example.com" })));
    for (body, reason) in [
        (json!({}), "PEM"),
        (json!({ "certificate": leaf["certificate"] }), "not a CA"),
        (json!({ "certificate": signed["certificate"] }), "not self-issued"),
        (
            json!({ "certificate": other["certificate"], "require_matching_certificate_algorithms": true }),
            "different types",
        ),
    ] {
        let refusal = error_message(mount.update("issuer/root/sign-self-issued", body));
        assert!(refusal.contains(reason), "{refusal}");
    }
}

#[test]
fn crls_of_several_servers_are_merged() {
    let mut mount = mount();
    let leaf = response_data(mount.update("issue/web", json!({ "common_name": "a.example.com", "ttl": "1h" })));
    response_data(mount.update("revoke", json!({ "serial_number": leaf["serial_number"] })));
    let own = response_data(mount.read("issuer/root/crl", json!({})))["crl"].clone();
    let entry = |time: Value| json!({ "serial_number": "0a:0b", "revocation_time": time });
    let mut given = |body: Value| mount.update("issuer/root/sign-revocation-list", body);
    let early = response_data(given(json!({ "revoked_certs": [entry(json!("2024-01-01T00:00:00Z"))] })))["crl"].clone();
    let late =
        response_data(given(json!({ "revoked_certs": [entry(json!(1_735_689_600))], "crl_number": 7 })))["crl"].clone();
    for (body, reason) in [
        (json!({ "revoked_certs": [{ "serial_number": "0a" }] }), "revocation_time"),
        (json!({ "revoked_certs": [entry(json!(1)), entry(json!(2))] }), "duplicate"),
        (json!({ "extensions": [{ "id": "2.5.29.20", "value": "" }] }), "reserved"),
        (json!({ "crl_number": -1 }), "0 or greater"),
        (json!({ "next_update": "0s" }), "greater than 0"),
    ] {
        let refusal = error_message(given(body));
        assert!(refusal.contains(reason), "{refusal}");
    }
    let both = json!({ "crls": [own, late, early], "crl_number": 8, "delta_crl_base_number": 3 });
    let response = mount.update("issuer/root/resign-crls", both).expect("a list");
    assert_eq!(response.warnings.len(), 1, "{:?}", response.warnings);
    let list =
        x509_cert::crl::CertificateList::from_der(&pem_to_der(&response_data(Ok(response))["crl"])).expect("a list");
    let revoked = list.tbs_cert_list.revoked_certificates.expect("entries");
    let of_other = revoked.iter().find(|entry| entry.serial_number.as_bytes() == [10, 11]).expect("the other server's");
    assert_eq!((revoked.len(), of_other.revocation_date.to_unix_duration().as_secs()), (2, 1_704_067_200));
    // A CRL of another issuer is refused.
    response_data(
        mount.update(
            "root/generate/internal",
            json!({ "common_name": "Other", "key_type": "ec", "issuer_name": "other" }),
        ),
    );
    let refusal = error_message(mount.update("issuer/other/resign-crls", json!({ "crls": [early] })));
    assert!(refusal.contains("not signed"), "{refusal}");
}

#[test]
fn the_chain_and_the_crl_signature_can_be_chosen() {
    let mut mount = mount();
    let other = json!({ "common_name": "Other CA", "key_type": "rsa", "ttl": "700h", "issuer_name": "other" });
    response_data(mount.update("root/generate/internal", other));
    let mut set =
        |field: &str, value: Value| mount.update("issuer/other", json!({ "issuer_name": "other", field: value }));
    assert!(error_message(set("manual_chain", json!(["root", "other"]))).contains("this issuer first"));
    assert!(
        error_message(set("revocation_signature_algorithm", json!("ECDSAWithSHA256"))).contains("SHA512WithRSAPSS")
    );
    let shown = response_data(set("revocation_signature_algorithm", json!("sha512withrsapss")));
    assert_eq!(
        (&shown["revocation_signature_algorithm"], &shown["manual_chain"]),
        (&json!("SHA512WithRSAPSS"), &Value::Null)
    );
    let list = response_data(mount.read("issuer/other/crl", json!({})))["crl"].clone();
    let list = x509_cert::crl::CertificateList::from_der(&pem_to_der(&list)).expect("a list");
    assert_eq!(list.signature_algorithm.oid.to_string(), "1.2.840.113549.1.1.10");
    let body = json!({ "issuer_name": "other", "manual_chain": "other,root" });
    assert_eq!(response_data(mount.update("issuer/other", body))["ca_chain"].as_array().map(Vec::len), Some(2));
    let issued =
        response_data(mount.update("issuer/other/issue/web", json!({ "common_name": "a.example.com", "ttl": "1h" })));
    assert_eq!((issued["ca_chain"].as_array().map(Vec::len), &issued["ca_chain"][0]), (Some(2), &issued["issuing_ca"]));
}

#[test]
fn a_ca_gets_the_limits_and_key_usages_of_the_request() {
    use x509_cert::ext::pkix::{KeyUsage, KeyUsages, NameConstraints, SubjectKeyIdentifier};
    let mut mount = mount();
    let body = json!({
        "common_name": "ca.example.com", "key_type": "ec", "ttl": "9h", "key_usage": "DigitalSignature,KeyAgreement",
        "permitted_dns_domains": "example.com", "excluded_ip_ranges": "10.0.0.0/8",
    });
    let made = mount.update("root/generate/internal", body).expect("an answer");
    assert!(made.warnings.iter().any(|warning| warning.contains("KeyAgreement")), "{:?}", made.warnings);
    let read =
        |made: &Value| x509_cert::Certificate::from_der(&pem_to_der(&made["certificate"])).expect("a certificate");
    let own = read(&response_data(Ok(made))).tbs_certificate;
    let usages = KeyUsages::DigitalSignature | KeyUsages::KeyCertSign | KeyUsages::CRLSign;
    assert_eq!(own.get::<KeyUsage>().expect("one").expect("usages").1, KeyUsage(usages));
    let limits = own.get::<NameConstraints>().expect("one").expect("limits").1;
    assert_eq!(limits.permitted_subtrees, Some(vec![domain("example.com")]));
    assert_eq!(limits.excluded_subtrees.map(|excluded| excluded.len()), Some(1));

    // An intermediate CA ends with its issuer, unless the request wants the rule of the issuer.
    let text = build_csr(json!({ "common_name": "Sub CA" }), Vec::new());
    let body = json!({ "csr": text, "common_name": "Sub CA", "ttl": "709h", "skid": "01:02:aB" });
    let signed = mount.update("issuer/root/sign-intermediate", body.clone()).expect("an answer");
    assert!(signed.warnings.iter().any(|warning| warning.contains("ends with its issuer")), "{:?}", signed.warnings);
    let signed = response_data(Ok(signed));
    let id = read(&signed).tbs_certificate.get::<SubjectKeyIdentifier>().expect("one").expect("an id").1;
    assert_eq!(id.0.as_bytes(), [1, 2, 0xab]);
    let root = response_data(mount.read("issuer/root/json", json!({})));
    let (root, shown) = (read(&root).tbs_certificate, signed["authority_key_id"].as_str().expect("an id").to_string());
    assert_eq!(shown, certificate::format_key_id(&authority::subject_key_id(&root)));
    let mut strict = body;
    strict["enforce_leaf_not_after_behavior"] = json!(true);
    assert!(error_message(mount.update("issuer/root/sign-intermediate", strict)).contains("beyond the expiration"));
}

/// Go and OpenSSL refuse a CA with a name that its issuers may not certify, and all certificates below that CA.
#[test]
fn a_ca_has_no_name_that_its_issuers_forbid() {
    use x509_cert::ext::pkix::SubjectAltName;
    let mut mount = TestMount::new(Pki);
    let root = json!({
        "common_name": "Root CA", "key_type": "ec", "ttl": "700h", "permitted_dns_domains": "example.com",
    });
    response_data(mount.update("root/generate/internal", root));
    let mut issuer = "default".to_string();
    // The last CA is below one that has no constraints of its own.
    for (name, names) in [("TeamCA", 0), ("Team CA", 0), ("ca.example.com", 1), ("TeamCA", 0)] {
        let made = json!({ "common_name": name, "key_type": "ec" });
        let made = response_data(mount.update("intermediate/generate/internal", made));
        for uses_csr in [false, true] {
            let body = json!({ "csr": made["csr"], "common_name": name, "use_csr_values": uses_csr, "ttl": "9h" });
            let signed = mount.update(&format!("issuer/{issuer}/sign-intermediate"), body).expect("an answer");
            let is_told = signed.warnings.iter().any(|warning| warning.contains("constraints"));
            assert_eq!(is_told, name == "TeamCA", "{:?}", signed.warnings);
            let signed = response_data(Ok(signed));
            let read = x509_cert::Certificate::from_der(&pem_to_der(&signed["certificate"])).expect("a certificate");
            let found = read.tbs_certificate.get::<SubjectAltName>().expect("one at most");
            assert_eq!(found.map_or(0, |(_, found)| found.0.len()), names, "{name} {uses_csr}");
            if name == "ca.example.com" && uses_csr {
                let bundle = json!({ "pem_bundle": signed["certificate"] });
                let imported = response_data(mount.update("issuers/import/cert", bundle));
                issuer = imported["imported_issuers"][0].as_str().expect("an id").to_string();
            }
        }
    }
}

#[test]
fn a_root_names_its_own_key_as_that_of_its_issuer() {
    let mut mount = TestMount::new(Pki);
    let root = json!({ "common_name": "Root CA", "key_type": "ec", "ttl": "9h", "skid": "0102" });
    let root = response_data(mount.update("root/generate/internal", root));
    let read = x509_cert::Certificate::from_der(&pem_to_der(&root["certificate"])).expect("a certificate");
    let own = certificate::format_key_id(&authority::subject_key_id(&read.tbs_certificate));
    assert_eq!(certificate::authority_key_id(&pem_to_der(&root["certificate"])), own);
}

/// Returns the number of the complete CRL, and the number of its entries.
fn crl_numbers(mount: &mut TestMount<Pki>) -> (String, usize) {
    let raw = mount.read("crl", json!({})).expect("an answer").raw.expect("a file");
    let (_, list) = x509_parser::revocation_list::CertificateRevocationList::from_der(&raw.body).expect("a list");
    (list.crl_number().expect("a number").to_string(), list.iter_revoked_certificates().count())
}

fn issue_and_revoke(mount: &mut TestMount<Pki>) -> Result<Response> {
    let issued = response_data(mount.update("issue/web", json!({ "common_name": "a.example.com", "ttl": "1h" })));
    mount.update("revoke", json!({ "serial_number": issued["serial_number"] }))
}

#[test]
fn the_read_of_a_short_crl_after_a_revocation_writes_nothing() {
    let mut mount = mount();
    response_data(issue_and_revoke(&mut mount));
    let records = |mount: &TestMount<Pki>| Vec::from_iter(mount.keys().iter().map(|key| mount.stored_value(key)));
    let before = records(&mount);
    assert_eq!(crl_numbers(&mut mount), ("1".into(), 1));
    assert_eq!(records(&mount), before);
    for _ in 0..5 {
        response_data(issue_and_revoke(&mut mount));
    }
    assert_eq!(crl_numbers(&mut mount), ("2".into(), 6), "a burst builds no CRL for each revocation");
}

#[test]
fn a_crl_follows_its_setting_disable() {
    let mut mount = mount_with_revocations(2);
    for (disable, entries) in [(false, 2), (true, 0), (false, 2)] {
        response_data(mount.update("config/crl", json!({ "disable": disable })));
        assert_eq!(crl_numbers(&mut mount).1, entries);
    }
}

#[test]
fn an_imported_issuer_lists_the_revoked_issuers_below_it() {
    let (mut upper, mut lower) = (TestMount::new(Pki), TestMount::new(Pki));
    let named = |name: &str| json!({ "common_name": name, "key_type": "ec", "ttl": "600h" });
    let root = response_data(upper.update("root/generate/exported", named("Root CA")));
    let csr = response_data(lower.update("intermediate/generate/internal", named("Lower CA")));
    let signed = json!({ "csr": csr["csr"], "common_name": "Lower CA", "ttl": "100h" });
    let signed = response_data(upper.update("root/sign-intermediate", signed));
    response_data(lower.update("intermediate/set-signed", json!({ "certificate": signed["certificate"] })));
    response_data(lower.update("issuer/default/revoke", json!({})));
    let bundle = ["certificate", "private_key"].map(|part| root[part].as_str().expect("PEM")).join("\n");
    let imported = response_data(lower.update("issuers/import/bundle", json!({ "pem_bundle": bundle })));
    response_data(lower.update("config/issuers", json!({ "default": imported["imported_issuers"][0] })));
    assert_eq!(crl_numbers(&mut lower).1, 1);
}

#[test]
fn a_crl_above_max_crl_entries_loses_no_revocation() {
    let mut mount = mount();
    response_data(mount.update("config/crl", json!({ "max_crl_entries": 1 })));
    for entries in 1..=3 {
        assert_eq!(response_data(issue_and_revoke(&mut mount))["state"], "revoked");
        assert_eq!(crl_numbers(&mut mount).1, entries);
    }
    let large = mount.update("config/crl", json!({ "max_crl_entries": 1_000_000 })).expect("earlier releases take it");
    assert!(large.warnings[0].contains("at most 500000 entries"), "{:?}", large.warnings);
    for wrong in [-2, -100] {
        assert!(
            error_message(mount.update("config/crl", json!({ "max_crl_entries": wrong }))).contains("max_crl_entries")
        );
    }
}

/// Returns a mount with this number of revocations.
fn mount_with_revocations(count: u32) -> TestMount<Pki> {
    let mut mount = mount();
    // With this setting, the revocation builds no CRL, which would lack the copies.
    response_data(mount.update("config/crl", json!({ "auto_rebuild": true })));
    response_data(issue_and_revoke(&mut mount));
    response_data(mount.update("config/crl", json!({ "auto_rebuild": false })));
    let key = mount.keys().into_iter().find(|key| key.starts_with(crl::REVOKED)).expect("a revocation");
    let record = mount.stored_value(&key).expect("a record");
    for number in 1..count {
        mount.store(&format!("{}01:{}", crl::REVOKED, hex::encode(number.to_be_bytes())), &record);
    }
    mount
}

#[test]
fn a_crl_has_100_000_entries() {
    let mut mount = mount_with_revocations(100_000);
    assert_eq!(crl_numbers(&mut mount), ("1".into(), 100_000));
    assert!(mount.keys().iter().all(|key| mount.stored_value(key).expect("a value").len() < 64 * 1024));
}

#[test]
fn a_long_crl_is_built_once_for_each_change() {
    let mut mount = mount_with_revocations(4000);
    assert_eq!([(); 2].map(|()| crl_numbers(&mut mount)), [("1".into(), 4000), ("1".into(), 4000)]);
    response_data(issue_and_revoke(&mut mount));
    assert_eq!(crl_numbers(&mut mount), ("2".into(), 4001));
    mount.restart();
    assert_eq!(crl_numbers(&mut mount), ("3".into(), 4001));
    // The commit of the next CRL conflicts with a revocation.
    response_data(issue_and_revoke(&mut mount));
    let key = mount.keys().into_iter().find(|key| key.starts_with("crls/")).expect("the state of the CRLs");
    let before = mount.stored_value(&key).expect("a record");
    mount.request_id = "first".into();
    assert_eq!(crl_numbers(&mut mount), ("4".into(), 4002));
    mount.store(&key, &before);
    response_data(issue_and_revoke(&mut mount));
    assert_eq!(crl_numbers(&mut mount), ("4".into(), 4002), "the repeated request keeps its CRL");
    mount.request_id = "second".into();
    assert_eq!(crl_numbers(&mut mount), ("5".into(), 4003));
}

#[test]
fn names_with_other_letters_are_in_ascii() {
    let mut mount = mount();
    let issued = response_data(mount.update("issue/web", json!({ "common_name": "bücher.example.com", "ttl": "1h" })));
    let leaf = pem_to_der(&issued["certificate"]);
    let (_, leaf) = X509Certificate::from_der(&leaf).expect("a certificate");
    assert_eq!(leaf.subject().to_string(), "CN=bücher.example.com");
    let names = leaf.subject_alternative_name().expect("one").expect("names").value;
    assert_eq!(names.general_names, [x509_parser::extensions::GeneralName::DNSName("xn--bcher-kva.example.com")]);
}

#[test]
fn an_imported_rsa_key_may_have_another_length() {
    let mut mount = mount();
    let bundle = include_str!("../../../../tests/it/fixtures/rsa-2560.pem");
    let imported = response_data(mount.update("config/ca", json!({ "pem_bundle": bundle })));
    response_data(mount.update("config/issuers", json!({ "default": imported["imported_issuers"][0] })));
    let issued = response_data(mount.update("issue/web", json!({ "common_name": "a.example.com", "ttl": "1h" })));
    let read = |pem: &Value| x509_cert::Certificate::from_der(&pem_to_der(pem)).expect("a certificate");
    let (leaf, root) = (read(&issued["certificate"]), read(&issued["issuing_ca"]));
    let (text, signature) = (leaf.tbs_certificate.to_der().expect("DER"), leaf.signature.raw_bytes());
    let key = &root.tbs_certificate.subject_public_key_info;
    assert!(key_pair::is_signed(key, leaf.signature_algorithm.oid, &text, signature));
    // The stored names of the key types must not change.
    let stored: Value = decode("authority", &mount.stored_value("authority").expect("a record")).expect("JSON");
    let keys = stored["keys"].as_object().expect("keys").values();
    let kinds: BTreeSet<&str> = keys.filter_map(|key| key["pair"]["kind"].as_str()).collect();
    assert_eq!(kinds, BTreeSet::from(["ecdsa-p256", "rsa-4096"]));
}

#[test]
fn large_sets_in_der_are_refused_before_parsing() {
    use holdfast_backend::der::testing::{encode_element, encode_single_set_name};
    let mut mount = mount();
    let base64 = |bytes: Vec<u8>| base64::Engine::encode(&base64::engine::general_purpose::STANDARD, bytes);
    let mut ocsp = |members| {
        let requestor = encode_element(0xa1, &encode_element(0xa4, &encode_single_set_name(members)));
        let request = encode_element(0x30, &encode_element(0x30, &[requestor, encode_element(0x30, &[])].concat()));
        let answer = mount.update("ocsp", json!({ "req": base64(request) })).expect("an answer").raw.expect("a file");
        x509_ocsp::OcspResponse::from_der(&answer.body).expect("a response").response_status
    };
    assert_eq!(ocsp(3), x509_ocsp::OcspResponseStatus::Unauthorized);
    assert_eq!(ocsp(1000), x509_ocsp::OcspResponseStatus::MalformedRequest);
    let hostile =
        encode_element(0x30, &encode_element(0x30, &[encode_element(2, &[0]), encode_single_set_name(1000)].concat()));
    for (path, field, label) in [
        ("sign/web", "csr", "CERTIFICATE REQUEST"),
        ("sign-verbatim", "csr", "CERTIFICATE REQUEST"),
        ("root/sign-intermediate", "csr", "CERTIFICATE REQUEST"),
        ("root/sign-self-issued", "certificate", "CERTIFICATE"),
        ("revoke", "certificate", "CERTIFICATE"),
        ("issuers/import/cert", "pem_bundle", "CERTIFICATE"),
    ] {
        let error = error_message(mount.update(path, json!({ field: encode_pem(label, &hostile) })));
        assert!(error.contains("sets have more than 256 members"), "{path}: {error}");
    }
}

#[test]
fn the_number_of_names_is_limited() {
    let mut mount = mount();
    let names = |count: usize| (0..count).map(|number| format!("h{number}.example.com")).collect::<Vec<_>>();
    let body = json!({ "common_name": "a.example.com", "alt_names": names(5001) });
    assert!(error_message(mount.update("issue/web", body)).contains("alt_names"));
    let key = rcgen::KeyPair::generate().expect("a key");
    let csr = rcgen::CertificateParams::new(names(5001)).expect("names").serialize_request(&key).expect("a CSR");
    let body = json!({ "common_name": "a.example.com", "csr": csr.pem().expect("PEM") });
    assert!(error_message(mount.update("sign/web", body)).contains("at most 5000 alternative names"));
    let body = json!({ "common_name": "Other", "key_type": "ec", "ou": names(200) });
    assert!(error_message(mount.update("root/generate/internal", body)).contains("more than 128 values"));
}
