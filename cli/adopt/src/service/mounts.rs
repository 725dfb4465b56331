//! Rewrites the mounts whose sources would change with the move, and keeps a service with its bind
//! mounts.

use super::draft::ServiceDraft;
use crate::inventory::{Choices, ContainerMount, EngineContainer};
use crate::plan::Handover;
use std::{collections::BTreeSet, path::Path};
use swarm_types::{
    Mount, MountType,
    claims::is_host_path,
    volumes::{TIED_LABEL, expand_source},
};

pub(crate) const AGENT_SOCKET: &str = "/run/swarm/swarm.sock";
/// Every host has these, and the paths of [`is_host_path`]. Any other path may be missing on another
/// node, even one without data, such as a socket.
const SYSTEM_PATHS: [&str; 5] = [AGENT_SOCKET, "/etc/localtime", "/etc/timezone", "/proc", "/sys"];

pub(crate) fn is_docker_socket(source: &str) -> bool {
    ["/var/run/docker.sock", "/run/docker.sock"].map(Path::new).contains(&Path::new(source))
}

pub(super) fn plan_mounts(draft: &mut ServiceDraft, choices: &Choices) {
    let running = draft.running_tasks();
    let containers: Vec<_> =
        running.iter().filter_map(|task| draft.inventory.container_of(task)).collect();
    if containers.len() < running.len() {
        draft.block(
            "an engine does not list the container of a running task. Try again when the service \
             is stable.",
        );
    }

    let mut mounts = std::mem::take(&mut draft.container().mounts);
    for mount in &mut mounts {
        fix_ids_in_source(draft, mount, &containers);
        if mount.kind == MountType::Bind {
            plan_bind(draft, mount);
        }
    }

    if !choices.renew_anonymous_volumes.contains(&draft.plan.spec.name) {
        name_anonymous_volumes(draft, &mut mounts, &containers);
    }
    draft.plan.anonymous_task = if draft.plan.anonymous_mounts.is_empty() {
        None
    } else {
        running.first().map(|task| task.id)
    };

    // After an undo Docker's spec has the name too, but the stack file still lacks it.
    for mount @ Mount { target, source, .. } in
        mounts.iter().filter(|mount| crate::inventory::is_generated_name(&mount.source))
    {
        draft.note(format!(
            "keeps its anonymous volume at {target}, as the external volume {source}.{}",
            draft.file_advice()
        ));
        if !draft.plan.anonymous_mounts.contains(mount) {
            draft.plan.anonymous_mounts.push(mount.clone());
        }
    }

    draft.container().mounts = mounts;
}

/// Services, tasks and nodes get new ids, so a source that contains one would name an empty volume.
fn fix_ids_in_source(draft: &mut ServiceDraft, mount: &mut Mount, containers: &[&EngineContainer]) {
    let is_template = mount.source.contains("{{");
    let names_id = [".ID", ".Task.Name"].iter().any(|field| mount.source.contains(field));
    if !is_template || !names_id {
        return;
    }

    // The id of the service is equal for all tasks, so the other fields can stay templates.
    let with_service_id = expand_source(&mount.source, |field| match field {
        ".Service.ID" => Some(draft.plan.docker_id.to_string()),
        ".Service.Name" | ".Task.Slot" | ".Node.Hostname" => Some(format!("{{{{{field}}}}}")),
        _ => None,
    });

    // The values come from the manager, because a worker could name any path or volume.
    let of_only_task = || {
        let [task] = draft.running_tasks()[..] else { return None };
        let name = &draft.plan.spec.name;
        expand_source(&mount.source, |field| match field {
            ".Service.ID" => Some(draft.plan.docker_id.to_string()),
            ".Service.Name" => Some(name.clone()),
            ".Node.ID" => task.node_id.map(|node| node.to_string()),
            ".Task.ID" => Some(task.id.to_string()),
            ".Task.Slot" if task.slot > 0 => Some(task.slot.to_string()),
            ".Task.Name" if task.slot > 0 => Some(format!("{name}.{}.{}", task.slot, task.id)),
            _ => None,
        })
    };

    let is_per_task = mount.source.contains(".Task.ID") || mount.source.contains(".Task.Name");
    match with_service_id.or_else(of_only_task) {
        Some(source) => {
            draft.note(format!(
                "mounts {source} in the place of {}, because the ids change.{}",
                mount.source,
                draft.file_advice()
            ));
            mount.source = source;
            if is_per_task {
                draft.plan.anonymous_mounts.push(mount.clone());
            }
        }
        // Each task gets a new source anyway, and no running task has data in one.
        None if is_per_task && containers.is_empty() => {}
        None => draft.block(format!(
            "the ids in the mount {} change, so it would be empty. Use a source without ids.",
            mount.source
        )),
    }
}

fn plan_bind(draft: &mut ServiceDraft, mount: &mut Mount) {
    if is_docker_socket(&mount.source) {
        draft.note(format!(
            "mounts {AGENT_SOCKET} in the place of {}.{}",
            mount.source,
            draft.file_advice()
        ));
        AGENT_SOCKET.clone_into(&mut mount.source);
    } else if is_docker_socket(&format!("{}/docker.sock", mount.source)) {
        draft.note(format!(
            "still finds Docker's socket in {}. If it reads services, point it to \
             swarm/swarm.sock there.",
            mount.source
        ));
    }

    let is_of_system = SYSTEM_PATHS.iter().any(|path| Path::new(&mount.source).starts_with(path));
    if !is_of_system && !is_host_path(&mount.source) {
        stay_on_current_nodes(draft, &mount.source);
    }
}

/// Serves the data for which the swarm keeps no record.
pub(super) fn stay_on_current_nodes(draft: &mut ServiceDraft, source: &str) {
    let is_idle = draft.plan.handover == Handover::Idle;
    let mut nodes = draft.running_nodes();
    if is_idle {
        // A finished service has left its data where its tasks completed.
        let completed =
            draft.tasks.iter().filter(|task| task.status.state == swarm_types::TaskState::Complete);
        nodes.extend(completed.filter_map(|task| task.node_id));
    }

    if nodes.is_empty() && draft.eligible_nodes.len() > 1 && !draft.is_global() {
        let text =
            format!("no running task shows which node has the data in {source}. Add a constraint");
        if is_idle {
            draft.note(format!("{text} before you start it."))
        } else {
            draft.block(format!("{text}, or scale it to 0."))
        }
    }

    let eligible_count = draft.eligible_nodes.len();
    draft.restrict_to(&nodes, source);

    // A constraint of the user gets no label, and so stays after a restore.
    if draft.eligible_nodes.len() < eligible_count {
        draft.plan.spec.labels.insert(TIED_LABEL.to_owned(), true.to_string());
        draft.note(format!(
            "gets the label {TIED_LABEL}=true, so that its constraint follows a restore.{}",
            draft.file_advice()
        ));
    }
    draft.plan.data_nodes.extend(nodes);
}

fn name_anonymous_volumes(
    draft: &mut ServiceDraft,
    mounts: &mut Vec<Mount>,
    containers: &[&EngineContainer],
) {
    let has_target = |mount: &Mount, actual: &ContainerMount| {
        Path::new(&mount.target) == Path::new(&actual.destination)
    };
    let is_named = |actual: &ContainerMount| {
        mounts.iter().any(|mount| has_target(mount, actual) && !mount.source.is_empty())
    };
    let actual = containers.iter().flat_map(|container| &container.mounts);
    let mut anonymous: Vec<_> =
        actual.filter(|actual| actual.has_generated_name() && !is_named(actual)).collect();
    anonymous.sort_by_key(|actual| &actual.destination);

    let task_count = draft.replicas().unwrap_or(containers.len() as u64);
    if !anonymous.is_empty() && task_count > 1 {
        let targets: BTreeSet<_> =
            anonymous.iter().map(|actual| actual.destination.as_str()).collect();
        let targets = Vec::from_iter(targets).join(", ");
        return draft.block(format!(
            "each task has its own anonymous volume at {targets}, and one spec cannot name them \
             all. To start on empty ones, as after each update in Docker, pass \
             --renew-anonymous-volumes {}. The old ones stay.",
            draft.plan.spec.name
        ));
    }

    for actual in anonymous {
        // The spec has no mount for a volume that only the image declares.
        let declared = mounts
            .iter()
            .position(|mount| has_target(mount, actual))
            .map(|index| mounts.remove(index));
        let mount = Mount {
            kind: MountType::Volume,
            source: actual.name.clone(),
            target: actual.destination.clone(),
            ..declared.unwrap_or_default()
        };

        draft.plan.anonymous_mounts.push(mount.clone());
        mounts.push(mount);
    }
}
