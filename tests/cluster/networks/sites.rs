//! Tests hosts in the networks of a cloud, and managers that are far apart.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use swarm_testkit::{Cluster, DistantLink, Role, Testbed, WEB_1};
use swarm_tests::networks::{
    diagnose_network, set_encryption, task_endpoints, wait_until_tasks_connect,
};
use swarm_tests::scenario::{Check, CheckOrder, Fixture, Scenario};
use swarm_tests::services::{create, swarm_stdout};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT};

/// The first manager has a second LAN in the first subnet of the default pool.
const LAN_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 10);
const NEIGHBOUR: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);
/// The hosts behind a NAT, with their private addresses. The second is the first address of a task
/// in the ingress network.
const BEHIND_NAT: [(u8, Ipv4Addr); 2] =
    [(1, Ipv4Addr::new(10, 0, 2, 10)), (2, Ipv4Addr::new(10, 0, 1, 3))];
const HOSTS: [u8; 3] = [1, 2, 3];
const PUBLISHED_PORT: u16 = 8080;
const ROUTES: &str = "ip rule; ip -4 route show table all | grep -v 'dev docker'";
/// A round trip between two hosts crosses four such links.
const LINK_DELAY: Duration = Duration::from_millis(100);

const CLOUD_CHECKS: &[Check<Cluster>] = &[
    ("subnets avoid the routes of the nodes, and join names an overlap", subnets_avoid_routes),
    ("overlays, encrypted networks, the mesh and routes cross a 1:1 NAT", traffic_crosses_nat),
    ("the doctor names only the overlap", doctor_names_the_overlap),
    ("the same traffic crosses it with encryption on", encrypted_traffic_crosses_nat),
    ("a node behind a NAT avoids a broken path", broken_path_is_avoided),
    ("a leave restores the routes of the host", leave_restores_routes),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new("cloud networks", CheckOrder::Sequence, set_up_cloud, CLOUD_CHECKS),
        Scenario::new(
            "distant managers",
            CheckOrder::Sequence,
            set_up_distance,
            &[("they join, write and fail over at 400 ms", managers_work)],
        ),
    ]
}

fn set_up_cloud() -> Result<Cluster> {
    let testbed = Testbed::up(3)?;
    testbed.add_lan(testbed.host(1), LAN_ADDRESS, NEIGHBOUR)?;
    for (number, private) in BEHIND_NAT {
        testbed.move_behind_nat(testbed.host(number), private)?;
    }
    for host in testbed.hosts() {
        host.sh(&format!("sysctl net.ipv4.conf.all.rp_filter=1 && ({ROUTES}) >/run/routes"))?
            .ok()?;
    }
    Cluster::on(testbed)
}

fn subnets_avoid_routes(cluster: &Cluster) -> Result<()> {
    let manager = cluster.host(1).ip().to_string();
    swarm_stdout(
        cluster,
        &format!("init --advertise-addr {manager} --listen-addr {}", BEHIND_NAT[0].1),
    )?;
    let (_, token) = cluster.join_token(Role::Worker)?;
    let joined = cluster.swarm(
        2,
        &[
            "join",
            "--token",
            &token,
            "--advertise-addr",
            &cluster.host(2).ip().to_string(),
            &manager,
        ],
    )?;
    ensure!(
        joined.status.success()
            && joined
                .stderr
                .contains("network ingress overlaps the route of this host to 10.0.1.0/24"),
        "{joined}"
    );
    cluster.join(3, Role::Manager)?;
    cluster.wait_ready(2, 1)?;
    swarm_stdout(cluster, "network create --driver overlay plain")?;
    let subnets = swarm_stdout(
        cluster,
        "network inspect --format '{{(index .IPAM.Config 0).Subnet}}' ingress plain",
    )?;
    ensure!(subnets == "10.0.1.0/24\n10.0.3.0/24", "{subnets}");
    cluster.host(1).sh(&format!("busybox ping -c 1 {NEIGHBOUR}"))?.ok().map(drop)
}

fn traffic_crosses_nat(cluster: &Cluster) -> Result<()> {
    swarm_stdout(cluster, "network create --driver overlay --opt encrypted sealed")?;
    swarm_stdout(cluster, "update --proxy=on")?;
    create(
        cluster,
        &format!(
            "--name inner --mode global --network plain --network sealed --route inner.test:8080 {WEB_1}"
        ),
    )?;
    create(
        cluster,
        &format!("--name public --mode global --publish {PUBLISHED_PORT}:8080 {WEB_1}"),
    )?;
    for service in ["inner", "public"] {
        cluster.wait_running(service, HOSTS.len(), TIMEOUT)?;
    }
    wait_until_tasks_connect(cluster, "inner")?;
    ensure!(
        task_endpoints(cluster, "public")?.iter().all(|task| task.addresses != [BEHIND_NAT[1].1]),
        "a task has the address of a host"
    );
    expect_mesh_and_routes(cluster)
}

fn encrypted_traffic_crosses_nat(cluster: &Cluster) -> Result<()> {
    for setting in ["on", "off"] {
        set_encryption(cluster, setting)?;
        wait_until_tasks_connect(cluster, "inner")?;
        expect_mesh_and_routes(cluster)?;
    }
    Ok(())
}

fn expect_mesh_and_routes(cluster: &Cluster) -> Result<()> {
    for ip in HOSTS.map(|number| cluster.host(number).ip()) {
        expect_tasks(cluster, &format!("http://{ip}:{PUBLISHED_PORT}"), HOSTS.len())?;
        expect_tasks(
            cluster,
            &format!("--insecure --resolve inner.test:443:{ip} https://inner.test"),
            HOSTS.len(),
        )?;
    }
    cluster
        .until("a kernel without differences", TIMEOUT, || {
            diagnose_network(cluster, "ingress", HOSTS.len())
        })
        .map(drop)
}

/// Waits until a series of requests from outside has no failure, and reaches `count` tasks.
pub(super) fn expect_tasks(cluster: &Cluster, request: &str, count: usize) -> Result<()> {
    cluster.until(request, TIMEOUT, || {
        let pages = cluster.testbed().outside_sh(&format!(
            "for _ in $(seq 6); do curl -fsS --noproxy '*' --max-time 3 {request}; done"
        ))?;
        ensure!(std::collections::BTreeSet::from_iter(pages.lines()).len() == count, "{pages}");
        Ok(())
    })
}

fn doctor_names_the_overlap(cluster: &Cluster) -> Result<()> {
    let findings = cluster.swarm(1, &["doctor", "--all"])?.stdout;
    let is_about_network = |line: &&str| {
        ["-path:", "subnets:", "address:", "published-port:"]
            .iter()
            .any(|check| line.contains(check))
    };
    let problems = Vec::from_iter(
        findings.lines().filter(is_about_network).filter(|line| !line.starts_with("OK")),
    );
    ensure!(
        matches!(problems[..], [only] if only.starts_with("WARNING: h2: subnets: network ingress overlaps")),
        "{findings}"
    );
    ensure!(
        findings.contains(&format!("which a NAT must map to {}", BEHIND_NAT[1].1)),
        "{findings}"
    );
    let taken = task_endpoints(cluster, "public")?[0].addresses[0];
    cluster.host(3).sh(&format!("ip address add {taken} dev lo"))?.ok()?;
    let findings = cluster.swarm(3, &["doctor"])?.stdout;
    ensure!(
        findings
            .contains(&format!("a task of service public has the address {taken} of this host")),
        "{findings}"
    );
    cluster.host(3).sh(&format!("ip address del {taken}/32 dev lo"))?.ok().map(drop)
}

fn broken_path_is_avoided(cluster: &Cluster) -> Result<()> {
    let ip = cluster.host(2).ip();
    cluster.host(3).sh(&format!("iptables -I INPUT -s {ip} -p udp -j DROP"))?.ok()?;
    expect_tasks(cluster, &format!("http://{ip}:{PUBLISHED_PORT}"), HOSTS.len() - 1)?;
    cluster.until("the avoidance", TIMEOUT, || {
        ensure!(cluster.agent(2).log_tail(200).contains("new connections avoid its tasks"));
        Ok(())
    })
}

fn leave_restores_routes(cluster: &Cluster) -> Result<()> {
    for number in [2, 3, 1] {
        cluster.swarm(number, &["leave", "--force"])?.ok()?;
        cluster.until("the former routes", TIMEOUT, || {
            cluster.host(number).sh(&format!("({ROUTES}) | diff /run/routes -"))?.ok()
        })?;
    }
    Ok(())
}

struct DistantCluster {
    _links: Vec<DistantLink>,
    cluster: Cluster,
}

impl Fixture for DistantCluster {
    fn logs(&self) -> String {
        self.cluster.logs()
    }

    fn testbed(&self) -> Option<&Testbed> {
        Some(self.cluster.testbed())
    }
}

/// Random loss would make the check a matter of luck, so the simulation covers it.
/// `SWARM_LINK_LOSS=0.015` loses 3 % between hosts.
fn set_up_distance() -> Result<DistantCluster> {
    let loss = std::env::var("SWARM_LINK_LOSS").map_or(Ok(0.0), |text| text.parse())?;
    let testbed = Testbed::up(3)?;
    let links = testbed
        .hosts()
        .iter()
        .map(|host| testbed.move_away(host, LINK_DELAY, loss))
        .collect::<Result<_>>()?;
    Ok(DistantCluster { _links: links, cluster: Cluster::on(testbed)?.form(3, 0)? })
}

fn managers_work(DistantCluster { cluster, .. }: &DistantCluster) -> Result<()> {
    let write = |number, label: &str| {
        cluster.swarm(number, &["network", "create", "--driver", "overlay", label])?.ok()
    };
    for number in HOSTS {
        write(number, &format!("through-{number}"))?;
    }
    let is_leader = |number: &u8| {
        cluster.node(*number).is_ok_and(|node| node["ManagerStatus"]["Leader"] == true)
    };
    let leader = HOSTS.into_iter().find(is_leader).context("no manager leads")?;
    cluster.host(leader).kill_all()?;
    let other = leader % 3 + 1;
    cluster
        .until("another leader", LONG_TIMEOUT, || cluster.swarm(other, &["node", "ls"])?.ok())?;
    write(other, "through-successor")?;
    let stored =
        cluster.swarm(other, &["network", "ls", "--quiet", "--filter", "name=through"])?.lines()?;
    ensure!(stored.len() == HOSTS.len() + 1, "{stored:?}");
    Ok(())
}
