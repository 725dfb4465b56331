//! Measures the time until every service answers after three managers have lost power. Both swarms
//! use the same hosts in turn.
//!
//! The time counts from the start of the engines, because dockerd opens its API only after its
//! swarm has a leader. The ports are in host mode, because Docker's routing mesh needs IPVS.

use crate::benchmark::{Benchmark, Options, median, ratios, seconds, summarize};
use crate::{docker_swarm, report::Measurement};
use anyhow::{Result, ensure};
use serde_json::json;
use std::{
    net::{SocketAddr, TcpStream},
    ops::Range,
    thread,
    time::{Duration, Instant},
};
use swarm_testkit::{AgentProcess, Cluster, Request, WEB_1};

pub(crate) const BENCHMARK: Benchmark =
    Benchmark {
        name: "power-cut", title: "Power cut with 30 tasks → every service answers", run
    };

const HOSTS: u8 = 3;
/// One for each service.
const PORTS: Range<u16> = 8000..8010;
const TASKS: usize = 30;
const ROUNDS: usize = 3;
const RATIO_MAX: f64 = 0.6;
/// A container that is starting drops packets. A wait for it would hide the replica that already
/// answers.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(20);
const READ_TIMEOUT: Duration = Duration::from_millis(300);
const TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, PartialEq)]
enum Orchestrator {
    Docker,
    Ours,
    OursOnSlowEngines,
}

fn run(options: Options) -> Result<Vec<Measurement>> {
    let cluster = Cluster::formed(HOSTS, 0)?;
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for _ in 0..if options.quick { 1 } else { ROUNDS } {
        ours.push(measure(&cluster, Orchestrator::Ours)?.0);
        if !options.quick {
            docker_swarm::form(&cluster, HOSTS)?;
            theirs.push(measure(&cluster, Orchestrator::Docker)?.0);
            for agent in cluster.agents() {
                agent.host().docker(&["swarm", "leave", "--force"])?.ok()?;
            }
            cluster.agents().iter().try_for_each(AgentProcess::start_again)?;
            cluster.wait_ready(HOSTS, 0)?;
        }
    }
    let (slow, new_tasks) = measure(&cluster, Orchestrator::OursOnSlowEngines)?;
    Ok(vec![
        Measurement {
            label: "10 services with 3 replicas".into(),
            docker: (!options.quick).then(|| summarize(&theirs)),
            ours: summarize(&ours),
            ratio: ratios(median(&ours), &[("Docker", &theirs)]),
            target: format!("≤ {RATIO_MAX} × Docker"),
            reached: (!options.quick).then(|| median(&ours) <= median(&theirs).mul_f64(RATIO_MAX)),
            ..Measurement::default()
        },
        Measurement {
            label: "each engine has a tenth of a core".into(),
            ours: format!("{}, {new_tasks} new tasks", seconds(slow)),
            target: format!("{TASKS} new tasks"),
            reached: Some(new_tasks == TASKS),
            ..Measurement::default()
        },
    ])
}

/// Also returns the number of tasks that the recovery has created.
fn measure(cluster: &Cluster, orchestrator: Orchestrator) -> Result<(Duration, usize)> {
    let api = |request: &Request| {
        if orchestrator == Orchestrator::Docker {
            cluster.host(1).docker_api(request)
        } else {
            cluster.api(1, request)
        }
    };
    for port in PORTS {
        let spec = json!({
            "Name": format!("bench-{port}"),
            "TaskTemplate": {"ContainerSpec": {"Image": WEB_1}},
            "Mode": {"Replicated": {"Replicas": HOSTS}},
            "EndpointSpec": {"Ports": [{"Protocol": "tcp", "TargetPort": 8080, "PublishedPort": port, "PublishMode": "host"}]},
        });
        api(&Request::post("/services/create", &spec))?.ok()?;
    }
    cluster.until("all tasks", TIMEOUT, || {
        let tasks = api(&Request::get("/tasks"))?.json()?;
        let running = tasks
            .as_array()
            .into_iter()
            .flatten()
            .filter(|task| task["Status"]["State"] == "running")
            .count();
        ensure!(running == TASKS, "{running} run");
        Ok(())
    })?;
    let hosts = cluster.testbed().hosts();
    hosts.iter().try_for_each(|host| host.power_off())?;
    hosts.iter().try_for_each(|host| host.power_on_without_dockerd())?;
    let started_at = Instant::now();
    thread::scope(|scope| {
        let boots = Vec::from_iter(
            cluster.agents().iter().map(|agent| scope.spawn(move || boot(agent, orchestrator))),
        );
        boots.into_iter().try_for_each(|boot| boot.join().expect("no boot panics"))
    })?;
    let booted = started_at.elapsed();
    let wait_for_replicas = |count| {
        PORTS.into_iter().try_for_each(|port| {
            cluster.until("the replicas", TIMEOUT, || {
                let responses = hosts
                    .iter()
                    .filter(|host| fetch_page(cluster, (host.ip(), port).into()).is_ok());
                ensure!(responses.take(count).count() == count, "too few answer on port {port}");
                Ok(())
            })
        })
    };
    wait_for_replicas(1)?;
    let took = started_at.elapsed();
    wait_for_replicas(hosts.len())?;
    eprintln!(
        "the engines answer after {}, every service after {}, every task after {}",
        seconds(booted),
        seconds(took),
        seconds(started_at.elapsed())
    );
    let new_tasks =
        api(&Request::get("/tasks"))?.json()?.as_array().map_or(0, Vec::len).saturating_sub(TASKS);
    for port in PORTS {
        api(&Request::new("DELETE", &format!("/services/bench-{port}")))?.ok()?;
    }
    cluster.until("the end of the tasks", TIMEOUT, || {
        ensure!(api(&Request::get("/tasks"))?.json()?.get(0).is_none(), "tasks remain");
        // Docker forgets the containers from before the power cut.
        hosts
            .iter()
            .try_for_each(|host| host.docker(&["container", "prune", "--force"])?.ok().map(drop))
    })?;
    Ok((took, new_tasks))
}

fn fetch_page(cluster: &Cluster, address: SocketAddr) -> Result<String> {
    let stream = cluster
        .testbed()
        .run_outside(|| Ok(TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?))?;
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    Request::get("/").send(stream, "bench")?.ok()
}

/// Starts the daemons in the order of their systemd units.
fn boot(agent: &AgentProcess, orchestrator: Orchestrator) -> Result<()> {
    if orchestrator != Orchestrator::Docker {
        agent.start_again()?;
    }
    agent.host().start_dockerd()?;
    if orchestrator == Orchestrator::OursOnSlowEngines {
        agent.host().limit_engine_cpu(10)
    } else {
        Ok(())
    }
}
