//! `node promote` and `node demote`.

use super::update::{read_node, write_node};
use crate::cli::Cli;
use crate::error::CliResult;
use crate::output::{print_line, warn};
use swarm_types::{NodeState, Role};

/// Sets the desired role of each node. Stops at the first error.
pub(super) async fn set_role(nodes: &[String], role: Role, cli: &Cli) -> CliResult {
    for name in nodes {
        let mut node = read_node(name, cli).await?;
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
        if role == Role::Manager && node.status.state == NodeState::Down {
            warn(&format!(
                "Node {name} is down and becomes a manager when it returns. `swarm info` on that \
                 host names the cause, such as a wrong clock."
            ));
        }
    }
    Ok(())
}
