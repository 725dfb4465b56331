//! Tests containers and sockets while hosts reboot and agents are away. Host 1 is the manager. Host
//! 2 is a worker with the newer engine.

use std::fs;
use std::path::PathBuf;
use std::thread;

use anyhow::{Context, Result, ensure};
use swarm_testkit::{Cluster, DockerRelease, Host, Request, SLEEP, Testbed, WEB_1};
use swarm_tests::networks::wait_until_tasks_connect;
use swarm_tests::scenario::{Check, CheckOrder, Fixture, Scenario};
use swarm_tests::services::{
    create, format_tasks, remove, swarm_stdout, wait_for_container, wait_for_replacement,
};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, swarm_info};

use crate::membership::autolock_and_ca::{is_node_key_plaintext, is_sealed};

const CHECKS: &[Check<Hosts>] = &[
    ("containers return without a manager", containers_return_without_a_manager),
    (
        "an unreachable driver only delays containers, and its node is down",
        containers_return_when_the_agent_starts_late,
    ),
    ("a stale mount of the socket is replaced", a_stale_socket_mount_is_replaced),
    ("dockerd does not wait for a stopped agent", dockerd_does_not_wait_for_a_stopped_agent),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("reboots", CheckOrder::Sequence, set_up, CHECKS)]
}

struct Hosts {
    cluster: Cluster,
    newer_engine: PathBuf,
}

impl Fixture for Hosts {
    fn logs(&self) -> String {
        self.cluster.logs()
    }

    fn testbed(&self) -> Option<&swarm_testkit::Testbed> {
        Some(self.cluster.testbed())
    }
}

impl Hosts {
    fn start_dockerd(&self, number: u8) -> Result<()> {
        self.cluster
            .host(number)
            .start_dockerd_from((number == 2).then_some(&self.newer_engine), &[])
    }

    fn docker(&self, number: u8, line: &str) -> Result<String> {
        self.cluster.docker(number, &line.split(' ').collect::<Vec<_>>())?.ok()
    }

    /// Waits until the containers of the hosts reach each other by name on both networks.
    fn wait_until_containers_connect(&self) -> Result<()> {
        for (from, to, network) in
            [(1, 2, "plain"), (2, 1, "plain"), (1, 2, "secure"), (2, 1, "secure")]
        {
            let address =
                format!("$(nslookup -type=a {network}{to} | sed -n 's/^Address: //p' | tail -n 1)");
            let script = format!(
                "printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 2 {address} 8080 | grep ' 200 '"
            );
            self.cluster.until(&format!("a response from {network}{to}"), TIMEOUT, || {
                self.cluster
                    .host(from)
                    .docker(&["exec", &format!("{network}{from}"), "sh", "-c", &script])?
                    .ok()
            })?;
        }
        Ok(())
    }
}

fn set_up() -> Result<Hosts> {
    let newer_engine = DockerRelease::Newest.engine_dir()?;
    let testbed = Testbed::up(2)?;
    testbed.host(2).stop_dockerd()?;
    testbed.host(2).start_dockerd_from(Some(&newer_engine), &[])?;
    let hosts = Hosts { cluster: Cluster::on(testbed)?.form(1, 1)?, newer_engine };
    hosts.docker(1, "network create -d overlay --attachable plain")?;
    hosts.docker(1, "network create -d overlay --attachable --opt encrypted secure")?;
    on_both_hosts(|number| {
        hosts.docker(
            number,
            &format!("run -d --name plain{number} --restart always --network plain {WEB_1}"),
        )?;
        hosts
            .docker(
                number,
                &format!(
                    "run -d --name secure{number} --restart unless-stopped --network secure {WEB_1}"
                ),
            )
            .map(drop)
    })?;
    create(
        &hosts.cluster,
        &format!("--name web --mode global --restart-delay 0s --network secure {WEB_1}"),
    )?;
    hosts.cluster.wait_running("web", 2, TIMEOUT)?;
    hosts.wait_until_containers_connect()?;
    Ok(hosts)
}

fn on_both_hosts(step: impl Fn(u8) -> Result<()> + Sync) -> Result<()> {
    thread::scope(|scope| {
        let second = scope.spawn(|| step(2));
        step(1).and(second.join().expect("the step does not panic"))
    })
}

/// The only manager stays locked after the first reboot, which is graceful. The second reboot is a
/// power failure.
fn containers_return_without_a_manager(hosts: &Hosts) -> Result<()> {
    let cluster = &hosts.cluster;
    swarm_stdout(cluster, "update --autolock=true")?;
    let key = swarm_stdout(cluster, "unlock-key --quiet")?;
    cluster.until("a sealed node key", TIMEOUT, || {
        ensure!(
            is_sealed(cluster, 1)? && !is_node_key_plaintext(cluster, 1)?,
            "a key is in clear text"
        );
        Ok(())
    })?;
    on_both_hosts(|number| cluster.host(number).stop_dockerd())?;
    on_both_hosts(|number| cluster.agent(number).stop())?;
    for _ in 0..2 {
        reboot(cluster)?;
        on_both_hosts(|number| {
            cluster.agent(number).start_again().and_then(|()| hosts.start_dockerd(number))
        })?;
        hosts.wait_until_containers_connect()?;
    }
    wait_for_info(cluster, 1, "LocalNodeState", "locked")?;
    cluster
        .api(1, &Request::post("/swarm/unlock", &serde_json::json!({"UnlockKey": key})))?
        .ok()?;
    cluster.wait_running("web", 2, LONG_TIMEOUT)?;
    wait_until_tasks_connect(cluster, "web")?;
    remove(cluster, &["web"])?;
    hosts.wait_until_containers_connect()
}

fn reboot(cluster: &Cluster) -> Result<()> {
    cluster.testbed().hosts().iter().try_for_each(|host| host.power_off())?;
    cluster.testbed().hosts().iter().try_for_each(|host| host.power_on_without_dockerd())
}

fn wait_for_info(cluster: &Cluster, number: u8, field: &str, text: &str) -> Result<()> {
    cluster.until(&format!("{text:?} in {field}"), LONG_TIMEOUT, || {
        let info = swarm_info(cluster.agent(number))?;
        ensure!(info[field].as_str().is_some_and(|found| found.contains(text)), "{info}");
        Ok(())
    })
}

/// dockerd gives up on the containers of the worker. Meanwhile the manager's host tests an
/// unreachable driver, which takes as long.
fn containers_return_when_the_agent_starts_late(hosts: &Hosts) -> Result<()> {
    let cluster = &hosts.cluster;
    hosts.docker(
        2,
        &format!(
            "run -d --name proxy --restart always -v {}:/api.sock {SLEEP}",
            cluster.agent(2).socket().display()
        ),
    )?;
    cluster.host(2).power_off()?;
    cluster.host(2).power_on_without_dockerd()?;
    on_both_hosts(|number| {
        if number == 1 { expect_down_without_driver(cluster) } else { hosts.start_dockerd(2) }
    })?;
    cluster.agent(2).start_again()?;
    cluster.wait_ready(1, 1)?;
    wait_for_current_socket(cluster, "proxy")?;
    hosts.wait_until_containers_connect()
}

fn expect_down_without_driver(cluster: &Cluster) -> Result<()> {
    cluster.agent(1).kill()?;
    cluster.host(1).sh("mount -t tmpfs -o ro tmpfs /run/docker/plugins")?.ok()?;
    cluster.agent(1).start_again()?;
    wait_for_info(cluster, 1, "Error", "dockerd cannot reach the agent's network driver")?;
    cluster.until("the node down", LONG_TIMEOUT, || {
        let node = cluster.node(1)?;
        ensure!(node["Status"]["State"] == "down", "{node}");
        Ok(())
    })?;
    cluster.host(1).sh("umount --lazy /run/docker/plugins")?.ok().map(drop)
}

/// The task exits with code 0 when it is stopped, and is replaced nevertheless.
fn a_stale_socket_mount_is_replaced(hosts: &Hosts) -> Result<()> {
    let cluster = &hosts.cluster;
    let flags = "--constraint node.hostname==h2 --restart-delay 0s --restart-condition on-failure";
    create(
        cluster,
        &format!(
            "--name router {flags} --mount type=bind,src={},dst=/api.sock {SLEEP}",
            cluster.agent(2).socket().display()
        ),
    )?;
    let before = wait_for_container(cluster, "router")?;
    cluster.agent(2).restart()?;
    let after = wait_for_replacement(cluster, "router", &before)?;
    wait_for_current_socket(cluster, &after.id()?).context(format_tasks(cluster, "router")?)?;
    wait_for_current_socket(cluster, "proxy")?;
    remove(cluster, &["router"])
}

/// A deleted socket has no links.
fn wait_for_current_socket(cluster: &Cluster, container: &str) -> Result<()> {
    cluster.until(&format!("the current socket in {container}"), TIMEOUT, || {
        let found = cluster
            .host(2)
            .docker(&["exec", container, "stat", "-c", "%F %h", "/api.sock"])?
            .ok()?;
        ensure!(found == "socket 1", "{found}");
        Ok(())
    })
}

fn dockerd_does_not_wait_for_a_stopped_agent(hosts: &Hosts) -> Result<()> {
    let cluster = &hosts.cluster;
    on_both_hosts(|number| {
        let host = cluster.host(number);
        let agent = cluster.agent(number);
        host.sh("rm /run/docker/plugins/sw*.sock")?.ok()?;
        cluster.until("a new driver socket", TIMEOUT, || {
            host.sh("test -S /run/docker/plugins/sw*.sock")?.ok()
        })?;
        agent.stop()?;
        let retries = count_plugin_retries(host)?;
        host.docker(&["volume", "ls"])?.ok()?;
        host.docker(&["restart", &format!("plain{number}")])?
            .fails_with("the swarm agent is stopped")?;
        host.docker(&["rm", "--force", &format!("plain{number}"), &format!("secure{number}")])?
            .ok()?;
        host.docker(&[
            "network",
            "prune",
            "--force",
            "--filter",
            "label=com.docker.swarm.network",
        ])?
        .ok()?;
        ensure!(count_plugin_retries(host)? == retries, "dockerd waited for the driver");
        wait_for_no_driver(cluster, host)?;
        agent.start_again()
    })?;
    for network in ["plain", "secure"] {
        cluster.until("the release of all addresses", LONG_TIMEOUT, || {
            hosts.docker(1, &format!("network rm {network}"))
        })?;
    }
    cluster.agent(2).stop()?;
    wait_for_no_driver(cluster, cluster.host(2))
}

fn count_plugin_retries(host: &Host) -> Result<usize> {
    Ok(fs::read_to_string(host.docker_log())?
        .lines()
        .filter(|line| line.contains("plugin") && line.contains("retrying in"))
        .count())
}

fn wait_for_no_driver(cluster: &Cluster, host: &Host) -> Result<()> {
    cluster.until("no driver socket and no standby", TIMEOUT, || {
        ensure!(
            !host
                .processes()
                .iter()
                .any(|process| process.args.iter().any(|word| word == "driver-standby")),
            "a standby runs"
        );
        host.sh("test ! -e /run/docker/plugins/sw*.sock")?.ok().map(drop)
    })
}
