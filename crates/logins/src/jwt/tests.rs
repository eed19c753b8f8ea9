use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde_json::json;

use super::*;
use holdfast_backend::Effect;
use holdfast_backend::logical::{Error, Operation};
use holdfast_backend::testing::TestMount;
use holdfast_base::runtime::Runtime;
use holdfast_base::sync::Mutex;
use holdfast_outbound::testing::{FakeWebServer, make_response};

/// An issuer with a key of its own.
struct Issuer(rcgen::KeyPair);

impl Issuer {
    fn new() -> Issuer {
        Issuer(rcgen::KeyPair::generate().unwrap())
    }

    fn sign(&self, claims: Value) -> String {
        let key = EncodingKey::from_ec_pem(self.0.serialize_pem().as_bytes()).unwrap();
        jsonwebtoken::encode(&Header::new(Algorithm::ES256), &claims, &key).unwrap()
    }
}

/// A mount that trusts the issuer, with the role `ci`.
fn mount(issuer: &Issuer, role: Value) -> TestMount<Jwt> {
    let mut mount = TestMount::new(Jwt);
    mount
        .update("config", json!({"jwt_validation_pubkeys": [issuer.0.public_key_pem()], "bound_issuer": "us"}))
        .unwrap();
    mount.update("role/ci", role).unwrap();
    mount
}

fn role() -> Value {
    json!({
        "role_type": "jwt", "user_claim": "sub", "bound_audiences": "vault", "token_policies": "ci",
        "bound_claims": {"ref": ["main", "release/*"], "/pipeline/protected": true}, "bound_claims_type": "glob",
        "claim_mappings": {"ref": "branch"}, "groups_claim": "groups",
    })
}

fn claims(mount: &TestMount<Jwt>) -> Value {
    let now = mount.now.seconds();
    json!({
        "iss": "us", "aud": ["vault", "x"], "sub": "job-1", "iat": now, "exp": now + 300, "ref": "release/2",
        "pipeline": {"protected": true}, "groups": ["dev"],
    })
}

fn log_in(mount: &mut TestMount<Jwt>, jwt: &str) -> Result<holdfast_backend::Login, String> {
    mount.login("login", json!({ "role": "CI", "jwt": jwt })).map_err(|error| error.to_string())
}

/// The command line sends texts.
#[test]
fn claims_are_written_as_pairs_or_json() {
    let mut mount = mount(&Issuer::new(), role());
    for (claims, value) in
        [("repository=shop/web", json!("shop/web")), (r#"{"repository": ["shop/web"]}"#, json!(["shop/web"]))]
    {
        mount.update("role/ci", json!({"bound_claims": claims, "claim_mappings": "email=mail"})).unwrap();
        let shown = mount.read("role/ci", json!({})).unwrap().data.unwrap();
        assert_eq!(shown["bound_claims"], json!({"repository": value}));
        assert_eq!(shown["claim_mappings"], json!({"email": "mail"}));
    }
}

#[test]
fn a_signed_token_logs_in() {
    let issuer = Issuer::new();
    let mut mount = mount(&issuer, role());
    let token = issuer.sign(claims(&mount));
    let login = log_in(&mut mount, &token).unwrap();
    assert_eq!((login.display_name.as_str(), login.groups.as_slice()), ("job-1", &["dev".to_string()][..]));
    assert_eq!(login.metadata["branch"], "release/2");
    mount.now = mount.now.plus(Duration::from_secs(361));
    assert!(log_in(&mut mount, &token).unwrap_err().contains("expired"));
}

#[test]
fn a_role_can_turn_the_leeway_off() {
    let issuer = Issuer::new();
    let mut mount = mount(&issuer, role());
    mount.update("role/ci", json!({"clock_skew_leeway": -1})).unwrap();
    assert_eq!(mount.read("role/ci", json!({})).unwrap().data.unwrap()["clock_skew_leeway"], -1);
    let token = issuer.sign(claims(&mount));
    mount.now = mount.now.plus(Duration::from_secs(301));
    assert!(log_in(&mut mount, &token).unwrap_err().contains("expired"));
    mount.update("role/ci", json!({"clock_skew_leeway": 0})).unwrap();
    assert!(log_in(&mut mount, &token).is_ok());
}

#[test]
fn claims_that_do_not_match_the_role_are_refused() {
    let issuer = Issuer::new();
    let mut mount = mount(&issuer, role());
    for (claim, value, reason) in [
        ("aud", json!("other"), "audience"),
        ("iss", json!("them"), "issuer"),
        ("ref", json!("feature"), "\"ref\""),
        ("pipeline", json!({"protected": false}), "protected"),
        ("pipeline", json!(null), "missing"),
        ("sub", json!(null), "\"sub\""),
    ] {
        let mut changed = claims(&mount);
        changed[claim] = value;
        let refused = log_in(&mut mount, &issuer.sign(changed)).unwrap_err();
        assert!(refused.contains(reason), "{claim}: {refused}");
    }
    let others = Issuer::new().sign(claims(&mount));
    assert!(log_in(&mut mount, &others).unwrap_err().contains("no known key"));
}

#[test]
fn a_token_without_groups_or_from_the_future_is_refused() {
    let issuer = Issuer::new();
    let mut mount = mount(&issuer, role());
    let mut changed = claims(&mount);
    changed.as_object_mut().unwrap().remove("groups");
    assert!(log_in(&mut mount, &issuer.sign(changed.clone())).unwrap_err().contains("\"groups\" not found"));
    for (groups, is_accepted) in [(json!(null), false), (json!(false), false), (json!([]), true)] {
        changed["groups"] = groups;
        assert_eq!(log_in(&mut mount, &issuer.sign(changed.clone())).is_ok(), is_accepted, "{changed}");
    }
    (changed["nbf"], changed["iat"]) = (json!(mount.now.seconds()), json!(mount.now.seconds() + 3000));
    assert!(log_in(&mut mount, &issuer.sign(changed)).unwrap_err().contains("(iat)"));
}

#[test]
fn a_malformed_claim_does_not_count_as_absent() {
    let issuer = Issuer::new();
    let mut mount = mount(&issuer, role());
    for (name, value) in [("nbf", json!("9999999999")), ("exp", json!("1")), ("groups", json!(["dev", 7]))] {
        let mut changed = claims(&mount);
        changed[name] = value;
        assert!(log_in(&mut mount, &issuer.sign(changed)).unwrap_err().contains(name), "{name}");
    }
}

/// Everybody knows the public key, so everybody could sign a token with it by HMAC.
#[test]
fn a_public_key_is_never_taken_for_a_shared_secret() {
    let issuer = Issuer::new();
    let mut mount = mount(&issuer, role());
    let key = EncodingKey::from_secret(issuer.0.public_key_pem().as_bytes()).unwrap();
    let token = jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims(&mount), &key).unwrap();
    assert!(log_in(&mut mount, &token).unwrap_err().contains("algorithm"));
}

#[test]
fn a_token_with_an_audience_needs_a_role_with_audiences() {
    let issuer = Issuer::new();
    let unbound = json!({"role_type": "jwt", "user_claim": "sub", "bound_subject": "job-1"});
    let mut mount = mount(&issuer, unbound);
    let token = issuer.sign(claims(&mount));
    assert!(log_in(&mut mount, &token).unwrap_err().contains("no audiences bound"));
}

#[tokio::test]
async fn keys_without_room_in_the_tenant_also_end_the_older_ones() {
    use holdfast_base::runtime::UnixTime;
    use holdfast_base::runtime::sandbox::{Sandbox, SandboxAccounts, SandboxRules};

    let (kept, question) = (holdfast_backend::MountCache::default(), json!({ "url": "a" }));
    let rules = SandboxRules { max_memory_bytes: 100_000, ..SandboxRules::default() };
    kept.sandbox_or_init(|| Sandbox::new(&Runtime::real(), &Default::default(), rules, &SandboxAccounts::default()));
    for (bytes, is_cached) in [(1, true), (100_000, false)] {
        let reply = json!({ "keys": [], "asked": question, "padding": "x".repeat(bytes) });
        keys::cache_keys(&kept, &reply, UnixTime(1)).unwrap();
        assert_eq!(keys::cached_keys(&kept, &question, None, UnixTime(1)).is_some(), is_cached);
    }
}

#[test]
fn keys_of_an_issuer_that_was_replaced_are_not_used() {
    let (kept, now) = (holdfast_backend::MountCache::default(), holdfast_base::runtime::UnixTime(1));
    let known = |url: &str| keys::cached_keys(&kept, &json!({ "url": url }), None, now).is_some();
    keys::cache_keys(&kept, &json!({"keys": [], "asked": {"url": "a"}}), now).unwrap();
    assert!(known("a") && !known("b"));
    // A login that requested the keys before the change of the configuration, and gets them after it.
    let mut mount = TestMount::new(Jwt);
    let config = json!({"jwks_url": "http://b", "bound_issuer": "us"});
    mount.external_reply = Some(json!({"keys": []}));
    mount.update("config", config).unwrap();
    mount.update("role/ci", role()).unwrap();
    mount.external_reply = Some(json!({"keys": [], "asked": {"url": "http://a", "ca": ""}}));
    let token = Issuer::new().sign(claims(&mount));
    let asked = mount.run_for_effect(Operation::Update, "login", json!({"role": "ci", "jwt": token}));
    assert!(matches!(asked, Ok(Effect::Ask(question)) if question["url"] == "http://b"));
}

#[test]
fn a_configuration_needs_exactly_one_source_of_keys() {
    let mut mount = TestMount::new(Jwt);
    let asked = mount.run_for_effect(Operation::Update, "config", json!({"jwks_url": "http://127.0.0.1:1/keys"}));
    assert!(matches!(asked, Ok(Effect::Ask(question)) if question["url"] == "http://127.0.0.1:1/keys"));
    let both = json!({"jwks_url": "http://a", "oidc_discovery_url": "http://b"});
    assert!(mount.update("config", both).unwrap_err().to_string().contains("exactly one"));
}

/// Terraform compares what it wrote with what it reads.
#[test]
fn a_read_returns_the_written_settings() {
    let mut mount = TestMount::new(Jwt);
    let by_key = json!({
        "jwt_validation_pubkeys": [Issuer::new().0.public_key_pem()], "oidc_response_mode": "query", "oidc_response_types": ["code"],
        "namespace_in_state": false,
    });
    mount.external_reply = Some(json!({"keys": []}));
    for written in
        [by_key, json!({"oidc_discovery_url": "https://shop.auth0.test/", "oidc_response_mode": "form_post"})]
    {
        mount.update("config", written.clone()).unwrap();
        let shown = mount.read("config", json!({})).unwrap().data.unwrap();
        for (field, value) in written.as_object().unwrap() {
            assert_eq!(&shown[field], value, "{field}");
        }
    }
    mount
        .update(
            "role/ci",
            json!({"role_type": "jwt", "user_claim": "sub", "bound_subject": "a", "verbose_oidc_logging": true}),
        )
        .unwrap();
    assert_eq!(mount.read("role/ci", json!({})).unwrap().data.unwrap()["verbose_oidc_logging"], true);
}

/// Several issuers may use the same name for their keys.
#[tokio::test]
async fn tokens_of_several_issuers_log_in() {
    let issuers = [Issuer::new(), Issuer::new()];
    let sets = issuers.each_ref().map(key_set);
    let away = Arc::new(AtomicU16::new(2));
    let current = Arc::clone(&away);
    let web = FakeWebServer::new(move |asked| {
        let number = if asked.line == "GET /first" { 0 } else { 1 };
        match current.load(Ordering::Relaxed) == number {
            true => make_response(503, ""),
            false => make_response(200, &sets[usize::from(number)]),
        }
    });
    let (mut mount, runtime) = (TestMount::new(Jwt), web.runtime());
    let pairs =
        json!([{"jwks_url": "http://issuer.test/first", "jwks_ca_pem": ""}, {"jwks_url": "http://issuer.test/second"}]);
    for written in [pairs.clone(), pairs.to_string().into()] {
        mount.external_reply = Some(json!({"keys": []}));
        mount.update("config", json!({ "jwks_pairs": written })).unwrap();
        assert_eq!(mount.read("config", json!({})).unwrap().data.unwrap()["jwks_pairs"], pairs);
    }
    mount.update("role/ci", role()).unwrap();
    for issuer in &issuers {
        assert_eq!(log_in_with(&mut mount, issuer, &runtime).await.1, Ok(()));
    }
    // The outage of an issuer ends no logins.
    away.store(0, Ordering::Relaxed);
    for hours in [2, 10] {
        mount.now = mount.now.plus(Duration::from_secs(hours * 3600));
        for issuer in &issuers {
            assert_eq!(log_in_with(&mut mount, issuer, &runtime).await.1, Ok(()), "{hours}");
        }
    }
    mount.now = mount.now.plus(Duration::from_secs(13 * 3600));
    assert!(log_in_with(&mut mount, &issuers[0], &runtime).await.1.is_err());
    assert_eq!(log_in_with(&mut mount, &issuers[1], &runtime).await.1, Ok(()));
    // A configuration needs an answer of each issuer.
    mount.external_reply = None;
    let Ok(Effect::Ask(question)) = mount.run_for_effect(Operation::Update, "config", json!({ "jwks_pairs": pairs }))
    else {
        panic!("no question")
    };
    assert!(mount.query_external(&question, &runtime).await.is_err());
    for (unfit, field) in [
        (json!({"jwks_pairs": ["a"]}), "jwks_pairs"),
        (json!({"jwks_pairs": [{}]}), "jwks_pairs"),
        (json!({"jwks_pairs": pairs, "bound_issuer": "us"}), "bound_issuer"),
        (json!({"jwks_pairs": pairs, "jwks_ca_pem": "x"}), "jwks_ca_pem"),
        (json!({"jwks_pairs": pairs, "jwks_url": "http://a"}), "exactly one"),
    ] {
        let refused = mount.update("config", unfit).unwrap_err().to_string();
        assert!(refused.contains(field), "{refused}");
    }
}

/// After a restart, the server has no earlier keys of an issuer that is away.
#[tokio::test]
async fn a_token_of_an_issuer_without_known_keys_can_be_sent_again() {
    let issuers = [Issuer::new(), Issuer::new()];
    let sets = issuers.each_ref().map(key_set);
    let status = Arc::new(AtomicU16::new(503));
    let current = Arc::clone(&status);
    let web = FakeWebServer::new(move |asked| match asked.line.as_str() {
        "GET /first" => make_response(current.load(Ordering::Relaxed), &sets[0]),
        _ => make_response(200, &sets[1]),
    });
    let (mut mount, runtime) = (TestMount::new(Jwt), web.runtime());
    mount.external_reply = Some(json!({"keys": []}));
    let pairs = json!([{"jwks_url": "http://issuer.test/first"}, {"jwks_url": "http://issuer.test/second"}]);
    mount.update("config", json!({ "jwks_pairs": pairs })).unwrap();
    mount.update("role/ci", role()).unwrap();
    for (wait, is_asked) in [(0, true), (5, false), (40, false), (30, true)] {
        mount.now = mount.now.plus(Duration::from_secs(wait));
        let (asked, refused) = log_in_with(&mut mount, &issuers[0], &runtime).await;
        assert!(matches!(refused, Err(Error::Unavailable(_))), "{wait}: {refused:?}");
        assert_eq!(asked, is_asked, "{wait}");
        assert_eq!(log_in_with(&mut mount, &issuers[1], &runtime).await, (false, Ok(())));
    }
    mount.external_reply = None;
    let malformed = mount.run_for_effect(Operation::Update, "login", json!({"role": "ci", "jwt": "x"}));
    assert!(matches!(malformed, Err(Error::Invalid(_))));
    status.store(200, Ordering::Relaxed);
    mount.now = mount.now.plus(Duration::from_secs(61));
    assert_eq!(log_in_with(&mut mount, &issuers[0], &runtime).await, (true, Ok(())));
}

/// A claim can be in the token or in the provider's userinfo.
#[tokio::test]
async fn an_outage_of_userinfo_takes_nobody_out_of_groups() {
    let issuer = Issuer::new();
    for (status, is_in_token, groups) in [
        (200, false, Ok(1)),
        (503, false, Err("unavailable")),
        (503, true, Ok(1)),
        // This provider never returns userinfo.
        (403, true, Ok(1)),
        (403, false, Err("refused")),
    ] {
        let mut mount = TestMount::new(Jwt);
        mount.external_reply = Some(json!({"keys": []}));
        let config = json!({
            "oidc_discovery_url": "http://login.test", "oidc_client_id": "my-app", "oidc_client_secret": "s",
        });
        mount.update("config", config).unwrap();
        let page = "http://localhost:8250/oidc/callback";
        let role = json!({
            "role_type": "oidc", "user_claim": "sub", "groups_claim": "groups", "allowed_redirect_uris": page,
        });
        mount.update("role/people", role).unwrap();
        mount.external_reply = Some(json!({"authorization_endpoint": "http://login.test/begin"}));
        let begun = json!({"role": "people", "redirect_uri": page, "client_nonce": "n"});
        let begun = mount.update("oidc/auth_url", begun).unwrap().data.unwrap();
        let of_url =
            |name: &str| begun["auth_url"].as_str().unwrap().split('&').find_map(|part| part.strip_prefix(name));
        let mut claims = json!({
            "iss": "http://login.test", "aud": "my-app", "sub": "ann", "iat": mount.now.seconds(),
            "exp": mount.now.seconds() + 60, "nonce": of_url("nonce="),
        });
        if is_in_token {
            claims["groups"] = json!(["dev"]);
        }
        let (token, keys) = (issuer.sign(claims), key_set(&issuer));
        let web = FakeWebServer::new(move |asked| match asked.line.as_str() {
            "GET /.well-known/openid-configuration" => make_response(
                200,
                json!({
                    "issuer": "http://login.test", "token_endpoint": "http://login.test/token",
                    "jwks_uri": "http://login.test/keys", "userinfo_endpoint": "http://login.test/userinfo",
                }),
            ),
            "POST /token" => make_response(200, json!({"id_token": token, "access_token": "a"})),
            "GET /keys" => make_response(200, &keys),
            _ => make_response(status, json!({"sub": "ann", "groups": ["dev"]})),
        });
        mount.external_reply = None;
        let ended = json!({"state": of_url("state="), "code": "c", "client_nonce": "n"});
        let Ok(Effect::Ask(question)) = mount.run_for_effect(Operation::Read, "oidc/callback", ended.clone()) else {
            panic!("no question")
        };
        mount.external_reply = Some(mount.query_external(&question, &web.runtime()).await.unwrap());
        let found = match mount.run_for_effect(Operation::Read, "oidc/callback", ended) {
            Ok(Effect::Login(login)) => Ok(login.groups.len()),
            Err(Error::Unavailable(_)) => Err("unavailable"),
            Err(Error::Invalid(reasons)) if reasons[0].contains("\"groups\" not found") => Err("refused"),
            other => panic!("{status}: {other:?}"),
        };
        assert_eq!(found, groups, "{status} {is_in_token}");
    }
}

#[test]
fn tokens_may_be_signed_with_es512() {
    let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P521_SHA512).unwrap();
    let key = holdfast_backend::jws::JwsSigner::from_pem("ES512", &pair.serialize_pem()).unwrap();
    let mut mount = mount(&Issuer::new(), role());
    for (algorithms, fits) in [("", true), ("ES512", true), ("ES256", false)] {
        let config = json!({"jwt_validation_pubkeys": [pair.public_key_pem()], "jwt_supported_algs": algorithms});
        mount.update("config", config).unwrap();
        let token = key.sign("k1", claims(&mount).as_object().unwrap()).unwrap();
        assert_eq!(log_in(&mut mount, &token).is_ok(), fits, "{algorithms}");
    }
}

fn write_config(mount: &mut TestMount<Jwt>) {
    mount.external_reply = Some(json!({"keys": []}));
    mount.update("config", json!({"jwks_url": "http://issuer.test/keys", "bound_issuer": "us"})).unwrap();
    mount.update("role/ci", role()).unwrap();
    mount.external_reply = None;
}

/// The issuer's key as a JWK set.
fn key_set(issuer: &Issuer) -> Value {
    // Format of an uncompressed point: 4, x, y.
    let point = issuer.0.public_key_raw();
    let [x, y] = [&point[1..33], &point[33..]].map(|half| URL_SAFE_NO_PAD.encode(half));
    json!({"keys": [{"kty": "EC", "crv": "P-256", "x": x, "y": y, "alg": "ES256", "use": "sig"}]})
}

/// Logs in, and asks the issuer if the mount wants to. Returns whether it was asked.
async fn log_in_with(mount: &mut TestMount<Jwt>, issuer: &Issuer, runtime: &Runtime) -> (bool, Result<()>) {
    let data = json!({ "role": "ci", "jwt": issuer.sign(claims(mount)) });
    mount.external_reply = None;
    match mount.run_for_effect(Operation::Update, "login", data.clone()) {
        Ok(Effect::Ask(question)) => {
            let reply = mount.query_external(&question, runtime).await;
            mount.external_reply = reply.as_ref().ok().cloned();
            (true, reply.and_then(|_| mount.login("login", data)).map(drop))
        }
        other => (false, other.map(drop)),
    }
}

#[tokio::test]
async fn logins_go_on_while_the_issuer_is_away() {
    let issuer = Issuer::new();
    let (status, keys) = (Arc::new(AtomicU16::new(200)), key_set(&issuer));
    let current = Arc::clone(&status);
    let web = FakeWebServer::new(move |_| make_response(current.load(Ordering::Relaxed), &keys));
    let (mut mount, runtime) = (TestMount::new(Jwt), web.runtime());
    write_config(&mut mount);
    assert_eq!(log_in_with(&mut mount, &issuer, &runtime).await, (true, Ok(())));
    status.store(503, Ordering::Relaxed);
    // Only one login in a while waits for an attempt to reach the issuer.
    for (wait, is_asked) in [(3000, false), (700, true), (30, false), (40, true), (22 * 3600, true)] {
        mount.now = mount.now.plus(Duration::from_secs(wait));
        assert_eq!(log_in_with(&mut mount, &issuer, &runtime).await, (is_asked, Ok(())), "{wait}");
    }
    mount.now = mount.now.plus(Duration::from_secs(2 * 3600));
    let (_, refused) = log_in_with(&mut mount, &issuer, &runtime).await;
    assert!(refused.unwrap_err().to_string().contains("503"));
    // A configuration is checked with the keys that the issuer has now.
    mount.external_reply = None;
    let asked = json!({"jwks_url": "http://issuer.test/keys"});
    let Ok(Effect::Ask(question)) = mount.run_for_effect(Operation::Update, "config", asked) else {
        panic!("no question")
    };
    assert!(mount.query_external(&question, &runtime).await.is_err());
    status.store(200, Ordering::Relaxed);
    assert_eq!(log_in_with(&mut mount, &issuer, &runtime).await, (true, Ok(())));
}

/// An issuer withdraws its keys if somebody has stolen them.
#[tokio::test]
async fn withdrawn_keys_are_not_used() {
    let issuer = Issuer::new();
    for (status, body, is_away) in [
        (503, json!({}), true),
        (429, json!({}), true),
        (404, json!({}), false),
        (200, json!({"keys": []}), false),
        (200, json!({}), false),
    ] {
        let current = Arc::new(Mutex::new((200, key_set(&issuer))));
        let served = Arc::clone(&current);
        let web = FakeWebServer::new(move |_| {
            let (status, body) = served.lock().clone();
            make_response(status, body)
        });
        let (mut mount, runtime) = (TestMount::new(Jwt), web.runtime());
        write_config(&mut mount);
        assert_eq!(log_in_with(&mut mount, &issuer, &runtime).await, (true, Ok(())));
        mount.now = mount.now.plus(Duration::from_secs(2 * 3600));
        *current.lock() = (status, body.clone());
        assert_eq!(log_in_with(&mut mount, &issuer, &runtime).await.1.is_ok(), is_away, "{status} {body}");
        // An outage does not bring the keys back.
        *current.lock() = (503, json!({}));
        assert_eq!(log_in_with(&mut mount, &issuer, &runtime).await.1.is_ok(), is_away, "{status} {body}");
    }
}

#[tokio::test]
async fn keys_are_fetched_through_the_proxy() {
    let issuer = Issuer::new();
    let keys = key_set(&issuer);
    let web = FakeWebServer::new(move |_| make_response(200, &keys));
    let (mut mount, runtime) = (TestMount::new(Jwt), web.runtime());
    let variables = [("HTTP_PROXY", "http://proxy.test:3128"), ("NO_PROXY", "inside.test")];
    mount.environment = Arc::new(variables.map(|(name, value)| (name.to_string(), value.to_string())).into());
    for (url, place) in [
        ("http://issuer.test/keys", "proxy.test:3128"),
        ("http://inside.test/keys", "inside.test:80"),
        ("http://dex.auth.svc:5556/keys", "dex.auth.svc:5556"),
        ("http://kubernetes.default/openid/v1/jwks", "kubernetes.default:80"),
    ] {
        mount.query_external(&json!({ "url": url }), &runtime).await.unwrap();
        assert_eq!(web.take_requests()[0].authority, place, "{url}");
    }
}

/// GitLab and others do not decode the id and the secret in the header, and some accept them only in the body.
#[tokio::test]
async fn a_provider_gets_the_id_and_secret_in_a_form_that_it_reads() {
    let question = json!({
        "provider": "http://login.test/", "client": "my-app", "secret": "gloas-0123_ab", "form": "code=a",
        "groups_claim": null, "workspace": null,
    });
    for (methods, by_header, lines) in [
        (json!(["client_secret_basic", "client_secret_post"]), true, 1),
        (json!(["client_secret_basic", "client_secret_post"]), false, 2),
        (Value::Null, false, 2),
        (json!(["client_secret_post"]), false, 1),
    ] {
        let web = FakeWebServer::new(move |asked| match asked.line.as_str() {
            "GET /.well-known/openid-configuration" => make_response(
                200,
                json!({
                    "issuer": "http://login.test/", "token_endpoint": "http://login.test/token",
                    "jwks_uri": "http://login.test/keys", "token_endpoint_auth_methods_supported": methods,
                }),
            ),
            "POST /token" => {
                let in_header = format!("Basic {}", STANDARD.encode("my-app:gloas-0123_ab"));
                let is_right = match by_header {
                    true => asked.header("authorization") == in_header,
                    false => asked.body == "code=a&client_id=my-app&client_secret=gloas-0123_ab",
                };
                match is_right {
                    true => make_response(200, json!({"id_token": "x"})),
                    false => make_response(401, json!({"error": "invalid_client"})),
                }
            }
            _ => make_response(200, json!({"keys": []})),
        });
        let reply = TestMount::new(Jwt).query_external(&question, &web.runtime()).await.unwrap();
        assert_eq!(reply["id_token"], "x");
        assert_eq!(web.take_requests().iter().filter(|asked| asked.line == "POST /token").count(), lines);
    }
}

#[test]
fn a_bound_number_is_compared_by_its_value() {
    let issuer = Issuer::new();
    let large = 9_007_199_254_740_992_u64;
    for (bound, given, is_accepted) in
        [(12, json!(12.0), true), (12, json!(12.5), false), (large, json!(large + 1), false)]
    {
        let role =
            json!({"role_type": "jwt", "user_claim": "sub", "bound_audiences": "vault", "bound_claims": {"id": bound}});
        let mut mount = mount(&issuer, role);
        let mut claims = claims(&mount);
        claims["id"] = given.clone();
        assert_eq!(log_in(&mut mount, &issuer.sign(claims)).is_ok(), is_accepted, "{given}");
    }
}

#[test]
fn a_new_key_keeps_the_bound_issuer() {
    let issuer = Issuer::new();
    let mut mount = mount(&issuer, role());
    let mut foreign = claims(&mount);
    foreign["iss"] = "them".into();
    for (mut config, is_accepted) in [(json!({}), false), (json!({"bound_issuer": ""}), true)] {
        config["jwt_validation_pubkeys"] = json!([issuer.0.public_key_pem()]);
        mount.update("config", config).unwrap();
        assert_eq!(log_in(&mut mount, &issuer.sign(foreign.clone())).is_ok(), is_accepted);
    }
}

#[test]
fn discovery_binds_the_issuer() {
    const ENTRA: &str = "https://login.microsoftonline.com/ours/v2.0";
    let issuer = Issuer::new();
    for (url, bound, named, is_accepted) in [
        ("https://login.test/", "", "https://login.test", true),
        ("https://login.test", "", "https://login.test/other", false),
        ("https://login.test", "", "", false),
        ("https://login.test", "login.test", "login.test", true),
        (&format!("{ENTRA}?appid=1"), "", ENTRA, true),
        (ENTRA, "", "https://sts.windows.net/ours/", true),
        (ENTRA, "", "https://sts.windows.net/theirs/", false),
        (ENTRA, "", "https://login.microsoftonline.com/theirs/v2.0", false),
    ] {
        let mut mount = mount(&issuer, role());
        mount.external_reply = Some(json!({"keys": key_set(&issuer)["keys"]}));
        mount.update("config", json!({"oidc_discovery_url": url, "bound_issuer": bound})).unwrap();
        let mut claims = claims(&mount);
        claims["iss"] = named.into();
        match log_in(&mut mount, &issuer.sign(claims)) {
            Ok(_) => assert!(is_accepted, "{named}"),
            Err(error) => assert!(!is_accepted && error.contains(url) && error.contains(named), "{named}: {error}"),
        }
    }
}

#[tokio::test]
async fn the_query_of_a_discovery_url_stays_last() {
    let web = FakeWebServer::new(|asked| match asked.line.as_str() {
        "GET /ours/.well-known/openid-configuration?appid=1" => {
            make_response(200, json!({"issuer": "http://login.test/ours", "jwks_uri": "http://login.test/keys"}))
        }
        "GET /keys" => make_response(200, key_set(&Issuer::new())),
        _ => make_response(404, json!({})),
    });
    let question = json!({"issuer": "http://login.test/ours?appid=1", "ca": ""});
    let reply = TestMount::new(Jwt).query_external(&question, &web.runtime()).await.unwrap();
    assert!(reply["keys"].is_array(), "{reply}");
}
