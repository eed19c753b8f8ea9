//! The server, the command line, the agent and the import of a snapshot, as real processes.

use std::io::Write;
use std::net::TcpStream;
use std::sync::mpsc;
use std::time::Duration;

use serde_json::{Value, json};

use super::azure_services::{self, AUDIENCE, Azure, MACHINE, claims_of};
use super::google_services::{self, Google, WEB, claims_of_account, claims_of_instance};
use super::{Key, StandIn, from_now, github, reply, with};
use crate::migrate::examples::{Example, findings};
use crate::support::agent::Agent;
use crate::support::{Bao, Cluster, ExtraConfig, find_program, poll_until, tested_program};

/// A server with the three methods. The roles of `gcp` are `account` and `machine`, that of `azure` is `web`.
struct Server {
    cluster: Cluster,
    google: StandIn<Google>,
    azure: StandIn<Azure>,
}

impl Server {
    fn start() -> Server {
        let (google, azure) = (google_services::start(), azure_services::start());
        let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
        start_with_variables(&mut cluster, &azure);
        cluster.init(1, 1);
        cluster.unseal_all();
        for kind in ["azure", "gcp", "github"] {
            write(&cluster, &format!("sys/auth/{kind}"), json!({ "type": kind }));
        }
        write(&cluster, "auth/github/config", json!({ "organization": "shop", "base_url": github::start().url }));
        write(&cluster, "auth/gcp/config", google.config());
        write(&cluster, "auth/gcp/role/account", json!({ "type": "iam", "bound_service_accounts": WEB }));
        write(
            &cluster,
            "auth/gcp/role/machine",
            json!({ "type": "gce", "bound_projects": "shop", "bound_labels": "tier:web" }),
        );
        write(&cluster, "auth/azure/config", azure_services::config());
        write(&cluster, "auth/azure/role/web", json!({ "bound_group_ids": "staff", "bound_resource_groups": "shop" }));
        Server { cluster, google, azure }
    }

    /// Returns the variables with which a client asks only the stand-ins.
    fn variables(&self) -> Vec<(&str, &str)> {
        let google = [
            ("GCE_METADATA_HOST", self.google.url.trim_start_matches("http://")),
            ("CLOUDSDK_API_ENDPOINT_OVERRIDES_IAMCREDENTIALS", self.google.url.as_str()),
        ];
        [self.azure.variables(), google.into()].concat()
    }

    /// Writes a file, and returns its path.
    fn file(&self, name: &str, content: &str) -> String {
        let path = self.cluster.folder.path().join(name);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
        std::fs::write(&path, content).expect("a file");
        path.display().to_string()
    }

    fn display_name(&self, token: &str) -> Value {
        self.cluster.active().get("auth/token/lookup-self", token.trim()).ok()["data"]["display_name"].take()
    }
}

fn start_with_variables(cluster: &mut Cluster, azure: &StandIn<Azure>) {
    let node = &mut cluster.nodes[0];
    node.environment.extend(azure.variables().into_iter().map(|(name, value)| (name.into(), value.into())));
    if node.is_running() {
        node.terminate();
    }
    node.start();
}

#[track_caller]
fn write(cluster: &Cluster, path: &str, body: Value) {
    cluster.active().http("POST", path, &cluster.root, &body).ok();
}

/// Kills the server after the cloud has carried out the request with the text `created`, and starts the server again.
fn interrupt_rotation<S: Send + 'static>(cluster: &mut Cluster, path: &str, cloud: &StandIn<S>, created: &'static str) {
    let ((report, is_created), (resume, is_killed)) = (mpsc::channel(), mpsc::channel::<()>());
    let hold = move || {
        report.send(()).expect("a waiting test");
        let _ = is_killed.recv();
    };
    cloud.lock().before_answer = Some((created, Box::new(hold)));
    let mut client = TcpStream::connect(("127.0.0.1", cluster.active().api)).expect("a connection");
    let head = format!("POST /v1/{path} HTTP/1.1\r\nHost: server\r\nX-Vault-Token: {}\r\n", cluster.root);
    client.write_all(format!("{head}Content-Length: 0\r\n\r\n").as_bytes()).expect("a request");
    is_created.recv_timeout(Duration::from_secs(60)).expect("a new key");
    cluster.nodes[0].kill();
    drop(resume);
    cluster.nodes[0].start();
}

#[test]
fn each_login_takes_only_the_right_proof() {
    let server = Server::start();
    let (google, azure, forger) = (&server.google, &server.azure, Key::new());
    let check = |kind: &str, body: Value, refusal: &str| {
        let answer = server.cluster.active().http("POST", &format!("auth/{kind}/login"), "", &body);
        if refusal.is_empty() {
            let token = answer.ok()["auth"]["client_token"].as_str().expect("a token").to_string();
            for action in ["renew-self", "revoke-self"] {
                server.cluster.active().http("POST", &format!("auth/token/{action}"), &token, &json!({})).ok();
            }
        } else {
            let shown = answer.status_and_body();
            assert!(answer.status == 400 && shown.contains(refusal), "{kind}, expected {refusal:?}: {shown}");
        }
    };
    for (token, refusal) in [("of-ann", ""), ("forged", "Bad credentials"), ("of-eve", "not part of")] {
        check("github", json!({ "token": token }), refusal);
    }

    let changes = || {
        [(json!({}), ""), (json!({ "exp": from_now(-90) }), "expired"), (json!({ "aud": "vault/other" }), "audience")]
    };
    let (of_account, of_instance) = (claims_of_account("account"), claims_of_instance("machine"));
    let gcp = |role: &str, token: String, refusal: &str| check("gcp", json!({ "role": role, "jwt": token }), refusal);
    for (change, refusal) in changes() {
        gcp("account", google.sign_as_web(&with(of_account.clone(), change.clone())), refusal);
        gcp("machine", google.sign_as_google(&with(of_instance.clone(), change)), refusal);
    }
    gcp("account", forger.sign("w1", &of_account), "signature");
    gcp("machine", forger.sign("g1", &of_instance), "signature");
    gcp("account", google.sign_as_google(&of_instance), "audience");
    write(&server.cluster, "auth/gcp/role/account", json!({ "bound_service_accounts": "102" }));
    gcp("account", google.sign_as_web(&of_account), "bound_service_accounts");
    write(&server.cluster, "auth/gcp/role/machine", json!({ "bound_projects": "bank" }));
    gcp("machine", google.sign_as_google(&of_instance), "bound_projects");

    let login = json!({ "role": "web", "subscription_id": "sub-1", "resource_group_name": "shop", "vm_name": "web-1" });
    let foreign = [
        (json!({ "iss": "https://sts.windows.net/bank/" }), "issuer"),
        (json!({ "groups": ["guests"] }), "bound_group_ids"),
    ];
    for (change, refusal) in changes().into_iter().chain(foreign) {
        check("azure", with(login.clone(), json!({ "jwt": azure.sign(&with(claims_of(MACHINE), change)) })), refusal);
    }
    check("azure", with(login, json!({ "jwt": forger.sign("e1", &claims_of(MACHINE)) })), "signature");
}

#[test]
fn the_key_of_an_interrupted_rotation_is_reported() {
    let Server { mut cluster, google, azure } = Server::start();
    let rotate = |cluster: &Cluster, path: &str| {
        let is_done = || cluster.active().http("POST", path, &cluster.root, &json!({})).status < 300;
        poll_until("the next rotation works", 60, || is_done().then_some(()));
    };

    let wait_for_report = |cluster: &Cluster, path: &str, id: &str| {
        let warning = || cluster.active().get(path, &cluster.root).json()["warnings"][0].as_str().map(String::from);
        let warning = poll_until("the key is reported", 60, warning);
        assert!(warning.contains(&format!("may have created the keys [{id:?}]")), "{warning}");
        let is_report = |line: &str| line.contains("interrupted rotate-root") && line.contains(id);
        poll_until("the key is logged", 20, || cluster.nodes[0].log().lines().any(is_report).then_some(()));
    };

    let keys = || -> Vec<String> { google.lock().state.vault_keys.keys().cloned().collect() };
    google.lock().state.vault_keys.insert("a-persons".into(), Key::new());
    let create = "POST /v1/projects/-/serviceAccounts/vault";
    interrupt_rotation(&mut cluster, "auth/gcp/config/rotate-root", &google, create);
    assert_eq!(keys(), ["a-persons", "k1", "k11"]);
    cluster.unseal_all();
    wait_for_report(&cluster, "auth/gcp/config", "k11");
    rotate(&cluster, "auth/gcp/config/rotate-root");

    let secrets = || -> Vec<String> { azure.lock().state.secrets.iter().map(|(id, _)| id.clone()).collect() };
    interrupt_rotation(&mut cluster, "auth/azure/rotate-root", &azure, "/addPassword");
    azure.lock().state.secrets.push(("id-2".into(), "added-meanwhile".into()));
    assert_eq!(secrets(), ["id-0", "id-1", "id-11", "id-2"]);
    cluster.unseal_all();
    wait_for_report(&cluster, "auth/azure/config", "id-11");
    rotate(&cluster, "auth/azure/rotate-root");
    poll_until("only the old key and secret are deleted", 90, || {
        (keys() == ["a-persons", "k11", "k111"] && secrets() == ["id-0", "id-11", "id-2", "id-21"]).then_some(())
    });
}

#[test]
fn the_command_line_finds_each_kind_of_proof() {
    let server = Server::start();
    let client =
        Bao::new(&server.cluster.active().address(), server.cluster.folder.path()).with_program(&tested_program());
    let client = server.variables().into_iter().fold(client, |client, (name, value)| client.env(name, value));
    let log_in = |line: &str, variables: &[(&str, &str)]| {
        let client = variables.iter().fold(client.clone(), |client, (name, value)| client.env(name, value));
        server.display_name(client.run(&format!("login -token-only {line}")).expect_success())
    };
    assert_eq!(log_in("-method=github token=of-ann", &[]), "github-Ann");
    assert_eq!(log_in("-method=github", &[("VAULT_AUTH_GITHUB_TOKEN", "of-ann")]), "github-Ann");
    client.run("login -method=github token=of-eve").expect_failure(2);

    let (key, account) = (server.file("key.json", &server.google.key_file_of_web()), format!("gcp-{WEB}"));
    let token = server.google.sign_as_google(&claims_of_instance("machine"));
    let signed_for = format!("-method=gcp role=account service_account={WEB}");
    assert_eq!(log_in("-method=gcp role=machine", &[]), "gcp-web-1");
    assert_eq!(log_in(&format!("-method=gcp -path=other mount=gcp role=machine jwt={token}"), &[]), "gcp-web-1");
    assert_eq!(log_in(&format!("-method=gcp role=account credentials=@{key} jwt_exp=5m"), &[]), account);
    assert_eq!(log_in("-method=gcp role=account", &[("GOOGLE_APPLICATION_CREDENTIALS", &key)]), account);
    assert_eq!(log_in(&signed_for, &[]), account);
    let user = json!({ "type": "authorized_user", "refresh_token": "of-ann", "token_uri": format!("{}/token", server.google.url) });
    server.file(".config/gcloud/application_default_credentials.json", &user.to_string());
    assert_eq!(log_in(&signed_for, &[("GCE_METADATA_HOST", "127.0.0.1:0")]), account);
    server.google.lock().interruptions.push(("/identity", reply(503, json!({}))));
    assert_eq!(log_in("-method=gcp role=machine", &[]), "gcp-web-1");

    // Each step accepts only the token of the step before.
    let signed = server.google.sign_as_web(&claims_of_account("account"));
    let broker = StandIn::start(signed, |signed, asked| match (asked.line.as_str(), asked.header("authorization")) {
        ("GET /job", "Bearer of-runner") => reply(200, json!({ "value": "of-job" })),
        ("POST /exchange", _) if asked.body.contains("of-job") => reply(200, json!({ "access_token": "of-pool" })),
        ("POST /impersonate", "Bearer of-pool") => reply(200, json!({ "accessToken": "of-account" })),
        (_, "Bearer of-account") => reply(200, json!({ "signedJwt": signed })),
        _ => reply(403, json!({})),
    });
    let url = |path: &str| format!("{}/{path}", broker.url);
    let source = json!({
        "url": url("job"), "headers": { "Authorization": "Bearer of-runner" },
        "format": { "type": "json", "subject_token_field_name": "value" },
    });
    let credentials = json!({
        "type": "impersonated_service_account", "service_account_impersonation_url": url("impersonate"),
        "source_credentials": { "type": "external_account", "token_url": url("exchange"), "credential_source": source },
    });
    let credentials = credentials.to_string();
    let of_job = [
        ("GOOGLE_CREDENTIALS", credentials.as_str()),
        ("CLOUDSDK_API_ENDPOINT_OVERRIDES_IAMCREDENTIALS", broker.url.as_str()),
    ];
    assert_eq!(log_in(&signed_for, &of_job), account);

    let file = server.file("pod", "of-the-pod\n");
    let pod =
        [("AZURE_TENANT_ID", "shop"), ("AZURE_CLIENT_ID", "app-shared"), ("AZURE_FEDERATED_TOKEN_FILE", file.as_str())];
    let line = format!("-method=azure role=web resource={AUDIENCE}");
    assert_eq!(log_in(&line, &[]), "azure-of-web-1");
    assert_eq!(log_in(&line, &pod), "azure-of-shared");
    server.azure.lock().interruptions.push(("/metadata/identity", reply(410, json!({}))));
    assert_eq!(log_in(&line, &[]), "azure-of-web-1");
    let with_certificate = vec![pod[0], pod[1], ("AZURE_CLIENT_CERTIFICATE_PATH", file.as_str())];
    let of_arc = vec![("IDENTITY_ENDPOINT", broker.url.as_str()), ("IMDS_ENDPOINT", broker.url.as_str())];
    for variables in [with_certificate, of_arc] {
        let client = variables.iter().fold(client.clone(), |client, (name, value)| client.env(name, value));
        let done = client.run(&format!("login {line}"));
        assert!(done.stderr.contains("is not supported"), "{}", done.stderr);
    }
}

/// Vault's client has no method `azure`, and its `gcp` takes another address only for the metadata service.
#[test]
fn the_client_of_vault_logs_in() {
    in_own_network!();
    let Some(vault) = find_program("vault") else { return };
    let server = Server::start();
    let client = Bao::new(&server.cluster.active().address(), server.cluster.folder.path()).with_program(&vault);
    let client = server.variables().into_iter().fold(client, |client, (name, value)| client.env(name, value));
    for (line, name) in [("-method=github token=of-ann", "github-Ann"), ("-method=gcp role=machine", "gcp-web-1")] {
        assert_eq!(server.display_name(client.run(&format!("login -token-only {line}")).expect_success()), name);
    }
}

#[test]
fn the_agent_logs_in_by_each_method() {
    let server = Server::start();
    let (token, key) = (server.file("github", "of-ann\n"), server.file("key.json", &server.google.key_file_of_web()));
    let pod = server.file("pod", "of-the-pod");
    let of_pod =
        [("AZURE_TENANT_ID", "shop"), ("AZURE_CLIENT_ID", "app-shared"), ("AZURE_FEDERATED_TOKEN_FILE", pod.as_str())];
    let (variables, azure) =
        ([server.variables(), of_pod.into()].concat(), format!("role = \"web\", resource = {AUDIENCE:?}"));
    for (number, (method, config, expected)) in [
        ("github", format!("token_file_path = {token:?}"), "github-Ann".to_string()),
        ("gcp", "type = \"gce\", role = \"machine\"".into(), "gcp-web-1".into()),
        (
            "gcp",
            format!("type = \"iam\", role = \"account\", jwt_exp = 5, credentials = {key:?}"),
            format!("gcp-{WEB}"),
        ),
        ("azure", azure.clone(), "azure-of-web-1".into()),
        ("azure", format!("{azure}, authenticate_from_environment = true"), "azure-of-shared".into()),
    ]
    .into_iter()
    .enumerate()
    {
        let (folder, address) =
            (server.cluster.folder.path().join(format!("agent-{number}")), server.cluster.active().address());
        let config = format!(
            "vault {{ address = {address:?} }}\nauto_auth {{\n method {method:?} {{ config = {{ {config} }} }}\n \
             sink \"file\" {{ config = {{ path = \"token\" }} }}\n}}"
        );
        let _agent = Agent::start_with(&folder, &config, &variables);
        let token = poll_until("the agent has a token", 30, || std::fs::read_to_string(folder.join("token")).ok());
        assert_eq!(server.display_name(&token), expected);
    }
}

#[test]
fn roles_and_tokens_of_a_vault_work_after_an_import() {
    let example = Example::load("vault-cloud-logins");
    let (mut cluster, report) = example.take_over("");
    // Each Vault 2 has this mount.
    let left_out = findings(&report, "left_out");
    assert!(left_out.is_empty(), "{left_out:?}");
    example.assert_old_answers(cluster.active(), 15);

    let (google, azure) = (google_services::start(), azure_services::start());
    start_with_variables(&mut cluster, &azure);
    cluster.unseal_all();
    write(&cluster, "auth/github/config", json!({ "base_url": github::start().url }));
    write(&cluster, "auth/gcp/config", google.config());
    let post = |path: &str, token: &str, body: Value| cluster.active().http("POST", path, token, &body);
    for name in ["github", "account", "machine"] {
        post("auth/token/renew-self", example.token(name), json!({})).ok();
    }
    let entity = |token: &str| cluster.active().get("auth/token/lookup-self", token).ok()["data"]["entity_id"].take();
    let of_account = google.sign_as_web(&claims_of_account("account"));
    for (name, kind, body) in [
        ("github", "github", json!({ "token": "of-ann" })),
        ("account", "gcp", json!({ "role": "account", "jwt": of_account })),
        ("machine", "gcp", json!({ "role": "machine", "jwt": google.sign_as_google(&claims_of_instance("machine")) })),
    ] {
        assert_eq!(
            post(&format!("auth/{kind}/login"), "", body).ok()["auth"]["entity_id"],
            entity(example.token(name))
        );
    }
    let place = json!({ "subscription_id": "sub-1", "resource_group_name": "shop", "vm_name": "web-1" });
    let login = with(place, json!({ "role": "web", "jwt": azure.sign(&claims_of(MACHINE)) }));
    assert_eq!(post("auth/azure/login", "", login.clone()).ok()["auth"]["token_policies"], json!(["default", "web"]));
    assert_eq!(post("auth/azure/login", "", with(login, json!({ "role": "pool" }))).status, 400);
}
