//! Tests devices and privileges with the newer engine on the second host. A CDI spec for
//! `/dev/fuse` stands in for a GPU.

use anyhow::{Result, ensure};
use serde_json::json;
use swarm_testkit::{Cluster, SLEEP};
use swarm_tests::LONG_TIMEOUT;
use swarm_tests::services::{
    create, expect_fields, remove, swarm, swarm_stdout, update, wait_for_container,
    wait_for_replacement,
};

use crate::deployments::TestStack;

/// Gives the second host one GPU with three names, and one that is unplugged.
pub(super) fn write_cdi_spec(cluster: &Cluster) -> Result<()> {
    let devices = [("0", "/dev/fuse"), ("GPU-f00d", "/dev/fuse"), ("all", "/dev/fuse"), ("1", "/dev/unplugged")]
        .map(|(name, path)| json!({"name": name, "containerEdits": {"deviceNodes": [{"path": "/dev/gpu", "hostPath": path}]}}));
    let spec = json!({"cdiVersion": "0.6.0", "kind": "example.com/gpu", "devices": devices});
    cluster
        .host(2)
        .sh(&format!(
            "mkdir -p /run/cdi && echo '{spec}' >/run/gpu.json && mv /run/gpu.json /run/cdi"
        ))?
        .ok()
        .map(drop)
}

pub(super) fn keys_apply_once_access_is_on(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "tools")?;
    let file = json!({"services": {"probe": {
        "image": SLEEP, "privileged": true, "pid": "host", "ipc": "host", "userns_mode": "host",
        "stop_grace_period": "1s", "deploy": {"placement": {"constraints": ["node.role==worker"]}},
    }}});
    let ignored = stack.deploy(&file.to_string(), "--detach")?;
    ensure!(
        ignored.stderr.contains("Ignoring unsupported options: ipc, pid, privileged, userns_mode"),
        "{ignored}"
    );
    let plain = wait_for_container(cluster, "tools_probe")?;
    let mount = ["mount", "-t", "tmpfs", "none", "/tmp"];
    ensure!(
        plain.run(cluster, &mount)?.code() != Some(0),
        "a task without privileges has mounted a file system"
    );
    let refused =
        stack.docker("service update --detach --label-add swarm.privileged=true tools_probe")?;
    ensure!(
        refused.code() == Some(1) && refused.stderr.contains("swarm update --host-access=on"),
        "{refused}"
    );

    swarm_stdout(cluster, "update --host-access=on")?;
    stack.docker("swarm update --task-history-limit 5")?.ok()?;
    let applied = stack.deploy(&file.to_string(), "--detach")?;
    ensure!(
        applied.stderr.contains("can equal root") && !applied.stderr.contains("Ignoring"),
        "{applied}"
    );
    let task = wait_for_replacement(cluster, "tools_probe", &plain)?;
    task.exec(cluster, &mount)?;
    expect_fields(
        &task.container,
        &json!({"/HostConfig/PidMode": "host", "/HostConfig/IpcMode": "host", "/HostConfig/UsernsMode": "host"}),
    )?;
    let kept = swarm(cluster, "update --host-access=off")?;
    ensure!(kept.code() == Some(1) && kept.stderr.contains("tools_probe"), "{kept}");
    Ok(())
}

pub(super) fn flags_reach_both_engines(cluster: &Cluster) -> Result<()> {
    let flags = "--device /dev/fuse:/dev/shared:rw --shm-size 96m --runtime runc --device-cgroup-rule 'c 42:* r' \
        --security-opt no-new-privileges --security-opt systempaths=unconfined";
    create(
        cluster,
        &format!("--name shared --replicas 4 --replicas-max-per-node 2 {flags} {SLEEP}"),
    )?;
    let script = "set -ex; true </dev/shared; grep 'NoNewPrivs:.1' /proc/1/status; grep '/dev/shm .*size=98304k' /proc/mounts; \
        ! grep ' /proc/sys ' /proc/mounts";
    for task in cluster.wait_running("shared", 4, LONG_TIMEOUT)? {
        let task = swarm_tests::services::inspect(cluster, &task)?;
        task.exec(cluster, &["sh", "-c", script])?;
        expect_fields(&task.container, &json!({"/HostConfig/DeviceCgroupRules": ["c 42:* r"]}))?;
    }
    wait_for_text(cluster, "service inspect --pretty shared", "\nHost Access:\n device:")?;
    remove(cluster, &["shared"])
}

pub(super) fn a_gpu_has_one_task(cluster: &Cluster) -> Result<()> {
    let inspect_node = format!("node inspect --pretty {}", cluster.host(2).hostname());
    wait_for_text(cluster, &inspect_node, " example.com/gpu=GPU-f00d, example.com/gpu=0:\tfree")?;
    let node = cluster.docker(1, &["node", "inspect", cluster.host(2).hostname()])?.ok()?;
    ensure!(!node.contains("example.com"), "Docker's JSON shows the devices: {node}");
    create(
        cluster,
        &format!("--name train --device example.com/gpu=all --update-order start-first {SLEEP}"),
    )?;
    let first = wait_for_container(cluster, "train")?;
    cluster.docker(1, &["service", "update", "--detach", "--force", "train"])?.ok()?;
    wait_for_replacement(cluster, "train", &first)?
        .exec(cluster, &["sh", "-c", "true </dev/gpu"])?;

    create(cluster, &format!("--name serve --gpus 1,driver=example {SLEEP}"))?;
    wait_for_text(cluster, "service ps --no-trunc serve", "device already in use on 1 node")?;
    if cluster
        .host(1)
        .docker(&["version", "--format", "{{.Server.Version}}"])?
        .ok()?
        .starts_with("20.")
    {
        wait_for_text(
            cluster,
            "service ps --no-trunc serve",
            "CDI devices need Docker Engine 28.2 on 1 node",
        )?;
    }
    update(cluster, "train", "--device=")?;
    wait_for_container(cluster, "serve")?.exec(cluster, &["sh", "-c", "true </dev/gpu"])?;
    cluster.host(2).sh("rm /run/cdi/gpu.json")?.ok()?;
    wait_for_text(cluster, &inspect_node, "missing, used by serve.1.")?;
    remove(cluster, &["train", "serve"])
}

fn wait_for_text(cluster: &Cluster, command: &str, expected: &str) -> Result<()> {
    cluster.until(expected, LONG_TIMEOUT, || {
        let text = swarm_stdout(cluster, command)?;
        ensure!(text.contains(expected), "{text}");
        Ok(())
    })
}
