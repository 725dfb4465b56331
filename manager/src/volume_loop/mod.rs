//! Does the work on volumes that needs the nodes, while this manager leads: the copy passes of moves, and the search for volumes that
//! have no record. `crates/planner` decides, and the state holds each phase, so a new leader continues.

mod copier;
mod monitoring;
mod moves;
mod records;

pub use copier::{CopyError, CopyOrder, VolumeCopier};
pub use monitoring::MoveProgress;
pub(crate) use monitoring::add_volume_metrics;

use crate::store::{Leadership, Store};
use std::{sync::Arc, time::Duration};

/// The delay after a failed commit or an interrupted request.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Runs until the store stops.
pub async fn run(store: Store, copier: Arc<dyn VolumeCopier>, progress: MoveProgress) {
    let mut leadership_rx = store.leadership();
    let mut cluster_rx = store.watch_cluster();
    while let Ok(term) = leadership_rx.wait_for(Leadership::is_own).await.map(|leadership| leadership.clone()) {
        let superseded = async { cluster_rx.wait_for(|cluster| cluster.as_ref().is_some_and(|c| c.superseded_by.is_some())).await.is_ok() };
        let lead = async {
            // All branches are cancel-safe.
            tokio::select! {
                biased;
                _ = superseded => {}
                () = moves::run(&store, &*copier, &progress) => {}
                () = records::search(&store, &*copier) => {}
                () = records::prune(&store) => {}
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            is_closed = async { leadership_rx.wait_for(|leadership| *leadership != term).await.is_err() } => if is_closed { return },
            () = lead => {}
        }
    }
}
