//! Containers on cluster networks that are no tasks: the managers give each start of one its address, and hear of its end.
//!
//! What a container asks for lies in the engine's own record of it ([`Wish`]), so it is the same over all its lives, whoever starts
//! it and whatever became of this agent meanwhile. What always holds:
//! - An address that the managers gave is in the book before the engine hears of it, or is given back.
//! - The managers are told what there is, not what went: whatever was cut short, the next telling puts it right.
//! - A container that starts again while no manager answers gets the address back that it had.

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

/// How long a manager is waited for that accepts this node, as after the agent's start. The engine waits 15 s for each answer.
const SESSION_TIMEOUT: Duration = Duration::from_secs(3);
/// How long this node may take to hear of a network that one of its containers was attached to.
const CONFIG_TIMEOUT: Duration = Duration::from_secs(4);
/// How soon managers that did not answer are told again what there is.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// No manager answered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("no manager could be asked: {reason}")]
pub struct ManagersUnavailable {
    /// Why, of the last one tried.
    pub reason: String,
    /// Whether one may have done what it was asked for all the same.
    pub may_have_applied: bool,
}

/// What is asked of the managers about this host's containers. Any of them answers for all.
pub trait AttachmentApi: Send + Sync + 'static {
    /// Which network is meant?
    fn find(&self, network: String) -> BoxFuture<'_, Result<FindNetworkResponse, ManagersUnavailable>>;
    /// A container is to be on a network. Asking twice gives the same.
    fn attach(&self, request: swarm_protocol::AttachRequest) -> BoxFuture<'_, Result<AttachResponse, ManagersUnavailable>>;
    /// Containers are attached no more.
    fn detach(&self, request: DetachRequest) -> BoxFuture<'_, Result<(), ManagersUnavailable>>;
}

/// The managers, once one has accepted this node.
#[derive(Clone, Default)]
pub(super) struct ManagerLink {
    pub(super) managers: Option<Arc<dyn AttachmentApi>>,
    /// Rises each time a manager accepts this node: it may have forgotten containers, or count some that are gone.
    pub(super) session_count: u64,
}

/// A container cannot be on a network now.
#[derive(Debug, thiserror::Error)]
pub(in crate::network) enum AttachError {
    /// What came with the container cannot be read.
    #[error("what the container asks for cannot be read: {0}")]
    InvalidOption(#[from] serde_json::Error),
    /// The host is in no cluster, or has just begun.
    #[error("no manager has accepted this node yet")]
    NoManagers,
    /// The managers refuse; in Docker's words.
    #[error("{0}")]
    Refused(String),
    /// The book cannot be written.
    #[error("could not write the network driver's book")]
    SaveState(#[from] io::Error),
    /// Nobody could decide.
    #[error(transparent)]
    ManagersUnavailable(#[from] ManagersUnavailable),
    /// The network did not come.
    #[error("the managers gave an address, and did not tell this node of the network in time")]
    ConfigTimeout,
}

/// Servers of names that containers were given by their users, by the container's name.
pub(super) type NameServers = Arc<Mutex<BTreeMap<String, Vec<IpAddr>>>>;

/// This host's containers on cluster networks.
pub(in crate::network) struct Attachments {
    state: Arc<Mutex<DriverState>>,
    link: watch::Receiver<ManagerLink>,
    config: watch::Receiver<NetworkConfig>,
    /// Shared by those who attach containers, until that is in the book. Who tells the managers what there is has it alone.
    attach_lock: RwLock<()>,
    /// The managers may count containers that are gone.
    needs_report: AtomicBool,
    report_wake: Notify,
    servers: NameServers,
}

impl std::fmt::Debug for Attachments {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Attachments").finish_non_exhaustive()
    }
}

impl Attachments {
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
            servers,
        };
        attachments.prune_name_servers();
        Arc::new(attachments)
    }

    /// Gets a container its place on a network. The guard is to be kept until the place is in the book.
    pub(in crate::network) async fn attach(
        &self,
        network: NetworkId,
        request: &str,
    ) -> Result<(Attachment, RwLockReadGuard<'_, ()>), AttachError> {
        let request: AttachRequest = serde_json::from_str(request)?;
        let guard = self.attach_lock.read().await;
        // Before this node is told of the container, which makes its names.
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
        // It may have been done all the same.
        self.request_report();
        Err(unavailable.into())
    }

    /// The managers may count a container that is not in the book, and are to hear what is.
    pub(in crate::network) fn request_report(&self) {
        self.needs_report.store(true, Ordering::Release);
        self.report_wake.notify_one();
    }

    /// Tells the managers what there is: when a container ended, and when one of them accepts this node anew. Runs until dropped.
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
            // Managers may act late on what they were told in vain, and forget a container that came since: next time all are named
            // to them again.
            session_count = if is_done { now.session_count } else { 0 };
            tokio::select! {
                () = self.report_wake.notified() => {}
                changed = link.changed() => if changed.is_err() { return },
                () = sleep(RETRY_AFTER), if !is_done => {}
            }
        }
    }

    /// Whether the managers know now what there is.
    async fn report(&self, managers: &dyn AttachmentApi, is_new_session: bool) -> bool {
        let _no_attach_in_flight = self.attach_lock.write().await;
        self.needs_report.store(false, Ordering::Release);
        let live = self.state().attachments();
        let tasks: BTreeSet<TaskId> = live.iter().map(|(_, attachment)| attachment.task).collect();
        if let Err(unavailable) = managers.detach(DetachRequest::AllBut(tasks.into_iter().collect())).await {
            tracing::debug!(error = %unavailable, "the managers have not heard yet which containers are on cluster networks");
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

    /// A cluster that gave this node up has forgotten its containers; those that run on are to keep their places.
    async fn reattach(&self, managers: &dyn AttachmentApi, network: NetworkId, attachment: &Attachment) -> bool {
        let addresses = attachment.addresses.iter().map(IpNet::addr).collect();
        match managers.attach(wire_request(network, &attachment.request, addresses)).await {
            Ok(AttachResponse::Attached { task, .. }) => {
                if task != attachment.task {
                    tracing::info!(container = attachment.request.name, %network, "a container is on its network again");
                    warn_if_unsaved(self.state().replace_task(attachment.task, task));
                }
                true
            }
            Ok(AttachResponse::Refused(reason)) => {
                tracing::error!(container = attachment.request.name, %network, reason, "a container lost its place on a network; restart it");
                true
            }
            Ok(AttachResponse::Unavailable(_)) | Err(_) => false,
        }
    }

    /// Forgets the servers of containers that are gone.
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

/// What the book says of the past alone may be lost: the managers are told what there is.
fn warn_if_unsaved(written: io::Result<()>) {
    if let Err(error) = written {
        tracing::warn!(%error, "the network driver's book cannot be written");
    }
}

fn wire_request(network: NetworkId, request: &AttachRequest, addresses: Vec<IpAddr>) -> swarm_protocol::AttachRequest {
    let AttachRequest { container, name, aliases, .. } = request.clone();
    swarm_protocol::AttachRequest { container, name, network: network.to_string(), addresses, aliases }
}

#[cfg(test)]
mod tests;
