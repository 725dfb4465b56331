//! Runs a deployment: `start.rs` accepts it, `judgement.rs` decides how each service has fared,
//! `steps.rs` writes what is due, and `verdict.rs` ends it.

mod baseline;
mod displaced;
mod givers;
mod jobs;
mod judgement;
mod progress;
mod service_progress;
mod start;
mod steps;
mod successors;
mod takeover;
mod verdict;
mod waiting;
mod yielded;

pub use judgement::needs_retry;
pub use progress::stack_deployment;
pub use service_progress::service_progress;
pub use start::{DeploymentOptions, start_deployment};
pub use steps::{StackWriter, advance_deployment};
pub(crate) use takeover::gives_way;
pub use takeover::takes_over;
pub use verdict::{fail_deployment, orphan_deadline};

use swarm_types::Timestamp;

#[derive(Debug, Clone, Copy)]
pub struct LeaderTime {
    pub now: Timestamp,
    /// Timeouts and monitor periods count from here at the earliest, because no node reports while
    /// there is no leader.
    pub leader_since: Timestamp,
}
