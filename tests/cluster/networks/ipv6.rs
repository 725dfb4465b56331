//! Tests dual-stack tasks, DNS, VIPs and published ports on two hosts that advertise only IPv6
//! addresses.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use swarm_testkit::{BUSYBOX, Cluster, Request, Role, WEB_1};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::{
    LONG_TIMEOUT, TIMEOUT, create_service,
    networks::{Endpoint, get_from, normalize_address, task_endpoints},
    services::{create, remove, swarm_stdout},
    text_at,
};

/// Port of the web image.
const PORT: u16 = 8080;
/// The port that the routing mesh publishes.
const PUBLISHED_PORT: u16 = 18_080;

const CHECKS: &[Check<Cluster>] = &[
    ("networks are shown with both kinds of subnets, IPv4 first", networks_are_shown),
    ("tasks of two subnets reach each other over IPv4 and IPv6", tasks_reach_each_other),
    ("doctor probes the paths over IPv6", |cluster| {
        crate::operations::doctor::expect_findings(cluster, 1, 0, &["connected peers (1)"])
            .map(drop)
    }),
    ("forward and reverse DNS work", names_resolve),
    ("a VIP balances load, and backends see the client", a_vip_balances_load),
    ("tasks of another network are not reached", networks_are_isolated),
    (
        "tasks without a published port reach the outside, and not each other",
        tasks_reach_the_outside,
    ),
    ("an encrypted network carries IPv4 and IPv6", encrypted_tasks_reach_each_other),
    ("a standalone container has IPv6", containers_attach),
    (
        "a published port preserves the client address on every node",
        the_mesh_preserves_client_addresses,
    ),
    ("traffic flows while agents are down, and afterwards", traffic_survives_agent_restarts),
    ("the ingress network is replaced with and without IPv6", the_ingress_network_changes),
    ("a leave removes the bridges", a_leave_removes_the_bridges),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("ipv6", CheckOrder::Sequence, set_up, CHECKS)]
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::up(2)?;
    cluster.testbed().add_ipv6()?;
    for host in cluster.testbed().hosts() {
        host.sh(&format!("ip -6 route add default via {}", cluster.testbed().outside_ipv6()))?
            .ok()?;
    }
    let address = |number: u8| cluster.host(number).ipv6().to_string();
    cluster.swarm(1, &["init", "--advertise-addr", &address(1)])?.ok()?;
    let (_, token) = cluster.join_token(Role::Worker)?;
    let manager = format!("[{}]:2377", address(1));
    cluster
        .swarm(2, &["join", "--token", &token, "--advertise-addr", &address(2), &manager])?
        .ok()?;
    cluster.wait_ready(1, 1)?;
    // The first subnet has five addresses: one VIP and four for tasks.
    swarm_stdout(
        &cluster,
        "network create -d overlay --ipv6 --attachable --subnet 10.99.1.0/29 --subnet 10.99.2.0/24 both",
    )?;
    let other = [
        "network",
        "create",
        "-d",
        "overlay",
        "--ipv6",
        "--subnet",
        "fd00:99::/64",
        "--opt",
        "encrypted",
        "other",
    ];
    cluster.docker(1, &other)?.ok()?;
    create_service(&cluster, 1, &spec("web", 6, "both", None))?;
    create_service(&cluster, 1, &spec("lone", 1, "other", None))?;
    create_service(&cluster, 1, &spec("mesh", 2, "other", Some(PUBLISHED_PORT)))?;
    for (service, count) in [("web", 6), ("lone", 1), ("mesh", 2)] {
        cluster.wait_running(service, count, LONG_TIMEOUT)?;
    }
    Ok(cluster)
}

fn spec(name: &str, replicas: u64, network: &str, published: Option<u16>) -> Value {
    let port = |published: u16| json!({"Protocol": "tcp", "TargetPort": PORT, "PublishedPort": published, "PublishMode": "ingress"});
    json!({
        "Name": name,
        "TaskTemplate": {"ContainerSpec": {"Image": WEB_1, "StopGracePeriod": 1_000_000_000_u64}, "Networks": [{"Target": network}]},
        "Mode": {"Replicated": {"Replicas": replicas}},
        "EndpointSpec": {"Ports": published.into_iter().map(port).collect::<Vec<_>>()},
    })
}

fn networks_are_shown(cluster: &Cluster) -> Result<()> {
    let both = cluster.query(&Request::get("/networks/both"))?;
    let subnets: Vec<_> = (0..3)
        .filter_map(|index| text_at(&both, &format!("/IPAM/Config/{index}/Subnet")))
        .collect();
    ensure!(
        both["EnableIPv6"] == true && subnets[..2] == ["10.99.1.0/29", "10.99.2.0/24"],
        "{both}"
    );
    ensure!(subnets[2].starts_with("fd") && subnets[2].ends_with("::/64"), "{both}");
    let vips = cluster.query(&Request::get("/services/web"))?["Endpoint"]["VirtualIPs"].clone();
    let shown: Vec<_> =
        vips.as_array().into_iter().flatten().filter_map(|vip| vip["Addr"].as_str()).collect();
    ensure!(shown.len() == 2 && shown[0].ends_with("/29") && shown[1].ends_with("/64"), "{vips}");
    Ok(())
}

/// Checks that `from` reaches `to` over IPv4 and IPv6, and that `to` sees the client's address.
fn expect_reachable(cluster: &Cluster, from: &Endpoint, to: &Endpoint) -> Result<()> {
    let by = |address: IpAddr| {
        get_from(cluster, from, address, PORT, "/cgi-bin/client")
            .with_context(|| format!("from {from:?} to {to:?}"))
    };
    let v4 = by(to.addresses[0].into())?;
    let v6 = by(to.ipv6[0].into())?;
    ensure!(
        v4 == from.addresses[0].to_string() && v6 == from.ipv6[0].to_string(),
        "{to:?} saw {v4} and {v6}, not {from:?}"
    );
    Ok(())
}

fn tasks_reach_each_other(cluster: &Cluster) -> Result<()> {
    let web = task_endpoints(cluster, "web")?;
    let subnets: BTreeSet<_> =
        web.iter().map(|endpoint| endpoint.addresses[0].octets()[2]).collect();
    let hosts: BTreeSet<_> = web.iter().map(|endpoint| endpoint.host).collect();
    ensure!(subnets == BTreeSet::from([1, 2]) && hosts.len() == 2, "{web:?}");
    // The requests form a ring, so that each task is a client and a server.
    web.iter()
        .zip(web.iter().cycle().skip(1))
        .try_for_each(|(from, to)| expect_reachable(cluster, from, to))?;
    let far = |endpoint: &&Endpoint| endpoint.host != web[0].host;
    let other = web.iter().find(far).context("a task on the other host")?;
    expect_reachable(cluster, &web[0], other)?;
    expect_reachable(cluster, other, &web[0])
}

fn tasks_reach_the_outside(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name bare --constraint node.hostname==h2 {WEB_1}"))?;
    cluster.wait_running("bare", 1, TIMEOUT)?;
    let sh = |task: &Endpoint, script: &str| {
        cluster.host(task.host).docker(&["exec", &task.container, "sh", "-c", script])?.ok()
    };
    let mut tasks = task_endpoints(cluster, "bare")?;
    tasks.extend(task_endpoints(cluster, "web")?.into_iter().filter(|task| task.host == 2).take(2));
    for task in &tasks {
        cluster.until("a reply from outside", TIMEOUT, || {
            sh(task, &format!("ping -c 1 {}", cluster.testbed().outside_ipv6()))
        })?;
    }
    let on_bridge: Ipv6Addr = sh(&tasks[2], "ip -6 address | grep -o 'fdfe:[^/]*'")?.parse()?;
    cluster.host(2).http_get((on_bridge, PORT), "/")?.ok()?;
    for task in &tasks[..2] {
        sh(task, &format!("! ping -c 1 -W 1 {on_bridge}"))?;
    }
    remove(cluster, &["bare"])
}

fn a_leave_removes_the_bridges(cluster: &Cluster) -> Result<()> {
    cluster.swarm(2, &["leave"])?.ok()?;
    cluster
        .until("a host without the bridges", TIMEOUT, || {
            cluster.host(2).sh("! ip -6 route | grep fdfe:")?.ok()
        })
        .map(drop)
}

/// Returns the IPv6 VIP of a service.
fn service_vip(cluster: &Cluster, service: &str) -> Result<Ipv6Addr> {
    let shown = cluster.query(&Request::get(&format!("/services/{service}")))?;
    let address = text_at(&shown, "/Endpoint/VirtualIPs/1/Addr")
        .with_context(|| format!("no second VIP: {shown}"))?;
    Ok(address.split('/').next().unwrap_or_default().parse()?)
}

fn names_resolve(cluster: &Cluster) -> Result<()> {
    let web = task_endpoints(cluster, "web")?;
    let look_up = |name: &str| {
        cluster.host(web[0].host).docker(&["exec", &web[0].container, "nslookup", name])?.ok()
    };
    let vip = service_vip(cluster, "web")?.to_string();
    let service = look_up("web")?;
    ensure!(service.contains(&vip) && service.contains("10.99.1."), "{service}");
    let tasks = look_up("tasks.web")?;
    for endpoint in &web {
        ensure!(
            tasks.contains(&endpoint.ipv6[0].to_string())
                && tasks.contains(&endpoint.addresses[0].to_string()),
            "{tasks}"
        );
    }
    let back = look_up(&web[1].ipv6[0].to_string())?;
    ensure!(back.contains("web."), "{back}");
    Ok(())
}

fn a_vip_balances_load(cluster: &Cluster) -> Result<()> {
    let vip = service_vip(cluster, "web")?;
    let web = task_endpoints(cluster, "web")?;
    cluster.until("responses from all six tasks", TIMEOUT, || {
        let names = (0..12)
            .map(|_| get_from(cluster, &web[0], vip.into(), PORT, "/"))
            .collect::<Result<BTreeSet<_>>>()?;
        ensure!(names.len() == 6, "{names:?}");
        Ok(())
    })
}

fn networks_are_isolated(cluster: &Cluster) -> Result<()> {
    let lone = task_endpoints(cluster, "lone")?.pop().context("a task")?;
    for endpoint in &task_endpoints(cluster, "web")?[..2] {
        let response = get_from(cluster, &lone, endpoint.ipv6[0].into(), PORT, "/");
        ensure!(response.is_err(), "a task of another network got {response:?} of {endpoint:?}");
    }
    Ok(())
}

fn encrypted_tasks_reach_each_other(cluster: &Cluster) -> Result<()> {
    // These tasks are also on the ingress network, whose addresses come last.
    let [one, two]: [Endpoint; 2] =
        task_endpoints(cluster, "mesh")?.try_into().ok().context("two tasks")?;
    ensure!(one.host != two.host, "{one:?} {two:?}");
    cluster.until("the tunnel is open", TIMEOUT, || expect_reachable(cluster, &one, &two))
}

fn containers_attach(cluster: &Cluster) -> Result<()> {
    let far = task_endpoints(cluster, "web")?
        .into_iter()
        .find(|endpoint| endpoint.host == 2)
        .context("a task on host 2")?;
    // The address must work as soon as the container starts.
    let request = [
        "run",
        "--rm",
        "--network",
        "both",
        BUSYBOX,
        "ping",
        "-c",
        "1",
        "-w",
        "5",
        &far.ipv6[0].to_string(),
    ];
    cluster.docker(1, &request)?.ok().map(drop)
}

fn the_mesh_preserves_client_addresses(cluster: &Cluster) -> Result<()> {
    let outside = cluster.testbed().outside_ipv6().to_string();
    let outside_v4 = cluster.testbed().outside_address().to_string();
    for host in cluster.testbed().hosts() {
        for (at, client) in [(IpAddr::from(host.ipv6()), &outside), (host.ip().into(), &outside_v4)]
        {
            for _ in 0..2 {
                let response = cluster
                    .testbed()
                    .http_get_from_outside((at, PUBLISHED_PORT), "/cgi-bin/client")?;
                let observed = normalize_address(&String::from_utf8_lossy(&response.body));
                ensure!(
                    response.status == 200 && observed == *client,
                    "by {at} the task saw {observed}, not {client}: {response}"
                );
            }
        }
        for own in
            [IpAddr::from(host.ipv6()), Ipv6Addr::LOCALHOST.into(), Ipv4Addr::LOCALHOST.into()]
        {
            let response = host
                .http_get((own, PUBLISHED_PORT), "/")
                .with_context(|| format!("{} connects to {own}", host.name()))?;
            ensure!(response.status == 200, "{response}");
        }
    }
    // A container reaches the port through the address of its host.
    let lone = task_endpoints(cluster, "lone")?.pop().context("a task")?;
    get_from(cluster, &lone, cluster.host(lone.host).ip().into(), PUBLISHED_PORT, "/").map(drop)
}

fn the_ingress_network_changes(cluster: &Cluster) -> Result<()> {
    remove(cluster, &["mesh"])?;
    for ipv6 in [false, true] {
        cluster.until("the ingress network can be removed", TIMEOUT, || {
            let response = cluster.api(1, &Request::new("DELETE", "/networks/ingress"))?;
            ensure!(response.status == 204, "{response}");
            Ok(())
        })?;
        let ingress =
            json!({"Name": "ingress", "Driver": "overlay", "Ingress": true, "EnableIPv6": ipv6});
        let response = cluster.api(1, &Request::post("/networks/create", &ingress))?;
        ensure!(response.status == 201, "{response}");
        create_service(cluster, 1, &spec("mesh", 1, "both", Some(PUBLISHED_PORT)))?;
        cluster.wait_running("mesh", 1, LONG_TIMEOUT)?;
        cluster.until("the port responds", TIMEOUT, || {
            let request =
                |at: IpAddr| cluster.testbed().http_get_from_outside((at, PUBLISHED_PORT), "/");
            request(cluster.host(2).ip().into())?;
            let by_ipv6 = request(cluster.host(2).ipv6().into());
            ensure!(by_ipv6.is_ok() == ipv6, "with IPv6 {ipv6}: {by_ipv6:?}");
            Ok(())
        })?;
        remove(cluster, &["mesh"])?;
    }
    Ok(())
}

/// A task on each host.
fn one_task_per_host(cluster: &Cluster) -> Result<[Endpoint; 2]> {
    let mut web = task_endpoints(cluster, "web")?;
    let mut on = |host: u8| {
        let position = web.iter().position(|endpoint| endpoint.host == host);
        position
            .map(|position| web.swap_remove(position))
            .with_context(|| format!("no task on host {host}"))
    };
    Ok([on(1)?, on(2)?])
}

fn traffic_survives_agent_restarts(cluster: &Cluster) -> Result<()> {
    let [one, two] = one_task_per_host(cluster)?;
    // After a graceful stop the agent has ten seconds before its tasks are rescheduled.
    cluster.agent(2).stop()?;
    expect_reachable(cluster, &one, &two)?;
    check_mesh_client_address(cluster)?;
    cluster.agent(2).start_again()?;
    cluster.agent(1).kill()?;
    cluster.agent(1).start_again()?;
    cluster.wait_ready(1, 1)?;
    cluster.until("both reach each other again", LONG_TIMEOUT, || {
        let [one, two] = one_task_per_host(cluster)?;
        expect_reachable(cluster, &one, &two)?;
        expect_reachable(cluster, &two, &one)?;
        check_mesh_client_address(cluster)
    })
}

fn check_mesh_client_address(cluster: &Cluster) -> Result<()> {
    let response = cluster
        .testbed()
        .http_get_from_outside((cluster.host(2).ipv6(), PUBLISHED_PORT), "/cgi-bin/client")?;
    let observed = normalize_address(&String::from_utf8_lossy(&response.body));
    ensure!(observed == cluster.testbed().outside_ipv6().to_string(), "{response}");
    Ok(())
}
