//! Lists what is wrong now, with causes and advice. A normal start or update is no problem.

mod cluster;
mod deployment;
mod problem;
mod service;
mod workloads;

pub use problem::Problem;

use crate::{Inputs, Kind, Page, Parameters, Reference, SummaryError, lists::route_matches};
use std::{cmp::Reverse, collections::BTreeSet};
use swarm_access::View;
use swarm_state::Service;
use swarm_types::{Finding, Timestamp, access::stack_of, routes::RouteList};

/// Ends the message about a route without tasks. The problem of its service explains that better.
pub const NO_HEALTHY_TASK: &str = "has no healthy task";

/// `routes` has only the routes of the view. `findings` are the doctor's, without those about tasks and routes.
pub fn list(
    inputs: &Inputs<'_>,
    parameters: &Parameters,
    routes: &RouteList,
    findings: &[&Finding],
) -> Result<Page<Problem>, SummaryError> {
    let view = inputs.view;
    let service = parameters.service(view)?;
    let node = parameters.node(view)?.map(|node| node.id());
    let is_match = |other: &Service| {
        service.is_none_or(|service| service.id == other.id) && parameters.matches_stack(stack_of(&other.current.spec.labels))
    };
    // The problems of nodes come first, because they often cause those of services.
    let mut problems = Vec::new();
    if view.principal.rights.cluster && service.is_none() && parameters.get("stack").is_none() {
        // A proxy also reports the wrong port of a route, which is no fault of its node.
        let of_routes = routes.routes.iter().flat_map(|route| &route.problems).map(|finding| finding.message.as_str()).collect();
        problems = cluster::list(inputs, findings, &of_routes, node);
        let nodes = view.state.nodes().filter(|other| node.is_none_or(|node| node == other.id()));
        problems.extend(nodes.flat_map(|node| workloads::check_node(view, node, inputs.now)).map(|(_, problem)| problem));
    }
    if node.is_none() {
        problems.extend(service::list(inputs, is_match));
        let services = view.services().into_iter().filter(|service| is_match(service));
        problems.extend(services.flat_map(|service| workloads::check_service(view, service, inputs.now)).map(|(_, problem)| problem));
        // The page of a stack shows its deployment in full.
        if service.is_none() && parameters.get("stack").is_none() {
            problems.extend(deployment::list(view));
        }
        let mut messages = BTreeSet::new();
        let faulty = routes.routes.iter().filter(|route| !route.problems.is_empty());
        for route in faulty.filter(|route| route_matches(view, parameters, service, route)) {
            let name = if route.host.is_empty() { &route.service } else { &route.host };
            for finding in
                route.problems.iter().filter(|finding| !finding.message.ends_with(NO_HEALTHY_TASK) && messages.insert(&finding.message))
            {
                let subject = if finding.check == "route" { "route" } else { "certificate" };
                let title = format!("The {subject} of {name} needs attention");
                problems.push(Problem::from_finding(title, finding, Some(Reference::new(Kind::Route, name, name))));
            }
        }
    }
    problems.retain(|problem| parameters.matches(&problem.title, ""));
    problems.sort_by_key(|problem| Reverse(problem.severity));
    Ok(parameters.page(problems))
}

/// Returns the problems that `swarm doctor` finds neither on a node nor in a waiting task.
#[must_use]
pub fn findings(view: &View, now: Timestamp) -> Vec<Finding> {
    let of_services = view.services().into_iter().flat_map(|service| workloads::check_service(view, service, now));
    let of_nodes = view.state.nodes().flat_map(|node| workloads::check_node(view, node, now));
    let of_stacks = deployment::list(view).into_iter().map(|problem| ("deployment", problem));
    of_services.chain(of_nodes).chain(of_stacks).map(|(check, problem)| problem.into_finding(check)).collect()
}
