//! Stops and starts agents, the manager and dockerds in random order, and cuts a host's power. Afterwards every network must match the
//! desired state, with no stale entries.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use swarm_testkit::{Cluster, Host, Request, WEB_1};
use swarm_tests::scenario::{Order, Scenario};
use swarm_tests::{
    LATER,
    chaos::Dice,
    create_service,
    services::{Live, inspect, node_of},
    text_at,
};

/// Port of the web image, and the one by which it is published.
const PORT: u16 = 8080;
const PUBLISHED: u16 = 18_081;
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

const DAEMONS: [Daemon; 5] = [Daemon::Agent(1), Daemon::Dockerd(1), Daemon::Manager, Daemon::Agent(2), Daemon::Dockerd(2)];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "restarts",
        Order::Independent,
        set_up,
        &[("daemons end and start in any order", any_order), ("a host loses its power", power_is_lost)],
    )]
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::formed(1, 1)?;
    // The subnet fits two running and two stopping tasks of each service, so that leaked addresses soon exhaust it.
    let small = json!({"Name": "small", "Driver": "overlay", "IPAM": {"Config": [{"Subnet": "10.77.0.0/28"}]}});
    let sealed = json!({"Name": "sealed", "Driver": "overlay", "Options": {"encrypted": ""}});
    for network in [small, sealed] {
        let answer = cluster.api(1, &Request::post("/networks/create", &network))?;
        ensure!(answer.status == 201, "{answer}");
    }
    create_service(&cluster, 1, &everywhere("web", &["small"], &[PUBLISHED]))?;
    create_service(&cluster, 1, &everywhere("safe", &["small", "sealed"], &[]))?;
    settled(&cluster)?;
    Ok(cluster)
}

fn everywhere(name: &str, networks: &[&str], published: &[u16]) -> Value {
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
    let mut dice = Dice::new(seed);
    for round in 1..=ROUNDS {
        let mut ending = shuffled(&mut dice, &DAEMONS);
        ending.truncate(2 + usize::try_from(dice.below(4))?);
        let starting = shuffled(&mut dice, &ending);
        println!("round {round}: end {ending:?}, start {starting:?}");
        let kept = if ending.iter().any(|daemon| matches!(daemon, Daemon::Dockerd(_))) { Vec::new() } else { lives(cluster)? };
        for daemon in &ending {
            end(cluster, *daemon, dice.below(2) == 0).with_context(|| format!("the end of {daemon:?}"))?;
        }
        // Traffic must flow without the daemons.
        reach_each_other(cluster, &kept).context("while daemons are away")?;
        for daemon in &starting {
            start(cluster, *daemon).with_context(|| format!("the start of {daemon:?}"))?;
        }
        settled(cluster).with_context(|| format!("SEED={seed}, round {round}: ended {ending:?}, started {starting:?}"))?;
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
    settled(cluster)
}

fn shuffled(dice: &mut Dice, daemons: &[Daemon]) -> Vec<Daemon> {
    let mut left = daemons.to_vec();
    let mut shuffled = Vec::new();
    while !left.is_empty() {
        let place = usize::try_from(dice.below(left.len() as u64)).expect("a small number");
        shuffled.push(left.swap_remove(place));
    }
    shuffled
}

fn end(cluster: &Cluster, daemon: Daemon, in_order: bool) -> Result<()> {
    match (daemon, in_order) {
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
            // dockerd logs this before each retry while a driver is missing. The retries take 15 seconds in total.
            let pauses = || Ok::<_, anyhow::Error>(fs::read_to_string(host.docker_log())?.matches(" plugin: ").count());
            let before = pauses()?;
            host.start_dockerd()?;
            ensure!(pauses()? == before, "dockerd waited for the driver when it started");
            Ok(())
        }
        Daemon::Manager => Ok(()),
    }
}

/// The containers of all tasks.
fn lives(cluster: &Cluster) -> Result<Vec<Live>> {
    let mut lives = Vec::new();
    for service in ["web", "safe"] {
        for task in cluster.running_tasks(service)? {
            lives.push(inspect(cluster, &task)?);
        }
    }
    Ok(lives)
}

/// The networks of a task, by id, and its address on each.
fn addresses(task: &Value) -> BTreeMap<String, String> {
    let attached = task["NetworksAttachments"].as_array().into_iter().flatten();
    let pair = |a: &Value| Some((text_at(a, "/Network/ID")?, a["Addresses"][0].as_str()?.split('/').next()?.to_owned()));
    attached.filter_map(pair).collect()
}

/// Checks that each task reaches every other task on each network that they share.
fn reach_each_other(cluster: &Cluster, lives: &[Live]) -> Result<()> {
    for (from, to) in lives.iter().flat_map(|from| lives.iter().map(move |to| (from, to))) {
        let own = addresses(&from.task);
        for (network, address) in addresses(&to.task).iter().filter(|(network, _)| own.contains_key(*network)) {
            let script = format!("printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 3 {address} {PORT}");
            let answer = from.exec(cluster, &["sh", "-c", &script])?;
            ensure!(answer.contains(" 200 "), "from {own:?} to {address} on {network}: {answer:?}");
        }
    }
    Ok(())
}

/// Waits until all tasks run and reach each other, and every host has exactly the desired network state.
fn settled(cluster: &Cluster) -> Result<()> {
    cluster.wait_ready(1, 1)?;
    for service in ["web", "safe"] {
        cluster.wait_running(service, 2, LATER)?;
    }
    cluster.until("every network as it should be", LATER, || {
        let lives = lives(cluster)?;
        ensure!(lives.len() == 4, "{} tasks run", lives.len());
        reach_each_other(cluster, &lives)?;
        for number in HOSTS {
            is_exact(cluster, number, &lives).with_context(|| format!("host {number}"))?;
            let answer = cluster.bed().http_get_from_outside((cluster.host(number).ip(), PUBLISHED), "/")?;
            ensure!(answer.status == 200, "the published port on host {number}: {answer}");
        }
        Ok(())
    })
}

/// Compares what a host has with what its tasks need: namespaces, links, routes, the engine's networks and their containers.
fn is_exact(cluster: &Cluster, number: u8, lives: &[Live]) -> Result<()> {
    let host = cluster.host(number);
    let ingress = text_at(&cluster.ask(&Request::get("/networks/ingress"))?, "/Id").context("the mesh's network")?;
    // The local and the remote task addresses of each network.
    let mut wanted: BTreeMap<String, [BTreeSet<String>; 2]> = BTreeMap::from([(ingress, Default::default())]);
    for live in lives {
        for (network, address) in addresses(&live.task) {
            wanted.entry(network).or_default()[usize::from(live.host != number)].insert(address);
        }
    }
    let namespaces: BTreeSet<String> = host.sh("ls /run/netns")?.lines()?.into_iter().collect();
    let prefix = namespaces.first().and_then(|name| name.split('-').next()).context("no namespace")?.to_owned();
    let mut expected: BTreeSet<String> = wanted.keys().map(|id| format!("{prefix}-{}", &id[..12])).collect();
    expected.insert(format!("{prefix}-tunnel"));
    ensure!(namespaces == expected, "namespaces {namespaces:?}, not {expected:?}");
    for (network, [here, elsewhere]) in &wanted {
        let routes = host.sh(&format!("ip -n {prefix}-{} -4 route", &network[..12]))?.lines()?;
        let to = |kind: &str| -> BTreeSet<String> {
            // Routes to 169.254.0.0/16 belong to the routing mesh.
            let lines = routes.iter().filter(|line| line.contains(kind) && !line.starts_with("default") && !line.starts_with("169.254."));
            lines.filter_map(|line| line.split(' ').next().map(str::to_owned)).collect()
        };
        let (links, ways) = (to(" dev t"), to(" dev vx0"));
        ensure!(
            links == *here && ways == *elsewhere,
            "network {network} leads to {links:?} here, not {here:?}, and {ways:?}, not {elsewhere:?}"
        );
    }
    let links = host.sh("ip -o link | cut -d: -f2 | grep '^ *sw' || true")?.lines()?;
    ensure!(links.len() == 2 && links.iter().all(|link| link.contains("up@") || link.ends_with("in")), "links of the host: {links:?}");
    engines_networks(cluster, host, &wanted, lives)
}

/// Checks that the engine has one network for each cluster network with a local task, and that it contains only those tasks.
fn engines_networks(cluster: &Cluster, host: &Host, wanted: &BTreeMap<String, [BTreeSet<String>; 2]>, lives: &[Live]) -> Result<()> {
    let mut found = BTreeMap::new();
    for id in host.docker(&["network", "ls", "--quiet", "--no-trunc", "--filter", "label=com.docker.swarm.network"])?.lines()? {
        let shown = host.docker_api(&Request::get(&format!("/networks/{id}")))?.json()?;
        let network = text_at(&shown, "/Options/swarm.network").with_context(|| shown.to_string())?;
        let inside: BTreeSet<String> = shown["Containers"].as_object().into_iter().flatten().map(|(id, _)| id.clone()).collect();
        ensure!(found.insert(network.clone(), inside).is_none(), "the engine has network {network} twice");
    }
    let here = |network: &String| {
        let on_it = lives.iter().filter(|live| live.host == host.number() && addresses(&live.task).contains_key(network));
        on_it.map(Live::id).collect::<Result<BTreeSet<_>>>()
    };
    for (network, inside) in &found {
        ensure!(*inside == here(network)?, "containers of the engine's network {network}: {inside:?}, not {:?}", here(network)?);
    }
    let needed: Vec<_> = wanted.iter().filter(|(_, [here, _])| !here.is_empty()).map(|(network, _)| network).collect();
    ensure!(found.keys().eq(needed.iter().copied()), "the engine's networks {found:?}, not {needed:?}");
    let node = node_of(cluster, host.number())?;
    let running = host.docker(&["ps", "--quiet", "--filter", &format!("label=com.docker.swarm.node.id={node}")])?.lines()?;
    let tasks = lives.iter().filter(|live| live.host == host.number()).count();
    ensure!(running.len() == tasks, "{} containers run, not {tasks}", running.len());
    Ok(())
}
