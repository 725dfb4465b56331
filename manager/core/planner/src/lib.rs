//! Decides which tasks run on which nodes.
//!
//! For example, the operator scales `web` from 2 replicas to 3. The next pass creates the task
//! `web.3`, gives it an address on each of its networks, and assigns it to a node that has room.
//!
//! One pass ([`Planner::plan`]) takes the state and the time, and returns one batch of changes. It
//! has three stages:
//! 1. The `orchestrator` creates, restarts, updates, stops and deletes tasks.
//! 2. The `allocator` gives addresses to tasks, and VIPs and ingress ports to services.
//! 3. The `scheduler` assigns tasks to nodes. A task that fits nowhere stays pending, with the
//!    reason in its status.
//!
//! Invariants:
//! - The state holds everything that a pass needs. A new planner returns the same plan as one that
//!   observed every event.
//! - Planning is idempotent. A batch that failed is planned again. After it applies, the plan is
//!   empty until the state changes or a timer expires.
//! - The planner never overcommits a node and never assigns a host port twice.
//!
//! The planner has no clock, randomness or I/O: time and ids are arguments. The dispatcher decides
//! whether a node is down.

// A pass and its stages.
mod allocator;
mod clock_skew;
mod join_timeout;
mod orchestrator;
mod plan;
mod planner;
mod planning_pass;
mod scheduler;
mod sidecars;
mod specs;
mod volumes;

// Changes and queries for the API and the dispatcher.
mod attachments;
mod autoscale;
pub mod backups;
mod canary;
mod commands;
mod cron;
mod payloads;
mod rebalance;
mod revisions;
mod rollbacks;
mod rotations;
mod service_status;
mod task_reports;
mod volume_moves;

// Indexes and definitions that the stages share.
mod accounting;
mod dirty_set;
mod predicates;
mod slots;
mod waiting;

pub use accounting::affinities::unresolved_affinities;
pub use accounting::devices::device_statuses;
pub use allocator::addresses::FreeAddresses;
pub use allocator::networks::{CreateNetworkError, NetworkInUse, new_network, remove_network};
pub use attachments::{
    AttachError, AttachPlan, ContainerAttachment, attach_container, attachable_network,
    detach_containers,
};
pub use autoscale::{
    Autoscaler, TaskSample, UsageSample, autoscale_status, autoscaled_count, restored_count,
    scaled_service,
};
pub use canary::{
    CanaryError, CanaryJudge, ProxyReport, canary_count, canary_policy, canary_share,
    canary_status, canary_tasks, check_canary_sidecars, check_canary_spec, check_canary_update,
    promote_canary,
};
pub use commands::{
    NODE_DELETED, NoPreviousSpec, new_service, new_service_with, remove_node, remove_service,
    rollback_service, set_registry_auth, start_rollback, update_service, update_service_with,
};
pub use cron::{
    RunError, ScheduleError, check_schedule_spec, is_suspended, next_run_at, run_job,
    runs_on_update, schedule_status, stop_schedule, suspend_job,
};
pub use orchestrator::affinity::nodes_excluded_by_affinity;
pub use orchestrator::reaper::tasks_per_slot;
pub use orchestrator::replacement::settings::UpdateSettings;
pub use payloads::{
    PayloadPlan, choose_payload_versions, due_payload_versions, make_payload_current,
    plan_payloads, remove_payload_versions, replace_payload_data, stage_payload,
};
pub use plan::{CHANGES_PER_PASS_MAX, PlacementFailure, Plan};
pub use planner::Planner;
pub use predicates::{ended_by_itself, is_desired, is_on_node, is_unschedulable, needs_ingress};
pub use rebalance::{
    RebalancePlan, RebalanceRunning, cancel_rebalance, plan_rebalance, rebalance_status,
};
pub use revisions::{
    canonical_spec, is_same_revision, is_same_spec, record_revision, service_revisions,
};
pub use rollbacks::{differs_only_in_rotations, has_just_rotated, rollback_versions};
pub use rotations::{follow_rotations_again, restored_versions, rotated_version};
pub use scheduler::drain_preview::{DrainOutcome, preview_drain};
pub use scheduler::filters::runs_on;
pub use scheduler::placement_preview::{PlacementForecast, preview_placement};
pub use scheduler::standalone::{PlaceContainerError, matching_nodes, place_container};
pub use service_status::{job_size, replicas, service_status};
pub use sidecars::specs::{
    SidecarError, check_sidecar_pairs, check_sidecar_spec, complete_sidecar,
};
pub use specs::admission::SpecAdmission;
pub use specs::constraint::{Constraint, ConstraintError, is_spread_descriptor, parse_constraints};
pub use specs::defaults::insert_defaults;
pub use specs::spec_diff::{has_current_spec, is_up_to_date};
pub use specs::template::PREFERENCES_MAX;
pub use task_reports::{ReportError, ReportOutcome, bounded_status, record_statuses};
pub use volume_moves::moves::{cancel_move, end_copy_pass, start_move};
pub use volume_moves::recovery::{advance_data_recovery, plan_data_recovery};
pub use volume_moves::restores::{RestoreRequest, StartedRestore, start_restore};
pub use volumes::commands::{VolumeError, adopt_slot_volume, adopt_volume, forget_volume};
pub use volumes::conditions::{
    UnsettledCopy, claimed_copies, existing_volumes, record_conditions, release_unused_copies,
    unsettled_copies,
};
pub use volumes::missing_data::{backup_of, last_awaited_backup, restore_command};
pub use volumes::mounts::{
    awaits_volumes, group_claims, has_anonymous_data, is_sticky, mounting_tasks, volume_users,
};
pub use volumes::queries::{move_status, volume_uses};
pub use volumes::stack_files::{accept_listed_writers, awaits_unlisted_writer, track_writers};
pub use volumes::upkeep::{
    UNUSED_RECORDS_MAX, awaits_volume_search, prune_volume_records, record_search,
    volumes_to_search,
};
pub use volumes::warnings::{
    UnresolvedVolume, check_sticky_spec, contested_sticky_data, volume_warning,
};
pub use volumes::writers::{contested_data, exclusive_data};
pub use waiting::{SLOW_START, is_restart, is_slow_start, waiting_reason};
