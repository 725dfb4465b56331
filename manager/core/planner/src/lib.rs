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
//! - No task stops unless a client has asked for that, or its slot gains by it, because a container
//!   holds caches and files. `orchestrator/replacement/stop.rs` decides for all causes.
//! - A planned stop takes no healthy member that its service needs, and the primary last.
//!   `orchestrator/quorum/roster.rs` judges both the stops of a pass and, beforehand, each write of
//!   a client. An override is a mark on the tasks of one operation, so it ends with them.
//! - A write that changes no task neither restarts an update nor changes its rollback, because a
//!   repeated command would take one more replica each time (`unfinished_updates.rs`).
//! - The quota, secrets, configs and networks that an automatic rollback needs stay until its
//!   update has ended, for services and stacks (`pending_rollbacks.rs`).
//! - The planner never overcommits a node and never assigns a host port twice.
//! - All causes together stop no more slots than the parallelism allows, so the service keeps its
//!   capacity. With parallelism 1, a drain waits while an update has one slot down.
//! - One batch places a task, its sidecars and the records of its data, including what it leaves
//!   behind, so no election separates them.
//!
//! The planner has no clock, randomness or I/O: time and ids are arguments. The dispatcher decides
//! whether a node is down, and the crate `swarm-data` which nodes the data of a task allows.
//!
//! # Where to look
//!
//! Each module decides one question.
//!
//! - `orchestrator/`: which tasks a service has; `scaling.rs` counts the slots, and `slot.rs`
//!   reconciles one.
//! - `orchestrator/causes/`: which slots want a replacement: for a drain, an update, an affinity, a
//!   rebalance, a move, or because their task has ended.
//! - `orchestrator/replacement/`: when a replacement begins (`parallelism_budget.rs`), and how it
//!   passes its phases (`phase.rs`). `stop.rs` decides whether a task stops, for all causes.
//! - `orchestrator/quorum/`: whether a service can spare a member now. `quorum.rs` asks that for a
//!   command.
//! - `orchestrator/update/`: when an update starts, completes, pauses or rolls back. `policy.rs`
//!   chooses the failure action for a spec that names none.
//! - `allocator/`: subnets, addresses, VIPs and ingress ports; `accounting/quarantine.rs` makes the
//!   addresses of a removed node's tasks the last choice for a day. `lost_holders.rs` says which
//!   addresses of a node that is down may go to others. `slot_addresses.rs` decides when a task
//!   gets the address of its slot, which `reservations.rs` keeps for it.
//! - `scheduler/`: the node of each task, and of a container of the cluster socket
//!   (`standalone.rs`).
//! - `canary/`: when an update starts with a canary, and the automatic verdict;
//!   `orchestrator/update/canary.rs` runs its tasks.
//! - `payloads/`: which version of a secret or config a service gets, and which versions are
//!   deleted.
//! - `rotations.rs`, `rollbacks.rs`: which versions of a secret are revoked, and which ones a
//!   rollback restores.
//! - `kept_tasks/`: which tasks wait for their node, and which stay on it through a reboot.
//! - `service_gap.rs`: whether the proxies hold the requests of a service that no task serves.
//! - `routed_ports.rs`: to which ports the routes of a service lead. `changed_routers.rs` says
//!   whether an update has led a router to a closed port of another service.
//! - `revisions.rs`: whether a change of a service is a revision.
//! - `volume_moves/`: the phases of a move, and of a restore, which is a move from a backup.
//!   `recovery.rs` places the data of a restored cluster.
//! - `cron/`: when a run of a job starts. `orchestrator/scheduled_job.rs` runs and judges its
//!   tasks.
//! - `autoscale/`: the count of a service, from samples that never enter the log.
//! - `sidecars/`: the tasks beside those of a primary; each task of the primary is one slot of its
//!   sidecar. `serving.rs` takes it out of service for the sidecar's update.
//! - `rebalance/`: the moves that improve the spread.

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

// Changes and queries for the API and the dispatcher.
pub mod attachments;
pub mod autoscale;
pub mod canary;
pub mod changed_routers;
pub mod commands;
pub mod cron;
pub mod data_pause;
pub mod failure_policy;
pub mod payloads;
pub mod pending_rollbacks;
pub mod quorum;
pub mod rebalance;
pub mod restored_nodes;
pub mod revisions;
pub mod rollbacks;
pub mod rotations;
pub mod routed_ports;
pub mod service_gap;
pub mod task_reports;
pub mod unfinished_updates;
pub mod volume_moves;

// Indexes and definitions that the stages share.
pub mod accounting;
mod dirty_set;
mod kept_tasks;
mod slots;
pub mod waiting;

pub use plan::{CHANGES_PER_PASS_MAX, PlacementFailure, Plan};
pub use planner::Planner;
