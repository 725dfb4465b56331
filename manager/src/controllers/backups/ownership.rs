//! Claims the target of the backups for this epoch, and looks for the traces of other swarms there.

use crate::controllers::driver::{Controller, LeaderTerm, PassResult};
use std::{sync::Arc, time::Duration};
use swarm_backup_job::Operation;
use swarm_data::backups::{
    OwnershipDecision, awaited_managers, decide_ownership, record_ownership, recorded_states,
    target_owner,
};
use swarm_nodes::streams::{
    backups::{BackupRunner, RepositoryOrder},
    volumes::orders::CopyError,
};
use swarm_state::{Batch, Event, Key, State};
use swarm_store::{ProposeError, Store};
use swarm_types::{Actor, Version, backups::status::BackupTargetOwner};
use tokio::time::Instant;

/// Each backup checks the owner itself, so the interval only delays a report.
const SURVEY_INTERVAL: Duration = Duration::from_secs(15 * 60);
/// The interval until the target is claimed, after a failed survey, and for [`RECOVERY_PERIOD`]
/// after a recovery.
const RECOVERY_SURVEY_INTERVAL: Duration = Duration::from_secs(30);
/// A lost site that returns usually does so within this time.
const RECOVERY_PERIOD: Duration = Duration::from_secs(7 * 24 * 3600);
/// A claim takes two surveys, and each conflict another one. The caller then tries again later.
const SURVEYS_MAX: usize = 5;

pub(in crate::controllers) struct TargetWatch {
    runner: Arc<dyn BackupRunner>,
    last_survey: Option<(SurveyScope, Instant)>,
    /// A swarm that has stopped may still owe the owner its notice.
    has_survey_failed: bool,
}

/// A change of either field makes a survey obsolete.
#[derive(Clone, Copy, PartialEq)]
struct SurveyScope {
    settings: Option<Version>,
    epoch: Option<u64>,
}

impl SurveyScope {
    fn of(state: &State) -> Self {
        Self {
            settings: state.version(Key::BackupSettings),
            epoch: state.cluster().map(|cluster| cluster.epoch),
        }
    }
}

impl TargetWatch {
    pub(in crate::controllers) fn new(runner: Arc<dyn BackupRunner>) -> Self {
        Self { runner, last_survey: None, has_survey_failed: false }
    }
}

impl Controller for TargetWatch {
    const NAME: &str = "owner of the backups";

    fn wakes_on(&self, event: &Event) -> bool {
        // The removal or the return of a former manager lets a restored swarm claim the target.
        matches!(event.key, Key::BackupSettings | Key::Cluster | Key::Node(_))
    }

    async fn pass(&mut self, LeaderTerm { store, .. }: &LeaderTerm) -> PassResult {
        let state = store.state();
        let Some(usual_interval) = choose_interval(&state) else { return Ok(None) };
        let interval_after =
            |has_failed| if has_failed { RECOVERY_SURVEY_INTERVAL } else { usual_interval };
        let interval = interval_after(self.has_survey_failed);

        let scope = SurveyScope::of(&state);
        if let Some((last_scope, surveyed_at)) = self.last_survey
            && last_scope == scope
            && surveyed_at.elapsed() < interval
        {
            return Ok(Some(interval.saturating_sub(surveyed_at.elapsed())));
        }

        // The next backup reports a broken target as a problem.
        let result = reconcile_ownership(store, &*self.runner).await;
        if let Err(error) = &result {
            tracing::info!(%error, "could not check which swarm owns the target of the backups");
        }

        self.last_survey = Some((scope, Instant::now()));
        self.has_survey_failed = result.is_err();
        Ok(Some(interval_after(self.has_survey_failed)))
    }
}

/// Returns `None` if the swarm must leave the target alone.
fn choose_interval(state: &State) -> Option<Duration> {
    let settings = state.backups().settings()?;
    if !awaited_managers(state, &settings.ownership).is_empty() {
        return None;
    }

    let is_pending = target_owner(state, settings)? == BackupTargetOwner::Pending;
    let is_recovering = settings.ownership.claim.as_ref().is_some_and(|claim| {
        claim.sequence > 0 && crate::now().since(claim.claimed_at) < RECOVERY_PERIOD
    });

    Some(if is_pending || is_recovering { RECOVERY_SURVEY_INTERVAL } else { SURVEY_INTERVAL })
}

/// Surveys the target, claims it if this swarm may, and records the owner in the state. Calls may
/// overlap, and may be dropped.
pub(super) async fn reconcile_ownership(
    store: &Store,
    runner: &dyn BackupRunner,
) -> Result<(), CopyError> {
    for _ in 0..SURVEYS_MAX {
        let before = store.state();
        let Some(settings) = before.backups().settings() else { return Ok(()) };
        let order = RepositoryOrder::for_target(settings);
        let known = recorded_states(&before).map(|snapshot| snapshot.id.clone()).collect();
        let survey = runner.maintain(&order, Operation::Survey { known }).await?.survey;

        // A deposed leader would take the runs of its successor for those of another swarm.
        let state = store
            .linearizable()
            .await
            .map_err(|error| CopyError::Interrupted(error.to_string()))?;
        if SurveyScope::of(&state) != SurveyScope::of(&before) {
            continue;
        }

        let decision = decide_ownership(&state, &settings.ownership, &survey, crate::now());
        let changes = record_ownership(&state, &decision, crate::now());
        if !changes.is_empty() {
            match store.propose(Batch { by: Actor::Planner, guards: Vec::new(), changes }).await {
                Ok(_) => log_decision(&decision),
                Err(ProposeError::Conflict(_)) => continue,
                Err(error) => return Err(CopyError::Interrupted(error.to_string())),
            }
        }

        if let Some(record) = decision.to_record() {
            runner.maintain(&order, Operation::RecordEpoch(record)).await?;
        }
        if !matches!(decision, OwnershipDecision::Claim(_)) {
            return Ok(());
        }
    }

    Err(CopyError::Interrupted("the owner of the target could not be determined".to_owned()))
}

fn log_decision(decision: &OwnershipDecision) {
    match decision {
        OwnershipDecision::Stop { .. } => tracing::error!(
            "the backups have stopped, because another swarm owns their target; see `swarm doctor`"
        ),
        OwnershipDecision::Keep { former_owner: Some(_), .. } => tracing::warn!(
            "an older swarm still reaches the target of the backups; see `swarm doctor`"
        ),
        OwnershipDecision::Keep { .. } | OwnershipDecision::Claim(_) => {}
    }
}
