//! Stops the writes of an older epoch when it meets a newer one.
//!
//! `--force-new-cluster` and `swarm restore` start a new epoch while the former managers may only
//! be cut off, locked or switched off. Each manager therefore keeps announcing its epoch to them.
//! Its certificate is the proof, because the cluster's CA wrote the epoch into it.
//!
//! Invariants:
//! - A superseded cluster keeps its state and serves reads and backups. Only the operator gives it
//!   up or forces a newer epoch from it.
//! - Only a cluster that one of its own nodes superseded releases its workers. A restored copy may
//!   be a rehearsal, and must not take them.
//! - A removed node supersedes nothing, because its old disk must not stop the cluster.

use axum::{Extension, extract::State as AxumState};
use futures_util::future::join_all;
use http::StatusCode;
use std::{sync::Arc, time::Duration};
use swarm_dispatcher::epoch_choice::{correct_restored_epoch, unix_time};
use swarm_pki::{LiveIdentity, Peer};
use swarm_protocol::{ErrorCode, ManagerAddresses, NO_LEADER, calls};
use swarm_rpc::RpcError;
use swarm_state::{Batch, Change, Cluster, Object, Successor};
use swarm_store::{
    Leadership, Store,
    call::{CallError, Msgpack, caller, node_of},
    epochs::{CHECK, describe, superseded},
    peer::Peers,
};
use swarm_types::{Actor, Finding, RemoteManager};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

/// Bounds the time for which two epochs that reach each other both accept writes.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(2);
/// The receiver commits a write before it responds.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(5);
/// A restore corrects its epoch for this long. Later the cluster may be stale itself, and only the
/// operator can tell.
const CORRECTION_WINDOW: Duration = Duration::from_secs(120);

/// Records the caller as the successor if its certificate has a newer epoch. Returns whether it
/// has.
///
/// # Errors
/// 421 if the epoch is newer and this manager does not lead; 503 if the successor cannot be stored.
/// The caller repeats its announcement.
pub(crate) async fn receive_announcement(
    AxumState(store): AxumState<Store>,
    Extension(peer): Extension<Peer>,
    Msgpack(addr): Msgpack<String>,
) -> Result<Msgpack<bool>, CallError> {
    let identity = caller(&peer)?;
    let state = store.state();
    let Some(cluster) = state.cluster().filter(|cluster| cluster.epoch < identity.epoch()) else {
        return Ok(Msgpack(false));
    };

    // An earlier announcement has recorded this epoch or a newer one.
    if cluster.superseded_by.as_ref().is_some_and(|known| known.epoch >= identity.epoch()) {
        return Ok(Msgpack(true));
    }

    let not_leader =
        |leader| CallError { leader, ..CallError::new(StatusCode::MISDIRECTED_REQUEST, NO_LEADER) };
    match &*store.leadership().borrow() {
        Leadership::Local { .. } => {}
        Leadership::Other(leader) => return Err(not_leader(Some(leader.addr.clone()))),
        Leadership::None => return Err(not_leader(None)),
    }

    let successor = Successor {
        epoch: identity.epoch(),
        manager: RemoteManager { node_id: node_of(identity)?, addr },
    };
    let updated = Cluster { superseded_by: Some(successor), ..(**cluster).clone() };
    let changes = vec![Change::update(Object::Cluster(Arc::new(updated)))];
    let stored = store.propose(Batch { by: Actor::Operator, guards: vec![], changes }).await;
    stored
        .map_err(|error| CallError::new(StatusCode::SERVICE_UNAVAILABLE, crate::chain(&error)))?;

    if let Some(finding) = superseded(&store.state()) {
        tracing::error!("{}", describe(&finding));
    }
    Ok(Msgpack(true))
}

/// Announces this manager's epoch to the former managers.
pub(crate) struct EpochAnnouncer {
    pub(crate) store: Store,
    pub(crate) peers: Arc<Peers>,
    pub(crate) identity: Arc<LiveIdentity>,
    pub(crate) addresses_rx: watch::Receiver<ManagerAddresses>,
    /// One finding for each former manager that still runs.
    pub(crate) findings_tx: watch::Sender<Vec<Finding>>,
    /// Whether this process has restored the backup. A stored time would depend on the clock.
    pub(crate) has_restored: bool,
}

impl EpochAnnouncer {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let started = Instant::now();
        loop {
            let own_addr = self.addresses_rx.borrow().advertise.clone();
            if self.has_restored && started.elapsed() < CORRECTION_WINDOW {
                self.correct_epoch(&own_addr).await;
            }

            let announcements =
                self.former_managers().into_iter().map(|manager| self.announce(manager, &own_addr));
            let findings: Vec<_> = join_all(announcements).await.into_iter().flatten().collect();
            for new in
                findings.iter().filter(|finding| !self.findings_tx.borrow().contains(finding))
            {
                tracing::warn!("{}", describe(new));
            }

            self.findings_tx.send_replace(findings);
            sleep(ANNOUNCE_INTERVAL).await;
        }
    }

    /// Passes an epoch that a wrong clock has put ahead of the restore, unless another manager has
    /// joined or a former one responds.
    async fn correct_epoch(&self, own_addr: &str) {
        let Some(cluster) = correct_restored_epoch(&self.store.state(), unix_time()) else {
            return;
        };

        let others = cluster.former_managers.iter().filter(|manager| manager.addr != own_addr);
        let probes: Vec<_> =
            others.map(|manager| self.peers.accepts_connections(&manager.addr)).collect();
        if join_all(probes).await.contains(&true) || self.store.peers().len() > 1 {
            return;
        }

        // The update conflicts if the cluster was superseded during the probes.
        let changes = vec![Change::update(Object::Cluster(Arc::new(cluster)))];
        match self.store.propose(Batch { by: Actor::Operator, guards: vec![], changes }).await {
            Ok(_) => tracing::warn!(
                "raised the epoch of the restored swarm, because its nodes know one from the \
                 future; check the clocks"
            ),
            Err(error) => {
                tracing::info!(%error, "could not raise the epoch of the restored swarm; retrying")
            }
        }
    }

    fn former_managers(&self) -> Vec<RemoteManager> {
        let state = self.store.state();
        // The agent renews the certificate a moment after the epoch has changed.
        let can_prove = |cluster: &&Arc<Cluster>| {
            cluster.superseded_by.is_none()
                && self.identity.current().identity().epoch() == cluster.epoch
        };
        let former = state
            .cluster()
            .filter(can_prove)
            .into_iter()
            .flat_map(|cluster| &cluster.former_managers);

        let members = self.store.peers();
        former
            .filter(|manager| members.iter().all(|member| member.addr != manager.addr))
            .cloned()
            .collect()
    }

    /// Returns `None` unless a manager of an older epoch responds at `addr`.
    async fn announce(
        &self,
        RemoteManager { node_id, addr }: RemoteManager,
        own_addr: &str,
    ) -> Option<Finding> {
        let mut response = self.call(&addr, own_addr).await;
        if let Err(RpcError::Status { leader: Some(leader), .. }) = &response {
            response = self.call(leader, own_addr).await;
        }

        let runs = format!("the manager at {addr} still runs the swarm that this one replaced");
        let next_step = match self.store.state().node(node_id) {
            Some(_) => format!("`swarm reconnect {own_addr}` there"),
            None => {
                "`swarm leave --force` there and on each other removed host, which stops their \
                     tasks"
                    .to_owned()
            }
        };
        let advice =
            format!("If you need its writes, run `swarm backup` there. Then run {next_step}");

        match response {
            Ok(false) => None,
            Ok(true) => {
                Some(Finding::warning(CHECK, format!("{runs}, and accepts no more writes"), advice))
            }
            Err(RpcError::Status { code: Some(ErrorCode::NodeRemoved), .. }) => {
                Some(Finding::error(
                    CHECK,
                    format!("{runs}, and accepts writes, because it has removed this node"),
                    "Run `swarm leave --force` on the managers of one of the two swarms",
                ))
            }
            Err(RpcError::Status {
                status: StatusCode::MISDIRECTED_REQUEST | StatusCode::SERVICE_UNAVAILABLE,
                ..
            }) => Some(Finding::warning(CHECK, runs, advice)),
            Err(error) => {
                tracing::trace!(addr, %error, "no former manager responds");
                None
            }
        }
    }

    async fn call(&self, addr: &str, own_addr: &str) -> Result<bool, RpcError> {
        let own_addr = own_addr.to_owned();
        let response =
            timeout(ANNOUNCE_TIMEOUT, self.peers.call::<calls::AnnounceEpoch>(addr, &own_addr))
                .await;
        response.unwrap_or_else(|_| Err(RpcError::Timeout { addr: addr.to_owned() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ca::rotation::tests as fixtures, recovery::force_new::plan_new_cluster};
    use std::time::SystemTime;
    use swarm_pki::{NodeIdentity, StateIndex};
    use swarm_store::{epochs::release_reason, testing::LocalLog};
    use swarm_types::NodeId;

    fn id(n: u8) -> NodeId {
        NodeId::from_random([n; 16])
    }

    async fn announce(store: &Store, node: u8, epoch: u64) -> bool {
        let identity = NodeIdentity {
            node_id: id(node).to_string(),
            role: swarm_pki::Role::Manager,
            cluster_id: String::new(),
            not_before: SystemTime::UNIX_EPOCH,
            not_after: SystemTime::now(),
            issuer: Vec::new(),
            issued_from: Some(StateIndex { epoch, index: 0 }),
        };
        let received = receive_announcement(
            AxumState(store.clone()),
            Extension(identity.into()),
            Msgpack(format!("h{node}:2377")),
        );
        received.await.expect("this manager leads").0
    }

    #[tokio::test]
    async fn only_a_newer_epoch_supersedes_and_only_an_own_node_takes_the_workers() {
        let (store, _log, _leadership) =
            LocalLog::store(fixtures::state(&fixtures::cluster(&fixtures::root()), &["", ""]));
        assert!(!announce(&store, 1, 0).await && superseded(&store.state()).is_none());
        assert!(announce(&store, 7, 50).await && superseded(&store.state()).is_some());
        assert_eq!(release_reason(&store.state()), None, "node 7 is a restored copy");
        assert!(announce(&store, 1, 60).await && announce(&store, 7, 50).await);
        assert_eq!(
            release_reason(&store.state()).as_deref(),
            Some("the swarm continues at h1:2377")
        );

        // The clock of the forcing manager is behind that of the successor.
        let changes = plan_new_cluster(&store.state(), id(0), 9, "h0:2377", 5);
        store
            .propose(Batch { by: Actor::Operator, guards: vec![], changes })
            .await
            .expect("is stored");
        let state = store.state();
        let cluster = state.cluster().expect("exists");
        assert_eq!((cluster.epoch, superseded(&state)), (66, None));
        assert!(cluster.former_managers.iter().any(|manager| manager.addr == "h1:2377"));
    }
}
