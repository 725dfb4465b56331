//! Models a cluster with a manual clock. The name of an image decides what its containers do.

use serde::Serialize;
use serde_json::{Value, json};
use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};
use swarm_access::{Principal, View, resolve};
use swarm_data::volumes::{record_search, volumes_to_search};
use swarm_engine_api::Query;
use swarm_planner::{
    Planner,
    commands::{new_service, update_service},
    task_reports::record_statuses,
};
use swarm_specs::predicates::{is_desired, is_on_node};
use swarm_state::{Batch, Change, Object, State, Task};
use swarm_summary::{Inputs, LatestUsage, Parameters, SummaryError, Tally, problems};
use swarm_types::{routes::RouteList, *};

pub(crate) struct World {
    pub(crate) view: View,
    pub(crate) now: Timestamp,
    pub(crate) usage: LatestUsage,
    pub(crate) findings: Vec<Finding>,
    /// The length of a run of the images `crash` and `exit`.
    pub(crate) run_seconds: u64,
    /// The error of the image `crash`. With `None` it keeps running.
    pub(crate) error: Option<&'static str>,
    /// Accompanies `error`.
    pub(crate) cause: TaskCause,
    ids: Box<dyn IdSource>,
}

impl World {
    /// Creates the nodes n1, n2 … with 4 CPUs and 8 GiB each.
    pub(crate) fn with_nodes(count: usize) -> Self {
        let mut last = 0_u128;
        let ids = Box::new(move || {
            last = last.wrapping_add(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
            last.to_be_bytes()
        });
        let view = View { state: State::default(), principal: Principal::local() };
        let now = Timestamp::from_nanos(1_700_000_000_000_000_000);
        let mut world = Self {
            view,
            now,
            usage: LatestUsage::default(),
            findings: Vec::new(),
            run_seconds: 2,
            error: Some("task: non-zero exit (3)"),
            cause: TaskCause::default(),
            ids,
        };
        for number in 1..=count {
            let node = swarm_fixtures::ready_node(
                NodeId::from_random(world.ids.random()),
                &format!("n{number}"),
                now,
            );
            world.commit(Actor::Operator, vec![Change::create(Object::Node(Arc::new(node)))]);
        }
        world
    }

    /// Creates or updates a service. The part of its name before `_` is its stack.
    pub(crate) fn deploy(&mut self, name: &str, image: &str, mut spec: Value) {
        spec["Name"] = name.into();
        spec["Labels"][STACK_LABEL] = name.split('_').next().into();
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = image.into();
        let spec = serde_json::from_value(spec).unwrap();
        let changes = match self.view.state.service_named(name) {
            Some(service) => update_service(service, spec, self.now, &mut *self.ids),
            None => new_service(spec, self.now, &mut *self.ids).1,
        };
        self.commit(Actor::Operator, changes);
    }

    pub(crate) fn node_id(&self, name: &str) -> NodeId {
        resolve::node(&self.view, name).unwrap().id()
    }

    pub(crate) fn edit_node(&mut self, name: &str, edit: impl FnOnce(&mut Node)) {
        let mut node = Arc::clone(resolve::node(&self.view, name).unwrap());
        edit(&mut Arc::make_mut(&mut node).api);
        self.commit(Actor::Operator, vec![Change::update(Object::Node(node))]);
    }

    /// Returns each new text of the problems, looking after every pass and every round of reports.
    pub(crate) fn run(&mut self, seconds: u64) -> Vec<String> {
        let mut texts = Vec::new();
        self.advance(seconds, |world| texts.push(world.problem_text("")));
        texts.dedup();
        texts
    }

    /// Calls `observe` after every pass and every round of reports.
    pub(crate) fn advance(&mut self, seconds: u64, mut observe: impl FnMut(&Self)) {
        for _ in 0..seconds * 2 {
            self.now = self.now.after(Duration::from_millis(500));
            let plan =
                Planner::new(&self.view.state).plan(&self.view.state, self.now, &mut *self.ids);
            self.commit(Actor::Planner, plan.changes);
            let records =
                record_search(&self.view.state, &volumes_to_search(&self.view.state), &[].into());
            self.commit(Actor::Planner, records);
            observe(self);
            let reports = self
                .view
                .state
                .tasks()
                .filter_map(|task| Some((task.node_id?, [(task.id, self.next_status(task)?)])));
            let changes = reports
                .flat_map(|(node, report)| {
                    record_statuses(&self.view.state, node, &report, self.now).changes
                })
                .collect();
            self.commit(Actor::Agent, changes);
            observe(self);
        }
    }

    fn next_status(&self, task: &Task) -> Option<TaskStatus> {
        self.view
            .state
            .node(task.node_id?)
            .filter(|node| node.api.status.state == NodeState::Ready && is_on_node(task))?;
        let has_run = task
            .running_since
            .is_some_and(|since| self.now.since(since).as_secs() >= self.run_seconds);
        let image = &*self.view.state.spec(task.spec)?.template.container_spec.as_ref()?.image;
        let (state, err) = match image {
            _ if !is_desired(task) => (TaskState::Shutdown, ""),
            "missing" => (
                TaskState::Rejected,
                "manifest unknown: No such image: missing (pull failed: manifest unknown)",
            ),
            // Admission refuses a spec with a missing secret, so only a node can lack one.
            "no-secret" => (TaskState::Rejected, "the node lacks the secret key"),
            "huge" => (TaskState::Preparing, ""),
            "crash" if has_run => (TaskState::Failed, self.error?),
            "exit" if has_run => (TaskState::Complete, ""),
            _ => (task.desired_state.min(TaskState::Running), ""),
        };
        let container_status =
            Some(ContainerStatus { container_id: "c0ffee".into(), ..ContainerStatus::default() });
        if state <= task.status.state {
            return None;
        }

        let mut status = TaskStatus {
            state,
            err: err.into(),
            container_status,
            cause: self
                .cause
                .clone()
                .into_field()
                .filter(|_| matches!(state, TaskState::Failed | TaskState::Complete)),
            listening: if state == TaskState::Running { read_sockets(image) } else { None },
            timestamp: self.now,
            ..TaskStatus::default()
        };
        swarm_state::upgrade::causes::derive_task_cause(&mut status);
        Some(status)
    }

    pub(crate) fn commit(&mut self, by: Actor, changes: Vec<Change>) {
        let outcome = self
            .view
            .state
            .apply(self.view.state.applied() + 1, vec![Batch { by, guards: Vec::new(), changes }]);
        assert!(outcome.results[0].is_ok(), "{:?}", outcome.results);
    }

    pub(crate) fn get<T: Serialize>(
        &self,
        summary: impl Fn(&Inputs<'_>, &Parameters) -> Result<T, SummaryError>,
        query: &str,
    ) -> Value {
        let inputs = Inputs {
            view: &self.view,
            now: self.now,
            usage: &self.usage,
            tally: &Tally::new(&self.view, self.now),
            managers: &[],
        };
        json!(summary(&inputs, &Parameters::parse(Query::parse(query)).unwrap()).unwrap())
    }

    pub(crate) fn problems(&self, query: &str) -> Value {
        self.get(
            |inputs, parameters| problems::list(inputs.view, parameters, self.find_problems()),
            query,
        )
    }

    pub(crate) fn find_problems(&self) -> Vec<swarm_health::Problem> {
        let Self { ref view, now, ref findings, .. } = *self;
        let tally = &Tally::new(view, now);
        swarm_health::find_problems(&swarm_health::Observations {
            view,
            now,
            tally,
            routes: &RouteList::default(),
            findings,
            autoscale_obstacles: &Default::default(),
            slow_backups: &[],
            login_failures: &[],
            rollbacks: &swarm_deploy::DefaultRollbacks,
        })
    }

    pub(crate) fn problem_text(&self, query: &str) -> String {
        columns(&self.problems(query), "Title Cause").join("\n")
    }
}

/// Only these images need a port, which is 81.
fn read_sockets(image: &str) -> Option<Box<readiness::Listening>> {
    let sockets = match image {
        "wrong-port" => BTreeSet::from([SocketAddr::from(([0_u8; 4], 80))]),
        "hang" => BTreeSet::new(),
        _ => return None,
    };

    let rule = readiness::PortRule { published: [81].into(), ..Default::default() };
    Some(Box::new(rule.judge(&sockets)))
}

pub(crate) fn replicas(count: u64) -> Value {
    json!({"Mode": {"Replicated": {"Replicas": count}}})
}

/// Returns the named fields of each row.
pub(crate) fn columns(page: &Value, fields: &str) -> Vec<String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let line = |row: &Value| {
        fields
            .split(' ')
            .map(|field| text(row.pointer(&format!("/{field}")).unwrap()))
            .collect::<Vec<_>>()
            .join(" | ")
    };
    page["Rows"].as_array().unwrap().iter().map(line).collect()
}
