//! Decides whose labels say when a backup pauses the writers of some data, and for how long.
//!
//! For example, the stack `bank` writes `/srv/ledger`, and the stack `shop` may read it. A deployer
//! of `shop` mounts it beside a volume of its own, with `swarm.backup.max-freeze=10m` and a
//! schedule for every minute. Neither label may reach the tasks of `bank`.
//!
//! Invariant: a deployer's spec lengthens or repeats only the pauses of its own stack.

use std::{collections::BTreeSet, time::Duration};
use swarm_state::{State, StoredSpec};
use swarm_types::{
    Labels,
    backups::policy::{DEFAULT_FREEZE_LIMIT, freeze_label, schedule_label},
};

/// The client whose rights the labels of a spec have.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum SpecAuthor {
    Admin,
    /// It has the grants of the stack at the time of each use.
    Deployer {
        name: String,
        stack: String,
    },
}

impl SpecAuthor {
    /// `stack reset` ends the restriction of a stack, and with it the marks of its specs.
    #[must_use]
    pub fn of(state: &State, stored: &StoredSpec) -> Self {
        match (&stored.limited_author, state.access().restriction(&stored.spec.labels)) {
            (Some(name), Some(policy)) => {
                Self::Deployer { name: name.clone(), stack: policy.name.clone() }
            }
            _ => Self::Admin,
        }
    }
}

/// The containers that the backup of one group of data may pause.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PauseTerms {
    /// The stacks that have asked for the backup. An empty name stands for the services without a
    /// stack.
    pub stacks: BTreeSet<String>,
    /// Whether every other writer may be paused too. That holds if no deployer has chosen the data,
    /// the time or the limit.
    pub includes_other_writers: bool,
}

/// One mount of a service that asks for the backup of some data.
pub(super) struct BackupClaim<'a> {
    pub(super) author: SpecAuthor,
    pub(super) stack: &'a str,
    pub(super) labels: &'a Labels,
    pub(super) is_reader: bool,
}

/// The claims that decide on the backup of one volume or bind.
pub(super) struct DataClaims<'a> {
    name: &'a str,
    claims: Vec<BackupClaim<'a>>,
    /// The stacks that write the data. Without a writer, those that read it.
    stacks: BTreeSet<&'a str>,
}

impl<'a> DataClaims<'a> {
    /// Drops the claims of the deployers that only read the data of another stack.
    pub(super) fn new(name: &'a str, claims: Vec<BackupClaim<'a>>) -> Self {
        let has_writer = claims.iter().any(|claim| !claim.is_reader);
        let stacks = claims
            .iter()
            .filter(|claim| !claim.is_reader || !has_writer)
            .map(|claim| claim.stack)
            .collect();

        let mut data = Self { name, claims: Vec::new(), stacks };
        data.claims = claims.into_iter().filter(|claim| data.heeds(claim)).collect();
        data
    }

    /// Whether the claim is among those that decide.
    pub(super) fn heeds(&self, claim: &BackupClaim<'_>) -> bool {
        claim.author == SpecAuthor::Admin || self.stacks.contains(claim.stack)
    }

    /// Whether the data is frozen together with the other data of the claim's task. That makes its
    /// pause longer.
    pub(super) fn joins_task(&self, claim: &BackupClaim<'_>) -> bool {
        self.heeds(claim) && self.speaks_for_all_writers(claim)
    }

    /// Whether the claim may decide alone how the data is saved. A grant to write the data of
    /// another stack does not suffice.
    pub(super) fn speaks_for_all_writers(&self, claim: &BackupClaim<'_>) -> bool {
        let is_only_writer = !claim.is_reader && self.stacks.len() == 1;
        self.is_regular(claim) || is_only_writer
    }

    pub(super) fn authors(&self) -> BTreeSet<SpecAuthor> {
        self.claims.iter().map(|claim| claim.author.clone()).collect()
    }

    /// Returns the schedules that apply. `None` stands for that of the cluster.
    pub(super) fn schedules(&self, terms: &PauseTerms) -> BTreeSet<Option<String>> {
        let labelled_stacks = BTreeSet::from_iter(
            self.claims
                .iter()
                .filter(|claim| claim.schedule(&terms.stacks).is_some())
                .map(|claim| claim.stack),
        );

        // A label speaks for its whole stack.
        let mut schedules = BTreeSet::new();
        for claim in &self.claims {
            let schedule = claim.schedule(&terms.stacks);
            if schedule.is_some() || !labelled_stacks.contains(claim.stack) {
                schedules.insert(schedule.cloned());
            }
        }
        schedules
    }

    /// Whether an admin has chosen the data, or it is a volume of the stack. A grant alone lets a
    /// stack pause no other writer.
    fn is_regular(&self, claim: &BackupClaim<'_>) -> bool {
        let has_own_name =
            self.name.strip_prefix(claim.stack).is_some_and(|rest| rest.starts_with('_'));
        claim.author == SpecAuthor::Admin || has_own_name
    }
}

impl BackupClaim<'_> {
    /// A deployer's schedule counts only while the backup pauses no other stack.
    fn schedule(&self, paused_stacks: &BTreeSet<String>) -> Option<&String> {
        if self.author == SpecAuthor::Admin || paused_stacks.len() == 1 {
            schedule_label(self.labels)
        } else {
            None
        }
    }
}

/// Returns the terms and the limit of the one freeze that covers all data of a group.
pub(super) fn agree_on_pause(group: &[&DataClaims<'_>]) -> (PauseTerms, Duration) {
    let stacks = BTreeSet::from_iter(
        group.iter().flat_map(|data| &data.stacks).map(|stack| (*stack).to_owned()),
    );
    let (of_admins, of_deployers): (Vec<_>, Vec<_>) = group
        .iter()
        .flat_map(|data| &data.claims)
        .partition(|claim| claim.author == SpecAuthor::Admin);

    let admin_limit = longest_limit(of_admins.iter().copied());
    let cluster_limit = admin_limit.unwrap_or(DEFAULT_FREEZE_LIMIT);
    // A stack without a label has `None`, which is the minimum.
    let stack_limits = stacks.iter().map(|stack| {
        longest_limit(of_deployers.iter().copied().filter(|claim| claim.stack == stack))
    });
    let limit = match stack_limits.min().flatten() {
        // At least one of the paused stacks has no deployer's label.
        None => cluster_limit,
        // The backup pauses only the deployer's own stack.
        Some(limit) if stacks.len() == 1 && admin_limit.is_none() => limit,
        // A shorter limit would let one stack fail the backup of another.
        Some(limit) => limit.max(cluster_limit),
    };

    let has_deployer_schedule = of_deployers.iter().any(|claim| claim.schedule(&stacks).is_some());
    let is_regular =
        group.iter().all(|data| data.claims.iter().any(|claim| data.is_regular(claim)));
    let includes_other_writers = is_regular && !has_deployer_schedule && limit <= cluster_limit;
    (PauseTerms { stacks, includes_other_writers }, limit)
}

/// The label of a reader does not count, because no backup pauses a reader.
fn longest_limit<'a>(claims: impl Iterator<Item = &'a BackupClaim<'a>>) -> Option<Duration> {
    claims.filter(|claim| !claim.is_reader).filter_map(|claim| freeze_label(claim.labels)).max()
}
