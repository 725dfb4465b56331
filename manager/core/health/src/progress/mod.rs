//! Decides whether the last change of a service has worked.
//!
//! For example, `web` gets a new image whose program exits after a second. `observation.rs` counts
//! the failures of each slot, `trouble.rs` calls the third one a crash loop, and `verdict.rs` fails
//! the service with that cause and the task.
//!
//! A waiting command shows the result of [`judge_service`]. A deployment asks the same questions of
//! an [`Observation`], and adds the order and the timeout of its steps. The doctor, the alerts and
//! the web UI get the verdict through `standing.rs`.

mod global_nodes;
mod observation;
mod routed_ports;
mod standing;
mod trouble;
mod verdict;

pub use observation::{Observation, Selection, may_execute};
pub(crate) use standing::{find_failed_change, find_failed_start};
pub use trouble::{Failure, Trouble, is_under_way};
pub use verdict::{ProgressQuery, judge_service};
