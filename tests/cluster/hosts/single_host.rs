//! Adopts a Docker swarm of one host, which has the newer engine, autolock and no working `ssh`.

use anyhow::{Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster, DockerRelease, Output, Testbed, WEB_1, run_with_timeout};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT};

/// Our first task would get this address.
const FIXED_ADDRESS: &str = "10.44.9.2";

const CHECKS: &[Check<Cluster>] = &[
    ("the cluster gets Docker's settings, and a container changes networks while it runs", adopt),
    ("finish refuses while Docker has a new service", finish_refuses_a_new_service),
    ("finish leaves an unlocked manager on port 2377, and no helper", finish),
    ("containers that were created on Docker's network start again", containers_start_again),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("single Docker host", CheckOrder::Sequence, set_up, CHECKS)]
}

fn set_up() -> Result<Cluster> {
    let binaries = DockerRelease::Newest.engine_dir()?;
    let testbed = Testbed::up(1)?;
    testbed.host(1).stop_dockerd()?;
    testbed.host(1).start_dockerd_from(Some(&binaries), &["--label", "rack=r1"])?;
    let cluster = Cluster::on(testbed)?;
    // This also makes the directories private that an adoption writes to.
    cluster.start_sshd()?;
    let script = format!(
        "mount --bind /bin/false \"$(command -v ssh)\"
        docker swarm init --advertise-addr eth0 --autolock --default-addr-pool 10.44.0.0/16 --data-path-port 4790 --cert-expiry 48h \
            --dispatcher-heartbeat 60s
        docker network create --driver overlay --attachable --subnet 10.44.9.0/24 back
        docker create --name fixed --network back --ip {FIXED_ADDRESS} --network-alias reports --publish 8081:8080 {WEB_1}
        docker create --name stopped --network back --network-alias archive {WEB_1}"
    );
    sh(&cluster, &script)?.ok()?;
    cluster.until("Docker attaches the container", LONG_TIMEOUT, || {
        sh(&cluster, "docker start fixed")?.ok()
    })?;
    let script = format!(
        "docker exec fixed sh -c 'echo kept >/www/note'
        docker service create --detach --no-resolve-image --name web --network back --endpoint-mode dnsrr \
            --constraint engine.labels.rack==r1 {WEB_1}"
    );
    sh(&cluster, &script)?.ok()?;
    cluster.until("Docker's task runs", LONG_TIMEOUT, || {
        sh(&cluster, "docker service ls | grep 1/1")?.ok()
    })?;
    Ok(cluster)
}

fn adopt(cluster: &Cluster) -> Result<()> {
    let read_pid = || sh(cluster, "docker inspect --format '{{.State.Pid}}' fixed")?.ok();
    let pid = read_pid()?;
    let output = sh(cluster, "swarm adopt --yes 2>&1")?.ok()?;
    ensure!(output.contains("swarm unlock-key") && !output.contains("SWMKEY"), "{output}");
    let info = sh(cluster, "swarm info")?.ok()?;
    for setting in [
        "Autolock Managers: true",
        "10.44.0.0/16",
        "Data Path Port: 4790",
        "Expiry Duration: 2 days",
        ":2378",
    ] {
        ensure!(info.contains(setting), "{setting} is missing: {info}");
    }
    ensure!(read_pid()? == pid, "the container has restarted");
    check_fixed_container(cluster)?;
    sh(cluster, "docker restart fixed")?.ok().map(drop)
}

fn finish_refuses_a_new_service(cluster: &Cluster) -> Result<()> {
    sh(
        cluster,
        &format!(
            "docker service create --detach --no-resolve-image --name late --replicas 0 {BUSYBOX}"
        ),
    )?
    .ok()?;
    sh(cluster, "swarm adopt finish --yes")?.fails_with("late")?;
    sh(cluster, "docker service rm late")?.ok().map(drop)
}

fn finish(cluster: &Cluster) -> Result<()> {
    let task = cluster.running_tasks("web")?.pop().map(|task| task["ID"].clone());
    sh(cluster, "swarm adopt finish --yes")?.ok()?;
    let state = sh(cluster, "docker info --format '{{.Swarm.LocalNodeState}}'")?.ok()?;
    ensure!(state.trim() == "inactive", "Docker's node is {state}");
    let node = cluster.node(1)?;
    ensure!(node["ManagerStatus"]["Addr"] == format!("{}:2377", cluster.host(1).ip()), "{node}");
    ensure!(
        cluster.running_tasks("web")?.pop().map(|task| task["ID"].clone()) == task,
        "the task was replaced"
    );
    let objects =
        sh(cluster, "docker ps --all; docker images; ls /run; swarm info --format '{{json .Swarm.Cluster.Spec.Labels}}'")?.ok()?;
    ensure!(!objects.contains("adopt"), "{objects}");
    let drivers =
        sh(cluster, "swarm network ls --filter name=back --format '{{.Driver}}'")?.lines()?;
    ensure!(drivers == ["overlay"], "{drivers:?}");
    Ok(())
}

fn containers_start_again(cluster: &Cluster) -> Result<()> {
    sh(cluster, "docker network prune --force; docker restart fixed; docker start stopped")?
        .ok()?;
    check_fixed_container(cluster)?;
    cluster.until("the alias resolves", TIMEOUT, || {
        sh(cluster, "docker exec fixed timeout 5 wget -qO- archive:8080")?.ok().map(drop)
    })
}

fn check_fixed_container(cluster: &Cluster) -> Result<()> {
    let script = format!(
        "docker exec fixed timeout 5 wget -qO /dev/null web:8080
        for target in reports {FIXED_ADDRESS}; do docker exec $(docker ps -qf name=web.1) timeout 5 wget -qO- $target:8080/note; done
        curl --silent --max-time 5 h1:8081/note"
    );
    cluster.until(
        "the container has its names, its address, its port and its file",
        TIMEOUT,
        || {
            let notes = sh(cluster, &script)?.lines()?;
            ensure!(notes == ["kept"; 3], "{notes:?}");
            Ok(())
        },
    )
}

/// In the script, `docker` talks to dockerd and `swarm` to the agent.
fn sh(cluster: &Cluster, script: &str) -> Result<Output> {
    let mut command = cluster.host(1).command("sh");
    command.env_remove("DOCKER_HOST").args(["-ec", script]);
    run_with_timeout(command, LONG_TIMEOUT, None)
}
