//! Implements `--force-new-cluster`: turns this manager into a single-member cluster after the
//! other managers are lost.
//!
//! 1. The agent creates a marker file in the state directory while the manager is stopped.
//! 2. The manager takes a new Raft id, so that messages of the old group cannot reach it.
//! 3. It appends a membership of only that id. This commits the whole log, because an entry that is
//!    uncommitted here may have been acknowledged by the old leader.
//! 4. As the leader it suspends the credentials of users, because its log may lack a revocation. It
//!    then demotes all other managers and starts a new epoch.
//! 5. It has the nodes searched for the volumes whose move its state may lack.
//!
//! Every step is repeated after an interruption.
//!
//! Agents may know entries that are now lost, and they reject older generations. The epoch solves
//! that, because it is compared before the log index. A state directory that is copied back from an
//! older copy needs this command for the same reason.

use crate::recovery::member::MemberFile;
use anyhow::{Context, Result, bail};
use openraft::{
    Entry, EntryPayload, Membership, RaftLogReader,
    storage::{RaftLogStorage, RaftLogStorageExt},
};
use std::{collections::BTreeMap, io, num::NonZeroUsize, path::Path, sync::Arc};
use swarm_access::plan_suspension;
use swarm_data::volumes::start_copy_search;
use swarm_dispatcher::epoch_choice::{next_epoch, unix_time};
use swarm_protocol::FORCE_NEW_CLUSTER_MARKER;
use swarm_raft::{Member, OpenError, RaftNode, TypeConfig, state_machine::LoadError};
use swarm_raftlog::{Keys, LogId, RaftLog, SnapshotStore, Vote, log_id};
use swarm_state::{Batch, Change, Cluster, Node, Object, State};
use swarm_store::{Leadership, ProposeError, Store, Update};
use swarm_types::{Actor, NodeId, RemoteManager, Role};

/// Each former manager costs a connection attempt every few seconds. The oldest ones beyond this
/// number are forgotten.
const FORMER_MANAGERS_MAX: usize = 16;

/// Consumes the marker file, if it exists, and records a new Raft id. Fails if this manager never
/// joined a cluster.
pub(crate) fn begin(dir: &Path, member: &mut MemberFile) -> Result<()> {
    let marker = dir.join(FORCE_NEW_CLUSTER_MARKER);
    if !marker.try_exists().with_context(|| format!("could not check for {}", marker.display()))? {
        return Ok(());
    }
    if !member.finished {
        remove(&marker)?;
        bail!(
            "this manager has never been a member of a cluster, so it has no state for a new one"
        );
    }

    let former = member.raft_id;
    *member = MemberFile { finished: true, forcing: true, ..MemberFile::new(None) };
    member.save(dir).context("could not write the member file")?;
    tracing::warn!(
        former,
        raft_id = member.raft_id,
        "forcing a new cluster with only this manager"
    );

    remove(&marker)
}

fn remove(marker: &Path) -> Result<()> {
    swarm_files::remove_if_exists(marker)
        .with_context(|| format!("could not remove {}", marker.display()))
}

/// The last log id in the newest snapshot.
pub(crate) async fn newest_snapshot(
    log: &RaftLog<TypeConfig>,
    dir: &Path,
    keys: &Keys,
) -> Result<Option<LogId>, OpenError> {
    let snapshots = SnapshotStore::<TypeConfig>::open(dir, keys, NonZeroUsize::MIN)?;
    let range = log.index_range();
    let newest = swarm_store::blocking::run(move || snapshots.newest(&range))
        .await
        .map_err(|error| OpenError::Raft(error.to_string()))?;
    Ok(newest.map_err(LoadError::from)?.and_then(|stored| stored.meta().last_log_id))
}

/// Appends a membership of only this member, after both the log and the newest `snapshot`. Raft
/// must not be running.
pub(crate) async fn append_membership(
    log: &mut RaftLog<TypeConfig>,
    snapshot: Option<LogId>,
    raft_id: u64,
    own: Member,
) -> io::Result<()> {
    if let Some(snapshot_end) = snapshot {
        align_with_snapshot(log, snapshot_end).await?;
    }

    let last = log.get_log_state().await?.last_log_id;
    let voted = log.read_vote().await?.map_or(0, |vote| vote.leader_id.term);
    // The new term exceeds every term that this member has seen.
    let term = last.map_or(0, |last| last.leader_id.term).max(voted) + 1;
    let log_id = log_id(term, raft_id, last.map_or(0, |last| last.index + 1));
    let membership = Membership::from(BTreeMap::from([(raft_id, own)]));

    log.save_vote(&Vote::new(term, raft_id)).await?;
    log.blocking_append([Entry { log_id, payload: EntryPayload::Membership(membership) }])
        .await
        .map_err(io::Error::other)
}

/// Makes the log continue from a snapshot. A crash while installing a snapshot can leave a log that
/// ends before it or conflicts with it. An entry appended to such a log would be discarded.
async fn align_with_snapshot(log: &mut RaftLog<TypeConfig>, snapshot_end: LogId) -> io::Result<()> {
    let logged = log.try_get_log_entries(snapshot_end.index..=snapshot_end.index).await?;
    if logged.first().is_some_and(|entry| entry.log_id != snapshot_end) {
        log.truncate_from(snapshot_end.index).await.map_err(io::Error::other)?;
    }

    let end = log.get_log_state().await?.last_log_id;
    if end.is_none_or(|last| last.index < snapshot_end.index) {
        log.purge(snapshot_end).await
    } else {
        Ok(())
    }
}

/// Waits for leadership, demotes the other managers, and records the completion.
pub(crate) async fn finish(
    dir: &Path,
    member: &mut MemberFile,
    raft: &RaftNode,
    own: NodeId,
    addr: &str,
) -> Result<()> {
    let store = &raft.store();
    store.leadership().wait_for(Leadership::is_own).await.context("consensus stopped")?;

    let update = store.update_async(|_| async move {
        let state = store.linearizable().await.context("could not read the state")?;
        let changes = plan_new_cluster(&state, own, raft.raft_id, addr, unix_time());
        if changes.is_empty() {
            return anyhow::Ok(Update::Done(()));
        }

        commit_suspension(store).await?;
        Ok(Update::Commit(Batch { by: Actor::Operator, guards: vec![], changes }, ()))
    });
    update.await.context("could not record the new cluster")?;

    commit_copy_search(store, own).await?;

    member.forcing = false;
    member.save(dir).context("could not write the member file")?;
    tracing::warn!("created the new cluster; the other managers are now workers");
    Ok(())
}

async fn commit_suspension(store: &Store) -> Result<(), ProposeError> {
    store.update(|state| Ok(Update::in_parts(Actor::Operator, plan_suspension(state)))).await
}

/// Call it in the new epoch, because a node that knows a later state responds only then.
async fn commit_copy_search(store: &Store, own: NodeId) -> Result<()> {
    let update = store.update_async(|_| async move {
        let state = store.linearizable().await.context("could not read the state")?;
        anyhow::Ok(Update::in_parts(Actor::Operator, start_copy_search(&state, own)))
    });
    update.await.context("could not start the search for volumes")
}

/// Plans the node roles and the epoch of the new cluster.
pub(crate) fn plan_new_cluster(
    state: &State,
    own: NodeId,
    raft_id: u64,
    addr: &str,
    now: u64,
) -> Vec<Change> {
    let changed = |node: &Arc<Node>| {
        let mut new = (**node).clone();
        if node.id() == own {
            new.raft_id = Some(raft_id);
            new.manager_addr = Some(addr.to_owned());
            new.role = Role::Manager;
            new.api.spec.role = Role::Manager;
        } else {
            new.raft_id = None;
            new.manager_addr = None;
            new.role = Role::Worker;
            new.api.spec.role = Role::Worker;
        }

        if new == **node { None } else { Some(Change::update(Object::Node(Arc::new(new)))) }
    };
    let mut changes: Vec<Change> = state.nodes().filter_map(changed).collect();

    // The epoch changes in the same batch as the nodes, so a retry does not raise it again.
    if let Some(cluster) = state.cluster()
        && !changes.is_empty()
    {
        let former_managers = former_managers(state, cluster, own);
        let updated = Cluster {
            epoch: next_epoch(state, now),
            former_managers,
            superseded_by: None,
            ..(**cluster).clone()
        };
        changes.push(Change::update(Object::Cluster(Arc::new(updated))));
    }

    changes
}

/// Returns the managers of all epochs that the new one replaces, once for each address.
fn former_managers(state: &State, cluster: &Cluster, own: NodeId) -> Vec<RemoteManager> {
    let others = state.managers().filter(|node| node.id() != own);
    let others = others.filter_map(|node| {
        Some(RemoteManager { node_id: node.id(), addr: node.manager_addr.clone()? })
    });

    let successor = cluster.superseded_by.iter().map(|successor| successor.manager.clone());
    let mut former = cluster.former_managers.clone();
    for manager in others.chain(successor) {
        former.retain(|earlier| earlier.addr != manager.addr);
        former.push(manager);
    }

    former.split_off(former.len().saturating_sub(FORMER_MANAGERS_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ca::first_node;
    use axum::body::Body;
    use futures_util::future::BoxFuture;
    use http::{Request, Response};
    use openraft::{SnapshotMeta, StoredMembership};
    use std::fs;
    use swarm_raft::Tuning;
    use swarm_rpc::RpcError;
    use swarm_store::peer::{Peers, Transport};
    use swarm_types::{Availability, Timestamp};

    struct UnreachablePeers;

    impl Transport for UnreachablePeers {
        fn send<'a>(
            &'a self,
            addr: &'a str,
            _request: Request<Body>,
        ) -> BoxFuture<'a, Result<Response<Body>, RpcError>> {
            Box::pin(async { Err(RpcError::connect(addr, io::ErrorKind::ConnectionRefused)) })
        }

        fn accepts_connections<'a>(&'a self, _addr: &'a str) -> BoxFuture<'a, bool> {
            Box::pin(async { false })
        }
    }

    #[test]
    fn all_other_managers_become_workers() {
        let id = |n: u8| NodeId::from_random([n; 16]);
        let mut state = State::default();
        let node = |n: u8| {
            first_node(
                id(n),
                u64::from(n),
                &format!("10.0.0.{n}:2377"),
                Availability::Active,
                Timestamp::default(),
            )
        };
        let mut worker = node(3);
        (worker.role, worker.api.spec.role, worker.raft_id, worker.manager_addr) =
            (Role::Worker, Role::Worker, None, None);
        let objects =
            [node(1), node(2), worker].map(|node| Change::create(Object::Node(Arc::new(node))));
        state.apply(
            1,
            vec![Batch { by: Actor::Operator, guards: vec![], changes: objects.to_vec() }],
        );
        let planned = plan_new_cluster(&state, id(1), 77, "10.0.0.9:2377", 5);
        state.apply(2, vec![Batch { by: Actor::Operator, guards: vec![], changes: planned }]);
        let now = |n: u8| {
            state
                .node(id(n))
                .map(|n| (n.role, n.api.spec.role, n.raft_id, n.manager_addr.clone()))
                .expect("is there")
        };
        assert_eq!(
            now(1),
            (Role::Manager, Role::Manager, Some(77), Some("10.0.0.9:2377".to_owned()))
        );
        for n in 2..=3 {
            assert_eq!(now(n), (Role::Worker, Role::Worker, None, None));
        }
        assert!(plan_new_cluster(&state, id(1), 77, "10.0.0.9:2377", 6).is_empty());
    }

    /// The log ends before the newest snapshot, or conflicts with it.
    #[tokio::test]
    async fn a_member_that_was_installing_a_snapshot_leads_its_new_cluster() {
        for logged in [3, 12] {
            let dir = tempfile::tempdir().expect("a directory");
            let keys = Keys::open(dir.path(), None).expect("keys");
            let id = |term, index| log_id(term, 2, index);
            let member = |n: u8| Member {
                node_id: NodeId::from_random([n; 16]),
                addr: "127.0.0.1:1".to_owned(),
            };
            let group = || Membership::from(BTreeMap::from([(1, member(1)), (2, member(2))]));
            let mut log = RaftLog::<TypeConfig>::open(dir.path(), &keys).await.expect("a log");
            let first = Entry { log_id: id(0, 0), payload: EntryPayload::Membership(group()) };
            let blank = |index| Entry { log_id: id(1, index), payload: EntryPayload::Blank };
            log.blocking_append(std::iter::once(first).chain((1..=logged).map(blank)))
                .await
                .expect("appends");

            let snapshots = SnapshotStore::<TypeConfig>::open(dir.path(), &keys, NonZeroUsize::MIN)
                .expect("snapshots");
            let last_membership = StoredMembership::new(Some(id(0, 0)), group());
            let meta = SnapshotMeta { last_log_id: Some(id(4, 9)), last_membership };
            let mut state = State::default();
            state.skip(9);
            let mut writer = snapshots.create(meta).expect("a snapshot");
            state.write_to(&mut writer).expect("writes");
            writer.commit().expect("is there");

            append_membership(&mut log, Some(id(4, 9)), 7, member(1)).await.expect("appends");
            let peers = Arc::new(Peers::with_transport(Arc::new(UnreachablePeers)));
            let node = RaftNode::open_on(log, dir.path(), &keys, 7, peers, &Tuning::default())
                .await
                .expect("opens");
            let mut leadership = node.store().leadership();
            let leads = tokio::time::timeout(
                std::time::Duration::from_secs(20),
                leadership.wait_for(Leadership::is_own),
            );
            leads.await.expect("it leads in time").expect("consensus runs");
            node.shutdown().await;
        }
    }

    #[test]
    fn the_marker_is_consumed_once_and_requires_a_member() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut member = MemberFile { finished: true, ..MemberFile::new(None) };
        let former = member.raft_id;
        begin(dir.path(), &mut member).expect("nothing to do");
        assert!(member.raft_id == former && !member.forcing);
        fs::write(dir.path().join(FORCE_NEW_CLUSTER_MARKER), "").expect("writes");
        begin(dir.path(), &mut member).expect("begins");
        assert!(member.raft_id != former && member.forcing && member.finished);
        assert_eq!(MemberFile::load(dir.path()).expect("reads").as_ref(), Some(&member));
        assert!(!dir.path().join(FORCE_NEW_CLUSTER_MARKER).exists());
        fs::write(dir.path().join(FORCE_NEW_CLUSTER_MARKER), "").expect("writes");
        begin(dir.path(), &mut MemberFile::new(None)).expect_err("was no member");
        assert!(!dir.path().join(FORCE_NEW_CLUSTER_MARKER).exists());
    }
}
