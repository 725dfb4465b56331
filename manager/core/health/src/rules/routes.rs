//! Lists the problems of routes and their certificates.

use crate::{Kind, Observations, Problem, Reference};
use std::collections::BTreeSet;
use swarm_types::{Finding, Severity};

pub(super) fn check_routes(
    Observations { view, routes, now, .. }: &Observations<'_>,
) -> Vec<Problem> {
    let mut messages = BTreeSet::new();
    let mut problems = Vec::new();
    // A service that desires tasks and runs none either starts, or has a problem of its own.
    let is_explained =
        |finding: &Finding| finding.check == Finding::TASKS && finding.severity == Severity::Error;

    for route in &routes.routes {
        let name = if route.host.is_empty() { &route.service } else { &route.host };
        for finding in &route.problems {
            if is_explained(finding) || !messages.insert(&finding.message) {
                continue;
            }

            let subject =
                if finding.check == Finding::ROUTE_CERTIFICATE { "certificate" } else { "route" };
            let title = format!("The {subject} of {name} needs attention");
            let problem = Problem::of_finding(
                finding,
                Some(Reference::new(Kind::Route, name, name)),
                *now,
                title,
            );
            problems.push(Problem {
                service: view.state.service_named(&route.service).map(|service| service.id),
                ..problem
            });
        }
    }

    problems
}
