use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber, SigningKey,
    date_time_ymd,
};
use serde_json::json;
use x509_cert::der::asn1::{BitString, GeneralizedTime, ObjectIdentifier, OctetString};
use x509_cert::der::{Decode, Encode};
use x509_cert::spki::AlgorithmIdentifierOwned;
use x509_ocsp::{
    BasicOcspResponse, CertStatus, OcspGeneralizedTime, OcspRequest, OcspResponse, ResponderId, ResponseData,
    RevokedInfo, SingleResponse, Version,
};

use super::*;
use holdfast_backend::Effect;
use holdfast_backend::logical::Operation;
use holdfast_backend::testing::TestMount;
use holdfast_base::runtime::UnixTime;
use holdfast_base::sync::Mutex;
use holdfast_outbound::testing::{FakeWebServer, make_response};

fn new_root_ca(name: &str) -> CertifiedIssuer<'static, KeyPair> {
    CertifiedIssuer::self_signed(authority_params(name), KeyPair::generate().unwrap()).unwrap()
}

fn new_intermediate_ca(
    name: &str,
    serial: u64,
    ca: &CertifiedIssuer<'static, KeyPair>,
) -> CertifiedIssuer<'static, KeyPair> {
    let mut params = authority_params(name);
    params.serial_number = Some(serial.into());
    CertifiedIssuer::signed_by(params, KeyPair::generate().unwrap(), ca).unwrap()
}

fn authority_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn client_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(vec![format!("{name}.example")]).unwrap();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params
}

/// Logs in with a new certificate of the CA.
fn log_in(
    mount: &mut TestMount<Cert>,
    ca: &CertifiedIssuer<'static, KeyPair>,
    params: CertificateParams,
) -> Result<holdfast_backend::Login> {
    let signed = params.signed_by(&KeyPair::generate().unwrap(), ca).unwrap();
    mount.client.certificates = Arc::new([signed.der().to_vec()]);
    mount.login("login", json!({}))
}

fn mount(ca: &CertifiedIssuer<'static, KeyPair>, mut role: Value) -> TestMount<Cert> {
    let mut mount = TestMount::new(Cert);
    role["certificate"] = ca.pem().into();
    mount.update("certs/Web", role).unwrap();
    mount
}

#[test]
fn certificates_of_the_ca_log_in_and_no_others() {
    let ca = new_root_ca("ca");
    let mut mount = mount(&ca, json!({"allowed_common_names": "shop-*", "token_policies": "web"}));
    let login = log_in(&mut mount, &ca, client_params("shop-1")).unwrap();
    assert_eq!((login.alias.unwrap().name.as_str(), login.metadata["cert_name"].as_str()), ("shop-1", "web"));
    assert_eq!((login.token.policies.as_slice(), login.display_name.as_str()), (&["web".to_string()][..], "web"));
    assert!(log_in(&mut mount, &ca, client_params("bank-1")).is_err());
    // A certificate of another CA with the same name.
    assert!(log_in(&mut mount, &new_root_ca("ca"), client_params("shop-1")).is_err());
    let mut old = client_params("shop-1");
    old.not_after = date_time_ymd(2020, 1, 1);
    assert!(log_in(&mut mount, &ca, old).is_err());
    mount.client.certificates = Arc::default();
    assert!(mount.login("login", json!({})).unwrap_err().to_string().contains("must be supplied"));
}

#[test]
fn a_client_with_its_chain_admits_no_other() {
    let (ca, mut mount) = (new_root_ca("ca"), TestMount::new(Cert));
    let own = client_params("a").signed_by(&KeyPair::generate().unwrap(), &ca).unwrap();
    mount.update("certs/web", json!({ "certificate": own.pem() + &ca.pem() })).unwrap();
    assert!(log_in(&mut mount, &ca, client_params("b")).is_err());
    mount.client.certificates = Arc::new([own.der().to_vec()]);
    mount.login("login", json!({})).unwrap();
}

#[test]
fn a_list_of_blanks_lifts_no_limit() {
    let ca = new_root_ca("ca");
    assert!(log_in(&mut mount(&ca, json!({ "allowed_common_names": " ," })), &ca, client_params("a")).is_err());
}

#[test]
fn the_limits_of_the_trusted_ca_hold() {
    let changes: [fn(&mut CertificateParams); 6] = [
        |ca| {
            ca.custom_extensions = vec![rcgen::CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0])];
            ca.custom_extensions[0].set_criticality(true);
        },
        |ca| ca.not_after = date_time_ymd(2020, 1, 1),
        |ca| ca.not_before = date_time_ymd(2200, 1, 1),
        |ca| ca.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth],
        |ca| ca.key_usages = vec![KeyUsagePurpose::CrlSign],
        |ca| ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)),
    ];
    for (number, change) in changes.into_iter().map(Some).chain([None]).enumerate() {
        let mut params = authority_params("root");
        change.inspect(|change| change(&mut params));
        let root = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let (mut mount, lower) = (mount(&root, json!({})), new_intermediate_ca("lower", 2, &root));
        let client = client_params("a").signed_by(&KeyPair::generate().unwrap(), &lower).unwrap();
        mount.client.certificates = Arc::new([client.der().to_vec(), lower.der().to_vec()]);
        assert_eq!(mount.login("login", json!({})).is_ok(), change.is_none(), "{number}");
    }
}

#[test]
fn a_ca_constrains_addresses_and_hosts_together() {
    use rcgen::GeneralSubtree::{DnsName, Rfc822Name};
    let mut params = authority_params("root");
    params.name_constraints = Some(rcgen::NameConstraints {
        permitted_subtrees: vec![Rfc822Name("shop.test".into()), DnsName("a.example".into())],
        excluded_subtrees: vec![Rfc822Name("bob@shop.test".into())],
    });
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    for (host, address, is_admitted) in [
        ("a", "ann@shop.test", true),
        ("b", "ann@shop.test", false),
        ("a", "bob@shop.test", false),
        ("a", "ann@bank.test", false),
    ] {
        let mut client = client_params(host);
        client.subject_alt_names.push(rcgen::SanType::Rfc822Name(address.try_into().unwrap()));
        assert_eq!(log_in(&mut mount(&ca, json!({})), &ca, client).is_ok(), is_admitted, "{host} {address}");
    }
}

#[test]
fn an_intermediate_ca_constrains_uris_and_addresses() {
    let (root, mut params) = (new_root_ca("root"), authority_params("lower"));
    // Permits the URIs and the email addresses of one domain.
    let subtrees = [&b"\x30\x1c\xa0\x1a\x30\x0b\x86\x09shop.test"[..], b"\x30\x0b\x81\x09shop.test"].concat();
    params.custom_extensions = vec![rcgen::CustomExtension::from_oid_content(&[2, 5, 29, 30], subtrees)];
    let lower = CertifiedIssuer::signed_by(params, KeyPair::generate().unwrap(), &root).unwrap();
    // This copy has the same masked form, but constrains no URIs.
    let mut forged = lower.der().to_vec();
    let at = forged.windows(3).position(|bytes| bytes == b"\x86\x09s").unwrap();
    forged[at] = 0x81;
    for (uri, address, is_admitted) in [
        ("spiffe://shop.test/web", "ann@shop.test", true),
        ("spiffe://bank.test/web", "ann@shop.test", false),
        ("spiffe://shop.test/web", "ann@bank.test", false),
    ] {
        let mut client = client_params("a");
        client.subject_alt_names.push(rcgen::SanType::URI(uri.try_into().unwrap()));
        client.subject_alt_names.push(rcgen::SanType::Rfc822Name(address.try_into().unwrap()));
        let client = client.signed_by(&KeyPair::generate().unwrap(), &lower).unwrap().der().to_vec();
        let admits = |cas: &[&[u8]]| {
            let mut mount = mount(&root, json!({}));
            mount.client.certificates = [&client[..]].iter().chain(cas).map(|der| der.to_vec()).collect();
            mount.login("login", json!({})).is_ok()
        };
        assert_eq!(admits(&[lower.der()]), is_admitted, "{uri} {address}");
        assert_eq!(admits(&[lower.der(), &forged]), is_admitted, "{uri} {address}");
        assert!(!admits(&[&forged]) && (is_admitted || !admits(&[&forged, lower.der()])), "{uri} {address}");
    }
}

#[test]
fn an_outdated_ocsp_answer_does_not_hide_the_next_service() {
    let ca = new_root_ca("ca");
    let mut mount = mount(&ca, json!({"ocsp_enabled": true, "ocsp_servers_override": "http://a.test,http://b.test"}));
    let signed = client_params("a").signed_by(&KeyPair::generate().unwrap(), &ca).unwrap();
    mount.client.certificates = Arc::new([signed.der().to_vec()]);
    let Ok(Effect::Ask(question)) = mount.run_for_effect(Operation::Update, "login", json!({})) else { panic!() };
    for (age, is_final) in [(60, true), (7200, false)] {
        let answer = ocsp_response(&ca, &question, CertStatus::good(), age, mount.now);
        let answer = STANDARD.decode(answer["answers"][0].as_str().unwrap()).unwrap();
        assert_eq!(ocsp::is_final(&question, &answer, mount.now), is_final);
    }
}

#[test]
fn a_role_limits_organizations_and_takes_the_oldest_name_of_the_ttl() {
    let ca = new_root_ca("ca");
    let mut mount = mount(&ca, json!({"allowed_organizations": "Shop*", "lease": 60}));
    let of = |organization: &str| {
        let mut params = client_params("a");
        params.distinguished_name.push(DnType::OrganizationName, organization);
        params
    };
    assert!(log_in(&mut mount, &ca, of("Other")).is_err() && log_in(&mut mount, &ca, client_params("a")).is_err());
    assert_eq!(log_in(&mut mount, &ca, of("Shop Ltd")).unwrap().token.ttl.as_secs(), 60);
    mount.update("certs/web", json!({"lease": 5, "token_ttl": 90})).unwrap();
    assert_eq!(log_in(&mut mount, &ca, of("Shop Ltd")).unwrap().token.ttl.as_secs(), 90);
}

#[test]
fn a_pasted_private_key_is_not_returned() {
    let ca = new_root_ca("ca");
    let bundle = ca.key().serialize_pem() + &ca.pem();
    let mut mount = TestMount::new(Cert);
    let written = mount.update("certs/a", json!({"certificate": bundle})).unwrap();
    assert!(written.warnings[0].contains("private key"));
    assert!(!String::from_utf8_lossy(&mount.stored_value("cert/a").unwrap()).contains("PRIVATE"));
    assert!(log_in(&mut mount, &ca, client_params("a")).is_ok());
    // A role that an earlier release has stored.
    let stored = json!({"certificate": bundle, "ocsp": {"ca_certificates": bundle}});
    mount.store("cert/b", &holdfast_backend::json::encode(&stored));
    let shown = mount.read("certs/b", json!({})).unwrap().data.unwrap();
    assert_eq!((&shown["certificate"], &shown["ocsp_ca_certificates"]), (&json!(ca.pem()), &json!(ca.pem())));
}

/// The key usages of a certificate must allow a client to log in.
#[test]
fn a_certificate_for_another_use_does_not_log_in() {
    let ca = new_root_ca("ca");
    let mut mount = mount(&ca, json!({}));
    let mut server = client_params("a");
    server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    assert!(log_in(&mut mount, &ca, server).is_err());
    let mut encrypts = client_params("a");
    encrypts.key_usages = vec![KeyUsagePurpose::KeyEncipherment];
    assert!(log_in(&mut mount, &ca, encrypts).is_err());
    assert!(log_in(&mut mount, &ca, client_params("a")).is_ok());
}

/// Two certificates can have the same serial number, names and key ids.
#[test]
fn a_single_trusted_certificate_is_compared_byte_by_byte() {
    let ca = new_root_ca("ca");
    let mut params = client_params("a");
    params.serial_number = Some(SerialNumber::from(7));
    let own = params.clone().signed_by(&KeyPair::generate().unwrap(), &ca).unwrap();
    let mut mount = TestMount::new(Cert);
    mount.update("certs/a", json!({"certificate": own.pem()})).unwrap();
    mount.client.certificates = Arc::new([own.der().to_vec()]);
    assert!(mount.login("login", json!({})).is_ok());
    assert!(log_in(&mut mount, &ca, params).is_err());
}

fn client_params_with_serial(serial: u64) -> CertificateParams {
    let mut params = client_params("a");
    params.serial_number = Some(serial.into());
    params
}

/// A revocation list in PEM for the years from `begins` to `ends`.
fn build_crl(ca: &CertifiedIssuer<'static, KeyPair>, serials: &[u64], begins: i32, ends: i32) -> String {
    crl_params(serials, begins, ends).signed_by(ca).unwrap().pem().unwrap()
}

fn crl_params(serials: &[u64], begins: i32, ends: i32) -> CertificateRevocationListParams {
    let revoked = |serial: &u64| RevokedCertParams {
        serial_number: (*serial).into(),
        revocation_time: date_time_ymd(begins, 1, 1),
        reason_code: None,
        invalidity_date: None,
    };
    CertificateRevocationListParams {
        this_update: date_time_ymd(begins, 1, 1),
        next_update: date_time_ymd(ends, 1, 1),
        crl_number: 1_u64.into(),
        issuing_distribution_point: None,
        revoked_certs: serials.iter().map(revoked).collect(),
        key_identifier_method: rcgen::KeyIdMethod::Sha256,
    }
}

/// A CA revokes certificates after the server has fetched its list.
#[tokio::test]
async fn a_list_with_a_url_is_fetched_again() {
    let ca = new_root_ca("ca");
    let mut mount = mount(&ca, json!({}));
    let served = Arc::new(Mutex::new((200, build_crl(&ca, &[12], 2021, 2033))));
    let answered = Arc::clone(&served);
    let web = FakeWebServer::new(move |_| {
        let (status, list) = answered.lock().clone();
        make_response(status, list)
    });
    let runtime = web.runtime();
    let asked = json!({"url": "http://ca.test/list"});
    let question = match mount.run_for_effect(Operation::Update, "crls/ca", asked.clone()) {
        Ok(Effect::Ask(question)) => question,
        other => panic!("{other:?}"),
    };
    mount.external_reply = Some(mount.query_external(&question, &runtime).await.unwrap());
    mount.update("crls/ca", asked).unwrap();
    mount.external_reply = None;
    assert!(
        log_in(&mut mount, &ca, client_params_with_serial(12)).is_err()
            && log_in(&mut mount, &ca, client_params_with_serial(13)).is_ok()
    );
    assert_eq!(mount.read("crls/ca", json!({})).unwrap().data.unwrap()["url"], "http://ca.test/list");

    let newer = build_crl(&ca, &[12, 13], 2023, 2033);
    for (status, list, is_revoked) in [
        (503, String::new(), false),
        (200, "no list".into(), false),
        (200, build_crl(&new_root_ca("other"), &[13], 2023, 2033), false),
        // Somebody else can write the name of the CA, but not sign with its key.
        (200, build_crl(&new_root_ca("ca"), &[13], 2023, 2033), false),
        // With this list, no later one would count for years.
        (200, build_crl(&ca, &[12, 13], 2030, 2033), false),
        (200, build_crl(&ca, &[12], 2023, 2033), false),
        (200, newer, true),
        // A list from before the revocation, which somebody on the way could bring back.
        (200, build_crl(&ca, &[12], 2022, 2023), true),
    ] {
        *served.lock() = (status, list);
        mount.now = mount.now.plus(Duration::from_secs(25 * 3600));
        let due = mount.due_intents().unwrap();
        assert_eq!((due.len(), mount.due_intents().unwrap().len()), (1, 0), "one fetch at a time");
        mount.undo(&due[0], &runtime).await.unwrap();
        mount.tick().unwrap();
        assert_eq!(log_in(&mut mount, &ca, client_params_with_serial(13)).is_err(), is_revoked, "{status}");
        assert!(log_in(&mut mount, &ca, client_params_with_serial(12)).is_err());
    }
    assert!(!mount.keys().iter().any(|key| key.starts_with("crl-fetched/")));
    mount.update("crls/ca", json!({"crl": build_crl(&ca, &[], 2023, 2033)})).unwrap();
    mount.now = mount.now.plus(Duration::from_secs(25 * 3600));
    assert_eq!(mount.due_intents().unwrap().len(), 0, "the client has written the list itself");
}

#[tokio::test]
async fn a_list_that_nothing_proves_brings_no_certificate_back() {
    let (ca, forger) = (new_root_ca("ca"), new_root_ca("ca"));
    let mut mount = mount(&ca, json!({}));
    let served = Arc::new(Mutex::new(build_crl(&ca, &[12], 2021, 2022)));
    let answered = Arc::clone(&served);
    let runtime = FakeWebServer::new(move |_| make_response(200, answered.lock().clone())).runtime();
    let asked = json!({ "url": "http://ca.test/list" });
    mount.external_reply = Some(mount.query_external(&asked, &runtime).await.unwrap());
    mount.update("crls/ca", asked.clone()).unwrap();
    mount.update("certs/Web", json!({ "certificate": new_root_ca("other").pem() })).unwrap();
    assert!(mount.update("crls/second", asked).unwrap_err().to_string().contains("use https"));
    mount.external_reply = None;

    for (serials, year, kept) in [(&[][..], 2022, json!({"12": {}})), (&[13], 2023, json!({"12": {}, "13": {}}))] {
        *served.lock() = build_crl(&forger, serials, year, 2033);
        mount.now = mount.now.plus(Duration::from_secs(25 * 3600));
        for intent in mount.due_intents().unwrap() {
            mount.undo(&intent, &runtime).await.unwrap();
        }
        mount.tick().unwrap();
        assert_eq!(mount.read("crls/ca", json!({})).unwrap().data.unwrap()["serials"], kept);
    }
}

/// An entry of the log has no space for several long lists.
#[tokio::test]
async fn fetched_lists_are_taken_over_one_by_one() {
    let ca = new_root_ca("ca");
    let mut mount = mount(&ca, json!({}));
    let served = Arc::new(Mutex::new(build_crl(&ca, &[], 2021, 2022)));
    let answered = Arc::clone(&served);
    let runtime = FakeWebServer::new(move |_| make_response(200, answered.lock().clone())).runtime();
    for name in ["a", "b", "c"] {
        let asked = json!({ "url": format!("http://ca.test/{name}") });
        mount.external_reply = Some(mount.query_external(&asked, &runtime).await.unwrap());
        mount.update(&format!("crls/{name}"), asked).unwrap();
    }
    mount.external_reply = None;
    *served.lock() = build_crl(&ca, &[13], 2023, 2033);
    mount.now = mount.now.plus(Duration::from_secs(25 * 3600));
    for intent in mount.due_intents().unwrap() {
        mount.undo(&intent, &runtime).await.unwrap();
    }
    for taken in 1..=3 {
        assert_eq!(mount.tick().unwrap(), taken < 3, "whether there are more");
        let serials = ["a", "b", "c"]
            .map(|name| mount.read(&format!("crls/{name}"), json!({})).unwrap().data.unwrap()["serials"].clone());
        assert_eq!(serials.iter().filter(|serials| **serials == json!({"13": {}})).count(), taken);
    }
}

#[test]
fn a_revoked_certificate_does_not_log_in() {
    let ca = new_root_ca("ca");
    let mut mount = mount(&ca, json!({}));
    let list = |ca: &CertifiedIssuer<'static, KeyPair>| build_crl(ca, &[13], 2023, 2033);
    assert!(log_in(&mut mount, &ca, client_params_with_serial(13)).is_ok());
    // A list of another CA says nothing about this certificate.
    mount.update("crls/other", json!({"crl": list(&new_root_ca("other"))})).unwrap();
    assert!(log_in(&mut mount, &ca, client_params_with_serial(13)).is_ok());
    mount.update("crls/own", json!({"crl": list(&ca)})).unwrap();
    assert!(log_in(&mut mount, &ca, client_params_with_serial(13)).is_err());
    assert!(log_in(&mut mount, &ca, client_params_with_serial(14)).is_ok());
    let shown = mount.read("crls/own", json!({})).unwrap().data.unwrap();
    assert_eq!(shown["serials"], json!({"13": {}}));
    mount.run(Operation::Delete, "crls/own", json!({})).unwrap();
    assert!(log_in(&mut mount, &ca, client_params_with_serial(13)).is_ok());
}

#[test]
fn every_list_of_a_ca_counts() {
    let ca = new_root_ca("ca");
    let mut mount = mount(&ca, json!({}));
    mount.update("crls/a", json!({"crl": build_crl(&ca, &[], 2023, 2033)})).unwrap();
    mount.update("crls/b", json!({"crl": build_crl(&ca, &[200], 2023, 2033)})).unwrap();
    assert!(log_in(&mut mount, &ca, client_params_with_serial(200)).is_err());
    // A list whose distribution point is not the certificate's.
    let point = |url: &str| rcgen::CrlDistributionPoint { uris: vec![url.to_string()] };
    let mut list = crl_params(&[14], 2023, 2033);
    list.issuing_distribution_point =
        Some(rcgen::CrlIssuingDistributionPoint { distribution_point: point("http://a.test"), scope: None });
    mount.update("crls/a", json!({"crl": list.signed_by(&ca).unwrap().pem().unwrap()})).unwrap();
    let mut params = client_params_with_serial(14);
    params.crl_distribution_points = vec![point("http://b.test")];
    assert!(log_in(&mut mount, &ca, params).is_err());
    assert!(log_in(&mut mount, &ca, client_params_with_serial(15)).is_ok());
}

#[test]
fn a_list_may_spell_its_ca_differently() {
    let ca = new_root_ca("ca");
    let mut mount = mount(&ca, json!({}));
    let list = modify_crl(&build_crl(&ca, &[200], 2023, 2033), |list| {
        (list.issuer, list.crl_extensions) = ("CN=CA".parse().unwrap(), None);
    });
    mount.update("crls/a", json!({"crl": list})).unwrap();
    assert!(log_in(&mut mount, &ca, client_params_with_serial(200)).is_err());
}

#[test]
fn a_text_with_two_lists_is_refused() {
    let ca = new_root_ca("ca");
    let both = build_crl(&ca, &[], 2023, 2033) + &build_crl(&ca, &[200], 2023, 2033);
    let refusal = mount(&ca, json!({})).update("crls/a", json!({"crl": both})).unwrap_err();
    assert!(refusal.to_string().contains("several lists"), "{refusal}");
}

#[test]
fn clients_of_a_revoked_ca_do_not_log_in() {
    let root = new_root_ca("root");
    let upper = new_intermediate_ca("upper", 7, &root);
    let lower = new_intermediate_ca("lower", 8, &upper);
    let leaf = client_params("a").signed_by(&KeyPair::generate().unwrap(), &lower).unwrap();
    for trusted in [root.pem(), upper.pem(), lower.pem() + &upper.pem(), lower.pem() + &upper.pem() + &root.pem()] {
        let mut mount = TestMount::new(Cert);
        mount.update("certs/a", json!({"certificate": trusted})).unwrap();
        mount.client.certificates = Arc::new([leaf.der(), lower.der(), upper.der()].map(|der| der.to_vec()));
        // The root's number 8 is another certificate than `lower`.
        mount.update("crls/root", json!({"crl": build_crl(&root, &[8], 2023, 2033)})).unwrap();
        assert!(mount.login("login", json!({})).is_ok());
        mount.update("crls/root", json!({"crl": build_crl(&root, &[7], 2023, 2033)})).unwrap();
        assert!(mount.login("login", json!({})).is_err());
    }
}

#[test]
fn a_list_of_a_former_key_does_not_shut_out_the_new_one() {
    let (old, new) = (new_root_ca("ca"), new_root_ca("ca"));
    let mut mount = TestMount::new(Cert);
    mount.update("certs/a", json!({"certificate": old.pem() + &new.pem()})).unwrap();
    let issued = |serial: u64, year: i32| {
        let mut params = client_params_with_serial(serial);
        (params.not_before, params.use_authority_key_identifier_extension) = (date_time_ymd(year, 1, 1), true);
        params
    };
    mount.update("crls/old", json!({"crl": build_crl(&old, &[13], 2021, 2033)})).unwrap();
    assert!(log_in(&mut mount, &old, issued(13, 2020)).is_err());
    assert!(log_in(&mut mount, &new, issued(14, 2022)).is_ok());
    assert!(log_in(&mut mount, &new, issued(13, 2022)).is_ok(), "the new key uses the number again");
    // The new key may revoke certificates of the old one.
    mount.update("crls/new", json!({"crl": build_crl(&new, &[12], 2023, 2033)})).unwrap();
    assert!(log_in(&mut mount, &old, issued(12, 2020)).is_err());
}

/// Changes a list in PEM. Its signature is wrong afterwards.
fn modify_crl(list: &str, change: impl FnOnce(&mut x509_cert::crl::TbsCertList)) -> String {
    let mut list = x509_cert::crl::CertificateList::from_der(pem::parse(list).unwrap().contents()).unwrap();
    change(&mut list.tbs_cert_list);
    pem::encode(&pem::Pem::new("X509 CRL", list.to_der().unwrap()))
}

fn critical_extension(oid: &str, value: &[u8]) -> x509_cert::ext::Extension {
    let extn_value = OctetString::new(value).unwrap();
    x509_cert::ext::Extension { extn_id: ObjectIdentifier::new_unwrap(oid), critical: true, extn_value }
}

#[test]
fn delta_lists_count_and_indirect_lists_are_refused() {
    let ca = new_root_ca("ca");
    let mut mount = mount(&ca, json!({}));
    let mut list = crl_params(&[13, 14], 2023, 2033);
    list.revoked_certs[1].reason_code = Some(rcgen::RevocationReason::RemoveFromCrl);
    let list = list.signed_by(&ca).unwrap().pem().unwrap();
    let delta = modify_crl(&list, |list| {
        list.crl_extensions.as_mut().unwrap().push(critical_extension("2.5.29.27", &[2, 1, 1]))
    });
    mount.update("crls/delta", json!({"crl": delta})).unwrap();
    assert!(
        log_in(&mut mount, &ca, client_params_with_serial(13)).is_err()
            && log_in(&mut mount, &ca, client_params_with_serial(14)).is_ok()
    );
    let indirect = modify_crl(&list, |list| {
        let other_issuer = critical_extension("2.5.29.29", &[0x30, 3, 0x82, 1, b'a']);
        list.revoked_certificates.as_mut().unwrap()[0].crl_entry_extensions = Some(vec![other_issuer]);
    });
    assert!(mount.update("crls/a", json!({"crl": indirect})).unwrap_err().to_string().contains("indirect"));
}

/// A damaged entry must not hide the entries behind it.
#[test]
fn a_damaged_list_is_refused() {
    let der = crl_params(&[13, 14], 2023, 2033).signed_by(&new_root_ca("ca")).unwrap().der().to_vec();
    assert_eq!(crl_der::Crl::parse(&der).unwrap().revoked.len(), 2);
    let entry = der.windows(4).position(|bytes| bytes == [2, 1, 13, 0x17]).unwrap();
    for at in [entry - 2, entry - 1, entry, entry + 1, entry + 3, entry + 5] {
        let mut damaged = der.clone();
        damaged[at] ^= 0x40;
        assert!(crl_der::Crl::parse(&damaged).is_err(), "{at}");
    }
    assert!((0..der.len()).all(|end| crl_der::Crl::parse(&der[..end]).is_err()));
}

#[tokio::test]
async fn a_list_of_100_000_entries_is_fetched_and_stored_in_parts() {
    let ca = new_root_ca("ca");
    let mut mount = mount(&ca, json!({}));
    let long = |last: u64, begins: i32| build_crl(&ca, &(1..=last).collect::<Vec<_>>(), begins, 2033);
    let served = Arc::new(Mutex::new(long(100_000, 2022)));
    let answered = Arc::clone(&served);
    let runtime = FakeWebServer::new(move |_| make_response(200, answered.lock().clone())).runtime();
    let asked = json!({"url": "http://ca.test/list"});
    mount.external_reply = Some(mount.query_external(&asked, &runtime).await.unwrap());
    mount.update("crls/ca", asked).unwrap();
    mount.external_reply = None;
    assert!(
        mount.keys().iter().all(|key| mount.stored_value(key).unwrap().len() < holdfast_base::limits::ENTRY_BYTES_MAX)
    );
    assert!(log_in(&mut mount, &ca, client_params_with_serial(100_000)).is_err());
    assert!(log_in(&mut mount, &ca, client_params_with_serial(100_001)).is_ok());

    let parts = |mount: &TestMount<Cert>| mount.keys().iter().filter(|key| key.starts_with("crl-part/")).count();
    let count = parts(&mount);
    *served.lock() = long(100_001, 2023);
    mount.now = mount.now.plus(Duration::from_secs(25 * 3600));
    let due = mount.due_intents().unwrap();
    mount.undo(&due[0], &runtime).await.unwrap();
    mount.tick().unwrap();
    // A write that failed has left a part.
    mount.store("crl-part/failed/0", b"x");
    mount.tick().unwrap();
    assert_eq!(parts(&mount), count);
    mount.restart();
    assert!(log_in(&mut mount, &ca, client_params_with_serial(100_001)).is_err());
    mount.run(Operation::Delete, "crls/ca", json!({})).unwrap();
    assert_eq!(parts(&mount), 0);
    let refused =
        mount.update("crls/a", json!({"crl": "x".repeat(holdfast_base::limits::CERT_CRL_BYTES + 1)})).unwrap_err();
    assert!(refused.to_string().contains("more than 16777216 bytes"), "{refused}");
}

#[test]
fn a_write_refuses_certificates_that_cannot_be_used() {
    let mut mount = TestMount::new(Cert);
    for (role, reason) in [
        (json!({}), "certificate"),
        (json!({"certificate": "x"}), "certificate"),
        (json!({"certificate": new_root_ca("a").pem(), "ocsp_ca_certificates": "x"}), "ocsp_ca_certificates"),
        (json!({"certificate": new_root_ca("a").pem(), "ocsp_servers_override": "x"}), "ocsp_servers_override"),
        (json!({"certificate": new_root_ca("a").pem(), "required_extensions": "1.2.3"}), "required_extensions"),
    ] {
        let refused = mount.update("certs/a", role).unwrap_err().to_string();
        assert!(refused.contains(reason), "{refused}");
    }
    assert!(mount.update("crls/a", json!({"crl": "x"})).unwrap_err().to_string().contains("\"crl\""));
}

/// The answer of an OCSP service to a question.
fn ocsp_response(
    ca: &CertifiedIssuer<'static, KeyPair>,
    question: &Value,
    status: CertStatus,
    age: u64,
    now: UnixTime,
) -> Value {
    let asked = STANDARD.decode(question["request"].as_str().unwrap()).unwrap();
    let asked = OcspRequest::from_der(&asked).unwrap().tbs_request.request_list.remove(0).req_cert;
    let at =
        |seconds: u64| OcspGeneralizedTime(GeneralizedTime::from_unix_duration(Duration::from_secs(seconds)).unwrap());
    let made = now.seconds().unsigned_abs() - age;
    let one = SingleResponse {
        cert_id: asked,
        cert_status: status,
        this_update: at(made),
        next_update: Some(at(made + 3600)),
        single_extensions: None,
    };
    let tbs_response_data = ResponseData {
        version: Version::V1,
        responder_id: ResponderId::ByKey(OctetString::new([1; 20]).unwrap()),
        produced_at: at(made),
        responses: vec![one],
        response_extensions: None,
    };
    let signature = ca.key().sign(&tbs_response_data.to_der().unwrap()).unwrap();
    let oid = ObjectIdentifier::new_unwrap("1.2.840.10045.4.3.2");
    let signed = BasicOcspResponse {
        tbs_response_data,
        signature_algorithm: AlgorithmIdentifierOwned { oid, parameters: None },
        signature: BitString::from_bytes(&signature).unwrap(),
        certs: None,
    };
    let answer = OcspResponse::successful(signed).unwrap().to_der().unwrap();
    json!({"answers": [STANDARD.encode(answer)], "reasons": []})
}

#[test]
fn the_ocsp_service_is_asked_at_each_login_and_renewal() {
    let ca = new_root_ca("ca");
    let mut mount = mount(&ca, json!({"ocsp_enabled": true, "ocsp_servers_override": "http://ocsp.test"}));
    let signed = client_params("a").signed_by(&KeyPair::generate().unwrap(), &ca).unwrap();
    mount.client.certificates = Arc::new([signed.der().to_vec()]);
    let question = match mount.run_for_effect(Operation::Update, "login", json!({})) {
        Ok(Effect::Ask(question)) => question,
        other => panic!("{other:?}"),
    };
    assert_eq!(question["ocsp"], json!(["http://ocsp.test"]));
    let revoked = || {
        let when = GeneralizedTime::from_unix_duration(Duration::from_secs(1_600_000_000)).unwrap();
        CertStatus::Revoked(RevokedInfo { revocation_time: OcspGeneralizedTime(when), revocation_reason: None })
    };
    let now = mount.now;
    for (reply, reason) in [
        (ocsp_response(&ca, &question, CertStatus::good(), 60, now), ""),
        (ocsp_response(&ca, &question, revoked(), 60, now), "is revoked"),
        (ocsp_response(&ca, &question, revoked(), 7200, now), "is revoked"),
        (ocsp_response(&ca, &question, CertStatus::unknown(), 60, now), "does not know"),
        (ocsp_response(&ca, &question, CertStatus::good(), 7200, now), "outdated"),
        (ocsp_response(&new_root_ca("ca"), &question, CertStatus::good(), 60, now), "not signed"),
        (json!({"answers": ["AA=="], "reasons": []}), "no answer"),
        (json!({"answers": [], "reasons": ["it is away"]}), "it is away"),
    ] {
        mount.external_reply = Some(reply);
        match mount.login("login", json!({})) {
            Ok(_) => assert_eq!(reason, ""),
            Err(error) => assert!(!reason.is_empty() && error.to_string().contains(reason), "{reason}: {error}"),
        }
    }
    // The same holds for a renewal.
    mount.external_reply = Some(ocsp_response(&ca, &question, CertStatus::good(), 60, now));
    let remembered = mount.login("login", json!({})).unwrap().remembered;
    assert!(mount.renew(&remembered).unwrap().question.is_none());
    mount.external_reply = Some(ocsp_response(&ca, &question, revoked(), 60, now));
    assert!(mount.renew(&remembered).unwrap_err().to_string().contains("is revoked"));
    mount.external_reply = None;
    assert_eq!(mount.renew(&remembered).unwrap().question.as_ref(), Some(&question));
    // With ocsp_fail_open a login needs no answer, but a revoked certificate is still refused.
    mount.update("certs/web", json!({"ocsp_fail_open": true})).unwrap();
    mount.external_reply = Some(json!({"answers": [], "reasons": ["it is away"]}));
    assert!(mount.login("login", json!({})).is_ok());
    mount.external_reply = Some(ocsp_response(&ca, &question, revoked(), 60, now));
    assert!(mount.login("login", json!({})).is_err());
}

#[test]
fn a_list_that_ended_long_ago_stops_the_logins_of_its_ca() {
    let (ca, other) = (new_root_ca("ca"), new_root_ca("other"));
    let mut mount = mount(&ca, json!({}));
    mount.update("crls/other", json!({"crl": build_crl(&other, &[], 2001, 2002)})).unwrap();
    mount.update("crls/own", json!({"crl": build_crl(&ca, &[], 2023, 2033)})).unwrap();
    let end = date_time_ymd(2033, 1, 1).unix_timestamp();
    let after_days = |days: i64| holdfast_base::runtime::UnixTime((end + days * 86_400) * 1_000_000_000);
    mount.now = after_days(6);
    assert!(log_in(&mut mount, &ca, client_params("a")).is_ok());
    mount.now = after_days(8);
    assert!(log_in(&mut mount, &ca, client_params("a")).unwrap_err().to_string().contains("\"own\" ended"));
    mount.update("crls/newer", json!({"crl": build_crl(&ca, &[], 2033, 2034)})).unwrap();
    assert!(log_in(&mut mount, &ca, client_params("a")).is_ok());
}
