//! Keeps the addresses of the other managers in `managers.json`, so that a manager with a damaged
//! log can rejoin. Keeps the epoch of the state in a file for the agent.

use serde::{Deserialize, Serialize};
use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};
use swarm_files::{Durability, FileMode, Format, OnDamage, Record, declare_record};
use swarm_protocol::EPOCH_FILE;
use swarm_raft::RaftNode;
use swarm_store::Store;
use swarm_types::{NodeId, RemoteManager};

const FILE: &str = "managers.json";
/// The delay after a failed write, for example on a full disk.
const RETRY_DELAY: Duration = Duration::from_secs(5);

declare_record! {
    /// The list is only a hint.
    pub(super) const KNOWN_MANAGERS: Record<KnownManagers> = Record {
        format: Format::json(),
        mode: FileMode::Umask,
        durability: Durability::Synced,
        on_damage: OnDamage::DiscardAndWarn("the list of managers is malformed"),
    };

    /// The manager writes a damaged file again. Until then the agent assumes the first epoch.
    const EPOCH: Record<u64> = Record {
        format: Format::json(),
        mode: FileMode::Umask,
        durability: Durability::Synced,
        on_damage: OnDamage::Discard,
    };
}

/// The content of the file, which exists once this manager has finished joining.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownManagers {
    /// The node that owns the state directory.
    pub node_id: NodeId,
    pub others: Vec<RemoteManager>,
}

impl KnownManagers {
    pub fn load(dir: &Path) -> io::Result<Option<Self>> {
        KNOWN_MANAGERS.load(&dir.join(FILE))
    }

    /// Removes the file, if it exists.
    pub fn remove(dir: &Path) -> io::Result<()> {
        swarm_files::remove_if_exists(&dir.join(FILE))
    }
}

/// Keeps the file up to date until Raft stops.
pub async fn run(dir: PathBuf, node_id: NodeId, raft: RaftNode) {
    let mut roles = raft.roles.clone();
    let mut written: Option<KnownManagers> = None;

    loop {
        let current = {
            let roles = roles.borrow_and_update();
            let membership = roles.membership_config.membership();
            if membership.get_node(&raft.raft_id).is_some() {
                let others = membership.nodes().filter(|(_, member)| member.node_id != node_id);
                let others = others.map(|(_, member)| RemoteManager {
                    node_id: member.node_id,
                    addr: member.addr.clone(),
                });
                Some(KnownManagers { node_id, others: others.collect() })
            } else {
                // A removed member keeps its last list.
                None
            }
        };

        let mut failed = false;
        if let Some(current) = current.filter(|current| written.as_ref() != Some(current)) {
            match save(&KNOWN_MANAGERS, &dir, FILE, &current).await {
                Ok(()) => written = Some(current),
                Err(error) => {
                    tracing::warn!(%error, "could not save the list of managers");
                    failed = true;
                }
            }
        }

        if failed {
            tokio::time::sleep(RETRY_DELAY).await;
        } else if roles.changed().await.is_err() {
            return;
        }
    }
}

/// Keeps [`EPOCH_FILE`] up to date until the store stops. The epoch in the file never decreases,
/// although a restart replays older ones.
pub(crate) async fn save_epoch(dir: PathBuf, store: Store) {
    let mut cluster_rx = store.watch_cluster();
    let mut written = EPOCH.load_or_discard(&dir.join(EPOCH_FILE));

    while let Ok(Some(epoch)) = cluster_rx
        .wait_for(|c| c.as_ref().map(|c| c.epoch) > written)
        .await
        .map(|c| c.as_ref().map(|c| c.epoch))
    {
        match save(&EPOCH, &dir, EPOCH_FILE, &epoch).await {
            Ok(()) => written = Some(epoch),
            Err(error) => {
                tracing::warn!(%error, "could not save the epoch of the state");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

async fn save<T>(record: &Record<T>, dir: &Path, name: &'static str, value: &T) -> io::Result<()> {
    let content = record.encode(value)?;
    let dir = dir.to_owned();

    let write = move || fs::create_dir_all(&dir).and_then(|()| content.save(&dir.join(name)));
    tokio::task::spawn_blocking(write).await.map_err(io::Error::other)?
}
