//! The scenarios `fault+PART+FAILURE+WHO`: each dependency in each way of failing, at the leader, at a standby and on all nodes.

use std::fmt;

use holdfast_base::telemetry::dependencies::Part;
use toml::Table;

use super::write::{build_step, format_scenario};
use crate::fault::dependencies::{DEPENDENCIES, Dependency, Failure, Place};
use crate::services::providers::keys::USERS;

pub const VICTIMS: [&str; 3] = ["leader", "standby", "all"];

/// The keys of all cells, and of all cuts.
const COMMON_KEYS: &str = r#"
    limit = "20m"
    latency_max = "4ms"
    stalls = false
    load = { clients = 2, pause_max = "300ms" }
"#;

/// A node may wait 45 seconds for its next attempt at a KMS.
const WITHIN: (&str, &str) = ("within", "90s");

#[derive(Clone, Copy)]
pub struct Cell {
    pub dependency: &'static Dependency,
    pub failure: Failure,
    /// One of [`VICTIMS`].
    pub who: &'static str,
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "fault+{}+{}+{}", self.dependency.name, self.failure.name(), self.who)
    }
}

impl Cell {
    pub fn all() -> impl Iterator<Item = Cell> {
        DEPENDENCIES.iter().flat_map(|dependency| {
            dependency.failures.iter().flat_map(move |&failure| VICTIMS.map(|who| Cell { dependency, failure, who }))
        })
    }

    pub fn parse(name: &str) -> Option<Cell> {
        Cell::all().find(|cell| cell.to_string() == name)
    }

    /// Returns why the fault model promises less than everything here.
    pub fn exceptions(self) -> impl Iterator<Item = &'static str> {
        self.reason_for_outage().into_iter().chain(self.dependency.reason_for_silence(self.failure))
    }

    /// Returns whether the journals must name the part behind failed requests. A report covers one cluster, and no node can
    /// tell that all clocks are wrong. No request needs Consul, but its set-up restarts the nodes. So does the finale
    /// after a slow RocksDB, during which the judge lets no node fail.
    pub fn has_report(self) -> bool {
        !matches!(
            (self.dependency.part, self.who),
            (Some(Part::OtherSite | Part::Consul), _) | (Some(Part::Clock), "all")
        ) && !self.loses_all_data()
            && (self.dependency.place, self.failure) != (Place::RocksDb, Failure::Slow)
    }

    fn loses_all_data(self) -> bool {
        (self.dependency.part, self.failure, self.who) == (Some(Part::DataDisk), Failure::Deleted, "all")
    }

    /// Returns why no node needs to serve.
    fn reason_for_outage(self) -> Option<&'static str> {
        Some(match (self.dependency.part?, self.failure) {
            _ if self.who != "all" => return None,
            (_, Failure::Slow) | (Part::AuditDevice, Failure::Deleted) => return None,
            (Part::DataDisk, Failure::Deleted) => "after the loss of a majority's files, only a restore helps",
            (Part::DataDisk | Part::Listener, _) => "serving needs a quorum with sound disks and free files",
            (Part::Member, _) => "serving needs a connected quorum",
            (Part::AuditDevice, _) => "requests need one audit device",
            (Part::Kms, _) if self.dependency.place == Place::SealStanza => "unsealing needs one seal",
            (Part::Clock, _) => "a majority of wrong clocks is outside the model: only the data is judged",
            _ => return None,
        })
    }

    /// A node whose own part is broken need not serve. The judge checks that it is then unready.
    fn serving_nodes(self) -> i64 {
        match self.dependency.part {
            _ if self.reason_for_outage().is_some() => 0,
            _ if (self.dependency.place, self.failure) == (Place::RocksDb, Failure::Slow) => 3,
            Some(Part::OtherSite) => 1,
            Some(Part::DataDisk | Part::Listener | Part::Member | Part::Kms) => 2,
            _ => 3,
        }
    }

    /// Returns the keys and the first steps with which clients use the dependency.
    fn set_up(self) -> (&'static str, Vec<Table>) {
        match self.dependency.name {
            // Checkpoints and new segments need files.
            "data-disk" | "raft-log" => ("log_kept = 16384", vec![]),
            "backup-folder" | "backup-mount" => ("", vec![build_step("schedule-snapshots", &[("within", "5s")])]),
            "bucket" => ("", vec![build_step("schedule-uploads", &[("within", "5s")])]),
            "audit-file" => (r#"audit = ["file"]"#, vec![]),
            "audit-collector" => (r#"audit = ["socket"]"#, vec![]),
            "kms" | "seal-stanza" => (r#"kms = "first""#, vec![]),
            "database" => (r#"leases = { clients = 8, ttl = "10s", pause_max = "2s" }"#, vec![]),
            "cloud-api" => (r#"leases = { clients = 8, ttl = "10s", pause_max = "2s", aws = true }"#, vec![]),
            "identity-provider" => (r#"leases = { clients = 1, ttl = "10s", pause_max = "5s" }"#, vec![]),
            "clock" if self.who != "all" => (r#"leases = { clients = 1, ttl = "20s", pause_max = "2s" }"#, vec![]),
            "consul" => ("", [restart("all"), return_to_service()].concat()),
            "other-site" => {
                ("sites = [1, 3]", vec![build_step("replicate", &[]), build_step("expect-in-step", &[WITHIN])])
            }
            _ => ("", vec![]),
        }
    }

    pub fn to_toml(self) -> String {
        let (Cell { dependency, failure, who }, (keys, first_steps)) = (self, self.set_up());
        let part = ("part", dependency.name);
        let victims =
            who.replace("standby", "follower") + if dependency.part == Some(Part::OtherSite) { "@dr" } else { "" };
        let mut steps = [vec![build_step("use-dependency", &[part])], first_steps].concat();
        steps.extend(self.loses_all_data().then(|| build_step("save-snapshot", &[("who", "leader"), ("as", "saved")])));
        steps.push(build_step("wait", &[("for", "1s..6s")]));
        steps.push(build_step(
            "break-dependency",
            &[part, ("who", &victims), ("failure", failure.name()), ("as", "victims")],
        ));
        // Only a start needs the seal.
        if dependency.part == Some(Part::Kms) || matches!(failure, Failure::OffsetAtStart(_)) {
            steps.extend(restart(if dependency.name == "kms" && who == "all" { "leader" } else { "victims" }));
            steps.extend((dependency.place == Place::Clock).then(|| build_step("unseal", &[("who", "victims")])));
        }
        steps.push(match (dependency.place, who) {
            (Place::Clock, "all") => build_step("wait", &[("for", "40s")]),
            _ => with_key(build_step("expect-promises", &[]), "count", self.serving_nodes()),
        });
        steps.push(build_step("repair-dependency", &[]));
        // A node writes the records of a disk's failure when the disk works again, unless it is killed at once.
        steps.push(build_step("wait", &[("for", "1s")]));
        if dependency.place == Place::SealStanza {
            steps.extend(restart("victims"));
        }
        steps.extend(self.loses_all_data().then(|| build_step("rebuild", &[("who", "all"), ("image", "saved")])));
        // On real processes, the finale restarts the nodes whose disks have failed.
        if dependency.is_simulated() {
            steps.extend(return_to_service());
        }
        steps.extend(match dependency.part {
            Some(Part::BackupStore) => Some(with_key(build_step("expect-snapshots", &[("within", "5m")]), "count", 2)),
            Some(Part::IdentityProvider) if dependency.is_simulated() => {
                let login = build_step("call", &[("who", "any"), ("request", "POST auth/provider/login")]);
                Some(with_key(with_key(login, "body", with_key(Table::new(), "token", USERS[0])), "status", vec![200]))
            }
            _ => None,
        });
        let about =
            format!("The cluster keeps its promises while `{}` is `{}` at: {who}", dependency.name, failure.name());
        format_case(&self.to_string(), &about, keys, steps)
    }
}

fn restart(who: &str) -> Vec<Table> {
    vec![
        build_step("crash", &[("who", who), ("as", "down")]),
        with_key(build_step("start", &[("who", "down")]), "sealed", true),
    ]
}

fn return_to_service() -> Vec<Table> {
    ["follow-advice", "progress"].map(|kind| build_step(kind, &[("who", "all"), WITHIN])).into()
}

fn with_key(mut table: Table, key: &str, value: impl Into<toml::Value>) -> Table {
    table.insert(key.into(), value.into());
    table
}

pub(super) fn format_case(name: &str, about: &str, keys: &str, steps: Vec<Table>) -> String {
    let scenario: Table = format!("{COMMON_KEYS}{keys}").parse().expect("the keys are constants");
    format_scenario(&with_key(with_key(with_key(scenario, "name", name), "about", about), "step", steps))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cell_is_a_scenario() {
        for name in Cell::all().map(|cell| cell.to_string()) {
            assert_eq!(crate::scenario::load_or_generate(&name, 1, None).unwrap().name, name);
        }
    }
}
