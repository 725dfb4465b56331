//! Admits the label `swarm.autoscale`.

use swarm_planner::autoscale::autoscaled_count;
use swarm_specs::service_status::replicas;
use swarm_state::Service;
use swarm_types::{
    ServiceSpec,
    autoscale::{
        AUTOSCALE_LABEL, AutoscaleError, AutoscalePolicy, Metric, explain_ignored_count,
        is_external_switch,
    },
};

/// Checks a spec that has the default limits of its stack. A stored label that never had an effect
/// passes.
pub(super) fn check_spec(
    spec: &ServiceSpec,
    existing: Option<&Service>,
) -> Result<(), AutoscaleError> {
    let Some(text) = spec.labels.get(AUTOSCALE_LABEL).filter(|text| !is_external_switch(text))
    else {
        return Ok(());
    };

    let mut stored =
        existing.into_iter().flat_map(|service| service.previous.iter().chain([&service.current]));
    let is_stored_without_effect = stored.any(|stored| {
        stored.spec.labels.get(AUTOSCALE_LABEL) == Some(text)
            && AutoscalePolicy::of(&stored.spec).is_none()
    });
    if is_stored_without_effect {
        return Ok(());
    }

    let needs_route = AutoscalePolicy::parse(text, spec)?.targets.contains_key(&Metric::Requests);
    if needs_route && !swarm_routing::has_routing_labels(&spec.labels) {
        Err(AutoscaleError::NoRoute)
    } else {
        Ok(())
    }
}

/// Warns if an update asks for another count and does not get it.
pub(super) fn ignored_count_warning(spec: &ServiceSpec, service: &Service) -> Option<String> {
    let count = autoscaled_count(spec, Some(service))?;
    let keeps_count = count == replicas(service);
    let asks_for_change = spec.mode != service.current.spec.mode;

    if keeps_count && asks_for_change {
        Some(format!("{}: {}", spec.name, explain_ignored_count(count)))
    } else {
        None
    }
}
