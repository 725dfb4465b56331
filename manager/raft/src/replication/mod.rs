//! Carries batches into the log and to the followers.

pub(crate) mod message_check;
pub mod network;
mod pipeline;
pub mod proposal;
pub mod proposer;
