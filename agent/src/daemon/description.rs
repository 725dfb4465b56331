//! Polls the engine for the node description, and decides when the engine counts as down.
//!
//! A node whose engine is down closes its session, so its tasks start on other nodes. With `live-restore` the node keeps its tasks and only
//! receives no new ones. A node also has no session while its engine cannot reach the agent's network driver.

use crate::{
    chain,
    executor::{Executor, ExecutorError},
    identity::{address::Interface, interfaces::interfaces},
    network::host_network::{is_for_containers, is_routable, observe_host_subnets},
    watch_ext::send_if_changed,
};
use std::{collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};
use swarm_types::{GenericResource, Labels, NodeDescription};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

/// A busy engine has the rest of [`ENGINE_TIMEOUT`] to respond.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// An engine that restarts or upgrades responds sooner. After this time it has usually lost its containers, or it hangs and starts none.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct DescriptionLoop {
    pub(super) executor: Arc<dyn Executor>,
    /// Triggers a refresh, because a different engine may return.
    pub(super) engine_disconnects_rx: watch::Receiver<u64>,
    pub(super) hostname: String,
    /// Added to the engine's labels.
    pub(super) labels: Labels,
    /// Added to the engine's generic resources.
    pub(super) generic_resources: Vec<GenericResource>,
    /// `None` until the first response, and while the engine is down.
    pub(super) description: watch::Sender<Option<NodeDescription>>,
    pub(super) driver_fault: watch::Sender<String>,
}

impl DescriptionLoop {
    pub(super) async fn run(mut self) {
        let mut last_response = Instant::now();
        let mut is_failing = false;
        let mut has_reconnected = false;
        loop {
            let executor = Arc::clone(&self.executor);
            let force = std::mem::take(&mut has_reconnected) || is_failing;
            let mut described = std::pin::pin!(async move {
                let description = executor.describe().await?;
                executor.check_network_driver(force).await.map(|()| description)
            });
            let result = match timeout_at(last_response + ENGINE_TIMEOUT, &mut described).await {
                Ok(result) => result,
                Err(_) => {
                    self.mark_engine_down();
                    // An engine that recovers responds to the pending request.
                    described.await
                }
            };
            let pause = match result {
                Ok(description) => {
                    if std::mem::take(&mut is_failing) {
                        tracing::info!("the engine responds again");
                    }
                    last_response = Instant::now();
                    if send_if_changed(&self.driver_fault, String::new()) {
                        tracing::info!("the engine reaches the network driver again");
                    }
                    self.publish(description).await;
                    REFRESH_INTERVAL
                }
                Err(error @ ExecutorError::DriverUnreachable(_)) => {
                    last_response = Instant::now();
                    if send_if_changed(&self.driver_fault, error.to_string()) {
                        tracing::error!(error = %chain(&error), "this node is not ready for tasks");
                    }
                    send_if_changed(&self.description, None);
                    RETRY_INTERVAL
                }
                Err(error) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        tracing::warn!(error = %chain(&error), "could not read the node description from the engine; retrying");
                    }
                    if last_response.elapsed() >= ENGINE_TIMEOUT {
                        self.mark_engine_down();
                    }
                    RETRY_INTERVAL
                }
            };
            // Both are cancel-safe.
            tokio::select! {
                () = sleep(pause) => {}
                Ok(()) = self.engine_disconnects_rx.changed() => has_reconnected = true,
            }
        }
    }

    fn mark_engine_down(&self) {
        if self.executor.has_live_restore() {
            let mark = |current: &mut NodeDescription| !std::mem::replace(&mut current.engine.unresponsive, true);
            if self.description.send_if_modified(|current| current.as_mut().is_some_and(mark)) {
                tracing::error!("the engine does not respond; this host gets no new tasks until it does");
            }
        } else if self.description.send_if_modified(|current| current.take().is_some()) {
            tracing::error!("the engine is down; this node closes its session until the engine responds");
        }
    }

    async fn publish(&self, mut description: NodeDescription) {
        description.hostname.clone_from(&self.hostname);
        description.engine.labels.extend(self.labels.clone());
        description.resources.generic_resources.extend_from_slice(&self.generic_resources);
        description.addresses = interfaces().map(|interfaces| host_addresses(&interfaces)).unwrap_or_else(|error| {
            tracing::warn!(%error, "could not list the host's addresses; reporting the previous ones");
            self.description.borrow().as_ref().map(|previous| previous.addresses.clone()).unwrap_or_default()
        });
        description.subnets = observe_host_subnets().await.unwrap_or_else(|error| {
            tracing::warn!(error, "could not list the host's routes; reporting the previous ones");
            self.description.borrow().as_ref().map(|previous| previous.subnets.clone()).unwrap_or_default()
        });
        description.subnets.truncate(NodeDescription::SUBNETS_MAX);
        send_if_changed(&self.description, Some(description));
    }
}

/// Returns the addresses at which other machines may reach this host, IPv4 first.
fn host_addresses(interfaces: &[Interface]) -> Vec<IpAddr> {
    let addresses = interfaces.iter().filter(|interface| !is_for_containers(&interface.name)).flat_map(|interface| &interface.addresses);
    BTreeSet::from_iter(addresses.copied().filter(is_routable)).into_iter().take(NodeDescription::ADDRESSES_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::executor::fake::FakeEngine;

    #[test]
    fn a_host_reports_only_the_addresses_that_other_machines_reach() {
        for (name, address, is_reported) in [
            ("eth1", "2001:db8::1", true),
            ("br-lan", "192.0.2.1", true),
            ("eth1", "fe80::1", false),
            ("lo", "127.0.0.1", false),
            ("br-0123456789ab", "172.19.0.1", false),
            ("sw01abcdup", "fdfe::1", false),
        ] {
            let addresses = vec![address.parse().expect("an address")];
            let interface = Interface { name: name.into(), addresses, is_up: true, is_loopback: false, kind: None };
            assert_eq!(host_addresses(&[interface]).len(), usize::from(is_reported), "{name} {address}");
        }
    }

    async fn seconds_until(current: &mut watch::Receiver<Option<NodeDescription>>, is_present: bool) -> u64 {
        let start = Instant::now();
        let changed = current.wait_for(|current| current.is_some() == is_present);
        timeout_at(start + 10 * ENGINE_TIMEOUT, changed).await.expect("in time").expect("the loop runs");
        start.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_hanging_engine_is_noticed_as_soon_as_a_stopped_one() {
        let engine = Arc::new(FakeEngine::<()>::default());
        let (_gone, engine_disconnects_rx) = watch::channel(0);
        let (description, mut current) = watch::channel(None);
        let run = DescriptionLoop {
            executor: Arc::clone(&engine) as Arc<dyn Executor>,
            engine_disconnects_rx,
            hostname: "h1".into(),
            labels: Labels::default(),
            generic_resources: Vec::new(),
            description,
            driver_fault: watch::Sender::default(),
        };
        tokio::spawn(run.run());
        seconds_until(&mut current, true).await;
        engine.hangs.send_replace(true);
        assert_eq!(seconds_until(&mut current, false).await, ENGINE_TIMEOUT.as_secs());
        engine.hangs.send_replace(false);
        assert_eq!(seconds_until(&mut current, true).await, 0);
        engine.set_down(true);
        // The loop retries once a second after an error.
        assert!((30..=31).contains(&seconds_until(&mut current, false).await));
        engine.set_down(false);
        assert!(seconds_until(&mut current, true).await <= 1);
    }
}
