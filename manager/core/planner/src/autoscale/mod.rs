//! Decides the count of a service with the label `swarm.autoscale`.
//!
//! `demand` converts one sample to a number of replicas, `autoscaler` turns a series of them into
//! decisions, and `count` stores a decision and keeps it over updates and rollbacks.
//!
//! Invariants:
//! - The demand is a sum over slots, so it depends neither on the count nor on the extra tasks of
//!   an update.
//! - A missing sample never causes a decision: it counts as idle for an increase, and as busy for a
//!   decrease.
//! - A decrease leaves enough replicas for every load of its window, so the same load causes no
//!   increase.
//! - The samples are not in the state. A new leader therefore waits a whole window before a
//!   decrease.
//! - The autoscaler changes the count and not the version of the spec, so it fails no update,
//!   deployment or saved plan.

mod autoscaler;
mod count;
mod demand;

pub use autoscaler::{Autoscaler, autoscale_status};
pub use count::{autoscaled_count, restored_count, scaled_service};
pub(crate) use count::{keep_count, restore_count, running_count, set_count};
pub use demand::{TaskSample, UsageSample};
