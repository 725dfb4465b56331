//! Measures uploads through the proxy and writes to the managers over delayed links.
//!
//! The managers and the members of etcd share three hosts. Each client runs on the host of the
//! member that it writes to.

use super::proxy::uploads;
use crate::benchmark::{Benchmark, Options, median, millis, ratios, runtime};
use crate::{
    etcd::Etcd,
    load::{self, Target},
    queries,
    report::Measurement,
};
use anyhow::{Context, Result};
use std::{net::SocketAddr, time::Duration};
use swarm_testkit::{Cluster, Host, Testbed};

pub(super) const BENCHMARK: Benchmark =
    Benchmark { name: "distance", title: "Uploads and writes at a distance", run };

const MANAGERS: u8 = 3;
/// A round trip between two hosts passes a link four times.
const LINK_DELAY: Duration = Duration::from_millis(50);
/// The duration of one round for one system.
const SPAN: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(60);

fn run(options: Options) -> Result<Vec<Measurement>> {
    let rounds = if options.quick { 1 } else { 5 };
    let mut lines = uploads::measure(rounds)?;
    let testbed = Testbed::up(MANAGERS)?;
    let _links = testbed
        .hosts()
        .iter()
        .map(|host| testbed.move_away(host, LINK_DELAY, 0.0))
        .collect::<Result<Vec<_>>>()?;
    let cluster = Cluster::on(testbed)?.form(MANAGERS, 0)?;
    let etcd = Etcd::start_on(cluster.testbed())?;
    for is_on_leader in [true, false] {
        for clients in [1, 32] {
            lines.push(compare_writes(&cluster, &etcd, is_on_leader, clients, rounds)?);
        }
    }
    Ok(lines)
}

fn compare_writes(
    cluster: &Cluster,
    etcd: &Etcd,
    is_on_leader: bool,
    clients: usize,
    rounds: usize,
) -> Result<Measurement> {
    let role = if is_on_leader { "leader" } else { "follower" };
    let choose_host =
        |leader: u8| cluster.host(if is_on_leader { leader } else { leader % MANAGERS + 1 });
    let mut theirs = Vec::new();
    let mut ours = Vec::new();
    for round in 0..rounds {
        let time_writes = |host: &Host, target: Target| {
            let report = host.run_in_netns(|| {
                runtime()?.block_on(load::run(
                    &target,
                    clients,
                    SPAN,
                    &format!("{role}-{clients}-{round}"),
                ))
            });
            report.map(|report| Duration::from_secs_f64(report.quantile_ms(0.5) / 1000.0))
        };
        let leader = cluster.testbed().run_outside(|| runtime()?.block_on(etcd.leader()))?;
        let host = choose_host(
            (1..=MANAGERS)
                .find(|number| cluster.host(*number).ip() == leader.ip())
                .context("no host has etcd's leader")?,
        );
        theirs.push(time_writes(host, Target::Etcd(SocketAddr::from((host.ip(), leader.port()))))?);
        let host = choose_host(queries::find_leader(MANAGERS, TIMEOUT, |number, request| {
            cluster.api(number, request)
        })?);
        ours.push(time_writes(host, Target::Configs(cluster.agent(host.number()).socket()))?);
    }
    Ok(Measurement {
        label: format!(
            "a write on a {role}, managers 200 ms apart, {clients} at a time, median of {rounds} rounds"
        ),
        etcd: Some(millis(median(&theirs))),
        ours: millis(median(&ours)),
        ratio: ratios(median(&ours), &[("etcd", &theirs)]),
        target: "≤ 1.2 × etcd".to_owned(),
        reached: Some(median(&ours) <= median(&theirs).mul_f64(1.2)),
        ..Measurement::default()
    })
}
