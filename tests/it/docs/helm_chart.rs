//! The Helm chart, as Helm renders and installs it.

use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::backup::copies::{move_data_aside, save_snapshot};
use crate::support::cluster::STATIC_SEAL;
use crate::support::discovery::{Directory, Provider};
use crate::support::kubernetes::KubernetesApi;
use crate::support::tls::TestCa;
use crate::support::{Cluster, ExtraConfig, assert_contains_all, find_program, poll_until, root};

/// Returns the objects of the chart with these settings.
fn rendered(helm: &Path, settings: &[&str]) -> String {
    let set = settings.iter().flat_map(|setting| ["--set", setting]);
    let done = Command::new(helm)
        .args(["template", "vault", "--namespace=vault"])
        .arg(root().join("deploy/helm"))
        .args(set)
        .output();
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

    let outside = rendered(&helm, &["service.type=LoadBalancer", "networkPolicy.clientRanges={192.0.2.0/24}"]);
    assert_contains_all(&outside, &["ipBlock: { cidr: \"192.0.2.0/24\" }"]);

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

#[test]
fn the_cluster_initializes_itself_only_with_an_auto_unseal() {
    let Some(helm) = find_program("helm") else { return };
    let kms = "config=seal \"awskms\" {}";
    for (settings, initializes) in [
        (&[][..], false),
        (&["config=# seal \"awskms\" {}"], false),
        (&["config=seal \"shamir\" {}"], false),
        (&["config=seal \"awskms\" { disabled = \"true\" }"], false),
        (&["config=seal \"awskms\" {}\nseal \"transit\" { disabled = true }"], true),
        (&[kms, "initialize.enabled=false"], false),
        (&[kms, "serviceAccount.reviewsTokens=false"], false),
        (&[kms], true),
        (&["initialize.enabled=true"], true),
    ] {
        let objects = rendered(&helm, settings);
        let found = ["initialize \"chart\"", "name: vault-admin"].map(|part| objects.contains(part));
        assert_eq!(found, [initializes; 2], "{settings:?}");
    }
}

#[test]
fn the_notes_warn_of_unknown_values_and_of_swap() {
    let Some(helm) = find_program("helm") else { return };
    let warnings = |settings: &str| -> Vec<String> {
        let mut install = Command::new(&helm);
        install.args(["install", "vault", "--dry-run=client", "--set", settings]).arg(root().join("deploy/helm"));
        let done = install.env("KUBECONFIG", "/dev/null").output().expect("it runs");
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        let notes = String::from_utf8_lossy(&done.stdout);
        notes.lines().filter_map(|line| Some(line.strip_prefix("WARNING: ")?.to_string())).collect()
    };
    assert_eq!(
        warnings("replicas=5,podLabels.a=b,global.a=b,resources.limits.cpu=2,resources.limits.memory=1Gi"),
        [""; 0]
    );
    assert_eq!(
        warnings("replica=7,server.ha.enabled=true,data.sise=1Gi"),
        ["data.sise", "replica", "server"].map(|name| format!("the chart has no value {name}, and ignores it."))
    );
    for settings in ["resources.requests.memory=1Gi", "resources.limits=null"] {
        assert_contains_all(&warnings(settings).concat(), &["swap"]);
    }
}

/// Kubernetes lets a container swap if it requests less memory than its limit.
#[test]
fn no_container_may_swap() {
    let Some(helm) = find_program("helm") else { return };
    let manifest = |name| std::fs::read_to_string(root().join("deploy/kubernetes").join(name)).expect("a file");
    let amounts = regex::Regex::new(r"memory: (\w+)").expect("a pattern");
    for objects in [rendered(&helm, &[]), manifest("statefulset.yaml"), manifest("backup.yaml")] {
        let containers: Vec<&str> = objects.split("resources:\n").skip(1).collect();
        assert!(!containers.is_empty());
        for container in containers {
            let found: Vec<_> = amounts.captures_iter(container).map(|amount| amount[1].to_string()).collect();
            assert!(container.contains("limits:") && found.iter().all(|amount| *amount == found[0]), "{container}");
        }
    }
}

/// Runs the first command of the chart's page that has this word.
fn run_from_page(api: &KubernetesApi, helm: &Path, word: &str) -> Result<String, String> {
    let page = std::fs::read_to_string(root().join("deploy/kubernetes/README.md")).expect("the page");
    let line = page.lines().filter_map(|line| line.strip_prefix("    helm ")).find(|line| line.contains(word));
    let chart = root().join("deploy/helm").display().to_string();
    let words = line.expect(word).split(' ').map(|word| if word == "deploy/helm" { chart.as_str() } else { word });
    api.try_helm(helm, &words.collect::<Vec<_>>())
}

#[test]
fn the_chart_installs_and_grows_as_its_page_says() {
    let Some(helm) = find_program("helm") else { return };
    let tokio = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    let Some(api) = tokio.block_on(KubernetesApi::start()) else { return };
    run_from_page(&api, &helm, "install").expect("an installation");
    assert_contains_all(&run_from_page(&api, &helm, "data.size").expect_err("a refusal"), &["Forbidden"]);

    // No controller runs that would finish a deletion with `--cascade=orphan`.
    let path = "/apis/apps/v1/namespaces/vault/statefulsets/vault";
    tokio.block_on(api.ask(http::Method::DELETE, path, &json!({})));
    run_from_page(&api, &helm, "data.size").expect("an upgrade");
    let set = tokio.block_on(api.ask(http::Method::GET, path, &json!({})));
    assert_eq!(set["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"], "20Gi");
}

#[test]
fn an_upgrade_that_would_lose_the_quorum_is_refused() {
    let Some(helm) = find_program("helm") else { return };
    let tokio = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    let Some(api) = tokio.block_on(KubernetesApi::start()) else { return };
    tokio.block_on(api.create("/api/v1/namespaces", json!({ "metadata": { "name": "vault" } })));
    let chart = root().join("deploy/helm").display().to_string();
    api.run_helm(&helm, &["install", "vault", &chart, "--namespace=vault"]);
    // No controller runs, so the test creates the pods and sets their states.
    let pods = "/api/v1/namespaces/vault/pods";
    for number in 0..3 {
        let spec = json!({ "serviceAccountName": "vault", "containers": [{ "name": "vault", "image": "holdfast" }] });
        tokio.block_on(api.create(pods, json!({ "metadata": { "name": format!("vault-{number}") }, "spec": spec })));
    }
    for (ready, strategy, refusal) in [
        ([true, true, true], "RollingUpdate", None),
        ([false, true, true], "RollingUpdate", Some("not ready: vault-0.")),
        ([true, false, true], "RollingUpdate", Some("not ready: vault-1.")),
        ([true, false, true], "OnDelete", None),
        ([true, true, false], "RollingUpdate", None),
        ([false, false, true], "RollingUpdate", None),
    ] {
        for (number, is_ready) in ready.into_iter().enumerate() {
            let (name, status) = (format!("vault-{number}"), if is_ready { "True" } else { "False" });
            let pod = json!({ "metadata": { "name": name }, "status": { "conditions": [{ "type": "Ready", "status": status }] } });
            tokio.block_on(api.ask(http::Method::PUT, &format!("{pods}/{name}/status"), &pod));
        }
        let setting = format!("--set=image.tag=next,updateStrategy={strategy}");
        match (api.try_helm(&helm, &["upgrade", "vault", &chart, "--namespace=vault", &setting]), refusal) {
            (Ok(_), None) => {}
            (Err(errors), Some(words)) => assert_contains_all(&errors, &[words, "lose the quorum"]),
            (result, _) => panic!("{ready:?} {strategy}: {result:?}"),
        }
    }
}

/// Only the paths, names and addresses of a pod are replaced.
#[test]
fn the_configuration_of_the_chart_gives_a_cluster_with_an_administrator_and_backups() {
    let Some(helm) = find_program("helm") else { return };
    let tokio = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    let Some(api) = tokio.block_on(KubernetesApi::start()) else { return };
    let labels = json!({ "pod-security.kubernetes.io/warn": "restricted" });
    tokio.block_on(api.create("/api/v1/namespaces", json!({ "metadata": { "name": "vault", "labels": labels } })));
    let objects = rendered(&helm, &[&format!("config={STATIC_SEAL}")]);
    let collections = [
        ("StatefulSet", "statefulsets"),
        ("CronJob", "cronjobs"),
        ("Job", "jobs"),
        ("NetworkPolicy", "networkpolicies"),
    ];
    for (kind, collection) in collections {
        let text = objects.split("\n---\n").find(|text| text.contains(&format!("\nkind: {kind}\n"))).expect(kind);
        let version = text.lines().find_map(|line| line.strip_prefix("apiVersion: ")).expect("a version");
        tokio.block_on(api.validate(&format!("/apis/{version}/namespaces/vault/{collection}"), text));
    }
    let (chart, seal) = (root().join("deploy/helm").display().to_string(), format!("--set=config={STATIC_SEAL}"));
    api.run_helm(&helm, &["install", "vault", &chart, "--namespace=vault", &seal]);
    api.run_helm(&helm, &["upgrade", "vault", &chart, "--namespace=vault", &seal, "--set=image.tag=next"]);
    let [reviewer, admin, other, backup] = tokio.block_on(async {
        let token = async |account: &str, audiences: &[&str]| api.token("vault", account, audiences).await;
        [
            token("vault", &[]).await,
            token("vault-admin", &["vault"]).await,
            token("vault", &["vault"]).await,
            token("vault-backup", &["vault"]).await,
        ]
    });
    let (_, file) = objects.split_once("vault.hcl: |\n").expect("a configuration");
    let file = file.split("\n---\n").next().unwrap_or_default();

    let prepared = Directory::prepare(Provider::Dns, 3, &ExtraConfig::default());
    let (mut cluster, directory) = prepared.expect("DNS needs no program");
    let tls = cluster.folder.path().join("tls");
    // The names that `deploy/kubernetes/README.md` asks for.
    let hosts = ["vault", "vault.vault.svc", "*.vault-internal", "localhost", "127.0.0.1"];
    TestCa::new("test CA").write_files_for(&tls, "vault", &hosts);
    let logs = tempfile::tempdir().expect("a folder");
    directory.publish_all();
    for (number, node) in cluster.nodes.iter_mut().enumerate() {
        let usual = std::fs::read_to_string(node.config_path()).expect("a file");
        let search = usual.split('"').find(|text| text.starts_with("provider=dns")).expect("a search");
        let (ip, port) = (Directory::address(number), directory.port);
        let login = format!("{:?}, kubernetes_ca_cert = {:?}, token_reviewer_jwt = {reviewer:?}", api.url(), api.ca);
        let mut text = file.to_string();
        for (from, to) in [
            ("provider=dns name=vault-internal\"", format!("{search}\"\nauto_join_port = {port}")),
            ("vault-0.vault-internal:8200", format!("{}:{port}", Directory::address(0))),
            ("vault-1.vault-internal:8200", format!("{}:{port}", Directory::address(1))),
            ("vault-2.vault-internal:8200", format!("{}:{port}", Directory::address(2))),
            ("/vault/data", node.data_dir().display().to_string()),
            ("/vault/tls/tls.", format!("{}/vault.", tls.display())),
            ("/vault/tls/ca.crt", format!("{}/ca.crt", tls.display())),
            ("/vault/logs/audit.log", logs.path().join(format!("{number}.log")).display().to_string()),
            ("[::]:8200", format!("{ip}:{port}")),
            ("[::]:8201", format!("{ip}:{}", port + 1)),
            ("service_registration \"kubernetes\" {}", String::new()),
            ("\"https://kubernetes.default.svc\"", login),
        ] {
            assert!(text.contains(from), "{from} is not in:\n{file}");
            text = text.replace(from, &to);
        }
        // The client of the tests speaks no TLS.
        let addresses =
            format!("address = \"127.0.0.1:{}\" cluster_address = \"127.0.0.1:{}\"", node.api, node.cluster);
        let text = format!("{text}\nlistener \"tcp\" {{ {addresses} tls_disable = true }}\n");
        std::fs::write(node.config_path(), text).expect("a file");
        node.environment = vec![
            ("VAULT_RAFT_NODE_ID".into(), node.name.clone()),
            ("VAULT_API_ADDR".into(), format!("https://{ip}:{port}")),
            ("VAULT_CLUSTER_ADDR".into(), format!("https://{ip}:{}", port + 1)),
        ];
        node.start();
    }

    let log_in =
        |jwt: &str| cluster.active().http("POST", "auth/kubernetes/login", "", &json!({ "role": "admin", "jwt": jwt }));
    let token = poll_until("the administrator logs in", 60, || {
        Some(log_in(&admin).json()["auth"]["client_token"].as_str()?.to_string())
    });
    assert_eq!(log_in(&other).status, 403);
    cluster.root = token;
    cluster.wait_for_voters(3);
    let devices = cluster.active().get("sys/audit", &cluster.root).ok();
    assert_eq!(devices["data"]["chart/"]["options"]["rotate_bytes"], "671088640");
    let rights = cluster.active().http("POST", "sys/capabilities-self", &cluster.root, &json!({ "path": "secret/" }));
    assert_contains_all(&rights.text(), &["scan", "recover", "sudo"]);

    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("token"), backup).expect("a file");
    assert_contains_all(&run_backup_job(&objects, folder.path(), &cluster, ""), &["sys/policy"]);

    // All volumes are lost, and the operator sets `restore`.
    cluster.active().http("POST", "sys/policies/acl/kept", &cluster.root, &json!({ "policy": "# kept" })).ok();
    let objects = rendered(&helm, &[&format!("restore={}", save_snapshot(&cluster).display())]);
    let flag = objects.split('"').find(|text| text.starts_with("-restore=")).expect("an argument");
    cluster.nodes.iter_mut().for_each(move_data_aside);
    for node in &mut cluster.nodes {
        node.spawn(&[&format!("-config={}", node.config_path().display()), flag]);
    }
    for node in &cluster.nodes {
        poll_until("the restored policy", 60, || {
            (node.get("sys/policies/acl/kept", &cluster.root).status == 200).then_some(())
        });
    }
    cluster.wait_for_voters(3);
}

/// Runs the script of the CronJob with `folder` as its volumes. Returns its output.
fn run_backup_job(objects: &str, folder: &Path, cluster: &Cluster, token: &str) -> String {
    let (_, script) = objects.split_once("- -euc\n").and_then(|(_, rest)| rest.split_once("- |\n")).expect("a script");
    let script =
        script.split(" env:\n").next().unwrap_or_default().replace("/backup", ".").replace("/vault/login", ".");
    let done = Command::new("sh")
        .args(["-euc", &format!("vault() {{ \"$0\" \"$@\"; }}\n{script}"), env!("CARGO_BIN_EXE_holdfast")])
        .current_dir(folder)
        .env("HOME", folder)
        .env("VAULT_ADDR", cluster.active().address())
        .env("VAULT_TOKEN", token)
        .output()
        .expect("it runs");
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).expect("text")
}

#[test]
fn the_backup_job_deletes_only_its_snapshots_of_this_cluster() {
    let Some(helm) = find_program("helm") else { return };
    let (cluster, lost) = (Cluster::start_ready(1), Cluster::start_ready(1));
    let manifest = std::fs::read_to_string(root().join("deploy/kubernetes/backup.yaml")).expect("a file");
    for objects in [rendered(&helm, &[]), manifest] {
        let folder = tempfile::tempdir().expect("a folder");
        let old = [
            ("vault-20200101-000000.snap", &lost),
            ("vault-20200102-000000.snap", &cluster),
            ("by-hand.snap", &cluster),
        ];
        let paths = old.map(|(name, source)| {
            let path = folder.path().join(name);
            assert_eq!(source.run_own_cli(0, &format!("operator raft snapshot save {}", path.display())).0, Some(0));
            std::fs::File::open(&path).and_then(|file| file.set_modified(std::time::UNIX_EPOCH)).expect("a file");
            path
        });
        let output = run_backup_job(&objects, folder.path(), &cluster, &cluster.root);
        assert_eq!(paths.map(|path| path.exists()), [true, false, true]);
        assert_eq!(std::fs::read_dir(folder.path()).expect("a folder").count(), 3);
        assert_contains_all(&output, &["keeping ./vault-20200101-000000.snap"]);
    }
}

#[test]
fn the_values_or_the_cluster_choose_the_user() {
    let Some(helm) = find_program("helm") else { return };
    assert_contains_all(&rendered(&helm, &[]), &["runAsUser: 100\n", "fsGroup: 1000\n"]);
    assert_contains_all(&rendered(&helm, &["uid=1000730000", "gid=0"]), &["runAsUser: 1000730000\n", "fsGroup: 0\n"]);
    let objects = rendered(&helm, &["uid=auto", "gid=auto"]);
    assert!(["runAsUser:", "runAsGroup:", "fsGroup:"].iter().all(|key| !objects.contains(key)), "{objects}");
}

#[test]
fn each_server_has_one_home() {
    let Some(helm) = find_program("helm") else { return };
    for settings in [&[][..], &["volumeMounts[0].mountPath=/home/vault"]] {
        assert_eq!(rendered(&helm, settings).matches("mountPath: /home/vault").count(), 1, "{settings:?}");
    }
}

#[test]
fn the_audit_log_fits_its_volume() {
    let Some(helm) = find_program("helm") else { return };
    for (size, bytes) in [("1.5Gi", 96 << 20), ("800M", 50_000_000), ("1600000000", 100_000_000)] {
        let objects = rendered(&helm, &["initialize.enabled=true", &format!("logs.size={size}")]);
        assert_contains_all(&objects, &[&format!("rotate_bytes     = \"{bytes}\"")]);
    }
}

#[test]
fn the_seal_can_get_its_identity_and_files() {
    let Some(helm) = find_program("helm") else { return };
    let label = "podLabels.azure\\.workload\\.identity/use=true";
    assert_contains_all(
        &rendered(&helm, &[label, "volumes[0].name=hsm", "volumeMounts[0].mountPath=/hsm"]),
        &["azure.workload.identity/use: \"true\"", "- name: hsm", "- mountPath: /hsm", "port: 80,", "port: 988,"],
    );
    for closed in ["networkPolicy.cloudIdentity=false", "networkPolicy.egressPorts=[]"] {
        assert!(!rendered(&helm, &[closed]).contains("ipBlock"), "{closed}");
    }
}
