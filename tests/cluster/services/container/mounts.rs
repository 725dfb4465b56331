//! Tests volumes and invalid mounts.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use swarm_testkit::{Cluster, Request, SLEEP};
use swarm_tests::services::{
    create, expect_fields, format_tasks, mount_at, remove, swarm, update, wait_for_container,
    wait_for_pending, wait_for_replacement,
};
use swarm_tests::{TIMEOUT, text_at};

use super::HOST;

pub(crate) fn mounts(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(HOST);
    let line = format!(
        "--name volumes --constraint node.hostname==h2 --mount target=/nameless
         --mount source=ram,target=/ram,volume-driver=local,volume-opt=type=tmpfs,volume-opt=device=tmpfs
         --mount source=ram,target=/again,readonly {SLEEP}"
    );
    create(cluster, &line)?;
    let volumes = wait_for_container(cluster, "volumes")?;
    let nameless = mount_at(&volumes.container, "/nameless")?;
    let nameless = text_at(nameless, "/Name").with_context(|| format!("no name: {nameless}"))?;
    let ram = host.docker_api(&Request::get("/volumes/ram"))?.json()?;
    let expected = json!({"/Driver": "local", "/Options": {"type": "tmpfs", "device": "tmpfs"}});
    expect_fields(&ram, &expected)?;
    let expected = json!({"/Name": "ram", "/RW": false});
    expect_fields(mount_at(&volumes.container, "/again")?, &expected)?;
    remove(cluster, &["volumes"])?;
    cluster.until("the removal of only the anonymous volume", TIMEOUT, || {
        let gone = host.docker_api(&Request::get(&format!("/volumes/{nameless}")))?;
        ensure!(gone.status == 404, "{gone}");
        let kept = host.docker_api(&Request::get("/volumes/ram"))?;
        ensure!(kept.status == 200, "the named volume was removed: {kept}");
        Ok(())
    })
}

/// Volumes are local: a later task sees the data only on the same host. It leaves that host only
/// with a label.
pub(crate) fn volumes_keep_data(cluster: &Cluster) -> Result<()> {
    create(
        cluster,
        &format!(
            "--name keeper --constraint node.hostname==h2 --mount source=kept,target=/data {SLEEP}"
        ),
    )?;
    let first = wait_for_container(cluster, "keeper")?;
    first.exec(cluster, &["sh", "-c", "echo written >/data/file"])?;
    swarm(cluster, "service update --detach --no-resolve-image --force keeper")?.ok()?;
    let second = wait_for_replacement(cluster, "keeper", &first)?;
    ensure!(second.exec(cluster, &["cat", "/data/file"])? == "written");
    update(
        cluster,
        "keeper",
        "--label-add swarm.volume.sticky=false --constraint-rm node.hostname==h2 --constraint-add node.hostname==h3",
    )?;
    let elsewhere = wait_for_replacement(cluster, "keeper", &second)?;
    ensure!(elsewhere.host == 3 && elsewhere.exec(cluster, &["ls", "/data"])?.is_empty());
    remove(cluster, &["keeper"])
}

/// A task with an unsupported mount reports the reason.
pub(crate) fn unsupported_mounts(cluster: &Cluster) -> Result<()> {
    create(
        cluster,
        &format!("--name driven --mount source=x,target=/x,volume-driver=nobodys {SLEEP}"),
    )?;
    wait_for_pending(cluster, "driven", 1, "no suitable node (missing plugin on 3 nodes)")?;
    // Each host has its own /run. Elsewhere the engine would create the directory on the machine.
    let line = "--name newer --restart-condition none --mount type=bind,source=/run/created,target=/x,bind-create-src";
    create(cluster, &format!("{line} {SLEEP}"))?;
    cluster.wait_running("newer", 1, TIMEOUT)?;
    remove(cluster, &["driven", "newer"])
}

pub(crate) fn missing_sources(cluster: &Cluster) -> Result<()> {
    let line = format!(
        "--name missing --constraint node.hostname==h2 --restart-condition none
         --mount type=bind,source=/not/there,target=/bind {SLEEP}"
    );
    create(cluster, &line)?;
    cluster.until("a task that reports the missing source", TIMEOUT, || {
        let tasks = cluster.tasks("missing")?;
        let task = tasks.first().context("no task")?;
        let rejected = task["Status"]["State"] == "rejected";
        ensure!(rejected, "{}", format_tasks(cluster, "missing")?);
        let text = text_at(task, "/Status/Err").unwrap_or_default();
        let reason = "invalid bind mount source, source path not found: /not/there";
        ensure!(text.contains(reason), "{text}");
        Ok(())
    })?;
    remove(cluster, &["missing"])
}
