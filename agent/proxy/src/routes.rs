//! Holds the routes in the form that serves requests.

use crate::{fairness::StackShare, metrics::RouteMetrics, middleware::Chain, upstream::Managers};
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
};
use swarm_protocol::proxy::RequestCount;
use swarm_routing::{BudgetOwner, Middleware, Route, RouteTable};

/// Lives while its route is unchanged.
pub(crate) struct ServedRoute {
    pub route: Arc<Route>,
    /// An error closes the route.
    pub chain: http::Result<Chain>,
    pub stack: Arc<StackShare>,
    pub metrics: Arc<RouteMetrics>,
    pub managers: Option<Box<Managers>>,
}

impl ServedRoute {
    fn new(route: &Arc<Route>, previous: Option<&Arc<Self>>, stack: &Arc<StackShare>) -> Self {
        // A changed route keeps its counts while it leads to the same service.
        let metrics = match previous {
            Some(previous) if previous.metrics.service == route.service_name => {
                Arc::clone(&previous.metrics)
            }
            _ => Arc::new(RouteMetrics::new(&route.name, &route.service_name)),
        };

        Self {
            route: Arc::clone(route),
            chain: Chain::new(route),
            stack: Arc::clone(stack),
            metrics,
            managers: route.managers.as_ref().map(Managers::new).map(Box::new),
        }
    }
}

pub(crate) struct ServedRoutes {
    by_name: BTreeMap<String, Arc<ServedRoute>>,
    stacks: BTreeMap<BudgetOwner, Arc<StackShare>>,
    pub table: RouteTable<Arc<ServedRoute>>,
    /// Describes the routes that this proxy cannot serve.
    pub problems: Vec<String>,
}

impl Default for ServedRoutes {
    fn default() -> Self {
        Self {
            by_name: BTreeMap::new(),
            stacks: BTreeMap::new(),
            table: RouteTable::new([]),
            problems: Vec::new(),
        }
    }
}

impl ServedRoutes {
    pub(crate) fn rebuild<'a>(&self, routes: impl Iterator<Item = &'a Arc<Route>>) -> Self {
        let mut by_name = BTreeMap::new();
        let mut stacks = BTreeMap::new();
        let mut rate_limiters = BTreeMap::<_, usize>::new();
        for route in routes {
            let owner = BudgetOwner::new(route.stack.as_ref(), route.service);
            let stack = stacks
                .entry(owner.clone())
                .or_insert_with(|| self.stacks.get(&owner).cloned().unwrap_or_default());

            let served = match self.by_name.get(&route.name) {
                Some(served) if Arc::ptr_eq(&served.route, route) || served.route == *route => {
                    Arc::clone(served)
                }
                previous => Arc::new(ServedRoute::new(route, previous, stack)),
            };
            by_name.insert(route.name.clone(), served);

            let limiters =
                route.middlewares.iter().filter(|step| matches!(step, Middleware::RateLimit(_)));
            *rate_limiters.entry(owner).or_default() += limiters.count();
        }

        for (owner, count) in rate_limiters {
            stacks[&owner].rate_limiter_count.store(count, Relaxed);
        }

        let table = RouteTable::new(
            by_name.values().map(|served| (Arc::clone(&served.route), Arc::clone(served))),
        );
        let errors =
            by_name.iter().filter_map(|(name, served)| Some((name, served.chain.as_ref().err()?)));
        let problems = errors
            .map(|(name, error)| {
                format!("the route {name} is closed, because a middleware is invalid: {error}")
            })
            .collect();

        Self { by_name, stacks, table, problems }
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
