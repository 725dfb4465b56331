//! Tests services on the engine's predefined `host` and `bridge` networks.

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, SLEEP, WEB_1};
use swarm_tests::TIMEOUT;
use swarm_tests::services::{
    create, expect_failure, remove, swarm, update, wait_for_container, wait_for_replacement,
};

pub(crate) fn predefined_networks(cluster: &Cluster) -> Result<()> {
    // On the host network the task has the host's name and ports.
    create(
        cluster,
        &format!(
            "--name hosted --constraint node.hostname==h2 --network host --env PORT=18093 {WEB_1}"
        ),
    )?;
    let hosted = wait_for_container(cluster, "hosted")?;
    ensure!(
        hosted.container["HostConfig"]["NetworkMode"] == "host",
        "{}",
        hosted.container["HostConfig"]["NetworkMode"]
    );
    let page = cluster.until("a response from the host", TIMEOUT, || {
        cluster.testbed().http_get_from_outside((cluster.host(2).ip(), 18093), "/")?.ok()
    })?;
    ensure!(page.starts_with("h2 "), "{page}");

    // The bridge network works together with a cluster network.
    swarm(cluster, "network create --driver overlay beside")?.ok()?;
    create(
        cluster,
        &format!(
            "--name bridged --constraint node.hostname==h2 --network bridge --network beside {SLEEP}"
        ),
    )?;
    let bridged = wait_for_container(cluster, "bridged")?;
    let networks = &bridged.container["NetworkSettings"]["Networks"];
    ensure!(
        networks["bridge"]["IPAddress"].as_str().is_some_and(|ip| !ip.is_empty()),
        "{networks}"
    );
    ensure!(
        bridged.exec(cluster, &["nslookup", "tasks.bridged"])?.contains("10.0."),
        "the service name does not resolve"
    );
    update(cluster, "bridged", "--network-rm beside")?;
    let alone = wait_for_replacement(cluster, "bridged", &bridged)?;
    let networks = &alone.container["NetworkSettings"]["Networks"];
    ensure!(networks.as_object().is_some_and(|all| all.keys().eq(["bridge"])), "{networks}");

    // Combinations that no engine supports are rejected at once.
    for (flags, reported) in [
        (
            "--network host --network beside",
            "network host cannot be used together with other networks",
        ),
        (
            "--network host --publish 80:80",
            "can't be used with network host; publish with mode=host",
        ),
    ] {
        expect_failure(
            cluster,
            &format!("service create --detach --no-resolve-image {flags} {SLEEP}"),
            1,
            reported,
        )?;
    }
    let docker = [
        "service",
        "create",
        "--detach",
        "--quiet",
        "--no-resolve-image",
        "--name",
        "dockers",
        "--network",
        "host",
        SLEEP,
    ];
    cluster.docker(1, &docker)?.ok()?;
    ensure!(
        wait_for_container(cluster, "dockers")?.container["HostConfig"]["NetworkMode"] == "host"
    );
    remove(cluster, &["hosted", "bridged", "dockers"])?;
    swarm(cluster, "network rm beside")?.ok()?;
    Ok(())
}
