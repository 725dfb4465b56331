//! Changes the addresses of three managers and a worker under write load. No acknowledged write is
//! lost, and no container restarts.

use std::fs;
use std::net::Ipv4Addr;

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, WEB_1};
use swarm_tests::networks::wait_until_tasks_connect;
use swarm_tests::scenario::{CheckOrder, Scenario};
use swarm_tests::services::{create, swarm_stdout};
use swarm_tests::{TIMEOUT, task_containers_on};

use crate::faults::failover::writer::{WriteRecorder, config_names};
use crate::faults::failover::{expect_no_restarts, leader};

const WORKER: u8 = 4;

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "addresses",
        CheckOrder::Sequence,
        set_up,
        &[
            ("each manager moves in turn", |cluster| {
                without_loss(cluster, "each", each_manager_moves)
            }),
            ("a worker moves", |cluster| without_loss(cluster, "worker", worker_moves)),
            ("a moved manager restores the quorum", |cluster| {
                without_loss(cluster, "quorum", moved_manager_restores_quorum)
            }),
            ("all managers move at once", |cluster| {
                without_loss(cluster, "all", all_managers_move)
            }),
            ("a manager advertises a host name", |cluster| {
                without_loss(cluster, "name", manager_advertises_name)
            }),
            ("the last of three managers starts over", |cluster| {
                without_loss(cluster, "last", last_manager_starts_over)
            }),
            ("the only manager moves", |cluster| without_loss(cluster, "only", only_manager_moves)),
        ],
    )]
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::formed(3, 1)?;
    swarm_stdout(&cluster, "network create --driver overlay plain")?;
    swarm_stdout(&cluster, "network create --driver overlay --opt encrypted private")?;
    create(
        &cluster,
        &format!("--name web --mode global --network plain --network private {WEB_1}"),
    )?;
    cluster.wait_running("web", 4, TIMEOUT)?;
    Ok(cluster)
}

fn without_loss(
    cluster: &Cluster,
    prefix: &str,
    change: fn(&Cluster, &WriteRecorder) -> Result<()>,
) -> Result<()> {
    let containers = task_containers_on(cluster, 1..=WORKER)?;
    let writes = WriteRecorder::default();
    writes.during(cluster, prefix, || change(cluster, &writes))?;
    println!("{prefix}: {} writes, longest gap {:.1?}", writes.names().len(), writes.longest_gap());
    let lost = &writes.names() - &config_names(cluster, 1)?;
    ensure!(lost.is_empty(), "acknowledged writes are missing: {lost:?}");
    wait_until_tasks_connect(cluster, "web")?;
    expect_no_restarts(cluster, &containers)
}

/// Returns the address of a host in one of its moves.
fn address(cluster: &Cluster, number: u8, round: u8) -> Ipv4Addr {
    Ipv4Addr::from_bits(cluster.host(number).ip().to_bits() + 10 * u32::from(round))
}

fn move_host(cluster: &Cluster, number: u8, round: u8) -> Result<Ipv4Addr> {
    let ip = address(cluster, number, round);
    cluster.testbed().change_routes(
        cluster.host(number),
        &format!("ip -4 addr flush dev eth0 && ip addr add {ip}/24 dev eth0"),
    )?;
    Ok(ip)
}

fn wait_for_manager_at(cluster: &Cluster, number: u8, host: impl std::fmt::Display) -> Result<()> {
    let addr = format!("{host}:2377");
    cluster.until(&format!("the manager of h{number} at {addr}"), TIMEOUT, || {
        let command = cluster.docker(number, &["swarm", "join-token", "worker"])?.ok()?;
        ensure!(command.ends_with(&addr), "{command}");
        let managers = &swarm_tests::swarm_info(cluster.agent(WORKER))?["RemoteManagers"];
        ensure!(managers.to_string().contains(&addr), "the worker knows {managers}");
        Ok(())
    })
}

fn each_manager_moves(cluster: &Cluster, writes: &WriteRecorder) -> Result<()> {
    let (first, [second, third]) = leader(cluster)?;
    for number in [first, second, third] {
        let pid = || cluster.agent(number).manager().map(|manager| manager.pid);
        let before = pid();
        wait_for_manager_at(cluster, number, move_host(cluster, number, 1)?)?;
        ensure!(pid() == before, "the manager restarted, which would lock it with autolock");
        writes.wait_for_more(cluster, 10)?;
    }
    cluster.wait_ready(3, 1)
}

fn worker_moves(cluster: &Cluster, _: &WriteRecorder) -> Result<()> {
    let ip = move_host(cluster, WORKER, 1)?.to_string();
    cluster.until("the new address of the worker", TIMEOUT, || {
        let status = &cluster.node(WORKER)?["Status"];
        ensure!(status["Addr"] == ip, "{status}");
        Ok(())
    })
}

/// Stops the agent in order, so that its node keeps its tasks for the grace period.
fn stop_manager_host(cluster: &Cluster, number: u8) -> Result<()> {
    cluster.agent(number).stop()?;
    cluster.agent(number).manager().map_or(Ok(()), |manager| manager.kill())
}

fn moved_manager_restores_quorum(cluster: &Cluster, _: &WriteRecorder) -> Result<()> {
    // This check and the next ones stop agents. On a busy machine they would stay away for longer
    // than the default grace period.
    swarm_stdout(cluster, "update --dispatcher-heartbeat 60s")?;
    stop_manager_host(cluster, 3)?;
    wait_for_manager_at(cluster, 2, move_host(cluster, 2, 2)?)?;
    // The third manager missed that move, and finds its own address changed when it starts.
    let ip = move_host(cluster, 3, 2)?;
    cluster.agent(3).start_again()?;
    wait_for_manager_at(cluster, 3, ip)
}

fn all_managers_move(cluster: &Cluster, _: &WriteRecorder) -> Result<()> {
    (1..=3).try_for_each(|number| cluster.host(number).disconnect())?;
    (1..=3).try_for_each(|number| move_host(cluster, number, 3).map(drop))?;
    (1..=3).try_for_each(|number| cluster.host(number).reconnect())?;
    cluster
        .swarm(2, &["reconnect", "127.0.0.1:9"])?
        .fails_with("no manager of this swarm responds")?;
    for number in [2, 3] {
        cluster.swarm(number, &["reconnect", &address(cluster, 1, 3).to_string()])?.ok()?;
    }
    (1..=3).try_for_each(|number| wait_for_manager_at(cluster, number, address(cluster, number, 3)))
}

fn manager_advertises_name(cluster: &Cluster, _: &WriteRecorder) -> Result<()> {
    let hosts = cluster.testbed().dir().join("hosts");
    let original = fs::read_to_string(&hosts)?;
    let resolve_to = |round| {
        fs::write(&hosts, format!("{original}\n{} second.example\n", address(cluster, 2, round)))
    };
    let advertise = || cluster.swarm(2, &["reconnect", "--advertise-addr", "second.example"]);
    advertise()?.fails_with("advertise address must be")?;
    resolve_to(3)?;
    advertise()?.ok()?;
    wait_for_manager_at(cluster, 2, "second.example")?;
    resolve_to(4)?;
    move_host(cluster, 2, 4)?;
    wait_for_manager_at(cluster, 2, "second.example")
}

fn last_manager_starts_over(cluster: &Cluster, writes: &WriteRecorder) -> Result<()> {
    // Each write after the first loss needs h1, so h1 holds all acknowledged writes.
    stop_manager_host(cluster, 3)?;
    writes.wait_for_more(cluster, 10)?;
    stop_manager_host(cluster, 2)?;
    // The old address stays, so only the flag can cause the change.
    let ip = address(cluster, 1, 5).to_string();
    cluster.testbed().change_routes(cluster.host(1), &format!("ip addr add {ip}/24 dev eth0"))?;
    cluster.docker(1, &["swarm", "init", "--force-new-cluster", "--advertise-addr", &ip])?.ok()?;
    wait_for_manager_at(cluster, 1, ip)?;
    for number in [2, 3] {
        cluster.agent(number).start_again()?;
        cluster.until("a former manager as a worker", TIMEOUT, || {
            cluster.swarm(number, &["node", "ls"])?.fails_with(swarm_tests::text::NOT_A_MANAGER)
        })?;
    }
    Ok(())
}

fn only_manager_moves(cluster: &Cluster, _: &WriteRecorder) -> Result<()> {
    move_host(cluster, 1, 6).and_then(|ip| wait_for_manager_at(cluster, 1, ip))
}
