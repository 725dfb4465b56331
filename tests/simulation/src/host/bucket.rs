//! The target of the backups, which all managers share. A call may fail before or after its effect.

use super::volumes::{NodeEffect, SimulatedVolumes, check_scope, transfer};
use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard},
};
use swarm_backup_job::{Operation, RUN_LABEL, Report, Snapshot};
use swarm_nodes::streams::{
    backups::{BackupFuture, BackupOrder, BackupRunner, RepositoryOrder, label_state_backup},
    volumes::orders::CopyError,
};
use swarm_state::{BackupSubject, BackupTables, SavedImage, State};
use swarm_types::{
    Timestamp,
    backups::epochs::{SavedState, TargetSurvey},
};

#[derive(Default)]
pub(crate) struct Bucket(Mutex<BucketContents>);

#[derive(Default)]
pub(crate) struct BucketContents {
    /// The repository and the snapshot, by id. `files` is the number of the last write to the
    /// volume.
    pub(crate) snapshots: BTreeMap<String, (String, Snapshot)>,
    /// The name of the volume or the bind, by the id of its snapshot.
    pub(super) origins: BTreeMap<String, String>,
    /// The time and the records of the state that a restore would take.
    latest_state: (Timestamp, BackupTables),
    /// By the id of their snapshot.
    pub(crate) states: BTreeMap<String, State>,
    pub(crate) survey: TargetSurvey,
    /// The log index at the last check. A change that could fail the check resets it.
    checked_index: Option<u64>,
}

impl BucketContents {
    /// The real program compares the epochs before each write.
    fn require_owner(&self, order: &RepositoryOrder) -> Result<(), CopyError> {
        match (order.repository.epoch, self.survey.owner()) {
            (Some(epoch), Some(owner)) if epoch != owner.epoch => {
                Err(CopyError::Refused("another swarm owns the target".to_owned()))
            }
            _ => Ok(()),
        }
    }
}

impl Bucket {
    pub(crate) fn contents(&self) -> MutexGuard<'_, BucketContents> {
        self.0.lock().expect("the lock is not poisoned")
    }

    /// Fails if a restore from the cluster, or from the bucket alone, would miss a snapshot.
    /// `state` is that of the swarm which should own the bucket.
    pub(crate) fn check(&self, state: &State) -> Result<(), String> {
        let mut contents = self.contents();
        if contents.checked_index.replace(state.applied()) == Some(state.applied()) {
            return Ok(());
        }
        let Some(cluster) = state.cluster() else { return Ok(()) };

        // Elections and lost responses must not look like the work of a second swarm.
        let mut notices = contents.survey.notices.iter();
        if let Some(notice) = notices.find(|notice| notice.epoch == cluster.epoch) {
            return Err(format!("the owner of the bucket has stopped its backups: {notice:?}"));
        }

        // A saved state lists earlier states that have expired since, and so does its restore.
        let saved = contents
            .latest_state
            .1
            .sources()
            .filter(|source| source.subject != BackupSubject::State);
        let own = state.backups().sources().filter(|source| {
            source.subject != BackupSubject::State || cluster.restored_at.is_none()
        });
        let mut named = own.chain(saved).flat_map(|source| &source.snapshots);
        let missing = named.find(|snapshot| !contents.snapshots.contains_key(&snapshot.id));
        missing.map_or(Ok(()), |snapshot| Err(format!("the bucket lacks {snapshot:?}")))
    }

    async fn add(
        &self,
        order: &RepositoryOrder,
        time: Timestamp,
        files: u64,
    ) -> Result<Snapshot, CopyError> {
        transfer().await?;
        self.contents().require_owner(order)?;

        let snapshot = Snapshot {
            id: format!("{:064x}", rand::random::<u128>()),
            time,
            files,
            ..Snapshot::default()
        };
        self.contents()
            .snapshots
            .insert(snapshot.id.clone(), (order.repository.path.clone(), snapshot.clone()));
        Ok(snapshot)
    }
}

impl BackupRunner for SimulatedVolumes {
    fn save_data<'a>(&'a self, order: &'a BackupOrder) -> BackupFuture<'a, Vec<Snapshot>> {
        Box::pin(async move {
            let mut snapshots = Vec::new();
            for data in &order.data {
                let writes = self
                    .read(&data.name, order.node)
                    .ok_or_else(|| CopyError::Refused("no such volume".to_owned()))?;
                check_scope(&data.name, data.proof.scope())?;
                self.record_effect(match (&data.dump, &order.freeze) {
                    (Some(dump), _) => NodeEffect::Dump {
                        task: dump.entry().task(),
                        command: dump.command().to_owned(),
                    },
                    (None, Some(freeze)) => {
                        NodeEffect::Freeze { name: data.name.clone(), limit: freeze.limit() }
                    }
                    (None, None) => {
                        panic!("the backup of {} has neither a dump nor a freeze", data.name)
                    }
                });

                let snapshot = self.bucket.add(&data.destination, order.time, writes).await?;
                self.bucket.contents().origins.insert(snapshot.id.clone(), data.name.clone());
                snapshots.push(snapshot);
            }
            transfer().await.map(|()| snapshots)
        })
    }

    fn save_images<'a>(
        &'a self,
        order: &'a RepositoryOrder,
        time: Timestamp,
    ) -> BackupFuture<'a, (Snapshot, Vec<SavedImage>)> {
        Box::pin(async move { Ok((self.bucket.add(order, time, 0).await?, Vec::new())) })
    }

    fn save_state<'a>(
        &'a self,
        order: &'a RepositoryOrder,
        state: State,
        time: Timestamp,
    ) -> BackupFuture<'a, Snapshot> {
        Box::pin(async move {
            let snapshot = self.bucket.add(order, time, 0).await?;
            self.bucket.contents().survey.states.push(SavedState {
                id: snapshot.id.clone(),
                time,
                epoch: order.repository.epoch.expect("the writer of a state has an epoch"),
                run: label_state_backup(&state).remove(RUN_LABEL),
            });

            self.bucket.contents().states.insert(snapshot.id.clone(), state.clone());
            self.bucket.contents().checked_index = None;

            if self.bucket.contents().latest_state.0 <= time {
                self.bucket.contents().latest_state = (time, state.backups().clone());
            }
            transfer().await.map(|()| snapshot)
        })
    }

    fn find_latest_time<'a>(
        &'a self,
        _: &'a RepositoryOrder,
    ) -> BackupFuture<'a, Option<Timestamp>> {
        Box::pin(async move { Ok(Some(self.bucket.contents().latest_state.0)) })
    }

    fn maintain<'a>(
        &'a self,
        order: &'a RepositoryOrder,
        operation: Operation,
    ) -> BackupFuture<'a, Report> {
        Box::pin(async move {
            // It belongs to the step that saves the state, whose transfers already fail.
            if let Operation::Survey { .. } = operation {
                let survey = self.bucket.contents().survey.clone();
                return Ok(Report { survey, ..Report::default() });
            }
            // The leader would repeat a failed look-up only after the end of the simulation.
            if let Operation::InspectDeletions = operation {
                return Ok(Report::default());
            }

            transfer().await?;
            let mut contents = self.bucket.contents();
            contents.checked_index = None;
            match operation {
                Operation::Forget(ids) => {
                    contents.require_owner(order)?;
                    contents.states.retain(|id, _| !ids.contains(id));
                    contents.snapshots.retain(|id, _| !ids.contains(id));
                    contents.survey.states.retain(|saved| !ids.contains(&saved.id));
                }
                Operation::RecordEpoch(record) => contents.survey.add(record),
                _ => {}
            }

            let own = contents
                .snapshots
                .values()
                .filter(|(repository, _)| *repository == order.repository.path);
            Ok(Report {
                snapshots: own.map(|(_, snapshot)| snapshot.clone()).collect(),
                ..Report::default()
            })
        })
    }
}
