//! Builds services from text.

use std::sync::Arc;
use swarm_routing::{
    RequestHead, Route, RouteSet, RouteTable, WorkMeter, compile, normalize_host, normalize_path,
};
use swarm_types::{NetworkAttachmentConfig, ProxySpec, ServiceId, ServiceSpec};

/// Semicolons separate the labels. `r.`, `s.` and `m.` stand for the prefixes of Traefik's routers,
/// services and middlewares.
pub(crate) fn service(name: &str, labels: &str) -> ServiceSpec {
    let expand = |key: &str| match key.split_once('.') {
        Some(("r", rest)) => format!("traefik.http.routers.{rest}"),
        Some(("s", rest)) => {
            format!("traefik.http.services.{}", rest.replacen('.', ".loadbalancer.", 1))
        }
        Some(("m", rest)) => format!("traefik.http.middlewares.{rest}"),
        _ => key.to_owned(),
    };
    let labels = labels
        .split(';')
        .filter_map(|label| label.trim().split_once('='))
        .map(|(key, value)| (expand(key), value.to_owned()));
    let mut spec =
        ServiceSpec { name: name.to_owned(), labels: labels.collect(), ..ServiceSpec::default() };
    spec.task_template.networks.push(NetworkAttachmentConfig {
        target: format!("network-of-{name}"),
        ..Default::default()
    });
    spec
}

/// Returns a service with a TLS router and a load balancer of its own name.
pub(crate) fn routed(name: &str, rule: &str, labels: &str) -> ServiceSpec {
    service(
        name,
        &format!("r.{name}.rule={rule}; r.{name}.tls=true; s.{name}.server.port=80; {labels}"),
    )
}

pub(crate) fn id(position: usize) -> ServiceId {
    ServiceId::parse(&format!("{position:025}")).unwrap()
}

pub(crate) struct Cluster {
    pub(crate) set: RouteSet,
    pub(crate) table: RouteTable<Route>,
}

impl Cluster {
    pub(crate) fn new(specs: &[ServiceSpec]) -> Self {
        Self::with_settings(specs, &ProxySpec::default())
    }

    pub(crate) fn with_settings(specs: &[ServiceSpec], proxy: &ProxySpec) -> Self {
        let services: Vec<_> =
            specs.iter().enumerate().map(|(position, spec)| (id(position), spec)).collect();
        let set = compile(&services, proxy);
        Self {
            table: RouteTable::new(
                set.routes.iter().map(|route| (Arc::new(route.clone()), route.clone())),
            ),
            set,
        }
    }

    pub(crate) fn problems(&self) -> String {
        self.set
            .problems
            .iter()
            .map(|problem| format!("{}: {}", problem.severity, problem.message))
            .collect::<Vec<_>>()
            .join("\n")
    }

    pub(crate) fn route(&self, url: &str) -> Option<&Route> {
        with_request(url, |request| self.table.find(request))
    }

    /// Returns the name of the service, `404` or `503`.
    pub(crate) fn outcome(&self, url: &str) -> &str {
        self.route(url)
            .map_or("404", |route| if route.closed.is_some() { "503" } else { &route.service_name })
    }
}

/// A URL without a scheme uses TLS.
pub(crate) fn with_request<T>(url: &str, read: impl FnOnce(&RequestHead<'_>) -> T) -> T {
    let location = url.trim_start_matches("http://");
    let (host, path) = location.split_at(location.find('/').unwrap_or(location.len()));
    let (parts, ()) = http::Request::get(&*normalize_path(path)).body(()).unwrap().into_parts();
    let meter = &WorkMeter::new(usize::MAX);
    read(&RequestHead {
        is_tls: location == url,
        host: &normalize_host(host),
        client: [192, 0, 2, 1].into(),
        parts: &parts,
        meter,
    })
}
