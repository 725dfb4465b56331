//! Draws services without labels, and checks that no task starts empty while its data exists.
//!
//! For example, `db.1` fills `data` on n1, and the operator drains n1. The task must wait, while the
//! six replicas of `web` leave their cache behind. `disks.rs` knows where the files are, and checks
//! the rule at each step.

use super::{
    cases,
    disks::{CACHE, Disks, UNUSED, list_open_mounts},
    pick,
};
use crate::world::{World, constrain, label};
use proptest::{prelude::*, sample::subsequence};
use swarm_data::volumes::check_shared_copies;
use swarm_specs::service_status::replicas;
use swarm_types::{
    Mount, MountType, NodeState, ReplicatedJob, ReplicatedService, STACK_LABEL, ServiceMode,
    ServiceSpec, TaskState, sidecar::SIDECAR_LABEL,
};

/// The fourth node never fails, and each constraint allows it. So a task that waits for no data
/// always has a node.
const FAILING_NODES: [&str; 3] = ["n1", "n2", "n3"];
const CONSTRAINTS: [&str; 4] =
    ["node.hostname!=n1", "node.hostname!=n2", "node.hostname!=n3", "node.hostname==n4"];
const SIDECAR: &str = "log";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Workload {
    Database,
    /// A second service on the volume of the database.
    Dump,
    Bind,
    /// Each slot has a volume of its own.
    Shards,
    /// Only its sidecar has a volume.
    Primary,
    Job,
    /// Its replicas share the name of a volume.
    Cached,
    /// Its volume stays empty.
    Idle,
}

impl Workload {
    const ALL: [Self; 8] = [
        Self::Database,
        Self::Dump,
        Self::Bind,
        Self::Shards,
        Self::Primary,
        Self::Job,
        Self::Cached,
        Self::Idle,
    ];

    fn service(self) -> &'static str {
        match self {
            Self::Database => "db",
            Self::Dump => "dump",
            Self::Bind => "files",
            Self::Shards => "shards",
            Self::Primary => "app",
            Self::Job => "report",
            Self::Cached => "web",
            Self::Idle => "idle",
        }
    }

    fn source(self) -> &'static str {
        match self {
            Self::Database | Self::Dump => "data",
            Self::Bind => "/srv/files",
            Self::Shards => "shard-{{.Task.Slot}}",
            Self::Primary => "logs",
            Self::Job => "reports",
            Self::Cached => CACHE,
            Self::Idle => UNUSED,
        }
    }

    fn mode(self) -> ServiceMode {
        match self {
            Self::Job => {
                let replicated_job = Some(ReplicatedJob::default());
                ServiceMode { replicated_job, ..ServiceMode::default() }
            }
            Self::Shards => replicated(3),
            Self::Cached => replicated(6),
            _ => replicated(1),
        }
    }
}

/// The numbers select from the existing objects, modulo their count.
#[derive(Debug, Clone, Copy)]
enum Event {
    Drain(u8),
    Activate(u8),
    HostDies(u8),
    HostReturns(u8),
    /// Creates a workload that is not deployed.
    Deploy(u8),
    Change(u8, ServiceChange),
    /// A job completes, and any other task crashes.
    Exit(u8),
    Write,
    Tick,
    Wait(u8),
    NewLeader,
}

#[derive(Debug, Clone, Copy)]
enum ServiceChange {
    Constrain(u8),
    Scale(u8),
    Update,
    Rollback,
    Remove,
}

fn event() -> impl Strategy<Value = Event> {
    let change = prop_oneof![
        3 => any::<u8>().prop_map(ServiceChange::Constrain),
        3 => any::<u8>().prop_map(ServiceChange::Scale),
        2 => Just(ServiceChange::Update),
        2 => Just(ServiceChange::Rollback),
        2 => Just(ServiceChange::Remove),
    ];

    prop_oneof![
        2 => any::<u8>().prop_map(Event::Drain),
        2 => any::<u8>().prop_map(Event::Activate),
        2 => any::<u8>().prop_map(Event::HostDies),
        2 => any::<u8>().prop_map(Event::HostReturns),
        3 => any::<u8>().prop_map(Event::Deploy),
        9 => (any::<u8>(), change).prop_map(|(which, change)| Event::Change(which, change)),
        2 => any::<u8>().prop_map(Event::Exit),
        4 => Just(Event::Write),
        5 => Just(Event::Tick),
        3 => any::<u8>().prop_map(Event::Wait),
        1 => Just(Event::NewLeader),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 300, ..cases(60) })]

    #[test]
    fn no_task_starts_empty_while_its_data_exists(
        workloads in subsequence(Workload::ALL.to_vec(), 1..=5),
        events in prop::collection::vec(event(), 1..50),
    ) {
        let mut run = UnlabelledRun::start(workloads);

        for event in events {
            run.apply(event);
        }

        run.assert_failover();
        run.heal();
        run.assert_all_run();
    }

    #[test]
    fn no_task_starts_empty_after_an_interrupted_first_start(
        workloads in subsequence(Workload::ALL.to_vec(), 1..=5),
        ticks in 1..=2_u8,
        drained in subsequence(FAILING_NODES.to_vec(), 1..=3),
        events in prop::collection::vec(event(), 0..10),
    ) {
        let mut run = UnlabelledRun::start(workloads);
        for _ in 0..ticks {
            run.apply(Event::Tick);
        }

        run.disks.interrupt_starts(&mut run.world, |world| {
            for node in drained {
                world.drain(node);
            }
        });
        for event in events {
            run.apply(event);
        }

        run.heal();
        run.assert_all_run();
    }
}

struct UnlabelledRun {
    world: World,
    disks: Disks,
    workloads: Vec<Workload>,
}

impl UnlabelledRun {
    fn start(workloads: Vec<Workload>) -> Self {
        let mut run = Self { world: World::with_nodes(4), disks: Disks::default(), workloads };
        for workload in run.workloads.clone() {
            run.deploy(workload);
        }
        run
    }

    fn apply(&mut self, event: Event) {
        let node = |which| pick(&FAILING_NODES, which).expect("the list is not empty");

        match event {
            Event::Drain(which) => self.world.drain(node(which)),
            Event::Activate(which) => self.world.activate(node(which)),
            Event::HostDies(which) => self.world.down(node(which)),
            Event::HostReturns(which) => self.world.node_state(node(which), NodeState::Ready),
            Event::Deploy(which) => {
                let mut missing = self.workloads.clone();
                missing.retain(|workload| !self.is_deployed(*workload));
                if let Some(workload) = pick(&missing, which) {
                    self.deploy(workload);
                }
            }
            Event::Change(which, change) => {
                if let Some(workload) = pick(&self.list_deployed(), which) {
                    self.change_service(workload, change);
                }
            }
            Event::Exit(which) => self.end_task(which),
            Event::Write => {
                self.disks.settle(&mut self.world);
                self.disks.write(&mut self.world);
            }
            Event::Tick => {
                self.disks.tick(&mut self.world);
            }
            Event::Wait(seconds) => {
                self.disks.settle(&mut self.world);
                self.world.advance(u64::from(seconds));
                self.disks.settle(&mut self.world);
            }
            Event::NewLeader => self.world.elect_leader_after(1),
        }
    }

    fn deploy(&mut self, workload: Workload) {
        let source = workload.source();

        // Two services that start on an empty volume may each fill a copy of their own.
        if workload == Workload::Dump && !self.disks.has_files(source) {
            return;
        }

        if workload == Workload::Primary {
            self.world.add_service(SIDECAR, replicated(1), |spec| {
                label(SIDECAR_LABEL, workload.service())(spec);
                add_mount(spec, source);
            });
            self.world.add_service(workload.service(), workload.mode(), |_| {});
        } else {
            self.world.add_service(workload.service(), workload.mode(), |spec| {
                join_stack(spec);
                add_mount(spec, source);
            });
        }
    }

    fn change_service(&mut self, workload: Workload, change: ServiceChange) {
        let service = workload.service();

        match change {
            ServiceChange::Constrain(which) => {
                let constraint = pick(&CONSTRAINTS, which).expect("the list is not empty");
                self.world.update(service, constrain(&[constraint]));
            }
            ServiceChange::Scale(number) => self.scale(workload, u64::from(number)),
            ServiceChange::Update => self.update_image(service),
            ServiceChange::Rollback => {
                if self.world.get(service).previous.is_some() {
                    self.world.rollback(service);
                }
            }
            ServiceChange::Remove => {
                self.world.remove(service);
                if workload == Workload::Primary {
                    self.world.remove(SIDECAR);
                }
            }
        }
    }

    /// The world has no admission, so this function asks its check.
    fn scale(&mut self, workload: Workload, number: u64) {
        let count = match workload {
            Workload::Job => return,
            Workload::Shards => number % 4,
            Workload::Cached => 2 + number % 5,
            // The rule covers only data that one replica has filled.
            _ if !self.disks.has_files(workload.source()) => number % 2,
            _ => number % 5,
        };

        let service = self.world.get(workload.service());
        let spec = ServiceSpec { mode: replicated(count), ..(*service.current.spec).clone() };
        match check_shared_copies(&self.world.state, service, &spec) {
            Ok(()) => self.world.scale(workload.service(), count),
            Err(refusal) => {
                let may_grow = matches!(workload, Workload::Shards | Workload::Cached);
                assert!(count > 1 && !may_grow, "scaling to {count} is refused: {refusal}");
            }
        }
    }

    fn update_image(&mut self, service: &str) {
        let image = format!("image:{}", self.world.state.applied());
        self.world.image(service, &image);
    }

    fn end_task(&mut self, which: u8) {
        let mounts = list_open_mounts(&self.world.state);
        let tasks = Vec::from_iter(mounts.into_iter().map(|mount| mount.task));
        let Some(task) = pick(&tasks, which) else { return };

        let is_job = task.job_iteration.is_some();
        self.world.report_task(&task, if is_job { TaskState::Complete } else { TaskState::Failed });
    }

    /// Each pause outlasts a restart delay, a step of an update, and the wait for a node.
    fn come_to_rest(&mut self) {
        self.disks.settle(&mut self.world);

        for _ in 0..30 {
            self.world.advance(600);
            if !self.disks.settle(&mut self.world) {
                return;
            }
        }
        panic!("the world does not come to rest");
    }

    /// Neither a cache nor an empty volume holds a task on a node that is drained or down.
    fn assert_failover(&mut self) {
        self.come_to_rest();

        for workload in [Workload::Cached, Workload::Idle] {
            if self.is_deployed(workload) {
                self.assert_count(workload);
            }
        }
    }

    fn heal(&mut self) {
        for node in FAILING_NODES {
            self.world.node_state(node, NodeState::Ready);
            self.world.activate(node);
        }

        // The new image also continues an update that a crash has paused.
        for workload in self.list_deployed() {
            self.world.update(workload.service(), constrain(&[]));
            self.update_image(workload.service());
        }

        self.come_to_rest();
    }

    /// A planner that starts no task would keep the rule too.
    fn assert_all_run(&self) {
        for workload in self.list_deployed() {
            self.assert_count(workload);
        }
    }

    fn assert_count(&self, workload: Workload) {
        let service = workload.service();
        let expected = match workload {
            Workload::Job => 1,
            _ => replicas(self.world.get(service)),
        };

        let mounting_service = if workload == Workload::Primary { SIDECAR } else { service };
        let mounts = list_open_mounts(&self.world.state);
        let running = mounts.iter().filter(|mount| mount.service == mounting_service).count();
        let tasks = self.world.tasks(mounting_service);
        assert_eq!(running as u64, expected, "the tasks are:\n{tasks}");
    }

    fn list_deployed(&self) -> Vec<Workload> {
        self.workloads.iter().copied().filter(|workload| self.is_deployed(*workload)).collect()
    }

    fn is_deployed(&self, workload: Workload) -> bool {
        self.world.state.service_named(workload.service()).is_some()
    }
}

fn replicated(count: u64) -> ServiceMode {
    let replicated = Some(ReplicatedService { replicas: Some(count) });
    ServiceMode { replicated, ..ServiceMode::default() }
}

/// One stack file lists all services, so it asks for both writers of `data`.
fn join_stack(spec: &mut ServiceSpec) {
    label(STACK_LABEL, "shop")(spec);
}

fn add_mount(spec: &mut ServiceSpec, source: &str) {
    let kind = if source.starts_with('/') { MountType::Bind } else { MountType::Volume };
    let mount = Mount { kind, source: source.into(), target: "/data".into(), ..Mount::default() };
    spec.task_template.container_spec.get_or_insert_default().mounts.push(mount);
}
