//! Compiles arbitrary labels. Routes must have unique names and survive their encoding, and a
//! closed route must be reported.
//!
//! Each line is a label. An empty line starts the next service.
#![cfg_attr(not(test), no_main)]

use std::collections::BTreeSet;
use swarm_routing::{Route, RouteSpec, check_route_labels, compile};
use swarm_types::{NetworkAttachmentConfig, ProxySpec, ServiceId, ServiceSpec, Severity};

libfuzzer_sys::fuzz_target!(|text: &str| {
    let specs: Vec<_> =
        text.split("\n\n").enumerate().map(|(index, labels)| service(index, labels)).collect();
    let services: Vec<_> = specs.iter().map(|(id, spec)| (*id, spec)).collect();
    let set = compile(&services, &ProxySpec::default());
    let mut names = BTreeSet::new();
    for route in &set.routes {
        assert!(names.insert(&route.name), "two routes have the name {}", route.name);
        assert!(
            route.closed.is_none()
                || set.problems.iter().any(|problem| problem.service == route.service)
        );
        let encoded = serde_json::to_vec(route).expect("a route can be encoded");
        assert_eq!(
            &serde_json::from_slice::<Route>(&encoded).expect("a route can be decoded"),
            route
        );
    }
    for (id, spec) in services {
        let has_error = set
            .problems
            .iter()
            .any(|problem| problem.service == id && problem.severity == Severity::Error);
        assert!(check_route_labels(&spec.labels).is_ok() || has_error);
        for route in spec.labels.values().filter_map(|value| value.parse::<RouteSpec>().ok()) {
            assert_eq!(route.to_string().parse(), Ok(route));
        }
    }
});

fn service(index: usize, labels: &str) -> (ServiceId, ServiceSpec) {
    let labels = labels
        .lines()
        .filter_map(|line| line.split_once('='))
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut spec = ServiceSpec {
        name: format!("s{index}"),
        labels: labels.collect(),
        ..ServiceSpec::default()
    };
    spec.task_template
        .networks
        .push(NetworkAttachmentConfig { target: "front".to_owned(), ..Default::default() });
    (ServiceId::parse(&format!("{index:025}")).expect("an id"), spec)
}
