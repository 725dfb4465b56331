//! Reaches the nodes for everything that is not in the replicated state: streams, logs and reports.
//!
//! For example, `swarm volume export db` needs the files on one node. [`streams`] asks that node to
//! connect to this manager, whichever manager has its session, and hands the connection to the API.
//! Backups and images take the same way. [`logs`] collects the output of tasks, and [`reports`] the
//! usage and the findings. [`events`] keeps the events of the cluster, which include each remote
//! access.
//!
//! All of them reach a session through [`relay`], which also asks many nodes one question.
//!
//! # Where to look
//!
//! - `streams/images/rules.rs` decides which node may choose, learn of and fetch an image.
//! - `registries.rs` runs credential helpers.

pub mod events;
pub mod logs;
pub mod registries;
pub mod relay;
pub mod reports;
pub mod schedule_monitoring;
pub mod streams;

use swarm_store::now;
use swarm_types::error_chain::chain;
