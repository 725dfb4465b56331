//! Finds the route of a request.

use crate::{
    normalize::{
        alternative_paths, alternative_query, comparable_path, list_raw_readings, resolve_segments,
    },
    route::Route,
    rule::{Reading, RequestHead, Rule, parent_domain},
};
use std::{cmp::Reverse, collections::HashMap, iter, sync::Arc};

/// Routes with a value for each. A lookup tries only the routes for the request's host and those
/// for all hosts.
///
/// The web UI precedes all routes. Between equal priorities a guarded or closed route comes first,
/// then one for exact hosts, then the lower name.
#[derive(Debug)]
pub struct RouteTable<T> {
    /// In the order of precedence.
    entries: Vec<(Arc<Route>, T)>,
    plain: HostIndex,
    tls: HostIndex,
}

/// Positions in [`RouteTable::entries`], ascending.
#[derive(Debug, Default)]
struct HostIndex {
    by_host: HashMap<String, Vec<usize>>,
    by_parent_domain: HashMap<String, Vec<usize>>,
    for_all_hosts: Vec<usize>,
}

impl<T> RouteTable<T> {
    pub fn new(routes: impl IntoIterator<Item = (Arc<Route>, T)>) -> Self {
        let mut entries: Vec<_> = routes.into_iter().collect();
        entries.sort_by_cached_key(|(route, _)| {
            let is_exact = route.rule.requires_host()
                && !route.rule.hosts().iter().any(|host| host.starts_with('*'));
            let is_web_ui = route.managers.is_some();
            let rank = (is_web_ui, route.priority, route.is_restricted(), is_exact);
            (Reverse(rank), route.name.clone())
        });

        let mut plain = HostIndex::default();
        let mut tls = HostIndex::default();
        for (position, (route, _)) in entries.iter().enumerate() {
            let index = if route.is_tls() { &mut tls } else { &mut plain };
            index.insert(route, position);
        }

        Self { entries, plain, tls }
    }

    /// Returns the value of the first route that matches.
    ///
    /// An application may read a path with `%2F`, `;` or `\` as another path, and a query with `;`
    /// as another query. If such a reading has a guarded or closed route, the request takes that
    /// route. If the readings have different guards, or if `..`, `//` or the other query leads a
    /// reading out of all routes, the request has no route. Neither has a request that exhausts its
    /// meter.
    #[must_use]
    pub fn find(&self, request: &RequestHead<'_>) -> Option<&T> {
        let value = self.compare_readings(request);
        if request.meter.is_exhausted() { None } else { value }
    }

    /// Returns the value of a route that names the host most exactly. It runs no rule.
    #[must_use]
    pub fn find_by_host(&self, is_tls: bool, host: &str) -> Option<&T> {
        let index = if is_tls { &self.tls } else { &self.plain };
        let candidates = index.candidates(host);
        candidates.into_iter().flatten().next().map(|&position| &self.entries[position].1)
    }

    fn compare_readings(&self, request: &RequestHead<'_>) -> Option<&T> {
        let path = request.parts.uri.path();
        let candidates = self.list_candidates(request);
        let find_entry = |reading: Reading<'_>| {
            self.find_position(candidates, request, reading).map(|position| &self.entries[position])
        };

        let literal = Reading { path: &comparable_path(path), query: request.query() };
        let mut chosen = find_entry(literal)?;
        // The only route of the host takes every path, so all readings lead to it.
        if matches!(chosen.0.rule, Rule::Host(_))
            && candidates.iter().map(|positions| positions.len()).sum::<usize>() == 1
        {
            return Some(&chosen.1);
        }

        let other_paths = alternative_paths(path, request.meter);
        let other_query = alternative_query(literal.query);
        for reading in combine_readings(literal, &other_paths, other_query.as_deref()) {
            let Some(other) = find_entry(reading) else {
                // A rule such as `!Query(..)` hides what the application may read after a `;`.
                let has_other_query = reading.query != literal.query;
                let with_literal_query = Reading { query: literal.query, ..reading };
                if has_other_query && find_entry(with_literal_query).is_some() {
                    return None;
                }
                continue;
            };

            // `..` or `//` leads this reading out of all routes.
            let resolved = Reading { path: &resolve_segments(reading.path), ..reading };
            if resolved.path != reading.path && find_entry(resolved).is_none() {
                return None;
            }

            // This reading adds no restriction.
            if std::ptr::eq(other, chosen) || !other.0.is_restricted() {
                continue;
            }

            if !chosen.0.is_restricted() || other.0.closed.is_some() {
                // The stricter route takes the request.
                chosen = other;
            } else if chosen.0.closed.is_none() && !chosen.0.guards().eq(other.0.guards()) {
                // Either route would skip a guard of the other.
                return None;
            }
        }

        Some(&chosen.1)
    }

    /// Whether every reading of `raw_path` has the route that [`Self::find`] returns for the
    /// request, whose path is normalized.
    ///
    /// Only then may a task receive `raw_path`. Another route may have a guard, or may hide a part
    /// of the application.
    #[must_use]
    pub fn is_unambiguous(&self, request: &RequestHead<'_>, raw_path: &str) -> bool {
        let path = request.parts.uri.path();
        let candidates = self.list_candidates(request);
        let literal = Reading { path: &comparable_path(path), query: request.query() };
        let Some(chosen) = self.find_position(candidates, request, literal) else { return false };

        // Under the other query, a route after the chosen one may take the request.
        let other_query = alternative_query(literal.query);
        let is_reachable = |position: usize| position <= chosen || other_query.is_some();
        let depends_on_path = candidates
            .into_iter()
            .flatten()
            .any(|&position| is_reachable(position) && self.entries[position].0.rule.reads_path());
        if !depends_on_path {
            return true;
        }

        let Some(mut paths) = list_raw_readings(raw_path, request.meter) else { return false };
        paths.extend(alternative_paths(path, request.meter));
        combine_readings(literal, &paths, other_query.as_deref())
            .all(|reading| self.find_position(candidates, request, reading) == Some(chosen))
    }

    /// Returns the routes in the order of precedence.
    pub fn iter(&self) -> impl Iterator<Item = &(Arc<Route>, T)> {
        self.entries.iter()
    }

    fn list_candidates(&self, request: &RequestHead<'_>) -> [&[usize]; 3] {
        let index = if request.is_tls { &self.tls } else { &self.plain };
        index.candidates(request.host)
    }

    fn find_position(
        &self,
        candidates: [&[usize]; 3],
        request: &RequestHead<'_>,
        reading: Reading<'_>,
    ) -> Option<usize> {
        let mut best = None;
        for positions in candidates {
            let mut preceding = positions.iter().copied().take_while(|&at| {
                best.is_none_or(|best| at < best) && !request.meter.is_exhausted()
            });
            best = preceding.find(|&at| self.entries[at].0.rule.matches(request, reading)).or(best);
        }

        if request.meter.is_exhausted() { None } else { best }
    }
}

/// Pairs each path with each query, except for the pair of `literal` itself.
fn combine_readings<'a>(
    literal: Reading<'a>,
    other_paths: &'a [String],
    other_query: Option<&'a str>,
) -> impl Iterator<Item = Reading<'a>> {
    let paths = iter::once(literal.path).chain(other_paths.iter().map(String::as_str));
    let queries = iter::once(literal.query).chain(other_query);

    queries.flat_map(move |query| paths.clone().map(move |path| Reading { path, query })).skip(1)
}

impl HostIndex {
    fn insert(&mut self, route: &Route, position: usize) {
        if !route.rule.requires_host() {
            return self.for_all_hosts.push(position);
        }

        for host in route.rule.hosts() {
            let entry = match host.strip_prefix("*.") {
                Some(domain) => self.by_parent_domain.entry(domain.to_owned()),
                None => self.by_host.entry(host.to_owned()),
            };
            entry.or_default().push(position);
        }
    }

    fn candidates(&self, host: &str) -> [&[usize]; 3] {
        let by_wildcard = parent_domain(host).and_then(|domain| self.by_parent_domain.get(domain));
        [self.by_host.get(host), by_wildcard, Some(&self.for_all_hosts)]
            .map(|positions| positions.map(Vec::as_slice).unwrap_or_default())
    }
}
