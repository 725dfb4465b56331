//! Chooses the node of a standalone container, with the filters and the ranking of tasks.

use super::{
    filters::{FilterFailures, PlacementRequest},
    rank::NodeQueue,
};
use crate::accounting::loads::Loads;
use std::{collections::BTreeSet, sync::Arc};
use swarm_specs::{
    constraint::{ConstraintError, parse_constraints},
    template::{Template, Templates},
};
use swarm_state::State;
use swarm_types::{
    NodeId, Placement, PortProtocol, ServiceId, SharedSpec, SpecId, TaskSpec,
    standalone::ContainerPlacement,
};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlaceContainerError {
    #[error(transparent)]
    Constraint(#[from] ConstraintError),
    #[error("port {port}/{protocol} is published by a service on all nodes")]
    IngressPort { protocol: PortProtocol, port: u32 },
    /// Holds the text that a pending task would have.
    #[error("{0}")]
    NoNode(String),
}

/// Returns the nodes that satisfy the constraints, including those that take no containers now.
pub fn matching_nodes(
    state: &State,
    constraints: &[String],
) -> Result<BTreeSet<NodeId>, ConstraintError> {
    let constraints = parse_constraints(constraints)?;
    Ok(state
        .nodes()
        .filter(|node| constraints.iter().all(|constraint| constraint.matches(node)))
        .map(|node| node.api.id)
        .collect())
}

/// Returns the fitting candidate with the fewest tasks and containers.
pub fn place_container(
    state: &State,
    placement: &ContainerPlacement,
) -> Result<NodeId, PlaceContainerError> {
    parse_constraints(&placement.constraints)?;
    let mut ports = placement.reservation.ports.iter();
    let published = ports.find(|(protocol, port)| state.port_holder(*protocol, *port).is_some());
    if let Some(&(protocol, port)) = published {
        return Err(PlaceContainerError::IngressPort { protocol, port });
    }

    let template = template_of(state, placement);
    let templates = Templates::of(state);
    let mut loads = Loads::default();
    for (id, containers) in &placement.candidates {
        loads.set_node(*id, state.node(*id).cloned());
        state.tasks_of_node(*id).for_each(|task| loads.replace(None, Some(task), &templates));
        containers.iter().for_each(|container| loads.add_container(*id, container));
    }
    loads.sort();

    // No service has this id, so all tasks count alike.
    let request = PlacementRequest::of(state, ServiceId::from_random([0; 16]), &template);
    request.try_with_fallback(request.last_resort(state).as_ref(), |request| {
        let mut failures = FilterFailures::default();
        let choice =
            NodeQueue::new(request, &loads, BTreeSet::new()).next(request, &loads, &mut failures);
        choice.map(|(node, _)| node).ok_or_else(|| PlaceContainerError::NoNode(failures.explain()))
    })
}

fn template_of(state: &State, placement: &ContainerPlacement) -> Template {
    let constraints = placement.constraints.clone();
    let platforms = placement.platform.iter().cloned().collect();
    let mut template = Template::new(
        state,
        Arc::new(SharedSpec {
            id: SpecId::from_random([0; 16]),
            service_id: None,
            service_name: String::new(),
            payload_versions: Default::default(),
            service_labels: swarm_types::Labels::new(),
            template: TaskSpec {
                placement: Some(Placement { constraints, platforms, ..Placement::default() }),
                ..TaskSpec::default()
            },
            endpoint: None,
        }),
    );

    template.memory_bytes = placement.reservation.memory_bytes;
    template.host_ports.clone_from(&placement.reservation.ports);
    // The default log driver of tasks does not apply to a container.
    template.log_driver = Some("none".to_owned());
    template
}
