//! Decides how a stack is deployed: the order of its services, the next steps, the verdict and the
//! history.
//!
//! Example: `web` waits for the job `migrate` to complete, and `migrate` waits for `db` to be
//! healthy. The deployment writes `db`, then `migrate`, then `web`. If `migrate` fails, the
//! deployment fails, and `web` keeps its old spec.
//!
//! Invariants:
//! - The state holds everything that a decision needs, so a new leader continues where the old one
//!   stopped.
//! - A step and the record of it are in one batch, so no step runs twice.
//! - Changed data becomes the current version of a secret only at the end, so a failed migration
//!   changes no other service.
//! - A rollback that names no revision never returns to one that a rollback has left
//!   (`history/left.rs`), and its repetition has the same target.
//! - A plan and a revision name the versions of secrets, and hold neither their data nor a digest.
//! - The change of another client fails a deployment, because the next step would undo that change.
//! - The batch that fails or rolls back a deployment cancels its waiting migrations
//!   (`deployment/jobs.rs`), so none starts later.
//!
//! The crate has no clock, randomness or I/O. It writes through a `StackWriter`, which
//! `manager/admission` implements.
//!
//! # Where to look
//!
//! - `order.rs` orders the services, and `history/` keeps the revisions.
//! - `feasibility.rs` refuses a stack with a task that could never start.
//! - `deployment/` decides the due steps and the verdict.
//! - `deployment/service_progress.rs` gives each waiting command of the CLI its verdict.
//! - `project/` decides from a survey of the nodes what the mounts of a Compose project become, and
//!   which images its tags name. It runs before admission.

mod deployment;
mod diff;
mod feasibility;
mod history;
mod order;
mod paused_globals;
mod plan;
mod project;
mod remarks;
mod repairs;
mod service_history;
mod volume_settings;

pub use deployment::*;
pub use diff::{as_added, diff_services, with_network_names};
pub use feasibility::{Infeasibility, PlannedStack, check_global_keeps_node};
pub use history::{
    RevisionError, capture_revision, delete_stack, diff_payloads, diff_revisions, is_deployed,
    plan_rollback, repository_of, stack_history, stack_source,
};
pub use order::{OrderError, awaits_healthy_primary, deploy_order};
pub use plan::{count_tasks, describe_removal, describe_service, plan_update};
pub use project::{
    ExposedPorts, InheritedPort, MembersOnOneCopy, NewWriters, ProjectDataLeft, ProjectPlan,
    StalePort, Surveys, VolumeTaken, add_route_ports, check_members_get_copies,
    check_project_data_kept, check_volumes_not_taken, check_volumes_still_free, concerns_project,
    list_routed_images, plan_images, plan_project, replaces_task, survey_request,
};
pub use remarks::Remarks;
pub use repairs::DefaultRollbacks;
pub use service_history::{
    RollbackTarget, choose_service_rollback, diff_service_revisions, restored_spec, rollback_target,
};
