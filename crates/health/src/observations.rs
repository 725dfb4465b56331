//! Defines the input of the rules.

use crate::tally::Tally;
use std::collections::BTreeMap;
use swarm_access::View;
use swarm_types::{Finding, ServiceId, Timestamp, routes::RouteList};

/// The state, and what a manager knows beside it.
pub struct Observations<'a> {
    pub view: &'a View,
    pub now: Timestamp,
    /// It must come from the same view, like `routes`.
    pub tally: &'a Tally,
    pub routes: &'a RouteList,
    /// The results of the checks that need a host or Raft.
    pub findings: &'a [Finding],
    /// The autoscaler's message for each service that cannot follow its load.
    pub autoscale_obstacles: &'a BTreeMap<ServiceId, String>,
}
