//! Decides about the versions of secrets and configs: which exist, and which each service gets.
//!
//! A template names its versions, so a task keeps them, and a new version is an ordinary update of
//! its service.
//!
//! Invariants:
//! - A service follows only a version above the highest that it has had, so a rollback lasts.
//! - `rollbacks.rs` decides which versions a rollback restores.

mod choice;
mod following;
mod versions;

pub use choice::{choose_payload_versions, due_payload_versions};
pub use following::{PayloadPlan, plan_payloads};
pub use versions::{
    make_payload_current, remove_payload_versions, replace_payload_data, stage_payload,
};
