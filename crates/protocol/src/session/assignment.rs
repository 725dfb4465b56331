//! Applies assignments to the agent's view of its tasks and networks.

use crate::{AssignedTask, Assignment, ChangedNetworks, Generation, NetworkView, SharedSpec};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};
use swarm_types::{NetworkId, SpecId, TaskId, claims::ClaimedCopy};

/// After any of these errors the agent opens a new session, which starts with a complete
/// assignment.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AssignmentError {
    #[error("assignment applies on generation {from:?}, this node holds {held:?}")]
    Gap { from: Generation, held: Generation },
    #[error("complete assignment of generation {offered:?} is older than {held:?}")]
    Old { offered: Generation, held: Generation },
    #[error("task {task} names the unknown template {spec}")]
    UnknownSpec { task: TaskId, spec: SpecId },
    #[error("an endpoint or a service refers to the unknown network {network}")]
    UnknownNetwork { network: NetworkId },
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AssignmentChanges {
    /// New and modified tasks.
    pub changed: Vec<TaskId>,
    pub removed: Vec<TaskId>,
    pub networks: ChangedNetworks,
}

impl AssignmentChanges {
    #[must_use]
    pub fn changes_tasks(&self) -> bool {
        !self.changed.is_empty() || !self.removed.is_empty()
    }
}

/// The tasks and networks that are assigned to a node. The agent persists the view, and needs
/// nothing else to run without managers.
///
/// Invariants: `specs` contains the template of every task, and `generation` never decreases.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct AgentView {
    pub generation: Generation,
    pub specs: BTreeMap<SpecId, Arc<SharedSpec>>,
    /// Keeps its allocation while no task changes, so that `Arc::ptr_eq` detects changes.
    pub tasks: Arc<BTreeMap<TaskId, AssignedTask>>,
    #[serde(default)]
    pub networks: NetworkView,
    /// Keeps its allocation until an assignment replaces it.
    #[serde(default)]
    pub claims: Arc<[ClaimedCopy]>,
}

impl AgentView {
    /// Applies an assignment. An error leaves the view unchanged.
    pub fn apply(&mut self, assign: Assignment) -> Result<AssignmentChanges, AssignmentError> {
        match assign.from {
            Some(from) if from != self.generation => {
                return Err(AssignmentError::Gap { from, held: self.generation });
            }
            None if assign.generation < self.generation => {
                return Err(AssignmentError::Old {
                    offered: assign.generation,
                    held: self.generation,
                });
            }
            _ => {}
        }

        let complete = assign.from.is_none();
        let sent: BTreeMap<SpecId, Arc<SharedSpec>> =
            assign.specs.into_iter().map(|s| (s.id, Arc::new(s))).collect();
        for task in &assign.tasks {
            // A complete assignment replaces the stored templates, so it must bring its own.
            if !sent.contains_key(&task.spec) && (complete || !self.specs.contains_key(&task.spec))
            {
                return Err(AssignmentError::UnknownSpec { task: task.id, spec: task.spec });
            }
        }
        if let Some(network) = self.networks.unknown_network(&assign.networks, complete) {
            return Err(AssignmentError::UnknownNetwork { network });
        }

        // All checks have passed, and the view changes only from here on.
        let mut changes = AssignmentChanges {
            networks: self.networks.apply(assign.networks, complete),
            ..AssignmentChanges::default()
        };
        if complete {
            let kept: std::collections::BTreeSet<TaskId> =
                assign.tasks.iter().map(|t| t.id).collect();
            changes.removed = self.tasks.keys().filter(|id| !kept.contains(id)).copied().collect();
            self.specs = sent;
        } else {
            changes.removed =
                assign.removed.iter().filter(|id| self.tasks.contains_key(id)).copied().collect();
            self.specs.extend(sent);
        }

        for id in &changes.removed {
            Arc::make_mut(&mut self.tasks).remove(id);
        }
        for task in assign.tasks {
            if self.tasks.get(&task.id) != Some(&task) {
                changes.changed.push(task.id);
                Arc::make_mut(&mut self.tasks).insert(task.id, task);
            }
        }

        // A template stays while a task refers to it.
        for spec in &assign.specs_removed {
            if !self.tasks.values().any(|t| t.spec == *spec) {
                self.specs.remove(spec);
            }
        }

        if complete || assign.claims.is_some() {
            self.claims = assign.claims.unwrap_or_default();
        }
        self.generation = assign.generation;
        Ok(changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NetworkDelta;
    use crate::PayloadDelta;
    use swarm_types::{TaskSpec, TaskState};

    fn spec(n: u8) -> SharedSpec {
        SharedSpec {
            id: SpecId::from_random([n; 16]),
            service_id: None,
            service_name: "web".into(),
            payload_versions: Default::default(),
            service_labels: BTreeMap::new(),
            template: TaskSpec::default(),
            endpoint: None,
        }
    }

    fn task(n: u8, desired_state: TaskState) -> AssignedTask {
        AssignedTask {
            id: TaskId::from_random([n; 16]),
            spec: SpecId::from_random([1; 16]),
            slot: 1,
            primary: None,
            desired_state,
            recorded_state: TaskState::Assigned,
            attachments: vec![],
            generic_resources: vec![],
            has_host_access: false,
            restriction: None,
            existing_volumes: [].into(),
            awaits_volumes: false,
            slot_volumes: None,
            image_volumes: None,
            first_start_timeout: None,
            exclusive_data: [].into(),
            start_priority: Default::default(),
            is_job: false,
            awaits_healthy_primary: false,
            keeps_unhealthy: false,
            port_rule: None,
            recorded_check: None,
            restart: None,
            probe: None,
            pre_stop: None,
        }
    }

    fn assign(
        from: Option<u64>,
        to: u64,
        tasks: Vec<AssignedTask>,
        removed: Vec<TaskId>,
    ) -> Assignment {
        let specs = if from.is_none() { vec![spec(1)] } else { vec![] };
        Assignment {
            from: from.map(Generation::of),
            generation: Generation::of(to),
            specs,
            tasks,
            removed,
            specs_removed: vec![],
            claims: None,
            networks: NetworkDelta::default(),
            payloads: PayloadDelta::default(),
        }
    }

    #[test]
    fn gaps_and_older_generations_are_rejected() {
        let mut view = AgentView::default();
        let got = view.apply(assign(
            None,
            5,
            vec![task(1, TaskState::Running), task(2, TaskState::Running)],
            vec![],
        ));
        assert_eq!(got.map(|a| a.changed.len()), Ok(2));
        let got = view.apply(assign(
            Some(5),
            7,
            vec![task(1, TaskState::Shutdown)],
            vec![task(2, TaskState::Running).id],
        ));
        assert_eq!(got.map(|a| (a.changed.len(), a.removed.len())), Ok((1, 1)));
        assert!(matches!(
            view.apply(assign(Some(5), 8, vec![], vec![])),
            Err(AssignmentError::Gap { .. })
        ));
        assert!(matches!(
            view.apply(assign(None, 6, vec![], vec![])),
            Err(AssignmentError::Old { .. })
        ));
        assert_eq!(view.generation, Generation::of(7));
        let got = view.apply(assign(None, 7, vec![], vec![]));
        assert_eq!(got.map(|a| a.removed.len()), Ok(1));
    }

    #[test]
    fn a_task_without_its_template_changes_nothing() {
        let mut view = AgentView::default();
        let bad = Assignment {
            specs: vec![],
            ..assign(None, 5, vec![task(1, TaskState::Running)], vec![])
        };
        assert!(matches!(view.apply(bad), Err(AssignmentError::UnknownSpec { .. })));
        assert_eq!(view, AgentView::default());
    }
}
