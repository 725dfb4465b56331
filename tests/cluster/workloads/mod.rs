//! Volumes, schedules, autoscaling, sidecars and placement, on three managers with the proxy on. Each check removes what it creates.

mod schedules;

use crate::deployments::set_up;
use swarm_testkit::Cluster;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};

const CHECKS: &[Check<Cluster>] =
    &[("the runs of a schedule outlast deployments, and keep their logs", schedules::runs_outlast_deployments)];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("workloads", CheckOrder::Independent, set_up, CHECKS)]
}
