//! Measures the resident memory of the daemons on an idle host.

use crate::benchmark::{Benchmark, Options};
use crate::{
    docker_swarm,
    report::Measurement,
    usage::{ResourceUsage, mb},
};
use anyhow::{Context, Result};
use std::{thread, time::Duration};
use swarm_testkit::Cluster;

pub(super) const BENCHMARK: Benchmark = Benchmark { name: "idle", title: "Resident memory while idle, one manager host", run };

const RSS_MAX: u64 = 40_000_000;
/// The idle time before the measurement.
const IDLE: Duration = Duration::from_secs(10);

fn run(options: Options) -> Result<Vec<Measurement>> {
    let cluster = Cluster::formed(1, 0)?;
    if !options.quick {
        docker_swarm::form(&cluster, 1)?;
    }
    thread::sleep(IDLE);
    let rss = |pid: u32| Ok::<_, anyhow::Error>(ResourceUsage::of(pid)?.rss);
    let agent = rss(cluster.agent(1).process().context("no agent")?.pid)?;
    let manager = rss(cluster.agent(1).manager().context("no manager")?.pid)?;
    let dockerd = rss(cluster.host(1).dockerd().context("no dockerd")?.pid)?;
    Ok(vec![Measurement {
        label: "manager + agent (Docker: all of dockerd, which includes its swarm part)".to_owned(),
        docker: (!options.quick).then(|| mb(dockerd)),
        ours: format!("{} ({} + {})", mb(manager + agent), mb(manager), mb(agent)),
        ratio: format!("{:.2} × dockerd", (manager + agent) as f64 / dockerd as f64),
        target: format!("≤ {}", mb(RSS_MAX)),
        reached: Some(manager + agent <= RSS_MAX),
        ..Measurement::default()
    }])
}
