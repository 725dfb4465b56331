//! Breaks hosts and paths, and tests what `swarm doctor`, `init`, `join` and `node ls` report. Also
//! runs `docs/guides/troubleshooting.md`.

use anyhow::{Result, bail, ensure};
use serde_json::Value;
use swarm_testkit::{AgentOptions, Cluster, Role, Testbed, WEB_1};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::{create, swarm_stdout};
use swarm_tests::walkthrough::run_walkthrough;
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, text_at};

const CHECKS: &[Check<Cluster>] = &[
    ("a missing nft is reported everywhere", missing_nft_is_reported),
    ("join reports a closed port and a low MTU", join_reports_its_paths),
    ("a healthy cluster passes", healthy_cluster_passes),
    (
        "ports that close later are reported, and a dead host is no failed path",
        closed_ports_are_reported,
    ),
    ("the troubleshooting guide passes", |cluster| {
        run_walkthrough(cluster, "docs/guides/troubleshooting.md")
    }),
    ("the checks need neither an engine nor a leader", checks_run_without_engine_and_leader),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "doctor",
        CheckOrder::Sequence,
        || Cluster::with_options(Testbed::up(3)?, |_| AgentOptions::with_metrics()),
        CHECKS,
    )]
}

/// Waits until `swarm doctor` exits with `code` and prints each of the texts.
pub(crate) fn expect_findings(
    cluster: &Cluster,
    number: u8,
    code: i32,
    texts: &[&str],
) -> Result<String> {
    cluster.until("the findings", TIMEOUT, || {
        let output = cluster.swarm(number, &["doctor", "--all"])?;
        ensure!(
            output.code() == Some(code) && texts.iter().all(|text| output.stdout.contains(text)),
            "expected {texts:?}: {output}"
        );
        Ok(output.stdout)
    })
}

/// Waits until `node ls` prints each of the warnings, or none for an empty list.
fn expect_node_warnings(cluster: &Cluster, texts: &[&str]) -> Result<String> {
    cluster.until("the warnings of node ls", TIMEOUT, || {
        let output = cluster.swarm(1, &["node", "ls"])?;
        let matches = output.stderr.is_empty() == texts.is_empty()
            && texts.iter().all(|text| output.stderr.contains(text));
        ensure!(output.status.success() && matches, "expected {texts:?}: {output}");
        Ok(output.stderr)
    })
}

fn missing_nft_is_reported(cluster: &Cluster) -> Result<()> {
    const FINDING: &str = "ERROR: h1: nft: could not run nft";
    expect_findings(
        cluster,
        1,
        0,
        &["this host is in no swarm", &format!("the default address is {}", cluster.host(1).ip())],
    )?;
    cluster.host(1).sh("mount --bind /dev/null /usr/sbin/nft")?.ok()?;
    expect_findings(cluster, 1, 1, &[FINDING, "Install the package nftables"])?;
    let init = cluster.swarm(1, &["init"])?;
    ensure!(init.status.success() && init.stderr.contains(FINDING), "{init}");
    expect_node_warnings(cluster, &["WARNING: h1: ", "could not run nft"])?;
    let table = swarm_stdout(cluster, "network diagnose")?;
    ensure!(!table.contains(" ok "), "{table}");
    cluster.host(1).sh("umount /usr/sbin/nft")?.ok().map(drop)
}

fn join_reports_its_paths(cluster: &Cluster) -> Result<()> {
    let manager = cluster.host(1);
    let (_, token) = cluster.join_token(Role::Worker)?;
    manager.sh("iptables -A INPUT -p udp --dport 51820 -j REJECT && iptables -A INPUT -p udp -m length --length 1201: -j DROP")?.ok()?;
    let texts = [
        format!(
            "WARNING: h2: wireguard-path: encrypted networks cannot reach h1 ({}) on UDP 51820. Open UDP 51820",
            manager.ip()
        ),
        format!(
            "ERROR: h2: vxlan-path: packets of 1000 bytes reach h1 ({}), but packets of 1500 bytes do not",
            manager.ip()
        ),
    ];
    // A join skips the paths if the leader responds slowly.
    cluster.until("the findings of a join", LONG_TIMEOUT, || {
        let join = cluster.swarm(2, &["join", "--token", &token, &manager.ip().to_string()])?;
        if join.status.success() && texts.iter().all(|text| join.stderr.contains(text)) {
            return Ok(());
        }
        let left = cluster.swarm(2, &["leave", "--force"])?;
        let removed = cluster.swarm(1, &["node", "rm", "--force", "h2"])?;
        bail!("expected {texts:?}: {join}\n{left}\n{removed}")
    })?;
    manager.sh("iptables -F INPUT")?.ok()?;
    cluster.join(3, Role::Worker)
}

fn healthy_cluster_passes(cluster: &Cluster) -> Result<()> {
    swarm_stdout(cluster, "network create --driver overlay --opt encrypted sealed")?;
    create(
        cluster,
        &format!(
            "--name web --mode global --constraint node.hostname!=h3 --network sealed --publish 8080:8080 {WEB_1}"
        ),
    )?;
    cluster.wait_running("web", 2, TIMEOUT)?;
    let of_host = "engine nft vxlan conntrack disk clock address mtu certificate session networks vxlan-path wireguard wireguard-path published-port";
    let mut expected: Vec<_> = (1..=3)
        .flat_map(|number| of_host.split(' ').map(move |check| format!("OK: h{number}: {check}: ")))
        .collect();
    expected.extend(
        [
            "cluster: quorum",
            "cluster: certificate",
            "cluster: tasks",
            "h2: manager-path",
            "1500 bytes reach all connected peers (2)",
        ]
        .map(String::from),
    );
    expect_findings(cluster, 1, 0, &expected.iter().map(String::as_str).collect::<Vec<_>>())?;
    let json = cluster.until("the findings as JSON", TIMEOUT, || {
        swarm_stdout(cluster, "doctor --local --all --format json")
    })?;
    let findings: Vec<Value> = json.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    ensure!(
        !findings.is_empty()
            && findings
                .iter()
                .all(|finding| finding["Severity"] == "ok" && finding["Hostname"] == "h1"),
        "{json}"
    );
    expect_node_warnings(cluster, &[]).map(drop)
}

fn closed_ports_are_reported(cluster: &Cluster) -> Result<()> {
    cluster.host(3).power_off()?;
    cluster
        .host(2)
        .sh("iptables -A INPUT -p udp -m conntrack ! --ctstate ESTABLISHED -j DROP")?
        .ok()?;
    cluster.wait_ready(1, 1)?;
    let failure = |networks, port| {
        format!("{networks} networks cannot reach h2 ({}) on UDP {port}", cluster.host(2).ip())
    };
    let vxlan = failure("overlay", 4789);
    let wireguard = failure("encrypted", 51_820);
    let vxlan_error = format!("ERROR: h1: vxlan-path: {vxlan}");
    let wireguard_error = format!("ERROR: h1: wireguard-path: {wireguard}");
    expect_findings(
        cluster,
        1,
        1,
        &[
            &vxlan_error,
            &wireguard_error,
            "WARNING: h1: avoided-nodes: ",
            "OK: h1: published-port: ",
            "ERROR: h3: node: the node has been down",
        ],
    )?;
    // A slow leader may still confirm the session of host 3 at the first query.
    cluster.until("no warning about the dead host", TIMEOUT, || {
        let warnings = expect_node_warnings(
            cluster,
            &[&vxlan, &wireguard, "WARNING: h2: overlay networks cannot reach h1"],
        )?;
        ensure!(!warnings.contains("h3"), "{warnings}");
        Ok(())
    })?;
    cluster.until("the failure in node inspect and network diagnose", TIMEOUT, || {
        let message = text_at(&cluster.node(1)?, "/Status/Message").unwrap_or_default();
        let table = swarm_stdout(cluster, "network diagnose")?;
        ensure!(
            message.contains(&vxlan) && table.contains(&vxlan) && !table.contains(" ok "),
            "{message}\n{table}"
        );
        Ok(())
    })?;
    // The guide continues from here, with only VXLAN closed and host 3 down.
    cluster.host(2).sh("iptables -R INPUT 1 -p udp --dport 4789 -j DROP")?.ok().map(drop)
}

fn checks_run_without_engine_and_leader(cluster: &Cluster) -> Result<()> {
    cluster.host(1).sh("iptables -A INPUT -i eth0 -p tcp --dport 2377 --syn -j REJECT")?.ok()?;
    expect_findings(cluster, 2, 1, &["ERROR: h2: manager-path: ", "open TCP 2377"])?;
    cluster.host(1).sh("iptables -F INPUT")?.ok()?;
    swarm_stdout(cluster, "node promote h2")?;
    expect_findings(
        cluster,
        2,
        2,
        &["WARNING: cluster: quorum: 2 of 2 managers are reachable", "OK: h1: manager-path"],
    )?;
    cluster.host(1).kill_all()?;
    cluster.host(2).kill_dockerd()?;
    expect_findings(
        cluster,
        2,
        1,
        &["ERROR: cluster: quorum: ", "ERROR: h2: engine: could not connect"],
    )
    .map(drop)
}
