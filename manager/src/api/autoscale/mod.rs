//! Runs the autoscaler on the leader. `crates/planner` decides.

mod leader_loop;
mod limits;
mod sampling;

pub use leader_loop::run_autoscaler;
