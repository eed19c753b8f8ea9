//! Namespaces through the stock clients, our own commands and the agent.

use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::migrate::servers::{DevServer, Values};
use crate::support::agent::Agent;
use crate::support::{NO_METADATA, assert_contains_all, bao, find_program, root};

#[test]
fn the_client_of_vault_gets_the_expected_answers() {
    if let Some(vault) = find_program("vault") {
        ask_all_cases(&vault);
    }
}

#[test]
fn the_client_of_openbao_gets_the_expected_answers() {
    needs!("bao");
    ask_all_cases(bao::binary());
}

fn ask_all_cases(client: &Path) {
    needs!("python3");
    let (server, home) = (DevServer::holdfast(), tempfile::tempdir().expect("a folder"));
    let mut command = Command::new(crate::support::programs::find("python3").expect("Python"));
    command.env_clear().envs(NO_METADATA).env("PATH", "/usr/bin:/bin").env("HOME", home.path());
    command.env("VAULT_ADDR", server.address()).env("VAULT_TOKEN", "root");
    let output = command.arg(root().join("tests/peer/namespaces.py")).arg(client).output().expect("Python starts");
    let (report, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "\n{report}{errors}");
}

#[test]
fn our_commands_manage_namespaces() {
    let server = DevServer::holdfast();
    let client = server.client();
    let printed = |line: &str| client.run(line).expect_success().to_string();
    assert_contains_all(client.run("namespace list").expect_failure(2), &["No namespaces found"]);
    assert_eq!(printed("namespace create -field=path -custom-metadata=k=v -custom-metadata=l=w a"), "a/");
    assert_eq!(printed("namespace create -field=path -ns=a x"), "a/x/");
    printed("namespace create a");
    printed("namespace patch -custom-metadata=n=1 -remove-custom-metadata=k a");
    assert_eq!(
        client.run("namespace lookup -format=json a").json()["data"]["custom_metadata"],
        json!({ "l": "w", "n": "1" })
    );
    assert_eq!(client.run("namespace list -format=json").json(), json!(["a/"]));
    assert_eq!(client.run("namespace scan -format=json").json(), json!(["a/", "a/x/"]));

    printed("secrets enable -ns=a/x -path=kv kv-v2");
    printed("kv put -ns=a/x kv/app password=first");
    for place in ["-ns=a/x kv/app", "-ns=a x/kv/app", "a/x/kv/app", "-ns=a -mount=x/kv app"] {
        assert_eq!(printed(&format!("kv get -field=password {place}")), "first");
    }

    let key = printed("namespace lock -field=unlock_key a/x");
    assert_contains_all(client.run("secrets list -ns=a/x").expect_failure(2), &["Namespace: a/x/", "Code: 503"]);
    client.run("namespace unlock -unlock-key=wrong a/x").expect_failure(2);
    printed(&format!("namespace unlock -unlock-key={key} -ns=a/x"));

    for (command, name) in [("create", "a/x"), ("delete", "../mounts/secret"), ("delete", ""), ("lock", "")] {
        client.run_args(&["namespace", command, "-ns=a", name], "").expect_failure(1);
    }
    client.run("namespace delete a").expect_failure(2);
    client.run("namespace delete -ns=a a/x").expect_failure(2);
    assert_contains_all(client.run("namespace delete a/x").expect_failure(2), &["to the namespace a/"]);
    assert_eq!(printed("namespace delete -ns=a x"), "Success! Namespace deleted at: x/\n");
    assert_eq!(printed("namespace delete -ns=a x"), "");
    assert_contains_all(client.run("namespace lookup -ns=a x").expect_failure(2), &["Namespace not found"]);
}

#[test]
fn a_terminal_asks_before_a_mount_moves_into_the_root() {
    needs!("script");
    let server = DevServer::holdfast();
    let client = server.client();
    for line in ["namespace create a", "namespace create b", "secrets enable -ns=a kv", "secrets enable -ns=a totp"] {
        client.run(line).expect_success();
    }
    let on_terminal = |paths: &str, answer: &str| {
        let command = format!("'{}' secrets move {paths}", env!("CARGO_BIN_EXE_holdfast"));
        let output =
            client.clone().with_program(Path::new("script")).run_args(&["-qec", &command, "/dev/null"], answer);
        (output.code, output.stdout.contains("Type yes"))
    };
    assert_eq!(on_terminal("a/kv biling/kv", "no\n"), (1, true));
    assert_eq!(on_terminal("a/kv b/kv", ""), (0, false));
    assert_eq!(on_terminal("b/kv biling/kv", "yes\n"), (0, true));
    let piped = client.run("secrets move a/totp biling/totp");
    assert!(
        piped.code == 0 && piped.stderr.contains("root namespace") && !piped.stderr.contains("Type yes"),
        "{piped}"
    );
}

#[test]
fn the_agent_logs_in_above_its_secrets() {
    let (server, folder) = (DevServer::holdfast(), tempfile::tempdir().expect("a folder"));
    let requests = r#"
        sys/namespaces/a {}
        a/sys/namespaces/x {}
        a/x/sys/mounts/kv {"type": "kv-v2"}
        a/x/kv/data/app {"data": {"password": "first"}}
        a/sys/policies/acl/app {"policy": "path \"x/kv/*\" { capabilities = [\"read\"] }"}
        a/sys/auth/approle {"type": "approle"}
        a/auth/approle/role/app {"role_id": "app", "token_policies": "app", "bind_secret_id": false, "secret_id_bound_cidrs": "127.0.0.0/8"}"#;
    server.fill(requests, &mut Values::new());
    std::fs::write(folder.path().join("role"), "app").expect("a file");
    let address = server.address();
    for (variable, of_secrets, of_login, path) in [
        (None, "namespace = \"a/x\"", "a", "kv"),
        (None, "", "a", "x/kv"),
        (Some("a"), "namespace = \"b\"", "c", "x/kv"),
    ] {
        let config = format!(
            r#"
            exit_after_auth = true
            vault {{
              address = "{address}"
              {of_secrets}
            }}
            auto_auth {{
              method "approle" {{
                namespace   = "{of_login}"
                exit_on_err = true
                config      = {{ role_id_file_path = "role" }}
              }}
            }}
            template {{
              destination = "password"
              contents    = "{{{{ with secret \"{path}/app\" }}}}{{{{ .Data.data.password }}}}{{{{ end }}}}"
            }}"#
        );
        let variable = variable.map(|value| ("VAULT_NAMESPACE", value));
        let mut agent = Agent::start_with(folder.path(), &config, variable.as_slice());
        assert_eq!(agent.wait_for_exit(), Some(0));
        let rendered = folder.path().join("password");
        assert_eq!(std::fs::read_to_string(&rendered).expect("a file"), "first");
        std::fs::remove_file(rendered).expect("a file");
    }
}

#[test]
fn the_agent_refuses_a_secret_id_that_another_team_has_wrapped() {
    let (server, folder) = (DevServer::holdfast(), tempfile::tempdir().expect("a folder"));
    let (client, address) = (server.client(), server.address());
    // Both teams wrap the same secret id at the same path, as a team would after it has intercepted the token.
    let path = "auth/approle/role/app/custom-secret-id";
    let config = format!(
        r#"
        exit_after_auth = true
        vault {{ address = "{address}" }}
        auto_auth {{
          method "approle" {{
            namespace   = "a"
            exit_on_err = true
            config = {{
              role_id_file_path                = "role"
              secret_id_file_path              = "secret"
              secret_id_response_wrapping_path = "{path}"
            }}
          }}
          sink "file" {{
            config = {{ path = "token" }}
          }}
        }}"#
    );
    std::fs::write(folder.path().join("role"), "app").expect("a file");
    for (team, code) in [("a", 0), ("b", 1)] {
        server.post(&format!("sys/namespaces/{team}"), json!({}));
        server.post(&format!("{team}/sys/auth/approle"), json!({ "type": "approle" }));
        server.post(&format!("{team}/auth/approle/role/app"), json!({ "role_id": "app" }));
        let wrapped = client.run(&format!("write -wrap-ttl=5m -field=wrapping_token {team}/{path} secret_id=same"));
        std::fs::write(folder.path().join("secret"), wrapped.expect_success()).expect("a file");
        let mut agent = Agent::start(folder.path(), &config);
        assert_eq!(agent.wait_for_exit(), Some(code), "{}", agent.log());
        assert_eq!(agent.log().contains("was made in the namespace"), code == 1);
    }
}
