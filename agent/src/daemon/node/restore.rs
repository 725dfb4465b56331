//! What a starting agent makes of what an earlier one left.

use super::{leave::remove_task_files, locked::LockedMember, node_loop::State};
use crate::{
    chain,
    daemon::{
        host::HostContext,
        member::{Member, stop_orphaned_manager},
        paths::wipe,
    },
    identity::{
        ca_calls,
        record::{Found, NodeRecord, RecordError, RecordFile, settle},
        role_of,
    },
    supervisor,
};
use std::{sync::Arc, time::Duration};
use swarm_pki::{CertStore, LiveIdentity, StoreError, Stored};
use swarm_types::{NodeId, Role};
use tokio::time::{Instant, timeout};

/// How long the other managers may take to let this one out of their group.
const LEAVE_GROUP_TIMEOUT: Duration = Duration::from_secs(10);

/// The node's state on disk cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum NodeStartError {
    /// The record.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// What is left of an unfinished attempt cannot be removed.
    #[error("could not remove what an unfinished init or join left: {0}")]
    Wipe(String),
}

/// Reads the state folder, finishes what was interrupted, and starts the loops of a member.
pub(crate) async fn restore(host: &HostContext) -> Result<State, NodeStartError> {
    let file = RecordFile::new(&host.paths.state_dir);
    let record = file.load()?;
    let on_disk = record.clone();
    let certificates = CertStore::new(&host.paths.state_dir);
    let stored = certificates.settle().and_then(|()| certificates.load());
    // The certificate beside a sealed key is the one that was saved with it.
    let locked = record.as_ref().and_then(|record| record.node_id).filter(|_| matches!(stored, Err(StoreError::Locked { .. })));
    let (stored, damage) = match stored {
        Ok(stored) => (stored, "its certificate is missing".to_owned()),
        Err(error) => (None, chain(&error)),
    };
    let certificate_of = stored.as_ref().and_then(|stored| NodeId::parse(&stored.credentials.identity().node_id).ok()).or(locked);
    match (settle(record, certificate_of), stored, certificate_of) {
        (Found::Member(record), Some(stored), Some(node_id)) => {
            save_recovered(&file, on_disk.as_ref(), &record);
            tracing::info!(node = %node_id, "this host is in a swarm");
            Ok(State::Member(Box::new(Member::start(host.clone(), record, node_id, stored, None))))
        }
        (Found::Member(record), None, Some(node_id)) => Ok(State::Locked(Box::new(LockedMember::start(host, record, node_id)))),
        (Found::Member(record) | Found::Broken(record), ..) => {
            let error = format!("this node cannot take part in its swarm: {damage}. Leave the swarm and join again.");
            tracing::error!(error, "this host is a broken member of a swarm");
            stop_orphaned_manager(host).await;
            Ok(State::Failed { record: Box::new(record), error, retry_at: None })
        }
        (Found::Leaving(record), stored, _) => {
            tracing::info!("leaving the swarm was interrupted and goes on");
            // Of two managers each is needed to let the other go, so the one that may still run is asked before it is stopped.
            if stored.as_ref().is_some_and(|s| role_of(s.credentials.identity().role) == Role::Manager) {
                supervisor::leave_group(&host.paths.manager_socket).await;
            }
            stop_orphaned_manager(host).await;
            leave_group(&record, stored).await;
            let error = "this node is leaving its swarm".to_owned();
            Ok(State::Failed { record: Box::new(record), error, retry_at: Some(Instant::now()) })
        }
        (Found::Nothing, ..) => {
            stop_orphaned_manager(host).await;
            wipe(&host.paths).map_err(NodeStartError::Wipe)?;
            remove_task_files(host).await;
            host.networks.leave_cluster();
            Ok(State::Inactive { error: String::new() })
        }
    }
}

/// Notes what was settled, if that is anything new. A disk that is full keeps no member from its work: the next start settles the
/// same again.
fn save_recovered(file: &RecordFile, on_disk: Option<&NodeRecord>, recovered: &NodeRecord) {
    if on_disk == Some(recovered) {
        return;
    }
    if let Err(error) = file.save(recovered) {
        tracing::error!(error = %chain(&error), "could not note that this host is in its swarm");
    }
}

/// Takes the manager of this host out of the group if an interrupted leave has not: as long as it counts there, the others need
/// more than half of too many. Asks each of them, since only the one that leads can do it; who is out already is let out again.
/// A failure is only logged, as in a leave that was not interrupted: the node goes in any case.
async fn leave_group(record: &NodeRecord, stored: Option<Stored>) {
    let Some(Stored { roots, credentials }) = stored else { return };
    let Ok(own) = NodeId::parse(&credentials.identity().node_id) else { return };
    if role_of(credentials.identity().role) == Role::Worker {
        return;
    }
    let identity = Arc::new(LiveIdentity::new(credentials));
    let call = async {
        for manager in record.managers.iter().filter(|manager| manager.node_id != own) {
            match ca_calls::leave_group(&manager.addr, Arc::clone(&identity), &roots, own).await {
                Ok(()) => return,
                Err(error) => tracing::info!(addr = manager.addr, %error, "a manager did not let this one out of the group"),
            }
        }
    };
    if timeout(LEAVE_GROUP_TIMEOUT, call).await.is_err() {
        tracing::warn!("the other managers did not let this one out of their group in time");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::record::Phase;

    #[test]
    fn a_disk_that_takes_nothing_does_not_stop_a_start() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = RecordFile::new(dir.path());
        let text = r#"{"phase": "joining", "listenAddr": "0.0.0.0:2377"}"#;
        let joining: NodeRecord = serde_json::from_str(text).expect("a record");
        let active = NodeRecord { phase: Phase::Active, ..joining.clone() };
        save_recovered(&file, Some(&active), &active);
        assert_eq!(file.load().expect("loads"), None, "what is on the disk is not written again");
        save_recovered(&file, Some(&joining), &active);
        assert_eq!(file.load().expect("loads"), Some(active.clone()));
        drop(dir);
        save_recovered(&file, Some(&joining), &active);
    }
}
