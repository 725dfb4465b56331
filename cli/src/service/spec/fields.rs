//! Converts flag values to spec fields, for both `service create` and `service update`.

use swarm_types::{Nanos, RestartCondition, RestartPolicy};

const SECOND: Nanos = 1_000_000_000;

/// Returns the daemon's defaults, which apply when only some restart flags are set.
pub(super) fn default_restart_policy() -> RestartPolicy {
    RestartPolicy {
        condition: RestartCondition::Any,
        delay: Some(5 * SECOND),
        max_attempts: Some(0),
        window: None,
    }
}

/// Converts `NAME:IP` strings to `/etc/hosts` lines.
pub(super) fn host_lines(texts: &[String]) -> Vec<String> {
    texts
        .iter()
        .filter_map(|text| text.split_once(':'))
        .map(|(name, ip)| format!("{ip} {name}"))
        .collect()
}

pub(super) fn set_if_some<T>(field: &mut T, given: Option<T>) {
    if let Some(given) = given {
        *field = given;
    }
}
