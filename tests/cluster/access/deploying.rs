//! Deploys stacks over the API port.

use anyhow::Result;
use swarm_testkit::{Cluster, SLEEP};
use swarm_tests::TIMEOUT;

use super::shell::User;

pub(super) fn three_commands_deploy(cluster: &Cluster) -> Result<()> {
    let user = User::deployer(cluster, "shop")?;
    user.deploy("shop", &format!("services: {{web: {{image: '{SLEEP}'}}}}"))?.ok()?;
    cluster.wait_running("shop_web", 1, TIMEOUT)?;
    user.run("docker stack rm shop")?.ok().map(drop)
}
