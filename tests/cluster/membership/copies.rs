//! Boots copies of a worker and of one of two managers. The originals keep their nodes and their
//! containers, until the operator chooses a copy.

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, Role, WEB_1};
use swarm_tests::scenario::{CheckOrder, Scenario};
use swarm_tests::services::{create, swarm_stdout};
use swarm_tests::{TIMEOUT, node_id, swarm_info, task_containers_on};

use crate::faults::failover::expect_no_restarts;

const MANAGER: u8 = 2;
const WORKER: u8 = 3;
const COPY: u8 = 4;

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "copies",
        CheckOrder::Sequence,
        set_up,
        &[
            ("a copy of a manager takes no part", copy_of_manager_takes_no_part),
            ("a copy of a worker is refused until it joins", copy_of_worker_is_refused),
            ("the operator gives a node to its copy", operator_chooses_copy),
        ],
    )]
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::up(4)?.form(2, 1)?;
    // An agent stays away while another one restarts.
    swarm_stdout(&cluster, "update --dispatcher-heartbeat 60s")?;
    let worker_id = node_id(cluster.agent(WORKER))?;
    let placement = format!("--constraint node.id=={worker_id} --mount src=data,dst=/data");
    create(&cluster, &format!("--name db --label swarm.restart=in-place {placement} {WEB_1}"))?;
    cluster.wait_running("db", 1, TIMEOUT)?;
    Ok(cluster)
}

fn copy_of_manager_takes_no_part(cluster: &Cluster) -> Result<()> {
    cluster.boot_copy(MANAGER, COPY)?;
    wait_until_named(cluster, MANAGER)?;
    cluster.until("the end of the copy's manager", TIMEOUT, || {
        ensure!(cluster.agent(COPY).manager().is_none(), "it runs");
        Ok(())
    })?;

    cluster.swarm(COPY, &["leave", "--force"])?.ok()?;

    let node = cluster.node(MANAGER)?;
    let addr = format!("{}:2377", cluster.host(MANAGER).ip());
    ensure!(node["ManagerStatus"]["Addr"] == addr, "{node}");
    ensure!(node["Status"]["State"] == "ready", "{node}");
    Ok(())
}

fn copy_of_worker_is_refused(cluster: &Cluster) -> Result<()> {
    let containers = task_containers_on(cluster, [WORKER])?;
    let snapshot = cluster.snapshot(WORKER)?;

    // Only its data path shows that the original still runs.
    cluster.agent(WORKER).stop()?;
    cluster.boot_snapshot(&snapshot, COPY)?;
    wait_until_named(cluster, WORKER)?;

    // The refusal outlasts the copy's agent.
    cluster.agent(COPY).restart()?;
    let on_copy = swarm_info(cluster.agent(COPY))?;
    cluster.agent(WORKER).start_again()?;
    ensure!(on_copy["Error"].to_string().contains("is a copy of node"), "{on_copy}");

    cluster.swarm(COPY, &["leave", "--force"])?.ok()?;
    cluster.join(COPY, Role::Worker)?;
    cluster.wait_ready(2, 2)?;

    ensure!(node_id(cluster.agent(COPY))? != node_id(cluster.agent(WORKER))?);
    let node = cluster.node(WORKER)?;
    let addr = cluster.host(WORKER).ip().to_string();
    ensure!(node["Status"]["Addr"] == addr, "{node}");
    cluster.wait_running("db", 1, TIMEOUT)?;
    expect_no_restarts(cluster, &containers)
}

fn operator_chooses_copy(cluster: &Cluster) -> Result<()> {
    cluster.boot_copy(WORKER, COPY)?;
    wait_until_refused(cluster, COPY)?;

    cluster.host(WORKER).power_off()?;
    let copy_ip = cluster.host(COPY).ip().to_string();
    cluster.swarm(COPY, &["reconnect", "--advertise-addr", &copy_ip])?.ok()?;

    cluster.until("the database to run on the copy", TIMEOUT, || {
        ensure!(!task_containers_on(cluster, [COPY])?.is_empty(), "it has no container");
        Ok(())
    })?;

    // The former original still has the container of the database.
    cluster.host(WORKER).power_on()?;
    cluster.agent(WORKER).start_again()?;
    wait_until_refused(cluster, WORKER)?;
    ensure!(task_containers_on(cluster, [WORKER])?.is_empty(), "the database runs twice");
    Ok(())
}

fn wait_until_refused(cluster: &Cluster, number: u8) -> Result<()> {
    cluster.until(&format!("the refusal of h{number}"), TIMEOUT, || {
        let info = swarm_info(cluster.agent(number))?;
        ensure!(info["Error"].to_string().contains("is a copy of node"), "{info}");
        Ok(())
    })
}

/// Waits until the doctors of the copy and of the cluster name the copy and the remedy.
fn wait_until_named(cluster: &Cluster, original: u8) -> Result<()> {
    let copy_ip = cluster.host(COPY).ip();
    let original_ip = cluster.host(original).ip();

    for (number, text) in [
        (COPY, format!("this host at {copy_ip} is a copy")),
        (1, format!("{original_ip}, so the managers refuse its copy at {copy_ip}")),
    ] {
        cluster.until(&format!("the doctor of h{number} to name the copy"), TIMEOUT, || {
            let printed = cluster.swarm(number, &["doctor"])?.stdout;
            let report = printed.split_whitespace().collect::<Vec<_>>().join(" ");
            ensure!(report.contains(&text) && report.contains("swarm leave --force"), "{printed}");
            Ok(())
        })?;
    }
    Ok(())
}
