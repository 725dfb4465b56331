//! Tests that encrypted networks work like other networks and send no plaintext between hosts.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;
use swarm_testkit::{Capture, Cluster, Process, Request, Testbed, WEB_1, until};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::{
    LONG_TIMEOUT, TIMEOUT, create_service, remove_service,
    services::{TaskContainer, inspect},
    text_at,
};

/// The port of the web image.
const PORT: u16 = 8080;
const VXLAN_PORT: u16 = 4789;
const WIREGUARD_PORT: u16 = 51_820;
/// Marks the path probes of the agents, which use the same ports.
const PROBE_MAGIC: &[u8] = b"swp1";
/// A marker that must never appear on the wire.
const MARKER: &str = "what-only-the-two-may-know";

const CHECKS: &[Check<Cluster>] = &[
    ("DNS and VIPs work between hosts", dns_and_vips_work),
    ("no plaintext is on the wire", no_plaintext_is_on_the_wire),
    ("agent restarts lose no packet", agent_restarts_lose_no_packet),
    ("a killed tunnel process leaks nothing and is restarted", a_dead_tunnel_leaks_nothing),
    ("a node without WireGuard rejects the task", a_node_without_wireguard_rejects_the_task),
    ("removal leaves nothing on the hosts", nothing_is_left),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("encrypted networks", CheckOrder::Sequence, set_up, CHECKS)]
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::with_faults(Testbed::up(2)?)?.form(1, 1)?;
    // The worker has the userspace tunnel on every machine. The manager has the kernel's WireGuard
    // where that exists.
    cluster.faults(2).hide_wireguard()?;
    cluster
        .docker(1, &["network", "create", "--driver", "overlay", "--opt", "encrypted", "sealed"])?
        .ok()?;
    cluster.docker(1, &["network", "create", "--driver", "overlay", "plain"])?.ok()?;
    for network in ["sealed", "plain"] {
        create_service(&cluster, 1, &spec(&format!("on-{network}"), network, &[]))?;
    }
    for network in ["sealed", "plain"] {
        cluster.wait_running(&format!("on-{network}"), 2, LONG_TIMEOUT)?;
    }
    Ok(cluster)
}

/// Returns the spec of a global service.
fn spec(name: &str, network: &str, constraints: &[&str]) -> Value {
    json!({
        "Name": name,
        "TaskTemplate": {
            "ContainerSpec": {"Image": WEB_1, "StopGracePeriod": 1_000_000_000_u64},
            "Networks": [{"Target": network}],
            "Placement": {"Constraints": constraints},
        },
        "Mode": {"Global": {}},
    })
}

/// The tasks of a service on hosts 1 and 2.
fn task_pair(cluster: &Cluster, service: &str) -> Result<(TaskContainer, TaskContainer)> {
    let tasks = cluster.running_tasks(service)?;
    let mut containers =
        tasks.iter().map(|task| inspect(cluster, task)).collect::<Result<Vec<_>>>()?;
    containers.sort_by_key(|container| container.host);
    let [one, two] = <[TaskContainer; 2]>::try_from(containers)
        .map_err(|containers| anyhow::anyhow!("two tasks, not {containers:?}"))?;
    ensure!((one.host, two.host) == (1, 2), "{one:?} {two:?}");
    Ok((one, two))
}

fn address(container: &TaskContainer) -> Result<String> {
    let address =
        text_at(&container.task, "/NetworksAttachments/0/Addresses/0").context("an address")?;
    Ok(address.split('/').next().unwrap_or_default().to_owned())
}

/// Sends a request that contains the marker. The response contains the client address that the
/// server saw.
fn send_marker(cluster: &Cluster, from: &TaskContainer, to: &str) -> Result<String> {
    let script =
        format!("printf 'GET /cgi-bin/client?{MARKER} HTTP/1.0\\r\\n\\r\\n' | nc -w 3 {to} {PORT}");
    let response = from.exec(cluster, &["sh", "-c", &script])?;
    ensure!(response.contains(" 200 "), "{response}");
    Ok(response)
}

/// Sends a request from the task on each host to the task on the other host.
fn check_connectivity(cluster: &Cluster, service: &str) -> Result<()> {
    check_pair(cluster, &task_pair(cluster, service)?)
}

fn check_pair(cluster: &Cluster, (one, two): &(TaskContainer, TaskContainer)) -> Result<()> {
    for (from, to) in [(one, two), (two, one)] {
        let observed = send_marker(cluster, from, &address(to)?)?;
        ensure!(
            observed.contains(&address(from)?),
            "the task saw {observed}, not {}",
            address(from)?
        );
    }
    Ok(())
}

fn vni(cluster: &Cluster, network: &str) -> Result<u32> {
    let shown = cluster.query(&Request::get(&format!("/networks/{network}")))?;
    let list = shown["Options"]["com.docker.network.driver.overlay.vxlanid_list"]
        .as_str()
        .with_context(|| shown.to_string())?;
    Ok(list.parse()?)
}

/// Counts packets since the previous call: plain VXLAN packets of `network`, WireGuard packets, and
/// packets with the marker.
fn count_packets(
    cluster: &Cluster,
    wire: &Capture,
    network: &str,
) -> Result<(usize, usize, usize)> {
    let frames = wire.frames()?;
    let vni = vni(cluster, network)?;
    let count = |is: &dyn Fn(&swarm_testkit::Frame) -> bool| {
        frames.iter().filter(|frame| is(frame)).count()
    };
    Ok((
        count(&|frame| frame.vni(VXLAN_PORT) == Some(vni)),
        count(&|frame| {
            frame.udp().is_some_and(|(port, _)| port == WIREGUARD_PORT)
                && !frame.contains(PROBE_MAGIC)
        }),
        count(&|frame| frame.contains(MARKER.as_bytes())),
    ))
}

fn dns_and_vips_work(cluster: &Cluster) -> Result<()> {
    cluster.until("the tasks reach each other", TIMEOUT, || {
        check_connectivity(cluster, "on-sealed")
    })?;
    let (one, two) = task_pair(cluster, "on-sealed")?;
    let shown = cluster.query(&Request::get("/services/on-sealed"))?;
    let vip = text_at(&shown, "/Endpoint/VirtualIPs/0/Addr").context("a VIP")?;
    let vip = vip.split('/').next().unwrap_or_default();
    let names = one.exec(cluster, &["nslookup", "tasks.on-sealed"])?;
    ensure!(names.contains(&address(&one)?) && names.contains(&address(&two)?), "{names}");
    for _ in 0..4 {
        send_marker(cluster, &one, vip)?;
        send_marker(cluster, &two, "on-sealed")?;
    }
    let mtu =
        |container: &TaskContainer| container.exec(cluster, &["cat", "/sys/class/net/eth0/mtu"]);
    ensure!(
        mtu(&one)?.trim() == "1370",
        "the MTU should allow for WireGuard's overhead: {}",
        mtu(&one)?
    );
    for number in [1, 2] {
        let key = cluster.agent(number).state_dir().join("tunnel.key");
        let mode = std::fs::metadata(&key).context("the node's key")?.permissions().mode();
        ensure!(mode & 0o777 == 0o600, "others may read the key: {mode:o}");
    }
    Ok(())
}

fn no_plaintext_is_on_the_wire(cluster: &Cluster) -> Result<()> {
    let wire = cluster.testbed().capture()?;
    check_connectivity(cluster, "on-sealed")?;
    let (plain, encrypted, marked) = count_packets(cluster, &wire, "sealed")?;
    ensure!(
        plain == 0 && marked == 0 && encrypted > 0,
        "{plain} plain, {marked} with the marker, {encrypted} encrypted"
    );
    // As a control, the capture does see unencrypted traffic.
    check_connectivity(cluster, "on-plain")?;
    let (plain, _, marked) = count_packets(cluster, &wire, "plain")?;
    ensure!(plain > 0 && marked > 0, "{plain} plain, {marked} with the marker");
    Ok(())
}

/// No packet is lost while agents are killed, stopped and restarted.
fn agent_restarts_lose_no_packet(cluster: &Cluster) -> Result<()> {
    let wire = cluster.testbed().capture()?;
    let (one, two) = task_pair(cluster, "on-sealed")?;
    let begin = format!("ping -i 0.1 {} >/tmp/pings 2>&1 & echo $! >/tmp/ping.pid", address(&two)?);
    one.exec(cluster, &["sh", "-c", &begin])?;
    let tunnels =
        || [1, 2].map(|number| tunnel_process(cluster, number).map(|process| process.pid));
    let before = tunnels();
    // A node is down 3 s after its agent is killed, so the requests run while the other agent is
    // stopped.
    cluster.agent(2).kill()?;
    cluster.agent(2).start_again()?;
    cluster.agent(1).stop()?;
    check_pair(cluster, &(one, two)).context("without the agent")?;
    cluster.agent(1).start_again()?;
    cluster.wait_ready(1, 1)?;
    cluster.until("both agents have reconciled their networks", TIMEOUT, || {
        check_connectivity(cluster, "on-sealed")
    })?;
    ensure!(tunnels() == before, "the tunnel processes changed: {before:?}, {:?}", tunnels());
    let (one, _) = task_pair(cluster, "on-sealed")?;
    let end =
        "kill -INT $(cat /tmp/ping.pid); until grep -q loss /tmp/pings; do :; done; cat /tmp/pings";
    let pings = one.exec(cluster, &["sh", "-c", end])?;
    let summary = pings.lines().find(|line| line.contains("loss")).context("no summary")?;
    let sent: usize = summary.split(' ').next().unwrap_or_default().parse()?;
    // The signal can arrive between the last request and its reply.
    ensure!(sent > 1 && (0..sent - 1).all(|seq| pings.contains(&format!("seq={seq} "))), "{pings}");
    let (plain, encrypted, marked) = count_packets(cluster, &wire, "sealed")?;
    ensure!(
        plain == 0 && marked == 0 && encrypted > 0,
        "{plain} plain, {marked} with the marker, {encrypted} encrypted"
    );
    println!("during the agent restarts: {summary}");
    Ok(())
}

/// Returns the userspace WireGuard process of a host. There is none if the kernel has WireGuard.
fn tunnel_process(cluster: &Cluster, number: u8) -> Option<Process> {
    let is_tunnel = |process: &Process| {
        process.args.get(1).is_some_and(|word| word == "tunnel") && !process.zombie
    };
    cluster.host(number).processes().into_iter().find(is_tunnel)
}

fn a_dead_tunnel_leaks_nothing(cluster: &Cluster) -> Result<()> {
    let process = tunnel_process(cluster, 2).context("no tunnel process")?;
    let wire = cluster.testbed().capture()?;
    let (one, two) = task_pair(cluster, "on-sealed")?;
    let plain_pair = task_pair(cluster, "on-plain")?;
    // The agent dies too, because it would restart the process at once.
    cluster.agent(2).kill()?;
    process.kill()?;
    ensure!(
        send_marker(cluster, &one, &address(&two)?).is_err(),
        "a task without a tunnel was reachable"
    );
    ensure!(
        send_marker(cluster, &two, &address(&one)?).is_err(),
        "a task without a tunnel reached its peer"
    );
    check_pair(cluster, &plain_pair).context("the plain network beside it")?;
    let (plain, _, _) = count_packets(cluster, &wire, "sealed")?;
    ensure!(plain == 0, "{plain} plain packets without a tunnel");
    cluster.agent(2).start_again()?;
    cluster.until("the tunnel is back", TIMEOUT, || check_connectivity(cluster, "on-sealed"))?;
    cluster.wait_ready(1, 1)?;
    tunnel_process(cluster, 2).context("no tunnel process")?.kill()?;
    cluster.until("the tunnel is back", TIMEOUT, || check_connectivity(cluster, "on-sealed"))?;
    let (plain, encrypted, _) = count_packets(cluster, &wire, "sealed")?;
    ensure!(plain == 0 && encrypted > 0, "after the restart: {plain} plain, {encrypted} encrypted");
    Ok(())
}

/// A node without kernel or userspace WireGuard rejects the task with the reason and sends no
/// plaintext.
fn a_node_without_wireguard_rejects_the_task(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(2);
    remove_service(cluster, 1, "on-sealed")?;
    cluster.until("the tunnel is gone", TIMEOUT, || {
        let namespaces = host.sh("ls /run/netns")?.lines()?;
        ensure!(!namespaces.iter().any(|name| name.contains("tunnel")), "{namespaces:?}");
        Ok(())
    })?;
    host.sh("mount --bind /dev/null /dev/net/tun")?.ok()?;
    let wire = cluster.testbed().capture()?;
    create_service(cluster, 1, &spec("on-sealed", "sealed", &["node.role==worker"]))?;
    let rejected = until("the task is rejected", TIMEOUT, || {
        let tasks = cluster.tasks("on-sealed")?;
        let rejected =
            tasks.iter().find(|task| text_at(task, "/Status/State").as_deref() == Some("rejected"));
        rejected.cloned().with_context(|| format!("{tasks:?}"))
    })?;
    let reason = text_at(&rejected, "/Status/Err").unwrap_or_default();
    ensure!(
        reason.contains("network sealed: encrypted networks are unavailable")
            && reason.contains("/dev/net/tun"),
        "{reason}"
    );
    check_connectivity(cluster, "on-plain")?;
    let (plain, _, _) = count_packets(cluster, &wire, "sealed")?;
    ensure!(plain == 0, "{plain} plain packets");
    host.sh("umount /dev/net/tun")?.ok()?;
    Ok(())
}

fn nothing_is_left(cluster: &Cluster) -> Result<()> {
    for service in ["on-sealed", "on-plain"] {
        remove_service(cluster, 1, service)?;
    }
    for host in cluster.testbed().hosts() {
        cluster.until(&format!("{} is clean", host.name()), LONG_TIMEOUT, || {
            let namespaces = host.sh("ls /run/netns")?.lines()?;
            // The ingress network stays on every node.
            ensure!(namespaces.len() == 1, "namespaces: {namespaces:?}");
            Ok(())
        })?;
    }
    Ok(())
}
