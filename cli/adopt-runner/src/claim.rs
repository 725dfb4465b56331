//! Names the manager that has the journal, in a config of Docker's swarm. Names are unique, so only
//! one manager can create it.

use super::hosts::SwarmHost;
use serde_json::{Value, json};
use swarm_adopt::HELPER_LABEL;
use swarm_console::error::CliResult;

const NAME: &str = "swarm-adopt";
const NODE_LABEL: &str = "swarm.adopt.node";
const HOSTNAME_LABEL: &str = "swarm.adopt.hostname";

/// Fails if an adoption has begun of which this host has no journal.
pub(super) async fn require_unclaimed() -> CliResult {
    // On a host that is no manager, the caller has a better error. `ensure` precedes each change.
    match find_labels(swarm_hosts::Host::local().engine()).await {
        Ok(Some(labels)) => refuse(&labels),
        Ok(None) | Err(_) => Ok(()),
    }
}

pub(super) async fn ensure(local: &SwarmHost) -> CliResult {
    match find_labels(&local.docker).await? {
        Some(labels) if labels[NODE_LABEL] == local.record.docker_node_id.as_str() => Ok(()),
        Some(labels) => refuse(&labels),
        None => {
            let labels = json!({
                HELPER_LABEL: "claim",
                NODE_LABEL: local.record.docker_node_id,
                HOSTNAME_LABEL: local.name(),
            });
            // Docker refuses an empty config. This one holds a line end.
            let config = json!({"Name": NAME, "Labels": labels, "Data": "Cg=="});
            Ok(local.docker.post("/configs/create").json(&config).finish().await?)
        }
    }
}

pub(super) async fn release(local: &SwarmHost) -> CliResult {
    Ok(local.docker.delete(&format!("/configs/{NAME}")).finish().await?)
}

async fn find_labels(docker: &swarm_client::Client) -> CliResult<Option<Value>> {
    match docker.get(&format!("/configs/{NAME}")).fetch::<Value>().await {
        Ok(config) => Ok(Some(config["Spec"]["Labels"].clone())),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn refuse(labels: &Value) -> CliResult {
    let problem = match labels[HOSTNAME_LABEL].as_str() {
        None => format!(
            "the adoption needs the name {NAME} for a config: remove Docker's config with this \
             name"
        ),
        Some(host) => format!(
            "the adoption of this swarm has begun on {host}: run the command there, with the \
             journal of that run"
        ),
    };
    Err(problem.into())
}
