//! Tests what clients see of cluster networks, on a manager with the machine's engine and on a
//! worker with the newer engine.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use swarm_testkit::{
    BUSYBOX, Cluster, DockerRelease, Output, Request, SLEEP, WEB_1, run_with_timeout,
};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, expect_api_error, remove_service, text_at};

use crate::compatibility::newer_engine::mixed_cluster;

const MANAGER: u8 = 1;
const WORKER: u8 = 2;

const CHECKS: &[Check<Cluster>] = &[
    ("a worker describes a network as a manager does", worker_describes_networks),
    ("a container keeps its endpoint settings", container_keeps_its_settings),
    ("a removed network frees its name and addresses at once", removed_network_frees_its_name),
    ("a local network of the same name stays apart", local_network_stays_apart),
    ("docker compose keeps, scales and removes its containers", compose_converges),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("network views", CheckOrder::Independent, mixed_cluster, CHECKS)]
}

/// Runs the docker client with the words of `line`.
fn try_docker(cluster: &Cluster, host: u8, line: &str) -> Result<Output> {
    cluster.docker(host, &line.split_whitespace().collect::<Vec<_>>())
}

fn docker(cluster: &Cluster, host: u8, line: &str) -> Result<String> {
    try_docker(cluster, host, line)?.ok()
}

fn get(cluster: &Cluster, host: u8, path: &str) -> Result<Value> {
    cluster.api(host, &Request::get(path))?.json()
}

/// Returns the id of the new attachable network.
fn create_network(cluster: &Cluster, arguments: &str) -> Result<String> {
    docker(cluster, MANAGER, &format!("network create --driver overlay --attachable {arguments}"))
}

/// A busy machine may release the address of a stopped container late.
fn remove_network(cluster: &Cluster, name: &str) -> Result<()> {
    cluster.until("the network is removed", TIMEOUT, || {
        docker(cluster, MANAGER, &format!("network rm {name}")).map(drop)
    })
}

fn worker_describes_networks(cluster: &Cluster) -> Result<()> {
    let id = create_network(
        cluster,
        "--subnet 10.90.0.0/24 --ip-range 10.90.0.0/25 --ipv6 --subnet fd90::/56 --ipam-opt a=b --label c=d wide",
    )?;
    docker(
        cluster,
        MANAGER,
        &format!(
            "service create -d --no-resolve-image --name app --mode global --network wide -p 8090:8080 {WEB_1}"
        ),
    )?;
    cluster.wait_running("app", 2, LONG_TIMEOUT)?;
    let shown = cluster.until("both nodes show the same network", TIMEOUT, || {
        let path = "/networks/wide?verbose=true";
        let mut both = [get(cluster, MANAGER, path)?, get(cluster, WORKER, path)?];
        for shown in &mut both {
            ensure!(
                shown["Containers"]
                    .take()
                    .as_object()
                    .is_some_and(|containers| containers.len() == 1),
                "containers of {shown}"
            );
        }
        ensure!(
            both[0] == both[1] && both[0]["Services"]["app"]["Tasks"][1].is_object(),
            "{both:?}"
        );
        Ok(both[0].take())
    })?;
    let usage = json!({
        "10.90.0.0/24": {"IPsInUse": 6, "DynamicIPsAvailable": 123},
        "fd90::/56": {"IPsInUse": 5, "DynamicIPsAvailable": u64::MAX},
    });
    ensure!(
        shown["Status"]["IPAM"]["Subnets"] == usage
            && shown["IPAM"]["Options"] == json!({"a": "b"}),
        "{shown}"
    );
    ensure!(
        shown["Services"]["app"]["VIP"] == "10.90.0.2"
            && shown["Peers"].as_array().map(Vec::len) == Some(2),
        "{shown}"
    );
    let older = get(cluster, WORKER, &format!("/v1.51/networks/{}", &id[..12]))?;
    ensure!(
        older["Id"] == id && older["Status"].is_null() && older["Services"].is_null(),
        "{older}"
    );
    let ports = cluster
        .swarm(
            WORKER,
            &["network", "inspect", "--verbose", "--format", "{{.Services.app.Ports}}", "ingress"],
        )?
        .ok()?;
    ensure!(ports == "[Target: 8080, Publish: 8090]", "{ports}");
    for (filter, expected) in [
        ("driver=overlay", "ingress\nwide"),
        ("scope=swarm", "ingress\nwide"),
        ("label=c=d", "wide"),
        (&format!("id={id}"), "wide"),
        ("scope=local", ""),
        ("type=builtin", ""),
        ("dangling=true", ""),
    ] {
        let listed = docker(
            cluster,
            WORKER,
            &format!("network ls -f name=^(wide|ingress)$ -f {filter} --format {{{{.Name}}}}"),
        )?;
        ensure!(listed == expected, "{filter}: {listed}");
    }
    let task = docker(cluster, WORKER, &format!("ps --quiet --filter network={id}"))?;
    let task = get(cluster, WORKER, &format!("/containers/{task}/json"))?;
    let endpoint = &task["NetworkSettings"]["Networks"]["wide"];
    ensure!(
        endpoint["NetworkID"] == id
            && endpoint["DriverOpts"].is_null()
            && task["HostConfig"]["Dns"].is_null(),
        "{task}"
    );
    remove_service(cluster, MANAGER, "app")?;
    cluster.until(
        "the events of the removed engine network name the cluster network",
        TIMEOUT,
        || {
            let format = "{{.Action}}:{{.Actor.Attributes.type}}";
            let events = docker(
                cluster,
                WORKER,
                &format!("events --since 1 --until 0s --filter network={id} --format {format}"),
            )?;
            ensure!(
                events.starts_with("create:overlay\nconnect:overlay")
                    && events.contains("destroy:overlay"),
                "{events}"
            );
            Ok(())
        },
    )
}

fn container_keeps_its_settings(cluster: &Cluster) -> Result<()> {
    for without_ipv4 in [
        json!({"Name": "six", "Driver": "overlay", "EnableIPv4": false}),
        json!({"Name": "six", "Driver": "overlay", "Options": {"com.docker.network.enable_ipv4": "false"}}),
    ] {
        let response = cluster.api(MANAGER, &Request::post("/networks/create", &without_ipv4))?;
        expect_api_error(&response, 400, "IPv4 cannot be disabled in a Swarm scoped network")?;
    }
    let id = create_network(cluster, "named")?;
    create_network(cluster, "another")?;
    docker(cluster, WORKER, &format!("create --name one --network named --dns 192.0.2.1 {SLEEP}"))?;
    docker(
        cluster,
        WORKER,
        "network connect --alias uno --driver-opt com.docker.network.endpoint.ifname=lan named one",
    )?;
    docker(cluster, WORKER, "network connect another one")?;
    docker(cluster, WORKER, "start one")?;
    try_docker(cluster, WORKER, "network connect named one")?
        .fails_with("one is already attached to network named")?;
    let shown = get(cluster, WORKER, "/containers/one/json")?;
    let endpoint = &shown["NetworkSettings"]["Networks"]["named"];
    ensure!(
        endpoint["NetworkID"] == id
            && endpoint["Aliases"] == json!(["uno"])
            && endpoint["DNSNames"][1] == "uno",
        "{endpoint}"
    );
    ensure!(shown["HostConfig"]["Dns"] == json!(["192.0.2.1"]), "{}", shown["HostConfig"]["Dns"]);
    docker(cluster, WORKER, "rm --force one")?;

    // Tools that update images create a container from the inspection of its predecessor.
    let copy = json!({"Image": SLEEP, "HostConfig": {"NetworkMode": id}, "NetworkingConfig": {"EndpointsConfig": {"named": endpoint}}});
    cluster.api(WORKER, &Request::post("/containers/create?name=one", &copy))?.ok()?;
    cluster.until("the predecessor's address is free", TIMEOUT, || {
        docker(cluster, WORKER, "start one")
    })?;
    let address = text_at(endpoint, "/IPAddress").context("an address")?;
    cluster.until("the alias resolves", TIMEOUT, || {
        let found = docker(cluster, WORKER, "exec one nslookup uno")?;
        ensure!(found.contains(&address), "{found}");
        Ok(())
    })?;
    let interfaces = docker(cluster, WORKER, "exec one ip -o -4 address")?;
    let kernel: Vec<u32> = cluster
        .host(WORKER)
        .sh("uname -r")?
        .ok()?
        .split('.')
        .map_while(|part| part.parse().ok())
        .collect();
    let is_named = interfaces.lines().any(|line| line.contains(" lan ") && line.contains(&address));
    ensure!(is_named || kernel < vec![6, 2], "{interfaces}");
    docker(cluster, WORKER, "network disconnect named one")?;
    docker(cluster, WORKER, "rm --force one").map(drop)
}

/// The exited containers keep the engine's copies of the removed networks.
fn removed_network_frees_its_name(cluster: &Cluster) -> Result<()> {
    for round in 0..2 {
        let id = create_network(cluster, "--subnet 10.91.0.0/24 ci")?;
        for host in [MANAGER, WORKER] {
            docker(
                cluster,
                host,
                &format!("run --name job{round} --network ci --ip 10.91.0.1{host} {BUSYBOX} true"),
            )?;
            let shown = get(cluster, host, &format!("/containers/job{round}/json"))?["NetworkSettings"]["Networks"].take();
            ensure!(shown["ci"]["NetworkID"] == id, "{shown}");
        }
        remove_network(cluster, "ci")?;
    }
    try_docker(cluster, MANAGER, &format!("run --rm --network ci {BUSYBOX} true"))?
        .fails_with("network ci not found")?;
    docker(cluster, WORKER, "network create --driver bridge ci").map(drop)
}

/// The engine's network has a suffix here, which clients must not see.
fn local_network_stays_apart(cluster: &Cluster) -> Result<()> {
    docker(cluster, WORKER, "network create --driver bridge twin")?;
    for name in ["elder", "younger"] {
        let id = create_network(cluster, "twin")?;
        docker(cluster, WORKER, &format!("run --name {name} --network {id} {BUSYBOX} true"))?;
        let listed = docker(
            cluster,
            WORKER,
            &format!("ps --all --filter network={id} --format {{{{.Names}}}}:{{{{.Networks}}}}"),
        )?;
        ensure!(listed == format!("{name}:twin"), "{listed}");
        remove_network(cluster, "twin")?;
    }
    docker(cluster, WORKER, "network disconnect twin elder")?;
    let listed = docker(cluster, WORKER, "ps --all --filter network=twin --format {{.Names}}")?;
    ensure!(listed == "younger", "{listed}");
    Ok(())
}

/// The manager's project creates the network, and the worker's project uses it as an external one.
fn compose_converges(cluster: &Cluster) -> Result<()> {
    let program = DockerRelease::Newest.client_dir()?.join("docker-compose");
    let compose = |host: u8, line: &str| {
        let network = match host {
            MANAGER => json!({"name": "shop", "driver": "overlay", "attachable": true}),
            _ => json!({"name": "shop", "external": true}),
        };
        let service = json!({"image": SLEEP, "stop_signal": "SIGKILL", "networks": {"shop": {"aliases": [format!("on{host}")]}}});
        let file =
            json!({"name": "shop", "services": {"web": service}, "networks": {"shop": network}});
        let mut command = cluster.host(host).command(&program);
        command
            .env("DOCKER_HOST", cluster.agent(host).url())
            .args(["--file", "-"])
            .args(line.split(' '));
        run_with_timeout(command, LONG_TIMEOUT, Some(file.to_string().as_bytes()))?.lines()
    };
    for host in [MANAGER, WORKER] {
        compose(host, "up --detach")?;
        let first = compose(host, "ps --quiet")?;
        compose(host, "up --detach")?;
        compose(host, "up --detach --scale web=2")?;
        let scaled = compose(host, "ps --quiet")?;
        ensure!(
            first.len() == 1 && scaled.len() == 2 && scaled.contains(&first[0]),
            "host {host} had {first:?} and has {scaled:?}"
        );
    }
    cluster.until("an alias leads to the other host", TIMEOUT, || {
        docker(cluster, WORKER, "exec shop-web-1 nslookup on1")
    })?;
    compose(WORKER, "down")?;
    cluster.until("the network is removed", TIMEOUT, || {
        compose(MANAGER, "down")?;
        try_docker(cluster, MANAGER, "network inspect shop")?.fails_with("shop")
    })
}
