//! Answers what is wrong, for the doctor, the web UI, the metrics, the alerts and the verdict of a
//! deployment.
//!
//! Example: two of the three tasks of `shop_web` keep exiting. [`find_problems`] lists "shop_web
//! runs 1 of 3 tasks", with the exit code and advice. If that problem lasts, [`AlertTracker`]
//! plans a message for the alert channels.
//!
//! Invariants:
//! - `rules/` is the only source of problems, so all clients agree.
//! - A problem names only what its [`swarm_access::View`] shows.
//! - Each problem has one command. It also has a [`Repair`] if the web UI can do the same, and its
//!   client may.
//! - The verdict alone turns a wait into a failure. The problems and the health of a service ask
//!   it through `tally.rs`.
//! - A normal start, update or drain is no problem.
//! - A task in a crash loop stays a problem until it has outlived its predecessor, so the list does
//!   not flicker.
//! - The delivery of an alert is confirmed after its success, so an election repeats a message at
//!   worst. A failed write delays no message.
//!
//! The crate has no clock, randomness or I/O.
//!
//! # Where to look
//!
//! - `progress/` gives the verdict on a change of a service.
//! - `tally.rs` rates the services, and `reasons.rs` explains a task.
//! - `clean_exit.rs` decides whether an exit with 0 is a fault, also for deployments and the CLI.
//! - `alerts/` decides which problems each channel receives, and when.
//! - `backups/` rates each source once, for `swarm backup ls`, the web UI, the metrics and the
//!   problems.
//! - `manager/monitoring/src/problem_survey.rs` gathers the input of the rules.

mod reference;
mod usage;

mod clean_exit;
mod last_step;
mod reasons;
mod relapses;
mod slots;
mod taken_ports;
mod tally;

mod progress;

mod backups;
mod observations;
mod problem;
mod repair;
mod rules;

mod alerts;

pub use alerts::{
    AlertText, AlertTracker, ClockReading, Delivery, Markup, Message, NodeChecks, describe_alerts,
    describe_missing_leader, to_short_line,
};
pub use backups::{
    check_missing_backups, describe_backup_run, describe_backup_settings, list_backups,
    redact_backup_error, shows_backup_source,
};
pub use clean_exit::{CleanExit, awaited_conditions, is_recycled, is_stopped_by_client};
pub use observations::{LoginFailure, LoginOwner, Observations, SlowBackup};
pub use problem::{Problem, StartTimes};
pub use progress::{
    Failure, Observation, ProgressQuery, Selection, Trouble, is_under_way, judge_service,
    may_execute,
};
pub use reasons::{Reason, explain_cause, explain_last_crash, health_output};
pub use reference::{Kind, NaturalOrder, Reference, node_name};
pub use repair::{Repair, RepairAction, RollbackTargets};
pub use rules::{
    find_problems,
    nodes::{advise_absent_node, merge_nodes},
};
pub use slots::{
    Health, Phase, SlotKey, SpecComparisons, container_id, has_container, image_name, probation,
    slot_holders, slot_key, slot_rank,
};
pub use taken_ports::{TakenServicePort, find_new_taken_port, find_taken_port, list_new_ports};
pub use tally::{NodeTally, ServiceTally, Tally};
pub use usage::{Usage, limits, reservations, to_usage};
