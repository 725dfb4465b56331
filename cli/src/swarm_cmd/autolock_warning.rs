//! Warns that a change of autolock is not complete when its command ends.
//!
//! For example, the manager h3 is off during `swarm unlock-key --rotate`. Its disk keeps the keys
//! that are sealed with the former unlock key, so only that key opens h3 at its next start.

use crate::cli::Cli;
use crate::output::warn;
use swarm_types::{Node, Reachability};

#[derive(Debug, Clone, Copy)]
pub(super) enum AutolockChange {
    Enable,
    Disable,
    RotateKey,
}

/// Writes to standard error, so that the output stays the same as Docker's. Never fails, because
/// the change is already committed.
pub(super) async fn warn_of_lagging_managers(change: AutolockChange, cli: &Cli) {
    let warning = match cli.api.get::<Vec<Node>>("/nodes").await {
        Ok(nodes) => compose_warning(change, &nodes),
        // Without the list, the cluster may have other managers.
        Err(_) => Some(describe_change(change)),
    };

    if let Some(warning) = warning {
        warn(&warning);
    }
}

/// Returns `None` for a cluster with one manager.
fn compose_warning(change: AutolockChange, nodes: &[Node]) -> Option<String> {
    let managers: Vec<&Node> = nodes.iter().filter(|node| node.manager_status.is_some()).collect();
    if managers.len() <= 1 {
        return None;
    }

    let mut sentences = vec![describe_change(change)];
    sentences.extend(managers.into_iter().filter_map(describe_obstacle));
    Some(sentences.join(" "))
}

fn describe_change(change: AutolockChange) -> String {
    let advice = match change {
        AutolockChange::Enable => "Do not rely on autolock",
        AutolockChange::Disable | AutolockChange::RotateKey => "Keep the former unlock key",
    };

    format!(
        "WARNING: each manager stores this change on its own disk. {advice} until all managers \
         are reachable and `swarm doctor` reports no finding of the check `autolock`."
    )
}

/// Returns why `manager` may not store the change now.
fn describe_obstacle(manager: &Node) -> Option<String> {
    let hostname = &manager.description.hostname;
    let reachability = manager.manager_status.as_ref()?.reachability;

    if reachability == Reachability::Unreachable {
        Some(format!("The manager {hostname} is unreachable."))
    } else if manager.description.engine.disk_full {
        Some(format!("The manager {hostname} has a full disk."))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// A node without `reachability` is a worker.
    fn node(hostname: &str, reachability: Option<&str>, is_disk_full: bool) -> Node {
        let node = json!({
            "ID": "a".repeat(25),
            "Version": {"Index": 1},
            "CreatedAt": "2027-01-01T00:00:00Z",
            "UpdatedAt": "2027-01-01T00:00:00Z",
            "Spec": {},
            "Description": {"Hostname": hostname, "Engine": {"DiskFull": is_disk_full}},
            "ManagerStatus": reachability.map(|text| json!({"Reachability": text})),
        });
        serde_json::from_value(node).expect("the node is valid")
    }

    #[test]
    fn the_warning_names_the_managers_that_cannot_store_the_change() {
        let nodes = [
            node("h1", Some("reachable"), false),
            node("h2", Some("unreachable"), false),
            node("h3", Some("reachable"), true),
            node("h4", None, true),
        ];

        let warning = compose_warning(AutolockChange::RotateKey, &nodes);

        let expected = "WARNING: each manager stores this change on its own disk. Keep the former \
                        unlock key until all managers are reachable and `swarm doctor` reports no \
                        finding of the check `autolock`. The manager h2 is unreachable. The \
                        manager h3 has a full disk.";
        assert_eq!(warning.as_deref(), Some(expected));
    }

    #[test]
    fn a_cluster_with_one_manager_gets_no_warning() {
        let nodes = [node("h1", Some("reachable"), false), node("h2", None, false)];

        let warning = compose_warning(AutolockChange::Enable, &nodes);

        assert_eq!(warning, None);
    }
}
