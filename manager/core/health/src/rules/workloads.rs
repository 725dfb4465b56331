//! Finds the problems of schedules, sidecars, placement, secrets, volumes and devices.

use super::task_remedies::change_affinity;
use crate::{
    Kind, Observations, Problem, Reason, Reference, Repair, RepairAction, has_container, node_name,
    repair::{Remedy, quote},
    tally::{failed_run, is_suspended},
};
use std::time::Duration;
use swarm_access::View;
use swarm_data::volumes::move_status;
use swarm_planner::{
    accounting::{device_statuses, unresolved_affinities},
    cron::runs_on_update,
    payloads::due_payload_versions,
    rotations::rotated_version,
};
use swarm_specs::predicates::ended_by_itself;
use swarm_state::{CopyState, Node, RestoreKind, Service, State, VolumeMove};
use swarm_types::{
    NodeId, NodeState, PIN_LABEL, TaskState, Timestamp,
    access::stack_of,
    placement::Affinity,
    schedule::{RunState, format_duration},
    sidecar::primary_name,
    volumes::MovePhase,
};

/// `docker stack deploy` creates services in any order, and needs less time for all of them.
pub(super) const REFERENCE_GRACE: Duration = Duration::from_secs(30);
/// A failed move harms nothing, so it is a problem only until its author has had time to notice.
const FAILED_MOVE_NOTICE: Duration = Duration::from_secs(15 * 60);
/// The data of a move gets no backup, and the move has one of a few slots. So a long copy is a
/// problem, even if it makes progress.
const LONG_COPY_NOTICE: Duration = Duration::from_secs(6 * 3600);
/// In the other phases the tasks wait, or are down.
const LONG_PHASE_NOTICE: Duration = Duration::from_secs(3600);

pub(super) fn check_devices(inputs: &Observations<'_>, node: &Node) -> Vec<Problem> {
    let problems = device_statuses(&inputs.view.state, node)
        .into_iter()
        .filter(|device| device.missing)
        .map(|device| {
            let title =
                format!("The device {} is gone from {}", device.names.join(", "), node_name(node));
            let cause = format!("the task {} still holds it", device.task);
            let advice = "Restore the device and its CDI spec, and restart the service.";
            let remedy = Remedy::command("swarm service update --force SERVICE");
            Problem {
                node: Some(node.id()),
                ..Problem::warning(Reference::node(node), inputs.now, title, &cause, advice, remedy)
            }
        });
    problems.collect()
}

pub(super) fn check_moves(
    Observations { view, now, .. }: &Observations<'_>,
    node: &Node,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    for moving in view.state.volumes().moves().filter(|moving| moving.source == node.id()) {
        let problem = if !moving.phase.is_terminal() {
            describe_slow_move(moving, *now)
        } else if now.since(moving.phase_since) < FAILED_MOVE_NOTICE {
            describe_failed_move(view, moving)
        } else {
            None
        };
        problems.extend(problem.map(|problem| Problem { node: Some(node.id()), ..problem }));
    }
    problems
}

pub(super) fn check_autoscaling(inputs: &Observations<'_>, service: &Service) -> Option<Problem> {
    let message = inputs.autoscale_obstacles.get(&service.id)?;

    let name = &service.current.spec.name;
    let command = format!("swarm service inspect --pretty {name}");
    let advice = format!("See `{command}`.");
    Some(Problem::of_service(
        service,
        inputs.now,
        format!("{name} cannot follow its load"),
        message,
        &advice,
        Remedy::command(command),
    ))
}

pub(super) fn check_grants(inputs: &Observations<'_>, service: &Service) -> Option<Problem> {
    let denial =
        swarm_access::user_data::check_stored_service(&inputs.view.state, service).err()?;

    let title = format!("{} is held back by the policy of its stack", service.current.spec.name);
    let advice = "Its tasks keep running. Change the policy, or deploy the service within it.";
    let stack = stack_of(&service.current.spec.labels).unwrap_or("STACK");
    let remedy = Remedy::command(format!("swarm stack grant {} OPTIONS", quote(stack)));
    Some(Problem::of_service(service, inputs.now, title, &denial.0, advice, remedy))
}

/// Finds a service that keeps a revoked version without a pin, and will not follow the rotation by
/// itself.
pub(super) fn check_rotations(
    Observations { view, now, .. }: &Observations<'_>,
    service: &Service,
) -> Option<Problem> {
    let state = &view.state;
    let spec = &service.current.spec;
    if spec.labels.contains_key(PIN_LABEL) || runs_on_update(service) || service.canary.is_some() {
        return None;
    }

    let due = due_payload_versions(state, service);
    let versions = due.as_ref().unwrap_or(&service.current.payload_versions);
    let revoked = spec
        .task_template
        .payloads(versions)
        .find(|id| rotated_version(state, id.payload, id.number).is_some())?;

    let name = &spec.name;
    let secret = &state.payload(revoked.payload)?.name;
    let title = format!("{name} stays on a replaced version of the secret {secret}");
    let cause =
        format!("a rollback has rejected the rotation, so it keeps version {}", revoked.number);
    let advice = format!(
        "If the new data is wrong, run `swarm secret update {secret} FILE` with other data. \
         To try it again, run `swarm service update --pin old {name}` and then \
         `swarm service update --pin '' {name}`."
    );
    let repair = Repair::new(RepairAction::UpdateSecret, secret);
    let remedy = Remedy::button(repair, format!("swarm secret update {secret} FILE"));
    Some(Problem::of_service(service, *now, title, &cause, &advice, remedy))
}

pub(super) fn check_last_run(inputs: &Observations<'_>, service: &Service) -> Option<Problem> {
    describe_failed_run(inputs.view, service, inputs.now).or_else(|| describe_skipped_run(service))
}

fn describe_failed_run(view: &View, service: &Service, now: Timestamp) -> Option<Problem> {
    let run = failed_run(service)?;
    let name = &service.current.spec.name;
    let tasks = view
        .state
        .tasks_of_service(service.id)
        .filter(|task| task.job_iteration.map(|iteration| iteration.index + 1) == run.number);
    let task = tasks
        .filter(|task| task.status.state != TaskState::Complete)
        .max_by_key(|task| (ended_by_itself(task), task.created_at));

    let cause = match task {
        Some(task) if ended_by_itself(task) => Reason::of(&view.state, task, now).to_sentence(view),
        _ => run.message.clone(),
    };
    let verdict = if run.state == RunState::TimedOut { "timed out" } else { "failed" };
    let advice =
        format!("See `swarm service runs {name}`. `swarm service run {name}` starts another run.");
    let problem = Problem::of_service(
        service,
        run.started_at,
        format!("The last run of {name} {verdict}"),
        &cause,
        &advice,
        run_job(name),
    );

    let health_output = task.map(|task| crate::health_output(view, task)).unwrap_or_default();
    Some(Problem {
        task_id: task.filter(|task| has_container(task)).map(|task| task.id),
        health_output,
        ..problem
    })
}

fn describe_skipped_run(service: &Service) -> Option<Problem> {
    let run = service.schedule.as_ref()?.runs.last()?;
    if run.state != RunState::Skipped || is_suspended(service) {
        return None;
    }

    let name = &service.current.spec.name;
    let advice = format!("See `swarm service runs {name}`.");
    Some(Problem::of_service(
        service,
        run.started_at,
        format!("The last run of {name} was skipped"),
        &run.message,
        &advice,
        run_job(name),
    ))
}

fn run_job(name: &str) -> Remedy {
    Remedy::button(Repair::new(RepairAction::RunJob, name), format!("swarm service run {name}"))
}

pub(super) fn check_primary(
    Observations { view, now, .. }: &Observations<'_>,
    service: &Service,
) -> Option<Problem> {
    if now.since(service.created_at) <= REFERENCE_GRACE {
        return None;
    }

    let spec = &service.current.spec;
    let primary = primary_name(&spec.labels)?;
    if view.state.primary_of(spec).is_some() {
        return None;
    }

    let cause = format!("its stack has no service {primary} that can have a sidecar");
    let advice = format!("Create that service, or run `swarm service rm {}`.", spec.name);
    Some(Problem::of_service(
        service,
        *now,
        format!("The sidecar {} runs no task", spec.name),
        &cause,
        &advice,
        Remedy::remove_service(&spec.name),
    ))
}

pub(super) fn check_affinities(
    Observations { view, now, .. }: &Observations<'_>,
    service: &Service,
) -> Option<Problem> {
    if now.since(service.created_at) <= REFERENCE_GRACE {
        return None;
    }

    let spec = &service.current.spec;
    let unknown = unresolved_affinities(&view.state, spec).into_iter().next()?;
    let is_partner = Affinity::of(&spec.labels).with.contains(&unknown);
    let flag = if is_partner { "--placement-with" } else { "--placement-never-with" };

    let cause = format!("its stack has no service {unknown}");
    let title = format!("The placement of {} names an unknown service", spec.name);
    Some(Problem::of_service(
        service,
        *now,
        title,
        &cause,
        "Correct the name in its label `swarm.placement.*`.",
        change_affinity(&view.state, service, flag),
    ))
}

fn describe_slow_move(moving: &VolumeMove, now: Timestamp) -> Option<Problem> {
    let notice =
        if moving.phase == MovePhase::Copying { LONG_COPY_NOTICE } else { LONG_PHASE_NOTICE };
    if now.since(moving.phase_since) < notice {
        return None;
    }

    let name = moving.volumes.first()?;
    let noun = if moving.restore.is_some() { "restore" } else { "move" };
    let title = format!("The {noun} of the volume {name} is slow");
    let cause = format!("it has been {} for more than {}", moving.phase, format_duration(notice));
    let command = format!("swarm volume move --cancel {}", quote(name));
    let advice = format!("Wait for it, or run `{command}`.");
    Some(Problem::warning(
        Reference::new(Kind::Volume, name, name),
        moving.phase_since.after(notice),
        title,
        &cause,
        &advice,
        Remedy::button(Repair::new(RepairAction::CancelMove, name), command),
    ))
}

fn describe_failed_move(view: &View, ended: &VolumeMove) -> Option<Problem> {
    let is_repeated = || {
        view.state.volumes().moves().any(|later| {
            later.attempt > ended.attempt && !later.volumes.is_disjoint(&ended.volumes)
        })
    };
    let name = ended.volumes.iter().find(|name| !is_settled_since(&view.state, ended, name))?;
    if ended.phase != MovePhase::Failed || is_repeated() {
        return None;
    }

    // The host has survived after all. Another restore would take its live data back in time.
    let is_recovery =
        ended.restore.as_ref().is_some_and(|restore| restore.kind == RestoreKind::Recovery);
    let source = view.state.node(ended.source);
    if is_recovery && source.is_some_and(|node| node.api.status.state == NodeState::Ready) {
        return None;
    }

    let mut status = move_status(&view.state, ended, 0);
    view.redact_error(&mut status.error);

    let (verdict, advice) = match &ended.restore {
        // The new name has no backup of its own.
        Some(restore) if restore.kind == RestoreKind::Beside => (
            "was not restored on",
            format!(
                "Repeat the restore with `--as {name}`, or let this warning expire. \
                 `--at` takes an earlier backup."
            ),
        ),
        Some(_) => (
            "was not restored on",
            "`swarm volume restore` tries again, and `--at` takes an earlier backup.".to_owned(),
        ),
        None => (
            "did not move to",
            format!("Its data is still on {}. `swarm volume move` tries again.", status.source),
        ),
    };
    let title = format!("The volume {name} {verdict} {}", status.target);
    Some(Problem::warning(
        Reference::new(Kind::Volume, name, name),
        ended.phase_since,
        title,
        &status.error,
        &advice,
        repeat_move(&view.state, ended, name),
    ))
}

/// Whether the operator has chosen other files for the volume after the move had ended, as
/// `volume adopt` does. Another attempt would replace them.
fn is_settled_since(state: &State, ended: &VolumeMove, name: &str) -> bool {
    let Some(volume) = state.volumes().named(name) else { return false };

    // An adoption pins the volume. A task that merely fails over to an empty one does not.
    if !volume.is_pinned {
        return false;
    }

    // While the source is current, a new copy on a third node is that of another replica.
    let is_source_current = volume.current_copies().any(|(node, _)| node == ended.source);
    volume.copies.iter().any(|(node, copy)| {
        let is_new = copy.state == CopyState::InUse && copy.recorded_at > ended.phase_since;
        is_new && (!is_source_current || [ended.source, ended.target].contains(node))
    })
}

fn repeat_move(state: &State, ended: &VolumeMove, name: &str) -> Remedy {
    let node = |id: NodeId| Reference::new(Kind::Node, id.as_str(), &state.hostname(id));

    match &ended.restore {
        Some(restore) if restore.kind == RestoreKind::Beside => {
            Remedy::command(format!("swarm volume restore --as {} VOLUME", quote(name)))
        }
        // The backup may be that of another member, under another name.
        Some(restore) if restore.members.is_some() => {
            Remedy::command(format!("swarm volume restore {}", quote(name)))
        }
        Some(restore) => Remedy::restore_volume(name, node(restore.origin)),
        None => Remedy::move_volume(name, node(ended.source), node(ended.target)),
    }
}
