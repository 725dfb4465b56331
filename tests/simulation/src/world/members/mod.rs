//! Adds a replicated database to the world of `whole_stack.rs`: three sticky members with a primary,
//! a quorum, a kept health check, a hook and a sidecar.
//!
//! `database.rs` plays the processes, and `rules.rs` has the rules that hold during the faults. In
//! the healed cluster the name must lead to the elected primary, and `maintenance.rs` runs whole
//! operations.

mod database;
mod maintenance;
mod rules;

pub(super) use database::Database;
pub(super) use maintenance::check_maintenance;
pub(super) use rules::MemberTrace;

use super::{HEAL_TIMEOUT, World};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use swarm_planner::payloads::due_payload_versions;
use swarm_specs::is_up_to_date;
use swarm_state::{State, Task};
use swarm_types::{
    TaskId, Version,
    hooks::PRE_STOP_LABEL,
    members::{MemberRole, PRIMARY_LABEL, QUORUM_LABEL, UNHEALTHY_LABEL},
    volumes::STICKY_LABEL,
};

pub(super) const MEMBERS: &str = "shop_pg";
pub(super) const MEMBER_SIDECAR: &str = "shop_pool";
pub(super) const MEMBER_VOLUME: &str = "pgdata";
pub(super) const MEMBER_NETWORK: &str = "replication";
pub(super) const MEMBER_COUNT: usize = 3;
const QUORUM: usize = MEMBER_COUNT / 2 + 1;
/// Shorter than the pause between two probes.
const DATABASE_TICK_MS: u32 = 100;

pub(super) fn make_members(spec: &mut Value) {
    for (name, value) in [
        (STICKY_LABEL, "true"),
        (PRIMARY_LABEL, "http:8008/primary"),
        (QUORUM_LABEL, "majority"),
        (UNHEALTHY_LABEL, "keep"),
        (PRE_STOP_LABEL, r#"[{"command":["hand-over"]}]"#),
    ] {
        spec["Labels"][name] = json!(value);
    }

    let template = &mut spec["TaskTemplate"];
    template["Networks"] = json!([{ "Target": MEMBER_NETWORK }]);
    template["ContainerSpec"]["Healthcheck"] = json!({ "Test": ["CMD", "is-current"] });
    template["ContainerSpec"]["Mounts"] =
        json!([{ "Type": "volume", "Source": MEMBER_VOLUME, "Target": "/data" }]);
}

/// Lets the database work, and checks that no host has two tasks behind its name.
pub(super) fn run_containers(world: &mut World) -> Result<(), String> {
    if !world.now.subsec_millis().is_multiple_of(DATABASE_TICK_MS) {
        return Ok(());
    }
    let Some(service) = world.newest.service_named(MEMBERS).map(|service| service.id) else {
        return Ok(());
    };

    database::run(world);

    for (host_index, host) in world.hosts.iter().enumerate() {
        let backends = host.agent_setup.kernel.list_backends(service);
        if backends.len() > 1 {
            return Err(format!("on host {host_index} the name leads to the members {backends:?}"));
        }
    }
    Ok(())
}

/// Describes the first member that is sick, or whose stored role is not the true one. `networks.rs`
/// compares the tables of the hosts with those roles.
pub(super) fn describe_difference(world: &World) -> Option<String> {
    let state = &world.newest;
    state.service_named(MEMBERS)?;
    let Some(primary) = world.database.primary() else {
        return Some("the database has no primary".to_owned());
    };

    let members = Vec::from_iter(list_live_members(state));
    let unsettled = members.iter().find(|task| {
        let role = if task.id == primary { MemberRole::Primary } else { MemberRole::Replica };
        let is_healthy = task.is_available() && world.database.is_healthy(task.id, world.now);
        !is_healthy || task.status.claimed_role != Some(role)
    });

    match unsettled {
        Some(task) => Some(format!("the primary is {primary}, and a member is {task:?}")),
        None if members.len() == MEMBER_COUNT => None,
        None => Some(format!("the database has {} members", members.len())),
    }
}

/// Fails if the log changes the settled members during `phase`. The job and the backups of this
/// world keep the log as a whole from resting.
pub(super) fn check_silence(
    world: &mut World,
    phase: impl FnOnce(&mut World) -> Result<(), String>,
) -> Result<(), String> {
    // The rotation of a secret may reach a service minutes after the command.
    let rotated = world.until(HEAL_TIMEOUT, "a rotation does not reach the members", |world| {
        describe_open_work(&world.newest).is_none()
    });
    rotated.map_err(|what| {
        format!("{what}: {}", describe_open_work(&world.newest).unwrap_or_default())
    })?;
    world.converge()?;
    let before = world.newest.clone();

    phase(world)?;

    let [earlier, later] = [&before, &world.newest].map(read_versions);
    if earlier == later {
        return Ok(());
    }

    let state = &world.newest;
    let changed = list_live_members(state).filter(|task| task.version.index > before.applied());
    Err(format!(
        "the log has changed the settled members between the indexes {} and {}: {:?} {:?}",
        before.applied(),
        state.applied(),
        state.service_named(MEMBERS),
        Vec::from_iter(changed)
    ))
}

/// Describes why the leader will still replace a member.
fn describe_open_work(state: &State) -> Option<String> {
    let service = state.service_named(MEMBERS)?;
    if let Some(versions) = due_payload_versions(state, service) {
        return Some(format!("the versions {versions:?} are due"));
    }

    let is_current = list_live_members(state).all(|task| is_up_to_date(state, task));
    if service.rollout.is_none() && is_current {
        return None;
    }

    let members = Vec::from_iter(list_live_members(state));
    Some(format!("the rollout is {:?}, and the members are {members:?}", service.rollout))
}

fn read_versions(state: &State) -> (Option<Version>, BTreeMap<TaskId, Version>) {
    let service = state.service_named(MEMBERS).map(|service| service.version);
    (service, list_live_members(state).map(|task| (task.id, task.version)).collect())
}

fn list_live_members(state: &State) -> impl Iterator<Item = &Task> {
    super::whole_stack::tasks_of(state, MEMBERS).filter(|task| !task.status.state.is_terminal())
}
