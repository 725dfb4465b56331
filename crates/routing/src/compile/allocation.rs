//! Charges each router to its stack before any route is built, and decides which routers fit the
//! table.

use super::{
    Resolver,
    claims::measure_alternatives,
    service::{LabeledService, stack_of},
};
use crate::{
    labels::{Report, Router, measure_expressions},
    route::RouteKind,
    table_budget::{
        BudgetOwner, Limit, StackUsage, TABLE_BYTES_MAX, find_fair_share, select_fitting,
        size::Footprint, sum_by_owner,
    },
};
use std::collections::{BTreeMap, BTreeSet};
use swarm_types::ServiceId;

/// The fixed fields of a route, the redirect of a twin, and a short reason why it is closed.
const ROUTE_BYTES: usize = 640;
/// The names of a route and its service are keys of several maps, and labels of each series of the
/// metrics.
const NAME_COPIES: usize = 8;
/// A chain of ACME with its key.
const CERTIFICATE_BYTES: usize = 4096;

pub(super) struct Allocation {
    pub(super) usage: BTreeMap<BudgetOwner, StackUsage>,
    /// For each service, whether each router may be open. `None` if not even the closed routes of
    /// the service fit.
    pub(super) open_routers: Vec<Option<Vec<bool>>>,
    /// The backends that the services without routes may have guarded. No route may lead to them.
    pub(super) unguarded: BTreeSet<ServiceId>,
}

struct ServiceSize<'a> {
    service: &'a LabeledService<'a>,
    /// With all routes closed.
    closed_bytes: usize,
    /// The further bytes of each router while it is open.
    router_bytes: Vec<usize>,
}

impl ServiceSize<'_> {
    fn total_bytes(&self) -> usize {
        self.closed_bytes + self.router_bytes.iter().sum::<usize>()
    }
}

pub(super) fn allocate_table<'a>(
    services: &'a [LabeledService<'a>],
    resolver: &Resolver<'a>,
) -> Allocation {
    let mut usage = BTreeMap::new();
    let sizes = Vec::from_iter(services.iter().map(|service| {
        measure_service(service, resolver, usage.entry(service.owner.clone()).or_default())
    }));

    let read = sizes.iter().filter(|size| size.service.is_read);
    let share = find_fair_share(
        read.map(|size| (&size.service.owner, size.total_bytes())),
        TABLE_BYTES_MAX,
    );

    // The closed routes get their space first. A service whose labels are unread never fits.
    let closed = Vec::from_iter(sizes.iter().map(|size| {
        let bytes = if size.service.is_read { size.closed_bytes } else { share + 1 };
        (&size.service.owner, bytes)
    }));
    let has_routes = select_fitting(&closed, |_| share);

    // The rest of each stack's share opens its routers.
    let routed =
        sizes.iter().zip(&has_routes).filter_map(|(size, has_routes)| has_routes.then_some(size));
    let used = sum_by_owner(routed.clone().map(|size| (&size.service.owner, size.closed_bytes)));
    let routers = Vec::from_iter(
        routed.flat_map(|size| size.router_bytes.iter().map(|bytes| (&size.service.owner, *bytes))),
    );
    let mut is_open = select_fitting(&routers, |owner| share - used[owner]).into_iter();

    let mut allocation = Allocation { usage, open_routers: Vec::new(), unguarded: BTreeSet::new() };
    for (service, has_routes) in services.iter().zip(has_routes) {
        if has_routes {
            let router_count = service.definitions.routers.len();
            allocation.open_routers.push(Some(is_open.by_ref().take(router_count).collect()));
        } else {
            allocation.open_routers.push(None);
            allocation.unguarded.extend(resolver.pools.list_guarded_backends(service));
        }
    }

    allocation
}

fn measure_service<'a>(
    service: &'a LabeledService<'a>,
    resolver: &Resolver<'a>,
    usage: &mut StackUsage,
) -> ServiceSize<'a> {
    let mut size =
        ServiceSize { service, closed_bytes: service.label_bytes, router_bytes: Vec::new() };
    let mut certificate_names = BTreeSet::new();
    for router in &service.definitions.routers {
        let closed = measure_closed_route(router, service);
        let references = Vec::from_iter(
            router.kinds.iter().map(|&kind| measure_references(router, kind, service, resolver)),
        );
        size.closed_bytes += router.kinds.len() * closed.bytes;
        size.router_bytes.push(references.iter().map(|footprint| footprint.bytes).sum());

        if router.kinds.contains(&RouteKind::Https) {
            certificate_names.extend(router.rule.hosts());
            certificate_names.extend(router.tls_domains.iter().map(String::as_str));
        }

        for references in references {
            let expressions = closed.expressions + references.expressions;
            usage.record(Limit::Expressions, expressions, service.id);
            usage.record(Limit::HeaderBytes, references.header_bytes, service.id);
            usage.record(Limit::GroupReferences, references.group_references, service.id);
            usage.record(Limit::BcryptCost, references.bcrypt_cost, service.id);
        }
    }
    size.closed_bytes += certificate_names.len() * CERTIFICATE_BYTES;

    // Both sizes include the used expressions. The others take no space in the table, so they close
    // no stored route.
    let charged_bytes = size.total_bytes().max(measure_expressions(&service.spec.labels));
    usage.record(Limit::Bytes, charged_bytes, service.id);
    usage.record(Limit::Ports, service.definitions.count_ports(), service.id);
    size
}

/// A conflict adds alternatives to the rule, or quotes its text.
fn measure_closed_route(router: &Router<'_>, service: &LabeledService<'_>) -> Footprint {
    let names = NAME_COPIES * (service.spec.name.len() + router.name.len());
    let conflict_bytes = 2 * router.rule_text.len() + measure_alternatives(&router.rule);
    Footprint::of_bytes(ROUTE_BYTES + names + conflict_bytes)
        + Footprint::of_rule(&router.rule)
        + Footprint::of_texts(router.tls_domains.iter().chain(stack_of(service.spec)))
}

fn measure_references<'a>(
    router: &Router<'a>,
    kind: RouteKind,
    service: &'a LabeledService<'a>,
    resolver: &Resolver<'a>,
) -> Footprint {
    // Building the route reports the problems.
    match resolver.resolve_references(router, kind, service, &mut Report::default()) {
        Ok((pool, middlewares)) => {
            let cookie_texts = pool
                .options
                .sticky_cookie
                .iter()
                .flat_map(|cookie| [&cookie.name, &cookie.attributes]);
            pool.footprint() + Footprint::of_header_texts(cookie_texts) + middlewares.footprint
        }
        Err(reason) => Footprint::of_texts([&reason]),
    }
}
