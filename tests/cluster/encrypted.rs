//! Tests that encrypted networks work like other networks and send no plaintext between hosts.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;
use swarm_testkit::{Capture, Cluster, Process, Request, WEB_1, until};
use swarm_tests::scenario::{Check, Order, Scenario};
use swarm_tests::{
    LATER, SOON, create_service, remove_service,
    services::{Live, inspect},
    text_at,
};

/// The port of the web image.
const PORT: u16 = 8080;
const VXLAN: u16 = 4789;
const SEALED: u16 = 51_820;
/// A marker that must never appear on the wire.
const MARK: &str = "what-only-the-two-may-know";

const CHECKS: &[Check<Cluster>] = &[
    ("an encrypted network carries names and virtual addresses between hosts", it_works),
    ("nobody on the wire sees more than sealed packets", nothing_is_seen),
    ("agents come and go, and no packet is lost", agents_come_and_go),
    ("nothing gets out when who seals dies, and the tunnel comes back", who_seals_dies),
    ("a node that cannot seal rejects the task", no_way_no_task),
    ("nothing is left", nothing_is_left),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("encrypted networks", Order::Sequence, set_up, CHECKS)]
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::formed(1, 1)?;
    cluster.docker(1, &["network", "create", "--driver", "overlay", "--opt", "encrypted", "sealed"])?.ok()?;
    cluster.docker(1, &["network", "create", "--driver", "overlay", "plain"])?.ok()?;
    for network in ["sealed", "plain"] {
        create_service(&cluster, 1, &spec(&format!("on-{network}"), network, &[]))?;
    }
    for network in ["sealed", "plain"] {
        cluster.wait_running(&format!("on-{network}"), 2, LATER)?;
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
fn pair(cluster: &Cluster, service: &str) -> Result<(Live, Live)> {
    let tasks = cluster.running_tasks(service)?;
    let mut places = tasks.iter().map(|task| inspect(cluster, task)).collect::<Result<Vec<_>>>()?;
    places.sort_by_key(|place| place.host);
    let [one, two] = <[Live; 2]>::try_from(places).map_err(|places| anyhow::anyhow!("two tasks, not {places:?}"))?;
    ensure!((one.host, two.host) == (1, 2), "{one:?} {two:?}");
    Ok((one, two))
}

fn address(place: &Live) -> Result<String> {
    let address = text_at(&place.task, "/NetworksAttachments/0/Addresses/0").context("an address")?;
    Ok(address.split('/').next().unwrap_or_default().to_owned())
}

/// Sends a request that contains the marker. The response contains the client address that the server saw.
fn ask(cluster: &Cluster, from: &Live, to: &str) -> Result<String> {
    let script = format!("printf 'GET /cgi-bin/client?{MARK} HTTP/1.0\\r\\n\\r\\n' | nc -w 3 {to} {PORT}");
    let answer = from.exec(cluster, &["sh", "-c", &script])?;
    ensure!(answer.contains(" 200 "), "{answer}");
    Ok(answer)
}

/// Sends a request from the task on each host to the task on the other host.
fn across(cluster: &Cluster, service: &str) -> Result<()> {
    across_pair(cluster, &pair(cluster, service)?)
}

fn across_pair(cluster: &Cluster, (one, two): &(Live, Live)) -> Result<()> {
    for (from, to) in [(one, two), (two, one)] {
        let seen = ask(cluster, from, &address(to)?)?;
        ensure!(seen.contains(&address(from)?), "the task saw {seen}, not {}", address(from)?);
    }
    Ok(())
}

fn vni(cluster: &Cluster, network: &str) -> Result<u32> {
    let shown = cluster.ask(&Request::get(&format!("/networks/{network}")))?;
    let list = shown["Options"]["com.docker.network.driver.overlay.vxlanid_list"].as_str().with_context(|| shown.to_string())?;
    Ok(list.parse()?)
}

/// Counts packets since the previous call: plain VXLAN packets of `network`, WireGuard packets, and packets with the marker.
fn seen(cluster: &Cluster, wire: &Capture, network: &str) -> Result<(usize, usize, usize)> {
    let (frames, vni) = (wire.frames()?, vni(cluster, network)?);
    let count = |is: &dyn Fn(&swarm_testkit::Frame) -> bool| frames.iter().filter(|frame| is(frame)).count();
    Ok((
        count(&|frame| frame.vni(VXLAN) == Some(vni)),
        count(&|frame| frame.udp().is_some_and(|(port, _)| port == SEALED)),
        count(&|frame| frame.contains(MARK.as_bytes())),
    ))
}

fn it_works(cluster: &Cluster) -> Result<()> {
    cluster.until("the tasks reach each other", SOON, || across(cluster, "on-sealed"))?;
    let (one, two) = pair(cluster, "on-sealed")?;
    let shown = cluster.ask(&Request::get("/services/on-sealed"))?;
    let vip = text_at(&shown, "/Endpoint/VirtualIPs/0/Addr").context("a virtual address")?;
    let vip = vip.split('/').next().unwrap_or_default();
    let names = one.exec(cluster, &["nslookup", "tasks.on-sealed"])?;
    ensure!(names.contains(&address(&one)?) && names.contains(&address(&two)?), "{names}");
    for _ in 0..4 {
        ask(cluster, &one, vip)?;
        ask(cluster, &two, "on-sealed")?;
    }
    let mtu = |place: &Live| place.exec(cluster, &["cat", "/sys/class/net/eth0/mtu"]);
    ensure!(mtu(&one)?.trim() == "1370", "room for the seal: {}", mtu(&one)?);
    for number in [1, 2] {
        let key = cluster.agent(number).state_dir().join("tunnel.key");
        let mode = std::fs::metadata(&key).context("the node's key")?.permissions().mode();
        ensure!(mode & 0o777 == 0o600, "others may read the key: {mode:o}");
    }
    Ok(())
}

fn nothing_is_seen(cluster: &Cluster) -> Result<()> {
    let wire = cluster.bed().capture()?;
    across(cluster, "on-sealed")?;
    let (plain, sealed, marked) = seen(cluster, &wire, "sealed")?;
    ensure!(plain == 0 && marked == 0 && sealed > 0, "{plain} plain, {marked} with the mark, {sealed} sealed");
    // As a control, the capture does see unencrypted traffic.
    across(cluster, "on-plain")?;
    let (plain, _, marked) = seen(cluster, &wire, "plain")?;
    ensure!(plain > 0 && marked > 0, "{plain} plain, {marked} with the mark");
    Ok(())
}

/// No packet is lost while agents are killed, stopped and restarted.
fn agents_come_and_go(cluster: &Cluster) -> Result<()> {
    let wire = cluster.bed().capture()?;
    let (one, two) = pair(cluster, "on-sealed")?;
    let begin = format!("ping -i 0.1 {} >/tmp/pings 2>&1 & echo $! >/tmp/ping.pid", address(&two)?);
    one.exec(cluster, &["sh", "-c", &begin])?;
    let tunnels = || [1, 2].map(|number| sealer(cluster, number).map(|process| process.pid));
    let before = tunnels();
    cluster.agent(2).kill()?;
    across_pair(cluster, &(one, two)).context("without the agent")?;
    cluster.agent(2).start_again()?;
    cluster.agent(1).restart()?;
    cluster.wait_ready(1, 1)?;
    cluster.until("both agents have looked at their networks", SOON, || across(cluster, "on-sealed"))?;
    ensure!(tunnels() == before, "the processes that seal are others: {before:?}, {:?}", tunnels());
    let (one, _) = pair(cluster, "on-sealed")?;
    let end = "kill -INT $(cat /tmp/ping.pid); until grep loss /tmp/pings; do :; done;";
    let pings = one.exec(cluster, &["sh", "-c", end])?;
    ensure!(pings.contains(" 0% packet loss"), "{pings}");
    let (plain, sealed, marked) = seen(cluster, &wire, "sealed")?;
    ensure!(plain == 0 && marked == 0 && sealed > 0, "{plain} plain, {marked} with the mark, {sealed} sealed");
    println!("while agents came and went: {}", pings.trim());
    Ok(())
}

/// Returns the userspace WireGuard process of a host. There is none if the kernel has WireGuard.
fn sealer(cluster: &Cluster, number: u8) -> Option<Process> {
    let is_it = |process: &Process| process.args.get(1).is_some_and(|word| word == "tunnel") && !process.zombie;
    cluster.host(number).processes().into_iter().find(is_it)
}

fn who_seals_dies(cluster: &Cluster) -> Result<()> {
    let Some(process) = sealer(cluster, 2) else {
        println!("the kernel seals: not checked");
        return Ok(());
    };
    let wire = cluster.bed().capture()?;
    let (one, two) = pair(cluster, "on-sealed")?;
    let beside = pair(cluster, "on-plain")?;
    // The agent dies too, because it would restart the process at once.
    cluster.agent(2).kill()?;
    process.kill()?;
    ensure!(ask(cluster, &one, &address(&two)?).is_err(), "an answer came though nobody unseals");
    ensure!(ask(cluster, &two, &address(&one)?).is_err(), "an answer came though nobody seals");
    across_pair(cluster, &beside).context("the plain network beside it")?;
    let (plain, _, _) = seen(cluster, &wire, "sealed")?;
    ensure!(plain == 0, "{plain} plain packets while nobody seals");
    cluster.agent(2).start_again()?;
    cluster.until("the tunnel is back", SOON, || across(cluster, "on-sealed"))?;
    cluster.wait_ready(1, 1)?;
    sealer(cluster, 2).context("nobody seals")?.kill()?;
    cluster.until("the tunnel is back", SOON, || across(cluster, "on-sealed"))?;
    let (plain, sealed, _) = seen(cluster, &wire, "sealed")?;
    ensure!(plain == 0 && sealed > 0, "after the restart: {plain} plain, {sealed} sealed");
    Ok(())
}

/// A node without kernel or userspace WireGuard rejects the task with the reason and sends no plaintext.
fn no_way_no_task(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(2);
    let has_kernels = host.sh("ip link add probe type wireguard && ip link del probe")?;
    if has_kernels.status.success() {
        println!("this kernel has WireGuard, so a host without TUN devices can seal: not checked");
        return Ok(());
    }
    remove_service(cluster, 1, "on-sealed")?;
    cluster.until("the tunnel is gone", SOON, || {
        let namespaces = host.sh("ls /run/netns")?.lines()?;
        ensure!(!namespaces.iter().any(|name| name.contains("tunnel")), "{namespaces:?}");
        Ok(())
    })?;
    host.sh("mount --bind /dev/null /dev/net/tun")?.ok()?;
    let wire = cluster.bed().capture()?;
    create_service(cluster, 1, &spec("on-sealed", "sealed", &["node.role==worker"]))?;
    let rejected = until("the task is rejected", SOON, || {
        let tasks = cluster.tasks("on-sealed")?;
        let rejected = tasks.iter().find(|task| text_at(task, "/Status/State").as_deref() == Some("rejected"));
        rejected.cloned().with_context(|| format!("{tasks:?}"))
    })?;
    let why = text_at(&rejected, "/Status/Err").unwrap_or_default();
    ensure!(why.contains("network sealed: encrypted networks cannot be carried") && why.contains("/dev/net/tun"), "{why}");
    across(cluster, "on-plain")?;
    let (plain, _, _) = seen(cluster, &wire, "sealed")?;
    ensure!(plain == 0, "{plain} plain packets");
    host.sh("umount /dev/net/tun")?.ok()?;
    Ok(())
}

fn nothing_is_left(cluster: &Cluster) -> Result<()> {
    for service in ["on-sealed", "on-plain"] {
        remove_service(cluster, 1, service)?;
    }
    for host in cluster.bed().hosts() {
        cluster.until(&format!("{} is clean", host.name()), LATER, || {
            let namespaces = host.sh("ls /run/netns")?.lines()?;
            // The ingress network stays on every node.
            ensure!(namespaces.len() == 1, "namespaces: {namespaces:?}");
            Ok(())
        })?;
    }
    Ok(())
}
