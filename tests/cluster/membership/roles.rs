//! Tests promotion and demotion, including of the leader and with kills midway. Role changes never
//! restart a container.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swarm_testkit::{Cluster, SLEEP};
use swarm_tests::scenario::{CheckOrder, Fixture, Scenario};
use swarm_tests::{
    ContainerRun, LONG_TIMEOUT, TIMEOUT, create_service, expect_daemon_error, expect_stdout,
    node_id, remove_service, service_spec, swarm_info, task_containers_on, text_at,
};

const HOSTS: u8 = 4;

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "roles",
        CheckOrder::Sequence,
        Setup::up,
        &[
            ("the last manager stays", |setup| the_last_manager_stays(&setup.cluster)),
            ("two workers are promoted at once", |setup| two_are_promoted(&setup.cluster)),
            ("the agent is killed in promotions and demotions", |setup| {
                the_agent_is_killed(&setup.cluster)
            }),
            ("the manager is killed in a promotion and in a demotion", |setup| {
                the_manager_is_killed(&setup.cluster)
            }),
            ("the leader is demoted", |setup| the_leader_is_demoted(&setup.cluster)),
            ("the leader is killed in a demotion", |setup| the_leader_is_killed(&setup.cluster)),
            ("no container was restarted", |setup| setup.expect_no_restarts()),
            ("an unreachable manager is demoted", |setup| {
                an_unreachable_manager_is_demoted(&setup.cluster)
            }),
            ("all but one are demoted", |setup| all_but_one_are_demoted(&setup.cluster)),
        ],
    )]
}

/// A cluster with tasks that must survive the checks.
struct Setup {
    cluster: Cluster,
    before: BTreeMap<String, ContainerRun>,
}

impl Fixture for Setup {
    fn logs(&self) -> String {
        self.cluster.logs()
    }

    fn testbed(&self) -> Option<&swarm_testkit::Testbed> {
        Some(self.cluster.testbed())
    }
}

impl Setup {
    fn up() -> Result<Self> {
        let cluster = Cluster::formed(1, HOSTS - 1)?;
        create_service(&cluster, 1, &service_spec("steady", SLEEP, 8))?;
        cluster.wait_running("steady", 8, TIMEOUT)?;
        let before = task_containers_on(&cluster, 1..=HOSTS)?;
        ensure!(before.len() == 8, "{before:?}");
        Ok(Self { cluster, before })
    }

    fn expect_no_restarts(&self) -> Result<()> {
        let after = task_containers_on(&self.cluster, 1..=HOSTS)?;
        ensure!(
            self.before == after,
            "containers were stopped or restarted: {:?} {after:?}",
            self.before
        );
        let tasks = self.cluster.tasks("steady")?;
        ensure!(tasks.len() == 8, "tasks were replaced: {tasks:?}");
        Ok(())
    }
}

const LAST_MANAGER_ERROR: &str = "rpc error: code = FailedPrecondition desc = attempting to demote the last manager of the swarm";
const QUORUM_ERROR: &str = "rpc error: code = FailedPrecondition desc = can't remove member from the raft: this would result in a loss of quorum";

fn the_last_manager_stays(cluster: &Cluster) -> Result<()> {
    expect_daemon_error(&cluster.swarm(1, &["node", "demote", "h1"])?, LAST_MANAGER_ERROR)?;
    expect_daemon_error(
        &cluster.docker(1, &["node", "update", "--role", "worker", "h1"])?,
        LAST_MANAGER_ERROR,
    )
}

fn two_are_promoted(cluster: &Cluster) -> Result<()> {
    let message =
        "Node h2 promoted to a manager in the swarm.\nNode h3 promoted to a manager in the swarm.";
    expect_stdout(cluster.swarm(1, &["node", "promote", "h2", "h3"])?, message)?;
    wait_for_managers(cluster, &[1, 2, 3])?;
    let again = format!("Node {} is already a manager.", node_id(cluster.agent(2))?);
    expect_stdout(cluster.swarm(3, &["node", "promote", "h2"])?, &again)
}

/// Kills the agent at each step of a promotion: after the request, after the manager starts, and
/// after it joins Raft. Kills it at each step of a demotion: after the request, and after it left
/// Raft while it still has a manager's certificate.
fn the_agent_is_killed(cluster: &Cluster) -> Result<()> {
    let moments: [fn(&Cluster) -> Result<()>; 3] = [
        |_| Ok(()),
        |cluster| {
            cluster.until("a manager's process", TIMEOUT, || {
                cluster.agent(4).manager().context("none yet").map(drop)
            })
        },
        |cluster| {
            cluster
                .until("the node in Raft", TIMEOUT, || expect_raft_member(&cluster.node(4)?, true))
        },
    ];
    for moment in moments {
        expect_stdout(
            cluster.docker(1, &["node", "promote", "h4"])?,
            "Node h4 promoted to a manager in the swarm.",
        )?;
        moment(cluster)?;
        kill_agent(cluster, 4)?;
        wait_for_managers(cluster, &[1, 2, 3, 4])?;
        expect_stdout(
            cluster.docker(2, &["node", "demote", "h4"])?,
            "Manager h4 demoted in the swarm.",
        )?;
        cluster.until("the node out of Raft", TIMEOUT, || {
            expect_raft_member(&cluster.node(4)?, false)
        })?;
        kill_agent(cluster, 4)?;
        wait_for_managers(cluster, &[1, 2, 3])?;
    }
    expect_stdout(
        cluster.docker(1, &["node", "promote", "h4"])?,
        "Node h4 promoted to a manager in the swarm.",
    )?;
    wait_for_managers(cluster, &[1, 2, 3, 4])?;
    expect_stdout(
        cluster.docker(3, &["node", "demote", "h4"])?,
        "Manager h4 demoted in the swarm.",
    )?;
    kill_agent(cluster, 4)?;
    wait_for_managers(cluster, &[1, 2, 3])
}

fn kill_agent(cluster: &Cluster, number: u8) -> Result<()> {
    cluster.agent(number).kill()?;
    cluster.agent(number).start_again()
}

fn the_manager_is_killed(cluster: &Cluster) -> Result<()> {
    expect_stdout(cluster.swarm(1, &["node", "update", "-d", "--role", "manager", "h4"])?, "h4")?;
    let manager = cluster
        .until("a manager on h4", TIMEOUT, || cluster.agent(4).manager().context("none yet"))?;
    manager.kill()?;
    wait_for_managers(cluster, &[1, 2, 3, 4])?;
    let manager = cluster.agent(4).manager().context("no manager")?;
    expect_stdout(cluster.swarm(1, &["node", "update", "-d", "--role", "worker", "h4"])?, "h4")?;
    manager.kill()?;
    wait_for_managers(cluster, &[1, 2, 3])
}

fn the_leader_is_demoted(cluster: &Cluster) -> Result<()> {
    let leader_host = leader(cluster)?;
    expect_stdout(
        cluster.swarm(leader_host, &["node", "demote", &format!("h{leader_host}")])?,
        &format!("Manager h{leader_host} demoted in the swarm."),
    )?;
    let others: Vec<u8> = (1..=3).filter(|number| *number != leader_host).collect();
    wait_for_managers(cluster, &others)?;
    ensure!(leader(cluster)? != leader_host);
    // The new leader also dispatches tasks.
    create_service(cluster, others[0], &service_spec("after", SLEEP, 2))?;
    cluster.wait_running("after", 2, TIMEOUT)?;
    remove_service(cluster, others[1], "after")?;
    promote(cluster, others[0], leader_host)?;
    wait_for_managers(cluster, &[1, 2, 3])
}

/// The next leader completes the role change from any step.
fn the_leader_is_killed(cluster: &Cluster) -> Result<()> {
    let leader_host = leader(cluster)?;
    let gone = (1..=3).find(|number| *number != leader_host).context("no other manager")?;
    let manager = cluster.agent(leader_host).manager().context("no manager")?;
    let name = format!("h{gone}");
    let update =
        cluster.swarm(leader_host, &["node", "update", "-d", "--role", "worker", &name])?;
    expect_stdout(update, &name)?;
    manager.kill()?;
    let left: Vec<u8> = (1..=3).filter(|number| *number != gone).collect();
    wait_for_managers(cluster, &left)?;
    let leader_host = leader(cluster)?;
    let manager = cluster.agent(leader_host).manager().context("no manager")?;
    let update =
        cluster.swarm(leader_host, &["node", "update", "-d", "--role", "manager", &name])?;
    expect_stdout(update, &name)?;
    manager.kill()?;
    wait_for_managers(cluster, &[1, 2, 3])
}

/// With one of three managers down, only that one can be demoted. It becomes a worker when it
/// returns.
fn an_unreachable_manager_is_demoted(cluster: &Cluster) -> Result<()> {
    let leader_host = leader(cluster)?;
    let mut others = (1..=3).filter(|number| *number != leader_host);
    let stays = others.next().context("no other manager")?;
    let gone = others.next().context("no other manager")?;
    let manager = cluster.agent(gone).manager().context("no manager")?;
    // The agent dies first, so that it cannot restart the manager.
    cluster.agent(gone).kill()?;
    manager.kill()?;
    cluster.until("the dead manager reported as unreachable", LONG_TIMEOUT, || {
        let node = cluster.node(gone)?;
        ensure!(
            text_at(&node, "/ManagerStatus/Reachability").as_deref() == Some("unreachable"),
            "{node}"
        );
        Ok(())
    })?;
    for number in [stays, leader_host] {
        expect_daemon_error(
            &cluster.swarm(leader_host, &["node", "demote", &format!("h{number}")])?,
            QUORUM_ERROR,
        )?;
    }
    demote(cluster, leader_host, gone)?;
    cluster
        .until("two managers", LONG_TIMEOUT, || expect_raft_member(&cluster.node(gone)?, false))?;
    cluster.agent(gone).start_again()?;
    wait_for_managers(cluster, &[leader_host, stays])?;
    // The old manager state must not prevent another promotion.
    promote(cluster, stays, gone)?;
    wait_for_managers(cluster, &[1, 2, 3])
}

fn all_but_one_are_demoted(cluster: &Cluster) -> Result<()> {
    expect_stdout(
        cluster.swarm(2, &["node", "demote", "h1", "h3"])?,
        "Manager h1 demoted in the swarm.\nManager h3 demoted in the swarm.",
    )?;
    wait_for_managers(cluster, &[2])?;
    expect_daemon_error(&cluster.swarm(2, &["node", "demote", "h2"])?, LAST_MANAGER_ERROR)?;
    remove_service(cluster, 2, "steady")
}

fn promote(cluster: &Cluster, through: u8, number: u8) -> Result<()> {
    let message = format!("Node h{number} promoted to a manager in the swarm.");
    expect_stdout(cluster.swarm(through, &["node", "promote", &format!("h{number}")])?, &message)
}

fn demote(cluster: &Cluster, through: u8, number: u8) -> Result<()> {
    let message = format!("Manager h{number} demoted in the swarm.");
    expect_stdout(cluster.swarm(through, &["node", "demote", &format!("h{number}")])?, &message)
}

fn leader(cluster: &Cluster) -> Result<u8> {
    cluster.until("a leader", TIMEOUT, || {
        let is_leader = |number: &u8| {
            cluster.node(*number).is_ok_and(|node| node["ManagerStatus"]["Leader"] == true)
        };
        (1..=HOSTS).find(is_leader).context("there is no leader")
    })
}

/// Checks whether the API reports a node as a Raft member.
fn expect_raft_member(node: &Value, is_manager: bool) -> Result<()> {
    ensure!(
        node.get("ManagerStatus").is_some_and(|status| !status.is_null()) == is_manager,
        "{node}"
    );
    Ok(())
}

/// Waits until all nodes are ready and exactly these hosts are managers: by spec, by Raft
/// membership and by process.
fn wait_for_managers(cluster: &Cluster, numbers: &[u8]) -> Result<()> {
    cluster.until(&format!("managers on {numbers:?} alone"), LONG_TIMEOUT, || {
        for number in 1..=HOSTS {
            let is_manager = numbers.contains(&number);
            let node = cluster.node(number)?;
            let role = if is_manager { "manager" } else { "worker" };
            ensure!(node["Spec"]["Role"] == role && node["Status"]["State"] == "ready", "{node}");
            expect_raft_member(&node, is_manager)?;
            ensure!(!is_manager || node["ManagerStatus"]["Reachability"] == "reachable", "{node}");
            let agent = cluster.agent(number);
            ensure!(agent.manager().is_some() == is_manager, "h{number}: {:?}", agent.manager());
            ensure!(
                is_manager || !agent.state_dir().join("manager").exists(),
                "h{number} keeps the state of its manager"
            );
            let info = swarm_info(agent)?;
            ensure!(
                info["ControlAvailable"] == is_manager && info["LocalNodeState"] == "active",
                "h{number}: {info}"
            );
        }
        Ok(())
    })?;
    // Each manager serves requests.
    for number in numbers {
        cluster.until(&format!("a response from h{number}"), TIMEOUT, || {
            cluster.swarm(*number, &["node", "ls"])?.ok()
        })?;
    }
    Ok(())
}
