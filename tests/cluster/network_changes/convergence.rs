//! Tests that DNS and VIPs follow task changes, also after a partition, and prints how long that takes.

use std::collections::BTreeSet;
use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster};
use swarm_tests::{
    LATER, SOON,
    networks::places,
    services::{Live, live, service, update},
};

use super::{PORT, answer_by, virtual_address};

/// The partition lasts long enough for every back-off to reach its maximum.
const AWAY: Duration = Duration::from_secs(30);
/// The number of consecutive correct samples that a check needs.
const SEEN_MIN: usize = 5;

/// Samples in a loop: the machine's uptime, the addresses of `tasks.web`, and the task that responds at the VIP, if one is given. The
/// request has a short timeout, so that a dead address does not distort the timing.
const LOOK: &str = "while [ ! -e /tmp/over ]; do now=$(cut -d' ' -f1 /proc/uptime); \
    names=$(nslookup tasks.web | sed -n '/^Name/,$s/^Address[^:]*: *//p'); \
    [ $1 = none ] || who=$(printf 'GET / HTTP/1.0\\r\\n\\r\\n' | timeout 0.3 nc $1 $0 | tail -n 1); \
    echo $now,$names,$who; sleep 0.05; done > /tmp/seen";

pub(super) fn names_follow(cluster: &Cluster) -> Result<()> {
    let client = live(cluster, "client")?;
    // No VIP is sampled, because a request to the killed task would delay the next sample.
    look_from(cluster, client.host, &client.id()?, "none")?;
    cluster.wait_running("web", 3, LATER)?;
    println!("the name led to a task for {:?} after its end", end_one(cluster, &client)?);
    client.exec(cluster, &["touch", "/tmp/over"])?;
    Ok(())
}

/// Kills a container of the service and returns how long DNS still returned its address.
fn end_one(cluster: &Cluster, client: &Live) -> Result<Duration> {
    let ended = places(cluster, "web")?.into_iter().find(|task| task.host != client.host).context("a task on another host")?;
    let is_found = |seen: &Seen| seen.addresses.iter().any(|found| ended.addresses.iter().any(|address| address.to_string() == *found));
    cluster.until("the name leads to the task", SOON, || {
        ensure!(seen_in(cluster, client.host, &client.id()?)?.last().is_some_and(is_found), "not yet");
        Ok(())
    })?;
    cluster.host(ended.host).docker(&["kill", &ended.container])?.ok()?;
    let killed = uptime()?;
    cluster.until("the name does not lead to the task", SOON, || {
        let seen = seen_in(cluster, client.host, &client.id()?)?;
        let gone = seen.iter().rev().take_while(|seen| !is_found(seen)).count();
        ensure!(gone >= SEEN_MIN, "it does");
        Ok(since(killed, seen[seen.len() - gone].at))
    })
}

/// Starts the sampling loop in a container.
fn look_from(cluster: &Cluster, host: u8, container: &str, vip: &str) -> Result<()> {
    // This calls dockerd directly, because the host may be unable to reach a manager.
    cluster.host(host).docker(&["exec", "--detach", container, "sh", "-c", LOOK, &PORT.to_string(), vip])?.ok().map(drop)
}

fn seen_in(cluster: &Cluster, host: u8, container: &str) -> Result<Vec<Seen>> {
    let shown = cluster.host(host).docker(&["exec", container, "cat", "/tmp/seen"])?.ok()?;
    shown.lines().map(Seen::read).collect()
}

pub(super) fn cut_off(cluster: &Cluster) -> Result<()> {
    cluster.docker(3, &["run", "--detach", "--name", "witness", "--network", "front", BUSYBOX, "sleep", "3600"])?.ok()?;
    let cut = Instant::now();
    cluster.host(3).cut()?;
    cluster.until("the node is down", SOON, || {
        let node = cluster.node(3)?;
        ensure!(node["Status"]["State"] == "down", "{}", node["Status"]);
        Ok(())
    })?;
    // All tasks are replaced during the partition.
    update(cluster, "web", "--force")?;
    cluster.until("the update is complete", LATER, || {
        let state = service(cluster, "web")?["UpdateStatus"]["State"].clone();
        ensure!(state == "completed" && cluster.running_tasks("web")?.len() == 3, "{state}");
        Ok(())
    })?;
    let tasks = places(cluster, "web")?;
    let addresses: BTreeSet<String> = tasks.iter().flat_map(|task| &task.addresses).map(ToString::to_string).collect();
    let names: BTreeSet<&str> = tasks.iter().filter_map(|task| task.container.get(..12)).collect();
    let vip = virtual_address(cluster, "web", "front")?;
    thread::sleep(AWAY.saturating_sub(cut.elapsed()));
    look_from(cluster, 3, "witness", &vip)?;
    let back = uptime()?;
    cluster.host(3).heal()?;

    let is_right = |seen: &Seen| {
        let found: BTreeSet<String> = seen.addresses.iter().cloned().collect();
        !found.is_empty() && found.is_subset(&addresses) && found.len() == names.len() && names.contains(seen.who.as_str())
    };
    let right_after = cluster.until("the containers of the host see the present tasks", SOON, || {
        let seen = seen_in(cluster, 3, "witness")?;
        let right = seen.iter().rev().take_while(|seen| is_right(seen)).count();
        ensure!(right >= SEEN_MIN, "{:?}, not {addresses:?} and {names:?}", seen.last());
        Ok(since(back, seen[seen.len() - right].at))
    })?;
    // The routing mesh works on the host again.
    for _ in 0..6 {
        answer_by(cluster, 3)?;
    }
    cluster.wait_ready(1, 2)?;
    cluster.docker(3, &["rm", "--force", "witness"])?.ok()?;
    println!("right {right_after:?} after the host was back");
    Ok(())
}

#[derive(Debug)]
struct Seen {
    /// The machine's uptime in seconds when the sample started.
    at: f64,
    addresses: Vec<String>,
    who: String,
}

impl Seen {
    fn read(line: &str) -> Result<Self> {
        let fields = || line.splitn(3, ',');
        let field = |number| fields().nth(number).with_context(|| line.to_owned());
        let addresses = field(1)?.split_whitespace().map(str::to_owned).collect();
        Ok(Self { at: field(0)?.parse()?, addresses, who: field(2)?.split(' ').next().unwrap_or_default().to_owned() })
    }
}

fn since(begun: f64, at: f64) -> Duration {
    Duration::from_secs_f64((at - begun).max(0.0))
}

fn uptime() -> Result<f64> {
    let text = fs::read_to_string("/proc/uptime")?;
    Ok(text.split(' ').next().context("a number")?.parse()?)
}
