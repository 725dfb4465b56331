//! Lists the local volumes of the tasks in an assignment. The managers have no record of some of
//! them, such as those of a global service.

use crate::executor::NodeContext;
use std::collections::BTreeSet;
use swarm_protocol::AgentView;
use swarm_types::{
    NodeId,
    volumes::{expand_source, local_volume_sources, resolve_name},
};

/// Includes the tasks that have ended, so a global service keeps its volume on a drained node.
pub(super) fn list_mounted_volumes(
    view: &AgentView,
    node_id: NodeId,
    node: &NodeContext,
) -> Vec<String> {
    let mut names = BTreeSet::new();

    for task in view.tasks.values() {
        let Some(spec) = view.specs.get(&task.spec) else { continue };
        let value_of = |field: &str| match field {
            ".Node.ID" => Some(node_id.to_string()),
            ".Node.Hostname" => Some(node.hostname.clone()),
            _ => {
                let template = format!("{{{{{field}}}}}");
                resolve_name(&template, spec.service_id, &spec.service_name, task.slot)
            }
        };

        let sources = local_volume_sources(&spec.template);
        names.extend(sources.filter_map(|source| expand_source(source, value_of)));

        if let Some(anonymous) = &task.slot_volumes {
            names.extend(anonymous.recorded.values().cloned());
        }
    }

    names.into_iter().collect()
}
