//! Tests plans, the history of a stack, and its rollbacks.

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, SLEEP, WEB_1, WEB_2};
use swarm_tests::TIMEOUT;
use swarm_tests::services::{expect_lines, wait_for_container};

use super::{TestStack, expect_exit};

/// Both clients accept the file. `others` are further services.
fn stack_file(image: &str, others: &str) -> String {
    let web = format!(
        "{{image: '{image}', secrets: [key], deploy: {{update_config: {{monitor: 1ms}}, rollback_config: {{monitor: 1ms}}}}}}"
    );
    format!("version: '3.8'\nsecrets: {{key: {{file: key}}}}\nservices: {{web: {web}, {others}}}")
}

/// Checks the version of the image and the secret in the only running task.
fn expect_web(stack: &TestStack<'_>, expected: &str) -> Result<()> {
    let container = wait_for_container(stack.cluster, &format!("{}_web", stack.name))?;
    let found =
        container.exec(stack.cluster, &["sh", "-c", "echo $VERSION $(cat /run/secrets/key)"])?;
    ensure!(found == expected, "the task should have {expected:?}, not {found:?}");
    Ok(())
}

pub(super) fn saved_plan_applies_or_is_refused(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "plan")?;
    let plan =
        || stack.swarm("stack plan --resolve-image never --prune --out saved -c stack.yml plan");
    let apply = || stack.swarm("stack deploy --plan saved plan");
    stack.write("key", "first")?;
    stack.write(
        "stack.yml",
        &stack_file(WEB_1, &format!("old: {{image: '{SLEEP}', deploy: {{replicas: 0}}}}")),
    )?;
    expect_exit(
        &plan()?,
        2,
        &["+ network plan_default", "+ secret plan_key", "+ service plan_web", "Plan: 4 to create"],
    )?;
    expect_lines(cluster, "secret ls --quiet --filter name=plan_key", &[])?;
    apply()?.ok()?;
    expect_exit(&plan()?, 0, &["Stack plan is up to date."])?;
    stack.docker("stack deploy --resolve-image never -c stack.yml plan")?.ok()?;
    expect_exit(&plan()?, 0, &[])?;

    stack.write("key", "second")?;
    apply()?.fails_with("secret plan_key differs from the plan")?;
    stack.write("stack.yml", &stack_file(WEB_2, ""))?;
    expect_exit(
        &plan()?,
        2,
        &["~ secret plan_key", &format!("~ Image: {WEB_1} -> {WEB_2}"), "- service plan_old"],
    )?;
    stack.docker("service update --detach --label-add by=hand plan_web")?.ok()?;
    apply()?.fails_with("has changed since the plan")?;
    expect_exit(&plan()?, 2, &["- Labels.by: <redacted>"])?;
    apply()?.ok()?;
    expect_web(&stack, "2 second")?;
    expect_exit(&plan()?, 0, &[])?;

    let huge = format!(
        "huge: {{image: '{SLEEP}', deploy: {{resources: {{reservations: {{cpus: '9000'}}}}}}}}"
    );
    stack.write("stack.yml", &stack_file(WEB_2, &huge))?;
    expect_exit(&plan()?, 2, &["insufficient resources"])?;
    stack
        .swarm("stack deploy --timeout 1s --plan saved plan")?
        .fails_with("the deployment of stack plan failed")
}

pub(super) fn rollback_restores_a_revision(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "history")?;
    for (image, key) in [(WEB_1, "first"), (WEB_2, "second"), (WEB_2, "second")] {
        stack.write("key", key)?;
        stack.deploy(&stack_file(image, ""), "")?.ok()?;
    }
    stack.docker("stack deploy --resolve-image never -c stack.yml history")?.ok()?;
    stack.expect_history(&["2 Succeeded", "1 Succeeded"])?;
    expect_exit(
        &stack.swarm("stack diff history")?,
        0,
        &[&format!("~ Image: {WEB_1} -> {WEB_2}")],
    )?;
    // The repetition must not return to revision 2.
    for _ in 0..2 {
        expect_exit(&stack.swarm("stack rollback history")?, 0, &["history to revision 1"])?;
    }
    expect_web(&stack, "1 first")?;
    expect_exit(&stack.swarm("stack diff history 1 3")?, 0, &["The revisions are equal."])?;
    stack.swarm("stack rollback --to 9 history")?.fails_with("revision 9")?;
    stack.swarm("stack rollback --to 2 history")?.ok()?;
    expect_web(&stack, "2 second")
}

pub(super) fn failed_service_takes_the_stack_back(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "undo")?;
    let worker = |settings: &str, monitor: &str| {
        let policy =
            format!("update_config: {{monitor: {monitor}}}, rollback_config: {{monitor: 1ms}}");
        format!("worker: {{image: '{SLEEP}', depends_on: [web], deploy: {{{policy}}}, {settings}}}")
    };
    stack.write("key", "first")?;
    stack.deploy(&stack_file(WEB_1, &worker("", "1ms")), "")?.ok()?;
    stack.write("key", "second")?;
    let broken = worker("entrypoint: sh -c 'echo no queue; exit 4'", "5m");
    expect_exit(
        &stack.deploy(&stack_file(WEB_2, &broken), "--rollback=stack")?,
        1,
        &["was rolled back", "exit 4\n  | no queue"],
    )?;
    expect_web(&stack, "1 first")?;
    stack.expect_history(&["2 Rolled back", "1 Succeeded"])?;
    cluster.wait_running("undo_worker", 1, TIMEOUT).map(drop)
}

pub(super) fn deployment_waits_for_a_removal(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "again")?;
    stack
        .write("run.sh", "trap 'until test -e /stack/stop; do sleep 0.2; done; exit' TERM; touch /stack/started; sleep infinity & wait")?;
    let db = "entrypoint: sh /stack/run.sh, volumes: ['.:/stack'], stop_grace_period: 5m, deploy: {update_config: {monitor: 1ms}}";
    let text = format!("services: {{db: {{image: '{SLEEP}', {db}}}}}");
    stack.deploy(&text, "")?.ok()?;
    cluster.until("the handler of the stop signal", TIMEOUT, || {
        Ok(stack.dir.join("started").metadata()?)
    })?;
    expect_lines(
        cluster,
        "stack rm --detach again",
        &["Removing service again_db", "Removing network again_default"],
    )?;
    stack.deploy(&text, "--detach")?.ok()?;
    expect_lines(cluster, "service ls --quiet --filter name=again_db", &[])?;
    stack.write("stop", "")?;
    cluster.wait_running("again_db", 1, TIMEOUT).map(drop)
}
