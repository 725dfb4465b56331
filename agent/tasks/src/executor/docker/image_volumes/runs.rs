//! Records on which volumes the containers of a slot run, and when they leave them.
//!
//! For example, a start-first update of `cache` fails, and the old task later crashes. The volume of
//! the failed task is the newer one, but the next container gets the one that was used last.

use super::file_failure;
use crate::executor::{
    ContainerId, ExecutorError,
    docker::container_state::{parse_time, task_of},
};
use std::{
    path::{Path, PathBuf},
    time::SystemTime,
};
use swarm_engine::{
    Engine,
    models::{ContainerInspectResponse, MountPoint},
};
use swarm_host::{
    blocking::run_blocking,
    task_labels::{LABEL_SCRATCH_VOLUMES, LABEL_STACK, parse_stack},
};
use swarm_protocol::volumes::VolumeError;
use swarm_types::{Timestamp, error_chain::chain, volumes::is_generated_name};
use swarm_volumes::{ImageVolumeRecord, SlotPath};

#[derive(Debug, Clone, Copy)]
enum RunEvent {
    Started(Timestamp),
    Exited(Timestamp),
}

/// A volume without a readable name, at a `VOLUME` of a container.
struct MountedVolume {
    mountpoint: PathBuf,
    /// The record that the volume gets if the engine has created it.
    record: ImageVolumeRecord,
    /// The engine has created the volume, although its slot is to keep it.
    is_taken_over: bool,
}

/// Returns whether the next task of the slot needs this node: the container runs on a kept volume,
/// or has written in one. A failure does not hide the state of the container.
pub(in crate::executor::docker) async fn record_run(
    engine: &Engine,
    inspected: &ContainerInspectResponse,
) -> bool {
    let volumes = list_mounted_volumes(inspected);
    let Some(event) = find_last_event(inspected) else { return false };
    if volumes.is_empty() || !engine.is_local() {
        return false;
    }

    record_event(volumes, event).await.unwrap_or_else(|error| {
        let container = inspected.name.as_deref().unwrap_or_default();
        tracing::warn!(container, error = %chain(&error), "could not record the use of a volume");
        true
    })
}

/// Returns whether the engine would delete a volume of the slot with the container's volumes. A
/// container that the engine cannot inspect must stay removable, so its volumes stay.
pub(in crate::executor::docker) async fn record_removal(engine: &Engine, id: &ContainerId) -> bool {
    record_last_exit(engine, id).await.unwrap_or_else(|error| {
        tracing::warn!(container = ?id, error = %chain(&error), "could not record a left volume");
        true
    })
}

async fn record_last_exit(engine: &Engine, id: &ContainerId) -> Result<bool, ExecutorError> {
    let inspected = engine.inspect_container(id.as_str()).optional().await?.unwrap_or_default();
    let volumes = list_mounted_volumes(&inspected);
    if volumes.is_empty() || !engine.is_local() {
        return Ok(false);
    }

    let event = match find_last_event(&inspected) {
        None => return Ok(false),
        // The removal kills the container.
        Some(RunEvent::Started(_)) => RunEvent::Exited(now()),
        Some(exit) => exit,
    };
    let has_taken_over = volumes.iter().any(|volume| volume.is_taken_over);
    record_event(volumes, event).await?;
    Ok(has_taken_over)
}

/// Returns `None` for a container that has never run.
fn find_last_event(inspected: &ContainerInspectResponse) -> Option<RunEvent> {
    let state = inspected.state.as_ref()?;
    let started_at = parse_time(state.started_at.as_deref())?;
    if state.running == Some(true) {
        return Some(RunEvent::Started(started_at));
    }

    // After a power failure the engine may know no exit.
    let finished_at = parse_time(state.finished_at.as_deref()).unwrap_or_default();
    Some(RunEvent::Exited(finished_at.max(started_at)))
}

fn list_mounted_volumes(inspected: &ContainerInspectResponse) -> Vec<MountedVolume> {
    let mounts = inspected.mounts.iter().flatten();
    mounts.filter_map(|mount| describe_mount(inspected, mount)).collect()
}

fn describe_mount(
    inspected: &ContainerInspectResponse,
    mount: &MountPoint,
) -> Option<MountedVolume> {
    if !is_generated_name(mount.name.as_deref()?) || mount.driver.as_deref() != Some("local") {
        return None;
    }

    let config = inspected.config.as_ref()?;
    let target = mount.destination.as_deref()?;
    let is_target = |path: &String| Path::new(path) == Path::new(target);
    if !config.volumes.iter().flatten().any(is_target) {
        return None;
    }

    let labels = config.labels.as_ref()?;
    let task = task_of(inspected)?;
    let stack = labels.get(LABEL_STACK).and_then(|text| parse_stack(task, text));
    let (slot, _) = inspected.name.as_deref()?.trim_start_matches('/').rsplit_once('.')?;
    let owner = SlotPath {
        stack: stack.map(str::to_owned),
        slot: slot.to_owned(),
        target: target.to_owned(),
    };

    let requested = inspected.host_config.as_ref()?.mounts.iter().flatten();
    let is_requested = requested.filter_map(|mount| mount.target.as_ref()).any(is_target);
    Some(MountedVolume {
        mountpoint: mount.source.as_deref()?.into(),
        record: ImageVolumeRecord {
            owner,
            arrived_at: parse_time(inspected.created.as_deref()).unwrap_or_default(),
            image: inspected.image.clone()?,
            ..ImageVolumeRecord::default()
        },
        is_taken_over: !is_requested && !labels.contains_key(LABEL_SCRATCH_VOLUMES),
    })
}

/// Returns whether one of the volumes is the slot's, and has data or may still get some.
async fn record_event(volumes: Vec<MountedVolume>, event: RunEvent) -> Result<bool, ExecutorError> {
    let recorded = run_blocking(move || {
        let mut has_data = false;
        for volume in volumes {
            has_data |= update_record(volume, event)?;
        }
        Ok(has_data)
    });
    recorded.await.map_err(file_failure)
}

/// Blocks.
fn update_record(volume: MountedVolume, event: RunEvent) -> Result<bool, VolumeError> {
    let MountedVolume { mountpoint, record: initial, is_taken_over } = volume;
    let owner = initial.owner.clone();

    let updated = ImageVolumeRecord::update(&mountpoint, |stored| match stored {
        Some(record) if record.owner == owner => Some(apply_event(record, event, now())),
        None if is_taken_over => Some(apply_event(initial, event, now())),
        // A sidecar shares the volume of its primary, or the volume ends with its container.
        Some(_) | None => None,
    })?;

    match (updated, event) {
        (Some(record), RunEvent::Started(_)) => Ok(record.owner == owner),
        (Some(record), RunEvent::Exited(_)) if record.owner == owner => {
            record.is_written(&mountpoint)
        }
        _ => Ok(false),
    }
}

fn apply_event(record: ImageVolumeRecord, event: RunEvent, now: Timestamp) -> ImageVolumeRecord {
    match event {
        RunEvent::Started(at) => {
            // A container that has started before the reservation is the predecessor.
            let reserved_at = record.reserved_at.filter(|reserved_at| *reserved_at > at);
            ImageVolumeRecord { ran_at: at, left_at: None, reserved_at, ..record }
        }
        // A later container has used the volume.
        RunEvent::Exited(at) if at < record.ran_at => record,
        RunEvent::Exited(at) if at == record.ran_at && record.left_at.is_some() => record,
        // The time counts from now, so a host that was off for a week deletes nothing at once.
        RunEvent::Exited(at) => ImageVolumeRecord { ran_at: at, left_at: Some(now), ..record },
    }
}

fn now() -> Timestamp {
    Timestamp::from_system(SystemTime::now())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use swarm_host::task_labels::{LABEL_TASK_ID, stack_text};
    use swarm_types::TaskId;

    #[test]
    fn the_removal_of_an_old_container_does_not_leave_the_volume_of_a_running_one() {
        let at = Timestamp::from_nanos;
        let exited = apply_event(ImageVolumeRecord::default(), RunEvent::Exited(at(10)), at(11));
        assert_eq!(apply_event(exited.clone(), RunEvent::Exited(at(10)), at(15)), exited);
        assert_eq!(exited.left_at, Some(at(11)));
        let running = apply_event(exited, RunEvent::Started(at(20)), at(21));

        let after_removal = apply_event(running, RunEvent::Exited(at(10)), at(30));

        assert_eq!((after_removal.ran_at, after_removal.left_at), (at(20), None));
    }

    #[test]
    fn a_slot_takes_over_the_volume_that_the_engine_has_created_unless_it_is_scratch() {
        let task = TaskId::from_random([1; 16]);
        for (label, requested, expected) in [
            ("other", json!([]), true),
            (LABEL_SCRATCH_VOLUMES, json!([]), false),
            ("other", json!([{"Type": "volume", "Target": "/data"}]), false),
        ] {
            let labels =
                json!({LABEL_TASK_ID: task, LABEL_STACK: stack_text(task, "shop"), label: ""});
            let inspected = json!({
                "Name": format!("/shop_db.1.{task}"),
                "Image": "sha256:1",
                "Config": {"Labels": labels, "Volumes": {"/data/": {}}},
                "HostConfig": {"Mounts": requested},
                "Mounts": [
                    {"Name": "0f".repeat(32), "Driver": "local", "Source": "/v", "Destination": "/data"}
                ],
            });

            let volumes = list_mounted_volumes(&serde_json::from_value(inspected).unwrap());

            let SlotPath { stack, slot, .. } = &volumes[0].record.owner;
            assert_eq!((stack.as_deref(), &**slot), (Some("shop"), "shop_db.1"));
            assert_eq!(volumes[0].is_taken_over, expected, "{label} {requested}");
        }
    }
}
