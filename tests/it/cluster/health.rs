//! What the health checks and the tools say about a cluster that has a problem.

use crate::support::cluster::STATIC_SEAL;
use crate::support::{Cluster, ExtraConfig, assert_contains_all, poll_until};

#[test]
fn a_standby_of_a_leader_without_a_quorum_is_unhealthy() {
    let mut cluster = Cluster::start_ready(4);
    let active = cluster.active_index();
    let [last, first_lost, second_lost] = [1, 2, 3].map(|offset| (active + offset) % 4);
    let wait_for_statuses = |cluster: &Cluster, wanted: [u16; 3]| {
        let paths = ["sys/health?standbyok=true", "sys/health/ready", "sys/health/write"];
        poll_until(&format!("the standby answers {wanted:?}"), 30, || {
            (paths.map(|path| cluster.nodes[last].get(path, "").status) == wanted).then_some(())
        });
    };
    cluster.nodes[first_lost].kill();
    cluster.nodes[second_lost].kill();
    wait_for_statuses(&cluster, [474, 503, 503]);
    cluster.nodes[first_lost].start();
    wait_for_statuses(&cluster, [200; 3]);
}

#[test]
fn redact_addresses_hides_the_reason_of_a_failed_check() {
    let hiding = ExtraConfig { listener: "redact_addresses = true".into(), quick: true, ..ExtraConfig::default() };
    let mut cluster = Cluster::start_ready_with(2, &hiding);
    cluster.nodes[1].kill();
    poll_until("the quorum is lost", 30, || (cluster.nodes[0].health() == 474).then_some(()));
    for path in ["sys/health", "sys/health/ready", "sys/health/write"] {
        let text = cluster.nodes[0].get(path, "").text();
        assert!(text.contains(r#""reason":"""#), "{path}: {text}");
    }
}

fn diagnose(cluster: &Cluster, node: usize) -> String {
    let config = cluster.nodes[node].config_path();
    cluster.run_own_cli(node, &format!("operator diagnose -skip=limits,disk,listen -config={}", config.display())).1
}

#[test]
fn debug_and_diagnose_report_a_lost_quorum() {
    let mut cluster = Cluster::start_ready(3);
    let (last, bundle) = (cluster.active_index(), cluster.folder.path().join("bundle"));
    let debug = format!("debug -duration=3s -target=config,log -compress=false -output={}", bundle.display());
    assert_contains_all(&cluster.run_own_cli(last, &debug).1, &["Success!"]);
    // The node logged this before the command.
    assert_contains_all(&std::fs::read_to_string(bundle.join("vault.log")).expect("a log"), &["vault is unsealed"]);
    assert!(!diagnose(&cluster, last).contains("takes no writes"));

    for offset in [1, 2] {
        cluster.nodes[(last + offset) % 3].kill();
    }
    poll_until("the quorum is lost", 30, || (cluster.nodes[last].health() == 474).then_some(()));
    let (code, output) = cluster.run_own_cli(last, &debug);
    assert_eq!(code, Some(2), "{output}");
    assert_contains_all(&output, &["Incomplete!", "Could not collect config", "Could not collect log"]);
    assert_contains_all(&diagnose(&cluster, last), &["the quorum is lost"]);

    let [config, log] = ["with-seal.hcl", "saved.log"].map(|name| cluster.folder.path().join(name));
    let text = std::fs::read_to_string(cluster.nodes[last].config_path()).expect("a file");
    let seal = r#"seal "transit" { address = "http://127.0.0.1:1" token = "hidden" key_name = "k" mount_path = "t" }"#;
    std::fs::write(&config, text + seal).expect("a file");
    std::fs::write(&log, format!("token {}", cluster.root)).expect("a file");
    let (code, output) =
        cluster.run_own_cli(last, &format!("{debug} -config={} -log-file={}", config.display(), log.display()));
    assert_eq!(code, Some(0), "{output}");
    let [config, log] =
        ["config.json", "vault.log"].map(|name| std::fs::read_to_string(bundle.join(name)).expect(name));
    assert!(config.contains("transit") && !config.contains("hidden"), "{config}");
    assert_eq!(log, "token [redacted]");
}

#[test]
fn diagnose_names_the_missing_sources_of_stanzas() {
    let stanza = r#"initialize "setup" {
  request "needed" {
    operation = "update"
    path = { eval_source = "env", eval_type = "string", env_var = "MISSING_PATH", require_present = true }
    data = { password = { eval_source = "file", eval_type = "string", path = "missing-password" } }
  }
  request "unused" {
    when = false
    operation = "update"
    path = { eval_source = "file", eval_type = "string", path = "never-read" }
  }
}"#;
    let cluster = Cluster::prepare(1, &ExtraConfig { top: format!("{STATIC_SEAL}{stanza}"), ..ExtraConfig::default() });
    let report = diagnose(&cluster, 0);
    assert_contains_all(&report, &["MISSING_PATH", "missing-password"]);
    assert!(!report.contains("never-read"), "{report}");
}
