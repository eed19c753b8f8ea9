//! The cluster and the loads of a drawn scenario.

use toml::{Table, Value};

use super::toml_integer;
use crate::base::rng::SeededRng;
use crate::history::objects::NAMESPACE_KINDS;
use crate::workload::objects::kinds::KINDS;

/// The step of a run that loses acknowledged writes on purpose. The checker of objects can follow only one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DataLoss {
    Restore,
    Rebuild,
    /// `raft recover` on a node that is behind.
    Recovery,
    Failover,
    FreeOperator,
}

#[derive(Default)]
pub(super) struct Features {
    /// Number of nodes at `main` and at `dr`, which may have none.
    pub sites: [u64; 2],
    /// The first seals, by their name in scenarios.
    pub seal: &'static str,
    pub self_init: bool,
    pub old_release: bool,
    pub audit: &'static [&'static str],
    /// The step that schedules snapshots.
    pub schedule: Option<&'static str>,
    /// Whether the operator saves a snapshot, from which later steps restore.
    pub snapshot: bool,
    pub data_loss: Option<DataLoss>,
    pub access: bool,
    pub leases: bool,
    pub objects: bool,
}

const AUDIT_DEVICES: &[&[&str]] = &[&["file"], &["socket"], &["synced-file", "socket"]];

impl Features {
    pub(super) fn draw(draw: &SeededRng) -> Features {
        let has_second_site = draw.one_in(5);
        let sites = match has_second_site {
            true => draw.choose(&[[1, 1], [3, 1], [3, 1], [1, 3]]),
            false => [draw.choose(&[3, 3, 3, 3, 3, 5, 5, 4, 2, 1]), 0],
        };
        let data_loss = draw.chance_percent(if has_second_site { 60 } else { 35 }).then(|| match has_second_site {
            true => draw.choose(&[DataLoss::Restore, DataLoss::Failover, DataLoss::Failover, DataLoss::FreeOperator]),
            false if sites[0] > 1 && draw.one_in(4) => DataLoss::Recovery,
            false => draw.choose(&[DataLoss::Restore, DataLoss::Rebuild]),
        });
        let is_free = data_loss == Some(DataLoss::FreeOperator);
        let has_kms = !is_free && draw.one_in(3);
        let self_init = has_kms && !has_second_site && draw.chance_percent(40);
        Features {
            sites,
            seal: if has_kms { draw.choose(&["first", "first", "both"]) } else { "shares" },
            self_init,
            old_release: !self_init && draw.one_in(6),
            audit: if !is_free && draw.one_in(3) { draw.choose(AUDIT_DEVICES) } else { &[] },
            schedule: draw.chance_percent(40).then(|| draw.choose(&["schedule-snapshots", "schedule-uploads"])),
            snapshot: matches!(data_loss, Some(DataLoss::Restore | DataLoss::Rebuild))
                || !has_second_site && draw.one_in(3),
            data_loss,
            access: !is_free && draw.one_in(3),
            leases: !is_free && draw.one_in(4),
            objects: !is_free && draw.one_in(3),
        }
    }

    pub(super) fn has_second_site(&self) -> bool {
        self.sites[1] > 0
    }

    /// Returns a scenario without name and steps. `draw` gives the details.
    pub(super) fn to_table(&self, draw: &SeededRng) -> Table {
        let mut scenario = Table::new();
        let mut put = |key: &str, value: Value| drop(scenario.insert(key.to_string(), value));
        match self.has_second_site() {
            true => put("sites", Value::Array(self.sites.map(toml_integer).to_vec())),
            false => put("nodes", toml_integer(self.sites[0])),
        }
        put("limit", "30m".into());
        // A lower latency shortens the steps of the simulation, which then costs several times as much.
        put("latency_max", draw.choose(&["4ms", "4ms", "10ms", "40ms"]).into());
        if draw.chance_percent(60) {
            put("log_kept", toml_integer(4096 << draw.number_below(5)));
        }
        if self.data_loss != Some(DataLoss::FreeOperator) {
            put("kms", self.seal.into());
        }
        if self.self_init {
            put("bare", true.into());
            put("self_init", toml_integer(self.sites[0]));
        }
        if self.old_release {
            put("old_release", true.into());
        }
        if !self.audit.is_empty() {
            put("audit", self.audit.to_vec().into());
        }
        put("load", draw_kv_load(draw));
        if self.access {
            put("access", draw_access_load(draw));
        }
        if self.leases {
            put("leases", draw_lease_load(draw, draw.one_in(4)));
        }
        if self.objects {
            put("objects", self.draw_object_load(draw));
        }
        scenario
    }

    fn draw_object_load(&self, draw: &SeededRng) -> Value {
        let is_possible = |name: &str| match name {
            // A loss of data does not take back what has changed at a service.
            "lease" | "expiring-lease" | "static-password" | "provider-login" | "departed-user" | "aws-root-key"
            | "aws-static-key" | "aws-deleted-role" | "cloud-root-key" | "namespace-lease" => self.data_loss.is_none(),
            // Their models need an active node that no other node replaces.
            "lockout" | "fetched-crl" => false,
            _ => true,
        };
        let (has_audit, has_two_sites) = (!self.audit.is_empty(), self.has_second_site());
        let all = KINDS.iter().filter(|kind| kind.unsupported_reason(self.leases, has_audit, has_two_sites).is_none());
        let possible = all.map(|kind| kind.name).filter(|name| is_possible(name));
        let (of_namespaces, mut kinds): (Vec<&str>, Vec<&str>) =
            possible.partition(|name| name.starts_with(NAMESPACE_KINDS));
        let count = 3 + draw.index(6);
        while kinds.len() > count {
            kinds.remove(draw.index(kinds.len()));
        }
        let mut objects = Table::new();
        objects.insert("clients".into(), toml_integer(1 + draw.number_below(2)));
        objects.insert("pause_max".into(), format!("{}ms", 200 + draw.number_below(600)).into());
        if !of_namespaces.is_empty() && draw.one_in(2) {
            kinds.extend(of_namespaces.into_iter().filter(|_| draw.one_in(2)));
            objects.insert("namespaces".into(), true.into());
        }
        objects.insert("kinds".into(), kinds.into());
        objects.into()
    }
}

fn draw_kv_load(draw: &SeededRng) -> Value {
    let mut load = Table::new();
    load.insert("clients".into(), toml_integer(1 + draw.number_below(6)));
    load.insert("keys".into(), toml_integer(1 + draw.number_below(6)));
    load.insert("read_percent".into(), toml_integer(10 + draw.number_below(60)));
    load.insert("cas_percent".into(), toml_integer(draw.number_below(30)));
    load.insert("pause_max".into(), format!("{}ms", 80 + draw.number_below(400)).into());
    load.insert("deadline".into(), format!("{}ms", [300, 2000, 6000, 6000][draw.index(4)]).into());
    if draw.one_in(3) {
        load.insert("subscribers".into(), toml_integer(1 + draw.number_below(2)));
        load.insert("agents".into(), toml_integer(draw.number_below(2)));
    }
    if draw.one_in(4) {
        load.insert("requesters".into(), toml_integer(1 + draw.number_below(2)));
    }
    load.into()
}

fn draw_access_load(draw: &SeededRng) -> Value {
    let acts: &[&[(&str, u64)]] = &[
        &[("use", 80), ("create", 10), ("revoke", 2), ("set-policy", 8)],
        &[("use", 70), ("create", 15), ("renew", 10), ("revoke", 5)],
        &[("wrap", 30), ("unwrap", 70)],
        &[("enable", 15), ("disable", 8), ("store", 37), ("load", 40)],
    ];
    let weights = acts[draw.index(acts.len())].iter().map(|(act, weight)| (act.to_string(), toml_integer(*weight)));
    let mut access = Table::new();
    access.insert("clients".into(), toml_integer(1 + draw.number_below(5)));
    access.insert("policies".into(), toml_integer(1 + draw.number_below(4)));
    access.insert("mounts".into(), toml_integer(1 + draw.number_below(2)));
    access.insert("uses".into(), ["0", "0", "1..6"][draw.index(3)].into());
    access.insert("ttl".into(), ["60s", "5s..20s", "1s..4s"][draw.index(3)].into());
    access.insert("pause_max".into(), format!("{}ms", 80 + draw.number_below(300)).into());
    access.insert("acts".into(), Value::Table(weights.collect()));
    access.into()
}

fn draw_lease_load(draw: &SeededRng, aws: bool) -> Value {
    let mut leases = Table::new();
    leases.insert("clients".into(), toml_integer(1 + draw.number_below(4)));
    leases.insert("ttl".into(), ["10s..40s", "5s..10s", "10m"][draw.index(3)].into());
    leases.insert("pause_max".into(), format!("{}ms", 500 + draw.number_below(1500)).into());
    leases.insert("renew_percent".into(), toml_integer(draw.number_below(40)));
    leases.insert("revoke_percent".into(), toml_integer(draw.number_below(20)));
    leases.insert("aws".into(), aws.into());
    leases.into()
}
