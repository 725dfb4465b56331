//! Removes the backends behind failed paths from the load balancers. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::desired::DesiredState;

/// The way to another node. Encrypted networks use another port, so their path fails separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DataPath {
    /// The data path index of the other node.
    pub node: u16,
    pub is_encrypted: bool,
}

/// Ordered from best to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reachability {
    /// Includes the paths that are not probed.
    #[default]
    Reachable,
    /// The node replies again, and its hold-down time has not passed yet.
    Recovering,
    Unreachable,
}

/// The paths that are not [`Reachability::Reachable`].
pub type AvoidedPaths = BTreeMap<DataPath, Reachability>;

/// Returns the backends of one service that receive new connections. The result is empty only if
/// `backends` is.
pub fn most_reachable<T>(
    backends: impl Iterator<Item = T> + Clone,
    reachability: impl Fn(&T) -> Reachability,
) -> impl Iterator<Item = T> {
    let best = backends.clone().map(|backend| reachability(&backend)).min();
    backends.filter(move |backend| Some(reachability(backend)) == best)
}

impl DesiredState {
    /// Removes the backends behind `avoided` from the VIPs and the published ports, and marks their
    /// unconnected flows as stale. The routes and the established connections stay.
    pub fn avoid(&mut self, avoided: &AvoidedPaths) {
        if avoided.is_empty() {
            return;
        }

        for (id, network) in &mut self.networks {
            let of_node = |node: u16| {
                avoided
                    .get(&DataPath { node, is_encrypted: network.encrypted })
                    .copied()
                    .unwrap_or_default()
            };
            let of_task =
                |task: &IpAddr| network.remote.get(task).copied().map(of_node).unwrap_or_default();

            let ports = self
                .mesh
                .iter_mut()
                .filter(|mesh| mesh.network == *id)
                .flat_map(|mesh| mesh.ports.values_mut());
            let mut kept = BTreeSet::<IpAddr>::new();
            for backends in
                network.services.values_mut().chain(ports.map(|port| &mut port.backends))
            {
                *backends = most_reachable(backends.iter().copied(), of_task).collect();
                kept.extend(&*backends);
            }

            let unused = network.remote.keys().copied().filter(|task| !kept.contains(task));
            network.avoided =
                unused.filter(|task| of_task(task) != Reachability::Reachable).collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Reachability::*, *};

    #[test]
    fn a_service_keeps_the_best_backends_that_it_has() {
        let choose = |backends: &[Reachability]| {
            Vec::from_iter(most_reachable(0..backends.len(), |index| backends[*index]))
        };
        assert_eq!(choose(&[Unreachable, Reachable, Recovering, Reachable]), [1, 3]);
        assert_eq!(choose(&[Unreachable, Recovering]), [1]);
        assert_eq!(choose(&[Unreachable, Unreachable]), [0, 1]);
    }
}
