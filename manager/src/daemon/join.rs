//! Makes this manager a member of the Raft group, and waits for the end of that membership.

use super::{identity::Identity, new_cluster::create_cluster};
use crate::{
    config::Config,
    control::Phase,
    recovery::{force_new, member::MemberFile, rebuild, restore},
};
use anyhow::{Context, Result, bail};
use std::time::Duration;
use swarm_protocol::{
    EXIT_NOT_MEMBER, ErrorCode, InitFile, ManagerAddresses, RaftJoinRequest, calls,
};
use swarm_raft::{Member, RaftNode};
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
    addresses_rx: watch::Receiver<ManagerAddresses>,
) -> Result<bool> {
    if member.forcing {
        force_new::finish(
            &config.state_dir,
            member,
            raft,
            identity.node_id,
            &config.advertise_addr,
        )
        .await?;
    } else if member.finished && !raft.resume_if_member().await {
        return Ok(false);
    }

    if !member.finished {
        let reason = member.rebuild.as_ref().map_or_else(String::new, |rebuild| {
            format!("rebuilding from the other managers: {}", rebuild.reason)
        });
        phase.send_replace(Phase::Joining(reason));

        match (identity.restored.take(), init, &identity.new_root) {
            (Some(state), ..) => {
                let own = Member { node_id: identity.node_id, addr: config.advertise_addr.clone() };
                restore::install(raft, state, own).await?
            }
            (None, Some(init), Some(new_root)) => {
                create_cluster(config, identity, init, new_root, raft).await?
            }
            _ => {
                let request = RaftJoinRequest {
                    node_id: identity.node_id,
                    raft_id: member.raft_id,
                    addr: config.advertise_addr.clone(),
                };
                let rebuilt_from = member.rebuild.iter().flat_map(|rebuild| &rebuild.managers);
                let managers = config.join.iter().chain(rebuilt_from).cloned().collect();
                let has_joined = join_cluster(raft, &request, managers, addresses_rx).await?;
                if !has_joined {
                    return Ok(false);
                }
            }
        }

        raft.until_member().await?;
        rebuild::finish(&config.state_dir, member)?;
    }

    // The manager is ready once its state has the cluster object. A joining manager receives that
    // from the leader.
    let mut state = raft.store().watch_state();
    state.wait_for(|s| s.cluster().is_some()).await.context("the state machine stopped")?;
    Ok(true)
}

/// Sends join requests until the leader has made this node a voter. Returns `false` if the node was
/// demoted meanwhile.
async fn join_cluster(
    raft: &RaftNode,
    request: &RaftJoinRequest,
    mut managers: Vec<String>,
    addresses_rx: watch::Receiver<ManagerAddresses>,
) -> Result<bool> {
    let mut hint: Option<String> = None;
    loop {
        // An interrupted join can leave a voter that its node object does not record. Agents learn
        // of it only after another request.
        let is_recorded = raft
            .store()
            .state()
            .node(request.node_id)
            .is_some_and(|n| n.raft_id == Some(request.raft_id));
        if raft.is_voter() && is_recorded {
            return Ok(true);
        }

        // All managers that were known at the start may be demoted before the join ends.
        let contacts = addresses_rx.borrow().contacts.clone();
        for addr in contacts.into_iter().chain(raft.other_member_addrs()) {
            if !managers.contains(&addr) {
                managers.push(addr);
            }
        }
        let Some(addr) = hint.take().or_else(|| managers.first().cloned()) else {
            bail!("no manager address to join was given");
        };

        match raft.peers.call::<calls::JoinRaft>(&addr, request).await {
            Ok(recorded) => {
                tracing::info!(
                    leader = %addr,
                    own = %recorded,
                    role = %Role::Manager,
                    "joined the managers"
                );
                return Ok(true);
            }
            Err(RpcError::Status { code: Some(ErrorCode::NodeDemoted), .. }) => return Ok(false),
            Err(RpcError::Status { status, message, leader, .. }) => {
                if matches!(status, http::StatusCode::FORBIDDEN | http::StatusCode::NOT_FOUND) {
                    bail!("{message}");
                }
                tracing::warn!(%addr, %status, %message, "the join request was rejected; retrying");
                hint = leader.filter(|leader| *leader != addr);
            }
            Err(error) => {
                tracing::warn!(
                    %addr,
                    error = crate::chain(&error),
                    "could not send the join request; retrying"
                )
            }
        }

        // A rejection that names another leader needs no delay.
        if hint.is_none() {
            managers.rotate_left(1);
            tokio::time::sleep(JOIN_RETRY).await;
        }
    }
}

pub(super) fn exit_as_removed() -> u8 {
    tracing::info!("this manager was removed from the Raft group");
    EXIT_NOT_MEMBER
}

/// Waits for the end of this node's Raft membership, and returns the exit code.
pub(super) async fn until_removed(
    raft: &RaftNode,
    addresses_rx: watch::Receiver<ManagerAddresses>,
) -> Result<u8> {
    let list_contacts = || addresses_rx.borrow().contacts.clone();

    tokio::select! {
        () = raft.until_removal_confirmed(list_contacts) => Ok(exit_as_removed()),
        applied = raft.until_removal_applied() => {
            applied?;
            tracing::info!("this node is no longer a manager");
            Ok(EXIT_NOT_MEMBER)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::{body::Body, response::IntoResponse};
    use futures_util::future::BoxFuture;
    use http::{Request, Response};
    use std::{io::ErrorKind, sync::Arc};
    use swarm_raft::Tuning;
    use swarm_raftlog::Keys;
    use swarm_store::{
        call::Msgpack,
        peer::{Peers, Transport},
    };
    use swarm_types::NodeId;

    /// Only the manager at `new:2377` runs. The agent learns of it after the first failed request.
    struct ReplacedManager(watch::Sender<ManagerAddresses>);

    impl Transport for ReplacedManager {
        fn send<'a>(
            &'a self,
            addr: &'a str,
            _request: Request<Body>,
        ) -> BoxFuture<'a, Result<Response<Body>, RpcError>> {
            self.0.send_modify(|addresses| addresses.contacts = vec!["new:2377".into()]);
            Box::pin(async move {
                match addr {
                    "new:2377" => Ok(Msgpack("own:2377").into_response()),
                    _ => Err(RpcError::connect(addr, ErrorKind::ConnectionRefused)),
                }
            })
        }

        fn accepts_connections<'a>(&'a self, _addr: &'a str) -> BoxFuture<'a, bool> {
            Box::pin(async { true })
        }
    }

    #[tokio::test]
    async fn a_join_outlasts_the_managers_that_were_known_at_its_start() {
        let dir = tempfile::tempdir().expect("a directory");
        let keys = Keys::open(dir.path(), None).expect("keys");
        let (addresses_tx, addresses_rx) = watch::channel(ManagerAddresses::default());
        let peers = Arc::new(Peers::with_transport(Arc::new(ReplacedManager(addresses_tx))));
        let raft =
            RaftNode::open(dir.path(), &keys, 1, peers, &Tuning::default()).await.expect("opens");
        let request = RaftJoinRequest {
            node_id: NodeId::from_random([1; 16]),
            raft_id: 1,
            addr: "own:2377".into(),
        };
        let joining = join_cluster(&raft, &request, vec!["old:2377".into()], addresses_rx);
        assert!(
            tokio::time::timeout(Duration::from_secs(20), joining)
                .await
                .expect("the join ends")
                .expect("the join succeeds")
        );
        raft.shutdown().await;
    }
}
