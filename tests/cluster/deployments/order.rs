//! Tests the order of a deployment, and that the leader finishes it. Files in the stack's folder
//! decide when a step ends.

use std::collections::BTreeSet;
use std::{fs, thread};

use anyhow::{Context, Result, anyhow, ensure};
use nix::sys::signal::Signal;
use swarm_testkit::{Cluster, Output, SLEEP, WEB_1, run_with_timeout};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, texts_at};

use super::{TestStack, expect_exit, get, kill_leader};

/// Records its run, and exits with the code in the file `exit-VERSION`.
const MIGRATION: &str = "echo $1 >>/stack/runs; until test -s /stack/exit-$1; do sleep 0.2; done
echo migration $1 ends; exit $(cat /stack/exit-$1)";

pub(super) fn leader_keeps_the_order(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "order")?;
    during_deployment(&stack, 1, || signal_client(&stack, Signal::SIGKILL))?;
    wait_for_text(&stack, "checks", "checked\nchecked\n")?;
    expect_versions(&stack, "order_db")?;
    stack.write("healthy", "")?;
    wait_for_text(&stack, "runs", "1\n")?;
    expect_versions(&stack, "order_db order_migrate1")?;
    stack.write("exit-1", "0")?;
    cluster
        .until("the end of the deployment", TIMEOUT, || stack.expect_history(&["1 Succeeded"]))?;
    expect_versions(&stack, "order_db order_migrate1 order_other1 order_web1")?;

    let client = during_deployment(&stack, 2, || {
        wait_for_text(&stack, "runs", "2\n")?;
        kill_leader(cluster)?;
        expect_versions(&stack, "order_db order_migrate2 order_other1 order_web1")?;
        stack.write("exit-2", "0")
    })?;
    expect_exit(&client, 0, &["Stack order runs revision 2."])?;
    expect_versions(&stack, "order_db order_migrate2 order_other2 order_web2")?;
    stack.deploy(&stack_file(&stack, 2), "")?.ok()?;
    stack.swarm("stack rollback order")?.ok()?;
    expect_exit(&stack.swarm("service exec order_web env")?, 0, &["VERSION=1"])?;
    expect_runs(&stack, "1\n2\n")
}

pub(super) fn failed_migration_changes_nothing(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "failure")?;
    stack.write("healthy", "")?;
    stack.write("exit-1", "0")?;
    during_deployment(&stack, 1, || Ok(()))?.ok()?;
    let page = cluster.until("a response", TIMEOUT, || get(cluster, 2, "failure.example.com"))?;
    let tasks = task_ids(&stack)?;

    stack.write("exit-2", "3")?;
    stack.write("key", "changed")?;
    let client = thread::scope(|scope| {
        let client = scope.spawn(|| stack.deploy(&stack_file(&stack, 2), ""));
        while !client.is_finished() {
            ensure!(
                get(cluster, 2, "failure.example.com")? == page,
                "the old task should serve every request"
            );
        }
        client.join().map_err(|_| anyhow!("the client's thread panicked"))?
    })?;
    expect_exit(
        &client,
        1,
        &["the deployment of stack failure failed", "exit 3\n  | migration 2 ends"],
    )?;
    expect_versions(&stack, "failure_db failure_migrate2 failure_other1 failure_web1")?;
    stack.expect_history(&["2 Failed", "1 Succeeded"])?;
    ensure!(task_ids(&stack)? == tasks, "the failed deployment has replaced tasks");

    stack.write("exit-2", "0")?;
    stack.deploy(&stack_file(&stack, 2), "")?.ok()?;
    expect_exit(&stack.swarm("service exec failure_web cat /run/secrets/key")?, 0, &["changed"])?;
    expect_runs(&stack, "1\n2\n2\n")
}

pub(super) fn newer_deployment_replaces_the_older(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "newer")?;
    stack.write("healthy", "")?;
    let older = during_deployment(&stack, 1, || {
        wait_for_text(&stack, "runs", "1\n")?;
        stack.deploy(&stack_file(&stack, 2), "--detach")?.ok().map(drop)
    })?;
    expect_exit(&older, 1, &["was superseded"])?;
    let interrupted = during_deployment(&stack, 3, || signal_client(&stack, Signal::SIGINT))?;
    expect_exit(&interrupted, 130, &["The deployment continues"])?;
    expect_versions(&stack, "newer_db newer_migrate1")?;

    stack.write("exit-1", "0")?;
    stack.write("exit-3", "0")?;
    cluster.until("the end of the deployment", TIMEOUT, || {
        stack.expect_history(&["3 Succeeded", "2 Superseded", "1 Superseded"])
    })?;
    expect_versions(&stack, "newer_db newer_migrate3 newer_other3 newer_web3")?;
    expect_runs(&stack, "1\n3\n")
}

/// `other` has no dependency, and still must wait for the migration.
fn stack_file(stack: &TestStack<'_>, version: u8) -> String {
    let name = stack.name;
    format!(
        "
x-deploy: &deploy {{labels: {{version: {version}}}, update_config: {{monitor: 1ms}}}}
secrets: {{key: {{file: key}}}}
services:
  db:
    image: {SLEEP}
    volumes: ['.:/stack']
    healthcheck: {{test: 'echo checked >>/stack/checks; test -e /stack/healthy', interval: 1s, retries: 1000}}
    deploy: {{<<: *deploy, labels: {{}}}}
  migrate:
    image: {SLEEP}
    entrypoint: sh /stack/migrate.sh {version}
    volumes: ['.:/stack']
    depends_on: {{db: {{condition: service_healthy}}}}
    deploy: {{labels: {{version: {version}}}}}
  other: {{image: '{SLEEP}', deploy: {{<<: *deploy, replicas: 0}}}}
  web:
    image: {WEB_1}
    environment: [VERSION={version}]
    secrets: [key]
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
    deploy: {{<<: *deploy, labels: {{version: {version}, swarm.route: '{name}.example.com:8080'}}}}
"
    )
}

/// Runs `action` once a client shows the progress of the deployment. Returns the output of the
/// client.
fn during_deployment(
    stack: &TestStack<'_>,
    version: u8,
    action: impl FnOnce() -> Result<()>,
) -> Result<Output> {
    if version == 1 {
        stack.write("migrate.sh", MIGRATION)?;
        stack.write("key", "first")?;
    }
    stack.write("stack.yml", &stack_file(stack, version))?;
    stack.write("progress", "")?;
    let command = stack.command(&format!(
        "sh -c 'exec swarm stack deploy --resolve-image never -c stack.yml {} >progress'",
        stack.name
    ));
    thread::scope(|scope| {
        let client = scope.spawn(|| run_with_timeout(command, LONG_TIMEOUT, None));
        let acted = wait_for_text(stack, "progress", "_migrate   ").and_then(|()| action());
        let client = client.join().map_err(|_| anyhow!("the client's thread panicked"))?;
        let stdout = fs::read_to_string(stack.dir.join("progress"))?;
        acted.with_context(|| format!("the client printed:\n{stdout}{client:?}"))?;
        Ok(Output { stdout, ..client? })
    })
}

fn signal_client(stack: &TestStack<'_>, signal: Signal) -> Result<()> {
    let mut processes = stack.cluster.host(1).processes().into_iter();
    let client = processes.find(|process| {
        process.program() == "swarm" && process.args.last().is_some_and(|last| last == stack.name)
    });
    client.context("the client has exited")?.signal(signal)
}

fn wait_for_text(stack: &TestStack<'_>, file: &str, text: &str) -> Result<()> {
    stack.cluster.until(&format!("{text:?} in {file}"), TIMEOUT, || {
        let contents = fs::read_to_string(stack.dir.join(file))?;
        ensure!(contents.contains(text), "{contents:?}");
        Ok(())
    })
}

fn expect_runs(stack: &TestStack<'_>, expected: &str) -> Result<()> {
    let runs = fs::read_to_string(stack.dir.join("runs"))?;
    ensure!(runs == expected, "the migrations should be {expected:?}, not {runs:?}");
    Ok(())
}

/// `expected` lists the existing services, each with its label `version`.
fn expect_versions(stack: &TestStack<'_>, expected: &str) -> Result<()> {
    let names =
        stack.docker(&format!("stack services --format {{{{.Name}}}} {}", stack.name))?.ok()?;
    let format = r#"{{.Spec.Name}}{{index .Spec.Labels "version"}}"#;
    let versions =
        stack.docker(&format!("service inspect --format '{format}' {names}"))?.lines()?.join(" ");
    ensure!(versions == expected, "the services should be {expected}, not {versions}");
    Ok(())
}

fn task_ids(stack: &TestStack<'_>) -> Result<BTreeSet<String>> {
    let [db, web] = ["db", "web"].map(|key| stack.cluster.tasks(&format!("{}_{key}", stack.name)));
    Ok(texts_at(&[db?, web?].concat(), "/ID"))
}
