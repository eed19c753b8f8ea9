use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::*;
use holdfast_backend::Effect;
use holdfast_backend::logical::Operation;
use holdfast_backend::testing::TestMount;
use holdfast_outbound::testing::{FakeWebServer, make_response};

const BODY: &str = "Action=GetCallerIdentity&Version=2011-06-15";

fn login_body(body: &str, url: &str, headers: Value) -> Value {
    json!({
        "role": "web", "iam_http_request_method": "POST", "iam_request_url": STANDARD.encode(url),
        "iam_request_body": STANDARD.encode(body), "iam_request_headers": headers,
    })
}

fn mount() -> TestMount<Aws> {
    let mut mount = TestMount::new(Aws);
    mount
        .update("config/client", json!({"sts_endpoint": "http://sts.test", "iam_server_id_header_value": "vault.test"}))
        .unwrap();
    mount.update("role/web", json!({"bound_iam_principal_arn": "arn:aws:iam::1:role/web"})).unwrap();
    mount
}

fn signed_headers(names: &str) -> Value {
    let authorization = format!("AWS4-HMAC-SHA256 Credential=a/b, SignedHeaders={names}, Signature=c");
    json!({"Authorization": [authorization], "X-Vault-AWS-IAM-Server-ID": "vault.test", "Host": "sts.test"})
}

#[test]
fn only_get_caller_identity_is_sent_and_only_to_the_configured_endpoint() {
    let mut mount = mount();
    let headers = signed_headers("host;x-vault-aws-iam-server-id");
    let mut ask = |data: Value| mount.run_for_effect(Operation::Update, "login", data);
    match ask(login_body(BODY, "http://sts.test/", headers.clone())) {
        Ok(Effect::Ask(question)) => {
            assert_eq!(
                (&question["endpoint"], &question["headers"]["host"]),
                (&json!("http://sts.test"), &Value::Null)
            );
        }
        other => panic!("{other:?}"),
    }
    let mut more = headers.clone();
    more["Accept"] = "application/json".into();
    let mut twice = headers.clone();
    twice["authorization"] = "x".into();
    for (data, reason) in [
        (
            login_body("Action=GetCallerIdentity&Action=AssumeRole", "http://sts.test/", headers.clone()),
            "iam_request_body",
        ),
        (login_body("Action=AssumeRole", "http://sts.test/", headers.clone()), "iam_request_body"),
        (login_body(BODY, "http://elsewhere.test/", headers.clone()), "iam_request_url"),
        (login_body(BODY, "http://sts.test/x", headers), "iam_request_url"),
        (login_body(BODY, "http://sts.test/", more), "\"accept\""),
        (login_body(BODY, "http://sts.test/", twice), "twice"),
        (login_body(BODY, "http://sts.test/", signed_headers("host")), "signed headers"),
        (login_body(BODY, "http://sts.test/", json!({"Authorization": "x"})), "missing header"),
        (json!({"pkcs7": "x"}), "EC2"),
    ] {
        let refused = ask(data).unwrap_err().to_string();
        assert!(refused.contains(reason), "{reason}: {refused}");
    }
}

#[test]
fn a_role_is_bound_to_principals_of_an_account() {
    let mut mount = mount();
    for (role, reason) in [
        (json!({}), "bound_iam_principal_arn"),
        (json!({"bound_iam_principal_arn": "*"}), "account"),
        (json!({"bound_iam_principal_arn": "arn:aws:iam::*"}), "account"),
        (json!({"bound_iam_principal_arn": "arn:aws:iam::1:*", "auth_type": "ec2"}), "auth_type"),
        (json!({"bound_iam_principal_arn": "arn:aws:iam::1:*", "bound_vpc_id": ["vpc-1"]}), "bound_vpc_id"),
    ] {
        let refused = mount.update("role/x", role).unwrap_err().to_string();
        assert!(refused.contains(reason), "{reason}: {refused}");
    }
    // Without an access key the server asks IAM with its own identity.
    let resolved = json!({"bound_iam_principal_arn": "arn:aws:iam::1:role/a", "resolve_aws_unique_ids": true});
    assert!(matches!(mount.run_for_effect(Operation::Update, "role/x", resolved), Ok(Effect::Ask(_))));
    // Terraform writes unused limits as empty lists. An ARN with a `*` needs no question to IAM.
    mount
        .update(
            "role/x",
            json!({"bound_iam_principal_arn": "arn:aws:iam::1:*", "bound_vpc_id": [], "resolve_aws_unique_ids": true}),
        )
        .unwrap();
    let allows = |bound: &str, canonical: &str, whole_arn: Option<&str>| {
        let role = Role { bound_iam_principal_arn: vec![bound.into()], ..Role::default() };
        role.allows(&Caller { canonical, unique_id: "AROA1", whole_arn })
    };
    assert!(allows("arn:aws:iam::1:role/web", "arn:aws:iam::1:role/web", None));
    assert!(!allows("arn:aws:iam::1:role/web", "arn:aws:iam::1:role/web2", None));
    assert!(allows("arn:aws:iam::1:role/*", "arn:aws:iam::1:role/web", None));
    assert!(!allows("arn:aws:iam::1:role/*", "arn:aws:iam::11:role/web", None));
    assert!(allows("arn:aws:iam::1:role/team/*", "arn:aws:iam::1:role/web", Some("arn:aws:iam::1:role/team/web")));
    assert!(!allows("arn:aws:iam::1:role/web*", "arn:aws:iam::1:role/web", Some("arn:aws:iam::1:role/team/web")));
}

#[test]
fn a_later_principal_of_the_same_name_cannot_log_in() {
    let mut mount = mount();
    mount.update("config/client", json!({"access_key": "a", "secret_key": "marked"})).unwrap();
    let shown = mount.read("config/client", json!({})).unwrap().data.unwrap();
    assert!(!Value::Object(shown).to_string().contains("marked"));
    let arn = "arn:aws:iam::1:role/team/web";
    let role = json!({ "bound_iam_principal_arn": arn });
    match mount.run_for_effect(Operation::Update, "role/app", role.clone()) {
        Ok(Effect::Ask(question)) => assert_eq!(question, json!({"resolve": [arn]})),
        other => panic!("{other:?}"),
    }
    mount.external_reply = Some(json!({ arn: "AROA1" }));
    mount.update("role/app", role).unwrap();
    let shown = mount.read("role/app", json!({})).unwrap().data.unwrap();
    assert_eq!((&shown["resolve_aws_unique_ids"], &shown["bound_iam_principal_id"]), (&json!(true), &json!(["AROA1"])));
    let refused = mount.update("role/app", json!({"resolve_aws_unique_ids": false})).unwrap_err().to_string();
    assert!(refused.contains("again"), "{refused}");

    let mut data = login_body(BODY, "http://sts.test/", signed_headers("host;x-vault-aws-iam-server-id"));
    data["role"] = "app".into();
    let said = |id: &str| {
        let arn = "arn:aws:sts::1:assumed-role/web/i-1";
        Some(json!({ "arn": arn, "user_id": format!("{id}:i-1"), "account": "1" }))
    };
    mount.external_reply = said("AROA1");
    let remembered = mount.login("login", data.clone()).unwrap().remembered;
    mount.renew(&remembered).unwrap();
    mount.external_reply = said("AROA2");
    let refused = mount.login("login", data).unwrap_err().to_string();
    assert!(refused.contains("does not belong"), "{refused}");
}

/// Terraform compares what it wrote with what it reads.
#[test]
fn a_read_returns_the_written_settings() {
    let mut mount = TestMount::new(Aws);
    let client = json!({"endpoint": "https://ec2.test", "max_retries": 3, "sts_region": "eu-west-1"});
    let identity = json!({
        "iam_alias": "full_arn", "iam_metadata": ["canonical_arn", "inferred_entity_id"], "ec2_alias": "instance_id",
        "ec2_metadata": ["ami_id"],
    });
    for (path, written) in [("config/client", client), ("config/identity", identity)] {
        mount.update(path, written.clone()).unwrap();
        let shown = mount.read(path, json!({})).unwrap().data.unwrap();
        for (field, value) in written.as_object().unwrap() {
            assert_eq!(&shown[field], value, "{field}");
        }
    }
}

#[test]
fn the_identity_settings_take_known_words_only() {
    let mut mount = TestMount::new(Aws);
    for (written, shown) in [
        (json!("client_arn,account_id"), json!(["account_id", "client_arn"])),
        (json!(["Client_ARN", "client_arn"]), json!(["client_arn"])),
        (json!("default"), json!(["account_id", "auth_type"])),
        (json!([]), json!([])),
    ] {
        mount.update("config/identity", json!({ "iam_metadata": written })).unwrap();
        assert_eq!(mount.read("config/identity", json!({})).unwrap().data.unwrap()["iam_metadata"], shown);
    }
    for unfit in [
        json!({"iam_metadata": "default,client_arn"}),
        json!({"iam_metadata": "ami_id"}),
        json!({"ec2_metadata": "client_arn"}),
        json!({"iam_alias": "arn"}),
    ] {
        let field = unfit.as_object().unwrap().keys().next().unwrap().clone();
        let refused = mount.update("config/identity", unfit).unwrap_err().to_string();
        assert!(refused.contains(&field), "{refused}");
    }
}

/// Returns the destination of a request that is signed for a URL and a region: the endpoint and the `Host` header.
fn destination(config: Value, url: &str, region: &str) -> std::result::Result<String, String> {
    let mut mount = TestMount::new(Aws);
    mount.update("config/client", config).unwrap();
    let credential = format!("Credential=a/20260101/{region}/sts/aws4_request");
    let headers = json!({ "Authorization": format!("AWS4-HMAC-SHA256 {credential}, SignedHeaders=host, Signature=c") });
    match mount
        .run_for_effect(Operation::Update, "login", login_body(BODY, url, headers))
        .map_err(|error| error.to_string())?
    {
        Effect::Ask(question) => {
            let host = question["headers"]["host"].as_str().unwrap_or("-");
            Ok(format!("{} {host}", question["endpoint"].as_str().unwrap()))
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_caller_chooses_only_among_the_hosts_of_sts_in_its_region() {
    let by_client = || json!({ "use_sts_region_from_client": true, "sts_endpoint": "http://sts.test" });
    for (host, region) in [
        ("sts.amazonaws.com", "us-east-1"),
        ("sts.eu-west-1.amazonaws.com", "eu-west-1"),
        ("sts-fips.us-west-2.amazonaws.com", "us-west-2"),
        ("sts.cn-north-1.amazonaws.com.cn", "cn-north-1"),
    ] {
        assert_eq!(destination(by_client(), &format!("https://{host}/"), region), Ok(format!("https://{host} -")));
    }
    for (url, region) in [
        ("https://sts.eu-west-1.amazonaws.com/", "eu-west-2"),
        ("https://sts.eu-west-1.amazonaws.com:8443/", "eu-west-1"),
        ("https://sts.eu-west-1.amazonaws.com.other.test/", "eu-west-1"),
        ("https://sts.s3-us-west-2.amazonaws.com/", "s3-us-west-2"),
        ("http://sts.test/", "eu-west-1"),
    ] {
        assert!(destination(by_client(), url, region).unwrap_err().contains("no address of AWS STS"), "{url}");
    }
    let fips = "https://sts-fips.us-east-1.amazonaws.com";
    assert_eq!(destination(json!({}), fips, "us-east-1"), Ok(format!("{fips} -")));
}

#[test]
fn an_own_endpoint_gets_the_signed_host_of_its_region() {
    let endpoint = "https://vpce-1.sts.eu-west-1.vpce.amazonaws.com";
    let ask = |url: &str, region: &str| destination(json!({ "sts_endpoint": endpoint }), url, region);
    let host = "sts.eu-west-1.amazonaws.com";
    assert_eq!(ask(&format!("https://{host}"), "eu-west-1"), Ok(format!("{endpoint} {host}")));
    assert_eq!(ask(endpoint, "eu-west-1"), Ok(format!("{endpoint} -")));
    assert!(ask("https://sts.amazonaws.com", "us-east-1").unwrap_err().contains("sign for its region"));
    assert!(ask("https://other.test", "eu-west-1").unwrap_err().contains("sts_endpoint is"));
}

#[test]
fn the_region_of_sts_is_that_in_the_name_of_its_endpoint() {
    for (endpoint, given, region) in [
        ("", "eu-west-1", Some("us-east-1")),
        ("https://sts.cn-north-1.amazonaws.com.cn", "", Some("cn-north-1")),
        ("https://sts-fips.us-west-2.api.aws:443/", "eu-west-1", Some("us-west-2")),
        ("http://sts.test", "eu-west-2", Some("eu-west-2")),
        ("http://sts.test", "", None),
    ] {
        let config = config::Config { sts_endpoint: endpoint.into(), sts_region: given.into(), ..Default::default() };
        assert_eq!(config.region(), region, "{endpoint}");
    }
}

#[tokio::test]
async fn a_signed_url_logs_in_and_the_alias_can_be_the_canonical_arn() {
    let query = format!("{BODY}&X-Amz-SignedHeaders=host%3Bx-vault-aws-iam-server-id&X-Amz-Signature=c");
    let server = json!({ "X-Vault-AWS-IAM-Server-ID": "vault.test" });
    let get = |query: &str, headers: &Value| {
        let mut data = login_body("", &format!("http://sts.test/?{query}"), headers.clone());
        data["iam_http_request_method"] = "GET".into();
        data
    };
    let mut mount = mount();
    for (data, reason) in [
        (get(&format!("{query}&Action=AssumeRole"), &server), "expected Action"),
        (get(&format!("{query};Action=AssumeRole"), &server), "expected Action"),
        (get(&format!("{query}&RoleArn=a"), &server), "expected Action"),
        (get(&query.replace("%3Bx-vault-aws-iam-server-id", ""), &server), "signed headers"),
        (get(&query, &signed_headers("host;x-vault-aws-iam-server-id")), "both"),
    ] {
        let refused = mount.run_for_effect(Operation::Update, "login", data).unwrap_err().to_string();
        assert!(refused.contains(reason), "{reason}: {refused}");
    }
    let Ok(Effect::Ask(question)) = mount.run_for_effect(Operation::Update, "login", get(&query, &server)) else {
        panic!()
    };
    let web = FakeWebServer::new(|_| {
        let caller = "<Arn>arn:aws:sts::1:assumed-role/web/i-1</Arn><UserId>AROA1:i-1</UserId><Account>1</Account>";
        let result = format!("<GetCallerIdentityResult>{caller}</GetCallerIdentityResult>");
        make_response(200, format!("<GetCallerIdentityResponse>{result}</GetCallerIdentityResponse>"))
    });
    mount.update("config/identity", json!({ "iam_alias": "canonical_arn" })).unwrap();
    mount.external_reply = Some(mount.query_external(&question, &web.runtime()).await.unwrap());
    assert_eq!(web.take_requests()[0].line, format!("GET /?{query}"));
    assert_eq!(mount.login("login", get(&query, &server)).unwrap().alias.unwrap().name, "arn:aws:iam::1:role/web");

    for (kind, has_session) in [("canonical_arn", false), ("unique_id", false), ("full_arn", true)] {
        let answer = mount.external_reply.take();
        mount.update("config/identity", json!({ "iam_alias": kind, "iam_metadata": "account_id,client_arn" })).unwrap();
        mount.external_reply = answer;
        let alias = mount.login("login", get(&query, &server)).unwrap().alias.unwrap();
        assert_eq!(alias.metadata.contains_key("client_arn"), has_session, "{kind}");
    }

    mount.update("config/identity", json!({ "iam_alias": "role_id" })).unwrap();
    for (other, is_shared) in [("arn:aws:iam::1:role/db", true), ("arn:aws:iam::2:role/web", false)] {
        let answer = mount.external_reply.take();
        mount.update("role/web", json!({ "bound_iam_principal_arn": ["arn:aws:iam::1:role/web", other] })).unwrap();
        mount.external_reply = answer;
        let login = mount.login("login", get(&query, &server)).unwrap();
        assert_eq!(login.alias.unwrap().metadata.contains_key("account_id"), is_shared, "{other}");
        assert_eq!(login.metadata["account_id"], "1");
    }
}

/// Returns an IAM whose user has these keys, each with the day of its creation.
fn iam_with_keys(keys: &'static [(&str, &str)]) -> FakeWebServer {
    FakeWebServer::new(move |_| {
        let member = |(id, day): &(&str, &str)| {
            format!("<member><AccessKeyId>{id}</AccessKeyId><CreateDate>{day}T22:13:20Z</CreateDate></member>")
        };
        make_response(
            200,
            format!(
                "<Response><AccessKeyMetadata>{}</AccessKeyMetadata></Response>",
                keys.iter().map(member).collect::<String>()
            ),
        )
    })
}

/// Returns the keys that a read of the settings warns of.
fn reported_keys(mount: &mut TestMount<Aws>) -> Vec<String> {
    let warnings = mount.read("config/client", json!({})).unwrap().warnings.concat();
    warnings.split('"').skip(1).step_by(2).map(String::from).collect()
}

fn deletes_a_key(iam: &FakeWebServer) -> bool {
    iam.take_requests().iter().any(|request| request.body.contains("DeleteAccessKey"))
}

#[tokio::test]
async fn the_second_rollback_finds_a_late_key_unless_an_operator_has_set_another() {
    const KEYS: &[(&str, &str)] = &[("AKIAOLD", "2020-01-01"), ("AKIALATE", "2023-11-14")];
    for (configured, expected) in [("AKIAOLD", vec!["AKIALATE"]), ("AKIALATE", vec![])] {
        let mut mount = TestMount::new(Aws);
        let client = |id| json!({"access_key": id, "secret_key": "secret", "iam_endpoint": "http://iam.test"});
        mount.update("config/client", client("AKIAOLD")).unwrap();
        mount.external_reply = Some(json!(["AKIAOLD"]));
        let effect = mount.run_for_effect(Operation::Update, "config/rotate-root", json!({}));
        let Ok(Effect::Act(intent)) = effect else { panic!("no intent") };
        let (before, after) = (iam_with_keys(&KEYS[..1]), iam_with_keys(KEYS));
        mount.undo(&intent, &before.runtime()).await.unwrap();
        // The cache has a client of the first IAM.
        mount.restart();
        mount.update("config/client", client(configured)).unwrap();
        mount.undo(&intent, &after.runtime()).await.unwrap();
        assert_eq!(reported_keys(&mut mount), expected);
        mount.update("config/client", json!({})).unwrap();
        assert!(reported_keys(&mut mount).is_empty(), "a write of the settings ends the warning");
    }
}

#[tokio::test]
async fn a_lost_key_that_an_older_release_has_noted_is_not_deleted() {
    let mut mount = TestMount::new(Aws);
    let client = json!({"access_key": "AKIAOLD", "secret_key": "old", "iam_endpoint": "http://iam.test"});
    mount.update("config/client", client).unwrap();
    let noted = json!({ "ids": ["AKIALOST"], "successor": "AKIAOLD", "next_attempt": 0 });
    mount.store("rotation/unused-keys", &holdfast_backend::json::encode(&noted));
    let iam = iam_with_keys(&[("AKIAOLD", "2020-01-01"), ("AKIALOST", "2023-11-14")]);
    let deletion = mount.due_intents().unwrap().remove(0);
    mount.undo(&deletion, &iam.runtime()).await.unwrap();
    assert!(!deletes_a_key(&iam));
    assert_eq!(reported_keys(&mut mount), ["AKIALOST"]);
}

#[tokio::test]
async fn an_interrupted_rotation_reports_its_key_and_deletes_none() {
    const OLD: (&str, &str) = ("AKIAOLD", "2020-01-01");
    for (keys, reported) in [
        (&[OLD, ("AKIALOST", "2023-11-14")][..], &["AKIALOST"][..]),
        (&[OLD, ("AKIALATER", "2023-11-15")][..], &[][..]),
        (&[OLD][..], &[][..]),
    ] {
        let mut mount = TestMount::new(Aws);
        let client = json!({"access_key": "AKIAOLD", "secret_key": "old", "iam_endpoint": "http://iam.test"});
        mount.update("config/client", client).unwrap();
        mount.external_reply = Some(json!(["AKIAOLD"]));
        let rotate =
            |mount: &mut TestMount<Aws>| mount.run_for_effect(Operation::Update, "config/rotate-root", json!({}));
        let Ok(Effect::Act(intent)) = rotate(&mut mount) else { panic!("no intent") };
        assert!(matches!(rotate(&mut mount), Err(Error::Unavailable(_))));
        let iam = iam_with_keys(keys);
        mount.undo(&intent, &iam.runtime()).await.unwrap();
        for deletion in mount.due_intents().unwrap() {
            mount.undo(&deletion, &iam.runtime()).await.unwrap();
        }
        // The second rollback of the same intent must leave the next rotation alone.
        assert!(matches!(rotate(&mut mount), Ok(Effect::Act(_))));
        assert!(matches!(mount.undo(&intent, &iam.runtime()).await, Err(Error::Unavailable(_))));
        assert!(mount.due_intents().unwrap().is_empty());
        assert!(!deletes_a_key(&iam));
        assert_eq!(reported_keys(&mut mount), reported);
        assert_eq!(mount.read("config/client", json!({})).unwrap().data.unwrap()["access_key"], "AKIAOLD");
    }
}
