//! Repeats, without Compose, the cases in which the life of a project has differed from that under
//! Compose. `compatibility/compose_life` searches for new ones.

use crate::deployments::{TestStack, expect_exit};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use swarm_testkit::{Cluster, WEB_1};
use swarm_tests::TIMEOUT;
use swarm_tests::services::{TaskContainer, inspect, wait_for_container};

const ADDRESS: &str = "172.28.0.100";

pub(super) fn containers_live_as_under_compose(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "life")?;

    // The check of `db` never passes, so a deployment that waits would fail after a minute.
    let output = stack.deploy(&compose_file().to_string(), "--compose --detach")?;
    expect_exit(&output, 0, &["life_app: unlike in Compose, a task that has ended"])?;
    let app = wait_for_container(cluster, "life_app")?;
    let db = wait_for_unhealthy_container(cluster, "life_db")?;

    expect_answers(cluster, &app)?;
    for port in [20_000, 20_001] {
        cluster.host(app.host).http_get((Ipv4Addr::LOCALHOST, port), "/")?.ok()?;
    }

    db.exec(cluster, &["touch", "/dashboard"])?;
    let pid = &db.container["State"]["Pid"];
    cluster.host(db.host).sh(&format!("kill -KILL {pid}"))?.ok()?;
    cluster.until("the same container with a new process", TIMEOUT, || {
        let restarted = wait_for_unhealthy_container(cluster, "life_db")?;
        ensure!(restarted.container["State"]["Pid"] != *pid, "the old process still runs");
        Ok(())
    })?;

    db.exec(cluster, &["cat", "/dashboard"])?;
    expect_answers(cluster, &app)
}

fn compose_file() -> Value {
    json!({
        "services": {
            "db": {
                "image": WEB_1,
                "restart": "unless-stopped",
                "healthcheck": {"test": ["CMD", "curl"], "interval": "500ms", "retries": 1},
                "networks": {"default": {"ipv4_address": ADDRESS}},
                "ports": ["127.0.0.1:20000:8080"],
            },
            "app": {"image": WEB_1, "ports": ["127.0.0.1:20001:8080"]},
        },
        "networks": {"default": {"ipam": {"config": [{"subnet": "172.28.0.0/24"}]}}},
    })
}

/// One failure makes the container unhealthy. A second one shows that it was not stopped.
fn wait_for_unhealthy_container(cluster: &Cluster, service: &str) -> Result<TaskContainer> {
    cluster.until("two failed health checks", TIMEOUT, || {
        let tasks = cluster.tasks(service)?;
        ensure!(tasks.len() == 1, "{tasks:?}");

        let task = inspect(cluster, &tasks[0])?;
        let state = &task.container["State"];
        let failures = state["Health"]["FailingStreak"].as_u64();
        ensure!(state["Status"] == "running" && failures >= Some(2), "{state}");
        Ok(task)
    })
}

fn expect_answers(cluster: &Cluster, client: &TaskContainer) -> Result<()> {
    let script = format!(
        "for host in db life-db-1 {ADDRESS}; do timeout 5 wget -qO- http://$host:8080/; done"
    );
    cluster.until("the answers of the database", TIMEOUT, || {
        client.exec(cluster, &["sh", "-ec", &script]).map(drop)
    })
}
