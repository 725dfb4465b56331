//! Reports the progress and the metrics of backups.

pub mod metrics;
pub mod progress;
