//! A task returns to its data. If it cannot, it waits, and the commands say why.

use super::{
    constrain, deploy, deploy_database, expect_rows, fill_volume, idle_service, sticky_service,
    wait_for_doctor, while_drained,
};
use crate::deployments::{TestStack, expect_exit};
use anyhow::{Result, ensure};
use serde_json::json;
use swarm_testkit::{BUSYBOX, Cluster, SLEEP};
use swarm_tests::services::{
    expect_lines, wait_for_container, wait_for_pending, wait_for_replacement,
};

/// The hosts share all paths except `/run`, and below it only `/run/media` counts as data.
const BIND: &str = "/run/media/uploads";

pub(super) fn a_rename_takes_over_a_host_port(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "port")?;
    let mut service = constrain(idle_service(), "node.hostname==h2");
    service["volumes"] = json!([]);
    service["command"] = json!(["httpd", "-f", "-p", "80"]);
    service["ports"] = json!([{"mode": "host", "published": 8055, "target": 80}]);
    deploy(&stack, &json!({"old": service}))?.ok()?;
    deploy(&stack, &json!({"new": service}))?.ok()?;
    expect_lines(
        cluster,
        "stack services --format '{{.Name}} {{.Replicas}}' port",
        &["port_new 1/1"],
    )?;
    ensure!(cluster.tasks("port_new")?.len() == 1, "a task has failed on the port");
    Ok(())
}

pub(super) fn a_rename_without_a_prune_waits(cluster: &Cluster) -> Result<()> {
    const REASON: &str = "volume named_data has the writer named_db, which the stack file lacks: run `swarm service rm named_db`, \
                          or `swarm stack deploy` with a file that has both services";
    let (stack, _) = deploy_database(cluster, "named", &sticky_service())?;
    let deploy_with_docker = |services| {
        stack.write(
            "docker.yml",
            &json!({"version": "3.9", "services": services, "volumes": {"data": {}}}).to_string(),
        )?;
        stack
            .docker("stack deploy --detach --resolve-image never --compose-file docker.yml named")?
            .ok()
    };
    deploy_with_docker(json!({"store": sticky_service()}))?;
    wait_for_pending(cluster, "named_store", 1, REASON)?;
    deploy(&stack, &json!({"store": sticky_service()}))?.ok()?;
    expect_rows(cluster, &wait_for_container(cluster, "named_store")?, 2, "first")?;

    // This file asks for two writers.
    deploy_with_docker(json!({"store": sticky_service(), "backup": sticky_service()}))?;
    expect_rows(cluster, &wait_for_container(cluster, "named_backup")?, 2, "first")
}

pub(super) fn a_migration_finds_a_filled_volume(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "filled")?;
    fill_volume(cluster, 3, "filled_data")?;
    let migrate = json!({"image": BUSYBOX, "command": ["sh", "-c", "echo migrated >>/data/table"], "volumes": ["data:/data"]});
    let mut db = sticky_service();
    db["depends_on"] = json!({"migrate": {"condition": "service_completed_successfully"}});
    deploy(&stack, &json!({"migrate": migrate, "db": db}))?.ok()?;
    expect_rows(cluster, &wait_for_container(cluster, "filled_db")?, 3, "first\nmigrated")
}

pub(super) fn a_new_secret_keeps_the_node(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "rotated")?;
    fill_volume(cluster, 2, "rotated_data")?;
    let mut db = idle_service();
    db["secrets"] = json!(["key"]);
    // The other nodes are emptier.
    let mut load = constrain(idle_service(), "node.hostname==h2");
    load["volumes"] = json!([]);
    stack.write("key", "old")?;
    let file = json!({"services": {"db": db, "load": load}, "volumes": {"data": {}}, "secrets": {"key": {"file": "key"}}});
    stack.deploy(&file.to_string(), "")?.ok()?;
    let old = wait_for_container(cluster, "rotated_db")?;
    stack.write("key", "new")?;
    stack.swarm("secret update rotated_key key")?.ok()?;
    expect_rows(cluster, &wait_for_replacement(cluster, "rotated_db", &old)?, 2, "first")
}

pub(super) fn a_new_constraint_waits_for_a_move(cluster: &Cluster) -> Result<()> {
    let (stack, old) =
        deploy_database(cluster, "left", &constrain(idle_service(), "node.hostname==h2"))?;

    let flags = "--quiet --no-resolve-image --constraint-rm node.hostname==h2 --constraint-add node.hostname==h3";
    expect_exit(
        &stack.swarm(&format!("service update {flags} left_db"))?,
        1,
        &["did not converge", "left_data is on node h2", "swarm volume move left_data"],
    )?;
    expect_rows(cluster, &old, 2, "first")?;

    stack.swarm("volume move left_data h3")?.ok()?;
    expect_rows(cluster, &wait_for_replacement(cluster, "left_db", &old)?, 3, "first")
}

pub(super) fn a_bind_stays_on_its_host(cluster: &Cluster) -> Result<()> {
    cluster.host(2).sh(&format!("mkdir -p {BIND} && echo photo >{BIND}/file"))?.ok()?;
    let mut service = idle_service();
    service["volumes"] = json!(["data:/data", format!("{BIND}:/uploads")]);
    let (stack, old) = deploy_database(cluster, "bound", &service)?;
    expect_exit(&stack.swarm("volume move bound_data h3")?, 1, &["the data stays on h2", BIND])?;
    ensure!(
        wait_for_container(cluster, "bound_db")?.id()? == old.id()?,
        "the failed move has replaced the task"
    );

    let drain = stack.swarm("node drain --move-volumes h2")?;
    expect_exit(&drain, 1, &[BIND, "--leave-data", "Node h2 is unchanged."])?;

    cluster.host(3).sh(&format!("mkdir -p {BIND}"))?.ok()?;
    let mut service = constrain(service, "node.hostname==h3");
    let deployed = deploy(&stack, &json!({"db": service}))?;
    expect_exit(&deployed, 1, &["service bound_db cannot start", "is on node h2"])?;
    expect_rows(cluster, &old, 2, "first")?;

    service["deploy"]["labels"] = json!({"swarm.volume.sticky": "false"});
    deploy(&stack, &json!({"db": service}))?.ok()?;
    expect_rows(cluster, &wait_for_replacement(cluster, "bound_db", &old)?, 3, "")
}

pub(super) fn a_drain_names_a_standalone_container(cluster: &Cluster) -> Result<()> {
    cluster
        .docker(
            3,
            &[
                "run",
                "--detach",
                "--network=none",
                "--name=handmade",
                "--volume=notes:/data",
                SLEEP,
            ],
        )?
        .ok()?;
    let result = while_drained(cluster, 3, "", |drain| expect_exit(drain, 0, &["handmade"]));
    cluster.docker(3, &["rm", "--force", "handmade"])?.ok()?;
    result
}

pub(super) fn a_restore_avoids_the_outdated_copy(cluster: &Cluster) -> Result<()> {
    const CAUSE: &str = "volume saved_data was moved from node h2 after the backup of the swarm";
    let (stack, old) = deploy_database(cluster, "saved", &idle_service())?;
    stack.swarm("volume adopt saved_data h1")?.fails_with("is not on node h1")?;
    stack.write("passphrase", "right")?;
    stack.swarm("backup --passphrase-file passphrase swarm.backup")?.ok()?;
    stack.swarm("volume move saved_data h3")?.ok()?;
    let moved = wait_for_replacement(cluster, "saved_db", &old)?;
    moved.exec(cluster, &["sh", "-c", "echo second >>/data/table"])?;

    stack.swarm("leave --force")?.ok()?;
    stack
        .swarm(&format!(
            "restore swarm.backup --passphrase-file passphrase --advertise-addr {}",
            cluster.host(1).ip()
        ))?
        .ok()?;
    let reason = format!(
        "{CAUSE}: name the node with the current data in `swarm volume adopt saved_data NODE`"
    );
    wait_for_pending(cluster, "saved_db", 1, &reason)?;
    ensure!(
        cluster.containers("saved_db")?.iter().all(|(host, _)| *host == 3),
        "a task runs without the newest data"
    );
    wait_for_doctor(cluster, |report| report.contains("saved_data on node h3 may have writes"))?;
    stack.swarm("volume adopt saved_data h2")?.fails_with("is older than the current data")?;
    stack.swarm("volume adopt saved_data h3")?.ok()?;
    expect_rows(cluster, &wait_for_replacement(cluster, "saved_db", &moved)?, 3, "first\nsecond")
}
