//! Stops and starts agents, the manager and dockerds in random order, and cuts a host's power.
//! Afterwards every network must match the desired state, with no stale entries.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use swarm_testkit::{Cluster, Host, Request, WEB_1};
use swarm_tests::scenario::{CheckOrder, Scenario};
use swarm_tests::{
    LONG_TIMEOUT,
    chaos::SeededRng,
    create_service,
    services::{TaskContainer, inspect, node_id_of},
    text_at,
};

/// Port of the web image, and the one by which it is published.
const PORT: u16 = 8080;
const PUBLISHED_PORT: u16 = 18_081;
const HOSTS: [u8; 2] = [1, 2];
const ROUNDS: usize = 2;
/// The default seed. Its order once left the links of a killed dockerd behind.
const SEED: u64 = 9424;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Daemon {
    Agent(u8),
    Dockerd(u8),
    /// The manager of the first host. Its agent restarts it.
    Manager,
}

const DAEMONS: [Daemon; 5] =
    [Daemon::Agent(1), Daemon::Dockerd(1), Daemon::Manager, Daemon::Agent(2), Daemon::Dockerd(2)];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "restarts",
        CheckOrder::Independent,
        set_up,
        &[
            ("daemons stop and start in any order", any_order),
            ("a host loses its power", power_is_lost),
        ],
    )]
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::formed(1, 1)?;
    // The subnet fits two running and two stopping tasks of each service, so that leaked addresses
    // soon exhaust it.
    let small = json!({"Name": "small", "Driver": "overlay", "IPAM": {"Config": [{"Subnet": "10.77.0.0/28"}]}});
    let sealed = json!({"Name": "sealed", "Driver": "overlay", "Options": {"encrypted": ""}});
    for network in [small, sealed] {
        let response = cluster.api(1, &Request::post("/networks/create", &network))?;
        ensure!(response.status == 201, "{response}");
    }
    create_service(&cluster, 1, &global_spec("web", &["small"], &[PUBLISHED_PORT]))?;
    create_service(&cluster, 1, &global_spec("safe", &["small", "sealed"], &[]))?;
    wait_until_converged(&cluster)?;
    Ok(cluster)
}

fn global_spec(name: &str, networks: &[&str], published: &[u16]) -> Value {
    let networks: Vec<_> = networks.iter().map(|name| json!({"Target": name})).collect();
    let port = |published: &u16| json!({"Protocol": "tcp", "TargetPort": PORT, "PublishedPort": published, "PublishMode": "ingress"});
    json!({
        "Name": name,
        "TaskTemplate": {
            "ContainerSpec": {"Image": WEB_1, "StopGracePeriod": 1_000_000_000_u64},
            "Networks": networks,
            "RestartPolicy": {"Condition": "any", "Delay": 0},
        },
        "Mode": {"Global": {}},
        "EndpointSpec": {"Ports": published.iter().map(port).collect::<Vec<_>>()},
    })
}

fn any_order(cluster: &Cluster) -> Result<()> {
    let seed = std::env::var("SEED").map_or(Ok(SEED), |seed| seed.parse()).context("SEED")?;
    println!("SEED={seed}");
    let mut rng = SeededRng::new(seed);
    for round in 1..=ROUNDS {
        let mut stopping = shuffled(&mut rng, &DAEMONS);
        stopping.truncate(2 + usize::try_from(rng.below(4))?);
        let starting = shuffled(&mut rng, &stopping);
        println!("round {round}: end {stopping:?}, start {starting:?}");
        let kept = if stopping.iter().any(|daemon| matches!(daemon, Daemon::Dockerd(_))) {
            Vec::new()
        } else {
            running_containers(cluster)?
        };
        for daemon in &stopping {
            stop(cluster, *daemon, rng.below(2) == 0)
                .with_context(|| format!("the end of {daemon:?}"))?;
        }
        // Traffic must flow without the daemons.
        reach_each_other(cluster, &kept).context("while daemons are down")?;
        for daemon in &starting {
            start(cluster, *daemon).with_context(|| format!("the start of {daemon:?}"))?;
        }
        wait_until_converged(cluster).with_context(|| {
            format!("SEED={seed}, round {round}: ended {stopping:?}, started {starting:?}")
        })?;
    }
    Ok(())
}

fn power_is_lost(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(2);
    host.power_off()?;
    host.power_on_without_dockerd()?;
    // The agent starts first, as under systemd, because dockerd may call its network driver.
    cluster.agent(2).start_again()?;
    start(cluster, Daemon::Dockerd(2))?;
    wait_until_converged(cluster)
}

fn shuffled(rng: &mut SeededRng, daemons: &[Daemon]) -> Vec<Daemon> {
    let mut left = daemons.to_vec();
    let mut shuffled = Vec::new();
    while !left.is_empty() {
        let index = usize::try_from(rng.below(left.len() as u64)).expect("a small number");
        shuffled.push(left.swap_remove(index));
    }
    shuffled
}

fn stop(cluster: &Cluster, daemon: Daemon, graceful: bool) -> Result<()> {
    match (daemon, graceful) {
        (Daemon::Agent(number), true) => cluster.agent(number).stop(),
        (Daemon::Agent(number), false) => cluster.agent(number).kill(),
        (Daemon::Dockerd(number), true) => cluster.host(number).stop_dockerd(),
        (Daemon::Dockerd(number), false) => cluster.host(number).kill_dockerd(),
        // The manager may have exited already.
        (Daemon::Manager, _) => cluster.agent(1).manager().map_or(Ok(()), |manager| manager.kill()),
    }
}

fn start(cluster: &Cluster, daemon: Daemon) -> Result<()> {
    match daemon {
        Daemon::Agent(number) => cluster.agent(number).start_again(),
        Daemon::Dockerd(number) => {
            let host = cluster.host(number);
            // dockerd logs this before each retry while a driver is missing. The retries take 15
            // seconds in total.
            let is_pause =
                |line: &&str| line.contains(" plugin: ") && line.contains(", retrying in ");
            let pauses = || {
                fs::read_to_string(host.docker_log())
                    .map(|log| log.lines().filter(is_pause).count())
            };
            let before = pauses()?;
            host.start_dockerd()?;
            ensure!(pauses()? == before, "dockerd waited for the driver when it started");
            Ok(())
        }
        Daemon::Manager => Ok(()),
    }
}

/// The containers of all tasks.
fn running_containers(cluster: &Cluster) -> Result<Vec<TaskContainer>> {
    let mut containers = Vec::new();
    for service in ["web", "safe"] {
        for task in cluster.running_tasks(service)? {
            containers.push(inspect(cluster, &task)?);
        }
    }
    Ok(containers)
}

/// The networks of a task, by id, and its address on each.
fn addresses(task: &Value) -> BTreeMap<String, String> {
    let attached = task["NetworksAttachments"].as_array().into_iter().flatten();
    let pair = |a: &Value| {
        Some((
            text_at(a, "/Network/ID")?,
            a["Addresses"][0].as_str()?.split('/').next()?.to_owned(),
        ))
    };
    attached.filter_map(pair).collect()
}

/// Checks that each task reaches every other task on each network that they share, except the
/// ingress network.
fn reach_each_other(cluster: &Cluster, containers: &[TaskContainer]) -> Result<()> {
    for (from, to) in containers.iter().flat_map(|from| containers.iter().map(move |to| (from, to)))
    {
        let own = addresses(&from.task);
        let attachments = from.task["NetworksAttachments"].as_array().into_iter().flatten();
        let ingress = attachments
            .filter(|a| a["Network"]["Spec"]["Ingress"] == true)
            .find_map(|a| text_at(a, "/Network/ID"));
        let is_shared =
            |network: &String| own.contains_key(network) && ingress.as_ref() != Some(network);
        for (network, address) in
            addresses(&to.task).iter().filter(|(network, _)| is_shared(network))
        {
            let script = format!("printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 3 {address} {PORT}");
            let response = from.exec(cluster, &["sh", "-c", &script])?;
            ensure!(
                response.contains(" 200 "),
                "from {own:?} to {address} on {network}: {response:?}"
            );
        }
    }
    Ok(())
}

/// Waits until all tasks run and reach each other, and every host has exactly the desired network
/// state.
fn wait_until_converged(cluster: &Cluster) -> Result<()> {
    cluster.wait_ready(1, 1)?;
    for service in ["web", "safe"] {
        cluster.wait_running(service, 2, LONG_TIMEOUT)?;
    }
    cluster.until("the desired state of every network", LONG_TIMEOUT, || {
        let containers = running_containers(cluster)?;
        ensure!(containers.len() == 4, "{} tasks run", containers.len());
        reach_each_other(cluster, &containers)?;
        for number in HOSTS {
            expect_exact_network_state(cluster, number, &containers)
                .with_context(|| format!("host {number}"))?;
            let response = cluster
                .testbed()
                .http_get_from_outside((cluster.host(number).ip(), PUBLISHED_PORT), "/")?;
            ensure!(response.status == 200, "the published port on host {number}: {response}");
        }
        Ok(())
    })
}

/// Compares what a host has with what its tasks need: namespaces, links, routes, the engine's
/// networks and their containers.
fn expect_exact_network_state(
    cluster: &Cluster,
    number: u8,
    containers: &[TaskContainer],
) -> Result<()> {
    let host = cluster.host(number);
    let ingress = text_at(&cluster.query(&Request::get("/networks/ingress"))?, "/Id")
        .context("the mesh's network")?;
    // The local and the remote task addresses of each network.
    let mut desired: BTreeMap<String, [BTreeSet<String>; 2]> =
        BTreeMap::from([(ingress, Default::default())]);
    for container in containers {
        for (network, address) in addresses(&container.task) {
            desired.entry(network).or_default()[usize::from(container.host != number)]
                .insert(address);
        }
    }
    let namespaces: BTreeSet<String> = host.sh("ls /run/netns")?.lines()?.into_iter().collect();
    let prefix = namespaces
        .first()
        .and_then(|name| name.split('-').next())
        .context("no namespace")?
        .to_owned();
    let mut expected: BTreeSet<String> =
        desired.keys().map(|id| format!("{prefix}-{}", &id[..12])).collect();
    expected.insert(format!("{prefix}-tunnel"));
    ensure!(namespaces == expected, "namespaces {namespaces:?}, not {expected:?}");
    for (network, [here, elsewhere]) in &desired {
        let routes = host.sh(&format!("ip -n {prefix}-{} -4 route", &network[..12]))?.lines()?;
        let to = |kind: &str| -> BTreeSet<String> {
            // Routes to 169.254.0.0/16 belong to the routing mesh.
            let lines = routes.iter().filter(|line| {
                line.contains(kind) && !line.starts_with("default") && !line.starts_with("169.254.")
            });
            lines.filter_map(|line| line.split(' ').next().map(str::to_owned)).collect()
        };
        let links = to(" dev t");
        let remote_routes = to(" dev vx0");
        ensure!(
            links == *here && remote_routes == *elsewhere,
            "network {network} leads to {links:?} here, not {here:?}, and {remote_routes:?}, not {elsewhere:?}"
        );
    }
    let links = host.sh("ip -o link | cut -d: -f2 | grep '^ *sw' || true")?.lines()?;
    ensure!(
        links.len() == 2 && links.iter().all(|link| link.contains("up@") || link.ends_with("in")),
        "links of the host: {links:?}"
    );
    expect_engine_networks(cluster, host, &desired, containers)
}

/// Checks that the engine has one network for each cluster network with a local task, and that it
/// contains only those tasks.
fn expect_engine_networks(
    cluster: &Cluster,
    host: &Host,
    desired: &BTreeMap<String, [BTreeSet<String>; 2]>,
    containers: &[TaskContainer],
) -> Result<()> {
    let mut found = BTreeMap::new();
    for id in host
        .docker(&[
            "network",
            "ls",
            "--quiet",
            "--no-trunc",
            "--filter",
            "label=com.docker.swarm.network",
        ])?
        .lines()?
    {
        let shown = host.docker_api(&Request::get(&format!("/networks/{id}")))?.json()?;
        let network =
            text_at(&shown, "/Options/swarm.network").with_context(|| shown.to_string())?;
        let inside: BTreeSet<String> = shown["Containers"]
            .as_object()
            .into_iter()
            .flatten()
            .map(|(id, _)| id.clone())
            .collect();
        ensure!(
            found.insert(network.clone(), inside).is_none(),
            "the engine has network {network} twice"
        );
    }
    let here = |network: &String| {
        let on_it = containers.iter().filter(|container| {
            container.host == host.number() && addresses(&container.task).contains_key(network)
        });
        on_it.map(TaskContainer::id).collect::<Result<BTreeSet<_>>>()
    };
    for (network, inside) in &found {
        ensure!(
            *inside == here(network)?,
            "containers of the engine's network {network}: {inside:?}, not {:?}",
            here(network)?
        );
    }
    let needed: Vec<_> = desired
        .iter()
        .filter(|(_, [here, _])| !here.is_empty())
        .map(|(network, _)| network)
        .collect();
    ensure!(
        found.keys().eq(needed.iter().copied()),
        "the engine's networks {found:?}, not {needed:?}"
    );
    let node = node_id_of(cluster, host.number())?;
    let running = host
        .docker(&["ps", "--quiet", "--filter", &format!("label=com.docker.swarm.node.id={node}")])?
        .lines()?;
    let tasks = containers.iter().filter(|container| container.host == host.number()).count();
    ensure!(running.len() == tasks, "{} containers run, not {tasks}", running.len());
    Ok(())
}
