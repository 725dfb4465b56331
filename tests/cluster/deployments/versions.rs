//! Tests the versions of secrets and configs.

use super::{TestStack, expect_exit};
use anyhow::{Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster, SLEEP, WEB_1, WEB_2};
use swarm_tests::services::{
    TaskContainer, expect_lines, swarm_lines, update, wait_for_container, wait_for_replacement,
};
use swarm_tests::{LONG_TIMEOUT, expect_stdout};

const KEY: &str = "/run/secrets/key";

fn expect_file(
    cluster: &Cluster,
    container: &TaskContainer,
    path: &str,
    expected: &str,
) -> Result<()> {
    cluster.until(&format!("{expected:?} in {path}"), LONG_TIMEOUT, || {
        expect_stdout(container.run(cluster, &["cat", path])?, expected)
    })
}

pub(super) fn services_roll_once_or_stay_pinned(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "rotate")?;
    let deploy = |image: &str, key: &str| {
        let text = format!(
            "version: '3.8'
services:
  app: {{image: '{image}', secrets: [key], deploy: {{update_config: {{monitor: 100ms}}, rollback_config: {{monitor: 100ms}}}}}}
  pinned: {{image: '{SLEEP}', secrets: [key], deploy: {{labels: {{swarm.pin: first}}}}}}
secrets: {{key: {{file: ./key}}}}"
        );
        stack.write("stack.yml", &text)?;
        stack.write("key", key)?;
        stack.docker("stack deploy --resolve-image never -c stack.yml rotate")?.ok()
    };
    let expect_replacement = |name: &str, old: &TaskContainer, key: &str| {
        let new = wait_for_replacement(cluster, name, old)?;
        expect_file(cluster, &new, KEY, key).map(|()| new)
    };
    deploy(WEB_1, "one")?;
    let app = wait_for_container(cluster, "rotate_app")?;
    let pinned = wait_for_container(cluster, "rotate_pinned")?;
    deploy(WEB_2, "two")?;
    let app = expect_replacement("rotate_app", &app, "two")?;
    let tasks = swarm_lines(cluster, "service ps -q rotate_app")?;
    ensure!(tasks.len() == 2, "the service should have rolled once: {tasks:?}");

    expect_stdout(
        stack.swarm("secret update --quiet rotate_key key")?,
        "rotate_key is unchanged at version 2",
    )?;
    stack.write("key", "three")?;
    expect_stdout(
        stack.swarm("secret update --quiet rotate_key key")?,
        "rotate_key is now at version 3",
    )?;
    stack.docker("service update --detach --no-resolve-image --force rotate_pinned")?.ok()?;
    let app = expect_replacement("rotate_app", &app, "three")?;
    let pinned = expect_replacement("rotate_pinned", &pinned, "one")?;
    expect_exit(
        &stack.swarm("secret ls")?,
        0,
        &["VERSION", "rotate_app (v3), rotate_pinned (v1)"],
    )?;

    stack.swarm("service rollback --detach --to 2 rotate_app")?.ok()?;
    update(cluster, "rotate_pinned", "--pin second")?;
    expect_replacement("rotate_app", &app, "two")?;
    expect_replacement("rotate_pinned", &pinned, "three")?;
    stack.docker("service scale --detach rotate_app=1")?.ok()?;
    let listed = "secret ls --filter name=rotate_key --format '{{.Version}} {{.Services}}'";
    expect_lines(cluster, listed, &["3 rotate_app (v2), rotate_pinned (v3)"])?;
    expect_exit(&stack.swarm("secret inspect --pretty rotate_key")?, 0, &["\n - rotate_app (v2)\n"])
}

pub(super) fn a_reload_writes_in_place_and_signals(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "reload")?;
    let text = format!(
        "version: '3.8'
services:
  app:
    image: {BUSYBOX}
    command: [sh, -c, 'trap \"cat /settings >> /loaded\" HUP; trap exit TERM; cat /settings > /loaded; while :; do sleep 600 & wait; done']
    secrets: [key]
    configs: [settings]
    deploy: {{update_config: {{monitor: 3s}}, placement: {{constraints: [node.hostname==h2]}}}}
secrets: {{key: {{file: ./key}}}}
configs: {{settings: {{file: ./settings, template_driver: golang}}}}"
    );
    stack.write("stack.yml", &text)?;
    stack.write("key", "first")?;
    stack.write("settings", "a={{secret \"key\"}};")?;
    stack.docker("stack deploy --resolve-image never -c stack.yml reload")?.ok()?;
    let app = wait_for_container(cluster, "reload_app")?;
    expect_file(cluster, &app, "/loaded", "a=first;")?;
    update(cluster, "reload_app", "--reload-signal HUP")?;
    let publish = |kind: &str, file: &str, data: &str| {
        stack.write(file, data)?;
        stack.swarm(&format!("{kind} update reload_{file} {file}"))
    };
    publish("secret", "key", "two")?.ok()?;
    expect_file(cluster, &app, "/loaded", "a=first;a=two;")?;
    expect_file(cluster, &app, KEY, "two")?;

    let errors = "service ps --no-trunc --format {{.Error}} reload_app";
    publish("config", "settings", "{{secret \"missing\"}}")?
        .fails_with("reload failed: expanding config")?;
    stack.write("settings", "b={{secret \"key\"}};")?;
    stack
        .deploy(
            &text.replace(
                "deploy: {",
                "deploy: {labels: [swarm.reload=HUP], rollback_config: {monitor: 1s}, ",
            ),
            "",
        )?
        .ok()?;
    expect_file(cluster, &app, "/loaded", "a=first;a=two;b=two;")?;
    cluster
        .until("the end of the error", LONG_TIMEOUT, || expect_stdout(stack.swarm(errors)?, ""))?;
    // Revision 2 has added the label. The rotation of the secret stays.
    stack.swarm("service rollback --detach --to 2 reload_app")?.ok()?;
    expect_file(cluster, &app, "/loaded", "a=first;a=two;b=two;a=two;")
}
