//! Measures how long a client of `examples/postgres-ha` cannot write when the primary changes.
//!
//! Our name and HAProxy see the same promotions. An update is compared with one of plain services
//! that have the same settings of Patroni. All figures thus include the time until a synchronous
//! replica follows the new primary.

use crate::benchmark::{Benchmark, Options, median, ratios, summarize};
use crate::report::Measurement;
use anyhow::{Context, Result};
use std::fs;
use std::time::{Duration, UNIX_EPOCH};
use swarm_testkit::patroni::{self, RowWriter};
use swarm_testkit::{COMMAND_TIMEOUT, Cluster, load_image, repository_root};

pub(crate) const BENCHMARK: Benchmark =
    Benchmark { name: "primary", title: "Writes while the primary of Patroni changes", run };

const BY_NAME: RowWriter = RowWriter { name: "by-name", target: "host=db", pause_seconds: 0.05 };
const BY_HAPROXY: RowWriter = RowWriter { name: "by-haproxy", target: "host=haproxy", ..BY_NAME };
const BY_LIST: RowWriter = RowWriter {
    name: "by-list",
    target: "host=db-1,db-2,db-3 target_session_attrs=read-write",
    ..BY_NAME
};
const ON_FIRST_HOST: &str = "--constraint node.hostname==h1";
/// Plain services lack these settings, and their etcd never forms with a health check.
const MEMBER_SETTINGS: &[&str] =
    &["swarm.primary", "swarm.quorum", "swarm.unhealthy", "pre_stop", "etcdctl"];
/// A shorter gap between two rows is the noise of a busy machine.
const PAUSE_MIN: Duration = Duration::from_millis(300);

fn run(options: Options) -> Result<Vec<Measurement>> {
    let rounds = if options.quick { 1 } else { 3 };

    let cluster = Cluster::formed(1, 2)?;
    patroni::deploy(&cluster, &[])?;
    let ours = measure_updates(&cluster, &BY_NAME, rounds)?;
    let promotions = measure_promotions(&cluster, rounds)?;
    drop(cluster);

    let cluster = Cluster::formed(1, 2)?;
    patroni::deploy(&cluster, MEMBER_SETTINGS)?;
    let plain = measure_updates(&cluster, &BY_LIST, rounds)?;

    let is_fast = median(&ours.pauses) <= median(&plain.pauses).mul_f64(0.4);
    let updates = Measurement {
        label: "writes pause during an update of all members".to_owned(),
        baseline: Some(format!("plain services: {}", plain.describe())),
        ours: ours.describe(),
        ratio: ratios(median(&ours.pauses), &[("plain services", &plain.pauses[..])]),
        target: "≤ 0.4 × plain services, one switchover".to_owned(),
        reached: Some(is_fast && ours.switchovers.iter().all(|count| *count == 1)),
        ..Measurement::default()
    };
    Ok(vec![promotions, updates])
}

/// One entry for each update.
#[derive(Default)]
struct UpdateSamples {
    pauses: Vec<Duration>,
    switchovers: Vec<u32>,
}

impl UpdateSamples {
    fn describe(&self) -> String {
        format!("{}; switchovers {:?}", summarize(&self.pauses), self.switchovers)
    }
}

fn measure_updates(cluster: &Cluster, writer: &RowWriter, rounds: u8) -> Result<UpdateSamples> {
    writer.start(cluster, ON_FIRST_HOST)?;

    let mut samples = UpdateSamples::default();
    for _ in 0..rounds {
        let first = writer.wait_for_row(cluster, 1)?;
        patroni::update_members(cluster)?;
        let last = writer.wait_for_row(cluster, 1)?;

        let mut rows = writer.read_journal(cluster, 1)?;
        rows.retain(|row| row.since_epoch >= first.since_epoch);
        let gaps =
            rows.windows(2).map(|pair| pair[1].since_epoch.saturating_sub(pair[0].since_epoch));
        samples.pauses.push(gaps.filter(|gap| *gap >= PAUSE_MIN).sum());
        samples.switchovers.push(last.timeline - first.timeline);
    }
    Ok(samples)
}

fn measure_promotions(cluster: &Cluster, rounds: u8) -> Result<Measurement> {
    start_haproxy(cluster)?;
    BY_HAPROXY.start(cluster, ON_FIRST_HOST)?;
    BY_HAPROXY.wait_for_row(cluster, 1)?;

    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let former = patroni::wait_for_members(cluster)?.primary;
        let timeline = BY_NAME.wait_for_row(cluster, 1)?.timeline + 1;

        // Patroni hands over when it ends, and its task is then replaced.
        patroni::exec(cluster, former, &["sh", "-ec", "patroni-member prepare-stop; kill 1"])?;

        ours.push(measure_first_write(cluster, &BY_NAME, timeline)?);
        theirs.push(measure_first_write(cluster, &BY_HAPROXY, timeline)?);
    }

    Ok(Measurement {
        label: "a replica is promoted → the first write".to_owned(),
        baseline: Some(format!("HAProxy: {}", summarize(&theirs))),
        ours: summarize(&ours),
        ratio: ratios(median(&ours), &[("HAProxy", &theirs[..])]),
        target: "≤ 0.25 × HAProxy".to_owned(),
        reached: Some(median(&ours) <= median(&theirs) / 4),
        ..Measurement::default()
    })
}

fn start_haproxy(cluster: &Cluster) -> Result<()> {
    let file = repository_root().join("benchmarks/src/suite/services/haproxy.cfg");
    let create = "service create --detach --no-resolve-image --name haproxy --network pg_default
        --config source=haproxy,target=/etc/haproxy.cfg swarm-example/haproxy:1";

    load_image(cluster, "haproxy")?;
    patroni::run_swarm(cluster, "config create haproxy", &[&file.to_string_lossy()])?;
    patroni::run_swarm(cluster, create, &[])
}

/// PostgreSQL writes the history file of a timeline at its promotion.
fn measure_first_write(cluster: &Cluster, writer: &RowWriter, timeline: u32) -> Result<Duration> {
    let first = cluster.until("a write to the new primary", COMMAND_TIMEOUT, || {
        let rows = writer.read_journal(cluster, 1)?;
        rows.into_iter().find(|row| row.timeline == timeline).context("there is none")
    })?;

    let primary = cluster.host(patroni::wait_for_members(cluster)?.primary);
    let history = format!("volumes/pg_data/_data/data/pg_wal/{timeline:08X}.history");
    let promoted_at = fs::metadata(primary.docker_data().join(history))?.modified()?;
    Ok(first.since_epoch.saturating_sub(promoted_at.duration_since(UNIX_EPOCH)?))
}
