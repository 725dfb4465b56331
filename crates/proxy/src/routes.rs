//! Holds the routes in the form that serves requests.

use crate::{metrics::RouteMetrics, middleware::Chain, upstream::Managers};
use std::{collections::BTreeMap, sync::Arc};
use swarm_protocol::proxy::RequestCount;
use swarm_routing::{Route, RouteTable};

/// Lives while its route is unchanged.
pub(crate) struct ServedRoute {
    pub route: Arc<Route>,
    /// An error closes the route.
    pub chain: http::Result<Chain>,
    pub metrics: Arc<RouteMetrics>,
    pub managers: Option<Box<Managers>>,
}

impl ServedRoute {
    fn new(route: &Arc<Route>, previous: Option<&Arc<Self>>) -> Self {
        let metrics = previous.map(|previous| Arc::clone(&previous.metrics)).filter(|metrics| metrics.service == route.service_name);
        let metrics = metrics.unwrap_or_else(|| Arc::new(RouteMetrics::new(&route.name, &route.service_name)));
        Self {
            route: Arc::clone(route),
            chain: Chain::new(route),
            metrics,
            managers: route.managers.as_ref().map(Managers::new).map(Box::new),
        }
    }
}

pub(crate) struct ServedRoutes {
    by_name: BTreeMap<String, Arc<ServedRoute>>,
    pub table: RouteTable<Arc<ServedRoute>>,
    /// Describes the routes that this proxy cannot serve.
    pub problems: Vec<String>,
}

impl Default for ServedRoutes {
    fn default() -> Self {
        Self { by_name: BTreeMap::new(), table: RouteTable::new([]), problems: Vec::new() }
    }
}

impl ServedRoutes {
    pub(crate) fn rebuild<'a>(&self, routes: impl Iterator<Item = &'a Arc<Route>>) -> Self {
        let serve = |route: &Arc<Route>| match self.by_name.get(&route.name) {
            Some(served) if Arc::ptr_eq(&served.route, route) || served.route == *route => Arc::clone(served),
            previous => Arc::new(ServedRoute::new(route, previous)),
        };
        let by_name: BTreeMap<_, _> = routes.map(|route| (route.name.clone(), serve(route))).collect();
        let table = RouteTable::new(by_name.values().map(|served| (Arc::clone(&served.route), Arc::clone(served))));
        let errors = by_name.iter().filter_map(|(name, served)| Some((name, served.chain.as_ref().err()?)));
        let problems =
            errors.map(|(name, error)| format!("the route {name} is closed, because a middleware is invalid: {error}")).collect();
        Self { by_name, table, problems }
    }

    pub(crate) fn count_requests(&self) -> Vec<RequestCount> {
        let counts = self.by_name.values().map(|served| RequestCount {
            route: served.route.name.clone(),
            service: served.route.service,
            errors: served.metrics.count_requests(500..600),
            requests: served.metrics.count_requests(..),
        });
        counts.filter(|count| count.requests > 0).collect()
    }

    pub(crate) fn metrics(&self) -> impl Iterator<Item = &RouteMetrics> {
        self.by_name.values().map(|served| &*served.metrics)
    }
}
