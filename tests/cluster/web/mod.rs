//! The web UI on three managers.
//!
//! The API port and the proxy are on. Each check removes its services, and leaves all managers running.

use anyhow::Result;
use swarm_testkit::Cluster;
use swarm_tests::TIMEOUT;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::swarm_stdout;

const API_PORT: u16 = 2376;

const CHECKS: &[Check<Cluster>] = &[];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("web", CheckOrder::Independent, set_up, CHECKS)]
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::formed(3, 0)?;
    swarm_stdout(&cluster, "update --api=on --proxy=on")?;
    wait_for_managers(&cluster)?;
    Ok(cluster)
}

fn wait_for_managers(cluster: &Cluster) -> Result<()> {
    cluster.wait_ready(3, 0)?;
    for host in cluster.testbed().hosts() {
        cluster.until("the API port", TIMEOUT, || host.connect((host.ip(), API_PORT), TIMEOUT))?;
    }
    Ok(())
}
