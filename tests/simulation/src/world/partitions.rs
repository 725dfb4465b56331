//! Holds one partial or one-way partition in a healthy cluster, and checks that the cluster works
//! before it heals.
//!
//! In each partition some manager still exchanges messages with a majority. So one leader must
//! emerge, stay, and accept writes. A node that reaches the leader through any manager must stay
//! ready and keep its tasks. If the partition cuts its session, it only has to become ready again:
//! simulated connections have no keep-alive pings, and each unreachable manager costs the agent a
//! timeout.

use super::{NODES, World, deployments::find_leader};
use crate::{
    client,
    topology::{addr, host_ip, node_id},
};
use std::{collections::BTreeSet, ops::Range, sync::atomic::Ordering, time::Duration};
use swarm_types::NodeState;

/// Any 36 consecutive seeds have each partition with three and five managers, with and without
/// clients.
pub(super) const SEEDS: Range<u64> = 8_000_000..9_000_000;
/// The leader notices a lost quorum after 5 s, and an election on slow disks may need several
/// rounds.
const ELECTION_PHASE: Duration = Duration::from_secs(20);
/// The clients start requests only in this first part of the election phase, because their updates
/// cost most of the CPU time.
const CLIENT_PHASE: Duration = Duration::from_secs(3);
/// Exceeds the timeout of a write. Both phases together cover the two grace periods that a new
/// leader gives to each node.
const STABLE_PHASE: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Partition {
    LeaderCannotReceive,
    LeaderCannotSend,
    /// The largest minority of the managers, without the leader.
    FollowersCannotReceive,
    FollowersCannotSend,
    LeaderAndFollower,
    /// Only the links of one follower work.
    StarAroundFollower,
    /// The nodes are workers if the cluster has some, and followers otherwise.
    LeaderToNode,
    DataPath,
    DataPathOneWay,
}

/// The number is odd, so that each partition also meets slow disks and networks.
const PARTITIONS: [Partition; 9] = [
    Partition::LeaderCannotReceive,
    Partition::LeaderCannotSend,
    Partition::FollowersCannotReceive,
    Partition::FollowersCannotSend,
    Partition::LeaderAndFollower,
    Partition::StarAroundFollower,
    Partition::LeaderToNode,
    Partition::DataPath,
    Partition::DataPathOneWay,
];

impl Partition {
    /// Takes ranks: the leader has 0, then come the followers, and then the workers.
    fn blocks(self, from: usize, to: usize, managers: usize) -> bool {
        let minority = 1..=managers / 2;
        let last = NODES - 1;
        match self {
            Self::LeaderCannotReceive => to == 0,
            Self::LeaderCannotSend => from == 0,
            Self::FollowersCannotReceive => minority.contains(&to),
            Self::FollowersCannotSend => minority.contains(&from),
            Self::LeaderAndFollower => from.max(to) == 1,
            Self::StarAroundFollower => from != 1 && to != 1,
            Self::LeaderToNode => from == 0 && to == last,
            Self::DataPath => from.min(to) == last - 1,
            Self::DataPathOneWay => from == last - 1 && to == last,
        }
    }
}

pub(super) fn has_five_managers(seed: u64) -> bool {
    seed / PARTITIONS.len() as u64 % 2 == 1
}

pub(super) fn check_partition(world: &mut World, seed: u64) -> Result<(), String> {
    let partition = PARTITIONS[seed as usize % PARTITIONS.len()];
    // Without writes an isolated manager has a complete log, and can win votes.
    let is_idle = seed / PARTITIONS.len() as u64 % 4 < 2;
    bootstrap_stable_cluster(world)?;
    if is_idle {
        world.clients_stop.store(true, Ordering::Relaxed);
        wait_until_idle(world)?;
    }
    let applied = world.newest.applied();
    let containers: Vec<_> =
        world.hosts.iter().map(|host| host.agent_setup.engine.running()).collect();
    cut_links(world, partition)?;
    let loses_session = |node| {
        (0..NODES).any(|manager| {
            world.has_session_with(node, manager) && !are_connected(world, node, manager)
        })
    };
    let lost_sessions: Vec<bool> = (0..NODES).map(loses_session).collect();
    let mut down = run_for(world, CLIENT_PHASE)?;
    world.clients_stop.store(true, Ordering::Relaxed);
    down.extend(run_for(world, ELECTION_PHASE - CLIENT_PHASE)?);
    if is_idle
        && matches!(partition, Partition::DataPath | Partition::DataPathOneWay)
        && world.newest.applied() != applied
    {
        return Err(format!(
            "a broken data path has caused {} log entries",
            world.newest.applied() - applied
        ));
    }

    let leader = find_leader(world).ok_or("the connected majority has no leader")?;
    let term = world.oracle.newest_term();
    let majority: Vec<usize> = (0..world.initial_managers)
        .filter(|manager| are_connected(world, leader, *manager))
        .collect();
    let writes: Vec<String> = majority.iter().map(|manager| start_write(world, *manager)).collect();
    down.extend(run_for(world, STABLE_PHASE)?);
    if let Some(name) = writes.iter().find(|name| !world.oracle.known().contains(*name)) {
        return Err(format!("the connected majority has not stored {name}"));
    }
    if world.oracle.newest_term() != term {
        return Err(format!(
            "manager {leader} reaches a majority and has lost the leadership of term {term}"
        ));
    }
    for node in (0..NODES)
        .filter(|node| majority.iter().any(|manager| are_connected(world, *node, *manager)))
    {
        let running = world.hosts[node].agent_setup.engine.running();
        if is_down(world, node) {
            return Err(format!("node {node} reaches a manager of the majority and stays down"));
        } else if down.contains(&node) && !lost_sessions[node] {
            return Err(format!("node {node} reaches a manager of the majority and was down"));
        } else if is_idle
            && !down.contains(&node)
            && !containers[node].iter().all(|task| running.contains(task))
        {
            return Err(format!(
                "node {node} reaches a manager of the majority and has lost a task"
            ));
        }
    }
    world.record_event("the partition heals".to_owned());
    world.net.heal_cuts();
    world.converge()
}

/// The operator changes no role, and the nodes have the grace period of a real cluster.
pub(super) fn bootstrap_stable_cluster(world: &mut World) -> Result<(), String> {
    world.operator.heal.store(true, Ordering::Relaxed);
    world.hosts.iter_mut().for_each(|host| host.manager_setup.heartbeat_period = None);
    // The intruder's node has no agent, and would go down.
    world.hosts[0]
        .manager_setup
        .initial_nodes
        .iter_mut()
        .for_each(|nodes| nodes.retain(|(host, _)| *host < NODES));
    world.boot_cluster()?;
    world.start_clients()
}

/// Waits for convergence, and for the last requests of the clients and the end of their updates.
fn wait_until_idle(world: &mut World) -> Result<(), String> {
    loop {
        world.converge()?;
        let applied = world.newest.applied();
        run_for(world, Duration::from_secs(3))?;
        if world.newest.applied() == applied {
            return Ok(());
        }
    }
}

fn cut_links(world: &mut World, partition: Partition) -> Result<(), String> {
    let managers = world.initial_managers;
    let all_vote = |world: &World| {
        world
            .running()
            .iter()
            .all(|manager| manager.raft.is_voter() && manager.raft.joint_voters().is_none())
    };
    world.until(ELECTION_PHASE, "not all managers vote", |world| {
        all_vote(world) && find_leader(world).is_some()
    })?;
    let mut hosts = Vec::from_iter(0..NODES);
    hosts.swap(0, find_leader(world).ok_or("no leader")?);
    hosts[1..managers].rotate_left(world.rng.below(managers - 1));
    world.record_event(format!("the partition {partition:?} begins with {managers} managers and the hosts {hosts:?} by rank"));
    for (from_rank, from) in hosts.iter().enumerate() {
        for (to_rank, to) in hosts.iter().enumerate() {
            if partition.blocks(from_rank, to_rank, managers) {
                world.net.cut(&host_ip(*from), &host_ip(*to));
            }
        }
    }
    Ok(())
}

/// Returns the hosts whose node was down at some time.
pub(super) fn run_for(world: &mut World, span: Duration) -> Result<BTreeSet<usize>, String> {
    let end = world.now + span;
    let mut down = BTreeSet::new();
    while world.now < end {
        let applied = world.newest.applied();
        world.step()?;
        if world.newest.applied() != applied {
            down.extend((0..NODES).filter(|host| is_down(world, *host)));
        }
    }
    Ok(down)
}

pub(super) fn is_down(world: &World, host: usize) -> bool {
    world.newest.node(node_id(host)).is_some_and(|node| node.api.status.state == NodeState::Down)
}

fn are_connected(world: &World, one: usize, other: usize) -> bool {
    !world.net.is_cut(&host_ip(one), &host_ip(other))
        && !world.net.is_cut(&host_ip(other), &host_ip(one))
}

/// Makes one attempt to create a config, and returns its name.
pub(super) fn start_write(world: &World, manager: usize) -> String {
    let name = format!("through-{manager}-at-{}", world.now.as_millis());
    let config = name.clone();
    let connector = client::connector(&world.net, "operator");
    let oracle = world.oracle.clone();
    world.clients.spawn(async move {
        client::create_config(&oracle, &connector, &addr(manager), &config).await
    });
    name
}
