//! Local data has one home and one writer. Host 1 is the manager, and the data is on the workers.

mod anonymous;
mod compose_life;
mod homes;
mod postgres;
mod prunes;
mod unlabelled;
mod unlabelled_postgres;

use crate::deployments::{TestStack, expect_exit};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use swarm_testkit::{BUSYBOX, Cluster, Output};
use swarm_tests::TIMEOUT;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::{TaskContainer, swarm, swarm_stdout, wait_for_container};

const CHECKS: &[Check<Cluster>] = &[
    (
        "PostgreSQL keeps every row through random operations",
        postgres::random_operations_lose_no_row,
    ),
    (
        "without a label, data holds its task, and a cache or an empty volume does not",
        unlabelled::only_data_holds_a_task,
    ),
    ("a renamed service takes over its host port", homes::a_rename_takes_over_a_host_port),
    (
        "a service that the docker CLI renames waits for the old one",
        homes::a_rename_without_a_prune_waits,
    ),
    (
        "a migration without the label finds a filled volume",
        homes::a_migration_finds_a_filled_volume,
    ),
    ("a new secret keeps a service with its data", homes::a_new_secret_keeps_the_node),
    ("a new constraint waits for a move of the volume", homes::a_new_constraint_waits_for_a_move),
    ("a bind keeps its task until a label frees it", homes::a_bind_stays_on_its_host),
    (
        "a Compose project keeps the volume that its image declares",
        anonymous::the_volume_of_an_image_stays_with_its_slot,
    ),
    (
        "a Compose project keeps its files, names and ports through a crash and a failing check",
        compose_life::containers_live_as_under_compose,
    ),
    ("a prune spares the volume of an idle schedule", prunes::an_idle_schedule_keeps_its_volume),
    (
        "a prune on the socket of dockerd is a loss until it is forgotten",
        prunes::a_loss_stays_until_it_is_forgotten,
    ),
    ("a drain names a standalone container", homes::a_drain_names_a_standalone_container),
    // This check is the last, because it replaces the manager.
    (
        "a restored swarm starts no task on an outdated copy",
        homes::a_restore_avoids_the_outdated_copy,
    ),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenarios =
        vec![Scenario::new("data", CheckOrder::Independent, || Cluster::formed(1, 2), CHECKS)];

    // It takes minutes, so `make test-long PART=data` runs it.
    if std::env::var_os("SWARM_UNLABELLED_DATA").is_some() {
        scenarios.push(unlabelled_postgres::scenario());
    }
    scenarios
}

fn idle_service() -> Value {
    json!({
        "image": BUSYBOX, "command": ["sleep", "infinity"], "stop_signal": "SIGKILL", "volumes": ["data:/data"],
        "deploy": {"update_config": {"monitor": "100ms"}, "rollback_config": {"monitor": "100ms"}, "restart_policy": {"delay": "500ms"}},
    })
}

fn sticky_service() -> Value {
    let mut service = idle_service();
    service["deploy"]["labels"] = json!({"swarm.volume.sticky": "true"});
    service
}

fn constrain(mut service: Value, constraint: &str) -> Value {
    service["deploy"]["placement"] = json!({"constraints": [constraint]});
    service
}

fn deploy(stack: &TestStack<'_>, services: &Value) -> Result<Output> {
    stack.deploy(&json!({"services": services, "volumes": {"data": {}}}).to_string(), "--prune")
}

/// Writes the row `first` through the socket of dockerd.
fn fill_volume(cluster: &Cluster, host: u8, volume: &str) -> Result<()> {
    let mount = format!("--volume={volume}:/data");
    cluster
        .host(host)
        .docker(&[
            "run",
            "--rm",
            "--network=none",
            &mount,
            BUSYBOX,
            "sh",
            "-c",
            "echo first >/data/table",
        ])?
        .ok()
        .map(drop)
}

/// Deploys a stack whose service `db` finds a filled volume on host 2.
fn deploy_database<'a>(
    cluster: &'a Cluster,
    name: &'a str,
    service: &Value,
) -> Result<(TestStack<'a>, TaskContainer)> {
    let stack = TestStack::new(cluster, name)?;
    fill_volume(cluster, 2, &format!("{name}_data"))?;
    deploy(&stack, &json!({"db": service}))?.ok()?;
    let db = wait_for_container(cluster, &format!("{name}_db"))?;
    expect_rows(cluster, &db, 2, "first")?;
    Ok((stack, db))
}

fn expect_rows(cluster: &Cluster, db: &TaskContainer, host: u8, expected: &str) -> Result<()> {
    let rows = db.exec(cluster, &["sh", "-c", "test ! -e /data/table || cat /data/table"])?;
    ensure!(
        db.host == host && rows == expected,
        "expected {expected:?} on host {host}, found {rows:?} on host {}",
        db.host
    );
    Ok(())
}

/// Passes the output of the drain to `action`, and activates the node also after a failure.
fn while_drained(
    cluster: &Cluster,
    host: u8,
    flags: &str,
    action: impl FnOnce(&Output) -> Result<()>,
) -> Result<()> {
    let result = swarm(cluster, &format!("node drain {flags} h{host}")).and_then(|drain| {
        expect_exit(&drain, 0, &["is drained."])?;
        action(&drain)
    });
    swarm_stdout(cluster, &format!("node update --availability active h{host}"))?;
    result
}

/// The API version of the oldest client also prunes named volumes.
fn prune_host(cluster: &Cluster, host: u8) -> Result<()> {
    cluster.docker(host, &["system", "prune", "--force", "--volumes"])?.ok().map(drop)
}

fn wait_for_doctor(cluster: &Cluster, holds: impl Fn(&str) -> bool) -> Result<()> {
    cluster.until("the report of the doctor", TIMEOUT, || {
        let report = swarm(cluster, "doctor")?;
        ensure!(report.stdout.contains("errors: ") && holds(&report.stdout), "{report}");
        Ok(())
    })
}
