//! Defines a page of a list.

use serde::Serialize;
use swarm_health::NaturalOrder;

/// A table cell has room for this many names.
const USED_BY_MAX: usize = 5;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(inline)]
pub struct Page<Row> {
    /// The number of matching rows on all pages.
    pub total: usize,
    pub rows: Vec<Row>,
}

impl<Row> Page<Row> {
    pub fn map<New>(self, build: impl FnMut(Row) -> New) -> Page<New> {
        Page { total: self.total, rows: self.rows.into_iter().map(build).collect() }
    }
}

impl Page<String> {
    /// Returns the first names of the services that use an object.
    pub fn used_by<'a>(services: impl IntoIterator<Item = &'a str>) -> Self {
        let mut names: Vec<_> = services.into_iter().map(NaturalOrder).collect();
        names.sort_unstable();
        names.dedup();

        Self {
            total: names.len(),
            rows: names.iter().take(USED_BY_MAX).map(|name| name.0.to_owned()).collect(),
        }
    }
}
