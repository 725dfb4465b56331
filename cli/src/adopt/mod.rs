//! `adopt`: moves a running Docker swarm into a cluster of ours on the same hosts.
//!
//! Both swarms run until `finish` or `undo`. The crate `swarm_adopt` decides, and this module reads
//! and changes the hosts.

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
pub use commands::{adopt, finish, plan, undo};
pub use hosts::SshFlags;
pub use inventory::ChoiceFlags;
pub use options::{Consent, FindLogin, MoveOptions, PlanOptions, UndoOptions};
