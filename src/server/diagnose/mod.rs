//! `operator diagnose`: checks what a server needs before it starts, and names a remedy for each problem. It changes no
//! existing file.

mod audit;
mod certificate;
mod machine;
mod network;
mod replication;
mod seal;
mod systemd_unit;

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::server::registration::consul::Agent;
use crate::server::self_init::lint::lint_plan;
use crate::server::self_init::sources::find_unreadable_sources;
use holdfast_base::runtime::Runtime;
use holdfast_config::Config;

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The name of the check, one of [`CHECKS`].
    pub check: &'static str,
    pub status: Status,
    /// Names the file, address or value.
    pub message: String,
    /// The remedy; `None` if there is no problem.
    pub remedy: Option<String>,
}

/// Ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// The check did not run.
    Skipped,
    /// No problem.
    Success,
    /// The server starts, but the operator should look at this.
    Warning,
    /// The server does not start, or will soon fail.
    Failure,
}

impl Status {
    pub fn name(self) -> &'static str {
        match self {
            Status::Skipped => "skipped",
            Status::Success => "success",
            Status::Warning => "warning",
            Status::Failure => "failure",
        }
    }
}

/// The names of all checks, in their order; `-skip` accepts them.
pub const CHECKS: [&str; 10] =
    ["config", "limits", "storage", "disk", "audit", "tls", "listen", "peers", "sites", "seal"];

#[derive(Default)]
pub(super) struct Report {
    findings: Vec<Finding>,
}

impl Report {
    fn success(&mut self, check: &'static str, message: impl Into<String>) {
        self.findings.push(Finding { check, status: Status::Success, message: message.into(), remedy: None });
    }

    fn skipped(&mut self, check: &'static str, message: impl Into<String>) {
        self.findings.push(Finding { check, status: Status::Skipped, message: message.into(), remedy: None });
    }

    fn warning(&mut self, check: &'static str, message: impl Into<String>, remedy: impl Into<String>) {
        let remedy = Some(remedy.into());
        self.findings.push(Finding { check, status: Status::Warning, message: message.into(), remedy });
    }

    fn failure(&mut self, check: &'static str, message: impl Into<String>, remedy: impl Into<String>) {
        let remedy = Some(remedy.into());
        self.findings.push(Finding { check, status: Status::Failure, message: message.into(), remedy });
    }
}

/// Runs all checks except those in `skip`, for a server with these configuration files and this environment.
pub async fn diagnose(
    runtime: &Runtime,
    files: &[PathBuf],
    environment: &BTreeMap<String, String>,
    skip: &[String],
) -> Vec<Finding> {
    let mut report = Report::default();
    let Some(config) = check_configuration(runtime, files, environment, &mut report).await else {
        return report.findings;
    };
    if let holdfast_config::initialize::Initialize::Plan(plan) = &config.initialize {
        for message in find_unreadable_sources(runtime, environment, &plan.requests).await {
            report.warning("config", message, "provide it to the server, unless the cluster is already initialized");
        }
        for message in lint_plan(runtime, environment, &plan.requests).await {
            report.warning("config", message, "correct the request: the stanzas run only once, in a new cluster");
        }
    }
    for check in CHECKS.into_iter().skip(1) {
        if skip.iter().any(|name| name == check) {
            report.skipped(check, "skipped");
            continue;
        }
        match check {
            "limits" => machine::check_limits(
                &config,
                systemd_unit::SystemdUnit::find(&runtime.disk, files).await.as_ref(),
                &mut report,
            ),
            "storage" => machine::check_storage(runtime, &config, &mut report).await,
            "disk" => machine::check_disk(runtime, &config, &mut report).await,
            "audit" => audit::check_devices(runtime, &config, &mut report).await,
            "tls" => certificate::check_listeners(runtime, &config, &mut report).await,
            "listen" => network::check_ports(runtime, &config, &mut report).await,
            "peers" => {
                network::check_peers(runtime, &config, environment, &mut report).await;
                check_consul(runtime, &config, &mut report).await;
            }
            "sites" => replication::check_dr_connection(runtime, &config, environment, &mut report).await,
            _ => seal::check_seal_services(runtime, &config, environment, &mut report).await,
        }
    }
    report.findings
}

async fn check_configuration(
    runtime: &Runtime,
    files: &[PathBuf],
    environment: &BTreeMap<String, String>,
    report: &mut Report,
) -> Option<Config> {
    let interfaces = runtime.net.interfaces().unwrap_or_default();
    match holdfast_config::load(&runtime.disk, files, environment, &interfaces).await {
        Ok(config) => {
            report.success("config", "the configuration is valid");
            for warning in &config.warnings {
                report.warning("config", warning, "change the configuration accordingly, unless this is intended");
            }
            for consequence in &config.consequences {
                report.warning("config", consequence, "check whether clients or operators rely on this key");
            }
            if !config.later.is_empty() {
                let message = format!("these keys have no effect in this version: {}", config.later.join(", "));
                report.warning("config", message, "remove them, or do not rely on them");
            }
            Some(config)
        }
        Err(error) => {
            report.failure("config", error.to_string(), "correct this first: all other checks need the configuration");
            None
        }
    }
}

async fn check_consul(runtime: &Runtime, config: &Config, report: &mut Report) {
    let Some(consul) = &config.consul else { return };
    match Agent::new(consul, runtime).probe().await {
        Ok(()) => report.success("peers", format!("the Consul agent at {} answers", consul.address)),
        Err(problem) => report.warning(
            "peers",
            format!("the Consul agent at {} cannot be used: {problem}", consul.address),
            "start the agent, or correct service_registration: until then, Consul's DNS lacks this node",
        ),
    }
}

/// Returns the findings as JSON, with an element for each check.
pub fn to_json(findings: &[Finding]) -> Value {
    let worst = |findings: &mut dyn Iterator<Item = &Finding>| {
        findings.map(|finding| finding.status).max().unwrap_or(Status::Skipped).name()
    };
    let children: Vec<Value> = CHECKS
        .iter()
        .filter(|check| findings.iter().any(|finding| finding.check == **check))
        .map(|check| {
            let own = || findings.iter().filter(|finding| finding.check == *check);
            let found: Vec<Value> = own()
                .map(|finding| {
                    json!({ "status": finding.status.name(), "message": finding.message, "advice": finding.remedy })
                })
                .collect();
            json!({ "name": check, "status": worst(&mut own()), "children": found })
        })
        .collect();
    json!({ "name": "diagnose", "status": worst(&mut findings.iter()), "children": children })
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn run_checks(text: &str, skip: &[&str]) -> Vec<Finding> {
        let runtime = Runtime::real();
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("vault.hcl");
        let text = text.replace("DIR", directory.path().to_str().unwrap());
        runtime.disk.replace(&file, text.into()).await.unwrap();
        runtime.disk.create_dir_all(&directory.path().join("data")).await.unwrap();
        let skip: Vec<String> = skip.iter().map(ToString::to_string).collect();
        diagnose(&runtime, &[file], &BTreeMap::new(), &skip).await
    }

    fn findings_for<'a>(findings: &'a [Finding], check: &str) -> Vec<&'a Finding> {
        findings.iter().filter(|finding| finding.check == check).collect()
    }

    #[test]
    fn file_systems_without_reservation_get_a_warning() {
        let (ext4, xfs, zfs) = (0xef53, 0x5846_5342, 0x2fc1_2fc1);
        let mut report = Report::default();
        for magic in [ext4, xfs, zfs] {
            machine::check_file_system(magic, std::path::Path::new("/data"), &mut report);
        }
        let [finding] = &report.findings[..] else { panic!("{:?}", report.findings) };
        assert!(finding.status == Status::Warning && finding.message.starts_with("/data is on ZFS"), "{finding:?}");
    }

    #[tokio::test]
    async fn each_problem_has_a_remedy() {
        let taken = Runtime::real().net.listen("127.0.0.1:0").await.unwrap();
        let port = taken.local_addr().unwrap().port();
        let findings = run_checks(
            &format!(
                "storage \"raft\" {{ path = \"DIR/data\"\n retry_join {{ leader_api_addr = \"http://127.0.0.1:1\" }} }}\n\
                 listener \"tcp\" {{ address = \"127.0.0.1:{port}\" cluster_address = \"127.0.0.1:0\" tls_disable = true }}\n\
                 disable_mlock = true\n"
            ),
            &["limits"],
        )
        .await;
        assert_eq!(findings_for(&findings, "limits")[0].status, Status::Skipped);
        assert_eq!(findings_for(&findings, "storage")[0].status, Status::Success, "{findings:?}");
        assert!(
            findings_for(&findings, "disk").iter().any(|found| found.message.contains("a synced write takes")),
            "{findings:?}"
        );
        let listen = findings_for(&findings, "listen");
        assert!(listen[0].message.contains(&port.to_string()) && listen[0].status == Status::Warning, "{listen:?}");
        assert_eq!(findings_for(&findings, "peers")[0].status, Status::Warning);
        assert_eq!(findings_for(&findings, "seal")[0].status, Status::Success);
        assert!(findings.iter().all(|finding| finding.status <= Status::Success || finding.remedy.is_some()));
        assert_eq!(to_json(&findings)["status"], "warning");
    }

    #[tokio::test]
    async fn invalid_certificates_are_found() {
        let runtime = Runtime::real();
        let directory = tempfile::tempdir().unwrap();
        let made = holdfast_http::self_signed(&runtime.entropy, &["other.example".to_string()]).unwrap();
        for (name, text) in [("c", made.cert), ("k", made.key)] {
            runtime.disk.replace(&directory.path().join(name), text.into()).await.unwrap();
        }
        let tls = directory.path().display();
        let text = format!(
            "storage \"inmem\" {{}}\napi_addr = \"https://vault.example:8200\"\n\
             listener \"tcp\" {{ address = \"127.0.0.1:0\" tls_cert_file = \"{tls}/c\" tls_key_file = \"{tls}/k\" }}"
        );
        let findings = run_checks(&text, &["limits", "listen"]).await;
        let messages: Vec<&str> =
            findings_for(&findings, "tls").iter().map(|finding| finding.message.as_str()).collect();
        assert!(
            messages.iter().any(|message| message.contains("is for other.example, not vault.example")),
            "{messages:?}"
        );
        let broken = text.replace("/k\"", "/none\"");
        assert!(
            findings_for(&run_checks(&broken, &["limits", "listen"]).await, "tls")
                .iter()
                .any(|found| found.status == Status::Failure)
        );
    }

    #[tokio::test]
    async fn seals_are_checked() {
        let skip = &["limits", "listen"];
        let text = |seal: &str| {
            format!(
                "storage \"inmem\" {{}}\nlistener \"tcp\" {{ address = \"127.0.0.1:0\" tls_disable = true }}\n{seal}"
            )
        };
        // No process listens on this port.
        let away = text(
            "seal \"transit\" { address = \"http://127.0.0.1:1\" token = \"t\" key_name = \"k\" mount_path = \"transit/\" }",
        );
        let findings = run_checks(&away, skip).await;
        let seal = findings_for(&findings, "seal")[0];
        assert_eq!(seal.status, Status::Failure, "{seal:?}");
        assert!(seal.remedy.as_ref().unwrap().contains("can reach the service"), "{seal:?}");
        let key = "0123456789abcdef".repeat(4);
        let well = text(&format!("seal \"static\" {{ current_key_id = \"one\" current_key = \"{key}\" }}"));
        let findings = run_checks(&well, skip).await;
        assert!(
            findings_for(&findings, "seal")[0].message.contains("can encrypt and decrypt with one"),
            "{findings:?}"
        );
    }

    #[tokio::test]
    async fn audit_devices_are_checked() {
        let look = async |devices: &str| {
            let text = format!(
                "storage \"inmem\" {{}}\nlistener \"tcp\" {{ address = \"127.0.0.1:0\" tls_disable = true }}\n{devices}"
            );
            let findings = run_checks(&text, &["limits", "listen"]).await;
            findings_for(&findings, "audit")
                .iter()
                .map(|finding| (finding.status, finding.message.clone()))
                .collect::<Vec<_>>()
        };
        let log = |name: &str, path: &str| {
            format!("audit \"file\" \"{name}\" {{\noptions {{ file_path = \"DIR/{path}\" }}\n}}\n")
        };
        // The server creates this directory. It cannot create one below a file.
        let (good, bad) = (log("good", "logs/new/audit.log"), log("bad", "vault.hcl/audit.log"));
        let findings = look(&format!("{good}{bad}")).await;
        assert_eq!(findings.iter().map(|(status, _)| *status).collect::<Vec<_>>(), [Status::Success, Status::Warning]);
        assert!(
            findings[0].1.contains("can be written") && findings[1].1.contains("cannot be written"),
            "{findings:?}"
        );
        assert_eq!(look(&bad).await[0].0, Status::Failure, "nothing would be served");
        let collector = Runtime::real().net.listen("127.0.0.1:0").await.unwrap();
        let address = collector.local_addr().unwrap();
        let socket = format!("audit \"socket\" \"far\" {{\noptions {{ address = \"{address}\" }}\n}}\n");
        assert_eq!(look(&socket).await[0].0, Status::Success);
        let findings = look("audit \"file\" \"a\" {\noptions { file_path = \"DIR/a\" mode = \"x\" }\n}\n").await;
        assert!(findings[0].0 == Status::Failure && findings[0].1.contains("mode: expected"), "{findings:?}");
    }

    #[tokio::test]
    async fn a_wrong_configuration_ends_the_checks() {
        let findings = run_checks("storage \"raft\" {}\n", &[]).await;
        assert_eq!((findings.len(), findings[0].status), (1, Status::Failure));
        assert!(findings[0].message.contains("\"path\" is missing"), "{findings:?}");
    }
}
