//! Runs the two copy passes of each move or restore, and cleans up after a failed one.

use super::driver::{Controller, LeaderTerm, PassResult};
use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, join_all},
    stream::FuturesUnordered,
};
use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use swarm_access::{
    Denial,
    proofs::{MountProof, MoveProof, RestoreProof},
};
use swarm_data::backups::{ProgressWatch, WorkKind, WorkVerdict};
use swarm_monitoring::volumes::MoveProgress;
use swarm_nodes::streams::{
    backups::RestoreOrder,
    volumes::orders::{CopyError, CopyOrder, UndoOrder, VolumeCopier},
};
use swarm_planner::volume_moves::end_copy_pass;
use swarm_state::{Batch, CopyState, Event, Key, RestoreKind, State, VolumeMove, VolumeRestore};
use swarm_store::{ProposeError, Store, Update};
use swarm_types::{Actor, VolumeMoveId, backups::RESTORE_FAILURE, volumes::MovePhase};
use tokio::time::{Instant, sleep};

/// The delay after a failed commit or an interrupted copy.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Covers an election or the restart of an agent. The move then fails.
const INTERRUPTIONS_MAX: u32 = 30;
/// The tasks are down during the last pass, so it is not repeated later than this after its first
/// interruption.
const FINAL_RETRY_PERIOD: Duration = Duration::from_secs(60);
/// The bounds of a pass are hours.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct VolumeMoves {
    copier: Arc<dyn VolumeCopier>,
    progress: MoveProgress,
    started: BTreeSet<VolumeMoveId>,
    jobs: FuturesUnordered<BoxFuture<'static, VolumeMoveId>>,
}

impl VolumeMoves {
    pub(super) fn new(copier: Arc<dyn VolumeCopier>, progress: MoveProgress) -> Self {
        Self { copier, progress, started: BTreeSet::new(), jobs: FuturesUnordered::new() }
    }
}

impl Controller for VolumeMoves {
    const NAME: &str = "moves of volumes";

    fn wakes_on(&self, event: &Event) -> bool {
        matches!(event.key, Key::VolumeMove(_))
    }

    async fn pass(&mut self, term: &LeaderTerm) -> PassResult {
        let state = term.store.state();
        for id in state.volumes().active_moves().map(|moving| moving.id) {
            let is_new = self.started.insert(id);
            if !is_new {
                continue;
            }

            let copied_bytes = self.progress.start(&state, id);
            let job = MoveJob {
                store: term.store.clone(),
                copier: Arc::clone(&self.copier),
                id,
                copied_bytes,
            };
            self.jobs.push(job.run().boxed());
        }

        Ok(None)
    }

    async fn wait_for_job(&mut self) {
        let Some(id) = self.jobs.next().await else { return std::future::pending().await };
        self.started.remove(&id);
    }
}

struct MoveJob {
    store: Store,
    copier: Arc<dyn VolumeCopier>,
    id: VolumeMoveId,
    copied_bytes: Arc<AtomicU64>,
}

impl MoveJob {
    async fn run(self) -> VolumeMoveId {
        let mut state_rx = self.store.watch_state();
        while let Some(moving) = self.store.state().volumes().volume_move(self.id).cloned() {
            let VolumeMove { volumes, source, target, phase, error, .. } = &*moving;
            tracing::info!(
                ?volumes,
                %source,
                %target,
                %phase,
                error,
                "a move of volumes entered a phase"
            );
            if phase.is_terminal() {
                self.clean_up(&moving).await;
                break;
            }

            let has_changed = |state: &State| state.volumes().volume_move(self.id) != Some(&moving);
            let copies = matches!(phase, MovePhase::Copying | MovePhase::Finishing);
            let undoes_restore = *phase == MovePhase::Cancelling && moving.restore.is_some();
            let has_pass = copies || undoes_restore;

            // A change of the move drops its pass.
            tokio::select! {
                biased;
                is_closed = async { state_rx.wait_for(has_changed).await.is_err() } => {
                    if is_closed {
                        std::future::pending().await
                    }
                }
                () = self.run_pass(&moving), if has_pass => {}
            }
        }

        self.id
    }

    /// Proposes the result until the caller sees it in the state. Each proposal names the version
    /// of the move that the pass began with.
    async fn run_pass(&self, moving: &VolumeMove) {
        let result = if moving.phase == MovePhase::Cancelling {
            self.undo_restore(moving).await
        } else {
            // Dropping the copy closes its streams, upon which the nodes end their parts.
            tokio::select! {
                biased;
                result = self.copy_parts(moving) => result,
                reason = self.wait_for_exceeded_bound(moving) => Err(reason),
            }
        };

        loop {
            let stored = self.store.update(|state| {
                let changes = end_copy_pass(state, moving, result.clone(), crate::now());
                let batch = Batch { by: Actor::Planner, guards: Vec::new(), changes };
                Ok::<_, ProposeError>(Update::Commit(batch, ()))
            });
            if let Err(error) = stored.await {
                tracing::warn!(%error, "could not store the result of a copy of volumes; retrying");
            }

            sleep(RETRY_DELAY).await;
        }
    }

    async fn wait_for_exceeded_bound(&self, moving: &VolumeMove) -> String {
        let kind = if moving.restore.is_some() { WorkKind::Restore } else { WorkKind::Move };
        let mut watch = ProgressWatch::new(kind, self.copied_bytes.load(Relaxed));
        let started_at = Instant::now();

        loop {
            sleep(CHECK_INTERVAL).await;
            let verdict = watch.observe(started_at.elapsed(), self.copied_bytes.load(Relaxed));
            if let WorkVerdict::Exceeded(reason) = verdict {
                return reason;
            }
        }
    }

    async fn copy_parts(&self, moving: &VolumeMove) -> Result<(), String> {
        for part in moving.parts() {
            self.copy_volumes(&part).await?;
        }
        Ok(())
    }

    async fn copy_volumes(&self, moving: &VolumeMove) -> Result<(), String> {
        let is_final = moving.phase == MovePhase::Finishing;
        let failure = if moving.restore.is_some() { RESTORE_FAILURE } else { "could not copy" };

        let mut interruptions = 0;
        let mut interrupted_at = None;
        for (volume, is_nested) in order_volumes(&self.store.state(), moving) {
            // Its staging directory would lie inside the path that the restore replaces first.
            if is_nested && !is_final {
                continue;
            }

            while let Err(error) = self.copy_volume(moving, volume, is_nested).await {
                interruptions += 1;
                let is_late = is_final
                    && interrupted_at.get_or_insert_with(Instant::now).elapsed()
                        > FINAL_RETRY_PERIOD;
                let is_refused = matches!(error, CopyError::Refused(_));
                if is_refused || interruptions > INTERRUPTIONS_MAX || is_late {
                    return Err(format!("{failure} {volume}: {error}"));
                }

                tracing::info!(volume, %error, "the copy of a volume was interrupted; retrying");
                sleep(RETRY_DELAY).await;
            }
        }

        Ok(())
    }

    /// Each attempt gets a new proof, because the client of a restore may have lost its rights
    /// meanwhile.
    async fn copy_volume(
        &self,
        moving: &VolumeMove,
        volume: &str,
        is_nested: bool,
    ) -> Result<(), CopyError> {
        let state = self.store.state();
        let is_final = moving.phase == MovePhase::Finishing;

        match (&moving.restore, is_final) {
            (None, false) => {
                let order = copy_order(&state, moving, volume)?;
                self.copier.warm_copy(&order, &self.copied_bytes).await
            }
            (None, true) => {
                let order = copy_order(&state, moving, volume)?;
                self.copier.final_copy(&order, &self.copied_bytes).await
            }
            (Some(restore), false) => {
                let order = restore_order(&state, moving, restore, volume)?;
                self.copier.stage_snapshot(&order, &self.copied_bytes).await
            }
            (Some(restore), true) => {
                let mut order = restore_order(&state, moving, restore, volume)?;
                // The snapshot of the outer path has brought files, which may be older.
                order.sets_aside |= is_nested;
                self.copier.install_snapshot(&order).await
            }
        }
    }

    /// A member whose node is down does not keep the others from getting their files back.
    async fn undo_restore(&self, moving: &VolumeMove) -> Result<(), String> {
        let parts = moving.parts();
        let undoings = Vec::from_iter(parts.iter().map(|part| self.undo_part(part)));
        join_all(undoings).await.into_iter().collect()
    }

    /// Waits for the node without a limit, because the tasks can use no other one.
    async fn undo_part(&self, moving: &VolumeMove) -> Result<(), String> {
        let mut outcome = Ok(());
        for order in undo_orders(moving) {
            while let Err(error) = self.copier.abort(&order).await {
                if let CopyError::Refused(reason) = error {
                    outcome = Err(reason);
                    break;
                }

                tracing::warn!(
                    volume = order.volume,
                    %error,
                    "could not undo the restore of a volume; retrying"
                );
                sleep(RETRY_DELAY).await;
            }
        }

        outcome
    }

    async fn clean_up(&self, moving: &VolumeMove) {
        if moving.phase != MovePhase::Failed {
            return;
        }

        for order in undo_orders(moving) {
            if let Err(error) = self.copier.abort(&order).await {
                tracing::warn!(
                    volume = order.volume,
                    node = %order.target,
                    %error,
                    "could not remove the partial copy of a volume"
                );
            }
        }
    }
}

/// Puts `/srv/shop` before `/srv/shop/data`, and says of each volume whether it lies inside an
/// earlier one.
fn order_volumes<'a>(state: &State, moving: &'a VolumeMove) -> Vec<(&'a str, bool)> {
    // A move has no such proof. The copy reports the refusal of a restore.
    let path_of =
        |volume| RestoreProof::new(state, moving, volume).ok()?.host_path().map(PathBuf::from);
    let mut paths =
        Vec::from_iter(moving.volumes.iter().map(|name| (path_of(name.as_str()), name)));
    paths.sort();

    let mut ordered = Vec::new();
    for (index, (path, name)) in paths.iter().enumerate() {
        let mut earlier = paths[..index].iter().filter_map(|(other, _)| other.as_ref());
        let is_nested =
            path.as_ref().is_some_and(|path| earlier.any(|outer| path.starts_with(outer)));
        ordered.push((name.as_str(), is_nested));
    }
    ordered
}

fn copy_order(state: &State, moving: &VolumeMove, volume: &str) -> Result<CopyOrder, Denial> {
    let proof = MoveProof::new(moving, volume)?;

    let VolumeMove { attempt, source, target, .. } = *moving;
    let present = state.volumes().named(volume).and_then(|record| record.state_on(target));
    let replaces_kept_copy = present == Some(CopyState::Kept);
    let sets_aside = present.is_some() && !replaces_kept_copy;

    Ok(CopyOrder {
        attempt,
        volume: volume.to_owned(),
        source,
        target,
        replaces_kept_copy,
        sets_aside,
        proof,
    })
}

fn restore_order(
    state: &State,
    moving: &VolumeMove,
    restore: &VolumeRestore,
    volume: &str,
) -> Result<RestoreOrder, CopyError> {
    let proof = RestoreProof::new(state, moving, volume)?;
    let snapshot = restore
        .snapshots
        .get(volume)
        .ok_or_else(|| CopyError::Refused("the restore names no snapshot".to_owned()))?;

    Ok(RestoreOrder {
        attempt: moving.attempt,
        volume: volume.to_owned(),
        target: moving.target,
        repository: snapshot.repository.clone(),
        snapshot: snapshot.id.clone(),
        taken_at: snapshot.taken_at,
        bytes: snapshot.bytes,
        sets_aside: restore.kind == RestoreKind::Replace,
        is_for_tasks: restore.kind != RestoreKind::Beside,
        proof,
    })
}

fn undo_orders(moving: &VolumeMove) -> Vec<UndoOrder> {
    let proofs = moving.parts().into_iter().flat_map(|part| MountProof::for_undo(&part));
    proofs
        .map(|proof| UndoOrder {
            attempt: moving.attempt,
            volume: proof.name().to_owned(),
            target: proof.node(),
            proof,
        })
        .collect()
}
