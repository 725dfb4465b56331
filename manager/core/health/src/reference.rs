//! Names objects, and orders their names.

use serde::Serialize;
use std::cmp::Ordering;
use swarm_state::{Node, Service};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Stack,
    Service,
    Node,
    Route,
    Network,
    Secret,
    Config,
    Volume,
    User,
    Task,
    Alert,
    Backup,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Reference {
    pub kind: Kind,
    /// The name, for a kind without ids.
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
}

impl Reference {
    #[must_use]
    pub fn new(kind: Kind, id: &str, name: &str) -> Self {
        Self { kind, id: id.to_owned(), name: name.to_owned() }
    }

    #[must_use]
    pub fn node(node: &Node) -> Self {
        Self::new(Kind::Node, node.api.id.as_str(), node_name(node))
    }

    #[must_use]
    pub fn service(service: &Service) -> Self {
        Self::new(Kind::Service, service.id.as_str(), &service.current.spec.name)
    }
}

/// A node that has never connected has no host name.
pub fn node_name(node: &Node) -> &str {
    let hostname = &node.api.description.hostname;
    if hostname.is_empty() { node.api.id.short() } else { hostname }
}

/// Orders `node2` before `node10`. Case and leading zeros only break ties.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NaturalOrder<'a>(pub &'a str);

impl Ord for NaturalOrder<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        let mut left = self.0.as_bytes();
        let mut right = other.0.as_bytes();
        while let ([a, left_rest @ ..], [b, right_rest @ ..]) = (left, right) {
            let order = if a.is_ascii_digit() && b.is_ascii_digit() {
                take_number(&mut left).cmp(&take_number(&mut right))
            } else {
                left = left_rest;
                right = right_rest;
                a.to_ascii_lowercase().cmp(&b.to_ascii_lowercase())
            };
            if order.is_ne() {
                return order;
            }
        }

        left.len().cmp(&right.len()).then_with(|| self.0.cmp(other.0))
    }
}

impl PartialOrd for NaturalOrder<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

fn take_number(text: &mut &[u8]) -> u64 {
    let mut number: u64 = 0;
    while let [digit @ b'0'..=b'9', rest @ ..] = *text {
        number = number.saturating_mul(10).saturating_add(u64::from(digit - b'0'));
        *text = rest;
    }
    number
}
