//! Decides whether this swarm may write to its target. This module alone judges the claims there.
//!
//! For example, the operator restores site A as site B, which claims the bucket. One manager of A
//! boots later, and the operator forces a new cluster there to look at its files. That epoch is the
//! newest, but its state is a week old. So it must not get the bucket.
//!
//! Invariants:
//! - A swarm writes only while it knows the last claim, and the run of each state that was saved
//!   under that claim. Only `swarm restore URL` and `swarm backup enable --take-over` pass over a
//!   history that the swarm does not know.
//! - A restored swarm claims nothing while a manager of its backup may run elsewhere, because the
//!   restore may be a trial beside production.

use super::{
    commands::{BackupError, put_settings},
    recorded_owner::{awaited_managers, epoch_of},
    runs::{ENDED_RUNS_MAX, cancel_runs},
};
use std::{collections::BTreeSet, time::Duration};
use swarm_state::{
    BackupSettings, BackupSnapshot, BackupSubject, Change, OtherSwarm, State, TargetOwnership,
};
use swarm_types::{
    Timestamp,
    backups::epochs::{
        EpochRecord, RestoredState, SavedState, StopNotice, TargetClaim, TargetSurvey,
    },
};

/// What the operator knows about the hosts of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FormerHosts {
    /// The leader waits for them, because a survivor has newer data.
    MayReturn,
    /// Their nodes are down at once. They stay members, so a host that returns after all stops its
    /// tasks and shows its newer data.
    Gone,
}

/// A swarm that has lost the target renews its notice this often.
const NOTICE_INTERVAL: Duration = Duration::from_secs(12 * 3600);
/// A former owner counts as gone after this long without a trace. That spans several notices, and
/// two nightly backups.
const TRACE_AGE_MAX: Duration = Duration::from_secs(2 * 24 * 3600);
/// Enough for the operator to recognize a site.
const NAMED_MANAGERS_MAX: usize = 3;

/// What the leader does after a survey of the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OwnershipDecision {
    /// Stores the claim, and surveys again, because another swarm may claim at the same time.
    Claim(TargetClaim),
    /// Goes on under this claim, which the target has.
    Keep { claim: TargetClaim, former_owner: Option<OtherSwarm> },
    /// Stops the backups. The notice is `None` while the target has a recent one.
    Stop { owner: OtherSwarm, notice: Option<StopNotice> },
}

impl OwnershipDecision {
    /// Returns what the leader must store in the target.
    #[must_use]
    pub fn to_record(&self) -> Option<EpochRecord> {
        match self {
            Self::Claim(claim) => Some(EpochRecord::Claim(claim.clone())),
            Self::Keep { .. } => None,
            Self::Stop { notice, .. } => notice.clone().map(EpochRecord::Notice),
        }
    }
}

/// `state` must be newer than `survey`, so that it has the run of each state that this swarm has
/// saved. The survey may omit the [`recorded_states`].
#[must_use]
pub fn decide_ownership(
    state: &State,
    ownership: &TargetOwnership,
    survey: &TargetSurvey,
    now: Timestamp,
) -> OwnershipDecision {
    let epoch = epoch_of(state);
    let known = ownership.claim.as_ref();

    // A trial leaves no notice, because production would report it as a problem.
    let is_target_used = survey.owner().is_some() || !survey.states.is_empty();
    if is_target_used && !awaited_managers(state, ownership).is_empty() {
        let owner = OtherSwarm { seen_at: survey.newest_state_time(), managers: None };
        return OwnershipDecision::Stop { owner, notice: None };
    }

    if let Some(last) = survey.owner()
        && let Some(owner) = find_unknown_history(state, known, last, survey)
    {
        return OwnershipDecision::Stop { owner, notice: plan_notice(state, last, survey, now) };
    }

    match (survey.owner(), known) {
        (Some(last), _) if last.epoch == epoch => OwnershipDecision::Keep {
            claim: last.clone(),
            former_owner: find_former_owner(state, ownership, last, survey, now),
        },
        // The target is a copy from before the claim, or the operator has deleted a damaged claim.
        (_, Some(known)) if known.epoch == epoch => OwnershipDecision::Claim(known.clone()),
        // The target is new, or the swarm was just upgraded, restored or forced.
        _ => OwnershipDecision::Claim(next_claim(state, ownership, survey, now)),
    }
}

fn find_unknown_history(
    state: &State,
    known: Option<&TargetClaim>,
    last: &TargetClaim,
    survey: &TargetSurvey,
) -> Option<OtherSwarm> {
    let epoch = epoch_of(state);
    let is_claim_known = match known {
        // A later claim with the same epoch comes from a copy of these managers.
        Some(known) if known.epoch == epoch => last.rank() <= known.rank(),
        // The leader has stored the claim, and has yet to record it.
        _ if last.epoch == epoch => true,
        Some(known) => last.rank() <= known.rank(),
        // The state is from before the first claim. Each swarm descends from the epoch zero.
        None => last.rank() == (0, 0),
    };
    if !is_claim_known {
        return Some(OtherSwarm {
            seen_at: last.claimed_at,
            managers: Some(last.managers.clone()),
        });
    }

    // A clone, an old snapshot of a machine and an old backup file all know the last claim.
    let known_until = recorded_states(state)
        .map(|snapshot| snapshot.time)
        .chain(known.map(|known| known.states_until))
        .fold(last.states_until, Timestamp::max);
    let unknown = survey.states.iter().filter(|saved| {
        let is_of_owner = saved.epoch == last.epoch || survey.is_of_successor(saved, last);
        is_of_owner && saved.time > known_until && has_unknown_run(state, saved)
    });

    let seen_at = unknown.map(|saved| saved.time).max()?;
    Some(OtherSwarm { seen_at, managers: None })
}

/// An election can leave a state without a record. Its run was committed before it, however.
fn has_unknown_run(state: &State, saved: &SavedState) -> bool {
    let Some(id) = &saved.run else { return false };
    let runs = || state.backups().runs();

    let ended_later = runs().filter(|run| run.ended_at.is_some_and(|end| end >= saved.time));
    let may_be_forgotten = ended_later.count() >= ENDED_RUNS_MAX;
    !may_be_forgotten && runs().all(|run| run.id.as_str() != id)
}

fn plan_notice(
    state: &State,
    last: &TargetClaim,
    survey: &TargetSurvey,
    now: Timestamp,
) -> Option<StopNotice> {
    let epoch = epoch_of(state);
    let has_recent_notice = survey.notices.iter().any(|notice| {
        notice.epoch == epoch
            && notice.owner_sequence == last.sequence
            && now.since(notice.written_at) < NOTICE_INTERVAL
    });
    if has_recent_notice {
        return None;
    }

    let managers = name_managers(state);
    Some(StopNotice { epoch, owner_sequence: last.sequence, written_at: now, managers })
}

fn find_former_owner(
    state: &State,
    ownership: &TargetOwnership,
    own: &TargetClaim,
    survey: &TargetSurvey,
    now: Timestamp,
) -> Option<OtherSwarm> {
    let mut traces = Vec::new();
    for notice in survey.notices.iter().filter(|notice| notice.owner_sequence == own.sequence) {
        let managers = Some(notice.managers.clone());
        traces.push(OtherSwarm { seen_at: notice.written_at, managers });
    }

    // A former owner can still store a state between its check of the claims and its next one.
    for saved in survey.states.iter().filter(|saved| saved.time > own.states_until) {
        let is_recorded = recorded_states(state).any(|snapshot| snapshot.id == saved.id);
        if saved.epoch != own.epoch && !is_recorded {
            traces.push(OtherSwarm { seen_at: saved.time, managers: None });
        }
    }

    let newest = traces.into_iter().max_by_key(|trace| trace.seen_at)?;
    let is_accepted = newest.seen_at <= ownership.accepted_until;
    if is_accepted || now.since(newest.seen_at) > TRACE_AGE_MAX { None } else { Some(newest) }
}

/// Returns the claim that outranks all others.
#[must_use]
pub fn next_claim(
    state: &State,
    ownership: &TargetOwnership,
    survey: &TargetSurvey,
    now: Timestamp,
) -> TargetClaim {
    let earlier = survey.claims.iter().chain(&ownership.claim);
    let recorded_times = recorded_states(state).map(|snapshot| snapshot.time);

    TargetClaim {
        sequence: earlier.map(|claim| claim.sequence.saturating_add(1)).max().unwrap_or(0),
        epoch: epoch_of(state),
        claimed_at: now,
        managers: name_managers(state),
        states_until: recorded_times.fold(survey.newest_state_time(), Timestamp::max),
    }
}

/// Returns nothing if the state already has the decision. A stop ends the active runs.
#[must_use]
pub fn record_ownership(
    state: &State,
    decision: &OwnershipDecision,
    now: Timestamp,
) -> Vec<Change> {
    let Some(settings) = state.backups().settings() else { return Vec::new() };

    let old = settings.ownership.clone();
    let ownership = match decision.clone() {
        // It counts only once a survey has found it in the target.
        OwnershipDecision::Claim(_) => old,
        OwnershipDecision::Keep { claim, former_owner } => TargetOwnership {
            claim: Some(claim),
            lost_to: None,
            former_owner,
            former_managers: BTreeSet::new(),
            ..old
        },
        OwnershipDecision::Stop { owner, .. } => {
            TargetOwnership { lost_to: Some(owner), former_owner: None, ..old }
        }
    };
    if ownership == settings.ownership {
        return Vec::new();
    }

    let has_just_lost = ownership.lost_to.is_some() && settings.ownership.lost_to.is_none();
    let mut changes = vec![put_settings(BackupSettings { ownership, ..(**settings).clone() })];
    if has_just_lost {
        changes.extend(cancel_runs(state, &BackupError::TargetLost.to_string(), now));
    }
    changes
}

/// Lets a restored swarm succeed the present owner, and no later one. `state` is the backup of
/// `saved_at`, and still has its epoch.
#[must_use]
pub fn plan_succession(
    state: &State,
    survey: &TargetSurvey,
    saved_at: Timestamp,
    hosts: FormerHosts,
) -> Vec<Change> {
    let Some(settings) = state.backups().settings() else { return Vec::new() };

    // The lost swarm counts as the first owner of a target that has no claim, or has lost them all.
    let implied = TargetClaim { epoch: epoch_of(state), ..TargetClaim::default() };
    let predecessor = survey.owner().cloned().unwrap_or(implied);
    let newest_at = survey.newest_state_time();

    let states_until = match hosts {
        // The restore also passes over a state that a cut-off owner saves until the new claim exists.
        FormerHosts::Gone => Timestamp::from_nanos(i64::MAX),
        // The claim may follow weeks later. It must not hide what production has saved meanwhile.
        FormerHosts::MayReturn => newest_at,
    };
    let ownership = TargetOwnership {
        claim: Some(TargetClaim { states_until, ..predecessor }),
        restored_from: Some(RestoredState { saved_at, newest_at }),
        ..TargetOwnership::default()
    };
    vec![put_settings(BackupSettings { ownership, ..(**settings).clone() })]
}

/// Records the [`awaited_managers`] of a restore from a target or from a file. Apply it after
/// [`plan_succession`], and before the new epoch demotes the managers.
#[must_use]
pub fn plan_wait_for_managers(state: &State, hosts: FormerHosts) -> Vec<Change> {
    let Some(settings) = state.backups().settings() else { return Vec::new() };

    let mut restored = BackupSettings::clone(settings);
    let former_managers = &mut restored.ownership.former_managers;
    match hosts {
        FormerHosts::Gone => former_managers.clear(),
        // A backup file of a trial still lists the managers of production.
        FormerHosts::MayReturn => former_managers.extend(state.managers().map(|node| node.id())),
    }

    vec![put_settings(restored)]
}

/// Ends the report of a former owner, until it leaves another trace.
pub(super) fn accept_former_owner(settings: &BackupSettings) -> Option<Change> {
    let mut accepted = settings.clone();
    accepted.ownership.accepted_until = accepted.ownership.former_owner.take()?.seen_at;
    Some(put_settings(accepted))
}

/// Returns the snapshots of the state that this swarm lists.
pub fn recorded_states(state: &State) -> impl Iterator<Item = &BackupSnapshot> {
    let sources = state.backups().sources().filter(|source| source.subject == BackupSubject::State);
    sources.flat_map(|source| &source.snapshots)
}

fn name_managers(state: &State) -> String {
    let names = state.managers().map(|node| node.api.description.hostname.as_str());
    Vec::from_iter(names.take(NAMED_MANAGERS_MAX)).join(", ")
}
