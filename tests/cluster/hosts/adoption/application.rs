//! Observes the application of `examples/migrate`, in whichever swarm it runs.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, ensure};
use swarm_testkit::{Cluster, Request};
use swarm_tests::{TIMEOUT, text_at};

/// The services that keep running, with the number of their tasks.
pub(super) const SERVICES: [(&str, usize); 8] = [
    ("ledger_archive", 1),
    ("ledger_db", 1),
    ("ledger_watcher", 1),
    ("ledger_writer", 1),
    ("shop_api", 2),
    ("shop_caller", 1),
    ("shop_vault", 1),
    ("shop_web", 3),
];
const DATA_HOST: u8 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Orchestrator {
    Docker,
    Swarm,
}

/// Runs a script on a host. `docker` talks to dockerd, and `swarm` to the agent.
pub(super) fn sh(cluster: &Cluster, number: u8, script: &str) -> Result<String> {
    cluster.host(number).exec("sh", &["-ec", script])?.ok()
}

/// Reads a file that `up.sh` keeps on h1.
pub(super) fn read_file(cluster: &Cluster, name: &str) -> Result<Vec<u8>> {
    Ok(fs::read(cluster.host(1).run_dir().join("migrate").join(name))?)
}

/// Checks that only `orchestrator` runs the application, that it works, and that it has lost
/// nothing so far.
pub(super) fn expect_intact(cluster: &Cluster, orchestrator: Orchestrator) -> Result<()> {
    expect_containers_of(cluster, orchestrator)?;
    expect_no_loss(cluster)?;
    let note = exec(cluster, DATA_HOST, "ledger_archive", "cat /data/note")?;
    ensure!(note == "written under Docker", "the anonymous volume has {note:?}");
    expect_secret(cluster, 8081, "key")?;
    let page = exec(cluster, 1, "shop_web", "cat /www/page.html")?;
    ensure!(page == "Welcome to the shop.", "the config is {page:?}");

    cluster.until("requests to and from the standalone container", TIMEOUT, || {
        sh(cluster, 3, "docker exec legacy timeout 5 wget -q -O - http://api:8080/")?;
        let reply = exec(cluster, 2, "shop_caller", "timeout 5 wget -q -O - http://reports:8080/")?;
        ensure!(reply == "legacy 1", "{reply}");
        Ok(())
    })?;

    let program = if orchestrator == Orchestrator::Docker { "docker" } else { "swarm" };
    let script = format!(
        "pid=$(docker inspect --format '{{{{.State.Pid}}}}' $(docker ps --quiet --filter name=ledger_watcher))
        curl -sS --unix-socket /proc/$pid/root/var/run/docker.sock http://docker/info | jq -r .Swarm.NodeID
        {program} info --format '{{{{.Swarm.NodeID}}}}'"
    );
    let nodes = sh(cluster, 1, &script)?;
    ensure!(
        nodes.split_once('\n').is_some_and(|(mounted, own)| mounted == own),
        "the mounted socket is not that of {program}: {nodes}"
    );
    Ok(())
}

/// Compares the secret that a task on h2 serves with its original value.
pub(super) fn expect_secret(cluster: &Cluster, port: u16, name: &str) -> Result<()> {
    let get = || {
        cluster.testbed().http_get_from_outside((cluster.host(2).ip(), port), &format!("/{name}"))
    };
    let response = cluster.until("the server of the secret", TIMEOUT, get)?;
    ensure!(response.body == read_file(cluster, name)?, "the secret {name} differs: {response}");
    Ok(())
}

fn expect_containers_of(cluster: &Cluster, orchestrator: Orchestrator) -> Result<()> {
    let request = Request::get("/tasks");
    let tasks = match orchestrator {
        Orchestrator::Docker => cluster.host(1).docker_api(&request)?.json()?,
        Orchestrator::Swarm => cluster.query(&request)?,
    };
    let tasks = tasks.as_array().context("no list of tasks")?;
    let owned: BTreeSet<_> = tasks
        .iter()
        .filter_map(|task| text_at(task, "/Status/ContainerStatus/ContainerID"))
        .collect();
    for (service, count) in SERVICES {
        let containers = cluster.containers(service)?;
        let is_owned = containers.iter().all(|(_, id)| owned.contains(id));
        ensure!(
            is_owned && containers.len() == count,
            "{service} should have {count} containers of {orchestrator:?}: {containers:?}"
        );
    }
    Ok(())
}

/// Checks that traffic flows, and that no request and no committed row was lost.
pub(super) fn expect_no_loss(cluster: &Cluster) -> Result<()> {
    for event in ["served", "committed"] {
        let before = read_traffic(cluster, event)?.len();
        cluster.until("more traffic", TIMEOUT, || {
            ensure!(read_traffic(cluster, event)?.len() > before + 2, "nothing is {event}");
            Ok(())
        })?;
    }
    let lost = read_traffic(cluster, "lost")?;
    ensure!(lost.is_empty(), "requests between services failed: {lost:?}");
    let job_runs = read_traffic(cluster, "seeded")?.len();
    ensure!(job_runs == 1, "the job ran {job_runs} times");

    let mut missing = read_traffic(cluster, "committed")?;
    let rows = exec(cluster, DATA_HOST, "ledger_db", "psql -Atc 'select id from entries'")?;
    let rows: BTreeSet<_> = rows.lines().collect();
    missing.retain(|id| !rows.contains(id.as_str()));
    ensure!(missing.is_empty(), "committed rows are missing: {missing:?}");
    Ok(())
}

/// Returns the rest of each complete log line that starts with `event`.
pub(super) fn read_traffic(cluster: &Cluster, event: &str) -> Result<Vec<String>> {
    let log = String::from_utf8(read_file(cluster, "traffic")?)?;
    let marker = format!("]: {event} ");
    Ok(log
        .split_inclusive('\n')
        .filter_map(|line| Some(line.strip_suffix('\n')?.split_once(&marker)?.1.to_owned()))
        .collect())
}

fn exec(cluster: &Cluster, number: u8, service: &str, command: &str) -> Result<String> {
    let containers = cluster.containers(service)?;
    let (_, id) = containers
        .iter()
        .find(|(host, _)| *host == number)
        .with_context(|| format!("{service} does not run on h{number}"))?;
    sh(cluster, number, &format!("docker exec {id} {command}"))
}
