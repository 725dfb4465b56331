//! `node promote` and `node demote`.
//!
//! A promotion only stores the role, and the node then starts its manager and joins Raft. For
//! example, a host with a full disk cannot do that, so `node promote` waits for the result.

use super::update::{read_node, write_node};
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::{print_line, warn};
use crate::wait::wait_for;
use std::time::Duration;
use swarm_types::{Node, NodeId, NodeState, Reachability, Role};

/// Covers a new certificate, the start of the manager and an election. The copy of the state may
/// take longer, but the new manager is reachable during it.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(90);

/// Sets the desired role of each node. Stops at the first error. After a promotion, waits until
/// each node that was not down is a reachable manager.
pub(super) async fn set_role(nodes: &[String], role: Role, cli: &Cli) -> CliResult {
    let mut promoted = Vec::new();
    for name in nodes {
        let mut node = read_node(name, cli).await?;
        let is_down = node.status.state == NodeState::Down;

        // The role may be stored already, because the operator repeats a promotion that timed out.
        if role == Role::Manager && !is_down {
            promoted.push((name.as_str(), node.id));
        }
        if node.spec.get("Role").and_then(serde_json::Value::as_str) == Some(role.as_str()) {
            print_line(&format!("Node {} is already a {role}.", node.id))?;
            continue;
        }

        node.spec.insert("Role".to_owned(), role.as_str().into());
        write_node(&node, None, cli).await?;

        print_line(&match role {
            Role::Manager => format!("Node {name} promoted to a manager in the swarm."),
            Role::Worker => format!("Manager {name} demoted in the swarm."),
        })?;
        if role == Role::Manager && is_down {
            warn(&format!(
                "Node {name} is down and becomes a manager when it returns. `swarm info` on that \
                 host names the cause, such as a wrong clock."
            ));
        }
    }

    wait_until_reachable(&promoted, cli).await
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
