//! Names the nodes that the data plane probes, and applies its verdicts to DNS and to the proxy.
//! Does no I/O.

use super::plan::index;
use std::collections::{BTreeMap, BTreeSet};
use swarm_dataplane::{AvoidedPaths, DataPath, ProbeTarget, Reachability, transit_id};
use swarm_protocol::{
    DataPathNode, NetworkView,
    proxy::{ProxyConfig, Readiness, RoutedTask},
};
use swarm_types::{NodeId, TaskId};

/// The avoided paths, by node and by whether they are encrypted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AvoidedPeers(BTreeMap<(NodeId, bool), AvoidedPeer>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AvoidedPeer {
    pub peer: DataPathNode,
    pub is_encrypted: bool,
    pub reachability: Reachability,
}

impl AvoidedPeers {
    pub(super) fn new(view: &NetworkView, paths: &AvoidedPaths) -> Self {
        let candidates =
            view.nodes.values().flat_map(|peer| [(*peer, peer.encrypts_all), (*peer, true)]);
        let avoided = candidates.filter_map(|(peer, is_encrypted)| {
            let reachability = *paths.get(&DataPath { node: index(&peer)?, is_encrypted })?;
            Some(((peer.node, is_encrypted), AvoidedPeer { peer, is_encrypted, reachability }))
        });
        Self(avoided.collect())
    }

    pub fn iter(&self) -> impl Iterator<Item = &AvoidedPeer> {
        self.0.values()
    }

    /// Returns those that `other` lacks.
    pub(super) fn without<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a AvoidedPeer> {
        self.0.iter().filter(|(key, _)| !other.0.contains_key(key)).map(|(_, avoided)| avoided)
    }

    pub(super) fn reachability(&self, node: NodeId, is_encrypted: bool) -> Reachability {
        let through_tunnel =
            || self.0.get(&(node, true)).filter(|avoided| avoided.peer.encrypts_all);
        self.0
            .get(&(node, is_encrypted))
            .or_else(through_tunnel)
            .map(|avoided| avoided.reachability)
            .unwrap_or_default()
    }

    /// Returns the tasks whose service has a better one.
    pub(super) fn select_routed_tasks(&self, config: &ProxyConfig) -> BTreeSet<TaskId> {
        let in_service =
            || config.tasks.iter().filter(|(_, task)| task.readiness == Readiness::InService);
        let of_task = |task: &RoutedTask| self.reachability(task.node, task.is_encrypted);

        let mut best = BTreeMap::new();
        for (_, task) in in_service() {
            let best = best.entry(task.service).or_insert(Reachability::Unreachable);
            *best = of_task(task).min(*best);
        }

        in_service()
            .filter(|(_, task)| of_task(task) > best[&task.service])
            .map(|(id, _)| *id)
            .collect()
    }
}

/// Returns the nodes with a task on a network of this node. Tasks that are out of service count,
/// because tracked flows may lead to them. So does a node that is down and has no tasks, because
/// its published ports and its proxy may have connections to the tasks here.
pub(super) fn probe_targets(view: &NetworkView) -> BTreeMap<DataPath, ProbeTarget> {
    let encrypts_all = view.encrypts_all();

    // By path and network: whether the node has a task in service there.
    let mut shared = BTreeMap::<(NodeId, bool), BTreeMap<&str, bool>>::new();
    let mut add = |path, network, in_service| {
        *shared.entry(path).or_default().entry(network).or_default() |= in_service
    };

    for (id, table) in &view.tables {
        for endpoint in table.endpoints.values() {
            let path = (endpoint.node, encrypts_all || table.network.encrypted);
            add(path, id.as_str(), endpoint.is_listed());
        }
    }
    for task in view.proxy.tasks.values() {
        let path = (task.node, encrypts_all || task.is_encrypted);
        let in_service = task.readiness == Readiness::InService;
        add(path, transit_id(task.is_encrypted), in_service);
    }

    let ingress = view.tables.values().map(|table| &table.network).find(|network| network.ingress);
    for peer in view.nodes.values().filter(|peer| peer.is_down) {
        let has_tasks = shared.range((peer.node, false)..=(peer.node, true)).next().is_some();
        let (is_encrypted, network) = match (ingress, view.proxy.tasks.values().next()) {
            _ if has_tasks => continue,
            (Some(ingress), _) => (ingress.encrypted, ingress.id.as_str()),
            (None, Some(task)) if peer.runs_proxy => {
                (task.is_encrypted, transit_id(task.is_encrypted))
            }
            (None, _) => continue,
        };
        shared.insert((peer.node, encrypts_all || is_encrypted), [(network, false)].into());
    }

    let targets = shared.into_iter().filter_map(|((node, is_encrypted), networks)| {
        // Every node has the ingress network. It may lack the network of a task that is not in
        // service.
        let ingress = ingress
            .filter(|ingress| encrypts_all || ingress.encrypted == is_encrypted)
            .map(|ingress| ingress.id.as_str());
        let mut others = Vec::from_iter(networks.keys().copied().filter(|id| Some(*id) != ingress));
        others.sort_by_key(|id| !networks[id]);

        let has_backends = networks.values().any(|in_service| *in_service);
        let networks = ingress.into_iter().chain(others).map(str::to_owned).collect();
        let peer = view.nodes.get(&node)?;
        let path = DataPath { node: index(peer)?, is_encrypted };
        Some((path, ProbeTarget { networks, has_backends, is_watched: false }))
    });
    targets.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use swarm_types::{NetworkId, ServiceId};

    /// Takes the node, the service and the encryption of each routed task.
    fn view(tasks: &[(u8, u8, bool)]) -> NetworkView {
        let mut view = NetworkView::default();
        for (number, &(index, service, is_encrypted)) in (1..).zip(tasks) {
            let node = NodeId::from_random([index; 16]);
            let peer = DataPathNode {
                runs_proxy: true,
                ..DataPathNode::new(node, index.into(), [192, 0, 2, index].into())
            };
            Arc::make_mut(&mut view.nodes).insert(node, peer);
            let task = RoutedTask {
                service: ServiceId::from_random([service; 16]),
                node,
                network: NetworkId::from_random([service; 16]),
                address: [10, 0, 1, number].into(),
                is_encrypted,
                ports: [80].into(),
                readiness: Readiness::InService,
                lifecycle: Default::default(),
            };
            view.proxy.tasks.insert(TaskId::from_random([number; 16]), Arc::new(task));
        }
        view
    }

    #[test]
    fn the_proxy_keeps_a_last_task_and_those_on_another_transport() {
        let view = view(&[(2, 1, false), (3, 1, false), (2, 2, false), (2, 3, true), (3, 3, true)]);
        let avoided = AvoidedPeers::new(
            &view,
            &[(DataPath { node: 2, is_encrypted: false }, Reachability::Unreachable)].into(),
        );
        assert_eq!(avoided.select_routed_tasks(&view.proxy), [TaskId::from_random([1; 16])].into());
    }

    #[test]
    fn a_proxy_without_a_shared_network_probes_on_the_transit_network() {
        let target = ProbeTarget {
            networks: vec![transit_id(true).into()],
            has_backends: true,
            is_watched: false,
        };
        assert_eq!(
            probe_targets(&view(&[(2, 1, true)])),
            [(DataPath { node: 2, is_encrypted: true }, target)].into()
        );
    }
}
