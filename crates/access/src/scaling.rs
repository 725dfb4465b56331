//! Recognizes the updates that only scale or restart a service. The API has no endpoint for them: a client sends back the whole spec.

use crate::View;
use swarm_planner::{insert_defaults, normalized};
use swarm_types::{EndpointMode, ServiceSpec};

/// Returns `stored` with the counts and the `ForceUpdate` of `requested`, or `None` if the request changes more. Both have the same mode.
///
/// The comparison uses the spec as the principal reads it, so its result reveals no hidden value.
#[must_use]
pub fn scaled_spec(view: &View, stored: &ServiceSpec, requested: &ServiceSpec) -> Option<ServiceSpec> {
    if stored.labels != requested.labels {
        return None;
    }
    let mut scaled = ServiceSpec { mode: requested.mode.clone(), ..stored.clone() };
    scaled.task_template.force_update = requested.task_template.force_update;
    let mut shown = scaled.clone();
    view.redact(&mut shown.task_template);
    (shown == *requested || canonical(&shown) == canonical(requested)).then_some(scaled)
}

/// Removes the differences that a client causes without a flag: defaults, empty structs, and the order of lists.
fn canonical(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = insert_defaults(spec);
    spec.task_template = normalized(&spec.task_template);
    let endpoint = spec.endpoint_spec.get_or_insert_default();
    endpoint.mode.get_or_insert(EndpointMode::Vip);
    endpoint.ports.sort_by_key(|port| (port.published_port, port.target_port, port.protocol, port.publish_mode));
    spec
}
