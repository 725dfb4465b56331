//! Tests cluster networks with real containers on three hosts: reachability, client addresses,
//! daemon failures and cleanup.

mod attachable;
mod faults;
mod identity;
mod isolation;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use swarm_testkit::{BUSYBOX, Cluster, Request, WEB_1};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::{
    LONG_TIMEOUT, TIMEOUT, create_service, inspect_container,
    networks::{Endpoint, get_from, normalize_address, task_endpoints},
    remove_service,
    services::{create, update},
    text_at,
};

/// Port of the web image.
const PORT: u16 = 8080;
/// The port that the routing mesh publishes.
const PUBLISHED_PORT: u16 = 18_080;

const CHECKS: &[Check<Cluster>] = &[
    ("tasks of one network reach each other by address", tasks_reach_each_other),
    ("a VIP balances load, and backends see the client", a_vip_balances_load),
    ("names resolve to VIPs and tasks", names_resolve),
    ("a hung task is out of service during its grace period", a_hung_task_is_out_of_service),
    (
        "members find each other before they are healthy, and keep their addresses",
        identity::members_keep_their_identity,
    ),
    ("a task is on two networks at once", two_networks),
    (
        "a published port preserves the client address on every node",
        the_mesh_preserves_client_addresses,
    ),
    ("every cell of the isolation table holds", isolation::the_isolation_table_holds),
    ("the list merges engine and cluster networks", networks_are_one_list),
    ("external changes are repaired", faults::external_changes_are_repaired),
    ("tasks survive the deletion of namespaces", faults::tasks_survive_deleted_namespaces),
    ("a port conflict shows in the node status", faults::a_port_conflict_shows_in_the_node_status),
    ("a published port stays ours while the agent restarts", faults::a_published_port_stays_ours),
    ("forwarding is restored at once", faults::forwarding_is_restored),
    ("standalone containers attach", attachable::containers_attach),
    ("containers that connect later resolve names", attachable::later_connections_resolve_names),
    ("a paused node attaches containers", attachable::a_paused_node_attaches_containers),
    ("invalid attachments are rejected", attachable::invalid_attachments_are_rejected),
    ("no container address leaks", attachable::no_address_leaks),
    ("traffic flows while agents are down", traffic_survives_agent_restarts),
    ("a change survives the kill of an agent", a_change_survives_a_kill),
    ("a dockerd that is killed gets its tasks back", dockerd_dies),
    ("containers are still attached", attachable::containers_are_still_attached),
    ("removal leaves nothing on the hosts", nothing_is_left),
    ("a host that leaves disconnects its containers", attachable::leaving_disconnects_containers),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("overlay networks", CheckOrder::Sequence, set_up, CHECKS)]
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::formed(1, 2)?;
    for name in ["front", "back"] {
        let response = cluster.api(
            1,
            &Request::post("/networks/create", &json!({"Name": name, "Driver": "overlay"})),
        )?;
        ensure!(response.status == 201, "{response}");
    }
    create_service(&cluster, 1, &spec("web", 3, &["front"], &[]))?;
    create_service(&cluster, 1, &spec("lone", 1, &["back"], &[]))?;
    create_service(&cluster, 1, &spec("both", 1, &["front", "back"], &[]))?;
    create_service(&cluster, 1, &spec("mesh", 2, &[], &[PUBLISHED_PORT]))?;
    for (service, count) in [("web", 3), ("lone", 1), ("both", 1), ("mesh", 2)] {
        cluster.wait_running(service, count, LONG_TIMEOUT)?;
    }
    Ok(cluster)
}

fn spec(name: &str, replicas: u64, networks: &[&str], published: &[u16]) -> Value {
    let networks: Vec<_> = networks.iter().map(|name| json!({"Target": name})).collect();
    let port = |published: &u16| json!({"Protocol": "tcp", "TargetPort": PORT, "PublishedPort": published, "PublishMode": "ingress"});
    json!({
        "Name": name,
        "TaskTemplate": {"ContainerSpec": {"Image": WEB_1, "StopGracePeriod": 1_000_000_000_u64}, "Networks": networks},
        "Mode": {"Replicated": {"Replicas": replicas}},
        "EndpointSpec": {"Ports": published.iter().map(port).collect::<Vec<_>>()},
    })
}

fn one_endpoint(cluster: &Cluster, service: &str) -> Result<Endpoint> {
    task_endpoints(cluster, service)?.pop().with_context(|| format!("no task of {service}"))
}

/// Sends a GET request from a container to the web server at `address`.
fn http_get(cluster: &Cluster, from: &Endpoint, address: IpAddr, path: &str) -> Result<String> {
    get_from(cluster, from, address, PORT, path)
}

fn expect_reachable(cluster: &Cluster, from: &[Endpoint], to: &[Endpoint]) -> Result<()> {
    for (a, b) in from.iter().flat_map(|a| to.iter().map(move |b| (a, b))) {
        let address = *b.addresses.first().context("an address")?;
        let observed = http_get(cluster, a, address.into(), "/cgi-bin/client")
            .with_context(|| format!("from {a:?} to {b:?}"))?;
        let own = a.addresses.iter().map(ToString::to_string);
        // A task's request to itself does not leave its namespace.
        ensure!(own.into_iter().any(|own| observed == own), "{b:?} saw {observed}, not {a:?}");
    }
    Ok(())
}

fn tasks_reach_each_other(cluster: &Cluster) -> Result<()> {
    let web = task_endpoints(cluster, "web")?;
    let hosts: BTreeSet<_> = web.iter().map(|endpoint| endpoint.host).collect();
    ensure!(hosts.len() == 3, "one task on each host: {web:?}");
    expect_reachable(cluster, &web, &web)?;
    let (_, inspected) = inspect_container(cluster, &cluster.running_tasks("web")?[0])?;
    let networks = inspected["NetworkSettings"]["Networks"].as_object().context("networks")?;
    ensure!(networks.contains_key("front"), "the network is shown by its name: {networks:?}");
    Ok(())
}

/// Returns the VIP of a service on its first network.
fn service_vip(cluster: &Cluster, service: &str) -> Result<IpAddr> {
    let shown = cluster.query(&Request::get(&format!("/services/{service}")))?;
    let address = text_at(&shown, "/Endpoint/VirtualIPs/0/Addr")
        .with_context(|| format!("no VIP: {shown}"))?;
    Ok(address.split('/').next().unwrap_or_default().parse()?)
}

fn a_vip_balances_load(cluster: &Cluster) -> Result<()> {
    let vip = service_vip(cluster, "web")?;
    let both = one_endpoint(cluster, "both")?;
    cluster.until("responses from all three tasks", TIMEOUT, || {
        let names =
            (0..6).map(|_| http_get(cluster, &both, vip, "/")).collect::<Result<BTreeSet<_>>>()?;
        ensure!(names.len() == 3, "{names:?}");
        Ok(())
    })?;
    let observed = http_get(cluster, &both, vip, "/cgi-bin/client")?;
    ensure!(
        both.addresses.iter().any(|own| own.to_string() == observed),
        "the backend saw {observed}, not {both:?}"
    );
    // A client that is its own backend works as well.
    let web = task_endpoints(cluster, "web")?;
    for _ in 0..3 {
        http_get(cluster, &web[0], vip, "/")?;
    }
    Ok(())
}

fn names_resolve(cluster: &Cluster) -> Result<()> {
    let vip = service_vip(cluster, "web")?.to_string();
    let both = one_endpoint(cluster, "both")?;
    let look_up = |name: &str| {
        cluster.host(both.host).docker(&["exec", &both.container, "nslookup", name])?.ok()
    };
    let service = look_up("web")?;
    ensure!(service.contains(&vip), "{service}");
    let tasks = look_up("tasks.web")?;
    for endpoint in task_endpoints(cluster, "web")? {
        ensure!(tasks.contains(&endpoint.addresses[0].to_string()), "{tasks}");
    }
    Ok(())
}

fn a_hung_task_is_out_of_service(cluster: &Cluster) -> Result<()> {
    // As process 1, `sleep` ignores the stop signal.
    let line = format!(
        "--name hung --network front --stop-grace-period 1h --restart-condition none
         --health-cmd 'test ! -e /sick' --health-interval 300ms --health-retries 1
         --entrypoint sleep {WEB_1} 3600"
    );
    create(cluster, &line)?;
    cluster.wait_running("hung", 1, LONG_TIMEOUT)?;
    let hung = one_endpoint(cluster, "hung")?;
    let client = one_endpoint(cluster, "both")?;
    let wait_for_listing = |is_listed: bool| {
        cluster.until("the answer for tasks.hung", TIMEOUT, || {
            let look_up = ["exec", &client.container, "nslookup", "tasks.hung"];
            let answer = cluster.host(client.host).docker(&look_up)?.stdout;
            let address = hung.addresses[0].to_string();
            ensure!(answer.split_whitespace().any(|word| word == address) == is_listed, "{answer}");
            Ok(())
        })
    };
    wait_for_listing(true)?;

    cluster.host(hung.host).docker(&["exec", &hung.container, "touch", "/sick"])?.ok()?;
    wait_for_listing(false)?;

    // The command fails unless the container still runs.
    cluster.host(hung.host).docker(&["kill", &hung.container])?.ok()?;
    remove_service(cluster, 1, "hung")
}

fn two_networks(cluster: &Cluster) -> Result<()> {
    let both = one_endpoint(cluster, "both")?;
    ensure!(both.addresses.len() == 2, "{both:?}");
    let web = task_endpoints(cluster, "web")?;
    let lone = one_endpoint(cluster, "lone")?;
    expect_reachable(cluster, &[both], &web)?;
    expect_reachable(cluster, &[one_endpoint(cluster, "both")?], &[lone])
}

fn the_mesh_preserves_client_addresses(cluster: &Cluster) -> Result<()> {
    let outside = cluster.testbed().outside_address().to_string();
    for host in cluster.testbed().hosts() {
        for _ in 0..2 {
            let observed = get_from_outside(cluster, host.number())?;
            ensure!(
                observed == outside,
                "by {} the task saw {observed}, not {outside}",
                host.name()
            );
        }
        let own = host.http_get((host.ip(), PUBLISHED_PORT), "/")?;
        let local = host.http_get((Ipv4Addr::LOCALHOST, PUBLISHED_PORT), "/")?;
        ensure!(own.status == 200 && local.status == 200, "the host itself: {own} {local}");
    }
    let web = one_endpoint(cluster, "web")?;
    get_from(cluster, &web, cluster.host(1).ip().into(), PUBLISHED_PORT, "/")?;
    let taken = cluster.host(2).docker(&[
        "run",
        "--rm",
        "--publish",
        &format!("{PUBLISHED_PORT}:80"),
        BUSYBOX,
        "true",
    ])?;
    ensure!(
        taken.stderr.contains("address already in use"),
        "the published port is free for others: {taken}"
    );
    Ok(())
}

fn get_from_outside(cluster: &Cluster, host: u8) -> Result<String> {
    let response = cluster
        .testbed()
        .http_get_from_outside((cluster.host(host).ip(), PUBLISHED_PORT), "/cgi-bin/client")?;
    ensure!(response.status == 200, "{response}");
    Ok(normalize_address(&String::from_utf8_lossy(&response.body)))
}

fn networks_are_one_list(cluster: &Cluster) -> Result<()> {
    let names = |number: u8| -> Result<Vec<(String, String)>> {
        let list = cluster.api(number, &Request::get("/networks"))?.json()?;
        let list = list.as_array().context("a list")?.iter();
        Ok(list
            .map(|n| {
                (text_at(n, "/Name").unwrap_or_default(), text_at(n, "/Driver").unwrap_or_default())
            })
            .collect())
    };
    for number in [1, 2] {
        let shown = names(number)?;
        let of = |name: &str| {
            shown
                .iter()
                .filter(|(n, _)| n == name)
                .map(|(_, driver)| driver.as_str())
                .collect::<Vec<_>>()
        };
        ensure!(
            of("front") == ["overlay"] && of("bridge") == ["bridge"],
            "host {number}: {shown:?}"
        );
    }
    let one = cluster.api(2, &Request::get("/networks/front"))?.json()?;
    let other = cluster.api(1, &Request::get("/networks/front"))?.json()?;
    ensure!(one["Id"] == other["Id"] && one["Scope"] == "swarm", "{one} {other}");
    let local = cluster.api(
        1,
        &Request::post("/networks/create", &json!({"Name": "local", "Driver": "bridge"})),
    )?;
    ensure!(local.status == 201, "{local}");
    let refused = cluster
        .api(2, &Request::post("/networks/create", &json!({"Name": "x", "Driver": "overlay"})))?;
    ensure!(refused.status == 403, "{refused}");
    let removed = cluster.api(1, &Request::new("DELETE", "/networks/local"))?;
    ensure!(removed.status == 204, "{removed}");
    Ok(())
}

fn traffic_survives_agent_restarts(cluster: &Cluster) -> Result<()> {
    let web = task_endpoints(cluster, "web")?;
    cluster.agent(2).kill()?;
    cluster.agent(3).stop()?;
    expect_reachable(cluster, &web, &web)?;
    get_from_outside(cluster, 2)?;
    cluster.agent(2).start_again()?;
    cluster.agent(3).start_again()?;
    cluster.wait_ready(1, 2)?;
    // On a busy machine an agent may have been down long enough for its tasks to be replaced.
    cluster.wait_running("web", web.len(), LONG_TIMEOUT)?;
    cluster.until("the tasks reach each other", TIMEOUT, || {
        let web = task_endpoints(cluster, "web")?;
        expect_reachable(cluster, &web, &web)
    })?;
    let outside = cluster.testbed().outside_address().to_string();
    for number in 1..=3 {
        ensure!(
            get_from_outside(cluster, number)? == outside,
            "the client's address is lost on host {number}"
        );
    }
    Ok(())
}

fn a_change_survives_a_kill(cluster: &Cluster) -> Result<()> {
    update(cluster, "web", "--replicas 6")?;
    let second = cluster.agent(2);
    second.kill()?;
    second.start_again()?;
    cluster.agent(3).kill()?;
    cluster.agent(3).start_again()?;
    cluster.wait_running("web", 6, LONG_TIMEOUT)?;
    let web = task_endpoints(cluster, "web")?;
    cluster.until("all six reach each other", TIMEOUT, || expect_reachable(cluster, &web, &web))?;
    let addresses: BTreeSet<_> = web.iter().map(|endpoint| endpoint.addresses[0]).collect();
    ensure!(addresses.len() == 6, "{web:?}");
    Ok(())
}

fn dockerd_dies(cluster: &Cluster) -> Result<()> {
    cluster.host(3).kill_dockerd()?;
    cluster.host(3).start_dockerd()?;
    cluster.wait_running("web", 6, LONG_TIMEOUT)?;
    let web = task_endpoints(cluster, "web")?;
    cluster.until("all six reach each other", TIMEOUT, || expect_reachable(cluster, &web, &web))?;
    cluster.wait_running("mesh", 2, LONG_TIMEOUT)?;
    let outside = cluster.testbed().outside_address().to_string();
    cluster.until("the mesh works on every host", TIMEOUT, || {
        for number in 1..=3 {
            ensure!(get_from_outside(cluster, number)? == outside, "host {number}");
        }
        Ok(())
    })
}

fn nothing_is_left(cluster: &Cluster) -> Result<()> {
    for service in ["web", "lone", "both", "mesh"] {
        remove_service(cluster, 1, service)?;
    }
    for network in ["front", "back"] {
        cluster.until("the network can be removed", TIMEOUT, || {
            let response =
                cluster.api(1, &Request::new("DELETE", &format!("/networks/{network}")))?;
            ensure!(response.status == 204, "{response}");
            Ok(())
        })?;
    }
    for host in cluster.testbed().hosts() {
        cluster.until(&format!("{} is clean", host.name()), LONG_TIMEOUT, || {
            let namespaces = host.sh("ls /run/netns")?.lines()?;
            // The ingress network stays on every node.
            ensure!(namespaces.len() == 1, "namespaces: {namespaces:?}");
            let links = host.sh("ip -o link | cut -d: -f2 | grep '^ *sw' || true")?.lines()?;
            let is_of_mesh = |link: &String| link.contains("up@") || link.ends_with("in");
            ensure!(links.len() <= 2 && links.iter().all(is_of_mesh), "links: {links:?}");
            let engine_networks = host
                .docker(&[
                    "network",
                    "ls",
                    "--quiet",
                    "--filter",
                    "label=com.docker.swarm.network",
                ])?
                .lines()?;
            ensure!(engine_networks.is_empty(), "the engine's networks: {engine_networks:?}");
            Ok(())
        })?;
    }
    for number in 1..=3 {
        if cluster
            .testbed()
            .http_get_from_outside((cluster.host(number).ip(), PUBLISHED_PORT), "/")
            .is_ok()
        {
            bail!("the port of a removed service responds on host {number}");
        }
    }
    Ok(())
}
