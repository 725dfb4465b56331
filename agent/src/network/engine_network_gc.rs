//! What the engine has of cluster networks, compared with what it should have.
//!
//! The engine's networks go when no task of the node needs them, and endpoints go whose end the driver was not told: an engine
//! that is killed, or that asked while the agent was away, says nothing about them later.

use super::{
    config::{Member, Told},
    container_setup::Reserved,
    driver::Driver,
};
use crate::{
    error_chain::chain,
    executor::{ExecutorError, ExecutorFuture},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use swarm_protocol::NodeNetwork;
use swarm_types::NetworkId;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

/// How often the engine is looked at when nothing changes.
const LOOK_EVERY: Duration = Duration::from_secs(30);
/// How soon it is looked at again while something is to go that cannot yet.
const RETRY_AFTER: Duration = Duration::from_secs(3);
/// How long an endpoint may be known to the driver and not to the engine that made it: a container that is just starting is not
/// listed.
const STARTING_MAX: Duration = Duration::from_secs(60);

/// The engine's networks of our driver.
pub trait EngineNetworks: Send + Sync + 'static {
    /// What there is.
    fn observe(&self) -> ExecutorFuture<'_, Observed>;
    /// Removes a network unless `is_needed` says at the last moment, when no container can come to need it, that it stays.
    /// Whether it is gone. One that does not exist is no error; one that is in use is. Containers that are no tasks keep it, running
    /// or not, unless the host left the cluster: then they are `evicted`.
    fn remove_network<'a>(&'a self, id: &'a str, is_needed: &'a (dyn Fn() -> bool + Sync), evicted: bool) -> ExecutorFuture<'a, bool>;
    /// Makes sure that there is a network behind which this cluster network is. Its name.
    fn ensure_network<'a>(&'a self, network: &'a NodeNetwork) -> ExecutorFuture<'a, String>;
    /// Makes sure of a file with this content, for containers to have as their `resolv.conf`.
    fn ensure_resolv_conf<'a>(&'a self, content: &'a str) -> ExecutorFuture<'a, PathBuf>;
}

/// What the engine has of our driver.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observed {
    /// Its networks.
    pub networks: Vec<ShadowNetwork>,
    /// The ids of the endpoints that containers have on them.
    pub endpoints: BTreeSet<String>,
}

/// The engine's network behind which a cluster network is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShadowNetwork {
    /// The engine's id.
    pub id: String,
    /// The cluster network; `None` if it is not told.
    pub network: Option<NetworkId>,
}

/// What the engine has of a host that is in no cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Left {
    /// Something, or that is not known yet.
    #[default]
    Something,
    /// Nothing.
    Nothing,
    /// The engine does not answer.
    Unknown,
}

/// The loop.
pub(super) struct ShadowLoop {
    pub(super) engine: Arc<dyn EngineNetworks>,
    pub(super) driver: Driver,
    pub(super) told: watch::Receiver<Told>,
    /// Networks on which containers are being made.
    pub(super) reserved: Reserved,
    /// Endpoints that the engine did not show, and since when.
    pub(super) missing: BTreeMap<String, Instant>,
    /// Tells what the engine has, while the host is in no cluster.
    pub(super) left: watch::Sender<Left>,
}

impl ShadowLoop {
    /// Runs until nobody tells anything any more.
    pub(super) async fn run(mut self) {
        let mut look_at = Instant::now();
        let mut needed = None;
        let mut earlier = self.driver.earlier();
        loop {
            tokio::select! {
                // An engine that was killed told of no end.
                Ok(()) = earlier.changed() => look_at = Instant::now(),
                changed = self.told.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let (is_outside, now_needed) = {
                        let told = self.told.borrow_and_update();
                        (matches!(*told, Told::Outside), needed_of(&told))
                    };
                    if now_needed.as_ref().is_none_or(|needed| !needed.is_empty()) {
                        self.left.send_replace(Left::Something);
                    }
                    // A node that needs no network any more needs none after leaving either: who leaves waits for this look.
                    if is_outside || now_needed != needed {
                        needed = now_needed;
                        look_at = Instant::now();
                    }
                }
                () = sleep_until(look_at) => {
                    let outside = matches!(*self.told.borrow(), Told::Outside);
                    let (is_settled, left) = match self.look().await {
                        Ok(true) => (true, Left::Nothing),
                        Ok(false) => (false, Left::Something),
                        Err(error) => {
                            tracing::debug!(error = %chain(&error), "the engine's networks cannot be looked at");
                            (false, Left::Unknown)
                        }
                    };
                    self.left.send_replace(if outside { left } else { Left::Something });
                    look_at = Instant::now() + if is_settled { LOOK_EVERY } else { RETRY_AFTER };
                }
            }
        }
    }

    /// Whether nothing is left that should go.
    async fn look(&mut self) -> Result<bool, ExecutorError> {
        // What the driver knew before the engine was asked: what it learns meanwhile is not missing.
        let known: Vec<String> = self.driver.book().endpoints().keys().cloned().collect();
        let observed = self.engine.observe().await?;
        self.learn(&observed);
        self.forget_endpoints(known, &observed.endpoints).await;
        let (mut is_settled, mut staying) = (true, observed.networks.len());
        for shadow in observed.networks {
            // Asked anew each time: while networks are removed one by one, a task may be told that needs the next.
            let is_needed = || match needed_of(&self.told.borrow()) {
                Some(needed) => shadow.network.is_some_and(|network| needed.contains(&network) || self.reserved.has(network)),
                None => true,
            };
            if is_needed() {
                continue;
            }
            let evicted = matches!(*self.told.borrow(), Told::Outside);
            match self.engine.remove_network(&shadow.id, &is_needed, evicted).await {
                Ok(true) => {
                    staying -= 1;
                    tracing::info!(network = shadow.id, "removed the engine's network of a cluster network");
                }
                Ok(false) => {}
                Err(error) => {
                    is_settled = false;
                    tracing::debug!(network = shadow.id, error = %chain(&error), "a network is not needed and still in use");
                }
            }
        }
        if staying == 0
            && matches!(*self.told.borrow(), Told::Outside)
            && let Err(error) = self.driver.book().clear()
        {
            tracing::warn!(%error, "the network driver's book stays behind");
            is_settled = false;
        }
        Ok(is_settled)
    }

    /// Notes the engine's networks that the book has lost.
    fn learn(&self, observed: &Observed) {
        for (id, network) in observed.networks.iter().filter_map(|shadow| Some((&shadow.id, shadow.network?))) {
            let mut book = self.driver.book();
            if book.network(id).is_none()
                && let Err(error) = book.add_network(id, network)
            {
                tracing::warn!(%error, "the network driver's book cannot be written");
            }
        }
    }

    async fn forget_endpoints(&mut self, known: Vec<String>, shown: &BTreeSet<String>) {
        let now = Instant::now();
        let earlier = self.driver.earlier().borrow().clone();
        self.missing.retain(|id, _| known.contains(id) && !shown.contains(id));
        for id in known.into_iter().filter(|id| !shown.contains(id)) {
            let since = *self.missing.entry(id.clone()).or_insert(now);
            if now - since < STARTING_MAX && !earlier.contains(&id) {
                continue;
            }
            tracing::info!(endpoint = id, "an endpoint whose container is gone is taken away");
            if let Err(error) = self.driver.delete_endpoint(&id).await {
                tracing::warn!(error = %chain(&error), "an endpoint could not be taken away");
            }
        }
    }
}

/// The networks that tasks of this node need; `None` as long as that is not known.
fn needed_of(told: &Told) -> Option<BTreeSet<NetworkId>> {
    match told {
        Told::Unknown => None,
        Told::Outside => Some(BTreeSet::new()),
        Told::Member(Member { node, view, .. }) => {
            let needed = view.tables.iter().filter(|(_, table)| table.endpoints.values().any(|endpoint| endpoint.node == *node));
            Some(needed.map(|(id, _)| *id).collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::{
        attachments::{Attachments, NameServers},
        dataplane_loop::Request,
        driver::state::Book,
    };
    use futures_util::FutureExt as _;
    use serde_json::json;
    use std::sync::Mutex;
    use swarm_protocol::{Generation, NetworkView};
    use swarm_types::NodeId;
    use tokio::sync::mpsc;

    type Meanwhile = Box<dyn FnOnce() + Send>;

    struct FakeEngine(Mutex<Observed>, Mutex<Option<Meanwhile>>);

    impl EngineNetworks for FakeEngine {
        fn observe(&self) -> ExecutorFuture<'_, Observed> {
            let observed = self.0.lock().expect("no panic").clone();
            async { Ok(observed) }.boxed()
        }

        fn ensure_network<'a>(&'a self, _: &'a NodeNetwork) -> ExecutorFuture<'a, String> {
            unreachable!("nobody makes containers here")
        }

        fn ensure_resolv_conf<'a>(&'a self, _: &'a str) -> ExecutorFuture<'a, PathBuf> {
            unreachable!("nobody makes containers here")
        }

        fn remove_network<'a>(&'a self, id: &'a str, is_needed: &'a (dyn Fn() -> bool + Sync), _: bool) -> ExecutorFuture<'a, bool> {
            // A task that needs it is told of just before.
            if let Some(told) = self.1.lock().expect("no panic").take() {
                told();
            }
            let goes = !is_needed();
            self.0.lock().expect("no panic").networks.retain(|network| network.id != id || !goes);
            async move { Ok(goes) }.boxed()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_nobody_needs_goes_and_what_is_just_starting_stays() {
        let dir = tempfile::tempdir().expect("a folder");
        let (requests, mut received) = mpsc::channel(4);
        tokio::spawn(async move {
            while let Some(Request::Unplug(_, _, reply)) = received.recv().await {
                reply.send(Ok(())).ok();
            }
        });
        let book = Arc::new(Mutex::new(Book::open(&dir.path().join("driver.json"))));
        let (link, known) = (watch::Sender::default(), watch::Sender::default());
        let attachments = Attachments::new(Arc::clone(&book), link.subscribe(), known.subscribe(), NameServers::default());
        let driver = Driver::new(book, requests, attachments);
        let network = NetworkId::from_random([1; 16]);
        let shadow = ShadowNetwork { id: "n".into(), network: Some(network) };
        let engine =
            Arc::new(FakeEngine(Mutex::new(Observed { networks: vec![shadow], endpoints: ["shown".to_owned()].into() }), Mutex::default()));
        let (told, told_seen) = watch::channel(Told::Unknown);
        let (left, left_seen) = watch::channel(Left::default());
        let reserved = Reserved::default();
        let shadows =
            ShadowLoop { engine: engine.clone(), driver: driver.clone(), told: told_seen, reserved, missing: BTreeMap::new(), left };
        tokio::spawn(shadows.run());
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(driver.book().network("n"), Some(network), "a book that was lost is filled again");

        let endpoint = |last| json!({"network": network, "address": format!("10.0.1.{last}"), "mac": [2, 0, 0, 0, 0, last], "joined": 1});
        for (id, last) in [("shown", 3), ("gone", 4)] {
            let endpoint = serde_json::from_value(endpoint(last)).expect("an endpoint");
            driver.book().add_endpoint(id, endpoint).expect("writes");
        }
        tokio::time::sleep(Duration::from_secs(45)).await;
        assert_eq!(driver.book().endpoints().len(), 2, "it may be just starting");
        tokio::time::sleep(Duration::from_secs(90)).await;
        assert_eq!(driver.book().endpoints().keys().collect::<Vec<_>>(), ["shown"]);

        driver.book().add_endpoint("of an engine that died", serde_json::from_value(endpoint(5)).expect("an endpoint")).expect("writes");
        driver.call("/Plugin.Activate", b"").await.expect("an answer");
        driver.book().add_endpoint("starting", serde_json::from_value(endpoint(6)).expect("an endpoint")).expect("writes");
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(driver.book().endpoints().keys().collect::<Vec<_>>(), ["shown", "starting"]);
        assert_eq!(engine.0.lock().expect("no panic").networks.len(), 1, "nobody has said what is needed");
        assert_eq!(*left_seen.borrow(), Left::Something);
        let told = Arc::new(told);
        let teller = Arc::clone(&told);
        *engine.1.lock().expect("no panic") = Some(Box::new(move || drop(teller.send_replace(Told::Unknown))));
        told.send_replace(Told::Outside);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(engine.0.lock().expect("no panic").networks.len(), 1, "it was needed again before it went");
        told.send_replace(Told::Outside);
        tokio::time::sleep(Duration::from_secs(4)).await;
        assert_eq!(*left_seen.borrow(), Left::Nothing);
        assert!(engine.0.lock().expect("no panic").networks.is_empty());
        assert_eq!(std::fs::read_dir(dir.path()).expect("a folder").count(), 0, "the book goes with the membership");

        // An agent that began anew in a cluster, and needs no network when it leaves.
        let member = Member {
            node: NodeId::from_random([2; 16]),
            generation: Generation::of(1),
            view: NetworkView::default(),
            name_servers: BTreeMap::new(),
        };
        for step in [Told::Unknown, Told::Member(member)] {
            told.send_replace(step);
            tokio::time::sleep(Duration::from_secs(1)).await;
            assert_eq!(*left_seen.borrow(), Left::Something);
        }
        told.send_replace(Told::Outside);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(*left_seen.borrow(), Left::Nothing, "who leaves does not wait for the next look");
    }
}
