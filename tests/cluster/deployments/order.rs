//! Tests the order of a deployment.

use anyhow::Result;
use swarm_testkit::Cluster;
use swarm_tests::TIMEOUT;

use super::{TestStack, expect_exit, get, kill_leader};

pub(super) fn route_survives_an_election(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "order")?;
    stack.deploy("services: {web: {image: 'swarm-test/web:1', deploy: {labels: {swarm.route: 'order.example.com:8080'}}}}", "")?.ok()?;
    kill_leader(cluster)?;
    expect_exit(&stack.docker("stack ls")?, 0, &["order"])?;
    cluster.until("a response", TIMEOUT, || get(cluster, 1, "order.example.com")).map(drop)
}
