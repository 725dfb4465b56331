//! Tests leaving a swarm and removing nodes.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use swarm_testkit::{Role, SLEEP};
use swarm_tests::{
    LONG_TIMEOUT, TIMEOUT, create_service, expect_daemon_error, expect_stdout, node_id,
    service_spec, task_containers, text_at,
};

use super::Setup;

const LEFT_MESSAGE: &str = "Node left the swarm.";
const ATTEMPT: &str =
    "You are attempting to leave the swarm on a node that is participating as a manager. ";
const CONSENSUS: &str = "The only way to restore a swarm that has lost consensus is to reinitialize it with \
     `--force-new-cluster`. Use `--force` to suppress this message.";

/// The first and third host are managers, the second is a worker.
pub(crate) fn a_worker_leaves_and_comes_back(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    let mut spec = service_spec("everywhere", SLEEP, 0);
    spec["Mode"] = json!({"Global": {}});
    create_service(cluster, 1, &spec)?;
    cluster.wait_running("everywhere", 3, TIMEOUT)?;
    let first_id = node_id(cluster.agent(2))?;

    expect_stdout(cluster.swarm(2, &["leave"])?, LEFT_MESSAGE)?;
    setup.expect_not_in_swarm(cluster.agent(2))?;
    let left = task_containers(cluster.host(2))?;
    ensure!(left.is_empty(), "containers are left: {left:?}");
    wait_until_down(setup, 2)?;
    expect_stdout(cluster.swarm(3, &["node", "rm", "h2"])?, "h2")?;
    ensure!(cluster.nodes()?.len() == 2, "{:?}", cluster.nodes()?);

    cluster.join(2, Role::Worker)?;
    cluster.wait_ready(2, 1)?;
    ensure!(node_id(cluster.agent(2))? != first_id, "it has its old id");
    cluster.wait_running("everywhere", 3, TIMEOUT)?;
    Ok(())
}

pub(crate) fn a_worker_is_removed(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    let id = node_id(cluster.agent(2))?;
    let ready = format!(
        "rpc error: code = FailedPrecondition desc = node {id} is not down and can't be removed"
    );
    expect_daemon_error(&cluster.swarm(1, &["node", "rm", "h2"])?, &ready)?;
    expect_daemon_error(&cluster.swarm(1, &["node", "rm", "nobody"])?, "node nobody not found")?;
    // The command removes the known node and reports the unknown one.
    let output = cluster.swarm(1, &["node", "rm", "--force", "nobody", &id[..24]])?;
    ensure!(output.code() == Some(1) && output.stdout.trim() == &id[..24], "{output}");
    output.fails_with("node nobody not found")?;
    let nodes = cluster.nodes()?;
    ensure!(nodes.len() == 2, "{nodes:?}");
    cluster.until("no task of the removed node", TIMEOUT, || {
        let tasks = cluster.running_tasks("everywhere")?;
        ensure!(tasks.len() == 2 && tasks.iter().all(|task| task["NodeID"] != id), "{tasks:?}");
        Ok(())
    })?;

    // The removed host can leave and join again.
    expect_stdout(cluster.swarm(2, &["leave"])?, LEFT_MESSAGE)?;
    setup.expect_not_in_swarm(cluster.agent(2))?;
    cluster.join(2, Role::Worker)?;
    cluster.wait_ready(2, 1)?;
    cluster.wait_running("everywhere", 3, TIMEOUT)?;
    Ok(())
}

/// Hosts 1, 3 and 4 are managers, the second is a worker.
pub(crate) fn a_manager_leaves_with_force_only(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    expect_daemon_error(&cluster.swarm(4, &["leave"])?, &format!("{ATTEMPT}{CONSENSUS}"))?;
    let id = node_id(cluster.agent(4))?;
    let manager = format!(
        "rpc error: code = FailedPrecondition desc = node {id} is a cluster manager and is a member of the raft \
         cluster. It must be demoted to worker before removal"
    );
    for args in [&["node", "rm", "h4"][..], &["node", "rm", "--force", "h4"]] {
        expect_daemon_error(&cluster.swarm(3, args)?, &manager)?;
    }
    cluster.wait_ready(3, 1)?;

    expect_stdout(cluster.swarm(4, &["leave", "--force"])?, LEFT_MESSAGE)?;
    setup.expect_not_in_swarm(cluster.agent(4))?;
    wait_until_down(setup, 4)?;
    expect_stdout(cluster.swarm(3, &["node", "rm", "h4"])?, "h4")?;
    cluster.wait_ready(2, 1)
}

/// Docker warns that this loses the quorum. Our manager removes itself from Raft first, so the
/// swarm survives.
pub(crate) fn the_last_but_one_manager_leaves(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    let quorum = "Removing this node leaves 1 managers out of 2. Without a Raft quorum your swarm will be inaccessible. ";
    expect_daemon_error(&cluster.swarm(3, &["leave"])?, &format!("{ATTEMPT}{quorum}{CONSENSUS}"))?;
    expect_stdout(cluster.swarm(3, &["leave", "--force"])?, LEFT_MESSAGE)?;
    setup.expect_not_in_swarm(cluster.agent(3))?;
    wait_until_down(setup, 3)?;
    expect_stdout(cluster.swarm(1, &["node", "rm", "h3"])?, "h3")?;
    cluster.wait_ready(1, 1)
}

/// A worker that has lost all managers keeps its containers until it leaves.
pub(crate) fn the_last_manager_leaves(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    let last = "Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message.";
    expect_daemon_error(&cluster.swarm(1, &["leave"])?, &format!("{ATTEMPT}{last}"))?;
    create_service(cluster, 1, &{
        let mut spec = service_spec("stays", SLEEP, 2);
        spec["TaskTemplate"]["Placement"] = json!({"Constraints": ["node.hostname == h2"]});
        spec
    })?;
    cluster.wait_running("stays", 2, TIMEOUT)?;
    let before = task_containers(cluster.host(2))?;
    let swarm_id = swarm_id(setup)?;

    expect_stdout(cluster.swarm(1, &["leave", "--force"])?, LEFT_MESSAGE)?;
    setup.expect_not_in_swarm(cluster.agent(1))?;
    let ours = task_containers(cluster.host(1))?;
    ensure!(ours.is_empty(), "containers are left: {ours:?}");
    ensure!(task_containers(cluster.host(2))? == before, "the worker's containers changed");

    expect_stdout(cluster.swarm(2, &["leave"])?, LEFT_MESSAGE)?;
    setup.expect_not_in_swarm(cluster.agent(2))?;
    let left = task_containers(cluster.host(2))?;
    ensure!(left.is_empty(), "containers are left: {left:?}");

    // A new swarm on the same hosts inherits nothing from the old one.
    cluster.init(1)?;
    cluster.join(2, Role::Worker)?;
    cluster.wait_ready(1, 1)?;
    ensure!(swarm_id != self::swarm_id(setup)?, "the old swarm's id");
    let services = cluster.swarm(1, &["service", "ls", "-q"])?.ok()?;
    ensure!(services.is_empty(), "{services}");
    Ok(())
}

fn wait_until_down(setup: &Setup, number: u8) -> Result<()> {
    setup.cluster.until("a node that is down", LONG_TIMEOUT, || {
        let node = setup.cluster.node(number)?;
        ensure!(node["Status"]["State"] == "down", "{node}");
        Ok(())
    })
}

fn swarm_id(setup: &Setup) -> Result<String> {
    let swarm = setup.cluster.api(1, &swarm_testkit::Request::get("/swarm"))?.json()?;
    text_at(&swarm, "/ID").context("a swarm without an id")
}
