//! Installs Swarm on the hosts, and joins them with the roles, labels and addresses that they have
//! in Docker.
//!
//! The agent reads the engine's labels and generic resources from dockerd, so they need no copy.

use super::check::{ClusterFlags, PlannedNode, plan_nodes};
use super::members::{ADOPTED_LABEL, node_ids, read_members, read_unlock_key};
use crate::hosts::{SwarmHost, SwarmHosts, on_each, read};
use std::io::IsTerminal as _;
use swarm_client::paths;
use swarm_console::error::{CliError, CliResult};
use swarm_console::output::{print, warn};
use swarm_console::progress::hosts::Progress;
use swarm_console::wait::{require, retry};
use swarm_console::wording::format_line;
use swarm_hosts::{SSH_LABEL, collect_all, ensure_node_labels, for_each_host};
use swarm_types::{
    CaConfig, Finding, InitRequest, JoinRequest, LocalNodeState, Network, Node, NodeSpec,
    OPTION_ENCRYPTED, Reachability, Role, Severity, Swarm,
};

/// Returns when all nodes are ready and reach each other.
pub(crate) async fn ensure(hosts: &SwarmHosts, flags: &ClusterFlags) -> CliResult {
    let nodes = plan_nodes(hosts, flags).await?;
    let local = hosts.local();
    let progress = &Progress::new(hosts.iter().map(|host| host.name().to_owned()));

    let installations = for_each_host(&nodes, |node| {
        node.checked.ensure_installed(move |text| progress.set(node.host.name(), text))
    });
    collect_all(installations.await)?;

    local.run_step(ensure_initialized(&nodes[0])).await?;
    // The tokens of another cluster must reach no host.
    retry("reach the new manager", async || read_members(local).await).await?;

    let (managers, workers): (Vec<_>, Vec<_>) =
        nodes[1..].iter().partition(|node| node.host.record.is_manager);
    for node in managers {
        node.host.run_step(ensure_joined(local, node)).await?;
    }
    let joined =
        for_each_host(workers, |node| node.host.run_step(ensure_joined(local, node))).await;
    CliError::join(joined.into_iter().filter_map(Result::err).collect())?;

    let ids = node_ids(hosts).await?;
    on_each(hosts.iter(), async |host| {
        let NodeSpec { mut labels, role, .. } = read_docker_spec(local, host).await?;
        labels.insert(SSH_LABEL.to_owned(), host.record.destination.clone());
        ensure_node_labels(&local.host, ids[&host.record.docker_node_id], &labels).await?;
        progress.set(host.name(), &format!("ready as a {role}"));
        Ok(())
    })
    .await?;

    show_unlock_key(local).await?;
    retry("connect all nodes", async || check_paths(local).await).await
}

async fn ensure_initialized(node: &PlannedNode<'_>) -> CliResult {
    let local = node.host;
    if is_member(local).await? {
        return Ok(());
    }

    let request = InitRequest {
        listen_addr: node.addresses.listen.to_string(),
        advertise_addr: node.addresses.advertise.to_string(),
        data_path_addr: node.addresses.data_path.clone(),
        availability: read_docker_spec(local, local).await?.availability,
        ..copy_settings(read(&local.docker, "/swarm").await?)
    };

    let init = local.agent.post("/swarm/init").query("adopt", "1");
    Ok(init.json(&request).unversioned().finish().await?)
}

/// Our cluster has a root certificate of its own, so only the expiry of Docker's CA applies.
fn copy_settings(docker: Swarm) -> InitRequest {
    let Swarm { id, mut spec, data_path_port, default_addr_pool, subnet_size, .. } = docker;
    spec.labels.insert(ADOPTED_LABEL.to_owned(), id.to_string());
    spec.ca_config =
        CaConfig { node_cert_expiry: spec.ca_config.node_cert_expiry, ..CaConfig::default() };

    let auto_lock_managers = spec.encryption_config.auto_lock_managers;
    InitRequest {
        data_path_port,
        default_addr_pool,
        subnet_size,
        auto_lock_managers,
        spec,
        ..InitRequest::default()
    }
}

async fn ensure_joined(local: &SwarmHost, node: &PlannedNode<'_>) -> CliResult {
    if is_member(node.host).await? {
        return Ok(());
    }

    // The previous join of a manager may still be changing the membership.
    let (swarm, leader) = retry("reach the new managers", async || {
        let nodes: Vec<Node> = read(&local.agent, "/nodes").await?;
        let leader = nodes
            .into_iter()
            .filter_map(|node| node.manager_status)
            .find(|status| status.leader)
            .ok_or("they have no leader")?;
        Ok((read::<Swarm>(&local.agent, "/swarm").await?, leader.addr))
    })
    .await?;

    let tokens = swarm.join_tokens.ok_or("the manager sent no join tokens")?;
    let request = JoinRequest {
        listen_addr: node.addresses.listen.to_string(),
        advertise_addr: node.addresses.advertise.to_string(),
        data_path_addr: node.addresses.data_path.clone(),
        remote_addrs: vec![leader],
        join_token: if node.host.record.is_manager { tokens.manager } else { tokens.worker },
        availability: read_docker_spec(local, node.host).await?.availability,
    };

    match node.host.agent.post("/swarm/join").query("adopt", "1").json(&request).finish().await {
        // A slow join continues after its request has timed out.
        Err(error) if !is_member(node.host).await? => Err(error.into()),
        _ => Ok(()),
    }
}

/// Waits for the result of a join that is in progress.
async fn is_member(host: &SwarmHost) -> CliResult<bool> {
    retry("join the new cluster", async || {
        let info = host.membership().await?;
        require(
            info.local_node_state != LocalNodeState::Pending,
            format!("the node is pending {}", info.error).trim_end(),
        )?;
        Ok(info.local_node_state == LocalNodeState::Active)
    })
    .await
}

async fn read_docker_spec(local: &SwarmHost, host: &SwarmHost) -> CliResult<NodeSpec> {
    Ok(read::<Node>(&local.docker, &format!("/nodes/{}", host.record.docker_node_id)).await?.spec)
}

/// Only a terminal gets the key, because other output often ends in a log.
async fn show_unlock_key(local: &SwarmHost) -> CliResult {
    let Some(key) = retry("read the unlock key", async || read_unlock_key(local).await).await?
    else {
        return Ok(());
    };

    warn(
        "WARNING: autolock is on, and Docker's key does not unlock the new managers. Store the \
         key from `swarm unlock-key` now.",
    );
    if std::io::stdout().is_terminal() { print(&format!("\n    {key}\n\n")) } else { Ok(()) }
}

async fn check_paths(local: &SwarmHost) -> CliResult {
    let nodes: Vec<Node> = read(&local.agent, "/nodes").await?;
    for node in nodes.iter().filter(|node| node.spec.role == Role::Manager) {
        let is_reachable = node
            .manager_status
            .as_ref()
            .is_some_and(|status| status.reachability == Reachability::Reachable);
        require(
            is_reachable,
            format!("the manager on {} is unreachable", node.description.hostname),
        )?;
    }

    let networks: Vec<Network> = read(&local.docker, "/networks").await?;
    let needs_encryption =
        networks.iter().any(|network| network.options.contains_key(OPTION_ENCRYPTED));
    let findings: Vec<Finding> = read(&local.agent, paths::DOCTOR).await?;
    let faults = findings.iter().filter(|finding| blocks_services(finding, needs_encryption));
    CliError::join(faults.map(|finding| format_line(finding).into()).collect())
}

/// The doctor only warns of a path that no network uses yet.
fn blocks_services(finding: &Finding, needs_encryption: bool) -> bool {
    match finding.check.as_str() {
        "vxlan-path" => finding.severity != Severity::Ok,
        "wireguard-path" => needs_encryption && finding.severity != Severity::Ok,
        "node" | "nft" | "vxlan" | "manager-path" => finding.severity == Severity::Error,
        _ => false,
    }
}
