//! Tests canaries under traffic.

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, Output};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT};

use super::{TestStack, expect_exit, get};

const APP: &str = r#"#!/bin/sh
printf 'Status: %s\r\nContent-Type: text/plain\r\n\r\n%s' "${STATUS:-200} Text" "$VERSION"
"#;
const STACK: &str = "
version: '3.8'
services:
  web:
    image: swarm-test/web:1
    configs: [{source: app, target: /www/cgi-bin/app, mode: 365}]
    deploy:
      replicas: 2
      labels: {swarm.route: 'NAME.example.com:8080', swarm.canary: '1', swarm.canary.share: '20'}
      update_config: {parallelism: 0, order: start-first, monitor: 100ms}
configs:
  app: {file: app}
";

fn deploy<'a>(cluster: &'a Cluster, name: &'a str) -> Result<TestStack<'a>> {
    let stack = TestStack::new(cluster, name)?;
    stack.write("app", APP)?;
    stack.deploy(&STACK.replace("NAME", name), "--detach=false")?.ok()?;
    wait_for_share(&stack, "1", 10)?;
    Ok(stack)
}

fn request_version(stack: &TestStack<'_>) -> Result<String> {
    get(stack.cluster, 2, &format!("{}.example.com/cgi-bin/app", stack.name))
}

/// Waits until `count` of ten requests reach the version.
fn wait_for_share(stack: &TestStack<'_>, version: &str, count: usize) -> Result<()> {
    stack.cluster.until("the share of a version", TIMEOUT, || {
        let versions = (0..10).map(|_| request_version(stack)).collect::<Result<Vec<_>>>()?;
        ensure!(
            versions.iter().filter(|other| *other == version).count() == count,
            "expected {count} of {version}: {versions:?}"
        );
        Ok(())
    })
}

pub(super) fn manual_canary_gets_its_share(cluster: &Cluster) -> Result<()> {
    let stack = deploy(cluster, "manual")?;
    let list_tasks = || {
        stack.swarm("service ps --filter desired-state=running --format '{{.ID}} {{.Image}}' manual_web")?.lines()
    };
    stack.write("stack.yml", &STACK.replace("NAME", "manual").replace("web:1", "web:2"))?;
    stack.docker("stack deploy --resolve-image never -c stack.yml manual")?.ok()?;
    wait_for_share(&stack, "2", 2)?;
    stack.swarm("service scale manual_web=3")?.ok()?;
    let mut old_tasks = list_tasks()?;
    old_tasks.retain(|line| line.ends_with("web:1"));
    expect_exit(
        &stack.swarm("service update --env-add VERSION=3 --canary-share 70 manual_web")?,
        0,
        &["swarm service promote manual_web"],
    )?;
    wait_for_share(&stack, "3", 7)?;
    expect_exit(&stack.swarm("service ps manual_web")?, 0, &["manual_web.3 (canary)"])?;
    expect_exit(
        &stack.swarm("service inspect --pretty manual_web")?,
        0,
        &["\nCanary:", "3/3 tasks of swarm-test/web:1", "70%"],
    )?;
    stack.docker("service rollback manual_web")?.ok()?;
    wait_for_share(&stack, "1", 10)?;
    ensure!(list_tasks()? == old_tasks, "the rollback should have kept {old_tasks:?}");
    stack.docker("service update --detach --env-add VERSION=4 manual_web")?.ok()?;
    wait_for_share(&stack, "4", 2)?;
    stack.swarm("service promote manual_web")?.ok()?;
    wait_for_share(&stack, "4", 10)
}

pub(super) fn responses_decide_an_automatic_canary(cluster: &Cluster) -> Result<()> {
    let stack = deploy(cluster, "automatic")?;
    let update = update_under_traffic(&stack, "--canary-auto 1h --env-add STATUS=500")?;
    expect_exit(&update, 1, &["canary rolled back because", "requests failed, against"])?;
    wait_for_share(&stack, "1", 10)?;
    update_under_traffic(&stack, "--canary-auto 1s --env-add VERSION=2")?.ok()?;
    wait_for_share(&stack, "2", 10)
}

fn update_under_traffic(stack: &TestStack<'_>, flags: &str) -> Result<Output> {
    std::thread::scope(|scope| {
        let update = scope.spawn(|| {
            stack.swarm(&format!("service update --canary-share 50 {flags} {}_web", stack.name))
        });
        stack.cluster.until("the verdict", LONG_TIMEOUT, || {
            let responses = [(); 4].map(|()| request_version(stack));
            ensure!(update.is_finished(), "the last responses were {responses:?}");
            Ok(())
        })?;
        update.join().expect("the command does not panic")
    })
}
