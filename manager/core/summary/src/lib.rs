//! Counts, sorts and pages the cluster for the web UI.
//!
//! Example: a browser asks for the services with `sort=-cpu&limit=50`. [`services::list`] returns
//! the number of visible services, and a row for each of the 50 that use the most CPU.
//!
//! Invariants:
//! - A summary shows and counts only what its [`swarm_access::View`] shows.
//! - Rows are built only for the requested page.
//!
//! The crate has no clock, randomness or I/O.
//!
//! # Where to look
//!
//! `reports/` holds what the nodes report outside Raft: an hour of usage, and their volumes.

mod inputs;
mod page;
mod parameters;
mod reports;

pub mod backups;
pub mod drain;
pub mod lists;
pub mod map;
pub mod nodes;
pub mod overview;
pub mod problems;
pub mod search;
pub mod services;
pub mod stacks;
pub mod tasks;

pub use inputs::{Disk, Inputs, LatestUsage, ManagerState, NodeUsage};
pub use page::Page;
pub use parameters::{Parameters, SummaryError};
pub use reports::{
    ClusterUsage, ClusterVolumes, USAGE_STEP, UsageHistory, UsageSummary, VolumePage,
};
pub use swarm_health::{Kind, NaturalOrder, Reference, Tally, Usage};
