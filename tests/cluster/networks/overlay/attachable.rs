//! Tests standalone containers that the docker client attaches to cluster networks.

use std::net::Ipv4Addr;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use swarm_testkit::{BUSYBOX, Cluster, Request, WEB_1};
use swarm_tests::{TIMEOUT, text_at};

use super::{Endpoint, one_endpoint, spec};

/// A subnet with one address besides the gateway.
const TINY_SUBNET: &str = "10.99.0.0/30";
const TINY_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 2);

/// Standalone containers and a task resolve and reach each other across hosts.
pub(super) fn containers_attach(cluster: &Cluster) -> Result<()> {
    for (name, subnet) in [("open", "10.98.0.0/24"), ("tiny", TINY_SUBNET)] {
        let ipam = json!({"Config": [{"Subnet": subnet}]});
        let body = json!({"Name": name, "Driver": "overlay", "Attachable": true, "IPAM": ipam});
        let response = cluster.api(1, &Request::post("/networks/create", &body))?;
        ensure!(response.status == 201, "{response}");
    }
    swarm_tests::create_service(cluster, 1, &spec("served", 1, &["open"], &[]))?;
    run(cluster, 2, "on-worker", &["--restart", "always", "--network", "open"])?;
    run(
        cluster,
        1,
        "on-manager",
        &[
            "--network",
            "open",
            "--ip",
            "10.98.0.77",
            "--network-alias",
            "uno",
            "--hostname",
            "eins",
        ],
    )?;
    cluster.wait_running("served", 1, TIMEOUT)?;

    let worker = container_endpoint(cluster, 2, "on-worker")?;
    let manager = container_endpoint(cluster, 1, "on-manager")?;
    ensure!(manager.addresses == [Ipv4Addr::new(10, 98, 0, 77)], "{manager:?}");
    let task = one_endpoint(cluster, "served")?;
    for from in [&worker, &task] {
        for name in ["on-manager", "uno", "eins"] {
            ensure!(look_up(cluster, from, name)?.contains("10.98.0.77"), "{name} from {from:?}");
        }
        let observed = http_get(cluster, from, manager.addresses[0], "/cgi-bin/client")?;
        ensure!(observed == from.addresses[0].to_string(), "{from:?} was seen as {observed}");
    }
    http_get(cluster, &manager, look_up_address(cluster, &manager, "on-worker")?, "/")?;
    http_get(cluster, &manager, look_up_address(cluster, &manager, "served")?, "/")?;
    on_two_networks(cluster, &manager)
}

/// Creates a container on one network, connects it to another and then starts it, as Compose does.
fn on_two_networks(cluster: &Cluster, other: &Endpoint) -> Result<()> {
    cluster.docker(3, &["create", "--name", "two", "--network", "open", WEB_1])?.ok()?;
    cluster.docker(3, &["network", "connect", "--alias", "zwei", "tiny", "two"])?.ok()?;
    cluster.docker(3, &["start", "two"])?.ok()?;
    let two = container_endpoint(cluster, 3, "two")?;
    ensure!(two.addresses.len() == 2, "{two:?}");
    for (name, address) in [("on-manager", other.addresses[0]), ("zwei", TINY_ADDRESS)] {
        ensure!(
            look_up_address(cluster, &two, name)? == address,
            "{name} from a container on two networks"
        );
    }
    http_get(cluster, other, look_up_address(cluster, other, "two")?, "/")?;
    cluster.docker(3, &["rm", "--force", "two"])?.ok().map(drop)
}

/// The engine fixes the DNS servers of a container at its creation.
pub(super) fn later_connections_resolve_names(cluster: &Cluster) -> Result<()> {
    let docker = |line: &str| cluster.docker(3, &line.split(' ').collect::<Vec<_>>())?.ok();
    let manager = container_endpoint(cluster, 1, "on-manager")?;
    let expect_names = |container: &str, names: &[&str]| {
        let from = container_endpoint(cluster, 3, container)?;
        names.iter().try_for_each(|name| {
            look_up_address(cluster, &from, name)
                .map(drop)
                .with_context(|| format!("{name} from {container}"))
        })
    };
    docker("network create side")?;
    run(cluster, 3, "local", &["--network", "side", "--network-alias", "beside"])?;
    run(cluster, 3, "default", &["--hostname", "drei"])?;
    run(cluster, 3, "moved", &["--network", "tiny", "--hostname", "vier"])?;
    docker("network disconnect tiny moved")?;
    for container in ["local", "default", "moved"] {
        docker(&format!("network connect open {container}"))?;
        expect_names(container, &["on-manager", "served"])?;
    }
    expect_names("local", &["beside"])?;
    overlays_precede_bridges(cluster, &manager)?;
    cluster.until("the host name resolves on another node", TIMEOUT, || {
        look_up_address(cluster, &manager, "drei")
    })?;
    docker("restart --time 0 default")?;
    cluster.until("names resolve after a restart of the container", TIMEOUT, || {
        expect_names("default", &["on-manager"])
    })?;
    cluster.agent(3).kill()?;
    cluster.agent(3).start_again()?;
    cluster.until("names resolve after a restart of the agent", TIMEOUT, || {
        expect_names("local", &["on-manager", "beside"])
    })?;
    docker("network disconnect open local")?;
    expect_names("local", &["beside"])?;
    docker("rm --force local default moved")?;
    docker("network rm side").map(drop)
}

/// A container on the bridge `side` takes the name of the container `on_overlay`.
fn overlays_precede_bridges(cluster: &Cluster, on_overlay: &Endpoint) -> Result<()> {
    let docker = |line: &str| cluster.docker(3, &line.split(' ').collect::<Vec<_>>())?.ok();
    let expect_names = || {
        let mixed = container_endpoint(cluster, 3, "mixed")?;
        let found = look_up_address(cluster, &mixed, "uno")?;
        ensure!(on_overlay.addresses == [found], "uno leads to {found}");
        look_up_address(cluster, &mixed, "twin").map(drop)
    };
    run(cluster, 3, "twin", &["--network", "side", "--network-alias", "uno"])?;
    run(cluster, 3, "mixed", &["--network", "open"])?;

    docker("network connect side mixed")?;
    expect_names()?;

    docker("restart --time 0 mixed")?;
    cluster.until("the overlay comes first after a restart", TIMEOUT, expect_names)?;
    docker("rm --force twin mixed").map(drop)
}

/// Docker's swarm refuses the container.
pub(super) fn a_paused_node_attaches_containers(cluster: &Cluster) -> Result<()> {
    cluster.docker(1, &["node", "update", "--availability", "pause", "h3"])?.ok()?;

    cluster.docker(3, &["run", "--rm", "--network", "open", BUSYBOX, "true"])?.ok()?;

    cluster.docker(1, &["node", "update", "--availability", "active", "h3"])?.ok().map(drop)
}

pub(super) fn invalid_attachments_are_rejected(cluster: &Cluster) -> Result<()> {
    for number in [1, 2] {
        let refused =
            cluster.docker(number, &["run", "--rm", "--network", "back", BUSYBOX, "true"])?;
        ensure!(refused.stderr.contains("network back not manually attachable"), "{refused}");
        let unknown =
            cluster.docker(number, &["run", "--rm", "--network", "nowhere", BUSYBOX, "true"])?;
        ensure!(unknown.stderr.contains("network nowhere not found"), "{unknown}");
    }
    let taken = cluster
        .docker(3, &["run", "--rm", "--network", "open", "--ip", "10.98.0.77", BUSYBOX, "true"])?;
    ensure!(taken.stderr.contains("Address already in use"), "{taken}");
    Ok(())
}

/// A network with one address serves containers in turn, whether they exit, are killed or are
/// disconnected.
pub(super) fn no_address_leaks(cluster: &Cluster) -> Result<()> {
    let id = text_at(&cluster.query(&Request::get("/networks/tiny"))?, "/Id").context("an id")?;
    let only = &TINY_ADDRESS.to_string();
    cluster
        .docker(3, &["create", "--name", "idle", "--network", &id, BUSYBOX, "sleep", "600"])?
        .ok()?;
    for network in ["tiny", &id] {
        cluster.until("the address is free", TIMEOUT, || {
            let shown = cluster
                .docker(
                    3,
                    &["run", "--rm", "--network", network, BUSYBOX, "ip", "-o", "-4", "address"],
                )?
                .ok()?;
            ensure!(shown.contains(only), "{shown}");
            Ok(())
        })?;
    }
    // The network of a container that never ran survives a kill of the agent.
    cluster.agent(3).kill()?;
    cluster.agent(3).start_again()?;
    cluster.until("a container that was created earlier starts", TIMEOUT, || {
        cluster.docker(3, &["start", "idle"])?.ok().map(drop)
    })?;
    ensure!(container_endpoint(cluster, 3, "idle")?.addresses == [TINY_ADDRESS], "another address");
    cluster.docker(3, &["kill", "idle"])?.ok()?;
    cluster.docker(3, &["run", "--detach", "--name", "later", BUSYBOX, "sleep", "600"])?.ok()?;
    cluster.until("a running container is connected", TIMEOUT, || {
        cluster.docker(3, &["network", "connect", "tiny", "later"])?.ok().map(drop)
    })?;
    let later = cluster.docker(3, &["exec", "later", "ip", "-o", "-4", "address"])?.ok()?;
    ensure!(later.contains(only), "{later}");
    cluster.docker(3, &["network", "disconnect", "tiny", "later"])?.ok()?;
    cluster.until("the address is free", TIMEOUT, || {
        cluster.docker(3, &["start", "idle"])?.ok().map(drop)
    })?;
    cluster.docker(3, &["rm", "--force", "idle", "later"])?.ok()?;
    Ok(())
}

/// After agents and a dockerd were killed, the names of running and restarted containers resolve to
/// their current addresses.
pub(super) fn containers_are_still_attached(cluster: &Cluster) -> Result<()> {
    cluster.docker(2, &["restart", "--time", "0", "on-worker"])?.ok()?;
    let manager = container_endpoint(cluster, 1, "on-manager")?;
    cluster.until("the container is found after its restart", TIMEOUT, || {
        let worker = container_endpoint(cluster, 2, "on-worker")?;
        let found = look_up_address(cluster, &manager, "on-worker")?;
        ensure!(worker.addresses == [found], "{worker:?} is not at {found}");
        http_get(cluster, &manager, found, "/").map(drop)
    })?;
    // A new name takes effect when the container reconnects.
    cluster.docker(2, &["rename", "on-worker", "renamed"])?.ok()?;
    cluster.docker(2, &["network", "disconnect", "open", "renamed"])?.ok()?;
    cluster.docker(2, &["network", "connect", "open", "renamed"])?.ok()?;
    cluster.until("the container is found by its new name", TIMEOUT, || {
        ensure!(
            container_endpoint(cluster, 2, "renamed")?.addresses
                == [look_up_address(cluster, &manager, "renamed")?],
            "not yet"
        );
        Ok(())
    })?;
    cluster.docker(2, &["rm", "--force", "renamed"])?.ok()?;
    cluster.until("the name is gone with the container", TIMEOUT, || {
        let is_gone = |name: &str| look_up_address(cluster, &manager, name).is_err();
        ensure!(is_gone("on-worker") && is_gone("renamed"), "the name still resolves");
        Ok(())
    })?;
    cluster.docker(1, &["rm", "--force", "on-manager"])?.ok()?;
    swarm_tests::remove_service(cluster, 1, "served")?;
    for network in ["open", "tiny"] {
        cluster.until("the network can be removed", TIMEOUT, || {
            cluster.docker(1, &["network", "rm", network])?.ok().map(drop)
        })?;
    }
    Ok(())
}

/// The container keeps running without the cluster network, which is removed from the host.
pub(super) fn leaving_disconnects_containers(cluster: &Cluster) -> Result<()> {
    cluster
        .docker(1, &["network", "create", "--driver", "overlay", "--attachable", "last"])?
        .ok()?;
    run(cluster, 3, "stays", &["--network", "last"])?;
    cluster.swarm(3, &["leave"])?.ok()?;
    cluster.until("the engine has nothing of the cluster", TIMEOUT, || {
        let host = cluster.host(3);
        let engine_networks = host
            .docker(&["network", "ls", "--quiet", "--filter", "label=com.docker.swarm.network"])?
            .lines()?;
        let namespaces = host.sh("ls /run/netns")?.lines()?;
        ensure!(
            engine_networks.is_empty() && namespaces.is_empty(),
            "{engine_networks:?} {namespaces:?}"
        );
        Ok(())
    })?;
    let running =
        cluster.host(3).docker(&["inspect", "--format", "{{.State.Running}}", "stays"])?.ok()?;
    ensure!(running == "true", "{running}");
    Ok(())
}

fn run(cluster: &Cluster, host: u8, name: &str, options: &[&str]) -> Result<()> {
    let arguments: Vec<_> = ["run", "--detach", "--name", name]
        .into_iter()
        .chain(options.iter().copied())
        .chain([WEB_1])
        .collect();
    cluster.docker(host, &arguments)?.ok().map(drop)
}

fn container_endpoint(cluster: &Cluster, host: u8, name: &str) -> Result<Endpoint> {
    let shown = cluster.api(host, &Request::get(&format!("/containers/{name}/json")))?.json()?;
    let networks = shown["NetworkSettings"]["Networks"].as_object().context("networks")?;
    let addresses = networks
        .values()
        .filter_map(|network| network["IPAddress"].as_str()?.parse().ok())
        .collect();
    Ok(Endpoint {
        host,
        container: text_at(&shown, "/Id").context("an id")?,
        addresses,
        ipv6: vec![],
    })
}

fn look_up(cluster: &Cluster, from: &Endpoint, name: &str) -> Result<String> {
    cluster.host(from.host).docker(&["exec", &from.container, "nslookup", name])?.ok()
}

/// Resolves a name. The DNS server's own address comes first in the output and is skipped.
fn look_up_address(cluster: &Cluster, from: &Endpoint, name: &str) -> Result<Ipv4Addr> {
    let response = look_up(cluster, from, name)?;
    let (_, found) = response.split_once(name).with_context(|| response.clone())?;
    found.split_whitespace().find_map(|word| word.parse().ok()).with_context(|| response.clone())
}

fn http_get(cluster: &Cluster, from: &Endpoint, address: Ipv4Addr, path: &str) -> Result<String> {
    super::http_get(cluster, from, address.into(), path)
}
