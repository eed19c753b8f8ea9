//! Logins with the stock client and the real server program.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::mock_services::{self, Issuer};
use crate::support::tls::TestCa;
use crate::support::{Bao, Cluster, ExtraConfig, poll_until};

/// Starts a node that also has a TLS listener. Returns it with a client for that listener, which has the root token.
pub fn start() -> (Cluster, Bao) {
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    let (port, ca) = cluster.add_tls_listener();
    let variables =
        [("AWS_ACCESS_KEY_ID", "own"), ("AWS_SECRET_ACCESS_KEY", "sesame"), ("AWS_EC2_METADATA_DISABLED", "true")];
    cluster.nodes[0].environment.extend(variables.map(|(name, value)| (name.into(), value.into())));
    cluster.nodes[0].start();
    cluster.init(1, 1);
    cluster.unseal_all();
    cluster.active();
    let folder = cluster.folder.path().join("home");
    std::fs::create_dir_all(&folder).expect("a folder");
    let bao = Bao::new(&format!("https://127.0.0.1:{port}"), &folder).env("VAULT_CACERT", &ca.display().to_string());
    (cluster, bao)
}

#[test]
fn the_stock_client_logs_in_by_each_method() {
    needs!("bao");
    let (cluster, bao) = start();
    let root = bao.clone().token(&cluster.root);
    root.run_with_stdin("policy write reader -", "path \"secret/*\" { capabilities = [\"read\"] }").expect_success();
    let policies = |output: &crate::support::bao::Output| output.json()["auth"]["token_policies"].clone();
    let expected = json!(["default", "reader"]);

    root.run("auth enable userpass").expect_success();
    root.run("write auth/userpass/users/ann password=sesame token_policies=reader").expect_success();
    let login = bao.run("login -format=json -no-store -method=userpass username=ann password=sesame");
    assert_eq!(policies(&login), expected);
    bao.run("login -method=userpass username=ann password=wrong").expect_failure(2);

    root.run("auth enable approle").expect_success();
    root.run("write auth/approle/role/web token_policies=reader").expect_success();
    let role = root.run("read -field=role_id auth/approle/role/web/role-id").expect_success().trim().to_string();
    let secret =
        root.run("write -field=secret_id -f auth/approle/role/web/secret-id").expect_success().trim().to_string();
    let wrapped = root.run("write -wrap-ttl=60s -format=json -f auth/approle/role/web/secret-id").json();
    assert!(wrapped["wrap_info"]["wrapped_accessor"].as_str().is_some_and(|accessor| !accessor.is_empty()));
    let login = bao.run(&format!("write -format=json auth/approle/login role_id={role} secret_id={secret}"));
    assert_eq!(policies(&login), expected);

    let folder = cluster.folder.path().join("clients");
    let ca = TestCa::new("clients").write_files(&folder, "web");
    root.run("auth enable cert").expect_success();
    root.run(&format!("write auth/cert/certs/web certificate=@{} token_policies=reader", ca.display()))
        .expect_success();
    let [certificate, key] = ["vault.crt", "vault.key"].map(|name| folder.join(name).display().to_string());
    let login =
        bao.run(&format!("login -format=json -no-store -method=cert -client-cert={certificate} -client-key={key}"));
    assert_eq!(policies(&login), expected);
    assert_eq!(login.json()["auth"]["metadata"]["common_name"], "web");
    bao.run("login -method=cert").expect_failure(2);

    let issuer = Issuer::start();
    root.run("auth enable jwt").expect_success();
    root.run(&format!("write auth/jwt/config oidc_discovery_url={0} bound_issuer={0}", issuer.url)).expect_success();
    root.run("write auth/jwt/role/ci role_type=jwt user_claim=sub bound_audiences=vault token_policies=reader")
        .expect_success();
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("a time").as_secs();
    let token = issuer.sign(&json!({"iss": issuer.url, "aud": "vault", "sub": "job", "iat": now, "exp": now + 60}));
    let login = bao.run(&format!("write -format=json auth/jwt/login role=ci jwt={token}"));
    assert_eq!(policies(&login), expected);

    root.run("auth enable kubernetes").expect_success();
    let host = mock_services::kubernetes("reviewer");
    root.run(&format!(
        "write auth/kubernetes/config kubernetes_host={host} token_reviewer_jwt=reviewer disable_local_ca_jwt=true \
         use_annotations_as_alias_metadata=true"
    ))
    .expect_success();
    root.run(
        "write auth/kubernetes/role/web bound_service_account_names=web bound_service_account_namespaces=shop \
         token_policies=reader audience=vault",
    )
    .expect_success();
    let login = bao.run("write -format=json auth/kubernetes/login role=web jwt=vault/shop/web");
    assert_eq!(policies(&login), expected);
    assert_eq!(login.json()["auth"]["metadata"]["service_account_name"], "web");
    let entity = login.json()["auth"]["entity_id"].as_str().expect("an entity").to_string();
    let entity = root.run(&format!("read -format=json identity/entity/id/{entity}")).json();
    assert_eq!(entity["data"]["aliases"][0]["metadata"]["team"], "shop");
    for other in ["vault/shop/other", "vault/bank/web", "cluster/shop/web"] {
        bao.run(&format!("write auth/kubernetes/login role=web jwt={other}")).expect_failure(2);
    }

    root.run("auth enable ldap").expect_success();
    let url = mock_services::directory();
    root.run(&format!(
        "write auth/ldap/config url={url} userattr=uid userdn=ou=people groupdn=ou=groups binddn=cn=vault bindpass=own"
    ))
    .expect_success();
    root.run("write auth/ldap/groups/dev policies=reader").expect_success();
    let login = bao.run("write -format=json auth/ldap/login/ann password=sesame");
    assert_eq!(policies(&login), expected);
    bao.run("write auth/ldap/login/ann password=wrong").expect_failure(2);
    root.run("write auth/ldap/groups/nested policies=of-groups").expect_success();
    root.run("write auth/ldap/config use_token_groups=true").expect_success();
    let login = bao.run("write -format=json auth/ldap/login/ann password=sesame");
    assert_eq!(policies(&login), json!(["default", "of-groups"]));

    root.run("auth enable aws").expect_success();
    let sts = mock_services::sts();
    root.run(&format!("write auth/aws/config/client sts_endpoint={sts}")).expect_success();
    root.run(
        "write auth/aws/role/web auth_type=iam bound_iam_principal_arn=arn:aws:iam::123456789012:role/web \
         resolve_aws_unique_ids=false token_policies=reader",
    )
    .expect_success();
    let signed = |role: &str, signature: &str| {
        let headers = json!({"Authorization": format!("AWS4-HMAC-SHA256 Credential=a, SignedHeaders=host, Signature={signature}")});
        format!(
            "write -format=json auth/aws/login role={role} iam_http_request_method=POST iam_request_url={} iam_request_body={} \
             iam_request_headers={}",
            STANDARD.encode(&sts),
            STANDARD.encode("Action=GetCallerIdentity&Version=2011-06-15"),
            STANDARD.encode(headers.to_string()),
        )
    };
    assert_eq!(policies(&bao.run(&signed("web", "right"))), expected);
    bao.run(&signed("web", "wrong")).expect_failure(2);
    // Roles written with Terraform have `resolve_aws_unique_ids` by default. IAM is asked with the identity of the
    // server's machine.
    root.run(&format!("write auth/aws/config/client iam_endpoint={sts}")).expect_success();
    root.run(
        "write auth/aws/role/resolved bound_iam_principal_arn=arn:aws:iam::123456789012:role/team/web resolve_aws_unique_ids=true \
         token_policies=reader",
    )
    .expect_success();
    assert_eq!(policies(&bao.run(&signed("resolved", "right"))), expected);
    // With its own keys, the server asks IAM for the identity of a role, and for the path of the client's role.
    root.run(&format!("write auth/aws/config/client iam_endpoint={sts} access_key=own secret_key=sesame"))
        .expect_success();
    for (role, arn) in [("app", "role/team/web"), ("team", "role/team/*")] {
        let arn = format!("arn:aws:iam::123456789012:{arn}");
        root.run(&format!("write auth/aws/role/{role} bound_iam_principal_arn={arn} token_policies=reader"))
            .expect_success();
        assert_eq!(policies(&bao.run(&signed(role, "right"))), expected, "{role}");
    }
    let far = "write auth/aws/role/far bound_iam_principal_arn=arn:aws:iam::2:user/far";
    root.run(far).expect_failure(2);
    root.run("write auth/aws/config/sts/2 sts_role=arn:aws:iam::2:role/look external_id=x").expect_success();
    root.run(far).expect_success();
    for (role, id) in [("app", "AROA1"), ("far", "AIDA2")] {
        let shown = root.run(&format!("read -format=json auth/aws/role/{role}")).json();
        assert_eq!(shown["data"]["bound_iam_principal_id"], json!([id]));
    }
}

/// Locked out users must stay locked out after another node became active.
#[test]
fn lockouts_survive_a_change_of_the_leader() {
    let cluster = Cluster::start_ready_quick(3);
    let ask = |method: &str, path: &str, token: &str, body: serde_json::Value| {
        cluster.active().http(method, path, token, &body).status
    };
    assert_eq!(ask("POST", "sys/auth/userpass", &cluster.root, json!({"type": "userpass"})), 204);
    let last_index = || {
        let autopilot_state = cluster.active().get("sys/storage/raft/autopilot/state", &cluster.root).json();
        let servers = autopilot_state["data"]["servers"].as_object().cloned().unwrap_or_default();
        servers.values().filter_map(|server| server["last_index"].as_u64()).max()
    };
    // Each round has its own user, because a node that was active before remembers its own lockouts.
    let mut round = 0;
    poll_until("a successor keeps a user out", 120, || {
        round += 1;
        let user = format!("auth/userpass/users/ann{round}");
        assert_eq!(ask("POST", &user, &cluster.root, json!({"password": "sesame"})), 204);
        let path = format!("auth/userpass/login/ann{round}");
        let log_in = |password: &str| ask("POST", &path, "", json!({ "password": password }));
        let (before, begun) = (cluster.active_index(), last_index());
        poll_until("the guessed user is locked out", 20, || (log_in("wrong") == 403).then_some(()));
        // The lockout is stored a moment later. If the new commit was for something else, the test tries again.
        poll_until("a commit", 60, || (last_index() > begun).then_some(()));
        cluster.nodes[before].http("POST", "sys/step-down", &cluster.root, &json!({}));
        poll_until("another node is active", 60, || (cluster.active_index() != before).then_some(()));
        // The first logins may arrive before the new leader has loaded the lockouts.
        (0..50).any(|_| log_in("sesame") == 403).then_some(())
    });
}

/// The active node gets the client certificate that a standby received.
#[test]
fn a_certificate_logs_in_at_a_standby() {
    needs!("bao");
    let mut cluster = Cluster::prepare(3, &ExtraConfig::default());
    let (port, ca) = cluster.add_tls_listener();
    for node in &mut cluster.nodes {
        node.start();
    }
    cluster.init(1, 1);
    cluster.unseal_all();
    cluster.wait_for_voters(3);
    poll_until("the first node is a standby", 60, || {
        if cluster.active_index() == 0 {
            cluster.nodes[0].http("POST", "sys/step-down", &cluster.root, &json!({}));
        }
        (cluster.nodes[0].health() == 429).then_some(())
    });
    let folder = cluster.folder.path().join("clients");
    let clients = TestCa::new("clients").write_files(&folder, "web");
    let root = cluster.bao(0);
    root.run("auth enable cert").expect_success();
    root.run(&format!("write auth/cert/certs/web certificate=@{}", clients.display())).expect_success();
    let [certificate, key] = ["vault.crt", "vault.key"].map(|name| folder.join(name).display().to_string());
    let bao = Bao::new(&format!("https://127.0.0.1:{port}"), &folder)
        .env("VAULT_CACERT", &ca.display().to_string())
        .env("VAULT_CLIENT_CERT", &certificate)
        .env("VAULT_CLIENT_KEY", &key);
    let token = bao.run("login -no-store -token-only -method=cert").expect_success().trim().to_string();
    // Only the same certificate can renew the token.
    bao.clone().token(&token).run("token renew").expect_success();
    cluster.nodes[0].bao().token(&token).run("token renew").expect_failure(2);
}
