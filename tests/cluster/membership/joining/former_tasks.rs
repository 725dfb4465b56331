//! Tests a host that becomes a new node while the tasks of its former node run.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use swarm_testkit::{BUSYBOX, Cluster, Role, SLEEP};
use swarm_tests::services::swarm_stdout;
use swarm_tests::{TIMEOUT, create_service, node_id, service_spec};

use super::Setup;

/// Needs a second to stop, and ignores SIGTERM.
const WRITER: &str = "trap 'sleep 1; echo stop >>/data/log; exit' USR1; echo start >>/data/log; sleep infinity & wait";

/// The first and third host are managers, the second is a worker.
pub(crate) fn former_tasks_stop_before_their_replacements(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    let host = cluster.host(2);
    let agent = cluster.agent(2);
    swarm_stdout(cluster, "network create --driver overlay back")?;
    create_service(cluster, 1, &writer_spec())?;
    wait_for_log(cluster, "start")?;
    // A task of Docker Swarm has these labels.
    let former = node_id(agent)?;
    let labels =
        ["node", "task"].map(|kind| format!("--label=com.docker.swarm.{kind}.id={former}"));

    agent.stop()?;
    let foreign =
        host.docker(&["run", "--detach", "--network=none", &labels[0], &labels[1], SLEEP])?.ok()?;
    host.sh(&format!("rm -r {}", agent.state_dir().display()))?.ok()?;
    agent.start_again()?;
    let doctor = agent.swarm(&["doctor"])?;
    ensure!(
        doctor.stdout.contains("tasks of a former node") && !doctor.stdout.contains(&foreign[..12]),
        "{doctor}"
    );

    cluster.join(2, Role::Worker)?;
    wait_for_log(cluster, "start stop start")?;
    let remaining = host
        .docker(&[
            "ps",
            "--all",
            "--quiet",
            "--no-trunc",
            &labels[0].replacen("--", "--filter=", 1),
        ])?
        .ok()?;
    ensure!(remaining == foreign, "the containers with the former node id are {remaining:?}");

    cluster.swarm(2, &["leave", "--force"])?.ok()?;
    wait_for_log(cluster, "start stop start stop")?;
    ensure!(
        host.docker(&["ps", "--quiet", "--no-trunc"])?.ok()? == foreign,
        "only the foreign container keeps running"
    );
    Ok(())
}

/// The second host is in no swarm.
pub(crate) fn a_restore_in_place_stops_the_former_tasks(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    let host = cluster.host(2);
    let agent = cluster.agent(2);
    host.docker(&["volume", "rm", "data"])?.ok()?;
    cluster.init(2)?;
    agent.swarm(&["network", "create", "--driver", "overlay", "back"])?.ok()?;
    create_service(cluster, 2, &writer_spec())?;
    wait_for_log(cluster, "start")?;
    let [key, backup] = ["key", "backup"].map(|name| host.dir().join(name).display().to_string());
    let recipient = host.sh(&format!("age-keygen -o {key} && age-keygen -y {key}"))?.ok()?;
    agent.swarm(&["backup", "--recipient", &recipient, &backup])?.ok()?;

    agent.stop()?;
    agent.manager().context("no manager runs")?.kill()?;
    host.sh(&format!("rm -r {}", agent.state_dir().display()))?.ok()?;
    agent.start_again()?;
    agent
        .swarm(&[
            "restore",
            "--identity",
            &key,
            "--advertise-addr",
            &host.ip().to_string(),
            &backup,
        ])?
        .ok()?;
    wait_for_log(cluster, "start stop start")
}

fn writer_spec() -> Value {
    let mut spec = service_spec("writer", BUSYBOX, 0);
    spec["Mode"] = json!({"Global": {}});
    spec["TaskTemplate"] = json!({
        "ContainerSpec": {
            "Image": BUSYBOX,
            "Command": ["sh", "-c", WRITER],
            "StopSignal": "SIGUSR1",
            "StopGracePeriod": 60_000_000_000_u64,
            "Mounts": [{"Type": "volume", "Source": "data", "Target": "/data"}],
        },
        "Networks": [{"Target": "back"}],
        "Placement": {"Constraints": ["node.hostname == h2"]},
    });
    spec
}

fn wait_for_log(cluster: &Cluster, expected: &str) -> Result<()> {
    let path = cluster.host(2).docker_data().join("volumes/data/_data/log");
    cluster.until("the lines of the writers", TIMEOUT, || {
        let log = cluster.host(2).sh(&format!("cat {}", path.display()))?.lines()?.join(" ");
        ensure!(log == expected, "the volume has {log:?}, not {expected:?}");
        Ok(())
    })
}
