//! Counts the tasks and compiles the routes of a view.

use crate::{routes::visible_routes, store::Peer};
use swarm_access::View;
use swarm_health::Tally;
use swarm_types::{Timestamp, routes::RouteList};

/// The passes over the whole view that the problems share with the other summaries.
pub(crate) struct ClusterSurvey {
    pub(in crate::api) now: Timestamp,
    pub(in crate::api) peers: Vec<Peer>,
    pub(in crate::api) tally: Tally,
    pub(in crate::api) routes: RouteList,
}

impl ClusterSurvey {
    pub(crate) fn new(view: &View, peers: Vec<Peer>) -> Self {
        let now = crate::now();
        Self { now, peers, tally: Tally::new(view, now), routes: visible_routes(view, now) }
    }
}
