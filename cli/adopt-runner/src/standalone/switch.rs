//! Connects the recorded containers to the networks of the other swarm.

use super::helpers::release_address;
use super::record::{ContainerRecord, Direction, Endpoint, endpoints_of, inspect};
use crate::hosts::{SwarmHost, SwarmHosts, on_each};
use serde_json::{Value, json};
use swarm_console::error::{CliError, CliResult};
use swarm_console::wait::retry;
use swarm_hosts::for_each_host;

pub(crate) async fn switch(
    hosts: &SwarmHosts,
    records: &[ContainerRecord],
    direction: Direction,
) -> CliResult {
    let switched = on_each(hosts.iter(), async |host| {
        let records = records.iter().filter(|record| record.node == host.record.docker_node_id);
        // A container may exit or restart between two requests.
        let results = for_each_host(records, |record| async move {
            retry(&format!("move container {}", record.name), async || {
                switch_container(host, record, direction).await
            })
            .await
        });
        CliError::join(results.await.into_iter().filter_map(Result::err).collect())
    });
    switched.await.map(drop)
}

async fn switch_container(
    host: &SwarmHost,
    record: &ContainerRecord,
    direction: Direction,
) -> CliResult {
    let id = &record.id;
    for (network, config) in &record.endpoints {
        release_address(host, record, network).await?;
        let Some(inspected) = inspect(host, id).await? else { continue };
        let state = &inspected["State"];

        // A connect that fails can leave its entry behind.
        let is_complete = |endpoint: &Endpoint<'_>| {
            let is_attached = endpoint.settings["EndpointID"] != ""
                || state["Running"] == false
                || state["Restarting"] == true;
            is_attached && endpoint.is_at_target(direction)
        };
        let (complete, obsolete): (Vec<_>, Vec<_>) = endpoints_of(&inspected)
            .filter(|endpoint| endpoint.network() == network)
            .partition(is_complete);

        // dockerd changes no network of a container that waits for its restart.
        if state["Restarting"] == true && (complete.is_empty() || !obsolete.is_empty()) {
            host.docker.post(&format!("/containers/{id}/stop")).finish().await?;
        }

        // Both networks have the same subnet, so the old one goes first.
        for endpoint in obsolete.iter().filter(|endpoint| !endpoint.is_at_target(direction)) {
            host.docker
                .post(&format!("/networks/{}/disconnect", endpoint.key))
                .json(&json!({"Container": id, "Force": true}))
                .finish()
                .await?;
        }
        if complete.is_empty() {
            let body = json!({"Container": id, "EndpointConfig": config});
            let path = format!("/networks/{network}/connect");
            direction.target(host).post(&path).json(&body).finish().await?;
        }
    }

    if record.was_running
        && inspect(host, id).await?.is_some_and(|inspected| should_restart(&inspected))
    {
        host.docker.post(&format!("/containers/{id}/start")).finish().await?;
    }
    Ok(())
}

/// dockerd abandons a restart policy after a stop, and after a start that fails for lack of a
/// network.
fn should_restart(inspected: &Value) -> bool {
    let is_stopped = inspected["State"]["Running"] == false;
    let policy_restarts = match inspected["HostConfig"]["RestartPolicy"]["Name"].as_str() {
        Some("always" | "unless-stopped") => true,
        Some("on-failure") => inspected["State"]["ExitCode"] != 0,
        _ => false,
    };
    is_stopped && policy_restarts
}
