//! Writes, copies and prunes the volumes in the engines of all hosts.
//!
//! The content of a copy is the number of its last write. A writer that finds another number than
//! the newest has missed a write.
//!
//! A restore or `volume forget` may leave the last writes of a volume on one node only. That *newer
//! copy* must keep its number until the operator settles it.

use super::{bucket::Bucket, engine::Engine};
use futures_util::future::BoxFuture;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, atomic::AtomicU64},
    time::Duration,
};
use swarm_nodes::streams::{
    backups::{RestoreOrder, VolumeRestorer},
    volumes::orders::{CopyError, CopyOrder, UndoOrder, VolumeCopier},
};
use swarm_state::{CopyState, State};
use swarm_tasks::executor::LocalData as _;
use swarm_types::{NodeId, TaskId, access::MountScope, claims::is_bind_path, volumes::MovePhase};

/// On each node this volume has the option `o=bind`, so its files are those of a folder of the
/// host.
pub(crate) const PATH_VOLUME: &str = "blog_host";

/// What a node has done for a backup or a restore.
#[derive(Debug)]
pub(crate) enum NodeEffect {
    /// The node has run the command in the task.
    Dump { task: TaskId, command: String },
    /// The node has frozen the writers of the volume or the bind, and read its files.
    Freeze { name: String, limit: Duration },
    /// The node has written the files of a snapshot of `origin` for `destination`.
    Restore { origin: String, destination: String },
}

#[derive(Default)]
struct VolumeHistory {
    /// The node and the number of the last write to each volume.
    last_writes: BTreeMap<String, (NodeId, u64)>,
    /// The newest attempt that each node has installed of each volume.
    installed: BTreeMap<(NodeId, String), u64>,
    /// The log index at which each attempt began.
    start_indexes: BTreeMap<u64, u64>,
    /// The parts that have reached the agent of their target.
    delivered: BTreeSet<MovePart>,
    downloaded: BTreeSet<(MovePart, String)>,
    /// An entry stays until the restore has completed or is undone.
    restores: BTreeMap<(MovePart, String), StagedSnapshot>,
    /// The number of the last write to each newer copy.
    newer_copies: BTreeMap<(NodeId, String), u64>,
    /// The containers that ran on a copy when it was replaced. Their host is cut off, so they get
    /// no requests.
    stale_writers: BTreeSet<(TaskId, String)>,
    effects: Vec<NodeEffect>,
}

/// An attempt and one of its targets. The restore of members has several.
type MovePart = (u64, NodeId);

impl VolumeHistory {
    fn installed_attempt(&self, node: NodeId, volume: &str) -> Option<u64> {
        self.installed.get(&(node, volume.to_owned())).copied()
    }
}

struct StagedSnapshot {
    writes: u64,
    /// The former contents, once the snapshot is installed.
    set_aside: Option<u64>,
}

/// Unlike an agent, it copies a volume that is in use.
#[derive(Default)]
pub(crate) struct SimulatedVolumes {
    engines: BTreeMap<NodeId, Engine>,
    history: Mutex<VolumeHistory>,
    pub(crate) bucket: Arc<Bucket>,
}

impl SimulatedVolumes {
    pub(crate) fn new(engines: BTreeMap<NodeId, Engine>) -> Self {
        Self { engines, ..Self::default() }
    }

    /// Returns the volumes of another site, which shares the bucket. Its writers of the `followed`
    /// volumes must find all writes of this site, or those of a completed restore.
    pub(crate) fn for_other_site(
        &self,
        engines: BTreeMap<NodeId, Engine>,
        followed: &[&str],
    ) -> Self {
        let mut last_writes = self.history().last_writes.clone();
        last_writes.retain(|name, _| followed.contains(&name.as_str()));

        let history = Mutex::new(VolumeHistory { last_writes, ..VolumeHistory::default() });
        Self { engines, history, bucket: Arc::clone(&self.bucket) }
    }

    /// Returns the running containers that write the volume, except for the stale ones.
    pub(crate) fn writers(&self, name: &str) -> Vec<(NodeId, TaskId)> {
        let history = self.history();
        let is_stale = |task: TaskId| {
            history.stale_writers.iter().any(|(stale, volume)| *stale == task && volume == name)
        };

        let mut writers = Vec::new();
        for (node, engine) in &self.engines {
            let current = engine.writers(name).into_iter().filter(|task| !is_stale(*task));
            writers.extend(current.map(|task| (*node, task)));
        }
        writers
    }

    /// Fails unless the task finds all earlier writes.
    pub(crate) fn write(&self, name: &str, node: NodeId, task: TaskId) -> Result<(), String> {
        let own = self.read(name, node);
        let total = self.total_writes(name);
        if own != Some(total) {
            return Err(format!(
                "task {task} on node {node} finds {own:?} of {total} writes in volume {name}"
            ));
        }
        self.overwrite(name, node);
        Ok(())
    }

    /// Makes the node's copy the newest one.
    pub(crate) fn overwrite(&self, name: &str, node: NodeId) {
        let number = self.total_writes(name) + 1;
        self.engines[&node].executor().set_volume_writes(name, number);
        self.history().last_writes.insert(name.to_owned(), (node, number));
    }

    /// Gives files to each copy that a container writes. No rule follows their contents.
    pub(crate) fn fill(&self, name: &str) {
        for (node, _) in self.writers(name) {
            if self.read(name, node) == Some(0) {
                self.engines[&node].executor().set_volume_writes(name, 1);
            }
        }
    }

    pub(crate) fn take_effects(&self) -> Vec<NodeEffect> {
        std::mem::take(&mut self.history().effects)
    }

    pub(super) fn record_effect(&self, effect: NodeEffect) {
        tracing::debug!(?effect, "a node has acted");
        self.history().effects.push(effect);
    }

    pub(crate) fn last_written_node(&self, name: &str) -> Option<NodeId> {
        self.history().last_writes.get(name).map(|(node, _)| *node)
    }

    /// Prunes on the agent's socket. Fails if that removes a newest copy, except one that a failed
    /// move has left on its target.
    pub(crate) fn prune(&self, node: NodeId, state: &State) -> Result<(), String> {
        let history = self.history();
        let newest_copies = Vec::from_iter(
            history
                .last_writes
                .iter()
                .filter(|(name, (_, total))| self.read(name, node) == Some(*total)),
        );

        let removed = self.engines[&node].executor().prune_volumes();

        for (name, (last_node, _)) in newest_copies {
            if !removed.contains(name) {
                continue;
            }

            let installed = history.installed_attempt(node, name);
            let is_target =
                state.volumes().active_moves().any(|moving| installed == Some(moving.attempt));
            let is_home = state
                .volumes()
                .named(name)
                .is_some_and(|volume| volume.state_on(node) == Some(CopyState::InUse));
            if *last_node == node || is_home || is_target {
                let executor = self.engines[&node].executor();
                return Err(format!(
                    "a prune on node {node} has removed the newest copy of volume {name}; the node \
                     protects {:?}, and the record is {:?}",
                    *executor.protected_volumes().borrow(),
                    state.volumes().named(name)
                ));
            }
        }
        Ok(())
    }

    /// Fails if a prune, a move or a writer has changed a newer copy.
    pub(crate) fn check_newer_copies(&self) -> Result<(), String> {
        for ((node, name), writes) in &self.history().newer_copies {
            let present = self.read(name, *node);
            if present != Some(*writes) {
                return Err(format!(
                    "the newer copy of volume {name} on node {node} had {writes} writes, and now \
                     has {present:?}"
                ));
            }
        }
        Ok(())
    }

    /// Returns the volumes of which the node has a newer copy.
    pub(crate) fn list_newer_copies(&self, node: NodeId) -> Vec<String> {
        let history = self.history();
        let own = history.newer_copies.keys().filter(|(holder, _)| *holder == node);
        own.map(|(_, name)| name.clone()).collect()
    }

    /// The operator lets the next writer start empty.
    pub(crate) fn forget(&self, name: &str) {
        let mut history = self.history();
        if let Some((node, _)) = history.last_writes.remove(name) {
            self.record_newer_copy(&mut history, name, node);
        }
    }

    /// The operator gives up a newer copy.
    pub(crate) fn settle(&self, name: &str, node: NodeId) {
        self.history().newer_copies.remove(&(node, name.to_owned()));
    }

    /// The operator returns to a newer copy, so the present one becomes a newer copy in turn.
    pub(crate) fn adopt(&self, name: &str, node: NodeId) {
        self.forget(name);

        let mut history = self.history();
        let writes = history.newer_copies.remove(&(node, name.to_owned()));
        let writes = writes.expect("the operator adopts only a newer copy");
        history.last_writes.insert(name.to_owned(), (node, writes));
    }

    fn record_newer_copy(&self, history: &mut VolumeHistory, name: &str, node: NodeId) {
        // The host belongs to another site, or the copy has nothing to lose.
        let Some(writes @ 1..) = self.read(name, node) else { return };
        history.newer_copies.insert((node, name.to_owned()), writes);

        let writers = self.engines[&node].writers(name);
        history.stale_writers.extend(writers.into_iter().map(|task| (task, name.to_owned())));
    }

    /// A real copy needs the session of its target, which also delivers the claim. `assigned_index`
    /// returns how far a session has come.
    pub(crate) fn observe_sessions(&self, state: &State, assigned_index: impl Fn(NodeId) -> u64) {
        let mut history = self.history();
        for moving in state.volumes().active_moves().flat_map(|moving| moving.parts()) {
            if assigned_index(moving.target)
                >= *history.start_indexes.entry(moving.attempt).or_insert(moving.version.index)
            {
                history.delivered.insert((moving.attempt, moving.target));
            }
        }
    }

    /// From the completion of a restore on, a writer must find the contents of its snapshot.
    pub(crate) fn observe_restores(&self, state: &State) {
        let mut history = self.history();
        for ended in state.volumes().moves().filter(|ended| ended.phase == MovePhase::Completed) {
            for name in &ended.volumes {
                let key = ((ended.attempt, ended.target), name.clone());
                let Some(staged) = history.restores.remove(&key) else { continue };
                // No rule follows the contents of a volume without recorded writes.
                let Some(last) = history.last_writes.get_mut(name) else { continue };

                let (last_node, _) = std::mem::replace(last, (ended.target, staged.writes));
                if last_node == ended.source && last_node != ended.target {
                    self.record_newer_copy(&mut history, name, last_node);
                }
            }
        }
    }

    fn exchange_files(&self, order: &RestoreOrder) {
        let mut history = self.history();
        let key = ((order.attempt, order.target), order.volume.clone());
        let Some(staged) = history.restores.get_mut(&key) else { return };
        if staged.set_aside.is_some() {
            return;
        }

        staged.set_aside = Some(self.read(&order.volume, order.target).unwrap_or_default());
        self.engines[&order.target].executor().install_volume(&order.volume, staged.writes);

        // A real node keeps the former files under another name, which only its gateway protects.
        history.newer_copies.remove(&(order.target, order.volume.clone()));
    }

    /// The intruder's node has no engine.
    pub(super) fn read(&self, name: &str, node: NodeId) -> Option<u64> {
        let engine = self.engines.get(&node)?;
        if is_bind_path(name) {
            // Every bind source exists and has files.
            return Some(1);
        }
        engine.executor().volume_writes(name)
    }

    fn total_writes(&self, name: &str) -> u64 {
        self.history().last_writes.get(name).map_or(0, |(_, number)| *number)
    }

    fn history(&self) -> MutexGuard<'_, VolumeHistory> {
        self.history.lock().expect("the lock is not poisoned")
    }
}

pub(super) async fn transfer() -> Result<(), CopyError> {
    tokio::time::sleep(Duration::from_millis(rand::random_range(1..500))).await;
    if rand::random_ratio(1, 5) {
        Err(CopyError::Interrupted("the stream broke".to_owned()))
    } else {
        Ok(())
    }
}

/// Compares a name with the scope of its proof, as the real node does. A scope that is too wide
/// lets the request pass.
pub(super) fn check_scope(name: &str, scope: &MountScope) -> Result<(), CopyError> {
    let needs_plain_volume =
        matches!(scope, MountScope::PlainVolume | MountScope::OwnVolume { .. });
    if needs_plain_volume && name == PATH_VOLUME {
        return Err(CopyError::Refused(format!("volume {name} has driver options")));
    }
    Ok(())
}

impl VolumeCopier for SimulatedVolumes {
    fn find<'a>(
        &'a self,
        node: NodeId,
        names: &'a [String],
    ) -> BoxFuture<'a, Result<Vec<String>, CopyError>> {
        Box::pin(async move {
            transfer().await.map(|()| {
                names.iter().filter(|name| self.read(name, node).is_some()).cloned().collect()
            })
        })
    }

    fn warm_copy<'a>(
        &'a self,
        _: &'a CopyOrder,
        _: &'a AtomicU64,
    ) -> BoxFuture<'a, Result<(), CopyError>> {
        Box::pin(transfer())
    }

    fn final_copy<'a>(
        &'a self,
        order: &'a CopyOrder,
        _: &'a AtomicU64,
    ) -> BoxFuture<'a, Result<(), CopyError>> {
        let writes = self.read(&order.volume, order.source).unwrap_or_default();
        Box::pin(async move {
            if !self.history().delivered.contains(&(order.attempt, order.target)) {
                return Err(CopyError::Interrupted("the target has no session".to_owned()));
            }
            transfer().await?;
            let mut history = self.history();
            if history.installed_attempt(order.target, &order.volume) < Some(order.attempt) {
                history.installed.insert((order.target, order.volume.clone()), order.attempt);
                self.engines[&order.target].executor().install_volume(&order.volume, writes);
            }
            Ok(())
        })
    }

    fn abort<'a>(&'a self, order: &'a UndoOrder) -> BoxFuture<'a, Result<(), CopyError>> {
        if self.history().installed_attempt(order.target, &order.volume) == Some(order.attempt) {
            self.engines[&order.target].executor().remove_volume(&order.volume);
        }
        Box::pin(async move {
            transfer().await?;
            let key = ((order.attempt, order.target), order.volume.clone());
            let staged = self.history().restores.remove(&key);
            if let Some(former) = staged.and_then(|staged| staged.set_aside) {
                self.engines[&order.target].executor().install_volume(&order.volume, former);
            }
            Ok(())
        })
    }
}

impl VolumeRestorer for SimulatedVolumes {
    fn stage_snapshot<'a>(
        &'a self,
        order: &'a RestoreOrder,
        _: &'a AtomicU64,
    ) -> BoxFuture<'a, Result<(), CopyError>> {
        Box::pin(async move {
            transfer().await?;
            let writes = self
                .bucket
                .contents()
                .snapshots
                .get(&order.snapshot)
                .map(|(_, snapshot)| snapshot.files);
            let writes =
                writes.ok_or_else(|| CopyError::Refused("the snapshot is gone".to_owned()))?;
            let origin =
                self.bucket.contents().origins.get(&order.snapshot).cloned().unwrap_or_default();
            check_scope(&origin, order.proof.origin_scope())?;
            check_scope(&order.volume, order.proof.destination().scope())?;
            self.record_effect(NodeEffect::Restore { origin, destination: order.volume.clone() });

            let mut history = self.history();
            // A deposed leader may repeat the call after the end of the restore.
            let key = ((order.attempt, order.target), order.volume.clone());
            if history.downloaded.insert(key.clone()) {
                history.restores.insert(key, StagedSnapshot { writes, set_aside: None });
            }
            Ok(())
        })
    }

    fn install_snapshot<'a>(
        &'a self,
        order: &'a RestoreOrder,
    ) -> BoxFuture<'a, Result<(), CopyError>> {
        Box::pin(async move {
            if !self.history().delivered.contains(&(order.attempt, order.target)) {
                return Err(CopyError::Interrupted("the target has no session".to_owned()));
            }

            self.exchange_files(order);
            transfer().await
        })
    }
}
