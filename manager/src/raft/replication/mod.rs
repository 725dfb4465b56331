//! Carries batches into the log and to the followers, and confirms reads.

pub mod network;
mod pipeline;
pub mod proposal;
pub mod proposer;
pub(super) mod single_flight;
