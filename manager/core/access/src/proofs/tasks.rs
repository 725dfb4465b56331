//! Proves that a process in a task gains nothing beyond the grants of its stack.
//!
//! Example: an admin's task in the stack `shop` binds the Docker socket. A deployer of `shop` sees
//! that task, but may enter neither it nor its sidecars.

use super::refusal::ProofRefusal;
use crate::{
    Denial, Principal, View,
    admission::{AccountLimit, check_task_entry, namespace_group},
    grants::Field,
};
use std::collections::BTreeSet;
use swarm_planner::backups::SpecAuthor;
use swarm_state::{State, Task};
use swarm_types::{
    MountType, NodeId, TaskId,
    access::{GrantKind, Right, stack_of},
    volumes::{expand_source, resolve_name},
};

/// Allows to enter one task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskProof {
    task: TaskId,
    node: NodeId,
    container: Option<String>,
    plain_volumes: PlainVolumes,
}

/// The volumes that must have neither a driver nor options on the node.
///
/// The spec shows neither. But the engine ignores a spec for an existing volume, and an admin may
/// have created that with `o: bind`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PlainVolumes {
    names: BTreeSet<String>,
    /// Only the node expands a name such as `shop_{{index .Service.Labels "env"}}`, so each volume
    /// that starts with `shop_` counts.
    prefixes: BTreeSet<String>,
    granted: BTreeSet<String>,
}

impl TaskProof {
    /// For an exec or a copy.
    pub fn for_client(view: &View, task: &Task) -> Result<Self, Denial> {
        view.principal.require(Right::Exec)?;
        Self::new(view, task, AccountLimit::OwnRights)
    }

    /// For a label of a spec, which acts in a task that may have another spec.
    pub(crate) fn for_author(
        state: &State,
        author: &SpecAuthor,
        task: &Task,
    ) -> Result<Self, Denial> {
        let principal = match author {
            SpecAuthor::Admin => Principal::local(),
            SpecAuthor::Deployer { name, stack } => Principal::deployer(name, stack),
        };
        Self::new(&View { state: state.clone(), principal }, task, AccountLimit::Grants)
    }

    fn new(view: &View, task: &Task, accounts: AccountLimit) -> Result<Self, Denial> {
        check_task_entry(view, task, accounts)?;
        let node = task.node_id.ok_or(ProofRefusal::Unassigned(task.id))?;

        let mut plain_volumes = PlainVolumes::default();
        if !view.principal.is_cluster_admin() {
            for member in namespace_group(&view.state, task) {
                plain_volumes.add_task(&view.state, member, node);
            }
        }

        let container =
            task.status.container_status.as_ref().map(|status| status.container_id.clone());
        Ok(Self { task: task.id, node, container, plain_volumes })
    }

    #[must_use]
    pub fn task(&self) -> TaskId {
        self.task
    }

    #[must_use]
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Returns the id of the container that the node has reported for the task.
    #[must_use]
    pub fn container(&self) -> Option<&str> {
        self.container.as_deref()
    }

    #[must_use]
    pub fn plain_volumes(&self) -> &PlainVolumes {
        &self.plain_volumes
    }
}

impl PlainVolumes {
    /// Returns texts of which each of these volumes starts with one. The list is empty if the node
    /// has nothing to confirm.
    #[must_use]
    pub fn name_starts(&self) -> Vec<&str> {
        self.names.iter().chain(&self.prefixes).map(String::as_str).collect()
    }

    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        let is_mounted = self.names.contains(name)
            || self.prefixes.iter().any(|prefix| name.starts_with(prefix));
        is_mounted && !self.granted.contains(name)
    }

    fn add_task(&mut self, state: &State, task: &Task, node: NodeId) {
        let Some(spec) = state.spec(task.spec) else { return };

        let stack = state.task_owner_labels(task).and_then(stack_of);
        if let Some(policy) = stack.and_then(|stack| state.access().policy(stack)) {
            if policy.grants.has(GrantKind::Field, Field::VOLUME_DRIVER.name) {
                return;
            }
            self.granted.extend(policy.grants.values(GrantKind::Volume).map(str::to_owned));
        }

        let expand_field = |field: &str| match field {
            ".Node.ID" => Some(node.to_string()),
            ".Node.Hostname" => Some(state.hostname(node)),
            ".Task.ID" => Some(task.id.to_string()),
            // A global task has the id of its node as its slot.
            ".Task.Slot" if task.slot == 0 => Some(node.to_string()),
            _ => resolve_name(
                &format!("{{{{{field}}}}}"),
                spec.service_id,
                &spec.service_name,
                task.slot,
            ),
        };
        let mounts = swarm_planner::volumes::task_mounts(state, spec, task.slot, Some(node));

        for mount in
            mounts.filter(|mount| mount.kind == MountType::Volume && !mount.source.is_empty())
        {
            match expand_source(&mount.source, expand_field) {
                Some(name) if self.granted.contains(&name) => {}
                Some(name) => {
                    self.names.insert(name);
                }
                None => {
                    // `{{-` removes the spaces before it.
                    let literal = mount.source.split("{{").next().unwrap_or_default();
                    self.prefixes.insert(literal.trim_end().to_owned());
                }
            }
        }
    }
}
