//! Replaces the task of a slot. `causes/` says which slots want that.
//!
//! A replacement begins in `step.rs` when `parallelism_budget.rs` admits it, and then passes the
//! phases of `phase.rs`. `overlap.rs` decides how long the old task stays, and `handover.rs` when
//! the new one starts. A task that has ended needs no budget: `restart.rs` replaces it at once.
//! Without an update policy, `reach.rs` says whether the two tasks of a move may overlap.
//!
//! `stop.rs` decides on every stop. The task of a node that is down is absent (`absence.rs`) until
//! its successor has a node, which `node_wait.rs` may delay. `deferred_stop.rs` takes over then.
//! On a full network, `address_handover.rs` ends that task at once.
//! `kept_tasks/reboot.rs` exempts some tasks from the drain of a reboot, and `lost_files.rs` marks a task that
//! restarts in place and is replaced after all.
//!
//! Invariant: the marks on the two tasks are the whole state of a replacement, so a new leader
//! continues it. `task_marks.rs` of the crate `state` has their questions and transitions.

pub(crate) mod absence;
pub(crate) mod address_handover;
pub(crate) mod deferred_stop;
pub(crate) mod handover;
pub(crate) mod in_place;
pub(crate) mod lost_files;
pub(crate) mod node_wait;
pub(crate) mod overlap;
pub(crate) mod parallelism_budget;
pub(crate) mod phase;
pub(crate) mod predecessor;
pub(crate) mod reach;
pub(crate) mod relocation;
pub(crate) mod request;
pub(crate) mod restart;
pub(crate) mod settings;
pub(crate) mod step;
pub(crate) mod stop;
pub(crate) mod stop_cause;
