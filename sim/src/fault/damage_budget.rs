//! Keeps a scenario within the fault model (`docs/security/fault-model.md`), which its errors call the fault atlas: only a
//! minority may have damaged data until all nodes have caught up. More damage may lose data in any implementation, so such a
//! run ends with the class *harness*.
//!
//! The last group of a log is never damaged: no later group marks it as synced, so damage there looks like a torn write.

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
