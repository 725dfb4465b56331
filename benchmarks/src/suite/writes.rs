//! Measures acknowledged writes per second to three managers: configs of 300 bytes from 1, 32 and
//! 256 clients.
//!
//! Clients write directly to the leader, as they do with etcd and dockerd. A full run also writes
//! through the agent, as users do. All systems write to the same disk, in turn. "CPU" is the CPU
//! time per write of all servers of one system. It limits the rate when they share the cores of one
//! machine.

use crate::benchmark::{Benchmark, Options, runtime};
use crate::{
    docker_swarm,
    etcd::Etcd,
    load::{self, LoadReport, Target},
    managers::{Manager, Managers},
    queries,
    report::Measurement,
    usage::ResourceUsage,
};
use anyhow::{Context, Result};
use std::time::{Duration, Instant};
use swarm_testkit::Cluster;

pub(super) const BENCHMARK: Benchmark = Benchmark {
    name: "writes",
    title: "Acknowledged writes/s, three managers, configs of 300 bytes",
    run,
};

const CLIENTS: [usize; 3] = [1, 32, 256];
const ROUNDS: usize = 3;
const ROUNDS_QUICK: usize = 2;
/// The duration of one round for one system.
const SPAN: Duration = Duration::from_secs(3);
/// A system is idle when it uses a tenth of a core for this long. A manager starts a postponed
/// snapshot within a second.
const IDLE_WINDOW: Duration = Duration::from_millis(1100);
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the target rate as multiples of Docker's rate and of etcd's rate.
fn target_ratios(clients: usize, is_through_agent: bool) -> (f64, f64) {
    match clients {
        1 => (1.0, 1.0),
        32 if is_through_agent => (8.0, 1.0),
        32 => (8.0, 1.5),
        _ if is_through_agent => (1.0, 1.0),
        _ => (1.0, 2.0),
    }
}

struct Systems {
    docker: Option<System>,
    etcd: Option<System>,
    agent: Option<System>,
    ours: System,
}

/// The endpoint of one system and the PIDs of its servers.
struct System {
    target: Target,
    servers: Vec<u32>,
}

impl System {
    async fn load(&self, clients: usize, tag: &str) -> Result<LoadReport> {
        let before = self.cpu()?;
        let mut load = load::run(&self.target, clients, SPAN, tag)
            .await
            .with_context(|| format!("writing to {:?}", self.target))?;
        load.cpu = self.cpu_when_idle().await?.saturating_sub(before);
        Ok(load)
    }

    /// Waits for snapshots and compactions, which would otherwise slow down the next system, and
    /// count for none.
    async fn cpu_when_idle(&self) -> Result<Duration> {
        let started_at = Instant::now();
        let mut cpu = self.cpu()?;
        loop {
            tokio::time::sleep(IDLE_WINDOW).await;
            let before = std::mem::replace(&mut cpu, self.cpu()?);
            if cpu - before <= IDLE_WINDOW / 10 || started_at.elapsed() > IDLE_TIMEOUT {
                return Ok(cpu);
            }
        }
    }

    fn cpu(&self) -> Result<Duration> {
        self.servers.iter().map(|pid| ResourceUsage::of(*pid).map(|usage| usage.cpu)).sum()
    }
}

fn run(options: Options) -> Result<Vec<Measurement>> {
    let runtime = runtime()?;
    runtime.block_on(async {
        // This call blocks, which is harmless because no client runs yet.
        let cluster = if options.quick { None } else { Some(Cluster::formed(3, 0)?) };
        let managers = Managers::start(3).await?;
        let etcd = if Etcd::is_installed() { Some(Etcd::start().await?) } else { None };
        if let Some(cluster) = &cluster {
            docker_swarm::form(cluster, 3)?;
        }
        let systems = Systems {
            docker: cluster.as_ref().map(docker_system).transpose()?,
            agent: cluster.as_ref().map(agent_system).transpose()?,
            etcd: match &etcd {
                Some(etcd) => Some(System {
                    target: Target::Etcd(etcd.leader().await?),
                    servers: etcd.pids(),
                }),
                None => None,
            },
            ours: System {
                target: Target::Configs(managers.leader().await?.socket()),
                servers: managers.members().iter().map(Manager::pid).collect(),
            },
        };
        let mut lines = Vec::new();
        for clients in CLIENTS {
            lines.extend(
                measure(&systems, clients, if options.quick { ROUNDS_QUICK } else { ROUNDS })
                    .await?,
            );
        }
        Ok(lines)
    })
}

fn docker_system(cluster: &Cluster) -> Result<System> {
    let dockerds = cluster
        .testbed()
        .hosts()
        .iter()
        .map(|host| host.dockerd().map(|process| process.pid).context("no dockerd"));
    Ok(System {
        target: Target::Configs(cluster.host(1).docker_socket()),
        servers: dockerds.collect::<Result<_>>()?,
    })
}

fn agent_system(cluster: &Cluster) -> Result<System> {
    let mut servers = Vec::new();
    for agent in cluster.agents() {
        servers.push(agent.process().context("no agent")?.pid);
        servers.push(agent.manager().context("no manager")?.pid);
    }
    Ok(System { target: Target::Configs(leading_agent(cluster)?), servers })
}

fn leading_agent(cluster: &Cluster) -> Result<std::path::PathBuf> {
    let leader = cluster
        .agents()
        .iter()
        .find(|agent| queries::is_leader(|request| agent.api(request)).unwrap_or(false));
    Ok(leader.context("no manager leads")?.socket())
}

/// Measures all systems in turn, several times, and reports the median of each.
async fn measure(systems: &Systems, clients: usize, rounds: usize) -> Result<Vec<Measurement>> {
    let mut docker = Vec::new();
    let mut etcd = Vec::new();
    let mut agent = Vec::new();
    let mut ours = Vec::new();
    for round in 0..rounds {
        let tag = format!("{clients}-{round}");
        for (system, loads) in [
            (&systems.docker, &mut docker),
            (&systems.etcd, &mut etcd),
            (&systems.agent, &mut agent),
        ] {
            if let Some(system) = system {
                loads.push(system.load(clients, &tag).await?);
            }
        }
        ours.push(systems.ours.load(clients, &tag).await?);
    }
    let docker = median(docker);
    let etcd = median(etcd);
    let agent = median(agent);
    let ours = median(ours).context("nothing was measured")?;
    let mut lines = vec![line(clients, false, docker.as_ref(), etcd.as_ref(), &ours)];
    if let Some(agent) = agent {
        lines.push(line(clients, true, docker.as_ref(), etcd.as_ref(), &agent));
    }
    Ok(lines)
}

fn line(
    clients: usize,
    is_through_agent: bool,
    docker: Option<&LoadReport>,
    etcd: Option<&LoadReport>,
    ours: &LoadReport,
) -> Measurement {
    let text = |load: &LoadReport| {
        let p50 = load.quantile_ms(0.5);
        let p99 = load.quantile_ms(0.99);
        format!(
            "{:.0}/s, p50 {p50:.1} ms, p99 {p99:.1} ms, CPU {} µs each",
            load.rate(),
            load.cpu_per_write().as_micros()
        )
    };
    let (times_docker, times_etcd) = target_ratios(clients, is_through_agent);
    let suffix = if is_through_agent { ", through the agent" } else { "" };
    let ratio = |other: Option<&LoadReport>| other.map(|o| ours.rate() / o.rate());
    let reached = [(ratio(docker), times_docker), (ratio(etcd), times_etcd)];
    let format_value = |name: &str, ratio: Option<f64>| ratio.map(|r| format!("{r:.2} × {name}"));
    let ratios: Vec<String> = format_value("Docker", ratio(docker))
        .into_iter()
        .chain(format_value("etcd", ratio(etcd)))
        .collect();
    Measurement {
        label: format!("{clients} client{}{suffix}", if clients == 1 { "" } else { "s" }),
        docker: docker.map(text),
        etcd: etcd.map(text),
        ours: text(ours),
        ratio: ratios.join(", "),
        target: format!("≥ {times_docker} × Docker, ≥ {times_etcd} × etcd"),
        reached: etcd
            .map(|_| reached.iter().all(|(ratio, target)| ratio.is_none_or(|r| r >= *target))),
        ..Measurement::default()
    }
}

fn median(mut loads: Vec<LoadReport>) -> Option<LoadReport> {
    loads.sort_by(|a, b| a.rate().total_cmp(&b.rate()));
    let middle = loads.len() / 2;
    loads.into_iter().nth(middle)
}
