//! Offers the rollback that repairs a problem, as its action and in its advice.

use crate::{
    Observations, Problem, Repair, RepairAction,
    last_step::find_failed_stack,
    repair::{Remedy, quote},
};
use std::time::Duration;
use swarm_planner::rollbacks::has_just_rotated;
use swarm_state::Service;
use swarm_types::UpdateState;

/// A fault may come from an update that completed this recently.
const RECENT_UPDATE: Duration = Duration::from_secs(3600);

pub(super) struct RollbackOffer {
    remedy: Remedy,
    advice: String,
}

impl RollbackOffer {
    pub(super) fn of_stack(inputs: &Observations<'_>, name: &str) -> Option<Self> {
        let number = inputs.rollbacks.of_stack(inputs.view, name)?;

        let command = format!("swarm stack rollback {}", quote(name));
        let repair =
            Repair { revision: Some(number), ..Repair::new(RepairAction::RollBackStack, name) };
        Some(Self {
            advice: format!("`{command}` returns to revision {number}."),
            remedy: Remedy::button(repair, command),
        })
    }

    /// If a failed deployment has changed the service, its whole stack returns. Otherwise the other
    /// services would keep the new release.
    pub(super) fn of_service(inputs: &Observations<'_>, service: &Service) -> Option<Self> {
        if let Some(stack) = find_failed_stack(&inputs.view.state, service) {
            return Self::of_stack(inputs, &stack.name);
        }

        let has_paused_rollback = service.is_paused() && service.is_rolled_back();
        if !has_paused_rollback && !has_recent_update(inputs, service) {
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
