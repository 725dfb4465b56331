//! Boots a copy and an old snapshot of the only manager. The worker follows neither, until the
//! operator forces one.

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, WEB_1};
use swarm_tests::scenario::{CheckOrder, Scenario};
use swarm_tests::services::create;
use swarm_tests::{TIMEOUT, task_containers_on};

use crate::faults::failover::expect_no_restarts;
use crate::operations::doctor::expect_findings;

const MANAGER: u8 = 1;
const WORKER: u8 = 2;
const COPY: u8 = 3;

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "manager copies",
        CheckOrder::Sequence,
        set_up,
        &[
            ("a copy of an idle manager takes no worker", copy_takes_no_worker),
            ("an old snapshot gets the worker only by force", snapshot_needs_force),
        ],
    )]
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::up(3)?.form(1, 1)?;
    run_on_worker(&cluster, "production")?;
    Ok(cluster)
}

fn run_on_worker(cluster: &Cluster, name: &str) -> Result<()> {
    create(cluster, &format!("--name {name} --constraint node.role==worker {WEB_1}"))?;
    cluster.wait_running(name, 1, TIMEOUT).map(drop)
}

fn copy_takes_no_worker(cluster: &Cluster) -> Result<()> {
    let containers = task_containers_on(cluster, [WORKER])?;
    let copy_is_named = format!("{}:2377 is a copy", cluster.host(COPY).ip());

    // The copy would stop its manager if its agent reached the original.
    cluster.host(MANAGER).block_to(cluster.host(COPY))?;
    cluster.boot_copy(MANAGER, COPY)?;
    expect_findings(cluster, MANAGER, 1, &[&copy_is_named, "swarm leave --force"])?;
    expect_findings(cluster, COPY, 1, &["node h2 gets no session", "swarm leave --force"])?;
    cluster.swarm(COPY, &["service", "rm", "--detach", "production"])?.ok()?;

    // The new agent has only its disk to judge the next hint.
    cluster.host(MANAGER).power_off()?;
    cluster.agent(WORKER).kill()?;
    cluster.agent(WORKER).start_again()?;
    wait_for_finding_on_worker(cluster, &copy_is_named)?;

    cluster.host(MANAGER).power_on()?;
    cluster.agent(MANAGER).start_again()?;
    let session = format!("has a session with {}:2377", cluster.host(MANAGER).ip());
    wait_for_finding_on_worker(cluster, &session)?;

    cluster.swarm(COPY, &["leave", "--force"])?.ok()?;
    let copy_ip = cluster.host(COPY).ip().to_string();
    cluster.swarm(COPY, &["init", "--advertise-addr", &copy_ip])?.ok()?;
    expect_no_restarts(cluster, &containers)
}

fn snapshot_needs_force(cluster: &Cluster) -> Result<()> {
    let snapshot = cluster.snapshot(MANAGER)?;
    run_on_worker(cluster, "later")?;
    let containers = task_containers_on(cluster, [WORKER])?;

    cluster.boot_snapshot(&snapshot, MANAGER)?;
    wait_for_finding_on_worker(cluster, &format!("{}:2377 is a copy", cluster.host(MANAGER).ip()))?;
    expect_findings(cluster, MANAGER, 1, &["node h2 gets no session", "--force-new-cluster"])?;
    expect_no_restarts(cluster, &containers)?;

    cluster.swarm(MANAGER, &["init", "--force-new-cluster"])?.ok()?;
    cluster.until("the worker to follow the forced snapshot", TIMEOUT, || {
        ensure!(cluster.containers("later")?.is_empty(), "it still has the later service");
        Ok(())
    })
}

fn wait_for_finding_on_worker(cluster: &Cluster, text: &str) -> Result<()> {
    cluster.until(text, TIMEOUT, || {
        let output = cluster.swarm(WORKER, &["doctor", "--all"])?;
        ensure!(output.stdout.contains(text), "{output}");
        Ok(())
    })
}
