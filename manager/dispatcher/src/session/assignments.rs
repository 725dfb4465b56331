//! Computes the assignment for a node as a pure function of the state and of what its session
//! already sent.
//!
//! An assignment includes the secrets, configs and registry credentials that the node's live tasks
//! need. They are withdrawn when the last such task ends.

use crate::{
    networks::{
        self,
        change_journal::{Journal, NetworkCursor, NetworkUpdate},
        proxy_table::{PROXY_NETWORK, RoutedPorts},
    },
    restrictions::task_restriction,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use swarm_access::proofs::TaskProof;
use swarm_protocol::{
    AssignedHooks, AssignedProbe, AssignedTask, Assignment, EndpointsRemoved, Generation,
    NodeConfig, PayloadDelta, RecordedCheck, StatusReport, restriction::Restriction,
};
use swarm_state::{State, Task};
use swarm_types::{
    NetworkId, NodeId, PayloadObject, PayloadSpec, PayloadVersionId, RegistryAuth, RemoteManager,
    SpecId, TaskId, TaskState,
    anonymous_volumes::SlotVolumes,
    hooks::{PRE_STOP_LABEL, read_stop_hooks},
    members::{PRIMARY_LABEL, UnhealthyPolicy},
    readiness::PortRule,
    restart::RestartPermit,
};

/// Limits the worker addresses that an agent receives as a fallback. The agent tries them when no
/// known manager responds.
const FALLBACK_ADDRS_MAX: usize = 16;

/// Everything that one session has sent to its agent.
#[derive(Debug, Default)]
pub(crate) struct SentAssignments {
    generation: Option<Generation>,
    tasks: BTreeMap<TaskId, SentTask>,
    specs: BTreeSet<SpecId>,
    /// Whether each version belongs to a secret.
    payloads: BTreeMap<PayloadVersionId, bool>,
    registry_auths: BTreeMap<SpecId, Arc<RegistryAuth>>,
    node: Option<NodeConfig>,
    networks: NetworkCursor,
    /// The agent's log index at the start of the session. The agent has not received any later
    /// shutdown.
    initial_index: u64,
    /// Tasks whose shutdown is withheld until all nodes have removed them from the load balancer.
    withheld: BTreeSet<TaskId>,
    /// Tasks that have finished draining.
    drained: BTreeSet<TaskId>,
    /// Withheld tasks for which the session has not started a drain yet.
    new_drain: Option<(EndpointsRemoved, Vec<TaskId>)>,
    /// Whether the shutdown of a drained task still has to be sent.
    has_released: bool,
    /// Tasks that the next assignment repeats, because the agent is behind their stored state.
    lagging: BTreeSet<TaskId>,
}

/// The parts of a task whose change makes the session send it again.
#[derive(Debug, PartialEq)]
struct SentTask {
    desired_state: TaskState,
    /// Only a reload changes the template.
    spec: SpecId,
    /// The planner, or a copy of the host, may end a task whose container runs.
    has_ended: bool,
    slot_volumes: Option<Box<SlotVolumes>>,
    keeps_unhealthy: bool,
    port_rule: Option<Arc<PortRule>>,
    recorded_check: Option<RecordedCheck>,
    restriction: Option<Arc<Restriction>>,
    restart: Option<RestartPermit>,
    probe: Option<Box<AssignedProbe>>,
    pre_stop: Option<Arc<AssignedHooks>>,
}

impl SentTask {
    fn of(task: &AssignedTask) -> Self {
        Self {
            desired_state: task.desired_state,
            spec: task.spec,
            has_ended: task.recorded_state.is_terminal(),
            slot_volumes: task.slot_volumes.clone(),
            keeps_unhealthy: task.keeps_unhealthy,
            port_rule: task.port_rule.clone(),
            recorded_check: task.recorded_check,
            restriction: task.restriction.clone(),
            restart: task.restart.clone(),
            probe: task.probe.clone(),
            pre_stop: task.pre_stop.clone(),
        }
    }
}

impl SentAssignments {
    /// Starts a session with an agent that already has the generation `known`.
    pub(crate) fn new(known: Generation) -> Self {
        Self { initial_index: known.index, ..Self::default() }
    }

    /// Returns the tasks whose shutdown [`assign`](Self::assign) newly withheld, and the removal
    /// that all nodes must confirm.
    pub(super) fn take_new_drain(&mut self) -> Option<(EndpointsRemoved, Vec<TaskId>)> {
        self.new_drain.take()
    }

    /// Lets the next assignment shut down these drained tasks.
    pub(super) fn release(&mut self, tasks: &[TaskId]) {
        self.drained.extend(tasks.iter().filter(|id| self.withheld.remove(id)));
        self.has_released = true;
    }

    /// Lets the next assignment repeat each task whose report is behind its stored state. Returns
    /// whether there is one.
    ///
    /// A session sends no progress of a task, because the agent is its source. But a power cut can
    /// take the agent's record while its last report is still on the way to the leader. The leader
    /// then refuses all reports of earlier states, and so confirms no restart.
    pub(super) fn mark_lagging(&mut self, state: &State, reports: &[StatusReport]) -> bool {
        for report in reports {
            // The end of a task is always sent.
            let is_live = self.tasks.get(&report.task_id).is_some_and(|sent| !sent.has_ended);
            let is_behind = state
                .task(report.task_id)
                .is_some_and(|stored| report.status.state < stored.status.state);
            if is_live && is_behind {
                self.lagging.insert(report.task_id);
            }
        }

        !self.lagging.is_empty()
    }

    /// The log index up to which network changes were processed.
    pub(crate) fn processed(&self) -> u64 {
        self.networks.until
    }

    /// Returns the node's configuration if it changed; `None` also if the node was removed.
    pub(super) fn node_config(&mut self, state: &State, node_id: NodeId) -> Option<NodeConfig> {
        let result = node_config(state, node_id)?;
        if self.node.as_ref().is_some_and(|old| same_config(old, &result)) {
            return None;
        }

        self.node = Some(result.clone());
        Some(result)
    }

    pub(crate) fn networks(&self) -> impl Iterator<Item = &NetworkId> + Clone {
        self.networks.networks.keys()
    }

    /// Returns the network changes that this session has not sent. `state` must come from
    /// [`Journal::state`].
    pub(crate) fn network_update(
        &self,
        journal: &mut Journal,
        state: &State,
        node_id: NodeId,
    ) -> NetworkUpdate {
        journal.network_update(state, node_id, self.generation.map(|_| &self.networks))
    }

    /// Returns the assignment that brings the agent to `state`: complete at first, incremental
    /// afterwards; `None` if nothing changed.
    pub(crate) fn assign(
        &mut self,
        state: &State,
        node_id: NodeId,
        update: NetworkUpdate,
    ) -> Option<Assignment> {
        // The agent may be ahead of this state by entries without changes. The generation must not
        // decrease.
        let generation = Generation::of(state.applied())
            .max(self.generation.unwrap_or(Generation::of(self.initial_index)));

        if update.only_networks && !self.has_released && self.lagging.is_empty() {
            self.networks = update.cursor;
            if update.delta.is_empty() {
                return None;
            }

            let from = self.generation.replace(generation);
            return Some(Assignment {
                networks: update.delta,
                ..Assignment::empty(from, generation)
            });
        }

        self.has_released = false;
        let lagging = std::mem::take(&mut self.lagging);
        let mut desired: BTreeMap<TaskId, AssignedTask> = state
            .tasks_of_node(node_id)
            .filter(|t| t.status.state >= TaskState::Assigned && runs_container(state, t))
            .map(|t| (t.id, assigned(state, t, self.tasks.get(&t.id), &update.cursor.routed_ports)))
            .collect();
        self.withhold_shutdowns(state, &update.cursor, &mut desired);

        let NetworkUpdate { delta: networks, complete, cursor, .. } = update;
        let from = if complete { None } else { self.generation };
        let is_changed = |task: &AssignedTask| {
            from.is_none()
                || lagging.contains(&task.id)
                || self.tasks.get(&task.id) != Some(&SentTask::of(task))
        };
        let changed: Vec<AssignedTask> =
            desired.values().filter(|task| is_changed(task)).cloned().collect();
        let removed: Vec<TaskId> =
            self.tasks.keys().filter(|id| !desired.contains_key(id)).copied().collect();

        let payloads = self.payloads(state, &desired, from.is_none());
        let has_new_claims = if from.is_some() {
            cursor.claims != self.networks.claims
        } else {
            !cursor.claims.is_empty()
        };
        let claims = if has_new_claims { Some(Arc::clone(&cursor.claims)) } else { None };
        self.networks = cursor;

        let is_unchanged = networks.is_empty()
            && changed.is_empty()
            && removed.is_empty()
            && payloads.is_empty()
            && claims.is_none();
        if from.is_some() && is_unchanged {
            return None;
        }

        let specs: BTreeSet<SpecId> = desired.values().map(|t| t.spec).collect();
        let specs_removed = self.specs.difference(&specs).copied().collect();
        let known = if from.is_some() { std::mem::take(&mut self.specs) } else { BTreeSet::new() };
        let specs_new = specs
            .difference(&known)
            .filter_map(|id| state.spec(*id))
            .map(|s| (**s).clone())
            .collect();

        self.generation = Some(generation);
        self.specs = specs;
        self.tasks = desired.values().map(|task| (task.id, SentTask::of(task))).collect();

        Some(Assignment {
            from,
            generation,
            specs: specs_new,
            tasks: changed,
            removed,
            specs_removed,
            networks,
            payloads,
            claims,
        })
    }

    /// Returns the secrets, configs and credentials to add and to remove. A `complete` result has
    /// all that the live tasks need.
    fn payloads(
        &mut self,
        state: &State,
        desired: &BTreeMap<TaskId, AssignedTask>,
        complete: bool,
    ) -> PayloadDelta {
        if complete {
            self.payloads.clear();
            self.registry_auths.clear();
        }

        // A task that is shut down before it has a container needs nothing.
        let needs = |t: &&AssignedTask| {
            t.recorded_state <= TaskState::Running
                && (t.desired_state.is_desired() || t.recorded_state > TaskState::Preparing)
        };
        let live: BTreeSet<SpecId> = desired.values().filter(needs).map(|t| t.spec).collect();
        let needed = live
            .iter()
            .filter_map(|id| state.spec(*id))
            .flat_map(|spec| spec.template.payloads(&spec.payload_versions));
        let needed = needed.filter(|id| state.payload(id.payload).is_some());
        let needed: BTreeMap<_, _> =
            needed.map(|id| (id, state.secret(id.payload.into()).is_some())).collect();

        let auths: BTreeMap<SpecId, Arc<RegistryAuth>> =
            live.iter().filter_map(|id| Some((*id, registry_auth(state, *id)?))).collect();
        let mut result = PayloadDelta {
            registry_auths: auths
                .iter()
                .filter(|(id, auth)| self.registry_auths.get(id) != Some(auth))
                .map(|(id, a)| (*id, Arc::clone(a)))
                .collect(),
            registry_auths_removed: self
                .registry_auths
                .keys()
                .filter(|id| !auths.contains_key(id))
                .copied()
                .collect(),
            ..PayloadDelta::default()
        };

        for id in needed.keys().filter(|id| !self.payloads.contains_key(id)) {
            add_payload(state, *id, &mut result);
        }
        for (id, is_secret) in self.payloads.iter().filter(|(id, _)| !needed.contains_key(id)) {
            match (id.number, is_secret) {
                (1, true) => result.secrets_removed.push(id.payload.into()),
                (1, false) => result.configs_removed.push(id.payload.into()),
                _ => result.versions_removed.push(*id),
            }
        }

        self.registry_auths = auths;
        self.payloads = needed;
        result
    }
}

impl SentAssignments {
    /// Keeps the desired state `Running` for stopping tasks that may still receive new connections.
    fn withhold_shutdowns(
        &mut self,
        state: &State,
        cursor: &NetworkCursor,
        desired: &mut BTreeMap<TaskId, AssignedTask>,
    ) {
        let mut removal = EndpointsRemoved { networks: BTreeSet::new(), index: 0 };
        let mut tasks = Vec::new();
        for task in desired.values_mut() {
            // A sidecar may serve the connections of its primary, which leaves the load balancer
            // for the sidecar's update.
            let primary = task
                .primary
                .and_then(|id| state.task(id))
                .filter(|primary| primary.awaits_sidecar());
            let serves = task.recorded_state == TaskState::Running
                && (primary.is_some() || task.attachments.iter().any(|a| a.node_local.is_none()));
            let is_stopping = !task.desired_state.is_desired();
            if !serves || !is_stopping || self.drained.contains(&task.id) {
                continue;
            }

            let version = state.task(task.id).map_or(0, |t| t.version.index);
            let was_running = match self.tasks.get(&task.id) {
                Some(sent) => sent.desired_state.is_desired(),
                None => self.generation.is_none() && version > self.initial_index,
            };
            if !was_running {
                continue;
            }

            task.desired_state = TaskState::Running;
            if self.withheld.insert(task.id) {
                removal.networks.extend(task.attachments.iter().map(|a| a.network));
                removal.networks.extend(
                    primary.iter().flat_map(|primary| &primary.attachments).map(|a| a.network),
                );
                let routed = primary.map_or(task.id, |primary| primary.id);
                if cursor.proxy.tasks.contains_key(&routed) {
                    removal.networks.insert(*PROXY_NETWORK);
                }
                removal.index = removal.index.max(version);
                tasks.push(task.id);
            }
        }

        // A sidecar also waits for the drain of its primary.
        for task in desired
            .values_mut()
            .filter(|task| task.primary.is_some_and(|primary| self.withheld.contains(&primary)))
        {
            let unsent = postpone_stop(task.desired_state, task.recorded_state);
            task.desired_state = self.tasks.get(&task.id).map_or(unsent, |sent| sent.desired_state);
        }

        self.withheld.retain(|id| desired.contains_key(id));
        self.drained.retain(|id| desired.contains_key(id));

        if !tasks.is_empty() {
            self.new_drain = Some((removal, tasks));
        }
    }
}

fn add_payload(state: &State, id: PayloadVersionId, delta: &mut PayloadDelta) {
    let Some(current) = state.payload(id.payload) else { return };
    let Some(data) = state.payload_data(id.payload, id.number) else { return };

    let spec = PayloadSpec { data: data.clone(), ..current.clone() };
    if id.number != 1 {
        delta.versions.push((id, Arc::new(spec)));
    } else if let Some(secret) = state.secret(id.payload.into()) {
        delta.secrets.push(with_spec(secret, spec));
    } else if let Some(config) = state.config(id.payload.into()) {
        delta.configs.push(with_spec(config, spec));
    }
}

/// Shares the stored object if it has this spec.
fn with_spec<Id: Copy>(
    object: &Arc<PayloadObject<Id>>,
    spec: PayloadSpec,
) -> Arc<PayloadObject<Id>> {
    if object.spec == spec {
        Arc::clone(object)
    } else {
        Arc::new(PayloadObject { spec, ..**object })
    }
}

/// Returns the credentials for the first attempt of a pull. A node asks for the others only after a
/// refusal.
fn registry_auth(state: &State, id: SpecId) -> Option<Arc<RegistryAuth>> {
    let candidates = swarm_access::credentials_for_template(state, state.spec(id)?);
    candidates.into_iter().next()?.auth.ok()
}

/// Whether the agent creates the task's container. The container of a network attachment already
/// exists.
fn runs_container(state: &State, task: &Task) -> bool {
    state.spec(task.spec).is_none_or(|spec| spec.template.network_attachment_spec.is_none())
}

/// Compares all fields except the generation.
fn same_config(old: &NodeConfig, new: &NodeConfig) -> bool {
    let NodeConfig {
        generation: _,
        role,
        managers,
        fallback_addrs,
        root_ca,
        issuer,
        task_defaults,
    } = old;

    *role == new.role
        && *managers == new.managers
        && *fallback_addrs == new.fallback_addrs
        && *root_ca == new.root_ca
        && *issuer == new.issuer
        && *task_defaults == new.task_defaults
}

fn assigned(
    state: &State,
    task: &Task,
    sent: Option<&SentTask>,
    routed_ports: &RoutedPorts,
) -> AssignedTask {
    AssignedTask {
        id: task.id,
        spec: task.spec,
        slot: task.slot,
        primary: task.primary(),
        desired_state: if is_stop_deferred(state, task) {
            postpone_stop(task.desired_state, task.status.state)
        } else {
            task.desired_state
        },
        recorded_state: task.status.state,
        attachments: networks::attachments(state, task),
        generic_resources: task.generic_resources.to_vec(),
        has_host_access: state.has_host_access(),
        restriction: task_restriction(state, task),
        existing_volumes: swarm_data::volumes::existing_volumes(state, task),
        awaits_volumes: swarm_data::volumes::awaits_volumes(state, task),
        slot_volumes: swarm_data::volumes::slot_volumes(state, task).map(Box::new),
        image_volumes: swarm_data::volumes::image_volume_rules(state, task).map(Box::new),
        first_start_timeout: swarm_data::volumes::first_start_timeout(state, task),
        exclusive_data: swarm_data::volumes::exclusive_data(state, task),
        start_priority: super::start_priority::choose_start_priority(state, task),
        is_job: task.job_iteration.is_some(),
        awaits_healthy_primary: swarm_deploy::awaits_healthy_primary(state, task),
        keeps_unhealthy: keeps_unhealthy(state, task),
        port_rule: assigned_port_rule(state, task, routed_ports),
        recorded_check: recorded_check(state, task),
        restart: swarm_planner::orchestrator::restart_permit(state, task),
        probe: assigned_probe(state, task),
        pre_stop: assigned_hooks(state, task, sent),
    }
}

/// Reads the service as it is now, so that a new label replaces no task.
fn keeps_unhealthy(state: &State, task: &Task) -> bool {
    state.task_owner_labels(task).map(UnhealthyPolicy::from_labels) == Some(UnhealthyPolicy::Keep)
}

fn assigned_port_rule(
    state: &State,
    task: &Task,
    routed_ports: &RoutedPorts,
) -> Option<Arc<PortRule>> {
    let no_ports = BTreeSet::new();
    let routed = routed_ports.get(&task.service_id?).unwrap_or(&no_ports);
    let mut rule = swarm_specs::port_rule(state, task, routed)?;

    // An outdated task that is ready stays so. An update that adds a route together with its port
    // would otherwise leave all requests to its first new task.
    let open = task.status.listening.as_ref().map_or(&no_ports, |listening| &listening.open);
    if task.is_running()
        && !rule.routed.is_subset(open)
        && !swarm_specs::has_current_spec(state, task)
    {
        rule.routed.retain(|port| open.contains(port));
    }

    Some(Arc::new(rule))
}

fn recorded_check(state: &State, task: &Task) -> Option<RecordedCheck> {
    let status = &task.status;
    // A task that has lost the label still reports its recovery.
    let is_followed = keeps_unhealthy(state, task) || status.check.is_some() || status.lacks_port();
    if status.state != TaskState::Running || !is_followed {
        return None;
    }

    Some(RecordedCheck {
        state: status.check,
        lacks_port: status.lacks_port(),
        reported_at: status.timestamp,
    })
}

fn assigned_probe(state: &State, task: &Task) -> Option<Box<AssignedProbe>> {
    if task.status.state.is_terminal() {
        return None;
    }

    let probe = state.service(task.service_id?)?.primary_probe()?;
    // The check `primary` shows a refusal to the operator.
    let proof = TaskProof::for_service_label(state, task, PRIMARY_LABEL).ok()?;
    Some(Box::new(AssignedProbe {
        probe,
        plain_volumes: proof.plain_volumes().clone(),
        recorded_role: task.status.claimed_role,
        recorded_pass: task.status.passed_probe,
    }))
}

fn assigned_hooks(
    state: &State,
    task: &Task,
    sent: Option<&SentTask>,
) -> Option<Arc<AssignedHooks>> {
    if task.status.state.is_terminal() {
        return None;
    }

    // The tasks of a removed service stop with the hooks that were proved last.
    let Some(service) = state.service(task.service_id?) else { return sent?.pre_stop.clone() };

    let hooks = read_stop_hooks(&service.current.spec.labels)?;
    Some(Arc::new(match TaskProof::for_service_label(state, task, PRE_STOP_LABEL) {
        Ok(proof) => AssignedHooks::Allowed { hooks, plain_volumes: proof.plain_volumes().clone() },
        Err(_) => AssignedHooks::Refused,
    }))
}

/// A sidecar runs as long as its primary.
fn is_stop_deferred(state: &State, task: &Task) -> bool {
    let primary = task.primary().and_then(|id| state.task(id)).map_or(task, |primary| primary);
    let may_run = task.status.state == TaskState::Running || task.primary().is_some();

    may_run && task.desired_state == TaskState::Shutdown && primary.deferred_stop().is_some()
}

/// Returns the desired state that lets a task stay as it is.
///
/// A sidecar may have started while its agent had no session, so the recorded state does not tell
/// whether it runs. `Ready` neither starts nor stops it, because an agent's goals only go forward.
fn postpone_stop(desired: TaskState, recorded: TaskState) -> TaskState {
    if desired.is_desired() || recorded.is_terminal() {
        desired
    } else if recorded == TaskState::Running {
        TaskState::Running
    } else {
        TaskState::Ready
    }
}

fn node_config(state: &State, node_id: NodeId) -> Option<NodeConfig> {
    let node = state.node(node_id)?;
    let cluster = state.cluster()?;
    let managers = state
        .managers()
        .filter_map(|n| n.manager_addr.clone().map(|addr| RemoteManager { node_id: n.id(), addr }))
        .collect();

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

/// Returns the addresses that some workers would have after a promotion, assuming the managers'
/// port. Includes nodes that are down, so that the list rarely changes. A node that joins does not
/// trigger an update.
fn fallback_addrs(state: &State, except: NodeId) -> Vec<String> {
    let port = state
        .managers()
        .find_map(|n| n.manager_addr.as_ref()?.rsplit_once(':').map(|(_, port)| port));
    let Some(port) = port else { return Vec::new() };

    let workers = state.nodes().filter(|n| n.manager_addr.is_none() && n.id() != except);
    let addresses =
        workers.filter_map(|n| n.api.status.addr.parse::<IpAddr>().ok()).map(|ip| match ip {
            IpAddr::V4(ip) => format!("{ip}:{port}"),
            IpAddr::V6(ip) => format!("[{ip}]:{port}"),
        });
    addresses.take(FALLBACK_ADDRS_MAX).collect()
}

/// Returns the first assignment of a session. The tests of admission compare its size with the
/// budget of a stack.
pub fn complete_assignment(state: &State, node: NodeId) -> Option<Assignment> {
    let mut sent = SentAssignments::default();
    let update = sent.network_update(&mut Journal::new(state.clone()), state, node);
    sent.assign(state, node, update)
}

#[cfg(test)]
mod tests;
