//! Prepares and checks what a container mounts: secrets, configs and API sockets.

pub(super) mod files;
pub(super) mod service_account;
pub(super) mod socket_mounts;
pub(super) mod stand_ins;
