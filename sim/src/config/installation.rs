//! The configuration file and the certificates of a node. Simulated nodes and the real processes of `holdfast-chaos`
//! get the same files.

use std::net::IpAddr;

use super::tls::Tls;

/// Input for a node's files.
pub struct NodeInstallation<'a> {
    /// The `node_id`.
    pub label: &'a str,
    pub address: IpAddr,
    /// The addresses of the other nodes (`retry_join`).
    pub others: &'a [IpAddr],
    /// Start of all paths of the node. It is empty in the simulator, where each node has its own disk.
    pub root: &'a str,
    pub performance_multiplier: u32,
    /// The kinds of the audit devices, from [`AUDIT_DEVICES`].
    pub audit: &'a [String],
    /// Host and port of the collector of audit entries.
    pub collector: &'a str,
    /// The `seal` and `initialize` stanzas, if there are any.
    pub seal: &'a str,
}

impl NodeInstallation<'_> {
    /// Returns the names and texts of the files in [`ETC`].
    pub fn files(&self, tls: &Tls) -> [(&'static str, String); 4] {
        let signed = &tls.signed;
        [
            (CONFIG_FILE, self.config_file_text()),
            ("ca.pem", signed.ca.clone()),
            ("cert.pem", signed.cert.clone()),
            ("key.pem", signed.key.clone()),
        ]
    }

    /// Returns the configuration file, in the same form as in the guide.
    fn config_file_text(&self) -> String {
        let NodeInstallation { label, address, others, root, performance_multiplier, seal, .. } = self;
        let join = |other: &IpAddr| {
            format!(
                "  retry_join {{\n    leader_api_addr = \"https://{other}:{API_PORT}\"\n    \
                 leader_ca_cert_file = \"{root}{ETC}/ca.pem\"\n  }}\n"
            )
        };
        let joins: String = others.iter().map(join).collect();
        let audit: String = self.audit.iter().map(|kind| self.audit_stanza(kind)).collect();
        format!(
            "{audit}storage \"raft\" {{\n  path = \"{root}{DATA}\"\n  node_id = \"{label}\"\n  \
             performance_multiplier = {performance_multiplier}\n{joins}}}\n\
             listener \"tcp\" {{\n  address = \"{address}:{API_PORT}\"\n  cluster_address = \"{address}:{CLUSTER_PORT}\"\n  \
             tls_cert_file = \"{root}{ETC}/cert.pem\"\n  tls_key_file = \"{root}{ETC}/key.pem\"\n  \
             telemetry {{\n    unauthenticated_metrics_access = true\n  }}\n}}\n\
             api_addr = \"https://{address}:{API_PORT}\"\ncluster_addr = \"https://{address}:{CLUSTER_PORT}\"\n\
             disable_mlock = true\n{seal}"
        )
    }

    fn audit_stanza(&self, kind: &str) -> String {
        let (kind, options) = match audit_log_path(kind, self.label) {
            // The disks of these runs are small, so warnings about low space would be useless.
            Some(path) => {
                let path = format!("{}{path}", self.root);
                let sync = if kind == "synced-file" { "sync = \"data\"" } else { "" };
                ("file", format!("file_path = \"{path}\"\n    {sync}\n    low_space_bytes = \"0\""))
            }
            None => (kind, format!("address = \"{}\"", self.collector)),
        };
        format!("audit \"{kind}\" \"{kind}\" {{\n  options {{\n    {options}\n  }}\n}}\n")
    }
}

pub const AUDIT_DEVICES: [&str; 4] = ["file", "synced-file", "own-file", "socket"];

/// Returns the path of such a device's log, if it writes to a file. The file is on a separate disk.
pub fn audit_log_path(kind: &str, label: &str) -> Option<String> {
    match kind {
        "file" | "synced-file" => Some(format!("{AUDIT}/audit.log")),
        "own-file" => Some(format!("{AUDIT}/{label}/log")),
        _ => None,
    }
}

/// Returns the address of a node in its `generation`, from 1.
pub fn node_address(generation: u8, index: usize) -> IpAddr {
    IpAddr::from([10, 0, generation, index as u8 + 1])
}

/// Returns all addresses that this number of nodes may ever have.
pub fn all_addresses(nodes: usize) -> Vec<IpAddr> {
    (1..=GENERATIONS).flat_map(|generation| (0..nodes).map(move |node| node_address(generation, node))).collect()
}

/// Maximum number of addresses of a node.
const GENERATIONS: u8 = 12;
pub const API_PORT: u16 = 8200;
pub const CLUSTER_PORT: u16 = 8201;
/// Folder of a node's configuration and certificates.
pub const ETC: &str = "/etc/holdfast";
/// Name of the configuration file in that folder.
pub const CONFIG_FILE: &str = "server.hcl";
/// Folder of the audit logs, on a separate disk.
pub const AUDIT: &str = "/audit";
/// Folder of a node's data.
pub const DATA: &str = "/data";

/// The folder of a node's journal.
pub const JOURNAL: &str = "/data/journal";

/// A node that has this file starts with `-restore`.
pub const RESTORE_FILE: &str = "/data/restore.snap";

/// Folder of automatic snapshots. It outlives the loss of a node's data.
pub const BACKUP: &str = "/backup";
