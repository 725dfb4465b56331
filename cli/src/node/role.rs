//! `node promote` and `node demote`.
//!
//! A promotion only stores the role, and the node then starts its manager and joins Raft. For
//! example, a host with a full disk cannot do that, so `node promote` waits for the result. A
//! demotion takes effect when the leader has removed the node from Raft.

use super::update::{StoredNode, read_node, write_node};
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::{print_line, warn};
use crate::wait::{poll, require, wait_for};
use std::time::Duration;
use swarm_types::{Node, NodeId, NodeState, Reachability, Role};

/// Covers a new certificate, the start of the manager and an election. The copy of the state may
/// take longer, but the new manager is reachable during it.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(90);
/// Covers the handover of the leadership, and an election after it.
const DEMOTION_TIMEOUT: Duration = Duration::from_secs(90);

/// Stops at the first error. Then waits until each node that was not down is a reachable manager.
pub(super) async fn promote(nodes: &[String], cli: &Cli) -> CliResult {
    let mut promoted = Vec::new();
    for name in nodes {
        let node = read_node(name, cli).await?;
        let id = node.id;
        let is_down = node.status.state == NodeState::Down;
        let is_changed = store_role(name, node, Role::Manager, cli).await?;

        // The role may be stored already, because the operator repeats a promotion that timed out.
        if !is_down {
            promoted.push((name.as_str(), id));
        } else if is_changed {
            warn_of_late_promotion(name);
        }
    }

    wait_until_reachable(&promoted, cli).await
}

/// Stops at the first error. Then waits until no node is a member of Raft, so that `node rm` works.
///
/// The manager that serves this client comes last, because it reports nothing afterwards.
pub(super) async fn demote(nodes: &[String], cli: &Cli) -> CliResult {
    let own_id = cli.api.swarm_info().await?.node_id;

    let mut demoted = Vec::new();
    let mut own_name = None;
    for name in nodes {
        let node = read_node(name, cli).await?;
        if node.id.as_str() == own_id {
            own_name = Some(name);
        } else {
            demoted.push((name.as_str(), node.id));
            store_role(name, node, Role::Worker, cli).await?;
        }
    }
    wait_until_demoted(&demoted, cli).await?;

    let Some(name) = own_name else { return Ok(()) };
    store_role(name, read_node(name, cli).await?, Role::Worker, cli).await?;
    wait_until_own_manager_stops(name, cli).await
}

/// Waits for the stored role of a node whose manager does not serve this client.
pub(super) async fn wait_for_role(
    name: &str,
    node: &StoredNode,
    role: Role,
    cli: &Cli,
) -> CliResult {
    match role {
        Role::Worker => wait_until_demoted(&[(name, node.id)], cli).await,
        Role::Manager if node.status.state == NodeState::Down => {
            warn_of_late_promotion(name);
            Ok(())
        }
        Role::Manager => wait_until_reachable(&[(name, node.id)], cli).await,
    }
}

fn warn_of_late_promotion(name: &str) {
    warn(&format!(
        "Node {name} is down and becomes a manager when it returns. `swarm info` on that host \
         names the cause, such as a wrong clock."
    ));
}

/// Returns whether the node had another role.
async fn store_role(name: &str, mut node: StoredNode, role: Role, cli: &Cli) -> CliResult<bool> {
    if node.spec.get("Role").and_then(serde_json::Value::as_str) == Some(role.as_str()) {
        print_line(&format!("Node {} is already a {role}.", node.id))?;
        return Ok(false);
    }

    node.spec.insert("Role".to_owned(), role.as_str().into());
    write_node(&node, None, cli).await?;

    print_line(&match role {
        Role::Manager => format!("Node {name} promoted to a manager in the swarm."),
        Role::Worker => format!("Manager {name} demoted in the swarm."),
    })?;
    Ok(true)
}

async fn wait_until_demoted(demoted: &[(&str, NodeId)], cli: &Cli) -> CliResult {
    let result = poll(DEMOTION_TIMEOUT, async || {
        let mut problems = Vec::new();
        for (name, id) in demoted {
            // Another client may have removed the node meanwhile.
            let node: Option<Node> = cli.api.find(&format!("/nodes/{id}")).await?;
            if node.is_some_and(|node| node.manager_status.is_some()) {
                problems.push(CliError::new(format!("node {name} has not left the managers")));
            }
        }
        CliError::join(problems)
    })
    .await;

    result.map_err(|error| explain_pending_demotion(&error))
}

pub(super) async fn wait_until_own_manager_stops(name: &str, cli: &Cli) -> CliResult {
    // The port for users closes with its manager, and a client cannot tell that from an outage.
    if cli.tls_address.is_some() {
        return Ok(());
    }

    let result = poll(DEMOTION_TIMEOUT, async || {
        let is_manager = cli.api.swarm_info().await?.control_available;
        require(!is_manager, format!("node {name} has not left the managers"))
    })
    .await;

    result.map_err(|error| explain_pending_demotion(&error))
}

fn explain_pending_demotion(error: &CliError) -> CliError {
    CliError::new(format!(
        "{error}\nThe role is stored, and the leader keeps trying. It needs a majority of the \
         remaining managers, which `swarm node ls` shows."
    ))
}

async fn wait_until_reachable(promoted: &[(&str, NodeId)], cli: &Cli) -> CliResult {
    let result = wait_for("the promotion", PROMOTION_TIMEOUT, async || {
        let mut problems = Vec::new();
        for (name, id) in promoted {
            let node: Node = cli.api.get(&format!("/nodes/{id}")).await?;
            problems.extend(require_reachable_manager(name, &node).err());
        }
        CliError::join(problems)
    })
    .await;

    result.map_err(|error| {
        CliError::new(format!(
            "{error}\nThe role is stored, and the node keeps trying. Look for the cause on its \
             host, such as a full disk, with `swarm doctor` and `journalctl -u swarm-agent`. \
             `swarm node demote` cancels the promotion."
        ))
    })
}

fn require_reachable_manager(name: &str, node: &Node) -> CliResult {
    let problem = match &node.manager_status {
        Some(status) if status.reachability == Reachability::Reachable => return Ok(()),
        Some(_) => format!("the manager of node {name} is not reachable"),
        None => format!("node {name} has not joined the managers"),
    };
    Err(CliError::new(problem))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    const TIME: &str = "2024-01-01T00:00:00Z";

    fn promoted_node(manager_status: &Value) -> Node {
        let node = json!({
            "ID": "a".repeat(25), "Version": {"Index": 5}, "CreatedAt": TIME, "UpdatedAt": TIME,
            "Spec": {"Role": "manager", "Availability": "active"},
            "Status": {"State": "ready"}, "ManagerStatus": manager_status,
        });
        serde_json::from_value(node).unwrap()
    }

    #[test]
    fn a_stored_role_does_not_complete_a_promotion() {
        let nodes = [
            promoted_node(&Value::Null),
            promoted_node(&json!({"Reachability": "unreachable"})),
            promoted_node(&json!({"Reachability": "reachable"})),
        ];

        let results = nodes.map(|node| require_reachable_manager("h2", &node));

        let expected = [
            Err(CliError::new("node h2 has not joined the managers")),
            Err(CliError::new("the manager of node h2 is not reachable")),
            Ok(()),
        ];
        assert_eq!(results, expected);
    }
}
