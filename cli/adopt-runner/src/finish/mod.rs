//! `adopt finish`: ends Docker's swarm, and gives its ports to our cluster.
//!
//! [`check()`] records all that the later steps need from Docker's swarm. Each step of [`run`]
//! observes the hosts first, so it can repeat.

mod check;
mod leave;
mod leftovers;
mod manager_port;

pub(super) use check::{FinishRecord, check, confirm};

use super::cluster::node_ids;
use super::hosts::{SwarmHost, SwarmHosts, on_each, read};
use serde_json::Value;
use swarm_client::paths;
use swarm_console::error::{CliError, CliResult};
use swarm_console::wait::retry;
use swarm_console::wording::format_line;
use swarm_types::{Finding, Severity};

const LABEL_PREFIX: &str = "swarm.adopt.";

/// Cannot be undone.
pub(super) async fn run(hosts: &SwarmHosts, record: &FinishRecord) -> CliResult {
    leave::leave_docker(hosts, record).await?;
    on_each(hosts.iter(), async |host| leftovers::remove_leftovers(host, &record.networks).await)
        .await?;
    super::helpers::remove_helpers(hosts).await?;

    manager_port::move_managers(hosts, &record.managers).await?;
    retry("remove the labels of the adoption", async || remove_labels(hosts.local()).await).await?;
    retry("reconnect all nodes", async || check_connections(hosts).await).await
}

/// A node is ready before all its connections have returned to a restarted manager, and the doctor
/// would report that.
async fn check_connections(hosts: &SwarmHosts) -> CliResult {
    let ids = node_ids(hosts).await?;
    let findings: Vec<Finding> = read(&hosts.local().agent, paths::DOCTOR).await?;

    let adopted = findings
        .iter()
        .filter(|finding| finding.node_id.is_none_or(|node| ids.values().any(|id| *id == node)));
    let faults = adopted.filter(|finding| match finding.check.as_str() {
        "node" | "session" | "manager-path" => finding.severity != Severity::Ok,
        // Two managers are a lasting warning.
        "quorum" => finding.severity == Severity::Error,
        _ => false,
    });
    CliError::join(faults.map(|finding| format_line(finding).into()).collect())
}

async fn remove_labels(local: &SwarmHost) -> CliResult {
    let mut swarm: Value = read(&local.agent, "/swarm").await?;
    let Some(labels) = swarm["Spec"]["Labels"].as_object_mut() else { return Ok(()) };
    labels.retain(|key, _| !key.starts_with(LABEL_PREFIX));

    let request =
        local.agent.post("/swarm/update").query("version", swarm["Version"]["Index"].to_string());
    Ok(request.json(&swarm["Spec"]).unversioned().finish().await?)
}
