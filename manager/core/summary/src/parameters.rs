//! Parses the parameters of a summary, and applies its search, order and page.

use crate::Page;
use std::{cmp::Ordering, sync::Arc};
use swarm_access::{
    Denial, View,
    resolve::{self, ResolveError},
};
use swarm_engine_api::Query;
use swarm_state::{Node, Service};

const LIMIT_DEFAULT: usize = 50;
/// Bounds the size of a result.
const LIMIT_MAX: usize = 200;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SummaryError {
    #[error("invalid value for {name}: expected {expected}")]
    InvalidParameter { name: &'static str, expected: String },
    #[error("this summary needs the parameter {0}")]
    MissingParameter(&'static str),
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    #[error(transparent)]
    Denied(#[from] Denial),
}

#[derive(Debug, Clone)]
pub struct Parameters {
    query: Query,
    offset: usize,
    limit: usize,
    search: String,
}

impl Parameters {
    pub fn parse(query: Query) -> Result<Self, SummaryError> {
        let number = |name, default, max| match query.get(name) {
            "" => Ok(default),
            text => {
                let invalid = || SummaryError::InvalidParameter {
                    name,
                    expected: format!("a number from 0 to {max}"),
                };
                text.parse().ok().filter(|number| *number <= max).ok_or_else(invalid)
            }
        };

        let offset = number("offset", 0, i32::MAX as usize)?;
        let limit = number("limit", LIMIT_DEFAULT, LIMIT_MAX)?;
        Ok(Self { offset, limit, search: query.get("search").trim().to_ascii_lowercase(), query })
    }

    /// An empty parameter counts as absent.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        Some(self.query.get(name)).filter(|value| !value.is_empty())
    }

    pub fn require(&self, name: &'static str) -> Result<&str, SummaryError> {
        self.get(name).ok_or(SummaryError::MissingParameter(name))
    }

    #[must_use]
    pub fn flag(&self, name: &str) -> bool {
        self.query.lenient_flag(name)
    }

    pub fn service<'a>(&self, view: &'a View) -> Result<Option<&'a Arc<Service>>, ResolveError> {
        self.get("service").map(|input| resolve::service(view, input)).transpose()
    }

    pub fn node<'a>(&self, view: &'a View) -> Result<Option<&'a Arc<Node>>, ResolveError> {
        self.get("node").map(|input| resolve::node(view, input)).transpose()
    }

    /// Whether an object of this stack passes the filter `stack`.
    #[must_use]
    pub fn matches_stack(&self, stack: Option<&str>) -> bool {
        self.get("stack").is_none_or(|filter| stack == Some(filter))
    }

    /// Returns `search` in lower case.
    #[must_use]
    pub fn search(&self) -> &str {
        &self.search
    }

    /// Whether `search` is a part of the name or a prefix of the id.
    #[must_use]
    pub fn matches(&self, name: &str, id: &str) -> bool {
        let search = self.search.as_bytes();
        id.starts_with(&self.search)
            || name.as_bytes().windows(search.len()).any(|part| part.eq_ignore_ascii_case(search))
    }

    /// Returns the key in `sort`, or else the first of `keys`.
    pub fn sort_key(&self, keys: &[&'static str]) -> Result<&'static str, SummaryError> {
        let requested = self.get("sort").map(|key| key.strip_prefix('-').unwrap_or(key));
        let key =
            keys.iter().copied().find(|key| requested.is_none_or(|requested| requested == *key));

        key.ok_or_else(|| SummaryError::InvalidParameter {
            name: "sort",
            expected: format!("one of {}", keys.join(", ")),
        })
    }

    /// Returns the page in the direction of `sort`. No two items may have the same key, or else
    /// rows could swap between two results.
    pub fn sorted_page<T, K: Ord>(
        &self,
        items: impl IntoIterator<Item = T>,
        key: impl Fn(&T) -> K,
    ) -> Page<T> {
        let is_descending = self.query.get("sort").starts_with('-');
        let compare = |a: &(K, T), b: &(K, T)| -> Ordering {
            if is_descending { b.0.cmp(&a.0) } else { a.0.cmp(&b.0) }
        };
        let mut keyed: Vec<_> = items.into_iter().map(|item| (key(&item), item)).collect();
        let total = keyed.len();

        // Two selections are linear, and leave only the page to sort.
        let end = self.offset + self.limit;
        if end < total {
            keyed.select_nth_unstable_by(end, compare);
            keyed.truncate(end);
        }
        if self.offset < keyed.len() {
            keyed.select_nth_unstable_by(self.offset, compare);
        }

        let mut rows = keyed.split_off(self.offset.min(total));
        rows.sort_unstable_by(compare);
        Page { total, rows: rows.into_iter().map(|(_, item)| item).collect() }
    }

    /// Returns the page of items that are in order already.
    pub fn page<T>(&self, items: impl IntoIterator<Item = T>) -> Page<T> {
        let mut page = Page { total: 0, rows: Vec::new() };
        for item in items {
            if page.total >= self.offset && page.rows.len() < self.limit {
                page.rows.push(item);
            }
            page.total += 1;
        }
        page
    }
}
