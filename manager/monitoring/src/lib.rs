//! Tells how the cluster is doing: what the controllers report, which problems follow, and the
//! alerts for them.
//!
//! For example, the autoscaler cannot grow `web` beyond its quota, and notes that in the
//! [`LeaderStatus`]. A [`ClusterSurvey`] passes the note with the state to `manager/core/health`.
//! The API shows the resulting problem in `swarm doctor`, and [`alerts`] sends it to a webhook.
//!
//! To let a controller report something new, add a field to [`LeaderStatus`], and pass only that
//! field to the controller.
//!
//! # Where to look
//!
//! - `problem_survey.rs` finds the problems for the doctor, the web UI and the metrics.
//! - `alerts/missing_leader.rs` runs on every manager, because no controller runs without a quorum.

pub mod alerts;
mod autoscale_statuses;
pub mod backups;
mod checks;
mod leader_status;
mod problem_survey;
mod sso;
pub mod volumes;

use swarm_store::now;
use swarm_types::error_chain::chain;

pub use autoscale_statuses::AutoscaleStatuses;
pub use leader_status::{ControllerFailures, LEADER_FAULTS_PATH, LeaderFaults, LeaderStatus};
pub use problem_survey::{ClusterSurvey, ProblemSources, survey_for_alerts};
