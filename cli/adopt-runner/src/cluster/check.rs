//! Checks that every host can join our cluster. Changes nothing.

use super::addresses::NodeAddresses;
use super::members::{describe_foreign_member, read_members};
use crate::hosts::{SwarmHost, SwarmHosts, on_each, read};
use std::collections::BTreeMap;
use std::path::PathBuf;
use swarm_console::error::{CliError, CliResult};
use swarm_console::wait::require;
use swarm_hosts::{Candidate, CheckOptions, CheckedHost, check_hosts};
use swarm_types::{LocalNodeState, Node, NodeId, Role, Swarm, SwarmInfo};

#[derive(clap::Args, Debug, Clone)]
pub struct ClusterFlags {
    /// Package to install on the hosts (default: the programs that this command belongs to)
    #[arg(long, value_name = "string")]
    package: Option<PathBuf>,
    /// TCP port of the new managers until "swarm adopt finish"
    #[arg(long, value_name = "uint16", default_value_t = 2378, value_parser = clap::value_parser!(u16).range(1..))]
    manager_port: u16,
}

#[derive(Debug, Default)]
pub(crate) struct ClusterReport {
    /// What happens to each of Docker's nodes. Empty if there is a problem.
    pub(crate) actions: BTreeMap<NodeId, String>,
    pub(crate) problems: Vec<String>,
}

pub(super) struct PlannedNode<'a> {
    pub(super) host: &'a SwarmHost,
    pub(super) checked: CheckedHost,
    pub(super) addresses: NodeAddresses,
}

pub(crate) async fn check(hosts: &SwarmHosts, flags: &ClusterFlags) -> CliResult<ClusterReport> {
    Ok(match plan_nodes(hosts, flags).await {
        Ok(nodes) => ClusterReport {
            actions: nodes.iter().map(PlannedNode::describe).collect(),
            problems: Vec::new(),
        },
        Err(error) => ClusterReport {
            actions: BTreeMap::new(),
            problems: error.to_string().lines().map(str::to_owned).collect(),
        },
    })
}

/// Keeps the order of the hosts.
pub(super) async fn plan_nodes<'a>(
    hosts: &'a SwarmHosts,
    flags: &ClusterFlags,
) -> CliResult<Vec<PlannedNode<'a>>> {
    let observed = on_each(hosts.iter(), async |host| {
        let mut addresses = NodeAddresses::observe(host).await?;
        // A worker binds no TCP port.
        if host.record.is_manager {
            require(
                addresses.listen.port() != flags.manager_port,
                "Docker's manager has this port; choose another --manager-port",
            )?;
            addresses = addresses.with_port(flags.manager_port);
        }

        let role = if host.record.is_manager { Role::Manager } else { Role::Worker };
        let facts = swarm_hosts::observe(&host.host).await?;
        let address = addresses.advertise.ip();
        Ok((Candidate { host: host.host.clone(), facts, role, address }, addresses))
    });
    let (candidates, addresses): (Vec<_>, Vec<_>) = observed.await?.into_iter().unzip();

    let local_agent = candidates[0].facts.agent.as_ref();
    let has_cluster =
        local_agent.is_some_and(|info| info.local_node_state == LocalNodeState::Active);
    let members = if has_cluster { read_members(hosts.local()).await? } else { Vec::new() };
    let memberships = hosts
        .iter()
        .zip(&candidates)
        .filter_map(|(host, candidate)| Some((host, candidate.facts.agent.as_ref()?)));
    let problems =
        memberships.filter_map(|(host, info)| check_membership(host, info, &members).err());
    CliError::join(problems.collect())?;

    let docker: Swarm = read(&hosts.local().docker, "/swarm").await?;
    let defaults = CheckOptions::default();
    let options = CheckOptions {
        package: flags.package.clone(),
        manager_port: flags.manager_port,
        data_path_port: u16::try_from(docker.data_path_port)
            .ok()
            .filter(|port| *port != 0)
            .unwrap_or(defaults.data_path_port),
        managers: members
            .iter()
            .filter_map(|node| node.manager_status.as_ref()?.addr.parse().ok())
            .collect(),
        beside_docker_swarm: true,
        ..defaults
    };

    let checked = check_hosts(candidates, &options).await?;
    Ok(hosts
        .iter()
        .zip(checked)
        .zip(addresses)
        .map(|((host, checked), addresses)| PlannedNode { host, checked, addresses })
        .collect())
}

fn check_membership(host: &SwarmHost, info: &SwarmInfo, members: &[Node]) -> CliResult {
    match info.local_node_state {
        // The agent completes or reverts an interrupted join by itself.
        LocalNodeState::Inactive | LocalNodeState::Pending => Ok(()),
        LocalNodeState::Active => require(
            members.iter().any(|node| node.id.as_str() == info.node_id),
            describe_foreign_member(host),
        ),
        LocalNodeState::Locked => {
            Err(host.host.error("its manager is locked; run `swarm unlock` there").into())
        }
        LocalNodeState::Error => {
            require(info.node_id.is_empty(), format!("{}: {}", host.name(), info.error))
        }
    }
}

impl PlannedNode<'_> {
    fn describe(&self) -> (NodeId, String) {
        let candidate = &self.checked.candidate;
        let has_joined =
            candidate.facts.agent.as_ref().is_some_and(|info| !info.node_id.is_empty());

        let mut steps = self.checked.installation_steps();
        steps.push(match candidate.role {
            _ if has_joined => "has joined".to_owned(),
            Role::Manager => format!("join as a manager at {}", self.addresses.advertise),
            Role::Worker => format!("join as a worker at {}", self.addresses.advertise.ip()),
        });
        if !self.addresses.data_path.is_empty() {
            steps.push(format!("data path at {}", self.addresses.data_path));
        }
        (self.host.record.docker_node_id, steps.join(", "))
    }
}
