//! Protects the data of a service before its tasks stop in Docker.

use super::helpers::ensure_image;
use super::hosts::{SwarmHost, SwarmHosts, on_each, read};
use serde_json::json;
use swarm_adopt::{DockerTask, EngineContainer, HELPER_LABEL, IdMap, ServicePlan, SlotVolume};
use swarm_client::paths;
use swarm_console::error::CliResult;
use swarm_console::wait::require;
use swarm_engine_api::Filters;

const CONFLICT: u16 = 409;

/// Binds each slot to the node of its volumes. The record outlasts a deploy of the old stack file,
/// unlike a label or a constraint.
pub(super) async fn prepare_data(
    hosts: &SwarmHosts,
    ids: &IdMap,
    service: &ServicePlan,
) -> CliResult {
    let local = hosts.local();
    let filters = Filters::from_flags(&[format!("service={}", service.docker_id)]);
    let tasks: Vec<DockerTask> = read(&local.docker, &filters.url("/tasks", &[])).await?;
    require(
        service.has_same_data(&tasks),
        "a task has changed its node or its volume since the plan; run the command again",
    )?;

    let with_tasks = hosts
        .iter()
        .filter(|host| tasks.iter().any(|task| task.node_id == Some(host.record.docker_node_id)));
    on_each(with_tasks, async |host| hold_anonymous_volumes(host, service).await).await?;

    for SlotVolume { volume, slot, node } in &service.volumes {
        let node = ids.node(*node).map_err(|error| error.to_string())?;
        let request = local.agent.post(&paths::adopt_volume(volume));
        let request = request
            .query("node", node.as_str())
            .query("slot", format!("{}.{slot}", service.spec.name));
        local.run_step(async { Ok(request.finish().await?) }).await?;
    }
    Ok(())
}

/// Docker deletes an anonymous volume with its task, unless another container refers to it. That
/// container need not start.
async fn hold_anonymous_volumes(host: &SwarmHost, service: &ServicePlan) -> CliResult {
    let filters =
        Filters::from_flags(&[format!("label=com.docker.swarm.service.id={}", service.docker_id)]);
    let containers: Vec<EngineContainer> =
        read(&host.docker, &filters.url("/containers/json", &[("all", "1")])).await?;

    let mounts = containers.iter().flat_map(|container| &container.mounts);
    for mount in mounts.filter(|mount| mount.has_generated_name()) {
        let holder = json!({
            "Image": ensure_image(host).await?,
            "Cmd": ["none"],
            "Labels": {HELPER_LABEL: "volume"},
            "HostConfig": {
                "NetworkMode": "none",
                "Binds": [format!("{}:/volume:ro,nocopy", mount.name)],
            },
        });

        let name = format!("swarm-adopt-volume-{}", mount.name);
        let request = host.docker.post("/containers/create").query("name", name).json(&holder);
        match request.finish().await {
            // The volume already has its holder.
            Err(error) if error.status().is_some_and(|status| status == CONFLICT) => {}
            created => created?,
        }
    }
    Ok(())
}
