//! Tests that maintenance keeps the quorum of a service.

use crate::deployments::{TestStack, expect_exit};
use anyhow::Result;
use swarm_testkit::{BUSYBOX, Cluster};
use swarm_tests::TIMEOUT;
use swarm_tests::services::{node_id_of, swarm_stdout};

fn stack_file(seconds: u32) -> String {
    format!(
        "version: '3.8'
services:
  db:
    image: '{BUSYBOX}'
    command: [sleep, '{seconds}']
    stop_signal: SIGKILL
    volumes: ['data:/data']
    deploy:
      replicas: 3
      placement: {{max_replicas_per_node: 1}}
      update_config: {{monitor: 100ms}}
      labels: {{swarm.quorum: majority, swarm.volume.sticky: 'true'}}
volumes: {{data: }}"
    )
}

pub(super) fn a_second_drain_is_refused_or_waits(cluster: &Cluster) -> Result<()> {
    let second = node_id_of(cluster, 2)?;
    let third = node_id_of(cluster, 3)?;

    let result = drain_both(cluster, &second, &third);

    for node in [second, third] {
        swarm_stdout(cluster, &format!("node update --availability active {node}"))?;
    }
    result
}

fn drain_both(cluster: &Cluster, second: &str, third: &str) -> Result<()> {
    let reason = ["the quorum of quorum_db is 2", "is missing, because its node is drained"];
    let stack = TestStack::new(cluster, "quorum")?;
    stack.deploy(&stack_file(1000), "")?.ok()?;
    stack.swarm(&format!("node update --availability drain {second}"))?.ok()?;
    cluster.wait_running("quorum_db", 2, TIMEOUT)?;

    expect_exit(&stack.swarm(&format!("node drain --leave-data {third}"))?, 1, &reason)?;
    expect_exit(&stack.swarm(&format!("node inspect --pretty {third}"))?, 0, &["Active"])?;
    expect_exit(&stack.swarm("service update --force quorum_db")?, 1, &reason)?;
    expect_exit(&stack.deploy(&stack_file(2000), "")?, 1, &reason)?;

    stack.docker(&format!("node update --availability drain {third}"))?.ok()?;
    cluster.until("the reason of the wait", TIMEOUT, || {
        expect_exit(&stack.docker("service ps --no-trunc quorum_db")?, 0, &reason)
    })?;
    cluster.wait_running("quorum_db", 2, TIMEOUT)?;

    stack.swarm(&format!("node update --availability drain --ignore-quorum {third}"))?.ok()?;
    cluster.wait_running("quorum_db", 1, TIMEOUT).map(drop)
}
