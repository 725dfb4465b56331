//! Recognizes the updates that only scale or restart a service. The API has no endpoint for them: a
//! client sends back the whole spec.

use crate::View;
use swarm_planner::revisions::canonical_spec;
use swarm_types::ServiceSpec;

/// Returns `stored` with the counts and the `ForceUpdate` of `requested`, or `None` if the request
/// changes more. Both have the same mode.
///
/// The comparison uses the spec as the principal reads it, so its result reveals no hidden value.
#[must_use]
pub fn scaled_spec(
    view: &View,
    stored: &ServiceSpec,
    requested: &ServiceSpec,
) -> Option<ServiceSpec> {
    if stored.labels != requested.labels {
        return None;
    }

    let mut scaled = ServiceSpec { mode: requested.mode.clone(), ..stored.clone() };
    scaled.task_template.force_update = requested.task_template.force_update;

    let mut shown = scaled.clone();
    view.redact(&mut shown.task_template);
    (shown == *requested || canonical_spec(&shown) == canonical_spec(requested)).then_some(scaled)
}
