//! Clients send requests all the time while tasks, daemons and hosts change.

use std::fs;

use anyhow::{Context, Result, ensure};
use swarm_testkit::Cluster;
use swarm_tests::services::{swarm, swarm_stdout, update};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, texts_at};

use super::client::{
    OK, Traffic, during_long_request, expect_response, wait_for, wait_on_all_nodes,
};
use super::{NODES, SHOP, proxies, wait_for_proxies};
use crate::faults::failover::leader;

pub(super) fn service_changes_fail_no_request(cluster: &Cluster) -> Result<()> {
    let changed = change_shop_under_traffic(cluster)
        .and_then(|()| during_long_request(cluster, || scale_shop(cluster, 0)));
    scale_shop(cluster, 0)?;
    wait_on_all_nodes(cluster, SHOP, "HTTP/2 503")?;
    expect_response(cluster, 1, SHOP, &["content-type: text/plain", "Service Unavailable"])?;
    scale_shop(cluster, 3)?;
    changed.and(wait_on_all_nodes(cluster, SHOP, OK))
}

fn change_shop_under_traffic(cluster: &Cluster) -> Result<()> {
    let mut traffic = Traffic::start(cluster, &NODES, "GET POST")?;
    for replicas in [3, 1] {
        scale_shop(cluster, replicas)?;
        traffic.expect_no_failure(&format!("scaling to {replicas}"))?;
        for order in ["start-first", "stop-first"] {
            replace_tasks(
                cluster,
                replicas,
                &format!(
                    "service update --detach --force --update-parallelism 2 --update-order {order} shop"
                ),
            )?;
            traffic.expect_no_failure(&format!("a {order} update of {replicas}"))?;
        }
    }
    let (host, _) = cluster.containers("shop")?.pop().context("no task runs")?;
    during_long_request(cluster, || {
        replace_tasks(cluster, 1, &format!("node update --detach --availability drain h{host}"))
    })?;
    swarm_stdout(cluster, &format!("node update --availability active h{host}"))?;
    // The drain follows the order of the last update, so no task runs for a moment.
    traffic.expect_no_failure("a drain")
}

pub(super) fn volume_move_fails_no_request(cluster: &Cluster) -> Result<()> {
    scale_shop(cluster, 1)?;
    replace_tasks(cluster, 1, "service update --detach --mount-add src=orders,dst=/orders shop")?;
    wait_on_all_nodes(cluster, SHOP, OK)?;
    let (source, _) = cluster.containers("shop")?.pop().context("no task runs")?;

    let mut traffic = Traffic::start(cluster, &NODES, "GET POST")?;
    let moved = replace_tasks(cluster, 1, &format!("volume move orders h{}", source % 3 + 1))
        .and_then(|()| traffic.expect_no_failure("the move of a volume"));
    drop(traffic);

    replace_tasks(cluster, 1, "service update --detach --mount-rm /orders shop")?;
    scale_shop(cluster, 3)?;
    moved.and(wait_on_all_nodes(cluster, SHOP, OK))
}

fn scale_shop(cluster: &Cluster, replicas: usize) -> Result<()> {
    update(cluster, "shop", &format!("--replicas {replicas}"))?;
    cluster.wait_running("shop", replicas, TIMEOUT).map(drop)
}

/// Runs a command of `swarm`, and waits until only new tasks of the shop run.
fn replace_tasks(cluster: &Cluster, replicas: usize, command: &str) -> Result<()> {
    let old = texts_at(&cluster.running_tasks("shop")?, "/ID");
    swarm_stdout(cluster, command)?;
    cluster.until("the end of the old tasks", LONG_TIMEOUT, || {
        let running = texts_at(&cluster.running_tasks("shop")?, "/ID");
        ensure!(running.is_disjoint(&old), "{running:?} has one of {old:?}");
        Ok(())
    })?;
    cluster.wait_running("shop", replicas, TIMEOUT).map(drop)
}

pub(super) fn control_plane_failures_fail_no_request(cluster: &Cluster) -> Result<()> {
    let proxy_pids = || {
        NODES
            .into_iter()
            .map(|node| wait_for_proxies(cluster, node).map(|[proxy]| proxy.pid))
            .collect::<Result<Vec<_>>>()
    };
    let kill_manager =
        |node| cluster.agent(node).manager().context("the manager does not run")?.kill();
    let before = proxy_pids()?;
    let mut traffic = Traffic::start(cluster, &NODES, "GET POST")?;

    cluster.agent(2).restart()?;
    expect_proxies_follow_changes(cluster)?;
    traffic.expect_no_failure("a restart of an agent")?;

    kill_manager(leader(cluster)?.0)?;
    expect_proxies_follow_changes(cluster)?;
    traffic.expect_no_failure("an election")?;

    NODES.into_iter().try_for_each(|node| cluster.agent(node).kill())?;
    NODES.into_iter().try_for_each(kill_manager)?;
    let without_managers = traffic.expect_no_failure("the loss of all agents and managers");
    cluster.agent(1).start_again()?;
    cluster.until("a manager without a quorum", TIMEOUT, || {
        swarm(cluster, "node ls")?.fails_with("does not have a leader")
    })?;
    let without_quorum = traffic.expect_no_failure("the start of an agent without a quorum");
    [2, 3].into_iter().try_for_each(|node| cluster.agent(node).start_again())?;
    expect_proxies_follow_changes(cluster)?;
    without_managers.and(without_quorum)?;
    traffic.expect_no_failure("the return of the quorum")?;
    ensure!(proxy_pids()? == before, "a proxy restarted");
    Ok(())
}

/// Waits for all managers, and checks that a new route and its removal reach every proxy.
pub(super) fn expect_proxies_follow_changes(cluster: &Cluster) -> Result<()> {
    for node in NODES {
        cluster.until("a manager with a leader", TIMEOUT, || {
            cluster.swarm(node, &["node", "ls"])?.ok()
        })?;
    }
    cluster.wait_ready(3, 0)?;
    update(cluster, "shop", "--route-add outlet.example.com:8080")?;
    wait_on_all_nodes(cluster, "https://outlet.example.com", OK)?;
    update(cluster, "shop", "--route-rm outlet.example.com")?;
    wait_on_all_nodes(cluster, "http://outlet.example.com", "HTTP/1.1 404")
}

pub(super) fn process_is_replaced(cluster: &Cluster) -> Result<()> {
    let [old] = wait_for_proxies(cluster, 2)?;
    let mut traffic = Traffic::start(cluster, &[2], "GET POST PUT")?;
    // A package manager renames the new program over the old one.
    let program = old.exe.as_ref().context("the proxy has no executable")?;
    fs::copy(program, program.with_extension("new"))?;
    fs::rename(program.with_extension("new"), program)?;
    cluster.agent(2).restart()?;
    cluster.until("the end of the old proxy", TIMEOUT, || {
        ensure!(!old.alive(), "{:?}", proxies(cluster, 2));
        Ok(())
    })?;
    expect_proxies_follow_changes(cluster)?;
    traffic.expect_no_failure("an upgrade")?;
    drop(traffic);

    let [new] = wait_for_proxies(cluster, 2)?;
    new.kill()?;
    wait_for(cluster, 2, SHOP, OK).map(drop)
}

pub(super) fn get_survives_lost_tasks(cluster: &Cluster) -> Result<()> {
    let (host, container) = cluster.containers("shop")?.pop().context("no task runs")?;
    let mut traffic = Traffic::start(cluster, &NODES, "GET")?;
    cluster.host(host).docker(&["kill", &container])?.ok()?;
    traffic.expect_no_failure("the crash of a task")?;
    cluster.wait_running("shop", 3, TIMEOUT)?;
    traffic.expect_no_failure("the replacement of a task")?;
    drop(traffic);

    let (silent, _) = cluster.containers("shop")?.pop().context("no task runs")?;
    let others: Vec<_> = NODES.into_iter().filter(|node| *node != silent).collect();
    let mut traffic = Traffic::start(cluster, &others, "GET")?;
    cluster.host(silent).disconnect()?;
    let down = cluster.until("the silent node is down", LONG_TIMEOUT, || {
        let state = cluster
            .swarm(
                others[0],
                &["node", "inspect", "--format", "{{.Status.State}}", &format!("h{silent}")],
            )?
            .ok()?;
        ensure!(state == "down", "{state}");
        Ok(())
    });
    let survived = traffic.expect_no_failure("the silence of a host");
    cluster.host(silent).reconnect()?;
    down.and(survived)?;
    expect_proxies_follow_changes(cluster)?;
    cluster.wait_running("shop", 3, TIMEOUT)?;
    traffic.expect_no_failure("the return of a host")
}
