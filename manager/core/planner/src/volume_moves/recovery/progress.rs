//! Tells which data of a restored cluster is not back, and whether it returns without the operator.
//!
//! For example, `swarm restore` runs on one new host. `shop_data` fits there, and the command waits
//! for it. `bank_data` needs a node with a label, so the command only names it.
//!
//! It asks for the leader's next step, because the stored obstacle may be a pass behind.

use super::{MissingCopy, RecoveryObstacle, RecoveryStep};
use crate::volume_moves::restore_group::{RestoreGroup, UsingSlot};
use swarm_data::volumes::{missing_data::format_restore_command, records::VolumeRecords};
use swarm_specs::predicates::{is_node_gone, is_ready};
use swarm_state::State;
use swarm_types::{
    IdSource, NodeState, Timestamp,
    backups::recovery::{MissingData, MissingDataState},
};

/// A rehearsal omits the data of the stacks that it does not start.
#[must_use]
pub fn list_missing_data(
    state: &State,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Vec<MissingData> {
    let records = VolumeRecords::new(state);
    // Until its agent has connected, no data fits the restoring host.
    let is_host_connecting =
        state.managers().any(|node| node.api.status.state == NodeState::Unknown);

    let mut listed = Vec::new();
    for volume in state.volumes().iter() {
        let name = &volume.name;

        for (node, copy) in volume.homes() {
            let Some(recovery) = &copy.recovery else { continue };
            let group = RestoreGroup { state, origin: node, home: node };
            if state.is_rehearsal() && group.users(name).is_empty() {
                continue;
            }

            let missing = MissingCopy { group, name, copy, recovery };
            let is_settled = volume.move_id.is_none() && !is_host_connecting;
            let obstacle = match missing.plan_step(&records, now, ids) {
                RecoveryStep::Wait(obstacle) if is_settled => obstacle,
                // The next pass or the running restore changes the record.
                _ => RecoveryObstacle::Queued,
            };

            let verdict = classify_obstacle(&missing, &records, &obstacle);
            let message = match verdict {
                MissingDataState::Unused => describe_unused(&missing),
                _ => format!("volume {name} {obstacle}"),
            };
            listed.push(MissingData { name: name.clone(), state: verdict, message });
        }
    }

    listed.sort_by(|first, second| first.name.cmp(&second.name));
    listed
}

fn describe_unused(&MissingCopy { group, name, copy, .. }: &MissingCopy<'_>) -> String {
    let fact =
        format!("volume {name} of node {} is left out, because no task uses it", copy.hostname);

    match format_restore_command(group.state, name, group.home) {
        Some(command) => format!("{fact}: `{command}` brings its last backup back"),
        None => fact,
    }
}

fn classify_obstacle(
    missing: &MissingCopy<'_>,
    records: &VolumeRecords<'_>,
    obstacle: &RecoveryObstacle<'_>,
) -> MissingDataState {
    let state = missing.group.state;

    // The users of a group leave out the volume of a plugin, which no restore writes.
    let users = missing.group.users(missing.name);
    let has_task =
        users.iter().any(UsingSlot::is_within_replicas) || records.is_plugin_volume(missing.name);

    match obstacle {
        RecoveryObstacle::Queued | RecoveryObstacle::Failed { is_retry_queued: true, .. } => {
            MissingDataState::Restoring
        }
        RecoveryObstacle::NoTarget(_) => MissingDataState::AwaitsNewNode,
        RecoveryObstacle::NodeMayReturn { id, .. } if !is_node_gone(state, *id) => {
            if !state.nodes().any(|node| is_ready(node)) {
                // The operator has paused the restoring host, to join the others first.
                MissingDataState::AwaitsNewNode
            } else if has_task {
                MissingDataState::AwaitsFormerNode
            } else {
                MissingDataState::Unused
            }
        }
        RecoveryObstacle::NoBackup { .. }
        | RecoveryObstacle::AwaitsOperator { .. }
        | RecoveryObstacle::External { .. } => {
            // The task of excluded data starts empty once the former node is removed.
            let is_excluded =
                missing.recovery.is_manual && missing.is_dispensable(records, &users, true);

            if !has_task {
                MissingDataState::Unused
            } else if is_excluded {
                MissingDataState::Dispensable
            } else {
                MissingDataState::Blocked
            }
        }
        RecoveryObstacle::NodeMayReturn { .. }
        | RecoveryObstacle::NewerReplica { .. }
        | RecoveryObstacle::Failed { .. } => MissingDataState::Blocked,
    }
}
