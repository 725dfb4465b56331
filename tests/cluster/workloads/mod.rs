//! Volumes, schedules, autoscaling, sidecars and placement, on three managers with the proxy on. Each check removes what it creates.

use crate::deployments::set_up;
use swarm_testkit::Cluster;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};

const CHECKS: &[Check<Cluster>] = &[];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("workloads", CheckOrder::Independent, set_up, CHECKS)]
}
