//! Shares the passes over the whole cluster between the clients that have equal rights.

use std::{
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use swarm_access::View;
use swarm_monitoring::ClusterSurvey;
use swarm_state::State;
use swarm_store::Peer;
use swarm_types::access::Rights;
use tokio::time::Instant;

/// Summaries also depend on the time and on the reports of nodes, so a snapshot expires even if the
/// state is unchanged.
const AGE_MAX: Duration = Duration::from_millis(3500);
/// All sockets refresh at the start of a second, and one snapshot serves them.
const AGE_MIN: Duration = Duration::from_millis(500);
/// A snapshot lives this many times as long as it took to compute, so it costs about 1 % of a core.
const AGE_PER_COST: u32 = 100;

pub(crate) struct Snapshot {
    pub(crate) state: State,
    pub(crate) survey: ClusterSurvey,
    rights: Rights,
    taken_at: Instant,
    /// Applies once the state has changed.
    lifetime: Duration,
}

/// Only the thread of the summaries takes the lock.
#[derive(Default)]
pub(crate) struct SnapshotCache(Mutex<Vec<Weak<Snapshot>>>);

impl SnapshotCache {
    /// `view` has the newest state. The result includes the change with the log index `change`.
    pub(crate) fn get(&self, view: View, peers: Vec<Peer>, change: u64) -> Arc<Snapshot> {
        let lock = || self.0.lock().expect("the lock is not poisoned");
        let newest = lock()
            .iter()
            .rev()
            .filter_map(Weak::upgrade)
            .find(|snapshot| snapshot.rights == view.principal.rights);
        if let Some(snapshot) = newest {
            let is_unchanged = snapshot.state.last_change() == view.state.last_change()
                && snapshot.survey.peers == peers;
            let lifetime = if is_unchanged { AGE_MAX } else { snapshot.lifetime };
            if snapshot.state.last_change() >= change && snapshot.taken_at.elapsed() < lifetime {
                return snapshot;
            }
        }

        let taken_at = Instant::now();
        let survey = ClusterSurvey::new(&view, peers);
        let lifetime = (taken_at.elapsed() * AGE_PER_COST).clamp(AGE_MIN, AGE_MAX);
        let snapshot = Arc::new(Snapshot {
            state: view.state,
            survey,
            rights: view.principal.rights,
            taken_at,
            lifetime,
        });

        lock().retain(|other| other.strong_count() > 0);
        lock().push(Arc::downgrade(&snapshot));
        snapshot
    }
}
