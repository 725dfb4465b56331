//! The web UI on three managers.
//!
//! The API port and the proxy are on. Each check removes its services, and leaves all managers
//! running.

mod browser;
mod node_reports;

use anyhow::{Context as _, Result};
use swarm_testkit::{Cluster, DockerRelease, tool_dir};
use swarm_tests::TIMEOUT;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::swarm_stdout;

const API_PORT: u16 = 2376;
const GITEA_VARIABLE: &str = "SWARM_GITEA";

const CHECKS: &[Check<Cluster>] = &[
    ("a link logs one browser in, and the page is small", |cluster| browser::run(cluster, "login")),
    ("dialogs deploy, update, roll back and scale a service", |cluster| {
        browser::run(cluster, "deploy")
    }),
    ("the editor plans and deploys a stack, with its history and a canary", |cluster| {
        browser::run(cluster, "stacks")
    }),
    ("the overview shows a failure, its cause and its log", |cluster| {
        browser::run(cluster, "failure")
    }),
    ("logs are text, and the terminal takes input", |cluster| browser::run(cluster, "logs")),
    (
        "every manager has the usage, the volumes and the logs of all nodes",
        node_reports::reach_every_manager,
    ),
    ("a drain does what its preview says", |cluster| browser::run(cluster, "drain")),
    ("every screen is accessible, and the keyboard searches", |cluster| {
        browser::run(cluster, "screens")
    }),
    ("a viewer and a deployer get only what their roles allow", |cluster| {
        browser::run(cluster, "roles")
    }),
    ("dialogs run a job, autoscale a service, and move and restore a volume", |cluster| {
        browser::run(cluster, "workloads")
    }),
    ("the page survives an election, a lost quorum and a restart", |cluster| {
        browser::run(cluster, "outages")
    }),
    ("the proxy serves the page and a terminal, and avoids a lost manager", |cluster| {
        browser::run(cluster, "proxy")
    }),
    ("people log in at a provider, also with a new key and in an election", |cluster| {
        let tools = [("SWARM_PROVIDER", tool_dir("oidc-provider")?)];
        browser::run_with_tools(cluster, "sso-people", &tools)
    }),
    // Its refusals slow the logins of the next minute, so it is the last.
    ("jobs of three CI systems deploy, and bad tokens are refused", |cluster| {
        browser::run(cluster, "sso-jobs")
    }),
];

/// `make test-long` runs these.
const LONG_SSO_CHECKS: &[Check<Cluster>] = &[
    ("both clients finish a deployment after their login has expired", |cluster| {
        let tools = [("SWARM_NEWEST_DOCKER", DockerRelease::Newest.client()?)];
        browser::run_with_tools(cluster, "sso-expiry", &tools)
    }),
    ("people log in at Gitea", |cluster| {
        let program = std::env::var_os(GITEA_VARIABLE).context("no variable names Gitea")?;
        browser::run_with_tools(cluster, "sso-gitea", &[(GITEA_VARIABLE, program.into())])
    }),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenarios = vec![Scenario::new("web", CheckOrder::Independent, set_up, CHECKS)];
    if std::env::var_os(GITEA_VARIABLE).is_some() {
        scenarios.push(Scenario::new(
            "single sign-on",
            CheckOrder::Independent,
            set_up,
            LONG_SSO_CHECKS,
        ));
    }
    scenarios
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::formed(3, 0)?;
    swarm_stdout(&cluster, "update --api=on --proxy=on")?;
    wait_for_managers(&cluster)?;
    Ok(cluster)
}

fn wait_for_managers(cluster: &Cluster) -> Result<()> {
    cluster.wait_ready(3, 0)?;
    for host in cluster.testbed().hosts() {
        cluster.until("the API port", TIMEOUT, || host.connect((host.ip(), API_PORT), TIMEOUT))?;
    }
    Ok(())
}
