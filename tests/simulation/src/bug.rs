//! Bugs that can be injected to prove that the simulation's checks detect them.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};
use swarm_state::Batch;
use swarm_store::{Log, LogFuture, Peer, ProposeError, ReadError, Store};
use swarm_types::Version;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Bug {
    /// Disks often acknowledge a sync without performing it, like a drive with a volatile cache.
    LyingDisk,
    /// Some writes are acknowledged but not applied.
    DroppedWrites,
    /// Managers serve reads without a read index.
    StaleReads,
    /// An agent that loses its session stops a container.
    NervousAgent,
    /// Managers trust the certificate of a demoted manager.
    BelievedCertificate,
}

impl Bug {
    const DROP_EVERY: u64 = 20;

    /// Wraps the store that the manager's API uses.
    pub(crate) fn store(self, store: &Store) -> Store {
        match self {
            Self::DroppedWrites | Self::StaleReads => store
                .with_log(|log| Arc::new(FaultyLog { log, bug: self, writes: AtomicU64::new(0) })),
            Self::LyingDisk | Self::NervousAgent | Self::BelievedCertificate => store.clone(),
        }
    }
}

struct FaultyLog {
    log: Arc<dyn Log>,
    bug: Bug,
    writes: AtomicU64,
}

impl Log for FaultyLog {
    fn propose(&self, batch: Batch) -> LogFuture<'_, Result<Version, ProposeError>> {
        let number = self.writes.fetch_add(1, Ordering::Relaxed);
        if self.bug == Bug::DroppedWrites && number % Bug::DROP_EVERY == Bug::DROP_EVERY - 1 {
            return Box::pin(async { Ok(Version::default()) });
        }
        self.log.propose(batch)
    }

    fn read_index(&self) -> LogFuture<'_, Result<u64, ReadError>> {
        if self.bug == Bug::StaleReads { Box::pin(async { Ok(0) }) } else { self.log.read_index() }
    }

    fn peers(&self) -> Vec<Peer> {
        self.log.peers()
    }

    fn member_version<'a>(&'a self, peer: &'a Peer) -> LogFuture<'a, Option<String>> {
        self.log.member_version(peer)
    }
}
