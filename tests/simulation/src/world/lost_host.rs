//! Loses the host of the Compose project, brings its data back elsewhere, and lets the host return.
//!
//! For example, host 2 is cut off, and its database keeps running. The operator runs
//! `swarm volume restore --all --from node-2`. When host 2 returns, it has the only copy of the last
//! writes. `data.rs` checks that nothing changes that copy until the operator has settled it.

use super::{
    HEAL_TIMEOUT, NODES, World,
    compose_project::{self, SERVICES},
    deployments::find_leader,
    incidents::postpone_restarts,
    members::MEMBER_VOLUME,
    partitions::{is_down, run_for},
    requests::{RETRY_DELAY, post, require_refusal, send},
    steady_services::STICKY,
};
use crate::{
    data::{STICKY_VOLUME, UNLABELLED_VOLUME},
    topology::node_id,
};
use serde_json::json;
use swarm_state::{CopyState, State};
use swarm_types::{NodeId, volumes::NodeRestorePlan};

/// The operator also restores these if the host has them. An anti-affinity may leave them no node.
const OTHER_VOLUMES: [&str; 3] = [STICKY_VOLUME, UNLABELLED_VOLUME, STICKY];

pub(super) fn check_loss_and_return(world: &mut World) -> Result<(), String> {
    let host_index = compose_project::find_host(&world.newest).expect("the project has a tie");
    let node = node_id(host_index);

    if world.rng.percent(50) {
        world.cut_power(host_index);
    } else {
        world.isolate(host_index);
    }
    postpone_restarts(world);
    world.until(HEAL_TIMEOUT, "the node does not go down", |world| is_down(world, host_index))?;

    forget_some_data(world, node)?;
    restore_all(world, node)?;
    world.until(HEAL_TIMEOUT, "the project does not write on another host", |world| {
        SERVICES.iter().all(|name| {
            let has_writer = !world.volumes.writers(name).is_empty();
            has_writer && world.volumes.last_written_node(name).is_some_and(|last| last != node)
        })
    })?;

    world.record_event(format!("host {host_index} returns"));
    world.end_faults();
    world.converge()?;

    for name in world.volumes.list_newer_copies(node) {
        require_newer_copy(&world.newest, &name, node)?;

        // A service without the label may have left copies on other nodes.
        let source = world.volumes.last_written_node(&name);
        let from = source.map(|source| format!("&from={source}")).unwrap_or_default();
        let path = format!("/swarm/volumes/{name}/move?to={node}{from}");
        require_refusal(world, &path, "newer copy")?;
    }
    settle_project(world, host_index)
}

fn forget_some_data(world: &mut World, node: NodeId) -> Result<(), String> {
    // The tie follows the other volume of the project.
    if world.rng.percent(30) {
        world.volumes.forget(SERVICES[1]);
        forget(world, SERVICES[1], node)?;
    }

    if can_replace_member(&world.newest, node) && world.rng.percent(50) {
        forget(world, MEMBER_VOLUME, node)?;
    }
    Ok(())
}

/// A new member avoids the outdated copies that moves have left. If each host has a copy, it waits
/// for `swarm volume rm`, and the world would never converge.
fn can_replace_member(state: &State, node: NodeId) -> bool {
    let Some(volume) = state.volumes().named(MEMBER_VOLUME) else { return false };

    let has_free_host = (0..NODES).map(node_id).any(|id| !volume.copies.contains_key(&id));
    volume.state_on(node) == Some(CopyState::InUse) && has_free_host
}

fn forget(world: &mut World, name: &str, node: NodeId) -> Result<(), String> {
    world.record_event(format!("the operator forgets volume {name} on node {node}"));
    post(world, &format!("/swarm/volumes/{name}/forget?node={node}"), &json!({}))
}

/// Repeats the command until the project is back, as an operator does after an interruption.
fn restore_all(world: &mut World, node: NodeId) -> Result<(), String> {
    let end = world.now + HEAL_TIMEOUT;
    let mut kills_leader = world.rng.percent(50);

    loop {
        let outcome = start_restores(world, node)?;
        if std::mem::take(&mut kills_leader)
            && let Some(leader) = find_leader(world)
        {
            world.kill_manager(leader);
        }
        run_for(world, RETRY_DELAY)?;
        world.until(HEAL_TIMEOUT, "the restores do not end", |world| {
            world.newest.volumes().active_moves().count() == 0
        })?;

        if compose_project::find_host(&world.newest).map(node_id) != Some(node) {
            return Ok(());
        }
        if world.now >= end {
            return Err(format!("the project is not restored: {outcome}"));
        }
    }
}

/// Acts as `swarm volume restore --all`, and describes the responses.
fn start_restores(world: &mut World, node: NodeId) -> Result<String, String> {
    world.record_event(format!("the operator restores all data of node {node}"));
    let plan = match send(world, "GET", &format!("/swarm/volume-restore-plan?from={node}"), None)? {
        Some((200, plan)) => plan,
        response => return Ok(format!("{response:?}")),
    };
    let plan: NodeRestorePlan = serde_json::from_value(plan).map_err(|error| error.to_string())?;

    let mut responses = Vec::new();
    for restore in &plan.restores {
        // The rules of the blog take each restore of its volumes for one of the deployer.
        let name = restore.volume.as_str();
        if SERVICES.contains(&name) || OTHER_VOLUMES.contains(&name) {
            let path = format!("/swarm/volumes/{name}/restore?from={}", restore.from);
            responses.push(send(world, "POST", &path, Some(json!({})))?);
        }
    }
    Ok(format!("{plan:?} {responses:?}"))
}

/// Fails unless the state tells the operator of the copy.
pub(super) fn require_newer_copy(state: &State, name: &str, node: NodeId) -> Result<(), String> {
    let copy = state.volumes().named(name).and_then(|volume| volume.copies.get(&node));
    match copy {
        Some(copy) if copy.is_newer() => Ok(()),
        _ => Err(format!("node {node} has the last writes of {name}, and its record is {copy:?}")),
    }
}

/// Either returns to the newer copies or gives them up. The other copies then need `--force`.
fn settle_project(world: &mut World, host_index: usize) -> Result<(), String> {
    let node = node_id(host_index);
    let restored_host = compose_project::find_host(&world.newest).expect("the project has a tie");
    let adopts = world.rng.percent(50);

    compose_project::scale(world, 0)?;
    world.until(HEAL_TIMEOUT, "the project does not stop", |world| {
        compose_project::describe_difference(world).is_none()
    })?;

    for name in SERVICES {
        let adoption = |node: NodeId| format!("/swarm/volumes/{name}/adopt?node={node}");
        if adopts {
            world.record_event(format!("the operator adopts volume {name} on node {node}"));
            world.volumes.adopt(name, node);
            post(world, &adoption(node), &json!({}))?;
            require_newer_copy(&world.newest, name, node_id(restored_host))?;
            require_refusal(world, &adoption(node_id(restored_host)), "--force")?;
        } else {
            world.volumes.settle(name, node);
            forget(world, name, node)?;
            require_refusal(world, &adoption(node), "--force")?;
        }
    }

    // A writer on another host, or on other files, fails the rules of the project.
    compose_project::scale(world, 1)?;
    world.converge()?;
    run_for(world, RETRY_DELAY).map(drop)
}
