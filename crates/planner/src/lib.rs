//! Decides which tasks run on which nodes.
//!
//! One pass ([`Planner::plan`]) takes the state and the time, and returns one batch of changes. It has three stages:
//! 1. The `orchestrator` creates, restarts, updates, stops and deletes tasks.
//! 2. The `allocator` gives addresses to tasks, and VIPs and ingress ports to services.
//! 3. The `scheduler` assigns tasks to nodes. A task that fits nowhere stays pending, with the reason in its status.
//!
//! Invariants:
//! - The state holds everything that a pass needs. A new planner returns the same plan as one that observed every event.
//! - Planning is idempotent. A batch that failed is planned again. After it applies, the plan is empty until the state changes or a timer
//!   expires.
//! - The planner never overcommits a node and never assigns a host port twice.
//!
//! The planner has no clock, randomness or I/O: time and ids are arguments. The dispatcher decides whether a node is down.

mod addresses;
pub mod attachments;
pub mod commands;
pub mod constraint;
pub mod defaults;
mod doubtful;
mod draft;
mod exchange;
mod global;
mod id_map;
mod job;
mod join_timeout;
mod leaving;
mod loose;
mod lost;
mod marks;
mod missing;
pub mod networks;
mod orchestrate;
pub mod plan;
pub mod planner;
mod quiet;
mod reaper;
mod replicated;
mod restart;
mod scheduler;
pub mod service_status;
mod set_back;
mod slots;
pub mod statuses;
mod template;
mod up_to_date;
mod updater;

pub use addresses::FreeAddresses;
pub use attachments::{AttachError, AttachPlan, ContainerAttachment, attach_container, attachable_network, detach_containers};
pub use commands::{
    NODE_DELETED, NoPreviousSpec, new_service, remove_node, remove_service, rollback_service, set_registry_auth, update_service,
};
pub use constraint::{Constraint, ConstraintError, parse_constraints};
pub use defaults::insert_defaults;
pub use job::size as job_size;
pub use networks::{CreateNetworkError, NetworkInUse, new_network, remove_network};
pub use plan::{CHANGES_PER_PASS_MAX, Plan, Refusal};
pub use planner::Planner;
pub use service_status::{replicas, service_status};
pub use statuses::{Recorded, ReportError, bounded_status, record_statuses};
pub use up_to_date::is_up_to_date;

use swarm_state::State;
use swarm_types::{IdSource, Timestamp};

/// Runs one full pass with a new planner.
pub fn plan(state: &State, now: Timestamp, ids: &mut dyn IdSource) -> Plan {
    Planner::new(state).plan(state, now, ids)
}
