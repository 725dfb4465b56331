//! Chooses the phases of a world by its seed, and runs them.

use super::{
    CLIENTS, NODES, World, autoscale, backups, compose_project,
    copies::{self, CopyRole, HostCopy},
    deployments, devices, distance, incidents, lost_host, members, partitions, rebalance,
    schedules, second_site, sidecars, steady_services, trouble, volumes, whole_stack,
};
use crate::{
    bug::Bug,
    client::{self, KEY_PREFIX, KEYS},
};
use std::{collections::BTreeSet, ops::Range, path::Path, sync::atomic::Ordering, time::Duration};

/// The share of worlds that end with a clock skew phase. The fault phase can skew clocks in any
/// world.
const CLOCK_SKEW_PERCENT: usize = 15;
/// One in this many worlds ends with the deployment of a stack.
const DEPLOYMENT_EVERY: u64 = 11;
/// In one of this many worlds the hosts are in distant sites.
const SITES_EVERY: u64 = 7;
/// One in this many worlds ends with an autoscaled service.
const AUTOSCALER_EVERY: u64 = 101;
/// One in this many worlds ends with a rebalance.
const REBALANCE_EVERY: u64 = 101;
/// One in this many worlds ends with a job on a schedule.
const SCHEDULE_EVERY: u64 = 127;
/// In one of this many worlds the copy of a worker runs during the faults.
const COPY_EVERY: u64 = 5;
/// One in this many worlds has services that no client updates.
const STEADY_SERVICES_EVERY: u64 = 3;
/// One in this many worlds starts with five managers instead of three.
const FIVE_MANAGERS_EVERY: u64 = 13;
/// The lower seeds must detect the injected bugs, and the higher ones move volumes.
const FIVE_MANAGERS_SEEDS: Range<u64> = 30..volumes::SEEDS.start;

/// The statistics of a passed seed.
pub(crate) struct Report {
    acknowledged: usize,
    reads: usize,
    crashes: usize,
    role_changes: usize,
    applied: u64,
    elapsed: Duration,
    trace: u64,
}

impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { acknowledged, reads, crashes, role_changes, applied, elapsed, trace } = self;
        write!(
            f,
            "{acknowledged} writes stored, {reads} reads, {crashes} crashes, {role_changes} changes of roles, {applied} entries in \
             {elapsed:.1?}, trace {trace:016x}"
        )
    }
}

fn count_managers(seed: u64) -> usize {
    let has_five = if partitions::SEEDS.contains(&seed) {
        partitions::has_five_managers(seed)
    } else {
        FIVE_MANAGERS_SEEDS.contains(&seed) && seed.is_multiple_of(FIVE_MANAGERS_EVERY)
    };
    if has_five { 5 } else { 3 }
}

/// An error contains the violation and the preceding events.
pub(crate) fn run_world(seed: u64, bug: Option<Bug>, dir: &Path) -> Result<Report, String> {
    let mut world = World::new(seed, count_managers(seed), bug, dir);
    // A world that moves volumes has no clients and no other phase.
    let result = if volumes::SEEDS.contains(&seed) {
        volumes::check_moves(&mut world)
    } else {
        run_phases(&mut world, seed)
    };
    result.map_err(|what| {
        format!("{what}\nat {:?}, after\n  {}", world.now, world.events.join("\n  "))
    })?;
    let (acknowledged, reads) = world.oracle.counts();
    let applied = world.newest.applied();
    let trace = world.oracle.trace();
    let role_changes = world.operator.role_changes.load(Ordering::Relaxed);
    Ok(Report {
        acknowledged,
        reads,
        crashes: world.crashes,
        role_changes,
        applied,
        elapsed: world.now,
        trace,
    })
}

fn run_phases(world: &mut World, seed: u64) -> Result<(), String> {
    if partitions::SEEDS.contains(&seed) {
        partitions::check_partition(world, seed)?;
        return check_histories(world);
    }
    if distance::SEEDS.contains(&seed) {
        distance::check_distance(world, seed)?;
        return check_histories(world);
    }
    if incidents::SEEDS.contains(&seed) {
        incidents::check_in_idle_cluster(world, seed)?;
        return check_histories(world);
    }
    if seed % SITES_EVERY == 5 {
        distance::draw_sites(world);
    }
    bootstrap(world, seed)?;
    if whole_stack::SEEDS.contains(&seed) {
        trouble::start_admin(world);
        whole_stack::check_all_features(world, backups::enable)?;
        members::check_silence(world, |world| {
            backups::check_recovery(world, crate::data::STICKY_VOLUME)
        })?;
        whole_stack::check_backups_of_deployer(world)?;
        trouble::check_incident(world)?;
        // A world has only one ending, because each takes a tenth of its time.
        match world.rng.below(3) {
            0 => incidents::check_with_all_features(world, seed)?,
            1 => incidents::run_incident(world, lost_host::check_loss_and_return)?,
            _ => second_site::check_restore(world)?,
        }
        return check_histories(world);
    }
    world.inject_faults()?;
    world.heal()?;
    if seed % sidecars::EVERY == 67 {
        sidecars::check_sidecars(world)?;
    }
    if seed % DEPLOYMENT_EVERY == 3 {
        deployments::check_deployment(world)?;
    } else if seed % AUTOSCALER_EVERY == 57 {
        autoscale::check_autoscaling(world)?;
    } else if seed % REBALANCE_EVERY == 73 {
        rebalance::check_rebalance(world)?;
    } else if world.rng.percent(CLOCK_SKEW_PERCENT) {
        world.check_clock_skew()?;
    }
    if world.has_gpus {
        devices::check_devices(world)?;
    }
    // This phase is the last, because its job keeps running.
    if seed % SCHEDULE_EVERY == 41 {
        schedules::check_schedule(world)?;
    }
    check_histories(world)
}

fn bootstrap(world: &mut World, seed: u64) -> Result<(), String> {
    let has_all_features = whole_stack::SEEDS.contains(&seed);
    let has_worker = world.initial_managers < NODES;
    world.boot_cluster()?;

    // Later the original may have no session, and its copy would then look like a moved host.
    if has_worker && (has_all_features || seed % COPY_EVERY == 2) {
        HostCopy::of(world, NODES - 1, CopyRole::SecondHost).boot(world);
        copies::wait_for_refusal(world)?;
    }

    world.start_clients()?;
    if has_all_features || seed % STEADY_SERVICES_EVERY == 1 {
        steady_services::create(world)?;
    }
    if has_all_features {
        compose_project::create(world)?;
    }
    Ok(())
}

fn check_histories(world: &World) -> Result<(), String> {
    let names: BTreeSet<String> = world.newest.configs().map(|c| c.spec.name.clone()).collect();
    world.oracle.record_list(&world.oracle.known(), &names, "in the end");
    for number in 0..KEYS {
        let key = format!("{KEY_PREFIX}{number}");
        let reading = world.oracle.begin(CLIENTS, &key);
        let service = world.newest.service_named(&key);
        world.oracle.finish_read(reading, service.and_then(|s| client::value_of(s)));
    }
    world.oracle.check_histories()?;
    world.oracle.violation().map_or(Ok(()), Err)
}
