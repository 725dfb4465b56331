//! Tests that the unmodified docker-py from PyPI drives a cluster through the agent's socket.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::fcntl::{Flock, FlockArg};
use swarm_testkit::{Cluster, run_with_timeout};
use swarm_tests::scenario::{CheckOrder, Scenario};

/// The version that the test was written with.
pub(crate) const PACKAGE: &str = "docker==7.1.0";
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/compatibility/docker_py/drive.py");
pub(crate) const INSTALL_TIMEOUT: Duration = Duration::from_secs(480);

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "docker-py",
        CheckOrder::Independent,
        || Ok(()),
        &[("a program drives a cluster", |()| a_program_drives_a_cluster())],
    )]
}

fn a_program_drives_a_cluster() -> Result<()> {
    let python = ensure_venv("docker-py", &[PACKAGE])?;
    let cluster = Cluster::up(2)?;
    let [first, second] = [1, 2].map(|number| (cluster.agent(number).url(), cluster.host(number).ip().to_string()));
    let mut command = cluster.host(1).command(&python);
    command.arg(SCRIPT).args([first.0, second.0, first.1, second.1]);
    let output = run_with_timeout(command, Duration::from_secs(180), None)?;
    println!("{}", output.stdout);
    ensure!(output.code() == Some(0), "{output}\n{}", cluster.logs());
    Ok(())
}

/// Returns the interpreter of a virtual environment with these packages. Later runs reuse it.
pub(crate) fn ensure_venv(name: &str, packages: &[&str]) -> Result<PathBuf> {
    let directory = swarm_tests::cache_dir()?.join(name);
    let python = directory.join("bin/python");
    let mark = directory.join(packages.join(","));
    let _lock = lock_installation(&directory)?;
    if !mark.exists() {
        // scripts/setup.sh installs the venv module for Debian's own Python.
        let mut make = Command::new("/usr/bin/python3");
        make.args(["-m", "venv", "--clear"]).arg(&directory);
        run_with_timeout(make, INSTALL_TIMEOUT, None)?.ok().context("run scripts/setup.sh")?;
        let mut install = Command::new(&python);
        install.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-compile"]).args(packages);
        run_with_timeout(install, INSTALL_TIMEOUT, None)?.ok()?;
        std::fs::write(&mark, "")?;
    }
    Ok(python)
}

/// Scenarios run at the same time, and some need the same client.
pub(crate) fn lock_installation(directory: &Path) -> Result<Flock<File>> {
    Flock::lock(File::create(directory.with_extension("lock"))?, FlockArg::LockExclusive).map_err(|(_, error)| error.into())
}
