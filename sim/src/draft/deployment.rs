//! Describes an operator's cluster in the keys of a scenario. Only numbers and kinds are taken from the server's
//! configuration: no address, path or secret.

use std::collections::BTreeSet;
use std::path::Path;

use holdfast_base::runtime::Runtime;
use holdfast_config::audit::AuditKind;
use holdfast_config::{Config, SealKind, StorageKind};

/// The simulated cluster that is nearest to a real one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deployment {
    pub nodes: usize,
    pub performance_multiplier: u32,
    /// Value of the scenario's key `kms`.
    pub kms: Option<&'static str>,
    /// Value of the scenario's key `audit`.
    pub audit: Vec<&'static str>,
    /// Guesses, and differences from the real cluster, as sentences.
    pub notes: Vec<String>,
}

impl Deployment {
    /// Reads a file or a folder as the server does, with the variables and the interfaces of this machine.
    pub fn read(path: &Path) -> Result<Deployment, String> {
        let tasks = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let config = tasks.map_err(|error| error.to_string())?.block_on(async {
            let (runtime, paths) = (Runtime::real(), [path.to_path_buf()]);
            let interfaces = runtime.net.interfaces().unwrap_or_default();
            let mut variables = holdfast::server::environment_variables();
            if let Ok(config) = holdfast_config::load(&runtime.disk, &paths, &variables, &interfaces).await {
                return Ok(config);
            }
            // Many nodes get their own addresses from variables, which only the server's process has.
            variables.insert("VAULT_API_ADDR".into(), "https://node.invalid:8200".into());
            variables.insert("VAULT_CLUSTER_ADDR".into(), "https://node.invalid:8201".into());
            holdfast_config::load(&runtime.disk, &paths, &variables, &interfaces).await
        });
        config.map(|config| Deployment::from_config(&config)).map_err(|error| format!("--from-config: {error}"))
    }

    fn from_config(config: &Config) -> Deployment {
        let performance_multiplier = config.storage.performance_multiplier;
        let mut deployment = Deployment { performance_multiplier, ..Deployment::default() };
        deployment.count_nodes(config);
        deployment.read_seals(config);
        deployment.read_audit_devices(config);
        deployment
    }

    fn count_nodes(&mut self, config: &Config) {
        let named = config.storage.retry_join.iter().map(|join| &join.leader_api_addr.at);
        let named: BTreeSet<String> = named.map(ToString::to_string).collect();
        let names_itself =
            [&config.api_addr.at, &config.cluster_addr].iter().any(|own| named.contains(&own.to_string()));
        let nodes = match named.len() {
            _ if config.storage.kind != StorageKind::Raft => 1,
            _ if !config.storage.auto_join.is_empty() => {
                self.notes.push("auto_join does not give the number of nodes. Check `nodes`.".into());
                (named.len() | 1).max(3)
            }
            count if names_itself => count,
            0 => {
                self.notes.push("The configuration has no retry_join. If other nodes joined, change `nodes`.".into());
                1
            }
            // The list may name this node by another address. Clusters have an odd size, and one address is usually a
            // load balancer.
            count => {
                self.notes.push("The number of nodes is a guess from retry_join. Check `nodes`.".into());
                (count | 1).max(3)
            }
        };
        if nodes > NODES_MAX {
            self.notes.push(format!("The cluster has {nodes} nodes, but the simulator runs at most {NODES_MAX}."));
        }
        self.nodes = nodes.min(NODES_MAX);
    }

    fn read_seals(&mut self, config: &Config) {
        let mut used = 0;
        for seal in config.seals.iter().filter(|seal| seal.kind != SealKind::Shamir) {
            let kind = seal.kind.name();
            if seal.disabled {
                self.notes
                    .push(format!("The disabled seal {kind} is left out: the cluster starts without a migration."));
            } else if used == 2 {
                self.notes.push(format!("The seal {kind} is left out: the simulator has two KMS."));
            } else {
                used += 1;
                if seal.kind != SealKind::AwsKms {
                    self.notes.push(format!("A simulated AWS KMS stands for the seal {kind}."));
                }
            }
        }
        self.kms = [None, Some("first"), Some("both")][used];
    }

    fn read_audit_devices(&mut self, config: &Config) {
        for device in &config.audit {
            let is_synced = matches!(device.options.text("sync"), Some("data" | "true"));
            let simulated = match device.kind {
                AuditKind::File if is_synced => "synced-file",
                AuditKind::File => "file",
                AuditKind::Socket | AuditKind::Syslog => "socket",
            };
            if self.audit.iter().any(|taken| taken.ends_with("file") == simulated.ends_with("file")) {
                let kind = device.kind.name();
                self.notes.push(format!("An audit device {kind} is left out: the simulator has a file and a socket."));
                continue;
            }
            if device.kind == AuditKind::Syslog {
                self.notes.push("A socket stands for the audit device syslog.".into());
            }
            self.audit.push(simulated);
        }
        if config.audit.is_empty() {
            self.notes
                .push("The configuration has no audit device. Add those of `vault audit list` to `audit`.".into());
        }
    }
}

const NODES_MAX: usize = 9;

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESSES: &str = "api_addr = \"https://a:8200\"\ncluster_addr = \"https://a:8201\"\n";

    fn read(joins: &[&str], rest: &str) -> Result<Deployment, String> {
        let join = |host: &&str| format!("retry_join {{ leader_api_addr = \"https://{host}:8200\" }}\n");
        let joins: String = joins.iter().map(join).collect();
        let listener = "listener \"tcp\" {\naddress = \"0.0.0.0:8200\"\ntls_disable = true\n}\n";
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("vault.hcl");
        std::fs::write(&path, format!("storage \"raft\" {{\npath = \"/data\"\n{joins}}}\n{listener}{rest}")).unwrap();
        Deployment::read(&path)
    }

    #[test]
    fn nodes_are_counted_from_retry_join() {
        let nodes = |joins: &str, rest| read(&joins.split_whitespace().collect::<Vec<_>>(), rest).unwrap().nodes;
        let lists = ["", "b c", "a b c", "a b c d", "b c d e", "balancer", "a b c d e f g h i j k"];
        assert_eq!(lists.map(|joins| nodes(joins, ADDRESSES)), [1, 3, 3, 4, 5, 3, 9]);
        assert_eq!(nodes("a b c d e", ""), 5, "the server gets its addresses from variables");
    }

    #[test]
    fn seals_and_audit_devices_get_simulated_ones() {
        let rest = r#"
            seal "awskms" { kms_key_id = "alias/a" }
            seal "awskms" {
                kms_key_id = "alias/old"
                disabled = true
            }
            audit "file" "a" { options { file_path = "/a" sync = "data" } }
            audit "file" "b" { options { file_path = "/b" } }
            audit "file" "c" { options { file_path = "/c" } }
            audit "syslog" "d" {}
        "#;
        let deployment = read(&["a", "b", "c"], &format!("{ADDRESSES}{rest}")).unwrap();
        assert_eq!((deployment.kms, deployment.performance_multiplier), (Some("first"), 5));
        assert_eq!(deployment.audit, ["synced-file", "socket"]);
        assert_eq!(deployment.notes.len(), 4, "{:?}", deployment.notes);
    }

    #[test]
    fn a_wrong_configuration_is_an_error_with_its_line() {
        let error = read(&[], "max_lease_ttl = \"soon\"\n").unwrap_err();
        assert!(error.contains("vault.hcl:8") && error.contains("max_lease_ttl"), "{error}");
    }
}
