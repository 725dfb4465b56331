//! Uses the sockets of tasks with the label `swarm.api` on the worker.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use swarm_testkit::{Cluster, Output, SLEEP, target_dir};
use swarm_tests::walkthrough::build_images;
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, expect_stdout};

use super::WORKER;
use super::shell::{User, admin, run_on_host, wait_for_port};

const PROMETHEUS: &str = "swarm-example/prometheus";

pub(super) fn prometheus_discovers_its_stack(cluster: &Cluster) -> Result<()> {
    build_images(&["prometheus"])?;
    run_on_host(
        cluster,
        WORKER,
        &format!("docker load --input '{}/examples/prometheus.tar'", target_dir().display()),
    )?
    .ok()?;
    let user = User::deployer(cluster, "radar")?;
    let discovery =
        json!({"host": "unix:///var/run/docker.sock", "role": "tasks", "refresh_interval": "2s"});
    let config =
        json!({"scrape_configs": [{"job_name": "tasks", "dockerswarm_sd_configs": [discovery]}]});
    admin(
        cluster,
        &format!("swarm stack grant radar --image {PROMETHEUS}; echo '{config}' >radar.json"),
    )?;
    let services = json!({
        "app": {"image": SLEEP, "deploy": {"replicas": 0}},
        "prometheus": {
            "image": format!("{PROMETHEUS}:1"),
            "command": "prometheus --config.file=/settings --storage.tsdb.path=/dev/shm",
            "configs": ["settings"],
            "user": "65534",
            "read_only": true,
            "deploy": {"labels": {"swarm.api": "viewer"}},
        },
    });
    user.deploy(
        "radar",
        &format!("services: {services}\nconfigs: {{settings: {{file: radar.json}}}}"),
    )?
    .ok()?;
    let task =
        cluster.wait_running("radar_prometheus", 1, LONG_TIMEOUT)?.pop().context("no task")?;
    let container =
        task["Status"]["ContainerStatus"]["ContainerID"].as_str().context("no container")?;
    let wait_for_target = |service: &str| {
        cluster.until(&format!("the target {service}"), LONG_TIMEOUT, || {
            let targets = cluster
                .host(WORKER)
                .docker(&[
                    "exec",
                    container,
                    "wget",
                    "-qO-",
                    "http://127.0.0.1:9090/api/v1/targets",
                ])?
                .ok()?;
            ensure!(
                targets.contains(&format!(r#""__meta_dockerswarm_service_name":"{service}""#)),
                "{targets}"
            );
            Ok(())
        })
    };
    wait_for_target("radar_prometheus")?;

    // The same container must find a task that starts after the restart.
    cluster.agent(WORKER).kill()?;
    cluster.agent(WORKER).start_again()?;
    user.run("docker service scale --detach radar_app=1")?.ok()?;
    wait_for_target("radar_app")?;
    user.run("docker stack rm radar")?.ok().map(drop)
}

pub(super) fn a_socket_has_the_rights_of_the_label(cluster: &Cluster) -> Result<()> {
    let create = "swarm service create --detach --no-resolve-image --constraint node.role==worker";
    let bot = format!(
        "{create} --name robot_bot --label com.docker.stack.namespace=robot --label swarm.api=operator"
    );
    let mount = "--mount type=bind,source=/run/docker.sock,target=/var/run/docker.sock";
    run_on_host(cluster, 1, &format!("{bot} {mount} {SLEEP}"))?.fails_with("remove the mount")?;
    admin(cluster, &format!("{bot} {SLEEP}; {create} --name bystander --replicas 0 {SLEEP}"))?;
    let operator = User::create(cluster, "robot-operator", "--role operator --stack robot")?;
    cluster.wait_running("robot_bot", 1, TIMEOUT)?;

    let list = "docker service ls --format '{{.Name}}'";
    expect_stdout(run_as_bot(cluster, list)?, "robot_bot")?;
    expect_stdout(run_as_bot(cluster, "echo input | docker exec -i robot_bot.1 cat")?, "input")?;
    run_as_bot(cluster, "docker service rm robot_bot")?
        .fails_with("the service account of robot_bot lacks the right 'deploy'")?;
    operator.run("docker exec robot_bot.1 true")?.ok()?;

    // The agents start their managers again.
    (1..WORKER)
        .try_for_each(|number| cluster.agent(number).manager().context("no manager")?.kill())?;
    cluster.until("the socket after the loss of its manager", LONG_TIMEOUT, || {
        expect_stdout(run_as_bot(cluster, list)?, "robot_bot")
    })?;
    (1..WORKER).try_for_each(|manager| wait_for_port(cluster, manager))?;
    cluster.wait_ready(2, 1)?;

    admin(cluster, "swarm service update --detach --label-add swarm.api=viewer:cluster robot_bot")?;
    cluster.until("a task with the new rights", TIMEOUT, || {
        run_as_bot(cluster, "docker service inspect bystander")?.ok()
    })?;
    operator.run("docker exec robot_bot.1 true")?.fails_with("has more rights")?;
    operator.run("docker cp robot_bot.1:/etc -")?.fails_with("has more rights")?;

    admin(cluster, "swarm service rm -d robot_bot bystander")?;
    cluster.until("the removal of the sockets", TIMEOUT, || {
        ensure!(fs::read_dir(cluster.agent(WORKER).state_dir().join("task-sockets"))?.count() == 0);
        Ok(())
    })
}

/// The image has no client, so the script runs on the host and uses the container's mount.
fn run_as_bot(cluster: &Cluster, script: &str) -> Result<Output> {
    let task = cluster.running_tasks("robot_bot")?.pop().context("no task")?;
    let pid = &task["Status"]["ContainerStatus"]["PID"];
    run_on_host(
        cluster,
        WORKER,
        &format!("export DOCKER_HOST=unix:///proc/{pid}/root/var/run/docker.sock; {script}"),
    )
}
