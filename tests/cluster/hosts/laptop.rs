//! The operator's machine: outside the cluster, with an ssh key, without an agent and without a
//! terminal.

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, Output, run};
use swarm_tests::TIMEOUT;

pub(super) fn on_laptop(cluster: &Cluster, script: &str) -> Result<Output> {
    // The command starts with the mounts of h1, which include the socket of its agent.
    let script = format!("mount -t tmpfs empty /run/swarm; export LAPTOP=\"$HOME\"; cd\n{script}");
    let mut command = cluster.testbed().outside_command("unshare");
    command.args(["--mount", "setsid", "--wait", "sh", "-ec", &script]);
    run(command)
}

/// Waits until the commands of [`on_laptop`] have left no process.
pub(super) fn expect_no_processes(cluster: &Cluster) -> Result<()> {
    let variable = format!("LAPTOP={}", cluster.testbed().dir().join("home").display());
    cluster.until("the end of ssh", TIMEOUT, || {
        for process in std::fs::read_dir("/proc")?.flatten() {
            let read =
                |file| std::fs::read_to_string(process.path().join(file)).unwrap_or_default();
            ensure!(!read("environ").contains(&variable), "{:?} still runs", read("cmdline"));
        }
        Ok(())
    })
}
