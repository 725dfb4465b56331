//! Users, grants, quotas and the audit log, on two managers and a worker.
//!
//! The API port is on. Each check has its own users and stacks, and removes its services.

mod deploying;
mod shell;

use anyhow::Result;
use swarm_testkit::Cluster;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};

/// The host that runs the tasks of deployers.
const WORKER: u8 = 3;

const CHECKS: &[Check<Cluster>] = &[("three commands deploy a stack from outside", deploying::three_commands_deploy)];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("access", CheckOrder::Independent, set_up, CHECKS)]
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::formed(2, 1)?;
    shell::admin(&cluster, "swarm update --api=on")?;
    (1..WORKER).try_for_each(|manager| shell::wait_for_port(&cluster, manager))?;
    Ok(cluster)
}
