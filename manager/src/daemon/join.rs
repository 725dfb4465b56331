//! Makes this manager a member of the Raft group, and waits for the end of that membership.

use super::{identity::Identity, new_cluster::create_cluster};
use crate::{
    config::Config,
    control::Phase,
    raft::{Member, RaftNode},
    recovery::{force_new, member::MemberFile, rebuild, restore},
};
use anyhow::{Context, Result, bail};
use std::time::Duration;
use swarm_protocol::{EXIT_NOT_MEMBER, ErrorCode, InitFile, RaftJoinRequest, paths};
use swarm_rpc::RpcError;
use swarm_types::Role;
use tokio::sync::watch;

/// The delay between two join attempts.
const JOIN_RETRY: Duration = Duration::from_millis(500);

/// Creates, joins or resumes the Raft group. Returns whether this manager is a member.
pub(super) async fn become_member(
    config: &Config,
    identity: &mut Identity,
    init: Option<&InitFile>,
    member: &mut MemberFile,
    raft: &RaftNode,
    phase: &watch::Sender<Phase>,
) -> Result<bool> {
    if member.forcing {
        force_new::finish(&config.state_dir, member, raft, identity.node_id, &config.advertise_addr).await?;
    } else if member.finished && !raft.resume_if_member().await {
        return Ok(false);
    }
    if !member.finished {
        let reason =
            member.rebuild.as_ref().map_or_else(String::new, |rebuild| format!("rebuilding from the other managers: {}", rebuild.reason));
        phase.send_replace(Phase::Joining(reason));
        match (identity.restored.take(), init, &identity.new_root) {
            (Some(state), ..) => {
                restore::install(raft, state, Member { node_id: identity.node_id, addr: config.advertise_addr.clone() }).await?
            }
            (None, Some(init), Some(new_root)) => create_cluster(config, identity, init, new_root, raft).await?,
            _ => {
                if !join_cluster(config, identity, raft, member).await? {
                    return Ok(false);
                }
            }
        }
        raft.until_member().await?;
        rebuild::finish(&config.state_dir, member)?;
    }
    // The manager is ready once its state has the cluster object. A joining manager receives that from the leader.
    let mut state = raft.store().watch_state();
    state.wait_for(|s| s.cluster().is_some()).await.context("the state machine stopped")?;
    Ok(true)
}

/// Sends join requests until the leader has made this node a voter. Returns `false` if the node was demoted meanwhile.
async fn join_cluster(config: &Config, identity: &Identity, raft: &RaftNode, member: &MemberFile) -> Result<bool> {
    let raft_id = member.raft_id;
    let rebuilt_from = member.rebuild.iter().flat_map(|rebuild| &rebuild.managers);
    let managers: Vec<&String> = config.join.iter().chain(rebuilt_from).collect();
    let request = RaftJoinRequest { node_id: identity.node_id, raft_id, addr: config.advertise_addr.clone() };
    let mut hint: Option<String> = None;
    for attempt in 0usize.. {
        // An interrupted join can leave a voter that its node object does not record. Agents learn of it only after another request.
        let is_recorded = raft.store().state().node(identity.node_id).is_some_and(|n| n.raft_id == Some(raft_id));
        if raft.is_voter() && is_recorded {
            return Ok(true);
        }
        let known: Vec<&String> = hint.iter().chain(managers.iter().copied()).collect();
        let Some(addr) = known.get(if hint.is_some() { 0 } else { attempt % known.len().max(1) }).map(|a| (*a).clone()) else {
            bail!("no manager address to join was given");
        };
        hint = None;
        match raft.peers.call::<_, String>(&addr, paths::RAFT_JOIN, &request).await {
            Ok(recorded) => {
                tracing::info!(leader = %addr, own = %recorded, role = %Role::Manager, "joined the managers");
                return Ok(true);
            }
            Err(RpcError::Status { code: Some(ErrorCode::NodeDemoted), .. }) => return Ok(false),
            Err(RpcError::Status { status, message, leader, .. }) => {
                if matches!(status, http::StatusCode::FORBIDDEN | http::StatusCode::NOT_FOUND) {
                    bail!("{message}");
                }
                tracing::warn!(%addr, %status, %message, "the join request was rejected; retrying");
                hint = leader.filter(|l| *l != addr);
            }
            Err(error) => tracing::warn!(%addr, error = crate::chain(&error), "could not send the join request; retrying"),
        }
        if hint.is_none() {
            tokio::time::sleep(JOIN_RETRY).await;
        }
    }
    Ok(true)
}

pub(super) fn exit_as_removed() -> u8 {
    tracing::info!("this manager was removed from the Raft group");
    EXIT_NOT_MEMBER
}

/// Waits for the end of this node's Raft membership, and returns the exit code.
pub(super) async fn until_removed(raft: &RaftNode) -> Result<u8> {
    tokio::select! {
        () = raft.until_removal_confirmed() => Ok(exit_as_removed()),
        applied = raft.until_removal_applied() => {
            applied?;
            tracing::info!("this node is no longer a manager");
            Ok(EXIT_NOT_MEMBER)
        }
    }
}
