//! Starts the restores that a restored cluster needs, and says in the records why data is not back.
//! It also lets restored members start, in their order.

use crate::controllers::driver::{Controller, LeaderTerm, PassResult};
use std::time::Duration;
use swarm_planner::volume_moves::advance_data_recovery;
use swarm_state::{Batch, Event, Key, Object, Volume};
use swarm_store::ProposeError;
use swarm_types::Actor;

/// A change of any task may let a node take the data.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(in crate::controllers) struct DataRecovery {
    is_data_missing: bool,
}

impl Controller for DataRecovery {
    const NAME: &str = "recovery of data";
    const PAUSE: Duration = Duration::from_millis(200);

    fn wakes_on(&self, event: &Event) -> bool {
        let misses_data = match &event.new {
            Some(Object::Volume(volume)) => has_missing_copy(volume),
            Some(Object::Cluster(cluster)) => !cluster.lost_hosts.is_empty(),
            _ => false,
        };
        let affects_restores =
            matches!(event.key, Key::Node(_) | Key::Service(_) | Key::VolumeMove(_));
        misses_data || (self.is_data_missing && affects_restores)
    }

    async fn pass(&mut self, LeaderTerm { store, .. }: &LeaderTerm) -> PassResult {
        let state = store.state();
        self.is_data_missing = state.volumes().iter().any(|volume| has_missing_copy(volume))
            || state.cluster().is_some_and(|cluster| !cluster.lost_hosts.is_empty());

        let batches = advance_data_recovery(&state, crate::now(), &mut rand::random::<[u8; 16]>);
        for changes in batches {
            match store.propose(Batch { by: Actor::Planner, guards: Vec::new(), changes }).await {
                Ok(_) => {}
                Err(ProposeError::Conflict(_)) => return Ok(Some(Duration::ZERO)),
                Err(error) => return Err(error.into()),
            }
        }

        Ok(self.is_data_missing.then_some(RECHECK_INTERVAL))
    }
}

/// A restored member that may not start yet counts too.
fn has_missing_copy(volume: &Volume) -> bool {
    volume.copies.values().any(|copy| copy.recovery.is_some())
        || volume.homes().any(|(_, copy)| copy.held_snapshot_time.is_some())
}
