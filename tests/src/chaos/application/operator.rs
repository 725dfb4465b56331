//! Runs the commands of the admin and of the deployer of the stack `blog`.

use super::{
    DATABASE,
    installation::{Installation, RELEASES},
    plan::Operation,
};
use crate::{
    LONG_TIMEOUT,
    shell::{User, admin, host_command},
};
use anyhow::{Context, Result};
use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};
use swarm_testkit::{Cluster, run_with_timeout, until};

pub(super) struct Operator<'a> {
    installation: &'a Installation,
    deployer: User<'a>,
    shop_deployments: AtomicUsize,
    blog_deployments: AtomicUsize,
}

impl<'a> Operator<'a> {
    pub(super) fn new(installation: &'a Installation) -> Result<Self> {
        let deployer = User::create(&installation.cluster, "ci", "--role deployer --stack blog")?;
        Ok(Self {
            installation,
            deployer,
            shop_deployments: AtomicUsize::new(0),
            blog_deployments: AtomicUsize::new(0),
        })
    }

    /// `host` is drained or gets the database. After `timeout` the client is killed, and the
    /// cluster may continue its work.
    pub(super) fn run(
        &self,
        operation: Operation,
        manager: u8,
        host: u8,
        timeout: Duration,
    ) -> Result<()> {
        let installation = self.installation;
        let as_admin = |script: &str| host_command(&installation.cluster, manager, script);
        let deploy = |stack, count: &AtomicUsize| {
            let release = count.fetch_add(1, Ordering::Relaxed) % RELEASES;
            format!(
                "REGISTRY={} RELEASE={release} swarm stack deploy --quiet -c {stack}.yml {stack}",
                installation.registry_address
            )
        };
        let command = match operation {
            Operation::DeployShop => as_admin(&deploy("shop", &self.shop_deployments)),
            Operation::RollBackShop => as_admin("swarm stack rollback --quiet shop"),
            Operation::DeployBlog => {
                self.deployer.command_at(manager, &deploy("blog", &self.blog_deployments))
            }
            Operation::RollBackBlog => {
                self.deployer.command_at(manager, "swarm stack rollback --quiet blog")
            }
            Operation::RotateSecret => as_admin("date +%s%N | swarm secret update --quiet token -"),
            Operation::RotateCa => as_admin("swarm ca --rotate --quiet"),
            Operation::Drain => as_admin(&format!("swarm node drain --move-volumes h{host}")),
            Operation::MoveDatabase => as_admin(&format!("swarm volume move shop_data h{host}")),
            Operation::BackUp => as_admin("swarm backup run"),
        };
        installation.log(&format!("{operation:?} starts on h{manager}"));
        let output = run_with_timeout(command, timeout, None);
        let outcome = match &output {
            Ok(output) if output.status.success() => "succeeds".to_owned(),
            Ok(output) => format!("fails: {}", output.stderr.trim().replace('\n', " | ")),
            Err(error) => format!("is abandoned: {error:#}").replace('\n', " | "),
        };
        installation.log(&format!("{operation:?} {outcome}"));
        output?.ok().map(drop)
    }

    /// Returns whether the host was drained. A failed drain leaves it active.
    pub(super) fn end_drain(&self, host: u8) -> Result<bool> {
        let node = until("the node", LONG_TIMEOUT, || self.installation.cluster.node(host))?;
        let activate = format!("swarm node update --availability active h{host}");
        until("the end of the drain", LONG_TIMEOUT, || {
            admin(&self.installation.cluster, &activate)
        })?;
        Ok(node["Spec"]["Availability"] == "drain")
    }
}

/// Returns the host of the newest task of the database that has a node.
pub(super) fn find_database(cluster: &Cluster) -> Result<u8> {
    until("the host of the database", LONG_TIMEOUT, || {
        let nodes = cluster.nodes()?;
        let mut tasks = cluster.tasks(DATABASE)?;
        tasks.sort_by_key(|task| task["CreatedAt"].to_string());
        let node = tasks
            .iter()
            .rev()
            .find_map(|task| nodes.iter().find(|node| node["ID"] == task["NodeID"]));
        let name = node
            .and_then(|node| node["Description"]["Hostname"].as_str())
            .context("no task has a node")?;
        Ok(name.trim_start_matches('h').parse()?)
    })
}
