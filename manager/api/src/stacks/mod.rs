//! Plans and deploys whole stacks.
//!
//! Invariants:
//! - A plan and a deployment pass each object through the admission of a single request
//!   ([`swarm_admission::stacks::staging`]), so they agree with it and each other.
//! - A stack never takes over an object that lacks its label.

pub(crate) mod convert;
pub(crate) mod deploy;
mod exposed_ports;
pub(crate) mod history;
pub(crate) mod plan;
pub(crate) mod policies;
