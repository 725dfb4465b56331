//! Boots a node with the agent before dockerd, as the units do. A neighbour then tries to route
//! through it, to a LAN and to containers.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use swarm_testkit::{Cluster, DockerRelease, Request, WEB_1};
use swarm_tests::TIMEOUT;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};

const CHECKS: &[Check<Cluster>] = &[
    (
        "only containers pass a node with the oldest engine, also after a leave and a flush",
        only_containers_pass_the_oldest_engine,
    ),
    (
        "the doctor asks about the forwarding of an old release, and both answers work",
        the_doctor_asks,
    ),
    (
        "only containers pass a node whose engine has no rules",
        only_containers_pass_an_engine_without_rules,
    ),
];

/// Each machine has the node as its router. The node's own sysctl.d hides that of the machine that
/// runs the test.
const SITE: &str = "
    sysctl --quiet net.ipv4.ip_forward=0 net.ipv6.conf.all.forwarding=0 net.ipv6.conf.default.accept_dad=0
    mount -t tmpfs sysctl /etc/sysctl.d
    printf 'net.ipv4.ip_forward=0\nnet.ipv6.conf.all.forwarding=0\n' >/etc/sysctl.d/z.conf
    for machine in neighbour:1 lan:2; do
        name=${machine%:*} number=${machine#*:}
        ip netns add $name
        ip link add $name up type veth peer name eth0 netns $name
        ip address add 172.20.$number.1/24 dev $name
        ip address add fd20:$number::1/64 dev $name
        ip -n $name link set eth0 up
        ip -n $name address add 172.20.$number.2/24 dev eth0
        ip -n $name address add fd20:$number::2/64 dev eth0 nodad
        ip -n $name route add default via 172.20.$number.1
        ip -n $name route add default via fd20:$number::1
    done";
const LAN: [&str; 2] = ["172.20.2.2", "fd20:2::2"];
const CONTAINER: [&str; 2] = ["172.20.3.2", "fd20:3::2"];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("forwarding", CheckOrder::Independent, || Cluster::up(1), CHECKS)]
}

/// Gives the node a new swarm whose ingress network has IPv6, and reboots it up to the start of
/// dockerd.
fn boot_agent(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(1);
    if cluster.swarm(1, &["node", "ls"])?.ok().is_err() {
        cluster.init(1)?;
        cluster.until("the removal of the ingress network", TIMEOUT, || {
            cluster.api(1, &Request::new("DELETE", "/networks/ingress"))?.ok()
        })?;
        let ingress =
            json!({"Name": "ingress", "Driver": "overlay", "Ingress": true, "EnableIPv6": true});
        cluster.api(1, &Request::post("/networks/create", &ingress))?.ok()?;
        cluster.until("an uplink with IPv6", TIMEOUT, || {
            host.sh("ip -6 address | grep fdfe:7377:72")?.ok()
        })?;
    }

    host.power_off()?;
    host.power_on_without_dockerd()?;
    cluster.testbed().change_routes(host, &format!("set -e; {SITE}"))?;
    cluster.agent(1).start_again()?;

    let is_on =
        "grep 1 /proc/sys/net/ipv4/ip_forward && grep 1 /proc/sys/net/ipv6/conf/all/forwarding";
    cluster.until("forwarding by the agent", TIMEOUT, || host.sh(is_on)?.ok()).map(drop)
}

fn neighbour_reaches(cluster: &Cluster, address: &str) -> Result<bool> {
    Ok(cluster
        .host(1)
        .sh(&format!("ip netns exec neighbour busybox ping -c 1 -W 1 {address}"))?
        .status
        .success())
}

/// Waits until the neighbour reaches exactly the expected ones of an IPv4 and an IPv6 address.
fn expect_routes(cluster: &Cluster, addresses: [&str; 2], expected: [bool; 2]) -> Result<()> {
    cluster.until("the expected routing", TIMEOUT, || {
        ensure!(
            neighbour_reaches(cluster, "172.20.1.1")? && neighbour_reaches(cluster, "fd20:1::1")?,
            "the node does not respond"
        );
        let reached =
            [neighbour_reaches(cluster, addresses[0])?, neighbour_reaches(cluster, addresses[1])?];
        ensure!(reached == expected, "the neighbour reaches {addresses:?}: {reached:?}");
        Ok(())
    })
}

/// Starts one container on the default bridge, and one with a published port on a new bridge with
/// IPv6.
fn start_containers(cluster: &Cluster) -> Result<()> {
    let script = format!(
        "set -e; docker rm --force default own; docker network prune --force
         docker network create --ipv6 --subnet 172.20.3.0/24 --subnet fd20:3::/64 own
         docker run --detach --name default {WEB_1}
         docker run --detach --name own --network own --publish 8081:8080 {WEB_1}"
    );
    cluster.host(1).sh(&script)?.ok().map(drop)
}

fn expect_that_only_containers_pass(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(1);
    for (container, address) in [("default", LAN[0]), ("own", LAN[0]), ("own", LAN[1])] {
        let ping = ["exec", container, "ping", "-c", "1", "-W", "1", address];
        cluster.until(&format!("a reply from {address} to {container}"), TIMEOUT, || {
            host.docker(&ping)?.ok()
        })?;
    }
    cluster.until("the published port", TIMEOUT, || {
        cluster.testbed().http_get_from_outside((host.ip(), 8081), "/")?.ok()
    })?;

    // The replies have shown that both targets are up.
    for address in [LAN, CONTAINER].concat() {
        ensure!(!neighbour_reaches(cluster, address)?, "the neighbour reaches {address}");
    }
    Ok(())
}

fn only_containers_pass_the_oldest_engine(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(1);
    boot_agent(cluster)?;
    host.start_dockerd_from(Some(&DockerRelease::Oldest.engine_dir()?), &[])?;
    start_containers(cluster)?;
    expect_that_only_containers_pass(cluster)?;

    cluster.swarm(1, &["leave", "--force"])?.ok()?;
    expect_that_only_containers_pass(cluster).context("after the leave")?;

    host.sh("nft flush ruleset && iptables -F && ip6tables -F")?.ok()?;
    expect_routes(cluster, LAN, [false, false])
}

fn only_containers_pass_an_engine_without_rules(cluster: &Cluster) -> Result<()> {
    boot_agent(cluster)?;
    let options = ["--iptables=false", "--ip6tables=false", "--ip-forward=false"];
    cluster.host(1).start_dockerd_from(Some(&DockerRelease::Newest.engine_dir()?), &options)?;

    start_containers(cluster)?;

    expect_that_only_containers_pass(cluster)
}

fn the_doctor_asks(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(1);
    boot_agent(cluster)?;
    host.start_dockerd()?;
    // The chain and the record are lost while the agent is stopped.
    cluster.agent(1).stop()?;
    host.sh("rm -f /run/sw*.forwarding; for table in iptables ip6tables; do $table -D FORWARD -j SWARM-NO-ROUTING; \
             $table -F SWARM-NO-ROUTING; $table -X SWARM-NO-ROUTING; done")?;
    cluster.agent(1).start_again()?;

    // The first command of the advice drops, and the second one declares a router.
    let find_command = |findings: &str, protocol: &str, index: usize| {
        let question = findings
            .lines()
            .find(|line| line.contains(&format!("forwarding: the host may route {protocol}")));
        let command = question.and_then(|line| line.split('`').skip(1).step_by(2).nth(index));
        command
            .map(str::to_owned)
            .with_context(|| format!("no question about {protocol}: {findings}"))
    };
    let findings = cluster.swarm(1, &["doctor", "--local"])?.stdout;
    let answers = [find_command(&findings, "IPv4", 0)?, find_command(&findings, "IPv6", 1)?];
    expect_routes(cluster, LAN, [true, true])?;

    // The pass that the new chain causes also reads the new file.
    host.sh(&format!("{} && {}", answers[1], answers[0]))?.ok()?;

    expect_routes(cluster, LAN, [false, true])?;
    cluster.until("no question", TIMEOUT, || {
        let findings = cluster.swarm(1, &["doctor", "--local"])?.stdout;
        ensure!(!findings.contains("forwarding:"), "{findings}");
        Ok(())
    })
}
