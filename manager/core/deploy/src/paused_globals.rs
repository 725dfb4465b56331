//! Recognizes a global service that shall run on no node.

use swarm_types::ServiceSpec;

/// The operator pauses a global service with the first, and `swarm adopt` with the second.
const PAUSE_CONSTRAINTS: [&str; 2] = ["node.id==none", "node.id==adopted"];

pub(crate) fn is_paused_on_purpose(spec: &ServiceSpec) -> bool {
    let Some(placement) = &spec.task_template.placement else { return false };
    placement
        .constraints
        .iter()
        .any(|text| PAUSE_CONSTRAINTS.contains(&text.replace(' ', "").as_str()))
}
