//! Tests a cluster of two architectures, if `SWARM_ARM64_DIR` names the programs of a package for
//! arm64.
//!
//! h2 runs that manager under QEMU. Its agent is native, because QEMU does not translate the
//! messages of netfilter.

use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use swarm_testkit::{
    AgentOptions, Cluster, METRICS_PORT, Process, Request, Role, SLEEP, Testbed, bin_dir,
};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::{
    create, format_tasks, node_id_of, service, swarm_stdout, tasks_per_host, update,
    wait_for_pending,
};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT};

use crate::faults::failover::writer::write_one;

const PROGRAMS_VARIABLE: &str = "SWARM_ARM64_DIR";
/// The processor of a Raspberry Pi 3 has no instruction beyond ARMv8.0.
const EMULATOR: &str = "qemu-aarch64-static -cpu cortex-a53 -L /usr/aarch64-linux-gnu";
const ARM_HOST: u8 = 2;
const SNAPSHOT_INTERVAL: u8 = 20;

const CHECKS: &[Check<Cluster>] = &[
    ("each program starts", each_program_starts),
    ("its manager joins and reads a snapshot", manager_joins),
    ("its manager leads, and reads its disk after a crash", manager_leads),
    ("the other managers read its snapshot and its writes", others_take_over),
    ("an image without a registry runs only where it fits", image_runs_where_it_fits),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    Vec::from_iter(
        env::var_os(PROGRAMS_VARIABLE)
            .map(|_| Scenario::new("arm64", CheckOrder::Sequence, set_up, CHECKS)),
    )
}

fn set_up() -> Result<Cluster> {
    let testbed = Testbed::up(3)?;
    let programs = testbed.dir().join("arm64");
    fs::create_dir(&programs)?;
    symlink(bin_dir()?.join("swarm-agent"), programs.join("swarm-agent"))?;
    write_wrapper(&programs.join("swarm-manager"), &emulated_command("swarm-manager")?)?;
    // A node has the architecture that its engine reports. Any other than that of the images
    // serves.
    let host = testbed.host(ARM_HOST);
    write_wrapper(
        &programs.join("dockerd"),
        &format!("setarch linux32 {}", host.sh("command -v dockerd")?.ok()?),
    )?;
    host.stop_dockerd()?;
    host.start_dockerd_from(Some(&programs), &[])?;
    Cluster::with_options(testbed, |host| AgentOptions {
        bin_dir: (host.number() == ARM_HOST).then(|| programs.clone()),
        ..AgentOptions::with_metrics()
    })?
    .form(1, 0)
}

fn emulated_command(program: &str) -> Result<String> {
    Ok(format!("{EMULATOR} '{}/{program}'", env::var(PROGRAMS_VARIABLE)?))
}

fn write_wrapper(path: &Path, command: &str) -> Result<()> {
    fs::write(path, format!("#!/bin/sh\nexec {command} \"$@\"\n"))?;
    Ok(fs::set_permissions(path, fs::Permissions::from_mode(0o755))?)
}

fn run_arm_cli(cluster: &Cluster, line: &str) -> Result<String> {
    cluster
        .host(ARM_HOST)
        .sh(&format!(
            "DOCKER_HOST={} {} {line}",
            cluster.agent(ARM_HOST).url(),
            emulated_command("swarm")?
        ))?
        .ok()
}

fn each_program_starts(cluster: &Cluster) -> Result<()> {
    for program in ["swarm", "swarm-agent", "swarm-manager", "swarm-proxy", "swarm-backup"] {
        cluster.host(ARM_HOST).sh(&format!("{} --version", emulated_command(program)?))?.ok()?;
    }
    Ok(())
}

fn manager_joins(cluster: &Cluster) -> Result<()> {
    // Without old entries in the log, a new manager needs a snapshot.
    let mut swarm = cluster.query(&Request::get("/swarm"))?;
    swarm["Spec"]["Raft"]["SnapshotInterval"] = json!(SNAPSHOT_INTERVAL);
    swarm["Spec"]["Raft"]["LogEntriesForSlowFollowers"] = json!(1);
    cluster
        .api(
            1,
            &Request::post(
                &format!("/swarm/update?version={}", swarm["Version"]["Index"]),
                &swarm["Spec"],
            ),
        )?
        .ok()?;
    swarm_stdout(cluster, "network create --driver overlay front")?;
    cluster
        .api(1, &Request::post("/secrets/create", &json!({"Name": "key", "Data": "c2VzYW1l"})))?
        .ok()?;
    create(
        cluster,
        &format!(
            "--name first --network front --publish 8080:80 --label city=Zürich --update-max-failure-ratio 0.3 {SLEEP}"
        ),
    )?;
    cluster.wait_running("first", 1, TIMEOUT)?;
    compact_log(cluster, 1)?;
    cluster.join(ARM_HOST, Role::Manager)?;
    cluster.wait_ready(2, 0)?;
    expect_snapshot(cluster, ARM_HOST)
}

/// A follower may forward a read, so only a sole manager proves what it has stored.
fn manager_leads(cluster: &Cluster) -> Result<()> {
    let written = read_objects(cluster, 1)?;
    swarm_stdout(cluster, &format!("node demote {}", node_id_of(cluster, 1)?))?;
    cluster.wait_ready(1, 1)?;
    expect_objects(cluster, ARM_HOST, &written)?;

    cluster.join(3, Role::Worker)?;
    run_arm_cli(
        cluster,
        &format!(
            "service create --detach --no-resolve-image --name second --mode global --network front --secret key {SLEEP}"
        ),
    )?;
    cluster.wait_running("second", 3, LONG_TIMEOUT)?;
    for (number, container) in cluster.containers("second")? {
        let secret =
            cluster.host(number).docker(&["exec", &container, "cat", "/run/secrets/key"])?.ok()?;
        ensure!(secret == "sesame", "h{number} has the secret {secret:?}");
    }
    compact_log(cluster, ARM_HOST)?;
    let written = read_objects(cluster, ARM_HOST)?;
    find_emulator(cluster)?.kill()?;
    expect_objects(cluster, ARM_HOST, &written)
}

fn find_emulator(cluster: &Cluster) -> Result<Process> {
    cluster
        .host(ARM_HOST)
        .processes()
        .into_iter()
        .find(|process| process.program().starts_with("qemu-aarch64"))
        .context("QEMU does not run")
}

fn others_take_over(cluster: &Cluster) -> Result<()> {
    run_arm_cli(
        cluster,
        &format!("node promote {} {}", node_id_of(cluster, 1)?, node_id_of(cluster, 3)?),
    )?;
    cluster.wait_ready(3, 0)?;
    expect_snapshot(cluster, 3)?;
    write_one(cluster, ARM_HOST, "replicated")?.ok()?;
    let written = read_objects(cluster, ARM_HOST)?;
    swarm_stdout(cluster, &format!("node demote {}", node_id_of(cluster, ARM_HOST)?))?;
    cluster.wait_ready(2, 1)?;
    [1, 3].into_iter().try_for_each(|number| expect_objects(cluster, number, &written))
}

/// Writes until the manager has taken two snapshots. It purges its log between them.
fn compact_log(cluster: &Cluster, number: u8) -> Result<()> {
    let read_index = || {
        let metrics = cluster
            .testbed()
            .http_get_from_outside((cluster.host(number).ip(), METRICS_PORT), "/metrics/manager")?
            .ok()?;
        anyhow::Ok(
            metrics
                .lines()
                .find(|line| line.starts_with("swarm_raft_snapshot_index "))
                .map(str::to_owned),
        )
    };
    for round in 0..2 {
        let before = read_index()?;
        for index in 0..SNAPSHOT_INTERVAL {
            write_one(cluster, number, &format!("h{number}-{round}-{index}"))?.ok()?;
        }
        cluster.until("the next snapshot", TIMEOUT, || {
            ensure!(read_index()? != before, "{before:?}");
            Ok(())
        })?;
    }
    Ok(())
}

fn expect_snapshot(cluster: &Cluster, number: u8) -> Result<()> {
    cluster.until(&format!("a snapshot on h{number}"), TIMEOUT, || {
        ensure!(
            fs::read_to_string(cluster.agent(number).state_dir().join("manager.log"))?
                .contains("installed a snapshot"),
            "its log mentions none"
        );
        Ok(())
    })
}

fn read_objects(cluster: &Cluster, number: u8) -> Result<Value> {
    ["/services", "/configs", "/secrets"]
        .into_iter()
        .map(|path| cluster.api(number, &Request::get(path))?.json())
        .collect()
}

fn expect_objects(cluster: &Cluster, number: u8, expected: &Value) -> Result<()> {
    let found = cluster.until(&format!("a read through h{number}"), LONG_TIMEOUT, || {
        read_objects(cluster, number)
    })?;
    ensure!(found == *expected, "h{number} differs: {}", json_patch::diff(expected, &found));
    Ok(())
}

fn image_runs_where_it_fits(cluster: &Cluster) -> Result<()> {
    cluster.host(1).sh(&format!("for n in 1 2; do printf 'FROM {SLEEP}\\nENV N=%s' $n | docker build --tag shop:$n -; done"))?.ok()?;
    let hostname = cluster.host(ARM_HOST).hostname();
    swarm_stdout(
        cluster,
        &format!(
            "service create --detach --name pinned --constraint node.hostname=={hostname} shop:1"
        ),
    )?;
    wait_for_pending(
        cluster,
        "pinned",
        1,
        "no suitable node (scheduling constraints not satisfied on 2 nodes; unsupported platform on 1 node)",
    )?;

    create(
        cluster,
        "--name unpinned --replicas 3 --restart-condition none --update-monitor 1ms shop:1",
    )?;
    cluster.wait_running("unpinned", 3, LONG_TIMEOUT)?;
    update(cluster, "unpinned", "--image shop:2")?;
    cluster.until("the end of the update", LONG_TIMEOUT, || {
        ensure!(
            service(cluster, "unpinned")?["UpdateStatus"]["State"] == "completed",
            "{}",
            format_tasks(cluster, "unpinned")?
        );
        Ok(())
    })?;
    ensure!(
        !tasks_per_host(cluster, "unpinned")?.contains_key(hostname),
        "{}",
        format_tasks(cluster, "unpinned")?
    );
    let tasks = swarm_stdout(cluster, "service ps --no-trunc unpinned")?;
    ensure!(
        tasks.contains("wrong architecture: the swarm has the image shop:2 only for"),
        "{tasks}"
    );
    Ok(())
}
