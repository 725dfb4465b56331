//! Injects faults while a backup has frozen a task, and runs dump commands.

use anyhow::Result;
use swarm_testkit::{BUSYBOX, Cluster, run_with_timeout};
use swarm_tests::LONG_TIMEOUT;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};

const CHECKS: &[Check<Cluster>] = &[
    ("the agent thaws after a crash of the copy", |cluster| {
        run_script(
            cluster,
            "start_hanging_backup; wait_until check_has_failed; signal_copy KILL; expect_healthy_task",
        )
    }),
    ("the next agent thaws after a crash of both", both_processes_crash),
    ("the limit ends a freeze while a read hangs", |cluster| {
        run_script(
            cluster,
            "set_label max-freeze=20s; start_hanging_backup; wait_until task_runs; read_hangs; expect_healthy_task",
        )
    }),
    ("only a complete dump is a backup", |cluster| run_script(cluster, "check_dumps")),
    (
        "writes through mmap and AIO return from an increment",
        super::increments::databases_return_from_an_increment,
    ),
];

pub(super) fn scenario() -> Scenario {
    Scenario::new("freezes of a backup", CheckOrder::Sequence, set_up, CHECKS)
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::formed(1, 0)?;
    run_script(&cluster, &format!("create_service {BUSYBOX}")).map(|()| cluster)
}

fn both_processes_crash(cluster: &Cluster) -> Result<()> {
    run_script(cluster, "start_hanging_backup; wait_until check_has_failed")?;
    cluster.agent(1).kill()?;
    run_script(cluster, "signal_copy KILL")?;
    cluster.agent(1).start_again()?;
    cluster.wait_ready(1, 0)?;
    run_script(cluster, "expect_healthy_task")
}

fn run_script(cluster: &Cluster, script: &str) -> Result<()> {
    let mut command = cluster.host(1).command("sh");
    command.args(["-ec", &format!("{}\ncd; {script}", include_str!("freezes.sh"))]);
    command
        .env("DOCKER_HOST", cluster.agent(1).url())
        .env("STATE_DIR", cluster.agent(1).state_dir());
    run_with_timeout(command, LONG_TIMEOUT, None)?.ok().map(drop)
}
