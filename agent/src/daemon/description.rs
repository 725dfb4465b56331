//! Keeps the description of this host fresh.

use crate::{chain, executor::Executor, watch_ext::send_if_changed};
use std::{sync::Arc, time::Duration};
use swarm_types::{GenericResource, Labels, NodeDescription};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

/// Pause between two questions to the engine. A busy engine has the rest of [`ENGINE_TIMEOUT`] for its answer.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// Between two looks at an engine that does not answer.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The node leaves its session when the engine has not answered for this time, and its tasks start on other nodes. An engine that is
/// restarted or updated answers earlier. One that does not has lost its containers as a rule, or hangs and starts none.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(30);

/// Asks the engine what this host is.
pub(super) struct DescriptionLoop {
    pub(super) executor: Arc<dyn Executor>,
    /// Changes when the engine went away: what comes back may be another one.
    pub(super) engine_disconnects_rx: watch::Receiver<u64>,
    pub(super) hostname: String,
    /// Added to the engine's.
    pub(super) labels: Labels,
    /// Added to the engine's.
    pub(super) generic_resources: Vec<GenericResource>,
    /// `None` until the engine has answered once, and while it is away for long.
    pub(super) description: watch::Sender<Option<NodeDescription>>,
}

impl DescriptionLoop {
    /// Runs until dropped.
    pub(super) async fn run(mut self) {
        let mut last_response = Instant::now();
        let mut is_failing = false;
        loop {
            let mut described = self.executor.describe();
            let result = match timeout_at(last_response + ENGINE_TIMEOUT, &mut described).await {
                Ok(result) => result,
                Err(_) => {
                    self.mark_engine_down();
                    // An engine that recovers answers the question that is still open.
                    described.await
                }
            };
            let pause = match result {
                Ok(description) => {
                    if std::mem::take(&mut is_failing) {
                        tracing::info!("the engine answers again");
                    }
                    last_response = Instant::now();
                    self.publish(description);
                    REFRESH_INTERVAL
                }
                Err(error) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        tracing::warn!(error = %chain(&error), "the engine does not describe this host; trying again");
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
                Ok(()) = self.engine_disconnects_rx.changed() => {}
            }
        }
    }

    /// Ends the node's session. If the containers run without the engine (`live-restore`), it only keeps new tasks away.
    fn mark_engine_down(&self) {
        if self.executor.has_live_restore() {
            let mark = |current: &mut NodeDescription| !std::mem::replace(&mut current.engine.unresponsive, true);
            if self.description.send_if_modified(|current| current.as_mut().is_some_and(mark)) {
                tracing::error!("the engine does not respond; this host gets no new tasks until it does");
            }
        } else if self.description.send_if_modified(|current| current.take().is_some()) {
            tracing::error!("the engine stays away; this host takes no part in its swarm until it is back");
        }
    }

    fn publish(&self, mut description: NodeDescription) {
        description.hostname.clone_from(&self.hostname);
        description.engine.labels.extend(self.labels.clone());
        description.resources.generic_resources.extend_from_slice(&self.generic_resources);
        send_if_changed(&self.description, Some(description));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::executor::fake::FakeEngine;

    /// Returns the seconds until the description is known, or is not known any more.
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
        };
        tokio::spawn(run.run());
        seconds_until(&mut current, true).await;
        engine.hangs.send_replace(true);
        assert_eq!(seconds_until(&mut current, false).await, ENGINE_TIMEOUT.as_secs());
        engine.hangs.send_replace(false);
        assert_eq!(seconds_until(&mut current, true).await, 0);
        engine.set_down(true);
        // The loop asks once a second after an error.
        assert!((30..=31).contains(&seconds_until(&mut current, false).await));
        engine.set_down(false);
        assert!(seconds_until(&mut current, true).await <= 1);
    }
}
