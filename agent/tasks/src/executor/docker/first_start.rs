//! Marks a container that starts on new data, so that a failed health check does not end its task.
//!
//! For example, a database needs two minutes to fill its empty volume, and its check gives up after
//! one. A stop would leave half a database, which the next task would take for a whole one. The mark
//! is a label of the container, so it outlasts the agent.

use super::container_state::{last_check, parse_time};
use crate::executor::{ContainerConfig, CopyObservation, LocalData};
use std::{path::Path, time::Duration};
use swarm_engine::models::{ContainerInspectResponse, ContainerState, ImageConfig};
use swarm_host::task_labels::LABEL_FIRST_START;
use swarm_types::{Mount, MountType, anonymous_volumes::clean_target};

/// Without the settings of its image, a container may have a check.
pub(super) fn may_have_check(config: &ContainerConfig, image: Option<&ImageConfig>) -> bool {
    if let Some(kind) = config.spec.healthcheck.as_ref().and_then(|check| check.test.first()) {
        return kind != "NONE";
    }

    let Some(image) = image else { return true };
    let kind = image.healthcheck.as_ref().and_then(|check| check.test.as_ref()?.first());
    kind.is_some_and(|kind| kind != "NONE")
}

/// Whether the task writes a named volume or a bind that may be empty. Must precede their
/// creation, because the engine fills a new volume from the image.
pub(super) async fn has_new_mount(data: &dyn LocalData, config: &ContainerConfig) -> bool {
    for mount in config.spec.mounts.iter().filter(|mount| may_hold_data(config, mount)) {
        let is_new = match data.observe_copy(&mount.source).await {
            Ok(observed) => may_be_new(observed),
            // A source that is slow or unreadable may be new, and a late failure does less harm.
            Err(error) => {
                tracing::debug!(task = %config.task_id, %error, "could not read a mount's source");
                true
            }
        };
        if is_new {
            return true;
        }
    }

    false
}

fn may_be_new(observed: CopyObservation) -> bool {
    match observed {
        CopyObservation::Path { is_empty } => is_empty,
        CopyObservation::Volume(directory) => directory.is_empty,
        CopyObservation::Importing | CopyObservation::SpecialFile => false,
        // The agent does not read network storage, where a first start is slowest.
        CopyObservation::Missing
        | CopyObservation::Exempt
        | CopyObservation::Hidden
        | CopyObservation::Unreadable => true,
    }
}

fn may_hold_data(config: &ContainerConfig, mount: &Mount) -> bool {
    let target = clean_target(Path::new(&mount.target));
    let is_disposable =
        config.image_volumes.as_ref().is_some_and(|rules| rules.disposable.contains(&target));

    matches!(mount.kind, MountType::Volume | MountType::Bind)
        && !mount.source.is_empty()
        && !mount.read_only
        && !is_disposable
}

/// Returns the timeout of a marked container, until a check has ended after it.
pub(super) fn find_open_timeout(
    inspected: &ContainerInspectResponse,
    state: &ContainerState,
) -> Option<Duration> {
    let label = inspected.config.as_ref()?.labels.as_ref()?.get(LABEL_FIRST_START)?;
    let timeout = Duration::from_secs(label.parse().ok()?);

    let started_at = parse_time(state.started_at.as_deref())?;
    let checked_at = last_check(state).and_then(|check| parse_time(check.end.as_deref()));
    let has_passed = checked_at.is_some_and(|at| at.since(started_at) >= timeout);
    if has_passed { None } else { Some(timeout) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn files_that_the_agent_does_not_read_may_be_new() {
        for (observed, expected) in [
            (CopyObservation::Exempt, true),
            (CopyObservation::Hidden, true),
            (CopyObservation::Unreadable, true),
            (CopyObservation::SpecialFile, false),
            (CopyObservation::Path { is_empty: false }, false),
        ] {
            assert_eq!(may_be_new(observed), expected, "{observed:?}");
        }
    }

    #[test]
    fn the_timeout_of_a_marked_container_ends_with_the_first_check_after_it() {
        for (label, checked_at, expected) in [
            (LABEL_FIRST_START, "2027-01-01T00:09:59Z", Some(Duration::from_secs(600))),
            (LABEL_FIRST_START, "2027-01-01T00:10:00Z", None),
            ("other", "2027-01-01T00:00:01Z", None),
        ] {
            let health = json!({"Log": [{"End": checked_at}]});
            let state = json!({"StartedAt": "2027-01-01T00:00:00Z", "Health": health});
            let inspected = json!({"Config": {"Labels": {label: "600"}}, "State": state});
            let inspected: ContainerInspectResponse = serde_json::from_value(inspected).unwrap();

            let timeout = find_open_timeout(&inspected, inspected.state.as_ref().unwrap());

            assert_eq!(timeout, expected, "{label} {checked_at}");
        }
    }
}
