//! Handles the task endpoints.

use crate::Context;
use http::StatusCode;
use std::{collections::BTreeSet, sync::Arc};
use swarm_access::View;
use swarm_admission::{
    ApiError,
    commit::require_cluster,
    request::ApiRequest,
    resolve,
    status::{ApiResult, json, json_list},
};
use swarm_engine_api::Filters;
use swarm_planner::waiting::prolong_restart;
use swarm_specs::is_up_to_date;
use swarm_state::{State, Task};
use swarm_types::{NodeId, ServiceId, TaskSpec, TaskState};

/// `_up-to-date` selects the tasks of a service's current spec, for progress bars.
const FILTERS: &[&str] =
    &["desired-state", "id", "label", "name", "node", "runtime", "service", "_up-to-date"];

pub(crate) fn list(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    let state = &view.state;
    require_cluster(state)?;
    let filters = Filters::parse(request.query.get("filters"), FILTERS)?;
    let filter = TaskFilter::resolve(view, &filters)?;

    let mut tasks: Vec<Arc<Task>> = filter
        .candidates(state)
        .filter(|task| view.shows_task(task) && filter.is_match(state, &filters, task))
        .cloned()
        .collect();
    tasks.sort_by_cached_key(|task| task.id);

    let view = view.clone();
    let is_for_progress = filter.up_to_date;
    let now = crate::now();
    json_list(tasks.into_iter().filter_map(move |task| {
        let task = if is_for_progress { prolong_restart(task, now) } else { task };
        to_api(&view, &task)
    }))
}

pub(crate) fn inspect(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    let task = resolve::task(view, &request.target)?;
    // A task's template is stored as long as the task is.
    json(StatusCode::OK, &to_api(view, task).ok_or(ApiError::PageNotFound)?)
}

/// Docker omits the runtime of container tasks.
pub(crate) fn to_api(view: &View, task: &Task) -> Option<swarm_types::Task> {
    let mut api_task = view.state.api_task(task)?;
    view.redact(&mut api_task.spec);
    view.redact_status(&mut api_task.status);

    api_task.explanation = swarm_health::explain_cause(view, task);
    if let Some(reason) = task.held_stop() {
        api_task.explanation = format!("The task keeps running, because {reason}.");
        // The docker CLI shows no other text of a task.
        if api_task.status.err.is_empty() {
            reason.clone_into(&mut api_task.status.err);
        }
    }

    if api_task.spec.network_attachment_spec.is_none() {
        api_task.spec.runtime.clear();
    }
    Some(api_task)
}

struct TaskFilter {
    services: Option<BTreeSet<ServiceId>>,
    nodes: Option<BTreeSet<NodeId>>,
    desired: Vec<TaskState>,
    up_to_date: bool,
}

impl TaskFilter {
    fn resolve(view: &View, filters: &Filters) -> ApiResult<Self> {
        let services = filters
            .get("service")
            .map(|inputs| inputs.iter().map(|i| resolve::service(view, i).map(|s| s.id)).collect());
        let nodes = filters
            .get("node")
            .map(|inputs| inputs.iter().map(|i| resolve::node(view, i).map(|n| n.id())).collect());

        Ok(Self {
            services: services.transpose()?,
            nodes: nodes.transpose()?,
            desired: filters.parse_values("desired-state")?,
            up_to_date: filters.get("_up-to-date").is_some(),
        })
    }

    /// Iterates over the narrowest index that the filters allow.
    fn candidates<'a>(&'a self, state: &'a State) -> Box<dyn Iterator<Item = &'a Arc<Task>> + 'a> {
        match (&self.services, &self.nodes) {
            (Some(services), _) => {
                Box::new(services.iter().flat_map(|id| state.tasks_of_service(*id)))
            }
            (None, Some(nodes)) => Box::new(nodes.iter().flat_map(|id| state.tasks_of_node(*id))),
            (None, None) => Box::new(state.tasks()),
        }
    }

    fn is_match(&self, state: &State, filters: &Filters, task: &Task) -> bool {
        let Some(spec) = state.spec(task.spec) else { return false };

        self.nodes.as_ref().is_none_or(|nodes| task.node_id.is_some_and(|id| nodes.contains(&id)))
            && (self.desired.is_empty() || self.desired.contains(&task.effective_desired_state()))
            && filters.matches_prefix("id", task.id.as_str())
            && (filters.get("name").is_none()
                || filters.matches_prefix("name", &task.full_name(spec)))
            && filters.matches_labels("label", &spec.service_labels)
            && matches_runtime(filters, &spec.template)
            && (!self.up_to_date || is_up_to_date(state, task))
    }
}

/// Clients expect a service and a container spec in each task, so attachments appear only on
/// request.
fn matches_runtime(filters: &Filters, template: &TaskSpec) -> bool {
    match template.network_attachment_spec {
        Some(_) => {
            filters.get("runtime").is_some_and(|runtimes| runtimes.contains(&template.runtime))
        }
        None => filters.matches_exactly("runtime", "container"),
    }
}
