//! The agent's logins for an application, and the files that it writes.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};

use crate::logins::{mock_services, stock_client};
use crate::support::agent::{Agent, create_approle};
use crate::support::cloud::serve;
use crate::support::ports::Ports;
use crate::support::tls::TestCa;
use crate::support::{Cluster, call, poll_until};

/// The keys of the guide's agent.
const GUIDE: &str = include_str!("../fixtures/agent.hcl");

const RULES: &str = r#"path "secret/*" { capabilities = ["read"] }"#;

fn server(cluster: &Cluster) -> String {
    format!("vault {{\n address = \"{}\"\n}}\n", cluster.active().address())
}

/// Returns the contents of a file once it exists and is not `former`.
#[track_caller]
fn written(path: &Path, former: &str) -> String {
    poll_until("the token is written", 20, || std::fs::read_to_string(path).ok().filter(|text| text != former))
}

fn look_up(cluster: &Cluster, token: &str) -> Option<Value> {
    let answer = cluster.active().get("auth/token/lookup-self", token);
    (answer.status == 200).then(|| answer.json()["data"].clone())
}

#[test]
fn the_guides_agent_logs_in_as_its_pod_and_serves() {
    let mut cluster = Cluster::start_ready(1);
    let (folder, port) = (cluster.folder.path().join("pod"), cluster.ports.next());
    let write = |path: &str, body: Value| cluster.active().http("POST", path, &cluster.root, &body).ok();
    write("sys/policies/acl/webapp", json!({ "policy": RULES }));
    write("sys/auth/kubernetes", json!({ "type": "kubernetes" }));
    let host = mock_services::kubernetes("reviewer");
    let reviewer = json!({ "kubernetes_host": host, "token_reviewer_jwt": "reviewer", "disable_local_ca_jwt": true });
    write("auth/kubernetes/config", reviewer);
    let role = json!({ "bound_service_account_names": "web", "bound_service_account_namespaces": "shop", "token_policies": "webapp" });
    write("auth/kubernetes/role/webapp", role);
    assert!(cluster.put(0, "app", "sesame"));

    // The guide's paths are those of a pod, so this test replaces them.
    std::fs::create_dir_all(&folder).expect("a folder");
    std::fs::write(folder.join("account"), "cluster/shop/web\n").expect("a file");
    let within = |name: &str| folder.join(name).display().to_string();
    let config = GUIDE
        .replace("role = \"webapp\"", &format!("role = \"webapp\"\ntoken_path = \"{}\"", within("account")))
        .replace("/home/vault/.vault-token", &within("token"))
        .replace(
            "/vault/agent-cache\"",
            &format!("{}\", service_account_token_file = \"{}\"", within("cache"), within("account")),
        )
        .replace("8100", &port.to_string());
    let mut agent = Agent::start(&folder, &format!("{}{config}", server(&cluster)));
    agent.wait_for_port(port);

    let token = written(&folder.join("token"), "");
    let data = look_up(&cluster, &token).expect("a token");
    assert_eq!(data["meta"]["service_account_name"], "web");
    assert_eq!(std::fs::metadata(folder.join("token")).expect("a file").permissions().mode() & 0o777, 0o640);
    let answer = call(port, "GET", "secret/data/app", &[], b"").expect("an answer").ok();
    assert_eq!(answer["data"]["data"]["value"], "sesame");
    assert_eq!(agent.terminate(), Some(0));
}

#[test]
fn a_revoked_token_is_replaced_after_the_first_refusal() {
    let mut cluster = Cluster::start_ready(1);
    let (folder, port) = (cluster.folder.path().join("agent"), cluster.ports.next());
    let method = create_approle(&cluster, &folder, RULES);
    let config = format!(
        "{}pid_file = \"agent.pid\"\nauto_auth {{\n{method}\nsink \"file\" {{\nconfig = {{ path = \"token\" mode = 0600 }}\n}}\n}}\n\
         api_proxy {{ use_auto_auth_token = true }}\nlistener \"tcp\" {{ address = \"127.0.0.1:{port}\" tls_disable = true }}",
        server(&cluster)
    );
    assert!(cluster.put(0, "app", "sesame"));
    let mut agent = Agent::start(&folder, &config);
    agent.wait_for_port(port);
    let sink = folder.join("token");
    let first = written(&sink, "");
    cluster.active().http("POST", "auth/token/revoke-self", &first, &json!({})).ok();

    let read = || call(port, "GET", "secret/data/app", &[], b"").expect("an answer").status;
    poll_until("the application is served again", 20, || (read() == 200).then_some(()));
    let second = written(&sink, &first);
    assert!(look_up(&cluster, &first).is_none() && look_up(&cluster, &second).is_some());
    assert_eq!(std::fs::metadata(&sink).expect("a file").permissions().mode() & 0o777, 0o600);
    assert!(folder.join("agent.pid").exists());
    assert_eq!(agent.terminate(), Some(0));
    assert!(!folder.join("agent.pid").exists());
}

#[test]
fn a_denied_path_does_not_replace_a_token_without_lookup_self() {
    let mut cluster = Cluster::start_ready(1);
    let (folder, port) = (cluster.folder.path().join("agent"), cluster.ports.next());
    let method = create_approle(&cluster, &folder, RULES);
    let role = json!({ "token_no_default_policy": true, "token_policies": "agent" });
    cluster.active().http("POST", "auth/approle/role/agent", &cluster.root, &role).ok();
    assert!(cluster.put(0, "app", "sesame"));
    let config = format!(
        "{}auto_auth {{\n{method}\nsink \"file\" {{\nconfig = {{ path = \"token\" }}\n}}\n}}\n\
         api_proxy {{ use_auto_auth_token = true }}\nlistener \"tcp\" {{ address = \"127.0.0.1:{port}\" tls_disable = true }}",
        server(&cluster)
    );
    let mut agent = Agent::start(&folder, &config);
    agent.wait_for_port(port);
    let first = written(&folder.join("token"), "");
    let read = |path: &str| call(port, "GET", path, &[], b"").expect("an answer").status;
    for _ in 0..20 {
        assert_eq!((read("sys/policies/acl"), read("secret/data/app")), (403, 200));
    }
    assert_eq!(agent.terminate(), Some(0));
    assert_eq!(std::fs::read_to_string(folder.join("token")).expect("a file"), first);
}

#[test]
fn the_agent_reads_wrapped_secret_ids_and_writes_wrapped_tokens() {
    let cluster = Cluster::start_ready(1);
    let folder = cluster.folder.path().join("agent");
    create_approle(&cluster, &folder, RULES);
    let wrapped = || {
        let headers = [("X-Vault-Token", cluster.root.as_str()), ("X-Vault-Wrap-TTL", "5m")];
        let answer = call(cluster.active().api, "POST", "auth/approle/role/agent/secret-id", &headers, b"{}");
        let token = answer.expect("an answer").ok()["wrap_info"]["token"].as_str().expect("a token").to_string();
        std::fs::write(folder.join("secret"), token).expect("a file");
    };
    let config = |made_by: &str| {
        format!(
            "{}exit_after_auth = true\nauto_auth {{\nmethod \"approle\" {{\nexit_on_err = true\nconfig = {{\nrole_id_file_path = \
             \"role\"\nsecret_id_file_path = \"secret\"\nsecret_id_response_wrapping_path = \"{made_by}\"\n}}\n}}\n\
             sink \"file\" {{\nwrap_ttl = \"5m\"\nconfig = {{ path = \"wrapped\" }}\n}}\n\
             sink \"file\" {{\nconfig = {{ path = \"plain\" }}\n}}\n}}",
            server(&cluster)
        )
    };

    // A secret id for one login is not used by a start that cannot succeed.
    wrapped();
    let good = config("auth/approle/role/agent/secret-id");
    let typo = format!("{good}\ntemplate {{ contents = \"{{{{ if }}}}\" destination = \"file\" }}");
    for start in [typo, good.replace(&cluster.active().address(), "http://127.0.0.1:1")] {
        assert_eq!(Agent::start(&folder, &start).wait_for_exit(), Some(1));
        assert!(folder.join("secret").exists(), "{start}");
    }

    // The agent refuses a wrapping token that was created by another path, because it may belong to another client.
    let mut agent = Agent::start(&folder, &config("auth/approle/role/other/secret-id"));
    assert_eq!(agent.wait_for_exit(), Some(1));
    assert!(agent.log().contains("was made by \"auth/approle/role/agent/secret-id\""), "{}", agent.log());
    assert!(!folder.join("plain").exists());

    wrapped();
    let mut agent = Agent::start(&folder, &config("auth/approle/role/agent/secret-id"));
    assert_eq!(agent.wait_for_exit(), Some(0), "{}", agent.log());
    assert!(!folder.join("secret").exists());
    let plain = std::fs::read_to_string(folder.join("plain")).expect("a file");
    assert!(look_up(&cluster, &plain).is_some());
    let wrap: Value = serde_json::from_slice(&std::fs::read(folder.join("wrapped")).expect("a file")).expect("JSON");
    assert_eq!((&wrap["ttl"], &wrap["creation_path"]), (&json!(300), &json!("sys/wrapping/wrap")));
    let token = wrap["token"].as_str().expect("a token");
    let inside = cluster.active().http("POST", "sys/wrapping/unwrap", token, &json!({})).ok();
    assert_eq!(inside["data"]["token"], plain.as_str());
}

#[test]
fn logins_with_certificates_signed_tokens_passwords_and_aws_work() {
    needs!("bao");
    let (cluster, bao) = stock_client::start();
    let root = bao.token(&cluster.root);
    let folder = cluster.folder.path().join("agents");
    let within = |name: &str| folder.join(name).display().to_string();
    std::fs::create_dir_all(&folder).expect("a folder");

    let ca = TestCa::new("clients").write_files(&folder, "web");
    root.run("auth enable -path=machines cert").expect_success();
    root.run(&format!("write auth/machines/certs/web certificate=@{}", ca.display())).expect_success();
    let issuer = mock_services::Issuer::start();
    root.run("auth enable jwt").expect_success();
    root.run(&format!("write auth/jwt/config oidc_discovery_url={0} bound_issuer={0}", issuer.url)).expect_success();
    root.run("write auth/jwt/role/ci role_type=jwt user_claim=sub bound_audiences=vault").expect_success();
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("a time").as_secs();
    let token = issuer.sign(&json!({"iss": issuer.url, "aud": "vault", "sub": "job", "iat": now, "exp": now + 600}));
    std::fs::write(folder.join("jwt"), token).expect("a file");
    root.run("auth enable ldap").expect_success();
    let directory = mock_services::directory();
    root.run(&format!(
        "write auth/ldap/config url={directory} userattr=uid userdn=ou=people binddn=cn=vault bindpass=own"
    ))
    .expect_success();
    std::fs::write(folder.join("password"), "sesame\n").expect("a file");
    let sts = mock_services::serve(|asked| {
        assert!(asked.head.contains("credential=akia1/") && asked.head.contains("/eu-west-1/sts/"), "{}", asked.head);
        let identity = "<Arn>arn:aws:sts::1:assumed-role/web/i-1</Arn><UserId>AROA1:i-1</UserId><Account>1</Account>";
        let result = format!("<GetCallerIdentityResult>{identity}</GetCallerIdentityResult>");
        (200, format!("<GetCallerIdentityResponse>{result}</GetCallerIdentityResponse>"))
    });
    root.run("auth enable aws").expect_success();
    root.run(&format!("write auth/aws/config/client sts_endpoint={sts} sts_region=eu-west-1")).expect_success();
    root.run("write auth/aws/role/web auth_type=iam bound_iam_principal_arn=arn:aws:iam::1:role/web resolve_aws_unique_ids=false")
        .expect_success();

    for (method, config, path) in [
        (
            "cert\" {\nmount_path = \"auth/machines\"",
            format!("client_cert = \"{}\"\nclient_key = \"{}\"", within("vault.crt"), within("vault.key")),
            "auth/machines/login",
        ),
        ("jwt\" {", format!("role = \"ci\"\npath = \"{}\"", within("jwt")), "auth/jwt/login"),
        (
            "ldap\" {",
            format!("username = \"ann\"\npassword_file_path = \"{}\"", within("password")),
            "auth/ldap/login/ann",
        ),
        (
            "aws\" {",
            "type = \"iam\"\nrole = \"web\"\nregion = \"eu-west-1\"\naccess_key = \"AKIA1\"\nsecret_key = \"sesame\""
                .to_string(),
            "auth/aws/login",
        ),
    ] {
        let config = format!(
            "vault {{\naddress = \"{}\"\nca_cert = \"{}\"\n}}\nexit_after_auth = true\nauto_auth {{\nmethod \"{method}\nexit_on_err = \
             true\nconfig = {{\n{config}\n}}\n}}\nsink \"file\" {{\nconfig = {{ path = \"token\" }}\n}}\n}}",
            root.variable("VAULT_ADDR"),
            root.variable("VAULT_CACERT"),
        );
        let mut agent = Agent::start_with(&folder, &config, &[("AWS_ENDPOINT_URL_STS", &sts)]);
        assert_eq!(agent.wait_for_exit(), Some(0), "{path}: {}", agent.log());
        let token = std::fs::read_to_string(folder.join("token")).expect("a file");
        let data = root.clone().token(&token).run("token lookup -format=json").json();
        assert_eq!(data["data"]["path"], path);
    }
    assert!(!folder.join("jwt").exists() && !folder.join("password").exists());
}

/// Starts a server whose logins give the tokens `token-1`, `token-2` and so on, which never end. Returns the
/// configuration of an agent with these settings in `auto_auth`.
fn config_with_counting_server(ports: &mut Ports, settings: &str) -> String {
    let (port, logins) = (ports.next(), AtomicUsize::new(1));
    serve(port, move |request| match request.line.contains("/login") {
        true => {
            let token = format!("token-{}", logins.fetch_add(1, Ordering::SeqCst));
            (200, json!({ "auth": { "client_token": token, "lease_duration": 0, "renewable": false } }))
        }
        false => (200, json!({ "data": {} })),
    });
    format!(
        "vault {{\naddress = \"http://127.0.0.1:{port}\"\n}}\n\
         auto_auth {{\n{settings}\nsink \"file\" {{\nconfig = {{ path = \"token\" }}\n}}\n}}"
    )
}

/// Replaces a file in one step, so that the agent never reads a part of it.
fn replace_file(path: &Path, text: &str) {
    std::fs::write(path.with_extension("new"), text).expect("a file");
    std::fs::rename(path.with_extension("new"), path).expect("a file");
}

#[test]
fn new_credentials_cause_a_new_login() {
    let plain: fn(u8) -> String = |number| format!("proof-{number}");
    let certificate = |_| {
        let made = rcgen::generate_simple_self_signed(["web".to_string()]).expect("a certificate");
        made.cert.pem() + &made.signing_key.serialize_pem()
    };
    let keys = |number| format!("[default]\naws_access_key_id = AKIA{number}\naws_secret_access_key = sesame\n");
    let mut ports = Ports::reserve();
    for (method, settings, credentials) in [
        ("jwt", r#"role = "r" path = "file""#, plain),
        ("ldap", r#"username = "u" password_file_path = "file" password_read_period = "100ms""#, plain),
        ("cert", r#"client_cert = "file" client_key = "file" reload = true reload_period = "100ms""#, certificate),
        ("aws", r#"role = "r" credential_poll_interval = 1"#, keys),
    ] {
        let folder = tempfile::tempdir().expect("a folder");
        let (file, sink) = (folder.path().join("file"), folder.path().join("token"));
        replace_file(&file, &credentials(1));
        let settings =
            format!("enable_reauth_on_new_credentials = true\nmethod \"{method}\" {{\nconfig = {{ {settings} }}\n}}");
        let config = config_with_counting_server(&mut ports, &settings);
        let agent = Agent::start_with(folder.path(), &config, &[("AWS_SHARED_CREDENTIALS_FILE", "file")]);
        assert_eq!(written(&sink, ""), "token-1", "{method}");
        replace_file(&file, &credentials(2));
        assert_eq!(written(&sink, "token-1"), "token-2", "{method}");
        assert!(!agent.log().contains("no effect"), "{}", agent.log());
    }
}

#[test]
fn only_changed_credentials_cause_a_login_and_only_if_enabled() {
    let mut ports = Ports::reserve();
    for (is_enabled, later) in [(false, "another"), (true, "first")] {
        let folder = tempfile::tempdir().expect("a folder");
        let (file, sink) = (folder.path().join("jwt"), folder.path().join("token"));
        replace_file(&file, "first");
        let settings = format!(
            "enable_reauth_on_new_credentials = {is_enabled}\n\
             method \"jwt\" {{\nconfig = {{ role = \"r\" path = \"jwt\" jwt_read_period = \"100ms\" }}\n}}"
        );
        let _agent = Agent::start(folder.path(), &config_with_counting_server(&mut ports, &settings));
        assert_eq!(written(&sink, ""), "token-1");
        // When the agent has removed the third file, it has long acted on the first.
        for _ in 0..3 {
            replace_file(&file, later);
            poll_until("the file is removed", 20, || (!file.exists()).then_some(()));
        }
        assert_eq!(written(&sink, ""), "token-1", "{later}");
    }
}
