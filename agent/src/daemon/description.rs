//! Polls the engine for the node description, and decides when the engine counts as down.
//!
//! A node whose engine is down closes its session, so its tasks start on other nodes. With
//! `live-restore` the node keeps its tasks and only receives no new ones. The same holds for an
//! engine that is slow but answers pings.
//!
//! A node also has no session while its engine is Podman, or cannot reach the agent's network
//! driver. With an unsupported release of Docker it keeps its session and receives no new tasks,
//! because its containers may still run.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};
use swarm_engine_settings::require_supported_release;
use swarm_host::{
    identity::{address::Interface, interfaces::interfaces},
    watch_ext::send_if_changed,
};
use swarm_network::host_network::{is_for_containers, is_routable, observe_host_subnets};
use swarm_tasks::executor::{Executor, ExecutorError};
use swarm_types::{
    EngineDescription, GenericResource, Labels, NodeDescription, error_chain::chain,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};

/// A busy engine has the rest of [`ENGINE_TIMEOUT`] to respond.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// The engine starts processes for a description. So the pause after a slow one is this many times
/// as long, up to the maximum.
const PAUSE_FACTOR: u32 = 10;
const REFRESH_INTERVAL_MAX: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// An engine that restarts or upgrades responds sooner. After this time it has usually lost its
/// containers, or it hangs and starts none.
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
    pub(super) async fn run(self) {
        let last_response = watch::Sender::new(Instant::now());
        tokio::join!(self.refresh_description(&last_response), self.detect_silence(&last_response));
    }

    async fn refresh_description(&self, last_response: &watch::Sender<Instant>) {
        let mut disconnects_rx = self.engine_disconnects_rx.clone();
        let mut description_rx = self.description.subscribe();
        let mut failing_since = None;
        let mut has_reconnected = false;

        loop {
            let force = std::mem::take(&mut has_reconnected) || failing_since.is_some();
            let started_at = Instant::now();
            let pause = match self.describe(force, failing_since.unwrap_or(started_at)).await {
                Ok(mut description) => {
                    if failing_since.take().is_some() {
                        tracing::info!("the engine responds again");
                    }
                    last_response.send_replace(Instant::now());
                    self.judge_release(&mut description.engine);

                    self.publish(description).await;
                    (PAUSE_FACTOR * started_at.elapsed())
                        .clamp(REFRESH_INTERVAL, REFRESH_INTERVAL_MAX)
                }
                Err(
                    error @ (ExecutorError::DriverUnreachable(_) | ExecutorError::Unsupported(_)),
                ) => {
                    if send_if_changed(&self.driver_fault, error.to_string()) {
                        tracing::error!(error = %chain(&error), "this node is not ready for tasks");
                    }
                    send_if_changed(&self.description, None);
                    RETRY_INTERVAL
                }
                Err(error) => {
                    let is_first_failure = *failing_since.get_or_insert(started_at) == started_at;
                    if is_first_failure {
                        tracing::warn!(
                            error = %chain(&error),
                            "could not read the node description from the engine; retrying"
                        );
                    }
                    RETRY_INTERVAL
                }
            };

            description_rx.mark_unchanged();
            // All are cancel-safe.
            tokio::select! {
                () = sleep(pause) => {}
                Ok(()) = disconnects_rx.changed() => has_reconnected = true,
                // The engine counts as down. It responds to the pending request as soon as it
                // recovers.
                _ = description_rx.changed() => {}
            }
        }
    }

    async fn describe(
        &self,
        force: bool,
        due_since: Instant,
    ) -> Result<NodeDescription, ExecutorError> {
        let mut described = std::pin::pin!(async {
            let description = self.executor.describe().await?;
            self.executor.check_network_driver(force).await.map(|()| description)
        });

        tokio::select! {
            biased;
            () = sleep_until(due_since + ENGINE_TIMEOUT) => self.mark_unresponsive(),
            result = &mut described => return result,
        }
        described.await
    }

    fn judge_release(&self, engine: &mut EngineDescription) {
        let Err(unsupported) = require_supported_release(&engine.engine_version) else {
            if send_if_changed(&self.driver_fault, String::new()) {
                tracing::info!("this node is ready for tasks again");
            }
            return;
        };

        engine.unresponsive = true;
        let fault = format!("{unsupported}. {}", unsupported.advice());
        if send_if_changed(&self.driver_fault, fault.clone()) {
            tracing::error!(error = fault, "this host gets no new tasks");
        }
    }

    /// Pings the engine while a description is late.
    async fn detect_silence(&self, last_response: &watch::Sender<Instant>) {
        loop {
            let responded_at = *last_response.borrow();
            sleep_until(Instant::now().max(responded_at + REFRESH_INTERVAL) + RETRY_INTERVAL).await;
            let is_silent = || *last_response.borrow() == responded_at;
            if !is_silent() {
                continue;
            }

            // The agent itself may have been stalled, so each ping gets its full time.
            let time_limit = ENGINE_TIMEOUT - REFRESH_INTERVAL - RETRY_INTERVAL;
            if self.executor.ping_engine(time_limit).await.is_ok() {
                last_response.send_replace(Instant::now());
            } else if is_silent() && responded_at.elapsed() >= ENGINE_TIMEOUT {
                self.mark_engine_down();
            }
        }
    }

    fn mark_unresponsive(&self) {
        let mark = |current: &mut NodeDescription| {
            !std::mem::replace(&mut current.engine.unresponsive, true)
        };
        if self.description.send_if_modified(|current| current.as_mut().is_some_and(mark)) {
            tracing::error!(
                "the engine does not respond; this host gets no new tasks until it does"
            );
        }
    }

    fn mark_engine_down(&self) {
        if self.executor.has_live_restore() {
            self.mark_unresponsive();
        } else if self.description.send_if_modified(|current| current.take().is_some()) {
            tracing::error!(
                "the engine is down; this node closes its session until the engine responds"
            );
        }
    }

    async fn publish(&self, mut description: NodeDescription) {
        description.hostname.clone_from(&self.hostname);
        description.engine.labels.extend(self.labels.clone());
        description.resources.generic_resources.extend_from_slice(&self.generic_resources);

        description.addresses = match interfaces() {
            Ok(interfaces) => host_addresses(&interfaces),
            Err(error) => {
                tracing::warn!(
                    %error,
                    "could not list the host's addresses; reporting the previous ones"
                );
                self.description
                    .borrow()
                    .as_ref()
                    .map(|previous| previous.addresses.clone())
                    .unwrap_or_default()
            }
        };

        description.subnets = observe_host_subnets().await.unwrap_or_else(|error| {
            tracing::warn!(error, "could not list the host's routes; reporting the previous ones");
            self.description
                .borrow()
                .as_ref()
                .map(|previous| previous.subnets.clone())
                .unwrap_or_default()
        });
        description.subnets.truncate(NodeDescription::SUBNETS_MAX);

        send_if_changed(&self.description, Some(description));
    }
}

/// Returns the addresses at which other machines may reach this host, IPv4 first.
fn host_addresses(interfaces: &[Interface]) -> Vec<IpAddr> {
    let addresses = interfaces
        .iter()
        .filter(|interface| !is_for_containers(&interface.name))
        .flat_map(|interface| &interface.addresses);
    let routable = BTreeSet::from_iter(addresses.copied().filter(is_routable));
    routable.into_iter().take(NodeDescription::ADDRESSES_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_agent_peers::stub_dockerd;
    use swarm_tasks::executor::{docker::DockerExecutor, fake::FakeEngine};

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
            let interface = Interface {
                name: name.into(),
                addresses,
                is_up: true,
                is_loopback: false,
                kind: None,
            };
            assert_eq!(
                host_addresses(&[interface]).len(),
                usize::from(is_reported),
                "{name} {address}"
            );
        }
    }

    async fn seconds_until(
        current: &mut watch::Receiver<Option<NodeDescription>>,
        is_present: bool,
    ) -> u64 {
        let start = Instant::now();
        let changed = current.wait_for(|current| current.is_some() == is_present);
        tokio::time::timeout(10 * ENGINE_TIMEOUT, changed)
            .await
            .expect("in time")
            .expect("the loop runs");
        start.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_hanging_or_stopped_engine_is_down_and_a_slow_one_is_not() {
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

        engine.state().describe_latency = Some(4 * ENGINE_TIMEOUT);
        for is_unresponsive in [true, false] {
            current.changed().await.expect("the loop runs");
            assert_eq!(
                current.borrow().as_ref().expect("a slow engine is not down").engine.unresponsive,
                is_unresponsive
            );
        }
    }

    #[tokio::test]
    async fn a_node_whose_engine_becomes_an_aborting_release_stays_up_without_new_tasks() {
        let (release_tx, release_rx) = watch::channel("");
        let (dir, address) = stub_dockerd::engine(move |request| {
            let info =
                serde_json::json!({"ApiVersion": "1.52", "ServerVersion": *release_rx.borrow()});
            (if request.starts_with("GET") { 200 } else { 500 }, info.to_string())
        });
        let (disconnects_tx, engine_disconnects_rx) = watch::channel(0);
        let (description, mut description_rx) = watch::channel(None);
        let (driver_fault, fault_rx) = watch::channel(String::new());
        let run = DescriptionLoop {
            executor: Arc::new(DockerExecutor::connect(&address, "sw", dir.path()).unwrap()),
            engine_disconnects_rx,
            hostname: "h1".into(),
            labels: Labels::default(),
            generic_resources: Vec::new(),
            description,
            driver_fault,
        };
        tokio::spawn(run.run());

        for (release, is_refused) in [("28.5.2", false), ("29.0.2", true), ("29.0.3", false)] {
            release_tx.send_replace(release);
            disconnects_tx.send_modify(|count| *count += 1);

            description_rx.changed().await.unwrap();

            let engine = description_rx.borrow().clone().expect("the node stays up").engine;
            assert_eq!((&*engine.engine_version, engine.unresponsive), (release, is_refused));
            assert_eq!(fault_rx.borrow().contains("Docker Engine 29.0.2 crashes"), is_refused);
        }
    }
}
