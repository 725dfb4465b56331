//! Counts, sorts and pages the cluster for the web UI, and explains its problems. `web/src/api/summaries.ts` describes the results.
//!
//! Invariants:
//! - A summary shows and counts only what its [`swarm_access::View`] shows.
//! - Rows are built only for the requested page.
//!
//! The crate has no clock, randomness or I/O.

mod inputs;
mod page;
mod parameters;

pub use inputs::{Disk, Inputs, LatestUsage, NodeUsage, Usage};
pub use page::{Kind, NaturalOrder, Page, Reference};
pub use parameters::{Parameters, SummaryError};
