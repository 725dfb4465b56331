//! Turns a backup into the state of a new Raft group whose only member is this manager.
//!
//! The cluster keeps its id and its root CA, so the surviving nodes still trust it. This host
//! becomes a new node, and the former managers become workers. A new epoch makes the agents accept
//! a state that is older than their assignments. The stream arrives over a socket, so its secrets
//! reach the disk only in the encrypted snapshot.
//!
//! The backup lacks the later revocations. So the swarm gets new join tokens, and the credentials
//! of users stay suspended until an admin resumes them.

use crate::{
    ca,
    recovery::{backup_target::align_with_target, force_new, rehearsal},
};
use anyhow::{Context, Result, bail};
use axum::body::Body;
use futures_util::future::join_all;
use http::Request;
use openraft::{Membership, Snapshot, SnapshotMeta, StoredMembership};
use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader},
    os::unix::net::UnixStream,
    path::Path,
    sync::Arc,
    time::Instant,
};
use swarm_data::backups::{FormerHosts, plan_wait_for_managers};
use swarm_dispatcher::epoch_choice;
use swarm_pki::{CertStore, Credentials, NodeKey, RootBundle};
use swarm_planner::restored_nodes::plan_restored_nodes;
use swarm_protocol::{Call as _, calls};
use swarm_raft::{Member, RaftNode, StateSnapshot};
use swarm_raftlog::{Vote, log_id};
use swarm_rpc::RpcError;
use swarm_state::{Batch, Change, Cluster, Node, Object, State};
use swarm_store::{
    Leadership, blocking,
    peer::{DIAL_TIMEOUT, Peers},
};
use swarm_types::{
    Actor, NodeId, Role, Timestamp,
    backups::{BackupHeader, ClusterRestore, HOSTS_GONE, TRAILER},
};

/// A busy manager or a lost packet can make one probe time out. A refused probe is not repeated.
const PROBES_MAX: u32 = 3;

/// Reads the backup from `socket`, and returns its state with `node` as the only manager. Saves a
/// certificate for that node.
pub(crate) async fn prepare(socket: &Path, mut node: Node, certs: &CertStore) -> Result<State> {
    let stream =
        UnixStream::connect(socket).context("could not receive the backup from the agent")?;
    let (header, mut state, request, hosts) =
        blocking::run(move || read_backup(BufReader::with_capacity(64 << 10, stream))).await??;

    let peers =
        Arc::new(Peers::new(Arc::new(swarm_pki::client_config_ca(&trusted_roots(&state)?))));
    let is_rehearsal = request.as_ref().is_some_and(|request| request.rehearsal.is_some());
    if !is_rehearsal {
        require_managers_gone(&state, &peers).await?;
    }

    apply(&mut state, |state| plan_restored_nodes(state, hosts, crate::now()))?;
    if let Some(request) = &request {
        align_with_target(&mut state, request, header.created_at, hosts).await?;
    }
    apply(&mut state, |state| plan_wait_for_managers(state, hosts))?;
    start_epoch(&mut state, node.id(), request, crate::now())?;
    let roots = trusted_roots(&state)?;
    revoke_join_tokens(&mut state, &roots)?;

    let key = NodeKey::generate().context("could not create this node's key")?;
    let signed =
        ca::issue_with_root_key_first(&peers, &state, &key.csr_pem()?, node.id(), Role::Manager)
            .await;
    let chain = signed.map_err(|error| {
        anyhow::anyhow!("could not sign this node's certificate: {}", error.message)
    })?;

    node.key_digest = Some(key.digest());
    let credentials = Credentials::new(&chain, key)?;
    node.certificate_until = Timestamp::from_system(credentials.identity().not_after);
    apply(&mut state, |_| vec![Change::create(Object::Node(Arc::new(node)))])?;

    certs.save_roots(&roots).context("could not write the root certificate")?;
    certs.save(&credentials).context("could not write this node's certificate")?;
    Ok(state)
}

fn trusted_roots(state: &State) -> Result<RootBundle> {
    let cluster = state.cluster().context("the backup contains no cluster")?;
    Ok(RootBundle::from_pem(&cluster.api.tls_info.trust_root)?)
}

/// The operator may have rotated a token after the backup, because it had leaked.
fn revoke_join_tokens(state: &mut State, roots: &RootBundle) -> Result<()> {
    let mut cluster = Cluster::clone(state.cluster().context("the backup contains no cluster")?);
    ca::rotation::replace_join_tokens(&mut cluster, roots);

    apply(state, |_| vec![Change::update(Object::Cluster(Arc::new(cluster)))])
}

/// The agent appends the request to a backup from a target. An older manager rejects that, so it
/// never mistakes a rehearsal for a restore.
fn read_backup(
    mut input: impl BufRead,
) -> Result<(BackupHeader, State, Option<ClusterRestore>, FormerHosts)> {
    const DAMAGED: &str = "the backup is damaged or incomplete";
    let header = BackupHeader::read(&mut input)?;
    let state = State::read_from(&mut input).context(DAMAGED)?;

    let mut rest = Vec::new();
    input.read_to_end(&mut rest)?;
    let (rest, hosts) = match rest.strip_suffix(HOSTS_GONE) {
        Some(rest) => (rest, FormerHosts::Gone),
        None => (&rest[..], FormerHosts::MayReturn),
    };

    let request = match rest.strip_prefix(TRAILER).context(DAMAGED)? {
        [] => None,
        // The error of the decoder may quote a secret.
        request => Some(serde_json::from_slice(request).ok().context(DAMAGED)?),
    };

    tracing::info!(
        cluster = %header.cluster_id,
        created_at = %header.created_at,
        index = header.index,
        "restoring a backup"
    );
    Ok((header, state, request, hosts))
}

/// Prepares the state for the node `own`, which it does not contain yet. With a `request`, the
/// volumes come back too.
pub fn start_epoch(
    state: &mut State,
    own: NodeId,
    request: Option<ClusterRestore>,
    now: Timestamp,
) -> Result<()> {
    let restored = Cluster {
        restored_at: Some(now),
        ..Cluster::clone(state.cluster().context("the backup contains no cluster")?)
    };
    apply(state, |_| vec![Change::update(Object::Cluster(Arc::new(restored)))])?;
    apply(state, swarm_access::plan_suspension)?;
    apply(state, |state| {
        force_new::plan_new_cluster(state, own, 0, "", epoch_choice::unix_time())
    })?;

    let Some(ClusterRestore { target, rehearsal, .. }) = request else { return Ok(()) };
    apply(state, |state| swarm_data::backups::plan_after_restore(state, target, now))?;
    apply(state, |state| swarm_planner::volume_moves::plan_data_recovery(state, now))?;

    match rehearsal {
        Some(stacks) => rehearsal::isolate(state, stacks, now),
        None => Ok(()),
    }
}

/// A running manager has a newer state than the backup, and two clusters with one identity would
/// compete for the workers.
async fn require_managers_gone(state: &State, peers: &Peers) -> Result<()> {
    let probe = async |addr| {
        for _ in 0..PROBES_MAX {
            let started = Instant::now();
            let request = Request::get(calls::GetRootCertificates::PATH)
                .body(Body::empty())
                .expect("the path is a constant");
            // TLS verifies that the server belongs to this cluster.
            match peers.send(addr, request).await {
                Ok(_) => return Some((addr, None)),
                // Every certificate has expired for a clock that is months ahead.
                Err(RpcError::Clock(fault)) => return Some((addr, Some(fault))),
                Err(_) if started.elapsed() < DIAL_TIMEOUT => break,
                Err(error) => tracing::info!(%error, "a manager of the backup does not respond"),
            }
        }
        None
    };

    let probes = state.managers().filter_map(|node| node.manager_addr.as_deref()).map(probe);
    if let Some((addr, fault)) = join_all(probes).await.into_iter().flatten().next() {
        if let Some(fault) = fault {
            bail!("a manager still runs at {addr}, and {fault}");
        }
        bail!(
            "a manager of this swarm still runs at {addr}; if it has no quorum, run \
             `swarm init --force-new-cluster` there; to go back to the backup, run \
             `swarm leave --force` on every manager first; to test the backup, run \
             `swarm restore URL --rehearsal`"
        );
    }
    Ok(())
}

/// Acts as the planner, the only actor that may orphan tasks.
pub fn apply(state: &mut State, plan: impl FnOnce(&State) -> Vec<Change>) -> Result<()> {
    let changes = plan(state);
    let batch = Batch { by: Actor::Planner, guards: vec![], changes };
    let applied = state.apply(state.applied() + 1, vec![batch]);
    applied
        .results
        .into_iter()
        .try_for_each(|result| result.map(drop))
        .context("the state in the backup is inconsistent")
}

/// Installs the state as the snapshot of a former leader, and waits until this manager has
/// succeeded it.
pub async fn install(raft: &RaftNode, state: State, member: Member) -> Result<()> {
    // No real member has the id zero.
    let term = 1;
    let former_leader = 0;
    let last_log_id = Some(log_id(term, former_leader, state.applied()));
    let group = Membership::from(BTreeMap::from([(raft.raft_id, member)]));
    let meta =
        SnapshotMeta { last_log_id, last_membership: StoredMembership::new(last_log_id, group) };
    let snapshot = Snapshot { meta, snapshot: StateSnapshot(state) };

    raft.install_snapshot(Vote::new_committed(term, former_leader), snapshot)
        .await
        .context("could not store the restored state")??;
    raft.store().leadership().wait_for(Leadership::is_own).await.context("consensus stopped")?;
    Ok(())
}
