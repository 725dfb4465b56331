//! Models a cluster for the planner: a state, agents that follow their assignments, and a manual
//! clock.

use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_planner::{
    Plan, Planner,
    commands::{new_service, remove_node, remove_service, rollback_service, update_service},
    task_reports::record_statuses,
    unfinished_updates::carry_over_update,
};
use swarm_state::{ApplyOutcome, Batch, Change, Cluster, Key, Node, Object, Service, State, Task};
use swarm_types::*;

/// Generates deterministic ids, so that the same steps always give the same plan.
#[derive(Debug, Clone, Default)]
pub(crate) struct Ids(pub(crate) u64);

impl IdSource for Ids {
    fn random(&mut self) -> [u8; 16] {
        self.0 += 1;
        // Scatters the ids, so that their order is independent of the order of creation.
        let high = self.0.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&high.to_be_bytes());
        bytes[8..].copy_from_slice(&self.0.to_be_bytes());
        bytes
    }
}

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) state: State,
    pub(crate) planner: Planner,
    pub(crate) now: Timestamp,
    pub(crate) leader_since: Timestamp,
    pub(crate) ids: Ids,
    /// The nodes on which a search finds each unknown volume.
    pub(crate) filled: Vec<NodeId>,
    names: BTreeMap<NodeId, String>,
}

pub(crate) struct RenderedPlan {
    pub(crate) plan: Plan,
    text: String,
}

impl RenderedPlan {
    /// Returns one line per change, in order.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }
}

pub(crate) const GIB: i64 = 1 << 30;

impl World {
    /// Creates the ready nodes n1, n2 … with 4 CPUs and 8 GiB each.
    pub(crate) fn with_nodes(count: usize) -> Self {
        let state = State::default();
        let planner = Planner::new(&state);
        let mut world = Self {
            state,
            planner,
            now: Timestamp::from_nanos(1_700_000_000_000_000_000),
            leader_since: Timestamp::default(),
            ids: Ids::default(),
            filled: Vec::new(),
            names: BTreeMap::new(),
        };
        for number in 1..=count {
            world.add_node(&format!("n{number}"));
        }
        world
    }

    /// Adds a node whose id sorts by its number.
    pub(crate) fn add_node(&mut self, name: &str) -> NodeId {
        let number: u128 = name.trim_start_matches('n').parse().expect("nodes are called n1, n2 …");
        let id = NodeId::from_random((number << 64).to_be_bytes());
        self.names.insert(id, name.to_owned());
        let node = swarm_fixtures::ready_node(id, name, self.now);
        self.commit(Actor::Operator, vec![Change::create(Object::Node(Arc::new(node)))]);
        id
    }

    /// Installs a volume plugin on all nodes.
    pub(crate) fn with_plugin(mut self, name: &str) -> Self {
        let plugin = swarm_types::PluginDescription { kind: "Volume".into(), name: name.into() };
        for host in Vec::from_iter(self.names.values().cloned()) {
            self.edit_node(&host, |node| node.api.description.engine.plugins.push(plugin.clone()));
        }
        self
    }

    /// Adds a replicated service.
    pub(crate) fn service(self, name: &str, replicas: u64) -> Self {
        self.service_with(name, replicas, |_| {})
    }

    pub(crate) fn service_with(
        mut self,
        name: &str,
        replicas: u64,
        edit: impl FnOnce(&mut ServiceSpec),
    ) -> Self {
        let mode = ServiceMode {
            replicated: Some(ReplicatedService { replicas: Some(replicas) }),
            ..ServiceMode::default()
        };
        self.add_service(name, mode, edit);
        self
    }

    /// Adds a global service.
    pub(crate) fn global(self, name: &str) -> Self {
        self.global_with(name, |_| {})
    }

    pub(crate) fn global_with(mut self, name: &str, edit: impl FnOnce(&mut ServiceSpec)) -> Self {
        self.add_service(
            name,
            ServiceMode { global: Some(GlobalService {}), ..ServiceMode::default() },
            edit,
        );
        self
    }

    pub(crate) fn add_service(
        &mut self,
        name: &str,
        mode: ServiceMode,
        edit: impl FnOnce(&mut ServiceSpec),
    ) -> ServiceId {
        let mut spec = ServiceSpec {
            name: name.to_owned(),
            task_template: TaskSpec {
                container_spec: Some(ContainerSpec {
                    image: "image:1".into(),
                    ..ContainerSpec::default()
                }),
                ..TaskSpec::default()
            },
            mode,
            ..ServiceSpec::default()
        };
        edit(&mut spec);
        let (id, changes) = new_service(spec, self.now, &mut self.ids);
        self.commit(Actor::Operator, changes);
        id
    }

    pub(crate) fn settled(mut self) -> Self {
        self.settle();
        self
    }

    /// Runs the planner and the agents until nothing changes, without advancing the clock.
    pub(crate) fn settle(&mut self) {
        for _ in 0..100 {
            let names = swarm_data::volumes::volumes_to_search(&self.state);
            if !names.is_empty() {
                let reports = self.filled.iter().map(|node| (*node, names.clone())).collect();
                self.commit(
                    Actor::Planner,
                    swarm_data::volumes::record_search(&self.state, &names, &reports),
                );
            }
            let planned = self.step();
            if planned.is_empty() && !self.run_agents() {
                return;
            }
        }
        panic!("the world does not settle:\n{}", self.step());
    }

    /// Advances the clock second by second and settles after each step.
    pub(crate) fn settle_for(&mut self, seconds: u64) {
        self.settle();
        for _ in 0..seconds {
            self.advance(1);
            self.settle();
        }
    }

    pub(crate) fn advance(&mut self, seconds: u64) {
        self.now = self.now.after(Duration::from_secs(seconds));
    }

    /// Advances the clock without a leader, and starts a new planner.
    pub(crate) fn elect_leader_after(&mut self, seconds: u64) {
        self.advance(seconds);
        self.leader_since = self.now;
        self.planner = Planner::new(&self.state).leading_since(self.now);
    }

    pub(crate) fn set_clock_back(&mut self, seconds: i64) {
        self.now = Timestamp::from_nanos(self.now.as_nanos() - seconds * 1_000_000_000);
    }

    /// Returns the next plan, and asserts that a full pass returns the same.
    pub(crate) fn plan(&mut self) -> RenderedPlan {
        let full = Planner::new(&self.state).leading_since(self.leader_since).plan(
            &self.state,
            self.now,
            &mut self.ids.clone(),
        );
        let plan = self.planner.plan(&self.state, self.now, &mut self.ids.clone());
        let text = self.render(&plan.changes);
        assert_eq!(
            text,
            self.render(&full.changes),
            "the incremental plan is on the left, the full one on the right"
        );
        assert_eq!(plan.changes, full.changes);
        let due = |plan: &Plan| plan.next_pass_in.unwrap_or(Duration::MAX);
        assert!(
            due(&plan) <= due(&full),
            "{:?} is later than {:?}",
            plan.next_pass_in,
            full.next_pass_in
        );
        RenderedPlan { plan, text }
    }

    /// Plans, applies the plan and returns its text.
    pub(crate) fn step(&mut self) -> String {
        // Every third plan is lost first, as after a conflict.
        if self.state.applied().is_multiple_of(3) {
            self.plan();
        }
        let RenderedPlan { plan, text } = self.plan();
        if !plan.changes.is_empty() {
            // Skips the ids that the plan used.
            self.ids.0 += plan.changes.len() as u64;
            self.commit(Actor::Planner, plan.changes);
        }
        text
    }

    pub(crate) fn commit(&mut self, by: Actor, changes: Vec<Change>) {
        let applied = self.apply(by, changes);
        for result in &applied.results {
            assert!(result.is_ok(), "{result:?}");
        }
    }

    pub(crate) fn apply(&mut self, by: Actor, changes: Vec<Change>) -> ApplyOutcome {
        let applied =
            self.state.apply(self.state.applied() + 1, vec![Batch { by, guards: vec![], changes }]);
        self.planner.observe(&applied.events, &self.state);
        applied
    }

    /// Lets the agent of every ready node advance each of its tasks by one step. Returns whether
    /// any task changed.
    pub(crate) fn run_agents(&mut self) -> bool {
        let mut reports: BTreeMap<NodeId, Vec<(TaskId, TaskStatus)>> = BTreeMap::new();
        for task in self.state.tasks() {
            let Some(node) = task.node_id.filter(|_| {
                task.status.state >= TaskState::Assigned && !task.status.state.is_terminal()
            }) else {
                continue;
            };
            let is_ready =
                self.state.node(node).is_some_and(|n| n.api.status.state == NodeState::Ready);
            let next = match task.desired_state {
                TaskState::Complete => TaskState::Running, // The test reports the completion.
                desired if desired > TaskState::Running => TaskState::Shutdown,
                TaskState::Ready => TaskState::Ready,
                _ => TaskState::Running,
            };
            let primary = task.primary().and_then(|id| self.state.task(id)).unwrap_or(task);
            if is_ready && task.status.state < next && primary.deferred_stop().is_none() {
                reports.entry(node).or_default().push((task.id, self.status(next)));
            }
        }
        let worked = !reports.is_empty();
        for (node, reports) in reports {
            self.record_reports(node, &reports);
        }
        worked
    }

    fn status(&self, state: TaskState) -> TaskStatus {
        TaskStatus {
            state,
            timestamp: self.now,
            message: state.to_string(),
            ..TaskStatus::default()
        }
    }

    pub(crate) fn record_reports(&mut self, node: NodeId, reports: &[(TaskId, TaskStatus)]) {
        let recorded = record_statuses(&self.state, node, reports, self.now);
        assert_eq!(recorded.refused, []);
        self.commit(Actor::Agent, recorded.changes);
    }

    /// Reports a state for the slot's newest desired task.
    pub(crate) fn report(&mut self, task: &str, state: TaskState) {
        let task = self.newest(task);
        let node = task.node_id.expect("the task is on a node");
        self.record_reports(node, &[(task.id, self.status(state))]);
    }

    /// Reports that the slot's newest desired task has exited with 3, and restarts in place.
    pub(crate) fn report_crash(&mut self, task: &str) {
        self.report_change(&self.newest(task), swarm_fixtures::crashed);
    }

    /// Reports that the task runs again after [`Self::report_crash`].
    pub(crate) fn report_healed(&mut self, task: &str) {
        self.report_change(&self.newest(task), swarm_fixtures::healed);
    }

    /// Reports the status that `change` makes of the stored one.
    pub(crate) fn report_change(&mut self, task: &Task, change: fn(TaskStatus) -> TaskStatus) {
        let status = change(TaskStatus { timestamp: self.now, ..task.status.clone() });
        self.record_reports(task.node_id.expect("the task is on a node"), &[(task.id, status)]);
    }

    pub(crate) fn report_task(&mut self, task: &Task, state: TaskState) {
        let node = task.node_id.expect("the task is on a node");
        self.record_reports(node, &[(task.id, self.status(state))]);
    }

    /// Returns the newest desired task of a slot such as `web.2` or `agent.n1`.
    pub(crate) fn newest(&self, name: &str) -> Arc<Task> {
        let tasks = self.state.tasks().filter(|t| {
            t.effective_desired_state() <= TaskState::Complete && self.task_name(t) == name
        });
        let newest = tasks.max_by_key(|t| t.created_at).unwrap_or_else(|| panic!("no task {name}"));
        Arc::clone(newest)
    }

    pub(crate) fn edit_node(&mut self, name: &str, edit: impl FnOnce(&mut Node)) {
        let mut node = (**self.node(name)).clone();
        let before = node.api.status.state;
        edit(&mut node);
        if node.api.status.state != before {
            node.state_since = self.now;
        }
        self.commit(Actor::Operator, vec![Change::update(Object::Node(Arc::new(node)))]);
    }

    pub(crate) fn node(&self, name: &str) -> &Arc<Node> {
        let id = self.node_id(name);
        self.state.node(id).expect("the node exists")
    }

    pub(crate) fn node_id(&self, name: &str) -> NodeId {
        *self.names.iter().find(|(_, n)| *n == name).expect("the node has existed").0
    }

    pub(crate) fn availability(&mut self, name: &str, availability: Availability) {
        self.edit_node(name, |n| n.api.spec.availability = availability);
    }

    pub(crate) fn drain(&mut self, name: &str) {
        self.availability(name, Availability::Drain);
    }

    pub(crate) fn activate(&mut self, name: &str) {
        self.availability(name, Availability::Active);
    }

    pub(crate) fn node_state(&mut self, name: &str, state: NodeState) {
        self.edit_node(name, |n| n.api.status.state = state);
    }

    pub(crate) fn down(&mut self, name: &str) {
        self.node_state(name, NodeState::Down);
    }

    pub(crate) fn label(&mut self, name: &str, key: &str, value: &str) {
        self.edit_node(name, |n| {
            n.api.spec.labels.insert(key.into(), value.into());
        });
    }

    pub(crate) fn remove_node(&mut self, name: &str) {
        let changes = remove_node(&self.state, self.node_id(name), self.now);
        self.commit(Actor::Planner, changes);
    }

    pub(crate) fn get(&self, service: &str) -> &Arc<Service> {
        self.state.service_named(service).expect("the service exists")
    }

    pub(crate) fn update(&mut self, service: &str, edit: impl FnOnce(&mut ServiceSpec)) {
        let service = Arc::clone(self.get(service));
        let mut spec = (*service.current.spec).clone();
        edit(&mut spec);

        let mut changes = update_service(&service, spec, self.now, &mut self.ids);
        carry_over_update(&self.state, &service, &mut changes, self.now);
        self.commit(Actor::Operator, changes);
    }

    pub(crate) fn scale(&mut self, service: &str, replicas: u64) {
        self.update(service, |spec| {
            spec.mode.replicated = Some(ReplicatedService { replicas: Some(replicas) })
        });
    }

    pub(crate) fn image(&mut self, service: &str, image: &str) {
        self.update(service, |spec| {
            spec.task_template.container_spec.get_or_insert_default().image = image.into()
        });
    }

    pub(crate) fn rollback(&mut self, service: &str) {
        let changes =
            rollback_service(self.get(service), self.now).expect("there is a previous spec");
        self.commit(Actor::Operator, changes);
    }

    pub(crate) fn promote(
        &mut self,
        service: &str,
    ) -> Result<(), swarm_planner::canary::CanaryError> {
        let change =
            swarm_planner::canary::promote_canary(&self.state, self.get(service), self.now)?;
        self.commit(Actor::Operator, vec![change]);
        Ok(())
    }

    pub(crate) fn remove(&mut self, service: &str) {
        let changes = remove_service(self.get(service));
        self.commit(Actor::Operator, changes);
    }

    /// Sets how many tasks of a slot are kept.
    pub(crate) fn history_limit(&mut self, limit: i64) {
        let spec = SwarmSpec {
            orchestration: OrchestrationConfig { task_history_retention_limit: Some(limit) },
            ..SwarmSpec::default()
        };
        let api = Swarm {
            spec,
            data_path_port: 0,
            subnet_size: 0,
            ..swarm_fixtures::swarm(ClusterId::from_random([1; 16]), self.now)
        };
        let version = self.state.version(Key::Cluster).unwrap_or_default();
        let mut cluster = Cluster::new(api, String::new());
        cluster.api.version = version;
        self.commit(Actor::Operator, vec![Change::update(Object::Cluster(Arc::new(cluster)))]);
    }

    /// `service.slot`, or `service.node` for global services.
    pub(crate) fn task_name(&self, task: &Task) -> String {
        let spec = self.state.spec(task.spec).expect("the template is stored");
        match (task.slot, task.node_id) {
            (0, Some(node)) => format!("{}.{}", spec.service_name, self.names[&node]),
            (slot, _) => format!("{}.{slot}", spec.service_name),
        }
    }

    fn node_name(&self, id: Option<NodeId>) -> &str {
        id.map_or("no node", |id| self.names[&id].as_str())
    }

    /// Lists the service's tasks by slot and age: `web.1 on n1 running, desired running`.
    pub(crate) fn tasks(&self, service: &str) -> String {
        let mut tasks: Vec<_> = self
            .state
            .tasks()
            .filter(|t| self.state.spec(t.spec).is_some_and(|s| s.service_name == service))
            .collect();
        tasks.sort_by_key(|t| (t.slot, t.node_id.filter(|_| t.slot == 0), t.created_at));
        let line = |t: &&Arc<Task>| {
            let err =
                if t.status.err.is_empty() { String::new() } else { format!(": {}", t.status.err) };
            format!(
                "{} on {} {}, desired {}{err}\n",
                self.task_name(t),
                self.node_name(t.node_id),
                t.status.state,
                t.desired_state
            )
        };
        tasks.iter().map(line).collect()
    }

    /// Counts the desired tasks on each node, in node order.
    pub(crate) fn spread(&self, service: &str) -> Vec<usize> {
        let mut counts: BTreeMap<NodeId, usize> =
            self.state.nodes().map(|n| (n.api.id, 0)).collect();
        for task in self
            .state
            .tasks_of_service(self.get(service).id)
            .filter(|t| t.effective_desired_state() <= TaskState::Running)
        {
            if let Some(count) = task.node_id.and_then(|id| counts.get_mut(&id)) {
                *count += 1;
            }
        }
        counts.into_values().collect()
    }

    /// Counts the tasks whose desired and observed states are `running`.
    pub(crate) fn running(&self, service: &str) -> usize {
        let tasks = self.state.tasks_of_service(self.get(service).id);
        tasks
            .filter(|t| {
                t.effective_desired_state() == TaskState::Running
                    && t.status.state == TaskState::Running
            })
            .count()
    }

    pub(crate) fn update_status(&self, service: &str) -> String {
        self.get(service)
            .update
            .as_ref()
            .map_or("none".to_owned(), |u| format!("{}: {}", u.state, u.message))
    }

    fn render(&self, changes: &[Change]) -> String {
        changes
            .iter()
            .filter(|change| !matches!(change.key(), Key::Volume(_)))
            .map(|change| self.render_change(change) + "\n")
            .collect()
    }

    fn render_change(&self, change: &Change) -> String {
        match change {
            Change::Delete { key: Key::Task(id), .. } => {
                format!("delete {}", self.task_name(self.state.task(*id).expect("it was stored")))
            }
            Change::Delete { key: Key::Spec(_), .. } => "delete template".to_owned(),
            Change::Delete { key, .. } => format!("delete {key:?}"),
            Change::Put { object: Object::Task(task), .. } => match self.state.task(task.id) {
                None => self.render_creation(task),
                Some(old) => self.render_transition(old, task),
            },
            Change::Put { object: Object::Service(service), .. } => {
                let old = self.state.service(service.id).and_then(|s| s.update.clone());
                let message = service
                    .update
                    .clone()
                    .filter(|new| Some(new) != old.as_ref())
                    .map_or("notes".to_owned(), |u| u.message);
                format!("service {}: {message}", service.current.spec.name)
            }
            Change::Put { object, .. } => format!("put {:?}", object.key()),
        }
    }

    fn render_creation(&self, task: &Task) -> String {
        let verb = if task.desired_state == TaskState::Ready { "prepare" } else { "create" };
        if task.status.state == TaskState::Assigned {
            format!("{verb} {} on {}", self.task_name(task), self.node_name(task.node_id))
        } else {
            format!("{verb} {}: {}", self.task_name(task), task.status.err)
        }
    }

    fn render_transition(&self, old: &Task, new: &Task) -> String {
        let name = self.task_name(new);
        let node = self.node_name(new.node_id);
        if old.status.state != new.status.state && new.status.state != TaskState::Shutdown {
            return match new.status.state {
                TaskState::Assigned if old.desired_state != new.desired_state => {
                    format!("assign {name} to {node} and start it")
                }
                TaskState::Assigned => format!("assign {name} to {node}"),
                TaskState::Rejected => format!("reject {name} on {node}: {}", new.status.err),
                TaskState::Orphaned => format!("orphan {name} on {node}: {}", new.status.message),
                other => format!("{other} {name}"),
            };
        }
        match (old.desired_state != new.desired_state, new.desired_state) {
            (true, TaskState::Running | TaskState::Complete) => format!("start {name} on {node}"),
            (true, TaskState::Shutdown) => format!("stop {name} on {node}"),
            (true, TaskState::Remove) => format!("remove {name} on {node}"),
            _ if old.is_absent() != new.is_absent() => {
                format!("{} {name} on {node}", if new.is_absent() { "miss" } else { "reinstate" })
            }
            _ if old.deferred_stop() != new.deferred_stop() => {
                format!(
                    "{} {name} on {node}",
                    if new.is_in_service() { "serve" } else { "release" }
                )
            }
            _ if old.has_given_up_slot() != new.has_given_up_slot() => {
                format!("{} {name}", if new.has_given_up_slot() { "supersede" } else { "keep" })
            }
            _ => format!("wait {name}: {}", new.status.err),
        }
    }
}

pub(crate) fn reserve_memory(bytes: i64) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        let reservations = Some(Resources { memory_bytes: bytes, ..Resources::default() });
        spec.task_template.resources =
            Some(ResourceRequirements { reservations, ..ResourceRequirements::default() });
    }
}

pub(crate) fn constrain(constraints: &[&str]) -> impl FnOnce(&mut ServiceSpec) {
    let constraints = constraints.iter().map(|c| (*c).to_owned()).collect();
    move |spec| spec.task_template.placement.get_or_insert_default().constraints = constraints
}

pub(crate) fn label(name: &str, value: &str) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| drop(spec.labels.insert(name.into(), value.into()))
}

/// Makes the service a server, with a route that needs no ingress network.
pub(crate) fn routed(spec: &mut ServiceSpec) {
    label("traefik.http.routers.web.rule", "Host(`web.test`)")(spec);
}

pub(crate) fn host_port(port: u32) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        let port = PortConfig {
            target_port: 80,
            published_port: port,
            publish_mode: PublishMode::Host,
            ..PortConfig::default()
        };
        spec.endpoint_spec.get_or_insert_default().ports.push(port);
    }
}

pub(crate) fn restart(
    condition: RestartCondition,
    delay: Duration,
    max_attempts: u64,
) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        spec.task_template.restart_policy = Some(RestartPolicy {
            condition,
            delay: Some(delay.as_nanos() as Nanos),
            max_attempts: Some(max_attempts),
            window: None,
        });
    }
}
