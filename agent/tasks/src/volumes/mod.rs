//! Runs the operations of [`swarm_volumes`] on this host's engine.

mod backups;
mod engine;
mod retention;

pub use backups::processes::{BACKUP, FREEZER};
pub use retention::{Retention, VolumeRetention};

use engine::VolumeHost;
use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};
use swarm_backend::ByteStream;
use swarm_engine::Engine;
use swarm_host::blocking::run_blocking;
use swarm_volumes::{FreezeJournal, NodeVolumes};
use tokio::sync::{Notify, Semaphore};
use tokio_util::io::SyncIoBridge;

/// Each operation occupies a thread. Further ones wait.
const OPERATIONS_MAX: usize = 32;
const CLEAN_UP_INTERVAL: Duration = Duration::from_secs(3600);
const THAW_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub struct Volumes {
    journal: FreezeJournal,
    node: Arc<NodeVolumes>,
    permits: Arc<Semaphore>,
    operation_failed: Arc<Notify>,
}

impl Volumes {
    pub fn new(engine: Engine, state_dir: PathBuf) -> Self {
        let journal = FreezeJournal::new(&state_dir);
        let host = VolumeHost { engine, state_dir: state_dir.clone() };
        let node = Arc::new(NodeVolumes::new(host, &state_dir));
        Self {
            journal,
            node,
            permits: Arc::new(Semaphore::new(OPERATIONS_MAX)),
            operation_failed: Arc::default(),
        }
    }

    /// The operation ends when the stream breaks.
    pub async fn serve(self, stream: impl ByteStream + 'static) {
        let _permit = self.permits.acquire().await.expect("the semaphore stays open");

        let (input, output) = tokio::io::split(stream);
        let serve = move || {
            self.node.serve(SyncIoBridge::new(input), SyncIoBridge::new(output), SystemTime::now())
        };
        if let Err(error) = run_blocking(serve).await {
            self.operation_failed.notify_one();
            tracing::warn!(error = error.to_string(), "an operation on a volume failed");
        }
    }

    /// Removes and thaws what a crash has left. Never returns.
    pub async fn run_clean_up(self) {
        tokio::join!(self.remove_abandoned_files(), self.thaw_abandoned_containers());
    }

    async fn remove_abandoned_files(&self) {
        loop {
            tokio::time::sleep(CLEAN_UP_INTERVAL).await;

            let node = Arc::clone(&self.node);
            if let Err(error) =
                run_blocking(move || node.remove_abandoned_staging(SystemTime::now())).await
            {
                tracing::warn!(%error, "could not remove the incomplete copies of volumes");
            }

            let node = Arc::clone(&self.node);
            if let Err(error) =
                run_blocking(move || node.remove_unused_caches(SystemTime::now())).await
            {
                tracing::warn!(%error, "could not remove the unused caches of backups");
            }

            let node = Arc::clone(&self.node);
            if let Err(error) = run_blocking(move || node.unmount_abandoned_shares()).await {
                tracing::warn!(%error, "could not unmount the shares of interrupted backups");
            }
        }
    }

    async fn thaw_abandoned_containers(&self) {
        loop {
            let journal = self.journal.clone();
            match run_blocking(move || journal.thaw_abandoned()).await {
                Ok(false) => self.operation_failed.notified().await,
                // The process may be that of an earlier agent, whose crash causes no notification
                // here.
                Ok(true) => tokio::time::sleep(THAW_INTERVAL).await,
                Err(error) => {
                    tracing::warn!(
                        %error,
                        "could not resume the containers that a backup has paused; trying again"
                    );
                    tokio::time::sleep(THAW_INTERVAL).await;
                }
            }
        }
    }
}
