//! Starts a move, and stores the results of its copy passes.
//!
//! For example, `swarm volume move data n2` copies the files while `db.1` still runs on n1. The
//! task then stops, and a final pass copies the changes. Its result gives the slot the copy on n2,
//! and keeps that on n1 as outdated.

use super::restore_outcome::{cancel_restore, end_restore_pass};
use crate::scheduler::volumes::TargetCheck;
use std::{collections::BTreeSet, sync::Arc};
use swarm_data::{
    backups::follow_data,
    volumes::{
        commands::{VolumeError, idle_volume, select_copy, transfer_slots},
        departures::require_replaceable_copy,
        global_copies::require_no_global_task,
        mounts::slot_data,
        records::VolumeRecords,
        replaced_copies::{record_replacement, record_set_aside},
    },
};
use swarm_specs::predicates::{is_live, is_ready};
use swarm_state::{
    Change, CopyState, Node, Object, ReplacingData, State, Task, VolumeCopy, VolumeMove,
};
use swarm_types::{
    IdSource, NodeId, NodeState, TaskId, Timestamp, Version, VolumeMoveId, claims::is_bind_path,
    limits::printable, volumes::MovePhase,
};

/// Each move passes its data through the leader. A further one is refused.
const ACTIVE_MOVES_MAX: usize = 8;
/// The clients of the last moves may still read their results.
const ENDED_MOVES_MAX: usize = 32;

/// Whether the target of a move may already have a current copy, which the move replaces.
#[derive(Clone, Copy)]
enum TargetCopy {
    /// The scheduler chooses the target, and must replace no data.
    Forbidden,
    /// The operator names the target, to bring the data to a slot that has started there empty.
    OfLeftSlot,
}

/// Starts to move a volume, together with all volumes that its users have on that node. Without a
/// `target`, the scheduler chooses one.
pub fn start_move(
    state: &State,
    name: &str,
    from: &str,
    target: Option<&Node>,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<(VolumeMove, Vec<Change>), VolumeError> {
    if is_bind_path(name) {
        return Err(VolumeError::Bind(name.to_owned()));
    }

    let volume = idle_volume(state, name)?;

    // With one copy beside that of the target, the source needs no `--from`.
    let beside_target = Vec::from_iter(
        volume.current_copies().filter(|(id, _)| target.is_some_and(|target| target.id() != *id)),
    );
    let source = match &beside_target[..] {
        [(id, _)] if from.is_empty() => *id,
        _ => select_copy(state, volume, from, "from")?,
    };
    if state.node(source).is_none_or(|node| node.api.status.state != NodeState::Ready) {
        return Err(VolumeError::NotReady(volume.copies[&source].hostname.clone()));
    }

    let (volumes, successors) = moving_group(state, name, source, now)?;
    require_no_global_task(state, &volumes, source)?;

    let mut copies = volumes
        .iter()
        .filter_map(|name| Some((name, state.volumes().named(name)?.copies.get(&source)?)));
    if let Some((cause, advice)) =
        copies.find_map(|(name, copy)| copy.condition.explain(name, &copy.hostname))
    {
        return Err(VolumeError::Unusable { cause, advice });
    }

    let mut placement = TargetCheck::new(state);
    let candidates = placement.nodes_by_load();
    let tolerated = if target.is_some() { TargetCopy::OfLeftSlot } else { TargetCopy::Forbidden };
    let mut check = |node: &Node| -> Result<(), VolumeError> {
        check_target(state, &volumes, source, node, tolerated)?;
        require_no_replaced_bind(state, &successors, node.id())?;
        placement.check(&successors, node)
    };

    let target = match target {
        Some(target) if target.id() == source => {
            return Err(VolumeError::AlreadyOnNode {
                volume: name.to_owned(),
                node: state.hostname(source),
            });
        }
        Some(target) => {
            check(target)?;
            target
        }
        None => choose_target(name, source, candidates, check)?,
    };

    let volume_move = new_move(state, volumes, source, target.id(), now, ids);
    let changes = store_new_move(state, VolumeRecords::new(state), &volume_move)?;
    Ok((volume_move, changes))
}

/// Returns the first candidate that fits, or else why the first ready one does not.
fn choose_target<'a>(
    name: &str,
    source: NodeId,
    candidates: Vec<&'a Node>,
    mut check: impl FnMut(&Node) -> Result<(), VolumeError>,
) -> Result<&'a Node, VolumeError> {
    let mut first_refusal = None;
    for node in candidates {
        let Err(refusal) = check(node) else { return Ok(node) };
        if node.id() != source && is_ready(node) {
            first_refusal = first_refusal.or(Some(refusal));
        }
    }

    let volume = name.to_owned();
    Err(match first_refusal {
        Some(refusal) => VolumeError::UnfitTargets { volume, refusal: refusal.to_string() },
        None => VolumeError::NoTarget(volume),
    })
}

pub(super) fn new_move(
    state: &State,
    volumes: BTreeSet<String>,
    source: NodeId,
    target: NodeId,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> VolumeMove {
    // The clock keeps the attempts in order after the restore of an older state.
    let millis = |at: Timestamp| {
        u64::try_from(at.since(Timestamp::default()).as_millis()).unwrap_or_default()
    };
    let known = volumes
        .iter()
        .filter_map(|name| state.volumes().named(name))
        .flat_map(|volume| volume.copies.values());
    let by_clock = known.map(|copy| millis(copy.recorded_at) + 1).fold(millis(now), u64::max);
    let attempt =
        state.volumes().moves().map(|earlier| earlier.attempt + 1).fold(by_clock, u64::max);

    VolumeMove {
        id: VolumeMoveId::from_random(ids.random()),
        version: Version::default(),
        attempt,
        volumes,
        source,
        target,
        phase: MovePhase::Copying,
        phase_since: now,
        error: String::new(),
        started_at: now,
        restore: None,
    }
}

pub(super) fn store_new_move(
    state: &State,
    mut records: VolumeRecords<'_>,
    volume_move: &VolumeMove,
) -> Result<Vec<Change>, VolumeError> {
    if state.volumes().active_moves().count() >= ACTIVE_MOVES_MAX {
        return Err(VolumeError::TooManyMoves(ACTIVE_MOVES_MAX));
    }

    records.put_move(volume_move.clone());
    let mut changes = records.changes();

    let mut ended: Vec<_> =
        state.volumes().moves().filter(|earlier| earlier.phase.is_terminal()).collect();
    ended.sort_by_key(|earlier| std::cmp::Reverse(earlier.version));
    for earlier in ended.into_iter().skip(ENDED_MOVES_MAX) {
        changes.push(Change::delete(&Object::VolumeMove(Arc::clone(earlier))));
    }

    Ok(changes)
}

/// Returns the volumes that must move together, and a model of each task that the target must run.
fn moving_group(
    state: &State,
    name: &str,
    source: NodeId,
    now: Timestamp,
) -> Result<(BTreeSet<String>, Vec<Task>), VolumeError> {
    let is_on_source = |name: &String| {
        !is_bind_path(name)
            && state
                .volumes()
                .named(name)
                .is_some_and(|volume| volume.homes().any(|(id, _)| id == source))
    };
    if !is_on_source(&name.to_owned()) {
        return Err(VolumeError::NetworkStorage(name.to_owned()));
    }

    let mut volumes = BTreeSet::new();
    let mut slots = BTreeSet::new();
    let mut unvisited = vec![name.to_owned()];
    while let Some(name) = unvisited.pop() {
        if !is_on_source(&name) || !volumes.insert(name.clone()) {
            continue;
        }

        // A slot that has left this copy may have left its other volumes too.
        let copy = &idle_volume(state, &name)?.copies[&source];
        if let Some(left) = &copy.left_by
            && let Some(service) = state.service_named(&left.service)
        {
            unvisited.extend(slot_data(state, service.current.template, left.slot.unwrap_or(1)));
        }

        for (service, numbers) in &copy.slots {
            let Some(service) = state.service_named(service) else { continue };
            let spec = service.stable().unwrap_or(&service.current).template;
            let live: BTreeSet<u64> = state
                .tasks_of_service(service.id)
                .filter(|task| is_live(task))
                .map(|task| task.slot)
                .collect();

            // A record lists no slots for a job, so slot 1 stands for its tasks.
            let is_job = service.job.is_some();
            for slot in numbers.iter().copied().chain(is_job.then_some(1)) {
                let mounted = slot_data(state, spec, slot);
                if !mounted.contains(&name) {
                    continue;
                }

                unvisited.extend(mounted);
                if is_job || live.contains(&slot) {
                    slots.insert((service.id, slot, spec));
                }
            }
        }
    }

    let model = |(service, slot, spec)| {
        Task::new(TaskId::from_random([0; 16]), spec, now).with(|task| {
            task.service_id = Some(service);
            task.slot = slot;
        })
    };
    Ok((volumes, slots.into_iter().map(model).collect()))
}

fn check_target(
    state: &State,
    volumes: &BTreeSet<String>,
    source: NodeId,
    target: &Node,
    tolerated: TargetCopy,
) -> Result<(), VolumeError> {
    let node = target.api.description.hostname.clone();
    for volume in volumes.iter().filter_map(|name| state.volumes().named(name)) {
        // The move would overwrite it.
        if volume.copies.get(&target.id()).is_some_and(VolumeCopy::is_newer) {
            return Err(VolumeError::NewerCopy { volume: volume.name.clone(), node });
        }

        if !volume.current_copies().any(|(id, _)| id == target.id()) {
            continue;
        }

        match tolerated {
            TargetCopy::OfLeftSlot => require_replaceable_copy(volume, source, target)?,
            TargetCopy::Forbidden => {
                return Err(VolumeError::Occupied { volume: volume.name.clone(), node });
            }
        }
    }

    if is_ready(target) {
        require_no_global_task(state, volumes, target.id())
    } else {
        Err(VolumeError::Unavailable(node))
    }
}

/// The records do not bind the successors of a move, so the move must keep them off a kept copy.
///
/// For example, the operator has copied `/srv/db` from n1 to n2, and adopted it there. A move of
/// the task's volume back to n1 would let it write the old folder, while the backups read that of
/// n2.
pub(crate) fn require_no_replaced_bind<'t>(
    state: &State,
    tasks: impl IntoIterator<Item = &'t Task>,
    target: NodeId,
) -> Result<(), VolumeError> {
    let names = tasks.into_iter().flat_map(|task| slot_data(state, task.spec, task.slot));

    for path in names.filter(|name| is_bind_path(name)) {
        let on_target = state.volumes().named(&path).and_then(|bind| bind.state_on(target));
        if on_target == Some(CopyState::Kept) {
            return Err(VolumeError::ReplacedBind { path, node: state.hostname(target) });
        }
    }

    Ok(())
}

/// Returns the move of the volume, and the change after which the planner resumes its tasks on the
/// source.
pub fn cancel_move<'a>(
    state: &'a State,
    name: &str,
    now: Timestamp,
) -> Result<(&'a VolumeMove, Vec<Change>), VolumeError> {
    let volume_move =
        state.volumes().named(name).and_then(|volume| state.volumes().volume_move(volume.move_id?));
    let volume_move = volume_move.ok_or_else(|| VolumeError::NotMoving(name.to_owned()))?;

    if volume_move.restore.is_some() {
        return Ok((volume_move, cancel_restore(state, volume_move, now)));
    }

    let result = Err("the operator cancelled the move".to_owned());
    Ok((volume_move, end_copy_pass(state, volume_move, result, now)))
}

/// Stores the result of a copy pass. After the last pass this is the switch. The changes conflict
/// if the move has changed since it was read.
#[must_use]
pub fn end_copy_pass(
    state: &State,
    volume_move: &VolumeMove,
    result: Result<(), String>,
    now: Timestamp,
) -> Vec<Change> {
    if volume_move.restore.is_some() {
        let result = result.map_err(|error| printable(&error));
        return end_restore_pass(state, volume_move, result, now);
    }

    let mut records = VolumeRecords::new(state);
    let mut changes = Vec::new();
    let mut next = VolumeMove { phase_since: now, ..volume_move.clone() };
    let target = result.and_then(|()| {
        state
            .node(next.target)
            .ok_or_else(|| format!("node {} was removed", state.hostname(next.target)))
    });

    next.phase = match (target, volume_move.phase) {
        // The first pass is complete, and the tasks still run on the source.
        (Ok(_), MovePhase::Copying) => MovePhase::Preparing,
        // The tasks have stopped, and the target has all their changes.
        (Ok(target), MovePhase::Finishing) => {
            for name in &next.volumes {
                switch_copy(&mut records, state, &next, name, target, now);
                changes.extend(follow_data(state, name, next.source, next.target));
            }
            MovePhase::Completed
        }
        // A pass has failed, or the operator cancels. The tasks resume on the source.
        (Err(error), phase) if phase < MovePhase::Cancelling => {
            next.error = printable(&error);
            MovePhase::Cancelling
        }
        // The move no longer waits for this result.
        _ => return Vec::new(),
    };

    records.put_move(next);
    changes.extend(records.changes());
    changes
}

fn switch_copy(
    records: &mut VolumeRecords<'_>,
    state: &State,
    moving: &VolumeMove,
    name: &str,
    target: &Node,
    now: Timestamp,
) {
    let successor = Some(target.id());
    let volume = records.edit(name);

    // A task has started on the target without its data, and may have written there.
    if volume.current_copies().any(|(node, _)| node == target.id()) {
        record_replacement(state, volume, target.id(), ReplacingData::OtherFiles, successor, now);
        record_set_aside(records, name, target, moving.attempt, now);
    }

    // The files in `data.replaced.7` are a newer copy on any node, until the operator settles them.
    let volume = records.edit(name);
    let unsettled = match volume.copies.get(&moving.source) {
        Some(source) if source.is_newer() => source.replacement,
        _ => None,
    };

    record_replacement(state, volume, moving.source, ReplacingData::Move, successor, now);
    transfer_slots(volume, &[moving.source], target, now);
    volume.copies.entry(target.id()).and_modify(|copy| copy.replacement = unsettled);
}
