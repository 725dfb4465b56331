//! Decides what gets a backup, when, and which snapshots stay.
//!
//! For example, the nightly run finds `shop_db` on n1. One step saves that volume, and a later one
//! the state. A prune then deletes the snapshot that the new one has pushed out.
//!
//! `needs` judges each mount and each image of a task.
//! `coverage` lists the data of the services, and `sources` gives each copy a repository.
//! `shared_storage` chooses the node that reads network storage. `schedule`, `commands` and
//! `first_run` start runs. `steps` divides them into work for the leader, `turns`
//! orders it, `bounds` ends it, and `results` stores its outcome after `retention`. `expiry` dates
//! the snapshots, `pace` limits their number, and `share` limits the bytes of a stack.
//!
//! `pauses` decides whose labels count for data that several stacks mount. `members` chooses the
//! copy and the freeze for a service that replicates itself. `ownership` decides between
//! the swarms that share a target, and `deletions` records whether that target frees space.
//!
//! Invariants:
//! - A backup is complete only if each need of a task is saved, excluded, or on every host.
//!   `needs.rs` judges all mounts and images, and an unknown kind counts as missing.
//! - A run saves the state last, so that state names the snapshots of the run. A run that drags on
//!   also saves it meanwhile.
//! - A step delays the steps of another stack for one turn, and the backup of the state for no
//!   longer.
//! - Only a successful backup of a source expires its snapshots. They are deleted once a saved
//!   state no longer names them.
//! - No snapshot expires before its date and the minimum age. A stack cannot make a date earlier
//!   without a grant.
//! - A prune names the snapshots to delete, so an outdated leader or a restored state deletes
//!   nothing newer.
//! - A step holds nothing outside the leader's memory. The next leader repeats each step that has
//!   no result.

mod bounds;
mod commands;
mod coverage;
mod deletions;
mod expiry;
mod first_run;
mod members;
mod needs;
mod ownership;
mod pace;
mod pauses;
mod recorded_owner;
mod results;
mod retention;
mod runs;
mod schedule;
mod share;
mod shared_storage;
mod sources;
mod steps;
mod turns;
mod uncovered;
mod unmounted;

pub use bounds::{ProgressWatch, WorkKind, WorkVerdict};
pub use commands::{
    BackupError, ForgetScope, accept_shrinkage, check_backup_spec, disable, enable, forget_backups,
    plan_after_restore, request_run,
};
pub use coverage::{Coverage, CoveredData, DumpCommand};
pub use deletions::record_deletion_effect;
pub use expiry::may_shorten_retention;
pub use first_run::plan_first_run;
pub use needs::{CoverageGap, UncoveredImage, is_excluded, list_uncovered_images};
pub use ownership::{
    FormerHosts, OwnershipDecision, decide_ownership, next_claim, plan_succession,
    plan_wait_for_managers, record_ownership, recorded_states,
};
pub use pace::pause_between_backups;
pub use pauses::{PauseTerms, SpecAuthor};
pub use recorded_owner::{awaited_managers, target_owner};
pub use results::{StepError, StepOutput, forget_missing_snapshots, record_step};
pub use retention::snapshots_to_delete;
pub use runs::{BackupPlan, plan_backups};
pub use schedule::{next_backup_at, next_run_at, overdue_since};
pub use share::{
    SpareShare, begin_steps, find_spare_shares, list_shares, list_unmeasured_sources, share_of,
};
pub use sources::{follow_data, has_snapshot};
pub use steps::{
    BackupStep, QUEUE_NOTICE, StepAction, VERIFICATION_PARTS, find_long_waits, next_steps,
};
pub use turns::RunningStep;
pub use uncovered::UncoveredData;
