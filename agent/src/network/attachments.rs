//! Containers on cluster networks that are no tasks: the managers give each start of one its address, and hear of its end.
//!
//! What a container asks for lies in the engine's own record of it ([`Wish`]), so it is the same over all its lives, whoever starts
//! it and whatever became of this agent meanwhile. What always holds:
//! - An address that the managers gave is in the book before the engine hears of it, or is given back.
//! - The managers are told what there is, not what went: whatever was cut short, the next telling puts it right.
//! - A container that starts again while no manager answers gets the address back that it had.

use super::{
    config::Told,
    driver::state::{Book, Left},
};
use futures_util::future::BoxFuture;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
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
use swarm_protocol::{AttachRequest, AttachResponse, DetachRequest, FindNetworkResponse};
use swarm_types::{NetworkId, TaskId};
use tokio::{
    sync::{Notify, RwLock, RwLockReadGuard, watch},
    time::{sleep, timeout},
};

/// How long a manager is waited for that accepts this node, as after the agent's start. The engine waits 15 s for each answer.
const LINK_WITHIN: Duration = Duration::from_secs(3);
/// How long this node may take to hear of a network that one of its containers was attached to.
const TOLD_WITHIN: Duration = Duration::from_secs(4);
/// How soon managers that did not answer are told again what there is.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// What a container asks for on a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Wish {
    /// Tells the container from all others of this host.
    pub container: String,
    /// Its name.
    pub name: String,
    /// Further names on this network.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// Addresses that it wants; none are chosen.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
    /// Who answers names that are not of the cluster; none is as the host has it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<IpAddr>,
}

/// What a container got.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::network) struct Attached {
    /// Stands for it in the cluster.
    pub(in crate::network) task: TaskId,
    /// Its addresses, with the length of the prefix.
    pub(in crate::network) addresses: Vec<IpNet>,
    /// What it asked for.
    pub(in crate::network) wish: Wish,
}

/// No manager answered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("no manager could be asked: {why}")]
pub struct Unheard {
    /// Why, of the last one tried.
    pub why: String,
    /// Whether one may have done what it was asked for all the same.
    pub is_doubtful: bool,
}

/// What is asked of the managers about this host's containers. Any of them answers for all.
pub trait Managers: Send + Sync + 'static {
    /// Which network is meant?
    fn find(&self, network: String) -> BoxFuture<'_, Result<FindNetworkResponse, Unheard>>;
    /// A container is to be on a network. Asking twice gives the same.
    fn attach(&self, request: AttachRequest) -> BoxFuture<'_, Result<AttachResponse, Unheard>>;
    /// Containers are attached no more.
    fn detach(&self, request: DetachRequest) -> BoxFuture<'_, Result<(), Unheard>>;
}

/// The managers, once one has accepted this node.
#[derive(Clone, Default)]
pub(super) struct ManagerLink {
    pub(super) managers: Option<Arc<dyn Managers>>,
    /// Rises each time a manager accepts this node: it may have forgotten containers, or count some that are gone.
    pub(super) accepted: u64,
}

/// A container cannot be on a network now.
#[derive(Debug, thiserror::Error)]
pub(in crate::network) enum AttachError {
    /// What came with the container cannot be read.
    #[error("what the container asks for cannot be read: {0}")]
    Wish(#[from] serde_json::Error),
    /// The host is in no cluster, or has just begun.
    #[error("no manager has accepted this node yet")]
    NoManagers,
    /// The managers refuse; in Docker's words.
    #[error("{0}")]
    Refused(String),
    /// The book cannot be written.
    #[error("could not write the network driver's book")]
    Book(#[from] io::Error),
    /// Nobody could decide.
    #[error(transparent)]
    Unheard(#[from] Unheard),
    /// The network did not come.
    #[error("the managers gave an address, and did not tell this node of the network in time")]
    NotTold,
}

/// Servers of names that containers were given by their users, by the container's name.
pub(super) type NameServers = Arc<Mutex<BTreeMap<String, Vec<IpAddr>>>>;

/// This host's containers on cluster networks.
pub(in crate::network) struct Attachments {
    book: Arc<Mutex<Book>>,
    link: watch::Receiver<ManagerLink>,
    told: watch::Receiver<Told>,
    /// Shared by those who attach containers, until that is in the book. Who tells the managers what there is has it alone.
    making: RwLock<()>,
    /// The managers may count containers that are gone.
    is_untold: AtomicBool,
    untold: Notify,
    servers: NameServers,
}

impl std::fmt::Debug for Attachments {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Attachments").finish_non_exhaustive()
    }
}

impl Attachments {
    pub(super) fn new(
        book: Arc<Mutex<Book>>,
        link: watch::Receiver<ManagerLink>,
        told: watch::Receiver<Told>,
        servers: NameServers,
    ) -> Arc<Self> {
        let attachments =
            Self { book, link, told, making: RwLock::default(), is_untold: AtomicBool::new(false), untold: Notify::new(), servers };
        attachments.keep_servers();
        Arc::new(attachments)
    }

    /// Gets a container its place on a network. The guard is to be kept until the place is in the book.
    pub(in crate::network) async fn attach(
        &self,
        network: NetworkId,
        wish: &str,
    ) -> Result<(Attached, RwLockReadGuard<'_, ()>), AttachError> {
        let wish: Wish = serde_json::from_str(wish)?;
        let making = self.making.read().await;
        // Before this node is told of the container, which makes its names.
        self.servers().insert(wish.name.clone(), wish.servers.clone());
        let left = self.book().take_left(network, &wish.container)?;
        let attached = match left {
            Some(Left { attached, is_doubtful: false, .. }) => Attached { wish, ..attached },
            Some(Left { attached, .. }) => self.ask(network, wish, attached.addresses.iter().map(IpNet::addr).collect()).await?,
            None => {
                let addresses = wish.addresses.clone();
                self.ask(network, wish, addresses).await?
            }
        };
        let mut told = self.told.clone();
        let is_told = told.wait_for(|told| {
            let table = told.member().and_then(|member| member.view.tables.get(&network));
            table.is_some_and(|table| table.endpoints.contains_key(&attached.task))
        });
        if !matches!(timeout(TOLD_WITHIN, is_told).await, Ok(Ok(_))) {
            self.ended();
            return Err(AttachError::NotTold);
        }
        Ok((attached, making))
    }

    async fn ask(&self, network: NetworkId, wish: Wish, addresses: Vec<IpAddr>) -> Result<Attached, AttachError> {
        let mut link = self.link.clone();
        let managers = match timeout(LINK_WITHIN, link.wait_for(|link| link.managers.is_some())).await {
            Ok(Ok(link)) => link.managers.clone(),
            _ => None,
        };
        let request = request(network, &wish, addresses);
        let answer = managers.ok_or(AttachError::NoManagers)?.attach(request).await;
        let unheard = match answer {
            Ok(AttachResponse::Attached { task, attachment, .. }) => return Ok(Attached { task, addresses: attachment.addresses, wish }),
            Ok(AttachResponse::Refused(why)) => return Err(AttachError::Refused(why)),
            Ok(AttachResponse::Unavailable(why)) => Unheard { why, is_doubtful: true },
            Err(unheard) => unheard,
        };
        // It may have been done all the same.
        self.ended();
        Err(unheard.into())
    }

    /// The managers may count a container that is not in the book, and are to hear what is.
    pub(in crate::network) fn ended(&self) {
        self.is_untold.store(true, Ordering::Release);
        self.untold.notify_one();
    }

    /// Tells the managers what there is: when a container ended, and when one of them accepts this node anew. Runs until dropped.
    pub(super) async fn run(self: Arc<Self>) {
        let mut link = self.link.clone();
        let mut accepted = 0;
        loop {
            let now = link.borrow_and_update().clone();
            let is_new = now.accepted != accepted;
            let is_done = match &now.managers {
                Some(managers) if is_new || self.is_untold.load(Ordering::Acquire) => self.tell(&**managers, is_new).await,
                _ => true,
            };
            // Managers may act late on what they were told in vain, and forget a container that came since: next time all are named
            // to them again.
            accepted = if is_done { now.accepted } else { 0 };
            tokio::select! {
                () = self.untold.notified() => {}
                changed = link.changed() => if changed.is_err() { return },
                () = sleep(RETRY_AFTER), if !is_done => {}
            }
        }
    }

    /// Whether the managers know now what there is.
    async fn tell(&self, managers: &dyn Managers, is_new: bool) -> bool {
        let _all_is_in_the_book = self.making.write().await;
        self.is_untold.store(false, Ordering::Release);
        let live = self.book().attached();
        let tasks: BTreeSet<TaskId> = live.iter().map(|(_, attached)| attached.task).collect();
        if let Err(unheard) = managers.detach(DetachRequest::AllBut(tasks.into_iter().collect())).await {
            tracing::debug!(error = %unheard, "the managers have not heard yet which containers are on cluster networks");
            self.is_untold.store(true, Ordering::Release);
            if unheard.is_doubtful {
                noted(self.book().doubt_left());
            }
            return false;
        }
        noted(self.book().forget_left());
        self.keep_servers();
        for (network, attached) in live.iter().filter(|_| is_new) {
            if !self.renew(managers, *network, attached).await {
                return false;
            }
        }
        true
    }

    /// A cluster that gave this node up has forgotten its containers; those that run on are to keep their places.
    async fn renew(&self, managers: &dyn Managers, network: NetworkId, attached: &Attached) -> bool {
        let addresses = attached.addresses.iter().map(IpNet::addr).collect();
        match managers.attach(request(network, &attached.wish, addresses)).await {
            Ok(AttachResponse::Attached { task, .. }) => {
                if task != attached.task {
                    tracing::info!(container = attached.wish.name, %network, "a container is on its network again");
                    noted(self.book().replace_task(attached.task, task));
                }
                true
            }
            Ok(AttachResponse::Refused(why)) => {
                tracing::error!(container = attached.wish.name, %network, why, "a container lost its place on a network; restart it");
                true
            }
            Ok(AttachResponse::Unavailable(_)) | Err(_) => false,
        }
    }

    /// Forgets the servers of containers that are gone.
    fn keep_servers(&self) {
        let live = self.book().attached();
        *self.servers() = live.into_iter().map(|(_, attached)| (attached.wish.name, attached.wish.servers)).collect();
    }

    fn book(&self) -> MutexGuard<'_, Book> {
        self.book.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn servers(&self) -> MutexGuard<'_, BTreeMap<String, Vec<IpAddr>>> {
        self.servers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What the book says of the past alone may be lost: the managers are told what there is.
fn noted(written: io::Result<()>) {
    if let Err(error) = written {
        tracing::warn!(%error, "the network driver's book cannot be written");
    }
}

fn request(network: NetworkId, wish: &Wish, addresses: Vec<IpAddr>) -> AttachRequest {
    let Wish { container, name, aliases, .. } = wish.clone();
    AttachRequest { container, name, network: network.to_string(), addresses, aliases }
}

#[cfg(test)]
mod tests;
