//! Starts the restores that a restored cluster needs, and says in the records why data is not back.
//! It also lets restored members start, in their order, and deletes the unused homes of ties.

use crate::controllers::driver::{Controller, LeaderTerm, PassResult};
use std::time::Duration;
use swarm_planner::volume_moves::{advance_data_recovery, delete_unused_homes};
use swarm_state::{Batch, Event, Key, Object, Volume};
use swarm_store::ProposeError;
use swarm_types::Actor;

/// A change of any task may let a node take the data.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(in crate::controllers) struct DataRecovery {
    is_data_missing: bool,
    has_homes: bool,
}

impl Controller for DataRecovery {
    const NAME: &str = "recovery of data";
    const PAUSE: Duration = Duration::from_millis(200);

    fn wakes_on(&self, event: &Event) -> bool {
        let misses_data = match &event.new {
            Some(Object::Volume(volume)) => has_missing_copy(volume),
            Some(Object::Cluster(cluster)) => {
                !cluster.lost_hosts.is_empty() || !cluster.homes.is_empty()
            }
            _ => false,
        };
        let affects_restores =
            matches!(event.key, Key::Node(_) | Key::Service(_) | Key::VolumeMove(_));
        let may_release_home = event.new.is_none()
            && matches!(event.key, Key::Spec(_) | Key::Volume(_) | Key::StackRevision(_));

        misses_data
            || (self.is_data_missing && affects_restores)
            || (self.has_homes && may_release_home)
    }

    async fn pass(&mut self, LeaderTerm { store, .. }: &LeaderTerm) -> PassResult {
        let state = store.state();
        self.is_data_missing = state.volumes().iter().any(|volume| has_missing_copy(volume))
            || state.cluster().is_some_and(|cluster| !cluster.lost_hosts.is_empty());
        self.has_homes = state.cluster().is_some_and(|cluster| !cluster.homes.is_empty());

        let mut batches =
            advance_data_recovery(&state, crate::now(), &mut rand::random::<[u8; 16]>);
        batches.extend(delete_unused_homes(&state).map(|change| vec![change]));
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
