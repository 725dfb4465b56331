//! Tests cluster networks under load, during partitions and agent kills, and on hosts with strict
//! firewalls.

mod convergence;

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::{Value, json};
use swarm_testkit::{Cluster, HEALTH, Host, Request, SLEEP, WEB_1};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::{
    LONG_TIMEOUT, TIMEOUT, create_service,
    networks::diagnose_network,
    remove_service,
    services::{TaskContainer, inspect, service, update, wait_for_container},
    text_at,
};

/// Port of the web server, and the one that the mesh publishes for it.
const PORT: u16 = 8080;
const PUBLISHED_PORT: u16 = 18_081;
/// The number of services that are created and removed on one network. Every `TASKS_EVERY`th gets a
/// task.
const CHURN_SERVICES: usize = 200;
const TASKS_EVERY: usize = 24;
/// The allocatable addresses of a /24: all but the network, gateway and broadcast addresses.
const ADDRESSES: usize = 253;

/// A web server that keeps serving for one second after SIGTERM, like a server that finishes its
/// open requests.
const GRACEFUL_SERVER: &str =
    "httpd -p 8080 -h /www; trap 'sleep 1; exit 0' TERM; while :; do sleep 1000 & wait $!; done";

const CHECKS: &[Check<Cluster>] = &[
    ("published ports work behind Docker's own DROP and strict filters", strict_hosts),
    ("an operator's own rules for published ports apply", operators_rules),
    ("DNS drops an exited task", convergence::dns_drops_an_exited_task),
    ("internal networks have DNS and peers, but no default route", internal_network),
    (
        "DNS works at container start with custom settings, and a hostname hides no service",
        resolver_settings,
    ),
    ("idle connections are tracked for hours", idle_connections),
    ("no request fails while a service is updated, scaled and drained", no_request_fails),
    ("a node converges after a partition", convergence::a_node_converges_after_a_partition),
    ("service churn with a killed agent leaks no address", churn),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("changing networks", CheckOrder::Sequence, set_up, CHECKS)]
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::formed(1, 2)?;
    for (name, more) in [
        ("front", json!({"Attachable": true})),
        ("inner", json!({"Internal": true, "Attachable": true})),
    ] {
        create_network(&cluster, name, &more)?;
    }
    let ports = json!([{"Protocol": "tcp", "TargetPort": PORT, "PublishedPort": PUBLISHED_PORT, "PublishMode": "ingress"}]);
    let web = json!({"Image": HEALTH, "Command": ["sh", "-c", GRACEFUL_SERVER], "StopGracePeriod": 10_000_000_000_u64});
    let spec = json!({
        "Name": "web",
        "TaskTemplate": {"ContainerSpec": web, "Networks": [{"Target": "front"}]},
        "Mode": {"Replicated": {"Replicas": 3}},
        "UpdateConfig": {"Parallelism": 2, "Monitor": 1_000_000, "Order": "stop-first"},
        "EndpointSpec": {"Ports": ports},
    });
    create_service(&cluster, 1, &spec)?;
    let mut client = spec_on_network("client", "front", &json!({"Image": SLEEP}), 1);
    // The client must survive the drain of the last host.
    client["TaskTemplate"]["Placement"] =
        json!({"Constraints": [format!("node.hostname=={}", cluster.host(1).hostname())]});
    create_service(&cluster, 1, &client)?;
    create_service(&cluster, 1, &spec_on_network("inside", "inner", &json!({"Image": WEB_1}), 2))?;
    for (name, count) in [("web", 3), ("client", 1), ("inside", 2)] {
        cluster.wait_running(name, count, LONG_TIMEOUT)?;
    }
    Ok(cluster)
}

fn create_network(cluster: &Cluster, name: &str, more: &Value) -> Result<()> {
    let mut spec = json!({"Name": name, "Driver": "overlay"});
    let fields = spec.as_object_mut().context("an object")?;
    fields.extend(more.as_object().cloned().unwrap_or_default());
    let response = cluster.api(1, &Request::post("/networks/create", &spec))?;
    ensure!(response.status == 201, "{response}");
    Ok(())
}

fn spec_on_network(name: &str, network: &str, container: &Value, replicas: usize) -> Value {
    let mut container = container.clone();
    container["StopGracePeriod"] = json!(1_000_000_000_u64);
    json!({
        "Name": name,
        "TaskTemplate": {"ContainerSpec": container, "Networks": [{"Target": network}]},
        "Mode": {"Replicated": {"Replicas": replicas}},
    })
}

/// Returns the hostname of the task that responds at the published port of a host.
fn responder_via(cluster: &Cluster, host: u8) -> Result<String> {
    let response =
        cluster.testbed().http_get_from_outside((cluster.host(host).ip(), PUBLISHED_PORT), "/")?;
    ensure!(response.status == 200, "{response}");
    let body = String::from_utf8_lossy(&response.body);
    Ok(body.split_whitespace().next().context("an empty response")?.to_owned())
}

/// Returns the VIP of a service on `network`.
fn service_vip(cluster: &Cluster, name: &str, network: &str) -> Result<String> {
    let id = cluster.query(&Request::get(&format!("/networks/{network}")))?["Id"].clone();
    let service = service(cluster, name)?;
    let addresses = service["Endpoint"]["VirtualIPs"].as_array().context("no VIPs")?;
    let own = addresses
        .iter()
        .find(|a| a["NetworkID"] == id)
        .with_context(|| format!("{name} is not on {network}: {service}"))?;
    Ok(own["Addr"].as_str().context("an address")?.split('/').next().unwrap_or_default().to_owned())
}

fn strict_hosts(cluster: &Cluster) -> Result<()> {
    for host in cluster.testbed().hosts() {
        host.sh("iptables -P FORWARD DROP && for way in all default eth0; do echo 1 > /proc/sys/net/ipv4/conf/$way/rp_filter; done")?
            .ok()?;
    }
    let outside = cluster.testbed().outside_address().to_string();
    for host in cluster.testbed().hosts() {
        // Three requests reach each task once, local and remote ones.
        for _ in 0..3 {
            let response = cluster
                .testbed()
                .http_get_from_outside((host.ip(), PUBLISHED_PORT), "/cgi-bin/client")?;
            let observed = String::from_utf8_lossy(&response.body).into_owned();
            ensure!(
                response.status == 200 && observed.contains(&outside),
                "by {} a task saw {observed}, not {outside}",
                host.name()
            );
        }
    }
    Ok(())
}

/// Uses the rule from the documentation, with `reject` instead of `drop` so that the client fails
/// fast.
fn operators_rules(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(2);
    let rule = format!(
        "oifname \"sw*\" ip saddr {} meta l4proto tcp ct original proto-dst {PUBLISHED_PORT} reject",
        cluster.testbed().outside_address()
    );
    let chain = "add chain ip mine forward { type filter hook forward priority 0; }";
    host.sh(&format!("nft 'add table ip mine; {chain}; add rule ip mine forward {rule}'"))?.ok()?;
    ensure!(responder_via(cluster, 2).is_err(), "the operator's rule did not block the client");
    responder_via(cluster, 1)?;
    host.http_get((host.ip(), PUBLISHED_PORT), "/")?.ok()?;
    host.sh("nft delete table ip mine")?.ok()?;
    responder_via(cluster, 2).map(drop)
}

fn internal_network(cluster: &Cluster) -> Result<()> {
    let tasks = cluster
        .running_tasks("inside")?
        .iter()
        .map(|task| inspect(cluster, task))
        .collect::<Result<Vec<_>>>()?;
    for task in &tasks {
        let routes = task.exec(cluster, &["ip", "route"])?;
        ensure!(!routes.contains("default"), "a default route exists: {routes}");
        let found = task.exec(cluster, &["nslookup", "tasks.inside"])?;
        for address in tasks.iter().map(|peer| {
            text_at(&peer.task, "/NetworksAttachments/0/Addresses/0").context("an address")
        }) {
            let address = address?;
            let address = address.split('/').next().unwrap_or_default();
            ensure!(found.contains(address), "{found}");
            get(cluster, task, address)?;
        }
        get(cluster, task, &service_vip(cluster, "inside", "inner")?)?;
    }

    let run = ["run", "--rm", "--network", "inner", "--entrypoint", "nslookup", SLEEP, "inside"];
    let found = cluster.docker(1, &run)?.ok()?;
    ensure!(found.contains(&service_vip(cluster, "inside", "inner")?), "{found}");
    Ok(())
}

/// Sends a GET request from a container.
fn get(cluster: &Cluster, from: &TaskContainer, address: &str) -> Result<String> {
    let script = format!("printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 5 {address} {PORT}");
    let response = from.exec(cluster, &["sh", "-c", &script])?;
    ensure!(response.contains(" 200 "), "{address} responded with {response:?}");
    Ok(response)
}

fn resolver_settings(cluster: &Cluster) -> Result<()> {
    let dns = json!({"Nameservers": ["192.0.2.53"], "Search": ["one.test", "two.test"], "Options": ["ndots:2", "timeout:1"]});
    let vip = service_vip(cluster, "web", "front")?;
    let first = format!(
        "(nslookup web.; printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 5 {vip} {PORT}) > /tmp/first 2>&1; exec rest"
    );
    let container = json!({"Image": SLEEP, "Command": ["sh", "-c", first], "Hostname": "web", "DNSConfig": dns});
    create_service(cluster, 1, &spec_on_network("asker", "front", &container, 1))?;
    let client = wait_for_container(cluster, "asker")?;
    let file = client.exec(cluster, &["cat", "/etc/resolv.conf"])?;
    ensure!(
        file.contains("search one.test two.test")
            && file.contains("ndots:2")
            && file.contains("timeout:1"),
        "{file}"
    );
    ensure!(client.exec(cluster, &["hostname"])? == "web", "the hostname differs from the spec");
    // The lookup needs the trailing dot. Without it the resolver first tries the search domains,
    // for which no server answers.
    let first = cluster.until("the task's first request", TIMEOUT, || {
        let first = client.exec(cluster, &["cat", "/tmp/first"])?;
        ensure!(first.contains(" 200 "), "{first}");
        Ok(first)
    })?;
    ensure!(first.contains(&vip), "web should be {vip}: {first}");
    remove_service(cluster, 1, "asker")
}

/// The namespaces of cluster networks on a host.
fn namespaces(host: &Host) -> Result<Vec<String>> {
    host.sh("ls /run/netns")?.lines()
}

fn idle_connections(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(1);
    let setting = "cat /proc/sys/net/netfilter/nf_conntrack_tcp_timeout_established";
    let mut seconds = host.sh(setting)?.lines()?;
    for namespace in namespaces(host)? {
        seconds.extend(host.sh(&format!("ip netns exec {namespace} {setting}"))?.lines()?);
    }
    ensure!(seconds.len() > 1, "no namespace of a network");
    for seconds in seconds {
        ensure!(seconds.parse::<u64>()? >= 24 * 3600, "connections expire after {seconds} s");
    }
    Ok(())
}

/// Runs `work` under continuous requests: from outside to every host, and from a container to the
/// VIP.
fn under_load(cluster: &Cluster, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let client = wait_for_container(cluster, "client")?;
    let address = service_vip(cluster, "web", "front")?;
    let script = format!(
        "rm -f /tmp/stop /tmp/done; while [ ! -e /tmp/stop ]; do printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 5 {address} {PORT} | \
         grep -q ' 200 ' && echo good || echo bad; usleep 10000; done > /tmp/answers; touch /tmp/done"
    );
    cluster
        .host(client.host)
        .docker(&["exec", "--detach", &client.id()?, "sh", "-c", &script])?
        .ok()?;
    let stop = AtomicBool::new(false);
    let good = AtomicUsize::new(0);
    let bad = Mutex::new(Vec::new());
    let send_requests = |host: u8| {
        while !stop.load(Ordering::Relaxed) {
            match responder_via(cluster, host) {
                Ok(_) => drop(good.fetch_add(1, Ordering::Relaxed)),
                Err(error) => bad
                    .lock()
                    .expect("the lock is not poisoned")
                    .push(format!("by host {host}: {error:#}")),
            }
            thread::sleep(Duration::from_millis(20));
        }
    };
    let worked = thread::scope(|scope| {
        for host in 1..=3 {
            scope.spawn(move || send_requests(host));
        }
        let worked = work();
        stop.store(true, Ordering::Relaxed);
        worked
    });
    client.exec(cluster, &["touch", "/tmp/stop"])?;
    cluster.until("the client in the container ends", TIMEOUT, || {
        client.exec(cluster, &["cat", "/tmp/done"])
    })?;
    worked?;
    let responses = client.exec(cluster, &["cat", "/tmp/answers"])?;
    let inside = responses.lines().filter(|l| *l == "good").count();
    let failed = responses.lines().filter(|l| *l == "bad").count();
    let good = good.into_inner();
    let bad = bad.into_inner().map_err(|_| anyhow!("a client panicked"))?;
    println!("{good} requests from outside and {inside} from a container succeeded");
    ensure!(
        bad.is_empty() && failed == 0,
        "{failed} of the container's requests failed, and {} from outside: {:?}",
        bad.len(),
        bad.first()
    );
    ensure!(good > 30 && inside > 10, "too few requests for a meaningful result");
    Ok(())
}

fn no_request_fails(cluster: &Cluster) -> Result<()> {
    cluster.wait_running("web", 3, LONG_TIMEOUT)?;
    under_load(cluster, || {
        update(cluster, "web", "--env-add ROUND=2")?;
        cluster.until("the update is complete", LONG_TIMEOUT, || {
            let service = service(cluster, "web")?;
            ensure!(service["UpdateStatus"]["State"] == "completed", "{}", service["UpdateStatus"]);
            Ok(())
        })?;
        update(cluster, "web", "--replicas 5")?;
        cluster.wait_running("web", 5, LONG_TIMEOUT)?;
        update(cluster, "web", "--replicas 3")?;
        cluster.wait_running("web", 3, LONG_TIMEOUT)?;
        cluster
            .swarm(
                1,
                &["node", "update", "-d", "--availability", "drain", cluster.host(3).hostname()],
            )?
            .ok()?;
        cluster.until("the drained host is empty", LONG_TIMEOUT, || {
            let left = cluster.containers("web")?;
            ensure!(left.len() == 3 && left.iter().all(|(host, _)| *host != 3), "{left:?}");
            Ok(())
        })
    })?;
    cluster
        .swarm(1, &["node", "update", "--availability", "active", cluster.host(3).hostname()])?
        .ok()?;
    Ok(())
}

/// Creates services without tasks: only their addresses matter.
fn create_many(cluster: &Cluster, names: &[String]) -> Result<()> {
    for name in names {
        create_service(cluster, 1, &spec_on_network(name, "busy", &json!({"Image": SLEEP}), 0))?;
    }
    Ok(())
}

fn remove_many<'a>(cluster: &Cluster, names: impl Iterator<Item = &'a String>) -> Result<()> {
    for name in names {
        let response = cluster.api(1, &Request::new("DELETE", &format!("/services/{name}")))?;
        ensure!(response.status == 200, "{response}");
    }
    Ok(())
}

/// Returns the VIPs of all services on the network.
fn network_vips(cluster: &Cluster, network: &str) -> Result<BTreeSet<String>> {
    let id = cluster.query(&Request::get(&format!("/networks/{network}")))?["Id"].clone();
    let services = cluster.query(&Request::get("/services"))?;
    let all = services
        .as_array()
        .context("a list")?
        .iter()
        .flat_map(|s| s["Endpoint"]["VirtualIPs"].as_array().cloned().unwrap_or_default());
    let own = all
        .filter(|a| a["NetworkID"] == id)
        .filter_map(|a| a["Addr"].as_str()?.split('/').next().map(str::to_owned));
    Ok(own.collect())
}

/// Compares the addresses in each host's kernel with the VIPs in the API.
fn expect_vips_in_kernels(cluster: &Cluster) -> Result<()> {
    let mut expected = network_vips(cluster, "busy")?;
    expected.insert("10.99.0.1".to_owned());
    for host in cluster.testbed().hosts() {
        let mut found = BTreeSet::new();
        for namespace in namespaces(host)? {
            let list = format!(
                "ip -n {namespace} -4 -o address show dev lo | sed 's,.* inet \\([0-9.]*\\)/.*,\\1,' | grep '^10[.]99[.]' || true"
            );
            found.extend(host.sh(&list)?.lines()?);
        }
        let missing = expected.difference(&found).count();
        let extra = found.difference(&expected).count();
        ensure!(
            missing + extra == 0,
            "{} lacks {missing} addresses and has {extra} too many",
            host.name()
        );
    }
    Ok(())
}

fn churn(cluster: &Cluster) -> Result<()> {
    create_network(cluster, "busy", &json!({"IPAM": {"Config": [{"Subnet": "10.99.0.0/24"}]}}))?;
    // A global service puts the network on every host.
    let mut anchor = spec_on_network("anchor", "busy", &json!({"Image": SLEEP}), 0);
    anchor["Mode"] = json!({"Global": {}});
    create_service(cluster, 1, &anchor)?;
    cluster.wait_running("anchor", 3, LONG_TIMEOUT)?;
    let names: Vec<String> = (0..CHURN_SERVICES).map(|number| format!("s{number}")).collect();
    create_many(cluster, &names[..CHURN_SERVICES / 2])?;
    cluster.agent(2).kill()?;
    create_many(cluster, &names[CHURN_SERVICES / 2..])?;
    let with_task: Vec<&String> = names.iter().step_by(TASKS_EVERY).collect();
    for name in &with_task {
        update(cluster, name, "--replicas 1")?;
    }
    remove_many(cluster, names.iter().skip(1).step_by(2))?;
    cluster.agent(2).start_again()?;
    for name in &with_task {
        cluster.wait_running(name, 1, LONG_TIMEOUT)?;
    }
    cluster.until(
        "every kernel has the addresses of the services that are there",
        TIMEOUT,
        || expect_vips_in_kernels(cluster),
    )?;
    remove_many(cluster, names.iter().step_by(2))?;
    // Every released address can be allocated again.
    let free = ADDRESSES - 1 - 3;
    cluster.until("the tasks of removed services are gone", LONG_TIMEOUT, || {
        let left = cluster.query(&Request::get("/tasks"))?;
        let left = left
            .as_array()
            .context("a list")?
            .iter()
            .filter(|t| t["Status"]["State"] == "running")
            .count();
        // The tasks of `anchor`, `web`, `client` and `inside` remain.
        ensure!(left == 3 + 3 + 1 + 2, "{left} tasks run");
        Ok(())
    })?;
    let last: Vec<String> = (0..free).map(|number| format!("l{number}")).collect();
    create_many(cluster, &last)?;
    cluster.until("all addresses are allocated", TIMEOUT, || {
        let allocated = network_vips(cluster, "busy")?.len();
        ensure!(allocated == free + 1, "{allocated} of {}", free + 1);
        Ok(())
    })?;
    cluster.until("every kernel has all of them", TIMEOUT, || expect_vips_in_kernels(cluster))?;
    cluster.until("nothing is missing nor left over", TIMEOUT, || {
        diagnose_network(cluster, "busy", 3).map(drop)
    })
}
