//! Plans and deploys whole stacks.
//!
//! Invariants:
//! - A plan and a deployment pass each object through the admission of a single request
//!   (`staging/`), so they agree with it and each other.
//! - A stack never takes over an object that lacks its label.

pub(super) mod convert;
pub(super) mod deploy;
pub(super) mod history;
pub(super) mod plan;
pub(super) mod policies;
pub(super) mod staging;
pub(super) mod step;
mod writer;
