//! Measures acknowledged writes per second to three managers: configs of 300 bytes from 1, 32 and 256 clients.
//!
//! Clients write directly to the leader, as they do with etcd and dockerd. A full run also writes through the agent, as users do. All
//! systems write to the same disk, in turn. "CPU" is the CPU time per write of all servers of one system. It limits the rate when they
//! share the cores of one machine.

use super::{Options, Row, runtime};
use crate::{
    docker_swarm,
    etcd::Etcd,
    load::{self, Load, Target},
    managers::{Manager, Managers},
    report::Line,
    usage::Usage,
};
use anyhow::{Context, Result};
use std::time::Duration;
use swarm_testkit::{Cluster, Request};

pub(super) const ROW: Row = Row { name: "writes", title: "Acknowledged writes/s, three managers, configs of 300 bytes", run };

const CLIENTS: [usize; 3] = [1, 32, 256];
const ROUNDS: usize = 3;
const ROUNDS_QUICK: usize = 2;
/// The duration of one round for one system.
const SPAN: Duration = Duration::from_secs(3);

/// Returns the target rate as multiples of Docker's rate and of etcd's rate.
fn wanted(clients: usize) -> (f64, f64) {
    match clients {
        1 => (1.0, 1.0),
        32 => (8.0, 1.5),
        _ => (1.0, 2.0),
    }
}

struct Sides {
    docker: Option<Side>,
    etcd: Option<Side>,
    agent: Option<Side>,
    ours: Side,
}

/// The endpoint of one system and the PIDs of its servers.
struct Side {
    target: Target,
    servers: Vec<u32>,
}

impl Side {
    async fn load(&self, clients: usize, tag: &str) -> Result<Load> {
        let before = self.cpu()?;
        let mut load = load::run(&self.target, clients, SPAN, tag).await.with_context(|| format!("writing to {:?}", self.target))?;
        load.cpu = self.cpu()?.saturating_sub(before);
        Ok(load)
    }

    fn cpu(&self) -> Result<Duration> {
        self.servers.iter().map(|pid| Usage::of(*pid).map(|usage| usage.cpu)).sum()
    }
}

fn run(options: Options) -> Result<Vec<Line>> {
    let runtime = runtime()?;
    runtime.block_on(async {
        // This call blocks, which is harmless because no client runs yet.
        let cluster = if options.quick { None } else { Some(Cluster::formed(3, 0)?) };
        let managers = Managers::start(3).await?;
        let etcd = if Etcd::is_installed() { Some(Etcd::start().await?) } else { None };
        if let Some(cluster) = &cluster {
            docker_swarm::form(cluster, 3)?;
        }
        let sides = Sides {
            docker: cluster.as_ref().map(docker_side).transpose()?,
            agent: cluster.as_ref().map(agent_side).transpose()?,
            etcd: match &etcd {
                Some(etcd) => Some(Side { target: Target::Etcd(etcd.leader().await?), servers: etcd.pids() }),
                None => None,
            },
            ours: Side {
                target: Target::Configs(managers.leader().await?.socket()),
                servers: managers.members().iter().map(Manager::pid).collect(),
            },
        };
        let mut lines = Vec::new();
        for clients in CLIENTS {
            lines.extend(measure(&sides, clients, if options.quick { ROUNDS_QUICK } else { ROUNDS }).await?);
        }
        Ok(lines)
    })
}

fn docker_side(cluster: &Cluster) -> Result<Side> {
    let dockerds = cluster.testbed().hosts().iter().map(|host| host.dockerd().map(|process| process.pid).context("no dockerd"));
    Ok(Side { target: Target::Configs(cluster.host(1).docker_socket()), servers: dockerds.collect::<Result<_>>()? })
}

fn agent_side(cluster: &Cluster) -> Result<Side> {
    let mut servers = Vec::new();
    for agent in cluster.agents() {
        servers.push(agent.process().context("no agent")?.pid);
        servers.push(agent.manager().context("no manager")?.pid);
    }
    Ok(Side { target: Target::Configs(leading_agent(cluster)?), servers })
}

fn leading_agent(cluster: &Cluster) -> Result<std::path::PathBuf> {
    let leads = cluster.agents().iter().find(|agent| {
        let asked = || -> Result<bool> {
            let own = agent.api(&Request::get("/info"))?.json()?["Swarm"]["NodeID"].clone();
            let nodes = agent.api(&Request::get("/nodes"))?.json()?;
            Ok(nodes.as_array().is_some_and(|n| n.iter().any(|n| n["ID"] == own && n["ManagerStatus"]["Leader"] == true)))
        };
        asked().unwrap_or(false)
    });
    Ok(leads.context("no manager leads")?.socket())
}

/// Measures all systems in turn, several times, and reports the median of each.
async fn measure(sides: &Sides, clients: usize, rounds: usize) -> Result<Vec<Line>> {
    let (mut docker, mut etcd, mut agent, mut ours) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for round in 0..rounds {
        let tag = format!("{clients}-{round}");
        for (side, loads) in [(&sides.docker, &mut docker), (&sides.etcd, &mut etcd), (&sides.agent, &mut agent)] {
            if let Some(side) = side {
                loads.push(side.load(clients, &tag).await?);
            }
        }
        ours.push(sides.ours.load(clients, &tag).await?);
    }
    let (docker, etcd, agent) = (median(docker), median(etcd), median(agent));
    let ours = median(ours).context("nothing was measured")?;
    let mut lines = vec![line(clients, "", docker.as_ref(), etcd.as_ref(), &ours)];
    if let Some(agent) = agent {
        lines.push(line(clients, ", through the agent", docker.as_ref(), etcd.as_ref(), &agent));
    }
    Ok(lines)
}

fn line(clients: usize, way: &str, docker: Option<&Load>, etcd: Option<&Load>, ours: &Load) -> Line {
    let text = |load: &Load| {
        let (p50, p99) = (load.quantile_ms(0.5), load.quantile_ms(0.99));
        format!("{:.0}/s, p50 {p50:.1} ms, p99 {p99:.1} ms, CPU {} µs each", load.rate(), load.cpu_each().as_micros())
    };
    let (times_docker, times_etcd) = wanted(clients);
    let ratio = |other: Option<&Load>| other.map(|o| ours.rate() / o.rate());
    let reached = [(ratio(docker), times_docker), (ratio(etcd), times_etcd)];
    let shown = |name: &str, ratio: Option<f64>| ratio.map(|r| format!("{r:.2} × {name}"));
    let ratios: Vec<String> = shown("Docker", ratio(docker)).into_iter().chain(shown("etcd", ratio(etcd))).collect();
    Line {
        what: format!("{clients} client{}{way}", if clients == 1 { "" } else { "s" }),
        docker: docker.map(text),
        etcd: etcd.map(text),
        ours: text(ours),
        ratio: ratios.join(", "),
        target: format!("≥ {times_docker} × Docker, ≥ {times_etcd} × etcd"),
        reached: Some(reached.iter().all(|(ratio, wanted)| ratio.is_none_or(|r| r >= *wanted))),
    }
}

fn median(mut loads: Vec<Load>) -> Option<Load> {
    loads.sort_by(|a, b| a.rate().total_cmp(&b.rate()));
    let middle = loads.len() / 2;
    loads.into_iter().nth(middle)
}
