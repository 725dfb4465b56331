//! Real clients reach real servers through the proxy.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, ensure};
use swarm_testkit::{Cluster, Process, run_with_timeout};
use swarm_tests::services::{remove, swarm_stdout};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT};

use super::client::{OK, curl, expect_response, python_client, root_file, wait_for};
use super::{NODES, SHOP, create_server, wait_for_proxies};

/// A quarter of one body that `streams.py` transfers.
const MEMORY_GROWTH_KIB_MAX: u64 = 32 << 10;

pub(super) fn every_node_serves_https(cluster: &Cluster) -> Result<()> {
    let ipv4_client = format!("x-forwarded-for: {}\n", cluster.testbed().outside_address());
    let ipv6_client = format!("x-forwarded-for: {}\n", cluster.testbed().outside_ipv6());
    for node in NODES {
        expect_response(
            cluster,
            node,
            SHOP,
            &[OK, "\nhost: shop.example.com\n", "x-forwarded-proto: https", &ipv4_client],
        )?;
        let over_ipv6 = format!("--http1.1 --connect-to ::[{}]: {SHOP}", cluster.host(node).ipv6());
        expect_response(cluster, node, &over_ipv6, &["HTTP/1.1 200", &ipv6_client])?;
        expect_response(
            cluster,
            node,
            "http://shop.example.com/a?b=c",
            &["HTTP/1.1 30", &format!("location: {SHOP}/a?b=c\r")],
        )?;
        expect_response(cluster, node, "http://unknown.example.com", &["HTTP/1.1 404"])?;
        let mut tasks = BTreeSet::new();
        cluster.until("a response from each task", TIMEOUT, || {
            tasks.extend(
                curl(cluster, node, &format!("{SHOP} --fail"))?.lines()?.into_iter().take(1),
            );
            ensure!(tasks.len() == 3, "h{node} reached {tasks:?}");
            Ok(())
        })?;
    }
    for (command, text) in [
        ("route ls --format '{{.Host}} {{.Service}} {{.Tasks}}'", "shop.example.com shop 3"),
        ("service inspect --pretty shop", "Routes:\n shop.example.com:8080\n"),
        ("info", "  Proxy:\n   HTTP Port: 80\n"),
    ] {
        let printed = swarm_stdout(cluster, command)?;
        ensure!(printed.contains(text), "{command} should print {text:?}:\n{printed}");
    }
    Ok(())
}

pub(super) fn real_clients_work(cluster: &Cluster) -> Result<()> {
    let routes = "--route app.example.com:8080 --route app.example.com/socket:8081 --route app.example.com/test.Echo:8082";
    create_server(
        cluster,
        &format!("--name app --env ALL_PROTOCOLS=1 --constraint node.hostname==h3 {routes}"),
    )?;
    cluster.wait_running("app", 1, TIMEOUT)?;
    wait_for(cluster, 2, "https://app.example.com", OK)?;

    let [proxy] = wait_for_proxies(cluster, 2)?;
    let before = peak_memory_kib(&proxy)?;
    run_with_timeout(python_client(cluster, "streams.py", &[2]), LONG_TIMEOUT, None)?.ok()?;
    let after = peak_memory_kib(&proxy)?;
    ensure!(after < before + MEMORY_GROWTH_KIB_MAX, "the proxy grew from {before} to {after} KiB");

    let page = load_in_browser(cluster, 2, "http://app.example.com/page")?;
    ensure!(
        page.contains("<output>https: | h2 | a=1; b=2 | HELLO | first | second</output>"),
        "{page}"
    );
    remove(cluster, &["app"])
}

fn peak_memory_kib(process: &Process) -> Result<u64> {
    Ok(process.status_field("VmHWM")?.strip_suffix(" kB").context("no unit")?.parse()?)
}

/// Loads a page through `node` in a Chromium that trusts the cluster's CA, and returns the final
/// document.
fn load_in_browser(cluster: &Cluster, node: u8, url: &str) -> Result<String> {
    let host = cluster.host(1);
    let home = host.dir().join("browser");
    let trust_store = home.join(".pki/nssdb");
    fs::create_dir_all(&trust_store)?;
    host.sh(&format!(
        "certutil -A -n routes -t C,, -d 'sql:{}' -i '{}'",
        trust_store.display(),
        root_file(cluster).display()
    ))?
    .ok()?;
    // Chromium cancels its requests when a network device changes, so it runs outside. It needs a
    // /proc that shows its processes.
    let mut command = cluster.testbed().outside_command("unshare");
    command.args([
        "--pid",
        "--kill-child",
        "--mount-proc",
        "chromium-headless-shell",
        "--disable-gpu",
        "--disable-dev-shm-usage",
    ]);
    // The tests run as root, for which Chromium has no sandbox.
    command.arg("--no-sandbox").arg(format!(
        "--host-resolver-rules=MAP *.example.com {}, MAP * ~NOTFOUND",
        cluster.host(node).ip()
    ));
    command.args(["--dump-dom", url]).env("HOME", home);
    run_with_timeout(command, LONG_TIMEOUT, None)?.ok()
}
