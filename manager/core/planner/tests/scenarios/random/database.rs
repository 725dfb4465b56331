//! Plays the replicated database of `whole_stack.rs`, and the agents that probe it.
//!
//! The database keeps no state of its own, so the last promotion in the cluster state is the truth.

use super::{operator::Refusal, pick};
use crate::world::{World, label};
use std::sync::Arc;
use swarm_fixtures::{check_failing, check_passing, check_pending, passing_probe};
use swarm_specs::predicates::{is_on_node, is_stop_final};
use swarm_state::{Task, find_primary};
use swarm_types::{
    Mount, NodeState, ServiceSpec, TaskState, TaskStatus,
    hooks::PRE_STOP_LABEL,
    members::{MemberRole, PRIMARY_LABEL, QUORUM_LABEL, UNHEALTHY_LABEL},
    volumes::STICKY_LABEL,
};

pub(super) const MEMBERS: &str = "shop_pg";
pub(super) const MEMBER_SIDECAR: &str = "shop_pool";
pub(super) const MEMBER_VOLUME: &str = "pgdata";
const PROBE: &str = "http:8008/primary";
pub(super) const MEMBER_LABELS: [(&str, &str); 5] = [
    (STICKY_LABEL, "true"),
    (PRIMARY_LABEL, PROBE),
    (QUORUM_LABEL, "majority"),
    (UNHEALTHY_LABEL, "keep"),
    (PRE_STOP_LABEL, r#"[{"command":["hand-over"]}]"#),
];

pub(super) fn make_members(spec: &mut ServiceSpec) {
    for (name, value) in MEMBER_LABELS {
        label(name, value)(spec);
    }

    let mount = Mount { source: MEMBER_VOLUME.into(), target: "/data".into(), ..Mount::default() };
    spec.task_template.container_spec.get_or_insert_default().mounts.push(mount);
}

/// Must precede [`World::run_agents`], which would report a new member as healthy at once.
pub(super) fn run_database(world: &mut World) {
    let primary = find_primary(&world.state, world.get(MEMBERS)).map(|task| task.id);

    for task in list_reporting_members(world) {
        let role = task.status.claimed_role;
        if task.status.state < TaskState::Running {
            if task.desired_state == TaskState::Running {
                world.report_change(&task, check_pending);
            }
        } else if !task.status.is_up() {
            if role.is_some() {
                world.report_change(&task, |status| TaskStatus { claimed_role: None, ..status });
            }
        } else if task.is_unready() && !task.is_failing_check() {
            world.report_change(&task, check_passing);
        } else if role != Some(MemberRole::Replica) {
            // A primary that is told to stop hands over in its hook.
            if primary != Some(task.id) || is_stop_final(&task) {
                world.report_change(&task, resign);
            }
        }
    }

    if find_primary(&world.state, world.get(MEMBERS)).is_none()
        && let Some(replica) = list_replicas(world).first()
    {
        promote(world, replica);
    }
}

/// The former primary keeps its claim until the next [`run_database`].
pub(super) fn switch_over(world: &mut World, which: u8) -> Result<(), Refusal> {
    let replica = pick(&list_replicas(world), which).ok_or("no replica is healthy")?;
    promote(world, &replica);
    Ok(())
}

/// The check fails until [`pass_checks`].
pub(super) fn fail_check(world: &mut World, which: u8) -> Result<(), Refusal> {
    let mut members = list_reporting_members(world);
    members.retain(|task| task.status.is_up());

    let member = pick(&members, which).ok_or("no member runs")?;
    world.report_change(&member, check_failing);
    Ok(())
}

pub(super) fn pass_checks(world: &mut World) {
    for task in list_reporting_members(world).iter().filter(|task| task.is_failing_check()) {
        world.report_change(task, check_passing);
    }
}

fn promote(world: &mut World, replica: &Task) {
    world.report_change(replica, |status| passing_probe(PROBE, status));

    let named = find_primary(&world.state, world.get(MEMBERS)).map(|task| task.id);
    assert_eq!(named, Some(replica.id), "the name does not follow a promotion");
}

fn resign(status: TaskStatus) -> TaskStatus {
    TaskStatus { claimed_role: Some(MemberRole::Replica), ..status }
}

fn list_replicas(world: &World) -> Vec<Arc<Task>> {
    let mut members = list_reporting_members(world);
    members.retain(|task| {
        task.is_available() && task.status.claimed_role == Some(MemberRole::Replica)
    });
    members
}

fn list_reporting_members(world: &World) -> Vec<Arc<Task>> {
    let state = &world.state;
    let members = state.tasks_of_service(world.get(MEMBERS).id).filter(|task| {
        let node = task.node_id.and_then(|id| state.node(id));
        is_on_node(task) && node.is_some_and(|node| node.api.status.state == NodeState::Ready)
    });
    members.cloned().collect()
}
