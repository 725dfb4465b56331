//! Tests a killed leader, a partitioned leader and a lost quorum under write load, on three
//! managers and two workers.
//!
//! No acknowledged write is lost, no rejected write appears later, and no container on a connected
//! host is restarted.

mod kills;
mod partition;
mod quorum;
pub(crate) mod writer;

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use swarm_testkit::{Cluster, SLEEP};
use swarm_tests::scenario::{CheckOrder, Scenario};
use swarm_tests::{
    ContainerRun, TIMEOUT, create_service, service_spec, task_containers_on, text_at,
};

const MANAGERS: u8 = 3;
const WORKERS: u8 = 2;
const HOSTS: u8 = MANAGERS + WORKERS;
/// The service whose containers must keep running.
const STEADY: &str = "steady";
const REPLICAS: usize = 10;

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "failover",
        CheckOrder::Sequence,
        set_up,
        &[
            ("leaders are killed", kills::leaders_are_killed),
            ("the quorum is lost", quorum::is_lost),
            ("the leader is partitioned", partition::leader_is_partitioned),
        ],
    )]
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::formed(MANAGERS, WORKERS)?;
    let mut spec = service_spec(STEADY, SLEEP, REPLICAS as u64);
    spec["TaskTemplate"]["RestartPolicy"] = json!({"Condition": "any", "Delay": 1_000_000});
    create_service(&cluster, 1, &spec)?;
    cluster.wait_running(STEADY, REPLICAS, TIMEOUT)?;
    Ok(cluster)
}

/// Returns the host numbers of the leader and of the other two managers.
pub(crate) fn leader(cluster: &Cluster) -> Result<(u8, [u8; 2])> {
    let leader_host = cluster.until("a leader", TIMEOUT, || {
        let nodes = cluster.nodes()?;
        let is_leader =
            |node: &&Value| node.pointer("/ManagerStatus/Leader") == Some(&Value::Bool(true));
        let node = nodes.iter().find(is_leader).context("there is no leader")?;
        let name = text_at(node, "/Description/Hostname").context("a node without a name")?;
        (1..=MANAGERS)
            .find(|n| cluster.host(*n).hostname() == name)
            .with_context(|| format!("no host {name}"))
    })?;
    let mut others = (1..=MANAGERS).filter(|number| *number != leader_host);
    Ok((
        leader_host,
        [others.next().context("no other manager")?, others.next().context("no other manager")?],
    ))
}

/// Kills the agent and then the manager of a host, so that the agent cannot restart the manager.
fn kill_agent_and_manager(cluster: &Cluster, number: u8) -> Result<()> {
    let manager =
        cluster.agent(number).manager().with_context(|| format!("h{number} has no manager"))?;
    cluster.agent(number).kill()?;
    manager.kill()
}

/// Checks that all containers of `before` still run and were not restarted.
pub(crate) fn expect_no_restarts(
    cluster: &Cluster,
    before: &BTreeMap<String, ContainerRun>,
) -> Result<()> {
    let hosts = cluster.testbed().hosts().iter().filter(|host| host.is_on());
    let after = task_containers_on(cluster, hosts.map(|host| host.number()))?;
    let touched: Vec<_> = before.iter().filter(|(id, run)| after.get(*id) != Some(*run)).collect();
    ensure!(touched.is_empty(), "containers were stopped or restarted: {touched:?}");
    Ok(())
}

/// Reads from each agent's log its current manager ("" without a session) and the number of
/// sessions that it has opened.
fn sessions(cluster: &Cluster) -> Result<BTreeMap<u8, (String, usize)>> {
    const OPENED: &str = "a manager accepted the session";
    let mut all = BTreeMap::new();
    for number in 1..=HOSTS {
        let log = std::fs::read_to_string(cluster.agent(number).log())?;
        let last = log
            .lines()
            .rfind(|line| line.contains(OPENED) || line.contains("no session with a manager"));
        let last = last
            .filter(|line| line.contains(OPENED))
            .and_then(|line| line.split("manager=\"").nth(1));
        let manager = last.and_then(|rest| rest.split('"').next()).unwrap_or_default();
        all.insert(
            number,
            (manager.to_owned(), log.lines().filter(|line| line.contains(OPENED)).count()),
        );
    }
    Ok(all)
}

/// Like [`sessions`], but waits until every agent has a session. After a fault, agents may need
/// time to find a manager.
fn wait_for_sessions(cluster: &Cluster) -> Result<BTreeMap<u8, (String, usize)>> {
    cluster.until("sessions of all agents", TIMEOUT, || {
        let all = sessions(cluster)?;
        ensure!(
            all.values().all(|(manager, _)| !manager.is_empty()),
            "some agents have no session: {all:?}"
        );
        Ok(all)
    })
}

/// Checks that all sessions with managers other than the one on host `gone` are still open.
fn expect_sessions_kept(
    cluster: &Cluster,
    before: &BTreeMap<u8, (String, usize)>,
    gone: u8,
) -> Result<()> {
    let ip = cluster.host(gone).ip().to_string();
    let after = sessions(cluster)?;
    let is_unaffected =
        |number: &u8, manager: &str| *number != gone && !manager.starts_with(&format!("{ip}:"));
    for (number, old) in
        before.iter().filter(|(number, (manager, _))| is_unaffected(number, manager))
    {
        let new = after.get(number);
        ensure!(
            new == Some(old),
            "the agent of h{number} had to find another manager: {old:?} {new:?}"
        );
    }
    Ok(())
}
