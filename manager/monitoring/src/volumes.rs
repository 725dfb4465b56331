//! Counts the bytes of moves for the API, and the volumes for the metrics.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};
use swarm_metrics::{Exposition, LabelSet};
use swarm_state::{CopyState, State};
use swarm_types::{NodeState, VolumeMoveId, claims::is_bind_path};

/// The bytes that this manager has copied for each stored move. Clones share their values.
#[derive(Debug, Clone, Default)]
pub struct MoveProgress(Arc<Mutex<BTreeMap<VolumeMoveId, Arc<AtomicU64>>>>);

impl MoveProgress {
    pub fn copied_bytes(&self, id: VolumeMoveId) -> u64 {
        self.0
            .lock()
            .expect("the lock is not poisoned")
            .get(&id)
            .map_or(0, |bytes| bytes.load(Ordering::Relaxed))
    }

    pub fn start(&self, state: &State, id: VolumeMoveId) -> Arc<AtomicU64> {
        let mut counters = self.0.lock().expect("the lock is not poisoned");
        counters.retain(|id, _| state.volumes().volume_move(*id).is_some());
        Arc::clone(counters.entry(id).or_default())
    }
}

pub fn add_volume_metrics(out: &mut Exposition, state: &State) {
    let mut counts = BTreeMap::from([("available", 0_u64), ("kept", 0), ("unreachable", 0)]);
    counts.extend([("lost", 0_u64), ("outdated", 0), ("left behind", 0), ("newer copy", 0)]);

    let volumes = state.volumes().iter().filter(|volume| !is_bind_path(&volume.name));
    for (node, copy) in volumes.flat_map(|volume| &volume.copies) {
        let word = match state.node(*node).map(|node| node.api.status.state) {
            _ if copy.state == CopyState::Kept => "kept",
            None | Some(NodeState::Down) => "unreachable",
            Some(_) => "available",
        };
        *counts.entry(copy.problem().unwrap_or(word)).or_default() += 1;
    }

    out.add_gauges(
        "volumes",
        "Recorded local volumes by state",
        counts.into_iter().map(|(word, count)| (LabelSet::new(&[("state", word)]), count)),
    );
    out.add_gauge(
        "volume_moves",
        "Moves of volumes that have not ended",
        state.volumes().active_moves().count(),
    );
}
