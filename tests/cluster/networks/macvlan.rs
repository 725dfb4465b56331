//! Tests a swarm-scoped macvlan network on the testbed's LAN, with a manager on the machine's
//! engine and a worker on the newer one.

use std::net::Ipv4Addr;

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, SLEEP, WEB_1};
use swarm_tests::TIMEOUT;
use swarm_tests::scenario::{CheckOrder, Scenario};
use swarm_tests::services::{create, inspect, remove, swarm_stdout};

const CREATE: &str =
    "network create --driver macvlan --scope swarm --attachable --config-from settings campus";

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "macvlan",
        CheckOrder::Sequence,
        crate::compatibility::newer_engine::mixed_cluster,
        &[
            (
                "tasks serve the LAN, the routing mesh and an overlay network",
                tasks_serve_all_networks,
            ),
            ("a worker shows the network and runs containers on it", worker_runs_containers),
            ("the name is reusable, and leaving removes the network", nothing_is_left),
        ],
    )]
}

/// Each host has its own range of 16 addresses.
fn lan_address(cluster: &Cluster, host: u8, offset: u8) -> Ipv4Addr {
    let [a, b, c, _] = cluster.host(host).ip().octets();
    Ipv4Addr::new(a, b, c, 128 + 16 * host + offset)
}

fn docker(cluster: &Cluster, host: u8, line: &str) -> Result<String> {
    cluster.docker(host, &line.split(' ').collect::<Vec<_>>())?.ok()
}

fn tasks_serve_all_networks(cluster: &Cluster) -> Result<()> {
    let outside = cluster.testbed().outside_address();
    for host in [1, 2] {
        let range = lan_address(cluster, host, 0);
        let subnet = range & Ipv4Addr::new(255, 255, 255, 0);
        docker(
            cluster,
            host,
            &format!(
                "network create --config-only -o parent=eth0 --subnet {subnet}/24 --ip-range {range}/28 --gateway {outside} settings"
            ),
        )?;
    }
    swarm_stdout(cluster, CREATE)?;
    swarm_stdout(cluster, "network create --driver overlay --subnet 10.99.0.0/24 back")?;
    create(
        cluster,
        &format!(
            "--name web --mode global --network name=campus,alias=www --network back --publish 8090:8080 {WEB_1}"
        ),
    )?;
    create(cluster, &format!("--name bridged --network bridge --publish 8091:8080 {WEB_1}"))?;
    for task in cluster.wait_running("web", 2, TIMEOUT)? {
        let task = inspect(cluster, &task)?;
        let own = lan_address(cluster, task.host, 0);
        let host = cluster.host(task.host).ip();
        cluster.until("responses on the LAN and through the mesh", TIMEOUT, || {
            // The mesh alternates between the two tasks.
            for address in [(own, 8080), (host, 8090), (host, 8090), (host, 8091)] {
                let client =
                    cluster.testbed().http_get_from_outside(address, "/cgi-bin/client")?.ok()?;
                ensure!(client.contains(&outside.to_string()), "{address:?} saw {client}");
            }
            for (name, expected) in [("web", "10.99.0.".to_owned()), ("www", own.to_string())] {
                let found = task.run(cluster, &["nslookup", name])?;
                ensure!(found.stdout.contains(&expected), "{found}");
            }
            Ok(())
        })?;
    }
    Ok(())
}

fn expect_fixed_address(cluster: &Cluster) -> Result<()> {
    let ip = lan_address(cluster, 2, 9);
    let shown = docker(
        cluster,
        2,
        &format!("run --network campus --ip {ip} --entrypoint ip {SLEEP} address"),
    )?;
    ensure!(shown.contains(&format!("{ip}/24")), "{shown}");
    Ok(())
}

fn worker_runs_containers(cluster: &Cluster) -> Result<()> {
    for line in [
        "network ls --filter driver=macvlan --filter scope=swarm",
        "network inspect campus -f {{.Id}}{{.Options}}{{.ConfigFrom}}",
    ] {
        let manager = docker(cluster, 1, line)?;
        let worker = docker(cluster, 2, line)?;
        ensure!(manager == worker, "{manager} differs from {worker}");
    }
    expect_fixed_address(cluster)?;
    let ip = lan_address(cluster, 2, 8).to_string();
    docker(cluster, 2, &format!("run --detach --name late {SLEEP}"))?;
    docker(cluster, 2, &format!("network connect --ip {ip} campus late"))?;
    ensure!(docker(cluster, 2, "exec late ip address")?.contains(&ip));
    docker(cluster, 2, "network disconnect campus late").map(drop)
}

fn nothing_is_left(cluster: &Cluster) -> Result<()> {
    let wait_for_removal = |host: u8| {
        cluster.until("no macvlan network in the engine", TIMEOUT, || {
            let left = cluster
                .host(host)
                .docker(&["network", "ls", "--quiet", "--filter", "driver=macvlan"])?
                .lines()?;
            ensure!(left.is_empty(), "{left:?}");
            Ok(())
        })
    };
    remove(cluster, &["web", "bridged"])?;
    wait_for_removal(1)?;
    // A stopped container keeps the old network in the worker's engine.
    swarm_stdout(cluster, "network rm campus")?;
    swarm_stdout(cluster, CREATE)?;
    create(
        cluster,
        &format!("--name again --constraint node.role==worker --network campus {SLEEP}"),
    )?;
    cluster.wait_running("again", 1, TIMEOUT)?;
    cluster.swarm(2, &["leave"])?.ok()?;
    wait_for_removal(2)
}
