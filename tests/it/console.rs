//! The console in a real browser, as a user sees it.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use crate::engines::database::Postgres;
use crate::support::bucket::MockBucket;
use crate::support::cloud::Moto;
use crate::support::cluster::STATIC_SEAL;
use crate::support::ports::Ports;
use crate::support::programs::lacks;
use crate::support::{Cluster, ExtraConfig, Node, poll_until, root};

/// Works with KV secrets, signs in, follows a change of the leader, seals and unseals. axe-core checks the accessibility
/// of each page.
#[test]
fn a_user_can_use_the_console() {
    run("tests/console.mjs", "-dev-three-node", &[]);
}

/// Errors of users and servers, ended tokens and edits of others lose no data in the console.
#[test]
fn mistakes_lose_nothing() {
    run("tests/mistakes.mjs", "-dev-three-node", &[]);
}

#[test]
fn no_save_overwrites_an_unseen_change() {
    run("tests/colleagues.mjs", "-dev", &[]);
}

/// `HOLDFAST_CONSOLE_SAMPLE=0/1` takes all pages.
#[test]
fn each_button_works_and_each_form_notices_a_second_editor() {
    let sample = std::env::var("HOLDFAST_CONSOLE_SAMPLE").unwrap_or("0/5".into());
    run("tests/buttons.mjs", "-dev", &[("SAMPLE", sample)]);
}

#[test]
fn no_page_hides_an_outage() {
    let Some(mut person) = browser("tests/outage.mjs") else { return };
    let cluster = Cluster::start_ready_with(3, &ExtraConfig { top: "ui = true".into(), ..ExtraConfig::default() });
    let order = [0, 1, 2].map(|offset| &cluster.nodes[(cluster.active_index() + offset) % 3]);
    person.env("NODES", order.map(|node| node.pid().to_string()).join(" ")).env("VAULT_TOKEN", &cluster.root);
    let output = person.env("VAULT_ADDR", order[2].address()).output().expect("node");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn input_is_never_lost_silently() {
    run("tests/input.mjs", "-dev", &[]);
}

#[test]
fn only_permitted_actions_are_offered() {
    run("tests/permissions.mjs", "-dev", &[]);
}

#[test]
fn pages_name_objects_and_consequences() {
    run("tests/clarity.mjs", "-dev", &[]);
}

#[test]
fn a_user_recovers_a_secret() {
    run("tests/history.mjs", "-dev", &[]);
}

#[test]
fn a_user_switches_between_namespaces() {
    run("tests/namespaces.mjs", "-dev", &[]);
}

#[test]
fn rows_become_pages() {
    run("tests/engines.mjs", "-dev", &[]);
}

#[test]
fn each_login_type_is_set_up() {
    run("tests/logins.mjs", "-dev", &[]);
}

#[test]
fn a_user_gets_and_revokes_aws_keys() {
    needs!("moto_server");
    let (folder, mut ports) = (tempfile::tempdir().expect("a folder"), Ports::reserve());
    let moto = Moto::start(ports.next(), folder.path());
    moto.create_iam_user("app");
    run("tests/aws.mjs", "-dev", &[("AWS_CONNECTION", moto.create_engine_user("engine").to_string())]);
}

#[test]
fn a_user_sets_up_engines_with_accounts() {
    needs!("slapd");
    let directory = crate::logins::openldap::Directory::start();
    run("tests/accounts.mjs", "-dev", &[("LDAP_URL", directory.url())]);
}

#[test]
fn a_new_user_needs_only_the_browser() {
    needs!("postgresql");
    let database = Postgres::start();
    run("tests/tour.mjs", "-dev", &[("DATABASE_PORT", database.port.to_string())]);
}

#[test]
fn a_user_creates_a_cluster() {
    let Some(mut person) = browser("tests/initialize.mjs") else { return };
    let cluster = Cluster::start(1, &ExtraConfig { top: "ui = true".into(), ..ExtraConfig::default() });
    let output = person.env("VAULT_ADDR", cluster.nodes[0].address()).output().expect("node");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn three_people_approve_and_an_auditor_gets_answers() {
    run("tests/governance.mjs", "-dev", &[]);
}

#[test]
fn a_node_with_tls_an_auto_seal_a_bucket_and_a_directory_is_operated() {
    needs!("slapd");
    let Some(mut person) = browser("tests/production.mjs") else { return };
    let mut cluster =
        Cluster::prepare(1, &ExtraConfig { top: format!("ui = true\n{STATIC_SEAL}"), ..ExtraConfig::default() });
    let ((port, ca), mut ports) = (cluster.add_tls_listener(), Ports::reserve());
    let (bucket, directory) = (MockBucket::start(ports.next()), crate::logins::openldap::Directory::start());
    let node = &mut cluster.nodes[0];
    node.start();
    person.env("VAULT_ADDR", format!("https://127.0.0.1:{port}")).env("NODE_EXTRA_CA_CERTS", ca);
    person.env("NODE", node.pid().to_string()).env("LDAP_URL", directory.url());
    person.env("SCHEDULE", bucket.schedule("6h", "0").to_string());
    let mut script = person.stdout(Stdio::piped()).spawn().expect("node");
    for line in BufReader::new(script.stdout.take().expect("a pipe")).lines().map_while(Result::ok) {
        if line == "the outage was seen" {
            node.wait_for_exit(30);
            node.start();
        }
    }
    assert!(script.wait().expect("its end").success(), "{}", node.log());
    assert!(!bucket.names("", ".snap").is_empty());
}

/// Returns the command that runs a script of `console/` in a browser, or `None` if its programs are missing.
pub fn browser(script: &str) -> Option<Command> {
    if lacks(&["chromium", "node", "playwright-core"]) {
        return None;
    }
    let mut person = Command::new("node");
    person.arg(script).current_dir(root().join("console"));
    Some(person)
}

/// Runs a script of `console/` with a development server, which the flag `mode` starts.
fn run(script: &str, mode: &str, variables: &[(&str, String)]) {
    let Some(mut person) = browser(script) else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let mut ports = Ports::reserve();
    let mut dev = Node::new("dev", folder.path().join("dev"), ports.next(), ports.next());
    let address = format!("-dev-listen-address=127.0.0.1:{}", dev.api);
    dev.spawn(&[mode, "-dev-root-token-id=root", &address]);
    poll_until("it is ready", 30, || dev.log().contains("Root Token").then_some(()));
    let log = dev.log();
    let share = log.lines().find_map(|line| line.strip_prefix("Unseal Key: ")).expect("a share");
    person.env("UNSEAL_KEY", share).envs(variables.iter().cloned());
    let output = person.env("VAULT_ADDR", format!("http://127.0.0.1:{}", dev.api)).output().expect("node");
    assert!(output.status.success(), "{}\n{}", String::from_utf8_lossy(&output.stderr), dev.log());
}
