//! The `VOLUME` of an image stays with its slot: on its node without a label, and as recorded data
//! with `--compose`.

use super::{constrain, expect_rows, idle_service};
use crate::deployments::TestStack;
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use swarm_testkit::{BUSYBOX, Cluster};
use swarm_tests::TIMEOUT;
use swarm_tests::services::{wait_for_container, wait_for_replacement};

const IMAGE: &str = "declares-volume:1";
/// The volume that the service `new` gets. The engine names that of `old`.
const VOLUME: &str = "slots_new.1.data-49f653fe";

pub(super) fn the_volume_of_an_image_stays_with_its_slot(cluster: &Cluster) -> Result<()> {
    build_image(cluster)?;
    let stack = TestStack::new(cluster, "slots")?;
    let deploy = |old: &Value, new: &Value| {
        stack.deploy(&json!({"services": {"old": old, "new": new}}).to_string(), "--compose")?.ok()
    };

    // The labels give `old` a container whose anonymous volumes end with it.
    let mut service = constrain(idle_service(), "node.role==worker");
    service["image"] = json!(IMAGE);
    service["volumes"] = json!([]);
    let mut as_before = service.clone();
    as_before["deploy"]["labels"] =
        json!({"swarm.volume.anonymous": "task", "swarm.restart": "replace"});
    deploy(&as_before, &service)?;
    let old = wait_for_container(cluster, "slots_old")?;
    let new = wait_for_container(cluster, "slots_new")?;
    for container in [&old, &new] {
        container.exec(cluster, &["sh", "-c", "echo first >/data/table"])?;
    }

    let mut edited = service.clone();
    edited["environment"] = json!({"EDITED": "yes"});
    deploy(&service, &edited)?;
    let updated = wait_for_replacement(cluster, "slots_new", &new)?;
    expect_rows(cluster, &updated, new.host, "first")?;
    ensure!(wait_for_container(cluster, "slots_old")?.id()? == old.id()?, "`old` was replaced");

    // The engine would remove the volume with the container that has created it.
    stack.swarm("service scale --detach slots_old=0")?.ok()?;
    cluster.until("the removal of the container", TIMEOUT, || {
        let arguments = ["ps", "--all", "--quiet", "--filter=name=slots_old"];
        let listed = cluster.host(old.host).docker(&arguments)?.ok()?;
        ensure!(listed.is_empty(), "{listed}");
        Ok(())
    })?;
    stack.swarm("service scale --detach slots_old=1")?.ok()?;
    expect_rows(cluster, &wait_for_container(cluster, "slots_old")?, old.host, "first")?;

    let target = if new.host == 2 { 3 } else { 2 };
    stack.swarm(&format!("volume move {VOLUME} h{target}"))?.ok()?;
    expect_rows(cluster, &wait_for_replacement(cluster, "slots_new", &updated)?, target, "first")?;

    keep_without_a_label(cluster)
}

/// The check fails until the task has its row, as that of a database during its first start.
fn keep_without_a_label(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "bare")?;
    let mut service = constrain(idle_service(), "node.role==worker");
    service["image"] = json!(IMAGE);
    service["volumes"] = json!([]);
    service["deploy"]["restart_policy"] = json!({"delay": "100ms"});
    service["entrypoint"] = json!(["sh", "-c"]);
    service["command"] =
        json!(["test -e /data/ready || { sleep 3; touch /data/ready; }; exec sleep 3600"]);
    service["healthcheck"] =
        json!({"test": ["CMD", "test", "-e", "/data/ready"], "interval": "500ms", "retries": 1});
    let deploy =
        |service: &Value| stack.deploy(&json!({"services": {"db": service}}).to_string(), "")?.ok();

    deploy(&service)?;
    let first = wait_for_container(cluster, "bare_db")?;
    let tasks = stack.swarm("service ps --quiet bare_db")?.ok()?;
    ensure!(tasks.lines().count() == 1, "the check has ended the first start: {tasks}");
    first.exec(cluster, &["sh", "-c", "echo first >/data/table"])?;

    // The removal of the container takes the volumes that the engine has named.
    cluster.host(first.host).docker(&["rm", "--force", "--volumes", first.id()?.as_ref()])?.ok()?;
    let restarted = wait_for_replacement(cluster, "bare_db", &first)?;
    expect_rows(cluster, &restarted, first.host, "first")?;

    service["environment"] = json!({"EDITED": "yes"});
    deploy(&service)?;
    let updated = wait_for_replacement(cluster, "bare_db", &restarted)?;
    expect_rows(cluster, &updated, first.host, "first")?;

    stack.swarm("service scale --detach bare_db=0")?.ok()?;
    cluster.until("the report of the left volume", TIMEOUT, || {
        let filter = "label=swarm.volume.kept-for=bare_db.1:/data";
        let listed = stack.swarm(&format!("volume ls --filter {filter}"))?.ok()?;
        ensure!(listed.contains("left behind"), "{listed}");
        Ok(())
    })
}

/// Gives both workers the same image.
fn build_image(cluster: &Cluster) -> Result<()> {
    let builder = cluster.host(2);
    let archive = builder.docker_data().join("declares-volume.tar").display().to_string();

    builder.docker(&["create", "--name=volume-base", BUSYBOX, "true"])?.ok()?;
    builder.docker(&["commit", "--change=VOLUME /data", "volume-base", IMAGE])?.ok()?;
    builder.docker(&["rm", "volume-base"])?.ok()?;
    builder.docker(&["save", "--output", &archive, IMAGE])?.ok()?;
    cluster.host(3).docker(&["load", "--input", &archive])?.ok().map(drop)
}
