//! Finds the service that the address of a `forwardauth` middleware names.

use super::{
    restriction::StackBoundaries,
    service::{check_reachable, cluster_networks, is_settings, stack_of},
};
use crate::route::Backend;
use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};
use swarm_types::{ServiceId, ServiceSpec};

pub(super) struct AuthServers<'a> {
    services: &'a [(ServiceId, &'a ServiceSpec)],
    boundaries: StackBoundaries<'a>,
    /// Positions in `services` by lower-case name and alias. Most clusters never need them.
    by_name: OnceCell<BTreeMap<String, BTreeSet<usize>>>,
}

impl<'a> AuthServers<'a> {
    pub(super) fn new(
        services: &'a [(ServiceId, &'a ServiceSpec)],
        boundaries: StackBoundaries<'a>,
    ) -> Self {
        Self { services, boundaries, by_name: OnceCell::new() }
    }

    /// Returns `None` for a server outside the cluster. `owner` defines the middleware.
    ///
    /// An alias counts only in the owner's stack and on its networks, so an unrelated stack cannot
    /// become the guard of a route. The alias of a restricted stack counts only in that stack. The
    /// proxy's settings share every network.
    pub(super) fn resolve(
        &self,
        address: &str,
        owner: &ServiceSpec,
    ) -> Result<Option<Backend>, String> {
        let uri: http::Uri = address
            .parse()
            .map_err(|error| format!("the forwardauth address is invalid: {error}"))?;
        let host = uri.host().unwrap_or_default().to_ascii_lowercase();
        let name = host.strip_prefix("tasks.").filter(|name| !name.contains('.')).unwrap_or(&host);
        let may_be_external = name.contains(['.', ':']);

        if uri.scheme_str() == Some("https") {
            return if may_be_external {
                Ok(None)
            } else {
                Err(format!("forwardauth to the service {name} supports only http"))
            };
        }

        // Arrays compare in order: the owner's stack precedes the name of a service, which precedes
        // an alias on a shared network.
        let closeness = |spec: &ServiceSpec| {
            let shares_stack = stack_of(owner).is_some() && stack_of(owner) == stack_of(spec);
            let mut aliased = spec.task_template.networks.iter().filter(|network| {
                network.aliases.iter().any(|alias| alias.eq_ignore_ascii_case(name))
            });
            let shares_network = aliased.any(|network| {
                is_settings(owner) || cluster_networks(owner).any(|target| target == network.target)
            });
            [
                shares_stack,
                spec.name.eq_ignore_ascii_case(name),
                shares_network && (self.boundaries.restriction)(&spec.labels).is_none(),
            ]
        };

        let by_name = self.by_name.get_or_init(|| self.index_names());
        let named =
            by_name.get(name).into_iter().flatten().map(|&position| self.services[position]);
        let best = named
            .clone()
            .map(|(_, spec)| closeness(spec))
            .max()
            .filter(|best| best.contains(&true));

        let closest: Vec<_> = named.filter(|(_, spec)| Some(closeness(spec)) == best).collect();
        match closest[..] {
            [] if may_be_external => Ok(None),
            [] => Err(format!(
                "the forwardauth address names the service {name}, which does not exist yet"
            )),
            // The usual message would name a service that the reader must not see.
            [(_, spec)]
                if !(self.boundaries.shows)(&spec.labels) && check_reachable(spec).is_err() =>
            {
                Err(format!("the proxy cannot reach the forwardauth server {name}"))
            }
            [(service, spec)] => check_reachable(spec)
                .map(|()| Some(Backend { service, port: uri.port_u16().unwrap_or(80) })),
            [(_, first), (_, second), ..] => {
                let first = self.boundaries.shown_name(first);
                let second = self.boundaries.shown_name(second);
                Err(format!(
                    "the forwardauth address {name} names both {first} and {second}; use one of \
                     these names"
                ))
            }
        }
    }

    fn index_names(&self) -> BTreeMap<String, BTreeSet<usize>> {
        let mut by_name = BTreeMap::<_, BTreeSet<_>>::new();
        for (position, (_, spec)) in self.services.iter().enumerate() {
            let aliases = spec.task_template.networks.iter().flat_map(|network| &network.aliases);
            for name in aliases.chain([&spec.name]) {
                by_name.entry(name.to_ascii_lowercase()).or_default().insert(position);
            }
        }

        by_name
    }
}
