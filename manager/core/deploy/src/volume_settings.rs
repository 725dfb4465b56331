//! Finds a volume to which a stack file gives settings that its node would skip.
//!
//! For example, the volume `keys` gains `type: tmpfs`. The engine mounts an existing volume as it
//! is, so the keys would stay on the disk.
//!
//! Only a running task proves that the volume exists. The operator can thus scale the service to 0,
//! remove the volume, and deploy the file.

use swarm_state::{Service, State};
use swarm_types::{Driver, Mount, MountType, TaskSpec, TaskState, access::stack_of};

/// Returns the name of the first such volume. `planned` has the new spec.
pub(crate) fn find_unchangeable_volume(before: &State, planned: &Service) -> Option<String> {
    let running = before
        .tasks_of_service(planned.id)
        .filter(|task| task.status.state == TaskState::Running)
        .filter_map(|task| before.spec(task.spec));
    let in_use = Vec::from_iter(running.flat_map(|spec| defined_volumes(&spec.template)));

    for (name, desired) in defined_volumes(&planned.current.spec.task_template) {
        // A file without settings asks for nothing, and `swarm adopt` may have added the old ones.
        let has_settings = desired != Driver::default();
        let mut used = in_use.iter().filter(|(other, _)| *other == name).peekable();
        let exists = used.peek().is_some();

        if has_settings && exists && used.all(|(_, settings)| *settings != desired) {
            return Some(name.to_owned());
        }
    }
    None
}

/// Returns the names and the settings of the volumes that a stack file has defined. The spec does
/// not have the settings of an external one.
fn defined_volumes(template: &TaskSpec) -> Vec<(&str, Driver)> {
    let mounts = template.container_spec.iter().flat_map(|container| &container.mounts);

    let mut volumes = Vec::new();
    for Mount { kind, source, volume_options, .. } in mounts {
        let Some(options) = volume_options else { continue };
        let is_defined = *kind == MountType::Volume && stack_of(&options.labels).is_some();
        let is_new_for_each_task = source.contains(".Task.ID") || source.contains(".Task.Name");
        if !is_defined || is_new_for_each_task {
            continue;
        }

        let mut settings = options.driver_config.clone().unwrap_or_default();
        if !settings.is_volume_plugin() {
            settings.name.clear();
        }
        // A relative device follows the folder of the project, and confines nothing.
        settings.options.remove("device");
        volumes.push((source.as_str(), settings));
    }
    volumes
}
