//! Moves our managers to the addresses that Docker's managers had, one at a time.
//!
//! A manager restarts for a new port. Three managers keep their quorum meanwhile; one or two accept
//! no write for a moment.

use super::check::check_nodes;
use crate::cluster::{NodeAddresses, read_unlock_key};
use crate::hosts::{SwarmHost, SwarmHosts, on_each, read};
use serde_json::json;
use std::{collections::BTreeMap, time::Duration};
use swarm_client::paths;
use swarm_console::error::CliResult;
use swarm_console::output::print_line;
use swarm_console::wait::{require, retry};
use swarm_types::{JoinRequest, LocalNodeState, Node, NodeId};

/// A locked manager cannot return the key to a run that continues. Only root reads the file, and
/// `/run` is in memory.
const UNLOCK_KEY_FILE: &str = "/run/swarm-adopt-unlock-key";
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn move_managers(
    hosts: &SwarmHosts,
    managers: &BTreeMap<NodeId, NodeAddresses>,
) -> CliResult {
    let local = hosts.local();
    let managers: Vec<_> = hosts
        .iter()
        .filter_map(|host| Some((host, managers.get(&host.record.docker_node_id)?)))
        .collect();

    let saved_key =
        local.host.run(&format!("[ ! -e {UNLOCK_KEY_FILE} ] || cat {UNLOCK_KEY_FILE}")).await?;
    let key = retry("reach all managers", async || {
        on_each(managers.iter().map(|(host, _)| *host), async |host| {
            ensure_unlocked(host, &saved_key).await
        })
        .await?;
        read_healthy_managers(local).await?;
        Ok(read_unlock_key(local).await?.unwrap_or_default())
    })
    .await?;
    if key != saved_key {
        let save_key = format!("umask 077; cat >{UNLOCK_KEY_FILE}");
        local.host.run_with(&save_key, key.as_bytes(), WRITE_TIMEOUT).await?;
    }

    for (host, addresses) in managers {
        if host.run_step(move_manager(local, host, addresses, &key)).await? {
            let addr = addresses.advertise.to_string();
            on_each(hosts.iter(), async |node| ensure_manager_known(node, &addr).await).await?;
            print_line(&format!("{}: the manager listens at {addr}", host.name()))?;
        }
    }

    local.host.run(&format!("rm -f {UNLOCK_KEY_FILE}")).await?;
    Ok(())
}

/// Returns `false` if the operator has demoted the node. It gets the port too, for a later
/// promotion.
async fn move_manager(
    local: &SwarmHost,
    host: &SwarmHost,
    addresses: &NodeAddresses,
    key: &str,
) -> CliResult<bool> {
    let port = addresses.listen.port();
    let request = JoinRequest {
        listen_addr: addresses.listen.to_string(),
        advertise_addr: addresses.advertise.to_string(),
        ..JoinRequest::default()
    };

    let observe_addr = async || {
        ensure_unlocked(host, key).await?;
        let id = host.membership().await?.node_id;
        require(!id.is_empty(), "the agent reports no node id")?;
        let node =
            read_healthy_managers(local).await?.into_iter().find(|node| node.id.as_str() == id);
        CliResult::Ok(node.and_then(|node| node.manager_status).map(|status| status.addr))
    };

    let action = format!("move the manager to port {port}");
    let is_manager = retry(&action, async || {
        let addr = observe_addr().await?;
        if addr.as_ref() != Some(&request.advertise_addr) {
            let listeners = host.host.run(&format!("ss -Hltn sport = :{port}")).await?;
            require(listeners.is_empty(), "another program listens on the port")?;
            host.agent.post(paths::RECONNECT).json(&request).finish().await?;
        }
        Ok(addr.is_some())
    })
    .await?;

    if is_manager {
        retry(&action, async || {
            require(
                observe_addr().await?.as_ref() == Some(&request.advertise_addr),
                "the other managers do not reach it there",
            )?;
            read_healthy_managers(host).await
        })
        .await?;
    }
    Ok(is_manager)
}

async fn read_healthy_managers(manager: &SwarmHost) -> CliResult<Vec<Node>> {
    let mut nodes: Vec<Node> = read(&manager.agent, "/nodes").await?;
    nodes.retain(|node| node.manager_status.is_some());
    check_nodes(&nodes).map(|()| nodes)
}

async fn ensure_unlocked(host: &SwarmHost, key: &str) -> CliResult {
    if host.membership().await?.local_node_state == LocalNodeState::Locked {
        require(!key.is_empty(), "its manager is locked; run `swarm unlock` there")?;
        host.agent.post("/swarm/unlock").json(&json!({"UnlockKey": key})).finish().await?;
    }
    Ok(())
}

/// A node stores the managers that its session reports. The workers of a single manager have no
/// session, and need the address.
async fn ensure_manager_known(node: &SwarmHost, addr: &str) -> CliResult {
    let check = async || {
        let managers = node.membership().await?.remote_managers.unwrap_or_default();
        require(managers.iter().any(|manager| manager.addr == addr), "the node has no session")
    };
    if check().await.is_ok() {
        return Ok(());
    }

    let action = format!("reach the manager at {addr}");
    let request = JoinRequest { remote_addrs: vec![addr.to_owned()], ..JoinRequest::default() };
    retry(&action, async || Ok(node.agent.post(paths::RECONNECT).json(&request).finish().await?))
        .await?;
    retry(&action, check).await
}
