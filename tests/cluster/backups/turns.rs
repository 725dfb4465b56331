//! Checks that the data and the dump command of one stack stall no other backup.

use anyhow::Result;
use swarm_testkit::{BUSYBOX, Cluster, run_with_timeout, tool_dir};
use swarm_tests::LONG_TIMEOUT;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};

const CHECKS: &[Check<Cluster>] = &[
    ("a file of 4 TiB of holes is saved and restored", |cluster| {
        run_script(cluster, "check_holes")
    }),
    ("too many holes fail only their volume", |cluster| {
        run_script(cluster, "check_too_many_holes")
    }),
    ("a silent dump holds up nothing else, and ends with its step", |cluster| {
        run_script(cluster, "check_silent_dumps")
    }),
];

pub(super) fn scenario() -> Scenario {
    Scenario::new("turns of backups", CheckOrder::Sequence, set_up, CHECKS)
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::formed(1, 0)?;
    run_script(&cluster, &format!("create_stacks {BUSYBOX}"))?;
    Ok(cluster)
}

fn run_script(cluster: &Cluster, script: &str) -> Result<()> {
    tool_dir("restic")?;

    let mut command = cluster.host(1).command("sh");
    command.args(["-ec", &format!("{}\ncd; {script}", include_str!("turns.sh"))]);
    command.env("DOCKER_HOST", cluster.agent(1).url());
    run_with_timeout(command, LONG_TIMEOUT, None)?.ok().map(drop)
}
