//! Tests every cell of the isolation table in `docs/concepts/networking.md`. The expectations come
//! from that file.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::Ipv4Addr;

use anyhow::{Context, Result, bail, ensure};
use serde_json::json;
use swarm_testkit::{Cluster, Request, WEB_1};
use swarm_tests::{
    LONG_TIMEOUT, TIMEOUT, create_service, networks::task_endpoints, remove_service, text_at,
};

use super::{PORT, PUBLISHED_PORT, spec};

const GUIDE: &str = include_str!("../../../../docs/concepts/networking.md");
/// All senders run on this host. Most receivers also run on [`FAR`].
const NEAR: u8 = 2;
const FAR: u8 = 3;
const SERVICES: [&str; 4] = ["plain", "public", "inward", "peer"];
/// A connection that must fail gets this many seconds. All connections are attempted at once.
const BLOCKED_AFTER_S: u64 = 2;
/// A datagram consists of this many spaces, plus one for each probe before it.
const PAYLOAD_BYTES_MIN: usize = 16;

#[derive(Debug, Clone, Copy)]
enum Destination {
    Tcp(Ipv4Addr, u16),
    /// The VXLAN port of this host.
    Vxlan(u8),
}

struct Probe {
    sender: &'static str,
    receiver: &'static str,
    destination: Destination,
    is_allowed: bool,
}

pub(super) fn the_isolation_table_holds(cluster: &Cluster) -> Result<()> {
    set_up(cluster)?;
    let probes = plan_probes(cluster)?;
    let reached = run_probes(cluster, &probes)?;
    let wrong = probes
        .iter()
        .enumerate()
        .filter(|(index, probe)| probe.is_allowed != reached.contains(index));
    let wrong: Vec<_> = wrong
        .map(|(_, probe)| {
            format!("{} to {} at {:?}", probe.sender, probe.receiver, probe.destination)
        })
        .collect();
    SERVICES.iter().try_for_each(|service| remove_service(cluster, 1, service))?;
    cluster.docker(1, &["network", "rm", "shared", "inner"])?.ok()?;
    cluster.host(NEAR).docker(&["rm", "--force", "bridged", "neighbour"])?.ok()?;
    cluster.host(NEAR).docker(&["network", "rm", "own"])?.ok()?;
    ensure!(wrong.is_empty(), "these cells are wrong:\n{}", wrong.join("\n"));
    Ok(())
}

fn set_up(cluster: &Cluster) -> Result<()> {
    for (name, is_internal) in [("shared", false), ("inner", true)] {
        cluster
            .api(
                1,
                &Request::post(
                    "/networks/create",
                    &json!({"Name": name, "Driver": "overlay", "Internal": is_internal}),
                ),
            )?
            .ok()?;
    }
    let on_near = format!("node.hostname=={}", cluster.host(NEAR).hostname());
    for (mut spec, constraint) in [
        (spec("plain", 1, &["shared"], &[]), &*on_near),
        (spec("public", 1, &["shared"], &[18_083]), &on_near),
        (spec("inward", 1, &["inner"], &[]), &on_near),
        (spec("peer", 2, &["shared", "inner"], &[18_084]), "node.role==worker"),
    ] {
        spec["TaskTemplate"]["Placement"] = json!({"Constraints": [constraint], "MaxReplicas": 1});
        create_service(cluster, 1, &spec)?;
    }
    let host = cluster.host(NEAR);
    host.docker(&["network", "create", "own"])?.ok()?;
    host.docker(&["run", "--detach", "--name", "bridged", "--network", "own", WEB_1])?.ok()?;
    host.docker(&["run", "--detach", "--name", "neighbour", WEB_1])?.ok()?;
    for service in SERVICES {
        cluster.wait_running(service, if service == "peer" { 2 } else { 1 }, LONG_TIMEOUT)?;
    }
    Ok(())
}

fn plan_probes(cluster: &Cluster) -> Result<Vec<Probe>> {
    let rows = GUIDE
        .lines()
        .skip_while(|line| *line != "## Isolation")
        .skip_while(|line| !line.starts_with('|'));
    let mut rows = rows
        .take_while(|line| line.starts_with('|'))
        .map(|line| line.trim_matches('|').split('|').map(str::trim));
    let senders: Vec<_> =
        rows.next().context("the guide has no isolation table")?.skip(1).collect();
    let mut probes = Vec::new();
    for mut row in rows.skip(1) {
        let receiver = row.next().context("an empty row")?;
        for (&sender, cell) in senders.iter().zip(row) {
            let is_allowed = match cell.trim_end_matches(['¹', '²', '³']) {
                "yes" => true,
                "no" => false,
                _ => bail!("unknown cell {cell:?}"),
            };
            let destinations = destinations(cluster, receiver, sender)?;
            ensure!(!destinations.is_empty(), "no destination for {receiver}");
            probes.extend(destinations.into_iter().map(|destination| Probe {
                sender,
                receiver,
                destination,
                is_allowed,
            }));
        }
    }
    Ok(probes)
}

fn destinations(cluster: &Cluster, receiver: &str, sender: &str) -> Result<Vec<Destination>> {
    let addresses = match receiver {
        "A published port" => {
            return Ok([NEAR, FAR]
                .map(|host| Destination::Tcp(cluster.host(host).ip(), PUBLISHED_PORT))
                .into());
        }
        "The VXLAN port of a node" => return Ok([NEAR, FAR].map(Destination::Vxlan).into()),
        "A task or VIP on an overlay of the sending tasks" => service_addresses(
            cluster,
            "peer",
            if sender == "Internal task" { "inner" } else { "shared" },
        )?,
        "A task or VIP on another overlay" => service_addresses(cluster, "web", "front")?,
        "A task or VIP on the ingress network" => service_addresses(cluster, "peer", "ingress")?,
        "A task's address on `docker_gwbridge`" => {
            let container = near_container(cluster, "web")?;
            let format = format!("{{{{(index .Containers \"{container}\").IPv4Address}}}}");
            vec![parse_address(
                &cluster
                    .host(NEAR)
                    .docker(&["network", "inspect", "--format", &format, "docker_gwbridge"])?
                    .ok()?,
            )?]
        }
        "A container on another bridge" => {
            vec![parse_address(&inspect(cluster, "neighbour", "IPAddress")?)?]
        }
        _ => bail!("unknown row {receiver:?}"),
    };
    Ok(addresses.into_iter().map(|address| Destination::Tcp(address, PORT)).collect())
}

/// Returns the VIP and the task addresses of a service on one network.
fn service_addresses(cluster: &Cluster, service: &str, network: &str) -> Result<Vec<Ipv4Addr>> {
    let id = cluster.query(&Request::get(&format!("/networks/{network}")))?["Id"].clone();
    let tasks = cluster.running_tasks(service)?;
    let service = cluster.query(&Request::get(&format!("/services/{service}")))?;
    let attachments =
        tasks.iter().filter_map(|task| task["NetworksAttachments"].as_array()).flatten();
    let of_tasks = attachments
        .filter(|attachment| attachment["Network"]["ID"] == id)
        .map(|attachment| text_at(attachment, "/Addresses/0"));
    let vips = service["Endpoint"]["VirtualIPs"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|vip| vip["NetworkID"] == id);
    let addresses: Vec<_> =
        of_tasks.chain(vips.map(|vip| text_at(vip, "/Addr"))).flatten().collect();
    ensure!(addresses.len() == tasks.len() + 1, "{addresses:?} on {network}");
    addresses.iter().map(|address| parse_address(address)).collect()
}

fn parse_address(text: &str) -> Result<Ipv4Addr> {
    text.split('/')
        .next()
        .unwrap_or_default()
        .parse()
        .with_context(|| format!("no address: {text:?}"))
}

fn near_container(cluster: &Cluster, service: &str) -> Result<String> {
    Ok(task_endpoints(cluster, service)?
        .into_iter()
        .find(|task| task.host == NEAR)
        .context("no task on the host")?
        .container)
}

fn inspect(cluster: &Cluster, container: &str, field: &str) -> Result<String> {
    cluster
        .host(NEAR)
        .docker(&["inspect", "--format", &format!("{{{{.NetworkSettings.{field}}}}}"), container])?
        .ok()
}

/// Returns the indexes of the probes that arrived. The length of a datagram encodes its index, and
/// the receiving host records it after the agent's rules.
fn run_probes(cluster: &Cluster, probes: &[Probe]) -> Result<BTreeSet<usize>> {
    let recorder = "add table ip probes; add set ip probes lengths { typeof udp length; flags dynamic; }; \
                    add chain ip probes late { type filter hook input priority 10; }; \
                    add rule ip probes late udp dport 4789 @th,64,32 0x20202020 add @lengths { udp length }";
    for host in [NEAR, FAR] {
        // With its backend nftables, dockerd accepts nothing in iptables and never sets the policy.
        let policy = "if iptables -S FORWARD | grep -q DOCKER; then iptables -P FORWARD DROP; fi";
        cluster.host(host).sh(&format!("{policy} && nft '{recorder}'"))?.ok()?;
    }
    let senders: BTreeSet<_> = probes.iter().map(|probe| probe.sender).collect();
    let outputs: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> = senders
            .iter()
            .map(|sender| scope.spawn(|| send_probes(cluster, sender, probes)))
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.join().expect("a sender that does not panic"))
            .collect::<Result<_>>()
    })?;
    let mut reached: BTreeSet<usize> = outputs
        .iter()
        .flat_map(|output| output.lines())
        .map(str::parse)
        .collect::<Result<_, _>>()?;
    for host in [NEAR, FAR] {
        let listing =
            cluster.host(host).sh("nft list set ip probes lengths | sed -n '/elements/,$p' && nft delete table ip probes")?.ok()?;
        let lengths = listing
            .split(|c: char| !c.is_ascii_digit())
            .filter_map(|number| number.parse::<usize>().ok());
        reached.extend(lengths.map(|length| length - 8 - PAYLOAD_BYTES_MIN));
    }
    Ok(reached)
}

/// Prints the index of each connection that succeeds.
fn send_probes(cluster: &Cluster, sender: &str, probes: &[Probe]) -> Result<String> {
    let near = cluster.host(NEAR);
    let mut script = String::new();
    for (index, probe) in probes.iter().enumerate().filter(|(_, probe)| probe.sender == sender) {
        match probe.destination {
            Destination::Vxlan(host) => {
                writeln!(
                    script,
                    "printf %{}s >/dev/udp/{}/4789",
                    PAYLOAD_BYTES_MIN + index,
                    cluster.host(host).ip()
                )?;
            }
            Destination::Tcp(address, port) => {
                if sender == "Other machine" && port == PORT {
                    writeln!(script, "ip route replace {address} via {}", near.ip())?;
                }
                // A server may not listen yet, and a node may not have a new task yet.
                let seconds = if probe.is_allowed { TIMEOUT.as_secs() } else { BLOCKED_AFTER_S };
                let connect =
                    format!("until true 3<>/dev/tcp/{address}/{port}; do sleep 0.2; done");
                writeln!(script, "timeout {seconds} bash -c '{connect}' && echo {index} &")?;
            }
        }
    }
    script.push_str("wait");
    let container = match sender {
        "Task" => near_container(cluster, "plain")?,
        "Publishing task" => near_container(cluster, "public")?,
        "Internal task" => near_container(cluster, "inward")?,
        "Bridge container" => "bridged".to_owned(),
        "Host" => return near.exec("bash", &["-c", &script])?.ok(),
        "Other machine" => {
            let mut command = cluster.testbed().outside_command("bash");
            command.args(["-c", &script]);
            return swarm_testkit::run(command)?.ok();
        }
        _ => bail!("unknown column {sender:?}"),
    };
    near.exec(
        "nsenter",
        &[&format!("--net={}", inspect(cluster, &container, "SandboxKey")?), "bash", "-c", &script],
    )?
    .ok()
}
