use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use percent_encoding::percent_decode_str;

use super::connection::PROPAGATION;
use super::*;
use holdfast_backend::import::FindingKind;
use holdfast_backend::import::testing::Example;
use holdfast_backend::logical::Operation::{self, Delete, Read, Update};
use holdfast_backend::testing::TestMount;
use holdfast_base::runtime::Runtime;
use holdfast_base::sync::Mutex;
use holdfast_outbound::percent_encode;
use holdfast_outbound::testing::{FakeWebServer, RecordedRequest, make_response};

const POLICY: &str = r#"{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":"s3:*","Resource":"*"}}"#;
const GROUP_POLICY: &str = r#"{"Statement":[{"Effect":"Deny","Action":"s3:Delete*","Resource":"*"}]}"#;
const DEPLOY: &str = "arn:aws:iam::123456789012:role/deploy";
const HOUR: Duration = Duration::from_secs(3600);

type Form = BTreeMap<String, String>;

/// IAM and STS in memory. Its lists have pages of one entry.
#[derive(Default)]
struct FakeAws {
    /// The parts of each user: the parameter that names a part, and its value.
    users: BTreeMap<String, BTreeSet<(&'static str, String)>>,
    keys_made: usize,
    /// The next calls of these actions fail with a status and a code. With 429 and 502, the call has had its effect.
    failures: Vec<(&'static str, u16, &'static str)>,
    calls: Vec<Form>,
}

impl FakeAws {
    fn answer(&mut self, request: &RecordedRequest) -> (u16, String) {
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let pairs = request.body.split('&').filter_map(|pair| pair.split_once('='));
        let mut form: Form = pairs.map(|(name, value)| (decode(name), decode(value))).collect();
        form.insert("host".into(), request.authority.clone());
        self.calls.push(form.clone());
        let action = &form["Action"];
        let failure = self.failures.iter().position(|(failing, ..)| failing == action);
        let result = match failure.map(|at| self.failures.remove(at)) {
            Some((_, status @ (429 | 502), code)) => self.execute(action, &form).and(Err((status, code))),
            Some((_, status, code)) => Err((status, code)),
            None => self.execute(action, &form),
        };
        match result {
            Ok(xml) => (200, format!("<{action}Response><{action}Result>{xml}</{action}Result></{action}Response>")),
            Err((status, code)) => {
                (status, format!("<ErrorResponse><Error><Code>{code}</Code></Error></ErrorResponse>"))
            }
        }
    }

    fn execute(&mut self, action: &str, form: &Form) -> std::result::Result<String, (u16, &'static str)> {
        let name = form.get("UserName").map_or("root", String::as_str);
        match action {
            "CreateUser" if self.users.contains_key(name) => return Err((409, "EntityAlreadyExists")),
            "CreateUser" => drop(self.users.insert(name.into(), BTreeSet::new())),
            "AssumeRole" | "GetFederationToken" | "GetSessionToken" => {
                return Ok(
                    "<Credentials><AccessKeyId>ASIA</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t\
                           </SessionToken><Expiration>2200-01-01T00:00:00Z</Expiration></Credentials>"
                        .into(),
                );
            }
            "ListAttachedGroupPolicies" | "ListGroupPolicies" if form["GroupName"] == "empty" => {
                return Ok(String::new());
            }
            "ListAttachedGroupPolicies" => {
                return Ok(
                    "<AttachedPolicies><member><PolicyArn>of-group</PolicyArn></member></AttachedPolicies>".into()
                );
            }
            "ListGroupPolicies" => return Ok("<PolicyNames><member>own</member></PolicyNames>".into()),
            "GetGroupPolicy" => {
                return Ok(format!("<PolicyDocument>{}</PolicyDocument>", percent_encode(GROUP_POLICY)));
            }
            _ => {}
        }
        let parts = self.users.get_mut(name).ok_or((404, "NoSuchEntity"))?;
        let named = ["PolicyArn", "PolicyName", "GroupName", "AccessKeyId", "SerialNumber", "SSHPublicKeyId"]
            .into_iter()
            .find_map(|kind| Some((kind, form.get(kind)?.clone())));
        let values = |kind: &str| -> Vec<String> {
            parts.iter().filter(|(own, _)| *own == kind).map(|(_, value)| value.clone()).collect()
        };
        let page = |list: &str, kind: &str| {
            let (all, at) = (values(kind), form.get("Marker").map_or(0, |marker| marker.parse().unwrap()));
            let entry = |value: &String| match kind {
                "PolicyName" => format!("<member>{value}</member>"),
                _ => format!("<member><{kind}>{value}</{kind}></member>"),
            };
            let (entry, next) = (all.get(at).map(entry).unwrap_or_default(), at + 1);
            format!("<{list}>{entry}</{list}><IsTruncated>{}</IsTruncated><Marker>{next}</Marker>", next < all.len())
        };
        Ok(match action {
            "GetUser" => format!("<User><UserId>id-of-{name}</UserId></User>"),
            "ListGroupsForUser" => page("Groups", "GroupName"),
            "ListAttachedUserPolicies" => page("AttachedPolicies", "PolicyArn"),
            "ListUserPolicies" => page("PolicyNames", "PolicyName"),
            "ListMFADevices" => page("MFADevices", "SerialNumber"),
            "ListSSHPublicKeys" => page("SSHPublicKeys", "SSHPublicKeyId"),
            "ListSigningCertificates" | "ListServiceSpecificCredentials" => return Err((403, "AccessDenied")),
            "DeleteLoginProfile" => {
                parts.take(&("Password", String::new())).map(|_| String::new()).ok_or((404, "NoSuchEntity"))?
            }
            "ListAccessKeys" => {
                let member = |id: &String| {
                    // `M30` is half an hour younger than the keys with a `K`.
                    let minute = id.strip_prefix('M').unwrap_or("00");
                    let created = format!("2020-01-01T00:{minute}:{:0>2}Z", &id[1..]);
                    let status = if parts.contains(&("Inactive", id.clone())) { "Inactive" } else { "Active" };
                    let details = format!("<CreateDate>{created}</CreateDate><Status>{status}</Status>");
                    format!("<member><AccessKeyId>{id}</AccessKeyId>{details}</member>")
                };
                let (all, at) = (values("AccessKeyId"), form.get("Marker").map_or(0, |marker| marker.parse().unwrap()));
                let (entry, next) = (all.get(at).map(member).unwrap_or_default(), at + 1);
                let more = format!("<IsTruncated>{}</IsTruncated><Marker>{next}</Marker>", next < all.len());
                format!("<AccessKeyMetadata>{entry}</AccessKeyMetadata>{more}")
            }
            "CreateAccessKey" if values("AccessKeyId").len() == 2 => return Err((409, "LimitExceeded")),
            "CreateAccessKey" => {
                self.keys_made += 1;
                let id = format!("K{}", self.keys_made);
                parts.insert(("AccessKeyId", id.clone()));
                format!(
                    "<AccessKey><AccessKeyId>{id}</AccessKeyId><SecretAccessKey>of-{id}</SecretAccessKey></AccessKey>"
                )
            }
            "AttachUserPolicy" | "PutUserPolicy" | "AddUserToGroup" => {
                parts.extend(named);
                String::new()
            }
            "DeleteUser" if !parts.is_empty() => return Err((409, "DeleteConflict")),
            "DeleteUser" => self.users.remove(name).map(|_| String::new()).unwrap(),
            "CreateUser" | "TagUser" => String::new(),
            _ => parts.take(&named.unwrap()).map(|_| String::new()).ok_or((404, "NoSuchEntity"))?,
        })
    }
}

/// A mount at a [`FakeAws`] with the users `root`, who has the key `K0`, and `app`.
struct Setup {
    mount: TestMount<AwsEngine>,
    runtime: Runtime,
    aws: Arc<Mutex<FakeAws>>,
    /// The intent of the last request, if the core would keep it for a second rollback or after a crash.
    intent: Option<ExternalIntent>,
    lease: Option<holdfast_backend::NewLease>,
}

impl Setup {
    fn new() -> Setup {
        let users = [("root".into(), BTreeSet::from([("AccessKeyId", "K0".into())])), ("app".into(), BTreeSet::new())];
        let aws = Arc::new(Mutex::new(FakeAws { users: users.into(), ..FakeAws::default() }));
        let served = Arc::clone(&aws);
        let server = FakeWebServer::new(move |request| {
            let (status, body) = served.lock().answer(request);
            make_response(status, body)
        });
        let mut mount = TestMount::new(AwsEngine);
        let root = json!({
            "access_key": "K0", "secret_key": "s", "iam_endpoint": "http://iam.test", "sts_endpoint": "http://sts.test",
            "max_retries": 0,
        });
        mount.update("config/root", root).unwrap();
        let user = json!({
            "credential_type": "iam_user", "policy_arns": "a,b", "policy_document": POLICY, "iam_groups": "g,h",
            "iam_tags": { "team": "a&b" },
        });
        mount.update("roles/user", user).unwrap();
        Setup { mount, runtime: server.runtime(), aws, intent: None, lease: None }
    }

    fn aws(&self) -> MutexGuard<'_, FakeAws> {
        self.aws.lock()
    }

    fn keys_of(&self, user: &str) -> Vec<String> {
        self.aws().users[user].iter().filter(|(kind, _)| *kind == "AccessKeyId").map(|(_, id)| id.clone()).collect()
    }

    fn last_call(&self, action: &str) -> Form {
        self.aws().calls.iter().rfind(|call| call["Action"] == action).unwrap().clone()
    }

    /// Serves a request as the core does, and returns the data of its answer.
    async fn send(&mut self, operation: Operation, path: &str, data: Value) -> Result<Value> {
        self.mount.external_reply = None;
        loop {
            let (data, lease) = match self.mount.run_for_effect(operation, path, data.clone())? {
                Effect::Ask(question) => {
                    self.mount.external_reply = Some(self.mount.query_external(&question, &self.runtime).await?);
                    continue;
                }
                Effect::Act(intent) => {
                    let result = self.mount.act(&intent, &self.runtime).await;
                    if !matches!(result, Ok(_) | Err(Error::Unavailable(_)))
                        && self.mount.undo(&intent, &self.runtime).await.is_err()
                    {
                        // The core repeats a rollback that has failed.
                        self.mount.now = self.mount.now.plus(PROPAGATION);
                        self.mount.undo(&intent, &self.runtime).await.unwrap();
                    }
                    self.intent = Some(intent);
                    result.map(|result| (result.data, result.lease))?
                }
                Effect::Lease(response, lease) => (response.data, Some(lease)),
                Effect::Answer(response) => (response.data, None),
                other => panic!("{other:?}"),
            };
            self.lease = lease;
            return Ok(json!(data));
        }
    }

    async fn get(&mut self, path: &str) -> Result<Value> {
        self.send(Read, path, json!({})).await
    }

    async fn revoke(&mut self) -> Result<()> {
        self.mount.revoke(&self.lease.as_ref().unwrap().secret, &self.runtime).await
    }

    /// Lets time pass, and does the periodic work.
    async fn advance(&mut self, time: Duration) {
        self.mount.now = self.mount.now.plus(time);
        for intent in self.mount.due_intents().unwrap() {
            self.mount.undo(&intent, &self.runtime).await.unwrap();
        }
    }

    /// Returns the mount as a leader keeps it that is deposed now. Its writes never reach the cluster.
    fn copy_mount(&self) -> TestMount<AwsEngine> {
        let mut copy = TestMount::new(AwsEngine);
        for key in self.mount.keys() {
            copy.store(&key, &self.mount.stored_value(&key).unwrap());
        }
        copy
    }

    async fn create_static_role(&mut self) -> Result<Value> {
        self.send(Update, "static-roles/app", json!({ "username": "app", "rotation_period": "1h" })).await
    }
}

#[tokio::test]
async fn a_user_has_the_rights_of_its_role_until_it_is_revoked() {
    let mut setup = Setup::new();
    setup.mount.update("config/lease", json!({ "lease": "1h", "lease_max": "2h" })).unwrap();
    let data = setup.get("creds/user").await.unwrap();
    assert_eq!(data, json!({ "access_key": "K1", "secret_key": "of-K1", "session_token": null }));
    let name = setup.last_call("CreateUser")["UserName"].clone();
    assert!(name.starts_with("vault--user-") && setup.intent.as_ref().unwrap().0.to_string().contains(&name), "{name}");
    assert_eq!(setup.aws().users[&name].len(), 6);
    assert_eq!(setup.last_call("PutUserPolicy")["PolicyDocument"], POLICY);
    assert_eq!(setup.last_call("TagUser")["Tags.member.1.Value"], "a&b");
    let lease = setup.lease.clone().unwrap();
    assert_eq!((lease.ttl, lease.max_ttl, lease.renewable), (HOUR, 2 * HOUR, true));
    for _ in 0..2 {
        setup.revoke().await.unwrap();
        assert!(!setup.aws().users.contains_key(&name));
    }
    for (asked, given) in [("10m", HOUR / 6), ("2h", HOUR)] {
        setup.send(Update, "creds/user", json!({ "ttl": asked })).await.unwrap();
        assert_eq!(setup.lease.as_ref().unwrap().ttl, given);
    }
}

#[tokio::test]
async fn a_user_is_created_with_its_permissions_boundary() {
    let (mut setup, boundary) = (Setup::new(), "arn:aws:iam::123456789012:policy/boundary");
    setup.mount.update("roles/user", json!({ "permissions_boundary_arn": boundary })).unwrap();
    setup.get("creds/user").await.unwrap();
    assert_eq!(setup.last_call("CreateUser")["PermissionsBoundary"], boundary);
}

#[tokio::test]
async fn no_failure_of_a_creation_leaves_a_user() {
    for action in ["CreateUser", "AttachUserPolicy", "PutUserPolicy", "AddUserToGroup", "TagUser", "CreateAccessKey"] {
        for (status, code) in
            [(400, "Throttling"), (403, "AccessDenied"), (429, ""), (500, "ServiceFailure"), (502, "")]
        {
            let mut setup = Setup::new();
            setup.aws().failures.push((action, status, code));
            let error = setup.get("creds/user").await.unwrap_err();
            assert!(error.to_string().contains(action), "{error}");
            assert_eq!(setup.aws().users.len(), 2, "{action} {status}");
        }
    }
}

#[tokio::test]
async fn a_refused_retry_leaves_no_user() {
    let mut setup = Setup::new();
    setup.mount.update("config/root", json!({ "max_retries": 1 })).unwrap();
    setup.aws().failures = vec![("CreateUser", 429, ""), ("CreateUser", 403, "AccessDenied")];
    assert!(matches!(setup.get("creds/user").await, Err(Error::Unknown(_))));
    assert_eq!(setup.aws().users.len(), 2);
}

#[tokio::test]
async fn a_refused_creation_needs_no_call_for_its_rollback() {
    let mut setup = Setup::new();
    setup.aws().failures.push(("CreateUser", 403, "InvalidClientTokenId"));
    assert!(matches!(setup.get("creds/user").await, Err(Error::Invalid(_))));
    assert_eq!(setup.aws().calls.len(), 1);
    setup.mount.update("config/root", json!({ "secret_key": "" })).unwrap();
    assert!(setup.get("creds/user").await.unwrap_err().to_string().contains("must be given together"));
}

#[tokio::test]
async fn a_revocation_continues_after_each_failure() {
    let mut setup = Setup::new();
    setup.get("creds/user").await.unwrap();
    let name = setup.last_call("CreateUser")["UserName"].clone();
    let steps = ["ListGroupsForUser", "RemoveUserFromGroup", "DetachUserPolicy", "DeleteUserPolicy", "DeleteUser"];
    for action in steps {
        setup.aws().failures.push((action, 400, "Throttling"));
        assert!(matches!(setup.revoke().await, Err(Error::Unavailable(_))), "{action}");
        assert!(setup.keys_of(&name).is_empty(), "the key goes first");
    }
    setup.revoke().await.unwrap();
    assert!(!setup.aws().users.contains_key(&name));
}

#[tokio::test]
async fn a_new_user_that_iam_does_not_find_keeps_its_lease() {
    for action in ["ListAccessKeys", "DeleteAccessKey", "ListGroupsForUser", "ListUserPolicies", "DeleteUser"] {
        let mut setup = Setup::new();
        setup.get("creds/user").await.unwrap();
        let (secret, issued) = (setup.lease.clone().unwrap().secret, setup.mount.now);
        setup.aws().failures.push((action, 404, "NoSuchEntity"));
        // The last two attempts follow a deletion whose commit was lost.
        for (age, is_done) in
            [(Duration::ZERO, false), (Duration::ZERO, true), (PROPAGATION / 2, false), (PROPAGATION, true)]
        {
            setup.mount.now = issued.plus(age);
            let revoked = setup.mount.revoke_issued_at(&secret, issued, &setup.runtime).await;
            assert_eq!(revoked.is_ok(), is_done, "{action} {age:?}");
        }
        assert_eq!(setup.aws().users.len(), 2, "{action}");
    }
}

#[tokio::test]
async fn a_rollback_waits_until_iam_finds_the_new_user() {
    let mut setup = Setup::new();
    setup.aws().failures = vec![("PutUserPolicy", 404, "NoSuchEntity"), ("ListAccessKeys", 404, "NoSuchEntity")];
    setup.get("creds/user").await.unwrap_err();
    assert_eq!(setup.aws().users.len(), 2);
}

#[tokio::test]
async fn a_deleted_static_role_waits_for_its_new_key_and_keeps_the_operators_key() {
    let mut setup = Setup::new();
    setup.aws().users.insert("app".into(), [("AccessKeyId", "K9".to_string())].into());
    setup.create_static_role().await.unwrap();
    setup.aws().failures = vec![("DeleteAccessKey", 404, "NoSuchEntity"); 2];
    setup.send(Delete, "static-roles/app", json!({})).await.unwrap_err();
    assert_eq!(setup.get("static-creds/app").await, Err(Error::Absent));
    setup.advance(PROPAGATION / 10).await;
    assert_eq!(setup.keys_of("app"), ["K9"]);
    setup.create_static_role().await.unwrap();
}

#[tokio::test]
async fn a_static_role_whose_deletion_lost_its_result_is_gone_at_once() {
    let mut setup = Setup::new();
    setup.create_static_role().await.unwrap();
    // The first attempt has deleted the key.
    setup.aws().users.insert("app".into(), BTreeSet::new());
    setup.send(Delete, "static-roles/app", json!({})).await.unwrap_err();
    for _ in 0..2 {
        assert_eq!(setup.get("static-creds/app").await, Err(Error::Absent));
        let warnings = setup.mount.run(Delete, "static-roles/app", json!({})).unwrap().warnings;
        assert!(warnings[0].contains("the server deletes it again"), "{warnings:?}");
        setup.advance(PROPAGATION / 2).await;
    }
    assert!(!setup.mount.keys().iter().any(|key| key.starts_with("static-")), "{:?}", setup.mount.keys());
}

#[tokio::test]
async fn a_deleted_static_role_of_an_earlier_release_leaves_no_key() {
    let mut setup = Setup::new();
    setup.aws().users.insert("app".into(), BTreeSet::new());
    setup.create_static_role().await.unwrap();
    for _ in 0..2 {
        setup.advance(2 * HOUR).await;
    }
    assert_eq!(setup.keys_of("app").len(), 2);
    let key = static_role::storage_key("app");
    let mut role: Value = holdfast_backend::json::decode(&key, &setup.mount.stored_value(&key).unwrap()).unwrap();
    role.as_object_mut().unwrap().remove("previous_keys").unwrap();
    setup.mount.store(&key, &holdfast_backend::json::encode(&role));
    setup.send(Delete, "static-roles/app", json!({})).await.unwrap();
    assert_eq!(setup.keys_of("app"), [""; 0]);
}

#[tokio::test]
async fn only_calls_that_do_no_harm_are_repeated() {
    let mut setup = Setup::new();
    setup.mount.update("config/root", json!({ "max_retries": 1 })).unwrap();
    setup.aws().failures = vec![("CreateUser", 400, "Throttling"), ("DetachUserPolicy", 502, "")];
    setup.get("creds/user").await.unwrap();
    // The second DetachUserPolicy finds no policy, which does not mean that the user is gone.
    setup.revoke().await.unwrap();
    assert_eq!(setup.aws().users.len(), 2);
    setup.aws().failures = vec![("CreateAccessKey", 502, "")];
    assert!(matches!(setup.get("creds/user").await, Err(Error::Unknown(_))));
    assert_eq!(setup.aws().keys_made, 2);
}

#[tokio::test]
async fn a_revocation_removes_the_credentials_that_somebody_has_added() {
    let mut setup = Setup::new();
    setup.get("creds/user").await.unwrap();
    let name = setup.last_call("CreateUser")["UserName"].clone();
    let added = [("Password", ""), ("SerialNumber", "a"), ("SerialNumber", "b"), ("SSHPublicKeyId", "c")];
    setup.aws().users.get_mut(&name).unwrap().extend(added.map(|(kind, value)| (kind, value.to_string())));
    setup.aws().failures.push(("DeleteLoginProfile", 403, "AccessDenied"));
    assert!(setup.revoke().await.unwrap_err().to_string().contains("DeleteConflict"));
    setup.revoke().await.unwrap();
    assert!(!setup.aws().users.contains_key(&name));
}

#[tokio::test]
async fn only_sessions_take_names_without_a_random_part() {
    let mut setup = Setup::new();
    setup.mount.update("roles/deploy", json!({ "credential_type": "assumed_role", "role_arns": DEPLOY })).unwrap();
    for template in ["app", "a{{unix_time}}", "a{{random 3}}", r#"{{printf "app-%s" (random 20) | truncate 4}}"#] {
        setup.mount.update("config/root", json!({ "username_template": template })).unwrap();
        assert!(setup.get("creds/user").await.unwrap_err().to_string().contains("random characters"), "{template}");
        setup.get("creds/deploy").await.unwrap();
    }
    assert!(setup.intent.is_none());
    // The default template cuts most of its random part off.
    let long = "r".repeat(60);
    setup.mount.update("config/root", json!({ "username_template": "" })).unwrap();
    setup.mount.update(&format!("roles/{long}"), json!({ "credential_type": "iam_user" })).unwrap();
    setup.get(&format!("creds/{long}")).await.unwrap();
}

#[tokio::test]
async fn a_name_that_is_taken_keeps_its_user_only_if_the_user_has_a_key() {
    for keys in [vec![("AccessKeyId", "K9".to_string())], Vec::new()] {
        let mut setup = Setup::new();
        let Ok(Effect::Act(intent)) = setup.mount.run_for_effect(Read, "creds/user", json!({})) else { panic!() };
        let name = intent.0["CreateUser"]["name"].as_str().unwrap();
        setup.aws().users.insert(name.into(), keys.iter().cloned().collect());
        let error = setup.mount.act(&intent, &setup.runtime).await.unwrap_err();
        assert_eq!(matches!(error, Error::Unavailable(_)), !keys.is_empty(), "{error}");
    }
}

#[tokio::test]
async fn a_failed_list_does_not_give_up_the_user_of_a_taken_name() {
    for keys in [vec![("AccessKeyId", "K9".to_string())], Vec::new()] {
        let mut setup = Setup::new();
        let Ok(Effect::Act(intent)) = setup.mount.run_for_effect(Read, "creds/user", json!({})) else { panic!() };
        let name = intent.0["CreateUser"]["name"].as_str().unwrap();
        setup.aws().users.insert(name.into(), keys.iter().cloned().collect());
        setup.aws().failures = vec![("ListAccessKeys", 500, "ServiceFailure"); 2];
        setup.mount.act(&intent, &setup.runtime).await.unwrap_err();
        setup.mount.undo(&intent, &setup.runtime).await.unwrap_err();
        setup.mount.now = setup.mount.now.plus(PROPAGATION);
        for _ in 0..2 {
            setup.mount.undo(&intent, &setup.runtime).await.unwrap();
            assert_eq!(setup.aws().users.contains_key(name), !keys.is_empty());
        }
    }
}

#[tokio::test]
async fn a_session_is_limited_by_its_role_and_its_groups() {
    let mut setup = Setup::new();
    let role = json!({
        "credential_type": "assumed_role", "role_arns": DEPLOY, "policy_document": POLICY, "policy_arns": "own",
        "iam_groups": "staff", "session_tags": "team=a", "external_id": "partner", "max_sts_ttl": "2h",
    });
    setup.mount.update("roles/deploy", role).unwrap();
    let data = setup.send(Update, "sts/deploy", json!({ "ttl": "3h", "role_session_name": "a b" })).await.unwrap();
    assert_eq!((&data["access_key"], &data["security_token"]), (&json!("ASIA"), &json!("t")));
    let (call, lease) = (setup.last_call("AssumeRole"), setup.lease.clone().unwrap());
    assert_eq!((lease.ttl, lease.renewable), (2 * HOUR, false));
    for (name, value) in [
        ("RoleArn", DEPLOY),
        ("RoleSessionName", "a_b"),
        ("DurationSeconds", "7200"),
        ("ExternalId", "partner"),
        ("Tags.member.1.Key", "team"),
        ("PolicyArns.member.1.arn", "own"),
        ("PolicyArns.member.2.arn", "of-group"),
    ] {
        assert_eq!(call[name], value, "{name}");
    }
    assert!(call["Policy"].starts_with(r#"{"Version":"2012-10-17","#), "{}", call["Policy"]);
    let policy: Value = serde_json::from_str(&call["Policy"]).unwrap();
    assert_eq!([&policy["Statement"][0]["Effect"], &policy["Statement"][1]["Effect"]], ["Deny", "Allow"]);
    for (data, reason) in [(json!({ "role_arn": "other" }), "not in allowed"), (json!({ "ttl": "14m" }), "15 minutes")]
    {
        assert!(setup.send(Update, "sts/deploy", data).await.unwrap_err().to_string().contains(reason), "{reason}");
    }
    setup
        .mount
        .update("roles/deploy", json!({ "policy_document": "", "policy_arns": "", "iam_groups": "empty" }))
        .unwrap();
    assert!(setup.get("sts/deploy").await.unwrap_err().to_string().contains("no policies"));
}

#[tokio::test]
async fn sts_falls_back_only_during_an_outage() {
    let mut setup = Setup::new();
    let fallback = json!({ "sts_fallback_endpoints": "http://second.test", "sts_fallback_regions": "us-east-2" });
    setup.mount.update("config/root", fallback).unwrap();
    setup.mount.update("roles/own", json!({ "credential_type": "session_token", "mfa_serial_number": "m" })).unwrap();
    setup.aws().failures.push(("GetSessionToken", 503, "ServiceUnavailable"));
    setup.send(Update, "creds/own", json!({ "mfa_code": "123456" })).await.unwrap();
    let call = setup.last_call("GetSessionToken");
    assert_eq!([&call["host"], &call["SerialNumber"], &call["TokenCode"]], ["second.test:80", "m", "123456"]);
    setup.aws().failures.push(("GetSessionToken", 403, "AccessDenied"));
    assert!(matches!(setup.get("creds/own").await, Err(Error::Invalid(_))));
}

#[tokio::test]
async fn a_role_from_an_older_field_serves_each_kind_at_its_own_path() {
    let mut setup = Setup::new();
    setup.mount.update("roles/both", json!({ "policy": POLICY })).unwrap();
    assert_eq!(setup.get("creds/both").await.unwrap()["access_key"], "K1");
    assert_eq!(setup.get("sts/both").await.unwrap()["access_key"], "ASIA");
    assert!(setup.last_call("GetFederationToken")["Name"].len() <= 32);
    setup.mount.update("roles/both", json!({ "permissions_boundary_arn": "arn:aws:iam::aws:policy/a" })).unwrap();
    assert!(setup.get("sts/both").await.unwrap_err().to_string().contains("permissions boundary"));
    for (arn, refused) in [(DEPLOY, "creds/one"), ("arn:aws:iam::aws:policy/a", "sts/one")] {
        setup.mount.update("roles/one", json!({ "arn": arn })).unwrap();
        assert!(setup.get(refused).await.unwrap_err().to_string().contains("field arn"), "{refused}");
    }
}

#[test]
fn settings_without_an_effect_and_malformed_ones_are_refused() {
    let mut mount = Setup::new().mount;
    for (path, field, value) in [
        ("roles/user", "role_arns", json!(DEPLOY)),
        ("roles/user", "mfa_serial_number", json!("a")),
        ("roles/user", "max_sts_ttl", json!("1h")),
        ("roles/user", "user_path", json!("/a b/")),
        ("roles/user", "policy_document", json!("{")),
        ("roles/user", "permissions_boundary_arn", json!(DEPLOY)),
        ("roles/new", "credential_type", json!(null)),
        ("config/root", "username_template", json!("{{.Other}}")),
        ("config/root", "iam_endpoint", json!("ftp://iam.test")),
        ("static-roles/new", "rotation_period", json!(59)),
    ] {
        let error = mount.update(path, json!({ field: value })).unwrap_err().to_string();
        assert!(error.starts_with(&format!("field {field:?}")), "{error}");
    }
    let error = mount.update("roles/new", json!({ "credential_type": "session_token", "iam_groups": "staff" }));
    assert!(error.unwrap_err().to_string().contains("iam_groups"));
    let error = mount.update("roles/new", json!({ "policy": POLICY, "permissions_boundary_arn": "a" }));
    assert!(error.unwrap_err().to_string().contains("cannot be combined"));
}

#[test]
fn a_policy_loses_only_the_spaces_between_its_values() {
    let mut mount = Setup::new().mount;
    mount.update("roles/user", json!({ "policy_document": "{ \"b\": \"x \\\" \\\\\",\n \"a\": [ \" \" ] }" })).unwrap();
    let role = mount.read("roles/user", json!({})).unwrap().data.unwrap();
    assert_eq!(role["policy_document"], r#"{"b":"x \" \\","a":[" "]}"#);
}

#[tokio::test]
async fn a_static_key_works_for_one_more_period() {
    let mut setup = Setup::new();
    assert_eq!(setup.create_static_role().await.unwrap()["id"], "id-of-app");
    for (time, current, keys) in
        [(HOUR / 2, "K1", &["K1"][..]), (HOUR / 2, "K2", &["K1", "K2"]), (HOUR, "K3", &["K2", "K3"])]
    {
        setup.advance(time).await;
        assert_eq!(setup.get("static-creds/app").await.unwrap()["secret_key"], format!("of-{current}"));
        assert_eq!(setup.keys_of("app"), keys);
    }
    setup.send(Delete, "static-roles/app", json!({})).await.unwrap();
    assert!(setup.keys_of("app").is_empty());
    assert_eq!(setup.get("static-creds/app").await, Err(Error::Absent));
}

#[tokio::test]
async fn a_rotation_whose_answer_is_lost_keeps_the_present_key() {
    let mut setup = Setup::new();
    setup.create_static_role().await.unwrap();
    setup.aws().failures.push(("CreateAccessKey", 502, ""));
    // The first step after the pause notes the lost key, and the second one deletes it.
    let lost = ("K1", ["K1", "K2"]);
    for (time, (current, keys)) in
        [(HOUR, lost), (Duration::ZERO, lost), (HOUR, lost), (Duration::ZERO, ("K3", ["K1", "K3"]))]
    {
        setup.advance(time).await;
        assert_eq!(setup.get("static-creds/app").await.unwrap()["access_key"], current);
        assert_eq!(setup.keys_of("app"), keys);
    }
}

#[tokio::test]
async fn a_failed_change_of_a_static_role_leaves_record_and_keys_in_agreement() {
    let mut setup = Setup::new();
    setup.aws().failures.push(("CreateAccessKey", 502, ""));
    setup.create_static_role().await.unwrap_err();
    setup.advance(Duration::ZERO).await;
    assert_eq!(setup.keys_of("app"), ["K1"], "an operator may have created this key");
    assert!(setup.mount.list("static-roles", json!({})).is_err());
    setup.aws().users.insert("app".into(), BTreeSet::new());
    let failed = setup.intent.clone().unwrap();
    setup.create_static_role().await.unwrap();
    setup.mount.undo(&failed, &setup.runtime).await.unwrap();
    assert_eq!(setup.keys_of("app"), ["K2"], "the second rollback leaves the next attempt alone");
    let refused = ("DeleteAccessKey", 403, "AccessDenied");
    for (failures, stays) in [(vec![refused; 2], true), (vec![("DeleteAccessKey", 400, "Throttling")], false)] {
        setup.aws().failures = failures;
        setup.send(Delete, "static-roles/app", json!({})).await.unwrap_err();
        assert_eq!(setup.get("static-creds/app").await.is_ok(), stays);
        assert_eq!(setup.keys_of("app").len(), usize::from(stays));
    }
    let own = setup.send(Update, "static-roles/own", json!({ "username": "root", "rotation_period": "1h" })).await;
    assert!(own.unwrap_err().to_string().contains("config/root"));
}

#[tokio::test]
async fn an_iam_user_has_at_most_one_static_role() {
    let mut setup = Setup::new();
    let second = json!({ "username": "app", "rotation_period": "1h" });
    setup.create_static_role().await.unwrap();
    let error = setup.send(Update, "static-roles/second", second.clone()).await.unwrap_err();
    assert!(error.to_string().contains("has the static role \"app\""), "{error}");
    assert_eq!(setup.keys_of("app"), ["K1"]);
    setup.send(Delete, "static-roles/app", json!({})).await.unwrap();
    setup.send(Update, "static-roles/second", second).await.unwrap();
}

#[tokio::test]
async fn a_rotation_deletes_no_active_key_that_somebody_has_added() {
    let mut setup = Setup::new();
    setup.create_static_role().await.unwrap();
    for (part, keys) in [("AccessKeyId", ["K1", "M30"]), ("Inactive", ["K1", "K2"])] {
        setup.aws().users.get_mut("app").unwrap().insert((part, "M30".into()));
        setup.advance(HOUR).await;
        setup.advance(Duration::ZERO).await;
        assert_eq!(setup.keys_of("app"), keys);
    }
}

#[tokio::test]
async fn a_new_static_role_deletes_no_active_key() {
    let mut setup = Setup::new();
    setup.aws().users.insert("app".into(), ["K10", "K9"].map(|id| ("AccessKeyId", id.to_string())).into());
    assert!(setup.create_static_role().await.unwrap_err().to_string().contains("deactivate one"));
    assert_eq!(setup.keys_of("app"), ["K10", "K9"]);
}

#[tokio::test]
async fn a_new_static_role_replaces_an_inactive_key_on_a_later_page() {
    let mut setup = Setup::new();
    let parts = [("AccessKeyId", "K8"), ("AccessKeyId", "K9"), ("Inactive", "K9")];
    setup.aws().users.insert("app".into(), parts.map(|(kind, id)| (kind, id.to_string())).into());
    setup.create_static_role().await.unwrap();
    assert_eq!(setup.keys_of("app"), ["K1", "K8"]);
}

#[tokio::test]
async fn a_deposed_leaders_rotation_keeps_the_key_of_its_successor() {
    let mut setup = Setup::new();
    setup.create_static_role().await.unwrap();
    for keys in [["K1", "K2"], ["K2", "K3"]] {
        setup.mount.now = setup.mount.now.plus(HOUR);
        let intent = setup.mount.due_intents().unwrap().remove(0);
        let mut deposed = setup.copy_mount();
        setup.mount.undo(&intent, &setup.runtime).await.unwrap();
        deposed.undo(&intent, &setup.runtime).await.unwrap();
        assert_eq!(setup.get("static-creds/app").await.unwrap()["access_key"], keys[1]);
        assert_eq!(setup.keys_of("app"), keys);
    }
}

#[tokio::test]
async fn a_deposed_leaders_rollback_keeps_the_key_of_its_successor() {
    for (path, user) in [("static-roles/app", "app"), ("config/rotate-root", "root")] {
        let (mut setup, body) = (Setup::new(), json!({ "username": "app", "rotation_period": "1h" }));
        let Ok(Effect::Ask(question)) = setup.mount.run_for_effect(Update, path, body.clone()) else { panic!() };
        setup.mount.external_reply = Some(setup.mount.query_external(&question, &setup.runtime).await.unwrap());
        let Ok(Effect::Act(intent)) = setup.mount.run_for_effect(Update, path, body.clone()) else { panic!() };
        let mut deposed = setup.copy_mount();
        setup.mount.undo(&intent, &setup.runtime).await.unwrap();
        setup.send(Update, path, body).await.unwrap();
        deposed.undo(&intent, &setup.runtime).await.unwrap();
        assert!(setup.keys_of(user).contains(&"K1".to_string()), "{path}");
    }
}

#[tokio::test]
async fn a_static_role_does_not_change_during_its_rotation() {
    let mut setup = Setup::new();
    setup.create_static_role().await.unwrap();
    setup.mount.now = setup.mount.now.plus(HOUR);
    assert_eq!([setup.mount.due_intents().unwrap().len(), setup.mount.due_intents().unwrap().len()], [1, 0]);
    for operation in [Update, Delete] {
        assert!(matches!(setup.send(operation, "static-roles/app", json!({})).await, Err(Error::Unavailable(_))));
    }
    assert_eq!(setup.get("static-creds/app").await.unwrap()["access_key"], "K1");
}

#[tokio::test]
async fn only_the_periodic_work_deletes_the_old_root_key() {
    let mut setup = Setup::new();
    for (old, new) in [("K0", "K1"), ("K1", "K2")] {
        assert_eq!(setup.send(Update, "config/rotate-root", json!({})).await.unwrap()["access_key"], new);
        assert_eq!(setup.get("config/root").await.unwrap()["access_key"], new);
        setup.advance(Duration::ZERO).await;
        assert_eq!(setup.keys_of("root"), [old, new], "calls may be under way with the old key");
        setup.advance(Duration::from_secs(5)).await;
        assert_eq!(setup.keys_of("root"), [new]);
    }
    assert!(AwsEngine.describe().waits_for_secondaries);
}

#[tokio::test]
async fn the_key_of_an_interrupted_root_rotation_is_named_until_it_is_gone() {
    let mut setup = Setup::new();
    let warnings = |setup: &mut Setup| setup.mount.read("config/root", json!({})).unwrap().warnings.concat();
    setup.aws().failures.push(("CreateAccessKey", 502, ""));
    setup.send(Update, "config/rotate-root", json!({})).await.unwrap_err();
    setup.advance(HOUR).await;
    assert_eq!(setup.keys_of("root"), ["K0", "K1"]);
    assert!(warnings(&mut setup).contains(r#"may have created the keys ["K1"]"#));
    let error = setup.send(Update, "config/rotate-root", json!({})).await.unwrap_err().to_string();
    assert!(error.contains(r#""K1", which an interrupted rotation may have created: delete it first"#), "{error}");

    setup.aws().users.get_mut("root").unwrap().remove(&("AccessKeyId", "K1".to_string()));
    setup.send(Update, "config/rotate-root", json!({})).await.unwrap();
    setup.advance(Duration::from_secs(5)).await;
    assert_eq!((setup.keys_of("root"), warnings(&mut setup)), (vec!["K2".to_string()], String::new()));
}

#[tokio::test]
async fn the_rotations_of_release_0_5_0_end() {
    let mut setup = Setup::new();
    let parse = |text: &str| serde_json::from_str::<Value>(text).unwrap();
    let unused = r#"{"ids":["K7"],"successor":"K0","next_attempt":0}"#;
    let role = r#"{"username":"app","user_id":"id-of-app","period":{"secs":3600,"nanos":0},"attempt":"b"}"#;
    for (key, record) in [
        ("rotation/attempt", r#""a""#),
        ("rotation/history", r#"["K0","K7"]"#),
        ("rotation/unused-keys", unused),
        ("static-role/app", role),
    ] {
        setup.mount.store(key, &holdfast_backend::json::encode(&parse(record)));
    }
    setup.aws().users.get_mut("root").unwrap().extend(["K7", "K8"].map(|id| ("AccessKeyId", id.to_string())));
    for intent in [
        r#"{"Create":{"id":"a","access_key":"K0","others":[],"began":1700000000000000000}}"#,
        &format!(r#"{{"Delete":{unused}}}"#),
        r#"{"ChangeStaticRole":{"role":"app","id":"b","change":"Rotate"}}"#,
    ] {
        setup.mount.undo(&ExternalIntent(parse(intent)), &setup.runtime).await.unwrap();
    }
    assert_eq!(setup.keys_of("root"), ["K0", "K8"]);
    assert!(setup.mount.read("config/root", json!({})).unwrap().warnings[0].contains(r#"["K8"]"#));
    assert_eq!(setup.mount.stored_value("rotation/attempt"), None);
    assert_eq!(setup.get("static-creds/app").await.unwrap()["access_key"], "K1");
}

fn example() -> Example {
    Example::all(include_str!("../../testdata/aws-imports.json"), "aws/").remove(0)
}

#[test]
fn settings_roles_and_leases_are_imported() {
    let example = example();
    let (mut mount, report) = example.import(AwsEngine, &[]);
    example.assert_same_answers(&mut mount);
    assert!(mount.run_for_effect(Read, "sts/old-arn", json!({})).is_err());
    let leases = example.facts["leases"].as_array().unwrap();
    let secrets: Vec<Value> =
        leases.iter().map(|lease| example.import_lease(AwsEngine, &mut mount, lease).unwrap()).collect();
    assert_eq!(secrets, [json!({ "User": leases[0]["username"] }), json!("Session"), json!("Session")]);

    // Vault had failed to finish a user.
    assert_eq!(example.paths(&report, FindingKind::Changed), ["creds/"]);
    let name = &example.facts["records"][example.key_below("wal/")]["data"]["UserName"];
    let due: Vec<Value> = mount.due_intents().unwrap().into_iter().map(|intent| intent.0).collect();
    assert_eq!(due, [json!({ "DeleteUser": name })]);
    assert!(mount.due_intents().unwrap().is_empty());
}

#[test]
fn an_import_reports_a_fixed_template_and_a_users_second_static_role() {
    let mut example = example();
    example.set("config/root", "/username_template", json!("{{.DisplayName}}"));
    for folder in ["static-roles", "static-creds"] {
        let record = example.records[&format!("{folder}/app")].clone();
        example.records.insert(format!("{folder}/second"), record);
    }
    let (_, report) = example.import(AwsEngine, &["static-roles/second"]);
    assert_eq!(example.paths(&report, FindingKind::Changed), ["config/root", "creds/"]);
}

#[test]
fn an_import_drops_no_restriction() {
    let mut example = example();
    example.set("role/user", "/newer_limit", json!(true));
    example.set("static-roles/app", "/assume_role_arn", json!(DEPLOY));
    example.records.insert("policy/oldest".into(), DEPLOY.into());
    let (mut mount, _) = example.import(AwsEngine, &["roles/user", "static-roles/app"]);
    assert_eq!(mount.read("roles/oldest", json!({})).unwrap().data.unwrap()["role_arns"], json!([DEPLOY]));
    // Without these settings, the roles would use the server's own identity.
    example.set("config/root", "/identity_token_audience", json!("aws"));
    assert!(TestMount::new(AwsEngine).import(example.product, &example.mount, &example.records).is_err());
}
