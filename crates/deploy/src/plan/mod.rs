//! Describes the difference between two states of a stack. No description holds the data of a secret or config, or a digest of it.

mod diff;
mod effect;

pub use diff::{diff_services, with_network_names};
pub use effect::{count_tasks, describe_removal, describe_service};
