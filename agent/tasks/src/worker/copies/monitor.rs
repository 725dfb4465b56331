//! Checks each claimed copy when it may have changed, and publishes the conditions that the
//! managers do not know.
//!
//! Example: the engine announces the removal of `db_data`. The monitor finds the copy lost, and
//! repeats that report every two seconds until the claim from the managers shows the loss.

use super::{
    NodeClaims, PendingReports,
    blank::{BlankVerdict, MountedFiles, judge_blank},
    judge::{judge_copy, should_report},
    observer::CopyObserver,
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
    pub(super) observer: CopyObserver,
    pub(super) mounted_files: BTreeMap<String, MountedFiles>,
}

#[derive(Clone, PartialEq)]
pub(super) struct CheckInput {
    pub(super) claim: ClaimedCopy,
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
        self.observer.invalidate("");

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
            self.observer.discard_finished();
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
                    () = self.observer.next_finished() => break,
                };

                // The stream ends when the engine disconnects.
                let Some(name) = changed else { return sleep(REPEAT_INTERVAL).await };
                self.observer.invalidate(&name);

                // An empty name stands for all volumes.
                if name.is_empty() {
                    self.settled.clear();
                    break;
                }

                // A first file cannot wait for `due`, even if the copy is not settled.
                self.settled.remove(&name);
                if claims.copies.iter().any(|claim| claim.name == name) {
                    break;
                }
            }
        }
    }

    /// Returns the earliest check that a copy needs.
    async fn check_copies(&mut self, claims: &NodeClaims) -> NextCheck {
        let mut previous = std::mem::take(&mut self.settled);
        let mut reports = PendingReports::new();
        self.mounted_files.retain(|name, _| claims.mounted.contains(name));

        for claim in claims.copies.iter() {
            let is_mounted = claims.mounted.contains(&claim.name);
            let input = CheckInput { claim: claim.clone(), is_mounted };

            // An expected copy may not exist yet, and an unchanged copy stays settled.
            let is_expected = claim.role == CopyRole::Expected;
            if is_expected || previous.remove(&claim.name).as_ref() == Some(&input) {
                self.settled.insert(claim.name.clone(), input);
                continue;
            }

            let next_check = match self.check_copy(&input, &mut reports).await {
                Ok(next_check) => next_check,
                // The pending reports stay as they are until the engine returns.
                Err(ExecutorError::Unreachable { .. }) => return NextCheck::Soon,
                Err(error) => {
                    tracing::warn!(
                        volume = %claim.name,
                        error = %swarm_types::error_chain::chain(&error),
                        "the condition of a volume is unknown"
                    );

                    // The copy may have files by now.
                    if claim.is_blank == Some(true) {
                        reports.insert(claim.name.clone(), report(claim, claim.condition));
                        NextCheck::Soon
                    } else if error.is_temporary() {
                        NextCheck::Soon
                    } else {
                        NextCheck::OnChange
                    }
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
        &mut self,
        input: &CheckInput,
        reports: &mut PendingReports,
    ) -> Result<NextCheck, ExecutorError> {
        let CheckInput { claim, is_mounted } = input;
        let Some(observed) = self.observer.observe(input).await.transpose()? else {
            return Ok(NextCheck::Soon);
        };
        let claim_with_pending = with_pending_condition(claim, &self.reports_tx.borrow());
        let verdict = judge_copy(&claim_with_pending, observed, *is_mounted);

        // A failed write must prevent the report, or the next check would find a loss.
        if let Some(marker) = verdict.new_marker {
            self.executor.local_data().mark_volume(&claim.name, marker).await?;
        }

        let condition = verdict.condition;
        let blank = self.check_blank(input, observed, condition).await?;
        let is_blank = blank == BlankVerdict::Blank;

        // A pending report may be on its way into the record.
        let is_blank_pending =
            self.reports_tx.borrow().get(&claim.name).is_some_and(|report| report.is_blank);
        let is_blank_new = is_blank != (claim.is_blank == Some(true));
        let reports_blank = is_blank_new || (is_blank_pending && !is_blank);

        let is_special_file = observed == CopyObservation::SpecialFile;
        let reports_special_file =
            claim.role == CopyRole::Current && is_special_file && !claim.is_special_file;

        // The managers would take `Present` for a copy with files.
        let reports_condition = should_report(claim, condition) && blank != BlankVerdict::Undecided;

        if reports_condition || reports_blank || reports_special_file {
            let report = CopyReport { is_blank, is_special_file, ..report(claim, condition) };
            reports.insert(claim.name.clone(), report);
            return Ok(NextCheck::Soon);
        }

        // A lost or importing copy may return without an event, which matters if it is current.
        let may_return = condition == CopyCondition::Lost || observed == CopyObservation::Importing;
        match claim.role {
            CopyRole::Current if may_return || blank == BlankVerdict::Undecided => {
                Ok(NextCheck::Soon)
            }
            _ => Ok(NextCheck::OnChange),
        }
    }

    /// Also watches each copy whose first file would be news to the managers.
    async fn check_blank(
        &mut self,
        CheckInput { claim, is_mounted }: &CheckInput,
        observed: CopyObservation,
        condition: CopyCondition,
    ) -> Result<BlankVerdict, ExecutorError> {
        let files = match observed.is_empty() {
            Some(is_empty) if *is_mounted => Some(self.record_mounted_files(&claim.name, is_empty)),
            _ => None,
        };
        let verdict = judge_blank(claim, condition, files, Instant::now());
        let is_empty = condition == CopyCondition::Empty && observed.is_empty() == Some(true);
        if verdict == BlankVerdict::NotBlank && !is_empty {
            return Ok(verdict);
        }

        let is_watched = self.executor.local_data().watch_blank_copy(&claim.name).await?;
        Ok(if is_watched { verdict } else { BlankVerdict::NotBlank })
    }

    fn record_mounted_files(&mut self, name: &str, is_empty: bool) -> MountedFiles {
        let first_check = MountedFiles::NoneSince(Instant::now());
        let files = self.mounted_files.entry(name.to_owned()).or_insert(first_check);
        if !is_empty {
            *files = MountedFiles::Found;
        }
        *files
    }
}

fn report(claim: &ClaimedCopy, condition: CopyCondition) -> CopyReport {
    CopyReport::new(claim.name.clone(), claim.recorded_at, condition)
}
