//! Lets one incident strike a healthy cluster, and checks which containers outlast it.
//!
//! Random faults check only what must never happen. An incident also checks what must happen, for
//! example that a crashed container runs again while no manager does.

mod hung_task;

use super::{
    HEAL_TIMEOUT, NODES, World,
    copies::{self, CopyRole, HostCopy},
    deployments::find_leader,
    partitions::{bootstrap_stable_cluster, is_down, run_for},
    steady_services::{self, Container, GLOBAL, IN_PLACE, NFS_WRITER, STICKY, list_containers},
};
use crate::{
    client,
    topology::{COPY_ADDRESS_INDEX, addr, host_ip, node_id},
};
use serde_json::json;
use std::{collections::BTreeSet, ops::Range, sync::atomic::Ordering, time::Duration};
use swarm_types::Role;

/// The seeds take the incidents in their order. `tests/worlds.rs` relies on that.
pub(super) const SEEDS: Range<u64> = 10_000_000..11_000_000;
/// A leader notices the loss of its quorum after 3 s, and closes its sessions 5 to 6 s later. An
/// agent then looks for another manager for 5 s. The wait for a silent session would take 20 s.
const RESTART_TIME: Duration = Duration::from_secs(15);
/// A task with the label does not wait for a manager.
const LABELLED_RESTART_TIME: Duration = Duration::from_secs(1);
/// The leader acts on a change within this time, also on slow disks.
const PLANNING_TIME: Duration = Duration::from_secs(3);
/// After this time the nodes have seen a part of their manager's history that its copy lacks.
const DIVERGENCE_TIME: Duration = Duration::from_secs(6);

pub(super) type Incident = fn(&mut World) -> Result<(), String>;

/// The number is odd, so that each incident also meets slow disks and networks.
const INCIDENTS: [Incident; 9] = [
    crash_without_quorum,
    stop_agent,
    cut_host_off,
    crash_and_reboot,
    crash_replaced_writer,
    boot_old_copy_of_worker,
    boot_copy_of_manager,
    boot_staging_manager,
    boot_copy_before_original,
];

pub(super) fn check_in_idle_cluster(world: &mut World, seed: u64) -> Result<(), String> {
    bootstrap_stable_cluster(world)?;
    world.clients_stop.store(true, Ordering::Relaxed);
    steady_services::create(world)?;

    let index = (seed - SEEDS.start) as usize % INCIDENTS.len();
    run_incident(world, INCIDENTS[index])?;

    // One world of each round is enough, and the first incident leaves three managers.
    if index == 0 { hung_task::check_withdrawal(world) } else { Ok(()) }
}

/// Omits the last incident. Its copy runs tasks for a while, which the rules of `data.rs` forbid.
pub(super) fn check_with_all_features(world: &mut World, seed: u64) -> Result<(), String> {
    run_incident(world, INCIDENTS[seed as usize % (INCIDENTS.len() - 1)])
}

pub(super) fn run_incident(world: &mut World, incident: Incident) -> Result<(), String> {
    world.is_fault_free = false;
    // The quorum must survive the loss of any host.
    set_manager_count(world, 3)?;
    incident(world)
}

fn crash_without_quorum(world: &mut World) -> Result<(), String> {
    let healed = [STICKY, IN_PLACE, GLOBAL].map(|name| first_container(world, name));
    let earlier_restarts = healed.map(|container| count_restarts(world, container));
    let writer = first_container(world, NFS_WRITER);

    // One manager may survive and keep its sessions for a while.
    let survivor = world.rng.below(NODES);
    for host_index in (0..NODES).filter(|host_index| *host_index != survivor) {
        world.kill_manager(host_index);
    }
    postpone_restarts(world);
    for container in healed.into_iter().chain([writer]) {
        container.crash(world);
    }
    world.until(LABELLED_RESTART_TIME, "a crash without a manager is not healed", |world| {
        !list_containers(world, IN_PLACE).is_empty()
    })?;
    run_for(world, RESTART_TIME)?;

    if let Some(container) = healed.iter().find(|container| !container.runs(world)) {
        return Err(format!("a crash without a manager is not healed: {container:?}"));
    }
    if writer.runs(world) {
        return Err(format!("the single writer {} restarts without a manager", writer.task));
    }

    world.end_faults();
    world.until(HEAL_TIMEOUT, "the restarts are not reported", |world| {
        let mut counts = healed.into_iter().zip(earlier_restarts);
        counts.all(|(container, earlier)| count_restarts(world, container) > earlier)
    })?;
    require_kept(world, &healed)
}

fn stop_agent(world: &mut World) -> Result<(), String> {
    let kept = list_bound_containers(world);
    let host_index = first_container(world, STICKY).host_index;

    world.kill_agent(host_index);
    return_after_down(world, host_index)?;

    require_kept(world, &kept)
}

fn cut_host_off(world: &mut World) -> Result<(), String> {
    let kept = list_bound_containers(world);
    let host_index = first_container(world, IN_PLACE).host_index;

    world.isolate(host_index);
    return_after_down(world, host_index)?;

    require_kept(world, &kept)
}

fn crash_and_reboot(world: &mut World) -> Result<(), String> {
    let container = first_container(world, IN_PLACE);

    container.crash(world);
    require_kept(world, &[container])?;

    world.cut_power(container.host_index);
    return_after_down(world, container.host_index)?;
    require_kept(world, &[container])
}

/// [`steady_services::check_restart`] has the rule.
fn crash_replaced_writer(world: &mut World) -> Result<(), String> {
    let writer = first_container(world, NFS_WRITER);

    world.isolate(writer.host_index);
    world.until(HEAL_TIMEOUT, "the writer does not fail over", |world| {
        list_containers(world, NFS_WRITER).iter().any(|other| *other != writer)
    })?;
    writer.crash(world);
    run_for(world, RESTART_TIME)?;

    world.end_faults();
    world.converge()
}

fn boot_old_copy_of_worker(world: &mut World) -> Result<(), String> {
    let host_index = draw_host(world, Role::Worker);
    let copy = HostCopy::of(world, host_index, CopyRole::SecondHost);

    // The snapshot now has the container of a task that has ended.
    let outdated = list_containers(world, GLOBAL)[host_index];
    outdated.crash(world);
    world.converge()?;

    boot_beside_original(world, copy)
}

fn boot_copy_of_manager(world: &mut World) -> Result<(), String> {
    let host_index = draw_host(world, Role::Manager);
    let copy = HostCopy::of(world, host_index, CopyRole::SecondHost);

    boot_beside_original(world, copy)
}

/// The copy must not get the node during a reboot of the original either.
fn boot_beside_original(world: &mut World, copy: HostCopy) -> Result<(), String> {
    let kept = list_bound_containers(world);
    let host_index = copy.agent_setup.host_index;

    copy.boot(world);
    copies::wait_for_refusal(world)?;
    require_kept(world, &kept)?;

    world.cut_power(host_index);
    return_after_down(world, host_index)?;
    world.converge()
}

/// A copy of the only manager runs as staging, and the original reboots.
fn boot_staging_manager(world: &mut World) -> Result<(), String> {
    set_manager_count(world, 1)?;
    let manager = draw_host(world, Role::Manager);
    let mut kept = list_bound_containers(world);
    kept.retain(|container| container.host_index != manager);

    // The original would otherwise refuse the copy's agent, which then stops its manager.
    world.net.cut(&host_ip(COPY_ADDRESS_INDEX), &host_ip(manager));
    HostCopy::of(world, manager, CopyRole::Staging).boot(world);
    run_for(world, DIVERGENCE_TIME)?;
    world.until(HEAL_TIMEOUT, "the copy does not lead", |world| {
        world.copy.as_ref().is_some_and(HostCopy::leads)
    })?;

    world.cut_power(manager);
    postpone_restarts(world);
    let mut undecided: BTreeSet<usize> = (0..NODES).filter(|host| *host != manager).collect();
    for worker in &undecided {
        world.hosts[*worker].agent_setup.hint_tx.send_replace(addr(COPY_ADDRESS_INDEX));
    }
    world.until(HEAL_TIMEOUT, "not all workers recognize the copy", |world| {
        undecided.retain(|worker| {
            !world.hosts[*worker].agent_setup.session_state().error.contains("is a copy")
        });
        undecided.is_empty()
    })?;

    world.end_faults();
    require_kept(world, &kept)
}

/// The copy gets the node while the original's agent is stopped, and reports the end of tasks whose
/// containers still run on the original. The original must get the node back, and stop them.
/// Simulated hosts have no data path that could reply for the original.
fn boot_copy_before_original(world: &mut World) -> Result<(), String> {
    let host_index = draw_host(world, Role::Worker);
    let container = list_containers(world, GLOBAL)[host_index];

    world.kill_agent(host_index);
    postpone_restarts(world);
    HostCopy::of(world, host_index, CopyRole::StandIn).boot(world);
    world.until(HEAL_TIMEOUT, "a host with a new address does not get its node", |world| {
        world.newest.task(container.task).is_none_or(|task| task.status.state.is_terminal())
    })?;
    run_for(world, PLANNING_TIME)?;

    world.end_faults();
    copies::wait_for_refusal(world)?;
    world.converge()
}

fn first_container(world: &World, name: &str) -> Container {
    *list_containers(world, name).first().expect("the cluster has converged")
}

/// Returns the containers that no other node replaces within an incident.
fn list_bound_containers(world: &World) -> Vec<Container> {
    [STICKY, IN_PLACE, GLOBAL].into_iter().flat_map(|name| list_containers(world, name)).collect()
}

fn count_restarts(world: &World, container: Container) -> u64 {
    let restarts = world.newest.task(container.task).and_then(|task| task.status.restarts.as_ref());
    restarts.map_or(0, |restarts| restarts.count)
}

/// The processes that are down stay down until the faults end.
pub(super) fn postpone_restarts(world: &mut World) {
    world.record_event("the restarts wait for the end of the incident".to_owned());
    for host in &mut world.hosts {
        host.agent_restart_at = host.agent_restart_at.map(|_| Duration::MAX);
        host.manager_restart_at = host.manager_restart_at.map(|_| Duration::MAX);
    }
}

/// Ends the faults once the leader has acted on the absence of the host.
fn return_after_down(world: &mut World, host_index: usize) -> Result<(), String> {
    postpone_restarts(world);
    world.until(HEAL_TIMEOUT, "the node does not go down", |world| is_down(world, host_index))?;
    run_for(world, PLANNING_TIME)?;

    world.record_event(format!("host {host_index} returns"));
    world.end_faults();
    Ok(())
}

fn require_kept(world: &mut World, containers: &[Container]) -> Result<(), String> {
    world.converge()?;

    match containers.iter().find(|container| !container.runs(world)) {
        Some(lost) => Err(format!("{lost:?} is lost: {:?}", world.newest.task(lost.task))),
        None => Ok(()),
    }
}

fn draw_host(world: &mut World, role: Role) -> usize {
    let is_manager = role == Role::Manager;
    let hosts =
        Vec::from_iter((0..NODES).filter(|host| world.hosts[*host].is_member == is_manager));
    hosts[world.rng.below(hosts.len())]
}

/// Returns with a converged cluster.
fn set_manager_count(world: &mut World, count: usize) -> Result<(), String> {
    loop {
        world.converge()?;
        let (former, role) = match world.running().len().cmp(&count) {
            std::cmp::Ordering::Equal => return Ok(()),
            std::cmp::Ordering::Less => (Role::Worker, Role::Manager),
            std::cmp::Ordering::Greater => (Role::Manager, Role::Worker),
        };

        let host_index = draw_host(world, former);
        set_role(world, host_index, role)?;
    }
}

/// Repeats the request each second, because the node's version or the leader may change.
fn set_role(world: &mut World, host_index: usize, role: Role) -> Result<(), String> {
    world.record_event(format!("the operator gives node {host_index} the role {role:?}"));

    world.until(HEAL_TIMEOUT, "the role does not change", |world| {
        let Some(node) = world.newest.node(node_id(host_index)) else { return false };
        if node.api.spec.role == role {
            return true;
        }

        if world.now.subsec_millis() == 0 {
            let connector = client::connector(&world.net, "operator");
            let to = addr(find_leader(world).unwrap_or_default());
            let path = format!("/nodes/{}/update?version={}", node.id(), node.api.version.index);
            let spec = json!({ "Role": role, "Availability": "active" });
            // The state shows the result.
            world.clients.spawn(async move {
                drop(client::call(&connector, &to, "POST", &path, Some(spec)).await);
            });
        }
        false
    })
}
