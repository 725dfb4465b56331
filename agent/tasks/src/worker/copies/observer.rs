//! Observes copies for the monitor, so that a slow one does not hold up the others.
//!
//! Example: the plugin of `archive` hangs, and the engine's inspection hangs with it. That request
//! continues in the background, while the monitor reports the first file in `db_data`.

use super::monitor::CheckInput;
use crate::executor::{CopyObservation, Executor, ExecutorError};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{task::JoinSet, time::timeout};

/// An observation usually takes a few milliseconds. One that takes longer than this continues in
/// the background.
const WAIT_MAX: Duration = Duration::from_millis(200);

type ObservationResult = Result<CopyObservation, ExecutorError>;

/// Invariants:
/// - A copy has at most one running observation.
/// - A result is returned only if the copy's input has stayed the same since the request.
pub(super) struct CopyObserver {
    executor: Arc<dyn Executor>,
    running: JoinSet<(String, ObservationResult)>,
    /// The input of each running observation. `None` if its result will be outdated.
    inputs: BTreeMap<String, Option<CheckInput>>,
    finished: Option<(CheckInput, ObservationResult)>,
}

impl CopyObserver {
    pub(super) fn new(executor: Arc<dyn Executor>) -> Self {
        Self { executor, running: JoinSet::new(), inputs: BTreeMap::new(), finished: None }
    }

    /// Returns `None` if the observation continues. Call again after [`Self::next_finished`].
    pub(super) async fn observe(&mut self, input: &CheckInput) -> Option<ObservationResult> {
        let name = input.claim.name.clone();
        let finished = self.finished.take_if(|(requested, _)| requested.claim.name == name);
        if let Some((requested, result)) = finished
            && requested == *input
        {
            return Some(result);
        }

        if let Some(requested) = self.inputs.get_mut(&name) {
            requested.take_if(|requested| requested != input);
            return None;
        }

        let executor = Arc::clone(&self.executor);
        let mut observation = Box::pin(async move {
            let result = executor.local_data().observe_copy(&name).await;
            (name, result)
        });
        if let Ok((_, result)) = timeout(WAIT_MAX, &mut observation).await {
            return Some(result);
        }

        self.inputs.insert(input.claim.name.clone(), Some(input.clone()));
        self.running.spawn(observation);
        None
    }

    /// Discards what an earlier request finds about a copy that has changed since. An empty name
    /// stands for all copies.
    pub(super) fn invalidate(&mut self, name: &str) {
        for (running, requested) in &mut self.inputs {
            if name.is_empty() || running == name {
                *requested = None;
            }
        }
    }

    /// Discards a result that the last pass did not ask for.
    pub(super) fn discard_finished(&mut self) {
        self.finished = None;
    }

    /// Waits until an observation in the background ends. Cancel-safe.
    pub(super) async fn next_finished(&mut self) {
        let (name, result) = match self.running.join_next().await {
            Some(Ok(finished)) => finished,
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // None runs, or the runtime is shutting down.
            Some(Err(_)) | None => std::future::pending().await,
        };

        let requested = self.inputs.remove(&name).flatten();
        self.finished = requested.map(|input| (input, result));
    }
}
