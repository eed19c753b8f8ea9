//! The fault atlas: the faults that may exist at the same time, and after which a correct cluster must have all data
//! and serve again.
//!
//! With n voters at a site, f = (n - 1) / 2:
//!
//! - **Links and processes: no limit.** Every node may be cut off, suspended, killed, restarted or without power at once, and
//!   lose its unsynced data. Without a connected quorum, the cluster need not serve, but its answers must be correct.
//!   Afterwards it must serve again within its bound.
//! - **Disks with errors** (slow, stuck, full, EIO): any number of nodes, as far as safety is concerned. A node whose write
//!   or sync failed comes back as a new process on the same disk.
//! - **Damage to synced data** (flipped bits, a wiped disk, an older copy of it): at most f nodes, until all nodes have
//!   caught up again. A damaged node has lost votes or entries that it had confirmed to a quorum. It must notice this, not
//!   take part as the old incarnation, and come back as a new one with data from the others. Damage to more than f nodes
//!   may lose data in any implementation: a scenario that does this is wrong, and its run ends with the class *harness*, not
//!   *safety*. The last group of a log is not damaged: no later group marks it as synced yet, so damage there cannot be told
//!   from a write that the crash interrupted.
//! - **Rolled-back disks whose witnesses are down or cut off** (`roll-back`): the writes since the copy are lost. A node that still
//!   has them must stop as diverged before it serves.
//! - **Clocks**: each wall clock is wrong by up to 200 ms. Safety must not depend on them.
//! - **Never**: forged or changed messages (TLS is trusted to prevent them), damage inside RocksDB's own files (`chaos/`
//!   tests this with real processes), two processes on one directory.

use std::collections::BTreeSet;

use crate::base::sites::SiteLayout;

/// Counts the damaged nodes, and refuses more damage than the fault atlas allows.
#[derive(Clone, Debug)]
pub struct DamageBudget {
    sites: SiteLayout,
    damaged: BTreeSet<usize>,
}

impl DamageBudget {
    pub fn new(sites: SiteLayout) -> DamageBudget {
        DamageBudget { sites, damaged: BTreeSet::new() }
    }

    /// Marks `node` as damaged. The error is a text that names the nodes that are damaged already.
    pub fn record_damage(&mut self, node: usize) -> Result<(), String> {
        self.damaged.insert(node);
        let nodes = self.sites.nodes(self.sites.site_of(node));
        let names: Vec<String> = self.damaged.range(nodes.clone()).map(|node| format!("n{}", node + 1)).collect();
        let (all, most) = (nodes.len(), (nodes.len() - 1) / 2);
        if names.len() <= most {
            return Ok(());
        }
        Err(format!("damage to {} at once is beyond the fault atlas: at most {most} of {all}", names.join(", ")))
    }

    /// Whether `node` was damaged after all nodes had last caught up.
    pub fn is_damaged(&self, node: usize) -> bool {
        self.damaged.contains(&node)
    }

    /// Notes that `node` has caught up and votes.
    pub fn record_repair(&mut self, node: usize) {
        self.damaged.remove(&node);
    }

    /// Notes that all nodes have caught up: none counts as damaged any more.
    pub fn clear_damage(&mut self) {
        self.damaged.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_bounded_by_f() {
        let mut three = DamageBudget::new(SiteLayout::single(3));
        three.record_damage(1).unwrap();
        three.record_damage(1).unwrap();
        assert!(three.record_damage(2).unwrap_err().contains("n2, n3"));
        let mut five = DamageBudget::new(SiteLayout::single(5));
        five.record_damage(0).unwrap();
        five.record_damage(1).unwrap();
        assert!(five.record_damage(2).is_err());
        five.clear_damage();
        five.record_damage(2).unwrap();
        assert!(DamageBudget::new(SiteLayout::single(1)).record_damage(0).is_err());
    }

    #[test]
    fn each_site_has_its_own_bound() {
        let mut two = DamageBudget::new(SiteLayout { main: 3, dr: 3, dr2: 0 });
        two.record_damage(2).unwrap();
        two.record_damage(3).unwrap();
        assert!(two.record_damage(5).unwrap_err().contains("to n4, n6 at once"));
    }
}
