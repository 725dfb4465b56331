//! Reconciles one slot of a service or of a job without a schedule.

use super::{
    causes::ended,
    eligibility::{NodeEligibility, eligibility},
    replacement::{handover, overlap, step, stop_cause::StopCause},
    service_pass::ServicePass,
};
use crate::slots::{Occupancy, SlotKey};
use swarm_specs::predicates::is_desired;
use swarm_types::TaskState;

/// Advances the slot's replacement, replaces its tasks that have ended, and gives an eligible node
/// its task.
pub(super) fn reconcile_slot(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    let eligibility = eligibility(pass, key);
    if eligibility == NodeEligibility::Deleted {
        return pass.remove_all(key);
    }

    if !pass.is_global && !pass.is_job {
        overlap::advance_move(pass, key);
    }

    let iteration = pass.service().job.map(|job| job.job_iteration);
    for task in pass.tasks(key).iter() {
        let is_record_of_completion =
            pass.is_job && is_desired(task) && task.status.state == TaskState::Complete;
        if pass.is_job && task.job_iteration != iteration {
            pass.remove(key, task, StopCause::Outdated);
        } else if !is_record_of_completion {
            ended::reconcile_task(pass, key, task, eligibility);
        }
    }

    ended::resume_started_slot(pass, key);

    if pass.is_global
        && eligibility == NodeEligibility::Eligible
        && Occupancy::of(&pass.tasks(key)) == Occupancy::Free
    {
        step::fill(pass, key);
    }

    handover::advance_slot(pass, key);
}
