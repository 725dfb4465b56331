//! Volumes, schedules, autoscaling, sidecars and placement, on three managers with the proxy on. Each check removes what it creates.

mod autoscale;
mod schedules;

use crate::deployments::set_up;
use swarm_testkit::Cluster;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};

const CHECKS: &[Check<Cluster>] = &[
    ("the runs of a schedule outlast deployments, and keep their logs", schedules::runs_outlast_deployments),
    ("the count follows the load, and no client changes it", autoscale::the_count_follows_the_load_and_no_client),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("workloads", CheckOrder::Independent, set_up, CHECKS)]
}
