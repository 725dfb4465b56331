//! Tests jobs on a schedule. Files in the stack's folder decide when and how a run ends.

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, SLEEP};
use swarm_tests::TIMEOUT;
use swarm_tests::services::expect_lines;

use crate::deployments::{TestStack, expect_exit};

const JOB: &str =
    "until test -s /stack/exit; do sleep 0.2; done; echo version $1 ends; exit $(cat /stack/exit)";
const RUNS: &str =
    "service runs --format '{{.Run}}/{{.State}}/{{.ExitCodes}}/{{.Message}}' cron_job";

pub(super) fn runs_outlast_deployments(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "cron")?;
    let wait_for_run =
        |text: &str| cluster.until(text, TIMEOUT, || expect_exit(&stack.swarm(RUNS)?, 0, &[text]));
    stack.write("job.sh", JOB)?;
    stack.deploy(&stack_file(1), "")?.ok()?;
    wait_for_run("run 1 has not ended")?;
    cluster.until("the task of the run", TIMEOUT, || {
        expect_lines(cluster, "stack services --format {{.Replicas}} cron", &["1/1 (scheduled)"])
    })?;
    stack.swarm("service suspend cron_job")?.ok()?;
    expect_exit(&stack.swarm("service run cron_job")?, 1, &["run 1 has not ended"])?;

    stack.write("stack.yml", &stack_file(2))?;
    stack.docker("stack deploy --resolve-image never -c stack.yml cron")?.ok()?;
    stack.docker("service update --detach --force cron_job")?.ok()?;
    expect_exit(
        &stack.swarm("service update --timeout 90m cron_job")?,
        0,
        &["Next run: none (suspended)"],
    )?;
    stack.write("exit", "0")?;
    wait_for_run("1/Succeeded/0/")?;
    expect_lines(cluster, "stack services --format {{.Replicas}} cron", &["0/0 (scheduled)"])?;

    stack.write("exit", "7")?;
    expect_exit(&stack.swarm("service run cron_job")?, 7, &["run 2 of cron_job did not succeed"])?;
    wait_for_run("2/Failed/7 (2x)/")?;
    for (run, lines) in [(1, 1), (2, 2)] {
        let log = stack.swarm(&format!("service runs --logs {run} cron_job"))?.ok()?;
        ensure!(
            log.lines().count() == lines && log.ends_with(&format!("version {run} ends")),
            "wrong log of run {run}: {log}"
        );
    }
    expect_exit(
        &stack.swarm("service inspect --pretty cron_job")?,
        0,
        &["Europe/Berlin", "1h 30m", "2 (failed)"],
    )?;
    stack.write("exit", "")?;
    stack.swarm("service resume cron_job")?.ok()?;
    wait_for_run("3/Running/")
}

fn stack_file(version: u8) -> String {
    format!(
        "
version: '3.8'
services:
  job:
    image: {SLEEP}
    entrypoint: sh /stack/job.sh {version}
    stop_signal: SIGKILL
    volumes: ['.:/stack']
    deploy:
      mode: replicated-job
      restart_policy: {{condition: on-failure, delay: 1ms, max_attempts: 1}}
      labels: {{swarm.schedule: '*/2 * * * * *', swarm.schedule.timezone: Europe/Berlin}}
"
    )
}
