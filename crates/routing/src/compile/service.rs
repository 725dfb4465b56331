//! Holds a service together with the definitions in its labels.

use super::restriction::{HIDDEN_NAME, StackBoundaries, confine};
use crate::labels::{
    Definitions, Report, RouteLabels, has_routing_labels, is_traefik_label, measure_labels,
    read_proxy_middlewares, read_route_labels, read_traefik_labels,
};
use crate::table_budget::{BudgetOwner, STACK_BYTES_MAX, select_fitting};
use std::sync::LazyLock;
use swarm_types::{
    ENGINE_NETWORKS, ProxySpec, ROUTE_LABEL, STACK_LABEL, ServiceId, ServiceSpec,
    access::StackPolicy,
};

/// Each compilation reads all labels. The largest services of a stack with more are not read, and
/// have no routes.
const READ_BYTES_MAX: usize = 2 * STACK_BYTES_MAX;
/// More ports close the routes of a service, because the table and the firewalls list them for each
/// task.
const STORED_PORTS_MAX: usize = 256;

/// Stands for the proxy's settings where a definition needs an owner.
static SETTINGS: LazyLock<ServiceSpec> = LazyLock::new(ServiceSpec::default);

pub(super) struct LabeledService<'a> {
    pub(super) id: ServiceId,
    pub(super) spec: &'a ServiceSpec,
    /// The name for messages about other services.
    pub(super) shown_name: &'a str,
    /// Present if the stack is restricted.
    pub(super) policy: Option<&'a StackPolicy>,
    pub(super) owner: BudgetOwner,
    pub(super) label_bytes: usize,
    /// False leaves `definitions` empty.
    pub(super) is_read: bool,
    pub(super) definitions: Definitions<'a>,
    pub(super) keeps_path: bool,
    /// An error in the labels closes all routes of the service, because the label may be meant to
    /// guard any of them.
    pub(super) error: Option<String>,
}

impl<'a> LabeledService<'a> {
    /// Omits the services whose labels do not concern the proxy.
    pub(super) fn read_all(
        specs: &[(ServiceId, &'a ServiceSpec)],
        proxy: &ProxySpec,
        boundaries: StackBoundaries<'a>,
    ) -> (Vec<Self>, Vec<Report>) {
        let (mut services, mut reports): (Vec<_>, Vec<_>) =
            specs.iter().filter_map(|&(id, spec)| Self::new(id, spec, boundaries)).unzip();

        let fits = select_fitting(
            &Vec::from_iter(services.iter().map(|service| (&service.owner, service.label_bytes))),
            |_| READ_BYTES_MAX,
        );
        for ((service, report), fits) in services.iter_mut().zip(&mut reports).zip(fits) {
            if fits {
                service.read_labels(proxy, report);
            }
        }

        (services, reports)
    }

    /// Returns the owner of the middlewares in the proxy's settings. The routes that use an
    /// unusable one report it.
    pub(super) fn of_settings(proxy: &'a ProxySpec) -> Self {
        let id = ServiceId::from_random(*b"proxy's settings");
        Self {
            id,
            spec: &SETTINGS,
            shown_name: "(proxy)",
            policy: None,
            owner: BudgetOwner::new(None, id),
            label_bytes: 0,
            is_read: true,
            definitions: Definitions {
                middlewares: read_proxy_middlewares(proxy, &mut Report::default()),
                ..Definitions::default()
            },
            keeps_path: false,
            error: None,
        }
    }

    fn new(
        id: ServiceId,
        spec: &'a ServiceSpec,
        boundaries: StackBoundaries<'a>,
    ) -> Option<(Self, Report)> {
        let mut report = Report::default();
        let mut container_labels =
            spec.task_template.container_spec.iter().flat_map(|container| container.labels.keys());
        if container_labels.any(|name| is_traefik_label(name) && !spec.labels.contains_key(name)) {
            report.warn(
                "the traefik.* labels of the container have no effect; set them on the service, \
                 in a stack file under deploy.labels"
                    .to_owned(),
            );
        } else if !has_routing_labels(&spec.labels) {
            return None;
        }

        let service = Self {
            id,
            spec,
            shown_name: boundaries.shown_name(spec),
            policy: (boundaries.restriction)(&spec.labels),
            owner: BudgetOwner::new(stack_of(spec), id),
            label_bytes: measure_labels(&spec.labels),
            is_read: false,
            definitions: Definitions::default(),
            keeps_path: false,
            error: None,
        };
        Some((service, report))
    }

    fn read_labels(&mut self, proxy: &ProxySpec, report: &mut Report) {
        self.is_read = true;
        self.definitions = read_traefik_labels(&self.spec.labels, proxy, report);
        let RouteLabels { routers, keeps_path } = read_route_labels(self.spec, report);
        self.definitions.routers.extend(routers);
        self.keeps_path = keeps_path;

        if self.definitions.count_ports() > STORED_PORTS_MAX {
            report.error(format!(
                "the routes lead to more than {STORED_PORTS_MAX} ports of the service"
            ));
        }
        self.error = report.first_error();

        // This follows `self.error`, so a host without a grant does not close the granted routes.
        if let Some(policy) = self.policy {
            confine(&mut self.definitions, policy, report);
        }
    }

    /// Returns the key of a middleware or a load balancer in the whole cluster. A name in a label
    /// has no `@`.
    pub(super) fn qualify(&self, name: &str) -> String {
        match self.policy {
            Some(policy) => format!("{name}@{}", policy.name),
            None => name.to_owned(),
        }
    }

    /// Returns the reason why a definition of this service is unusable, unless the reader must not
    /// see the service.
    pub(super) fn disclose(&self, reason: String) -> String {
        if self.shown_name == HIDDEN_NAME {
            "it depends on an unusable definition of another stack".to_owned()
        } else {
            reason
        }
    }
}

pub(super) fn is_settings(spec: &ServiceSpec) -> bool {
    std::ptr::eq(spec, &*SETTINGS)
}

pub(super) fn stack_of(spec: &ServiceSpec) -> Option<&String> {
    spec.labels.get(STACK_LABEL)
}

pub(super) fn cluster_networks(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    spec.task_template
        .networks
        .iter()
        .map(|network| network.target.as_str())
        .filter(|target| !ENGINE_NETWORKS.contains(target))
}

/// Returns the engine network that keeps the tasks off all other networks.
pub(super) fn exclusive_network(spec: &ServiceSpec) -> Option<&str> {
    spec.task_template
        .networks
        .iter()
        .map(|network| network.target.as_str())
        .find(|target| matches!(*target, "host" | "none"))
}

/// The error says why the proxy cannot connect to the tasks. A service with `swarm.route` gets the
/// ingress network if it has no other.
pub(super) fn check_reachable(spec: &ServiceSpec) -> Result<(), String> {
    match exclusive_network(spec) {
        Some(network) => Err(format!(
            "the proxy cannot reach the service {} on the network {network}; use an overlay \
             network",
            spec.name
        )),
        None if cluster_networks(spec).next().is_some()
            || spec.labels.contains_key(ROUTE_LABEL) =>
        {
            Ok(())
        }
        None => Err(format!(
            "the service {} has no overlay network on which the proxy can reach it; add any one",
            spec.name
        )),
    }
}
