//! What a node is told: a pure function of the state and of what it was told before.

use super::{
    journal::{Heard, Journal, NetworkNews},
    networks,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use swarm_protocol::{AssignedTask, Assignment, EndpointsRemoved, Generation, NodeConfig, PayloadDelta};
use swarm_state::{State, Task};
use swarm_types::{ConfigId, NetworkId, NodeId, RegistryAuth, RemoteManager, SecretId, SpecId, TaskId, TaskState};

/// Nodes named to an agent, beside the managers, as those that may be managers one day.
const STAND_INS_MAX: usize = 16;

/// What one session has been told so far.
#[derive(Debug, Default)]
pub(super) struct Told {
    generation: Option<Generation>,
    tasks: BTreeMap<TaskId, AssignedTask>,
    specs: BTreeSet<SpecId>,
    secrets: BTreeSet<SecretId>,
    configs: BTreeSet<ConfigId>,
    registry_auths: BTreeMap<SpecId, Arc<RegistryAuth>>,
    node: Option<NodeConfig>,
    networks: Heard,
    /// What the agent knew when the session began: it was told to stop no task whose end came after that.
    knew: u64,
    /// Tasks that are to stop, which is not told until they have left the load balancing everywhere.
    held: BTreeSet<TaskId>,
    /// Tasks that have left.
    drained: BTreeSet<TaskId>,
    /// Of those held, the ones that nobody waits for yet.
    newly_held: Option<(EndpointsRemoved, Vec<TaskId>)>,
    /// Some have left that were not told to stop yet.
    releases: bool,
}

impl Told {
    /// Nothing yet, of an agent that knows this generation.
    pub(super) fn nothing_since(knew: Generation) -> Self {
        Self { knew: knew.index, ..Self::default() }
    }

    /// Tasks that [`assign`](Self::assign) held back from being stopped since this was asked last, and what has to be known
    /// everywhere before they may stop.
    pub(super) fn newly_held(&mut self) -> Option<(EndpointsRemoved, Vec<TaskId>)> {
        self.newly_held.take()
    }

    /// These tasks may stop.
    pub(super) fn release(&mut self, tasks: &[TaskId]) {
        self.drained.extend(tasks.iter().filter(|id| self.held.remove(id)));
        self.releases = true;
    }

    /// Up to which log index changes on networks were looked at.
    pub(super) fn seen(&self) -> u64 {
        self.networks.until
    }

    /// The node's orders, if they differ from the last ones. `None` also when the node is gone from the state.
    pub(super) fn node_orders(&mut self, state: &State, node_id: NodeId) -> Option<NodeConfig> {
        let orders = node_orders(state, node_id)?;
        if self.node.as_ref().is_some_and(|old| says_the_same(old, &orders)) {
            return None;
        }
        self.node = Some(orders.clone());
        Some(orders)
    }

    /// The networks that the node was told of.
    pub(super) fn networks(&self) -> impl Iterator<Item = &NetworkId> + Clone {
        self.networks.networks.keys()
    }

    /// What the journal has for this session, by the state that it gives.
    pub(super) fn news(&self, journal: &mut Journal, state: &State, node_id: NodeId) -> NetworkNews {
        journal.news(state, node_id, self.generation.map(|_| &self.networks))
    }

    /// The assignment that brings the agent to `state`: complete at first, then what changed; `None` if nothing did.
    pub(super) fn assign(&mut self, state: &State, node_id: NodeId, news: NetworkNews) -> Option<Assignment> {
        // What the node knows already may be an index that lies behind this state by nothing but entries without changes.
        let generation = Generation::of(state.applied()).max(self.generation.unwrap_or(Generation::of(self.knew)));
        if news.only_networks && !self.releases {
            self.networks = news.heard;
            return (!news.orders.is_empty()).then(|| {
                let from = self.generation.replace(generation);
                Assignment { networks: news.orders, ..Assignment::empty(from, generation) }
            });
        }
        self.releases = false;
        let mut wanted: BTreeMap<TaskId, AssignedTask> = state
            .tasks_of_node(node_id)
            .filter(|t| t.status.state >= TaskState::Assigned && runs_container(state, t))
            .map(|t| (t.id, assigned(state, t)))
            .collect();
        self.hold(state, &mut wanted);
        let NetworkNews { orders: networks, complete, heard, .. } = news;
        let from = self.generation.filter(|_| !complete);
        let changed: Vec<AssignedTask> =
            wanted.values().filter(|t| self.tasks.get(&t.id).is_none_or(|old| from.is_none() || !same_order(old, t))).cloned().collect();
        let removed: Vec<TaskId> = self.tasks.keys().filter(|id| !wanted.contains_key(id)).copied().collect();
        let payloads = self.payloads(state, &wanted, from.is_none());
        self.networks = heard;
        if from.is_some() && networks.is_empty() && changed.is_empty() && removed.is_empty() && payloads.is_empty() {
            return None;
        }
        let specs: BTreeSet<SpecId> = wanted.values().map(|t| t.spec).collect();
        let specs_removed = self.specs.difference(&specs).copied().collect();
        let known = if from.is_some() { std::mem::take(&mut self.specs) } else { BTreeSet::new() };
        let specs_new = specs.difference(&known).filter_map(|id| state.spec(*id)).map(|s| (**s).clone()).collect();
        (self.generation, self.tasks, self.specs) = (Some(generation), wanted, specs);
        Some(Assignment { from, generation, specs: specs_new, tasks: changed, removed, specs_removed, networks, payloads })
    }

    /// What the tasks that are not over need of secrets and configs and the agent does not have, and the reverse. A complete set
    /// has all that they need.
    fn payloads(&mut self, state: &State, wanted: &BTreeMap<TaskId, AssignedTask>, complete: bool) -> PayloadDelta {
        if complete {
            self.secrets.clear();
            self.configs.clear();
            self.registry_auths.clear();
        }
        // One that is to stop and has no container needs nothing any more.
        let needs = |t: &&AssignedTask| {
            t.recorded_state <= TaskState::Running && (t.desired_state <= TaskState::Complete || t.recorded_state > TaskState::Preparing)
        };
        let live: BTreeSet<SpecId> = wanted.values().filter(needs).map(|t| t.spec).collect();
        let containers = || live.iter().filter_map(|id| state.spec(*id)?.template.container_spec.as_ref());
        let secrets = containers().flat_map(|c| &c.secrets).filter_map(|r| state.secret(SecretId::parse(&r.secret_id).ok()?));
        let secrets: BTreeMap<SecretId, _> = secrets.map(|secret| (secret.id, secret)).collect();
        let configs = containers().flat_map(|c| &c.configs).filter_map(|r| state.config(ConfigId::parse(&r.config_id).ok()?));
        let configs: BTreeMap<ConfigId, _> = configs.map(|config| (config.id, config)).collect();
        let auths: BTreeMap<SpecId, Arc<RegistryAuth>> = live.iter().filter_map(|id| Some((*id, registry_auth(state, *id)?))).collect();
        let orders = PayloadDelta {
            secrets: secrets.iter().filter(|(id, _)| !self.secrets.contains(id)).map(|(_, secret)| Arc::clone(secret)).collect(),
            configs: configs.iter().filter(|(id, _)| !self.configs.contains(id)).map(|(_, config)| Arc::clone(config)).collect(),
            secrets_removed: self.secrets.iter().filter(|id| !secrets.contains_key(id)).copied().collect(),
            configs_removed: self.configs.iter().filter(|id| !configs.contains_key(id)).copied().collect(),
            registry_auths: auths
                .iter()
                .filter(|(id, auth)| self.registry_auths.get(id) != Some(auth))
                .map(|(id, a)| (*id, Arc::clone(a)))
                .collect(),
            registry_auths_removed: self.registry_auths.keys().filter(|id| !auths.contains_key(id)).copied().collect(),
        };
        self.registry_auths = auths;
        (self.secrets, self.configs) = (secrets.into_keys().collect(), configs.into_keys().collect());
        orders
    }
}

impl Told {
    /// Leaves tasks as they were told that are to stop and may still be sent new connections.
    fn hold(&mut self, state: &State, wanted: &mut BTreeMap<TaskId, AssignedTask>) {
        let mut left = EndpointsRemoved { networks: BTreeSet::new(), index: 0 };
        let mut tasks = Vec::new();
        for task in wanted.values_mut() {
            let serves = task.recorded_state == TaskState::Running && !task.attachments.is_empty();
            if !serves || task.desired_state <= TaskState::Complete || self.drained.contains(&task.id) {
                continue;
            }
            let version = state.task(task.id).map_or(0, |t| t.version.index);
            let ran = match self.tasks.get(&task.id) {
                Some(told) => told.desired_state <= TaskState::Complete,
                None => self.generation.is_none() && version > self.knew,
            };
            if !ran {
                continue;
            }
            task.desired_state = TaskState::Running;
            if self.held.insert(task.id) {
                left.networks.extend(task.attachments.iter().map(|a| a.network));
                left.index = left.index.max(version);
                tasks.push(task.id);
            }
        }
        self.held.retain(|id| wanted.contains_key(id));
        self.drained.retain(|id| wanted.contains_key(id));
        if !tasks.is_empty() {
            self.newly_held = Some((left, tasks));
        }
    }
}

/// What the image of a template is pulled with: what its service was last given together with it.
fn registry_auth(state: &State, id: SpecId) -> Option<Arc<RegistryAuth>> {
    let service = state.service(state.spec(id)?.service_id?)?;
    let stored = std::iter::once(&service.current).chain(&service.previous).find(|stored| stored.template == id)?;
    stored.registry_auth.clone()
}

/// Whether the agent makes the task's container: not that of an attachment, which is there already.
fn runs_container(state: &State, task: &Task) -> bool {
    state.spec(task.spec).is_none_or(|spec| spec.template.network_attachment_spec.is_none())
}

/// Whether two versions of a task tell the agent the same. Its own reports coming back are no news.
fn same_order(a: &AssignedTask, b: &AssignedTask) -> bool {
    a.desired_state == b.desired_state && a.spec == b.spec && a.slot == b.slot
}

/// Whether two orders differ in nothing but their generation.
fn says_the_same(old: &NodeConfig, new: &NodeConfig) -> bool {
    let NodeConfig { generation: _, role, managers, fallback_addrs, root_ca, issuer, task_defaults } = old;
    (role, managers, fallback_addrs) == (&new.role, &new.managers, &new.fallback_addrs)
        && (root_ca, issuer) == (&new.root_ca, &new.issuer)
        && *task_defaults == new.task_defaults
}

/// Whether a change of a task is news to its node: its own reports coming back are none, unless they begin or end what the
/// task needs.
pub(super) fn is_news(old: &Task, new: &Task) -> bool {
    let told = |t: &Task| (t.node_id, t.desired_state, t.spec, t.slot, t.status.state >= TaskState::Assigned, t.status.state.is_terminal());
    told(old) != told(new) || old.attachments != new.attachments
}

fn assigned(state: &State, task: &Task) -> AssignedTask {
    AssignedTask {
        id: task.id,
        spec: task.spec,
        slot: task.slot,
        desired_state: task.desired_state,
        recorded_state: task.status.state,
        attachments: networks::attachments(state, task),
        generic_resources: task.generic_resources.clone(),
    }
}

fn node_orders(state: &State, node_id: NodeId) -> Option<NodeConfig> {
    let node = state.node(node_id)?;
    let cluster = state.cluster()?;
    let managers = state.managers().filter_map(|n| n.manager_addr.clone().map(|addr| RemoteManager { node_id: n.id(), addr })).collect();
    Some(NodeConfig {
        generation: Generation::of(state.applied()),
        role: node.role,
        managers,
        fallback_addrs: fallback_addrs(state, node_id),
        root_ca: cluster.api.tls_info.trust_root.clone(),
        issuer: cluster.api.tls_info.cert_issuer_public_key.clone(),
        task_defaults: cluster.api.spec.task_defaults.clone(),
    })
}

/// Where the first nodes that are no managers would answer if they were: on the port that the managers have. Whether they are there
/// does not matter, so that the list seldom changes; nor do nodes that joined later than an agent heard of it.
fn fallback_addrs(state: &State, but: NodeId) -> Vec<String> {
    let port = state.managers().find_map(|n| n.manager_addr.as_ref()?.rsplit_once(':').map(|(_, port)| port));
    let Some(port) = port else { return Vec::new() };
    let could_be = state.nodes().filter(|n| n.manager_addr.is_none() && n.id() != but);
    let addresses = could_be.filter_map(|n| n.api.status.addr.parse::<IpAddr>().ok()).map(|ip| match ip {
        IpAddr::V4(ip) => format!("{ip}:{port}"),
        IpAddr::V6(ip) => format!("[{ip}]:{port}"),
    });
    addresses.take(STAND_INS_MAX).collect()
}

#[cfg(test)]
mod tests;
