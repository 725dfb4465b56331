//! Adds the routes of the web UI.

use super::RouteSet;
use crate::{
    labels::{Problem, redirect_to_https},
    route::{ManagerPorts, Route, RouteKind, UpstreamProtocol},
    rule::Rule,
};
use std::collections::BTreeSet;
use swarm_types::{ProxySpec, ServiceId, Severity};

/// No service can have this name.
const NAME: &str = "(web-ui)";

impl RouteSet {
    /// Gives all requests for `host` to the managers. A service that names the host gets an error.
    pub fn add_web_ui(&mut self, host: &str, managers: &ManagerPorts, proxy: &ProxySpec) {
        for service in self.services_of_host(host) {
            let naming = self
                .routes
                .iter()
                .filter(|route| route.service == service && route.rule.hosts().contains(host));
            let routers = naming.map(|route| route.router_name().into()).collect();
            self.problems.push(Problem {
                service,
                routers,
                severity: Severity::Error,
                message: format!("the web UI already has the host {host}"),
                cause: None,
            });
        }

        let route = Route {
            name: NAME.to_owned(),
            service: ServiceId::from_random(*b"the web UI route"),
            service_name: NAME.to_owned(),
            stack: None,
            kind: RouteKind::Https,
            rule: Rule::Host(host.to_owned()),
            rule_text: host.to_owned(),
            priority: i64::MAX,
            tls_domains: Vec::new(),
            middlewares: Vec::new(),
            backends: Vec::new(),
            protocol: UpstreamProtocol::Http,
            task_tls: None,
            passes_host: true,
            keeps_path: false,
            sticky_cookie: None,
            closed: None,
            managers: Some(managers.clone()),
        };

        let middlewares = vec![redirect_to_https(proxy, true)];
        let twin = Route {
            name: format!("http/{NAME}"),
            kind: RouteKind::RedirectTwin,
            middlewares,
            ..route.clone()
        };
        self.routes.extend([route, twin]);
    }

    /// Returns the services whose routes name exactly this host.
    #[must_use]
    pub fn services_of_host(&self, host: &str) -> BTreeSet<ServiceId> {
        self.routes
            .iter()
            .filter(|route| route.managers.is_none() && route.rule.hosts().contains(host))
            .map(|route| route.service)
            .collect()
    }
}
