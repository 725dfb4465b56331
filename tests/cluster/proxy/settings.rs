//! The proxy's process and the cluster's settings for it.

use std::fs;

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, METRICS_PORT, WEB_1};
use swarm_tests::TIMEOUT;
use swarm_tests::services::{create, expect_failure, remove, swarm, swarm_stdout};

use super::client::{OK, curl, expect_response, wait_for, wait_on_all_nodes};
use super::{NODES, SHOP, wait_for_proxies};

pub(super) fn process_has_no_privileges(cluster: &Cluster) -> Result<()> {
    let [proxy] = wait_for_proxies(cluster, 1)?;
    for thread in proxy.threads()? {
        for field in ["Uid", "Gid", "Groups"] {
            let ids = thread.status_field(field)?;
            ensure!(ids.split_whitespace().all(|id| id != "0"), "{field}: {ids}");
        }
        let capabilities = thread.status_field("CapPrm")?;
        ensure!(
            u64::from_str_radix(&capabilities, 16)? == 0,
            "the proxy has the capabilities {capabilities}"
        );
    }
    Ok(())
}

pub(super) fn requests_are_recorded(cluster: &Cluster) -> Result<()> {
    expect_response(cluster, 2, &format!("{SHOP}/verify"), &["HTTP/2 401"])?;
    cluster.until("the request in the metrics", TIMEOUT, || {
        let metrics = cluster
            .testbed()
            .http_get_from_outside((cluster.host(2).ip(), METRICS_PORT), "/metrics")?
            .ok()?;
        for (name, label) in [
            ("swarm_proxy_requests_total", "\"401\""),
            ("swarm_proxy_request_duration_seconds_bucket", "le="),
        ] {
            ensure!(
                metrics.lines().any(|line| line.starts_with(name)
                    && line.contains("shop")
                    && line.contains(label)),
                "{metrics}"
            );
        }
        Ok(())
    })?;

    swarm_stdout(cluster, "update --proxy-access-log=on")?;
    let log = cluster.until("a line in the access log", TIMEOUT, || {
        curl(cluster, 2, &format!("{SHOP}/basket"))?.ok()?;
        let log = fs::read_to_string(cluster.agent(2).state_dir().join("access.log"))?;
        ensure!(
            log.contains("/basket")
                && log.contains(&cluster.testbed().outside_address().to_string()),
            "{log}"
        );
        Ok(log)
    })?;
    ensure!(!log.contains("/verify"), "the log should be off by default:\n{log}");
    swarm_stdout(cluster, "update --proxy-access-log=off").map(drop)
}

pub(super) fn only_a_trusted_balancer_names_the_client(cluster: &Cluster) -> Result<()> {
    let balancer = cluster.testbed().outside_address();
    let forwarded = format!("--header 'X-Forwarded-For: 203.0.113.9' {SHOP}");
    swarm_stdout(cluster, &format!("update --proxy-trusted-ips {balancer} --proxy-protocol=on"))?;
    wait_for(cluster, 1, &forwarded, &format!("x-forwarded-for: 203.0.113.9, {balancer}\n"))?;
    expect_response(cluster, 1, &format!("--haproxy-protocol {SHOP}"), &[OK])?;

    swarm_stdout(cluster, "update --proxy-trusted-ips '' --proxy-protocol=off")?;
    wait_for(cluster, 1, &forwarded, &format!("x-forwarded-for: {balancer}\n")).map(drop)
}

pub(super) fn constraints_and_ports_apply(cluster: &Cluster) -> Result<()> {
    swarm_stdout(
        cluster,
        "update --proxy-constraint node.hostname!=h3 --proxy-http-port 8000 --proxy-https-port 8443",
    )?;
    // Docker's client does not know the settings, and must not reset them.
    cluster.docker(1, &["swarm", "update", "--task-history-limit", "4"])?.ok()?;
    wait_for_proxies::<0>(cluster, 3)?;
    for node in [1, 2] {
        wait_for(
            cluster,
            node,
            "--location http://shop.example.com:8000",
            "x-forwarded-port: 8443",
        )?;
        wait_for_proxies::<1>(cluster, node)?;
        curl(cluster, node, SHOP)?.fails_with("Failed to connect")?;
    }
    swarm_stdout(
        cluster,
        "update --proxy-constraint '' --proxy-http-port 80 --proxy-https-port 443",
    )?;
    wait_on_all_nodes(cluster, SHOP, OK)
}

pub(super) fn ports_have_one_holder(cluster: &Cluster) -> Result<()> {
    for port in ["80:8080", "mode=host,published=443,target=8080"] {
        expect_failure(
            cluster,
            &format!("service update --detach --publish-add {port} shop"),
            1,
            "proxy",
        )?;
    }
    swarm_stdout(cluster, "update --proxy=off")?;
    NODES.into_iter().try_for_each(|node| wait_for_proxies::<0>(cluster, node).map(drop))?;
    ensure!(
        !swarm_stdout(cluster, "info")?.contains("  Proxy:"),
        "`swarm info` shows a proxy that is off"
    );

    create(cluster, &format!("--name former-balancer --replicas 0 --publish 443:8080 {WEB_1}"))?;
    let ignored = swarm(
        cluster,
        "service update --detach --label-add traefik.http.routers.a.rule=Hots former-balancer",
    )?;
    swarm_tests::expect_stdout(ignored, "former-balancer")?;
    let warned =
        swarm(cluster, "service update --detach --route-add early.example.com former-balancer")?;
    ensure!(warned.status.success() && warned.stderr.contains("--proxy=on"), "{warned}");
    expect_failure(cluster, "update --proxy=on", 1, "former-balancer")?;
    remove(cluster, &["former-balancer"])?;

    let host = cluster.host(2);
    host.docker(&[
        "run",
        "--detach",
        "--name",
        "other-server",
        "--network",
        "host",
        "--env",
        "PORT=80",
        WEB_1,
    ])?
    .ok()?;
    cluster.until("another program on port 80", TIMEOUT, || host.http_get((host.ip(), 80), "/"))?;
    expect_failure(cluster, "update --proxy=on", 1, "h2: the proxy cannot start")?;
    let reported = cluster.until("the finding of the doctor", TIMEOUT, || {
        let findings = swarm(cluster, "doctor")?;
        ensure!(
            findings
                .stdout
                .lines()
                .any(|line| ["h2", "proxy", "port 80"].iter().all(|text| line.contains(text))),
            "{findings}"
        );
        Ok(())
    });
    host.docker(&["rm", "--force", "other-server"])?.ok()?;
    reported?;
    wait_on_all_nodes(cluster, "--location http://shop.example.com", OK)
}
