//! Parses each task template once into the requirements and restart rules that the planner uses.

use super::{
    constraint::{Constraint, SpreadKey},
    defaults::{STOP_GRACE, duration},
    homes::SpecConstraints,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};
use swarm_state::{IdMap, Node, State, Task};
use swarm_types::{
    GenericResource, IdSource, MountType, Platform, PortProtocol, ServiceId, ServiceSpec,
    SharedSpec, SpecId, TaskSpec, bound_ports::BoundPort, deploy::PayloadVersions,
    host_access::HostSettings, restart::RestartRules,
};

/// The scheduler recurses once for each placement preference, and ignores those beyond this number.
pub const PREFERENCES_MAX: usize = 16;

/// A parsed task template. The CPU, memory and generic amounts are reservations.
#[derive(Debug)]
pub struct Template {
    pub spec: Arc<SharedSpec>,
    pub restart: RestartRules,
    pub stop_grace: Duration,
    pub nano_cpus: i64,
    pub memory_bytes: i64,
    pub generic: GenericRequest,
    /// `None` unless a task needs devices for itself.
    pub devices: Option<Box<HostSettings>>,
    /// Host-mode ports and bound ports with a fixed number.
    pub host_ports: Vec<HostPort>,
    pub bound_addresses: BTreeSet<IpAddr>,
    /// Resolved through the homes. `None` if one is malformed, and no node fits in that case.
    constraints: Option<Vec<Constraint>>,
    /// The limit per node. Zero means unlimited.
    pub max_replicas: u64,
    pub platforms: Vec<Platform>,
    pub volume_drivers: Vec<String>,
    pub log_driver: Option<String>,
    pub spread: Vec<SpreadKey>,
}

pub type HostPort = (PortProtocol, u32);

impl Template {
    pub fn new(state: &State, spec: Arc<SharedSpec>) -> Self {
        let template = &spec.template;
        let reserved =
            template.resources.as_ref().and_then(|r| r.reservations.clone()).unwrap_or_default();
        let placement = template.placement.clone().unwrap_or_default();
        let host = HostSettings::of(&spec.service_labels);
        let log_driver = template.log_driver.as_ref().map(|d| d.name.clone());
        let stop_grace = template.container_spec.as_ref().and_then(|c| c.stop_grace_period);
        let needs_devices = host.gpus.is_some() || host.counted_devices().next().is_some();

        Self {
            restart: RestartRules::of(template),
            stop_grace: duration(stop_grace).unwrap_or(STOP_GRACE),
            nano_cpus: reserved.nano_cpus,
            memory_bytes: reserved.memory_bytes,
            generic: GenericRequest::of(&reserved.generic_resources),
            devices: if needs_devices { Some(Box::new(host)) } else { None },
            host_ports: spec.claimed_host_ports(),
            bound_addresses: BoundPort::of(&spec.service_labels)
                .iter()
                .map(|port| port.published.ip())
                .collect(),
            constraints: SpecConstraints::of_template(&spec).resolve(state).ok(),
            max_replicas: placement.max_replicas,
            platforms: placement.platforms,
            volume_drivers: volume_drivers(template),
            log_driver: log_driver.filter(|name| !name.is_empty()),
            spread: placement
                .preferences
                .iter()
                .take(PREFERENCES_MAX)
                .filter_map(|p| {
                    p.spread.as_ref().and_then(|s| SpreadKey::parse(&s.spread_descriptor))
                })
                .collect(),
            spec,
        }
    }

    /// Whether the node satisfies all constraints.
    pub fn fits(&self, node: &Node) -> bool {
        self.constraints.as_ref().is_some_and(|all| all.iter().all(|c| c.matches(node)))
    }
}

/// The generic resources of a reservation.
#[derive(Debug, Default)]
pub struct GenericRequest {
    /// The sum for each kind.
    pub counts: BTreeMap<String, i64>,
    /// Kinds and names.
    pub named: BTreeSet<(String, String)>,
}

impl GenericRequest {
    pub fn of(resources: &[GenericResource]) -> Self {
        let mut request = Self::default();
        for resource in resources.iter().cloned() {
            match resource {
                GenericResource::Discrete { kind, value } => {
                    let sum = request.counts.entry(kind).or_default();
                    *sum = sum.saturating_add(value);
                }
                GenericResource::Named { kind, value } => request.named.extend([(kind, value)]),
            }
        }

        request
    }
}

fn volume_drivers(template: &TaskSpec) -> Vec<String> {
    let mounts = template.container_spec.as_ref().map_or(&[][..], |c| &c.mounts);
    mounts
        .iter()
        .filter(|m| m.kind == MountType::Volume)
        .filter_map(|m| m.volume_options.as_ref()?.driver_config.as_ref())
        .map(|driver| driver.name.clone())
        .filter(|name| !name.is_empty() && name != "local")
        .collect()
}

#[derive(Debug, Default)]
pub struct Templates(IdMap<SpecId, Arc<Template>>);

impl Templates {
    pub fn of(state: &State) -> Self {
        let mut templates = Self::default();
        state.specs().for_each(|spec| templates.insert(state, spec));
        templates
    }

    pub fn get(&self, id: SpecId) -> Option<&Arc<Template>> {
        self.0.get(&id)
    }

    pub fn insert(&mut self, state: &State, spec: &Arc<SharedSpec>) {
        self.0.insert(spec.id, Arc::new(Template::new(state, Arc::clone(spec))));
    }

    pub fn remove(&mut self, id: SpecId) {
        self.0.remove(&id);
    }
}

pub fn violates_own_placement(task: &Task, node: &Node, templates: &Templates) -> bool {
    templates.get(task.spec).is_some_and(|template| !template.fits(node))
}

pub fn new_template(
    service: ServiceId,
    spec: &ServiceSpec,
    payload_versions: &PayloadVersions,
    ids: &mut dyn IdSource,
) -> SharedSpec {
    SharedSpec {
        id: SpecId::from_random(ids.random()),
        service_id: Some(service),
        service_name: spec.name.clone(),
        service_labels: spec.labels.clone(),
        template: spec.task_template.clone(),
        endpoint: spec.endpoint_spec.clone(),
        payload_versions: payload_versions.clone(),
    }
}
