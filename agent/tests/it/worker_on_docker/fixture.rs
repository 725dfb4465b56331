//! Runs a worker on a real engine.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::Duration,
};
use swarm_engine::{
    ContainerListing, Engine,
    models::{ContainerInspectResponse, ContainerSummary},
};
use swarm_protocol::{AssignedTask, Assignment, Generation, PayloadDelta, SharedSpec};
use swarm_tasks::{
    executor::DockerExecutor,
    worker::{WorkerConfig, WorkerHandle},
};
use swarm_testkit::{BUSYBOX, Testbed};
use swarm_types::{
    ContainerSpec, EndpointSpec, NodeId, PortConfig, SpecId, TaskId, TaskSpec, TaskState,
    TaskStatus,
};
use tokio::{io::AsyncReadExt, process::Command};

/// A loaded two-core machine has needed a tenth of this time.
const DEADLINE: Duration = Duration::from_secs(60);

pub(crate) fn start_host() -> Testbed {
    Testbed::up(1).expect("a host starts")
}

pub(crate) struct Fixture {
    pub(crate) docker: Engine,
    pub(crate) worker: WorkerHandle,
    pub(crate) node_id: NodeId,
    pub(crate) dir: PathBuf,
    host: String,
    generation: u64,
    _testbed: Option<Testbed>,
}

impl Fixture {
    /// Starts a host. The node id derives from `seed`.
    pub(crate) async fn new(seed: u8) -> Self {
        let testbed = start_host();
        let fixture =
            Self::at(&testbed.host(1).docker_url(), seed, &testbed.dir().join("worker")).await;
        Self { _testbed: Some(testbed), ..fixture }
    }

    /// Runs the docker CLI, for a request that the agent never sends.
    pub(crate) async fn run_docker(&self, args: &[&str]) {
        let output = Command::new("docker").args(["-H", &self.host]).args(args).output().await;
        let output = output.expect("docker runs");
        assert!(output.status.success(), "docker {args:?}: {output:?}");
    }

    /// Returns when the engine has published this event of the container, also before the call.
    pub(crate) async fn wait_for_event(&self, container: &str, event: &str) {
        let mut events = Command::new("docker")
            .args(["-H", &self.host, "events", "--since", "1"])
            .args(["--filter", &format!("container={container}")])
            .args(["--filter", &format!("event={event}")])
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("docker runs");
        let mut output = events.stdout.take().expect("the output is piped");

        let first_byte = tokio::time::timeout(DEADLINE, output.read_u8()).await;
        assert!(matches!(first_byte, Ok(Ok(_))), "no event {event}: {first_byte:?}");
    }

    /// Uses the records in `dir`, which may come from an earlier process.
    pub(crate) async fn at(host: &str, seed: u8, dir: &Path) -> Self {
        let docker = Engine::at(host).expect("a good address");
        let node_id = NodeId::from_random([seed; 16]);
        let worker = open(host, node_id, dir, true).await;
        let generation = worker.generation().index;
        Self {
            docker,
            worker,
            node_id,
            dir: dir.to_owned(),
            host: host.to_owned(),
            generation,
            _testbed: None,
        }
    }

    pub(crate) async fn restart(&mut self) {
        self.restart_with(true).await;
    }

    pub(crate) async fn restart_with(&mut self, prefer_offline_images: bool) {
        self.worker.shutdown().await;
        self.worker = open(&self.host, self.node_id, &self.dir, prefer_offline_images).await;
    }

    pub(crate) async fn assign(&mut self, specs: Vec<SharedSpec>, tasks: Vec<AssignedTask>) {
        self.generation += 1;
        let assign = Assignment {
            from: None,
            generation: Generation::of(self.generation),
            specs,
            tasks,
            removed: vec![],
            specs_removed: vec![],
            claims: None,
            networks: swarm_protocol::NetworkDelta::default(),
            payloads: PayloadDelta::default(),
        };
        self.worker.assign(assign).await.expect("the worker accepts the assignment");
    }

    /// Waits until the worker reports `state` for the task.
    pub(crate) async fn reaches(&self, task: TaskId, state: TaskState) -> TaskStatus {
        let mut changed = self.worker.reports_changed();
        let waited = tokio::time::timeout(DEADLINE, async {
            loop {
                changed.mark_unchanged();
                let reports = self.worker.unreported().await;
                let found =
                    reports.into_iter().find(|r| r.task_id == task && r.status.state == state);
                if let Some(report) = found {
                    return report.status;
                }
                changed.changed().await.expect("the worker runs");
            }
        });
        let Ok(status) = waited.await else {
            panic!("{task} does not reach {state}; reported: {:#?}", self.worker.unreported().await)
        };
        status
    }

    pub(crate) async fn inspect(&self, status: &TaskStatus) -> ContainerInspectResponse {
        let id = &status.container_status.as_ref().expect("it has a container").container_id;
        let inspected = self.docker.inspect_container(id).await;
        inspected.expect("the container is there")
    }

    pub(crate) async fn containers(&self) -> usize {
        list_own(&self.docker, self.node_id).await.len()
    }

    /// Removes the node's containers and stops the worker.
    pub(crate) async fn close(&self) {
        self.worker.clear().await.expect("clears");
        assert_eq!(self.containers().await, 0);
        self.worker.shutdown().await;
    }
}

async fn open(
    host: &str,
    node_id: NodeId,
    dir: &Path,
    prefer_offline_images: bool,
) -> WorkerHandle {
    let config = WorkerConfig {
        dir: Some(dir.to_owned()),
        node_id,
        hostname: "alpha".into(),
        prefer_offline_images,
        networks: Arc::default(),
    };
    let executor = DockerExecutor::connect(host, "none", std::path::Path::new("/nonexistent"))
        .expect("a good address");
    WorkerHandle::open(config, Arc::new(executor)).await.expect("opens")
}

async fn list_own(docker: &Engine, node_id: NodeId) -> Vec<ContainerSummary> {
    let label = format!("com.docker.swarm.node.id={node_id}");
    docker.list_containers(ContainerListing::All, &[("label", &label)]).await.expect("lists")
}

pub(crate) fn spec(seed: u8, script: &str) -> SharedSpec {
    spec_of(seed, ContainerSpec { args: shell(script), ..ContainerSpec::default() })
}

pub(crate) fn shell(script: &str) -> Vec<String> {
    ["sh", "-c", script].map(str::to_owned).into()
}

pub(crate) fn spec_of(seed: u8, mut container: ContainerSpec) -> SharedSpec {
    if container.image.is_empty() {
        container.image = BUSYBOX.into();
    }
    SharedSpec {
        service_name: format!("service{seed}"),
        service_labels: [("tier".to_owned(), "front".to_owned())].into(),
        template: TaskSpec { container_spec: Some(container), ..TaskSpec::default() },
        ..swarm_fixtures::spec(SpecId::from_random([seed; 16]))
    }
}

pub(crate) fn with_ports(spec: SharedSpec, ports: Vec<PortConfig>) -> SharedSpec {
    SharedSpec { endpoint: Some(EndpointSpec { mode: None, ports }), ..spec }
}

pub(crate) fn task(spec: &SharedSpec, n: u8) -> AssignedTask {
    let mut random = [n; 16];
    random[..8].copy_from_slice(&spec.id.as_str().as_bytes()[17..]);
    swarm_fixtures::assigned_task(TaskId::from_random(random), spec.id, n.into())
}

pub(crate) fn desired(desired_state: TaskState, task: &AssignedTask) -> AssignedTask {
    AssignedTask { desired_state, ..task.clone() }
}
