//! Tests creating, joining and leaving a swarm.

mod certificates;
mod former_tasks;
mod init;
mod leaving;
mod managers;
mod one_host;
mod tokens;

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use swarm_testkit::{AgentProcess, Cluster};
use swarm_tests::scenario::{CheckOrder, Fixture, Scenario};
use swarm_tests::state_files;

/// Hosts that are not yet in a swarm.
struct Setup {
    cluster: Cluster,
    /// The files of an agent that has never been in a swarm.
    fresh: BTreeSet<String>,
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
    fn up(hosts: u8) -> Result<Self> {
        let cluster = Cluster::up(hosts)?;
        let fresh = state_files(cluster.agent(1))?;
        for agent in cluster.agents() {
            ensure!(
                state_files(agent)? == fresh,
                "fresh agents differ: {:?} {fresh:?}",
                state_files(agent)?
            );
        }
        Ok(Self { cluster, fresh })
    }

    fn expect_not_in_swarm(&self, agent: &AgentProcess) -> Result<()> {
        swarm_tests::expect_not_in_swarm(agent, &self.fresh)
    }

    /// `IP:2377` of a host.
    fn remote(&self, number: u8) -> String {
        format!("{}:2377", self.cluster.host(number).ip())
    }
}

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new(
            "joining",
            CheckOrder::Sequence,
            || Setup::up(3),
            &[
                (
                    "cluster requests fail outside a swarm",
                    init::cluster_requests_fail_outside_a_swarm,
                ),
                ("a bad init leaves nothing", init::a_bad_init_leaves_nothing),
                ("init prints what Docker prints", init::init_prints_what_docker_prints),
                ("join-token", tokens::join_token_prints_what_docker_prints),
                ("a second swarm", tokens::a_second_swarm_is_created),
                ("refused joins", tokens::a_refused_join_leaves_nothing),
                ("rotation", tokens::a_rotated_token_is_refused_and_the_new_one_works),
                ("a member cannot join again", tokens::a_member_cannot_join_again),
                ("one of two concurrent joins wins", tokens::of_two_joins_at_once_one_wins),
                ("certificates", certificates::openssl_accepts_the_certificates),
                ("the cluster port", certificates::the_cluster_port_speaks_tls),
                ("a worker leaves", leaving::a_worker_leaves_and_comes_back),
                ("a worker is removed", leaving::a_worker_is_removed),
                (
                    "former tasks stop first",
                    former_tasks::former_tasks_stop_before_their_replacements,
                ),
                ("restore in place", former_tasks::a_restore_in_place_stops_the_former_tasks),
            ],
        ),
        Scenario::new(
            "managers join and leave",
            CheckOrder::Sequence,
            || Setup::up(4),
            &[
                ("the cluster forms", managers::the_cluster_forms),
                ("managers agree", managers::managers_agree),
                ("every manager serves requests", managers::every_manager_serves_every_request),
                ("a worker rejects cluster requests", managers::a_worker_rejects_cluster_requests),
                ("agents learn new managers", managers::agents_learn_new_managers),
                ("a killed manager is back", managers::a_killed_manager_is_back),
                (
                    "the first manager's host dies",
                    managers::workers_get_tasks_without_the_first_manager,
                ),
                ("the first manager's host is back", managers::the_first_host_comes_back),
                ("a manager leaves with force only", leaving::a_manager_leaves_with_force_only),
                ("a join without a leader", managers::a_join_waits_for_a_leader),
                ("a second manager leaves", leaving::the_last_but_one_manager_leaves),
                ("the last manager leaves", leaving::the_last_manager_leaves),
            ],
        ),
        Scenario::new(
            "one host",
            CheckOrder::Independent,
            || Ok(()),
            &[("three agents are a cluster", |()| one_host::three_agents_are_a_cluster())],
        ),
    ]
}
