//! Tests autoscaling with targets that any request exceeds and no task reaches, so the speed of the
//! machine does not matter.

use crate::deployments::{TestStack, expect_exit, get};
use anyhow::{Result, ensure};
use std::time::UNIX_EPOCH;
use swarm_testkit::{Cluster, Request};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT};

const STACK: &str = "
version: '3.8'
services:
  web:
    image: swarm-test/web:1
    # The second read makes the page cache active. It must not keep the count up.
    entrypoint: sh -c 'dd if=/dev/zero of=/tmp/file bs=1M count=24; md5sum /tmp/file /tmp/file; exec web'
    deploy:
      labels: {swarm.route: 'elastic.example.com:8080', swarm.autoscale: 'max=3,requests=0.01,down-after=1h'}
";

pub(super) fn the_count_follows_the_load_and_no_client(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "elastic")?;
    let expect_replicas = |expected| {
        expect_exit(&stack.docker("stack services --format {{.Replicas}} elastic")?, 0, &[expected])
    };
    stack.deploy(STACK, "--detach=false")?.ok()?;
    cluster.until("the maximum", LONG_TIMEOUT, || {
        get(cluster, 2, "elastic.example.com")?;
        expect_replicas("3/3")
    })?;
    ensure!(
        stack.swarm("service history --format {{.Revision}} elastic_web")?.lines()? == ["1"],
        "scaling should be no revision"
    );
    for node in 1..=3 {
        cluster.until("the event of the decision", TIMEOUT, || {
            let request = Request::get("/events")
                .query("since", "1")
                .query("until", &UNIX_EPOCH.elapsed()?.as_secs().to_string());
            let events = cluster
                .api(node, &request.query("filters", r#"{"service":["elastic_web"]}"#))?
                .text();
            ensure!(
                events.contains(r#""autoscale.target":"0.010""#)
                    && events.contains(r#""replicas.new":"3""#),
                "{events}"
            );
            Ok(())
        })?;
    }

    stack.deploy(STACK, "--detach=false")?.ok()?;
    stack.docker("stack deploy --resolve-image never -c stack.yml elastic")?.ok()?;
    expect_exit(
        &stack.docker("service scale --detach elastic_web=2")?,
        0,
        &["the count stays at 3"],
    )?;
    expect_exit(&stack.swarm("service scale elastic_web=2")?, 1, &["the count stays at 3"])?;
    stack.docker("service rollback --detach elastic_web")?.ok()?;
    expect_replicas("/3")?;

    stack.swarm("service update --detach --autoscale max=3,cpu=100,memory=20M,down-after=1s,warmup=0s elastic_web")?.ok()?;
    cluster.until("the minimum", LONG_TIMEOUT, || expect_replicas("1/1"))?;
    stack.swarm("service update --detach --autoscale-paused elastic_web")?.ok()?;
    expect_exit(
        &stack.swarm("service inspect --pretty elastic_web")?,
        0,
        &["Autoscaling:\n State:\t\tpaused", "target 0.01/s", " to 1, "],
    )
}
