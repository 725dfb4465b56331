//! Finds the slots that want a replacement, and begins those that the budget admits. A cause
//! changes no task.
//!
//! Two causes need no budget, and are not in [`CAUSES`]. `ended.rs` replaces a task that serves no
//! longer. `volume_move.rs` replaces all users of a volume together.

pub(super) mod drain;
pub(super) mod ended;
mod misplaced;
pub(super) mod outdated;
mod rebalance;
pub(crate) mod volume_move;

use super::{
    replacement::{
        parallelism_budget::Budget,
        relocation::confirm_target,
        request::{OnFailure, Replacement, Urgency},
        step,
    },
    service_pass::ServicePass,
};
use crate::plan::Progress;

/// Returns the wanted replacements, in the order in which they should begin. It may set a timer for
/// a slot that wants one later.
type Cause = fn(&mut ServicePass<'_, '_>) -> Vec<Replacement>;

/// An earlier cause gets the budget first.
const CAUSES: &[Cause] = &[drain::find, outdated::find, misplaced::find, rebalance::find];

pub(super) fn begin_replacements(pass: &mut ServicePass<'_, '_>) -> Progress {
    let mut budget = Budget::default();
    for cause in CAUSES {
        let mut replacements = cause(pass);
        pass.sort_by_stop_order(&mut replacements, |replacement| replacement.key);

        for replacement in replacements {
            if pass.is_held_by_volume_move(replacement.key) || !budget.admits(pass, &replacement) {
                continue;
            }
            if pass.is_full() {
                return Progress::SlotsOnly;
            }
            if pass.hold_replacement(&replacement) {
                // The later members of an update wait for the same reason. A drain gives the reason
                // to each of its tasks.
                if replacement.urgency == Urgency::Update {
                    break;
                }
                continue;
            }
            if let OnFailure::KeepOld(Some(planned)) = replacement.on_failure
                && !confirm_target(pass, replacement.key, planned)
            {
                continue;
            }

            step::begin(pass, replacement);
            budget.add_begun();
        }
    }

    Progress::Complete
}
