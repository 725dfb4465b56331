//! `adopt finish`: ends Docker's swarm, and gives its ports to our cluster.
//!
//! [`check`] records all that the later steps need from Docker's swarm. Each step of [`run`] observes the hosts first, so it can repeat.

mod check;
mod leave;
mod leftovers;
mod manager_port;

pub(super) use check::{FinishRecord, check, confirm};

use super::hosts::{SwarmHost, SwarmHosts, on_each, read};
use super::retry::retry;
use crate::error::CliResult;
use serde_json::Value;

const LABEL_PREFIX: &str = "swarm.adopt.";

/// Cannot be undone.
pub(super) async fn run(hosts: &SwarmHosts, record: &FinishRecord) -> CliResult {
    leave::leave_docker(hosts, record).await?;
    on_each(hosts.iter(), async |host| leftovers::remove_leftovers(host, &record.networks).await).await?;
    super::helpers::remove_helpers(hosts).await?;
    manager_port::move_managers(hosts, &record.managers).await?;
    retry("remove the labels of the adoption", async || remove_labels(hosts.local()).await).await
}

async fn remove_labels(local: &SwarmHost) -> CliResult {
    let mut swarm: Value = read(&local.agent, "/swarm").await?;
    let Some(labels) = swarm["Spec"]["Labels"].as_object_mut() else { return Ok(()) };
    labels.retain(|key, _| !key.starts_with(LABEL_PREFIX));
    let request = local.agent.post("/swarm/update").query("version", swarm["Version"]["Index"].to_string());
    Ok(request.json(&swarm["Spec"]).unversioned().finish().await?)
}
