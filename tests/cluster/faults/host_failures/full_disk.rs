//! Tests a host whose engine, agent and only manager share a disk without a free byte.

use std::fs::File;

use anyhow::{Context, Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster, SLEEP};
use swarm_tests::registry::{self, Registry};
use swarm_tests::services::{create, expect_failure, swarm, swarm_stdout};
use swarm_tests::{TIMEOUT, disks, expect_stdout};

use super::wait_for_cleanup;

pub(crate) fn set_up() -> Result<Cluster> {
    let cluster = disks::cluster_with_image_gc(1)?;
    let host = cluster.host(1);
    disks::move_to_own_disk(cluster.agent(1), "400M")?;
    host.start_dockerd_with(&["--log-opt", "max-size=3m"])?;
    cluster.agent(1).start_again()?;
    cluster.form(1, 0)
}

pub(crate) fn pressure_removes_only_fetched_images(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(1);
    let registry = Registry::start(cluster)?;
    registry.push_images(cluster)?;
    let [by_agent, by_operator] = ["agent", "operator"].map(|tag| registry::image(cluster, tag));
    let login = format!("--config {}/login", host.dir().display());
    let sh = |script: &str| {
        host.sh(&format!("set -e; export DOCKER_HOST={}; {script}", host.docker_url()))
    };
    sh(&format!(
        "for image in {by_agent} {by_operator}; do
            docker create --name base {BUSYBOX} $image; docker commit base $image; docker rm base; docker {login} push $image; docker rmi $image
        done; docker {login} pull {by_operator}"
    ))?
    .ok()?;
    swarm_stdout(
        cluster,
        &format!(
            "{login} service create -d --with-registry-auth --name pulled --stop-grace-period 0s {by_agent} sleep 999"
        ),
    )?;
    cluster.wait_running("pulled", 1, TIMEOUT)?;
    let log_options = "docker inspect --format '{{.HostConfig.LogConfig.Config}}' $(docker ps -q)";
    expect_stdout(sh(log_options)?, "map[max-size:3m]")?;
    swarm_stdout(cluster, "service rm pulled")?;
    wait_for_cleanup(cluster, 1, &["pulled"])?;

    let count_images = || sh("docker images -q --filter 'reference=*/private' | wc -l");
    expect_stdout(count_images()?, "2")?;
    let filler = host.docker_data().join("filler").display().to_string();
    sh(&format!(
        "fallocate -l $(($(df --output=avail -B1 {} | tail -1) - 42000000)) {filler}",
        host.docker_data().display()
    ))?
    .ok()?;
    // The agent looks at the disk when it starts, and then only twice a minute.
    cluster.agent(1).restart()?;
    cluster.until("one image less", TIMEOUT * 2, || expect_stdout(count_images()?, "1"))?;
    sh(&format!("rm {filler}; docker rmi {by_operator}"))?.ok().map(drop)
}

pub(crate) fn task_keeps_writing(cluster: &Cluster) -> Result<()> {
    let manager = cluster.agent(1).manager().context("no manager")?;
    fill_disk(
        cluster,
        "while sleep 0.05; do cat /dev/zero >>/tmp/file; touch /dev/shm/full; done",
    )?;
    cluster.until("a node that tasks avoid", TIMEOUT, || {
        let findings = swarm(cluster, "doctor")?.stdout;
        ensure!(findings.contains("the disk is full, so new tasks avoid the node: "), "{findings}");
        Ok(())
    })?;
    remove_task_and_create_another(cluster, "first")?;
    ensure!(manager.alive(), "the manager has ended");
    Ok(())
}

pub(crate) fn daemons_restart(cluster: &Cluster) -> Result<()> {
    let agent = cluster.agent(1);
    fill_disk(
        cluster,
        "for try in 1 2 3; do cat /dev/zero >>/tmp/file; sync /tmp/file; done; touch /dev/shm/full; sleep infinity",
    )?;
    agent.stop()?;
    agent.manager().context("no manager")?.kill()?;
    let mut without_log = agent
        .command()?
        .stdout(std::process::Stdio::null())
        .stderr(File::create("/dev/full")?)
        .spawn()?;
    cluster.wait_ready(1, 0)?;
    remove_task_and_create_another(cluster, "second")?;
    ensure!(without_log.try_wait()?.is_none(), "the agent has ended");
    Ok(())
}

fn fill_disk(cluster: &Cluster, script: &str) -> Result<()> {
    create(
        cluster,
        &format!(
            "--name hog --publish 8080:8080 --stop-grace-period 0s {BUSYBOX} sh -c '{script}'"
        ),
    )?;
    let pid =
        cluster.wait_running("hog", 1, TIMEOUT)?[0]["Status"]["ContainerStatus"]["PID"].clone();
    cluster.until("a full disk", TIMEOUT, || {
        cluster.host(1).sh(&format!("ls /proc/{pid}/root/dev/shm/full"))?.ok().map(drop)
    })
}

fn remove_task_and_create_another(cluster: &Cluster, name: &str) -> Result<()> {
    expect_failure(cluster, "network create --driver overlay refused", 1, "no space left")?;
    cluster.until("the doctor", TIMEOUT, || {
        let findings = swarm(cluster, "doctor")?.stdout;
        ensure!(
            findings.contains("has 0B free; the largest task is hog.1.")
                && findings.contains("swarm service rm hog"),
            "{findings}"
        );
        Ok(())
    })?;
    swarm_stdout(cluster, "service rm hog")?;
    wait_for_cleanup(cluster, 1, &["hog"])?;
    cluster.until("free space", TIMEOUT, || create(cluster, &format!("--name {name} {SLEEP}")))?;
    cluster.wait_running(name, 1, TIMEOUT).map(drop)
}
