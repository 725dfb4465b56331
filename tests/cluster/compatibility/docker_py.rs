//! Tests that the unmodified docker-py from PyPI drives a cluster through the agent's socket.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, run_with_timeout, tool_dir};
use swarm_tests::scenario::{CheckOrder, Scenario};

const SCRIPT: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/compatibility/docker_py/drive.py");

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "docker-py",
        CheckOrder::Independent,
        || Ok(()),
        &[("a program drives a cluster", |()| a_program_drives_a_cluster())],
    )]
}

fn a_program_drives_a_cluster() -> Result<()> {
    let python = find_python()?;
    let cluster = Cluster::up(2)?;
    let [first, second] =
        [1, 2].map(|number| (cluster.agent(number).url(), cluster.host(number).ip().to_string()));
    let mut command = cluster.host(1).command(&python);
    command.arg(SCRIPT).args([first.0, second.0, first.1, second.1]);
    let output = run_with_timeout(command, Duration::from_secs(180), None)?;
    println!("{}", output.stdout);
    ensure!(output.code() == Some(0), "{output}\n{}", cluster.logs());
    Ok(())
}

/// Returns an interpreter that has docker-py.
pub(crate) fn find_python() -> Result<PathBuf> {
    Ok(tool_dir("python-clients")?.join("bin/python"))
}
