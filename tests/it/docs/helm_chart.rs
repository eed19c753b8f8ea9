//! The Helm chart, as `helm template` renders it.

use std::path::Path;
use std::process::Command;

use crate::support::root;
use crate::support::{assert_contains_all, find_program};

/// Returns the objects of the chart with these settings.
fn rendered(helm: &Path, settings: &[&str]) -> String {
    let set = settings.iter().flat_map(|setting| ["--set", setting]);
    let done = Command::new(helm).args(["template", "vault"]).arg(root().join("deploy/helm")).args(set).output();
    let done = done.expect("it runs");
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).expect("text")
}

#[test]
fn the_settings_of_the_chart_replace_its_defaults() {
    let Some(helm) = find_program("helm") else { return };
    let usual = rendered(&helm, &[]);
    assert_contains_all(
        &usual,
        &["vault-access: \"true\"", "port: 5432", "requiredDuringSchedulingIgnoredDuringExecution"],
    );

    let closed = rendered(&helm, &["networkPolicy.egressPorts=[]", "networkPolicy.clients.team=a"]);
    let policy = closed.split("\n---\n").find(|object| object.contains("kind: NetworkPolicy")).expect("a policy");
    assert_contains_all(policy, &["team: a", "port: 53", "port: 8201"]);
    // A rule without ports would allow all of them.
    assert!(!policy.contains("vault-access") && !policy.contains("Other services"), "{policy}");

    let together = rendered(&helm, &["separateMachines=preferred"]);
    assert_contains_all(&together, &["preferredDuringSchedulingIgnoredDuringExecution"]);
    assert!(!together.contains("requiredDuringSchedulingIgnoredDuringExecution"));
    let own = rendered(&helm, &["affinity.nodeAffinity.own=rule"]);
    assert!(own.contains("own: rule") && !own.contains("podAntiAffinity"), "{own}");

    let watched =
        rendered(&helm, &["monitoring.scrape=true", "monitoring.alerts=true", "monitoring.labels.release=kps"]);
    for kind in ["kind: ServiceMonitor", "kind: PrometheusRule"] {
        let object = watched.split("\n---\n").find(|object| object.contains(kind)).expect("an object");
        assert_contains_all(object, &["release: kps"]);
    }
}
