//! Makes the id of an exec on another node name that node.

use swarm_types::NodeId;

/// The length of the id of an exec in the engine.
const ENGINE_ID_CHARS: usize = 64;

/// Appends the node to the id of an exec, so that every manager can route it without a table. Some
/// clients accept only hexadecimal ids.
pub(super) fn remote_exec_id(id: &str, node: NodeId) -> String {
    format!("{id}{}", hex::encode(node.as_str()))
}

/// Reverses [`remote_exec_id`]. Returns `None` for the id of a local exec.
pub(super) fn split_remote_exec_id(id: &str) -> Option<(&str, NodeId)> {
    let (id, node) = id.split_at_checked(ENGINE_ID_CHARS)?;
    let node = String::from_utf8(hex::decode(node).ok()?).ok()?;
    Some((id, NodeId::parse(&node).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_a_remote_exec_names_its_node() {
        let id = "a".repeat(ENGINE_ID_CHARS);
        let node = NodeId::from_random([9; 16]);
        assert_eq!(split_remote_exec_id(&remote_exec_id(&id, node)), Some((id.as_str(), node)));
        for local in ["abc".to_owned(), id.clone(), format!("{id}1"), format!("{id}aé")] {
            assert_eq!(split_remote_exec_id(&local), None, "{local}");
        }
    }
}
