//! Defines the stored objects: their API fields, and the internal fields that managers keep in
//! addition.

mod cluster;
mod home;
mod network;
mod node;
mod rehearsal;
mod service;
mod task;
mod task_crashes;
mod task_health;
mod task_late_failures;
mod task_marks;
mod task_restore;

pub use cluster::*;
pub use home::Home;
pub use network::*;
pub use node::*;
pub use rehearsal::*;
pub use service::*;
pub use task::*;
pub use task_health::UNHEALTHY_GRACE;
