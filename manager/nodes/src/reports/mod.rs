//! Holds what the nodes report outside of the replicated state: their usage, their volumes, and the
//! findings of their checks.
//!
//! Invariants:
//! - Each manager collects the reports of all nodes itself, so an election loses none.
//! - A node reports only on request, and a reader never waits for a node.

mod findings;
mod usage;

pub use findings::FindingsCache;
pub use usage::UsageCache;
