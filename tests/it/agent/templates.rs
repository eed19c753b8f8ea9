//! `holdfast agent` writes secrets into files and environment variables.

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::{Arc, Mutex};

use serde_json::json;

use crate::support::agent::{Agent, create_approle};
use crate::support::cloud::serve;
use crate::support::ports::Ports;
use crate::support::{Cluster, assert_contains_all, poll_until};

const RULES: &str = "path \"secret/*\" { capabilities = [\"read\", \"list\"] }\n\
                     path \"pki/issue/web\" { capabilities = [\"update\"] }";

/// Returns a configuration with these stanzas for an agent in `folder`.
fn config(cluster: &Cluster, folder: &Path, stanzas: &str) -> String {
    let method = create_approle(cluster, folder, RULES);
    let address = cluster.active().address();
    format!(
        "vault {{ address = \"{address}\" }}\nauto_auth {{ {method} }}\n\
         template_config {{ static_secret_render_interval = \"1s\" }}\n{stanzas}"
    )
}

fn put(cluster: &Cluster, user: &str, password: &str) {
    let data = json!({ "data": { "user": user, "password": password } });
    cluster.active().http("POST", "secret/data/app", &cluster.root, &data).ok();
}

#[track_caller]
fn wait_for(path: &Path, text: &str) {
    poll_until(&format!("{} holds {text:?}", path.display()), 20, || {
        std::fs::read_to_string(path).ok().filter(|found| found == text)
    });
}

#[test]
fn a_file_follows_its_secret() {
    let cluster = Cluster::start_ready(1);
    put(&cluster, "app", "one");
    let folder = cluster.folder.path().join("agent");
    std::fs::create_dir_all(&folder).expect("a folder");
    // The template was saved by an editor of Windows.
    let source = "\u{feff}{{ with secret \"secret/data/app\" -}}\r\nuser={{ .Data.data.user }}\r\n{{- end }}\r\n";
    std::fs::write(folder.join("app.ctmpl"), source).expect("a file");
    let config = config(
        &cluster,
        &folder,
        "template {\n source = \"app.ctmpl\"\n destination = \"made/deeper/app.conf\"\n perms = \"0640\"\n backup = true\n \
         exec { command = [\"sh\", \"-c\", \"cat made/deeper/app.conf >> seen\"] }\n}\n\
         template {\n contents = \"{{ with secret \\\"secret/app\\\" }}{{ .Data.data.password }}{{ end }}\"\n \
         destination = \"password\"\n command = \"echo ran >> runs\"\n}",
    );
    let mut agent = Agent::start(&folder, &config);
    let made = folder.join("made/deeper/app.conf");
    wait_for(&folder.join("seen"), "\u{feff}user=app\r\n");
    wait_for(&folder.join("runs"), "ran\n");
    assert_eq!(std::fs::read_to_string(folder.join("password")).expect("a file"), "one");
    assert_eq!(std::fs::metadata(&made).expect("a file").permissions().mode() & 0o777, 0o640);

    // The agent writes only the template whose text changed, and runs only its command.
    put(&cluster, "app", "two");
    wait_for(&folder.join("runs"), "ran\nran\n");
    assert_eq!(std::fs::read_to_string(folder.join("password")).expect("a file"), "two");
    put(&cluster, "other", "two");
    wait_for(&folder.join("seen"), "\u{feff}user=app\r\n\u{feff}user=other\r\n");
    assert_eq!(std::fs::read_to_string(made.with_extension("conf.bak")).expect("a backup"), "\u{feff}user=app\r\n");
    assert_eq!(std::fs::read_to_string(folder.join("runs")).expect("a file"), "ran\nran\n");

    std::fs::remove_file(folder.join("password")).expect("a file");
    wait_for(&folder.join("password"), "two");
    std::fs::write(folder.join("password"), "edited").expect("a file");
    wait_for(&folder.join("password"), "two");

    assert_eq!(agent.terminate(), Some(0));
    let log = agent.log();
    assert!(!log.contains("two") && !log.contains("user="), "the log shows a secret:\n{log}");
}

#[test]
fn a_program_gets_its_variables_and_is_restarted_after_a_change() {
    let cluster = Cluster::start_ready(1);
    put(&cluster, "app", "one");
    let folder = cluster.folder.path().join("agent");
    let template = |name: &str, field: &str| {
        format!(
            "env_template \"{name}\" {{\n contents = \"{{{{ with secret \\\"secret/data/app\\\" }}}}{{{{ .Data.data.{field} }}}}{{{{ end }}}}\"\n}}\n"
        )
    };
    let program =
        "trap 'exit 7' USR1; echo $APP_USER:$APP_PASSWORD >> seen; while [ ! -e stop ]; do sleep 0.05; done; exit 5";
    let stanzas = format!(
        "{}{}exec {{\n command = [\"sh\", \"-c\", \"{program}\"]\n restart_stop_signal = \"SIGUSR1\"\n}}",
        template("APP_USER", "user"),
        template("APP_PASSWORD", "password"),
    );
    let config = config(&cluster, &folder, &stanzas);
    let mut agent = Agent::start(&folder, &config);
    wait_for(&folder.join("seen"), "app:one\n");
    // Two secrets change at the same time, and the program restarts once.
    put(&cluster, "other", "two");
    wait_for(&folder.join("seen"), "app:one\nother:two\n");
    std::fs::write(folder.join("stop"), "").expect("a file");
    assert_eq!(agent.wait_for_exit(), Some(5), "the code of the program");
}

#[test]
fn a_certificate_outlives_the_agent() {
    let cluster = Cluster::start_ready(1);
    let post = |path: &str, body| cluster.active().http("POST", path, &cluster.root, &body).ok();
    post("sys/mounts/pki", json!({ "type": "pki" }));
    post("pki/root/generate/internal", json!({ "common_name": "root", "ttl": "700h" }));
    post("pki/roles/web", json!({ "allow_any_name": true, "max_ttl": "72h" }));
    let folder = cluster.folder.path().join("agent");
    let template = "template {\n contents = \"{{ with pkiCert \\\"pki/issue/web\\\" \\\"common_name=a.example\\\" }}\
                    {{ .Data.Key }}{{ .Data.Cert }}{{ .Data.CA }}{{ end }}\"\n destination = \"web.pem\"\n}\n\
                    exit_after_auth = true";
    let config = config(&cluster, &folder, template);
    let made = || {
        assert_eq!(Agent::start(&folder, &config).wait_for_exit(), Some(0));
        std::fs::read_to_string(folder.join("web.pem")).expect("a file")
    };
    let first = made();
    assert_eq!((first.matches("BEGIN CERTIFICATE").count(), first.matches("PRIVATE KEY").count()), (2, 2), "{first}");
    assert_eq!(made(), first, "a valid certificate is kept");
    std::fs::remove_file(folder.join("web.pem")).expect("a file");
    assert_ne!(made(), first);
}

#[test]
fn a_restart_keeps_a_certificate_only_for_the_same_request_and_with_its_ca() {
    let cluster = Cluster::start_ready(1);
    let post = |path: &str, body| cluster.active().http("POST", path, &cluster.root, &body).ok();
    for mount in ["pki", "other"] {
        post(&format!("sys/mounts/{mount}"), json!({ "type": "pki" }));
        post(
            &format!("{mount}/root/generate/internal"),
            json!({ "common_name": "root", "ttl": "700h", "key_type": "ec" }),
        );
        post(&format!("{mount}/roles/web"), json!({ "allow_any_name": true, "max_ttl": "72h", "key_type": "ec" }));
    }
    let folder = cluster.folder.path().join("agent");
    let render = |requests: &[(&str, &str)]| {
        let part = |(mount, more): &(&str, &str)| {
            let request = format!(r#"pkiCert "{mount}/issue/web" "common_name=a.example" "{more}""#);
            format!(
                r#"{{{{ with {request} }}}}{{{{ .Key }}}}{{{{ .Cert }}}}{{{{ .CA | writeToFile "ca" "" "" "0644" }}}}{{{{ end }}}}"#
            )
        };
        let stanza = stanza("web.pem", &requests.iter().map(part).collect::<String>());
        let config = config_for_root(&cluster, &folder, &format!("{stanza}exit_after_auth = true"));
        assert_eq!(Agent::start(&folder, &config).wait_for_exit(), Some(0));
        ["web.pem", "ca"].map(|name| std::fs::read_to_string(folder.join(name)).expect("a file"))
    };
    let first = render(&[("pki", "ttl=24h")]);
    assert!(first[1].contains("BEGIN CERTIFICATE"));
    assert_eq!(render(&[("pki", "ttl=24h")]), first);
    let renamed = render(&[("pki", "alt_names=b.example")]);
    assert_ne!(renamed[0], first[0]);
    assert_ne!(render(&[("other", "alt_names=b.example")])[0], renamed[0]);
    for _ in 0..2 {
        let blocks = pem::parse_many(&render(&[("pki", ""), ("other", "")])[0]).expect("PEM");
        assert_ne!(blocks[1], blocks[3], "each mount has its own certificate");
    }
}

#[test]
fn files_are_as_private_as_the_umask_and_the_settings_say() {
    let cluster = Cluster::start_ready(1);
    let folder = cluster.folder.path().join("agent");
    let modes = |umask: &str, variables: &[(&str, &str)], stanzas: &str, files: &[&str]| {
        let config = config_for_root(&cluster, &folder, &format!("{stanzas}\nexit_after_auth = true"));
        assert_eq!(Agent::start_with_umask(&folder, &config, variables, umask).wait_for_exit(), Some(0));
        let mode = |name: &&str| std::fs::metadata(folder.join(name)).expect("a file").mode() & 0o777;
        files.iter().map(mode).collect::<Vec<_>>()
    };
    assert_eq!(modes("022", &[], &stanza("a/out", "x"), &["a", "a/out"]), [0o755, 0o640]);
    assert_eq!(modes("077", &[], &stanza("b/c/out", "x"), &["b", "b/c", "b/c/out"]), [0o700, 0o700, 0o600]);
    assert_eq!(modes("022", &[("HOLDFAST_TEMPLATE_PERMS", "0644")], &stanza("pod", "x"), &["pod"]), [0o644]);
    let key = "-----BEGIN EC PRIVATE KEY-----";
    assert_eq!(modes("022", &[], &stanza("private", key), &["private"]), [0o600]);
    for mode in [0o644, 0o600] {
        let contents = format!(r#"{{{{ "x" | writeToFile "key" "" "" "{mode:04o}" }}}}"#);
        let stanza = stanza("same", &contents).replacen('\n', &format!("\n perms = \"{mode:04o}\"\n"), 1);
        assert_eq!(modes("022", &[], &stanza, &["same", "key"]), [mode; 2], "the texts are unchanged");
    }
}

#[test]
fn a_template_keeps_its_bytes_its_command_gets_its_own_environment_and_an_absent_key_keeps_the_file() {
    let cluster = Cluster::start_ready(1);
    put(&cluster, "app", "one");
    let folder = cluster.folder.path().join("agent");
    let stanzas = "template_config { exit_on_retry_failure = true }\nexit_after_auth = true\n\
         template {\n source = \"source\"\n destination = \"out\"\n exec {\n command = \"env > seen\"\n \
         env {\n denylist = [\"CLOUD_*\"]\n custom = [\"OWN=a=b\"]\n }\n }\n}";
    let config = config_for_root(&cluster, &folder, stanzas);
    let render = |key: &str| {
        let action = format!("={{{{ (secret \"secret/app\").Data.data.{key} }}}}");
        std::fs::write(folder.join("source"), [b"caf\xe9", action.as_bytes()].concat()).expect("a file");
        let code = Agent::start_with(&folder, &config, &[("CLOUD_KEY", "x"), ("OTHER", "y")]).wait_for_exit();
        (code, std::fs::read(folder.join("out")).expect("a file"))
    };
    assert_eq!(render("password"), (Some(0), b"caf\xe9=one".to_vec()));
    let seen = std::fs::read_to_string(folder.join("seen")).expect("a file");
    assert!(seen.contains("OWN=a=b") && seen.contains("OTHER=y") && !seen.contains("CLOUD_KEY"), "{seen}");
    assert_eq!(render("passwort"), (Some(1), b"caf\xe9=one".to_vec()));
}

/// The test's own server creates leases that end soon.
#[test]
fn a_lease_is_renewed_and_then_replaced() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut ports = Ports::reserve();
    let port = ports.next();
    let seen = Arc::new(Mutex::new(Vec::new()));
    let asked = Arc::clone(&seen);
    serve(port, move |request| {
        let mut seen = asked.lock().expect("a list");
        let count = |part: &str| seen.iter().filter(|line: &&String| line.contains(part)).count();
        let (renewals, credentials) = (count("leases/renew"), count("db/creds/app"));
        let answer = match request.line.as_str() {
            "GET /v1/auth/token/lookup-self" => (200, json!({ "data": { "id": "t", "ttl": 0, "renewable": false } })),
            "GET /v1/db/creds/app" => {
                let number = credentials + 1;
                let data = json!({ "username": format!("user-{number}") });
                let lease = format!("db/creds/app/{number}");
                (200, json!({ "lease_id": lease, "lease_duration": 2, "renewable": true, "data": data }))
            }
            // At the second renewal, the lease has already ended.
            "PUT /v1/sys/leases/renew" if renewals == 0 => {
                assert_eq!(request.json(), json!({ "lease_id": "db/creds/app/1" }));
                (200, json!({ "lease_id": "db/creds/app/1", "lease_duration": 2, "renewable": true }))
            }
            "PUT /v1/sys/leases/renew" => (400, json!({ "errors": ["lease not found"] })),
            _ => return (404, json!({ "errors": [] })),
        };
        seen.push(request.line.clone());
        answer
    });
    std::fs::write(folder.path().join("token"), "t").expect("a file");
    let config = format!(
        "vault {{ address = \"http://127.0.0.1:{port}\" }}\n\
         auto_auth {{\n method \"token_file\" {{\n config = {{ token_file_path = \"token\" }}\n }}\n}}\n\
         template {{\n contents = \"{{{{ with secret \\\"db/creds/app\\\" }}}}{{{{ .Data.username }}}}{{{{ end }}}}\"\n \
         destination = \"user\"\n}}"
    );
    let _agent = Agent::start(folder.path(), &config);
    wait_for(&folder.path().join("user"), "user-1");
    wait_for(&folder.path().join("user"), "user-2");
    let seen = seen.lock().expect("a list");
    assert_eq!(seen.iter().filter(|line| line.contains("leases/renew")).count(), 2, "{seen:?}");
}

/// One secret's engine hangs, one command never ends, and the server is not ready at first.
#[test]
fn slow_secrets_and_commands_do_not_delay_other_templates() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut ports = Ports::reserve();
    let port = ports.next();
    let gate = Arc::new(Mutex::new(0));
    let (held, asked) = (gate.lock().expect("a gate"), Arc::clone(&gate));
    let refused = Mutex::new(0);
    serve(port, move |request| match request.line.as_str() {
        "GET /v1/auth/token/lookup-self" => (200, json!({ "data": { "id": "t", "ttl": 0, "renewable": false } })),
        "GET /v1/db/creds/slow" => {
            drop(asked.lock());
            (200, json!({ "data": { "username": "slow" } }))
        }
        "GET /v1/kv/quick" => (200, json!({ "data": { "username": "quick" } })),
        "GET /v1/sys/internal/ui/mounts/secret" => {
            let mut refused = refused.lock().expect("a number");
            *refused += 1;
            match *refused {
                1 => (503, json!({ "errors": ["not ready"] })),
                _ => (200, json!({ "data": { "path": "secret/", "type": "kv", "options": { "version": "2" } } })),
            }
        }
        "GET /v1/secret/metadata?list=true" => (200, json!({ "data": { "keys": ["b", "a"] } })),
        _ => (404, json!({ "errors": [] })),
    });
    std::fs::write(folder.path().join("token"), "t").expect("a file");
    // A file keeps its owner, if this test may change the owner.
    let list = folder.path().join("list");
    std::fs::write(&list, "old").expect("a file");
    let is_given = std::os::unix::fs::chown(&list, Some(1234), Some(1235)).is_ok();
    let template = |name: &str, contents: &str, more: &str| {
        let contents = contents.replace('"', "\\\"");
        format!("template {{\n destination = \"{name}\"\n contents = \"{contents}\"\n {more}\n}}\n")
    };
    let config = [
        format!("vault {{\n address = \"http://127.0.0.1:{port}\"\n}}\n"),
        "auto_auth {\n method \"token_file\" {\n config = { token_file_path = \"token\" }\n }\n}\n".to_string(),
        template("first", "{{ env \"HOME\" }}", "command = \"echo > began; sleep 1000\""),
        template("slow", "{{ with secret \"db/creds/slow\" }}{{ .Data.username }}{{ end }}", ""),
        template("quick", "{{ with secret \"kv/quick\" }}{{ .Data.username }}{{ end }}", ""),
        template("list", "{{ range secrets \"secret/\" }}{{ . }},{{ end }}", "command = \"true\""),
    ];
    let mut agent = Agent::start(folder.path(), &config.concat());
    wait_for(&folder.path().join("began"), "\n");
    wait_for(&folder.path().join("quick"), "quick");
    poll_until("the list is written", 20, || std::fs::read_to_string(&list).ok().filter(|text| text != "old"));
    assert_eq!(std::fs::read_to_string(&list).expect("a file"), "a,b,", "the agent wrote no empty list first");
    let owner = std::fs::metadata(&list).expect("a file");
    assert!(!is_given || (owner.uid(), owner.gid()) == (1234, 1235), "{} {}", owner.uid(), owner.gid());
    assert!(!folder.path().join("slow").exists());
    drop(held);
    wait_for(&folder.path().join("slow"), "slow");
    assert_eq!(agent.terminate(), Some(0));
    assert!(!agent.log().contains("some of its tasks are still running"), "the command was ended with the agent");
}

#[test]
fn a_failing_template_ends_the_agent_if_configured() {
    let cluster = Cluster::start_ready(1);
    put(&cluster, "app", "hidden");
    let folder = cluster.folder.path().join("agent");
    let config = config(&cluster, &folder, "").replace("\"1s\"", "\"1s\"\n exit_on_retry_failure = true");
    let secret = |field: &str| {
        format!("contents = \"{{{{ with secret \\\"secret/app\\\" }}}}{{{{ .Data.data.{field} }}}}{{{{ end }}}}\"")
    };
    for (template, message) in [
        (secret("passwort"), "there is no key \"passwort\""),
        ("contents = \"\\n{{ nope }}\"".to_string(), "(contents):2: there is no function \"nope\""),
        ("source = \"missing.ctmpl\"".to_string(), "missing.ctmpl: "),
        (secret("password") + "\n command = \"exit 3\"", "\"exit 3\" ended with code 3"),
    ] {
        let stanza = format!("template {{\n destination = \"made\"\n error_on_missing_key = true\n {template}\n}}");
        let mut agent = Agent::start(&folder, &format!("{config}\n{stanza}"));
        assert_eq!(agent.wait_for_exit(), Some(1), "{template}");
        assert_contains_all(&agent.log(), &[message]);
        assert!(!agent.log().contains("hidden"), "the log shows a secret");
    }
}

/// Returns a stanza that writes the file `name`.
fn stanza(name: &str, contents: &str) -> String {
    format!("template {{\n destination = \"{name}\"\n contents = {}\n}}\n", json!(contents))
}

/// Returns a configuration for an agent that has the root token.
fn config_for_root(cluster: &Cluster, folder: &Path, stanzas: &str) -> String {
    std::fs::create_dir_all(folder).expect("a folder");
    std::fs::write(folder.join("token"), &cluster.root).expect("a file");
    format!(
        "vault {{\n address = \"{}\"\n}}\n\
         auto_auth {{\n method \"token_file\" {{\n config = {{ token_file_path = \"token\" }}\n }}\n}}\n{stanzas}",
        cluster.active().address()
    )
}

/// The agent reads other secrets without a lease every five minutes, which this test does not wait for.
#[test]
fn secrets_that_end_without_a_lease_are_replaced() {
    let cluster = Cluster::start_ready(1);
    let post = |path: &str, body| cluster.active().http("POST", path, &cluster.root, &body).ok();
    post("sys/auth/approle", json!({ "type": "approle" }));
    post("auth/approle/role/app", json!({ "secret_id_ttl": "2s" }));
    post("sys/mounts/totp", json!({ "type": "totp" }));
    post("totp/keys/app", json!({ "generate": true, "issuer": "a", "account_name": "b", "period": 2 }));
    post("sys/mounts/ssh", json!({ "type": "ssh" }));
    let key = post("ssh/config/ca", json!({ "key_type": "ed25519" }))["data"]["public_key"].clone();
    let role = json!({ "key_type": "ca", "allow_user_certificates": true, "allowed_users": "*", "default_user": "ann", "ttl": 2 });
    post("ssh/roles/app", role);
    let sign = format!(r#"secret "ssh/sign/app" (print "public_key=" {key})"#);
    let templates = [
        ("secret-id", r#"{{ (secret "auth/approle/role/app/secret-id" "").Data.secret_id }}"#.to_string()),
        ("code", r#"{{ (secret "totp/code/app").Data.code }}"#.to_string()),
        ("certificate", format!("{{{{ ({sign}).Data.signed_key }}}}")),
    ];
    let folder = cluster.folder.path().join("agent");
    let stanzas = templates.each_ref().map(|(name, contents)| stanza(name, contents)).concat();
    let _agent = Agent::start(&folder, &config_for_root(&cluster, &folder, &stanzas));
    for (name, _) in templates {
        let read = || std::fs::read_to_string(folder.join(name)).ok();
        let first = poll_until(&format!("{name} is written"), 20, read);
        poll_until(&format!("{name} is replaced"), 20, || read().filter(|text| *text != first));
    }
}

#[test]
fn templates_for_vaults_agent_work_unchanged() {
    let cluster = Cluster::start_ready(1);
    let post = |path: &str, body| cluster.active().http("POST", path, &cluster.root, &body).ok();
    put(&cluster, "app", "one");
    post("secret/data/metadata", json!({ "data": { "user": "odd" } }));
    post("secret/data/data/inner", json!({ "data": { "user": "odd" } }));
    post("sys/mounts/pki", json!({ "type": "pki" }));
    post("pki/root/generate/internal", json!({ "common_name": "root", "ttl": "700h", "key_type": "ec" }));
    post("pki/roles/web", json!({ "allow_any_name": true, "max_ttl": "72h", "key_type": "ec" }));
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name.push(rcgen::DnType::CommonName, "a.example");
    let csr = params.serialize_request(&rcgen::KeyPair::generate().expect("a key")).and_then(|csr| csr.pem());
    let sign = format!(r#"pkiCert "pki/sign/web" "common_name=a.example" `csr={}`"#, csr.expect("a request"));
    let signed = format!("{{{{ with {sign} }}}}{{{{ sprig_trunc 27 .Cert }}}}[{{{{ .Key }}}}]{{{{ end }}}}");
    let cases = [
        (r#"{{ (secret "secret/subkeys/app").Data.subkeys }}"#, "map[password:<nil> user:<nil>]"),
        (r#"{{ (secret "secret/metadata").Data.data.user }}"#, "odd"),
        (r#"{{ secrets "secret/data" }}"#, "[inner]"),
        (r#"{{ (secret "secret/app?version=%31").Data.metadata.version }}"#, "1"),
        (r#"{{ with secret "sys/policies/acl/empty" "policy=#" }}an answer{{ else }}none{{ end }}"#, "none"),
        (&signed, "-----BEGIN CERTIFICATE-----[]"),
        (r#"{{ (secret "secret/app").Data | sprig_dig "data" "password" "" | sprig_htpasswd "a" | len }}"#, "62"),
        (r#"{{ sockaddr "GetAllInterfaces | include \"address\" \"^127.0.0.1$\" | attr \"address\"" }}"#, "127.0.0.1"),
        (r#"{{ plugin "echo" " a " "" "b" }}"#, "a b"),
        // The agent would never finish if each attempt sent another random value.
        (r#"{{ (secret "secret/random" (print "n=" (sprig_randInt 0 1000000000))).Data.version }}"#, "1"),
    ];
    let folder = cluster.folder.path().join("agent");
    let stanzas: Vec<String> = cases.iter().enumerate().map(|(at, case)| stanza(&at.to_string(), case.0)).collect();
    let config = config_for_root(&cluster, &folder, &format!("{}exit_after_auth = true", stanzas.concat()));
    assert_eq!(Agent::start(&folder, &config).wait_for_exit(), Some(0));
    for (at, (contents, wanted)) in cases.into_iter().enumerate() {
        assert_eq!(std::fs::read_to_string(folder.join(at.to_string())).expect("a file"), wanted, "{contents}");
    }
}

#[test]
fn an_error_that_is_not_fatal_leaves_the_agent_running() {
    let cluster = Cluster::start_ready(1);
    put(&cluster, "app", "one");
    let folder = cluster.folder.path().join("agent");
    let number = stanza("number", r#"{{ (secret "secret/app").Data.data.password | parseInt }}"#);
    let stanzas = number.replace("\n}", "\n error_fatal = false\n}");
    let config = config(&cluster, &folder, &stanzas).replace("\"1s\"", "\"1s\"\n exit_on_retry_failure = true");
    let agent = Agent::start(&folder, &config);
    poll_until("the error is logged", 20, || agent.log().contains("expected a whole number").then_some(()));
    put(&cluster, "app", "2");
    wait_for(&folder.join("number"), "2");
}

#[test]
fn the_output_of_a_program_goes_to_files() {
    let cluster = Cluster::start_ready(1);
    let folder = cluster.folder.path().join("agent");
    let stanzas = "env_template \"A\" {\n contents = \"a\"\n}\n\
                   exec {\n command = [\"echo $A; echo b >&2; exit 4\"]\n child_process_stdout = \"the output\"\n \
                   child_process_stderr = \"errors\"\n}";
    let config = config_for_root(&cluster, &folder, stanzas);
    std::fs::write(folder.join("errors"), "earlier\n").expect("a file");
    assert_eq!(Agent::start(&folder, &config).wait_for_exit(), Some(4));
    let written = ["the output", "errors"].map(|name| std::fs::read_to_string(folder.join(name)).expect("a file"));
    assert_eq!(written, ["a\n", "earlier\nb\n"]);
}
