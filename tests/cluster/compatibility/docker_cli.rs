//! Tests the unmodified docker CLI against our socket: version 20.10, and the newest one.

mod nodes;
mod passthrough;
mod services;
mod streams;
mod swarm;
mod tls;
mod versions;

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, DockerRelease, Output, run, run_with_input};
use swarm_tests::scenario::{Check, CheckOrder, Fixture, Scenario};

/// A docker client and hosts that are not yet in a swarm.
struct Setup {
    cluster: Cluster,
    release: DockerRelease,
    client: PathBuf,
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
    fn up(release: DockerRelease, hosts: u8) -> Result<Self> {
        Ok(Self { release, client: release.client()?, cluster: Cluster::up(hosts)? })
    }

    /// Runs the client on a host.
    fn docker(&self, number: u8, args: &[&str]) -> Result<Output> {
        self.cluster.agent(number).docker_with(&self.client, args)
    }

    /// Like [`Setup::docker`], with standard input.
    fn docker_with_input(&self, number: u8, args: &[&str], input: &[u8]) -> Result<Output> {
        let mut command = self
            .cluster
            .host(number)
            .docker_command(&self.client, &self.cluster.agent(number).url());
        command.args(args);
        run_with_input(command, input)
    }

    /// Runs a shell script on a host in which `$DOCKER` is the client.
    fn sh(&self, number: u8, script: &str) -> Result<Output> {
        let mut command = self.shell(number);
        command.args(["-c", script]);
        run(command)
    }

    /// Checks that the client failed because the object does not exist. Older clients print their
    /// own message.
    fn expect_not_found(&self, output: &Output, kind: &str, name: &str) -> Result<()> {
        ensure!(output.code() == Some(1), "{output}");
        if self.release == DockerRelease::Oldest {
            output.fails_with(&format!("Error: No such {kind}: {name}"))
        } else {
            output.fails_with(&format!("Error response from daemon: {kind} {name} not found"))
        }
    }

    /// Runs the client on a host with a terminal. Both outputs come on standard output, with
    /// carriage returns.
    fn terminal(&self, number: u8, args: &str) -> Result<Output> {
        self.sh(number, &format!("script --quiet --return --command \"stty rows 40 cols 150; $DOCKER {args}\" /dev/null"))
    }

    fn shell(&self, number: u8) -> Command {
        let mut command = self.cluster.host(number).command("sh");
        command.env("DOCKER", &self.client).env("DOCKER_HOST", self.cluster.agent(number).url());
        command
    }
}

const CLUSTER: &[Check<Setup>] = &[
    ("outside a swarm", swarm::outside_a_swarm),
    ("init, join-token and join", swarm::a_cluster_is_formed),
    ("info", swarm::info_has_a_swarm_section),
    ("swarm update", swarm::the_swarm_is_changed),
    ("node ls and inspect", nodes::nodes_are_shown),
    ("node update", nodes::nodes_are_changed),
    ("service create", services::a_service_is_created_with_progress),
    ("service ls, ps and inspect", services::a_service_is_shown),
    ("service update", services::a_service_is_updated_with_progress),
    ("service scale and rm", services::a_service_is_scaled_and_removed),
    ("a global service on a terminal", services::a_terminal_gets_bars),
    ("events", streams::cluster_events_are_streamed),
    ("API versions", versions::cluster_calls_in_every_version),
    ("leave and node rm", swarm::nodes_leave),
];

const ENGINE: &[Check<Setup>] = &[
    ("run and ps", passthrough::containers_run),
    ("exec and attach", streams::exec_and_attach_have_both_directions),
    ("logs -f and events", streams::logs_and_events_flow),
    ("build and cp", passthrough::images_are_built_and_files_copied),
    ("images, volumes and networks", passthrough::other_objects_pass_through),
    ("stats", passthrough::stats_are_shown),
    ("TLS", tls::tls_requires_a_client_certificate),
    ("responses equal dockerd's", passthrough::responses_equal_those_of_dockerd),
    ("API versions", versions::engine_calls_in_every_version),
    ("refused API versions", versions::unsupported_versions_are_rejected),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new(
            "oldest docker cli on a cluster",
            CheckOrder::Sequence,
            || Setup::up(DockerRelease::Oldest, 2),
            CLUSTER,
        ),
        Scenario::new(
            "newest docker cli on a cluster",
            CheckOrder::Sequence,
            || Setup::up(DockerRelease::Newest, 2),
            CLUSTER,
        ),
        Scenario::new(
            "oldest docker cli on the engine",
            CheckOrder::Sequence,
            || Setup::up(DockerRelease::Oldest, 1),
            ENGINE,
        ),
        Scenario::new(
            "newest docker cli on the engine",
            CheckOrder::Sequence,
            || Setup::up(DockerRelease::Newest, 1),
            ENGINE,
        ),
    ]
}

/// Splits a table into cells. At least two spaces separate the columns.
fn table(text: &str) -> Vec<Vec<&str>> {
    text.lines()
        .map(|line| line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect())
        .collect()
}
