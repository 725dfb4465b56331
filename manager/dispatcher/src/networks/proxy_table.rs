//! Keeps the routes, tasks and certificates of the reverse proxies current, one committed entry at
//! a time.
//!
//! The maps are persistent, so a session finds its difference in the time of the changes.

use imbl::OrdMap;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{Arc, LazyLock},
    time::Duration,
};
use swarm_planner::{
    canary::{canary_share, canary_tasks},
    service_gap::{ServiceGap, find_gap},
};
use swarm_protocol::proxy::{
    HOLD_MAX, ProxyConfig, Readiness, RoutedCanary, RoutedTask, patch_map,
};
use swarm_routes::{
    affects_certificates, changes_restriction, compile_routes, compile_routes_after_prunes,
    has_routed_canary, pending_challenges, runs_on, served_certificates, web_ui,
};
use swarm_routing::{ManagerPorts, Route};
use swarm_state::{Attachment, Event, Key, Object, State, Task};
use swarm_types::{NetworkId, NodeId, OPTION_ENCRYPTED, ServiceId, TaskId};

/// Stands for the table in the sets of networks that wake sessions and delay shutdowns. Every node
/// has it while the proxy is on.
pub(crate) static PROXY_NETWORK: LazyLock<NetworkId> =
    LazyLock::new(|| NetworkId::from_random(*b"the proxy table."));

/// Covers a restart delay of 5 s and a start. The clients of a crash loop, whose delays grow,
/// get their 503 after this time.
const RESTART_HOLD: Duration = Duration::from_secs(10);
/// Covers the last copy of a large volume. It ends the hold of a host that never returns from its
/// reboot, and that of a proxy that has lost its managers.
const PLANNED_HOLD: Duration = Duration::from_secs(3600);

/// Empty while the proxy is off. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct ProxyTable {
    config: ProxyConfig,
    routes: Arc<[Route]>,
    web_ui: Option<Arc<(String, ManagerPorts)>>,
    pub(super) ports: RoutedPorts,
}

/// The ports of each service to which a route leads, or will lead after a deployment.
pub(crate) type RoutedPorts = Arc<BTreeMap<ServiceId, BTreeSet<u16>>>;

/// Returns the services whose routed ports differ.
pub(super) fn list_rerouted_services(old: &RoutedPorts, new: &RoutedPorts) -> BTreeSet<ServiceId> {
    if Arc::ptr_eq(old, new) {
        return BTreeSet::new();
    }

    old.keys().chain(new.keys()).filter(|id| old.get(id) != new.get(id)).copied().collect()
}

impl ProxyTable {
    /// Returns the table after the entry with these events, or `None` if it is unchanged. An empty
    /// table needs no events.
    pub(super) fn after(&self, state: &State, events: &[Event]) -> Option<Self> {
        let Some(spec) = state.proxy() else {
            let was_enabled = self.config.spec.enabled;
            return if was_enabled { Some(Self::default()) } else { None };
        };

        let mut table = self.clone();
        table.web_ui = web_ui(state).map(Arc::new);
        let changes_routes = table.web_ui != self.web_ui
            || *self.config.spec != *spec
            || events.iter().any(|event| {
                changes_template(event) || changes_restriction(event) || changes_deployment(event)
            });
        if changes_routes {
            table.config.spec = Arc::new(spec.clone());
            table.update_routes(state);
        }

        if changes_routes || events.iter().any(affects_certificates) {
            assign_map(
                &mut table.config.certificates,
                served_certificates(state, &table.routes, crate::now()),
            );
            assign_map(&mut table.config.challenges, pending_challenges(state));
        }

        for event in events {
            if let Key::Task(id) = event.key {
                table.update_task(state, id);
            }
        }
        for task in super::switched_tasks(state, events) {
            table.update_task(state, task.id);
        }

        let changes_cluster = events.iter().any(|event| matches!(event.key, Key::Cluster));
        let hold_candidates: BTreeSet<ServiceId> = if changes_routes || changes_cluster {
            self.ports.keys().chain(table.ports.keys()).copied().collect()
        } else {
            affected_services(state, events)
        };
        hold_candidates.into_iter().for_each(|id| table.update_hold(state, id));

        let mut services: BTreeSet<_> = events.iter().filter_map(affected_canary).collect();
        // The proxy was off until now, so the table knows no canary yet.
        if !self.config.spec.enabled {
            services.extend(state.services().map(|service| service.id));
        }
        services.into_iter().for_each(|id| table.update_canary(state, id));

        let is_changed =
            changes_routes || table.config.changes_since(&self.config) != Default::default();
        is_changed.then_some(table)
    }

    /// A node without a proxy receives only its own tasks, and so no keys and no password hashes.
    pub(super) fn config_of(&self, state: &State, node: NodeId) -> ProxyConfig {
        if !self.config.spec.enabled
            || state.node(node).is_some_and(|node| runs_on(&self.config.spec, node))
        {
            return self.config.clone();
        }

        let own = state
            .tasks_of_node(node)
            .filter_map(|task| Some((task.id, Arc::clone(self.config.tasks.get(&task.id)?))));
        ProxyConfig { tasks: own.collect(), ..ProxyConfig::default() }
    }

    fn update_routes(&mut self, state: &State) {
        self.routes = compile_routes(state).routes.into();
        assign_map(
            &mut self.config.routes,
            self.routes.iter().map(|route| (route.name.clone(), Arc::new(route.clone()))).collect(),
        );

        let mut ports = BTreeMap::<ServiceId, BTreeSet<u16>>::new();
        let future = compile_routes_after_prunes(state).unwrap_or_default();
        for backend in self.routes.iter().chain(&future.routes).flat_map(Route::all_backends) {
            ports.entry(backend.service).or_default().insert(backend.port);
        }
        let earlier = std::mem::replace(&mut self.ports, Arc::new(ports));
        let changed = list_rerouted_services(&earlier, &self.ports);

        for task in changed.into_iter().flat_map(|service| state.tasks_of_service(service)) {
            self.update_task(state, task.id);
        }
    }

    fn update_task(&mut self, state: &State, id: TaskId) {
        let routed = state.task(id).and_then(|task| self.routed_task(state, task)).map(Arc::new);
        if self.config.tasks.get(&id) != routed.as_ref() {
            patch_map(&mut self.config.tasks, [(id, routed)]);
        }
    }

    fn update_hold(&mut self, state: &State, id: ServiceId) {
        let gap = if self.ports.contains_key(&id) { find_gap(state, id) } else { None };
        let limit = gap.map(|gap| match gap {
            ServiceGap::Planned => PLANNED_HOLD,
            ServiceGap::Stalled => HOLD_MAX,
            ServiceGap::Restart => RESTART_HOLD,
        });
        if self.config.holds.get(&id) != limit.as_ref() {
            patch_map(&mut self.config.holds, [(id, limit)]);
        }
    }

    fn update_canary(&mut self, state: &State, id: ServiceId) {
        let routed = state
            .service(id)
            .filter(|service| has_routed_canary(state, service))
            .and_then(|service| {
                let tasks = canary_tasks(state, service).map(|task| task.id).collect();
                Some(Arc::new(RoutedCanary {
                    started: service.canary?.started,
                    share_percent: canary_share(service)?,
                    tasks,
                }))
            });

        if self.config.canaries.get(&id) != routed.as_ref() {
            patch_map(&mut self.config.canaries, [(id, routed)]);
        }
    }

    /// Uses the task's first encrypted network, or else its first overlay network.
    fn routed_task(&self, state: &State, task: &Task) -> Option<RoutedTask> {
        let service = task.service_id?;
        let ports = self.ports.get(&service)?;
        let node = task.node_id?;
        if !super::is_endpoint(task) {
            return None;
        }

        let readiness = if super::members::is_backend(state, task) {
            Readiness::InService
        } else {
            Readiness::OutOfService
        };

        let through = |Attachment { network, addresses }: &Attachment| {
            let IpAddr::V4(address) = addresses.first()?.addr() else { return None };
            let is_encrypted = state
                .network(*network)?
                .spec
                .driver_configuration
                .options
                .contains_key(OPTION_ENCRYPTED);
            Some(RoutedTask {
                service,
                node,
                network: *network,
                address,
                is_encrypted,
                ports: ports.clone(),
                readiness,
                lifecycle: super::lifecycle(state, task),
            })
        };

        task.attachments.iter().filter_map(through).min_by_key(|routed| !routed.is_encrypted)
    }
}

/// Returns the services that have changed, or whose tasks or nodes have.
fn affected_services(state: &State, events: &[Event]) -> BTreeSet<ServiceId> {
    let mut services = BTreeSet::new();
    for event in events {
        match event.new.as_ref().or(event.old.as_ref()) {
            Some(Object::Service(service)) => services.extend([service.id]),
            Some(Object::Task(task)) => services.extend(task.service_id),
            Some(Object::Node(node)) if changes_presence(event) => {
                services.extend(state.tasks_of_node(node.id()).filter_map(|task| task.service_id))
            }
            _ => {}
        }
    }
    services
}

/// Most writes of a node only renew its description, and need no pass over its services.
fn changes_presence(event: &Event) -> bool {
    let [old, new] = [&event.old, &event.new].map(|object| {
        let node = &object.as_ref()?.as_node()?.api;
        Some((node.status.state, node.spec.is_rebooting()))
    });
    old != new
}

fn affected_canary(event: &Event) -> Option<ServiceId> {
    match event.new.as_ref().or(event.old.as_ref())? {
        Object::Service(service) => Some(service.id),
        Object::Task(task) if task.is_canary() => task.service_id,
        _ => None,
    }
}

/// The template has the name, the labels, the networks and the ports of a service, which is all
/// that routes depend on.
fn changes_template(event: &Event) -> bool {
    let template = |object: &Option<Object>| Some(object.as_ref()?.as_service()?.current.template);
    template(&event.old) != template(&event.new)
}

/// A deployment decides which routes pass to another service, by a prune or by a move.
fn changes_deployment(event: &Event) -> bool {
    let summarize = |object: &Option<Object>| match object {
        Some(Object::Stack(stack)) => {
            let deployment = &stack.deployment;
            let pruned = Vec::from_iter(deployment.prune.values().map(|pruned| pruned.id));
            Some((deployment.target, deployment.outcome, pruned))
        }
        _ => None,
    };
    summarize(&event.old) != summarize(&event.new)
}

/// Gives `map` the entries of `desired`, and leaves the equal ones shared with its clones.
fn assign_map<V: Clone + PartialEq>(map: &mut OrdMap<String, V>, desired: BTreeMap<String, V>) {
    let mut delta: Vec<_> = map
        .keys()
        .filter(|key| !desired.contains_key(*key))
        .map(|key| (key.clone(), None))
        .collect();
    delta.extend(
        desired
            .into_iter()
            .filter(|(key, value)| map.get(key) != Some(value))
            .map(|(key, value)| (key, Some(value))),
    );

    patch_map(map, delta);
}
