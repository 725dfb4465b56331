//! Plays the disks of `unlabelled.rs`, and the agents that report them.
//!
//! For example, `db.1` writes `data` on n1. The model then knows that n1 has files under that name,
//! whatever the records say, and fails if a task mounts `data` on another node.

use crate::world::World;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_data::volumes::{
    claimed_copies, record_conditions, record_search, release_unused_copies, volumes_to_search,
};
use swarm_state::{Change, State, Task};
use swarm_types::{
    Actor, ContainerStatus, NodeId, NodeState, TaskState, TaskStatus,
    claims::{CopyCondition, CopyReport, CopyRole},
};

/// Several replicas share this name, so the rule does not cover it.
pub(super) const CACHE: &str = "cache";
/// No task writes a file into this volume.
pub(super) const UNUSED: &str = "unused";

#[derive(Default)]
pub(super) struct Disks {
    /// The nodes that have a volume or a bind of each name, with or without files.
    created: BTreeMap<String, BTreeSet<NodeId>>,
    /// The nodes that have files under each name.
    filled: BTreeMap<String, BTreeSet<NodeId>>,
}

/// A volume or a bind of a task on a node that is up.
pub(super) struct OpenMount {
    pub(super) task: Arc<Task>,
    pub(super) service: String,
    node: NodeId,
    name: String,
}

impl Disks {
    pub(super) fn has_files(&self, name: &str) -> bool {
        self.filled.contains_key(name)
    }

    /// Lets the agents and the leader act once, and checks the rule. Returns whether the state
    /// changed.
    pub(super) fn tick(&mut self, world: &mut World) -> bool {
        let index_before = world.state.applied();

        world.run_agents();
        for mount in list_open_mounts(&world.state) {
            self.created.entry(mount.name).or_default().insert(mount.node);
        }
        self.assert_no_empty_start(world);
        self.assert_no_second_writer(world);

        self.search(world);
        commit(world, release_unused_copies(&world.state));
        world.step();
        self.report(world);

        world.state.applied() > index_before
    }

    /// Returns whether the state changed.
    pub(super) fn settle(&mut self, world: &mut World) -> bool {
        for earlier_ticks in 0..100 {
            if !self.tick(world) {
                return earlier_ticks > 0;
            }
        }
        panic!("the world does not settle:\n{}", world.step());
    }

    /// Lets each task write that gets requests. Its node reports the files at once: no manager can
    /// know of a first file whose node dies before the report.
    pub(super) fn write(&mut self, world: &mut World) {
        for mount in list_open_mounts(&world.state) {
            if mount.task.is_staying() && mount.name != UNUSED {
                self.filled.entry(mount.name).or_default().insert(mount.node);
            }
        }

        self.report(world);
    }

    /// Lets the tasks that are about to start write a first file, if `cause` stops them. Their nodes
    /// report only the end of the containers.
    pub(super) fn interrupt_starts(&mut self, world: &mut World, cause: impl FnOnce(&mut World)) {
        let mut starting = list_mounts(&world.state, TaskState::Assigned);
        starting.retain(|mount| {
            mount.task.status.state < TaskState::Running
                && mount.task.desired_state > TaskState::Ready
                && mount.task.desired_state.is_desired()
        });

        cause(world);
        for _ in 0..3 {
            world.step();
        }

        for OpenMount { task, node, name, .. } in starting {
            let is_stopping = world.state.task(task.id).is_some_and(|stored| {
                !stored.desired_state.is_desired() && !stored.status.state.is_terminal()
            });
            if !is_stopping {
                continue;
            }

            self.created.entry(name.clone()).or_default().insert(node);
            if name != UNUSED {
                self.filled.entry(name).or_default().insert(node);
            }

            let status = TaskStatus {
                state: TaskState::Shutdown,
                container_status: Some(ContainerStatus::default()),
                ..TaskStatus::default()
            };
            world.record_reports(node, &[(task.id, status)]);
        }

        self.settle(world);
    }

    /// Also fails for the empty twin of a further replica or of a second service.
    fn assert_no_empty_start(&self, world: &World) {
        for OpenMount { task, service, node, name } in list_open_mounts(&world.state) {
            let Some(holders) = self.filled.get(&name) else { continue };

            // A host that returns has the old container until its agent has stopped it.
            if name == CACHE || !task.is_staying() {
                continue;
            }

            assert!(
                holders.contains(&node),
                "{} runs with an empty {name} on {}, while {:?} has the files:\n{}",
                world.task_name(&task),
                world.state.hostname(node),
                Vec::from_iter(holders.iter().map(|holder| world.state.hostname(*holder))),
                world.tasks(&service),
            );
        }
    }

    /// A second service that mounts the volume asks for a second writer, and a replica does not.
    fn assert_no_second_writer(&self, world: &World) {
        let mut writers = BTreeSet::new();
        for OpenMount { service, node, name, .. } in list_open_mounts(&world.state) {
            if name == CACHE || !self.has_files(&name) {
                continue;
            }

            assert!(
                writers.insert((service.clone(), node, name.clone())),
                "two tasks write {name} on {}:\n{}",
                world.state.hostname(node),
                world.tasks(&service),
            );
        }
    }

    /// A node that is down does not respond.
    fn search(&self, world: &mut World) {
        let names = volumes_to_search(&world.state);

        let mut responses = BTreeMap::<NodeId, Vec<String>>::new();
        for name in &names {
            let holders = self.created.get(name).into_iter().flatten();
            for node in holders.filter(|node| is_up(&world.state, **node)) {
                responses.entry(*node).or_default().push(name.clone());
            }
        }

        commit(world, record_search(&world.state, &names, &responses));
    }

    /// As an agent does, each node reports only the copies that a service needs.
    fn report(&self, world: &mut World) {
        let mounts = list_mounts(&world.state, TaskState::Assigned);

        for (node, claims) in claimed_copies(&world.state) {
            if !is_up(&world.state, node) {
                continue;
            }

            let mut reports = Vec::new();
            for claim in claims.into_iter().filter(|claim| claim.role == CopyRole::Current) {
                let has_files =
                    self.filled.get(&claim.name).is_some_and(|holders| holders.contains(&node));
                let is_mounted =
                    mounts.iter().any(|mount| mount.node == node && mount.name == claim.name);

                // A task may write at any time, so a mounted copy is at most blank.
                let condition = if has_files || is_mounted {
                    CopyCondition::Present
                } else {
                    CopyCondition::Empty
                };
                let is_blank = !has_files && claim.is_blank.is_some();
                let recorded_at = claim.recorded_at;
                reports.push(CopyReport {
                    is_blank,
                    ..CopyReport::new(claim.name, recorded_at, condition)
                });
            }

            commit(world, record_conditions(&world.state, node, &reports, world.now));
        }
    }
}

/// Returns the mounts of the containers that run.
pub(super) fn list_open_mounts(state: &State) -> Vec<OpenMount> {
    list_mounts(state, TaskState::Running)
}

/// Returns the mounts of the tasks that have reached this state and have not ended. Reads them from
/// the specs, so that the model shares no fault with the planner.
fn list_mounts(state: &State, reached: TaskState) -> Vec<OpenMount> {
    let live_states = reached..=TaskState::Running;

    let mut open = Vec::new();
    for task in state.tasks().filter(|task| live_states.contains(&task.status.state)) {
        let node = task.node_id.expect("an assigned task has a node");
        if !is_up(state, node) {
            continue;
        }

        let spec = state.spec(task.spec).expect("the template is stored");
        for mount in spec.template.container_spec.iter().flat_map(|container| &container.mounts) {
            let name = mount.source.replace("{{.Task.Slot}}", &task.slot.to_string());
            let service = spec.service_name.clone();
            open.push(OpenMount { task: Arc::clone(task), service, node, name });
        }
    }

    open.sort_by_key(|mount| mount.task.id);
    open
}

/// An empty batch would raise the log index, by which [`Disks::tick`] detects a change.
fn commit(world: &mut World, changes: Vec<Change>) {
    if !changes.is_empty() {
        world.commit(Actor::Planner, changes);
    }
}

fn is_up(state: &State, node: NodeId) -> bool {
    state.node(node).is_some_and(|node| node.api.status.state == NodeState::Ready)
}
