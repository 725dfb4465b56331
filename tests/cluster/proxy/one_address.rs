//! Runs keepalived and HAProxy with the configurations in `docs/guides/one-address.md`. Only the
//! addresses differ.

use std::fs;
use std::process::{Child, Command};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use swarm_testkit::{Cluster, tool_dir};
use swarm_tests::TIMEOUT;
use swarm_tests::services::swarm_stdout;

use super::availability::expect_proxies_follow_changes;
use super::client::{OK, wait_for, wait_on_all_nodes};
use super::{NODES, SHOP, wait_for_proxies};

const GUIDE: &str = include_str!("../../../docs/guides/one-address.md");
const SPARE_ADDRESS: &str = "192.0.2.100";
const BALANCER_ADDRESS: &str = "192.0.2.200";

pub(super) fn addresses_survive_a_dead_host(cluster: &Cluster) -> Result<()> {
    swarm_stdout(cluster, read_block(cluster, "sh")?.trim().trim_start_matches("swarm "))?;
    let mut keepalived = Vec::new();
    for node in NODES {
        keepalived.push(start_tool(
            cluster,
            cluster.host(node).command("unshare"),
            "keepalived",
            &["--dont-fork", "--vrrp", "--no-syslog"],
        )?);
    }
    let mut haproxy =
        start_tool(cluster, cluster.testbed().outside_command("unshare"), "haproxy", &["-q"])?;
    let survived = fail_holders(cluster);

    haproxy.kill()?;
    haproxy.wait()?;
    for (node, mut nsenter) in NODES.into_iter().zip(keepalived) {
        let processes = cluster.host(node).processes();
        processes
            .iter()
            .find(|process| process.parent == nsenter.id())
            .context("keepalived has exited")?
            .signal(Signal::SIGTERM)?;
        nsenter.wait()?;
    }
    let reset = "update --proxy-trusted-ips '' --proxy-protocol=off --proxy-constraint ''";
    cluster.until("the default settings", TIMEOUT, || swarm_stdout(cluster, reset))?;
    expect_proxies_follow_changes(cluster)?;
    cluster.wait_running("shop", 3, TIMEOUT)?;
    survived
}

/// Stops the proxy on the holder of the spare address, and then disconnects the next holder.
fn fail_holders(cluster: &Cluster) -> Result<()> {
    wait_on_both_addresses(cluster)?;
    let holder = find_holder(cluster)?;
    swarm_stdout(cluster, &format!("update --proxy-constraint node.hostname!=h{holder}"))?;
    wait_for_proxies::<0>(cluster, holder)?;
    wait_on_both_addresses(cluster)?;
    swarm_stdout(cluster, "update --proxy-constraint ''")?;
    wait_on_all_nodes(cluster, SHOP, OK)?;

    let holder = cluster.host(find_holder(cluster)?);
    holder.disconnect()?;
    let survived = wait_on_both_addresses(cluster);
    holder.reconnect()?;
    survived
}

fn wait_on_both_addresses(cluster: &Cluster) -> Result<()> {
    // The client shares the balancer's machine, so it uses another address there.
    for (address, client) in [(SPARE_ADDRESS, BALANCER_ADDRESS), (BALANCER_ADDRESS, "127.0.0.9")] {
        let line = format!(
            "--connect-timeout 5 --interface {client} --connect-to ::{address}: --location http://shop.example.com"
        );
        wait_for(
            cluster,
            1,
            &replace_addresses(cluster, &line),
            &replace_addresses(cluster, &format!("x-forwarded-for: {client}\n")),
        )?;
    }
    Ok(())
}

fn find_holder(cluster: &Cluster) -> Result<u8> {
    let command = replace_addresses(cluster, &format!("ip address show to {SPARE_ADDRESS}"));
    cluster.until("one holder of the spare address", TIMEOUT, || {
        let mut holders = Vec::new();
        for node in NODES {
            holders.extend((!cluster.host(node).sh(&command)?.ok()?.is_empty()).then_some(node));
        }
        ensure!(holders.len() == 1, "the holders are {holders:?}");
        Ok(holders[0])
    })
}

/// `unshare` runs that program on the tool's host. The tool gets a read-only `/etc`, because
/// keepalived would add a file to the machine's.
fn start_tool(
    cluster: &Cluster,
    mut unshare: Command,
    name: &str,
    flags: &[&str],
) -> Result<Child> {
    let config = cluster.testbed().dir().join(format!("{name}.conf"));
    // Another host may be reading the file.
    if !config.exists() {
        fs::write(&config, read_block(cluster, name)?)?;
    }
    let tools = tool_dir("balancers")?;
    unshare.args(["--mount", "sh", "-ec", r#"mount --bind --read-only /etc /etc; exec "$0" "$@""#]);
    Ok(unshare
        .env("LD_LIBRARY_PATH", &tools)
        .arg(tools.join(name))
        .args(flags)
        .arg("-f")
        .arg(config)
        .spawn()?)
}

fn read_block(cluster: &Cluster, language: &str) -> Result<String> {
    let block = GUIDE.split("```").find_map(|block| block.strip_prefix(language));
    Ok(replace_addresses(
        cluster,
        block.with_context(|| format!("the guide has no block of {language}"))?,
    ))
}

fn replace_addresses(cluster: &Cluster, text: &str) -> String {
    let balancer = cluster.testbed().outside_address().to_string();
    text.replace(BALANCER_ADDRESS, &balancer)
        .replace("192.0.2.", balancer.trim_end_matches(char::is_numeric))
}
