//! Runs the checks of `web/tests/checks/`, which drive Chromium with Playwright.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use swarm_testkit::{Cluster, bin_dir, run_with_timeout};
use swarm_tests::services::{remove, swarm_lines, swarm_stdout};

const RUNNER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../web/tests/run.js");
/// Each step of a check has a shorter timeout of its own.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1000);

pub(super) fn run(cluster: &Cluster, check: &str) -> Result<()> {
    run_with_tools(cluster, check, &[])
}

/// `tools` has the variables that name the programs of other makers.
pub(super) fn run_with_tools(
    cluster: &Cluster,
    check: &str,
    tools: &[(&str, PathBuf)],
) -> Result<()> {
    let testbed = cluster.testbed();
    // Chromium cancels its requests when a network device changes, so it runs outside the hosts.
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/run/netns/{}-sw", testbed.name())).args(["node", RUNNER, check]);
    command
        .env_clear()
        .envs(tools.iter().cloned())
        .env("PATH", std::env::var("PATH")? + ":/usr/sbin")
        .env("SWARM_BIN_DIR", bin_dir()?)
        .env("SWARM_BED", testbed.dir());
    command.envs(["HOME", "TMPDIR"].map(|name| (name, testbed.dir().join("home"))));
    let result = run_with_timeout(command, CHECK_TIMEOUT, None).and_then(|output| output.ok());
    result.and(reset_cluster(cluster))
}

fn reset_cluster(cluster: &Cluster) -> Result<()> {
    super::wait_for_managers(cluster)?;
    for service in swarm_lines(cluster, "service ls --format {{.Name}}")? {
        remove(cluster, &[&service])?;
    }
    for provider in swarm_lines(cluster, "sso ls --format {{.Name}}")? {
        swarm_stdout(cluster, &format!("sso rm {provider}"))?;
    }
    for node in swarm_lines(cluster, "node ls --format {{.Hostname}}={{.Availability}}")? {
        if let Some(drained) = node.strip_suffix("=Drain") {
            swarm_stdout(cluster, &format!("node update --availability active {drained}"))?;
        }
    }
    Ok(())
}
