//! Decides when a job on a schedule starts a run, and keeps its history.
//! `orchestrator/scheduled_job.rs` runs the tasks.
//!
//! Invariants:
//! - One batch moves the cursor over an occurrence, records its run and creates its first tasks. No
//!   leader can therefore repeat it.
//! - An occurrence that starts no run is recorded with its reason, unless the job is suspended.
//! - A change of the spec starts no run and ends none.
//! - One batch handles an occurrence of a schedule and records its run or its skip, so no leader
//!   repeats it.
//! - Runs and the suspension of a job are stored beside its spec, so no update starts a run or
//!   resumes the job.

mod checks;
mod commands;
pub(crate) mod occurrences;
pub(crate) mod runs;
mod status;

pub use checks::{ScheduleError, check_schedule_spec};
pub(crate) use commands::follow_spec;
pub use commands::{RunError, run_job, runs_on_update, stop_schedule, suspend_job};
pub use occurrences::is_suspended;
pub use status::{next_run_at, schedule_status};
