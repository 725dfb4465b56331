//! Moves a running Docker swarm into a cluster of ours on the same hosts. The crate `swarm_adopt`
//! decides, and this one reads and changes the hosts.
//!
//! For example, [`adopt`] reads Docker's swarm, installs Swarm beside it, and moves one group of
//! services at a time. Both swarms run until [`finish_adoption`] or [`undo`].
//!
//! # Where to look
//!
//! - `commands/` has the four commands, and `adoption_journal.rs` lets each continue after an
//!   interruption.
//! - `cluster/` creates our cluster, `transfer/` moves a group, and `finish/` ends Docker's swarm.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests work in their own directories")
)]

mod adoption_journal;
mod claim;
mod cluster;
mod commands;
mod containers;
mod copy;
mod data;
mod finish;
mod helpers;
mod hosts;
mod inventory;
mod options;
mod report;
mod secrets;
mod standalone;
mod transfer;

pub use cluster::ClusterFlags;
pub use commands::{adopt, finish_adoption, plan, undo};
pub use hosts::SshFlags;
pub use inventory::{ChoiceFlags, FindLogin};
pub use options::{Consent, MoveOptions, PlanOptions, UndoOptions};
