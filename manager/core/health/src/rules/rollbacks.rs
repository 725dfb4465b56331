//! Offers the rollback that repairs a problem, as its action and in its advice.
//!
//! For example, the rollback from revision 3 to 2 has failed, and `web` still crashes. A repetition
//! would fail again, and the operator has left revision 3. So the offer is revision 1.

use crate::{
    Observations, Problem, Repair, RepairAction,
    last_step::find_failed_stack,
    repair::{Remedy, quote},
};
use std::time::Duration;
use swarm_planner::rollbacks::has_just_rotated;
use swarm_state::{Service, Stack};
use swarm_types::{UpdateState, deploy::ServicePhase};

/// A fault may come from an update that completed this recently.
const RECENT_UPDATE: Duration = Duration::from_secs(3600);

pub(super) struct RollbackOffer {
    remedy: Remedy,
    advice: String,
}

impl RollbackOffer {
    /// The last deployment of the stack has failed.
    pub(super) fn of_stack(inputs: &Observations<'_>, stack: &Stack) -> Option<Self> {
        let name = &stack.name;
        let broken = list_broken_by_rollback(inputs, stack);
        if broken.is_empty() {
            let number = inputs.rollbacks.of_stack(inputs.view, name)?;
            let command = format!("swarm stack rollback {}", quote(name));
            return Some(Self::of_revision(name, number, command));
        }

        Some(match inputs.rollbacks.after_failed_rollback(inputs.view, name, &broken) {
            Some(number) => {
                let command = format!("swarm stack rollback --to {number} {}", quote(name));
                Self::of_revision(name, number, command)
            }
            // Only the operator knows whether a revision that a rollback has left is safe.
            None => Self {
                advice: format!(
                    "The target of the rollback does not work, so the stack needs another file. \
                     If you know that a revision in `swarm stack history {stack}` works, \
                     `swarm stack rollback --to N {stack}` restores it.",
                    stack = quote(name)
                ),
                remedy: Remedy::edit_stack(name),
            },
        })
    }

    fn of_revision(stack: &str, number: u64, command: String) -> Self {
        let repair =
            Repair { revision: Some(number), ..Repair::new(RepairAction::RollBackStack, stack) };
        Self {
            advice: format!("`{command}` returns to revision {number}."),
            remedy: Remedy::button(repair, command),
        }
    }

    /// If a failed deployment has changed the service, its whole stack returns. Otherwise the other
    /// services would keep the new release.
    pub(super) fn of_service(inputs: &Observations<'_>, service: &Service) -> Option<Self> {
        if let Some(stack) = find_failed_stack(&inputs.view.state, service) {
            return Self::of_stack(inputs, stack);
        }

        // A paused rollback resumes only once its tasks work.
        let may_resume = has_paused_rollback(service) && !is_broken(inputs, service);
        if !may_resume && !has_recent_update(inputs, service) {
            return None;
        }

        let rollback = inputs.rollbacks.of_service(inputs.view, service)?;
        let name = &service.current.spec.name;
        let target = rollback.describe_target();

        let command = format!("swarm service rollback {name}");
        let repair = Repair {
            revision: rollback.revision,
            ..Repair::new(RepairAction::RollBackService, name)
        };
        Some(Self {
            advice: format!("`{command}` returns to {target}."),
            remedy: Remedy::button(repair, command),
        })
    }
}

/// The rollback takes the place of another repair.
pub(super) fn offer_rollback(problem: Problem, offer: Option<RollbackOffer>) -> Problem {
    let Some(RollbackOffer { remedy, advice }) = offer else { return problem };

    let advice = format!("{} {advice}", problem.advice).trim_start().to_owned();
    Problem { advice, ..problem.with_remedy(remedy) }
}

/// Returns the services that have failed a rollback, their own or that of their stack, and that
/// still do not work.
fn list_broken_by_rollback<'a>(inputs: &Observations<'_>, stack: &'a Stack) -> Vec<&'a str> {
    let mut broken = Vec::new();
    for step in &stack.deployment.steps {
        let Some(baseline) = step.baseline else { continue };
        let Some(service) = inputs.view.state.service(baseline.id) else { continue };

        let has_failed_stack = stack.deployment.is_rollback && step.phase == ServicePhase::Failed;
        if (has_failed_stack || has_paused_rollback(service)) && is_broken(inputs, service) {
            broken.push(step.name.as_str());
        }
    }
    broken
}

fn has_paused_rollback(service: &Service) -> bool {
    service.is_paused() && service.is_rolled_back()
}

/// A node that is down says nothing about a spec.
fn is_broken(inputs: &Observations<'_>, service: &Service) -> bool {
    let tally = inputs.tally.services.get(&service.id);
    tally.is_some_and(|tally| tally.fault.is_some() && tally.lost_node.is_none())
}

fn has_recent_update(inputs: &Observations<'_>, service: &Service) -> bool {
    let is_recent = service.update.as_ref().is_some_and(|update| {
        matches!(update.state, UpdateState::Updating | UpdateState::Paused | UpdateState::Completed)
            && update.completed_at.is_none_or(|at| inputs.now.since(at) < RECENT_UPDATE)
    });

    is_recent
        && !has_just_rotated(&inputs.view.state, service)
        && service
            .previous
            .as_ref()
            .is_some_and(|previous| previous.template != service.current.template)
}
