//! The files of a volume survive moves, crashes, an export and an import.

use crate::deployments::{TestStack, expect_exit, kill_leader};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use swarm_testkit::{BUSYBOX, Cluster, Output, Request, run_with_timeout};
use swarm_tests::postgres::{POSTGRES, query};
use swarm_tests::{LONG_TIMEOUT, walkthrough::load_image};

pub(crate) const CREATE_TABLE: &str = "create table if not exists entries (id uuid primary key)";
const DATABASE: &str = "ledger_db";
/// Prints the id of each row after its commit. A sequence would issue the id of a lost row again.
/// The timeouts end a connection to the address of a removed service.
const WRITER: &str = "while sleep 0.2; do
    while echo 'insert into entries values (gen_random_uuid()) returning id;'; do sleep 0.02; done |
        psql -qAt 'host=db tcp_user_timeout=3000 keepalives_idle=2 keepalives_interval=1'
done";

pub(crate) fn writer_service() -> Value {
    json!({
        "image": POSTGRES, "command": ["sh", "-c", WRITER], "stop_signal": "SIGKILL", "deploy": {"replicas": 2},
        "environment": {"PGCONNECT_TIMEOUT": "2", "PGDATABASE": "postgres"},
    })
}

pub(super) fn postgres_keeps_every_committed_row(cluster: &Cluster) -> Result<()> {
    load_image(cluster, "postgres")?;
    let stack = TestStack::new(cluster, "ledger")?;
    let services = json!({
        "db": {"image": POSTGRES, "volumes": ["data:/var/lib/postgresql"], "deploy": {"labels": {"swarm.volume.sticky": "true"}}},
        "writer": writer_service(),
    });
    stack.deploy(&json!({"services": services, "volumes": {"data": {}}}).to_string(), "")?.ok()?;
    let (first, _) = query(cluster, DATABASE, CREATE_TABLE)?;
    let second = first % 3 + 1;
    let [first_name, second_name] = [first, second].map(|number| cluster.host(number).hostname());
    expect_all_rows(cluster, DATABASE, first)?;

    expect_exit(
        &stack.swarm(&format!("volume move ledger_data {second_name}"))?,
        0,
        &["Moved ledger_data"],
    )?;
    expect_all_rows(cluster, DATABASE, second)?;
    expect_copies(
        &stack,
        "ledger_data",
        &[&format!("{first_name}::kept copy"), &format!("{second_name}:ledger_db:")],
    )?;

    // The slow link keeps the move back in its first pass. That pass sends only what the kept copy
    // lacks.
    query(
        cluster,
        DATABASE,
        "create table if not exists ballast as select gen_random_uuid() from generate_series(1, 200000)",
    )?;
    cluster
        .host(second)
        .sh("tc qdisc add dev eth0 root tbf rate 4mbit burst 64kb latency 50ms")?
        .ok()?;
    let killed = kill_target_during_move(cluster, &stack, first);
    cluster.host(second).sh("tc qdisc del dev eth0 root")?.ok()?;
    killed?;
    cluster.agent(first).start_again()?;
    kill_leader(cluster)?;
    // The move continues, unless the agent was away for so long that its node went down. Neither
    // outcome may lose a row.
    if let Some(error) = wait_for_moves(cluster)? {
        ensure!(error.ends_with("is down"), "the move failed: {error}");
        expect_all_rows(cluster, DATABASE, second)?;
        stack.swarm(&format!("volume move ledger_data {first_name}"))?.ok()?;
    }
    expect_all_rows(cluster, DATABASE, first)?;

    stack
        .swarm(&format!("volume rm --node {first_name} ledger_data"))?
        .fails_with("service ledger_db uses")?;
    stack.swarm(&format!("volume rm --node {second_name} ledger_data"))?.ok()?;
    expect_copies(&stack, "ledger_data", &[&format!("{first_name}:ledger_db:")])?;
    drop(stack);
    remove_volume(cluster, first, "ledger_data")
}

fn kill_target_during_move(cluster: &Cluster, stack: &TestStack<'_>, target: u8) -> Result<()> {
    stack
        .swarm(&format!("volume move --detach ledger_data {}", cluster.host(target).hostname()))?
        .ok()?;
    let find_files = format!(
        "ls '{}'/volumes/incoming.*/_data/contents/*",
        cluster.host(target).docker_data().display()
    );
    cluster.until("the first copied file", LONG_TIMEOUT, || {
        cluster.host(target).sh(&find_files)?.ok()
    })?;
    cluster.agent(target).kill()
}

/// Returns the error of a move that failed.
fn wait_for_moves(cluster: &Cluster) -> Result<Option<String>> {
    cluster.until("the end of the move", LONG_TIMEOUT, || {
        let moves = cluster.query(&Request::get("/swarm/volume-moves"))?;
        let mut own = moves
            .as_array()
            .into_iter()
            .flatten()
            .filter(|status| status["Volumes"][0] == "ledger_data");
        let Some(other) = own.find(|status| status["Phase"] != "completed") else {
            return Ok(None);
        };
        ensure!(other["Phase"] == "failed", "{moves}");
        Ok(other["Error"].as_str().map(str::to_owned))
    })
}

/// Waits for further commits, and then compares the table with all that the writers have printed.
pub(crate) fn expect_all_rows(cluster: &Cluster, database: &str, expected_host: u8) -> Result<()> {
    let (_, earlier) = query(cluster, database, "select id from entries")?;
    let committed = cluster.until("further commits", LONG_TIMEOUT, || {
        let mut ids = BTreeSet::new();
        for (host, id) in cluster.containers("ledger_writer")? {
            ids.extend(cluster.host(host).docker(&["logs", &id])?.lines()?);
        }
        ensure!(ids.difference(&earlier).count() >= 10, "{} commits", ids.len());
        Ok(ids)
    })?;
    let (host, rows) = query(cluster, database, "select id from entries")?;
    ensure!(host == expected_host, "the database runs on host {host}");
    ensure!(
        rows.is_superset(&committed),
        "{} of {} rows are lost",
        committed.difference(&rows).count(),
        committed.len()
    );
    Ok(())
}

pub(super) fn an_archive_restores_a_vanished_volume(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "notes")?;
    let node = cluster.host(3).hostname();
    let shell = |script: &str| -> Result<Output> {
        run_with_timeout(stack.command(&format!("sh -ec '{script}'")), LONG_TIMEOUT, None)
    };
    let fill = "yes | head -c 2000000 >/v/file; chown 70:71 /v/file";
    cluster
        .docker(
            2,
            &["run", "--rm", "--network=none", "-v", "notes_old:/v", BUSYBOX, "sh", "-c", fill],
        )?
        .ok()?;
    expect_exit(
        &stack.swarm("volume ls --filter name=notes_old")?,
        0,
        &["2MB", cluster.host(2).hostname()],
    )?;
    ensure!(
        !stack.docker("volume ls")?.ok()?.contains("notes_old"),
        "the docker CLI lists the volume of another node"
    );
    stack.swarm("volume export -o notes.tar notes_old")?.ok()?;
    stack.swarm("volume import -i notes.tar notes_old")?.fails_with("is not empty")?;
    shell("head -c -1024 notes.tar | swarm volume import notes_data")?.fails_with("truncated")?;
    expect_copies(&stack, "notes_data", &[])?;
    shell(&format!(
        "swarm volume export notes_old | swarm volume import --node {node} notes_data"
    ))?
    .ok()?;

    cluster.host(3).docker(&["volume", "rm", "notes_data"])?.ok()?;
    cluster.until("the report of the loss", LONG_TIMEOUT, || {
        expect_copies(&stack, "notes_data", &[&format!("{node}::lost")])
    })?;
    let app = json!({
        "image": BUSYBOX, "command": ["sleep", "infinity"], "stop_signal": "SIGKILL", "volumes": ["data:/v"],
        "deploy": {"restart_policy": {"delay": "1s"}},
    });
    stack
        .deploy(
            &json!({"services": {"app": app}, "volumes": {"data": {}}}).to_string(),
            "--detach",
        )?
        .ok()?;
    cluster.until("the error of the task", LONG_TIMEOUT, || {
        expect_exit(
            &stack.docker("service ps --no-trunc notes_app")?,
            0,
            &["volume notes_data no longer exists on"],
        )
    })?;
    stack.swarm("volume import -i notes.tar notes_data")?.ok()?;
    cluster.wait_running("notes_app", 1, LONG_TIMEOUT)?;
    expect_exit(
        &stack.docker("exec notes_app.1 stat -c %u:%g:%s /v/file")?,
        0,
        &["70:71:2000000"],
    )?;
    expect_exit(
        &stack.swarm("volume export -o notes.tar notes_data")?,
        0,
        &["may not be consistent"],
    )?;
    drop(stack);
    remove_volume(cluster, 2, "notes_old")?;
    remove_volume(cluster, 3, "notes_data")
}

/// Each of `expected` has the node, the users and the state.
fn expect_copies(stack: &TestStack<'_>, volume: &str, expected: &[&str]) -> Result<()> {
    let list =
        stack.swarm("volume ls --format '{{.Name}} {{.Node}}:{{.Services}}:{{.State}}'")?.ok()?;
    let copies: BTreeSet<_> =
        list.lines().filter_map(|line| line.strip_prefix(volume)?.strip_prefix(' ')).collect();
    ensure!(copies == expected.iter().copied().collect(), "expected {expected:?}:\n{list}");
    Ok(())
}

/// Waits until the tasks of a removed stack have stopped.
fn remove_volume(cluster: &Cluster, host: u8, volume: &str) -> Result<()> {
    let remove = || {
        cluster.swarm(1, &["volume", "rm", "--node", cluster.host(host).hostname(), volume])?.ok()
    };
    cluster.until("the removal of the volume", LONG_TIMEOUT, remove).map(drop)
}
