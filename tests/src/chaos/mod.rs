//! Injects random process, link, disk and clock faults into a cluster while clients write and a
//! service runs. Between the faults it breaks single paths, deletes state directories, forces new
//! clusters and restores backups.
//!
//! After all faults are undone, every manager must have every acknowledged write, and exactly the
//! desired containers must run. The VIP and the mesh port of each host must lead to all hosts.
//!
//! [`application`] is the second part of the test.

pub mod application;
mod faults;
mod paths;
mod recoveries;
mod slots;
mod writer;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    ops::RangeInclusive,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};
use swarm_testkit::{AgentOptions, Cluster, Request, SLEEP, Testbed};

use crate::task_containers;
use faults::Fault;
pub use faults::SeededRng;
use paths::PathFault;
use recoveries::Recovery;
use writer::WriteRecorder;

/// The last hosts are the workers.
const WORKERS: u8 = 2;
const REPLICAS: usize = 10;
const SERVICE: &str = "chaos";
/// Long enough for the samples of a slot to show a successor that starts too early.
const STOP_GRACE_NANOS: u64 = 1_000_000_000;
/// How long the cluster may take to recover after the last fault.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
/// The minimum and maximum duration of a fault, and of the pause between two faults.
const FAULT_DURATION_MS: RangeInclusive<u64> = 1_000..=10_000;
const PAUSE_MS: RangeInclusive<u64> = 500..=4_000;
/// A recovery follows this many rounds of faults.
const ROUNDS_PER_RECOVERY: usize = 5;
/// A broken path follows this many rounds of faults.
const ROUNDS_PER_PATH_FAULT: usize = 2;

/// Injects faults for `duration`, then checks that the cluster recovers and has lost nothing.
/// `progress` receives status lines.
pub fn run(managers: u8, duration: Duration, seed: u64, progress: impl Fn(&str)) -> Result<()> {
    let cluster = form_cluster(managers, duration)?;
    let spec = json!({
        "Name": SERVICE,
        "TaskTemplate": {"ContainerSpec": {"Image": SLEEP, "StopGracePeriod": STOP_GRACE_NANOS}},
        "Mode": {"Replicated": {"Replicas": REPLICAS}},
    });
    cluster.api(1, &Request::post("/services/create", &spec))?.ok()?;
    cluster.wait_running(SERVICE, REPLICAS, RECOVERY_TIMEOUT)?;
    paths::create_web_service(&cluster)?;
    progress(&format!("writing through {managers} managers until {duration:?} are over"));
    let stop = AtomicBool::new(false);
    let recorder = WriteRecorder::default();
    let broken = thread::scope(|scope| {
        for through in 1..=managers {
            let cluster = &cluster;
            let recorder = &recorder;
            let stop = &stop;
            scope.spawn(move || recorder.write(cluster, through, stop));
        }
        let watchers: Vec<_> = cluster
            .testbed()
            .hosts()
            .iter()
            .map(|host| scope.spawn(|| slots::watch(host, &stop)))
            .collect();
        let broken = inject_faults(&cluster, &recorder, duration, seed, &progress);
        stop.store(true, Ordering::Relaxed);
        watchers
            .into_iter()
            .try_for_each(|watcher| watcher.join().expect("a watcher does not panic"))?;
        broken
    });
    let checked = broken.and_then(|faults| {
        let acknowledged = recorder.acknowledged();
        let count = acknowledged.len();
        let unknown = recorder.unknown();
        let gap = recorder.longest_gap();
        progress(&format!("{faults} faults; {count} writes acknowledged, {unknown} not; the longest time without one was {gap:.1?}"));
        ensure!(count > 0, "nothing was written");
        check(&cluster, &acknowledged, &progress)
    });
    checked.map_err(|error| anyhow::anyhow!("{error:#}\n{}", cluster.logs()))
}

/// Creates hosts that each have their state directory on a separate tmpfs, which a fault can fill.
fn form_cluster(managers: u8, duration: Duration) -> Result<Cluster> {
    let testbed = Testbed::up(managers + WORKERS)?;
    // The size is several times the data that the writers add.
    let disk_mb = 512 + duration.as_secs() * u64::from(managers) / 6;
    for host in testbed.hosts() {
        let dir = host.dir().join(AgentOptions::default().name);
        host.sh(&format!(
            "mkdir -p '{0}' && mount -t tmpfs -o mode=700,size={disk_mb}m state '{0}'",
            dir.display()
        ))?
        .ok()?;
    }
    Cluster::with_faults(testbed)?.form(managers, WORKERS)
}

fn host_count(cluster: &Cluster) -> u8 {
    cluster.testbed().hosts().last().map_or(0, |host| host.number())
}

fn manager_count(cluster: &Cluster) -> u8 {
    host_count(cluster) - WORKERS
}

/// Injects faults for `duration` and returns their number. On success all of them have been undone.
fn inject_faults(
    cluster: &Cluster,
    recorder: &WriteRecorder,
    duration: Duration,
    seed: u64,
    progress: &impl Fn(&str),
) -> Result<usize> {
    let mut rng = SeededRng::new(seed);
    let started_at = Instant::now();
    let mut count = 0;
    for round in (1..).take_while(|_| started_at.elapsed() < duration) {
        // One round in four hits as many hosts as a quorum has. If all are managers, writes stop
        // until one is back.
        let fault_count = if rng.below(4) == 0 { manager_count(cluster) / 2 + 1 } else { 1 };
        let mut hosts: Vec<u8> = (1..=host_count(cluster)).collect();
        let mut broken = Vec::new();
        for _ in 0..fault_count {
            let index = usize::try_from(rng.below(hosts.len() as u64))?;
            let fault = Fault::draw(&mut rng, hosts.swap_remove(index), manager_count(cluster));
            progress(&format!("{:>6.1?} {fault}", started_at.elapsed()));
            broken.push((fault, fault.inject(cluster).with_context(|| fault.to_string())?));
        }
        count += broken.len();
        thread::sleep(rng.duration(FAULT_DURATION_MS));
        for (fault, stopped) in broken {
            fault.undo(cluster, stopped).with_context(|| format!("could not undo {fault}"))?;
        }
        thread::sleep(rng.duration(PAUSE_MS));
        if round % ROUNDS_PER_PATH_FAULT == 0 {
            let fault =
                PathFault::draw(&mut rng, round / ROUNDS_PER_PATH_FAULT, host_count(cluster));
            progress(&format!("{:>6.1?} {fault}", started_at.elapsed()));
            let outage = fault.run(cluster, recorder).with_context(|| fault.to_string())?;
            progress(&format!(
                "{:>6.1?} repaired; requests kept failing for {outage:.1?}",
                started_at.elapsed()
            ));
            count += 1;
        }
        if round % ROUNDS_PER_RECOVERY == 0 {
            let recovery = Recovery::draw(&mut rng, round / ROUNDS_PER_RECOVERY, cluster);
            progress(&format!("{:>6.1?} {recovery}", started_at.elapsed()));
            recovery.run(cluster, recorder).with_context(|| recovery.to_string())?;
            count += 1;
        }
    }
    Ok(count)
}

fn check(cluster: &Cluster, acknowledged: &[String], progress: &impl Fn(&str)) -> Result<()> {
    let started_at = Instant::now();
    cluster.wait_ready(manager_count(cluster), WORKERS)?;
    for number in 1..=manager_count(cluster) {
        let listed = cluster.until("a response from every manager", RECOVERY_TIMEOUT, || {
            let response = cluster.api(number, &Request::get("/configs"))?;
            ensure!(response.status == 200, "{response}");
            response.json()
        })?;
        let configs = listed
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|o| o["Spec"]["Name"].as_str().zip(o["Spec"]["Data"].as_str()));
        let names: BTreeSet<&str> = configs
            .filter(|(name, data)| writer::is_intact(name, data))
            .map(|(name, _)| name)
            .collect();
        let lost: Vec<&String> =
            acknowledged.iter().filter(|name| !names.contains(name.as_str())).collect();
        ensure!(
            lost.is_empty(),
            "manager {number} lacks {} acknowledged writes: {lost:?}",
            lost.len()
        );
        progress(&format!("manager {number} has all {} acknowledged writes", acknowledged.len()));
    }
    let tasks = wait_for_tasks(cluster)?;
    progress(&format!("recovered {:.1?} after the last fault", started_at.elapsed()));
    // Each task runs in the container that the cluster reports, and no other task container runs.
    let known: BTreeSet<&str> = tasks
        .iter()
        .filter_map(|t| t["Status"]["ContainerStatus"]["ContainerID"].as_str())
        .collect();
    let mut found = BTreeSet::new();
    for number in 1..=host_count(cluster) {
        found.extend(task_containers(cluster.host(number))?.into_keys());
    }
    ensure!(
        found.iter().map(String::as_str).eq(known.iter().copied()),
        "containers that run: {found:?}, that should: {known:?}"
    );
    paths::check_all_paths(cluster)
}

/// Waits until both services run completely, and returns their tasks.
fn wait_for_tasks(cluster: &Cluster) -> Result<Vec<Value>> {
    let mut tasks = cluster.wait_running(SERVICE, REPLICAS, RECOVERY_TIMEOUT)?;
    tasks.extend(cluster.wait_running(
        paths::WEB_SERVICE,
        host_count(cluster).into(),
        RECOVERY_TIMEOUT,
    )?);
    Ok(tasks)
}
