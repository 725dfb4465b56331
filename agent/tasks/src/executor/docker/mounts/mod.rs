//! Prepares and checks what a container mounts: binds, secrets, configs and API sockets.

pub(super) mod bind_source;
pub(super) mod files;
pub(super) mod owners;
pub(super) mod service_account;
pub(super) mod socket_mounts;
pub(super) mod stand_ins;

#[cfg(test)]
mod label_tests;
