//! Tests that the unmodified docker-py from PyPI drives a cluster through the agent's socket.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use swarm_testkit::{Cluster, run_within};
use swarm_tests::scenario::{Order, Scenario};

/// The version that the test was written with.
const PACKAGE: &str = "docker==7.1.0";
const DRIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/docker_py/drive.py");
const INSTALLED_WITHIN: Duration = Duration::from_secs(240);

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("docker-py", Order::Independent, || Ok(()), &[("a program drives a cluster", |()| a_program_drives_a_cluster())])]
}

fn a_program_drives_a_cluster() -> Result<()> {
    let python = environment()?;
    let cluster = Cluster::up(2)?;
    let [first, second] = [1, 2].map(|number| (cluster.agent(number).url(), cluster.host(number).ip().to_string()));
    let mut command = cluster.host(1).command(&python);
    command.arg(DRIVE).args([first.0, second.0, first.1, second.1]);
    let output = run_within(command, Duration::from_secs(180), None)?;
    println!("{}", output.stdout);
    ensure!(output.code() == Some(0), "{output}\n{}", cluster.logs());
    Ok(())
}

/// Returns the interpreter of a virtual environment with docker-py. Later runs reuse it.
fn environment() -> Result<PathBuf> {
    let folder = swarm_tests::cache_dir()?.join("docker-py");
    let python = folder.join("bin/python");
    let mark = folder.join(PACKAGE);
    if !mark.exists() {
        // scripts/setup.sh installs the venv module for Debian's own Python.
        let mut make = Command::new("/usr/bin/python3");
        make.args(["-m", "venv", "--clear"]).arg(&folder);
        run_within(make, INSTALLED_WITHIN, None)?.ok().context("run scripts/setup.sh")?;
        let mut install = Command::new(&python);
        install.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", PACKAGE]);
        run_within(install, INSTALLED_WITHIN, None)?.ok()?;
        std::fs::write(&mark, "")?;
    }
    Ok(python)
}
