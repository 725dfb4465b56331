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
use swarm_data::backups::SpecAuthor;
use swarm_specs::has_current_spec;
use swarm_state::{State, Task};
use swarm_types::{
    MountType, NodeId, TaskId,
    access::{GrantKind, PlainVolumes, Right, stack_of},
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

impl TaskProof {
    /// For an exec or a copy.
    pub fn for_client(view: &View, task: &Task) -> Result<Self, Denial> {
        view.principal.require(Right::Exec)?;
        Self::new(view, task, AccountLimit::OwnRights)
    }

    /// For a probe or a hook that the agent runs. `label` holds it in the service as it is now.
    pub fn for_service_label(state: &State, task: &Task, label: &str) -> Result<Self, Denial> {
        let service = task.service_id.and_then(|id| state.service(id));
        let stored = &service.ok_or(ProofRefusal::NoService(task.id))?.current;
        let labels = &stored.spec.labels;

        let own_value = state.spec(task.spec).and_then(|spec| spec.service_labels.get(label));
        // The run of a job counts as current whatever spec it has started with.
        let is_meant_for_task = own_value == labels.get(label)
            || (task.job_iteration.is_none() && has_current_spec(state, task));
        let may_be_of_deployer =
            stored.limited_author.is_some() || state.access().restriction(labels).is_some();

        let author = match SpecAuthor::of(state, stored) {
            // An admin has taken a deployer's labels over, or has ended the restriction. That makes
            // them the admin's for the new tasks only.
            SpecAuthor::Admin if may_be_of_deployer && !is_meant_for_task => {
                any_deployer(stack_of(labels).unwrap_or_default())
            }
            author => author,
        };
        Self::for_author(state, &author, task)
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
                add_plain_volumes(&mut plain_volumes, &view.state, member, node);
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

pub(super) fn any_deployer(stack: &str) -> SpecAuthor {
    SpecAuthor::Deployer { name: "(any deployer)".to_owned(), stack: stack.to_owned() }
}

fn add_plain_volumes(volumes: &mut PlainVolumes, state: &State, task: &Task, node: NodeId) {
    let Some(spec) = state.spec(task.spec) else { return };

    let stack = state.task_owner_labels(task).and_then(stack_of);
    if let Some(policy) = stack.and_then(|stack| state.access().policy(stack)) {
        if policy.grants.has(GrantKind::Field, Field::VOLUME_DRIVER.name) {
            return;
        }
        volumes.granted.extend(policy.grants.values(GrantKind::Volume).map(str::to_owned));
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
    let mounts = swarm_data::volumes::task_mounts(state, spec, task.slot, Some(node));

    for mount in mounts.filter(|mount| mount.kind == MountType::Volume && !mount.source.is_empty())
    {
        match expand_source(&mount.source, expand_field) {
            Some(name) if volumes.granted.contains(&name) => {}
            Some(name) => {
                volumes.names.insert(name);
            }
            None => {
                // `{{-` removes the spaces before it.
                let literal = mount.source.split("{{").next().unwrap_or_default();
                volumes.prefixes.insert(literal.trim_end().to_owned());
            }
        }
    }
}
