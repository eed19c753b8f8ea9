//! Firewalls and TCP load balancers between sites. They decide about new connections only: an open connection stays.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routes {
    /// Pairs of a source and a destination between which a firewall refuses connections.
    pub refused: BTreeSet<(IpAddr, IpAddr)>,
    /// The nodes to which each balancer passes connections in turn. A balancer without nodes refuses them.
    pub pools: BTreeMap<IpAddr, Vec<IpAddr>>,
}

impl Routes {
    /// Returns the address at which a connection ends, or `None` if it is refused. `turn` counts the connections that
    /// the balancer at `to` has passed.
    pub fn destination(&self, from: IpAddr, to: IpAddr, turn: usize) -> Option<IpAddr> {
        match self.pools.get(&to) {
            _ if self.refused.contains(&(from, to)) => None,
            Some(pool) => Some(pool[turn.checked_rem(pool.len())?]),
            None => Some(to),
        }
    }
}

impl fmt::Display for Routes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "pools={:?} refused={:?}", self.pools, self.refused)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_firewall_leaves_the_balancer_and_the_way_back_open() {
        let [client, first, second, balancer] = [1, 2, 3, 4].map(|host| IpAddr::from([10, 0, 0, host]));
        let mut routes = Routes { refused: [(client, first)].into(), pools: [(balancer, vec![first, second])].into() };
        assert_eq!(routes.destination(client, first, 0), None);
        assert_eq!(routes.destination(first, client, 0), Some(client));
        assert_eq!([0, 1, 2].map(|turn| routes.destination(client, balancer, turn)), [first, second, first].map(Some));
        routes.pools.insert(balancer, Vec::new());
        assert_eq!(routes.destination(client, balancer, 0), None);
    }
}
