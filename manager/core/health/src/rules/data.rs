//! Finds the data that is lost, superseded or left behind, and the copies that are newer than the
//! current one.

use crate::{
    Kind, Observations, Problem, Reference, Repair, RepairAction,
    reasons::describe_age,
    repair::{Remedy, quote},
};
use swarm_data::volumes::{
    NewerCopy, UnsettledCopy, advise_restore, backup_of, departures::find_return_target,
    newer_copies, unsettled_copies,
};
use swarm_state::{Service, State, Task, VolumeCopy};
use swarm_types::{NodeId, Severity, TaskState, Timestamp, claims::CopyCondition};

/// A problem names this many containers, the oldest first.
const CONTAINERS_MAX: usize = 3;
const NANOS_PER_SECOND: i64 = 1_000_000_000;

pub(super) fn check_copies(Observations { view, now, .. }: &Observations<'_>) -> Vec<Problem> {
    let visible = unsettled_copies(&view.state)
        .into_iter()
        .filter(|unsettled| view.shows_service(unsettled.service));

    let problems = visible.map(|UnsettledCopy { name, node, copy, service, cause, mut advice }| {
        let last = backup_of(&view.state, name, node).and_then(|source| source.snapshots.last());
        if let Some(snapshot) = last
            && let Some(restore) = advise_restore(&view.state, name, node)
        {
            advice = format!(
                "{advice}; the last backup is {} old: return to it with {restore}",
                describe_age(snapshot.time, *now)
            );
        }

        let (severity, verdict) = match copy.condition {
            CopyCondition::Lost => (Severity::Error, "is lost"),
            CopyCondition::Superseded(_) => (Severity::Error, "is outdated"),
            _ => (Severity::Warning, "was left behind"),
        };
        let title = format!("The data of {} {verdict}", service.current.spec.name);
        let since = match &copy.left_by {
            Some(left) if severity == Severity::Warning => left.at,
            _ => *now,
        };

        let problem = Problem::warning(
            Reference::new(Kind::Volume, &format!("{name}@{node}"), name),
            since,
            title,
            &cause,
            &advice,
            settle_copy(&view.state, name, node, copy),
        );
        Problem { severity, service: Some(service.id), node: Some(node), ..problem }
    });
    problems.collect()
}

/// Prefers an action that brings the data back.
fn settle_copy(state: &State, name: &str, node: NodeId, copy: &VolumeCopy) -> Remedy {
    let holder = Reference::new(Kind::Node, node.as_str(), &copy.hostname);

    match copy.condition {
        CopyCondition::Superseded(_) => {
            Remedy::command(format!("swarm volume adopt {} NODE", quote(name)))
        }
        CopyCondition::Lost => {
            restore_copy(state, name, node).unwrap_or_else(|| forget_copy(name, holder))
        }
        _ => match find_return_target(state, name, node) {
            Some(target) => Remedy::move_volume(name, holder, Reference::node(target)),
            None => forget_copy(name, holder),
        },
    }
}

/// Returns `None` without a backup, and for a member that gets its data from the others.
fn restore_copy(state: &State, name: &str, node: NodeId) -> Option<Remedy> {
    advise_restore(state, name, node)?;
    let saved = backup_of(state, name, node)?.location()?;

    // The dialog knows only a backup under its own name, and restores it in place.
    if saved.is_external || saved.name != name {
        let beside = if saved.is_external { " --as NEW_VOLUME" } else { "" };
        let from = quote(&saved.hostname);
        let command = format!("swarm volume restore --from {from}{beside} {}", quote(name));
        return Some(Remedy::command(command));
    }

    let origin = Reference::new(Kind::Node, saved.node.as_str(), &saved.hostname);
    Some(Remedy::restore_volume(name, origin))
}

/// The files stay on the node.
fn forget_copy(name: &str, holder: Reference) -> Remedy {
    let command = format!("swarm volume forget --node {} {}", quote(&holder.name), quote(name));
    Remedy::button(Repair::on_node(RepairAction::ForgetVolume, name, holder), command)
}

/// A newer copy stays a problem after the removal of its services.
pub(super) fn check_newer_copies(Observations { view, .. }: &Observations<'_>) -> Vec<Problem> {
    let volumes = view.state.volumes().iter();
    let mut problems = Vec::new();

    for volume in volumes.filter(|volume| view.principal.rights.covers(Some(&volume.stack))) {
        let name = &volume.name;
        for NewerCopy { node, replaced_at, cause, advice } in newer_copies(&view.state, volume) {
            let subject = Reference::new(Kind::Volume, &format!("{name}@{node}"), name);
            let host = view.state.hostname(node);
            let title = format!("Node {host} has files that the current data may lack");
            let advice = if view.principal.is_cluster_admin() {
                advice
            } else {
                format!("ask an admin of the cluster to {advice}")
            };

            let remedy = forget_copy(name, Reference::new(Kind::Node, node.as_str(), &host));
            let problem = Problem::warning(subject, replaced_at, title, &cause, &advice, remedy);
            problems.push(Problem { node: Some(node), ..problem });
        }
    }

    problems
}

/// Reports the containers that should have restarted in place, and were replaced unasked.
pub(super) fn check_container_files(
    &Observations { view, now, .. }: &Observations<'_>,
    service: &Service,
) -> Option<Problem> {
    let tasks = view.state.tasks_of_service(service.id);
    let mut losses =
        Vec::from_iter(tasks.filter_map(|task| Some((task.unplanned_loss_until(now)?, task))));
    losses.sort_by_key(|(until, task)| (*until, task.id));
    let (_, first) = losses.first()?;
    let (end, _) = losses.last()?;

    let named = losses.iter().take(CONTAINERS_MAX);
    let locations = Vec::from_iter(named.map(|(_, task)| locate_files(&view.state, task)));
    let cause = format!(
        "the service restarts in place, but a new task starts without the old files: {}",
        locations.join("; ")
    );
    // `docker cp` fails once a bind has lost its source, as the secrets of an ended task have.
    let advice = format!(
        "if the host still has the container, save the files there with `docker export \
         -o files.tar CONTAINER`. This warning ends at {}",
        Timestamp::from_nanos(end.as_nanos() / NANOS_PER_SECOND * NANOS_PER_SECOND)
    );

    let title = format!("{} has lost the files of a container", service.current.spec.name);
    let remedy = Remedy::command("docker export -o files.tar CONTAINER");
    Some(Problem::of_service(service, first.updated_at, title, &cause, &advice, remedy))
}

fn locate_files(state: &State, task: &Task) -> String {
    let container = match &task.status.container_status {
        Some(status) if !status.container_id.is_empty() => {
            format!("container {:.12}", status.container_id)
        }
        _ => format!("the container of task {}", task.id),
    };
    let Some(node) = task.node_id.and_then(|id| state.node(id)) else {
        return format!("they were in {container} on a node that is removed");
    };

    let host = &node.api.description.hostname;
    match task.status.state {
        // A client may have removed the container.
        TaskState::Failed | TaskState::Orphaned => format!("they were in {container} on {host}"),
        _ => format!("they are in {container} on {host}"),
    }
}
