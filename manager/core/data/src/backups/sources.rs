//! Gives each covered copy a source. A source follows its data to another node, so its backups stay
//! incremental.
//!
//! For example, `data` moves from n1 to n2, and its next backup goes to the same repository. After
//! `stack rm` the source *retires*: it keeps its snapshots, and gets no new ones.

use super::{
    coverage::{Coverage, CoveredData},
    needs::DataSite,
};
use crate::volumes::members::MemberVolume;
use std::{cmp::Reverse, collections::BTreeMap, sync::Arc, time::Duration};
use swarm_state::{BackupRun, BackupSource, BackupSubject, Change, DataLocation, Object, State};
use swarm_types::{BackupSourceId, IdSource, NodeId, Timestamp};

/// A restricted stack with this many retired sources gets no new repository. The other stacks have
/// this many together: the one with the most loses the records of its oldest ones, whose
/// repositories stay in the target.
pub(super) const RETIRED_SOURCES_MAX: usize = 1000;
/// A retired source stays this long after a run has failed for it, because the client of that run
/// learns of the failure through the source.
const FAILURE_NOTICE: Duration = Duration::from_secs(10 * 60);

/// The sources of a state, with the changes of one batch.
pub(super) struct SourceDrafts<'a> {
    state: &'a State,
    pub(super) all: BTreeMap<BackupSourceId, Arc<BackupSource>>,
}

impl<'a> SourceDrafts<'a> {
    pub(super) fn new(state: &'a State) -> Self {
        Self {
            state,
            all: state.backups().sources().map(|source| (source.id, Arc::clone(source))).collect(),
        }
    }

    pub(super) fn edit(&mut self, id: BackupSourceId) -> Option<&mut BackupSource> {
        self.all.get_mut(&id).map(Arc::make_mut)
    }

    pub(super) fn changes(&self) -> Vec<Change> {
        let stored = self.state.backups();
        let is_stored = |draft: &Arc<BackupSource>| {
            stored.source(draft.id).is_some_and(|old| Arc::ptr_eq(old, draft) || old == draft)
        };
        let puts = self
            .all
            .values()
            .filter(|draft| !is_stored(draft))
            .cloned()
            .map(Object::BackupSource)
            .map(Change::update);

        let removed = stored.sources().filter(|source| !self.all.contains_key(&source.id));
        puts.chain(removed.map(|source| Change::delete(&Object::BackupSource(Arc::clone(source)))))
            .collect()
    }

    /// Afterwards the state, the images and each covered copy have exactly one source that is not
    /// retired.
    pub(super) fn reconcile(
        &mut self,
        coverage: &Coverage,
        now: Timestamp,
        ids: &mut dyn IdSource,
    ) {
        let mut missing = vec![BackupSubject::State, BackupSubject::Images];
        missing.retain(|subject| self.all.values().all(|source| source.subject != *subject));

        self.follow_replicas(coverage);

        let mut unmatched = BTreeMap::<String, Vec<Arc<BackupSource>>>::new();
        for source in self.all.values().filter(|source| source.location().is_some()) {
            unmatched.entry(source.name().to_owned()).or_default().push(Arc::clone(source));
        }

        for copies in coverage.covered.chunk_by(|a, b| a.location.name == b.location.name) {
            // Under each rule, a copy prefers a source that is not retired, and then the newest.
            let sources = unmatched.entry(copies[0].location.name.clone()).or_default();
            sources.sort_by_key(|source| {
                (source.is_retired, Reverse(source.snapshots.last().map(|snapshot| snapshot.time)))
            });

            let mut open = Vec::from_iter(copies);
            for rule in MATCH_RULES {
                open.retain(|data| {
                    let fits = |source: &Arc<BackupSource>| {
                        source.location().is_some_and(|old| {
                            data.stacks.contains(&old.stack) && rule(source, old, data)
                        })
                    };
                    let Some(index) = sources.iter().position(fits) else { return true };
                    self.assign(&sources.remove(index), data);
                    false
                });
            }

            missing.extend(open.into_iter().map(|data| BackupSubject::Data(data.location.clone())));
        }

        for source in unmatched.into_values().flatten().filter(|source| !source.is_retired) {
            self.all.insert(
                source.id,
                Arc::new(BackupSource { is_retired: true, ..(*source).clone() }),
            );
        }

        for subject in missing {
            let id = BackupSourceId::from_random(ids.random());
            self.all.insert(id, Arc::new(BackupSource::new(id, subject, now)));
        }

        self.bound_retired(now);
    }

    /// Moves the one source of each replicated volume to the chosen member, with its history.
    fn follow_replicas(&mut self, coverage: &Coverage) {
        for data in coverage.covered.iter().filter(|data| data.member.is_some()) {
            let Some(volume) = MemberVolume::of_location(self.state, &data.location) else {
                continue;
            };
            if !volume.is_replicated() {
                continue;
            }

            let is_own = |old: &DataLocation| data.stacks.contains(&old.stack) && volume.is_at(old);
            let own = Vec::from_iter(
                self.all.values().filter(|source| source.location().is_some_and(is_own)).cloned(),
            );
            let Some(common) = volume.choose_source(own.iter()) else { continue };

            self.assign(common, data);
            for other in own.iter().filter(|other| other.id != common.id && !other.is_retired) {
                let retired = BackupSource { is_retired: true, ..(**other).clone() };
                self.all.insert(other.id, Arc::new(retired));
            }
        }
    }

    fn assign(&mut self, source: &BackupSource, data: &CoveredData) {
        let subject = BackupSubject::Data(DataLocation {
            stack: source.stack().unwrap_or_default().to_owned(),
            ..data.location.clone()
        });

        if source.is_retired || source.subject != subject {
            self.all.insert(
                source.id,
                Arc::new(BackupSource { subject, is_retired: false, ..source.clone() }),
            );
        }
    }

    fn bound_retired(&mut self, now: Timestamp) {
        let is_idle = |source: &BackupSource| {
            self.state.backups().runs().all(|run| !needs_source(run, source.id, now))
        };

        let mut forgotten = Vec::new();
        let mut retired = Vec::new();
        for source in self.all.values().filter(|source| source.is_retired && is_idle(source)) {
            let policy = source.stack().and_then(|stack| self.state.access().policy(stack));
            // A deployer could otherwise push out the record of its real data, or hide bytes from
            // its share.
            let is_restricted = policy.is_some_and(|policy| policy.restricted);

            if source.snapshots.is_empty() && source.usage.is_empty() {
                forgotten.push(source.id);
            } else if !source.snapshots.is_empty() && !is_restricted {
                retired.push(source);
            }
        }

        retired.sort_by_key(|&source| {
            (source.stack(), Reverse(source.snapshots.last().map(|snapshot| snapshot.time)))
        });
        let mut ranked = Vec::from_iter(
            retired
                .chunk_by(|a, b| a.stack() == b.stack())
                .flat_map(|of_stack| of_stack.iter().enumerate()),
        );
        ranked.sort_by_key(|(rank, _)| *rank);
        forgotten.extend(ranked.into_iter().skip(RETIRED_SOURCES_MAX).map(|(_, source)| source.id));

        for id in forgotten {
            self.all.remove(&id);
        }
    }
}

fn needs_source(run: &BackupRun, source: BackupSourceId, now: Timestamp) -> bool {
    match (run.results.get(&source), run.ended_at) {
        (Some(_), None) => true,
        (Some(Some(Err(_))), Some(ended_at)) => now.since(ended_at) < FAILURE_NOTICE,
        _ => false,
    }
}

/// Each rule tells whether a source, with its last location, belongs to a copy of the same name. An
/// earlier rule chooses first.
const MATCH_RULES: [fn(&BackupSource, &DataLocation, &CoveredData) -> bool; 4] = [
    // The data is still on its node.
    |source, old, new| !source.is_retired && old.node == new.location.node,
    // A slot has its data on another node by now.
    |_, old, new| {
        old.slots.iter().any(|(service, slots)| {
            new.location.slots.get(service).is_some_and(|own| !own.is_disjoint(slots))
        })
    },
    // The data of a retired source is covered again.
    |_, old, new| old.node == new.location.node,
    // Another node reads the storage that all nodes share.
    |_, old, new| old.is_external && matches!(new.site, DataSite::Shared(_)),
];

/// Whether a source of this data has a snapshot. The source may still name a former node, because
/// it follows only in a pass of a leader that may write to the target.
#[must_use]
pub fn has_snapshot(state: &State, data: &CoveredData) -> bool {
    state.backups().sources_of(&data.location.name).any(|(source, old)| {
        let is_own = data.stacks.contains(&old.stack)
            && MATCH_RULES.iter().any(|rule| rule(source, old, data));
        is_own && !source.snapshots.is_empty()
    })
}

/// Belongs in the batch that completes a move or a restore. The source of the data that it replaces
/// on `to` retires.
#[must_use]
pub fn follow_data(state: &State, name: &str, from: NodeId, to: NodeId) -> Vec<Change> {
    if from == to {
        return Vec::new();
    }

    let on =
        |node| state.backups().sources_of(name).filter(move |(_, location)| location.node == node);
    let newest = on(from).max_by_key(|(source, _)| {
        (!source.is_retired, source.snapshots.last().map(|snapshot| snapshot.time))
    });
    let Some((source, location)) = newest else { return Vec::new() };

    // The slot has had this source before its service got a primary.
    let volume = MemberVolume::of_location(state, location);
    if source.is_retired && volume.is_some_and(MemberVolume::is_replicated) {
        return Vec::new();
    }

    let subject = BackupSubject::Data(DataLocation {
        node: to,
        hostname: state.hostname(to),
        ..location.clone()
    });
    let replaced = on(to)
        .filter(|(other, _)| !other.is_retired)
        .map(|(other, _)| BackupSource { is_retired: true, ..(**other).clone() });
    // The files are where the move or the restore has put them, on whichever mount.
    let followed =
        BackupSource { subject, is_retired: false, saved_mounts: None, ..(**source).clone() };
    let changed = replaced.chain([followed]);
    changed.map(|source| Change::update(Object::BackupSource(Arc::new(source)))).collect()
}
