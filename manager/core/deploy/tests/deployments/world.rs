//! A cluster on virtual time. The image decides what a container does.
//!
//! `bad` exits a second after its start, and `unhealthy` fails before it runs. `brief` exits
//! with 0. `slow` needs a minute to become healthy or to complete, and `stuck` never does either.
//! `deaf` listens on another port than its service needs, and `late` opens that port after a minute.

use serde_json::json;
use std::{collections::BTreeSet, convert::Infallible, sync::Arc, time::Duration};
use swarm_access::{Principal, View};
use swarm_deploy::*;
use swarm_health::{ProgressQuery, Selection};
use swarm_planner::{
    Planner,
    allocator::leave_taken_ports,
    commands::{new_service, remove_service, update_service_with},
    revisions::record_revision,
    task_reports::record_statuses,
};
use swarm_state::{
    Batch, Change, Cluster, Guard, Network, Object, RevisionService, Service, State, Task,
};
use swarm_types::{deploy::*, *};

const TICKS_MAX: usize = 2000;

#[derive(Clone)]
struct Ids(u64);

impl IdSource for Ids {
    fn random(&mut self) -> [u8; 16] {
        self.0 += 1;
        u128::from(self.0).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835).to_be_bytes()
    }
}

#[derive(Clone)]
pub(crate) struct World {
    pub(crate) state: State,
    time: LeaderTime,
    ids: Ids,
    pub(crate) seconds: u64,
    /// While set, `bad` works.
    pub(crate) is_cured: bool,
    pub(crate) job_tasks: BTreeSet<TaskId>,
}

/// Parses services such as `db=1; migrate=1 job healthy:db; web=1 x3 completed:migrate`.
pub(crate) fn parse(file: &str) -> Vec<StackServiceSpec> {
    let parse_service = |line: &str| {
        let mut words = line.split_whitespace();
        let (name, image) = words.next().and_then(|word| word.split_once('=')).expect("NAME=IMAGE");
        let mut spec = json!({"Name": name, "Labels": {STACK_LABEL: "shop"}, "TaskTemplate": {"ContainerSpec": {"Image": image}}, "Mode": {"Replicated": {"Replicas": 1}}});
        let mut depends_on = Vec::new();
        for word in words {
            let (key, service) = word.split_once(':').unwrap_or((word, ""));
            let mut depend = |condition| {
                depends_on.push(Dependency {
                    service: service.to_owned(),
                    condition,
                    optional: ["optional", "wanted"].contains(&key),
                })
            };
            match key {
                "job" => spec["Mode"] = json!({"ReplicatedJob": {}}),
                "global-job" => spec["Mode"] = json!({"GlobalJob": {}}),
                "global" => spec["Mode"] = json!({"Global": {}}),
                "x3" => spec["Mode"]["Replicated"]["Replicas"] = json!(3),
                "x0" => spec["Mode"]["Replicated"]["Replicas"] = json!(0),
                "on-failure" => {
                    spec["TaskTemplate"]["RestartPolicy"] = json!({"Condition": "on-failure"})
                }
                "nowhere" => {
                    spec["TaskTemplate"]["Placement"] =
                        json!({"Constraints": ["node.labels.ready==yes"]})
                }
                "paused" => {
                    spec["TaskTemplate"]["Placement"] = json!({"Constraints": ["node.id == none"]})
                }
                "with" => spec["Labels"][placement::WITH_LABEL] = json!(service),
                "traefik" => {
                    spec["Labels"]["traefik.http.routers.a.rule"] = json!("Host(`a.test`)")
                }
                "port-label" => {
                    spec["Labels"]["traefik.http.services.web.loadbalancer.server.port"] =
                        json!("81")
                }
                "routed" => spec["Labels"][ROUTE_LABEL] = json!(format!("{name}.test:80")),
                "route" => spec["Labels"][ROUTE_LABEL] = json!(service),
                "via" => spec["Labels"]["traefik.http.routers.a.service"] = json!(service),
                "outside" => spec["Labels"][STACK_LABEL] = json!("other"),
                "reloads" => spec["Labels"][RELOAD_LABEL] = json!("HUP"),
                "minutely" => spec["Labels"]["swarm.schedule"] = json!("* * * * *"),
                "once" => spec["TaskTemplate"]["RestartPolicy"] = json!({"Condition": "none"}),
                "hourly" => {
                    spec["TaskTemplate"]["RestartPolicy"] =
                        json!({"Condition": "any", "Delay": 3_600_000_000_000_i64})
                }
                "reverts" => {
                    spec["UpdateConfig"] = json!({"Parallelism": 1, "FailureAction": "rollback"})
                }
                "pauses" => {
                    spec["UpdateConfig"] = json!({"Parallelism": 1, "FailureAction": "pause"})
                }
                "continues" => {
                    spec["UpdateConfig"] = json!({"Parallelism": 1, "FailureAction": "continue"})
                }
                "checked" => {
                    spec["TaskTemplate"]["ContainerSpec"]["Healthcheck"] =
                        json!({"Test": ["CMD", "true"]})
                }
                "probed" => spec["Labels"]["swarm.primary"] = json!("http:8008/primary"),
                "timeout" => spec["Labels"][readiness::READY_TIMEOUT_LABEL] = json!(service),
                "canary" => spec["Labels"]["swarm.canary"] = json!("1"),
                "removed-secret" => {
                    spec["TaskTemplate"]["ContainerSpec"]["Secrets"] =
                        json!([{"SecretID": SecretId::from_random([1; 16])}])
                }
                "secret" => {
                    spec["TaskTemplate"]["ContainerSpec"]["Secrets"] =
                        json!([{"SecretID": secret_id()}])
                }
                "data" => {
                    spec["Labels"]["swarm.volume.sticky"] = json!("true");
                    spec["TaskTemplate"]["ContainerSpec"]["Mounts"] =
                        json!([{"Type": "bind", "Source": "/srv", "Target": "/data"}]);
                }
                "writers" => spec["Labels"][volumes::WRITERS_LABEL] = json!(service),
                "port" => {
                    spec["EndpointSpec"] = json!({"Ports": [{"PublishMode": "host", "PublishedPort": 80, "TargetPort": 80}]})
                }
                "ingress" => {
                    spec["EndpointSpec"] = json!({"Ports": [{"PublishMode": "ingress", "PublishedPort": 8080, "TargetPort": 80}]})
                }
                "beside" => spec["Labels"]["swarm.sidecar-of"] = json!(service),
                "started" | "wanted" => depend(DependencyCondition::Started),
                "healthy" => depend(DependencyCondition::Healthy),
                "completed" | "optional" => depend(DependencyCondition::CompletedSuccessfully),
                _ => panic!("unknown word {word}"),
            }
        }
        StackServiceSpec { spec: serde_json::from_value(spec).expect("a spec"), depends_on }
    };
    file.split(';').map(parse_service).collect()
}

fn secret_id() -> SecretId {
    SecretId::from_random([2; 16])
}

fn image_of(template: &TaskSpec) -> &str {
    &template.container_spec.as_ref().expect("a container").image
}

impl World {
    pub(crate) fn new() -> Self {
        let now = Timestamp::from_nanos(1_000_000_000_000_000);
        let time = LeaderTime { now, leader_since: now };
        let mut world = Self {
            state: State::default(),
            time,
            ids: Ids(0),
            seconds: 0,
            is_cured: false,
            job_tasks: BTreeSet::new(),
        };
        let cluster = Cluster::new(
            swarm_fixtures::swarm(ClusterId::from_random([1; 16]), now),
            String::new(),
        );
        let nodes = [1, 2].map(|number| {
            Object::Node(Arc::new(swarm_fixtures::ready_node(
                NodeId::from_random([number; 16]),
                "host",
                now,
            )))
        });
        world.apply(
            Actor::Operator,
            nodes
                .into_iter()
                .chain([Object::Cluster(Arc::new(cluster))])
                .map(Change::create)
                .collect(),
        );
        world
    }

    #[track_caller]
    pub(crate) fn deployed(file: &str) -> Self {
        let mut world = Self::new();
        assert_eq!(world.deploy(file), "succeeded");
        world
    }

    fn apply(&mut self, by: Actor, changes: Vec<Change>) {
        if !changes.is_empty() {
            let mut outcome = self
                .state
                .apply(self.state.applied() + 1, vec![Batch { by, guards: vec![], changes }]);
            outcome.results.remove(0).expect("the batch applies");
        }
    }

    fn put(&mut self, spec: ServiceSpec, versions: PayloadVersions, author: &str) {
        let mut changes = match self.state.service_named(&spec.name) {
            Some(live)
                if *live.current.spec == spec && live.current.payload_versions == versions =>
            {
                return;
            }
            Some(live) => update_service_with(live, spec, versions, self.time.now, &mut self.ids),
            None => new_service(spec, self.time.now, &mut self.ids).1,
        };
        leave_taken_ports(&self.state, &mut changes);
        self.write_as(author, changes);
    }

    fn write_as(&mut self, author: &str, mut changes: Vec<Change>) {
        for change in &mut changes {
            if let Change::Put { object: Object::Service(service), .. } = change {
                record_revision(&self.state, Arc::make_mut(service), author, self.time.now);
            }
        }
        self.apply(Actor::Operator, changes);
    }

    /// Writes services as the docker CLI does.
    pub(crate) fn update(&mut self, file: &str) {
        parse(file)
            .into_iter()
            .for_each(|service| self.put(service.spec, PayloadVersions::new(), "bob"));
    }

    /// Returns a cluster with the external secret that the word `secret` names.
    pub(crate) fn with_secret() -> Self {
        let mut world = Self::new();
        let now = world.time.now;
        let spec =
            PayloadSpec { name: "key".into(), data: vec![1].into(), ..PayloadSpec::default() };
        let secret = Secret {
            id: secret_id(),
            version: Version::default(),
            created_at: now,
            updated_at: now,
            spec,
        };
        world.apply(Actor::Operator, vec![Change::create(Object::Secret(Arc::new(secret)))]);
        world
    }

    /// Returns a cluster with the proxy, and with the ingress network that the word `routed` needs.
    pub(crate) fn with_proxy() -> Self {
        let mut world = Self::new();
        let mut cluster = Cluster::clone(world.state.cluster().expect("the cluster exists"));
        cluster.api.spec.proxy.get_or_insert_default().enabled = true;

        let subnet = Subnet {
            subnet: "10.0.0.0/24".parse().expect("a subnet"),
            gateway: "10.0.0.1".parse().expect("an address"),
            range: None,
            reserved: Default::default(),
        };
        let ingress = Network {
            id: NetworkId::from_random([7; 16]),
            version: Version::default(),
            created_at: world.time.now,
            spec: NetworkSpec { name: "ingress".into(), ingress: true, ..NetworkSpec::default() },
            subnets: vec![subnet],
            vni: 4096,
            cursors: vec![],
            quarantined: Default::default(),
            slot_addresses: Default::default(),
            removed_at: None,
        };

        let changes = vec![
            Change::update(Object::Cluster(Arc::new(cluster))),
            Change::create(Object::Network(Arc::new(ingress))),
        ];
        world.apply(Actor::Operator, changes);
        world
    }

    pub(crate) fn rotate_secret(&mut self) {
        self.apply(
            Actor::Operator,
            swarm_planner::payloads::replace_payload_data(&self.state, secret_id().into(), None).1,
        );
        self.run_for(30);
    }

    /// Returns the version of the secret for the canary, if one exists, and then for the replicas.
    pub(crate) fn secret_versions(&self, name: &str) -> Vec<u64> {
        let specs = self.state.service_named(name).expect("the service exists").active_specs();
        specs
            .map(|stored| {
                PayloadVersionId::selected(secret_id().into(), &stored.payload_versions).number
            })
            .collect()
    }

    pub(crate) fn roll_back_service(&mut self, name: &str) {
        let changes = swarm_planner::commands::rollback_service(
            self.state.service_named(name).expect("the service exists"),
            self.time.now,
        );
        self.write_as("bob", changes.expect("a previous spec"));
        self.run_for(30);
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.apply(
            Actor::Operator,
            remove_service(self.state.service_named(name).expect("the service exists")),
        );
    }

    pub(crate) fn remove_stack(&mut self) {
        self.apply(
            Actor::Operator,
            delete_stack(&self.state, self.state.stacks().named("shop").expect("the stack exists")),
        );
    }

    /// Accepts a deployment that prunes.
    pub(crate) fn start(&mut self, file: &str, rollback: RollbackScope) {
        let mut outcome = Self::new();
        outcome.update(file);
        let mut revision = capture_revision(&outcome.state, "shop", &mut self.ids);
        let mut services = parse(file);
        services.sort_by_key(|service| service.spec.name.clone());
        revision
            .services
            .iter_mut()
            .zip(&services)
            .for_each(|(stored, service)| stored.depends_on.clone_from(&service.depends_on));
        let services = services.into_iter().map(|service| service.spec.name).collect();
        let options = DeploymentOptions {
            services,
            rollback,
            created_by: "ann".into(),
            ..DeploymentOptions::default()
        };
        let (_, changes) =
            start_deployment(&self.state, "shop", revision, options, self.time.now, &mut self.ids);
        self.apply(Actor::Operator, changes);
        self.seconds = 0;
        self.advance();
    }

    /// Accepts the rollback to the default revision. The jobs stay.
    pub(crate) fn roll_back(&mut self) {
        let (number, mut revision) =
            plan_rollback(&self.view(), "shop", None).expect("a good revision");
        let services = revision.services.iter().map(|service| service.spec.name.clone()).collect();
        let live = capture_revision(&self.state, "shop", &mut self.ids);
        let is_job = |service: &RevisionService| {
            swarm_planner::cron::runs_on_update(
                self.state.service_named(&service.spec.name).expect("it is live"),
            )
        };
        revision.services.extend(live.services.into_iter().filter(is_job));
        revision.services.sort_by_key(|service| service.spec.name.clone());
        revision.id = live.id;
        let options =
            DeploymentOptions { services, restores: Some(number), ..DeploymentOptions::default() };
        let (_, changes) =
            start_deployment(&self.state, "shop", revision, options, self.time.now, &mut self.ids);
        self.apply(Actor::Operator, changes);
        self.advance();
    }

    /// Reports a status for each running task of a service.
    pub(crate) fn report(&mut self, name: &str, state: TaskState, err: &str) {
        self.report_with(name, |status| TaskStatus { state, err: err.to_owned(), ..status });
    }

    pub(crate) fn report_with(&mut self, name: &str, edit: impl Fn(TaskStatus) -> TaskStatus) {
        let before = self.state.clone();
        let tasks =
            before.tasks_of_service(before.service_named(name).expect("the service exists").id);
        for task in tasks.filter(|task| task.status.state == TaskState::Running) {
            let reports = [(task.id, edit(task.status.clone()))];
            self.apply(
                Actor::Agent,
                record_statuses(
                    &self.state,
                    task.node_id.expect("a node"),
                    &reports,
                    self.time.now,
                )
                .changes,
            );
        }
    }

    pub(crate) fn edit_nodes(&mut self, edit: impl Fn(&mut swarm_types::Node)) {
        let mut nodes = Vec::from_iter(
            self.state
                .nodes()
                .map(|node| swarm_state::Node { state_since: self.time.now, ..(**node).clone() }),
        );
        nodes.iter_mut().for_each(|node| edit(&mut node.api));
        self.apply(
            Actor::Operator,
            nodes.into_iter().map(|node| Change::update(Object::Node(Arc::new(node)))).collect(),
        );
    }

    pub(crate) fn keep_no_history(&mut self) {
        let mut cluster = Cluster::clone(self.state.cluster().expect("the cluster exists"));
        cluster.api.spec.orchestration.task_history_retention_limit = Some(0);
        self.apply(Actor::Operator, vec![Change::update(Object::Cluster(Arc::new(cluster)))]);
    }

    pub(crate) fn deploy(&mut self, file: &str) -> String {
        self.start(file, RollbackScope::Service);
        self.finish()
    }

    /// Returns the outcome and its message.
    pub(crate) fn finish(&mut self) -> String {
        self.run_until(Self::is_finished);
        let Deployment { outcome, message, .. } = self.deployment();
        format!("{outcome} {message}").trim().to_owned()
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.deployment().outcome.is_final()
    }

    pub(crate) fn run_until(&mut self, holds: impl Fn(&Self) -> bool) {
        for _ in 0..TICKS_MAX {
            if holds(self) {
                return;
            }
            self.tick();
        }
        panic!(
            "the condition never holds: {:#?}",
            stack_deployment(&self.view(), "shop", None, self.now())
        );
    }

    pub(crate) fn run_for(&mut self, seconds: u64) {
        (0..seconds).for_each(|_| self.tick());
    }

    /// The new leader starts an hour later, from a snapshot.
    pub(crate) fn elect(&mut self) {
        let mut snapshot = Vec::new();
        self.state.write_to(&mut snapshot).expect("a snapshot");
        self.state = State::read_from(&mut &snapshot[..]).expect("a state");
        let now = self.time.now.after(Duration::from_secs(3600));
        self.time = LeaderTime { now, leader_since: now };
        self.advance();
    }

    fn advance(&mut self) {
        let time = self.time;
        let Ok(()) = advance_deployment(self, "shop", time);
    }

    pub(crate) fn tick(&mut self) {
        self.seconds += 1;
        self.time.now = self.time.now.after(Duration::from_secs(1));
        for task in
            self.state.clone().tasks().filter(|task| swarm_specs::predicates::is_on_node(task))
        {
            self.job_tasks.extend(
                task.job_iteration
                    .filter(|_| task.status.state == TaskState::Running)
                    .map(|_| task.id),
            );
            let state = self.next_state(task).max(task.status.state);
            let container_status = (state >= TaskState::Starting)
                .then(|| ContainerStatus { pid: 1, ..ContainerStatus::default() });
            let err = if state == TaskState::Failed {
                "exit 1".to_owned()
            } else {
                task.status.err.clone()
            };
            let status = TaskStatus { state, container_status, err, ..task.status.clone() };
            let reports = [(task.id, self.add_ports(task, status))];
            self.apply(
                Actor::Agent,
                record_statuses(
                    &self.state,
                    task.node_id.expect("a node"),
                    &reports,
                    self.time.now,
                )
                .changes,
            );
        }
        self.advance();
        let plan = Planner::new(&self.state).leading_since(self.time.leader_since).plan(
            &self.state,
            self.time.now,
            &mut self.ids,
        );
        self.apply(Actor::Planner, plan.changes);
        for batch in
            swarm_planner::payloads::plan_payloads(&self.state, self.time.now, &mut self.ids)
                .batches
        {
            self.apply(batch.by, batch.changes);
        }
        self.advance();
    }

    fn add_ports(&self, task: &Task, status: TaskStatus) -> TaskStatus {
        let image = image_of(&self.state.spec(task.spec).expect("a template").template);
        let uptime = task.running_since.map_or(0, |since| self.now().since(since).as_secs());

        match image {
            _ if status.state != TaskState::Running => status,
            "deaf" => swarm_fixtures::listening(81, 80, status),
            "late" => swarm_fixtures::listening(81, if uptime < 60 { 80 } else { 81 }, status),
            _ => status,
        }
    }

    fn next_state(&self, task: &Task) -> TaskState {
        let image = image_of(&self.state.spec(task.spec).expect("a template").template);
        let is_job = task.job_iteration.is_some();
        let lingers = image == "stuck"
            || image == "slow" && self.time.now.since(task.updated_at).as_secs() < 60;
        match (task.desired_state, task.status.state) {
            (desired, _) if desired >= TaskState::Shutdown => TaskState::Shutdown,
            (TaskState::Ready, _) => TaskState::Ready,
            (_, state) if state < TaskState::Starting => TaskState::Starting,
            (_, TaskState::Starting) if image == "unhealthy" => TaskState::Failed,
            (_, TaskState::Starting) if is_job || !lingers => TaskState::Running,
            (_, TaskState::Running) if image == "bad" && !self.is_cured => TaskState::Failed,
            (_, TaskState::Running) if is_job && !lingers || image.starts_with("brief") => {
                TaskState::Complete
            }
            (_, state) => state,
        }
    }

    pub(crate) fn view(&self) -> View {
        View { state: self.state.clone(), principal: Principal::local() }
    }

    /// Returns the problems of the tasks and of the deployment.
    pub(crate) fn problems(&self, view: &View) -> Vec<swarm_health::Problem> {
        let now = self.time.now;
        let mut problems = swarm_health::find_problems(&swarm_health::Observations {
            view,
            now,
            tally: &swarm_health::Tally::new(view, now),
            routes: &routes::RouteList::default(),
            findings: &[],
            autoscale_obstacles: &Default::default(),
            slow_backups: &[],
            login_failures: &[],
            rollbacks: &DefaultRollbacks,
        });
        problems.retain(|problem| ["tasks", "deployment"].contains(&&*problem.check));
        problems
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.time.now
    }

    /// Returns the verdict for a command that has changed the service at `since`.
    pub(crate) fn progress(&self, name: &str, since: Timestamp) -> ServiceProgress {
        self.progress_of(name, Selection::CurrentSpec, since)
    }

    pub(crate) fn progress_of(
        &self,
        name: &str,
        selection: Selection<'_>,
        since: Timestamp,
    ) -> ServiceProgress {
        let query = ProgressQuery { selection, since, now: self.now() };
        let service = self.state.service_named(name).expect("the service exists");
        service_progress(&self.view(), service, query)
    }

    /// Waits as such a command does, from now on.
    pub(crate) fn await_verdict(&mut self, name: &str) -> ServiceProgress {
        let since = self.now();
        self.run_until(|world| world.progress(name, since).phase != ServicePhase::Updating);
        self.progress(name, since)
    }

    pub(crate) fn deployment(&self) -> Deployment {
        stack_deployment(&self.view(), "shop", None, self.now()).expect("a deployment")
    }

    pub(crate) fn images(&self) -> String {
        let specs = self.state.services().map(|service| &service.current.spec);
        Vec::from_iter(BTreeSet::from_iter(
            specs.map(|spec| format!("{}={}", spec.name, image_of(&spec.task_template))),
        ))
        .join(" ")
    }

    /// Returns the image of each running task.
    pub(crate) fn running(&self, name: &str) -> Vec<&str> {
        let tasks = self.state.tasks().filter(|task| task.status.state == TaskState::Running);
        tasks
            .filter_map(|task| self.state.spec(task.spec))
            .filter(|spec| spec.service_name == name)
            .map(|spec| image_of(&spec.template))
            .collect()
    }
}

impl StackWriter for World {
    type Error = Infallible;

    fn state(&self) -> &State {
        &self.state
    }

    fn add(&mut self, _: Vec<Guard>, changes: Vec<Change>) -> Result<(), Infallible> {
        self.apply(Actor::Operator, changes);
        Ok(())
    }

    fn put_services(
        &mut self,
        services: &[RevisionService],
        _: Option<&PayloadVersions>,
    ) -> Result<(), Infallible> {
        services.iter().for_each(|service| {
            self.put(ServiceSpec::clone(&service.spec), service.payload_versions.clone(), "ann")
        });
        Ok(())
    }

    fn remove_service(&mut self, service: &Arc<Service>) -> Result<(), Infallible> {
        self.add(Vec::new(), remove_service(service))
    }

    fn make_payload_current(&mut self, _: PayloadId, _: u64) -> Result<(), Infallible> {
        unreachable!("these stacks own no secrets")
    }
}
