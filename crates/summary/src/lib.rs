//! Counts, sorts and pages the cluster for the web UI, and explains its problems. `web/src/api/summaries.ts` describes the results.
//!
//! Invariants:
//! - A summary shows and counts only what its [`swarm_access::View`] shows.
//! - Rows are built only for the requested page.
//! - A task in a crash loop stays a problem until it has outlived its predecessor, so the overview does not flicker.
//!
//! The crate has no clock, randomness or I/O.

mod inputs;
mod page;
mod parameters;
mod reports;

mod health;
mod reasons;
mod tally;

pub mod lists;
pub mod map;
pub mod nodes;
pub mod overview;
pub mod problems;
pub mod search;
pub mod services;
pub mod stacks;
pub mod tasks;

pub use inputs::{Disk, Inputs, LatestUsage, ManagerState, NodeUsage, Usage};
pub use page::{Kind, NaturalOrder, Page, Reference};
pub use parameters::{Parameters, SummaryError};
pub use reports::{ClusterUsage, ClusterVolumes, USAGE_STEP, UsageHistory};
pub use tally::Tally;
