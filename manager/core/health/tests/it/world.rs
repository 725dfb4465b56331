//! Builds the input of the rules. Everything is created at [`START`], and the tests count time in
//! seconds from there.

use std::{collections::BTreeMap, time::Duration};
use swarm_access::{Principal, View};
use swarm_health::{
    LoginFailure, Observations, Problem, RollbackTargets, SlowBackup, Tally, find_problems,
};
use swarm_state::{Batch, Change, Node, Object, Service, State, Task};
use swarm_types::{
    Actor, ContainerSpec, Finding, NodeId, STACK_LABEL, ServiceId, ServiceSpec, StackPolicyId,
    TaskId, TaskState, Timestamp,
    access::{Rights, StackPolicy, UserRole},
    deploy::ServiceRollback,
    routes::RouteList,
};

pub(crate) const START: Timestamp = Timestamp::from_nanos(1_700_000_000_000_000_000);
pub(crate) const HOUR: u64 = 3600;
pub(crate) const DAY: u64 = 24 * HOUR;

pub(crate) fn at(seconds: u64) -> Timestamp {
    START.after(Duration::from_secs(seconds))
}

#[derive(Default)]
pub(crate) struct World {
    pub(crate) state: State,
    pub(crate) routes: RouteList,
    pub(crate) findings: Vec<Finding>,
    pub(crate) autoscale_obstacles: BTreeMap<ServiceId, String>,
    pub(crate) login_failures: Vec<LoginFailure>,
    pub(crate) slow_backups: Vec<SlowBackup>,
    id_count: u128,
}

impl World {
    /// Returns a cluster with the ready workers `n1` and `n2`.
    pub(crate) fn new() -> Self {
        let mut world = Self::default();
        for hostname in ["n1", "n2"] {
            let id = NodeId::from_random(world.next_id());
            world.put(Object::Node(swarm_fixtures::ready_node(id, hostname, START).into()));
        }
        world
    }

    pub(crate) fn next_id(&mut self) -> [u8; 16] {
        self.id_count += 1;
        self.id_count.to_be_bytes()
    }

    fn commit(&mut self, changes: Vec<Change>) {
        let batch = Batch { by: Actor::Planner, guards: Vec::new(), changes };
        let outcome = self.state.apply(self.state.applied() + 1, vec![batch]);
        assert!(outcome.results[0].is_ok(), "{:?}", outcome.results);
    }

    pub(crate) fn put(&mut self, object: Object) {
        self.commit(vec![Change::update(object)]);
    }

    pub(crate) fn node(&self, hostname: &str) -> Node {
        Node::clone(
            self.state.nodes().find(|node| node.api.description.hostname == hostname).unwrap(),
        )
    }

    pub(crate) fn edit_node(&mut self, hostname: &str, edit: impl FnOnce(&mut swarm_types::Node)) {
        let mut node = self.node(hostname);
        edit(&mut node.api);
        self.put(Object::Node(node.into()));
    }

    /// Adds a service of the stack `shop` with one replica and no task.
    pub(crate) fn add_service(
        &mut self,
        name: &str,
        edit: impl FnOnce(&mut ServiceSpec),
    ) -> Service {
        let mut spec = ServiceSpec { name: name.into(), ..Default::default() };
        spec.labels.insert(STACK_LABEL.into(), "shop".into());
        spec.mode.replicated.get_or_insert_default().replicas = Some(1);
        container_of(&mut spec).image = "nginx".into();
        edit(&mut spec);

        let (id, changes) =
            swarm_planner::commands::new_service(spec, START, &mut || self.next_id());
        self.commit(changes);
        Service::clone(self.state.service(id).unwrap())
    }

    /// Adds a task in slot 1 on `n1`.
    pub(crate) fn add_task(
        &mut self,
        service: &Service,
        state: TaskState,
        edit: impl FnOnce(&mut Task),
    ) {
        let id = TaskId::from_random(self.next_id());
        let mut task = swarm_fixtures::task(id, service.current.template, START);
        task.service_id = Some(service.id);
        task.node_id = Some(self.node("n1").id());
        task.status.state = state;
        edit(&mut task);

        self.put(Object::Task(task.into()));
    }

    pub(crate) fn add_policy(&mut self, stack: &str, edit: impl FnOnce(&mut StackPolicy)) {
        let mut policy = StackPolicy::new(StackPolicyId::from_random(self.next_id()), stack);
        edit(&mut policy);
        self.put(Object::StackPolicy(policy.into()));
    }

    pub(crate) fn admin(&self) -> View {
        View { state: self.state.clone(), principal: Principal::local() }
    }

    pub(crate) fn viewer(&self, stack: &str) -> View {
        let mut view = self.admin();
        view.principal.rights =
            Rights { role: UserRole::Viewer, stacks: [stack.into()].into(), ..Default::default() };
        view
    }

    /// Also checks that each problem has its action.
    #[track_caller]
    pub(crate) fn problems(&self, view: &View, seconds: u64) -> Vec<Problem> {
        let now = at(seconds);
        let problems = find_problems(&Observations {
            view,
            now,
            tally: &Tally::new(view, now),
            routes: &self.routes,
            findings: &self.findings,
            autoscale_obstacles: &self.autoscale_obstacles,
            login_failures: &self.login_failures,
            slow_backups: &self.slow_backups,
            rollbacks: &NoHistory,
        });

        for problem in &problems {
            let program = problem.command.split_once(' ').map(|(program, _)| program);
            assert!(matches!(program, Some("swarm" | "docker")), "no action in {problem:?}");
        }
        problems
    }

    /// Returns a line `BUTTON: COMMAND` or `COMMAND` for each problem that an admin sees.
    #[track_caller]
    pub(crate) fn actions(&self, seconds: u64) -> String {
        let problems = self.problems(&self.admin(), seconds);
        let lines = problems.into_iter().map(|problem| match problem.repair {
            Some(repair) => format!("{:?}: {}", repair.action, problem.command),
            None => problem.command,
        });
        Vec::from_iter(lines).join("\n")
    }

    /// Returns a line `SEVERITY CHECK: TITLE` for each problem that an admin sees. Also checks that
    /// the viewer of an unrelated stack sees none.
    #[track_caller]
    pub(crate) fn report(&self, seconds: u64) -> String {
        let leaked = self.problems(&self.viewer("unrelated"), seconds);
        assert!(leaked.is_empty(), "another stack sees {leaked:?}");

        let problems = self.problems(&self.admin(), seconds);
        let lines = problems
            .iter()
            .map(|problem| format!("{:?} {}: {}", problem.severity, problem.check, problem.title));
        Vec::from_iter(lines).join("\n")
    }

    /// Expects exactly one problem.
    #[track_caller]
    pub(crate) fn assert_cause(&self, seconds: u64, part: &str) {
        let problems = self.problems(&self.admin(), seconds);
        assert!(
            matches!(&problems[..], [only] if only.cause.contains(part)),
            "expected {part:?} in {problems:?}"
        );
    }
}

/// The stacks and services of this world have no earlier revision.
struct NoHistory;

impl RollbackTargets for NoHistory {
    fn of_stack(&self, _: &View, _: &str) -> Option<u64> {
        None
    }

    fn of_service(&self, _: &View, _: &Service) -> Option<ServiceRollback> {
        None
    }

    fn after_failed_rollback(&self, _: &View, _: &str, _: &[&str]) -> Option<u64> {
        None
    }
}

pub(crate) fn container_of(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    spec.task_template.container_spec.get_or_insert_default()
}
