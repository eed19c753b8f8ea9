use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;

use super::testing::{BIND, MODIFY, SEARCH, encode_entry, encode_result, runtime_with_directory};
use super::*;
use holdfast_backend::Effect;
use holdfast_backend::logical::{Error, Operation};
use holdfast_backend::testing::TestMount;
use holdfast_base::runtime::Runtime;
use holdfast_ldap::ber;

/// Logs in with a right password at a directory.
async fn log_in(mount: &mut TestMount<Ldap>, runtime: &Runtime) -> Result<holdfast_backend::Login> {
    mount.external_reply = None;
    let password = json!({"password": "sesame"});
    let question = match mount.run_for_effect(Operation::Update, "login/ann", password.clone())? {
        Effect::Ask(question) => question,
        other => panic!("no question: {other:?}"),
    };
    mount.external_reply = Some(mount.query_external(&question, runtime).await?);
    mount.login("login/ann", password)
}

fn mount_with_binddn() -> TestMount<Ldap> {
    let mut mount = TestMount::new(Ldap);
    let config = json!({"url": "ldap://directory.test", "starttls": false, "userdn": "ou=people", "binddn": "cn=vault", "bindpass": "own"});
    mount.update("config", config).unwrap();
    mount
}

#[tokio::test]
async fn an_entry_without_a_name_gets_no_alias() {
    let runtime = runtime_with_directory(|asked| match asked.tag {
        SEARCH => vec![encode_entry("uid=ann,ou=people", "cn", ""), encode_result(asked, 0)],
        _ => vec![encode_result(asked, 0)],
    });
    let mut mount = mount_with_binddn();
    assert!(log_in(&mut mount, &runtime).await.unwrap_err().to_string().contains("userattr"));
    mount.update("config", json!({"username_as_alias": true})).unwrap();
    assert_eq!(log_in(&mut mount, &runtime).await.unwrap().alias.unwrap().name, "ann");
}

#[test]
fn an_empty_password_is_never_sent() {
    let mut mount = TestMount::new(Ldap);
    mount.update("config", json!({"url": "ldap://directory.test", "starttls": false, "userdn": "ou=people"})).unwrap();
    for password in [json!(""), Value::Null] {
        let refused = mount.login("login/ann", json!({ "password": password })).unwrap_err();
        assert_eq!(refused, Error::invalid("password cannot be of zero length"));
    }
    mount.update("config", json!({"deny_null_bind": false})).unwrap();
    assert!(mount.login("login/ann", json!({"password": ""})).is_err());
}

#[test]
fn passwords_of_the_configuration_are_not_shown() {
    let mut mount = TestMount::new(Ldap);
    let bundle = "x-----BEGIN PRIVATE KEY-----sesame-----END PRIVATE KEY-----";
    let secret =
        json!({"bindpass": "sesame", "client_tls_cert": bundle, "client_tls_key": "sesame", "token_ttl": "1h"});
    mount.update("config", secret).unwrap();
    let shown = mount.read("config", json!({})).unwrap().data.unwrap();
    assert!(!Value::from(shown.clone()).to_string().contains("sesame"));
    assert_eq!((&shown["token_ttl"], &shown["userattr"]), (&json!(3600), &json!("cn")));
    for (field, value) in [
        ("url", "http://a"),
        ("userfilter", "(a"),
        ("dereference_aliases", "x"),
        ("tls_min_version", "1.2"),
        ("tls_max_version", "tls11"),
        ("client_tls_cert", ""),
        ("rotation_period", "1h"),
    ] {
        let refused = mount.update("config", json!({ field: value })).unwrap_err().to_string();
        assert!(refused.contains(field), "{refused}");
    }
}

#[test]
fn failed_logins_are_counted_by_the_name_in_the_directory() {
    let mut mount = TestMount::new(Ldap);
    mount.update("config", json!({"url": "ldap://directory.test", "starttls": false})).unwrap();
    for (found, typed) in [("Ann Lee", "Änn lee"), ("", "Ann  Lee")] {
        mount.external_reply = Some(json!({"holds": false, "name": "", "found": found, "groups": []}));
        let refused =
            mount.run_for_effect(Operation::Update, &format!("login/{typed}"), json!({"password": "x"})).unwrap();
        assert!(matches!(refused, Effect::Refuse { name, .. } if name == "ann lee"), "{typed}");
    }
}

/// The lockout counts a limited number of names that may exist, and then refuses all others.
#[tokio::test]
async fn a_name_that_the_directory_lacks_is_unknown() {
    let (mut mount, runtime) = (mount_with_binddn(), runtime_with_directory(|asked| vec![encode_result(asked, 0)]));
    let log_in = |mount: &mut TestMount<Ldap>| {
        mount.run_for_effect(Operation::Update, "login/ann", json!({"password": "x"})).unwrap()
    };
    let Effect::Ask(question) = log_in(&mut mount) else { panic!("no question") };
    mount.external_reply = Some(mount.query_external(&question, &runtime).await.unwrap());
    assert!(matches!(log_in(&mut mount), Effect::RefuseUnknown { name, .. } if name == "ann"));
}

/// A user who left a group or the directory keeps the policies only until the token ends.
#[test]
fn a_renewal_asks_the_directory_again() {
    let mut mount = TestMount::new(Ldap);
    let config = json!({"url": "ldap://directory.test", "starttls": false, "binddn": "cn=vault", "bindpass": "own", "token_ttl": "1h"});
    mount.update("config", config).unwrap();
    mount.update("groups/dev", json!({"policies": "dev"})).unwrap();
    let says =
        |holds: bool, groups: &[&str]| Some(json!({"holds": holds, "name": "Ann", "found": "Ann", "groups": groups}));
    mount.external_reply = says(true, &["Dev"]);
    let login = mount.login("login/ann", json!({"password": "sesame"})).unwrap();
    assert_eq!(login.policies, ["dev"]);
    assert_eq!(login.alias.unwrap().metadata["name"], "ann");
    mount.external_reply = None;
    let question = mount.renew(&login.remembered).unwrap().question.unwrap();
    assert_eq!((&question["username"], &question["password"]), (&json!("ann"), &json!("sesame")));
    for (groups, policies) in [(vec!["Dev"], vec!["dev"]), (vec![], vec![])] {
        mount.external_reply = says(true, &groups);
        let renewal = mount.renew(&login.remembered).unwrap();
        assert_eq!(renewal.ttl.as_secs(), 3600);
        assert_eq!(renewal.login.unwrap().policies, policies);
    }
    mount.external_reply = says(false, &[]);
    assert!(mount.renew(&login.remembered).unwrap_err().to_string().contains("any more"));
}

#[tokio::test]
async fn a_refused_password_is_sent_again_only_after_a_login_or_an_hour() {
    let directory = |code: u8| runtime_with_directory(move |asked| vec![encode_result(asked, code)]);
    let (accepting, refusing, mut mount) = (directory(0), directory(49), TestMount::new(Ldap));
    mount.update("config", json!({"url": "ldap://directory.test", "starttls": false, "userdn": "ou=people"})).unwrap();
    for _ in 0..2 {
        let remembered = log_in(&mut mount, &accepting).await.unwrap().remembered;
        mount.external_reply = None;
        for seconds in [0, 3600] {
            mount.now = mount.now.plus(std::time::Duration::from_secs(seconds));
            let question = mount.renew(&remembered).unwrap().question.unwrap();
            for reply in [Some(mount.query_external(&question, &refusing).await.unwrap()), None] {
                mount.external_reply = reply;
                assert!(mount.renew(&remembered).unwrap_err().to_string().contains("any more"));
            }
        }
    }
}

#[test]
fn a_renewal_without_binddn_uses_the_password() {
    let mut mount = TestMount::new(Ldap);
    mount.update("config", json!({"url": "ldap://directory.test", "starttls": false, "userdn": "ou=people"})).unwrap();
    mount.external_reply = Some(json!({"holds": true, "name": "", "found": "", "groups": []}));
    let mut remembered = mount.login("login/ann", json!({"password": "sesame"})).unwrap().remembered;
    mount.external_reply = None;
    let question = mount.renew(&remembered).unwrap().question.unwrap();
    assert_eq!(question["password"], "sesame");
    remembered.remove("password");
    assert!(mount.renew(&remembered).unwrap_err().to_string().contains("log in again"));
}

#[tokio::test]
async fn the_lowest_version_of_tls_is_kept() {
    use rustls::version::{TLS12, TLS13};
    for (lowest, offered, is_accepted) in [("tls12", &TLS12, true), ("tls13", &TLS12, false), ("tls13", &TLS13, true)] {
        let mut mount = TestMount::new(Ldap);
        let config = json!({
            "url": "ldaps://directory.test", "userdn": "ou=people", "insecure_tls": true,
            "tls_min_version": lowest, "tls_max_version": "tls13",
        });
        mount.update("config", config).unwrap();
        match log_in(&mut mount, &super::testing::runtime_with_tls_directory(offered)).await {
            Ok(_) => assert!(is_accepted, "{lowest}"),
            Err(error) => assert!(!is_accepted && error.to_string().contains("tls_min_version"), "{lowest}: {error}"),
        }
    }
}

/// Terraform compares what it wrote with what it reads.
#[test]
fn a_read_returns_the_written_settings() {
    let mut mount = TestMount::new(Ldap);
    let written = json!({
        "tls_min_version": "tls13", "tls_max_version": "tls13", "max_page_size": 500, "deny_null_bind": false,
    });
    mount.update("config", written.clone()).unwrap();
    let shown = mount.read("config", json!({})).unwrap().data.unwrap();
    for (field, value) in written.as_object().unwrap() {
        assert_eq!(&shown[field], value, "{field}");
    }
}

/// The directory accepts the password of each user. Only `userfilter` says who may log in here.
#[tokio::test]
async fn the_user_filter_keeps_people_out_in_each_configuration() {
    let runtime = runtime_with_directory(|asked| match asked.tag {
        BIND => vec![encode_result(asked, 0)],
        _ if asked.contains("cn=staff") => vec![encode_result(asked, 0)],
        _ => vec![encode_entry("cn=ann,ou=people", "cn", "ann"), encode_result(asked, 0)],
    });
    for settings in [
        json!({"binddn": "cn=vault", "bindpass": "own", "upndomain": "shop.test"}),
        json!({"discoverdn": true, "upndomain": "shop.test", "enable_samaccountname_login": true}),
        json!({"upndomain": "shop.test"}),
        json!({"upndomain": "shop.test", "userdn": ""}),
        json!({"binddn": "cn=vault", "bindpass": "own"}),
        json!({}),
    ] {
        let mut mount = TestMount::new(Ldap);
        mount
            .update("config", json!({"url": "ldap://directory.test", "starttls": false, "userdn": "ou=people"}))
            .unwrap();
        mount.update("config", settings.clone()).unwrap();
        assert!(log_in(&mut mount, &runtime).await.is_ok(), "{settings}");
        let staff = json!({"userfilter": "(&({{.UserAttr}}={{.Username}})(memberOf=cn=staff))"});
        mount.update("config", staff).unwrap();
        assert!(log_in(&mut mount, &runtime).await.is_err(), "{settings}");
        // Who copies a configuration sends empty texts for settings that were never written.
        mount.update("config", json!({"userfilter": "", "userattr": "", "groupattr": ""})).unwrap();
        assert!(log_in(&mut mount, &runtime).await.is_ok(), "{settings}");
    }
}

/// The directory accepts the password of each user of the domain, also outside of `userdn`.
#[tokio::test]
async fn a_principal_needs_exactly_one_entry_below_userdn() {
    let (success, no_such_object, insufficient_rights, busy) = (0, 32, 50, 51);
    let searches = [(1, success), (0, success), (2, success), (0, no_such_object), (0, insufficient_rights), (0, busy)];
    for (entries, code) in searches {
        let runtime = runtime_with_directory(move |asked| match asked.tag {
            BIND => vec![encode_result(asked, success)],
            _ => [vec![encode_entry("cn=ann,ou=people", "cn", "ann"); entries], vec![encode_result(asked, code)]]
                .concat(),
        });
        for settings in [json!({}), json!({"discoverdn": true}), json!({"binddn": "cn=vault", "bindpass": "own"})] {
            let mut mount = TestMount::new(Ldap);
            let config = json!({"url": "ldap://directory.test", "starttls": false, "userdn": "ou=people", "upndomain": "shop.test"});
            mount.update("config", config).unwrap();
            mount.update("config", settings.clone()).unwrap();
            let is_admitted = log_in(&mut mount, &runtime).await.is_ok();
            assert_eq!(is_admitted, entries == 1, "{entries} entries, code {code}, {settings}");
        }
    }
}

/// A directory may have two people with the same name in different folders.
#[tokio::test]
async fn a_login_without_binddn_belongs_to_the_entry_with_the_password() {
    let runtime = runtime_with_directory(|asked| match asked.tag {
        BIND => vec![encode_result(asked, 0)],
        _ if asked.contains(ber::encode_value(4, b"cn=ann,ou=people")) => {
            vec![encode_entry("cn=ann,ou=people", "cn", "Ann"), encode_result(asked, 0)]
        }
        _ => vec![encode_entry("cn=ann,ou=guests,ou=people", "cn", "another Ann"), encode_result(asked, 0)],
    });
    let mut mount = TestMount::new(Ldap);
    mount.update("config", json!({"url": "ldap://directory.test", "starttls": false, "userdn": "ou=people"})).unwrap();
    assert_eq!(log_in(&mut mount, &runtime).await.unwrap().alias.unwrap().name, "Ann");
}

#[test]
fn attributes_are_shown_in_small_letters() {
    let mut mount = TestMount::new(Ldap);
    mount.update("config", json!({"userattr": "sAMAccountName"})).unwrap();
    assert_eq!(mount.read("config", json!({})).unwrap().data.unwrap()["userattr"], "samaccountname");
}

/// Active Directory returns at most 1,000 entries at once.
#[tokio::test]
async fn a_search_continues_in_pages() {
    const PAGES: &str = "1.2.840.113556.1.4.319";
    let next = |cookie: &[u8]| {
        let value = ber::encode_sequence(0x30, &[ber::encode_integer(2, 0), ber::encode_value(4, cookie)]);
        ber::encode_sequence(
            0xa0,
            &[ber::encode_sequence(0x30, &[ber::encode_value(4, PAGES.as_bytes()), ber::encode_value(4, &value)])],
        )
    };
    let group = |name: &str| encode_entry(&format!("cn={name},ou=groups"), "cn", name);
    let runtime = runtime_with_directory(move |asked| match asked.tag {
        BIND => vec![encode_result(asked, 0)],
        _ if !asked.contains("ou=groups") => {
            vec![encode_entry("cn=ann,ou=people", "cn", "ann"), encode_result(asked, 0)]
        }
        _ if !asked.contains(PAGES) => vec![group("first"), encode_result(asked, 4)],
        _ if !asked.contains("second page") => {
            vec![group("first"), [encode_result(asked, 0), next(b"second page")].concat()]
        }
        _ => vec![group("last"), [encode_result(asked, 0), next(b"")].concat()],
    });
    for size in [0, 100] {
        let mut mount = TestMount::new(Ldap);
        let config = json!({
            "url": "ldap://directory.test", "starttls": false, "userdn": "ou=people", "groupdn": "ou=groups", "binddn": "cn=vault",
            "bindpass": "own", "max_page_size": size,
        });
        mount.update("config", config).unwrap();
        assert_eq!(log_in(&mut mount, &runtime).await.unwrap().groups, ["first", "last"], "{size}");
    }
}

/// A busy directory does not say whether the account is locked. One that does not know the attribute has no locks.
#[tokio::test]
async fn a_renewal_needs_an_answer_about_locks() {
    let codes = [(0, true), (16, true), (17, true), (18, true), (50, true), (53, true), (51, false), (3, false)];
    for (code, is_renewed) in codes {
        let runtime = runtime_with_directory(move |asked| match asked.tag {
            BIND => vec![encode_result(asked, 0)],
            _ if asked.contains("pwdAccountLockedTime") => {
                vec![encode_result(asked, code)]
            }
            _ => vec![encode_entry("cn=ann,ou=people", "cn", "ann"), encode_result(asked, 0)],
        });
        let mut mount = mount_with_binddn();
        let remembered = log_in(&mut mount, &runtime).await.unwrap().remembered;
        mount.external_reply = None;
        let question = mount.renew(&remembered).unwrap().question.unwrap();
        assert_eq!(mount.query_external(&question, &runtime).await.is_ok(), is_renewed, "{code}");
    }
}

#[tokio::test]
async fn the_token_of_a_locked_account_is_not_renewed() {
    let locked = Arc::new(AtomicBool::new(false));
    let is_locked = Arc::clone(&locked);
    let runtime = runtime_with_directory(move |asked| match asked.tag {
        BIND => vec![encode_result(asked, 0)],
        _ if asked.contains("pwdAccountLockedTime") && !is_locked.load(Ordering::Relaxed) => {
            vec![encode_result(asked, 0)]
        }
        _ => vec![encode_entry("cn=ann,ou=people", "cn", "ann"), encode_result(asked, 0)],
    });
    let mut mount = mount_with_binddn();
    let remembered = log_in(&mut mount, &runtime).await.unwrap().remembered;
    for is_locked in [false, true] {
        locked.store(is_locked, Ordering::Relaxed);
        mount.external_reply = None;
        let question = mount.renew(&remembered).unwrap().question.unwrap();
        mount.external_reply = Some(mount.query_external(&question, &runtime).await.unwrap());
        assert_eq!(mount.renew(&remembered).is_err(), is_locked);
    }
}

#[tokio::test]
async fn a_written_highest_version_of_tls_is_kept() {
    let runtime = super::testing::runtime_with_tls_directory(&rustls::version::TLS13);
    let mut mount = TestMount::new(Ldap);
    mount
        .update("config", json!({"url": "ldaps://directory.test", "userdn": "ou=people", "insecure_tls": true}))
        .unwrap();
    assert!(log_in(&mut mount, &runtime).await.is_ok());
    for (highest, is_accepted) in [("tls12", false), ("tls13", true)] {
        mount.update("config", json!({ "tls_max_version": highest })).unwrap();
        assert_eq!(log_in(&mut mount, &runtime).await.is_ok(), is_accepted, "{highest}");
    }
    assert!(mount.update("config", json!({"tls_min_version": "tls10", "tls_max_version": "tls11"})).is_err());
}

/// Begins a rotation. Returns its intent and the next password.
fn begin_rotation(mount: &mut TestMount<Ldap>) -> (holdfast_backend::ExternalIntent, String) {
    let Ok(Effect::Act(intent)) = mount.run_for_effect(Operation::Update, "config/rotate-root", json!({})) else {
        panic!("no intent");
    };
    (intent, stored_config(mount).next_bindpass)
}

fn stored_config(mount: &TestMount<Ldap>) -> Config {
    holdfast_backend::json::decode("", &mount.stored_value("config").unwrap()).unwrap()
}

/// A directory in which `binddn` has this password. The flag is set when it gets another one.
fn directory_with_bindpass(password: &str) -> (Runtime, Arc<AtomicBool>) {
    let (password, saw_wrong) = (password.to_string(), Arc::new(AtomicBool::new(false)));
    let seen = Arc::clone(&saw_wrong);
    let runtime = runtime_with_directory(move |asked| match asked.tag {
        BIND if asked.contains("cn=vault") && !asked.contains(&password) => {
            seen.store(true, Ordering::Relaxed);
            vec![encode_result(asked, 49)]
        }
        SEARCH => vec![encode_entry("cn=ann,ou=people", "cn", "ann"), encode_result(asked, 0)],
        _ => vec![encode_result(asked, 0)],
    });
    (runtime, saw_wrong)
}

#[tokio::test]
async fn an_interrupted_rotation_locks_nobody_out() {
    for has_arrived in [false, true] {
        let mut mount = mount_with_binddn();
        let (intent, next) = begin_rotation(&mut mount);
        assert_eq!(begin_rotation(&mut mount).1, next);
        let (runtime, _) = directory_with_bindpass(if has_arrived { &next } else { "own" });
        assert!(log_in(&mut mount, &runtime).await.is_ok(), "{has_arrived}");
        mount.undo(&intent, &runtime).await.unwrap();
        // The rollback completes the change.
        let (runtime, saw_wrong) = directory_with_bindpass(&next);
        assert!(log_in(&mut mount, &runtime).await.is_ok() && !saw_wrong.load(Ordering::Relaxed), "{has_arrived}");
        assert!(!Value::from(mount.read("config", json!({})).unwrap().data).to_string().contains(&next));
    }
}

#[tokio::test]
async fn a_directory_without_the_password_operation_gets_an_attribute() {
    for (schema, attribute, value) in
        [("ad", "unicodePwd", &b"\"\0n\0e\0w\0\"\0"[..]), ("openldap", "userPassword", b"new")]
    {
        let runtime = runtime_with_directory(move |asked| {
            let is_expected =
                asked.tag == BIND || asked.tag == MODIFY && asked.contains(attribute) && asked.contains(value);
            vec![encode_result(asked, if is_expected { 0 } else { 2 })]
        });
        let mut mount = mount_with_binddn();
        let config = json!({"url": "ldap://directory.test", "starttls": false, "binddn": "cn=vault", "bindpass": "own", "schema": schema,
            "next_bindpass": "new"});
        mount.store("config", &holdfast_backend::json::encode(&config));
        let (intent, _) = begin_rotation(&mut mount);
        mount.act(&intent, &runtime).await.unwrap();
        assert_eq!(stored_config(&mount).bindpass, "new", "{schema}");
    }
}

#[tokio::test]
async fn a_password_change_that_arrives_after_later_rotations_locks_nobody_out() {
    let mut mount = mount_with_binddn();
    let (delayed, delayed_password) = begin_rotation(&mut mount);
    mount.undo(&delayed, &directory_with_bindpass("own").0).await.unwrap();
    for _ in 0..2 {
        let (runtime, _) = directory_with_bindpass(&stored_config(&mount).bindpass);
        let (intent, next) = begin_rotation(&mut mount);
        mount.act(&intent, &runtime).await.unwrap();
        assert_eq!(stored_config(&mount).bindpass, next);
    }
    mount.update("config", json!({"token_ttl": "1h"})).unwrap();
    assert!(log_in(&mut mount, &directory_with_bindpass(&delayed_password).0).await.is_ok());
    mount.update("config", json!({"binddn": "cn=other"})).unwrap();
    assert!(stored_config(&mount).unconfirmed_bindpasses.is_empty());
}

#[tokio::test]
async fn a_rotation_of_release_0_5_0_ends_with_the_password_of_the_directory() {
    let config = r#"{"url":"ldap://directory.test","userdn":"ou=people","binddn":"cn=vault","bindpass":"own","next_bindpass":"second"}"#;
    for (accepted, present) in [("first", "own"), ("first", "second"), ("second", "second")] {
        let mut mount = TestMount::new(Ldap);
        mount.store("config", &holdfast_backend::json::encode(&serde_json::from_str::<Value>(config).unwrap()));
        mount.store("accepted-bindpass", &holdfast_backend::json::encode(&accepted));
        let intent = holdfast_backend::ExternalIntent(serde_json::from_str("null").unwrap());
        mount.undo(&intent, &directory_with_bindpass(present).0).await.unwrap();
        let (runtime, saw_wrong) = directory_with_bindpass("second");
        assert!(log_in(&mut mount, &runtime).await.is_ok() && !saw_wrong.load(Ordering::Relaxed), "{present}");
    }
}
