//! Resumes the membership from the state directory when the agent starts.

use super::{leave::remove_task_files, locked::LockedMember, node_loop::State};
use crate::{
    host_context::HostContext,
    member::{Member, stop_orphaned_manager},
    paths::wipe,
};
use std::{sync::Arc, time::Duration};
use swarm_host::{
    identity::{
        manager_requests,
        record::{NodeRecord, RecordError, RecordFile, StoredMembership, recover_membership},
        role_of,
    },
    supervisor,
};
use swarm_pki::{CertStore, LiveIdentity, StoreError, StoredIdentity};
use swarm_tasks::worker;
use swarm_types::{NodeId, Role, error_chain::chain};
use tokio::time::{Instant, timeout};

const LEAVE_GROUP_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum NodeStartError {
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("could not remove the files of an unfinished init or join: {0}")]
    Wipe(String),
}

/// Resumes an interrupted leave, discards an unfinished init or join, or starts the loops of a
/// member.
pub(crate) async fn initial_state(host: &HostContext) -> Result<State, NodeStartError> {
    let file = RecordFile::new(&host.paths.state_dir);
    let record = file.load()?;
    let on_disk = record.clone();
    let certificates = CertStore::new(&host.paths.state_dir);
    let stored = certificates.recover().and_then(|()| certificates.load());

    // A sealed key cannot be loaded, so the node id comes from the record.
    let locked = match (&stored, &record) {
        (Err(StoreError::Locked { .. }), Some(record)) => record.node_id,
        _ => None,
    };
    let (stored, damage) = match stored {
        Ok(stored) => (stored, "its certificate is missing".to_owned()),
        Err(error) => (None, chain(&error)),
    };
    let certificate_of = stored
        .as_ref()
        .and_then(|stored| NodeId::parse(&stored.credentials.identity().node_id).ok())
        .or(locked);

    match (recover_membership(record, certificate_of), stored, certificate_of) {
        (StoredMembership::Member(record), Some(stored), Some(node_id)) => {
            save_recovered(&file, on_disk.as_ref(), &record);
            tracing::info!(node = %node_id, "this host is in a swarm");
            // The previous agent may have crashed between the refusal and the stop of its manager.
            if record.copy_refusal.is_some() {
                stop_orphaned_manager(&host.config, &host.paths).await;
            }
            Ok(State::Member(Box::new(Member::start(host.clone(), record, node_id, stored, None))))
        }
        (StoredMembership::Member(record), None, Some(node_id)) => {
            // A locked node runs no worker, but dockerd restarts its standalone containers.
            match worker::load_last_assignment(host.paths.worker.clone(), node_id, &*host.executor)
                .await
            {
                Ok(config) => drop(host.networks.config_tx().send_replace(config)),
                Err(error) => {
                    tracing::warn!(
                        error = %chain(&error),
                        "cluster networks are unavailable until this node is unlocked"
                    )
                }
            }

            Ok(State::Locked(Box::new(LockedMember::start(host, record, node_id))))
        }
        (StoredMembership::Member(record) | StoredMembership::CertificateMissing(record), ..) => {
            let error = format!(
                "this node cannot take part in its swarm: {damage}. Leave the swarm and join again."
            );
            tracing::error!(error, "this node's swarm state is damaged");
            stop_orphaned_manager(&host.config, &host.paths).await;
            Ok(State::Failed { record: Box::new(record), error, retry_at: None })
        }
        (StoredMembership::Leaving(record), stored, _) => {
            tracing::info!("resuming an interrupted leave");

            // With two managers the membership change needs both, so a running manager leaves Raft
            // before it is stopped.
            let is_manager = stored
                .as_ref()
                .is_some_and(|stored| role_of(stored.credentials.identity().role) == Role::Manager);
            if is_manager {
                supervisor::leave_raft(&host.paths.manager_socket).await;
            }
            stop_orphaned_manager(&host.config, &host.paths).await;
            leave_raft(&record, stored).await;

            let error = "this node is leaving its swarm".to_owned();
            Ok(State::Failed { record: Box::new(record), error, retry_at: Some(Instant::now()) })
        }
        (StoredMembership::NotMember, ..) => {
            stop_orphaned_manager(&host.config, &host.paths).await;

            // A leave removes the record last, so a manager's state without a record was not given
            // up by the operator.
            if on_disk.is_none() && host.paths.manager.epoch().is_some() {
                host.paths
                    .manager
                    .stage_identity()
                    .map_err(|error| NodeStartError::Wipe(error.to_string()))?;
            }

            wipe(&host.paths).map_err(NodeStartError::Wipe)?;
            remove_task_files(host).await;
            host.executor.local_data().protect_volumes(&[], &[]);
            host.networks.leave_cluster();
            Ok(State::Inactive { error: String::new() })
        }
    }
}

/// Saves the record if recovery changed it. A full disk does not stop the member, because the next
/// start recovers the same record.
fn save_recovered(file: &RecordFile, on_disk: Option<&NodeRecord>, recovered: &NodeRecord) {
    if on_disk == Some(recovered) {
        return;
    }

    if let Err(error) = file.save(recovered) {
        tracing::error!(error = %chain(&error), "could not save the recovered node record");
    }
}

/// Removes the local manager from the Raft membership after an interrupted leave, so that it no
/// longer counts towards the quorum.
///
/// Tries every manager, because only the leader can do it. The request is idempotent. The node
/// leaves even if it fails.
async fn leave_raft(record: &NodeRecord, stored: Option<StoredIdentity>) {
    let Some(StoredIdentity { roots, credentials }) = stored else { return };
    let Ok(local_id) = NodeId::parse(&credentials.identity().node_id) else { return };
    if role_of(credentials.identity().role) == Role::Worker {
        return;
    }
    // The member stays on the original.
    if record.copy_refusal.is_some() {
        return;
    }

    let identity = Arc::new(LiveIdentity::new(credentials));
    let call = async {
        for addr in record.other_manager_addrs(Some(local_id)) {
            match manager_requests::leave_raft(&addr, Arc::clone(&identity), &roots, local_id).await
            {
                Ok(()) => return,
                Err(error) => {
                    tracing::info!(
                        addr,
                        %error,
                        "a manager did not remove this node from the Raft membership"
                    )
                }
            }
        }
    };
    if timeout(LEAVE_GROUP_TIMEOUT, call).await.is_err() {
        tracing::warn!("timed out leaving the Raft membership");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_host::identity::record::Phase;

    #[test]
    fn a_failed_save_does_not_stop_the_start() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = RecordFile::new(dir.path());
        let text = r#"{"phase": "joining", "listenAddr": "0.0.0.0:2377"}"#;
        let joining: NodeRecord = serde_json::from_str(text).expect("a record");
        let active = NodeRecord { phase: Phase::Active, ..joining.clone() };
        save_recovered(&file, Some(&active), &active);
        assert_eq!(file.load().expect("loads"), None, "an unchanged record is not saved");
        save_recovered(&file, Some(&joining), &active);
        assert_eq!(file.load().expect("loads"), Some(active.clone()));
        drop(dir);
        save_recovered(&file, Some(&joining), &active);
    }
}
