//! Adds revisions to the history of a stack, and drops old ones.

use super::{
    contents::{
        capture_revision, capture_service, changed_services, is_same_revision, is_same_service,
        rotate_service, without_canaries,
    },
    left::left_revisions,
    revision_of, stack_services,
};
use std::sync::Arc;
use swarm_planner::allocator::awaited_ports::without_claimed_ports;
use swarm_state::{Change, Object, RevisionEntry, RevisionService, Service, StackRevision, State};
use swarm_types::{
    IdSource, StackRevisionId, Timestamp,
    deploy::{Outcome, Revision},
};

/// Beyond either limit the oldest revision is dropped, except the newest, the last good one, and
/// the one to which a rollback or a failure returns.
const REVISIONS_MAX: usize = 10;
const HISTORY_BYTES_MAX: usize = 8 << 20;
/// A description counts the other services.
const DESCRIBED_SERVICES_MAX: usize = 3;

pub(crate) struct History<'a> {
    state: &'a State,
    stack: &'a str,
    /// Oldest first.
    revisions: Vec<(RevisionEntry, Arc<StackRevision>)>,
}

impl<'a> History<'a> {
    pub(crate) fn new(state: &'a State, stack: &'a str, entries: Vec<RevisionEntry>) -> Self {
        let contents: Vec<_> =
            entries.iter().map(|entry| Arc::clone(revision_of(state, entry.id))).collect();
        Self { state, stack, revisions: entries.into_iter().zip(contents).collect() }
    }

    /// A revision that a rollback has left is not good, even if it has succeeded.
    pub(crate) fn last_good(&self) -> Option<StackRevisionId> {
        let newest_first = || self.revisions.iter().rev().map(|(entry, _)| entry);
        let left = left_revisions(newest_first().map(|entry| &entry.api));

        newest_first()
            .filter(|entry| !left.contains(&entry.api.number))
            .find(|entry| entry.api.outcome == Outcome::Succeeded)
            .map(|entry| entry.id)
    }

    pub(crate) fn contains(&self, id: StackRevisionId) -> bool {
        self.revisions.iter().any(|(entry, _)| entry.id == id)
    }

    /// Whether other clients have changed the services. A canary, a rotation, and the mix of
    /// revisions after a failed deployment are no drift. Neither is a port that such a deployment
    /// has moved before the step of its holder, or has given back.
    pub(super) fn has_drift(&self) -> bool {
        let last_good = self.last_good();
        let recent = || {
            self.revisions
                .iter()
                .map(|(_, revision)| revision)
                .skip_while(|revision| last_good.is_some_and(|id| id != revision.id))
        };

        let has_failure = recent().count() > last_good.iter().len();

        let is_recorded = |live: &Service| {
            let live = capture_service(self.state, live.stable().unwrap_or(&live.current));
            let mut recorded = recent().filter_map(|revision| revision.service(&live.spec.name));
            recorded.any(|recorded| {
                is_same_service(recorded, &live)
                    || is_same_service(&rotate_service(self.state, recorded), &live)
                    || has_failure
                        && recent().any(|revision| has_yielded_ports(recorded, &live, revision))
            })
        };

        let is_removed = |name: &str| {
            self.state.service_named(name).is_none()
                && recent().all(|revision| revision.service(name).is_some())
        };
        let mut deployed =
            recent().take(last_good.iter().len()).flat_map(|revision| &revision.services);

        stack_services(self.state, self.stack).any(|live| !is_recorded(live))
            || deployed.any(|service| is_removed(&service.spec.name))
    }

    /// Records the live services as a revision if they have drifted. The last client that has
    /// changed one counts as its author.
    pub(crate) fn record_drift(
        &mut self,
        judge: impl FnOnce() -> Outcome,
        ids: &mut dyn IdSource,
    ) -> Option<StackRevisionId> {
        let last_changed =
            stack_services(self.state, self.stack).max_by_key(|live| live.revision.created_at)?;
        if !self.has_drift() {
            return None;
        }

        let mut revision =
            without_canaries(self.state, capture_revision(self.state, self.stack, ids), &[]);

        // A rollback would start a renamed service beside the old one.
        let waits = |name: &str| {
            self.state
                .service_named(name)
                .is_some_and(|live| swarm_data::volumes::awaits_unlisted_writer(self.state, live))
        };
        revision.services.retain(|service| !waits(&service.spec.name));

        let description = format!("{} outside a stack deployment", self.describe_change(&revision));
        let api = Revision {
            number: self.next_number(),
            description,
            restores: None,
            ..last_changed.current_revision(judge()).api
        };
        Some(self.push(api, revision))
    }

    /// Returns the id under which the revision is stored. It replaces the newest one if only
    /// counts, order, credentials or source differ.
    pub(crate) fn record(
        &mut self,
        mut revision: StackRevision,
        author: &str,
        restores: Option<u64>,
        now: Timestamp,
    ) -> StackRevisionId {
        let Some((mut entry, newest)) =
            self.revisions.pop_if(|(_, newest)| is_same_revision(newest, &revision))
        else {
            let description = match restores {
                Some(number) => format!("rollback to {number}"),
                None => self.describe_change(&revision),
            };
            let api = Revision {
                number: self.next_number(),
                created_at: now,
                created_by: author.to_owned(),
                outcome: Outcome::Deploying,
                description,
                restores,
            };
            return self.push(api, revision);
        };

        // A rollback that names an earlier rollback keeps the target of that one.
        if restores != Some(entry.api.number) || entry.api.restores.is_none() {
            entry.api.restores = restores.or(entry.api.restores);
        }

        revision.source = revision.source.or_else(|| newest.source.clone());
        let is_identical = revision.services == newest.services
            && revision.payload_versions == newest.payload_versions
            && revision.source == newest.source;
        if is_identical {
            revision.id = newest.id;
        }

        self.push(entry.api, revision)
    }

    fn next_number(&self) -> u64 {
        self.revisions.last().map_or(0, |(entry, _)| entry.api.number) + 1
    }

    fn push(&mut self, api: Revision, revision: StackRevision) -> StackRevisionId {
        let id = revision.id;
        let bytes = serde_json::to_vec(&revision).expect("a revision is plain JSON").len();
        self.revisions.push((RevisionEntry { api, id, bytes }, Arc::new(revision)));
        id
    }

    fn describe_change(&self, revision: &StackRevision) -> String {
        let Some((_, newest)) = self.revisions.last() else { return "created".to_owned() };
        let prefix = format!("{}_", self.stack);
        let names: Vec<_> = changed_services(newest, revision)
            .map(|name| name.strip_prefix(&prefix).unwrap_or(name))
            .collect();

        match names.len() {
            0 => "changed a secret or config".to_owned(),
            1..=DESCRIBED_SERVICES_MAX => format!("changed {}", names.join(", ")),
            count => format!(
                "changed {} and {} more",
                names[..DESCRIBED_SERVICES_MAX].join(", "),
                count - DESCRIBED_SERVICES_MAX
            ),
        }
    }

    fn exceeds_limits(&self) -> bool {
        let bytes: usize = self.revisions.iter().map(|(entry, _)| entry.bytes).sum();
        self.revisions.len() > REVISIONS_MAX || bytes > HISTORY_BYTES_MAX
    }

    /// Returns the entries to keep, and the changes that store the new revisions and delete the
    /// others.
    pub(crate) fn finish(
        mut self,
        fallback: Option<StackRevisionId>,
    ) -> (Vec<RevisionEntry>, Vec<Change>) {
        let newest = self.revisions.last().map(|(entry, _)| entry);
        let restores = newest.and_then(|entry| entry.api.restores);
        let restored = self.revisions.iter().find(|(entry, _)| Some(entry.api.number) == restores);
        let protected = [
            fallback,
            self.last_good(),
            newest.map(|entry| entry.id),
            restored.map(|(entry, _)| entry.id),
        ];
        while self.exceeds_limits()
            && let Some(oldest) =
                self.revisions.iter().position(|(entry, _)| !protected.contains(&Some(entry.id)))
        {
            self.revisions.remove(oldest);
        }

        let stacks = self.state.stacks();
        let dropped = stacks
            .named(self.stack)
            .into_iter()
            .flat_map(|stack| &stack.revisions)
            .filter(|entry| !self.contains(entry.id));
        let mut changes: Vec<_> = dropped
            .map(|entry| Arc::clone(revision_of(self.state, entry.id)))
            .map(|revision| Change::delete(&Object::StackRevision(revision)))
            .collect();

        let added = self.revisions.iter().filter(|(entry, _)| stacks.revision(entry.id).is_none());
        changes.extend(
            added.map(|(_, revision)| Change::create(Object::StackRevision(Arc::clone(revision)))),
        );

        (self.revisions.into_iter().map(|(entry, _)| entry).collect(), changes)
    }
}

/// Whether `live` differs from `recorded` only in ports that other services of `revision` claim.
fn has_yielded_ports(
    recorded: &RevisionService,
    live: &RevisionService,
    revision: &StackRevision,
) -> bool {
    let others = revision.services.iter().filter(|other| other.spec.name != live.spec.name);
    let claimed = Vec::from_iter(others.flat_map(|other| other.spec.claimed_ports()));
    let without_claimed = |service: &RevisionService| RevisionService {
        spec: Arc::new(without_claimed_ports(&service.spec, &claimed)),
        ..service.clone()
    };

    is_same_service(&without_claimed(recorded), &without_claimed(live))
}
