//! Tests that DNS and VIPs follow task changes, also after a partition, and prints how long that
//! takes.

use std::collections::BTreeSet;
use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster};
use swarm_tests::{
    LONG_TIMEOUT, TIMEOUT,
    networks::task_endpoints,
    services::{TaskContainer, service, update, wait_for_container},
};

use super::{PORT, responder_via, service_vip};

/// The partition lasts long enough for every back-off to reach its maximum.
const PARTITION_DURATION: Duration = Duration::from_secs(30);
/// The number of consecutive correct samples that a check needs.
const SAMPLES_MIN: usize = 5;

/// Samples in a loop: the machine's uptime, the addresses of `tasks.web`, and the task that
/// responds at the VIP, if one is given. The request has a short timeout, so that a dead address
/// does not distort the timing.
const SAMPLE_SCRIPT: &str = "while [ ! -e /tmp/over ]; do now=$(cut -d' ' -f1 /proc/uptime); \
    names=$(nslookup tasks.web | sed -n '/^Name/,$s/^Address[^:]*: *//p'); \
    [ $1 = none ] || who=$(printf 'GET / HTTP/1.0\\r\\n\\r\\n' | timeout 0.3 nc $1 $0 | tail -n 1); \
    echo $now,$names,$who; sleep 0.05; done > /tmp/seen";

pub(super) fn dns_drops_an_exited_task(cluster: &Cluster) -> Result<()> {
    let client = wait_for_container(cluster, "client")?;
    // No VIP is sampled, because a request to the killed task would delay the next sample.
    start_sampling(cluster, client.host, &client.id()?, "none")?;
    cluster.wait_running("web", 3, LONG_TIMEOUT)?;
    println!("DNS returned a task for {:?} after it exited", kill_one_task(cluster, &client)?);
    client.exec(cluster, &["touch", "/tmp/over"])?;
    Ok(())
}

/// Kills a container of the service and returns how long DNS still returned its address.
fn kill_one_task(cluster: &Cluster, client: &TaskContainer) -> Result<Duration> {
    let ended = task_endpoints(cluster, "web")?
        .into_iter()
        .find(|task| task.host != client.host)
        .context("a task on another host")?;
    let is_found = |sample: &Sample| {
        sample
            .addresses
            .iter()
            .any(|found| ended.addresses.iter().any(|address| address.to_string() == *found))
    };
    cluster.until("DNS returns the task", TIMEOUT, || {
        ensure!(
            read_samples(cluster, client.host, &client.id()?)?.last().is_some_and(is_found),
            "not yet"
        );
        Ok(())
    })?;
    cluster.host(ended.host).docker(&["kill", &ended.container])?.ok()?;
    let killed = uptime()?;
    cluster.until("DNS drops the task", TIMEOUT, || {
        let samples = read_samples(cluster, client.host, &client.id()?)?;
        let gone = samples.iter().rev().take_while(|sample| !is_found(sample)).count();
        ensure!(gone >= SAMPLES_MIN, "DNS still returns the task");
        Ok(since(killed, samples[samples.len() - gone].at))
    })
}

/// Starts the sampling loop in a container.
fn start_sampling(cluster: &Cluster, host: u8, container: &str, vip: &str) -> Result<()> {
    // This calls dockerd directly, because the host may be unable to reach a manager.
    cluster
        .host(host)
        .docker(&[
            "exec",
            "--detach",
            container,
            "sh",
            "-c",
            SAMPLE_SCRIPT,
            &PORT.to_string(),
            vip,
        ])?
        .ok()
        .map(drop)
}

fn read_samples(cluster: &Cluster, host: u8, container: &str) -> Result<Vec<Sample>> {
    let shown = cluster.host(host).docker(&["exec", container, "cat", "/tmp/seen"])?.ok()?;
    shown.lines().map(Sample::read).collect()
}

pub(super) fn a_node_converges_after_a_partition(cluster: &Cluster) -> Result<()> {
    cluster
        .docker(
            3,
            &[
                "run",
                "--detach",
                "--name",
                "witness",
                "--network",
                "front",
                BUSYBOX,
                "sleep",
                "3600",
            ],
        )?
        .ok()?;
    let cut = Instant::now();
    cluster.host(3).disconnect()?;
    cluster.until("the node is down", TIMEOUT, || {
        let node = cluster.node(3)?;
        ensure!(node["Status"]["State"] == "down", "{}", node["Status"]);
        Ok(())
    })?;
    // All tasks are replaced during the partition.
    update(cluster, "web", "--force")?;
    cluster.until("the update is complete", LONG_TIMEOUT, || {
        let state = service(cluster, "web")?["UpdateStatus"]["State"].clone();
        ensure!(state == "completed" && cluster.running_tasks("web")?.len() == 3, "{state}");
        Ok(())
    })?;
    let tasks = task_endpoints(cluster, "web")?;
    let addresses: BTreeSet<String> =
        tasks.iter().flat_map(|task| &task.addresses).map(ToString::to_string).collect();
    let names: BTreeSet<&str> = tasks.iter().filter_map(|task| task.container.get(..12)).collect();
    let vip = service_vip(cluster, "web", "front")?;
    thread::sleep(PARTITION_DURATION.saturating_sub(cut.elapsed()));
    start_sampling(cluster, 3, "witness", &vip)?;
    let back = uptime()?;
    cluster.host(3).reconnect()?;

    let is_right = |sample: &Sample| {
        let found: BTreeSet<String> = sample.addresses.iter().cloned().collect();
        !found.is_empty()
            && found.is_subset(&addresses)
            && found.len() == names.len()
            && names.contains(sample.responder.as_str())
    };
    let right_after =
        cluster.until("the containers of the host see the current tasks", TIMEOUT, || {
            let samples = read_samples(cluster, 3, "witness")?;
            let right = samples.iter().rev().take_while(|sample| is_right(sample)).count();
            ensure!(right >= SAMPLES_MIN, "{:?}, not {addresses:?} and {names:?}", samples.last());
            Ok(since(back, samples[samples.len() - right].at))
        })?;
    // The routing mesh works on the host again.
    for _ in 0..6 {
        responder_via(cluster, 3)?;
    }
    cluster.wait_ready(1, 2)?;
    cluster.docker(3, &["rm", "--force", "witness"])?.ok()?;
    println!("converged {right_after:?} after the host was back");
    Ok(())
}

#[derive(Debug)]
struct Sample {
    /// The machine's uptime in seconds when the sample started.
    at: f64,
    addresses: Vec<String>,
    responder: String,
}

impl Sample {
    fn read(line: &str) -> Result<Self> {
        let fields = || line.splitn(3, ',');
        let field = |number| fields().nth(number).with_context(|| line.to_owned());
        let addresses = field(1)?.split_whitespace().map(str::to_owned).collect();
        Ok(Self {
            at: field(0)?.parse()?,
            addresses,
            responder: field(2)?.split(' ').next().unwrap_or_default().to_owned(),
        })
    }
}

fn since(started_at: f64, at: f64) -> Duration {
    Duration::from_secs_f64((at - started_at).max(0.0))
}

fn uptime() -> Result<f64> {
    let text = fs::read_to_string("/proc/uptime")?;
    Ok(text.split(' ').next().context("a number")?.parse()?)
}
