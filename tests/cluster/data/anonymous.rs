//! With `--compose`, the `VOLUME` of an image is data of its slot.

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
    expect_rows(cluster, &wait_for_replacement(cluster, "slots_new", &updated)?, target, "first")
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
