//! Adds the requirements of its sidecars to those of a task.

use super::filters::PlacementRequest;
use crate::{
    accounting::loads::{Loads, NodeLoad},
    sidecars::sidecars_of,
};
use std::sync::Arc;
use swarm_specs::template::{Template, Templates};
use swarm_state::{Node, State, Task};
use swarm_types::{ServiceId, causes::Filter};

#[derive(Debug, Clone)]
pub(crate) struct SidecarTemplates<'a> {
    state: &'a State,
    templates: Vec<(ServiceId, Arc<Template>)>,
}

impl<'a> SidecarTemplates<'a> {
    pub(super) fn of(state: &'a State, primary: ServiceId) -> Self {
        let specs = sidecars_of(state, primary)
            .filter_map(|sidecar| Some((sidecar.id, state.spec(sidecar.current.template)?)));
        Self {
            state,
            templates: specs
                .map(|(id, spec)| (id, Arc::new(Template::new(state, Arc::clone(spec)))))
                .collect(),
        }
    }

    pub(super) fn templates(&self) -> impl Iterator<Item = &Template> {
        self.templates.iter().map(|(_, template)| &**template)
    }

    fn requests(&self) -> impl Iterator<Item = PlacementRequest<'_>> {
        self.templates
            .iter()
            .map(|(service, template)| PlacementRequest::of(self.state, *service, template))
    }

    /// Checks that the node suits each sidecar, and holds all of them in addition to the load
    /// `with_primary`.
    pub(super) fn check(
        &self,
        node: &Node,
        loads: &Loads,
        with_primary: impl FnOnce() -> NodeLoad,
    ) -> Result<(), Filter> {
        if self.templates.is_empty() {
            return Ok(());
        }

        let mut load = with_primary();
        for request in self.requests() {
            request.check(node.id(), loads)?;
            let claimed = request.claim(&load, node).ok_or(Filter::Resource)?;
            load = load.with_reservation(request.template, &claimed);
        }

        Ok(())
    }

    /// Adds the sidecars of an assigned task to the loads of a prediction.
    pub(crate) fn add_loads(&self, primary: &Task, loads: &mut Loads, templates: &Templates) {
        for request in self.requests() {
            let generic_resources = primary
                .node_id
                .and_then(|node| request.check(node, loads).ok())
                .unwrap_or_default()
                .into();
            let mut task = primary.clone();
            task.service_id = Some(request.service);
            task.spec = request.template.spec.id;
            task.generic_resources = generic_resources;
            loads.replace(None, Some(&task), templates);
        }
    }
}
