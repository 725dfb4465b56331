//! Attaches standalone containers (containers that are not tasks) to cluster networks. The managers
//! allocate an address at each start of such a container and release it when the container stops.
//!
//! dockerd stores the [`AttachRequest`] with the container, so the request survives restarts of the
//! container and of the agent.
//!
//! Invariants:
//! - An allocated address is saved in the [`DriverState`] before dockerd receives it, or else it is
//!   released.
//! - The agent reports the full set of attachments, not the removals. The next report therefore
//!   repairs any interrupted operation.
//! - An address is released only while dockerd responds. The containers that stop with dockerd
//!   therefore keep theirs across a reboot.
//! - A container whose address was not released starts without a manager. The next report verifies
//!   the address.

use super::container_recovery::StandaloneContainers;
use crate::{
    config::NetworkConfig,
    driver_state::{Attachment, DriverState, PendingDetach},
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

/// How long an attach waits for a session, for example after the agent starts. dockerd times out
/// each driver call after 15 s.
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
    fn find(
        &self,
        network: String,
    ) -> BoxFuture<'_, Result<FindNetworkResponse, ManagersUnavailable>>;
    /// Allocates addresses for a container. Idempotent.
    fn attach(
        &self,
        request: swarm_protocol::AttachRequest,
    ) -> BoxFuture<'_, Result<AttachResponse, ManagersUnavailable>>;
    fn detach(&self, request: DetachRequest) -> BoxFuture<'_, Result<(), ManagersUnavailable>>;
}

/// The connection to the managers, available once this node has had a session.
#[derive(Clone, Default)]
pub(crate) struct ManagerLink {
    pub managers: Option<Arc<dyn AttachmentApi>>,
    /// Counts the sessions. After each new session, the managers' set of attachments may differ
    /// from this host's.
    pub(crate) session_count: u64,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum AttachError {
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
    #[error("this node did not receive the network from the managers in time")]
    ConfigTimeout,
}

/// The `--dns` servers of standalone containers, by container name.
pub(crate) type NameServers = Arc<Mutex<BTreeMap<String, Vec<IpAddr>>>>;

pub(crate) struct Attachments {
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
    /// The attachments that a container reused without a request to the managers.
    unverified: Mutex<BTreeSet<TaskId>>,
    released_endpoints: watch::Sender<BTreeSet<String>>,
    servers: NameServers,
}

impl std::fmt::Debug for Attachments {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Attachments").finish_non_exhaustive()
    }
}

impl Attachments {
    pub(crate) fn config(&self) -> watch::Ref<'_, NetworkConfig> {
        self.config.borrow()
    }

    pub(crate) fn new(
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
            unverified: Mutex::default(),
            released_endpoints: watch::Sender::default(),
            servers,
        };
        attachments.prune_name_servers();
        Arc::new(attachments)
    }

    /// Allocates addresses for a container. The caller must hold the guard until the attachment is
    /// saved in the [`DriverState`].
    pub(crate) async fn attach(
        &self,
        network: NetworkId,
        request: &str,
    ) -> Result<(Attachment, RwLockReadGuard<'_, ()>), AttachError> {
        let request: AttachRequest = serde_json::from_str(request)?;
        let guard = self.attach_lock.read().await;

        // Insert the servers first: the config update that contains the container rebuilds the DNS
        // tables.
        self.servers().insert(request.name.clone(), request.servers.clone());
        // At boot dockerd may call before the worker has read the config from disk.
        self.wait_for_config(|config| !matches!(config, NetworkConfig::Unknown)).await?;

        let attachment = match self.previous_attachment(network, &request) {
            Some(previous) => self.reuse_attachment(network, previous).await?,
            None => {
                let addresses = request.addresses.clone();
                self.request_attach(network, request, addresses).await?
            }
        };

        self.wait_for_config(|config| is_configured(config, network, &attachment))
            .await
            .inspect_err(|_| self.request_report())?;
        Ok((attachment, guard))
    }

    async fn wait_for_config(
        &self,
        predicate: impl FnMut(&NetworkConfig) -> bool,
    ) -> Result<(), AttachError> {
        let mut config = self.config.clone();
        match timeout(CONFIG_TIMEOUT, config.wait_for(predicate)).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(AttachError::ConfigTimeout),
        }
    }

    /// Finds the attachment of the container's last run. After a power failure it still belongs to
    /// the old endpoint.
    fn previous_attachment(
        &self,
        network: NetworkId,
        request: &AttachRequest,
    ) -> Option<Attachment> {
        let held = self.state().held_attachments();
        let config = self.config.borrow();
        held.into_iter()
            .map(|(_, attachment)| attachment)
            .find(|held| held.request == *request && is_configured(&config, network, held))
    }

    async fn reuse_attachment(
        &self,
        network: NetworkId,
        previous: Attachment,
    ) -> Result<Attachment, AttachError> {
        let may_be_released = self
            .state()
            .pending_detaches()
            .iter()
            .any(|detach| detach.may_have_applied && detach.attachment == previous);
        if may_be_released {
            let addresses = previous.addresses.iter().map(IpNet::addr).collect();
            match self.request_attach(network, previous.request.clone(), addresses).await {
                Err(AttachError::NoManagers | AttachError::ManagersUnavailable(_)) => {}
                result => return result,
            }
        }

        // The container starts without a manager. The next report verifies its address.
        self.unverified().insert(previous.task);
        self.request_report();
        Ok(previous)
    }

    async fn request_attach(
        &self,
        network: NetworkId,
        request: AttachRequest,
        addresses: Vec<IpAddr>,
    ) -> Result<Attachment, AttachError> {
        let mut link = self.link.clone();
        let managers =
            match timeout(SESSION_TIMEOUT, link.wait_for(|link| link.managers.is_some())).await {
                Ok(Ok(link)) => link.managers.clone(),
                _ => None,
            };
        let managers = managers.ok_or(AttachError::NoManagers)?;

        self.release_conflicts(&*managers, network, &request).await?;
        let response = managers.attach(wire_request(network, &request, addresses)).await;
        let unavailable = match response {
            Ok(AttachResponse::Attached { task, attachment, .. }) => {
                return Ok(Attachment { task, addresses: attachment.addresses, request });
            }
            Ok(AttachResponse::Refused(reason)) => return Err(AttachError::Refused(reason)),
            Ok(AttachResponse::Unavailable(reason)) => {
                ManagersUnavailable { reason, may_have_applied: true }
            }
            Err(unavailable) => unavailable,
        };

        // The managers may have allocated the address despite the error.
        self.request_report();
        Err(unavailable.into())
    }

    /// Releases the stopped attachments that hold a requested address, or that the managers would
    /// return for the changed request.
    async fn release_conflicts(
        &self,
        managers: &dyn AttachmentApi,
        network: NetworkId,
        request: &AttachRequest,
    ) -> Result<(), AttachError> {
        let pending = self.state().pending_detaches().to_vec();
        for detach in &pending {
            let PendingDetach { attachment, .. } = detach;
            if detach.network != network || attachment.request == *request {
                continue;
            }

            let is_same_container = attachment.request.container == request.container;
            let holds_address =
                attachment.addresses.iter().any(|held| request.addresses.contains(&held.addr()));
            if is_same_container || holds_address {
                managers.detach(DetachRequest::One(attachment.task)).await?;
                self.state().remove_pending_detaches(&[attachment.task].into())?;
            }
        }
        Ok(())
    }

    /// The endpoints that started with an address which the managers had released. Also notifies
    /// when the managers become reachable.
    pub(crate) fn released_endpoints(&self) -> watch::Receiver<BTreeSet<String>> {
        self.released_endpoints.subscribe()
    }

    /// Schedules a report, because the managers may hold an attachment that is not in the
    /// [`DriverState`].
    pub(crate) fn request_report(&self) {
        self.needs_report.store(true, Ordering::Release);
        self.report_wake.notify_one();
    }

    /// Waits until the managers have released the attachments of stopped containers, so that the
    /// client's next command can reuse the address or remove the network. Does not wait while the
    /// managers are unreachable.
    pub(crate) async fn wait_for_release(&self) {
        let mut is_reported = self.is_reported.subscribe();
        let released = is_reported
            .wait_for(|is_reported| !is_reported || self.state().pending_detaches().is_empty());
        if timeout(RELEASE_TIMEOUT, released).await.is_err() {
            tracing::debug!(
                "the managers have not released the addresses of a stopped container yet"
            );
            self.is_reported.send_replace(false);
        }
    }

    /// Reports the attachments whenever a container stops or a new session opens. Runs until
    /// dropped.
    pub(crate) async fn run(self: Arc<Self>, engine: &dyn StandaloneContainers) {
        let mut link = self.link.clone();
        let mut session_count = 0;

        loop {
            let now = link.borrow_and_update().clone();
            let is_new_session = now.session_count != session_count;
            let is_done = match &now.managers {
                Some(managers) if is_new_session || self.needs_report.load(Ordering::Acquire) => {
                    self.report(&**managers, engine, is_new_session).await
                }
                _ => true,
            };
            self.is_reported.send_replace(is_done && now.managers.is_some());

            // A manager may apply a failed report late and release a container that has started
            // since. The next report therefore attaches all containers again.
            session_count = if is_done { now.session_count } else { 0 };
            tokio::select! {
                () = self.report_wake.notified() => {}
                changed = link.changed() => if changed.is_err() { return },
                () = sleep(RETRY_AFTER), if !is_done => {}
            }
        }
    }

    /// Sends the set of attachments to the managers and returns whether that succeeded.
    async fn report(
        &self,
        managers: &dyn AttachmentApi,
        engine: &dyn StandaloneContainers,
        is_new_session: bool,
    ) -> bool {
        self.needs_report.store(false, Ordering::Release);
        let stopped: BTreeSet<TaskId> =
            self.state().pending_detaches().iter().map(|detach| detach.attachment.task).collect();
        // The ping precedes the lock, because a booting dockerd responds only after its containers
        // have attached.
        if !stopped.is_empty() && engine.ping().await.is_err() {
            return false;
        }

        let _no_attach_in_flight = self.attach_lock.write().await;
        let live = self.state().attachments();
        let mut tasks: BTreeSet<TaskId> =
            live.iter().map(|(_, attachment)| attachment.task).collect();
        // A container that has stopped since the ping keeps its address, because dockerd may be
        // stopping too.
        tasks.extend(
            self.state()
                .pending_detaches()
                .iter()
                .map(|detach| detach.attachment.task)
                .filter(|task| !stopped.contains(task)),
        );
        self.unverified().retain(|task| tasks.contains(task));

        let request = DetachRequest::AllBut(tasks.into_iter().collect());
        if let Err(unavailable) = managers.detach(request).await {
            tracing::debug!(
                error = %unavailable,
                "could not report the container attachments to the managers"
            );
            self.needs_report.store(true, Ordering::Release);
            if unavailable.may_have_applied {
                warn_if_unsaved(self.state().mark_detaches_sent());
            }
            return false;
        }

        warn_if_unsaved(self.state().remove_pending_detaches(&stopped));
        self.prune_name_servers();

        for (network, attachment) in &live {
            let needs_check = is_new_session || self.unverified().contains(&attachment.task);
            if needs_check && !self.reattach(managers, *network, attachment).await {
                return false;
            }
        }

        if is_new_session {
            self.released_endpoints.send_modify(|released| {
                released.retain(|id| self.state().endpoints().contains_key(id))
            });
        }
        true
    }

    /// Attaches a running container again with the same addresses. The managers release the
    /// attachments of a node that stays down.
    async fn reattach(
        &self,
        managers: &dyn AttachmentApi,
        network: NetworkId,
        attachment: &Attachment,
    ) -> bool {
        let addresses = attachment.addresses.iter().map(IpNet::addr).collect();

        match managers.attach(wire_request(network, &attachment.request, addresses)).await {
            Ok(AttachResponse::Attached { task, .. }) => {
                self.record_verification(attachment.task, task == attachment.task);
                if task != attachment.task {
                    tracing::info!(
                        container = attachment.request.name,
                        %network,
                        "reattached a container to its network"
                    );
                    warn_if_unsaved(self.state().replace_task(attachment.task, task));
                }
                true
            }
            Ok(AttachResponse::Refused(reason)) => {
                self.record_verification(attachment.task, false);
                tracing::error!(
                    container = attachment.request.name,
                    %network,
                    reason,
                    "a container lost its network address; restart it"
                );
                true
            }
            Ok(AttachResponse::Unavailable(_)) | Err(_) => false,
        }
    }

    /// A container that started with a released attachment needs a restart, because it has lost its
    /// address or its network's namespace.
    fn record_verification(&self, task: TaskId, was_held: bool) {
        let was_unverified = self.unverified().remove(&task);
        if was_unverified && !was_held {
            let mut endpoints = self.state().endpoints().clone();
            endpoints.retain(|_, endpoint| {
                endpoint.attachment.as_ref().is_some_and(|attachment| attachment.task == task)
            });
            self.released_endpoints.send_modify(|released| released.extend(endpoints.into_keys()));
        }
    }

    fn prune_name_servers(&self) {
        let held = self.state().held_attachments();
        *self.servers() = held
            .into_iter()
            .map(|(_, attachment)| (attachment.request.name, attachment.request.servers))
            .collect();
    }

    fn state(&self) -> MutexGuard<'_, DriverState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn unverified(&self) -> MutexGuard<'_, BTreeSet<TaskId>> {
        self.unverified.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn servers(&self) -> MutexGuard<'_, BTreeMap<String, Vec<IpAddr>>> {
        self.servers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_configured(config: &NetworkConfig, network: NetworkId, attachment: &Attachment) -> bool {
    let endpoint = config
        .member()
        .and_then(|member| member.view.tables.get(&network)?.endpoints.get(&attachment.task));
    endpoint.is_some_and(|endpoint| {
        attachment.addresses.iter().all(|address| endpoint.addresses.contains(&address.addr()))
    })
}

/// Losing this write is harmless, because each report contains the full set of attachments.
fn warn_if_unsaved(written: io::Result<()>) {
    if let Err(error) = written {
        tracing::warn!(%error, "could not save the network driver's state");
    }
}

fn wire_request(
    network: NetworkId,
    request: &AttachRequest,
    addresses: Vec<IpAddr>,
) -> swarm_protocol::AttachRequest {
    let AttachRequest { container, name, mut aliases, hostname, .. } = request.clone();
    if !hostname.is_empty() {
        aliases.push(hostname);
    }
    swarm_protocol::AttachRequest {
        container,
        name,
        network: network.to_string(),
        addresses,
        aliases,
    }
}

#[cfg(test)]
mod tests;
