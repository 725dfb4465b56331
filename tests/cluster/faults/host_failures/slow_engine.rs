//! Tests an engine that makes progress, but slowly.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, WEB_1};
use swarm_tests::services::{create, format_tasks, remove, swarm_stdout};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, texts_at};

use super::{wait_for_new_tasks, while_frozen};

/// The agent looks for stale endpoints twice a minute, and suspects one after a minute.
const START_DURATION: Duration = Duration::from_secs(125);

/// Without containerd, dockerd answers pings, and finishes neither a start nor `/info`.
pub(crate) fn long_start(cluster: &Cluster) -> Result<()> {
    while_frozen(cluster, 1, "containerd", || {
        create(cluster, &format!("--name late --publish 8080:8080 {WEB_1}"))?;
        let started_at = Instant::now();
        while started_at.elapsed() < START_DURATION {
            let nodes =
                cluster.docker(1, &["node", "ls", "--format", "{{.Self}} {{.Status}}"])?.ok()?;
            ensure!(nodes == "true Ready", "{nodes}");
            std::thread::sleep(START_DURATION / 25);
        }
        let info = cluster.docker(1, &["info", "--format", "{{.Warnings}}"])?.ok()?;
        ensure!(info.contains("the Docker daemon does not respond"), "{info}");
        Ok(())
    })?;
    cluster.until("a response", TIMEOUT, || {
        cluster.testbed().http_get_from_outside((cluster.host(1).ip(), 8080), "/")?.ok()
    })?;
    ensure!(cluster.tasks("late")?.len() == 1, "{}", format_tasks(cluster, "late")?);
    remove(cluster, &["late"])
}

pub(crate) fn power_cut(cluster: &Cluster) -> Result<()> {
    const SERVICES: [(&str, usize, &str); 3] =
        [("many", 12, ""), ("few", 2, ""), ("data", 2, "--mount src=data,dst=/data")];
    swarm_stdout(cluster, "network create --driver overlay back")?;
    let mut before = Vec::new();
    for (name, replicas, flags) in SERVICES {
        create(
            cluster,
            &format!("--name {name} --replicas {replicas} --network back {flags} {WEB_1}"),
        )?;
        before.extend(cluster.wait_running(name, replicas, TIMEOUT)?);
    }
    let host = cluster.host(1);
    host.power_off()?;
    host.power_on()?;
    host.limit_engine_cpu(10)?;
    cluster.agent(1).start_again()?;
    let is_new = |task: &serde_json::Value| before.iter().all(|old| old["ID"] != task["ID"]);
    let mut starts = Vec::new();
    for (name, replicas, _) in SERVICES {
        wait_for_new_tasks(cluster, name, replicas, is_new)?;
        ensure!(
            cluster.tasks(name)?.len() == 2 * replicas,
            "a slot started twice:\n{}",
            format_tasks(cluster, name)?
        );
        starts.push(texts_at(
            &cluster.wait_running(name, replicas, LONG_TIMEOUT)?,
            "/Status/Timestamp",
        ));
    }
    let is_ordered = starts[1].first().max(starts[2].last()) < starts[0].iter().nth_back(1);
    ensure!(is_ordered, "the tasks of {SERVICES:?} started at {starts:?}");
    Ok(())
}
