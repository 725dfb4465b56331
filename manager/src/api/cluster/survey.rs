//! Counts the tasks and compiles the routes of a view, and defines what only the leader adds to
//! them.

use crate::{routes::visible_routes, store::Peer};
use std::collections::BTreeMap;
use swarm_access::View;
use swarm_health::Tally;
use swarm_types::{Finding, ServiceId, Timestamp, routes::RouteList};

pub(in crate::api) const LEADER_FAULTS_PATH: &str = "/swarm/leader-faults";

/// The faults that only the leader observes. A follower requests them at [`LEADER_FAULTS_PATH`].
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(in crate::api) struct LeaderFaults {
    pub(super) controllers: Vec<Finding>,
    pub(super) autoscale_obstacles: BTreeMap<ServiceId, String>,
    pub(super) login_failures: Vec<swarm_health::LoginFailure>,
    pub(super) slow_backups: Vec<swarm_health::SlowBackup>,
}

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
