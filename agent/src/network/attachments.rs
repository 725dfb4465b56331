//! Attaches standalone containers (containers that are not tasks) to cluster networks. The managers allocate an address at each start of
//! such a container and release it when the container stops.
//!
//! dockerd stores the [`AttachRequest`] with the container, so the request survives restarts of the container and of the agent.
//!
//! Invariants:
//! - An allocated address is saved in the [`DriverState`] before dockerd receives it, or else it is released.
//! - The agent reports the full set of attachments, not the removals. The next report therefore repairs any interrupted operation.
//! - A container that restarts while no manager is reachable gets its previous address back.

use super::{
    config::NetworkConfig,
    driver::state::{Attachment, DriverState, PendingDetach},
    options::AttachRequest,
};
use futures_util::future::BoxFuture;
use ipnet::IpNet;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use swarm_protocol::{AttachResponse, DetachRequest, FindNetworkResponse};
use swarm_types::{NetworkId, TaskId};
use tokio::{
    sync::{Notify, RwLock, RwLockReadGuard, watch},
    time::{sleep, timeout},
};

/// How long an attach waits for a session, for example after the agent starts. dockerd times out each driver call after 15 s.
const SESSION_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an attach waits for the new endpoint to appear in this node's [`NetworkConfig`].
const CONFIG_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a stopping container waits for the release of its addresses.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_AFTER: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("no manager is reachable: {reason}")]
pub struct ManagersUnavailable {
    /// The error of the last attempt.
    pub reason: String,
    /// A manager may have applied the request despite the error.
    pub may_have_applied: bool,
}

/// The manager requests for standalone containers. Any manager can serve them.
pub trait AttachmentApi: Send + Sync + 'static {
    /// Resolves a network name, id or id prefix.
    fn find(&self, network: String) -> BoxFuture<'_, Result<FindNetworkResponse, ManagersUnavailable>>;
    /// Allocates addresses for a container. Idempotent.
    fn attach(&self, request: swarm_protocol::AttachRequest) -> BoxFuture<'_, Result<AttachResponse, ManagersUnavailable>>;
    fn detach(&self, request: DetachRequest) -> BoxFuture<'_, Result<(), ManagersUnavailable>>;
}

/// The connection to the managers, available once this node has had a session.
#[derive(Clone, Default)]
pub(super) struct ManagerLink {
    pub(super) managers: Option<Arc<dyn AttachmentApi>>,
    /// Counts the sessions. After each new session, the managers' set of attachments may differ from this host's.
    pub(super) session_count: u64,
}

#[derive(Debug, thiserror::Error)]
pub(in crate::network) enum AttachError {
    #[error("the container's attach request is invalid: {0}")]
    InvalidOption(#[from] serde_json::Error),
    #[error("no manager has accepted this node yet")]
    NoManagers,
    /// The managers rejected the request. The text is the same as Docker's.
    #[error("{0}")]
    Refused(String),
    #[error("could not save the network driver's state")]
    SaveState(#[from] io::Error),
    #[error(transparent)]
    ManagersUnavailable(#[from] ManagersUnavailable),
    #[error("the managers allocated an address but did not send the network to this node in time")]
    ConfigTimeout,
}

/// The `--dns` servers of standalone containers, by container name.
pub(super) type NameServers = Arc<Mutex<BTreeMap<String, Vec<IpAddr>>>>;

pub(in crate::network) struct Attachments {
    state: Arc<Mutex<DriverState>>,
    link: watch::Receiver<ManagerLink>,
    config: watch::Receiver<NetworkConfig>,
    /// An attach holds the read lock until its result is saved. A report holds the write lock.
    attach_lock: RwLock<()>,
    /// The managers may hold attachments of containers that have stopped.
    needs_report: AtomicBool,
    report_wake: Notify,
    /// Whether the last report reached the managers. Every report notifies the receivers.
    is_reported: watch::Sender<bool>,
    servers: NameServers,
}

impl std::fmt::Debug for Attachments {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Attachments").finish_non_exhaustive()
    }
}

impl Attachments {
    pub(super) fn config(&self) -> watch::Ref<'_, NetworkConfig> {
        self.config.borrow()
    }

    pub(super) fn new(
        state: Arc<Mutex<DriverState>>,
        link: watch::Receiver<ManagerLink>,
        config: watch::Receiver<NetworkConfig>,
        servers: NameServers,
    ) -> Arc<Self> {
        let attachments = Self {
            state,
            link,
            config,
            attach_lock: RwLock::default(),
            needs_report: AtomicBool::new(false),
            report_wake: Notify::new(),
            is_reported: watch::Sender::new(false),
            servers,
        };
        attachments.prune_name_servers();
        Arc::new(attachments)
    }

    /// Allocates addresses for a container. The caller must hold the guard until the attachment is saved in the [`DriverState`].
    pub(in crate::network) async fn attach(
        &self,
        network: NetworkId,
        request: &str,
    ) -> Result<(Attachment, RwLockReadGuard<'_, ()>), AttachError> {
        let request: AttachRequest = serde_json::from_str(request)?;
        let guard = self.attach_lock.read().await;
        // Insert the servers first: the config update that contains the container rebuilds the DNS tables.
        self.servers().insert(request.name.clone(), request.servers.clone());
        let pending_detach = self.state().take_pending_detach(network, &request.container)?;
        let attachment = match pending_detach {
            Some(PendingDetach { attachment, may_have_applied: false, .. }) => Attachment { request, ..attachment },
            Some(PendingDetach { attachment, .. }) => {
                self.request_attach(network, request, attachment.addresses.iter().map(IpNet::addr).collect()).await?
            }
            None => {
                let addresses = request.addresses.clone();
                self.request_attach(network, request, addresses).await?
            }
        };
        let mut config = self.config.clone();
        let has_endpoint = config.wait_for(|config| {
            let table = config.member().and_then(|member| member.view.tables.get(&network));
            table.is_some_and(|table| table.endpoints.contains_key(&attachment.task))
        });
        if !matches!(timeout(CONFIG_TIMEOUT, has_endpoint).await, Ok(Ok(_))) {
            self.request_report();
            return Err(AttachError::ConfigTimeout);
        }
        Ok((attachment, guard))
    }

    async fn request_attach(&self, network: NetworkId, request: AttachRequest, addresses: Vec<IpAddr>) -> Result<Attachment, AttachError> {
        let mut link = self.link.clone();
        let managers = match timeout(SESSION_TIMEOUT, link.wait_for(|link| link.managers.is_some())).await {
            Ok(Ok(link)) => link.managers.clone(),
            _ => None,
        };
        let message = wire_request(network, &request, addresses);
        let response = managers.ok_or(AttachError::NoManagers)?.attach(message).await;
        let unavailable = match response {
            Ok(AttachResponse::Attached { task, attachment, .. }) => {
                return Ok(Attachment { task, addresses: attachment.addresses, request });
            }
            Ok(AttachResponse::Refused(reason)) => return Err(AttachError::Refused(reason)),
            Ok(AttachResponse::Unavailable(reason)) => ManagersUnavailable { reason, may_have_applied: true },
            Err(unavailable) => unavailable,
        };
        // The managers may have allocated the address despite the error.
        self.request_report();
        Err(unavailable.into())
    }

    /// Schedules a report, because the managers may hold an attachment that is not in the [`DriverState`].
    pub(in crate::network) fn request_report(&self) {
        self.needs_report.store(true, Ordering::Release);
        self.report_wake.notify_one();
    }

    /// Waits until the managers have released the attachments of stopped containers, so that the client's next command can reuse the
    /// address or remove the network. Does not wait while the managers are unreachable.
    pub(in crate::network) async fn wait_for_release(&self) {
        let mut is_reported = self.is_reported.subscribe();
        let released = is_reported.wait_for(|is_reported| !is_reported || !self.state().has_pending_detaches());
        if timeout(RELEASE_TIMEOUT, released).await.is_err() {
            tracing::debug!("the managers have not released the addresses of a stopped container yet");
            self.is_reported.send_replace(false);
        }
    }

    /// Reports the attachments whenever a container stops or a new session opens. Runs until dropped.
    pub(super) async fn run(self: Arc<Self>) {
        let mut link = self.link.clone();
        let mut session_count = 0;
        loop {
            let now = link.borrow_and_update().clone();
            let is_new_session = now.session_count != session_count;
            let is_done = match &now.managers {
                Some(managers) if is_new_session || self.needs_report.load(Ordering::Acquire) => {
                    self.report(&**managers, is_new_session).await
                }
                _ => true,
            };
            self.is_reported.send_replace(is_done && now.managers.is_some());
            // A manager may apply a failed report late and release a container that has started since. The next report therefore attaches
            // all containers again.
            session_count = if is_done { now.session_count } else { 0 };
            tokio::select! {
                () = self.report_wake.notified() => {}
                changed = link.changed() => if changed.is_err() { return },
                () = sleep(RETRY_AFTER), if !is_done => {}
            }
        }
    }

    /// Sends the set of attachments to the managers and returns whether that succeeded.
    async fn report(&self, managers: &dyn AttachmentApi, is_new_session: bool) -> bool {
        let _no_attach_in_flight = self.attach_lock.write().await;
        self.needs_report.store(false, Ordering::Release);
        let live = self.state().attachments();
        let tasks: BTreeSet<TaskId> = live.iter().map(|(_, attachment)| attachment.task).collect();
        if let Err(unavailable) = managers.detach(DetachRequest::AllBut(tasks.into_iter().collect())).await {
            tracing::debug!(error = %unavailable, "could not report the container attachments to the managers");
            self.needs_report.store(true, Ordering::Release);
            if unavailable.may_have_applied {
                warn_if_unsaved(self.state().mark_detaches_sent());
            }
            return false;
        }
        warn_if_unsaved(self.state().clear_pending_detaches());
        self.prune_name_servers();
        for (network, attachment) in live.iter().filter(|_| is_new_session) {
            if !self.reattach(managers, *network, attachment).await {
                return false;
            }
        }
        true
    }

    /// Attaches a running container again with the same addresses. The managers release the attachments of a node that stays down.
    async fn reattach(&self, managers: &dyn AttachmentApi, network: NetworkId, attachment: &Attachment) -> bool {
        let addresses = attachment.addresses.iter().map(IpNet::addr).collect();
        match managers.attach(wire_request(network, &attachment.request, addresses)).await {
            Ok(AttachResponse::Attached { task, .. }) => {
                if task != attachment.task {
                    tracing::info!(container = attachment.request.name, %network, "reattached a container to its network");
                    warn_if_unsaved(self.state().replace_task(attachment.task, task));
                }
                true
            }
            Ok(AttachResponse::Refused(reason)) => {
                tracing::error!(container = attachment.request.name, %network, reason, "a container lost its network address; restart it");
                true
            }
            Ok(AttachResponse::Unavailable(_)) | Err(_) => false,
        }
    }

    fn prune_name_servers(&self) {
        let live = self.state().attachments();
        *self.servers() = live.into_iter().map(|(_, attachment)| (attachment.request.name, attachment.request.servers)).collect();
    }

    fn state(&self) -> MutexGuard<'_, DriverState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn servers(&self) -> MutexGuard<'_, BTreeMap<String, Vec<IpAddr>>> {
        self.servers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Losing this write is harmless, because each report contains the full set of attachments.
fn warn_if_unsaved(written: io::Result<()>) {
    if let Err(error) = written {
        tracing::warn!(%error, "could not save the network driver's state");
    }
}

fn wire_request(network: NetworkId, request: &AttachRequest, addresses: Vec<IpAddr>) -> swarm_protocol::AttachRequest {
    let AttachRequest { container, name, aliases, .. } = request.clone();
    swarm_protocol::AttachRequest { container, name, network: network.to_string(), addresses, aliases }
}

#[cfg(test)]
mod tests;
