//! Detects that two routes ask for the same requests, and leaves them to the older one.

use crate::{
    labels::Report,
    route::Route,
    rule::Rule,
    table_budget::size::{Footprint, ITEM_BYTES},
};
use std::collections::HashMap;

/// A rule with more alternatives is compared as a whole.
const ALTERNATIVES_MAX: usize = 256;
/// A route is compared with this many older routes that ask for the same requests.
const HOLDERS_MAX: usize = 32;
/// A message may quote the whole rule, so further overlaps of one route get none.
const DESCRIBED_OVERLAPS_MAX: usize = 32;

pub(super) struct Claimant {
    pub(super) route: Route,
    /// The name of the route's service for messages.
    pub(super) shown_name: String,
    pub(super) has_explicit_priority: bool,
    /// Whether only the proxy's settings ask for the route.
    pub(super) is_implied: bool,
    /// The name of the route's load balancer.
    pub(super) pool: Option<String>,
}

#[derive(Default)]
pub(super) struct Claims {
    claimants: Vec<Claimant>,
    /// Positions in `claimants`, by whether the route uses TLS and by an alternative of its rule.
    holders: HashMap<(bool, Rule), Vec<usize>>,
}

impl Claims {
    /// Adds a route without the requests that an older service has. A copy of an older route is
    /// dropped.
    pub(super) fn insert(&mut self, mut new: Claimant, report: &mut Report) {
        let alternatives = list_alternatives(&new.route.rule);
        let mut lost = Vec::new();
        let mut held = Vec::new();
        let mut conflict = None;
        let mut overlaps = 0;
        for (index, conditions) in alternatives.into_iter().enumerate() {
            let key = (new.route.is_tls(), canonical_rule(&conditions));
            let holders = self
                .holders
                .get(&key)
                .into_iter()
                .flatten()
                .map(|&position| &self.claimants[position]);

            if index == 0
                && holders
                    .clone()
                    .any(|old| old.shares_target(&new) && is_copy(&old.route, &new.route))
            {
                return;
            }

            let describe = |old: &Claimant| {
                let requests = key.1.host_and_path().unwrap_or_else(|| new.route.summary());
                format!("the service {} already has the route {requests}", old.shown_name)
            };
            if let Some(old) = holders.clone().find(|old| old.excludes(&new)) {
                if lost.len() < DESCRIBED_OVERLAPS_MAX {
                    report.error(conflict.insert(describe(old)).clone());
                }
                lost.push(Rule::All(conditions.into_iter().cloned().collect()));
                continue;
            }

            if let Some(old) = holders.clone().next()
                && overlaps < DESCRIBED_OVERLAPS_MAX
            {
                overlaps += 1;
                report.warn(format!(
                    "{}; only the route with the higher priority gets requests",
                    describe(old)
                ));
            }
            held.push(key);
        }

        if held.is_empty() && new.is_implied {
            // No label asks for this route, and it would get no request.
            return;
        } else if held.is_empty() {
            // Older routes have all its requests.
            new.route.closed = conflict;
            new.route.priority = i64::MIN;
            new.route.backends.clear();
            new.route.middlewares.clear();
        } else if !lost.is_empty() {
            // Older routes have some of its requests.
            new.route.rule = Rule::All(vec![new.route.rule, Rule::Not(Box::new(Rule::Any(lost)))]);
        }

        let position = self.claimants.len();
        for key in held {
            let holders = self.holders.entry(key).or_default();
            if holders.len() < HOLDERS_MAX && holders.last() != Some(&position) {
                holders.push(position);
            }
        }
        self.claimants.push(new);
    }

    pub(super) fn into_routes(self) -> impl Iterator<Item = Route> {
        self.claimants.into_iter().map(|claimant| claimant.route)
    }
}

impl Claimant {
    fn excludes(&self, new: &Self) -> bool {
        // A route that only the settings ask for yields to one that labels ask for.
        if new.is_implied && !self.is_implied {
            return true;
        }

        !self.shares_target(new) && !self.is_ranked_against(new)
    }

    fn shares_target(&self, other: &Self) -> bool {
        self.route.service == other.route.service
            || (self.pool.is_some() && self.pool == other.pool)
    }

    /// Whether the operator has chosen an order for the two routes.
    fn is_ranked_against(&self, other: &Self) -> bool {
        (self.has_explicit_priority || other.has_explicit_priority)
            && self.route.priority != other.route.priority
    }
}

fn is_copy(old: &Route, new: &Route) -> bool {
    let renamed = || Route {
        name: old.name.clone(),
        service: old.service,
        service_name: old.service_name.clone(),
        stack: old.stack.clone(),
        ..new.clone()
    };
    old.priority == new.priority && old.middlewares == new.middlewares && *old == renamed()
}

/// Returns the size of the result of [`list_alternatives`], without building it.
pub(super) fn measure_alternatives(rule: &Rule) -> usize {
    let (count, bytes) = count_alternatives(rule);
    count * ITEM_BYTES + bytes
}

/// Returns the number of the alternatives, and the size of their conditions.
fn count_alternatives(rule: &Rule) -> (usize, usize) {
    let expanded = match rule {
        Rule::Any(rules) => rules
            .iter()
            .map(count_alternatives)
            .reduce(|left, right| (left.0 + right.0, left.1 + right.1))
            .or(Some((0, 0))),
        Rule::All(rules) => rules.iter().map(count_alternatives).try_fold(
            (1, 0),
            |(count, bytes), (factor_count, factor_bytes)| {
                (count * factor_count <= ALTERNATIVES_MAX)
                    .then_some((count * factor_count, bytes * factor_count + factor_bytes * count))
            },
        ),
        _ => None,
    };

    expanded.unwrap_or_else(|| (1, Footprint::of_rule(rule).bytes))
}

/// Returns the disjunctive normal form: the rule matches if all conditions of one alternative do.
fn list_alternatives(rule: &Rule) -> Vec<Vec<&Rule>> {
    match rule {
        Rule::Any(rules) => rules.iter().flat_map(list_alternatives).collect(),
        Rule::All(rules) => {
            let mut product: Vec<Vec<&Rule>> = vec![Vec::new()];
            for factor in rules.iter().map(list_alternatives) {
                if product.len() * factor.len() > ALTERNATIVES_MAX {
                    return vec![vec![rule]];
                }

                if let [only] = factor.as_slice() {
                    product.iter_mut().for_each(|conditions| conditions.extend_from_slice(only));
                    continue;
                }
                product = product
                    .iter()
                    .flat_map(|left| {
                        factor.iter().map(move |right| [left.as_slice(), right].concat())
                    })
                    .collect();
            }
            product
        }
        _ => vec![vec![rule]],
    }
}

/// Gives the usual spellings of one host and path the same form.
fn canonical_rule(conditions: &[&Rule]) -> Rule {
    let canonical = |condition: &&Rule| match condition {
        Rule::PathPrefix(path) if path == "/" => None,
        Rule::PathSegments(path) => Some(Rule::PathPrefix(path.clone())),
        other => Some((*other).clone()),
    };

    let mut conditions: Vec<_> = conditions.iter().filter_map(canonical).collect();
    conditions.sort_by_key(|condition| match condition {
        Rule::Host(_) | Rule::HostRegexp(_) => 0,
        Rule::Path(_) | Rule::PathPrefix(_) => 1,
        _ => 2,
    });
    Rule::All(conditions)
}
