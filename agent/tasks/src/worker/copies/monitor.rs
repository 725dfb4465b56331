//! Checks each claimed copy when it may have changed, and publishes the conditions that the
//! managers do not know.
//!
//! Example: the engine announces the removal of `db_data`. The monitor finds the copy lost, and
//! repeats that report every two seconds until the claim from the managers shows the loss.

use super::{
    NodeClaims, PendingReports,
    judge::{judge_copy, should_report},
    with_pending_condition,
};
use crate::executor::{CopyObservation, Executor, ExecutorError};
use futures_util::StreamExt as _;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_types::claims::{ClaimedCopy, CopyCondition, CopyReport, CopyRole};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};

/// The interval of a report, and of the check of a copy that may return without an event.
const REPEAT_INTERVAL: Duration = Duration::from_secs(2);
/// Bounds how long a change without an event goes unnoticed, such as that of a bind.
const FULL_CHECK_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct CopyMonitor {
    pub(super) executor: Arc<dyn Executor>,
    pub(super) claims_rx: watch::Receiver<NodeClaims>,
    pub(super) reports_tx: watch::Sender<PendingReports>,
    /// The copies that need no check while their claim and their use by a task stay the same.
    pub(super) settled: BTreeMap<String, CheckInput>,
}

#[derive(PartialEq)]
pub(super) struct CheckInput {
    claim: ClaimedCopy,
    is_mounted: bool,
}

#[derive(PartialEq)]
enum NextCheck {
    /// After [`REPEAT_INTERVAL`].
    Soon,
    /// The copy is *settled*: it waits for a change, or for the next full check.
    OnChange,
}

impl CopyMonitor {
    pub(super) async fn run(mut self) {
        while self.claims_rx.wait_for(|claims| !claims.copies.is_empty()).await.is_ok() {
            // The box keeps the loop small on a node without claims.
            Box::pin(self.follow_changes()).await;
        }
    }

    /// Returns when the node has no claims or the engine has disconnected.
    async fn follow_changes(&mut self) {
        let executor = Arc::clone(&self.executor);
        let mut changes = executor.local_data().volume_changes();
        let mut full_check_at = Instant::now();

        loop {
            if full_check_at <= Instant::now() {
                full_check_at = Instant::now() + FULL_CHECK_INTERVAL;
                self.settled.clear();
            }

            let claims = self.claims_rx.borrow_and_update().clone();
            let due = match self.check_copies(&claims).await {
                NextCheck::Soon => Instant::now() + REPEAT_INTERVAL,
                NextCheck::OnChange => full_check_at,
            };
            if claims.copies.is_empty() {
                return;
            }

            loop {
                // All are cancel-safe.
                let changed = tokio::select! {
                    biased;
                    Ok(()) = self.claims_rx.changed() => break,
                    () = sleep_until(due) => break,
                    changed = changes.next() => changed,
                };

                // The stream ends when the engine disconnects.
                let Some(name) = changed else { return sleep(REPEAT_INTERVAL).await };

                // An empty name stands for all volumes.
                if name.is_empty() {
                    self.settled.clear();
                    break;
                }

                // A volume that is not settled has no claim, or is checked again at `due`.
                if self.settled.remove(&name).is_some() {
                    break;
                }
            }
        }
    }

    /// Returns the earliest check that a copy needs.
    async fn check_copies(&mut self, claims: &NodeClaims) -> NextCheck {
        let mut previous = std::mem::take(&mut self.settled);
        let mut reports = PendingReports::new();

        for claim in claims.copies.iter() {
            let is_mounted = claims.mounted.contains(&claim.name);
            let input = CheckInput { claim: claim.clone(), is_mounted };

            // An expected copy may not exist yet, and an unchanged copy stays settled.
            let is_expected = claim.role == CopyRole::Expected;
            if is_expected || previous.remove(&claim.name).as_ref() == Some(&input) {
                self.settled.insert(claim.name.clone(), input);
                continue;
            }

            let next_check = match self.check_copy(claim, is_mounted, &mut reports).await {
                Ok(next_check) => next_check,
                // The pending reports stay as they are until the engine returns.
                Err(ExecutorError::Unreachable { .. }) => return NextCheck::Soon,
                Err(error) => {
                    tracing::warn!(
                        volume = %claim.name,
                        error = %swarm_types::error_chain::chain(&error),
                        "the condition of a volume is unknown"
                    );
                    if error.is_temporary() { NextCheck::Soon } else { NextCheck::OnChange }
                }
            };
            if next_check == NextCheck::OnChange {
                self.settled.insert(claim.name.clone(), input);
            }
        }

        // An unchanged report also notifies, so that it repeats until its claim shows it.
        self.reports_tx.send_if_modified(|pending| {
            *pending = reports;
            !pending.is_empty()
        });

        let are_all_settled = self.settled.len() == claims.copies.len();
        if are_all_settled { NextCheck::OnChange } else { NextCheck::Soon }
    }

    async fn check_copy(
        &self,
        claim: &ClaimedCopy,
        is_mounted: bool,
        reports: &mut PendingReports,
    ) -> Result<NextCheck, ExecutorError> {
        let data = self.executor.local_data();
        let observed = data.observe_copy(&claim.name).await?;
        let claim_with_pending = with_pending_condition(claim, &self.reports_tx.borrow());
        let verdict = judge_copy(&claim_with_pending, observed, is_mounted);

        // A failed write must prevent the report, or the next check would find a loss.
        if let Some(marker) = verdict.new_marker {
            data.mark_volume(&claim.name, marker).await?;
        }

        let condition = verdict.condition;
        if should_report(claim, condition) {
            let report =
                CopyReport { name: claim.name.clone(), recorded_at: claim.recorded_at, condition };
            reports.insert(claim.name.clone(), report);
            return Ok(NextCheck::Soon);
        }

        // A lost or importing copy may return without an event, which matters if it is current.
        let may_return = condition == CopyCondition::Lost || observed == CopyObservation::Importing;
        match claim.role {
            CopyRole::Current if may_return => Ok(NextCheck::Soon),
            _ => Ok(NextCheck::OnChange),
        }
    }
}
