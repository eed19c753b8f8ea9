//! The engine `aws` on real processes, with `moto` for AWS.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use holdfast_base::runtime::Runtime;
use holdfast_outbound::aws::{self, Keys, Service};
use holdfast_outbound::{Http, HttpOptions, xml};
use serde_json::{Value, json};

use crate::support::cloud::Moto;
use crate::support::iam::ALLOW_ALL;
use crate::support::ports::Ports;
use crate::support::{Cluster, poll_until};

const DEPLOY: &str = "arn:aws:iam::123456789012:role/deploy";

/// A cluster with one role of each kind, at a `moto` with the users `engine` and `app`.
struct Setup {
    cluster: Cluster,
    moto: Moto,
    ports: Ports,
}

impl Setup {
    fn start(nodes: usize) -> Setup {
        let (cluster, mut ports) = (Cluster::start_ready_quick(nodes), Ports::reserve());
        let moto = Moto::start(ports.next(), cluster.folder.path());
        let root = moto.create_engine_user("engine");
        moto.create_iam_user("app");
        moto.call_iam("CreateGroup", &[("GroupName", "staff")], "Arn");
        let policy = moto.call_iam("CreatePolicy", &[("PolicyName", "all"), ("PolicyDocument", ALLOW_ALL)], "Arn");
        moto.call_iam("CreateRole", &[("RoleName", "deploy"), ("AssumeRolePolicyDocument", ALLOW_ALL)], "Arn");
        let setup = Setup { cluster, moto, ports };
        let user = json!({
            "credential_type": "iam_user", "policy_arns": policy, "policy_document": ALLOW_ALL, "iam_groups": "staff",
            "iam_tags": { "team": "a" }, "user_path": "/apps/",
        });
        for (path, body) in [
            ("sys/mounts/aws", json!({ "type": "aws" })),
            ("aws/config/root", root),
            ("aws/roles/user", user),
            ("aws/roles/assumed", json!({ "credential_type": "assumed_role", "role_arns": DEPLOY })),
            ("aws/roles/federated", json!({ "credential_type": "federation_token", "policy_document": ALLOW_ALL })),
            ("aws/roles/session", json!({ "credential_type": "session_token" })),
        ] {
            setup.post(path, body);
        }
        setup
    }

    #[track_caller]
    fn post(&self, path: &str, body: Value) -> Value {
        self.cluster.active().http("POST", path, &self.cluster.root, &body).ok()
    }

    #[track_caller]
    fn get(&self, path: &str) -> Value {
        self.cluster.active().get(path, &self.cluster.root).ok()
    }

    /// Sends a request about the lease of an answer, and returns the status.
    fn on_lease(&self, action: &str, answer: &Value) -> u16 {
        let body = json!({ "lease_id": answer["lease_id"] });
        self.cluster.active().http("POST", &format!("sys/leases/{action}"), &self.cluster.root, &body).status
    }

    /// Lets the engine reach IAM through a relay: see [`Moto::start_iam_relay`].
    fn use_relay(
        &mut self,
        handle: impl Fn(&str, &dyn Fn() -> (u16, String)) -> (u16, String) + Send + Sync + 'static,
    ) {
        let port = self.ports.next();
        self.moto.start_iam_relay(port, handle);
        self.post("aws/config/root", json!({ "iam_endpoint": format!("http://127.0.0.1:{port}"), "max_retries": 1 }));
    }

    /// Signs a request with the keys of an answer. Returns the ARN of their owner, if `moto` accepts them.
    fn use_keys(&self, answer: &Value) -> Option<String> {
        let text = |name: &str| answer["data"][name].as_str().map(Into::into);
        let keys = Keys::from_settings(text("access_key"), text("secret_key"), text("session_token")).expect("a key");
        let threads = tokio::runtime::Runtime::new().expect("a runtime");
        let xml = threads.block_on(async {
            let runtime = Runtime::real();
            let http = Http::new(runtime.clone(), HttpOptions::default());
            let options = aws::Options { keys, ..aws::Options::default() };
            let client = aws::Client::new(&runtime, http, &Arc::default(), options).expect("a client");
            let sts =
                client.endpoint(Service::Sts, "us-east-1", Some(&self.moto.address())).await.expect("an endpoint");
            client.query(&sts, "2011-06-15", "GetCallerIdentity", &[]).await
        });
        xml::only_text(&xml.ok()?, &["Arn"])
    }

    fn wait_for_only_own_users(&self) {
        poll_until("the users of leases are deleted", 60, || {
            (self.moto.iam_users() == ["engine", "app"]).then_some(())
        });
    }
}

#[test]
fn credentials_of_each_kind_are_made_used_renewed_and_revoked() {
    needs!("moto_server");
    let setup = Setup::start(1);
    setup.moto.check_signatures(true);

    let user = setup.get("aws/creds/user");
    assert!(setup.use_keys(&user).is_some_and(|arn| arn.contains(":user/apps/vault-root-user-")));
    assert_eq!([setup.on_lease("renew", &user), setup.on_lease("revoke", &user)], [200, 204]);
    assert_eq!(setup.use_keys(&user), None);

    let sessions = ["assumed", "federated", "session"].map(|role| setup.get(&format!("aws/sts/{role}")));
    assert_eq!(json!(setup.use_keys(&sessions[0])), sessions[0]["data"]["arn"]);
    for session in &sessions {
        assert!(session["data"]["session_token"].is_string(), "{session}");
        assert_eq!([setup.on_lease("renew", session), setup.on_lease("revoke", session)], [400, 204]);
    }

    // From here on, the new root key signs.
    let root = setup.post("aws/config/rotate-root", json!({}));
    setup.post("aws/static-roles/app", json!({ "username": "app", "rotation_period": "1h" }));
    let fixed = setup.get("aws/static-creds/app");
    assert!(setup.use_keys(&fixed).is_some_and(|arn| arn.ends_with(":user/app")));
    setup.cluster.active().http("DELETE", "aws/static-roles/app", &setup.cluster.root, &Value::Null).ok();
    assert_eq!(setup.use_keys(&fixed), None);

    setup.post("aws/creds/user", json!({ "ttl": "1s" }));
    setup.moto.check_signatures(false);
    setup.wait_for_only_own_users();
    poll_until("the old root key is deleted", 60, || {
        (json!(setup.moto.access_keys("engine")) == json!([root["data"]["access_key"]])).then_some(())
    });
}

/// For these kinds, `moto` returns example keys that it does not accept. A relay replaces them by the keys of a real session.
#[test]
fn federation_and_session_tokens_sign_requests() {
    needs!("moto_server");
    let mut setup = Setup::start(1);
    let (real, port) = (setup.get("aws/sts/assumed")["data"].take(), setup.ports.next());
    let arn = real["arn"].clone();
    setup.moto.start_iam_relay(port, move |_, pass_on| {
        let (status, mut body) = pass_on();
        for (element, field) in
            [("AccessKeyId", "access_key"), ("SecretAccessKey", "secret_key"), ("SessionToken", "session_token")]
        {
            let example = xml::only_text(&body, &["Credentials", element]).expect("a key");
            body = body.replace(&example, real[field].as_str().expect("a text"));
        }
        (status, body)
    });
    setup.post("aws/config/root", json!({ "sts_endpoint": format!("http://127.0.0.1:{port}") }));
    let sessions = ["federated", "session"].map(|role| setup.get(&format!("aws/sts/{role}")));
    setup.moto.check_signatures(true);
    for mut session in sessions {
        assert_eq!(json!(setup.use_keys(&session)), arn);
        session["data"]["session_token"] = json!("another");
        assert_eq!(setup.use_keys(&session), None);
    }
}

/// A code of an MFA device works only once, so a standby must not ask STS before it passes the request on.
#[test]
fn a_request_to_a_standby_creates_one_session() {
    needs!("moto_server");
    let mut setup = Setup::start(3);
    let (calls, port) = (Arc::new(AtomicUsize::new(0)), setup.ports.next());
    let counter = Arc::clone(&calls);
    setup.moto.start_iam_relay(port, move |_, pass_on| {
        counter.fetch_add(1, Ordering::SeqCst);
        pass_on()
    });
    setup.post("aws/config/root", json!({ "sts_endpoint": format!("http://127.0.0.1:{port}") }));
    setup.cluster.nodes[setup.cluster.standby_index()].get("aws/creds/session", &setup.cluster.root).ok();
    assert_eq!(calls.load(Ordering::SeqCst), 1);
}

#[test]
fn a_revocation_outlasts_an_iam_that_is_down_or_throttles() {
    needs!("moto_server");
    let mut setup = Setup::start(1);
    let user = setup.get("aws/creds/user");
    let (is_down, calls) = (Arc::new(AtomicBool::new(true)), AtomicUsize::new(0));
    let relay_is_down = Arc::clone(&is_down);
    setup.use_relay(move |_, pass_on| match calls.fetch_add(1, Ordering::SeqCst) % 3 {
        _ if relay_is_down.load(Ordering::SeqCst) => (503, String::new()),
        0 => (400, "<ErrorResponse><Error><Code>Throttling</Code></Error></ErrorResponse>".into()),
        _ => pass_on(),
    });
    assert!(setup.on_lease("revoke", &user) >= 400);
    assert_eq!((setup.on_lease("lookup", &user), setup.moto.iam_users().len()), (200, 3));
    is_down.store(false, Ordering::SeqCst);
    setup.wait_for_only_own_users();
    poll_until("the lease is gone", 60, || (setup.on_lease("lookup", &user) == 400).then_some(()));
}

#[test]
fn a_revocation_outlasts_an_iam_that_misses_the_new_user() {
    needs!("moto_server");
    let mut setup = Setup::start(1);
    let (user, calls) = (setup.get("aws/creds/user"), AtomicUsize::new(0));
    setup.use_relay(move |_, pass_on| match calls.fetch_add(1, Ordering::SeqCst) {
        0 => (404, "<ErrorResponse><Error><Code>NoSuchEntity</Code></Error></ErrorResponse>".into()),
        _ => pass_on(),
    });
    let status = setup.on_lease("revoke", &user);
    assert!(status == 400 || setup.moto.iam_users().len() == 2, "status {status}, but the user exists");
    setup.wait_for_only_own_users();
}

#[test]
fn a_caller_that_loses_its_policy_during_the_creation_gets_no_key() {
    needs!("moto_server");
    let mut setup = Setup::start(1);
    setup.post("sys/policies/acl/aws", json!({ "policy": r#"path "aws/*" { capabilities = ["read"] }"# }));
    let token = setup.post("auth/token/create", json!({ "policies": ["aws"] }))["auth"]["client_token"].take();
    let (is_called, is_deleted) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    let (relay_is_called, may_answer) = (Arc::clone(&is_called), Arc::clone(&is_deleted));
    setup.use_relay(move |_, pass_on| {
        relay_is_called.store(true, Ordering::SeqCst);
        poll_until("the policy is deleted", 60, || may_answer.load(Ordering::SeqCst).then_some(()));
        pass_on()
    });
    let node = setup.cluster.active();
    std::thread::scope(|scope| {
        let request = scope.spawn(|| node.get("aws/creds/user", token.as_str().expect("a token")).status);
        poll_until("IAM is called", 60, || is_called.load(Ordering::SeqCst).then_some(()));
        node.http("DELETE", "sys/policies/acl/aws", &setup.cluster.root, &Value::Null).ok();
        is_deleted.store(true, Ordering::SeqCst);
        assert_eq!(request.join().expect("an answer"), 403);
    });
    setup.wait_for_only_own_users();
}

#[test]
fn quotas_and_the_present_lease_settings_limit_users() {
    needs!("moto_server");
    let setup = Setup::start(1);
    setup.post("aws/config/lease", json!({ "lease": "1h", "lease_max": "10h" }));
    setup.post("sys/quotas/lease-count/one", json!({ "path": "aws/", "max_leases": 1 }));
    setup.post("sys/policies/acl/aws", json!({ "policy": r#"path "aws/*" { capabilities = ["read", "update"] }"# }));
    let token = setup.post("auth/token/create", json!({ "policies": ["aws"] }))["auth"]["client_token"].take();
    let (node, token) = (setup.cluster.active(), token.as_str().expect("a token"));
    let user = node.http("POST", "aws/creds/user", token, &json!({})).ok();
    let refused = [node.http("POST", "aws/creds/user", token, &json!({})), node.get("aws/creds/user", token)];
    assert_eq!((refused.map(|answer| answer.status), setup.moto.iam_users().len()), ([429, 429], 3));
    // This change at IAM has no lease.
    node.http("POST", "aws/config/rotate-root", token, &json!({})).ok();

    let renew = |increment: &str| {
        let renewed = setup.post("sys/leases/renew", json!({ "lease_id": user["lease_id"], "increment": increment }));
        renewed["lease_duration"].as_u64().expect("a number")
    };
    assert_eq!(renew("2h"), 7200);
    setup.post("aws/config/lease", json!({ "lease": "10m", "lease_max": "20m" }));
    assert_eq!(renew("0"), 600);
    assert!((601..=1200).contains(&renew("2h")));
}

#[test]
fn a_failed_deletion_of_a_static_role_says_that_it_goes_on() {
    needs!("moto_server");
    let mut setup = Setup::start(1);
    setup.post("aws/static-roles/app", json!({ "username": "app", "rotation_period": "1h" }));
    let calls = AtomicUsize::new(0);
    setup.use_relay(move |_, pass_on| match calls.fetch_add(1, Ordering::SeqCst) {
        0 | 1 => (503, String::new()),
        _ => pass_on(),
    });
    let answer = setup.cluster.active().http("DELETE", "aws/static-roles/app", &setup.cluster.root, &Value::Null);
    assert!(answer.status == 503 && answer.text().contains("goes on with the deletion"), "{}", answer.text());
    poll_until("the key is deleted", 60, || setup.moto.access_keys("app").is_empty().then_some(()));
}

#[test]
fn a_refused_change_of_a_static_role_says_what_may_last() {
    needs!("moto_server");
    let mut setup = Setup::start(1);
    let role = json!({ "username": "app", "rotation_period": "1h" });
    let refusals = AtomicUsize::new(0);
    setup.use_relay(move |action, pass_on| {
        if ["CreateAccessKey", "DeleteAccessKey"].get(refusals.load(Ordering::SeqCst)) != Some(&action) {
            return pass_on();
        }
        refusals.fetch_add(1, Ordering::SeqCst);
        (403, "<ErrorResponse><Error><Code>AccessDenied</Code></Error></ErrorResponse>".into())
    });
    let send = |method, body| setup.cluster.active().http(method, "aws/static-roles/app", &setup.cluster.root, body);
    let answer = send("POST", &role);
    assert!(answer.status == 503 && answer.text().contains("one of them may be deleted"), "{}", answer.text());
    assert_eq!(send("POST", &role).status, 200);
    let answer = send("DELETE", &Value::Null);
    assert!(answer.status == 503 && answer.text().contains("goes on with the deletion"), "{}", answer.text());
    assert!(setup.moto.access_keys("app").is_empty());
}

#[test]
fn the_next_leader_cleans_up_after_a_killed_one() {
    needs!("moto_server");
    let mut setup = Setup::start(3);
    // A standby passes these reads on to the active node.
    let standby = &setup.cluster.nodes[setup.cluster.standby_index()];
    let issued = ["user", "assumed", "federated", "session"]
        .map(|role| standby.get(&format!("aws/creds/{role}"), &setup.cluster.root).ok());
    let (root_keys, created) = (setup.moto.access_keys("engine"), Arc::new(AtomicUsize::new(0)));
    let counter = Arc::clone(&created);
    // IAM creates each key, but never answers.
    setup.use_relay(move |action, pass_on| {
        let answer = pass_on();
        if action == "CreateAccessKey" {
            counter.fetch_add(1, Ordering::SeqCst);
            loop {
                std::thread::park();
            }
        }
        answer
    });
    let leader = setup.cluster.active_index();
    let (port, root) = (setup.cluster.nodes[leader].api, setup.cluster.root.clone());
    std::thread::scope(|scope| {
        for (path, body) in [
            ("aws/creds/user", "{}"),
            ("aws/static-roles/app", r#"{"username": "app", "rotation_period": "1h"}"#),
            ("aws/config/rotate-root", "{}"),
        ] {
            let headers = [("X-Vault-Token", root.as_str())];
            scope.spawn(move || crate::support::call(port, "POST", path, &headers, body.as_bytes()).is_ok());
        }
        poll_until("IAM has created three keys", 60, || (created.load(Ordering::SeqCst) == 3).then_some(()));
        setup.cluster.nodes[leader].kill();
    });
    poll_until("the user that no client got is deleted", 60, || (setup.moto.iam_users().len() == 3).then_some(()));
    // IAM does not say who made a key, so it may be an operator's.
    poll_until("the lost key of the static role is reported", 60, || {
        setup.cluster.active().log().contains("may have left an access key").then_some(())
    });
    assert_eq!(setup.moto.access_keys("app").len(), 1);
    let warning = poll_until("the lost root key is reported", 60, || {
        setup.cluster.active().get("aws/config/root", &root).json()["warnings"][0].as_str().map(String::from)
    });
    let (own, lost): (Vec<_>, Vec<_>) =
        setup.moto.access_keys("engine").into_iter().partition(|key| root_keys.contains(key));
    assert!(own == root_keys && lost.len() == 1 && warning.contains(&lost[0]), "{lost:?}: {warning}");
    assert_eq!(setup.on_lease("renew", &issued[0]), 200);
    for answer in &issued {
        assert_eq!([setup.on_lease("lookup", answer), setup.on_lease("revoke", answer)], [200, 204]);
    }
    setup.wait_for_only_own_users();
}

#[test]
fn a_new_static_role_replaces_the_inactive_key() {
    needs!("moto_server");
    let (setup, user) = (Setup::start(1), ("UserName", "app"));
    let [older, newer] = [(); 2].map(|()| setup.moto.call_iam("CreateAccessKey", &[user], "AccessKeyId").remove(0));
    setup.moto.call_iam("UpdateAccessKey", &[user, ("AccessKeyId", &newer), ("Status", "Inactive")], "RequestId");
    setup.post("aws/static-roles/app", json!({ "username": "app", "rotation_period": "1h" }));
    let keys = setup.moto.access_keys("app");
    assert!(keys.contains(&older) && !keys.contains(&newer), "{keys:?}");
}

#[test]
fn a_disabled_mount_deletes_its_static_keys_and_its_old_root_key_but_a_moved_one_does_not() {
    needs!("moto_server");
    let setup = Setup::start(1);
    let send = |method, path: &str| setup.cluster.active().http(method, path, &setup.cluster.root, &Value::Null);
    setup.post("aws/static-roles/app", json!({ "username": "app", "rotation_period": "1h" }));
    setup.post("sys/namespaces/team", json!({}));
    setup.post("sys/remount", json!({ "from": "aws", "to": "team/aws" }));
    for (mount, next) in [("team/aws", Some("aws")), ("aws", None)] {
        poll_until("the move", 30, || (send("GET", &format!("{mount}/static-creds/app")).status == 200).then_some(()));
        if let Some(next) = next {
            setup.post("sys/remount", json!({ "from": mount, "to": next }));
        }
    }
    assert_eq!(setup.moto.access_keys("app").len(), 1);
    setup.post("aws/config/rotate-root", json!({}));
    send("DELETE", "sys/mounts/aws").ok();
    let counts = || ["app", "engine"].map(|user| setup.moto.access_keys(user).len());
    poll_until("the deletion of the keys", 30, || (counts() == [0, 1]).then_some(()));
}
