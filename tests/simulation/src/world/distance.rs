//! Puts the hosts into distant sites, and checks that distance alone costs no leader, no node and
//! no write.

use super::{
    NODES, World,
    deployments::find_leader,
    partitions::{bootstrap_stable_cluster, run_for, start_write},
};
use std::{ops::Range, sync::atomic::Ordering, time::Duration};

/// Any 12 consecutive seeds have each round trip with fast and with slow disks.
pub(super) const SEEDS: Range<u64> = 9_000_000..10_000_000;
const ROUND_TRIP_MS_MAX: u64 = 400;
const ROUND_TRIPS_MS: [u64; 3] = [110, 250, ROUND_TRIP_MS_MAX];
const SITES: usize = 3;
const WRITE_ROUNDS: usize = 3;
/// Exceeds the timeout of a write.
const ROUND: Duration = Duration::from_secs(10);
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn draw_sites(world: &mut World) {
    let sites = [(); NODES].map(|()| world.rng.below(SITES));
    let round_trip_ms = world.rng.next() % (ROUND_TRIP_MS_MAX + 1);
    set_sites(world, sites, round_trip_ms);
}

fn set_sites(world: &mut World, sites: [usize; NODES], round_trip_ms: u64) {
    world.record_event(format!(
        "the hosts are in the sites {sites:?}, which are {round_trip_ms} ms apart"
    ));
    world.net.set_sites(&sites, Duration::from_millis(round_trip_ms));
}

pub(super) fn check_distance(world: &mut World, seed: u64) -> Result<(), String> {
    set_sites(
        world,
        std::array::from_fn(|host| host % SITES),
        ROUND_TRIPS_MS[seed as usize % ROUND_TRIPS_MS.len()],
    );
    bootstrap_stable_cluster(world)?;
    world.clients_stop.store(true, Ordering::Relaxed);
    let mut managers = Vec::from_iter(0..world.initial_managers);
    check_writes(world, &managers)?;

    let leader = find_leader(world).ok_or("the distant managers have no leader")?;
    world.record_event(format!("the leader {leader} is killed"));
    world.stop_manager(leader);
    managers.retain(|manager| *manager != leader);
    world
        .until(FAILOVER_TIMEOUT, "no other manager leads", |world| find_leader(world).is_some())?;
    check_writes(world, &managers)?;
    world.boot_manager(leader);
    world.converge()
}

fn check_writes(world: &mut World, managers: &[usize]) -> Result<(), String> {
    let term = world.oracle.newest_term();
    for _ in 0..WRITE_ROUNDS {
        let writes = Vec::from_iter(managers.iter().map(|manager| start_write(world, *manager)));
        if let Some(node) = run_for(world, ROUND)?.first() {
            return Err(format!("the distant node {node} was down"));
        }
        if let Some(name) = writes.iter().find(|name| !world.oracle.known().contains(*name)) {
            return Err(format!("the distant managers have not stored {name}"));
        }
    }
    if world.oracle.newest_term() == term {
        Ok(())
    } else {
        Err(format!("the leader of term {term} was replaced without a fault"))
    }
}
