//! Finds the container that a client names.

use crate::{port::request::PortRequest, serve};
use swarm_access::View;
use swarm_admission::{ApiError, status::ApiResult};
use swarm_nodes::streams::locate::{container_id, find_task};
use swarm_state::Task;
use swarm_types::{
    ContainerSpec, NodeId, SharedSpec,
    access::{AuditRecord, stack_of},
};

/// The length of the engine's ids of containers and execs.
pub(super) const ENGINE_ID_CHARS: usize = 64;

/// The container of a task that the client sees.
pub(super) struct TaskContainer<'a> {
    pub(super) task: &'a Task,
    pub(super) shared: &'a SharedSpec,
    pub(super) spec: &'a ContainerSpec,
    pub(super) node: NodeId,
    /// The node has reported it. It is safe in a path.
    pub(super) id: &'a str,
}

impl<'a> TaskContainer<'a> {
    pub(super) fn find(view: &'a View, name: &str) -> ApiResult<Self> {
        let task = find_task(&view.state, name, |task| view.shows_task(task))?;
        task.and_then(|task| Self::of(view, task))
            .ok_or_else(|| ApiError::NoSuch { kind: "container", input: name.to_owned() })
    }

    pub(super) fn of(view: &'a View, task: &'a Task) -> Option<Self> {
        let id = container_id(task)?;
        if !is_engine_id(id) || !view.shows_task(task) {
            return None;
        }

        let shared = view.state.spec(task.spec)?;
        Some(Self {
            task,
            shared,
            spec: shared.template.container_spec.as_ref()?,
            node: task.node_id?,
            id,
        })
    }

    pub(super) fn name(&self) -> String {
        self.task.full_name(self.shared)
    }

    pub(super) fn path(&self, operation: &str) -> String {
        format!("/containers/{}/{operation}", self.id)
    }

    /// The access must not proceed after an error.
    pub(super) fn record_access<'c>(
        &self,
        call: &'c PortRequest,
        detail: String,
    ) -> impl Future<Output = ApiResult<()>> + use<'c> {
        let labels = call.view.state.task_owner_labels(self.task);
        let stack = labels.and_then(stack_of).unwrap_or_default().to_owned();
        let record = AuditRecord { object: self.name(), stack, detail, ..call.new_record() };
        serve::record(&call.context, record)
    }
}

pub(super) fn is_engine_id(text: &str) -> bool {
    text.len() == ENGINE_ID_CHARS && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
