//! Describes the progress and the results of a run.

use super::{
    faults::find_faults,
    omissions::{IncompleteService, find_incomplete_services, warn_of_host_needs},
    visibility::{name_source, redact_backup_error, shows_backup_source},
};
use crate::reasons::to_sentence;
use swarm_access::View;
use swarm_data::backups::Coverage;
use swarm_state::{BackupRun, BackupRunKind};
use swarm_types::{
    BackupSourceId, Timestamp,
    access::stack_of,
    backups::status::{BackupOmission, BackupRunStatus, BackupStepState, BackupStepStatus},
};

/// Returns `None` if the client sees none of its sources. `progress_of` returns the done and the
/// total bytes of a source in work.
pub fn describe_backup_run(
    view: &View,
    run: &BackupRun,
    progress_of: impl Fn(BackupSourceId) -> Option<(u64, u64)>,
    now: Timestamp,
) -> Option<BackupRunStatus> {
    let coverage = run.ended_at.map(|_| Coverage::of(&view.state));

    let mut steps = Vec::new();
    let mut warnings = Vec::new();
    for (id, result) in &run.results {
        let Some(source) =
            view.state.backups().source(*id).filter(|source| shows_backup_source(view, source))
        else {
            continue;
        };

        let step = BackupStepStatus { source: name_source(source), ..BackupStepStatus::default() };
        steps.push(match (result, progress_of(*id)) {
            (None, None) => step,
            (None, Some((done_bytes, total_bytes))) => BackupStepStatus {
                state: BackupStepState::Running,
                done_bytes,
                total_bytes,
                ..step
            },
            (Some(Err(error)), _) => BackupStepStatus {
                state: BackupStepState::Failed,
                error: redact_backup_error(view, error),
                ..step
            },
            (Some(Ok(())), _) => {
                let faults =
                    coverage.iter().flat_map(|coverage| find_faults(view, coverage, source, now));
                warnings.extend(faults.map(|fault| {
                    [fault.title, fault.cause, fault.advice]
                        .map(|text| to_sentence(&text))
                        .join(" ")
                }));

                let (total_bytes, added_bytes) = source
                    .snapshots
                    .last()
                    .map_or((0, 0), |newest| (newest.bytes, newest.added_bytes));
                BackupStepStatus {
                    state: BackupStepState::Succeeded,
                    done_bytes: total_bytes,
                    total_bytes,
                    added_bytes,
                    ..step
                }
            }
        });
    }
    if steps.is_empty() {
        return None;
    }

    // A run saves the state last.
    steps.sort_by(|a, b| b.source.kind.cmp(&a.source.kind).then_with(|| a.source.cmp(&b.source)));

    let BackupRun { id, started_at, ended_at, kind, .. } = *run;
    let is_verification = kind != BackupRunKind::Backup;
    let is_ended_backup = ended_at.is_some() && !is_verification;
    let omissions = if is_ended_backup { list_omissions(view) } else { Vec::new() };
    if is_ended_backup && let Some(coverage) = &coverage {
        warnings.extend(warn_of_host_needs(view, coverage, run));
    }

    Some(BackupRunStatus { id, is_verification, started_at, ended_at, steps, warnings, omissions })
}

fn list_omissions(view: &View) -> Vec<BackupOmission> {
    let mut listed = Vec::new();
    for IncompleteService { service, omissions } in find_incomplete_services(view) {
        let spec = &service.current.spec;
        listed.extend(omissions.into_iter().map(|omission| BackupOmission {
            service: spec.name.clone(),
            stack: stack_of(&spec.labels).unwrap_or_default().to_owned(),
            message: format!("A restore of service {} would lack {omission}.", spec.name),
        }));
    }
    listed
}
