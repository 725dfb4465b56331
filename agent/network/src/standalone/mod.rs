//! Serves the containers on cluster networks that are not tasks: their creation, their addresses
//! and their restarts.

pub(super) mod attachments;
pub(super) mod container_recovery;
pub(super) mod container_setup;
pub(super) mod reservations;
