//! Tests that the metrics follow what happens in a cluster. Also runs `docs/reference/metrics.md`.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, ensure};
use swarm_testkit::{
    AgentOptions, AgentProcess, Cluster, HEALTH, METRICS_PORT, Request, Testbed, repository_root,
};
use swarm_tests::TIMEOUT;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::{create, swarm_stdout, wait_for_container};
use swarm_tests::walkthrough::{load_image, run_walkthrough};

const AGENT: &str = "/metrics";
const MANAGER: &str = "/metrics/manager";

const CHECKS: &[Check<Cluster>] = &[
    ("the guide passes", |cluster| run_walkthrough(cluster, "docs/reference/metrics.md")),
    ("the guide lists every metric, and the example uses no other", names_are_documented),
    ("usage, health and restarts follow a slot", metrics_follow_a_slot),
    ("connections and repairs are counted", connections_and_repairs_are_counted),
    ("the runs of a schedule are counted", runs_are_counted),
    ("a saved backup is recorded", backup_is_recorded),
    ("the port serves nothing else, and needs no engine", port_serves_only_metrics),
    ("the configuration file can name a socket", socket_serves_metrics),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("metrics", CheckOrder::Sequence, set_up, CHECKS)]
}

fn set_up() -> Result<Cluster> {
    let cluster =
        Cluster::with_options(Testbed::up(2)?, |_| AgentOptions::with_metrics())?.form(1, 1)?;
    load_image(&cluster, "vote")?;
    Ok(cluster)
}

fn scrape(cluster: &Cluster, number: u8, path: &str) -> Result<String> {
    cluster.testbed().http_get_from_outside((cluster.host(number).ip(), METRICS_PORT), path)?.ok()
}

/// Waits until the value of a series satisfies `is_expected`, and returns it.
pub(crate) fn expect_metric(
    cluster: &Cluster,
    number: u8,
    path: &str,
    series: &str,
    is_expected: impl Fn(f64) -> bool,
) -> Result<f64> {
    cluster.until(series, TIMEOUT, || {
        let text = scrape(cluster, number, path)?;
        let value = text
            .lines()
            .find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok());
        value
            .filter(|value| is_expected(*value))
            .with_context(|| format!("unexpected value {value:?} in\n{text}"))
    })
}

fn names_are_documented(cluster: &Cluster) -> Result<()> {
    let text = scrape(cluster, 1, AGENT)? + "\n" + &scrape(cluster, 1, MANAGER)?;
    let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let served: BTreeSet<_> = types
        .map(|(name, kind)| format!("{name}{}", if kind == "counter" { "_total" } else { "" }))
        .collect();
    let names_in = |file: &str| -> Result<BTreeSet<String>> {
        let text = fs::read_to_string(repository_root().join(file))?;
        let lines = text.lines().filter(|line| !line.contains("$ curl"));
        let words =
            lines.flat_map(|line| line.split(|c: char| !c.is_ascii_lowercase() && c != '_'));
        Ok(words.filter(|word| word.starts_with("swarm_")).map(str::to_owned).collect())
    };
    let documented = names_in("docs/reference/metrics.md")?;
    ensure!(
        documented == served,
        "served or documented, but not both: {:?}",
        Vec::from_iter(documented.symmetric_difference(&served))
    );
    for file in ["examples/observability/rules.yml", "examples/observability/swarm.html"] {
        let unknown = &names_in(file)? - &served;
        ensure!(unknown.is_empty(), "{file} uses {unknown:?}");
    }
    Ok(())
}

fn runs_are_counted(cluster: &Cluster) -> Result<()> {
    let of_job = |name: &str| format!(r#"swarm_job_{name}{{stack="",service="report"}}"#);
    create(
        cluster,
        &format!(
            "--name report --schedule '0 0 29 2 *' --no-healthcheck --entrypoint sh {HEALTH} -c exit"
        ),
    )?;
    swarm_tests::services::swarm_stdout(cluster, "service run report")?;
    let succeeded_at =
        expect_metric(cluster, 1, MANAGER, &of_job("last_success_timestamp_seconds"), |seconds| {
            seconds > 0.0
        })?;
    expect_metric(cluster, 1, MANAGER, &of_job("next_run_timestamp_seconds"), |seconds| {
        seconds > succeeded_at
    })?;
    expect_metric(
        cluster,
        1,
        MANAGER,
        r#"swarm_job_runs_total{stack="",service="report",state="succeeded"}"#,
        |runs| runs == 1.0,
    )?;
    swarm_tests::services::remove(cluster, &["report"])
}

fn metrics_follow_a_slot(cluster: &Cluster) -> Result<()> {
    let of_slot =
        |name: &str| format!(r#"swarm_task_{name}{{stack="shop",service="app",slot="1"}}"#);
    let flags =
        "--label com.docker.stack.namespace=shop --constraint node.hostname==h2 --restart-delay 0s";
    create(cluster, &format!("--name app {flags} --mount type=tmpfs,target=/var {HEALTH}"))?;
    let container = wait_for_container(cluster, "app")?;
    expect_metric(cluster, 2, AGENT, &of_slot("healthy"), |healthy| healthy == 1.0)?;
    expect_metric(cluster, 2, AGENT, &of_slot("threads"), |threads| threads >= 2.0)?;
    expect_metric(cluster, 2, AGENT, "swarm_image_pull_failures_total", |failures| {
        failures >= 1.0
    })?;
    let cpu_before = expect_metric(cluster, 2, AGENT, &of_slot("cpu_seconds_total"), |seconds| {
        seconds > 0.0 && seconds < 600.0
    })?;
    container.exec(cluster, &["dd", "if=/dev/zero", "of=/var/big", "bs=1000000", "count=30"])?;
    expect_metric(cluster, 2, AGENT, &of_slot("memory_bytes"), |bytes| {
        (30e6..60e6).contains(&bytes)
    })?;
    expect_metric(cluster, 2, AGENT, &of_slot("cpu_seconds_total"), |seconds| {
        seconds > cpu_before
    })?;

    let restarts = r#"swarm_service_restarts_total{stack="shop",service="app"}"#;
    expect_metric(cluster, 1, MANAGER, restarts, |count| count == 0.0)?;
    container.exec(cluster, &["touch", "/tmp/sick"])?;
    expect_metric(cluster, 1, MANAGER, restarts, |count| count == 1.0)?;
    expect_metric(cluster, 2, AGENT, &of_slot("memory_bytes"), |bytes| bytes < 30e6)?;

    // The next task never passes its health check, and still has its usage.
    swarm_stdout(
        cluster,
        "service update --detach --no-resolve-image --health-cmd false --health-start-period 1h app",
    )?;
    let waiting = r#"swarm_service_waiting_tasks{stack="shop",service="app",reason="starting"}"#;
    expect_metric(cluster, 1, MANAGER, waiting, |count| count == 1.0)?;
    expect_metric(cluster, 2, AGENT, &of_slot("healthy"), |healthy| healthy == 0.0)?;
    expect_metric(cluster, 2, AGENT, &of_slot("memory_bytes"), |bytes| bytes > 0.0)?;
    expect_metric(cluster, 1, MANAGER, restarts, |count| count == 1.0)?;

    swarm_stdout(cluster, "service rm app")?;
    cluster.until("no series of the removed service", TIMEOUT, || {
        let text = scrape(cluster, 2, AGENT)? + &scrape(cluster, 1, MANAGER)?;
        ensure!(!text.contains("shop"), "{text}");
        Ok(())
    })
}

fn connections_and_repairs_are_counted(cluster: &Cluster) -> Result<()> {
    let connections =
        r#"swarm_published_port_connections_total{service="vote",protocol="tcp",port="8080"}"#;
    let before = expect_metric(cluster, 1, AGENT, connections, |count| count >= 1.0)?;
    for _ in 0..3 {
        cluster.testbed().http_get_from_outside((cluster.host(1).ip(), 8080), "/")?.ok()?;
    }
    expect_metric(cluster, 1, AGENT, connections, |count| count == before + 3.0)?;
    expect_metric(
        cluster,
        2,
        AGENT,
        r#"swarm_task_network_sent_bytes_total{stack="",service="vote",slot="1"}"#,
        |bytes| bytes > 300.0,
    )?;

    let before = expect_metric(cluster, 1, AGENT, "swarm_dataplane_repairs_total", |_| true)?;
    cluster.host(1).sh("nft delete $(nft list tables ip | grep -x 'table ip sw......')")?.ok()?;
    expect_metric(cluster, 1, AGENT, "swarm_dataplane_repairs_total", |repairs| repairs > before)
        .map(drop)
}

fn backup_is_recorded(cluster: &Cluster) -> Result<()> {
    const BACKUP: &str = "swarm_last_backup_timestamp_seconds";
    expect_metric(cluster, 1, MANAGER, BACKUP, |time| time == 0.0)?;
    let started_at = std::time::UNIX_EPOCH.elapsed()?.as_secs_f64().floor();
    let backup = format!(
        "cd && age-keygen | age-keygen -y >key && swarm -H {} backup --recipients-file key file",
        cluster.agent(1).url()
    );
    cluster.host(1).sh(&backup)?.ok()?;
    expect_metric(cluster, 1, MANAGER, BACKUP, |time| time >= started_at).map(drop)
}

fn port_serves_only_metrics(cluster: &Cluster) -> Result<()> {
    for (number, path, status) in
        [(1, "/secrets", 404), (1, "/metrics/manager/../../secrets", 404), (2, MANAGER, 503)]
    {
        let response = cluster
            .testbed()
            .http_get_from_outside((cluster.host(number).ip(), METRICS_PORT), path)?;
        ensure!(response.status == status, "{path}: {response:?}");
    }
    ensure!(cluster.api(1, &Request::get(AGENT))?.status == 404, "the API serves the metrics");
    expect_metric(
        cluster,
        2,
        AGENT,
        r#"swarm_certificate_days_left{certificate="node"}"#,
        |days| (89.0..=91.0).contains(&days),
    )?;
    let dockerd = cluster.host(2).dockerd().context("no dockerd")?;
    dockerd.signal(nix::sys::signal::Signal::SIGSTOP)?;
    expect_metric(
        cluster,
        2,
        AGENT,
        r#"swarm_task_threads{stack="",service="vote",slot="1"}"#,
        |threads| threads >= 1.0,
    )?;
    dockerd.signal(nix::sys::signal::Signal::SIGCONT)?;
    expect_metric(cluster, 2, AGENT, "swarm_metrics_read_errors_total", |errors| errors == 0.0)
        .map(drop)
}

fn socket_serves_metrics(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(2);
    let config = host.dir().join("second.toml");
    let socket = host.run_dir().join("metrics.sock");
    fs::write(&config, format!("metrics-addr = 'unix://{}'", socket.display()))?;
    let extra_args = vec![format!("--config={}", config.display())];
    let agent = AgentProcess::start(
        host,
        AgentOptions { name: "second".into(), extra_args, ..AgentOptions::default() },
    )?;
    let text = host.unix_request(&socket, &Request::get(AGENT))?.ok()?;
    ensure!(text.contains("\nswarm_agent_has_session 0\n"), "{text}");
    agent.stop()?;
    ensure!(!socket.exists(), "the socket outlives the agent");
    Ok(())
}
