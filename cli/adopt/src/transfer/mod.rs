//! Decides how a group changes the swarm. Both directions take the same steps.

mod call_order;
pub mod parking;
mod record;
mod steps;

pub use record::{Concurrency, ServiceRecord, record_services};
pub use steps::{Side, Step, plan_steps};
