//! The journals of a cluster on one clock.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};

use holdfast_core::journal::bundle::{BUNDLE_BYTES_MAX, Bundle};
use holdfast_core::journal::event::{Activity, Event, Member, NodeDescription, Record, Role};

use super::clocks;
use super::period::{Period, SECOND, subtract};

/// Maximum number of bundles, and of nodes that they name.
const NODES_MAX: usize = 64;

pub struct ClusterJournal {
    /// All nodes that any journal names, sorted by name.
    pub nodes: Vec<NodeHistory>,
    /// From the cluster's first leader to the end of the journals.
    pub period: Period,
    /// Sentences about clocks and gaps.
    pub notes: Vec<String>,
}

#[derive(Default)]
pub struct NodeHistory {
    pub name: String,
    /// Empty if the node's journal is missing.
    pub processes: Vec<Process>,
    /// By process, with the times of the node's own clock.
    pub failed_starts: BTreeMap<u32, Record>,
    /// Time from the journal's last record to its collection.
    pub silence: i64,
}

/// The records of one process. There is at least one.
pub struct Process {
    /// Each record with its time on the common clock.
    pub records: Vec<(i64, Record)>,
}

impl ClusterJournal {
    pub fn read(paths: &[PathBuf]) -> Result<ClusterJournal, String> {
        if paths.len() > NODES_MAX {
            return Err(format!("at most {NODES_MAX} bundles can be read together"));
        }
        let read = |path: &PathBuf| read_bundle(path).map_err(|error| format!("{}: {error}", path.display()));
        ClusterJournal::from_bundles(paths.iter().map(read).collect::<Result<Vec<Bundle>, String>>()?)
    }

    /// Joins bundles. Several may have the same node, for example from before and after its directory was emptied.
    pub fn from_bundles(mut bundles: Vec<Bundle>) -> Result<ClusterJournal, String> {
        bundles.sort_by_key(|bundle| bundle.collected_ms);
        let mut by_name: BTreeMap<String, NodeHistory> = BTreeMap::new();
        for bundle in bundles {
            for journal in bundle.journals {
                by_name.entry(journal.node_id).or_default().add_records(journal.records, bundle.collected_ms);
            }
        }
        let members = by_name.values().flat_map(|node| node.member_lists()).flat_map(|(_, _, members)| members);
        let names: BTreeSet<String> = members.map(|member| member.node_id.clone()).collect();
        for name in names {
            by_name.entry(name).or_default();
        }
        if by_name.len() > NODES_MAX {
            return Err(format!("the journals name {} nodes, but the limit is {NODES_MAX}", by_name.len()));
        }
        let mut nodes: Vec<NodeHistory> =
            by_name.into_iter().map(|(name, node)| NodeHistory { name, ..node }).collect();
        require_one_cluster(&nodes)?;
        let notes = clocks::align(&mut nodes);
        let events = || nodes.iter().flat_map(|node| node.events());
        let has_leader = |event: &Event| matches!(event, Event::Role { leader: Some(_), .. });
        let from = events().filter(|(_, event)| has_leader(event)).map(|(at, _)| at).min();
        let from = from.ok_or("the journals show no time in which the cluster had a leader")?;
        let mut to = events().map(|(at, _)| at).max().unwrap_or(from);
        // If no node ran at its collection, the outage lasted at least until then.
        if nodes.iter().all(|node| node.processes.is_empty() || node.was_silent_at_collection()) {
            let collections = nodes.iter().filter_map(|node| Some(node.recorded_period()?.to + node.silence));
            to = to.max(collections.min().unwrap_or(to));
        }
        Ok(ClusterJournal { nodes, period: Period::new(from, to), notes })
    }

    pub fn node(&self, name: &str) -> Option<&NodeHistory> {
        self.nodes.iter().find(|node| node.name == name)
    }

    /// Returns the voters in the latest list of members before `at`, or else all nodes.
    pub fn voters_at(&self, at: i64) -> Vec<String> {
        let lists = self.nodes.iter().flat_map(|node| node.member_lists()).filter(|(time, ..)| *time <= at);
        match lists.max_by_key(|(time, ..)| *time) {
            Some((_, _, members)) => {
                let names: BTreeSet<&String> = members.iter().filter(|it| it.voter).map(|it| &it.node_id).collect();
                names.into_iter().cloned().collect()
            }
            None => self.nodes.iter().map(|node| node.name.clone()).collect(),
        }
    }

    /// Returns when `node` claimed to be active. Outside its own journal, the other nodes' view counts.
    pub fn active_periods(&self, node: &NodeHistory) -> Vec<Period> {
        let mut periods = node.periods_where(|event| match event {
            Event::Role { role, .. } => Some(*role == Role::Active),
            _ => None,
        });
        let recorded = super::period::merge(node.processes.iter().map(Process::period).collect(), 0);
        for other in &self.nodes {
            let followed = other.periods_where(|event| match event {
                Event::Role { leader, .. } => Some(leader.as_ref() == Some(&node.name)),
                _ => None,
            });
            periods.extend(subtract(&followed, &recorded));
        }
        super::period::merge(periods, 0)
    }
}

impl NodeHistory {
    fn add_records(&mut self, mut records: Vec<Record>, collected_ms: i64) {
        let failed_starts = records.extract_if(.., |record| matches!(record.event, Event::StartFailed { .. }));
        self.failed_starts.extend(failed_starts.map(|record| (record.process, record)));
        if let Some(last) = records.last() {
            self.silence = collected_ms - last.time_ms;
        }
        let ends = self
            .processes
            .iter()
            .enumerate()
            .map(|(index, it)| (it.last().process, (index, Some(it.last().uptime_ms))));
        let mut known: BTreeMap<u32, (usize, Option<u64>)> = ends.collect();
        for record in records {
            let (index, earlier_end) = *known.entry(record.process).or_insert((self.processes.len(), None));
            if index == self.processes.len() {
                self.processes.push(Process { records: Vec::new() });
            }
            if earlier_end.is_none_or(|end| record.uptime_ms > end) {
                self.processes[index].records.push((record.time_ms, record));
            }
        }
    }

    pub fn events(&self) -> impl Iterator<Item = (i64, &Event)> {
        self.processes.iter().flat_map(|process| process.events())
    }

    /// Returns each [`Activity`] with the time at which its lists begin.
    pub fn activities(&self) -> impl Iterator<Item = (i64, &Activity)> {
        self.processes.iter().flat_map(|process| &process.records).filter_map(|(at, record)| match &record.event {
            Event::Activity(activity) => {
                Some((at - record.uptime_ms.saturating_sub(activity.from_uptime_ms) as i64, &**activity))
            }
            _ => None,
        })
    }

    /// Returns the time, the cluster's id and the members of each list that is not empty.
    pub fn member_lists(&self) -> impl Iterator<Item = (i64, &str, &[Member])> {
        self.events().filter_map(|(at, event)| match event {
            Event::Members { cluster_id, members } if !members.is_empty() => {
                Some((at, cluster_id.as_str(), members.as_slice()))
            }
            _ => None,
        })
    }

    pub fn recorded_period(&self) -> Option<Period> {
        Some(Period::new(self.processes.first()?.period().from, self.processes.last()?.period().to))
    }

    pub fn runs_at(&self, at: i64) -> bool {
        self.processes.iter().any(|process| process.period().contains(at))
    }

    pub fn was_silent_at_collection(&self) -> bool {
        self.silence > 10 * SECOND
    }

    /// Returns when a state held. `state` gives its value after an event, or `None` if the event does not change it.
    /// Every state ends with its process.
    pub fn periods_where(&self, state: impl Fn(&Event) -> Option<bool>) -> Vec<Period> {
        self.periods_with_cause(state).into_iter().map(|(period, _)| period).collect()
    }

    /// Does the same as [`NodeHistory::periods_where`], and also returns the event that began each period.
    pub fn periods_with_cause(&self, state: impl Fn(&Event) -> Option<bool>) -> Vec<(Period, &Event)> {
        let mut periods = Vec::new();
        for process in &self.processes {
            let mut open: Option<(i64, &Event)> = None;
            for (at, event) in process.events() {
                match state(event) {
                    Some(true) => open = open.or(Some((at, event))),
                    Some(false) => periods.extend(open.take().map(|(from, cause)| (Period::new(from, at), cause))),
                    None => {}
                }
            }
            periods.extend(open.map(|(from, cause)| (Period::new(from, process.period().to), cause)));
        }
        periods
    }

    pub fn sealed_periods(&self) -> Vec<Period> {
        self.periods_where(|event| match event {
            Event::Started(_) => Some(true),
            Event::Seal { sealed } => Some(*sealed),
            _ => None,
        })
    }

    /// Returns when the node reached no majority. It notices that only some seconds after the last message.
    pub fn quorumless_periods(&self) -> Vec<Period> {
        let periods = self.periods_with_cause(|event| match event {
            Event::QuorumLost { .. } => Some(true),
            Event::QuorumRestored => Some(false),
            _ => None,
        });
        let backdated = periods.into_iter().map(|(period, cause)| {
            let Event::QuorumLost { missing } = cause else { return period };
            let losses = missing.iter().flat_map(|peer| self.losses_of(peer)).filter(|loss| loss.contains(period.from));
            let last_message = losses.map(|loss| loss.from).max().unwrap_or(period.from);
            Period::new(last_message.max(period.from - 10 * SECOND), period.to)
        });
        backdated.collect()
    }

    /// Returns the periods from the last message of `peer` to its next one.
    pub fn losses_of(&self, peer: &str) -> Vec<Period> {
        let losses = self.periods_with_cause(|event| match event {
            Event::PeerLost { peer: name, .. } if name == peer => Some(true),
            Event::PeerFound { peer: name } if name == peer => Some(false),
            Event::Members { members, .. } if members.iter().all(|member| member.node_id != peer) => Some(false),
            _ => None,
        });
        let backdated = losses.into_iter().map(|(period, cause)| match cause {
            Event::PeerLost { silent_ms: Some(ms), .. } => period.widen(*ms as i64, 0),
            _ => period,
        });
        backdated.collect()
    }
}

impl Process {
    pub fn events(&self) -> impl Iterator<Item = (i64, &Event)> {
        self.records.iter().map(|(at, record)| (*at, &record.event))
    }

    pub fn last(&self) -> &Record {
        &self.records[self.records.len() - 1].1
    }

    pub fn period(&self) -> Period {
        Period::new(self.records[0].0, self.records[self.records.len() - 1].0)
    }

    pub fn description(&self) -> Option<&NodeDescription> {
        self.events().find_map(|(_, event)| match event {
            Event::Started(description) => Some(&**description),
            _ => None,
        })
    }
}

fn read_bundle(path: &Path) -> Result<Bundle, String> {
    if path.is_dir() {
        return Err(
            "this is a directory: create a bundle with `holdfast operator incident -output=FILE DATA_DIR`".into()
        );
    }
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path).map_err(|error| error.to_string())?;
    file.take(BUNDLE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    Bundle::decode(&bytes).map_err(|error| error.to_string())
}

fn require_one_cluster(nodes: &[NodeHistory]) -> Result<(), String> {
    let mut first: Option<(&str, BTreeSet<&str>)> = None;
    for node in nodes {
        let ids: BTreeSet<&str> = node.member_lists().map(|(_, id, _)| id).filter(|id| !id.is_empty()).collect();
        if ids.is_empty() {
            continue;
        }
        let (name, known) = first.get_or_insert_with(|| (node.name.as_str(), ids.clone()));
        if known.is_disjoint(&ids) {
            return Err(format!(
                "{name} and {} belong to different clusters: pass the bundles of one cluster",
                node.name
            ));
        }
        known.extend(ids);
    }
    Ok(())
}
