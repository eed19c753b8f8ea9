//! Each source of credentials serves the seal, snapshots, the server's questions to IAM, and the client's login.

use serde_json::json;
use sha1::{Digest, Sha1};

use super::mock_services::secret_of;
use super::{KEY, KEYS, MACHINE, Machine, WEB_IDENTITY, WEB_TOKEN};
use crate::support::{assert_contains_all, poll_until};

const CONTAINER: [(&str, &str); 2] = [
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://localhost:{port}/container"),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "container-token"),
];

const PROFILES: (&str, &str) = (
    ".aws/credentials",
    "[default]\naws_access_key_id = AKIA-default\naws_secret_access_key = secret-of-AKIA-default\n\
     [base]\naws_access_key_id = AKIA-base\naws_secret_access_key = secret-of-AKIA-base\n",
);

const SSO: (&str, &str) = (
    ".aws/config",
    "[default]\nsso_session = work\nsso_account_id = 1\nsso_role_name = admin\n\
     [sso-session work]\nsso_region = eu-west-2\nsso_start_url = https://work.awsapps.com/start\n",
);

/// Returns name and content of the file that `aws sso login` leaves behind.
fn sso_login(expiry: &str) -> (String, String) {
    let name = format!(".aws/sso/cache/{}.json", hex::encode(Sha1::digest("work")));
    (name, json!({ "accessToken": "sso-token", "expiresAt": expiry }).to_string())
}

/// Checks that everything works, and that this access key has signed all requests to KMS, S3 and IAM. The log has the
/// level at which libraries print the most.
#[track_caller]
fn all_work_as(key: &str, variables: &[(&str, &str)], files: &[(&str, &str)]) {
    let common = [("AWS_REGION", "eu-west-1"), ("VAULT_LOG_LEVEL", "trace")];
    let mut machine = Machine::open(KEY, &[&common, variables].concat(), files);
    machine.restart();
    assert_eq!(machine.snapshot("eu-west-1", &json!({})), "");
    machine.allow("aws", key, &json!({ "iam_server_id_header_value": "vault.test" }));
    machine.logs_in(&["header_value=vault.test"]);
    for service in ["kms", "s3", "iam"] {
        assert_eq!(machine.aws.seen(service, |signed| &signed.key), [key], "{service}");
    }
    // The search for secrets needs the whole log.
    machine.cluster.nodes[0].terminate();
    let log = machine.node().log();
    // Debug lines of libraries appear only at the level trace.
    assert_contains_all(&log, &["[DEBUG] openraft", "using these AWS credentials", key]);
    let secrets = ["secret-of-", "token-of-", "sso-token", "container-token", "machine-token"].map(String::from);
    let plaintexts = machine.aws.state().plaintexts.clone();
    for secret in secrets.iter().chain(&plaintexts) {
        assert!(!log.contains(secret), "the log contains {secret}");
    }
}

#[test]
fn keys_of_the_environment_come_first() {
    all_work_as("AKIA-env", &[&KEYS[..], &WEB_IDENTITY, &CONTAINER, &MACHINE].concat(), &[PROFILES, WEB_TOKEN]);
}

#[test]
fn a_named_profile_comes_before_a_web_identity() {
    all_work_as("AKIA-base", &[&WEB_IDENTITY[..], &[("AWS_PROFILE", "base")]].concat(), &[PROFILES, WEB_TOKEN]);
}

#[test]
fn a_web_identity_comes_before_the_default_profile() {
    all_work_as("ASIA-web", &[&WEB_IDENTITY[..], &CONTAINER].concat(), &[PROFILES, WEB_TOKEN]);
}

#[test]
fn a_profile_with_sso_comes_before_the_container() {
    let (name, text) = sso_login("2099-01-01T00:00:00Z");
    all_work_as("ASIA-sso", &CONTAINER, &[SSO, (&name, &text)]);
}

#[test]
fn a_profile_assumes_a_role() {
    let config = "[profile app]\nrole_arn = arn:aws:iam::1:role/app\nsource_profile = base\n";
    all_work_as("ASIA-role-of-AKIA-base", &[("AWS_PROFILE", "app")], &[PROFILES, (".aws/config", config)]);
}

#[test]
fn a_profile_runs_a_process() {
    let keys = json!({ "Version": 1, "AccessKeyId": "AKIA-process", "SecretAccessKey": secret_of("AKIA-process") });
    let files = [(".aws/config", "[default]\ncredential_process = cat keys.json\n"), ("keys.json", &keys.to_string())];
    all_work_as("AKIA-process", &[], &files);
}

#[test]
fn the_container_comes_before_the_machine() {
    all_work_as("ASIA-container", &[CONTAINER, MACHINE].concat(), &[]);
}

#[test]
fn the_machine_comes_last_and_empty_variables_do_not_count() {
    let empty =
        ["AWS_PROFILE", "AWS_ACCESS_KEY_ID", "AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_CREDENTIALS_FULL_URI"];
    let files = [(".aws/config", "[default]\noutput = json\n")];
    all_work_as("ASIA-machine", &[&MACHINE[..], &empty.map(|name| (name, ""))].concat(), &files);
}

/// These stanzas worked with the releases.
#[test]
fn the_stanza_names_its_credentials() {
    let other = "[app]\naws_access_key_id = AKIA-app\naws_secret_access_key = secret-of-AKIA-app\n";
    for (key, lines) in [
        (
            "ASIA-own",
            "access_key = \"ASIA-own\"\nsecret_key = \"secret-of-ASIA-own\"\nsession_token = \"token-of-ASIA-own\"",
        ),
        ("AKIA-app", "shared_creds_filename = \"other\"\nshared_creds_profile = \"app\""),
        ("ASIA-web", "role_arn = \"arn:aws:iam::1:role/web\"\nweb_identity_token_file = \"web-token\""),
    ] {
        let machine = Machine::open(&format!("{KEY}\n{lines}"), &[], &[PROFILES, WEB_TOKEN, ("other", other)]);
        assert_eq!(machine.aws.seen("kms", |signed| &signed.key), [key]);
    }
}

#[test]
fn the_role_of_the_stanza_is_assumed() {
    for (role, variables, key, assumed) in [
        ("kms", &WEB_IDENTITY[..], "ASIA-web", Some("kms")),
        ("kms", &MACHINE, "ASIA-role-of-ASIA-machine", Some("kms")),
        ("kms", &CONTAINER, "ASIA-role-of-ASIA-container", Some("kms")),
        ("forbidden", &MACHINE, "ASIA-machine", None),
        ("kms", &KEYS, "AKIA-env", None),
    ] {
        let arn = |role: &str| format!("arn:aws:iam::1:role/{role}");
        let machine = Machine::open(&format!("{KEY}\nrole_arn = \"{}\"", arn(role)), variables, &[WEB_TOKEN]);
        assert_eq!(machine.aws.seen("kms", |signed| &signed.key), [key], "{role}");
        assert_eq!(machine.aws.state().roles, assumed.map(arn).into_iter().collect(), "{role} {key}");
        let log = machine.node().wait_for_log(&["vault is unsealed"]);
        assert_eq!(log.contains("role_arn is not used"), assumed != Some(role), "{role} {key}");
    }
}

#[test]
fn the_ca_bundle_of_the_environment_or_the_profile_is_trusted() {
    let variables = [&WEB_IDENTITY[..], &[("SSL_CERT_FILE", "/dev/null")]].concat();
    all_work_as("ASIA-web", &[&variables[..], &[("AWS_CA_BUNDLE", "aws-ca.pem")]].concat(), &[WEB_TOKEN]);
    all_work_as("ASIA-web", &variables, &[WEB_TOKEN, (".aws/config", "[default]\nca_bundle = aws-ca.pem\n")]);
    // The releases ignored the variable.
    let machine = Machine::open(KEY, &[KEYS[0], KEYS[1], ("AWS_CA_BUNDLE", "missing.pem")], &[]);
    machine.node().wait_for_log(&["could not read the CA bundle", "missing.pem"]);
}

#[test]
fn a_throttled_call_does_not_fail_an_init() {
    let machine = Machine::start(KEY, &KEYS, &[]);
    machine.aws.state().throttled = 2;
    machine.init().ok();
    assert_eq!(machine.aws.state().throttled, 0);
}

#[test]
fn a_role_may_have_a_process_as_its_source() {
    let keys = json!({ "Version": 1, "AccessKeyId": "AKIA-process", "SecretAccessKey": secret_of("AKIA-process") });
    let role = "[default]\nrole_arn = arn:aws:iam::1:role/app\n";
    for source in ["source_profile = base\n[profile base]", "source_profile = default"] {
        let config = format!("{role}{source}\ncredential_process = cat keys.json\n");
        let machine = Machine::open(KEY, &[], &[(".aws/config", &config), ("keys.json", &keys.to_string())]);
        assert_eq!(machine.aws.seen("kms", |signed| &signed.key), ["ASIA-role-of-AKIA-process"], "{source}");
    }
}

#[test]
fn diagnose_names_each_file_that_would_keep_the_node_sealed() {
    let keys = "[profile app]\naws_access_key_id = AKIA-app\naws_secret_access_key = secret-of-AKIA-app\n";
    let profile = [("AWS_PROFILE", "app")];
    for (file, text, variables) in [
        (".aws/credentials", keys, &profile[..]),
        (".aws/credentials", &format!("  {keys}"), &profile),
        (
            "agent-token",
            "container-token\n",
            &[CONTAINER[0], ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "agent-token")],
        ),
    ] {
        let machine = Machine::start(KEY, variables, &[(file, text)]);
        let node = machine.node();
        let mut command = std::process::Command::new(crate::support::tested_program());
        command.env_clear().envs(crate::support::NO_METADATA).env("HOME", &node.folder).current_dir(&node.folder);
        command.envs(node.environment.iter().map(|(name, value)| (name, value)));
        let done = command.args(["operator", "diagnose", "-config"]).arg(node.config_path()).output().expect("it runs");
        let output = String::from_utf8_lossy(&done.stdout);
        let line = output.lines().find(|line| line.starts_with("[ failure ] seal")).unwrap_or_default();
        assert!(line.contains(file) && !line.contains("secret-of") && !line.contains("container-token"), "{output}");
    }
}

#[test]
fn an_unusable_default_profile_does_not_hide_other_credentials() {
    let broken = (".aws/config", "[default]\nmistake\n");
    for file in [SSO, broken] {
        let machine = Machine::open(KEY, &MACHINE, &[file]);
        assert_eq!(machine.aws.seen("kms", |signed| &signed.key), ["ASIA-machine"]);
    }
}

#[test]
fn credentials_are_replaced_before_they_expire_and_last_while_their_source_is_down() {
    let mut machine = Machine::open(&format!("{KEY}\nhealth_check_interval = \"1s\""), &CONTAINER, &[]);
    machine.aws.state().short_lived = Some("ASIA-first".into());
    machine.restart();
    let signs = |key: &str| {
        machine.aws.state().signed.clear();
        // More calls than a check makes that had already begun.
        poll_until(key, 60, || {
            (machine.aws.state().signed.iter().filter(|signed| signed.key == key).count() > 2).then_some(())
        });
    };
    machine.aws.state().short_lived = Some("ASIA-second".into());
    signs("ASIA-second");
    machine.aws.state().is_container_down = true;
    signs("ASIA-second");
}

#[test]
fn unusable_credentials_are_explained() {
    let (name, expired) = sso_login("2020-01-01T00:00:00Z");
    let process = (".aws/config", "[default]\ncredential_process = echo marked >&2; exit 3\n");
    let typo = [&MACHINE[..], &[("AWS_PROFILE", "typo")]].concat();
    for (variables, files, said) in [
        (&[][..], &[][..], &["no AWS credentials"][..]),
        (&[KEYS[0], ("AWS_SECRET_ACCESS_KEY", "marked")], &[], &["the secret key is wrong"]),
        (&typo, &[PROFILES], &["there is no AWS profile", "typo"]),
        (
            &typo,
            &[(".aws/config", "[profile typo]\nrole_arn = arn\nsource_profile = gone\n")],
            &["`gone` was not defined"],
        ),
        (&[], &[SSO, (&name, &expired)], &["the AWS profile", "SSO token has expired"]),
        (&[], &[process], &["the AWS profile", "exit status: 3"]),
        (&[], &[(".aws/config", "[default]\nmarked\n")], &[".aws/config", "line 2"]),
        (&WEB_IDENTITY, &[("web-token", "marked")], &["web identity in web-token", "InvalidIdentityToken"]),
    ] {
        let machine = Machine::start(KEY, variables, files);
        let refused = machine.init().text();
        assert_contains_all(&refused, said);
        assert!(!refused.contains("marked") && !machine.node().log().contains("marked"), "{refused}");
    }
}
