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
pub mod allocator;
mod clock_skew;
mod join_timeout;
pub mod orchestrator;
mod plan;
mod planner;
mod planning_pass;
pub mod scheduler;
pub mod sidecars;
pub mod specs;
pub mod volumes;

// Changes and queries for the API and the dispatcher.
pub mod attachments;
pub mod autoscale;
pub mod backups;
pub mod canary;
pub mod commands;
pub mod cron;
pub mod payloads;
pub mod rebalance;
pub mod revisions;
pub mod rollbacks;
pub mod rotations;
pub mod service_status;
pub mod task_reports;
pub mod volume_moves;

// Indexes and definitions that the stages share.
pub mod accounting;
mod dirty_set;
pub mod predicates;
mod slots;
pub mod waiting;

pub use plan::{CHANGES_PER_PASS_MAX, PlacementFailure, Plan};
pub use planner::Planner;
