//! Runs services that no client updates, so that only faults and drains can end their tasks.

use super::{HEAL_TIMEOUT, NODES, World};
use crate::{
    client::{self, call},
    intruder,
    net::Connector,
    topology::{addr, node_id},
};
use serde_json::{Value, json};
use std::time::Duration;
use swarm_types::{
    TaskId,
    restart::{NODE_WAIT_LABEL, RESTART_LABEL},
    volumes::STICKY_LABEL,
};

/// Has a sticky volume of the same name.
pub(super) const STICKY: &str = "sticky";
pub(super) const IN_PLACE: &str = "in-place";
pub(super) const GLOBAL: &str = "global";
/// The only writer of a network volume of the same name. It fails over without a wait.
pub(super) const NFS_WRITER: &str = "nfs-writer";
const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Container {
    pub(super) host_index: usize,
    pub(super) task: TaskId,
}

impl Container {
    pub(super) fn runs(self, world: &World) -> bool {
        world.hosts[self.host_index].agent_setup.engine.running().contains(&self.task)
    }

    pub(super) fn crash(self, world: &mut World) {
        world.record_event(format!("the process of task {} crashes", self.task));
        world.hosts[self.host_index].agent_setup.engine.die(self.task, 1, String::new());
    }
}

/// Returns once the services are stored.
pub(super) fn create(world: &mut World) -> Result<(), String> {
    let writer_mode = ["replace", "in-place"][world.rng.below(2)];
    let services = [
        (STICKY, json!({ STICKY_LABEL: "true" })),
        (IN_PLACE, json!({ RESTART_LABEL: "in-place" })),
        (GLOBAL, json!({})),
        (NFS_WRITER, json!({ RESTART_LABEL: writer_mode, NODE_WAIT_LABEL: "0" })),
    ];

    for (name, labels) in &services {
        let connector = client::connector(&world.net, "operator");
        world.clients.spawn(create_service(connector, build_spec(name, labels)));
    }
    world.until(HEAL_TIMEOUT, "the steady services were not created", |world| {
        services.iter().all(|(name, _)| world.newest.service_named(name).is_some())
    })
}

fn build_spec(name: &str, labels: &Value) -> Value {
    let mut mount = json!({ "Type": "volume", "Source": name, "Target": "/data" });
    if name == NFS_WRITER {
        let options = json!({ "type": "nfs", "o": "addr=10.0.1.1", "device": ":/export" });
        mount["VolumeOptions"] = json!({ "DriverConfig": { "Name": "local", "Options": options } });
    }
    let mounts = if matches!(name, STICKY | NFS_WRITER) { vec![mount] } else { Vec::new() };
    let mode = match name {
        GLOBAL => json!({ "Global": {} }),
        _ => json!({ "Replicated": { "Replicas": 1 } }),
    };

    let template = json!({
        "ContainerSpec": { "Image": "x", "Mounts": mounts },
        "RestartPolicy": { "Condition": "any", "Delay": 100_000_000 },
        // The intruder's node may be ready, but it has no agent.
        "Placement": { "Constraints": [format!("node.id!={}", node_id(intruder::HOST_INDEX))] },
    });
    json!({ "Name": name, "Labels": labels, "TaskTemplate": template, "Mode": mode })
}

/// The version gate refuses the labels while a manager is silent, so a refusal is not final.
pub(super) async fn create_service(connector: Connector, spec: Value) {
    for to in (0..NODES).cycle().map(addr) {
        match call(&connector, &to, "POST", "/services/create", Some(spec.clone())).await {
            Some((201, _)) => return,
            Some((409, refusal)) if refusal.to_string().contains("already exists") => return,
            response => tracing::debug!(?response, "the operator repeats a request"),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Returns the running containers of a service, in the order of their hosts.
pub(super) fn list_containers(world: &World, name: &str) -> Vec<Container> {
    let Some(service) = world.newest.service_named(name) else { return Vec::new() };

    let mut containers = Vec::new();
    for (host_index, host) in world.hosts.iter().enumerate() {
        for task in host.agent_setup.engine.running() {
            if world.newest.task(task).is_some_and(|known| known.service_id == Some(service.id)) {
                containers.push(Container { host_index, task });
            }
        }
    }
    containers
}

/// Describes the first of these services that has too few or too many containers.
pub(super) fn describe_difference(world: &World) -> Option<String> {
    for (name, count) in [(STICKY, 1), (IN_PLACE, 1), (GLOBAL, NODES), (NFS_WRITER, 1)] {
        let service = world.newest.service_named(name)?;
        if list_containers(world, name).len() != count {
            let tasks = world.newest.tasks_of_service(service.id);
            let statuses = Vec::from_iter(tasks.map(|task| (task.status.state, &task.status.err)));
            return Some(format!("{name} needs {count} containers: {statuses:?}"));
        }
    }
    None
}

/// Checks a container that an agent starts again. Nothing stops a writer behind a partition, but
/// once it has exited it must not return beside its successor.
pub(super) fn check_restart(world: &World, host_index: usize, task: TaskId) -> Result<(), String> {
    let written = world.hosts[host_index].agent_setup.engine.executor().written_volumes(task);
    let is_writer = written.iter().any(|name| name == NFS_WRITER);
    let is_replaced = world.newest.task(task).is_none_or(|known| !known.desired_state.is_desired());
    if !is_writer || !is_replaced {
        return Ok(());
    }

    match world.volumes.writers(NFS_WRITER).into_iter().find(|(_, other)| *other != task) {
        Some((_, successor)) => {
            Err(format!("the single writer {task} restarts beside its successor {successor}"))
        }
        None => Ok(()),
    }
}
