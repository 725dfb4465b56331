//! Tests `swarm update --encrypt` on a manager, a worker beyond a narrow path, and two workers
//! behind home routers.

use std::io::{Read as _, Write as _};
use std::net::Ipv4Addr;

use anyhow::{Context, Result, ensure};
use swarm_testkit::{Cluster, Role, Testbed, WEB_1};
use swarm_tests::networks::{diagnose_network, get_from, set_encryption, task_endpoints};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::{create, swarm, swarm_stdout};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, task_containers_on};

use super::sites::expect_tasks;
use crate::operations::doctor::expect_findings;

/// The LAN of the first has public addresses, as on a campus.
const AT_HOME: [(u8, Ipv4Addr); 2] =
    [(3, Ipv4Addr::new(198, 51, 100, 10)), (4, Ipv4Addr::new(192, 168, 4, 10))];
const PORT: u16 = 8080;
/// The page `/cgi-bin/env` repeats it over several packets.
const SECRET: &str = "the-secret-of-a-task";

const CHECKS: &[Check<Cluster>] = &[
    ("TCP crosses a path that drops packets above 1400 bytes", tcp_crosses_narrow_path),
    ("a closed or an occupied port keeps it off", obstacles_keep_it_off),
    ("the doctor names a NAT and plain text over public addresses", doctor_advises_encryption),
    (
        "it hides overlays, the mesh and routes, and keeps tasks and connections",
        switch_hides_everything,
    ),
    ("workers behind home routers serve, and two that cannot meet are named", home_workers_serve),
    ("a home worker reaches a node again that has rebooted", tunnel_survives_a_reboot),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("encryption switch", CheckOrder::Sequence, set_up, CHECKS)]
}

fn set_up() -> Result<Cluster> {
    let testbed = Testbed::up(4)?;
    testbed.narrow_path(testbed.host(2), 1400)?;
    for (number, private) in AT_HOME {
        testbed.move_behind_home_router(testbed.host(number), private)?;
    }
    let cluster = Cluster::on(testbed)?.form(1, 1)?;
    swarm_stdout(&cluster, "network create --driver overlay front")?;
    swarm_stdout(&cluster, "update --proxy=on")?;
    let flags = format!(
        "--mode global --network front --publish {PORT}:{PORT} --route web.test:{PORT} --env FILL={}",
        SECRET.repeat(300)
    );
    create(&cluster, &format!("--name web {flags} {WEB_1}"))?;
    cluster.wait_running("web", 2, TIMEOUT)?;
    Ok(cluster)
}

fn expect_large_page(cluster: &Cluster, from: u8, to: u8) -> Result<()> {
    cluster.until(&format!("the page of host {to} on host {from}"), LONG_TIMEOUT, || {
        let tasks = task_endpoints(cluster, "web")?;
        let on = |host| tasks.iter().find(|task| task.host == host).context("no task");
        let address = *on(to)?.addresses.first().context("no address")?;
        ensure!(
            get_from(cluster, on(from)?, address.into(), PORT, "/cgi-bin/env")?
                .contains(&SECRET.repeat(300))
        );
        Ok(())
    })
}

/// Fetches the page over the overlay, the mesh and a route. Returns for each whether the switch has
/// seen it.
fn eavesdrop(cluster: &Cluster) -> Result<Vec<bool>> {
    let capture = cluster.testbed().capture()?;
    let has_leaked = || {
        capture.frames().map(|frames| frames.iter().any(|frame| frame.contains(SECRET.as_bytes())))
    };
    expect_large_page(cluster, 1, 2)?;
    expect_large_page(cluster, 2, 1)?;
    let mut leaks = vec![has_leaked()?];
    for url in [
        &format!("http://127.0.0.1:{PORT}"),
        "--insecure --resolve web.test:443:127.0.0.1 https://web.test",
    ] {
        let script = format!(
            "set -e; for _ in $(seq 6); do curl -fsS --noproxy '*' --max-time 5 {url}/cgi-bin/env; done"
        );
        let remote = task_endpoints(cluster, "web")?
            .into_iter()
            .find(|task| task.host == 2)
            .context("no task")?;
        cluster.until(url, TIMEOUT, || {
            ensure!(cluster.host(1).sh(&script)?.ok()?.contains(&remote.container[..12]));
            Ok(())
        })?;
        leaks.push(has_leaked()?);
    }
    Ok(leaks)
}

fn tcp_crosses_narrow_path(cluster: &Cluster) -> Result<()> {
    ensure!(eavesdrop(cluster)? == [true; 3]);
    expect_findings(cluster, 1, 0, &["OK: h1: vxlan-path: packets of 1400 bytes reach h2"])
        .map(drop)
}

fn obstacles_keep_it_off(cluster: &Cluster) -> Result<()> {
    for (fault, remedy, expected) in [
        (
            "iptables -A INPUT -p udp --dport 51820 -j DROP",
            "iptables -F INPUT",
            "h1: encrypted networks cannot reach h2",
        ),
        (
            "ip link add other up type vxlan id 9 dstport 51820",
            "ip link del other",
            "h2: could not listen on UDP 51820",
        ),
    ] {
        cluster.host(2).sh(fault)?.ok()?;
        cluster.until("the refusal", LONG_TIMEOUT, || {
            swarm(cluster, "update --encrypt=on")?.fails_with(expected)
        })?;
        cluster.host(2).sh(remedy)?.ok()?;
    }
    Ok(())
}

fn join_from_home(cluster: &Cluster, number: u8) -> Result<()> {
    let (_, token) = cluster.join_token(Role::Worker)?;
    cluster.swarm(number, &["join", "--token", &token, &cluster.host(1).ip().to_string()])?.ok()?;
    cluster.wait_running("web", number.into(), TIMEOUT).map(drop)
}

fn doctor_advises_encryption(cluster: &Cluster) -> Result<()> {
    join_from_home(cluster, 3)?;
    expect_findings(
        cluster,
        1,
        1,
        &[
            "one side is behind a NAT. Run `swarm update --encrypt=on`",
            "WARNING: cluster: encryption: ",
        ],
    )
    .map(drop)
}

fn switch_hides_everything(cluster: &Cluster) -> Result<()> {
    // The web server closes a connection that waits for a minute.
    create(
        cluster,
        &format!(
            "--name echo --constraint node.hostname==h2 --publish 7007:7 --entrypoint nc {WEB_1} -ll -p 7 -e cat"
        ),
    )?;
    let echo = |mut stream: std::net::TcpStream| -> Result<_> {
        stream.set_read_timeout(Some(LONG_TIMEOUT))?;
        stream.write_all(&[7; 8000])?;
        stream.read_exact(&mut [0; 8000])?;
        Ok(stream)
    };
    let stream = cluster.until("the echo", TIMEOUT, || {
        echo(cluster.testbed().connect_from_outside((cluster.host(1).ip(), 7007))?)
    })?;
    let containers = task_containers_on(cluster, 1..=3)?;
    set_encryption(cluster, "on")?;
    // Docker's client omits the setting.
    cluster.docker(1, &["swarm", "update", "--task-history-limit", "4"])?.ok()?;
    ensure!(eavesdrop(cluster)? == [false; 3]);
    echo(stream)?;
    ensure!(task_containers_on(cluster, 1..=3)? == containers);
    cluster
        .until("a kernel without differences", TIMEOUT, || diagnose_network(cluster, "front", 3))?;
    expect_findings(cluster, 1, 0, &["all traffic between the hosts is encrypted"]).map(drop)
}

fn home_workers_serve(cluster: &Cluster) -> Result<()> {
    join_from_home(cluster, 4)?;
    let ip = cluster.host(1).ip();
    expect_tasks(cluster, &format!("http://{ip}:{PORT}"), 4)?;
    expect_tasks(cluster, &format!("--insecure --resolve web.test:443:{ip} https://web.test"), 4)?;
    expect_large_page(cluster, 2, 3)?;
    expect_large_page(cluster, 4, 1)?;
    let pair = format!(
        "h3: wireguard-path: encrypted networks cannot reach h4 ({}) on UDP 51820, because both sides are behind a NAT",
        AT_HOME[1].1
    );
    expect_findings(cluster, 1, 2, &[&pair]).map(drop)
}

fn tunnel_survives_a_reboot(cluster: &Cluster) -> Result<()> {
    cluster.host(2).power_off()?;
    cluster.host(2).power_on()?;
    cluster.agent(2).start_again()?;
    expect_large_page(cluster, 2, 4)
}
