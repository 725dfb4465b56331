//! What an operator does: backup, recovery, upgrade and diagnosis.

pub(crate) mod arm64;
pub(crate) mod backup;
pub(crate) mod demo;
pub(crate) mod doctor;
pub(crate) mod examples;
pub(crate) mod golden;
pub(crate) mod metrics;
pub(crate) mod recovery;
pub(crate) mod trouble;
pub(crate) mod upgrade;
