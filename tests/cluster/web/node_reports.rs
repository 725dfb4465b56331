//! Checks the data that the managers fetch from the nodes.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swarm_testkit::{BUSYBOX, Cluster, Request};
use swarm_tests::TIMEOUT;
use swarm_tests::services::{create, remove};

pub(super) fn reach_every_manager(cluster: &Cluster) -> Result<()> {
    let flags = "--name meter --mode global --tty --stop-signal KILL --mount src=meter-data,dst=/data --route meter.test:80";
    create(cluster, &format!("{flags} {BUSYBOX} sh -c 'echo one; echo two; exec sleep 9999'"))?;
    let result = (1..=3).try_for_each(|number| {
        cluster.until("the reports of all nodes", TIMEOUT, || check_manager(cluster, number))
    });
    result.and(remove(cluster, &["meter"]))
}

fn check_manager(cluster: &Cluster, number: u8) -> Result<()> {
    // No task listens, so the proxy responds with an error.
    cluster.host(1).sh("curl --silent --insecure --noproxy '*' --resolve meter.test:443:127.0.0.1 https://meter.test/")?.ok()?;
    let summary = |query: &str| {
        cluster.api(number, &Request::get(&format!("/swarm/summaries/{query}")))?.json()
    };
    for (query, field) in [
        ("slots?service=meter", "/Usage/Memory"),
        ("nodes", "/Memory/Used"),
        ("volumes?search=meter", "/UsedBy/Total"),
    ] {
        let page = summary(query)?;
        ensure!(
            (0..3).all(|row| page["Rows"][row].pointer(field).and_then(Value::as_u64) > Some(0)),
            "{query}: {page}"
        );
    }
    let usage = summary("usage?service=meter")?;
    let mut samples = usage["Samples"].as_object().context("no samples")?.values();
    ensure!(samples.any(|sample| sample[3].as_f64() > Some(0.0)), "no failed request in {usage}");

    let log = cluster.api(number, &Request::get("/swarm/logs?service=meter"))?.ok()?;
    let lines = log.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    ensure!(
        lines.len() == 6
            && lines[0]["Text"] == "one"
            && lines.is_sorted_by_key(|line| line["Time"].as_str()),
        "{log}"
    );
    Ok(())
}
