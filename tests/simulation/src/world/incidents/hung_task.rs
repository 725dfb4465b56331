//! Lets a task fail its health check and ignore its stop signal.

use crate::client::{self, call};
use crate::world::{
    HEAL_TIMEOUT, NODES, World,
    steady_services::{create_service, list_containers},
};
use crate::{net::Connector, topology::addr};
use serde_json::json;
use std::time::Duration;
use swarm_tasks::executor::{Health, ProbeOutcome};
use swarm_types::TaskId;

const SERVICE: &str = "hung";
/// Covers one commit on slow disks, and is shorter than the default grace period.
const WITHDRAWAL_TIME: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The task must leave the tables of all hosts while its container still runs.
pub(super) fn check_withdrawal(world: &mut World) -> Result<(), String> {
    world.clients.spawn(create_on_overlay(client::connector(&world.net, "operator")));
    world.until(HEAL_TIMEOUT, "the task gets no connections", |world| {
        let containers = list_containers(world, SERVICE);
        containers.iter().any(|container| gets_connections(world, container.task))
    })?;

    let hung = list_containers(world, SERVICE)[0];
    let engine = world.hosts[hung.host_index].agent_setup.engine.clone();
    world.record_event(format!("task {} hangs and fails its health check", hung.task));
    engine.executor().state().stop_hangs = true;
    engine.set_responses(hung.task, Health::Unhealthy, ProbeOutcome::Failed);

    world.until(WITHDRAWAL_TIME, "a hung task does not leave the load balancers", |world| {
        !gets_connections(world, hung.task)
    })?;

    // The engine kills the process after the grace period.
    hung.crash(world);
    engine.executor().state().stop_hangs = false;
    world.until(HEAL_TIMEOUT, "the hung task has no successor", |world| {
        let containers = list_containers(world, SERVICE);
        containers.iter().any(|container| gets_connections(world, container.task))
    })
}

async fn create_on_overlay(connector: Connector) {
    let network = json!({ "Name": SERVICE, "Driver": "overlay" });
    for to in (0..NODES).cycle().map(addr) {
        match call(&connector, &to, "POST", "/networks/create", Some(network.clone())).await {
            Some((201 | 409, _)) => break,
            _ => tokio::time::sleep(RETRY_DELAY).await,
        }
    }

    let template = json!({
        "ContainerSpec": { "Image": "x" },
        "Networks": [{ "Target": SERVICE }],
    });
    create_service(connector, json!({ "Name": SERVICE, "TaskTemplate": template })).await;
}

fn gets_connections(world: &World, task: TaskId) -> bool {
    world.hosts.iter().any(|host| host.agent_setup.kernel.routes_to(task))
}
