//! Finds the constraints that name a host, and that no restore changes.
//!
//! For example, the author of `db` has written `node.id==n1`. A new host gets another id, so `db`
//! would never start there, although its data is saved.

use super::hostname_ties::{is_tied, resolve_tie};
use swarm_data::backups::Coverage;
use swarm_specs::{Constraint, SpecConstraints, project_node::read_project_node};
use swarm_state::State;
use swarm_types::ServiceSpec;

/// How a service names its hosts. A later variant is the greater obstacle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FixedHost {
    /// The operator can give the name to a new host.
    Hostname,
    /// No new host can have it.
    Id,
}

/// Returns `None` if the service can start on hosts with other names.
#[must_use]
pub fn find_fixed_host(
    state: &State,
    coverage: &Coverage,
    spec: &ServiceSpec,
) -> Option<FixedHost> {
    let own = SpecConstraints::of(spec);
    let project_tie = read_project_node(state, own).and(own.node_tie());
    let follows_data = is_tied(state, spec)
        && coverage
            .covered
            .iter()
            .any(|data| !data.location.is_external && data.location.slots.contains_key(&spec.name));

    let fixed = own.texts.iter().filter(|text| {
        let is_hostname_tie = follows_data && resolve_tie(state, own, text).is_some();
        !is_hostname_tie && Some(text.as_str()) != project_tie
    });
    let resolved = fixed.filter_map(|text| own.resolve_one(state, text).ok());
    resolved.filter_map(|constraint| classify_constraint(state, &constraint)).max()
}

fn classify_constraint(state: &State, constraint: &Constraint) -> Option<FixedHost> {
    let kind = if constraint.required_ids().is_some() {
        FixedHost::Id
    } else if constraint.required_hostnames().is_some() {
        FixedHost::Hostname
    } else {
        return None;
    };

    // `node.id==finished` keeps an adopted job from running again, also on the present hosts.
    state.nodes().any(|node| constraint.matches(node)).then_some(kind)
}
