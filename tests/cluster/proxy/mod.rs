//! The reverse proxy on three managers.
//!
//! Each check starts with the proxy on, with its default settings, and with three tasks of `shop`
//! behind [`SHOP`]. It restores that state.

mod availability;
mod avoidance;
mod certificates;
mod client;
mod isolation;
mod knot;
mod one_address;
mod pebble;
mod primary;
mod protocols;
mod settings;
mod traefik;

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use swarm_testkit::{AgentOptions, BUSYBOX, Cluster, Process, Testbed, bin_dir};
use swarm_tests::TIMEOUT;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::{create, swarm_stdout};
use swarm_tests::walkthrough::{build_images, run_walkthrough};

const NODES: [u8; 3] = [1, 2, 3];
const SHOP: &str = "https://shop.example.com";
const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/proxy/files");

const CHECKS: &[Check<Cluster>] = &[
    (
        "every node serves a route over HTTPS and redirects plain HTTP",
        protocols::every_node_serves_https,
    ),
    ("gRPC, WebSocket, events, large bodies and a browser work", protocols::real_clients_work),
    ("the process has no privileges", settings::process_has_no_privileges),
    ("requests appear in the metrics and in the access log", settings::requests_are_recorded),
    (
        "only a trusted balancer can name the client",
        settings::only_a_trusted_balancer_names_the_client,
    ),
    ("constraints and ports apply", settings::constraints_and_ports_apply),
    (
        "a port has one holder, and nothing runs while the setting is off",
        settings::ports_have_one_holder,
    ),
    ("a stack with Traefik's labels works unchanged", traefik::stack_works_unchanged),
    ("mistakes in labels are reported at deploy", traefik::mistakes_are_reported_at_deploy),
    (
        "a route restarts no task, and keeps isolation and encryption",
        isolation::routes_keep_networks_intact,
    ),
    ("the name, the port and the route follow the primary", primary::clients_follow_the_primary),
    ("the guide passes", guide_passes),
    ("a secret and ACME provide certificates", certificates::secrets_and_acme_provide_certificates),
    (
        "no request fails during updates, a drain and a scale-down",
        availability::service_changes_fail_no_request,
    ),
    ("no request fails during the move of a volume", availability::volume_move_fails_no_request),
    (
        "no request fails during an election or without managers",
        availability::control_plane_failures_fail_no_request,
    ),
    (
        "no request fails during an upgrade, and a killed process returns",
        availability::process_is_replaced,
    ),
    (
        "routes, the mesh, VIPs and DNS avoid a broken data path",
        avoidance::traffic_avoids_a_broken_data_path,
    ),
    (
        "one address survives a dead host, with keepalived and with HAProxy",
        one_address::addresses_survive_a_dead_host,
    ),
    ("GET survives a killed task and a silent host", availability::get_survives_lost_tasks),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenarios = vec![Scenario::new("proxy", CheckOrder::Independent, set_up, CHECKS)];
    if std::env::var_os("SWARM_NEWER_PEBBLE").is_some() {
        scenarios.push(Scenario::new(
            "ACME renewal",
            CheckOrder::Sequence,
            set_up,
            &[("it follows ARI", certificates::renewal_follows_ari)],
        ));
    }
    scenarios
}

fn set_up() -> Result<Cluster> {
    let testbed = Testbed::up(3)?;
    testbed.add_ipv6()?;
    let build = install_build(&testbed)?;
    let options = AgentOptions { bin_dir: Some(build), ..AgentOptions::with_metrics() };
    let cluster = Cluster::with_options(testbed, |_| options.clone())?.form(3, 0)?;
    create_server(&cluster, "--name shop --replicas 3 --route shop.example.com:8080")?;
    cluster.wait_running("shop", 3, TIMEOUT)?;
    ensure!(
        NODES.iter().all(|node| proxies(&cluster, *node).is_empty()),
        "the proxy should be off by default"
    );

    let printed = swarm_stdout(&cluster, "update --proxy=on")?;
    ensure!(printed.contains("swarm route ls"), "{printed}");
    let root =
        cluster.until("the CA for routes", TIMEOUT, || swarm_stdout(&cluster, "route ca"))?;
    fs::write(client::root_file(&cluster), root)?;
    client::wait_on_all_nodes(&cluster, SHOP, client::OK)?;
    Ok(cluster)
}

/// Copies the proxy, so that a check can replace it, and the agent, which looks for the proxy
/// beside itself.
fn install_build(testbed: &Testbed) -> Result<PathBuf> {
    let build = testbed.dir().join("build");
    fs::create_dir(&build)?;
    for program in ["swarm-agent", "swarm-proxy"] {
        fs::copy(bin_dir()?.join(program), build.join(program))
            .with_context(|| format!("could not copy {program}"))?;
    }
    symlink(bin_dir()?.join("swarm-manager"), build.join("swarm-manager"))?;
    Ok(build)
}

/// Creates a service that runs `server.py` with the machine's Python.
fn create_server(cluster: &Cluster, flags: &str) -> Result<()> {
    let directories =
        ["/usr", "/lib", "/lib64", FILES].into_iter().filter(|path| Path::new(path).exists());
    let mounts: Vec<_> = directories
        .map(|path| format!("--mount 'type=bind,src={path},dst={path},readonly'"))
        .collect();
    let health = "--health-cmd 'test -e /tmp/ready' --health-interval 1s --health-start-period 5m --health-start-interval 1s";
    let policy = "--update-monitor 1ms --restart-delay 1ms";
    create(
        cluster,
        &format!(
            "{flags} {} {health} {policy} {BUSYBOX} /usr/bin/python3 '{FILES}/server.py'",
            mounts.join(" ")
        ),
    )
    .map(drop)
}

fn proxies(cluster: &Cluster, node: u8) -> Vec<Process> {
    cluster
        .host(node)
        .processes()
        .into_iter()
        .filter(|process| process.program() == "swarm-proxy" && !process.zombie)
        .collect()
}

/// Waits until a node runs exactly `COUNT` proxy processes.
fn wait_for_proxies<const COUNT: usize>(cluster: &Cluster, node: u8) -> Result<[Process; COUNT]> {
    cluster.until(&format!("{COUNT} proxies on h{node}"), TIMEOUT, || {
        proxies(cluster, node).try_into().map_err(|running| anyhow::anyhow!("{running:?}"))
    })
}

fn guide_passes(cluster: &Cluster) -> Result<()> {
    build_images(&["vote"])?;
    run_walkthrough(cluster, "docs/guides/https.md")
}
