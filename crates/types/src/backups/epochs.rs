//! Defines what the swarms that share a target learn of each other there.
//!
//! For example, a site burns, and `swarm restore` starts a new epoch elsewhere. The old manager
//! boots a week later, and reaches only the bucket. It finds the claim of the new epoch, stops its
//! backups, and leaves a notice for the owner.

use crate::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Makes one epoch the only writer of a target, until a later claim exists.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetClaim {
    /// Zero for the first owner. Each change of the owner adds one, so no clock orders the claims.
    pub sequence: u64,
    pub epoch: u64,
    pub claimed_at: Timestamp,
    /// The host names of the managers, for messages.
    pub managers: String,
    /// The time of the newest state that the target had before this claim.
    pub states_until: Timestamp,
}

impl TargetClaim {
    /// The highest rank owns the target. The epoch decides between two simultaneous claims.
    #[must_use]
    pub fn rank(&self) -> (u64, u64) {
        (self.sequence, self.epoch)
    }
}

/// Tells the owner of a target that another swarm still runs, and has stopped its backups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopNotice {
    pub epoch: u64,
    /// The [`TargetClaim::sequence`] of the owner. A later claim makes the notice obsolete.
    pub owner_sequence: u64,
    pub written_at: Timestamp,
    /// The host names of the managers, for messages.
    pub managers: String,
}

/// The contents of one file in `state/epochs/` of a target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EpochRecord {
    Claim(TargetClaim),
    Notice(StopNotice),
}

/// A snapshot of the state in a target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedState {
    /// restic's id, in hexadecimal.
    pub id: String,
    pub time: Timestamp,
    pub epoch: u64,
    /// The id of a run that was active in that state.
    pub run: Option<String>,
}

/// The traces that the swarms have left in a target, in no order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetSurvey {
    pub claims: Vec<TargetClaim>,
    pub notices: Vec<StopNotice>,
    pub states: Vec<SavedState>,
}

/// The state from which `swarm restore URL` has started a swarm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RestoredState {
    pub saved_at: Timestamp,
    /// The time of the newest state that the target had then, of any swarm.
    pub newest_at: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoSavedState {
    #[error("the target has no backups yet")]
    Empty,
    #[error("the target has no state until {at}; its oldest one is of {oldest}")]
    TooEarly { at: Timestamp, oldest: Timestamp },
}

impl TargetSurvey {
    pub fn add(&mut self, record: EpochRecord) {
        match record {
            EpochRecord::Claim(claim) => self.claims.push(claim),
            EpochRecord::Notice(notice) => self.notices.push(notice),
        }
    }

    /// Returns `None` for a target without a claim, such as a new one.
    #[must_use]
    pub fn owner(&self) -> Option<&TargetClaim> {
        self.claims.iter().max_by_key(|claim| claim.rank())
    }

    /// Returns the zero time if the survey has no state.
    #[must_use]
    pub fn newest_state_time(&self) -> Timestamp {
        self.states.iter().map(|saved| saved.time).max().unwrap_or_default()
    }

    /// Chooses the state for a restore: the newest one of the last owner that has any until `at`.
    /// The exact time of a state selects it whatever its swarm, so each state can be restored.
    pub fn choose_state(&self, at: Option<Timestamp>) -> Result<&SavedState, NoSavedState> {
        let eligible = self.states.iter().filter(|saved| at.is_none_or(|at| saved.time <= at));
        let chosen = eligible.max_by_key(|saved| {
            let is_named = at == Some(saved.time);
            (is_named, self.rank_of(saved), saved.time)
        });
        let oldest = self.states.iter().map(|saved| saved.time).min();

        match (chosen, at, oldest) {
            (Some(chosen), ..) => Ok(chosen),
            (None, Some(at), Some(oldest)) => Err(NoSavedState::TooEarly { at, oldest }),
            (None, ..) => Err(NoSavedState::Empty),
        }
    }

    /// Returns `None` if the swarm of the state has no claim, and has succeeded none.
    fn rank_of(&self, saved: &SavedState) -> Option<(u64, u64)> {
        let own_claims = self.claims.iter().filter(|claim| claim.epoch == saved.epoch);
        if let Some(rank) = own_claims.map(TargetClaim::rank).max() {
            return Some(rank);
        }

        // The claim was deleted. Its swarm ranks above its predecessor, and below the next claim.
        let predecessors = self.claims.iter().filter(|claim| self.is_of_successor(saved, claim));
        let sequence = predecessors.map(|claim| claim.sequence).max()?;
        Some((sequence, u64::MAX))
    }

    /// Whether a swarm that came after `claim` has saved the state, and its own claim is missing.
    /// The operator deletes a damaged claim, and any writer of the bucket can delete an intact one.
    #[must_use]
    pub fn is_of_successor(&self, saved: &SavedState, claim: &TargetClaim) -> bool {
        let has_claim = self.claims.iter().any(|other| other.epoch == saved.epoch);
        !has_claim && saved.epoch > claim.epoch && saved.time > claim.states_until
    }
}
