//! The data path from h1 to h3 breaks, while both keep their sessions.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use swarm_testkit::{Cluster, WEB_1};
use swarm_tests::services::{create, swarm, swarm_stdout};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, texts_at};

use super::client::{OK, curl, wait_for};

const ROUTE: &str = "https://edge.example.com";
const PUBLISHED_PORT: u16 = 18_090;

pub(super) fn traffic_avoids_a_broken_data_path(cluster: &Cluster) -> Result<()> {
    swarm_stdout(cluster, "network create --driver overlay edge")?;
    let ports = format!("--publish {PUBLISHED_PORT}:8080 --route edge.example.com:8080");
    create(
        cluster,
        &format!(
            "--name edge --mode global --network edge --stop-grace-period 1ms {ports} {WEB_1}"
        ),
    )?;
    cluster.wait_running("edge", 3, TIMEOUT)?;
    let tasks = texts_at(&cluster.running_tasks("edge")?, "/ID");
    wait_for(cluster, 1, ROUTE, OK)?;
    wait_for_responders(cluster, 3)?;

    cluster.host(1).block_data_path_to(cluster.host(3))?;
    let avoided = expect_avoidance(cluster);
    cluster.host(1).unblock_data_path_to(cluster.host(3))?;
    avoided?;
    wait_for_responders(cluster, 3)?;
    ensure!(texts_at(&cluster.running_tasks("edge")?, "/ID") == tasks, "a task moved");
    swarm_stdout(cluster, "service rm edge")?;
    cluster
        .until("the removal of the network", TIMEOUT, || swarm_stdout(cluster, "network rm edge"))
        .map(drop)
}

fn expect_avoidance(cluster: &Cluster) -> Result<()> {
    let entry = cluster.host(1);
    let series =
        format!("swarm_peer_avoided{{peer=\"{}\",transport=\"vxlan\",", cluster.host(3).ip());
    cluster.until("the requests of the proxy reveal the fault", TIMEOUT, || {
        curl(cluster, 1, ROUTE)?.ok()?;
        entry
            .sh(&format!(
                "curl --silent --noproxy '*' http://{}:9324/metrics | grep -F '{series}'",
                entry.ip()
            ))?
            .ok()
    })?;
    wait_for_responders(cluster, 2)?;
    let printed = swarm(cluster, "doctor")?.stdout;
    let finding = format!(
        "h1: avoided-nodes: new connections on overlay networks avoid the tasks on h3 ({})",
        cluster.host(3).ip()
    );
    ensure!(printed.contains(&finding), "{printed}");
    Ok(())
}

/// Waits until DNS lists `count` tasks on h1, and these answer a whole turn of the VIP and of the
/// mesh.
fn wait_for_responders(cluster: &Cluster, count: usize) -> Result<()> {
    let entry = cluster.host(1);
    let (_, container) = cluster
        .containers("edge")?
        .into_iter()
        .find(|(host, _)| *host == 1)
        .context("h1 has no task")?;
    let exec = |script: &str| entry.docker(&["exec", &container, "sh", "-ec", script])?.lines();
    cluster.until(&format!("{count} tasks respond"), LONG_TIMEOUT, || {
        let names = exec("nslookup -type=a tasks.edge. | grep ^Name:")?;
        ensure!(names.len() == count, "{names:?}");
        for url in ["edge.:8080".to_owned(), format!("{}:{PUBLISHED_PORT}", entry.ip())] {
            let responses = BTreeSet::from_iter(exec(&format!(
                "for _ in 1 2 3; do timeout 10 wget -q -O - http://{url}/; done"
            ))?);
            ensure!(responses.len() == count, "{url}: {responses:?}");
        }
        Ok(())
    })
}
