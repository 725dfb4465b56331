//! Each host runs one member of `db`. A member passes the probe while it has `/tmp/primary`.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster};
use swarm_tests::TIMEOUT;
use swarm_tests::services::{create, swarm_stdout, update};

use super::client::wait_on_all_nodes;

const PUBLISHED_PORT: u16 = 18_091;
const SERVER: &str = "hostname >/tmp/name; exec httpd -f -p 0.0.0.0:8080 -h /tmp";
const READ_NAME: &str = "timeout 5 wget -q -O - http://db.:8080/name || echo none";
/// Counts the established sockets, apart from those of the probe on 127.0.0.1.
const COUNT_SOCKETS: &str = "grep -v 0100007F /proc/net/tcp | grep ' 01 ' | wc -l";

pub(super) fn clients_follow_the_primary(cluster: &Cluster) -> Result<()> {
    let db = Members::create(cluster)?;
    db.run(1, "touch /tmp/primary")?;
    for host in [1, 2] {
        db.wait_for(host, READ_NAME, "db-h1")?;
    }
    db.wait_for(2, "nslookup -type=a replicas.db. | grep -c ^Name:", "2")?;

    // Both ends of the first connection are in the primary.
    let published = format!("{} {PUBLISHED_PORT}", cluster.host(1).ip());
    for (host, to) in [(1, "db. 8080"), (2, "db. 8080"), (2, &*published), (2, "db-h1. 8080")] {
        db.hold_connection(host, to)?;
    }
    db.wait_for(1, COUNT_SOCKETS, "5")?;

    // Only the connection to the host name outlasts the demotion.
    db.run(1, "rm /tmp/primary")?;
    for host in [1, 2] {
        db.wait_for(host, COUNT_SOCKETS, "1")?;
        db.wait_for(host, READ_NAME, "none")?;
    }

    update(cluster, "db", "--label-add 'swarm.primary=cmd:test -e /tmp/leader'")?;
    db.run(3, "touch /tmp/leader")?;
    db.wait_for(2, READ_NAME, "db-h3")?;
    wait_on_all_nodes(cluster, "https://db.example.com/name", "db-h3")?;
    let tasks = swarm_stdout(cluster, "service ps db")?;
    let marked = Vec::from_iter(tasks.lines().filter(|line| line.contains("(primary)")));
    ensure!(matches!(marked[..], [line] if line.contains(" h3 ")), "{tasks}");

    hook_runs_while_the_primary_has_its_name(cluster)?;

    swarm_stdout(cluster, "service rm db")?;
    cluster
        .until("the removal of the network", TIMEOUT, || swarm_stdout(cluster, "network rm data"))
        .map(drop)
}

/// Stops the primary on h3. Its hook fails with 7 only if it reaches the task by both names.
fn hook_runs_while_the_primary_has_its_name(cluster: &Cluster) -> Result<()> {
    let script = "wget -qO- db.:8080/name && wget -qO- db-h3.:8080/name && exit 7";
    let label = format!(r#"swarm.pre-stop=[{{"command":["sh","-c","{script}"]}}]"#);

    update(cluster, "db", &format!("--label-add '{label}' --constraint-add node.hostname!=h3"))?;

    cluster.until("the report of the hook", TIMEOUT, || {
        let tasks = swarm_stdout(cluster, "service ps --no-trunc db")?;
        ensure!(tasks.contains("pre_stop failed: command 1 exited with 7"), "{tasks}");
        Ok(())
    })
}

struct Members<'a> {
    cluster: &'a Cluster,
    /// By the number of the host.
    containers: BTreeMap<u8, String>,
}

impl<'a> Members<'a> {
    fn create(cluster: &'a Cluster) -> Result<Self> {
        let flags = "--name db --mode global --network data --hostname db-{{.Node.Hostname}} \
                     --label swarm.primary=http:8080/primary --stop-grace-period 5s --stop-signal KILL";
        let ports = format!("--publish {PUBLISHED_PORT}:8080 --route db.example.com:8080");
        swarm_stdout(cluster, "network create --driver overlay data")?;
        create(cluster, &format!("{flags} {ports} {BUSYBOX} sh -c '{SERVER}'"))?;

        cluster.wait_running("db", 3, TIMEOUT)?;
        Ok(Self { cluster, containers: cluster.containers("db")?.into_iter().collect() })
    }

    fn run(&self, host: u8, script: &str) -> Result<String> {
        self.cluster.host(host).docker(&["exec", &self.containers[&host], "sh", "-c", script])?.ok()
    }

    /// The server waits for a request that never comes.
    fn hold_connection(&self, host: u8, to: &str) -> Result<()> {
        let script = format!("tail -f /dev/null | nc {to}");
        let arguments = ["exec", "--detach", &self.containers[&host], "sh", "-c", &script];
        self.cluster.host(host).docker(&arguments)?.ok().map(drop)
    }

    fn wait_for(&self, host: u8, script: &str, expected: &str) -> Result<()> {
        self.cluster.until(&format!("`{script}` prints {expected} on h{host}"), TIMEOUT, || {
            let printed = self.run(host, script)?;
            ensure!(printed.trim() == expected, "{printed}");
            Ok(())
        })
    }
}
