//! Notices when the operator gives the bucket of the backups versions or a lifecycle rule.

use crate::controllers::driver::{Controller, LeaderTerm, PassResult};
use std::{sync::Arc, time::Duration};
use swarm_data::backups::{record_deletion_effect, target_owner};
use swarm_nodes::streams::backups::{BackupRunner, observe_deletion_effect};
use swarm_state::{Batch, Event, Key};
use swarm_store::ProposeError;
use swarm_types::{Actor, Version};
use tokio::time::Instant;

/// A provider may bill each request, and `swarm backup enable` looks at once.
const LOOK_UP_INTERVAL: Duration = Duration::from_secs(15 * 60);

pub(in crate::controllers) struct DeletionWatch {
    runner: Arc<dyn BackupRunner>,
    /// The version of the settings, and the end of the look-up.
    last_look_up: Option<(Version, Instant)>,
}

impl DeletionWatch {
    pub(in crate::controllers) fn new(runner: Arc<dyn BackupRunner>) -> Self {
        Self { runner, last_look_up: None }
    }
}

impl Controller for DeletionWatch {
    const NAME: &str = "versions of the backups";

    fn wakes_on(&self, event: &Event) -> bool {
        matches!(event.key, Key::BackupSettings)
    }

    async fn pass(&mut self, LeaderTerm { store, .. }: &LeaderTerm) -> PassResult {
        let settings = {
            let state = store.state();
            match state.backups().settings() {
                Some(settings) if target_owner(&state, settings).is_some() => Arc::clone(settings),
                // The backups are off, or this is a rehearsal.
                _ => return Ok(None),
            }
        };

        if let Some((version, ended_at)) = self.last_look_up
            && version == settings.version
            && ended_at.elapsed() < LOOK_UP_INTERVAL
        {
            return Ok(Some(LOOK_UP_INTERVAL.saturating_sub(ended_at.elapsed())));
        }

        let observed = observe_deletion_effect(&*self.runner, &settings).await;
        if let Some(change) = record_deletion_effect(&settings, observed) {
            let batch = Batch { by: Actor::Planner, guards: Vec::new(), changes: vec![change] };
            match store.propose(batch).await {
                Ok(_) => {}
                // The target may be another one now.
                Err(ProposeError::Conflict(_)) => return Ok(Some(Duration::ZERO)),
                Err(error) => return Err(error.into()),
            }
        }

        self.last_look_up = Some((settings.version, Instant::now()));
        Ok(Some(LOOK_UP_INTERVAL))
    }
}
