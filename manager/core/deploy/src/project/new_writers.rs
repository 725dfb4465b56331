//! Lets a rollback or an update of a project ask the nodes for other writers, as a deployment does.
//!
//! Example: revision 2 has replaced the volume `shop_db`, and the operator has started Compose on
//! it again. A rollback to revision 1 would start a second database on those files. So would
//! `service scale shop_db=1` after a pause at 0.

use super::{
    inventory::{Inventory, Surveys},
    taken_volumes::is_of_project,
    writers::{explain_other_writer, list_new_sources},
};
use std::collections::BTreeSet;
use swarm_access::View;
use swarm_state::State;
use swarm_types::{
    ServiceSpec,
    access::stack_of,
    deploy::{ComposeProject, StackServiceSpec, StackSpec, SurveyRequest},
};

/// The services of a project that would write data which their stack does not write now.
pub struct NewWriters {
    /// A spec does not keep the name of its project, so this has the name of the stack. The
    /// containers of a project with another name count as standalone ones.
    project: ComposeProject,
    changed: StackSpec,
    sources: BTreeSet<String>,
}

impl NewWriters {
    /// Returns `None` if the change to `specs` needs no node. They belong to one stack.
    pub fn find<'a>(view: &View, specs: impl IntoIterator<Item = &'a ServiceSpec>) -> Option<Self> {
        let state = &view.state;
        let mut specs = Vec::from_iter(specs);
        specs.retain(|spec| concerns_project(state, spec));

        // A sidecar starts with its primary, although its own spec does not change.
        let names = BTreeSet::from_iter(specs.iter().map(|spec| &spec.name));
        let sidecars = specs.iter().flat_map(|spec| state.sidecars_of(spec));
        let unchanged_sidecars = sidecars
            .map(|sidecar| &*sidecar.current.spec)
            .filter(|sidecar| !names.contains(&sidecar.name));

        let services = specs
            .iter()
            .copied()
            .chain(unchanged_sidecars)
            .map(|spec| StackServiceSpec { spec: spec.clone(), depends_on: Vec::new() });
        let changed = StackSpec { services: services.collect(), ..StackSpec::default() };

        let stack = stack_of(&changed.services.first()?.spec.labels)?;
        let project = ComposeProject { name: stack.to_owned(), ..ComposeProject::default() };

        // Admission refuses a client that may not deploy the stack.
        let inventory =
            Inventory::new(view, stack, &project, &changed).ok()?.with_deployed_sources();
        let new_sources = list_new_sources(&inventory, &changed)
            .into_iter()
            .filter(|source| inventory.may_read(source));
        let sources = BTreeSet::from_iter(new_sources.map(str::to_owned));

        (!sources.is_empty()).then_some(Self { project, changed, sources })
    }

    #[must_use]
    pub fn to_request(&self, view: &View) -> SurveyRequest {
        SurveyRequest {
            project: self.project.name.clone(),
            sources: self.sources.clone(),
            follows_links: view.principal.is_cluster_admin(),
            ..SurveyRequest::default()
        }
    }

    /// `surveys` respond to [`Self::to_request`]. A silent node is no obstacle, because the change
    /// may be urgent.
    #[must_use]
    pub fn explain_other_writer(&self, view: &View, surveys: &Surveys) -> Option<String> {
        let inventory = Inventory::new(view, &self.project.name, &self.project, &self.changed);
        let inventory = inventory.ok()?.with_deployed_sources().with_surveys(surveys);
        explain_other_writer(&inventory, &self.changed)
    }
}

/// Whether the service has `--compose` before or after its change to `spec`.
#[must_use]
pub fn concerns_project(state: &State, spec: &ServiceSpec) -> bool {
    let stored = state.service_named(&spec.name);
    is_of_project(spec) || stored.is_some_and(|stored| is_of_project(&stored.current.spec))
}
